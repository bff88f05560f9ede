//! A NameServer that has just restarted knows only the brokers of its own container, so its answer must not be final.

use mqcontainer::admin::AdminClient;
use mqcontainer::protocol::codes::request;

use crate::container::fleet::commit_offset;
use crate::support::requests::command;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, until,
};

const SLAVE: &str = "brokerRole = \"SLAVE\"\nbrokerId = 1\n";
const ESCAPE: &str = "enableSlaveActingMaster = true\nenableRemoteEscape = true\n";

/// The ports of a NameServer that knows only some brokers, and of one that knows all.
struct NameServers {
    partial: u16,
    complete: u16,
}

impl NameServers {
    fn new() -> NameServers {
        // A broker asks its NameServers in the order of their addresses.
        let mut ports = [free_port(), free_port()];
        ports.sort_by_key(u16::to_string);
        NameServers { partial: ports[0], complete: ports[1] }
    }

    /// Starts the complete NameServer, and brokers that register only with it.
    async fn start_complete(&self, brokers: &str) -> TestResult<TestContainer> {
        start(self.complete, "", brokers).await
    }

    /// Starts the partial NameServer, and brokers that register with both.
    async fn start_partial(&self, brokers: &str) -> TestResult<TestContainer> {
        let setting = format!("namesrvAddr = \"127.0.0.1:{};127.0.0.1:{}\"\n", self.partial, self.complete);
        start(self.partial, &setting, brokers).await
    }
}

async fn start(namesrv: u16, container_settings: &str, brokers: &str) -> TestResult<TestContainer> {
    let dir = tempfile::tempdir()?;
    let admin = free_port();
    let text = configuration(dir.path(), admin, namesrv, brokers)
        .replace("[container]\n", &format!("[container]\n{container_settings}"));
    let running = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    running.container.ready().await?;
    Ok(running)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_broker_finds_the_groups_of_a_broker_that_its_first_name_server_lacks() -> TestResult<()> {
    let ports = [free_port(), free_port()];
    let [old, added] = ports.map(|port| format!("127.0.0.1:{port}"));
    let namesrvs = NameServers::new();
    let complete = namesrvs.start_complete(&broker_table("old", ports[0])).await?;
    let client = TestClient::new();
    client.call(&old, create_topic_command("T", "NORMAL", 1)).await?;
    commit_offset(&client, &old, "T", "g", 0).await?;
    until("the topic has a route", || async { client.route_data(&complete.namesrv, "T").await.is_ok() }).await;

    let _partial = namesrvs.start_partial(&broker_table("added", ports[1])).await?;
    client.call(&added, create_topic_command("T", "NORMAL", 1)).await?;
    let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("setZeroIfNotFound", "false")];
    until("the group has an offset on the added broker", || async {
        client.call(&added, command(request::QUERY_CONSUMER_OFFSET, &fields)).await.is_ok()
    })
    .await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_forwards_a_message_to_a_master_that_its_first_name_server_lacks() -> TestResult<()> {
    let ports = [free_port(), free_port(), free_port()];
    let [master, other_master, slave] = ports.map(|port| format!("127.0.0.1:{port}"));
    let namesrvs = NameServers::new();
    let _complete =
        namesrvs.start_complete(&(broker_table("a", ports[0]) + ESCAPE + &broker_table("b", ports[1]))).await?;
    let _partial = namesrvs.start_partial(&(broker_table("a", ports[2]) + SLAVE + ESCAPE)).await?;
    let client = TestClient::new();
    client.send(&master, "T", "again").await?;

    let fields = [("offset", "0"), ("group", "g"), ("delayLevel", "1"), ("originTopic", "T")];
    until("the slave has forwarded the message", || async {
        client.call(&slave, command(request::CONSUMER_SEND_MSG_BACK, &fields)).await.is_ok()
    })
    .await;
    assert_eq!(client.pull_all(&other_master, "%RETRY%g", 1).await?, ["again"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_client_prefers_the_route_with_more_replicas() -> TestResult<()> {
    let namesrvs = NameServers::new();
    let complete = namesrvs.start_complete(&broker_table("a", free_port())).await?;
    let partial = namesrvs.start_partial(&(broker_table("a", free_port()) + SLAVE)).await?;
    let admin = AdminClient::new(&format!("{};{}", complete.namesrv, partial.namesrv));
    // The order of the responses varies, so one query proves little. Every replica has a topic with its broker's name.
    until("many routes in a row list the master and the slave", || async {
        for _ in 0..100 {
            if admin.route("a").await.unwrap().is_none_or(|route| route.broker_datas[0].broker_addrs.len() < 2) {
                return false;
            }
        }
        true
    })
    .await;
    Ok(())
}

//! Clusters of several containers in which every port is closed, that is, requires credentials. Any request that a
//! container sends without the right signature appears as a refusal in the receiver's audit log.

use std::fs;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, send_command,
    until,
};

const OLD_CREDENTIALS: &str = "access_key = \"old\"\nsecret_key = \"old-secret\"\n";

/// The containers' credentials in the middle of a key rotation. Both settings accept both key pairs. `BEFORE_SWAP`
/// signs with the old pair and `AFTER_SWAP` with the new one.
const BEFORE_SWAP: &str = "access_key = \"old\"\nsecret_key = \"old-secret\"\n\
                           alternate_access_key = \"new\"\nalternate_secret_key = \"new-secret\"\n";
const AFTER_SWAP: &str = "access_key = \"new\"\nsecret_key = \"new-secret\"\n\
                          alternate_access_key = \"old\"\nalternate_secret_key = \"old-secret\"\n";

/// Credentials that only brokers know, so a NameServer or Controller refuses a request that is signed with them.
const INNER_CLIENT_CREDENTIALS: &str =
    "innerClientAuthenticationCredentials = '{\"accessKey\":\"inner\",\"secretKey\":\"inner-secret\"}'\n";

/// Starts a closed container whose brokers register with the NameServer on the port `shared_namesrv`. Its own
/// NameServer listens on `namesrv`. "DIR" in `tables` stands for the container's directory.
async fn start(credentials: &str, (shared_namesrv, namesrv): (u16, u16), tables: &str) -> TestResult<TestContainer> {
    let (dir, admin) = (tempfile::tempdir()?, free_port());
    let path = dir.path().display().to_string();
    let tables = format!(
        "authenticationEnabled = true\nauthorizationEnabled = true\nslaveReadEnable = true\nslaveTimeout = 20000\n\
         {}[security]\n{credentials}require_credentials = true\nnamesrv.close_routes = true\n\
         audit.file = \"{path}/audit.log\"\n",
        tables.replace("DIR", &path)
    );
    let text = configuration(dir.path(), admin, namesrv, &tables)
        .replace("[container]\n", &format!("[container]\nnamesrvAddr = \"127.0.0.1:{shared_namesrv}\"\n"))
        .replace("[namesrv]\n", "[namesrv]\nsupportActingMaster = true\nnotifyMinBrokerIdChanged = true\n");
    TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await
}

async fn until_ready(running: &TestContainer) {
    until("the container is ready", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
}

/// Stops the container and asserts that its audit log has no refused request.
async fn stop_without_refusals(running: TestContainer) -> TestResult<()> {
    let audit = fs::read_to_string(running.stop().await.path().join("audit.log"))?;
    assert!(!audit.contains("\"refused\"") && !audit.contains("\"disconnected\""), "{audit}");
    Ok(())
}

fn operator() -> TestClient {
    TestClient::new().signing_as("old", "old-secret")
}

#[apply(simulated_test!)]
async fn replication_and_an_acting_master_work_during_a_key_rotation() -> TestResult<()> {
    let (shared_namesrv, peer) = (free_port(), operator());
    let ports = [free_port(), free_port(), free_port()];
    let [master, slave, other] = ports.map(|port| format!("127.0.0.1:{port}"));
    let group_settings = "enableSlaveActingMaster = true\nenableRemoteEscape = true\ntotalReplicas = 2\nlockInStrictMode = true\n\
                 messageDelayLevel = \"2s\"\n";
    let other_container =
        start(BEFORE_SWAP, (shared_namesrv, shared_namesrv), &broker_table("other", ports[2])).await?;
    until_ready(&other_container).await;
    let master_table =
        format!("{}{group_settings}brokerRole = \"SYNC_MASTER\"\ninSyncReplicas = 2\n", broker_table("g", ports[0]));
    let master_container = start(AFTER_SWAP, (shared_namesrv, free_port()), &master_table).await?;
    until_ready(&master_container).await;
    let slave_table = format!("{}{group_settings}brokerRole = \"SLAVE\"\nbrokerId = 1\n", broker_table("g", ports[1]));
    let slave_container = start(BEFORE_SWAP, (shared_namesrv, free_port()), &slave_table).await?;
    until_ready(&slave_container).await;

    for broker in [&master, &other] {
        peer.call(broker, create_topic_command("orders", "NORMAL", 1)).await?;
    }
    until("the slave is in sync", || async { peer.send(&master, "orders", "first").await.is_ok() }).await;
    let has_message = async |broker: &str, body: &str| {
        let bodies = peer.pull(broker, "orders", QueueOffset(0)).await;
        bodies.is_ok_and(|bodies| bodies.contains(&body.to_owned()))
    };
    until("the slave has the topic and the message", || has_message(&slave, "first")).await;
    let lock = r#"{"consumerGroup":"c","clientId":"i","mqSet":[{"topic":"orders","brokerName":"g","queueId":0}]}"#;
    let lock = Command { code: request::LOCK_BATCH_MQ, body: lock.as_bytes().to_vec().into(), ..Command::default() };
    let locked = peer.call(&master, lock).await?.body.to_bytes();
    assert!(String::from_utf8_lossy(&locked).contains("orders"), "the slave must grant the lock too");

    // If the master stops before the message is due, the slave delivers it through the other master.
    peer.call(&master, send_command("orders", Some("DELAY\u{1}1\u{2}"), "delayed".into())).await?;
    stop_without_refusals(master_container).await?;
    until("the message is delivered", || async {
        has_message(&other, "delayed").await || has_message(&slave, "delayed").await
    })
    .await;
    stop_without_refusals(slave_container).await?;
    stop_without_refusals(other_container).await
}

#[apply(simulated_test!)]
async fn controllers_elect_and_replace_a_master() -> TestResult<()> {
    let (shared_namesrv, peer) = (free_port(), operator());
    let controllers = [free_port(), free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let peers = format!("n0-{};n1-{};n2-{}", controllers[0], controllers[1], controllers[2]);
    let mut servers = Vec::new();
    for number in 0..3 {
        let table = format!(
            "[controller]\ncontrollerDLegerPeers = \"{peers}\"\ncontrollerDLegerSelfId = \"n{number}\"\n\
             controllerStorePath = \"DIR/controller\"\n"
        );
        servers.push(
            start(OLD_CREDENTIALS, (shared_namesrv, if number == 0 { shared_namesrv } else { free_port() }), &table)
                .await?,
        );
    }
    until_ready(&servers[0]).await;
    let keys = format!(
        "enableControllerMode = true\ncontrollerAddr = \"{}\"\n{INNER_CLIENT_CREDENTIALS}",
        controllers.join(";")
    );
    let ports = [free_port(), free_port()];
    let [master, slave] = ports.map(|port| format!("127.0.0.1:{port}"));
    let master_container =
        start(OLD_CREDENTIALS, (shared_namesrv, free_port()), &(broker_table("g", ports[0]) + &keys)).await?;
    until_ready(&master_container).await;
    let slave_container =
        start(OLD_CREDENTIALS, (shared_namesrv, free_port()), &(broker_table("g", ports[1]) + &keys)).await?;
    until_ready(&slave_container).await;

    peer.call(&master, create_topic_command("orders", "NORMAL", 1)).await?;
    peer.send(&master, "orders", "before").await?;
    stop_without_refusals(master_container).await?;
    until("the slave has taken over", || async { peer.send(&slave, "orders", "after").await.is_ok() }).await;
    assert_eq!(peer.pull_all(&slave, "orders", 2).await?[..2], ["before", "after"]);
    stop_without_refusals(slave_container).await?;
    for server in servers {
        stop_without_refusals(server).await?;
    }
    Ok(())
}

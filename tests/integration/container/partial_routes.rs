//! A NameServer may know only some brokers, like a Java one that has just restarted. No lookup may take its answer for
//! the whole.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use mqcontainer::admin::AdminClient;
use mqcontainer::internal::{ActingMasterOptions, Registrar, Registration};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_proxy::api::QueryRouteResponse;
use serde_json::json;

use crate::container::fleet::commit_offset;
use crate::namesrv::harness::{DEADLINE, Harness, registration_body};
use crate::support::grpc;
use crate::support::proxy_cluster::proxy_table;
use crate::support::requests::{command, command_with_body};
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, launch, until,
};

const INCOMPLETE: i32 = 4;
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

#[apply(simulated_test!)]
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

#[apply(simulated_test!)]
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

#[apply(simulated_test!)]
async fn the_admin_client_finds_the_master_that_one_name_server_lacks() -> TestResult<()> {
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

/// The brokers `a` and `b`, which both have the topic `T`. Each is known only to the NameServer of its own container.
struct Halves {
    containers: [TestContainer; 2],
    namesrvs: String,
}

impl Halves {
    async fn start() -> TestResult<Halves> {
        let start_half = async |name| -> TestResult<TestContainer> {
            let running = TestContainer::start(&broker_table(name, free_port())).await?;
            Shell::new(&running.namesrv).ok("status --wait 60s --brokers 1");
            Shell::new(&running.namesrv).ok("topic create T --queues 1");
            Ok(running)
        };
        let containers = [start_half("a").await?, start_half("b").await?];
        Ok(Halves { namesrvs: format!("{};{}", containers[0].namesrv, containers[1].namesrv), containers })
    }
}

#[apply(simulated_test!)]
async fn an_assignment_has_the_queues_of_all_brokers() -> TestResult<()> {
    let (halves, port, client) = (Halves::start().await?, free_port(), TestClient::new());
    let _third =
        start(free_port(), &format!("namesrvAddr = {:?}\n", halves.namesrvs), &broker_table("c", port)).await?;
    let body = json!({"topic": "T", "consumerGroup": "g", "clientId": "c", "messageModel": "BROADCASTING"});
    until("both queues are assigned", || async {
        let query = command_with_body(request::QUERY_ASSIGNMENT, &[], &body);
        let assignment = client.call(&format!("127.0.0.1:{port}"), query).await.unwrap().body.to_bytes();
        String::from_utf8_lossy(&assignment).matches("brokerName").count() == 2
    })
    .await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_proxy_routes_both_protocols_to_all_brokers() -> TestResult<()> {
    let (halves, port, client) = (Halves::start().await?, free_port(), TestClient::new());
    let table = proxy_table(&format!("namesrvAddr = {:?}", halves.namesrvs))
        .replace("remotingListenPort = 0", &format!("remotingListenPort = {port}"));
    let proxy = launch(&table).await?;
    let grpc_client = grpc::Client::connect(&proxy, "c").await;
    until("both routes have both brokers", || async {
        let route: QueryRouteResponse = grpc_client.call("QueryRoute", &grpc::route_request("T")).await;
        route.message_queues.len() == 2 && client.route(&format!("127.0.0.1:{port}"), "T").await.unwrap().len() == 2
    })
    .await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_proxy_refuses_a_route_query_before_its_client_times_out() -> TestResult<()> {
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    // With authentication, the query already waits for its user.
    for authenticates in [false, true] {
        let port = free_port();
        let settings = format!(
            "namesrvAddr = \"{}\"\nauthenticationEnabled = {authenticates}\nauthorizationEnabled = false",
            silent.local_addr()?
        );
        let table = proxy_table(&settings).replace("remotingListenPort = 0", &format!("remotingListenPort = {port}"));
        let _proxy = launch(&table).await?;
        let query = command(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", "T")]);
        let client = TestClient::new().signing_as("user", "password");
        let answer = client.call_any_code(&format!("127.0.0.1:{port}"), query).await?;
        assert_eq!(answer.code, response::SYSTEM_BUSY, "{:?}", answer.remark);
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_change_reaches_all_brokers_and_names_the_name_servers_that_it_missed() -> TestResult<()> {
    let halves = Halves::start().await?;
    let down = format!("127.0.0.1:{}", free_port());
    let shell = Shell::new(&format!("{down};{}", halves.namesrvs));
    shell.run("group create everywhere").expect(0, &format!("warning: NameServer {down}"));
    for half in &halves.containers {
        assert!(Shell::new(&half.namesrv).ok("group list --all").contains("everywhere"));
    }
    let unaware = format!("a is not registered with the NameServer {}", halves.containers[1].namesrv);
    Shell::new(&halves.namesrvs).run("broker drain a --yes").expect(INCOMPLETE, &unaware);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_master_repairs_a_record_from_a_slave_that_its_first_name_server_lacks() -> TestResult<()> {
    let ports = [free_port(), free_port()];
    let [master, slave] = ports.map(|port| format!("127.0.0.1:{port}"));
    let namesrvs = NameServers::new();
    let complete = namesrvs.start_complete("").await?;
    let partial = namesrvs.start_partial(&broker_table("a", ports[0])).await?;
    let _slave = complete.start_peer(&(broker_table("a", ports[1]) + SLAVE), |env| env).await?;
    let shell = Shell::new(&complete.namesrv);
    shell.ok("status --wait 60s --brokers 2");
    let client = TestClient::new();
    client.send(&master, "T", "intact").await?;
    let slave_end = || client.offset(&slave, request::GET_MAX_OFFSET, "T");
    until("the slave has the message", || async { slave_end().await.is_ok_and(|offset| offset.0 == 1) }).await;

    let log = partial.file(&format!("a/commitlog/{:020}", 0));
    let position = fs::read(&log)?.windows(6).position(|bytes| bytes == b"intact").ok_or("no such message")?;
    fs::OpenOptions::new().write(true).open(log)?.write_all_at(b"broken", position as u64)?;
    assert_eq!(shell.json("broker verify a")["replicas"][0]["repaired"], 1);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_broker_sees_a_member_of_its_group_that_its_first_name_server_lacks() -> TestResult<()> {
    let namesrvs = NameServers::new();
    let complete = namesrvs.start_complete(&broker_table("a", free_port())).await?;
    let partial = namesrvs.start_partial("").await?;
    let harness = Harness::new();
    let registrar =
        Registrar::start(&[partial.namesrv.clone(), complete.namesrv.clone()], &harness.env, &harness.transport);
    let identity = BrokerIdentity { cluster: "DefaultCluster".into(), name: "a".into(), id: BrokerId(1) };
    let address = format!("127.0.0.1:{}", free_port());
    let slave = Registration {
        identity: identity.clone(),
        id: identity.id,
        address,
        ha_address: String::new(),
        network_addresses: Default::default(),
        zone: None,
        acting_master: Some(ActingMasterOptions {
            is_pre_online: false,
            heartbeat_interval: DEADLINE,
            not_active_timeout: DEADLINE,
            member_query_interval: Duration::from_secs(1),
            uses_legacy_requests: false,
        }),
        uses_elections: false,
        holds_data: false,
        generation: Default::default(),
        period: Duration::from_secs(1),
        timeout: DEADLINE,
        force_register: true,
        credentials: None,
        body: registration_body(1, &[]),
    };
    registrar.update(slave).await;
    let members = registrar.members();
    let sees_master = || members.borrow().get(&identity).is_some_and(|group| group.0.contains_key(&BrokerId::MASTER));
    until("the slave sees its master", || async { sees_master() }).await;
    Ok(())
}

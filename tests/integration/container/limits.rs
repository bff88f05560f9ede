//! The default limits admit large workloads, and a client that reaches a limit disturbs nothing else.

use bytes::Bytes;
use futures_util::future::join_all;
use mqcontainer::State;
use mqcontainer::types::Serving;
use mqcontainer_ports::Lane;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use crate::container::slaves::until_metadata_synced;
use crate::support::raw_connection::RawConnection;
use crate::support::requests::{command, command_with_body};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, pull_command,
    send_command, slave_table, until,
};

/// A number of long polls that exceeds a connection's limit on in-flight requests, which does not apply to long polls.
const POLLS: usize = 17_000;

/// A broker `a` with the topic `T`, behind a Proxy.
struct Fixture {
    running: TestContainer,
    broker: String,
    /// The address of the Proxy's remoting port.
    proxy: String,
}

impl Fixture {
    async fn start(broker_settings: &str) -> TestResult<Fixture> {
        let [broker, grpc, proxy] = [(); 3].map(|()| free_port());
        let table = broker_table("a", broker) + broker_settings;
        let text = table + &proxy_table(grpc, proxy);
        let (running, peer) = (TestContainer::start(&text).await?, TestClient::new());
        let [broker, proxy] = [broker, proxy].map(|port| format!("127.0.0.1:{port}"));
        peer.call(&broker, create_topic_command("T", "NORMAL", 100)).await?;
        until("the topic has a route", || async { peer.route(&running.namesrv, "T").await.is_ok() }).await;
        Ok(Fixture { running, broker, proxy })
    }

    fn serving(&self) -> Serving {
        match self.running.container.supervisor().brokers().remove(0).state {
            State::Serving(serving) => serving,
            other => panic!("{}", other.name()),
        }
    }
}

fn proxy_table(grpc_port: u16, remoting_port: u16) -> String {
    format!("[proxy]\ngrpcServerPort = {grpc_port}\nremotingListenPort = {remoting_port}\n")
}

/// Builds a long poll of group `g` with the request code `code`, for one queue of an empty topic.
fn long_poll(code: i32, topic: &str, queue: &str) -> Command {
    // The system flag 6 asks a pull to wait, and includes its subscription.
    let pull = [("sysFlag", "6"), ("suspendTimeoutMillis", "120000")];
    let pop = [("pollTime", "120000"), ("bornTime", "0"), ("invisibleTime", "60000"), ("initMode", "0")];
    let lite = [("clientId", "c"), ("maxMsgNum", "1")];
    let common = [("consumerGroup", "g"), ("queueId", queue), ("bname", "a")];
    let mut command = Command { code, ..pull_command(topic, QueueOffset(0)) };
    [&pull[..], &pop, &lite, &common].concat().iter().for_each(|(name, value)| command.ext.set(name, value));
    command
}

/// Sends `POLLS` long polls to `server` on one connection. A heartbeat and a large send behind them must be the first
/// requests to get a response, and the broker must hold all the polls.
async fn check_polls_leave_room(fixture: &Fixture, server: &str, code: i32, topic: &str) -> TestResult<()> {
    let mut consumer = RawConnection::connect(server).await?;
    for queue in 0..100 {
        consumer.write(&long_poll(code, topic, &queue.to_string()), POLLS / 100).await?;
    }
    let heartbeat =
        command_with_body(request::HEART_BEAT, &[], r#"{"clientID":"c","producerDataSet":[{"groupName":"p"}]}"#);
    let mut send = send_command("Other", None, vec![0; 1 << 20].into());
    send.ext.set("n", "a");
    for request in [heartbeat, send] {
        let response = consumer.call(&Command { opaque: 1, ..request }).await?;
        assert_eq!((response.opaque, response.code), (1, response::SUCCESS), "{code}: {:?}", response.remark);
    }
    let admission = fixture.serving().admission;
    until("the broker holds all polls", || async { admission.in_flight(Lane::Fetch).0 == POLLS }).await;
    Ok(())
}

#[apply(simulated_test!)]
async fn long_polls_do_not_block_their_connection() -> TestResult<()> {
    let (fixture, peer) = (Fixture::start("").await?, TestClient::new());
    peer.call(&fixture.broker, create_topic_command("Parent", "LITE", 1)).await?;
    for code in [request::PULL_MESSAGE, request::POP_MESSAGE, request::NOTIFICATION] {
        check_polls_leave_room(&fixture, &fixture.broker, code, "T").await?;
        until("the polls have ended", || async { fixture.serving().admission.in_flight(Lane::Fetch).0 == 0 }).await;
    }
    let group = r#"{"groupName":"g","attributes":{"+lite.bind.topic":"Parent"}}"#;
    peer.call(&fixture.broker, command_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group)).await?;
    check_polls_leave_room(&fixture, &fixture.broker, request::POP_LITE_MESSAGE, "Parent").await?;
    fixture.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn long_polls_do_not_block_their_connection_to_the_proxy() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    check_polls_leave_room(&fixture, &fixture.proxy, request::PULL_MESSAGE, "T").await?;
    fixture.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn two_thousand_consumers_of_one_group_can_wait_for_a_topic() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    let mut consumers = RawConnection::connect(&fixture.broker).await?;
    consumers.write(&long_poll(request::POP_MESSAGE, "T", "-1"), 2_000).await?;
    let info = consumers.call(&long_poll(request::POLLING_INFO, "T", "-1")).await?;
    assert_eq!(info.ext.get("pollingNum"), Some("2000"), "{info:?}");
    fixture.running.stop().await;
    Ok(())
}

/// The producers together send 15 MiB, but the broker admits only 1 MiB of sends at a time, which is half of
/// `limits.inflight_bytes`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_of_large_messages_wait_for_the_broker() -> TestResult<()> {
    let fixture = Fixture::start("limits.inflight_bytes = \"2MiB\"\n").await?;
    let mut send = send_command("T", None, vec![0; 256 << 10].into());
    send.ext.set("n", "a");
    for server in [&fixture.broker, &fixture.proxy] {
        let produce = async |_| TestClient::new().call(server, send.clone()).await;
        for result in join_all((0..60).map(produce)).await {
            result?;
        }
    }
    assert_eq!(fixture.serving().admission.refused(Lane::Send), 0);
    fixture.running.stop().await;
    Ok(())
}

/// Starts a container whose `[container]` table also has the lines `settings`. `tables` builds the other tables
/// from the path of the container's directory.
async fn start_with(settings: &str, tables: impl FnOnce(&std::path::Path) -> String) -> TestResult<TestContainer> {
    let (dir, ports) = (tempfile::tempdir()?, (free_port(), free_port()));
    let text = configuration(dir.path(), ports.0, ports.1, &tables(dir.path()));
    let text = text.replacen("[container]", &format!("[container]\n{settings}"), 1);
    let running = TestContainer::from_text(dir, &text, ports, |env| env).await?;
    running.container.settled().await;
    Ok(running)
}

/// Connects clients to `broker` until one is rejected, and returns the accepted connections.
async fn use_up_connections(broker: &str) -> TestResult<Vec<RawConnection>> {
    let mut clients = Vec::new();
    loop {
        let mut client = RawConnection::connect(broker).await?;
        let response = client.call(&command_with_body(request::HEART_BEAT, &[], r#"{"clientID":"c"}"#)).await?;
        if response.code == response::SYSTEM_BUSY {
            assert!(response.remark.is_some_and(|remark| remark.contains("limits.connections")));
            assert!(client.next_response().await.is_err(), "the connection must be closed");
            return Ok(clients);
        }
        clients.push(client);
        assert!(clients.len() <= 20, "the limit was not enforced");
    }
}

#[apply(simulated_test!)]
async fn clients_at_the_connection_limit_do_not_cut_off_servers() -> TestResult<()> {
    let [master_port, slave_port, grpc, proxy] = [(); 4].map(|()| free_port());
    let [master, slave, proxy_address] = [master_port, slave_port, proxy].map(|port| format!("127.0.0.1:{port}"));
    let controller = format!("127.0.0.1:{}", free_port());
    let tables = broker_table("a", master_port) + &proxy_table(grpc, proxy);
    let full = start_with("limits.connections = 20", |dir| {
        format!(
            "{tables}[controller]\ncontrollerDLegerPeers = [\"n0-{controller}\"]\ncontrollerDLegerSelfId = \"n0\"\n\
             controllerStorePath = {dir:?}\n"
        )
    })
    .await?;
    let (peer, mut proxy_client) = (TestClient::new(), RawConnection::connect(&proxy_address).await?);
    peer.send(&master, "T", "first").await?;
    // The Proxy responds to this request itself, so it has accepted the client but has not contacted the broker.
    proxy_client.call(&Command { code: request::GET_BROKER_CONFIG, ..Command::default() }).await?;
    let _clients = use_up_connections(&master).await?;

    // The Proxy opens its connections to the NameServer and to the broker only now.
    let mut send = send_command("T", None, Bytes::from_static(b"second"));
    send.ext.set("n", "a");
    let response = proxy_client.call(&send).await?;
    assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
    until("the container is ready", || async { full.http_get("/readyz").await.is_ok_and(|page| page.0 == 200) }).await;
    // The Controller must accept the request that a broker sends to it first.
    peer.call(&controller, Command { code: request::CONTROLLER_GET_METADATA_INFO, ..Command::default() }).await?;

    // A slave in another container registers with the NameServer, and copies the master's metadata and messages.
    let settings = format!("namesrvAddr = \"{}\"", full.namesrv);
    let [grpc, proxy] = [(); 2].map(|()| free_port());
    let other = start_with(&settings, |dir| slave_table("a", 1, slave_port, dir) + &proxy_table(grpc, proxy)).await?;
    until_metadata_synced(&peer, &master, &slave).await;
    until("the slave has both messages", || async {
        peer.offset(&slave, request::GET_MAX_OFFSET, "T").await.is_ok_and(|offset| offset.0 == 2)
    })
    .await;
    // The Proxy of that container reaches the NameServer too.
    assert_eq!(peer.route(&format!("127.0.0.1:{proxy}"), "T").await?.len(), 1);
    other.stop().await;
    full.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn admin_tools_connect_at_the_connection_limit() -> TestResult<()> {
    let port = free_port();
    let full = start_with("limits.connections = 20", |_| broker_table("a", port)).await?;
    let broker = format!("127.0.0.1:{port}");
    let _clients = use_up_connections(&broker).await?;
    for (address, code) in [
        (full.namesrv.as_str(), request::GET_BROKER_CLUSTER_INFO),
        (broker.as_str(), request::GET_TOPIC_CONFIG),
        (broker.as_str(), request::UPDATE_AND_CREATE_TOPIC),
        (broker.as_str(), request::DELETE_TOPIC_IN_BROKER),
    ] {
        let mut tool = RawConnection::connect(address).await?;
        let response = tool.call(&command(code, &[("topic", "T")])).await?;
        assert_ne!(response.code, response::SYSTEM_BUSY, "request {code}: {:?}", response.remark);
    }
    full.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_broker_at_the_connection_limit_reaches_a_restarted_name_server() -> TestResult<()> {
    let (port, ports) = (free_port(), (free_port(), free_port()));
    let start_namesrv = async || {
        let dir = tempfile::tempdir()?;
        let text = configuration(dir.path(), ports.0, ports.1, "");
        TestContainer::from_text(dir, &text, ports, |env| env).await
    };
    let namesrv = start_namesrv().await?;
    let settings = format!("limits.connections = 20\nnamesrvAddr = \"{}\"", namesrv.namesrv);
    let (full, broker) = (start_with(&settings, |_| broker_table("a", port)).await?, format!("127.0.0.1:{port}"));
    namesrv.stop().await;
    let _clients = use_up_connections(&broker).await?;
    let namesrv = start_namesrv().await?;
    let observer = TestClient::new();
    until("the broker registers", || async { observer.route(&namesrv.namesrv, "TBW102").await.is_ok() }).await;
    full.stop().await;
    namesrv.stop().await;
    Ok(())
}

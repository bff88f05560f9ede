//! What a NameServer answers after a restart. Its clock moves only when the test says so.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use mqcontainer::admin::AdminClient;
use mqcontainer_env::Clock;
use mqcontainer_namesrv::Settings;
use mqcontainer_protocol::codes::{language, request as code, response, version};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_remoting::lookup::Lookup;
use mqcontainer_remoting::{Limits, Transport};
use tempfile::TempDir;

use super::harness::{DEADLINE, Harness, NameServer, registration_body, request};
use crate::support::remoting::{Peer, Server, until};

#[derive(Default)]
struct ManualClock {
    seconds: AtomicU64,
}

impl Clock for ManualClock {
    fn now_millis(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.seconds.load(Ordering::SeqCst))
    }
}

/// A NameServer with which the brokers `a` and `b` were registered before its restart. Only `a` has registered again.
struct Restarted {
    harness: Harness,
    server: NameServer,
    clock: Arc<ManualClock>,
    /// Stands for the port of both brokers.
    broker: Server,
    _home: TempDir,
}

fn registration(name: &str, broker: &Server) -> Command {
    let address = broker.address().to_string();
    let fields = [
        ("clusterName", "c"),
        ("brokerName", name),
        ("brokerId", "0"),
        ("brokerAddr", &address),
        ("usesElections", "false"),
        ("holdsData", "true"),
    ];
    Command { body: registration_body(1, &["T", name]).encode().into(), ..request(code::REGISTER_BROKER, &fields) }
}

impl Restarted {
    async fn start() -> Restarted {
        let (mut harness, clock) = (Harness::new(), Arc::new(ManualClock::default()));
        harness.env.clock = clock.clone();
        // The client keeps the old transport, so its brokers count as those of another process.
        harness.transport = Transport::new(Limits::default());
        let (home, broker) = (tempfile::tempdir().unwrap(), Server::start(Limits::default()));
        let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
        for name in ["a", "b"] {
            harness.call(&server, registration(name, &broker)).await;
        }
        let file = home.path().join("kvConfig.json.brokers");
        until("b is saved", || std::fs::read_to_string(&file).is_ok_and(|text| text.contains("\"b\""))).await;
        // The response follows all earlier writes, so the stop has none to give up on.
        harness.call(&server, request(code::PUT_KV_CONFIG, &[("namespace", "n"), ("key", "k"), ("value", "v")])).await;
        server.stop().await;
        let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
        harness.call(&server, registration("a", &broker)).await;
        Restarted { harness, server, clock, broker, _home: home }
    }

    async fn call(&self, command: Command) -> String {
        self.harness.call_formatted(&self.server, command).await
    }

    /// Sets the clock, and returns once the NameServer has handled all earlier requests.
    async fn advance_to(&self, seconds: u64) {
        self.clock.seconds.store(seconds, Ordering::SeqCst);
        self.call(request(code::GET_NAMESRV_CONFIG, &[])).await;
    }
}

#[apply(simulated_test!)]
async fn answers_that_would_lack_a_broker_wait_for_its_registration() {
    for (query, expected) in [
        (route_query("T"), "\"b\""),
        (route_query("b"), "\"b\""),
        (request(code::GET_BROKER_CLUSTER_INFO, &[]), "\"b\""),
        (request(code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]), "\"b\""),
        (request(code::WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", "b")]), "wipeTopicCount=2"),
    ] {
        let restarted = Restarted::start().await;
        let mut answer = pin!(restarted.call(query));
        assert_eq!(answer.as_mut().now_or_never(), None);
        restarted.advance_to(3).await;
        restarted.call(registration("b", &restarted.broker)).await;
        let answer = answer.await;
        assert!(answer.starts_with("0 |") && answer.contains(expected), "{answer}");
    }
}

fn java_route_query(topic: &str) -> Command {
    Command { language: language::JAVA, version: version::CURRENT, ..route_query(topic) }
}

/// Sends `query`, and returns once the NameServer holds it.
async fn send_held(client: &mut Peer, query: &Command) {
    client.send(query).await;
    client.send(&request(code::GET_NAMESRV_CONFIG, &[])).await;
    assert_eq!(client.receive().await.unwrap().code, response::SUCCESS);
}

#[apply(simulated_test!)]
async fn a_client_is_refused_before_it_times_out_and_then_disconnected() {
    let restarted = Restarted::start().await;
    let mut client = Peer::connect(restarted.server.address).await;
    send_held(&mut client, &java_route_query("T")).await;
    restarted.advance_to(2).await;
    assert_eq!(client.receive().await.unwrap().code, response::SYSTEM_BUSY);
    client.send(&java_route_query("b")).await;
    assert_eq!(client.receive().await.unwrap().code, response::SYSTEM_BUSY, "its next topic is not held");
    restarted.advance_to(3).await;
    client.expect_closed().await;
}

#[apply(simulated_test!)]
async fn a_refused_broker_keeps_its_connection() {
    let restarted = Restarted::start().await;
    let mut broker = Peer::connect(restarted.server.address).await;
    broker.send(&registration("c", &restarted.broker)).await;
    assert_eq!(broker.receive().await.unwrap().code, response::SUCCESS);
    send_held(&mut broker, &java_route_query("T")).await;
    restarted.advance_to(2).await;
    assert_eq!(broker.receive().await.unwrap().code, response::SYSTEM_BUSY);
    restarted.advance_to(3).await;
    restarted.advance_to(4).await;
    broker.send(&java_route_query("c")).await;
    assert_eq!(broker.receive().await.unwrap().code, response::SUCCESS);
}

#[apply(simulated_test!)]
async fn a_broker_that_does_not_return_is_asked_to_register_and_then_missing() {
    let restarted = Restarted::start().await;
    restarted.advance_to(1).await;
    until("b is notified", || restarted.broker.service.oneways.load(Ordering::SeqCst) == 1).await;
    restarted.advance_to(4).await;
    let admin = AdminClient::new(&restarted.server.address.to_string()).with_timeout(DEADLINE);
    assert!(admin.brokers_to_query().await.unwrap().errors[0].to_string().starts_with("b is missing"));
}

#[apply(simulated_test!)]
async fn what_brokers_need_to_start_is_answered_meanwhile() {
    let Restarted { harness, server, broker, .. } = &Restarted::start().await;
    let servers = [server.address.to_string()];
    let lookup = Lookup::new(&harness.client, &servers, DEADLINE);
    assert_eq!(lookup.replicas("c", "a").await.value.unwrap().0.len(), 1);
    assert_eq!(harness.call(server, route_query("rmq_sys_SYNC_BROKER_MEMBER_b")).await.code, response::TOPIC_NOT_EXIST);
    assert_eq!(lookup.broker_record("b").await.value.unwrap().data_holder, Some(broker.address().to_string()));
    assert_eq!(AdminClient::new(&servers[0]).with_timeout(DEADLINE).clear_data_holder("b").await, []);
    assert_eq!(lookup.broker_record("b").await.value.unwrap().data_holder, None);
}

#[apply(simulated_test!)]
async fn a_name_server_serves_although_it_cannot_load_or_save_its_brokers() {
    let (harness, broker) = (Harness::new(), Server::start(Limits::default()));
    for is_directory in [false, true] {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("kvConfig.json.brokers");
        let created = if is_directory { std::fs::create_dir(file) } else { std::fs::write(file, "{\"port") };
        created.unwrap();
        let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
        harness.call(&server, registration("a", &broker)).await;
        assert_eq!(harness.call(&server, route_query("T")).await.code, response::SUCCESS);
        let admin = AdminClient::new(&server.address.to_string()).with_timeout(DEADLINE);
        for _ in 0..2 {
            assert_eq!(admin.clear_data_holder("a").await.len(), usize::from(is_directory), "an unsaved change fails");
        }
        server.stop().await;
    }
}

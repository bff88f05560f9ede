//! Reply messages that arrive at a broker to which their requester is not connected.

use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_env::Tasks;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_remoting::{Client, Connection, Limits, Request, Service, TlsClient, Transport};
use serde_json::json;

use super::proxy_cluster::{CLOSED, Cluster, credentials};
use super::setup::{request_with_body, request_with_fields};
use crate::container::proxy::TOPIC;
use crate::support::tls::any_server;
use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, clock, free_port, send_command, until,
};

const REPLY_TOPIC: &str = "DefaultCluster_REPLY_TOPIC";

/// The requests that servers have sent to a client.
#[derive(Default)]
struct Pushes {
    answered: Mutex<Vec<Command>>,
    /// While this is set, requests wait in it for their response.
    held: Mutex<Option<Vec<Request>>>,
}

impl Service for Pushes {
    fn request(&self, request: Request) {
        if let Some(held) = &mut *self.held.lock().unwrap() {
            return held.push(request);
        }
        self.answered.lock().unwrap().push(request.command);
        request.reply.respond(Command::default());
    }

    fn closed(&self, _: &Connection) {}
}

/// A producer, which signs as `admin` by default. It can be a requester or a replier.
struct Producer {
    client: Client,
    pushes: Arc<Pushes>,
}

impl Producer {
    fn new() -> Producer {
        Producer::with_tls(None)
    }

    fn signing_as(user: &str) -> Producer {
        let Producer { client, pushes } = Producer::new();
        Producer { client: client.with_credentials(Some(credentials(user))), pushes }
    }

    fn with_tls(tls: Option<TlsClient>) -> Producer {
        let (pushes, transport) = (Arc::new(Pushes::default()), Transport::with_tls(Limits::default(), tls));
        let service: Arc<dyn Service> = pushes.clone();
        let client = Client::new(&"producer".into(), &transport, clock::current(), &Tasks::new(), Some(service));
        Producer { client: client.with_credentials(Some(credentials("admin"))), pushes }
    }

    /// Returns the remark of a response that is not a success.
    async fn call(&self, server: &str, command: Command) -> Result<(), String> {
        let answer = self.client.call(server, command, DEADLINE).await.unwrap();
        if answer.code == response::SUCCESS { Ok(()) } else { Err(answer.remark.unwrap_or_default()) }
    }

    async fn register(&self, server: &str, client_id: &str) {
        let heartbeat = json!({"clientID": client_id, "producerDataSet": [{"groupName": "examples"}]});
        self.call(server, request_with_body(request::HEART_BEAT, &[], &heartbeat)).await.unwrap();
    }

    /// Repeats a reply until it succeeds, which it does once the NameServer lists the requester's broker.
    async fn reply_eventually(&self, server: &str, command: Command) {
        until("the reply is delivered", || async { self.call(server, command.clone()).await.is_ok() }).await;
    }

    fn received(&self) -> Vec<String> {
        let pushes = self.pushes.answered.lock().unwrap();
        for push in pushes.iter() {
            assert_eq!(push.code, request::PUSH_REPLY_MESSAGE_TO_CLIENT);
            assert_eq!(["AccessKey", "Signature"].map(|field| push.ext.get(field)), [None, None]);
        }
        pushes.iter().map(|push| String::from_utf8_lossy(&push.body.to_bytes()).into_owned()).collect()
    }
}

fn reply(requester: &str, body: &'static str) -> Command {
    let properties = format!("REPLY_TO_CLIENT\u{1}{requester}\u{2}CORRELATION_ID\u{1}1");
    Command { code: request::SEND_REPLY_MESSAGE_V2, ..send_command(REPLY_TOPIC, Some(&properties), body.into()) }
}

fn not_found(requester: &str) -> String {
    format!("push reply message fail, channel of <{requester}> not found.")
}

/// Returns the address and the table of a new broker.
fn broker(name: &str, keys: &str) -> (String, String) {
    let port = free_port();
    (format!("127.0.0.1:{port}"), broker_table(name, port) + keys)
}

/// The container has no credentials of its own.
#[apply(simulated_test!)]
async fn a_reply_reaches_its_requester_once_from_every_broker_of_a_container() -> TestResult<()> {
    let cluster = Cluster::start(&[CLOSED; 4], "").await;
    let (brokers, requester, replier) = (&cluster.brokers, Producer::new(), Producer::new());
    for broker in &brokers[..2] {
        requester.register(broker, "ann").await;
    }
    let bodies = ["0", "1", "2", "3"];
    for (broker, body) in brokers.iter().zip(bodies) {
        replier.call(broker, reply("ann", body)).await?;
    }
    assert_eq!(requester.received(), bodies);
    for (broker, body) in brokers.iter().zip(bodies) {
        until("the reply is stored", || async {
            cluster.admin.offset(broker, request::GET_MAX_OFFSET, REPLY_TOPIC).await.unwrap() > QueueOffset(0)
        })
        .await;
        assert_eq!(cluster.admin.pull(broker, REPLY_TOPIC, QueueOffset(0)).await?, [body]);
    }

    cluster.create_user(3, &credentials("nobody")).await;
    let refusal =
        cluster.admin.signing_as("nobody", "secret-of-nobody").call_any_code(&brokers[3], reply("ann", "4")).await?;
    assert_eq!(refusal.code, response::NO_PERMISSION);

    // The broker that had the requester last is asked first, but has it no longer.
    for broker in &brokers[..2] {
        requester.register(broker, "another").await;
    }
    assert_eq!(replier.call(&brokers[3], reply("ann", "5")).await, Err(not_found("ann")));
    requester.register(&brokers[2], "ann").await;
    replier.call(&brokers[3], reply("ann", "6")).await?;
    assert_eq!(requester.received()[4..], ["6"]);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_reply_stays_within_its_cluster_and_its_kind_of_access_control() -> TestResult<()> {
    let cluster = Cluster::start(&[CLOSED, "", "brokerClusterName = \"other\""], "").await;
    let (requester, replier) = (Producer::new(), Producer::new());
    for (broker, client_id) in cluster.brokers.iter().zip(["closed", "open", "foreign"]) {
        requester.register(broker, client_id).await;
    }
    for (broker, client_id) in [(1, "closed"), (0, "open")] {
        let remark = replier.call(&cluster.brokers[broker], reply(client_id, "")).await.unwrap_err();
        assert!(remark.ends_with("with and without access control"), "{remark}");
    }
    assert_eq!(replier.call(&cluster.brokers[1], reply("foreign", "")).await, Err(not_found("foreign")));
    assert!(requester.received().is_empty());
    Ok(())
}

#[apply(simulated_test!)]
async fn a_reply_passes_between_containers_with_access_control_and_tls() -> TestResult<()> {
    let secured = "[security]\naccess_key = \"admin\"\nsecret_key = \"secret-of-admin\"\n\
                   [tls]\nserver.mode = \"enforcing\"\nenable = true\nclient.authServer = false\n";
    let [(a, a_table), (b, b_table), (c, c_table)] = ["a", "b", "c"].map(|name| broker(name, CLOSED));
    let first = TestContainer::start(&(a_table + secured)).await?;
    let _second = first.start_peer(&(b_table + secured), |env| env).await?;
    let _third = first.start_peer(&(c_table + secured), |env| env).await?;
    let producer = || Producer::with_tls(Some(TlsClient::new(&any_server()).unwrap()));
    let (requester, replier) = (producer(), producer());
    for broker in [&b, &c] {
        requester.register(broker, "ann").await;
    }
    replier.reply_eventually(&a, reply("ann", "first")).await;
    replier.call(&a, reply("ann", "second")).await?;
    assert_eq!(requester.received(), ["first", "second"]);
    for broker in [&a, &b, &c] {
        assert_eq!(replier.call(broker, reply("gone", "")).await, Err(not_found("gone")));
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_replier_learns_that_another_container_refuses_the_brokers_credentials() -> TestResult<()> {
    let cluster = Cluster::start(&[CLOSED], "").await;
    let (other, table) = broker("other", CLOSED);
    let keys = "[security]\naccess_key = \"admin\"\nsecret_key = \"secret-of-admin\"\n";
    let _peer = cluster.running.start_peer(&(table + keys), |env| env).await?;
    let (requester, replier) = (Producer::new(), Producer::new());
    requester.register(&other, "ann").await;
    until("the remark names the broker and the remedy", || async {
        let remark = replier.call(&cluster.brokers[0], reply("ann", "")).await.unwrap_err();
        remark.starts_with(&not_found("ann")) && remark.contains(&other) && remark.ends_with("[security]")
    })
    .await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_silent_broker_does_not_delay_a_reply_through_another() -> TestResult<()> {
    let [(a, a_table), (b, b_table)] = ["a", "b"].map(|name| broker(name, ""));
    let first = TestContainer::start(&a_table).await?;
    let _second = first.start_peer(&b_table, |env| env).await?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let silent = listener.local_addr()?.to_string();
    let fields = [
        ("brokerName", "0-silent"),
        ("brokerAddr", silent.as_str()),
        ("clusterName", "DefaultCluster"),
        ("brokerId", "0"),
    ];
    TestClient::new().call(&first.namesrv, request_with_fields(request::REGISTER_BROKER, &fields)).await?;
    let (requester, replier) = (Producer::new(), Producer::new());
    requester.register(&b, "ann").await;
    replier.reply_eventually(&a, reply("ann", "first")).await;
    let remark = replier.call(&a, reply("gone", "")).await.unwrap_err();
    assert!(remark.contains(&silent), "{remark}");

    requester.register(&b, "bob").await;
    let started = tokio::time::Instant::now();
    replier.call(&a, reply("bob", "second")).await?;
    assert!(started.elapsed() < Duration::from_secs(2), "a query to a broker times out after 2 s of simulated time");
    assert_eq!(requester.received(), ["first", "second"]);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_reply_reaches_a_requester_behind_the_proxy() -> TestResult<()> {
    let cluster = Cluster::start(&[CLOSED; 2], CLOSED).await;
    cluster.create_topic(0, TOPIC).await;
    let (proxy, requester, replier) = (&cluster.proxy.remoting, Producer::new(), Producer::new());
    requester.register(proxy, "ann").await;
    requester.call(proxy, send_command(TOPIC, Some("REPLY_TO_CLIENT\u{1}ann"), "question".into())).await?;
    let mut through_proxy = reply("ann", "through the Proxy");
    through_proxy.ext.set_text("n", "b1");
    replier.reply_eventually(proxy, through_proxy).await;
    replier.call(&cluster.brokers[1], reply("ann", "direct")).await?;
    assert_eq!(requester.received(), ["through the Proxy", "direct"]);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_reply_is_passed_only_to_the_sole_user_of_a_client_id_whom_its_broker_admits() -> TestResult<()> {
    let cluster = Cluster::start(&[CLOSED; 3], "").await;
    let brokers = &cluster.brokers;
    let (ann, bob, replier) = (Producer::signing_as("ann"), Producer::signing_as("bob"), Producer::new());
    cluster.create_user(1, &credentials("bob")).await;
    bob.register(&brokers[1], "shared").await;
    let remark = replier.call(&brokers[0], reply("shared", "unknown user")).await.unwrap_err();
    assert!(remark.ends_with("is not an enabled ACL 2.0 user of this one"), "{remark}");

    for (broker, user) in [(0, "bob"), (0, "ann"), (2, "ann")] {
        cluster.create_user(broker, &credentials(user)).await;
    }
    ann.register(&brokers[2], "shared").await;
    let remark = replier.call(&brokers[0], reply("shared", "two users")).await.unwrap_err();
    assert!(remark.contains("several users"), "{remark}");

    bob.register(&brokers[1], "another").await;
    replier.call(&brokers[0], reply("shared", "one user")).await?;
    assert_eq!(ann.received(), ["one user"]);
    assert!(bob.received().is_empty());
    Ok(())
}

#[apply(simulated_test!)]
async fn with_access_control_no_reply_is_passed_while_a_broker_cannot_be_asked() -> TestResult<()> {
    let cluster = Cluster::start(&[CLOSED; 2], "").await;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let silent = listener.local_addr()?.to_string();
    let fields = [
        ("brokerName", "silent"),
        ("brokerAddr", silent.as_str()),
        ("clusterName", "DefaultCluster"),
        ("brokerId", "0"),
    ];
    TestClient::new().call(&cluster.running.namesrv, request_with_fields(request::REGISTER_BROKER, &fields)).await?;
    let (requester, replier) = (Producer::new(), Producer::new());
    requester.register(&cluster.brokers[1], "ann").await;
    let remark = replier.call(&cluster.brokers[0], reply("ann", "")).await.unwrap_err();
    assert!(remark.contains(&silent) && requester.received().is_empty(), "{remark}");
    Ok(())
}

#[apply(simulated_test!)]
async fn a_limited_number_of_replies_are_on_their_way_through_other_containers() -> TestResult<()> {
    const PASSED_MAX: usize = 512;
    let [(a, a_table), (b, b_table)] = ["a", "b"].map(|name| broker(name, ""));
    let first = TestContainer::start(&a_table).await?;
    let _second = first.start_peer(&b_table, |env| env).await?;
    let (requester, replier) = (Producer::new(), Producer::new());
    requester.register(&b, "ann").await;
    replier.reply_eventually(&a, reply("ann", "before")).await;

    let held = &requester.pushes.held;
    *held.lock().unwrap() = Some(Vec::new());
    let allowed = join_all((0..PASSED_MAX).map(|_| replier.call(&a, reply("ann", "held"))));
    let one_more = async {
        let count = || held.lock().unwrap().as_ref().map(Vec::len);
        until("the requester holds all replies", || async { count() == Some(PASSED_MAX) }).await;
        let result = replier.call(&a, reply("ann", "one too many")).await;
        let requests = held.lock().unwrap().take().unwrap();
        for request in requests {
            request.reply.respond(Command::default());
        }
        result
    };
    let (allowed, one_more) = tokio::join!(allowed, one_more);
    assert_eq!(allowed, vec![Ok(()); PASSED_MAX]);
    assert!(one_more.unwrap_err().ends_with("which is the limit"));
    replier.call(&a, reply("ann", "after")).await?;
    assert_eq!(requester.received(), ["before", "after"]);
    Ok(())
}

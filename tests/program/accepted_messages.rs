//! Every message that a broker has accepted can be consumed, read and found.

use std::io::Write;
use std::sync::Mutex;

use bytes::Bytes;
use flate2::write::GzEncoder;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame::MAX_FRAME;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_proxy::api::{Encoding, Message};
use serde_json::{Value, json};

use crate::support::cluster::{Cluster, Mode};
use crate::support::consumer::Consumer;
use crate::support::grpc::{self, TOPIC};
use crate::support::light_queues::pop;
use crate::support::requests::{command, command_with_body, with_fields};
use crate::support::shell::Shell;
use crate::support::{TestClient, get, pull_command, send_command, until};

/// The largest body that a broker accepts.
const LARGEST: usize = MAX_FRAME - (64 << 10);

/// Too small to end a response, but too large to share one with the largest body.
const MEDIUM: usize = 100_000;

/// One broker with the topic `TOPIC`, a Proxy and the status page.
struct Server {
    cluster: Cluster,
    shell: Shell,
    client: TestClient,
    broker: String,
}

impl Server {
    fn start(settings: &str) -> Server {
        let common = "http.show_messages = true\n[defaults]\nmaxMessageSize = '16MiB'\n\
                      mappedFileSizeCommitLog = '64MiB'\nmessageDelayLevel = '1s 1h'";
        let cluster =
            Cluster::builder(Mode::MasterSlave).hosts(1).proxies().settings(common).settings(settings).start();
        let shell = Shell::new(&cluster.namesrvs());
        shell.ok(&format!("topic create {TOPIC} --queues 1"));
        Server { shell, client: TestClient::new(), broker: cluster.host("a").broker("a"), cluster }
    }

    /// Returns the response code.
    async fn try_send(&self, topic: &str, properties: &str, size: usize) -> i32 {
        let send = send_command(topic, Some(properties), vec![b'x'; size].into());
        self.client.call_any_code(&self.broker, send).await.unwrap().code
    }

    /// Sends bodies of these sizes, and waits until they are readable.
    async fn send(&self, topic: &str, properties: &str, sizes: &[usize]) {
        let end = || async { self.client.offset(&self.broker, request::GET_MAX_OFFSET, topic).await.unwrap() };
        let expected = end().await + i64::try_from(sizes.len()).unwrap();
        for size in sizes {
            assert_eq!(self.try_send(topic, properties, *size).await, response::SUCCESS);
        }
        until("the messages are readable", || async { end().await == expected }).await;
    }

    /// Returns the sizes of the bodies in the response to `request`.
    async fn fetch(&self, request: Command) -> Vec<usize> {
        body_sizes(&self.client.call(&self.broker, request).await.unwrap())
    }

    async fn grpc_client(&self) -> grpc::Client {
        grpc::Client::connect_to(self.cluster.host("a").address("proxy.grpcServerPort").parse().unwrap(), "c").await
    }

    /// Repeats a search on the page until the list `field` has `count` entries, because the index follows the queues.
    async fn search(&self, query: &str, field: &str, count: usize) -> Value {
        let path = format!("/api/messages/list?topic={TOPIC}&{query}");
        let found = Mutex::new(Value::Null);
        until(&format!("{path} has {count} {field}"), || async {
            let (_, body) = get(self.cluster.host("a").http().parse().unwrap(), &path).await.unwrap();
            let mut found = found.lock().unwrap();
            *found = serde_json::from_str(&body).unwrap();
            assert_eq!(found["error"], Value::Null);
            found[field].as_array().is_some_and(|list| list.len() == count)
        })
        .await;
        found.into_inner().unwrap()
    }
}

fn body_sizes(response: &Command) -> Vec<usize> {
    records(&response.body.to_bytes(), BodyCrc::Trust).map(|record| record.unwrap().body.len()).collect()
}

/// Returns the oldest message with a retry, and checks that the retry arrives.
async fn assert_retry_arrives(server: &Server, size: usize) {
    let consumer = Consumer::new(&server.broker, "puller");
    consumer.send_back(&consumer.pull(TOPIC).await[0], 1).await;
    assert_eq!(server.client.pull_all(&server.broker, "%RETRY%puller", 1).await.unwrap()[0].len(), size);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_message_passes_both_proxy_ports_and_a_retry() {
    let server = Server::start("");
    assert_eq!(server.try_send(TOPIC, "", LARGEST + 1).await, response::MESSAGE_ILLEGAL);
    server.send(TOPIC, &format!("padding\u{1}{}", "p".repeat(32_000)), &[LARGEST]).await;
    assert_retry_arrives(&server, LARGEST).await;

    let proxy = server.cluster.host("a").address("proxy.remotingListenPort");
    let pull = with_fields(pull_command(TOPIC, QueueOffset(0)), &[("bname", "a")]);
    assert_eq!(body_sizes(&server.client.call(&proxy, pull).await.unwrap()), [LARGEST]);

    server.shell.ok(&format!("group create {}", grpc::GROUP));
    let received = server.grpc_client().await.next_message(&grpc::simple_poll(grpc::HOUR)).await;
    assert_eq!(received.body.len(), LARGEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_leaves_room_for_its_retry_in_a_small_commit_log_file() {
    let server = Server::start("defaults.mappedFileSizeCommitLog = '1MiB'");
    assert_eq!(server.try_send(TOPIC, "", (1 << 20) - 250).await, response::MESSAGE_ILLEGAL);
    let size = (1 << 20) - (33 << 10);
    server.send(TOPIC, &format!("padding\u{1}{}", "p".repeat(32_000)), &[size]).await;
    assert_retry_arrives(&server, size).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_leaves_a_message_that_would_exceed_the_frame_to_the_next() {
    let server = Server::start("");
    server.shell.ok("group create g");
    server.send(TOPIC, "", &[MEDIUM, LARGEST]).await;
    for size in [MEDIUM, LARGEST] {
        assert_eq!(server.fetch(pop(TOPIC, "g", grpc::HOUR, 30_000)).await, [size]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lite_pop_leaves_a_message_that_would_exceed_the_frame_to_the_next() {
    let server = Server::start("");
    server.shell.ok("topic create chat --queues 1 --type lite");
    server.shell.ok("mqadmin updateSubGroup -c DefaultCluster -g g --attributes +lite.bind.topic=chat");
    server.send("chat", "__LITE_TOPIC\u{1}first", &[MEDIUM]).await;
    server.send("chat", "__LITE_TOPIC\u{1}second", &[LARGEST]).await;
    let subscription = json!({ "subscriptionSet": [
        { "action": "PARTIAL_ADD", "clientId": "c", "group": "g", "topic": "chat", "liteTopicSet": ["first", "second"] }
    ] });
    server.fetch(command_with_body(request::LITE_SUBSCRIPTION_CTL, &[], &subscription)).await;
    for size in [MEDIUM, LARGEST] {
        let pop = with_fields(pop("chat", "g", grpc::HOUR, 30_000), &[("clientId", "c"), ("maxMsgNum", "32")]);
        assert_eq!(server.fetch(Command { code: request::POP_LITE_MESSAGE, ..pop }).await, [size]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn matches_that_exceed_a_frame_are_found() {
    let server = Server::start("");
    server.send(TOPIC, "KEYS\u{1}k", &[LARGEST, MEDIUM, 1]).await;
    let found = server.search("key=k", "items", 2).await;
    assert!(found["warnings"][0].as_str().unwrap().contains("there may be more matches"), "{found}");
    let printed = server.shell.ok(&format!("read {TOPIC} --key k"));
    assert_eq!(Vec::from_iter(printed.lines().map(str::len)), [LARGEST, MEDIUM, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_messages_do_not_hide_a_match() {
    let server = Server::start("");
    // The keys `Aa` and `BB` have the same hash code.
    server.send(TOPIC, "KEYS\u{1}Aa shared", &[1]).await;
    let stored_at = server.search("key=Aa", "items", 1).await["items"][0]["stored_at"].as_i64().unwrap();
    until("the clock has advanced", || async { grpc::now().0 > stored_at + 20 }).await;
    server.send(TOPIC, "KEYS\u{1}BB shared", &[2; 70]).await;
    server.search("key=BB", "items", 32).await;

    let found = server.search(&format!("key=shared&before={}", stored_at + 1), "items", 1).await;
    assert_eq!((&found["items"][0]["offset"], &found["warnings"]), (&json!(0), &json!([])));
    assert_eq!(server.shell.ok(&format!("read {TOPIC} --key Aa")), "x\n");

    // An index file rounds the times of these messages down, possibly to before the start of the range.
    let (begin, end) = ((stored_at + 1).to_string(), i64::MAX.to_string());
    let query = command(request::QUERY_MESSAGE, &[("topic", TOPIC), ("key", "shared"), ("maxNum", "32")]);
    assert_eq!(server.fetch(with_fields(query, &[("beginTimestamp", &begin), ("endTimestamp", &end)])).await, [2; 32]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_says_what_a_message_waits_for() {
    let server = Server::start("");
    for (key, options, detail) in [
        ("timer", "--delay 1h", "it waits for its timer"),
        ("level", "-p DELAY=2", "it waits in delay level 2"),
        ("half", "-p TRAN_MSG=true -p PGROUP=p", "its transaction is open"),
    ] {
        let receipt = server.shell.json(&format!("send {TOPIC} x --key {key} {options}"));
        for query in [format!("id={}", receipt["id"].as_str().unwrap()), format!("key={key}")] {
            let waiting = &server.search(&query, "waiting", 1).await["waiting"][0];
            assert_eq!(waiting["id"], receipt["id"]);
            assert!(waiting["detail"].as_str().unwrap().starts_with(detail), "{waiting}");
        }
    }
    assert_eq!(server.search("id=unknown", "items", 0).await["waiting"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gzip_body_of_a_grpc_client_is_readable() {
    let server = Server::start("");
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(b"hello").unwrap();
    let message = grpc::message_with("id", |system| system.body_encoding = Encoding::Gzip.into());
    server.grpc_client().await.send(Message { body: Bytes::from(encoder.finish().unwrap()), ..message }).await;
    assert_eq!(server.search("id=id", "items", 1).await["items"][0]["body"]["content"], "hello");
    assert_eq!(server.shell.ok(&format!("read {TOPIC}")), "hello\n");
}

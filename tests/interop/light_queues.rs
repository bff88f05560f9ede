//! Light message queues: a Java broker and mqcontainer get the same requests and must give the same responses. Each
//! then takes over the other's store, and they are compared again.

use std::path::Path;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use mqcontainer_protocol::record::{BodyCrc, records};

use crate::server::{Broker, Implementation};
use crate::store_swap::start;
use crate::support::light_queues::{self as lmq, CONFIG_LINES};
use crate::support::requests::{command, with_fields};
use crate::support::{TestClient, create_topic_command, send_command, until};
use crate::toolchain::{self, Java};

// `DOOR`, `ANY` and `UNUSED` are light message queues (LMQs) named after MQTT topics, and `CLIENT` is the consumer
// group of one device. The broker does not expand the MQTT wildcards `+` and `#`: a message lists each of its LMQs.
const DOOR: &str = "%LMQ%home%door%";
const ANY: &str = "%LMQ%home%+%";
const UNUSED: &str = "%LMQ%home%#%";
const CLIENT: &str = "%LMQ%GID@@@device-1";

/// The response fields that do not depend on the time or on commit log offsets.
const COMPARED_FIELDS: [&str; 10] = [
    "queueId",
    "queueOffset",
    "offset",
    "nextBeginOffset",
    "minOffset",
    "maxOffset",
    "suggestWhichBrokerId",
    "startOffsetInfo",
    "msgOffsetInfo",
    "restNum",
];

/// A connection to a broker, and one line for each response so far.
struct Transcript {
    peer: TestClient,
    address: String,
    lines: Vec<String>,
}

impl Transcript {
    /// Sends `request`, adds a line that describes the response under the label `what`, and returns the response.
    async fn record(&mut self, what: &str, request: Command) -> Command {
        let code = request.code;
        let response = self.peer.call_any_code(&self.address, request).await.unwrap();
        let fields = COMPARED_FIELDS.iter().filter_map(|name| Some(format!("{name}={}", response.ext.get(name)?)));
        let body = describe_body(code, &response.body.to_bytes());
        self.lines.push(format!("{what}: code {} {:?} {body}", response.code, fields.collect::<Vec<_>>()));
        response
    }

    /// Waits until the message before `max_offset` is readable in the queue.
    async fn await_max_offset(&self, queue: &str, max_offset: i64) {
        let is_reached =
            || async { self.peer.offset(&self.address, request::GET_MAX_OFFSET, queue).await.unwrap().0 >= max_offset };
        until("the messages are dispatched", is_reached).await;
    }

    async fn record_sends(&mut self, round: i64) {
        // These are the max offsets of `DOOR` and `ANY` before this round. Each round adds 4 and 2 messages to them.
        let (door, any) = (4 * round, 2 * round);
        self.record("send to two queues", lmq::send("home", &format!("{DOOR},{ANY}"), "TAGS\u{1}a", "both")).await;
        self.record("send from another topic", lmq::send("garden", &format!("{DOOR},"), "TAGS\u{1}b", "other")).await;
        self.record("send with a stale offset", lmq::send("home", ANY, "INNER_MULTI_QUEUE_OFFSET\u{1}77", "old")).await;
        self.record("send without an LMQ name", lmq::send("garden", "plain", "", "none")).await;
        self.record("send to a retry topic", lmq::send("%RETRY%readers", DOOR, "", "retry")).await;
        self.record("send to an LMQ itself", send_command("%LMQ%direct", None, "direct".into())).await;
        self.await_max_offset(ANY, any + 2).await;
        self.record("delayed send", lmq::send("home", DOOR, "DELAY\u{1}1", "delayed")).await;
        self.record("long poll", lmq::long_poll(DOOR, CLIENT, door + 2)).await;
        // The response to this timer message is not compared. It reports a queue offset in the timer topic, which
        // differs because Java also keeps POP checkpoints there.
        self.peer.call(&self.address, lmq::send("home", DOOR, "TIMER_DELAY_SEC\u{1}2", "timer")).await.unwrap();
        self.await_max_offset(DOOR, door + 4).await;
        self.record("send beyond the quota", lmq::send("home", "%LMQ%fourth", "", "refused")).await;
    }

    async fn record_reads(&mut self) {
        for queue in [DOOR, ANY, UNUSED, "%LMQ%direct"] {
            for from in [0, 1, i64::MAX] {
                self.record(&format!("pull {queue} from {from}"), lmq::pull(queue, CLIENT, from)).await;
            }
            let fields = [("topic", queue), ("queueId", "0"), ("timestamp", "1")];
            for code in [request::GET_MIN_OFFSET, request::GET_MAX_OFFSET, request::SEARCH_OFFSET_BY_TIMESTAMP] {
                self.record(&format!("request {code} for {queue}"), command(code, &fields)).await;
            }
            self.record(&format!("offset in {queue}"), lmq::query_offset(queue, CLIENT)).await;
        }
        self.record("pull by tag", with_fields(lmq::pull(DOOR, "readers", 0), &[("subscription", "b")])).await;
        self.record("pull queue 1", with_fields(lmq::pull(DOOR, CLIENT, 0), &[("queueId", "1")])).await;
        self.record("offset of an ordinary group", lmq::query_offset(ANY, "readers")).await;
        self.record("topic", command(request::GET_TOPIC_CONFIG, &[("topic", ANY), ("lo", "false")])).await;
        self.record("group", command(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", CLIENT)])).await;
    }

    async fn record_consumption(&mut self, round: i64) {
        self.record("commit", lmq::commit_offset(DOOR, CLIENT, round + 1)).await;
        self.record("commit of an ordinary group", lmq::commit_offset(ANY, "readers", round + 1)).await;
        // The system flag 5 means that the pull commits an offset (1) and carries its subscription (4).
        let commit = [("sysFlag", "5"), ("commitOffset", "2")];
        self.record("pull with a commit", with_fields(lmq::pull(ANY, CLIENT, 2 * round + 2), &commit)).await;
        let group = format!("shared-{round}");
        let popped = self.record("pop", lmq::pop(ANY, &group, 60_000, 20_000)).await;
        assert_eq!(popped.code, response::SUCCESS);
        self.record("ack", lmq::ack(ANY, &group, &popped, "broker-a", 1)).await;
        let query =
            format!(r#"{{"topic":"{ANY}","consumerGroup":"readers","clientId":"c","messageModel":"CLUSTERING"}}"#);
        let query = query.replace('}', r#","strategyName":"AVG"}"#);
        let heartbeat = r#"{"clientID":"c","consumerDataSet":[{"groupName":"readers","consumeType":"CONSUME_PASSIVELY",
            "messageModel":"CLUSTERING","consumeFromWhere":"CONSUME_FROM_LAST_OFFSET","subscriptionDataSet":[]}]}"#;
        for (code, body) in [(request::HEART_BEAT, heartbeat), (request::QUERY_ASSIGNMENT, &query)] {
            let body = bytes::Bytes::copy_from_slice(body.as_bytes()).into();
            self.record(&format!("request {code}"), Command { code, body, ..Command::default() }).await;
        }
    }
}

/// Formats the parts of a response body that must be equal on both brokers.
fn describe_body(request_code: i32, body: &[u8]) -> String {
    let pick = |pointers: &[&str]| {
        let value: serde_json::Value = json::from_java(body).unwrap();
        format!("{:?}", pointers.iter().map(|pointer| value.pointer(pointer).unwrap().to_string()).collect::<Vec<_>>())
    };
    match request_code {
        request::GET_TOPIC_CONFIG => pick(&["/topicName", "/readQueueNums", "/writeQueueNums", "/perm"]),
        request::GET_SUBSCRIPTIONGROUP_CONFIG => pick(&["/groupName", "/consumeEnable", "/retryMaxTimes"]),
        request::QUERY_ASSIGNMENT => pick(&["/messageQueueAssignments/0/messageQueue"]),
        _ => records(body, BodyCrc::Check)
            .map(Result::unwrap)
            .map(|record| {
                let queues = ["INNER_MULTI_DISPATCH", "INNER_MULTI_QUEUE_OFFSET"].map(|name| record.property(name));
                let body = String::from_utf8_lossy(record.body);
                format!("({body} at {} of {} {queues:?})", record.queue_offset, record.topic)
            })
            .collect(),
    }
}

/// Starts a broker on the store, sends it the requests of one round and stops it. Returns the responses.
fn run_round(
    java: &Java,
    implementation: Implementation,
    directory: &Path,
    broker: &Broker,
    round: i64,
) -> Vec<String> {
    let server = start(java, implementation, directory, broker);
    let lines = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut transcript = Transcript { peer: TestClient::new(), address: broker.address(), lines: Vec::new() };
        for topic in ["home", "garden"] {
            transcript.record("create topic", create_topic_command(topic, "NORMAL", 1)).await;
        }
        transcript.record_reads().await;
        transcript.record_sends(round).await;
        transcript.record_consumption(round).await;
        transcript.record_reads().await;
        transcript.lines
    });
    server.stop();
    lines
}

#[test]
fn slow_light_queues_behave_as_in_java_and_survive_a_store_swap_in_both_directions() {
    let Some(java) = toolchain::java() else { return };
    let config = format!("{CONFIG_LINES}enableLmqQuota=true\nmaxLmqConsumeQueueNum=3\n");
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let brokers = directories.each_ref().map(|directory| Broker::replica("broker-a", 0, &config, directory.path()));
    // The stores are indexes into `directories`. In round 1, each implementation opens the store that the other wrote.
    for (round, java_store, native_store) in [(0, 0, 1), (1, 1, 0)] {
        let run = |implementation, store: usize| {
            run_round(java, implementation, directories[store].path(), &brokers[store], round)
        };
        let (expected, found) = (run(Implementation::Java, java_store), run(Implementation::Native, native_store));
        let differences = expected.iter().zip(&found).filter(|(expected, found)| expected != found);
        let differences: String =
            differences.map(|(java, native)| format!("Java:   {java}\nnative: {native}\n")).collect();
        assert!(differences.is_empty(), "round {round}:\n{differences}");
        // Equal responses alone would not show that the second round found the data of the first.
        let offset = format!("offset in {DOOR}: code 0 [\"offset=1\"] ");
        assert!(found.contains(&offset), "round {round}:\n{}", found.join("\n"));
    }
}

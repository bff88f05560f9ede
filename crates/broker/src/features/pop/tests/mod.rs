//! POP tests, which run a consumer of group `g` against a broker's `Machine`. The topic `t` has two queues.
//!
//! Expected results list message bodies, and each apostrophe marks one earlier delivery: `a''` is the third delivery of
//! `a`.
//!
//! Response codes: 0 is SUCCESS, 1 SYSTEM_ERROR, 13 MESSAGE_ILLEGAL, 14 SERVICE_NOT_AVAILABLE, 17 TOPIC_NOT_EXIST, 19
//! PULL_NOT_FOUND, 23 SUBSCRIPTION_PARSE_FAILED, 29 INVALID_PARAMETER, 208 NO_MESSAGE, 209 POLLING_FULL and 210
//! POLLING_TIMEOUT.

mod admin;
mod dead_letters;
mod long_poll;
mod ordered;
mod permissions;
mod positions;
mod recovery;
mod retry_names;
mod retry_transfer;
mod roles;
mod timer_records;
mod unordered;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::PopResponse;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::pop::{Handle, Receipts};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{self, BodyCrc};

use crate::basics::request::RequestId;
use crate::engine::core::{Core, LoadedMetadata};
use crate::tables::metadata::table::Table as _;
use crate::testing::{TestBroker, command};

/// The default invisible time of the pops in these tests.
const INVISIBLE_MILLIS: i64 = 10_000;

const REVIVE_TOPIC: &str = "rmq_sys_REVIVE_LOG_c";

/// A message as a client sees it.
#[derive(Debug)]
struct ReceivedMessage {
    body: String,
    topic: String,
    /// The number of earlier deliveries.
    earlier_deliveries: i32,
    handle: String,
}

/// Creates a broker whose topic `t` has messages with these bodies in queue 0.
fn broker(config_lines: &str, bodies: &[&str]) -> TestBroker {
    let mut broker = TestBroker::with_config(config_lines);
    broker.create_topic("t");
    bodies.iter().for_each(|body| assert_eq!(broker.produce("t", 0, body, "").code, 0));
    broker
}

/// Builds a request with these header fields. Those that are not given default to a pop of group `g` from all queues of
/// topic `t`.
fn build_request(code: i32, fields: &[(&str, &str)]) -> Command {
    let defaults =
        [("consumerGroup", "g"), ("topic", "t"), ("queueId", "-1"), ("maxMsgNums", "32"), ("invisibleTime", "10000")];
    let defaults = defaults.into_iter().filter(|(name, _)| fields.iter().all(|(other, _)| other != name));
    command(code, &defaults.chain(fields.iter().copied()).collect::<Vec<_>>(), "")
}

fn call(broker: &mut TestBroker, code: i32, fields: &[(&str, &str)]) -> Command {
    let id = broker.send(build_request(code, fields));
    broker.take_response(id).expect("the broker responds at once")
}

/// Sends a pop with a poll time of 20 s.
fn start_long_poll(broker: &mut TestBroker, fields: &[(&str, &str)]) -> RequestId {
    broker.send(build_request(request::POP_MESSAGE, &[&[("pollTime", "20000")], fields].concat()))
}

fn pop(broker: &mut TestBroker, fields: &[(&str, &str)]) -> Vec<ReceivedMessage> {
    messages(&call(broker, request::POP_MESSAGE, fields))
}

/// Decodes the messages of a pop response as a client does. An empty response must have the code POLLING_TIMEOUT.
fn messages(response: &Command) -> Vec<ReceivedMessage> {
    assert_eq!(response.code, if response.body.is_empty() { 210 } else { 0 }, "{:?}", response.remark);
    let receipts = Receipts::read(&PopResponse::decode(&response.ext).unwrap(), "b").unwrap();
    let body = response.body.to_bytes();
    let records = record::records(&body, BodyCrc::Check).map(Result::unwrap);
    let popped = records.map(|record| {
        let embedded_handle = record.property(key::POP_CK).map(|text| Handle::parse(text).unwrap());
        let handle = embedded_handle.or(receipts.handle(record.topic, record.queue_id, record.queue_offset)).unwrap();
        ReceivedMessage {
            body: String::from_utf8_lossy(record.body).into_owned(),
            topic: record.topic.to_owned(),
            earlier_deliveries: record.reconsume_times + receipts.order_count(&handle),
            handle: handle.to_string(),
        }
    });
    popped.collect()
}

/// Joins the message bodies with spaces. Each body is followed by one `'` per earlier delivery.
fn bodies_with_retry_marks(popped: &[ReceivedMessage]) -> String {
    popped
        .iter()
        .map(|popped| popped.body.clone() + &"'".repeat(popped.earlier_deliveries as usize))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Returns the bodies that a poll received, with one `'` per earlier delivery, or `None` while it is still waiting.
fn poll_result(broker: &mut TestBroker, id: RequestId) -> Option<String> {
    broker.take_response(id).map(|response| bodies_with_retry_marks(&messages(&response)))
}

fn call_with_handle(broker: &mut TestBroker, code: i32, handle: &str, extra_fields: &[(&str, &str)]) -> Command {
    let Handle { source, queue, offset, .. } = Handle::parse(handle).unwrap();
    let (topic, queue, offset) = (source.topic("t", "g"), queue.to_string(), offset.to_string());
    call(
        broker,
        code,
        &[&[("topic", &*topic), ("queueId", &queue), ("offset", &offset), ("extraInfo", handle)], extra_fields]
            .concat(),
    )
}

fn ack(broker: &mut TestBroker, popped: &ReceivedMessage) {
    assert_eq!(call_with_handle(broker, request::ACK_MESSAGE, &popped.handle, &[]).code, 0);
}

/// Changes the invisible time of a message and returns the response code.
fn change_invisible_time(
    broker: &mut TestBroker,
    popped: &ReceivedMessage,
    millis: i64,
    extra_fields: &[(&str, &str)],
) -> i32 {
    let millis = millis.to_string();
    call_with_handle(
        broker,
        request::CHANGE_MESSAGE_INVISIBLETIME,
        &popped.handle,
        &[&[("invisibleTime", &*millis)], extra_fields].concat(),
    )
    .code
}

/// Returns the consumer offset of group `g` in queue 0.
fn consumer_offset(broker: &TestBroker) -> Option<i64> {
    broker.machine.core.consumer_state.offsets.get("t", "g", QueueId(0)).map(|offset| offset.0)
}

/// Returns the numbers of checkpoints and of acks that the POP metrics report for topic `t`.
fn checkpoint_and_ack_counts(broker: &mut TestBroker) -> (u64, u64) {
    let totals = broker.metrics_snapshot().outgoing.iter().find(|counts| &*counts.topic == "t").unwrap().totals;
    (totals.checkpoints, totals.acks)
}

/// Resets the consumer offset of group `g` in queue 0.
fn reset_consumer_offset(broker: &mut TestBroker, offset: &str) {
    let fields = [("group", "g"), ("timestamp", "0"), ("isForce", "true"), ("queueId", "0"), ("offset", offset)];
    assert_eq!(call(broker, request::INVOKE_BROKER_TO_RESET_OFFSET, &fields).code, 0);
}

/// Advances time in steps of 250 ms, to imitate a broker that wakes up for its deadlines.
fn advance_in_steps(broker: &mut TestBroker, millis: i64) {
    (0..millis / 250).for_each(|_| broker.advance_millis(250));
}

/// What happens to the consumer offsets in a restart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Offsets {
    Kept,
    /// As if they had never been saved.
    Lost,
}

/// Restarts the broker with only its commit log and metadata tables.
fn restart(broker: &mut TestBroker, offsets: Offsets) {
    restart_before_first_turn(broker, offsets);
    broker.advance_millis(1);
}

/// Restarts the broker like `restart`, but does not let it run its first turn.
fn restart_before_first_turn(broker: &mut TestBroker, offsets: Offsets) {
    let core = &broker.machine.core;
    let loaded = LoadedMetadata {
        topics: Some(core.metadata.topics.to_json()),
        groups: Some(core.metadata.groups.to_json()),
        consumer_offsets: (offsets == Offsets::Kept).then(|| core.consumer_state.offsets.to_json()),
        ..LoadedMetadata::default()
    };
    let seed = 8;
    broker.machine.core =
        Core::new(core.context.config.clone(), core.context.view.clone(), &loaded, broker.now, seed).unwrap();
}

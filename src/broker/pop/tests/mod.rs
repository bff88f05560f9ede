//! A consumer of group `g` on the topic `t` of two queues, against a broker's machine.

mod admin;
mod long_poll;
mod ordered;
mod recovery;
mod retry_names;
mod roles;
mod timer_records;
mod unordered;

use crate::broker::engine::core::{Core, Loaded};
use crate::broker::engine::request::RequestId;
use crate::broker::metadata::table::Table as _;
use crate::broker::testing::{Bench, command};
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::pop::PopResponse;
use crate::protocol::ids::QueueId;
use crate::protocol::pop::{Handle, Receipts};
use crate::protocol::properties::key;
use crate::protocol::record::{self, BodyCrc};

/// The invisible time of pops that name none.
const INVISIBLE: i64 = 10_000;

const REVIVE: &str = "rmq_sys_REVIVE_LOG_c";

/// A message as a client sees it.
#[derive(Debug)]
struct Got {
    body: String,
    topic: String,
    attempts: i32,
    handle: String,
}

/// A broker with these messages in queue 0.
fn broker(lines: &str, bodies: &[&str]) -> Bench {
    let mut bench = Bench::with(lines);
    bench.create_topic("t");
    bodies.iter().for_each(|body| assert_eq!(bench.produce("t", 0, body, "").code, 0));
    bench
}

fn asking(code: i32, fields: &[(&str, &str)]) -> Command {
    let usual =
        [("consumerGroup", "g"), ("topic", "t"), ("queueId", "-1"), ("maxMsgNums", "32"), ("invisibleTime", "10000")];
    let usual = usual.into_iter().filter(|(name, _)| fields.iter().all(|(other, _)| other != name));
    command(code, &usual.chain(fields.iter().copied()).collect::<Vec<_>>(), "")
}

fn answer(bench: &mut Bench, code: i32, fields: &[(&str, &str)]) -> Command {
    let id = bench.send(asking(code, fields));
    bench.answer(id).expect("answered at once")
}

/// A pop that waits for 20 s.
fn poll(bench: &mut Bench, fields: &[(&str, &str)]) -> RequestId {
    bench.send(asking(request::POP_MESSAGE, &[&[("pollTime", "20000")], fields].concat()))
}

fn pop(bench: &mut Bench, fields: &[(&str, &str)]) -> Vec<Got> {
    messages(&answer(bench, request::POP_MESSAGE, fields))
}

fn messages(answer: &Command) -> Vec<Got> {
    assert_eq!(answer.code, if answer.body.is_empty() { 210 } else { 0 }, "{:?}", answer.remark);
    let receipts = Receipts::read(&PopResponse::decode(&answer.ext).unwrap(), "b").unwrap();
    let body = answer.body.to_bytes();
    let records = record::records(&body, BodyCrc::Check).map(Result::unwrap);
    let got = records.map(|record| {
        let own = record.property(key::POP_CK).map(|text| Handle::parse(text).unwrap());
        let handle = own.or(receipts.handle(record.topic, record.queue_id, record.queue_offset)).unwrap();
        Got {
            body: String::from_utf8_lossy(record.body).into_owned(),
            topic: record.topic.to_owned(),
            attempts: record.reconsume_times + receipts.order_count(&handle),
            handle: handle.to_string(),
        }
    });
    got.collect()
}

/// Bodies, each with a `'` for every earlier attempt.
fn shown(got: &[Got]) -> String {
    got.iter().map(|got| got.body.clone() + &"'".repeat(got.attempts as usize)).collect::<Vec<_>>().join(" ")
}

/// What a poll has got; none while it waits.
fn polled(bench: &mut Bench, id: RequestId) -> Option<String> {
    bench.answer(id).map(|answer| shown(&messages(&answer)))
}

fn about(bench: &mut Bench, code: i32, handle: &str, more: &[(&str, &str)]) -> Command {
    let Handle { source, queue, offset, .. } = Handle::parse(handle).unwrap();
    let (topic, queue, offset) = (source.topic("t", "g"), queue.to_string(), offset.to_string());
    answer(
        bench,
        code,
        &[&[("topic", &*topic), ("queueId", &queue), ("offset", &offset), ("extraInfo", handle)], more].concat(),
    )
}

fn ack(bench: &mut Bench, got: &Got) {
    assert_eq!(about(bench, request::ACK_MESSAGE, &got.handle, &[]).code, 0);
}

/// The code of the answer.
fn hide(bench: &mut Bench, got: &Got, millis: i64, more: &[(&str, &str)]) -> i32 {
    let millis = millis.to_string();
    about(bench, request::CHANGE_MESSAGE_INVISIBLETIME, &got.handle, &[&[("invisibleTime", &*millis)], more].concat())
        .code
}

fn committed(bench: &Bench) -> Option<i64> {
    bench.machine.core.consumption.offsets.get("t", "g", QueueId(0)).map(|offset| offset.0)
}

/// Checkpoints and acks that the metrics count for the group.
fn counted(bench: &mut Bench) -> (u64, u64) {
    let totals = bench.snapshot().outgoing.iter().find(|counts| &*counts.topic == "t").unwrap().totals;
    (totals.checkpoints, totals.acks)
}

fn reset(bench: &mut Bench, offset: &str) {
    let fields = [("group", "g"), ("timestamp", "0"), ("isForce", "true"), ("queueId", "0"), ("offset", offset)];
    assert_eq!(answer(bench, request::INVOKE_BROKER_TO_RESET_OFFSET, &fields).code, 0);
}

/// Lets time pass in steps, as a broker that wakes for its deadlines sees it.
fn wait(bench: &mut Bench, millis: i64) {
    (0..millis / 250).for_each(|_| bench.pass(250));
}

/// The broker forgets all but its log and its tables; without `has_offsets` those were never saved.
fn restart(bench: &mut Bench, has_offsets: bool) {
    forget(bench, has_offsets);
    bench.pass(1);
}

/// The same, before its first turn.
fn forget(bench: &mut Bench, has_offsets: bool) {
    let core = &bench.machine.core;
    let loaded = Loaded {
        topics: Some(core.catalogue.topics.to_json()),
        groups: Some(core.catalogue.groups.to_json()),
        consumer_offsets: has_offsets.then(|| core.consumption.offsets.to_json()),
        ..Loaded::default()
    };
    bench.machine.core = Core::new(core.turn.config.clone(), core.turn.view.clone(), &loaded, bench.now, 8).unwrap();
}

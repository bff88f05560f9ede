//! Simulation of POP on one master with crashes, power failures and commit log cleanup. `dledger/` and `controlled/`
//! run the same consumers with failovers.

pub mod admin;
mod archive;
pub mod consumers;

use std::collections::BTreeMap;
use std::path::Path;

use mqcontainer_broker::messages::action::RequestId;
use mqcontainer_broker::tables::offsets::ConsumerOffsets;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::record::{BodyCrc, records};

use crate::brokers::timers::broker::Broker;
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;
use consumers::{Consumers, PopBug, RequestPurpose, command};

/// Number of seeds within which each injected bug must be caught.
const BUG_SEEDS: u64 = 40;
/// Number of messages that a run sends before the consumers start.
const MESSAGES: usize = 150;
/// Number of requests during which crashes are injected.
const FAULT_PHASE_STEPS: usize = 600;

/// Runs the selected seeds, and checks that a full set had the situations of interest.
pub fn run_seeds(full_count: u64, run: impl Fn(u64) -> Result<Consumers, String>) {
    let mut finished = 0;
    let mut redeliveries = 0;
    let count = runner::run_seeds(full_count, |seed| {
        let consumers = run(seed)?;
        finished += consumers.confirmed_ack_count();
        redeliveries += consumers.redeliveries;
        Ok(())
    });
    println!("{finished} messages acknowledged in time, {redeliveries} redeliveries");
    assert!(finished > 0 && redeliveries > 0 || count < full_count);
}

/// Asserts that at least one seed violates the invariant that `bug` is meant to break.
pub fn assert_bug_is_caught(bug: PopBug, run: fn(u64, Option<PopBug>) -> Result<Consumers, String>) {
    let expected_violation = match bug {
        PopBug::OffsetAhead => "never acknowledged",
        PopBug::RespondBeforeDurable => "after its ack",
        PopBug::ExtendNothing => "while it is hidden",
        PopBug::NeverBlock => "overtakes",
    };
    let seed = (0..BUG_SEEDS)
        .find(|seed| run(*seed, Some(bug)).is_err_and(|violation| violation.contains(expected_violation)));
    println!("{bug:?} is caught with seed {}", seed.unwrap_or_else(|| panic!("{bug:?} is not caught")));
}

fn run(seed: u64, bug: Option<PopBug>) -> Result<Consumers, String> {
    // Each scenario has the flush mode, the kind of crash, and whether successful requests survive that crash.
    let scenarios = [
        ("ASYNC_FLUSH", Crash::Process, true),
        ("SYNC_FLUSH", Crash::Power, true),
        ("ASYNC_FLUSH", Crash::Power, false),
    ];
    let (flush, crash, responses_are_durable) = scenarios[seed as usize % scenarios.len()];
    let mut broker = Broker::new(seed, &format!("flushDiskType = \"{flush}\"\nflushConsumerOffsetInterval = 100"));
    let mut consumers = Consumers::new(seed, bug);
    consumers.responses_are_durable = responses_are_durable;
    let sends =
        (0..MESSAGES).map(|_| consumers.send()).map(|(command, purpose)| (broker.push_command(command), purpose));
    let pending = sends.collect();
    // Wait until the messages are flushed. Odd seeds wait for more than a minute, after which the consume queues are
    // flushed too, so that a restart finds them outside the page cache.
    broker.advance(if seed.is_multiple_of(2) { 20_000 } else { 70_000 });
    consume_through_crashes(&mut broker, consumers, pending, crash, seed)
}

/// Runs the consumers, first with crashes and then without. `pending` has the requests that await their response.
fn consume_through_crashes(
    broker: &mut Broker,
    mut consumers: Consumers,
    mut pending: BTreeMap<RequestId, RequestPurpose>,
    crash: Crash,
    seed: u64,
) -> Result<Consumers, String> {
    let mut rng = SeededRng::new(seed);
    for step in 0..3 * FAULT_PHASE_STEPS {
        for (id, response) in broker.replies.drain(..) {
            consumers.on_response(pending.remove(&id).unwrap(), &response, broker.now.wall)?;
        }
        let (command, purpose) = consumers.consume(broker.now.wall, step >= FAULT_PHASE_STEPS);
        pending.insert(broker.push_command(command), purpose);
        match rng.below(100) {
            0..2 if step < FAULT_PHASE_STEPS => {
                broker.crash(crash, 1 + rng.below(300) as i64);
                let (command, purpose) = consumers.first_pop();
                pending.insert(broker.push_command(command), purpose);
            }
            // Leave the request queued, so that the broker handles several in one batch (a turn).
            0..30 => {}
            30..60 => broker.turn(),
            _ => broker.advance(rng.below(40) as i64),
        }
    }
    consumers.check_done().map(|()| consumers)
}

#[test]
fn pop_seeds_of_one_master() {
    run_seeds(6, |seed| run(seed, None));
}

#[test]
fn injected_pop_bugs_of_one_master_are_caught() {
    for bug in [PopBug::OffsetAhead, PopBug::ExtendNothing] {
        assert_bug_is_caught(bug, run);
    }
}

/// Pops messages with an invisible time of ten minutes and returns the topic and body of each. `order` is "true" for an
/// ordered pop and "false" otherwise.
fn pop(broker: &mut Broker, order: &str) -> Vec<String> {
    let base_fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("order", order)];
    let fields = [&base_fields[..], &[("maxMsgNums", "9"), ("invisibleTime", "600000")]].concat();
    let body = broker.call(request::POP_MESSAGE, &fields).body.to_bytes();
    let records = records(&body, BodyCrc::Check).map(Result::unwrap);
    records.map(|record| format!("{} {}", record.topic, String::from_utf8_lossy(record.body))).collect()
}

#[test]
fn an_in_flight_message_survives_deletion_of_its_commit_log_file() {
    for order in ["false", "true"] {
        let mut broker = Broker::new(1, "");
        broker.send("slow", &[]);
        assert_eq!(pop(&mut broker, order), ["T slow"]);
        (0..4).for_each(|_| broker.fill_commit_log_file());
        broker.disk.paths().iter().for_each(|path| broker.disk.set_modified(path, 0));
        for _ in 0..10 {
            broker.machine.store.request_expired_deletion();
            broker.advance(10_000);
        }
        assert_eq!(broker.view().queue_range("T", QueueId(0)).min.0, 1, "nothing pins the file");
        broker.crash(Crash::Power, 1_000);
        assert!(pop(&mut broker, order).is_empty());
        broker.advance(510_000);
        assert_eq!(pop(&mut broker, order), ["T slow"]);
    }
}

#[test]
fn consumers_continue_while_a_full_disk_rejects_sends() {
    let mut broker = Broker::new(1, "");
    broker.send("old", &[]);
    broker.disk.set_used_ratio(Some(0.95));
    broker.advance(100_000);
    assert_ne!(broker.send("new", &[]).code, 0);
    for _ in 0..2 {
        assert_eq!(pop(&mut broker, "false"), ["T old"]);
        assert!(pop(&mut broker, "false").is_empty());
        broker.advance(600_000);
    }
}

#[test]
fn a_cold_page_cache_does_not_change_where_a_new_group_begins() {
    for (config_lines, expected) in
        [("", 3), ("accessMessageInMemoryMaxRatio = 0", 3), ("initPopOffsetByCheckMsgInMem = false", 1)]
    {
        let mut broker = Broker::new(1, config_lines);
        ["a", "b", "c"].iter().for_each(|body| drop(broker.send(body, &[])));
        broker.advance(70_000);
        broker.disk.drop_caches();
        let base_fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1"), ("initMode", "1")];
        let fields = [&base_fields[..], &[("maxMsgNums", "9"), ("invisibleTime", "1000")]].concat();
        let body = broker.call(request::POP_MESSAGE, &fields).body.to_bytes();
        assert_eq!(records(&body, BodyCrc::Check).count(), expected, "{config_lines}");
    }
}

#[test]
fn a_retry_overtakes_a_backlog_only_in_its_share_of_pops() {
    let pop_one = |broker: &mut Broker| {
        let queue = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1")];
        let fields = [&queue[..], &[("maxMsgNums", "1"), ("invisibleTime", "1000")]].concat();
        let body = broker.call(request::POP_MESSAGE, &fields).body.to_bytes();
        let record = records(&body, BodyCrc::Check).next().unwrap().unwrap();
        String::from_utf8_lossy(record.body).into_owned()
    };
    let pops_before_retry = |config_lines: &str, backlog: usize| {
        let mut broker = Broker::new(1, config_lines);
        (0..=backlog).for_each(|number| assert_eq!(broker.send(&number.to_string(), &[]).code, 0));
        assert_eq!(pop_one(&mut broker), "0");
        broker.crash(Crash::Process, 0);
        broker.advance(5_000);
        (0..=backlog).position(|_| pop_one(&mut broker) == "0").expect("the message is delivered again")
    };
    // The request id of the first pop decides which pops read retries first. At most seven lie between two of them.
    let waits = Vec::from_iter((10..18).map(|backlog| pops_before_retry("", backlog)));
    assert!(waits.iter().all(|pops| *pops <= 7) && waits.iter().any(|pops| *pops >= 4), "{waits:?}");
    assert_eq!(pops_before_retry("popFromRetryProbability = 0", 10), 10);
}

/// Restarts the broker after a power failure that loses only the last record of the log.
fn lose_last_record(broker: &mut Broker) {
    let (file, base, range) = broker.disk.records(Path::new("/b/commitlog")).pop().unwrap();
    let start = (base + range.start) as i64;
    assert!(broker.view().flushed().0 <= start, "a flushed record cannot be lost");
    let mut content = broker.disk.content(&file).unwrap();
    content[range].fill(0);
    broker.disk.mount(&file, vec![(file.clone(), content.into())]);
    broker.crash(Crash::Power, 0);
    assert_eq!(broker.view().log_range().1.0, start);
}

#[test]
fn new_messages_are_not_stored_below_the_consumer_offset() {
    let mut broker = Broker::new(1, "flushDiskType = \"ASYNC_FLUSH\"\nflushConsumerOffsetInterval = 100");
    broker.send("flushed", &[]);
    assert_eq!(pop(&mut broker, "false"), ["T flushed"]);
    broker.machine.store.request_flush();
    broker.advance(1_000);
    broker.send("lost", &[]);
    let commit = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "2")];
    broker.call(request::UPDATE_CONSUMER_OFFSET, &commit);
    broker.advance(150);
    let saved = broker.disk.durable_content(Path::new("/b/config/consumerOffset.json")).unwrap();
    assert_eq!(ConsumerOffsets::from_json(&saved).unwrap().get("T", "g", QueueId(0)).unwrap().0, 2);
    lose_last_record(&mut broker);
    broker.send("new", &[]);
    assert_eq!(pop(&mut broker, "false"), ["T new"]);
}

#[test]
fn a_power_failure_between_two_pop_checkpoints_skips_no_message() {
    let mut broker = Broker::new(1, "");
    broker.send("old", &[]);
    assert_eq!(pop(&mut broker, "false"), ["T old"]);
    broker.send("first", &[]);
    broker.send("second", &[]);
    broker.advance(20_000);
    let record_count = |broker: &Broker| broker.disk.records(Path::new("/b/commitlog")).len();
    let count_before = record_count(&broker);
    for invisible_time in [6_000, 7_000] {
        let mut pop = command(request::POP_MESSAGE, &[("consumerGroup", &"g"), ("topic", &"T"), ("queueId", &0)]);
        pop.ext.set("maxMsgNums", 1);
        pop.ext.set("invisibleTime", invisible_time);
        broker.push_command(pop);
    }
    let counts = std::iter::repeat_with(|| {
        broker.turn();
        record_count(&broker) - count_before
    });
    assert_eq!(counts.take(10).find(|count| *count > 0), Some(2), "one turn must write both checkpoints");
    lose_last_record(&mut broker);
    assert_eq!(pop(&mut broker, "false"), ["T second"]);
}

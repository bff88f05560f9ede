//! POP at one master that crashes, loses its power and cleans its log; `dledger/` and `controlled/` have the same consumers under changing leaders.
//!
//! `SIM_SEEDS=n cargo test --test simulation pop_seeds` runs so many of each, `SIM_SEED=n` one.

pub mod admin;
pub mod consumers;

use std::collections::BTreeMap;

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::ids::QueueId;
use mqcontainer::protocol::record::{BodyCrc, records};

use crate::brokers::timers::broker::Broker;
use crate::disk::{Chance, Crash};
use consumers::{Consumers, Mistake, Purpose};

const MISTAKE_SEEDS: u64 = 40;
const MESSAGES: usize = 150;
const FAULTY_STEPS: usize = 600;

/// Runs the seeds that are asked for, or the `usual` number of them.
pub fn run_seeds(usual: u64, run: impl Fn(u64) -> Result<Consumers, String>) {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(usual), |seed| seed..seed + 1);
    let (mut finished, mut again, mut failed) = (0, 0, Vec::new());
    for seed in seeds {
        match run(seed) {
            Ok(met) => (finished, again) = (finished + met.finished(), again + met.came_again),
            Err(violation) => failed.push(format!("SIM_SEED={seed}: {violation}")),
        }
    }
    println!("{finished} messages acknowledged in time, {again} came again");
    assert!(failed.is_empty() && finished > 0 && again > 0, "{failed:#?}");
}

/// Some seed must break the rule that a mistake is against.
pub fn catch(mistake: Mistake, run: fn(u64, Option<Mistake>) -> Result<Consumers, String>) {
    let rule = match mistake {
        Mistake::OffsetAhead => "never acknowledged",
        Mistake::AnswerAtOnce => "after its ack",
        Mistake::ExtendNothing => "while it is hidden",
        Mistake::NeverBlock => "overtakes",
    };
    let seed =
        (0..MISTAKE_SEEDS).find(|seed| run(*seed, Some(mistake)).is_err_and(|violation| violation.contains(rule)));
    println!("{mistake:?} is caught with seed {}", seed.unwrap_or_else(|| panic!("{mistake:?} is not caught")));
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<Consumers, String> {
    let worlds = [
        ("ASYNC_FLUSH", Crash::Process, true),
        ("SYNC_FLUSH", Crash::Power, true),
        ("ASYNC_FLUSH", Crash::Power, false),
    ];
    let (flush, crash, answers_hold) = worlds[seed as usize % worlds.len()];
    let mut broker = Broker::new(seed, &format!("flushDiskType = \"{flush}\"\nflushConsumerOffsetInterval = 100"));
    let (mut consumers, mut chance) = (Consumers::new(seed, mistake), Chance::new(seed));
    consumers.answers_hold = answers_hold;
    let sends = (0..MESSAGES).map(|_| consumers.send()).map(|(command, purpose)| (broker.hear(command), purpose));
    let mut asked: BTreeMap<_, Purpose> = sends.collect();
    // The messages themselves are on disk. After a minute the consume queues are too, so a restart finds them cold.
    broker.pass(if seed.is_multiple_of(2) { 20_000 } else { 70_000 });
    for step in 0..3 * FAULTY_STEPS {
        for (id, answer) in broker.replies.drain(..) {
            consumers.answered(asked.remove(&id).unwrap(), &answer, broker.now.wall)?;
        }
        let (command, purpose) = consumers.consume(broker.now.wall, step >= FAULTY_STEPS);
        asked.insert(broker.hear(command), purpose);
        match chance.below(100) {
            0..2 if step < FAULTY_STEPS => {
                broker.crash(crash, 1 + chance.below(300) as i64);
                let (command, purpose) = consumers.first_pop();
                asked.insert(broker.hear(command), purpose);
            }
            0..30 => {}
            30..60 => broker.turn(),
            _ => broker.pass(chance.below(40) as i64),
        }
    }
    consumers.check_done().map(|()| consumers)
}

#[test]
fn pop_seeds_of_one_master() {
    run_seeds(6, |seed| run(seed, None));
}

/// The offset of a retry queue is saved, and the messages before it go with the power.
#[test]
fn new_messages_do_not_land_behind_a_groups_offset() {
    assert_eq!([335, 419].map(|seed| run(seed, None).err()), [None, None]);
}

/// Two pops of one queue are written together, and the power goes between their checkpoints.
#[test]
fn a_checkpoint_passes_no_message_of_the_next_one() {
    assert_eq!(run(146, None).err(), None);
}

#[test]
fn pop_mistakes_of_one_master_are_caught() {
    for mistake in [Mistake::OffsetAhead, Mistake::ExtendNothing] {
        catch(mistake, run);
    }
}

/// Topic and body of what a pop hides for ten minutes.
fn pop(broker: &mut Broker, order: &str) -> Vec<String> {
    let whose = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("order", order)];
    let fields = [&whose[..], &[("maxMsgNums", "9"), ("invisibleTime", "600000")]].concat();
    let body = broker.ask(request::POP_MESSAGE, &fields).body.to_bytes();
    let records = records(&body, BodyCrc::Check).map(Result::unwrap);
    records.map(|record| format!("{} {}", record.topic, String::from_utf8_lossy(record.body))).collect()
}

#[test]
fn a_message_in_flight_outlives_its_file() {
    for order in ["false", "true"] {
        let mut broker = Broker::new(1, "");
        broker.send("slow", &[]);
        assert_eq!(pop(&mut broker, order), ["T slow"]);
        (0..4).for_each(|_| broker.fill_file());
        broker.disk.paths().iter().for_each(|path| broker.disk.set_modified(path, 0));
        for _ in 0..10 {
            broker.machine.store.delete_expired();
            broker.pass(10_000);
        }
        assert_eq!(broker.view().queue_range("T", QueueId(0)).min.0, 1, "nothing pins the file");
        broker.crash(Crash::Power, 1_000);
        assert!(pop(&mut broker, order).is_empty());
        broker.pass(510_000);
        assert_eq!(pop(&mut broker, order), ["T slow"]);
    }
}

#[test]
fn consumers_go_on_while_the_disk_refuses_sends() {
    let mut broker = Broker::new(1, "");
    broker.send("old", &[]);
    broker.disk.report_used(Some(0.95));
    broker.pass(100_000);
    assert_ne!(broker.send("new", &[]).code, 0);
    for _ in 0..2 {
        assert_eq!(pop(&mut broker, "false"), ["T old"]);
        assert!(pop(&mut broker, "false").is_empty());
        broker.pass(600_000);
    }
}

#[test]
fn a_cold_page_cache_does_not_change_where_a_new_group_begins() {
    for (lines, expected) in [("", 3), ("accessMessageInMemoryMaxRatio = 0", 1)] {
        let mut broker = Broker::new(1, lines);
        ["a", "b", "c"].iter().for_each(|body| drop(broker.send(body, &[])));
        broker.pass(70_000);
        broker.disk.drop_caches();
        let whose = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1"), ("initMode", "1")];
        let fields = [&whose[..], &[("maxMsgNums", "9"), ("invisibleTime", "1000")]].concat();
        let body = broker.ask(request::POP_MESSAGE, &fields).body.to_bytes();
        assert_eq!(records(&body, BodyCrc::Check).count(), expected, "{lines}");
    }
}

//! Timers of one master: scenes, and seeds with crashes, retention and clocks. Changes of the leader are in `dledger/timers.rs`.

pub mod broker;
mod topic_changes;

use std::collections::BTreeMap;
use std::path::Path;

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueId;
use mqcontainer::protocol::topic_name::WHEEL_TIMER;

use crate::disk::{Chance, Crash};
use broker::{BEGIN, Broker, TOPIC};

const DAY: i64 = 86_400_000;
const RECALL: &str = "recallMessageEnable = true\ntimerMaxDelaySec = 99999999";

fn assert_refused(answer: &Command, code: i32, words: &str) {
    assert!(answer.code == code && answer.remark.as_ref().is_some_and(|remark| remark.contains(words)), "{answer:?}");
}

#[test]
fn a_timer_comes_within_half_a_slot_of_its_time() {
    let story = |lines| {
        let mut broker = Broker::new(0, lines);
        broker.send("seconds", &[("TIMER_DELAY_SEC", "3")]);
        broker.send("millis", &[("TIMER_DELAY_MS", "2001")]);
        broker.send("past", &[("TIMER_DELIVER_MS", "1")]);
        for at in [1_501, 1_500, 1] {
            broker.timer(&at.to_string(), at);
        }
        broker.pass(60_000);
        broker.story()
    };
    assert_eq!(story(""), "past@0 1@500 1500@1500 1501@2000 millis@2500 seconds@3000");
    assert_eq!(story("timerPrecisionMs = 100"), "past@0 1@50 1500@1500 1501@1550 millis@2050 seconds@3000");
}

#[test]
fn a_timer_that_cannot_be_kept_is_refused_with_the_name_of_the_key() {
    let mut broker = Broker::new(0, "timerCongestNumEachSlot = 1");
    for delay in ["259201", "9223372036854775807"] {
        assert_refused(&broker.send("m", &[("TIMER_DELAY_SEC", delay)]), response::MESSAGE_ILLEGAL, "timerMaxDelaySec");
    }
    let handles = ["one", "two"].map(|body| broker.timer(body, 9_000));
    broker.pass(2_000);
    assert_refused(&broker.send("m", &[("TIMER_DELAY_SEC", "7")]), response::SYSTEM_ERROR, "timerCongestNumEachSlot");
    broker.timer("another slot", 3 * DAY + 2_000);
    assert_refused(&broker.recall(&handles[0]), response::NO_PERMISSION, "recallMessageEnable");
    let without = &mut Broker::new(0, "timerWheelEnable = false");
    assert_refused(&without.send("m", &[("TIMER_DELAY_SEC", "1")]), response::SYSTEM_ERROR, "timerWheelEnable");
}

#[test]
fn a_broker_without_timers_has_no_wheel() {
    let mut broker = Broker::new(0, "");
    broker.send("a level goes before a time", &[("DELAY", "18"), ("TIMER_DELAY_SEC", "1")]);
    broker.pass(60_000);
    assert!(broker.view().timers().is_none() && broker.came.is_empty());
    assert!(!broker.disk.paths().iter().any(|path| path.to_string_lossy().contains("timer")));
}

#[test]
fn a_recall_takes_one_timer_back_until_its_slot_begins() {
    for form in [true, false] {
        let mut broker = Broker::new(0, &format!("{RECALL}\nappendTopicForTimerDeleteKey = {form}"));
        let [recalled, late] = ["recalled", "late"].map(|body| broker.timer(body, 5_100));
        broker.pass(5_000);
        assert_eq!(broker.recall(&recalled).ext.get("msgId"), Some("recalled"));
        broker.pass(1);
        assert_refused(&broker.recall(&late), response::ILLEGAL_OPERATION, "due already");
        assert_refused(&broker.recall("none"), response::ILLEGAL_OPERATION, "handle is invalid");
        broker.pass(5_000);
        assert_eq!(broker.story(), "late@5500");
    }
}

#[test]
fn timers_and_recalls_outlast_the_reach_of_the_wheel() {
    let mut broker = Broker::new(0, RECALL);
    let handles = [1, 20, 21, 40, 41].map(|day| broker.timer(&format!("day{day}"), day * DAY));
    broker.pass(5_000);
    assert_eq!(broker.recall(&handles[2]).code, 0);
    broker.crash(Crash::Process, 30 * DAY - 5_000);
    broker.pass(1_000);
    assert_eq!(broker.recall(&handles[4]).code, 0);
    broker.crash(Crash::Process, 10 * DAY - 3_000);
    broker.pass(5_000);
    broker.crash(Crash::Process, 10 * DAY);
    broker.pass(5_000);
    let days: Vec<_> = broker.came.iter().map(|(body, at)| (body.as_str(), at / DAY, at % DAY < 500)).collect();
    assert_eq!(days, [("day1", 30, true), ("day20", 30, true), ("day40", 40, true)]);
}

#[test]
fn a_burst_keeps_its_order_and_holds_up_no_later_timer() {
    const BURST: usize = 10_000;
    let mut broker = Broker::new(0, "");
    (0..BURST).for_each(|number| broker.post(TOPIC, &number.to_string(), &[("TIMER_DELAY_SEC", "5")]));
    broker.timer("later", 5_500);
    broker.pass(4_900);
    let metrics = broker.ask(request::GET_TIMER_METRICS, &[]).body.to_bytes();
    assert!(String::from_utf8_lossy(&metrics).contains(r#""T":{"count":10001,"#), "{metrics:?}");
    // A slow machine.
    for _ in 0..10 {
        broker.now = broker.now.plus(100);
        broker.turn();
    }
    let later = broker.came.iter().position(|(body, _)| body == "later").expect("it has come");
    assert!(later > 0 && broker.came.len() < BURST / 2, "{later} of {}", broker.came.len());
    broker.crash(Crash::Process, 0);
    broker.pass(5_000);
    broker.came.remove(later);
    assert!(broker.came.iter().map(|(body, _)| body.parse::<usize>().unwrap()).eq(0..BURST));
    assert_eq!(broker.view().timers().unwrap().all.waiting, 0);
    assert_eq!(broker.disk.paths().iter().filter(|path| path.starts_with("/b/timerlog")).count(), 1);
}

#[test]
fn timers_and_recalls_are_copied_before_their_file_goes() {
    // Expired; above diskSpaceCleanForciblyRatio; too full for sends.
    for (down, used) in [(4 * DAY, 0.8), (0, 0.88), (0, 0.95)] {
        let mut broker = Broker::new(0, RECALL);
        let [_, early, late] = ["kept", "recalled early", "recalled late"].map(|body| broker.timer(body, 5 * DAY));
        broker.recall(&early);
        broker.fill_file();
        broker.disk.report_used(Some(used));
        broker.crash(Crash::Process, down);
        broker.pass(20_000);
        assert!(broker.view().log_range().0.0 > 0, "the first file is gone with {used}");
        broker.disk.report_used(None);
        broker.crash(Crash::Power, 5 * DAY - down - 30_000);
        assert_eq!(broker.recall(&late).code, 0);
        broker.pass(20_000);
        assert_eq!(broker.story(), format!("kept@{}", 5 * DAY));
    }
}

/// The timer is copied forward behind its recall and behind more timers than one batch holds. The wheel is rebuilt after the first batch, as that of a
/// new replica would be.
#[test]
fn a_recall_stays_in_force_until_its_whole_slot_is_delivered() {
    const OTHERS: usize = 600;
    let (mut broker, time) = (Broker::new(0, RECALL), (BEGIN + 4 * DAY).to_string());
    let handle = broker.timer("recalled", 4 * DAY);
    (0..2).for_each(|_| broker.fill_file());
    broker.crash(Crash::Process, 2 * DAY);
    assert_eq!(broker.recall(&handle).code, 0);
    (0..OTHERS).for_each(|number| broker.post(TOPIC, &number.to_string(), &[("TIMER_DELIVER_MS", &time)]));
    broker.pass(0);
    broker.crash(Crash::Process, 2 * DAY - 60_000);
    broker.ask(request::DELETE_EXPIRED_COMMITLOG, &[]);
    broker.pass(59_000);
    let timers = broker.view().queue_range(WHEEL_TIMER, QueueId(0)).max.0;
    assert_eq!(timers, OTHERS as i64 + 3, "only the recalled timer was copied forward");
    broker.now = broker.now.plus(1_000);
    while broker.came.is_empty() {
        broker.turn();
    }
    assert!(broker.came.len() < OTHERS);
    broker.disk.lose(Path::new("/b/config/timercheck"));
    broker.crash(Crash::Process, 0);
    broker.pass(5_000);
    assert_eq!((broker.came.len(), broker.story().contains("recalled")), (OTHERS, false));
    assert_eq!(broker.view().timers().unwrap().all.waiting, 0);
}

#[test]
fn timers_that_fill_a_short_disk_are_not_copied_all_the_time() {
    let mut broker = Broker::new(0, "");
    (0..20).for_each(|number| drop(broker.timer(&format!("{number:0>3000}"), DAY)));
    let stored = broker.view().log_range().1.0;
    broker.disk.report_used(Some(0.88));
    broker.pass(300_000);
    let (first, end) = broker.view().log_range();
    assert!(first.0 > 0 && end.0 < 3 * stored, "{stored} bytes are now {first} to {end}");
    broker.crash(Crash::Process, DAY);
    broker.pass(1_000);
    assert_eq!(broker.came.len(), 20);
}

#[test]
fn a_batch_that_the_power_has_torn_goes_on_where_it_ends() {
    let mut torn = 0;
    for seed in 0..20 {
        let mut broker = Broker::new(seed, "flushCommitLogLeastPages = 1000");
        (0..20).for_each(|number| drop(broker.timer(&number.to_string(), 2_500)));
        broker.pass(2_499);
        broker.now = broker.now.plus(1);
        broker.turn();
        broker.turn_before_crash();
        assert_eq!(broker.came.len(), 20);
        broker.crash(Crash::Power, 0);
        torn += usize::from((1..20).contains(&broker.came.len()));
        broker.pass(2_000);
        assert!(broker.came.iter().map(|(body, _)| body.parse::<usize>().unwrap()).eq(0..20), "{}", broker.story());
    }
    assert!(torn > 0);
}

#[test]
fn a_clock_that_is_set_back_loses_no_timer_and_repeats_none() {
    let mut broker = Broker::new(0, "");
    broker.timer("before", 9_000);
    broker.pass(20_000);
    broker.now.wall = broker.now.wall.plus(-20_000);
    broker.timer("same slot", 9_000);
    broker.timer("earlier", 3_000);
    broker.pass(20_000);
    assert_eq!(broker.story(), "before@9000 earlier@3000 same slot@9000");
}

#[test]
fn a_wheel_that_is_damaged_or_lost_is_made_anew() {
    let (log, checkpoint) = (Path::new("/b/timerlog/00000000000000000000"), Path::new("/b/config/timercheck"));
    for (file, turned) in [(log, None), (log, Some(52 + 22)), (checkpoint, None), (checkpoint, Some(70))] {
        let mut broker = Broker::new(0, "");
        broker.timer("one", 1_000);
        broker.timer("two", 9_000);
        broker.pass(5_000);
        turned.map_or_else(|| broker.disk.lose(file), |at| broker.disk.flip_bit(file, at, 3));
        broker.crash(Crash::Process, 0);
        broker.pass(10_000);
        assert_eq!(broker.story(), "one@1000 two@9000");
    }
}

#[test]
fn a_start_does_not_go_through_the_timers_that_wait() {
    const WAITING: i64 = 33_000;
    let mut broker = Broker::new(0, "");
    for _ in 0..WAITING / 1_500 {
        (1_000..2_500).for_each(|delay| broker.post("other", "m", &[("TIMER_DELAY_SEC", &delay.to_string())]));
        broker.pass(0);
    }
    broker.pass(5_000);
    let turns = [("with the snapshot", 20_000), ("without", 40_000)].map(|(body, at)| {
        broker.timer(body, at);
        broker.pass(5_000);
        broker.crash(Crash::Process, 10_000);
        let turns = (0..100).find(|_| {
            broker.turn();
            broker.story().contains(body)
        });
        broker.pass(5_000);
        assert_eq!(broker.view().timers().unwrap().all.waiting, WAITING, "{body}");
        broker.disk.flip_bit(Path::new("/b/config/timerslots"), 55, 0);
        turns.expect(body)
    });
    assert!(turns[0] < turns[1], "{turns:?}");
}

#[test]
fn a_timer_that_java_has_rolled_comes_once() {
    let (mut broker, slot) = (Broker::new(0, ""), (BEGIN + 4_000).to_string());
    for times in ["", "1", "2"] {
        broker.post(
            WHEEL_TIMER,
            "rolled",
            &[("TIMER_OUT_MS", &slot), ("REAL_TOPIC", TOPIC), ("REAL_QID", "0"), ("TIMER_ROLL_TIMES", times)],
        );
    }
    broker.pass(9_000);
    assert_eq!(broker.story(), "rolled@5000");
}

#[test]
fn a_timer_cannot_reach_a_topic_that_takes_no_sends() {
    let mut broker = Broker::new(0, "");
    let forged = [("TIMER_OUT_MS", "1"), ("REAL_TOPIC", "SCHEDULE_TOPIC_XXXX"), ("REAL_QID", "0")];
    broker.post(WHEEL_TIMER, "forged", &forged);
    broker.post(WHEEL_TIMER, "without a time", &[]);
    broker.timer("real", 1_000);
    broker.pass(5_000);
    assert_eq!(broker.story(), "real@1000");
    assert!(!broker.view().topics().contains(&"SCHEDULE_TOPIC_XXXX".into()));
}

/// Whatever happens, the topic has each timer that was not recalled once, and none before its time.
fn run(seed: u64) {
    let (mut chance, mut broker) =
        (Chance::new(seed), Broker::new(seed, &format!("{RECALL}\nflushDiskType = \"SYNC_FLUSH\"")));
    let mut waiting = BTreeMap::new();
    for step in 0..150 {
        let millis = 1 + chance.below(6_000).cast_signed();
        match chance.below(12) {
            0..5 if broker.view().has_room() => {
                let at = broker.now.wall.0 - BEGIN + millis * [1, 1, 20, DAY / 400][step % 4];
                let body = format!("{step:0>300}");
                waiting.insert(body.clone(), (at, broker.timer(&body, at)));
            }
            5 => waiting.retain(|_, (_, handle)| !chance.percent(5) || broker.recall(handle).code != 0),
            6 => broker.fill_file(),
            7 => broker.disk.report_used(chance.percent(70).then_some(0.88)),
            8 => broker.now.wall = broker.now.wall.plus(millis),
            9 => {
                broker.now = broker.now.plus(millis);
                (0..chance.below(8)).for_each(|_| broker.turn());
                broker.crash(if chance.percent(50) { Crash::Power } else { Crash::Process }, 0);
            }
            _ => broker.pass(millis),
        }
    }
    broker.crash(Crash::Power, 20 * DAY);
    broker.pass(5_000);
    for (body, came) in &broker.came {
        let (at, _) =
            waiting.remove(body).unwrap_or_else(|| panic!("seed {seed}: {body} comes again, or was recalled"));
        assert!(*came >= at, "seed {seed}: {body} comes at {came} instead of {at}");
    }
    assert!(waiting.is_empty(), "seed {seed}: lost {:?}", waiting.keys());
    assert_eq!(broker.view().timers().map_or(0, |wheel| wheel.all.waiting), 0, "seed {seed}");
}

#[test]
fn timers_of_a_master_come_once() {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let from = number("SIM_FROM").unwrap_or(0);
    number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(15), |seed| seed..seed + 1).for_each(run);
}

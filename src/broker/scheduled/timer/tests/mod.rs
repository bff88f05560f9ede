//! Timers beside Java, which knows only a time up to which all is delivered.

mod recall;

use crate::broker::engine::action::Action;
use crate::broker::engine::event::Event;
use crate::broker::engine::internal_messages::system_message;
use crate::broker::ha::member_group::Members;
use crate::broker::scheduled::timer::handler::dequeue::timers_told;
use crate::broker::testing::{Bench, START, command};
use crate::config::Role;
use crate::env::SystemDisk;
use crate::protocol::body::timer::TimerCheckpoint;
use crate::protocol::codes::{own, request};
use crate::protocol::ids::{BrokerId, PhysicalOffset, QueueId};
use crate::protocol::properties::{self, key};
use crate::protocol::topic_name::WHEEL_TIMER;
use crate::store::Patience;

const SLAVE: &str = "brokerId = 1\nbrokerRole = \"SLAVE\"\nenableSlaveActingMaster = true\nskipPreOnline = true";
const REVIVE: &str = "rmq_sys_REVIVE_LOG_c";
const DAY: i64 = 86_400_000;

/// A timer comes with the log of the master.
fn copy(slave: &mut Bench, topic: &str, delay: i64, more: &[(&str, &str)]) {
    let slot = START.plus(delay).to_string();
    let given = [(key::REAL_TOPIC, topic), (key::REAL_QUEUE_ID, "0"), (key::TIMER_OUT_MS, &slot)];
    let given = properties::from_pairs(given.into_iter().chain(more.iter().copied()));
    slave.copied(system_message(WHEEL_TIMER, START, slave.machine.core.turn.store_host(), given, "x".into()));
}

/// The master is gone for ten seconds; how many timers other masters store.
fn act(slave: &mut Bench) -> usize {
    slave.event(Event::Members(Members([(BrokerId(1), "127.0.0.1:10911".to_owned())].into())));
    let mut stored = 0;
    for _ in 0..10 {
        slave.pass(1_000);
        for action in std::mem::take(&mut slave.outside) {
            if let Action::Escape { then, .. } = action {
                slave.event(Event::Escaped { then, result: Ok(()) });
                stored += 1;
            }
        }
    }
    stored
}

/// A Java master says that it has come so far; whether it would then go on where the slave is.
fn is_believed(slave: &mut Bench, delivered: i64) -> bool {
    let java = TimerCheckpoint { last_read: START.plus(delivered), master_queue_offset: 2, ..Default::default() };
    timers_told(&mut slave.machine.core.schedule, &command(0, &[], java.encode()));
    (0..3).for_each(|_| slave.pass(10_000));
    let answer = slave.ask(request::GET_TIMER_CHECK_POINT, &[], "").body.to_bytes();
    java.version <= TimerCheckpoint::decode(&answer).unwrap().0.version
}

#[test]
fn a_slave_steps_back_when_its_checkpoint_has_all_that_it_has_delivered() {
    let mut slave = Bench::with(SLAVE);
    [1_000, 3_000].into_iter().for_each(|delay| copy(&mut slave, "t", delay, &[]));
    slave.event(Event::Members(Members([(BrokerId(1), "127.0.0.1:10911".to_owned())].into())));
    let escapes = |slave: &mut Bench, seconds| {
        (0..seconds).for_each(|_| slave.pass(1_000));
        let then = |action| if let Action::Escape { then, .. } = action { Some(then) } else { None };
        std::mem::take(&mut slave.outside).into_iter().filter_map(then).collect::<Vec<_>>()
    };
    let then = escapes(&mut slave, 2).remove(0);
    assert_eq!(slave.ask(own::STEP_BACK, &[], "").code, 2, "one is on its way");
    slave.jobs_run = false;
    slave.event(Event::Escaped { then, result: Ok(()) });
    assert_eq!(slave.ask(own::STEP_BACK, &[], "").code, 2, "the wheel has not heard of it");
    slave.jobs_run = true;
    slave.pass(0);
    assert_eq!(slave.ask(own::STEP_BACK, &[], "").code, 0);
    assert_eq!([9, 3].map(|seconds| escapes(&mut slave, seconds).len()), [0, 1], "the next one is left to the master");
}

#[test]
fn java_does_not_believe_a_copy_that_began_behind_timers_that_may_wait() {
    let mut master = Bench::new();
    master.create_topic("t");
    let second_file = PhysicalOffset(1 << 20);
    master.produce("t", 0, "unseen", "TIMER_DELAY_SEC\u{1}2");
    while master.machine.store.written() < second_file {
        master.produce("t", 1, &"x".repeat(2_000), "");
    }
    master.produce("t", 0, "seen", "TIMER_DELAY_SEC\u{1}3");
    let (mut slave, mut at) = (Bench::with(SLAVE), second_file);
    slave.machine.store.follow_master();
    while let Some(record) = master.machine.store.view().record_at(at, Patience::MayBlock).unwrap() {
        at = slave.machine.store.append_raw(at, record, START).unwrap();
    }
    assert_eq!(act(&mut slave), 1);
    assert_eq!([0, 2 * DAY, 4 * DAY].map(|delivered| is_believed(&mut slave, delivered)), [false, false, true]);
}

#[test]
fn java_does_not_believe_a_slave_before_it_has_delivered_what_that_left_out() {
    for (topic, expected) in [("t", [true; 3]), (REVIVE, [false, false, true])] {
        let mut slave = Bench::with(SLAVE);
        copy(&mut slave, topic, 2_000, &[]);
        copy(&mut slave, "t", DAY, &[]);
        act(&mut slave);
        assert_eq!([0, 2_000, 3_000].map(|delivered| is_believed(&mut slave, delivered)), expected);
    }
}

#[test]
fn a_slave_that_is_made_master_delivers_what_it_left_out_and_nothing_twice() {
    let mut slave = Bench::with(SLAVE);
    for (topic, delay) in [("t", 1_000), (REVIVE, 2_000), ("t", 2_000), ("t", 3_000), (REVIVE, 4_000), ("u", 12_000)] {
        copy(&mut slave, topic, delay, &[]);
    }
    assert_eq!(act(&mut slave), 3);
    assert!(slave.machine.store.lead());
    slave.machine.core.turn.becomes(Role::AsyncMaster, BrokerId::MASTER);
    (0..5).for_each(|_| slave.pass(1_000));
    let view = slave.machine.store.view();
    assert_eq!([REVIVE, "t", "u"].map(|topic| view.queue_range(topic, QueueId(0)).max.0), [2, 0, 1]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test reads a file as Java does")]
fn java_finds_one_unit_of_a_timer_that_it_has_rolled() {
    let mut slave = Bench::with(&format!("{SLAVE}\nmappedFileSizeTimerLog = 1024"));
    for (id, rolled) in [("a", None), ("b", None), ("a", Some("1")), ("a", Some("2")), ("a", None)] {
        let more: Vec<_> =
            rolled.map(|times| ("TIMER_ROLL_TIMES", times)).into_iter().chain([("UNIQ_KEY", id)]).collect();
        copy(&mut slave, "t", DAY, &more);
    }
    slave.pass(1_000);
    drop(slave.machine.store.stopping(slave.now).run(&SystemDisk));
    let units = std::fs::read(slave.machine.core.turn.config.store.root.join("timerlog/00000000000000000000")).unwrap();
    let is_delivered = |unit: usize| units[52 * unit + 15] == 1;
    assert_eq!([0, 1, 2, 3, 4].map(is_delivered), [false, true, false, true, false]);
}

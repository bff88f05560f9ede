//! Tests of timers on slaves, including slaves of a Java master. Java's timer checkpoint can only say that all timers
//! up to some time are delivered, so a Java master must not adopt the checkpoint of a slave that has missed any.
//!
//! A slave acting as master delivers timers by *escape*: it forwards them to another master. It skips timers for POP's
//! revive topic, because only its own master can deliver those. STEP_DOWN asks the slave to stop acting. The response
//! is 2 (SYSTEM_BUSY) until the slave's checkpoint covers its deliveries, and then 0 (SUCCESS). Delays are in
//! milliseconds from `START`.

mod recall;
mod recall_refusals;

use mqcontainer_config::Role;
use mqcontainer_env::SystemDisk;
use mqcontainer_protocol::body::timer::TimerCheckpoint;
use mqcontainer_protocol::codes::{own, request};
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset, QueueId};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::topic_name::WHEEL_TIMER;
use mqcontainer_store::ReadMode;

use crate::basics::internal_messages::system_message;
use crate::features::ha::member_group::Members;
use crate::features::scheduled::on_checkpoint_response;
use crate::handlers::metrics::CHUNK_SIZE_MAX;
use crate::messages::action::Action;
use crate::messages::event::Event;
use crate::testing::{START, TestBroker, command};

const SLAVE_CONFIG: &str = "brokerId = 1\nbrokerRole = \"SLAVE\"\nenableSlaveActingMaster = true\nskipPreOnline = true";
const REVIVE_TOPIC: &str = "rmq_sys_REVIVE_LOG_c";
const DAY_MILLIS: i64 = 86_400_000;

/// Adds a timer to the slave's commit log as if it were replicated from the master.
fn replicate_timer(slave: &mut TestBroker, topic: &str, delay: i64, extra_properties: &[(&str, &str)]) {
    let due_time = START.plus(delay).to_string();
    let timer_properties = [(key::REAL_TOPIC, topic), (key::REAL_QUEUE_ID, "0"), (key::TIMER_OUT_MS, &due_time)];
    let timer_properties = properties::from_pairs(timer_properties.into_iter().chain(extra_properties.iter().copied()));
    slave.append_as_replicated(system_message(
        WHEEL_TIMER,
        START,
        slave.machine.core.context.store_host(),
        timer_properties,
        "x".into(),
    ));
}

/// Lets the slave act as master for ten seconds, and returns how many timers it forwards to other masters.
fn act_as_master(slave: &mut TestBroker) -> usize {
    // The slave is the only member left in its group, so it acts as master.
    slave.handle_event(Event::MembersUpdated(Members([(BrokerId(1), "127.0.0.1:10911".to_owned())].into())));
    let mut forwarded = 0;
    for _ in 0..10 {
        slave.advance_millis(1_000);
        for action in std::mem::take(&mut slave.recorded_actions) {
            if let Action::Escape { then, .. } = action {
                slave.handle_event(Event::Escaped { then, result: Ok(()) });
                forwarded += 1;
            }
        }
    }
    forwarded
}

/// Reports to the slave that a Java master has delivered all timers due by `delivered_until_millis` after `START`.
/// Returns whether that master would then adopt the slave's checkpoint.
fn java_accepts_checkpoint(slave: &mut TestBroker, delivered_until_millis: i64) -> bool {
    let java_checkpoint =
        TimerCheckpoint { last_read: START.plus(delivered_until_millis), master_queue_offset: 2, ..Default::default() };
    on_checkpoint_response(&mut slave.machine.core.schedule, &command(0, &[], java_checkpoint.encode()));
    (0..3).for_each(|_| slave.advance_millis(10_000));
    let response = slave.call(request::GET_TIMER_CHECK_POINT, &[], "").body.to_bytes();
    // A Java master adopts a checkpoint whose version is at least that of its own.
    java_checkpoint.version <= TimerCheckpoint::decode(&response).unwrap().0.version
}

#[test]
fn slave_steps_down_once_its_checkpoint_covers_all_deliveries() {
    let mut slave = TestBroker::with_config(SLAVE_CONFIG);
    [1_000, 3_000].into_iter().for_each(|delay| replicate_timer(&mut slave, "t", delay, &[]));
    slave.handle_event(Event::MembersUpdated(Members([(BrokerId(1), "127.0.0.1:10911".to_owned())].into())));
    // Advances time and returns the continuation (`then`) of each escape that began. `Event::Escaped` completes one.
    let advance_and_take_escapes = |slave: &mut TestBroker, seconds| {
        (0..seconds).for_each(|_| slave.advance_millis(1_000));
        let continuation = |action| if let Action::Escape { then, .. } = action { Some(then) } else { None };
        std::mem::take(&mut slave.recorded_actions).into_iter().filter_map(continuation).collect::<Vec<_>>()
    };
    let then = advance_and_take_escapes(&mut slave, 2).remove(0);
    assert_eq!(slave.call(own::STEP_DOWN, &[], "").code, 2, "an escape is in flight");
    // Hold back the store's jobs, so that the timer wheel cannot record the delivery.
    slave.store_jobs_enabled = false;
    slave.handle_event(Event::Escaped { then, result: Ok(()) });
    assert_eq!(slave.call(own::STEP_DOWN, &[], "").code, 2, "the timer wheel has not saved the progress yet");
    slave.store_jobs_enabled = true;
    slave.advance_millis(0);
    assert_eq!(slave.call(own::STEP_DOWN, &[], "").code, 0);
    // The slave leaves the second timer to its master, but resumes delivery when no master has appeared after 10 s.
    assert_eq!(
        [9, 3].map(|seconds| advance_and_take_escapes(&mut slave, seconds).len()),
        [0, 1],
        "the slave pauses, then resumes"
    );
}

#[test]
fn java_ignores_checkpoint_of_a_replica_that_may_lack_pending_timers() {
    let mut master = TestBroker::new();
    master.create_topic("t");
    // The slave replicates from the second commit log file on, so it never receives the timer "unseen".
    let second_file = PhysicalOffset(1 << 20);
    master.produce("t", 0, "unseen", "TIMER_DELAY_SEC\u{1}2");
    while master.machine.store.written() < second_file {
        master.produce("t", 1, &"x".repeat(2_000), "");
    }
    master.produce("t", 0, "seen", "TIMER_DELAY_SEC\u{1}3");
    let (mut slave, mut at) = (TestBroker::with_config(SLAVE_CONFIG), second_file);
    slave.machine.store.follow_master();
    while let Some(record) = master.machine.store.view().record_at(at, ReadMode::Blocking).unwrap() {
        at = slave.machine.store.append_replicated(at, record, START).unwrap();
    }
    assert_eq!(act_as_master(&mut slave), 1);
    // The missing timer could be due at any time up to the maximum delay of three days. The slave's checkpoint is safe
    // to adopt only once the master has delivered all timers up to that time.
    assert_eq!(
        [0, 2 * DAY_MILLIS, 4 * DAY_MILLIS].map(|delivered| java_accepts_checkpoint(&mut slave, delivered)),
        [false, false, true]
    );
}

#[test]
fn java_master_adopts_checkpoint_only_after_delivering_the_timers_that_the_slave_skipped() {
    for (topic, expected) in [("t", [true; 3]), (REVIVE_TOPIC, [false, false, true])] {
        let mut slave = TestBroker::with_config(SLAVE_CONFIG);
        replicate_timer(&mut slave, topic, 2_000, &[]);
        replicate_timer(&mut slave, "t", DAY_MILLIS, &[]);
        act_as_master(&mut slave);
        assert_eq!([0, 2_000, 3_000].map(|delivered| java_accepts_checkpoint(&mut slave, delivered)), expected);
    }
}

#[test]
fn promoted_slave_delivers_skipped_timers_without_duplicates() {
    let mut slave = TestBroker::with_config(SLAVE_CONFIG);
    for (topic, delay) in
        [("t", 1_000), (REVIVE_TOPIC, 2_000), ("t", 2_000), ("t", 3_000), (REVIVE_TOPIC, 4_000), ("u", 12_000)]
    {
        replicate_timer(&mut slave, topic, delay, &[]);
    }
    assert_eq!(act_as_master(&mut slave), 3);
    assert!(slave.machine.store.try_promote());
    slave.machine.core.context.set_role(Role::AsyncMaster, BrokerId::MASTER);
    (0..5).for_each(|_| slave.advance_millis(1_000));
    let view = slave.machine.store.view();
    // The two revive timers were skipped earlier, those for "t" were already forwarded, and "u" became due only now.
    assert_eq!([REVIVE_TOPIC, "t", "u"].map(|topic| view.queue_range(topic, QueueId(0)).max.0), [2, 0, 1]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test reads a file as Java does")]
fn timer_rolled_by_java_has_one_pending_timer_log_unit() {
    let mut slave = TestBroker::with_config(&format!("{SLAVE_CONFIG}\nmappedFileSizeTimerLog = 1024"));
    // Java *rolls* a timer that is beyond the range of its wheel: it stores the message again with a higher
    // TIMER_ROLL_TIMES. Each tuple is (message id, roll count), and gets one unit (entry) in Java's timer log.
    for (id, roll_count) in [("a", None), ("b", None), ("a", Some("1")), ("a", Some("2")), ("a", None)] {
        let extra_properties: Vec<_> =
            roll_count.map(|times| ("TIMER_ROLL_TIMES", times)).into_iter().chain([("UNIQ_KEY", id)]).collect();
        replicate_timer(&mut slave, "t", DAY_MILLIS, &extra_properties);
    }
    slave.advance_millis(1_000);
    // Shut the store down, so that Java's timer log is on disk.
    drop(slave.machine.store.create_final_job(slave.now).run(&SystemDisk));
    let units =
        std::fs::read(slave.machine.core.context.config.store.root.join("timerlog/00000000000000000000")).unwrap();
    // A unit has 52 bytes. Byte 15 is the low byte of its `magic` field, where 1 marks a timer that Java will deliver.
    // Only "b" and the last rolled copy of "a" must be pending.
    let is_pending = |unit: usize| units[52 * unit + 15] == 1;
    assert_eq!([0, 1, 2, 3, 4].map(is_pending), [false, true, false, true, false]);
}

#[test]
fn timer_counts_by_topic_are_collected_in_chunks() {
    let mut slave = TestBroker::with_config(SLAVE_CONFIG);
    let topics: Vec<String> = (0..=CHUNK_SIZE_MAX).map(|number| format!("t{number:04}")).collect();
    let (queue_count, is_ordered, sys_flag) = (1, false, 0);
    for topic in &topics {
        slave.machine.core.metadata.topics.get_or_create(START, topic, queue_count, is_ordered, sys_flag);
        replicate_timer(&mut slave, topic, 3_600_000, &[]);
    }
    (0..3).for_each(|_| slave.advance_millis(10_000));
    // Starting a metrics snapshot collects no timer counts. Later steps add them, `CHUNK_SIZE_MAX` topics at a time.
    assert!(slave.machine.core.begin_metrics_snapshot(slave.now).0.timers_by_topic.is_empty());
    let reported: Vec<String> =
        slave.metrics_snapshot().timers_by_topic.iter().map(|(topic, _)| topic.to_string()).collect();
    assert_eq!(reported, topics);
}

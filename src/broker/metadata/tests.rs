//! Tests of how deleting a topic or reducing its queues affects its timers, delayed messages and open transactions.
//!
//! Each message body is one letter, and `bodies` concatenates the bodies in a topic. `prepare` sends a half message,
//! `end` ends its transaction, and `wait` advances the time by seconds. Response code 604 is ILLEGAL_OPERATION.

use crate::broker::engine::action::Action;
use crate::broker::engine::event::Event;
use crate::broker::ha::member_group::Members;
use crate::broker::testing::messages::{bench, bodies, expire_first_file, send, update_topic, wait};
use crate::broker::testing::{Bench, command, send_fields};
use crate::broker::transactions::tests::{
    ACTING_MASTER_CONFIG, CHECK_INTERVAL, COMMIT, HalfReceipt, collect_checks, end, end_request, ids, prepare, resume,
};
use crate::config::Role;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::ids::{BrokerId, PhysicalOffset};
use crate::protocol::properties::key;
use crate::store::ReadMode;

fn delete_topic_request() -> Command {
    command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "")
}

fn recreate(bench: &mut Bench) {
    let id = bench.send(delete_topic_request());
    assert_eq!(bench.answer(id).unwrap().code, 0);
    bench.create_topic("t");
}

/// Sends a delayed message (5 s), a timer (6 s) and a half message. Their bodies are the three characters of `names`.
fn send_pending_messages(bench: &mut Bench, names: &str) -> HalfReceipt {
    send(bench, "t", &names[..1], &[("DELAY", "2")]);
    send(bench, "t", &names[1..2], &[(key::TIMER_DELAY_SEC, "6")]);
    prepare(bench, &names[2..], &[])
}

/// Returns a slave that has replicated the log of `master`.
fn slave_of(master: &Bench) -> Bench {
    let (mut slave, mut at) = (Bench::with(ACTING_MASTER_CONFIG), PhysicalOffset(0));
    slave.machine.store.follow_master();
    while let Some(record) = master.machine.store.view().record_at(at, ReadMode::Blocking).unwrap() {
        at = slave.machine.store.append_raw(at, record, slave.now.wall).unwrap();
    }
    slave.pass(0);
    slave
}

#[test]
fn transaction_commit_goes_to_a_readable_queue() {
    for restarts in [false, true] {
        let mut bench = bench("");
        let response = bench.produce("t", 1, "a", "TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}a");
        assert_eq!(response.code, 0);
        update_topic(&mut bench, "t", &[("readQueueNums", "1"), ("writeQueueNums", "1")]);
        if restarts {
            bench = bench.reopen();
        }
        let half = HalfReceipt { id: "a".to_owned(), offset: "0".to_owned(), physical: PhysicalOffset(0) };
        assert_eq!((end(&mut bench, &half, COMMIT), bodies(&bench, "t")), (0, "a".to_owned()));
    }
}

#[test]
fn transaction_metrics_are_removed_with_their_topic() {
    let mut bench = bench("");
    let half = prepare(&mut bench, "a", &[]);
    assert_eq!(end(&mut bench, &half, COMMIT), 0);
    let commits = |bench: &mut Bench| -> Vec<u64> {
        bench.snapshot().transactions.iter().map(|(_, counts)| counts.commits.iter().sum()).collect()
    };
    assert_eq!(commits(&mut bench), [1]);
    let id = bench.send(delete_topic_request());
    assert_eq!(bench.answer(id).unwrap().code, 0);
    assert!(commits(&mut bench).is_empty());
    bench.create_topic("t");
    assert_eq!(commits(&mut bench), [0]);
}

#[test]
fn recreated_topic_gets_no_pending_messages_of_the_deleted_one() {
    let promoted: fn(Bench) -> Bench = |master| {
        let mut slave = slave_of(&master);
        assert!(slave.machine.store.lead());
        slave.machine.core.turn.set_role(Role::AsyncMaster, BrokerId::MASTER);
        slave.pass(0);
        slave
    };
    for (name, successor) in
        [("same", (|bench| bench) as fn(_) -> _), ("restarted", Bench::reopen), ("promoted", promoted)]
    {
        let mut master = bench("");
        let old = send_pending_messages(&mut master, "abc");
        recreate(&mut master);
        let new = send_pending_messages(&mut master, "xyz");
        let mut bench = successor(master);
        wait(&mut bench, 7);
        assert_eq!([end(&mut bench, &old, COMMIT), resume(&mut bench, old.physical)], [604, 604], "{name}");
        assert_eq!(ids(&collect_checks(&mut bench, CHECK_INTERVAL)), "z", "{name}");
        assert_eq!([&old, &new].map(|half| end(&mut bench, half, COMMIT)), [604, 0], "{name}");
        assert_eq!(bodies(&bench, "t"), "xyz", "{name}");
        assert_eq!(bench.machine.core.transactions.counts()[0].1.open, 0, "{name}");
    }
}

#[test]
fn acting_master_forwards_no_messages_of_a_deleted_topic() {
    let mut master = bench("");
    send_pending_messages(&mut master, "abc");
    recreate(&mut master);
    send_pending_messages(&mut master, "xyz");
    let mut slave = slave_of(&master);
    slave.event(Event::MembersUpdated(Members([(BrokerId(1), "127.0.0.1:10911".to_owned())].into())));
    let mut forwarded = Vec::new();
    for _ in 0..40 {
        slave.pass(1_000);
        for action in std::mem::take(&mut slave.outside) {
            if let Action::Escape { message, then, .. } = action {
                forwarded.extend(message.body);
                slave.event(Event::Escaped { then, result: Ok(()) });
            }
        }
    }
    assert_eq!(forwarded, b"xyz");
}

#[test]
fn retention_does_not_copy_a_deleted_message_past_its_tombstone() {
    let mut bench = bench("transactionCheckInterval = 100000");
    for names in ["ab", "yz"] {
        recreate(&mut bench);
        send(&mut bench, "t", &names[..1], &[(key::TIMER_DELAY_SEC, "95")]);
        prepare(&mut bench, &names[1..], &[]);
    }
    expire_first_file(&mut bench);
    assert_eq!((ids(&collect_checks(&mut bench, 10_000)), bodies(&bench, "t")), ("z".to_owned(), "y".to_owned()));
}

#[test]
fn a_retry_that_was_copied_forward_as_a_timer_can_still_be_discarded() {
    for (discards, expected) in [(false, "a"), (true, "")] {
        let mut bench = bench("");
        send(&mut bench, "t", "a", &[]);
        // Level 6 waits for two minutes.
        let retry = [("offset", "0"), ("group", "g"), ("delayLevel", "6"), ("maxReconsumeTimes", "16")];
        assert_eq!(bench.ask(request::CONSUMER_SEND_MSG_BACK, &retry, "").code, 0);
        // Unless cleaning is forced, retention does not wait for messages with a delay level to be re-appended. This
        // timer makes it wait.
        send(&mut bench, "t", "b", &[(key::TIMER_DELAY_SEC, "95")]);
        expire_first_file(&mut bench);
        if discards {
            let group = [("groupName", "g"), ("cleanOffset", "true")];
            assert_eq!(bench.ask(request::DELETE_SUBSCRIPTIONGROUP, &group, "").code, 0);
        }
        wait(&mut bench, 35);
        assert_eq!(bodies(&bench, "%RETRY%g"), expected);
    }
}

#[test]
fn deletion_applies_to_the_rest_of_its_turn_and_responds_after_fsync() {
    let mut bench = bench("flushDiskType = \"SYNC_FLUSH\"");
    let half = send_pending_messages(&mut bench, "abc");
    bench.jobs_run = false;
    let timer = command(request::SEND_MESSAGE_V2, &send_fields("t", "0", "TIMER_DELAY_SEC\u{1}1"), "d");
    bench.send_together(&[timer, delete_topic_request(), end_request(&half, COMMIT, &[])], true);
    let codes = |bench: &mut Bench| bench.replies.drain(..).map(|(_, response)| response.code).collect::<Vec<_>>();
    assert_eq!(codes(&mut bench), [response::SYSTEM_BUSY]);
    bench.jobs_run = true;
    bench.pass(0);
    assert_eq!(codes(&mut bench), [0, 0]);
    bench.create_topic("t");
    wait(&mut bench, 7);
    assert_eq!(bodies(&bench, "t"), "");
}

#[test]
fn deletion_responds_within_the_admin_timeout_when_a_slave_is_missing() {
    let mut bench = Bench::with("brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 2\ninSyncReplicas = 2");
    let id = bench.send(delete_topic_request());
    wait(&mut bench, 3);
    assert_eq!(bench.answer(id).unwrap().code, 0);
}

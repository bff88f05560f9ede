//! What a producer is told of copies, and what operators are.

use std::sync::Arc;

use crate::broker::engine::event::Event;
use crate::broker::engine::request::RequestId;
use crate::broker::ha::replication::links::Replicas;
use crate::broker::testing::{Bench, command, send_fields};
use crate::protocol::body::stats::HaRuntimeInfo;
use crate::protocol::codes::request::*;
use crate::protocol::ids::{BrokerId, Moment, PhysicalOffset};
use crate::protocol::json;
use crate::replication::Incoming;
use crate::replication::progress::{Replica, Session, SessionId};

fn master(lines: &str) -> Bench {
    let mut bench = Bench::with(&format!("brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 3\n{lines}"));
    bench.create_topic("t");
    bench
}

fn send(bench: &mut Bench, properties: &str) -> RequestId {
    bench.send(command(SEND_MESSAGE_V2, &send_fields("t", "0", properties), "x"))
}

fn end(bench: &Bench) -> PhysicalOffset {
    bench.machine.core.turn.view.log_range().1
}

/// A link of a follower opens; it begins with the log as it is.
fn opened(bench: &mut Bench, session: u64, broker: i64) {
    let end = end(bench);
    let about = Session {
        replica: Replica::Broker(BrokerId(broker)),
        remote: None,
        since: Moment(0),
        began: end,
        acknowledged: end,
        term: None,
    };
    let opened = Incoming::Opened { session: SessionId(session), about, traffic: Arc::default() };
    bench.event(Event::Replication(opened));
}

fn reported(bench: &mut Bench, session: u64, end: PhysicalOffset) {
    bench.event(Event::Replication(Incoming::Reported { session: SessionId(session), end }));
}

fn code(bench: &mut Bench, id: RequestId) -> Option<i32> {
    bench.answer(id).map(|answer| answer.code)
}

#[test]
fn a_send_waits_for_as_many_copies_as_configured() {
    let mut bench = master("inSyncReplicas = 3");
    opened(&mut bench, 1, 1);
    opened(&mut bench, 2, 2);
    let (waits, hurries) = (send(&mut bench, ""), send(&mut bench, "WAIT\u{1}false\u{2}"));
    let all = end(&bench);
    assert_eq!((code(&mut bench, waits), code(&mut bench, hurries)), (None, Some(0)));
    reported(&mut bench, 1, all);
    assert_eq!(code(&mut bench, waits), None);
    // The same follower by another link is no third copy.
    opened(&mut bench, 3, 1);
    reported(&mut bench, 3, all);
    assert_eq!(code(&mut bench, waits), None);
    reported(&mut bench, 2, all);
    assert_eq!(code(&mut bench, waits), Some(0));
}

#[test]
fn copies_that_do_not_come_in_time_leave_the_message_stored_and_visible() {
    let mut bench = master("inSyncReplicas = 2\nslaveTimeout = 3000");
    let late = send(&mut bench, "");
    bench.pass(2_000);
    let later = send(&mut bench, "");
    bench.pass(999);
    assert_eq!(code(&mut bench, late), None);
    bench.pass(1);
    assert_eq!((code(&mut bench, late), code(&mut bench, later)), (Some(12), None));
    assert_eq!(bench.machine.core.turn.view.queue_range("t", crate::protocol::ids::QueueId(0)).max.0, 2);
    opened(&mut bench, 1, 1);
    assert_eq!(code(&mut bench, later), Some(0), "a slow one does not hold up those behind it");
}

#[test]
fn by_default_nobody_is_waited_for() {
    let mut bench = master("");
    let id = send(&mut bench, "");
    assert_eq!(code(&mut bench, id), Some(0));
}

#[test]
fn the_flush_is_waited_for_too() {
    let mut bench = master("inSyncReplicas = 2\nflushDiskType = \"SYNC_FLUSH\"");
    opened(&mut bench, 1, 1);
    bench.jobs_run = false;
    let id = send(&mut bench, "");
    let all = end(&bench);
    reported(&mut bench, 1, all);
    assert_eq!(code(&mut bench, id), None);
    bench.jobs_run = true;
    bench.pass(1);
    assert_eq!(code(&mut bench, id), Some(0));
}

#[test]
fn operators_see_how_far_slaves_are() {
    let mut bench = master("inSyncReplicas = 2\nhaMaxGapNotInSync = 100");
    opened(&mut bench, 1, 1);
    let begun = end(&bench);
    send(&mut bench, "");
    let all = end(&bench);
    let shown = |bench: &mut Bench| {
        let answer = bench.ask(GET_BROKER_HA_STATUS, &[], "");
        let status = json::from_java::<HaRuntimeInfo>(&answer.body.to_bytes()).unwrap();
        let slave = &status.ha_connection_info[0];
        (status.master_commit_log_max_offset, status.in_sync_slave_nums, slave.slave_ack_offset, slave.in_sync)
    };
    assert_eq!(shown(&mut bench), (all.0, 0, begun.0, false));
    reported(&mut bench, 1, all);
    assert_eq!(shown(&mut bench), (all.0, 1, all.0, true));
    let snapshot = bench.snapshot();
    assert_eq!((snapshot.replicas_in_sync, snapshot.replica_lags), (1, [("1".to_owned(), 0)].into()));
}

/// Followers that there should be, and the lag of each.
fn behind(bench: &mut Bench) -> (usize, Vec<(String, i64)>) {
    let snapshot = bench.snapshot();
    (snapshot.replicas_expected, snapshot.replica_lags.into_iter().collect())
}

#[test]
fn a_follower_that_is_gone_is_more_and_more_behind() {
    let mut bench = master("");
    assert_eq!(behind(&mut bench), (2, vec![]), "as totalReplicas says");
    opened(&mut bench, 1, 1);
    let begun = end(&bench);
    bench.event(Event::Replication(Incoming::Closed { session: SessionId(1) }));
    send(&mut bench, "");
    let lag = end(&bench) - begun;
    assert_eq!(behind(&mut bench), (2, vec![("1".to_owned(), lag)]));
    opened(&mut bench, 2, 1);
    opened(&mut bench, 3, 2);
    opened(&mut bench, 4, 3);
    assert_eq!(behind(&mut bench), (3, ["1", "2", "3"].map(|id| (id.to_owned(), 0)).into()));
}

#[test]
fn a_java_slave_that_comes_from_another_host_is_no_second_one() {
    let mut replicas = Replicas::default();
    let host = |number: u8| Replica::Host([10, 0, 0, number].into());
    replicas.left = [(host(1), PhysicalOffset(7)), (Replica::Broker(BrokerId(1)), PhysicalOffset(8))].into();
    replicas.came(host(2));
    assert_eq!(replicas.left.keys().copied().collect::<Vec<_>>(), [Replica::Broker(BrokerId(1))]);
}

#[test]
fn a_change_that_a_slow_slave_has_not_confirmed_is_no_failure() {
    let mut bench = master("inSyncReplicas = 2\nslaveTimeout = 10000");
    let names = ["brokerId", "life", "topics", "groups", "consumerOffsets", "delayOffsets", "waitMillis"];
    let watch = names.map(|name| (name, if name == "brokerId" { "1" } else { "0" }));
    bench.send(command(crate::protocol::codes::own::WATCH_TABLES, &watch, ""));
    let change = |bench: &mut Bench, request: i32, fields: &[(&str, &str)], body: &'static str| {
        let id = bench.send(command(request, fields, body));
        bench.pass(2_999);
        let before = code(bench, id);
        bench.pass(1);
        (before, code(bench, id))
    };
    let topic = crate::broker::testing::topic_fields("new");
    assert_eq!(change(&mut bench, UPDATE_AND_CREATE_TOPIC, &topic, ""), (None, Some(0)));
    assert_eq!(change(&mut bench, DELETE_TOPIC_IN_BROKER, &[("topic", "new")], ""), (None, Some(0)));
    let group = r#"{"groupName":"g"}"#;
    assert_eq!(change(&mut bench, UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group), (None, Some(0)));
}

#[test]
fn a_master_that_is_to_stop_waits_a_moment_for_slaves_that_keep_up() {
    let mut bench = master("");
    opened(&mut bench, 1, 1);
    send(&mut bench, "");
    let end = end(&bench);
    bench.machine.core.leave_group(bench.now);
    assert!(!bench.machine.core.may_stop(), "the slave may be the next master");
    reported(&mut bench, 1, end);
    assert!(bench.machine.core.may_stop());

    send(&mut bench, "");
    assert!(!bench.machine.core.may_stop());
    bench.pass(2_000);
    assert!(bench.machine.core.may_stop());
}

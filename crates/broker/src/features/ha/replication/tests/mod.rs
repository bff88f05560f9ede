//! Tests of how replication affects send responses, and of the replication status shown to operators. Response code 0
//! is SUCCESS and 12 is FLUSH_SLAVE_TIMEOUT. A code of `None` means that there is no response yet.

mod log_changes;

use std::sync::Arc;

use mqcontainer_protocol::body::stats::HaRuntimeInfo;
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_protocol::json;
use mqcontainer_replication::LinkEvent;
use mqcontainer_replication::progress::{FollowerIdentity, Session, SessionId};

use super::links::ReplicationLinks;
use crate::basics::request::RequestId;
use crate::messages::event::Event;
use crate::testing::{TestBroker, command, send_fields};

fn sync_master(config: &str) -> TestBroker {
    let mut broker = TestBroker::with_config(&format!("brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 3\n{config}"));
    broker.create_topic("t");
    broker
}

fn send_message(broker: &mut TestBroker, properties: &str) -> RequestId {
    broker.send(command(SEND_MESSAGE_V2, &send_fields("t", "0", properties), "x"))
}

fn current_log_end(broker: &TestBroker) -> PhysicalOffset {
    broker.machine.core.context.view.log_range().1
}

/// Opens the link (replication connection) with the id `session`, for a follower that already has the whole log.
fn open_link(test_broker: &mut TestBroker, session: u64, broker_id: i64) {
    let end = current_log_end(test_broker);
    let info = Session {
        replica: FollowerIdentity::Broker(BrokerId(broker_id)),
        remote: None,
        opened_at: Moment(0),
        start_offset: end,
        acknowledged: end,
        term: None,
    };
    let opened = LinkEvent::FollowerSessionOpened { session: SessionId(session), info, traffic: Arc::default() };
    test_broker.handle_event(Event::Replication(opened));
}

/// Simulates the follower on link `session` acknowledging the log up to `end`.
fn report_offset(broker: &mut TestBroker, session: u64, end: PhysicalOffset) {
    broker.handle_event(Event::Replication(LinkEvent::FollowerAcked { session: SessionId(session), end }));
}

/// Takes the response to a request and returns its code.
fn take_response_code(broker: &mut TestBroker, id: RequestId) -> Option<i32> {
    broker.take_response(id).map(|response| response.code)
}

#[test]
fn a_send_waits_for_the_configured_number_of_replicas() {
    let mut broker = sync_master("inSyncReplicas = 3");
    open_link(&mut broker, 1, 1);
    open_link(&mut broker, 2, 2);
    let waiting_send = send_message(&mut broker, "");
    let no_wait_send = send_message(&mut broker, "WAIT\u{1}false\u{2}");
    let log_end = current_log_end(&broker);
    assert_eq!(
        (take_response_code(&mut broker, waiting_send), take_response_code(&mut broker, no_wait_send)),
        (None, None)
    );
    report_offset(&mut broker, 1, log_end);
    assert_eq!(take_response_code(&mut broker, waiting_send), None);
    // A second link of the same follower does not count as a third replica.
    open_link(&mut broker, 3, 1);
    report_offset(&mut broker, 3, log_end);
    assert_eq!(take_response_code(&mut broker, waiting_send), None);
    report_offset(&mut broker, 2, log_end);
    assert_eq!([waiting_send, no_wait_send].map(|id| take_response_code(&mut broker, id)), [Some(0); 2]);
}

#[test]
fn by_default_every_kind_of_send_waits_for_a_slave_even_with_wait_false() {
    let mut broker = TestBroker::with_config("brokerRole = \"SYNC_MASTER\"");
    broker.create_topic("t");
    let mut commands = Vec::new();
    for kind in ["", "DELAY\u{1}2\u{2}", "TIMER_DELAY_SEC\u{1}9\u{2}", "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}"] {
        let properties = format!("WAIT\u{1}false\u{2}{kind}");
        commands.push(command(SEND_MESSAGE_V2, &send_fields("t", "0", &properties), "x"));
    }
    // A batch element: its size, magic code, body checksum, flag, body and empty properties.
    let element = [&23_i32.to_be_bytes()[..], &[0; 12], &1_i32.to_be_bytes(), b"x", &[0; 2]].concat();
    let mut batch = command(SEND_BATCH_MESSAGE, &send_fields("t", "0", "WAIT\u{1}false\u{2}"), element);
    batch.ext.set("m", "true");
    commands.push(batch);
    for use_fast_path in [true, false] {
        broker.send_together(&commands, use_fast_path);
    }
    assert_eq!(broker.replies, []);
    broker.advance_millis(3_000);
    assert_eq!(Vec::from_iter(broker.replies.iter().map(|(_, response)| response.code)), [12; 10]);
}

#[test]
fn a_send_back_waits_for_a_connected_slave_but_not_for_an_absent_one() {
    let mut broker = sync_master("");
    broker.create_group("g");
    send_message(&mut broker, "");
    let send_back = || command(CONSUMER_SEND_MSG_BACK, &[("offset", "0"), ("group", "g"), ("delayLevel", "1")], "");
    let without_slave = broker.send(send_back());
    assert_eq!(take_response_code(&mut broker, without_slave), Some(0));
    open_link(&mut broker, 1, 1);
    let with_slave = broker.send(send_back());
    assert_eq!(take_response_code(&mut broker, with_slave), None);
    let log_end = current_log_end(&broker);
    report_offset(&mut broker, 1, log_end);
    assert_eq!(take_response_code(&mut broker, with_slave), Some(0));
}

#[test]
fn a_slave_timeout_leaves_the_message_stored_and_visible() {
    let mut broker = sync_master("inSyncReplicas = 2\nslaveTimeout = 3000");
    let first_send = send_message(&mut broker, "");
    broker.advance_millis(2_000);
    let second_send = send_message(&mut broker, "");
    broker.advance_millis(999);
    assert_eq!(take_response_code(&mut broker, first_send), None);
    broker.advance_millis(1);
    assert_eq!(
        (take_response_code(&mut broker, first_send), take_response_code(&mut broker, second_send)),
        (Some(12), None)
    );
    assert_eq!(broker.machine.core.context.view.queue_range("t", mqcontainer_protocol::ids::QueueId(0)).max.0, 2);
    open_link(&mut broker, 1, 1);
    assert_eq!(
        take_response_code(&mut broker, second_send),
        Some(0),
        "a send that timed out does not block later sends"
    );
}

#[test]
fn with_one_in_sync_replica_a_send_waits_for_no_slave() {
    let mut broker = sync_master("inSyncReplicas = 1");
    let id = send_message(&mut broker, "");
    assert_eq!(take_response_code(&mut broker, id), Some(0));
}

#[test]
fn a_replicated_send_also_waits_for_the_flush() {
    let mut broker = sync_master("inSyncReplicas = 2\nflushDiskType = \"SYNC_FLUSH\"");
    open_link(&mut broker, 1, 1);
    // Flushes are store jobs, so this holds back the flush.
    broker.store_jobs_enabled = false;
    let id = send_message(&mut broker, "");
    let log_end = current_log_end(&broker);
    report_offset(&mut broker, 1, log_end);
    assert_eq!(take_response_code(&mut broker, id), None);
    broker.store_jobs_enabled = true;
    broker.advance_millis(1);
    assert_eq!(take_response_code(&mut broker, id), Some(0));
}

#[test]
fn ha_status_and_metrics_report_slave_progress() {
    let mut broker = sync_master("inSyncReplicas = 2\nhaMaxGapNotInSync = 100");
    open_link(&mut broker, 1, 1);
    let initial_end = current_log_end(&broker);
    send_message(&mut broker, "");
    let log_end = current_log_end(&broker);
    // Returns the master's log end, the number of in-sync slaves, the slave's acknowledged offset, and whether the
    // slave is in sync.
    let ha_status = |broker: &mut TestBroker| {
        let response = broker.call(GET_BROKER_HA_STATUS, &[], "");
        let status = json::from_java::<HaRuntimeInfo>(&response.body.to_bytes()).unwrap();
        let slave = &status.ha_connection_info[0];
        (status.master_commit_log_max_offset, status.in_sync_slave_nums, slave.slave_ack_offset, slave.in_sync)
    };
    assert_eq!(ha_status(&mut broker), (log_end.0, 0, initial_end.0, false));
    report_offset(&mut broker, 1, log_end);
    assert_eq!(ha_status(&mut broker), (log_end.0, 1, log_end.0, true));
    let snapshot = broker.metrics_snapshot();
    assert_eq!((snapshot.replicas_in_sync, snapshot.replica_lags), (1, [("1".to_owned(), 0)].into()));
}

/// Returns the expected number of followers, and each follower's broker id with its lag in bytes.
fn replica_lags(broker: &mut TestBroker) -> (usize, Vec<(String, i64)>) {
    let snapshot = broker.metrics_snapshot();
    (snapshot.replicas_expected, snapshot.replica_lags.into_iter().collect())
}

#[test]
fn the_lag_of_a_disconnected_follower_keeps_growing() {
    let mut broker = sync_master("");
    assert_eq!(replica_lags(&mut broker), (2, vec![]), "the expected number comes from totalReplicas");
    open_link(&mut broker, 1, 1);
    let initial_end = current_log_end(&broker);
    broker.handle_event(Event::Replication(LinkEvent::FollowerClosed { session: SessionId(1) }));
    send_message(&mut broker, "");
    let lag = current_log_end(&broker) - initial_end;
    assert_eq!(replica_lags(&mut broker), (2, vec![("1".to_owned(), lag)]));
    open_link(&mut broker, 2, 1);
    open_link(&mut broker, 3, 2);
    open_link(&mut broker, 4, 3);
    assert_eq!(replica_lags(&mut broker), (3, ["1", "2", "3"].map(|id| (id.to_owned(), 0)).into()));
}

#[test]
fn a_java_slave_on_a_new_host_replaces_the_disconnected_one() {
    let mut links = ReplicationLinks::default();
    let host = |number: u8| FollowerIdentity::Host([10, 0, 0, number].into());
    links.disconnected =
        [(host(1), PhysicalOffset(7)), (FollowerIdentity::Broker(BrokerId(1)), PhysicalOffset(8))].into();
    links.on_opened(host(2));
    assert_eq!(links.disconnected.keys().copied().collect::<Vec<_>>(), [FollowerIdentity::Broker(BrokerId(1))]);
}

#[test]
fn a_metadata_change_waits_at_most_three_seconds_for_a_slow_slave() {
    let mut broker = sync_master("inSyncReplicas = 2\nslaveTimeout = 10000");
    open_link(&mut broker, 1, 1);
    // Slave 1 starts watching the master's metadata tables, but never confirms a change. `life` is the master's start
    // time as the slave knows it.
    let names = ["brokerId", "life", "topics", "groups", "consumerOffsets", "delayOffsets", "waitMillis"];
    let watch = names.map(|name| (name, if name == "brokerId" { "1" } else { "0" }));
    broker.send(command(mqcontainer_protocol::codes::own::WATCH_TABLES, &watch, ""));
    // Sends a metadata change, and returns its response codes just before and just after 3 s. A change waits no longer
    // than that for slaves, even with a higher `slaveTimeout`.
    let change = |broker: &mut TestBroker, request: i32, fields: &[(&str, &str)], body: &'static str| {
        let id = broker.send(command(request, fields, body));
        broker.advance_millis(2_999);
        let before = take_response_code(broker, id);
        broker.advance_millis(1);
        (before, take_response_code(broker, id))
    };
    let topic = crate::testing::topic_fields("new");
    assert_eq!(change(&mut broker, UPDATE_AND_CREATE_TOPIC, &topic, ""), (None, Some(1)));
    assert_eq!(change(&mut broker, DELETE_TOPIC_IN_BROKER, &[("topic", "new")], ""), (None, Some(1)));
    let group = r#"{"groupName":"g"}"#;
    assert_eq!(change(&mut broker, UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group), (None, Some(1)));
}

#[test]
fn a_stopping_master_waits_briefly_for_in_sync_slaves() {
    let mut broker = sync_master("");
    open_link(&mut broker, 1, 1);
    send_message(&mut broker, "");
    let end = current_log_end(&broker);
    broker.machine.core.begin_ha_shutdown(broker.now);
    assert!(!broker.machine.core.may_stop(), "the slave may become master, so it must catch up first");
    report_offset(&mut broker, 1, end);
    assert!(broker.machine.core.may_stop());

    send_message(&mut broker, "");
    assert!(!broker.machine.core.may_stop());
    // The slave does not acknowledge this message, so the master stops only when its wait times out.
    broker.advance_millis(2_000);
    assert!(broker.machine.core.may_stop());
}

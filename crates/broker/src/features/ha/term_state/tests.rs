//! Tests of the term state across restarts of one broker. The simulations cover handovers.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::key;

use crate::engine::core::LoadedMetadata;
use crate::tables::metadata::table::Table as _;
use crate::testing::messages::{broker_with_topic, send};
use crate::testing::{TestBroker, command, response_parts};

/// Returns how many of 100 queues the client can lock.
fn lock(broker: &mut TestBroker, client: &str) -> usize {
    let queues = Vec::from_iter((0..100).map(|id| format!(r#"{{"topic":"t","brokerName":"b","queueId":{id}}}"#)));
    let body = format!(r#"{{"consumerGroup":"g","clientId":"{client}","mqSet":[{}]}}"#, queues.join(","));
    let (code, _, body) = response_parts(&broker.call(request::LOCK_BATCH_MQ, &[], &body));
    assert_eq!(code, 0);
    body.matches("queueId").count()
}

/// Stops the broker gracefully, and returns its files.
fn stop(broker: &mut TestBroker) -> LoadedMetadata {
    broker.machine.core.begin_ha_shutdown(broker.now);
    broker.advance_millis(0);
    let core = &broker.machine.core;
    assert!(core.may_stop());
    LoadedMetadata {
        topics: Some(core.metadata.topics.to_json()),
        consumer_offsets: Some(core.consumer_state.offsets.to_json()),
        ..LoadedMetadata::default()
    }
}

/// Returns a broker whose snapshot needs several records.
fn broker_with_locks() -> TestBroker {
    let mut broker = TestBroker::with_config("");
    assert_eq!(lock(&mut broker, "owner"), 100);
    broker
}

#[test]
fn locks_survive_a_graceful_restart_and_expire_on_time() {
    let mut broker = broker_with_locks();
    let files = stop(&mut broker);
    broker.advance_millis(50_000);
    let mut broker = broker.reopen_with(&files);
    assert_eq!(lock(&mut broker, "rival"), 0);
    broker.advance_millis(10_001);
    assert_eq!(lock(&mut broker, "rival"), 100);
}

#[test]
fn locks_keep_their_remaining_time_on_a_host_with_another_clock() {
    for skew_millis in [-600_000, 600_000] {
        let mut broker = broker_with_locks();
        broker.advance_millis(20_000);
        let files = stop(&mut broker);
        broker.change_host(skew_millis);
        let mut broker = broker.reopen_with(&files);
        broker.advance_millis(40_000);
        assert_eq!(lock(&mut broker, "rival"), 0, "{skew_millis}");
        broker.advance_millis(1);
        assert_eq!(lock(&mut broker, "rival"), 100, "{skew_millis}");
    }
}

#[test]
fn a_snapshot_is_used_only_once() {
    let mut broker = broker_with_locks();
    let files = stop(&mut broker);
    assert_eq!(lock(&mut broker.reopen_with(&files).crash_and_reopen(), "rival"), 100);
}

#[test]
fn a_snapshot_is_ignored_after_a_master_that_did_not_read_it() {
    let mut broker = broker_with_locks();
    let mut files = stop(&mut broker);
    let end = broker.machine.store.written();
    for (number, start) in [(1, PhysicalOffset(0)), (2, end), (3, end + 1)] {
        files.epochs.begin(Epoch { number, start });
    }
    assert_eq!(lock(&mut broker.reopen_with(&files), "rival"), 100);
}

#[test]
fn a_pending_reset_survives_a_graceful_restart_unless_the_offset_has_changed() {
    let mut broker = TestBroker::new();
    for group in ["same", "changed"] {
        broker.machine.core.consumer_state.offsets.reset(broker.now.wall, "t", group, QueueId(0), QueueOffset(3));
    }
    let consumer_offsets = Some(br#"{"offsetTable":{"t@same":{0:3},"t@changed":{0:1}}}"#.to_vec());
    let files = LoadedMetadata { consumer_offsets, ..stop(&mut broker) };
    let mut broker = broker.reopen_with(&files);
    let offsets = &mut broker.machine.core.consumer_state.offsets;
    assert_eq!(
        ["same", "changed"].map(|group| offsets.take_reset("t", group, QueueId(0))),
        [Some(QueueOffset(3)), None]
    );
}

#[test]
fn a_leaving_master_waits_for_a_send_back_or_recall_that_reads_the_store() {
    for code in [request::CONSUMER_SEND_MSG_BACK, request::RECALL_MESSAGE] {
        let mut broker = broker_with_topic("recallMessageEnable = true");
        send(&mut broker, "t", "a", &[]);
        let timer = send(&mut broker, "t", "b", &[(key::TIMER_DELAY_MS, "3000"), (key::UNIQ_KEY, "b")]);
        let fields = match code {
            request::RECALL_MESSAGE => vec![("topic", "t"), ("recallHandle", timer.ext.get("recallHandle").unwrap())],
            _ => vec![("offset", "0"), ("group", "g"), ("delayLevel", "-1")],
        };
        let (id, read_results) = broker.send_in_single_turn(command(code, &fields, ""));
        broker.machine.core.begin_ha_shutdown(broker.now);
        broker.advance_millis(0);
        assert!(!broker.machine.core.ha.term_state.is_frozen(), "{code}");
        read_results.into_iter().for_each(|event| broker.handle_event(event));
        assert_eq!(broker.take_response(id).unwrap().code, 0, "{code}");
        assert!(broker.machine.core.ha.term_state.is_passed_on(), "{code}");
    }
}

#[test]
fn a_master_without_term_state_leaves_its_log_unchanged() {
    let mut broker = TestBroker::new();
    stop(&mut broker);
    assert_eq!(broker.machine.store.written(), PhysicalOffset(0));
}

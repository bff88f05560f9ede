//! Tests of admin operations while messages are in flight or wait for their next attempt.
//!
//! Expected results list message bodies, and each apostrophe marks one earlier delivery: `a''` is the third delivery of
//! `a`. A reset to time -1 skips to the end.
//!
//! `broker(config_lines, bodies)` creates a broker and sends the bodies to queue 0 of topic `t`.
//! `reset_consumer_offset` resets the offset of group `g` in that queue. The last argument of `delete_group` is whether
//! the group's offsets are deleted too.

use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_store::ReadMode;

use super::*;

const ORDERED: &[(&str, &str)] = &[("order", "true")];

/// The duration of delay level 1. A message appears in the retry topic this long after [`send_back`].
pub(super) const RETRY_DELAY_MILLIS: i64 = 1_000;

pub(super) fn call_ok(broker: &mut TestBroker, code: i32, fields: &[(&str, &str)]) {
    let response = call(broker, code, fields);
    assert_eq!(response.code, 0, "{:?}", response.remark);
}

fn reset_to_time(broker: &mut TestBroker, time: i64, extra_fields: &[(&str, &str)]) {
    let time = time.to_string();
    let fields = [&[("group", "g"), ("timestamp", &*time), ("isForce", "true")], extra_fields].concat();
    call_ok(broker, request::INVOKE_BROKER_TO_RESET_OFFSET, &fields);
}

fn skip_to_end(broker: &mut TestBroker) {
    reset_to_time(broker, -1, &[]);
}

pub(super) fn delete_topic(broker: &mut TestBroker, topic: &str) {
    call_ok(broker, request::DELETE_TOPIC_IN_BROKER, &[("topic", topic)]);
}

pub(super) fn delete_group(broker: &mut TestBroker, group: &str, with_offsets: bool) {
    let fields = [("groupName", group), ("cleanOffset", if with_offsets { "true" } else { "false" })];
    call_ok(broker, request::DELETE_SUBSCRIPTIONGROUP, &fields);
}

fn set_queue_count(broker: &mut TestBroker, queues: &str) {
    let fields =
        [("readQueueNums", queues), ("writeQueueNums", queues), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
    call_ok(broker, request::UPDATE_AND_CREATE_TOPIC, &fields);
}

/// Returns the message bodies that a group pulls from the beginning of queue 0.
pub(super) fn pull(broker: &mut TestBroker, group: &str, topic: &str) -> String {
    let target_fields = [("consumerGroup", group), ("topic", topic), ("queueId", "0"), ("queueOffset", "0")];
    let other_fields = [("sysFlag", "4"), ("subscription", "*"), ("commitOffset", "0"), ("suspendTimeoutMillis", "0")];
    let body =
        call(broker, request::PULL_MESSAGE, &[&target_fields[..], &other_fields, &[("subVersion", "0")]].concat())
            .body
            .to_bytes();
    let records = record::records(&body, BodyCrc::Check).map(Result::unwrap);
    records.map(|record| String::from_utf8_lossy(record.body).into_owned()).collect::<Vec<_>>().join(" ")
}

/// Produces a message, which a pull consumer then receives and sends back for a retry.
pub(super) fn send_back(broker: &mut TestBroker, group: &str, (topic, queue): (&str, i32), body: &str) {
    let offset = broker.produce(topic, queue, body, "").ext.get("queueOffset").unwrap().parse().unwrap();
    pull(broker, group, topic);
    let entry = broker.machine.store.view().queue_entry(topic, QueueId(queue), QueueOffset(offset), ReadMode::Blocking);
    let PhysicalOffset(physical_offset) = entry.unwrap().unwrap().physical_offset;
    let fields =
        [("offset", &*physical_offset.to_string()), ("group", group), ("delayLevel", "1"), ("maxReconsumeTimes", "16")];
    call_ok(broker, request::CONSUMER_SEND_MSG_BACK, &fields);
}

/// Returns a broker at which group `g` has one retry in flight (body `retried`), one retry waiting (`waits`), and one
/// first delivery in flight (`hidden`). The first two were sent to queue 0 and `hidden` to queue 1. `waits` has already
/// been delivered twice.
fn broker_with_pending_work(config_lines: &str) -> TestBroker {
    let mut test_broker = broker(config_lines, &["retried", "waits"]);
    pop(&mut test_broker, &[]);
    test_broker.advance_millis(INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(&mut test_broker, &[("maxMsgNums", "1")])), "retried'");
    test_broker.produce("t", 1, "hidden", "");
    let popped = pop(&mut test_broker, &[("maxMsgNums", "2")]);
    assert_eq!(
        change_invisible_time(&mut test_broker, popped.iter().find(|message| message.body == "waits").unwrap(), 0, &[]),
        0
    );
    test_broker
}

/// Lets all invisible times end, then pops and acknowledges the available messages. Returns their sorted bodies, with
/// an apostrophe for each earlier delivery.
fn drain(broker: &mut TestBroker) -> String {
    advance_in_steps(broker, 2 * INVISIBLE_MILLIS);
    let mut popped = pop(broker, &[]);
    popped.iter().for_each(|popped| ack(broker, popped));
    popped.sort_by(|one, other| (&one.body, one.earlier_deliveries).cmp(&(&other.body, other.earlier_deliveries)));
    bodies_with_retry_marks(&popped)
}

#[test]
fn a_group_that_becomes_ordered_gets_its_waiting_retries_first() {
    let test_broker = &mut broker("", &["a", "b"]);
    pop(test_broker, &[]);
    test_broker.advance_millis(INVISIBLE_MILLIS);
    test_broker.produce("t", 0, "new", "");
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[("order", "true"), ("maxMsgNums", "2")])), "a' b'");
    test_broker.advance_millis(INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED)), "a'' b'");
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED)), "new");
    restart(test_broker, Offsets::Kept);
    advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
    for expected in ["a''' b'", "new'"] {
        let popped = pop(test_broker, ORDERED);
        assert_eq!(bodies_with_retry_marks(&popped), expected);
        popped.iter().for_each(|popped| ack(test_broker, popped));
    }
    assert_eq!(drain(test_broker), "");
}

#[test]
fn a_reset_to_the_end_discards_retries_and_a_backward_reset_keeps_them() {
    let between_sends = crate::testing::START.0 + 1;
    let now = between_sends + INVISIBLE_MILLIS;
    // `between_sends` is after the sends to queue 0 and before the send to queue 1. A backward reset to it replays
    // queue 1 and leaves queue 0 at its max offset.
    let backward_resets = [(0, "hidden retried retried'' waits waits''"), (between_sends, "hidden retried'' waits''")];
    for (time, expected) in [(-1, ""), (now, "")].into_iter().chain(backward_resets) {
        for (config_lines, restarts) in [("", false), ("", true), ("enableRetryTopicV2 = true", true)] {
            let broker = &mut broker_with_pending_work(config_lines);
            reset_to_time(broker, time, &[]);
            if restarts {
                restart(broker, Offsets::Kept);
            }
            assert_eq!(drain(broker), expected, "to {time}, {config_lines}, restart: {restarts}");
        }
    }
}

#[test]
fn repeated_backward_reset_keeps_older_messages_in_flight() {
    for restarts in [false, true] {
        let test_broker = &mut broker("", &["acked", "older", "replayed"]);
        // The pop advances the group to offset 3, so the resets to 2 go backward, although the committed offset has not
        // moved yet.
        let popped = pop(test_broker, &[]);
        reset_consumer_offset(test_broker, "2");
        reset_consumer_offset(test_broker, "2");
        if restarts {
            restart(test_broker, Offsets::Kept);
        }
        ack(test_broker, &popped[0]);
        ack(test_broker, &popped[2]);
        assert_eq!(drain(test_broker), "older' replayed", "restart: {restarts}");
    }
}

#[test]
fn a_forward_reset_discards_retries_and_older_messages_in_flight() {
    let broker = &mut broker_with_pending_work("");
    ["skipped", "next"].iter().for_each(|body| drop(broker.produce("t", 0, body, "")));
    reset_consumer_offset(broker, "3");
    assert_eq!(drain(broker), "hidden' next");
}

#[test]
fn backward_reset_keeps_due_and_delayed_pull_retries() {
    let test_broker = &mut broker("", &[]);
    send_back(test_broker, "g", ("t", 0), "due");
    test_broker.advance_millis(RETRY_DELAY_MILLIS);
    send_back(test_broker, "g", ("t", 0), "delayed");
    test_broker.produce("t", 0, "replayed", "");
    assert_eq!(pull(test_broker, "g", "t"), "due delayed replayed");
    reset_consumer_offset(test_broker, "2");
    test_broker.advance_millis(RETRY_DELAY_MILLIS);
    assert_eq!(pull(test_broker, "g", "%RETRY%g"), "due delayed");
}

#[test]
fn cloning_older_offsets_acts_as_a_backward_reset() {
    let broker = &mut broker_with_pending_work("");
    for (queue, offset) in [(0, 1), (1, 1)] {
        let offsets = &mut broker.machine.core.consumer_state.offsets;
        offsets.commit(broker.now.wall, "t", "behind", QueueId(queue), QueueOffset(offset));
    }
    call_ok(broker, request::CLONE_GROUP_OFFSET, &[("srcGroup", "behind"), ("destGroup", "g"), ("offline", "true")]);
    assert_eq!(drain(broker), "hidden' retried'' waits waits''");
}

#[test]
fn a_forgotten_topic_leaves_no_offsets_leases_or_retries() {
    let broker = &mut broker_with_pending_work("");
    call_ok(broker, mqcontainer_protocol::codes::own::FORGET_GROUP_TOPIC, &[("group", "g"), ("topic", "t")]);
    advance_in_steps(broker, 2 * INVISIBLE_MILLIS);
    let core = &broker.machine.core;
    assert_eq!(core.consumer_state.offsets.topics_of("g").count(), 0);
    assert!(core.pop.leases().unwrap().cursors().is_empty());
    assert!(core.metadata.topics.get("%RETRY%g_t").is_none());
}

#[test]
fn skipped_retries_do_not_count_as_lag_and_later_ones_are_delivered() {
    let broker = &mut broker_with_pending_work("");
    skip_to_end(broker);
    assert_eq!(broker.metrics_snapshot().lags.iter().map(|lag| lag.lag_messages).collect::<Vec<_>>(), [0, 0]);
    broker.produce("t", 0, "later", "");
    pop(broker, &[]);
    assert_eq!(drain(broker), "later'");
}

#[test]
fn a_reset_of_one_queue_keeps_the_retries_of_the_others() {
    for (queue, expected) in [("0", "hidden'"), ("1", "retried'' waits''")] {
        let broker = &mut broker_with_pending_work("");
        reset_to_time(broker, -1, &[("queueId", queue)]);
        assert_eq!(drain(broker), expected);
    }
}

#[test]
fn a_reset_keeps_the_retries_of_a_removed_queue() {
    let broker = &mut broker_with_pending_work("");
    set_queue_count(broker, "1");
    broker.advance_millis(INVISIBLE_MILLIS);
    reset_to_time(broker, 0, &[]);
    assert_eq!(drain(broker), "hidden' retried retried'' waits waits''");
}

#[test]
fn ordered_messages_are_redelivered_from_a_removed_queue() {
    let test_broker = &mut broker("", &[]);
    test_broker.produce("t", 1, "a", "");
    pop(test_broker, ORDERED);
    set_queue_count(test_broker, "1");
    test_broker.advance_millis(INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED)), "a'");
}

#[test]
fn cloned_offsets_replace_the_pending_work_of_the_target_group() {
    let broker = &mut broker_with_pending_work("");
    pop(broker, &[("consumerGroup", "done")]);
    advance_in_steps(broker, 2 * INVISIBLE_MILLIS);
    call_ok(broker, request::CLONE_GROUP_OFFSET, &[("srcGroup", "done"), ("destGroup", "g"), ("offline", "true")]);
    assert_eq!(drain(broker), "");
}

#[test]
fn retries_are_deleted_with_their_topic_or_group() {
    type Operation = fn(&mut TestBroker);
    let operations: [(Operation, &str); 4] = [
        (|broker| delete_topic(broker, "t"), ""),
        (|broker| delete_group(broker, "g", true), "hidden retried waits"),
        (
            |broker| {
                delete_group(broker, "g", true);
                delete_topic(broker, "t");
            },
            "",
        ),
        (
            |broker| {
                delete_group(broker, "g", false);
                delete_topic(broker, "t");
            },
            "",
        ),
    ];
    for (operation, expected) in operations {
        let broker = &mut broker_with_pending_work("");
        operation(broker);
        assert!(broker.machine.core.metadata.topics.get("%RETRY%g_t").is_none());
        broker.create_topic("t");
        restart(broker, Offsets::Kept);
        assert_eq!(drain(broker), expected);
    }
}

#[test]
fn a_group_that_is_deleted_without_its_offsets_loses_no_message() {
    let broker = &mut broker_with_pending_work("");
    delete_group(broker, "g", false);
    restart(broker, Offsets::Kept);
    assert_eq!(drain(broker), "hidden' retried'' waits''");
}

#[test]
fn a_handle_from_before_a_deletion_or_a_reset_has_no_effect() {
    let operations: [fn(&mut TestBroker); 4] = [
        |test_broker| {
            delete_topic(test_broker, "t");
            test_broker.create_topic("t");
            test_broker.produce("t", 0, "a", "");
        },
        |test_broker| delete_group(test_broker, "g", true),
        |test_broker| delete_group(test_broker, "g", false),
        |test_broker| reset_consumer_offset(test_broker, "0"),
    ];
    for (index, operation) in operations.into_iter().enumerate() {
        for order in ["false", "true"] {
            let test_broker = &mut broker("", &["a"]);
            let popped_before = pop(test_broker, &[("order", order)]);
            // The operation and both pops happen within the same millisecond, so the clock alone cannot tell the old
            // receipt handle from the new one.
            operation(test_broker);
            assert_eq!(pop(test_broker, &[("order", order)]).len(), 1);
            // 208 is NO_MESSAGE, which rejects a stale receipt handle.
            assert_eq!(change_invisible_time(test_broker, &popped_before[0], 1_000_000, &[]), 208);
            ack(test_broker, &popped_before[0]);
            advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
            assert_eq!(pop(test_broker, &[("order", order)]).len(), 1, "operation {index}, order {order}");
        }
    }
}

#[test]
fn reset_response_waits_until_its_records_are_flushed() {
    let broker = &mut broker_with_pending_work("");
    broker.store_jobs_enabled = false;
    let fields = [("group", "g"), ("timestamp", "-1"), ("isForce", "true")];
    let id = broker.send(build_request(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields));
    assert!(broker.take_response(id).is_none());
    broker.store_jobs_enabled = true;
    broker.advance_millis(1);
    let view = broker.machine.store.view();
    assert_eq!((broker.take_response(id).map(|response| response.code), view.flushed()), (Some(0), view.log_range().1));
}

#[test]
fn a_reset_in_the_first_turn_after_a_restart_applies_to_the_checkpoints_in_the_log() {
    let broker = &mut broker_with_pending_work("");
    restart_before_first_turn(broker, Offsets::Kept);
    reset_consumer_offset(broker, "0");
    assert_eq!(drain(broker), "hidden' retried retried'' waits waits''");
}

#[test]
fn admin_operations_discard_due_and_delayed_pull_retries() {
    type Operation = fn(&mut TestBroker);
    let operations: [(Operation, &str); 5] = [
        (skip_to_end, "other new"),
        (|test_broker| reset_to_time(test_broker, -1, &[("queueId", "1")]), "due other new"),
        (
            |test_broker| {
                delete_topic(test_broker, "t");
                test_broker.create_topic("t");
            },
            "other new",
        ),
        (|test_broker| delete_group(test_broker, "g", true), "new"),
        (|test_broker| delete_group(test_broker, "g", false), "due other delayed new"),
    ];
    for (operation, expected) in operations {
        let test_broker = &mut broker("", &[]);
        test_broker.create_topic("u");
        send_back(test_broker, "g", ("t", 0), "due");
        send_back(test_broker, "g", ("u", 0), "other");
        test_broker.advance_millis(RETRY_DELAY_MILLIS);
        send_back(test_broker, "g", ("t", 1), "delayed");
        operation(test_broker);
        send_back(test_broker, "g", ("t", 1), "new");
        test_broker.advance_millis(RETRY_DELAY_MILLIS);
        assert_eq!(pull(test_broker, "g", "%RETRY%g"), expected);
    }
}

#[test]
fn a_message_that_is_sent_back_after_its_topic_was_deleted_is_not_retried() {
    let test_broker = &mut broker("", &["old"]);
    delete_topic(test_broker, "t");
    test_broker.create_topic("t");
    let send_back_fields = [("offset", "0"), ("group", "g"), ("delayLevel", "1"), ("maxReconsumeTimes", "16")];
    call_ok(test_broker, request::CONSUMER_SEND_MSG_BACK, &send_back_fields);
    send_back(test_broker, "g", ("t", 0), "new");
    test_broker.advance_millis(RETRY_DELAY_MILLIS);
    assert_eq!(pull(test_broker, "g", "%RETRY%g"), "new");
}

#[test]
fn a_delayed_retry_does_not_outlive_its_group_and_retry_topic() {
    let test_broker = &mut broker("", &[]);
    send_back(test_broker, "g", ("t", 0), "old");
    delete_group(test_broker, "g", true);
    delete_topic(test_broker, "%RETRY%g");
    send_back(test_broker, "g", ("t", 0), "new");
    test_broker.advance_millis(RETRY_DELAY_MILLIS);
    assert_eq!(pull(test_broker, "g", "%RETRY%g"), "new");
}

#[test]
fn a_purged_message_in_flight_can_be_acknowledged_but_is_not_redelivered() {
    for order in [[("order", "false")], [("order", "true")]] {
        let test_broker = &mut broker("", &["a", "b"]);
        let popped = pop(test_broker, &order);
        call_ok(test_broker, mqcontainer_protocol::codes::own::PURGE_TOPIC, &[("topic", "t"), ("bytesToKeep", "0")]);
        ack(test_broker, &popped[0]);
        test_broker.produce("t", 0, "c", "");
        advance_in_steps(test_broker, 15_000);
        assert_eq!(bodies_with_retry_marks(&pop(test_broker, &order)), "c");
    }
}

#[test]
fn a_rewind_to_the_end_of_a_queue_skips_nothing() {
    let drain_after = |extra_fields: &[(&str, &str)]| {
        let broker = &mut broker_with_pending_work("");
        let end = broker.machine.store.view().queue_range("t", mqcontainer_protocol::ids::QueueId(0)).max.to_string();
        reset_to_time(broker, -1, &[&[("queueId", "0"), ("offset", &*end)], extra_fields].concat());
        drain(broker)
    };
    assert!(!drain_after(&[]).contains("retried"));
    let kept = drain_after(&[("rewindOnly", "true")]);
    assert!(kept.contains("retried''") && kept.contains("waits''"), "{kept}");
}

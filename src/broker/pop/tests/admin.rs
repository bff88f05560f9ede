//! Tests of admin operations while messages are in flight or wait for their next attempt.
//!
//! Expected results list message bodies, and each apostrophe marks one earlier delivery: `a''` is the third delivery of
//! `a`. A reset to time -1 skips to the end. The flag of `restart_keeping_offsets` says whether the saved consumer
//! offsets survive. Response code 208 is NO_MESSAGE, which rejects a stale receipt handle.

use super::*;
use crate::protocol::ids::{PhysicalOffset, QueueOffset};
use crate::store::ReadMode;

const ORDERED: &[(&str, &str)] = &[("order", "true")];

/// The longest that a retry of [`send_back`] waits in its delay level.
pub(super) const RETRY_DELAY_MILLIS: i64 = 1_000;

pub(super) fn call_ok(bench: &mut Bench, code: i32, fields: &[(&str, &str)]) {
    let response = call(bench, code, fields);
    assert_eq!(response.code, 0, "{:?}", response.remark);
}

fn reset_to_time(bench: &mut Bench, time: i64, extra_fields: &[(&str, &str)]) {
    let time = time.to_string();
    let fields = [&[("group", "g"), ("timestamp", &*time), ("isForce", "true")], extra_fields].concat();
    call_ok(bench, request::INVOKE_BROKER_TO_RESET_OFFSET, &fields);
}

fn skip_to_end(bench: &mut Bench) {
    reset_to_time(bench, -1, &[]);
}

pub(super) fn delete_topic(bench: &mut Bench, topic: &str) {
    call_ok(bench, request::DELETE_TOPIC_IN_BROKER, &[("topic", topic)]);
}

pub(super) fn delete_group(bench: &mut Bench, group: &str, with_offsets: bool) {
    let fields = [("groupName", group), ("cleanOffset", if with_offsets { "true" } else { "false" })];
    call_ok(bench, request::DELETE_SUBSCRIPTIONGROUP, &fields);
}

fn set_queues(bench: &mut Bench, queues: &str) {
    let fields =
        [("readQueueNums", queues), ("writeQueueNums", queues), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
    call_ok(bench, request::UPDATE_AND_CREATE_TOPIC, &fields);
}

/// Returns the message bodies that a group pulls from the beginning of queue 0.
pub(super) fn pull(bench: &mut Bench, group: &str, topic: &str) -> String {
    let target_fields = [("consumerGroup", group), ("topic", topic), ("queueId", "0"), ("queueOffset", "0")];
    let rest = [("sysFlag", "4"), ("subscription", "*"), ("commitOffset", "0"), ("suspendTimeoutMillis", "0")];
    let body = call(bench, request::PULL_MESSAGE, &[&target_fields[..], &rest, &[("subVersion", "0")]].concat())
        .body
        .to_bytes();
    let records = record::records(&body, BodyCrc::Check).map(Result::unwrap);
    records.map(|record| String::from_utf8_lossy(record.body).into_owned()).collect::<Vec<_>>().join(" ")
}

/// Produces a message, which a pull consumer then receives and sends back for a retry.
pub(super) fn send_back(bench: &mut Bench, group: &str, (topic, queue): (&str, i32), body: &str) {
    let offset = bench.produce(topic, queue, body, "").ext.get("queueOffset").unwrap().parse().unwrap();
    pull(bench, group, topic);
    let unit = bench.machine.store.view().queue_unit(topic, QueueId(queue), QueueOffset(offset), ReadMode::Blocking);
    let PhysicalOffset(at) = unit.unwrap().unwrap().physical;
    let fields = [("offset", &*at.to_string()), ("group", group), ("delayLevel", "1"), ("maxReconsumeTimes", "16")];
    call_ok(bench, request::CONSUMER_SEND_MSG_BACK, &fields);
}

/// Returns a broker at which group `g` has one retry in flight (body `retried`), one retry waiting (`waits`), and one
/// first delivery in flight (`hidden`).
fn with_pending_work(config_lines: &str) -> Bench {
    let mut bench = broker(config_lines, &["retried", "waits"]);
    pop(&mut bench, &[]);
    bench.pass(INVISIBLE_MILLIS);
    assert_eq!(summary(&pop(&mut bench, &[("maxMsgNums", "1")])), "retried'");
    bench.produce("t", 1, "hidden", "");
    let first = pop(&mut bench, &[("maxMsgNums", "2")]);
    assert_eq!(change_invisible_time(&mut bench, first.iter().find(|got| got.body == "waits").unwrap(), 0, &[]), 0);
    bench
}

/// Lets all invisible times end, then pops and acknowledges the available messages. Returns their sorted summary.
fn drain(bench: &mut Bench) -> String {
    wait(bench, 2 * INVISIBLE_MILLIS);
    let mut popped = pop(bench, &[]);
    popped.iter().for_each(|popped| ack(bench, popped));
    popped.sort_by(|one, other| (&one.body, one.attempts).cmp(&(&other.body, other.attempts)));
    summary(&popped)
}

#[test]
fn a_group_that_becomes_ordered_gets_its_waiting_retries_first() {
    let bench = &mut broker("", &["a", "b"]);
    pop(bench, &[]);
    bench.pass(INVISIBLE_MILLIS);
    bench.produce("t", 0, "new", "");
    assert_eq!(summary(&pop(bench, &[("order", "true"), ("maxMsgNums", "2")])), "a' b'");
    bench.pass(INVISIBLE_MILLIS);
    assert_eq!(summary(&pop(bench, ORDERED)), "a'' b'' new");
    restart(bench, true);
    wait(bench, 2 * INVISIBLE_MILLIS);
    let popped = pop(bench, ORDERED);
    assert_eq!(summary(&popped), "a''' b''' new'");
    popped.iter().for_each(|popped| ack(bench, popped));
    assert_eq!(drain(bench), "");
}

#[test]
fn skipping_discards_retries_and_a_backward_reset_keeps_them() {
    let second = crate::broker::testing::START.0 + 1;
    let now = second + INVISIBLE_MILLIS;
    // `between_sends` is after the sends to queue 0 and before the send to queue 1. A backward reset to it replays
    // queue 1 and leaves queue 0 at its max offset.
    let rewinds = [(0, "hidden retried retried'' waits waits''"), (second, "hidden retried'' waits''")];
    for (time, expected) in [(-1, ""), (now, "")].into_iter().chain(rewinds) {
        for (config_lines, restarts) in [("", false), ("", true), ("enableRetryTopicV2 = true", true)] {
            let bench = &mut with_pending_work(config_lines);
            reset_to_time(bench, time, &[]);
            if restarts {
                restart(bench, true);
            }
            assert_eq!(drain(bench), expected, "to {time}, {config_lines}, restart: {restarts}");
        }
    }
}

#[test]
fn repeated_backward_reset_keeps_older_messages_in_flight() {
    for restarts in [false, true] {
        let bench = &mut broker("", &["acked", "older", "replayed"]);
        // The committed offset does not reflect this pop yet.
        let popped = pop(bench, &[]);
        reset(bench, "2");
        reset(bench, "2");
        if restarts {
            restart(bench, true);
        }
        ack(bench, &popped[0]);
        ack(bench, &popped[2]);
        assert_eq!(drain(bench), "older' replayed", "restart: {restarts}");
    }
}

#[test]
fn a_reset_forwards_discards_older_messages_in_flight_and_retries() {
    let bench = &mut with_pending_work("");
    ["skipped", "next"].iter().for_each(|body| drop(bench.produce("t", 0, body, "")));
    reset(bench, "3");
    assert_eq!(drain(bench), "hidden' next");
}

#[test]
fn backward_reset_keeps_due_and_delayed_pull_retries() {
    let bench = &mut broker("", &[]);
    send_back(bench, "g", ("t", 0), "due");
    bench.pass(RETRY_DELAY_MILLIS);
    send_back(bench, "g", ("t", 0), "delayed");
    bench.produce("t", 0, "replayed", "");
    assert_eq!(pull(bench, "g", "t"), "due delayed replayed");
    reset(bench, "2");
    bench.pass(RETRY_DELAY_MILLIS);
    assert_eq!(pull(bench, "g", "%RETRY%g"), "due delayed");
}

#[test]
fn cloning_older_offsets_acts_as_a_backward_reset() {
    let bench = &mut with_pending_work("");
    for (queue, offset) in [(0, 1), (1, 1)] {
        let offsets = &mut bench.machine.core.consumption.offsets;
        offsets.commit(bench.now.wall, "t", "behind", QueueId(queue), QueueOffset(offset));
    }
    call_ok(bench, request::CLONE_GROUP_OFFSET, &[("srcGroup", "behind"), ("destGroup", "g"), ("offline", "true")]);
    assert_eq!(drain(bench), "hidden' retried'' waits waits''");
}

#[test]
fn skipped_retries_do_not_count_as_lag_and_later_ones_are_delivered() {
    let bench = &mut with_pending_work("");
    skip_to_end(bench);
    assert_eq!(bench.snapshot().lags.iter().map(|lag| lag.lag_messages).collect::<Vec<_>>(), [0, 0]);
    bench.produce("t", 0, "later", "");
    pop(bench, &[]);
    assert_eq!(drain(bench), "later'");
}

#[test]
fn a_reset_of_one_queue_keeps_the_retries_of_the_others() {
    for (queue, expected) in [("0", "hidden'"), ("1", "retried'' waits''")] {
        let bench = &mut with_pending_work("");
        reset_to_time(bench, -1, &[("queueId", queue)]);
        assert_eq!(drain(bench), expected);
    }
}

#[test]
fn a_reset_keeps_the_retries_of_a_removed_queue() {
    let bench = &mut with_pending_work("");
    set_queues(bench, "1");
    bench.pass(INVISIBLE_MILLIS);
    reset_to_time(bench, 0, &[]);
    assert_eq!(drain(bench), "hidden' retried retried'' waits waits''");
}

#[test]
fn ordered_messages_are_redelivered_from_a_removed_queue() {
    let bench = &mut broker("", &[]);
    bench.produce("t", 1, "a", "");
    pop(bench, ORDERED);
    set_queues(bench, "1");
    bench.pass(INVISIBLE_MILLIS);
    assert_eq!(summary(&pop(bench, ORDERED)), "a'");
}

#[test]
fn cloned_offsets_replace_the_pending_work_of_the_target_group() {
    let bench = &mut with_pending_work("");
    pop(bench, &[("consumerGroup", "done")]);
    wait(bench, 2 * INVISIBLE_MILLIS);
    call_ok(bench, request::CLONE_GROUP_OFFSET, &[("srcGroup", "done"), ("destGroup", "g"), ("offline", "true")]);
    assert_eq!(drain(bench), "");
}

#[test]
fn retries_are_deleted_with_their_topic_or_group() {
    type Operation = fn(&mut Bench);
    let operations: [(Operation, &str); 4] = [
        (|bench| delete_topic(bench, "t"), ""),
        (|bench| delete_group(bench, "g", true), "hidden retried waits"),
        (
            |bench| {
                delete_group(bench, "g", true);
                delete_topic(bench, "t");
            },
            "",
        ),
        (
            |bench| {
                delete_group(bench, "g", false);
                delete_topic(bench, "t");
            },
            "",
        ),
    ];
    for (operation, expected) in operations {
        let bench = &mut with_pending_work("");
        operation(bench);
        assert!(bench.machine.core.metadata.topics.get("%RETRY%g_t").is_none());
        bench.create_topic("t");
        restart(bench, true);
        assert_eq!(drain(bench), expected);
    }
}

#[test]
fn a_group_that_is_deleted_without_its_offsets_loses_no_message() {
    let bench = &mut with_pending_work("");
    delete_group(bench, "g", false);
    restart(bench, true);
    assert_eq!(drain(bench), "hidden' retried'' waits''");
}

#[test]
fn a_handle_from_before_a_deletion_or_a_reset_has_no_effect() {
    let operations: [fn(&mut Bench); 4] = [
        |bench| {
            delete_topic(bench, "t");
            bench.create_topic("t");
            bench.produce("t", 0, "a", "");
        },
        |bench| delete_group(bench, "g", true),
        |bench| delete_group(bench, "g", false),
        |bench| reset(bench, "0"),
    ];
    for (index, operation) in operations.into_iter().enumerate() {
        for order in ["false", "true"] {
            let bench = &mut broker("", &["a"]);
            let old = pop(bench, &[("order", order)]);
            // The operation and both pops happen within the same millisecond.
            operation(bench);
            assert_eq!(pop(bench, &[("order", order)]).len(), 1);
            assert_eq!(change_invisible_time(bench, &old[0], 1_000_000, &[]), 208);
            ack(bench, &old[0]);
            wait(bench, 2 * INVISIBLE_MILLIS);
            assert_eq!(pop(bench, &[("order", order)]).len(), 1, "operation {index}, order {order}");
        }
    }
}

#[test]
fn reset_response_waits_until_its_records_are_flushed() {
    let bench = &mut with_pending_work("");
    bench.jobs_run = false;
    let fields = [("group", "g"), ("timestamp", "-1"), ("isForce", "true")];
    let id = bench.send(build_request(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields));
    assert!(bench.answer(id).is_none());
    bench.jobs_run = true;
    bench.pass(1);
    let view = bench.machine.store.view();
    assert_eq!((bench.answer(id).map(|answer| answer.code), view.flushed()), (Some(0), view.log_range().1));
}

#[test]
fn a_reset_in_the_first_turn_after_a_restart_applies_to_the_checkpoints_in_the_log() {
    let bench = &mut with_pending_work("");
    restart_without_turn(bench, true);
    reset(bench, "0");
    assert_eq!(drain(bench), "hidden' retried retried'' waits waits''");
}

#[test]
fn admin_operations_discard_due_and_delayed_pull_retries() {
    type Operation = fn(&mut Bench);
    let operations: [(Operation, &str); 5] = [
        (skip_to_end, "other new"),
        (|bench| reset_to_time(bench, -1, &[("queueId", "1")]), "due other new"),
        (
            |bench| {
                delete_topic(bench, "t");
                bench.create_topic("t");
            },
            "other new",
        ),
        (|bench| delete_group(bench, "g", true), "new"),
        (|bench| delete_group(bench, "g", false), "due other delayed new"),
    ];
    for (operation, expected) in operations {
        let bench = &mut broker("", &[]);
        bench.create_topic("u");
        send_back(bench, "g", ("t", 0), "due");
        send_back(bench, "g", ("u", 0), "other");
        bench.pass(RETRY_DELAY_MILLIS);
        send_back(bench, "g", ("t", 1), "delayed");
        operation(bench);
        send_back(bench, "g", ("t", 1), "new");
        bench.pass(RETRY_DELAY_MILLIS);
        assert_eq!(pull(bench, "g", "%RETRY%g"), expected);
    }
}

#[test]
fn a_message_that_is_sent_back_after_its_topic_was_deleted_is_not_retried() {
    let bench = &mut broker("", &["old"]);
    delete_topic(bench, "t");
    bench.create_topic("t");
    let late = [("offset", "0"), ("group", "g"), ("delayLevel", "1"), ("maxReconsumeTimes", "16")];
    call_ok(bench, request::CONSUMER_SEND_MSG_BACK, &late);
    send_back(bench, "g", ("t", 0), "new");
    bench.pass(RETRY_DELAY_MILLIS);
    assert_eq!(pull(bench, "g", "%RETRY%g"), "new");
}

#[test]
fn a_delayed_retry_does_not_outlive_its_group_and_retry_topic() {
    let bench = &mut broker("", &[]);
    send_back(bench, "g", ("t", 0), "old");
    delete_group(bench, "g", true);
    delete_topic(bench, "%RETRY%g");
    send_back(bench, "g", ("t", 0), "new");
    bench.pass(RETRY_DELAY_MILLIS);
    assert_eq!(pull(bench, "g", "%RETRY%g"), "new");
}

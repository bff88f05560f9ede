//! Tests of timer checkpoints (POP checkpoints stored as timer messages), and of receipt handles from before a restart.
//! If a POP checkpoint has a long invisible time, the checkpoint and its acks are written a second time as timer
//! messages, in case a Java broker later uses the store. The timer wheel delivers these copies to the revive topic when
//! the invisible time ends.
//!
//! In expected results, a body is followed by one apostrophe per earlier delivery, so `a'` is the first redelivery of
//! `a`. Response code 208 is NO_MESSAGE, which rejects a stale receipt handle.
//!
//! A slot of the timer wheel is congested if it has more timers than `timerCongestNumEachSlot` allows.

use mqcontainer_protocol::topic_name::REVIVE_GROUP;

use super::*;
use crate::testing::send_fields;

/// An invisible time long enough that the checkpoint is also written as a timer message.
const LONG_INVISIBLE_MILLIS: i64 = 130_000;

fn pop_with_long_invisible_time(broker: &mut TestBroker) -> Vec<ReceivedMessage> {
    pop(broker, &[("invisibleTime", &LONG_INVISIBLE_MILLIS.to_string())])
}

/// Sends `count` timer messages, all due in `millis` milliseconds, to a topic that the test does not pop.
fn send_timers(broker: &mut TestBroker, count: usize, millis: i64) {
    broker.create_topic("other");
    let properties = format!("TIMER_DELIVER_MS\u{1}{}", broker.now.wall.plus(millis));
    let send = command(request::SEND_MESSAGE_V2, &send_fields("other", "0", &properties), "x");
    let use_fast_path = true;
    broker.send_together(&vec![send; count], use_fast_path);
    assert!(broker.replies.drain(..).all(|(_, response)| response.code == 0));
}

#[test]
fn an_ack_that_overtakes_its_timer_checkpoint_still_applies() {
    let test_broker = &mut broker("", &["acked", "unacked"]);
    // Put a burst of timers into the slot of the checkpoint's timer, so that the ack's timer, which is in a later slot,
    // is delivered first.
    send_timers(test_broker, 4_200, LONG_INVISIBLE_MILLIS - 1_000);
    let popped = pop_with_long_invisible_time(test_broker);
    ack(test_broker, &popped[0]);
    advance_in_steps(test_broker, 2_000);
    test_broker.now = test_broker.now.plus(LONG_INVISIBLE_MILLIS);
    restart(test_broker, Offsets::Kept);
    advance_in_steps(test_broker, 3_000);
    let redelivered = pop(test_broker, &[]);
    assert_eq!(bodies_with_retry_marks(&redelivered), "unacked'");
    ack(test_broker, &redelivered[0]);
    advance_in_steps(test_broker, 3 * INVISIBLE_MILLIS);
    let revive_offset = test_broker.machine.core.consumer_state.offsets.get(REVIVE_TOPIC, REVIVE_GROUP, QueueId(0));
    assert_eq!(
        revive_offset,
        Some(test_broker.machine.store.view().queue_range(REVIVE_TOPIC, QueueId(0)).max + -1),
        "the revive offset reaches the last record, so no ack still waits for its checkpoint"
    );
    restart(test_broker, Offsets::Lost);
    advance_in_steps(test_broker, 3_000);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
}

#[test]
fn a_congested_slot_accepts_the_ack_of_a_timer_checkpoint() {
    let test_broker = &mut broker("timerCongestNumEachSlot = 10", &["a"]);
    send_timers(test_broker, 30, LONG_INVISIBLE_MILLIS + 5_000);
    advance_in_steps(test_broker, 5_000);
    assert!(!test_broker.machine.store.view().timer_metrics().unwrap().congested_slots.is_empty());
    let popped = pop_with_long_invisible_time(test_broker);
    ack(test_broker, &popped[0]);
    test_broker.advance_millis(1);
    restart(test_broker, Offsets::Kept);
    test_broker.advance_millis(LONG_INVISIBLE_MILLIS - 1_000);
    advance_in_steps(test_broker, 5_000);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
}

#[test]
fn a_timer_checkpoint_does_not_put_an_acked_message_in_flight_again() {
    let test_broker = &mut broker("", &["a"]);
    test_broker.advance_millis(1_000);
    let popped = pop_with_long_invisible_time(test_broker);
    ack(test_broker, &popped[0]);
    test_broker.advance_millis(LONG_INVISIBLE_MILLIS - 500);
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[]), 208);
    ack(test_broker, &popped[0]);
    advance_in_steps(test_broker, 5_000);
    assert_eq!(
        (&*bodies_with_retry_marks(&pop(test_broker, &[])), checkpoint_and_ack_counts(test_broker)),
        ("", (1, 1))
    );
}

#[test]
fn an_ack_from_before_a_restart_is_final_while_other_timers_wait() {
    let test_broker = &mut broker("", &["a"]);
    send_timers(test_broker, 1, LONG_INVISIBLE_MILLIS);
    let popped = pop(test_broker, &[]);
    ack(test_broker, &popped[0]);
    test_broker.advance_millis(1);
    restart(test_broker, Offsets::Kept);
    advance_in_steps(test_broker, 5_000);
    let log_range_before = test_broker.machine.store.view().log_range();
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[]), 208);
    ack(test_broker, &popped[0]);
    assert_eq!(test_broker.machine.store.view().log_range(), log_range_before);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
}

#[test]
fn an_ack_after_a_restart_is_final_and_counts_once() {
    let test_broker = &mut broker("", &["a"]);
    let popped = pop_with_long_invisible_time(test_broker);
    test_broker.advance_millis(1);
    restart(test_broker, Offsets::Kept);
    ack(test_broker, &popped[0]);
    let log_range_before = test_broker.machine.store.view().log_range();
    ack(test_broker, &popped[0]);
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[]), 208);
    assert_eq!(
        (test_broker.machine.store.view().log_range(), checkpoint_and_ack_counts(test_broker)),
        (log_range_before, (0, 1))
    );
}

#[test]
fn a_handle_from_before_a_restart_does_not_undo_a_reset() {
    let test_broker = &mut broker("", &["a"]);
    let popped = pop_with_long_invisible_time(test_broker);
    test_broker.advance_millis(1);
    restart(test_broker, Offsets::Kept);
    // Reset the consumer offset to 1, which skips the popped message.
    reset_consumer_offset(test_broker, "1");
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[]), 208);
    advance_in_steps(test_broker, 5_000);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
}

#[test]
fn a_timer_checkpoint_from_before_a_restart_does_not_undo_an_ack() {
    let test_broker = &mut broker("", &["a"]);
    let popped = pop_with_long_invisible_time(test_broker);
    test_broker.advance_millis(1);
    restart(test_broker, Offsets::Kept);
    ack(test_broker, &popped[0]);
    // The checkpoint's timer has fired, but the timer of its ack has not.
    test_broker.advance_millis(LONG_INVISIBLE_MILLIS - 500);
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[]), 208);
    advance_in_steps(test_broker, 5_000);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
}

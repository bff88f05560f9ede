//! Tests of checkpoints that are also sent through a timer, for Java brokers, and of receipt handles from before a
//! restart.
//!
//! In expected results, each apostrophe marks one earlier delivery. Response code 208 is NO_MESSAGE, which rejects a
//! stale receipt handle.

use super::*;
use crate::broker::testing::send_fields;
use crate::protocol::topic_name::REVIVE_GROUP;

/// An invisible time long enough that the checkpoint is also sent through a timer.
const LONG_INVISIBLE_MILLIS: i64 = 130_000;

fn pop_long(bench: &mut Bench) -> Vec<ReceivedMessage> {
    pop(bench, &[("invisibleTime", &LONG_INVISIBLE_MILLIS.to_string())])
}

/// Sends `count` timer messages to another topic that are due in `millis` milliseconds.
fn send_timers(bench: &mut Bench, count: usize, millis: i64) {
    bench.create_topic("other");
    let properties = format!("TIMER_DELIVER_MS\u{1}{}", bench.now.wall.plus(millis));
    let send = command(request::SEND_MESSAGE_V2, &send_fields("other", "0", &properties), "x");
    bench.send_together(&vec![send; count], true);
    assert!(bench.replies.drain(..).all(|(_, answer)| answer.code == 0));
}

#[test]
fn an_ack_that_overtakes_its_timer_checkpoint_still_applies() {
    let bench = &mut broker("", &["acked", "left"]);
    // Put a burst of timers into the slot of the checkpoint's timer, so that timers in later slots overtake it.
    send_timers(bench, 4_200, LONG_INVISIBLE_MILLIS - 1_000);
    let popped = pop_long(bench);
    ack(bench, &popped[0]);
    wait(bench, 2_000);
    bench.now = bench.now.plus(LONG_INVISIBLE_MILLIS);
    restart(bench, true);
    wait(bench, 3_000);
    let again = pop(bench, &[]);
    assert_eq!(summary(&again), "left'");
    ack(bench, &again[0]);
    wait(bench, 3 * INVISIBLE_MILLIS);
    let replay_start = bench.machine.core.consumption.offsets.get(REVIVE_TOPIC, REVIVE_GROUP, QueueId(0));
    assert_eq!(
        replay_start,
        Some(bench.machine.store.view().queue_range(REVIVE_TOPIC, QueueId(0)).max + -1),
        "no ack is kept"
    );
    restart(bench, false);
    wait(bench, 3_000);
    assert_eq!(summary(&pop(bench, &[])), "");
}

#[test]
fn a_congested_slot_accepts_the_ack_of_a_timer_checkpoint() {
    let bench = &mut broker("timerCongestNumEachSlot = 10", &["a"]);
    send_timers(bench, 30, LONG_INVISIBLE_MILLIS + 5_000);
    wait(bench, 5_000);
    assert!(!bench.machine.store.view().timer_metrics().unwrap().congested.is_empty());
    let popped = pop_long(bench);
    ack(bench, &popped[0]);
    bench.pass(1);
    restart(bench, true);
    bench.pass(LONG_INVISIBLE_MILLIS - 1_000);
    wait(bench, 5_000);
    assert_eq!(summary(&pop(bench, &[])), "");
}

#[test]
fn a_timer_checkpoint_does_not_put_an_acked_message_in_flight_again() {
    let bench = &mut broker("", &["a"]);
    bench.pass(1_000);
    let popped = pop_long(bench);
    ack(bench, &popped[0]);
    bench.pass(LONG_INVISIBLE_MILLIS - 500);
    assert_eq!(change_invisible_time(bench, &popped[0], 0, &[]), 208);
    ack(bench, &popped[0]);
    wait(bench, 5_000);
    assert_eq!((&*summary(&pop(bench, &[])), checkpoint_and_ack_counts(bench)), ("", (1, 1)));
}

#[test]
fn an_ack_from_before_a_restart_is_final_while_other_timers_wait() {
    let bench = &mut broker("", &["a"]);
    send_timers(bench, 1, LONG_INVISIBLE_MILLIS);
    let popped = pop(bench, &[]);
    ack(bench, &popped[0]);
    bench.pass(1);
    restart(bench, true);
    wait(bench, 5_000);
    let log = bench.machine.store.view().log_range();
    assert_eq!(change_invisible_time(bench, &popped[0], 0, &[]), 208);
    ack(bench, &popped[0]);
    assert_eq!(bench.machine.store.view().log_range(), log);
    assert_eq!(summary(&pop(bench, &[])), "");
}

#[test]
fn an_ack_after_a_restart_is_final_and_counts_once() {
    let bench = &mut broker("", &["a"]);
    let popped = pop_long(bench);
    bench.pass(1);
    restart(bench, true);
    ack(bench, &popped[0]);
    let log = bench.machine.store.view().log_range();
    ack(bench, &popped[0]);
    assert_eq!(change_invisible_time(bench, &popped[0], 0, &[]), 208);
    assert_eq!((bench.machine.store.view().log_range(), checkpoint_and_ack_counts(bench)), (log, (0, 1)));
}

#[test]
fn a_handle_from_before_a_restart_does_not_undo_a_reset() {
    let bench = &mut broker("", &["a"]);
    let popped = pop_long(bench);
    bench.pass(1);
    restart(bench, true);
    reset(bench, "1");
    assert_eq!(change_invisible_time(bench, &popped[0], 0, &[]), 208);
    wait(bench, 5_000);
    assert_eq!(summary(&pop(bench, &[])), "");
}

#[test]
fn a_timer_checkpoint_from_before_a_restart_does_not_undo_an_ack() {
    let bench = &mut broker("", &["a"]);
    let popped = pop_long(bench);
    bench.pass(1);
    restart(bench, true);
    ack(bench, &popped[0]);
    // The checkpoint's timer has fired, but the timer of its ack has not.
    bench.pass(LONG_INVISIBLE_MILLIS - 500);
    assert_eq!(change_invisible_time(bench, &popped[0], 0, &[]), 208);
    wait(bench, 5_000);
    assert_eq!(summary(&pop(bench, &[])), "");
}

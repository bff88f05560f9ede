//! Checkpoints with a twin in a timer, and handles from before a restart.

use super::*;
use crate::broker::testing::send_fields;
use crate::protocol::topic_name::REVIVE_GROUP;

/// An invisible time for which a checkpoint has a twin.
const LONG: i64 = 130_000;

fn pop_long(bench: &mut Bench) -> Vec<Got> {
    pop(bench, &[("invisibleTime", &LONG.to_string())])
}

/// Sends timers of another topic that are due in so many milliseconds.
fn send_timers(bench: &mut Bench, count: usize, millis: i64) {
    bench.create_topic("other");
    let properties = format!("TIMER_DELIVER_MS\u{1}{}", bench.now.wall.plus(millis));
    let send = command(request::SEND_MESSAGE_V2, &send_fields("other", "0", &properties), "x");
    bench.send_together(&vec![send; count], true);
    assert!(bench.replies.drain(..).all(|(_, answer)| answer.code == 0));
}

#[test]
fn an_ack_that_overtakes_the_twin_of_its_checkpoint_holds() {
    let bench = &mut broker("", &["acked", "left"]);
    // A burst in the slot of the twin, which later slots pass.
    send_timers(bench, 4_200, LONG - 1_000);
    let got = pop_long(bench);
    ack(bench, &got[0]);
    wait(bench, 2_000);
    bench.now = bench.now.plus(LONG);
    restart(bench, true);
    wait(bench, 3_000);
    let again = pop(bench, &[]);
    assert_eq!(shown(&again), "left'");
    ack(bench, &again[0]);
    wait(bench, 3 * INVISIBLE);
    let floor = bench.machine.core.consumption.offsets.get(REVIVE, REVIVE_GROUP, QueueId(0));
    assert_eq!(floor, Some(bench.machine.store.view().queue_range(REVIVE, QueueId(0)).max + -1), "no ack is kept");
    restart(bench, false);
    wait(bench, 3_000);
    assert_eq!(shown(&pop(bench, &[])), "");
}

#[test]
fn a_congested_slot_takes_the_ack_of_a_twin() {
    let bench = &mut broker("timerCongestNumEachSlot = 10", &["a"]);
    send_timers(bench, 30, LONG + 5_000);
    wait(bench, 5_000);
    assert!(!bench.machine.store.view().timers().unwrap().congested.is_empty());
    let got = pop_long(bench);
    ack(bench, &got[0]);
    bench.pass(1);
    restart(bench, true);
    bench.pass(LONG - 1_000);
    wait(bench, 5_000);
    assert_eq!(shown(&pop(bench, &[])), "");
}

#[test]
fn a_twin_does_not_put_an_acknowledged_message_in_flight_again() {
    let bench = &mut broker("", &["a"]);
    bench.pass(1_000);
    let got = pop_long(bench);
    ack(bench, &got[0]);
    bench.pass(LONG - 500);
    assert_eq!(hide(bench, &got[0], 0, &[]), 208);
    ack(bench, &got[0]);
    wait(bench, 5_000);
    assert_eq!((&*shown(&pop(bench, &[])), counted(bench)), ("", (1, 1)));
}

#[test]
fn an_ack_from_before_a_restart_is_final_while_other_timers_wait() {
    let bench = &mut broker("", &["a"]);
    send_timers(bench, 1, LONG);
    let got = pop(bench, &[]);
    ack(bench, &got[0]);
    bench.pass(1);
    restart(bench, true);
    wait(bench, 5_000);
    let log = bench.machine.store.view().log_range();
    assert_eq!(hide(bench, &got[0], 0, &[]), 208);
    ack(bench, &got[0]);
    assert_eq!(bench.machine.store.view().log_range(), log);
    assert_eq!(shown(&pop(bench, &[])), "");
}

#[test]
fn an_ack_after_a_restart_is_final_and_counts_once() {
    let bench = &mut broker("", &["a"]);
    let got = pop_long(bench);
    bench.pass(1);
    restart(bench, true);
    ack(bench, &got[0]);
    let log = bench.machine.store.view().log_range();
    ack(bench, &got[0]);
    assert_eq!(hide(bench, &got[0], 0, &[]), 208);
    assert_eq!((bench.machine.store.view().log_range(), counted(bench)), (log, (0, 1)));
}

#[test]
fn a_handle_from_before_a_restart_does_not_undo_a_reset() {
    let bench = &mut broker("", &["a"]);
    let got = pop_long(bench);
    bench.pass(1);
    restart(bench, true);
    reset(bench, "1");
    assert_eq!(hide(bench, &got[0], 0, &[]), 208);
    wait(bench, 5_000);
    assert_eq!(shown(&pop(bench, &[])), "");
}

#[test]
fn a_twin_from_before_a_restart_does_not_undo_an_ack() {
    let bench = &mut broker("", &["a"]);
    let got = pop_long(bench);
    bench.pass(1);
    restart(bench, true);
    ack(bench, &got[0]);
    // The twin has fired, and the ack that follows it has not.
    bench.pass(LONG - 500);
    assert_eq!(hide(bench, &got[0], 0, &[]), 208);
    wait(bench, 5_000);
    assert_eq!(shown(&pop(bench, &[])), "");
}

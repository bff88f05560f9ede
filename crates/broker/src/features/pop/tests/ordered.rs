//! Tests of ordered POP consumption.
//!
//! Expected results list message bodies, with one apostrophe per failed attempt: `b' c` is the second attempt of `b`
//! and the first of `c`. Response code 208 is NO_MESSAGE, which rejects a stale receipt handle.

use mqcontainer_protocol::ids::QueueOffset;

use super::*;
use crate::features::pop::PopState;
use crate::features::pop::inflight::Phase;

/// The header fields of an ordered pop of at most two messages.
const ORDERED_MAX_TWO: &[(&str, &str)] = &[("order", "true"), ("maxMsgNums", "2")];

#[test]
fn a_queue_unblocks_when_all_earlier_messages_are_acked() {
    let test_broker = &mut broker("", &["a", "b", "c"]);
    let popped = pop(test_broker, ORDERED_MAX_TWO);
    test_broker.produce("t", 1, "other", "");
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED_MAX_TWO)), "other");
    let waiting_poll = start_long_poll(test_broker, ORDERED_MAX_TWO);
    ack(test_broker, &popped[1]);
    assert_eq!((poll_result(test_broker, waiting_poll), consumer_offset(test_broker)), (None, Some(0)));
    ack(test_broker, &popped[0]);
    assert_eq!((poll_result(test_broker, waiting_poll).as_deref(), consumer_offset(test_broker)), (Some("c"), Some(2)));
}

#[test]
fn unacked_message_is_redelivered_first_and_its_old_handle_is_stale() {
    let test_broker = &mut broker("", &["a", "b", "c", "d"]);
    let popped = pop(test_broker, ORDERED_MAX_TWO);
    ack(test_broker, &popped[0]);
    assert_eq!(change_invisible_time(test_broker, &popped[1], 15_000, &[]), 0);
    let waiting_poll = start_long_poll(test_broker, ORDERED_MAX_TWO);
    test_broker.advance_millis(14_999);
    assert_eq!(poll_result(test_broker, waiting_poll), None);
    test_broker.advance_millis(1);
    assert_eq!(poll_result(test_broker, waiting_poll).as_deref(), Some("b' c"));
    ack(test_broker, &popped[1]);
    restart(test_broker, Offsets::Lost);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED_MAX_TWO)), "");
    advance_in_steps(test_broker, INVISIBLE_MILLIS + 250);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED_MAX_TWO)), "b'' c");
}

#[test]
fn offset_reset_unblocks_the_queue_and_late_acks_do_not_move_the_offset() {
    for (reset_offset, expected) in [("0", "a b"), ("3", "d")] {
        let test_broker = &mut broker("", &["a", "b", "c", "d"]);
        let popped = pop(test_broker, ORDERED_MAX_TWO);
        let waiting_poll = start_long_poll(test_broker, ORDERED_MAX_TWO);
        test_broker.advance_millis(1);
        reset_consumer_offset(test_broker, reset_offset);
        assert_eq!(poll_result(test_broker, waiting_poll).as_deref(), Some(expected));
        popped.iter().for_each(|popped| ack(test_broker, popped));
        assert_eq!(consumer_offset(test_broker), reset_offset.parse().ok());
    }
}

/// Returns a broker whose offset has passed the message `a`, which an ordered pop has redelivered.
fn broker_with_passed_message() -> TestBroker {
    let mut owned = broker("", &["a"]);
    let test_broker = &mut owned;
    pop(test_broker, &[]);
    advance_in_steps(test_broker, INVISIBLE_MILLIS - 1_000);
    // As if a full disk had refused the copy for the retry topic.
    let leases = &mut test_broker.machine.core.pop.service.as_mut().unwrap().leases;
    leases.update(leases.next_to_expire().unwrap().1, |checkpoint| checkpoint.phase = Phase::Visible);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED_ALL)), "a'");
    assert_eq!(consumer_offset(test_broker), Some(1));
    owned
}

#[test]
fn a_message_that_the_offset_has_passed_stays_in_flight_after_a_restart() {
    let test_broker = &mut broker_with_passed_message();
    restart(test_broker, Offsets::Kept);
    advance_in_steps(test_broker, INVISIBLE_MILLIS + 250);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED_ALL)), "a''");
}

#[test]
fn a_message_that_the_offset_has_passed_stays_in_flight_when_a_pull_consumer_commits() {
    let test_broker = &mut broker_with_passed_message();
    test_broker.produce("t", 0, "b", "");
    let now = test_broker.now.wall;
    test_broker.machine.core.consumer_state.offsets.commit(now, "t", "g", QueueId(0), QueueOffset(2));
    advance_in_steps(test_broker, INVISIBLE_MILLIS + 250);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED_ALL)), "a''");
}

#[test]
fn the_last_ack_commits_past_filtered_out_messages() {
    let test_broker = &mut broker("", &[]);
    ["A", "B", "B"].iter().for_each(|tag| drop(test_broker.produce("t", 0, tag, &format!("TAGS\u{1}{tag}"))));
    let popped = pop(test_broker, &[("order", "true"), ("exp", "A")]);
    ack(test_broker, &popped[0]);
    assert_eq!(consumer_offset(test_broker), Some(3));
}

const ORDERED_ALL: &[(&str, &str)] = &[("order", "true")];
const ORDERED_MAX_ONE: &[(&str, &str)] = &[("order", "true"), ("maxMsgNums", "1")];

/// Returns a broker that has delivered `a b c` but not `d`, with `b` and `c` acknowledged. Their acks are *deferred*:
/// they take effect only once `a`, the *head* of the queue, is acknowledged. In `consumerOrderInfo.json` they appear as
/// `"cm":6`, a mask with one bit per message of the batch (binary 110).
fn broker_with_unacked_head() -> (TestBroker, Vec<ReceivedMessage>) {
    let mut test_broker = broker("", &["a", "b", "c"]);
    let popped = pop(&mut test_broker, ORDERED_ALL);
    test_broker.produce("t", 0, "d", "");
    popped[1..].iter().for_each(|popped| ack(&mut test_broker, popped));
    (test_broker, popped)
}

#[test]
fn the_whole_batch_is_redelivered_when_its_first_message_is_unacked() {
    for restarts in [false, true] {
        let (broker, _) = &mut broker_with_unacked_head();
        if restarts {
            restart(broker, Offsets::Kept);
        }
        assert_eq!(bodies_with_retry_marks(&pop(broker, ORDERED_ALL)), "");
        advance_in_steps(broker, INVISIBLE_MILLIS + 250);
        let redelivered = pop(broker, ORDERED_ALL);
        assert_eq!((&*bodies_with_retry_marks(&redelivered), consumer_offset(broker)), ("a' b c", Some(0)));
        ack(broker, &redelivered[0]);
        assert_eq!(
            (&*bodies_with_retry_marks(&pop(broker, ORDERED_ALL)), consumer_offset(broker)),
            ("", Some(1)),
            "the redelivery has discarded the deferred acks of b and c"
        );
    }
}

#[test]
fn out_of_order_acks_apply_once_the_head_is_acked_even_after_a_restart() {
    let (broker, popped) = &mut broker_with_unacked_head();
    restart(broker, Offsets::Lost);
    ack(broker, &popped[0]);
    advance_in_steps(broker, 3 * INVISIBLE_MILLIS);
    assert_eq!((&*bodies_with_retry_marks(&pop(broker, ORDERED_ALL)), consumer_offset(broker)), ("d", Some(3)));
}

#[test]
fn expired_message_is_redelivered_once_the_rest_of_its_batch_is_acked() {
    let test_broker = &mut broker("", &["a", "b"]);
    let popped = pop(test_broker, ORDERED_ALL);
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[]), 0);
    let waiting_poll = start_long_poll(test_broker, ORDERED_ALL);
    assert_eq!(poll_result(test_broker, waiting_poll), None);
    ack(test_broker, &popped[1]);
    assert_eq!(poll_result(test_broker, waiting_poll).as_deref(), Some("a' b"));
}

#[test]
fn expired_batch_is_redelivered_in_order_to_single_message_pops() {
    let (broker, _) = &mut broker_with_unacked_head();
    advance_in_steps(broker, INVISIBLE_MILLIS);
    for expected in ["a'", "b", "c", "d"] {
        let popped = pop(broker, ORDERED_MAX_ONE);
        assert_eq!(bodies_with_retry_marks(&popped), expected);
        ack(broker, &popped[0]);
    }
}

#[test]
fn batch_handles_are_stale_once_the_first_message_is_redelivered() {
    let test_broker = &mut broker("", &["a", "b"]);
    let first = pop(test_broker, ORDERED_ALL);
    advance_in_steps(test_broker, INVISIBLE_MILLIS);
    let second = pop(test_broker, ORDERED_MAX_ONE);
    assert_eq!(change_invisible_time(test_broker, &first[1], 60_000, &[]), 208);
    [&first[1], &second[0]].iter().for_each(|popped| ack(test_broker, popped));
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, ORDERED_ALL)), "b");
}

#[test]
fn deferred_ack_makes_the_handle_stale_and_is_counted_once_in_metrics() {
    let (broker, popped) = &mut broker_with_unacked_head();
    let log_range_before = broker.machine.store.view().log_range();
    ack(broker, &popped[1]);
    assert_eq!(change_invisible_time(broker, &popped[1], 60_000, &[]), 208);
    assert_eq!(
        (broker.machine.store.view().log_range(), checkpoint_and_ack_counts(broker)),
        (log_range_before, (1, 0))
    );
    popped.iter().chain(&*popped).for_each(|popped| ack(broker, popped));
    assert_eq!(checkpoint_and_ack_counts(broker), (1, 3));
}

#[test]
fn the_order_file_keeps_deferred_acks() {
    let (test_broker, popped) = &mut broker_with_unacked_head();
    let file = test_broker.machine.core.pop.export_order_info(test_broker.now.wall).unwrap();
    assert!(String::from_utf8_lossy(&file).contains(r#""cm":6"#));
    let importing_broker = &mut broker("", &["a", "b", "c", "d"]);
    importing_broker.commit_offset("t", "g", 0);
    importing_broker.machine.core.pop = PopState::new(Some(file));
    importing_broker.advance_millis(1);
    assert_eq!(bodies_with_retry_marks(&pop(importing_broker, ORDERED_ALL)), "");
    advance_in_steps(importing_broker, INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(importing_broker, ORDERED_ALL)), "a' b c");
    ack(importing_broker, &popped[0]);
    assert_eq!(consumer_offset(importing_broker), Some(0));
}

#[test]
fn a_redelivered_queue_shares_its_response_with_no_other() {
    let broker = &mut broker("", &["a", "b"]);
    broker.produce("t", 1, "other", "");
    assert_eq!(pop(broker, ORDERED_ALL).len(), 3);
    advance_in_steps(broker, INVISIBLE_MILLIS);
    let mut responses = [(); 2].map(|()| bodies_with_retry_marks(&pop(broker, ORDERED_ALL)));
    responses.sort();
    assert_eq!(responses, ["a' b", "other'"]);
}

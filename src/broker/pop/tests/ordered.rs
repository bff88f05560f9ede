use super::*;

const ORDERED_TWO: &[(&str, &str)] = &[("order", "true"), ("maxMsgNums", "2")];

#[test]
fn a_queue_unblocks_when_all_earlier_messages_are_acked() {
    let bench = &mut broker("", &["a", "b", "c"]);
    let popped = pop(bench, ORDERED_TWO);
    bench.produce("t", 1, "other", "");
    assert_eq!(summary(&pop(bench, ORDERED_TWO)), "other");
    let waiting = poll(bench, ORDERED_TWO);
    ack(bench, &popped[1]);
    assert_eq!((poll_result(bench, waiting), committed(bench)), (None, Some(0)));
    ack(bench, &popped[0]);
    assert_eq!((poll_result(bench, waiting).as_deref(), committed(bench)), (Some("c"), Some(2)));
}

#[test]
fn unacked_message_is_redelivered_first_and_its_old_handle_is_stale() {
    let bench = &mut broker("", &["a", "b", "c", "d"]);
    let popped = pop(bench, ORDERED_TWO);
    ack(bench, &popped[0]);
    assert_eq!(change_invisible_time(bench, &popped[1], 15_000, &[]), 0);
    let waiting = poll(bench, ORDERED_TWO);
    bench.pass(14_999);
    assert_eq!(poll_result(bench, waiting), None);
    bench.pass(1);
    assert_eq!(poll_result(bench, waiting).as_deref(), Some("b' c"));
    ack(bench, &popped[1]);
    restart(bench, false);
    assert_eq!(summary(&pop(bench, ORDERED_TWO)), "");
    wait(bench, INVISIBLE_MILLIS + 250);
    assert_eq!(summary(&pop(bench, ORDERED_TWO)), "b'' c'");
}

#[test]
fn a_reset_frees_the_queue_and_no_late_ack_undoes_it() {
    for (to, expected) in [("0", "a b"), ("3", "d")] {
        let bench = &mut broker("", &["a", "b", "c", "d"]);
        let popped = pop(bench, ORDERED_TWO);
        let waiting = poll(bench, ORDERED_TWO);
        bench.pass(1);
        reset(bench, to);
        assert_eq!(poll_result(bench, waiting).as_deref(), Some(expected));
        popped.iter().for_each(|popped| ack(bench, popped));
        assert_eq!(committed(bench), to.parse().ok());
    }
}

#[test]
fn the_last_ack_commits_past_filtered_out_messages() {
    let bench = &mut broker("", &[]);
    ["A", "B", "B"].iter().for_each(|tag| drop(bench.produce("t", 0, tag, &format!("TAGS\u{1}{tag}"))));
    let popped = pop(bench, &[("order", "true"), ("exp", "A")]);
    ack(bench, &popped[0]);
    assert_eq!(committed(bench), Some(3));
}

const ORDERED_ALL: &[(&str, &str)] = &[("order", "true")];
const ORDERED_ONE: &[(&str, &str)] = &[("order", "true"), ("maxMsgNums", "1")];

/// Returns a broker that has delivered `a b c` but not `d`, with `b` and `c` acknowledged. Their acks are *deferred*:
/// they take effect only once `a`, the *head* of the queue, is acknowledged. In `consumerOrderInfo.json` they appear as
/// the bit mask `"cm":6`.
///
/// In the expected results of this file, each apostrophe marks one earlier delivery. Response code 208 is NO_MESSAGE,
/// which rejects a stale receipt handle.
fn with_unacked_head() -> (Bench, Vec<ReceivedMessage>) {
    let mut bench = broker("", &["a", "b", "c"]);
    let popped = pop(&mut bench, ORDERED_ALL);
    bench.produce("t", 0, "d", "");
    popped[1..].iter().for_each(|popped| ack(&mut bench, popped));
    (bench, popped)
}

#[test]
fn the_whole_batch_is_redelivered_when_its_first_message_is_unacked() {
    for restarts in [false, true] {
        let (bench, _) = &mut with_unacked_head();
        if restarts {
            restart(bench, true);
        }
        assert_eq!(summary(&pop(bench, ORDERED_ALL)), "");
        wait(bench, INVISIBLE_MILLIS + 250);
        let again = pop(bench, ORDERED_ALL);
        assert_eq!((&*summary(&again), committed(bench)), ("a' b' c'", Some(0)));
        ack(bench, &again[0]);
        assert_eq!((&*summary(&pop(bench, ORDERED_ALL)), committed(bench)), ("", Some(1)), "the earlier acks are void");
    }
}

#[test]
fn deferred_acks_take_effect_with_the_first_one_also_after_a_restart() {
    let (bench, popped) = &mut with_unacked_head();
    restart(bench, false);
    ack(bench, &popped[0]);
    wait(bench, 3 * INVISIBLE_MILLIS);
    assert_eq!((&*summary(&pop(bench, ORDERED_ALL)), committed(bench)), ("d", Some(3)));
}

#[test]
fn an_acknowledged_message_does_not_block_the_one_before_it() {
    let bench = &mut broker("", &["a", "b"]);
    let popped = pop(bench, ORDERED_ALL);
    assert_eq!(change_invisible_time(bench, &popped[0], 0, &[]), 0);
    let waiting = poll(bench, ORDERED_ALL);
    assert_eq!(poll_result(bench, waiting), None);
    ack(bench, &popped[1]);
    assert_eq!(poll_result(bench, waiting).as_deref(), Some("a' b'"));
}

#[test]
fn smaller_pops_get_the_batch_again_in_order() {
    let (bench, _) = &mut with_unacked_head();
    wait(bench, INVISIBLE_MILLIS);
    for expected in ["a'", "b'", "c'", "d"] {
        let popped = pop(bench, ORDERED_ONE);
        assert_eq!(summary(&popped), expected);
        ack(bench, &popped[0]);
    }
}

#[test]
fn batch_handles_are_stale_once_the_first_message_is_redelivered() {
    let bench = &mut broker("", &["a", "b"]);
    let first = pop(bench, ORDERED_ALL);
    wait(bench, INVISIBLE_MILLIS);
    let second = pop(bench, ORDERED_ONE);
    assert_eq!(change_invisible_time(bench, &first[1], 60_000, &[]), 208);
    [&first[1], &second[0]].iter().for_each(|popped| ack(bench, popped));
    assert_eq!(summary(&pop(bench, ORDERED_ALL)), "b'");
}

#[test]
fn a_deferred_ack_is_final_and_counts_once() {
    let (bench, popped) = &mut with_unacked_head();
    let log = bench.machine.store.view().log_range();
    ack(bench, &popped[1]);
    assert_eq!(change_invisible_time(bench, &popped[1], 60_000, &[]), 208);
    assert_eq!((bench.machine.store.view().log_range(), checkpoint_and_ack_counts(bench)), (log, (1, 0)));
    popped.iter().chain(&*popped).for_each(|popped| ack(bench, popped));
    assert_eq!(checkpoint_and_ack_counts(bench), (1, 3));
}

#[test]
fn the_order_file_keeps_deferred_acks() {
    let (bench, popped) = &mut with_unacked_head();
    let file = bench.machine.core.pop.order_file(bench.now.wall).unwrap();
    assert!(String::from_utf8_lossy(&file).contains(r#""cm":6"#));
    let next = &mut broker("", &["a", "b", "c", "d"]);
    next.commit("t", "g", 0);
    next.machine.core.pop = crate::broker::pop::PopState::new(Some(file));
    next.pass(1);
    assert_eq!(summary(&pop(next, ORDERED_ALL)), "");
    wait(next, INVISIBLE_MILLIS);
    assert_eq!(summary(&pop(next, ORDERED_ALL)), "a' b' c'");
    ack(next, &popped[0]);
    assert_eq!(committed(next), Some(0));
}

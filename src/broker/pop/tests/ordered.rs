use super::*;

const TWO: &[(&str, &str)] = &[("order", "true"), ("maxMsgNums", "2")];

#[test]
fn a_queue_goes_on_when_all_before_is_acknowledged() {
    let bench = &mut broker("", &["a", "b", "c"]);
    let got = pop(bench, TWO);
    bench.produce("t", 1, "other", "");
    assert_eq!(shown(&pop(bench, TWO)), "other");
    let waiting = poll(bench, TWO);
    ack(bench, &got[1]);
    assert_eq!((polled(bench, waiting), committed(bench)), (None, Some(0)));
    ack(bench, &got[0]);
    assert_eq!((polled(bench, waiting).as_deref(), committed(bench)), (Some("c"), Some(2)));
}

#[test]
fn what_is_not_acknowledged_comes_first_and_its_old_handle_is_void() {
    let bench = &mut broker("", &["a", "b", "c", "d"]);
    let got = pop(bench, TWO);
    ack(bench, &got[0]);
    assert_eq!(hide(bench, &got[1], 15_000, &[]), 0);
    let waiting = poll(bench, TWO);
    bench.pass(14_999);
    assert_eq!(polled(bench, waiting), None);
    bench.pass(1);
    assert_eq!(polled(bench, waiting).as_deref(), Some("b' c"));
    ack(bench, &got[1]);
    restart(bench, false);
    assert_eq!(shown(&pop(bench, TWO)), "");
    wait(bench, INVISIBLE + 250);
    assert_eq!(shown(&pop(bench, TWO)), "b'' c'");
}

#[test]
fn a_reset_frees_the_queue_and_no_late_ack_undoes_it() {
    for (to, expected) in [("0", "a b"), ("3", "d")] {
        let bench = &mut broker("", &["a", "b", "c", "d"]);
        let got = pop(bench, TWO);
        let waiting = poll(bench, TWO);
        bench.pass(1);
        reset(bench, to);
        assert_eq!(polled(bench, waiting).as_deref(), Some(expected));
        got.iter().for_each(|got| ack(bench, got));
        assert_eq!(committed(bench), to.parse().ok());
    }
}

#[test]
fn the_last_ack_commits_also_what_the_filter_has_passed_over() {
    let bench = &mut broker("", &[]);
    ["A", "B", "B"].iter().for_each(|tag| drop(bench.produce("t", 0, tag, &format!("TAGS\u{1}{tag}"))));
    let got = pop(bench, &[("order", "true"), ("exp", "A")]);
    ack(bench, &got[0]);
    assert_eq!(committed(bench), Some(3));
}

const ALL: &[(&str, &str)] = &[("order", "true")];
const ONE: &[(&str, &str)] = &[("order", "true"), ("maxMsgNums", "1")];

/// A broker that has given out `a b c` and holds `d`; `b` and `c` are acknowledged.
fn with_open_head() -> (Bench, Vec<Got>) {
    let mut bench = broker("", &["a", "b", "c"]);
    let got = pop(&mut bench, ALL);
    bench.produce("t", 0, "d", "");
    got[1..].iter().for_each(|got| ack(&mut bench, got));
    (bench, got)
}

#[test]
fn the_whole_batch_comes_again_when_its_first_message_is_not_acknowledged() {
    for restarts in [false, true] {
        let (bench, _) = &mut with_open_head();
        if restarts {
            restart(bench, true);
        }
        assert_eq!(shown(&pop(bench, ALL)), "");
        wait(bench, INVISIBLE + 250);
        let again = pop(bench, ALL);
        assert_eq!((&*shown(&again), committed(bench)), ("a' b' c'", Some(0)));
        ack(bench, &again[0]);
        assert_eq!((&*shown(&pop(bench, ALL)), committed(bench)), ("", Some(1)), "the earlier acks are void");
    }
}

#[test]
fn deferred_acks_take_effect_with_the_first_one_also_after_a_restart() {
    let (bench, got) = &mut with_open_head();
    restart(bench, false);
    ack(bench, &got[0]);
    wait(bench, 3 * INVISIBLE);
    assert_eq!((&*shown(&pop(bench, ALL)), committed(bench)), ("d", Some(3)));
}

#[test]
fn an_acknowledged_message_does_not_block_the_one_before_it() {
    let bench = &mut broker("", &["a", "b"]);
    let got = pop(bench, ALL);
    assert_eq!(hide(bench, &got[0], 0, &[]), 0);
    let waiting = poll(bench, ALL);
    assert_eq!(polled(bench, waiting), None);
    ack(bench, &got[1]);
    assert_eq!(polled(bench, waiting).as_deref(), Some("a' b'"));
}

#[test]
fn smaller_pops_get_the_batch_again_in_order() {
    let (bench, _) = &mut with_open_head();
    wait(bench, INVISIBLE);
    for expected in ["a'", "b'", "c'", "d"] {
        let got = pop(bench, ONE);
        assert_eq!(shown(&got), expected);
        ack(bench, &got[0]);
    }
}

#[test]
fn handles_of_a_batch_are_void_once_its_first_message_comes_again() {
    let bench = &mut broker("", &["a", "b"]);
    let first = pop(bench, ALL);
    wait(bench, INVISIBLE);
    let second = pop(bench, ONE);
    assert_eq!(hide(bench, &first[1], 60_000, &[]), 208);
    [&first[1], &second[0]].iter().for_each(|got| ack(bench, got));
    assert_eq!(shown(&pop(bench, ALL)), "b'");
}

#[test]
fn a_deferred_ack_is_final_and_counts_once() {
    let (bench, got) = &mut with_open_head();
    let log = bench.machine.store.view().log_range();
    ack(bench, &got[1]);
    assert_eq!(hide(bench, &got[1], 60_000, &[]), 208);
    assert_eq!((bench.machine.store.view().log_range(), counted(bench)), (log, (1, 0)));
    got.iter().chain(&*got).for_each(|got| ack(bench, got));
    assert_eq!(counted(bench), (1, 3));
}

#[test]
fn the_order_file_keeps_deferred_acks() {
    let (bench, got) = &mut with_open_head();
    let file = bench.machine.core.pops.order_file(bench.now.wall).unwrap();
    assert!(String::from_utf8_lossy(&file).contains(r#""cm":6"#));
    let next = &mut broker("", &["a", "b", "c", "d"]);
    next.commit("t", "g", 0);
    next.machine.core.pops = crate::broker::pop::Pops::new(Some(file));
    next.pass(1);
    assert_eq!(shown(&pop(next, ALL)), "");
    wait(next, INVISIBLE);
    assert_eq!(shown(&pop(next, ALL)), "a' b' c'");
    ack(next, &got[0]);
    assert_eq!(committed(next), Some(0));
}

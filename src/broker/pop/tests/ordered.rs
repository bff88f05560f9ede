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

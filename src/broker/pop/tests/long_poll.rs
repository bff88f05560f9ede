use super::*;
use crate::broker::engine::event::Event;
use crate::remoting::ConnectionId;

#[test]
fn a_message_wakes_one_poll_that_wants_it() {
    let bench = &mut broker("", &[]);
    let polls = [("queueId", "1"), ("exp", "B"), ("exp", "A"), ("exp", "A")].map(|field| poll(bench, &[field]));
    assert_eq!(answer(bench, request::POLLING_INFO, &[]).ext.get("pollingNum"), Some("3"));
    bench.produce("t", 0, "c", "TAGS\u{1}C");
    bench.produce("t", 0, "a", "TAGS\u{1}A");
    assert_eq!(polls.map(|id| polled(bench, id)), [None, None, Some("a".to_owned()), None]);
    bench.pass(INVISIBLE);
    assert_eq!(polled(bench, polls[3]).as_deref(), Some("a'"));
    bench.pass(INVISIBLE - 1);
    assert_eq!(polled(bench, polls[1]), None);
    bench.pass(1);
    assert_eq!(polled(bench, polls[1]).as_deref(), Some(""));
}

#[test]
fn a_poll_with_an_expression_hears_of_nothing_else() {
    let bench = &mut broker("enablePropertyFilter = true", &["none"; 100]);
    let waiting = poll(bench, &[("expType", "SQL92"), ("exp", "price > 5")]);
    bench.produce("t", 0, "cheap", "price\u{1}5");
    assert_eq!((polled(bench, waiting), committed(bench)), (None, Some(101)));
    bench.produce("t", 0, "dear", "price\u{1}6");
    assert_eq!(polled(bench, waiting).as_deref(), Some("dear"));
    assert_eq!(answer(bench, request::POP_MESSAGE, &[("expType", "SQL92"), ("exp", "price >")]).code, 23);
}

#[test]
fn notifications_and_peeks_take_nothing() {
    let bench = &mut broker("", &["untagged"]);
    let waiting = bench.send(asking(request::NOTIFICATION, &[("pollTime", "1000"), ("exp", "A")]));
    assert!(bench.answer(waiting).is_none());
    bench.produce("t", 0, "a", "TAGS\u{1}A");
    assert_eq!(bench.answer(waiting).unwrap().ext.get("hasMsg"), Some("true"));
    assert_eq!(shown(&messages(&answer(bench, request::PEEK_MESSAGE, &[]))), "untagged a");
    assert_eq!(shown(&pop(bench, &[])), "untagged a");
    assert_eq!(answer(bench, request::NOTIFICATION, &[]).ext.get("hasMsg"), Some("false"));
    assert_eq!(answer(bench, request::PEEK_MESSAGE, &[]).code, 19);
}

#[test]
fn polls_are_limited_and_end_with_their_connection() {
    let bench = &mut broker("popPollingSize = 1", &[]);
    let [first, second] = [(); 2].map(|()| poll(bench, &[]));
    assert_eq!(bench.answer(second).unwrap().code, 209);
    bench.event(Event::Closed(ConnectionId(1)));
    bench.produce("t", 0, "a", "");
    assert_eq!((polled(bench, first).as_deref(), &*shown(&pop(bench, &[]))), (Some(""), "a"));
}

#[test]
fn a_group_with_too_much_in_flight_gets_more_after_an_ack() {
    let bench = &mut broker("enablePopMessageThreshold = true\npopInflightMessageThreshold = 1", &["a", "b", "c"]);
    let got = pop(bench, &[("maxMsgNums", "2")]);
    let waiting = poll(bench, &[]);
    assert_eq!(polled(bench, waiting), None);
    ack(bench, &got[0]);
    assert_eq!(polled(bench, waiting).as_deref(), Some("c"));
}

#[test]
fn a_client_whose_clock_is_behind_is_told_so() {
    let bench = &mut broker("", &[]);
    let born = bench.now.wall.plus(-20_000).to_string();
    let behind = [("bornTime", &*born), ("pollTime", "15000")];
    let tells = |answer: Command| answer.remark.is_some_and(|text| text.contains("5000 ms") && text.contains("clock"));
    assert!(tells(answer(bench, request::NOTIFICATION, &behind)));
    bench.produce("t", 0, "a", "");
    assert_eq!(answer(bench, request::NOTIFICATION, &behind).ext.get("hasMsg"), Some("true"));
    assert!(tells(answer(bench, request::POP_MESSAGE, &behind)));
    assert_eq!(shown(&pop(bench, &[])), "a");
    assert_eq!(answer(bench, request::POP_MESSAGE, &[]).remark.as_deref(), Some("NO_MESSAGE_IN_QUEUE"));
}

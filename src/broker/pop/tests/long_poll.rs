use super::*;
use crate::broker::engine::event::Event;
use crate::remoting::ConnectionId;

#[test]
fn a_message_wakes_one_matching_poll() {
    let bench = &mut broker("", &[]);
    let polls = [("queueId", "1"), ("exp", "B"), ("exp", "A"), ("exp", "A")].map(|field| poll(bench, &[field]));
    assert_eq!(call(bench, request::POLLING_INFO, &[]).ext.get("pollingNum"), Some("3"));
    bench.produce("t", 0, "c", "TAGS\u{1}C");
    bench.produce("t", 0, "a", "TAGS\u{1}A");
    assert_eq!(polls.map(|id| poll_result(bench, id)), [None, None, Some("a".to_owned()), None]);
    bench.pass(INVISIBLE_MILLIS);
    assert_eq!(poll_result(bench, polls[3]).as_deref(), Some("a'"));
    bench.pass(INVISIBLE_MILLIS - 1);
    assert_eq!(poll_result(bench, polls[1]), None);
    bench.pass(1);
    assert_eq!(poll_result(bench, polls[1]).as_deref(), Some(""));
}

#[test]
fn a_poll_with_a_sql_filter_receives_only_matching_messages() {
    let bench = &mut broker("enablePropertyFilter = true", &["none"; 100]);
    let waiting = poll(bench, &[("expType", "SQL92"), ("exp", "price > 5")]);
    bench.produce("t", 0, "cheap", "price\u{1}5");
    assert_eq!((poll_result(bench, waiting), committed(bench)), (None, Some(101)));
    bench.produce("t", 0, "dear", "price\u{1}6");
    assert_eq!(poll_result(bench, waiting).as_deref(), Some("dear"));
    assert_eq!(call(bench, request::POP_MESSAGE, &[("expType", "SQL92"), ("exp", "price >")]).code, 23);
}

#[test]
fn notifications_and_peeks_do_not_consume_messages() {
    let bench = &mut broker("", &["untagged"]);
    let waiting = bench.send(build_request(request::NOTIFICATION, &[("pollTime", "1000"), ("exp", "A")]));
    assert!(bench.answer(waiting).is_none());
    bench.produce("t", 0, "a", "TAGS\u{1}A");
    assert_eq!(bench.answer(waiting).unwrap().ext.get("hasMsg"), Some("true"));
    assert_eq!(summary(&messages(&call(bench, request::PEEK_MESSAGE, &[]))), "untagged a");
    assert_eq!(summary(&pop(bench, &[])), "untagged a");
    assert_eq!(call(bench, request::NOTIFICATION, &[]).ext.get("hasMsg"), Some("false"));
    assert_eq!(call(bench, request::PEEK_MESSAGE, &[]).code, 19);
}

#[test]
fn polls_are_limited_and_end_with_their_connection() {
    let bench = &mut broker("popPollingSize = 1", &[]);
    let [first, second] = [(); 2].map(|()| poll(bench, &[]));
    assert_eq!(bench.answer(second).unwrap().code, 209);
    bench.event(Event::ConnectionClosed(ConnectionId(1)));
    bench.produce("t", 0, "a", "");
    assert_eq!((poll_result(bench, first).as_deref(), &*summary(&pop(bench, &[]))), (Some(""), "a"));
}

#[test]
fn a_group_with_too_much_in_flight_gets_more_after_an_ack() {
    let bench = &mut broker("enablePopMessageThreshold = true\npopInflightMessageThreshold = 1", &["a", "b", "c"]);
    let popped = pop(bench, &[("maxMsgNums", "2")]);
    let waiting = poll(bench, &[]);
    assert_eq!(poll_result(bench, waiting), None);
    ack(bench, &popped[0]);
    assert_eq!(poll_result(bench, waiting).as_deref(), Some("c"));
}

#[test]
fn response_remark_reports_a_client_clock_that_is_behind() {
    let bench = &mut broker("", &[]);
    let born = bench.now.wall.plus(-20_000).to_string();
    let behind = [("bornTime", &*born), ("pollTime", "15000")];
    let reports_clock_skew =
        |response: Command| response.remark.is_some_and(|text| text.contains("5000 ms") && text.contains("clock"));
    assert!(reports_clock_skew(call(bench, request::NOTIFICATION, &behind)));
    bench.produce("t", 0, "a", "");
    assert_eq!(call(bench, request::NOTIFICATION, &behind).ext.get("hasMsg"), Some("true"));
    assert!(reports_clock_skew(call(bench, request::POP_MESSAGE, &behind)));
    assert_eq!(summary(&pop(bench, &[])), "a");
    assert_eq!(call(bench, request::POP_MESSAGE, &[]).remark.as_deref(), Some("NO_MESSAGE_IN_QUEUE"));
}

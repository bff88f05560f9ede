//! Tests of POP long polling, notifications and peeks.
//!
//! `broker(config, bodies)` starts a broker and sends the bodies to topic `t`. A long poll times out
//! after twice `INVISIBLE_MILLIS`, and `poll_result` returns the bodies that the poll received (an empty string if it
//! ended without any), or `None` while it waits. Each apostrophe after a body, as in `a'`, marks one earlier delivery
//! of that message. The field `exp` is the filter expression. Response codes: 19 is PULL_NOT_FOUND, 23
//! SUBSCRIPTION_PARSE_FAILED and 209 POLLING_FULL.

use mqcontainer_remoting::ConnectionId;

use super::*;
use crate::messages::event::Event;

#[test]
fn a_message_wakes_one_matching_poll() {
    let test_broker = &mut broker("", &[]);
    let polls = [("1", "A"), ("-1", "B"), ("-1", "A"), ("-1", "A")]
        .map(|(queue, tag)| start_long_poll(test_broker, &[("queueId", queue), ("exp", tag)]));
    // The count excludes the first poll, which waits for a specific queue.
    assert_eq!(call(test_broker, request::POLLING_INFO, &[]).ext.get("pollingNum"), Some("3"));
    test_broker.produce("t", 0, "c", "TAGS\u{1}C");
    test_broker.produce("t", 0, "a", "TAGS\u{1}A");
    assert_eq!(polls.map(|id| poll_result(test_broker, id)), [None, None, Some("a".to_owned()), None]);
    test_broker.advance_millis(INVISIBLE_MILLIS);
    assert_eq!(poll_result(test_broker, polls[3]).as_deref(), Some("a'"));
    test_broker.advance_millis(INVISIBLE_MILLIS - 1);
    assert_eq!(poll_result(test_broker, polls[1]), None);
    test_broker.advance_millis(1);
    assert_eq!(poll_result(test_broker, polls[1]).as_deref(), Some(""));
}

#[test]
fn a_poll_with_a_sql_filter_receives_only_matching_messages() {
    let test_broker = &mut broker("enablePropertyFilter = true", &["none"; 100]);
    let waiting_poll = start_long_poll(test_broker, &[("expType", "SQL92"), ("exp", "price > 5")]);
    test_broker.produce("t", 0, "cheap", "price\u{1}5");
    // The consumer offset moves past all 101 messages that the filter has rejected.
    assert_eq!((poll_result(test_broker, waiting_poll), consumer_offset(test_broker)), (None, Some(101)));
    test_broker.produce("t", 0, "dear", "price\u{1}6");
    assert_eq!(poll_result(test_broker, waiting_poll).as_deref(), Some("dear"));
    assert_eq!(call(test_broker, request::POP_MESSAGE, &[("expType", "SQL92"), ("exp", "price >")]).code, 23);
}

#[test]
fn notifications_and_peeks_do_not_consume_messages() {
    let test_broker = &mut broker("", &["untagged"]);
    let waiting_poll = test_broker.send(build_request(request::NOTIFICATION, &[("pollTime", "1000"), ("exp", "A")]));
    assert!(test_broker.take_response(waiting_poll).is_none());
    test_broker.produce("t", 0, "a", "TAGS\u{1}A");
    assert_eq!(test_broker.take_response(waiting_poll).unwrap().ext.get("hasMsg"), Some("true"));
    assert_eq!(bodies_with_retry_marks(&messages(&call(test_broker, request::PEEK_MESSAGE, &[]))), "untagged a");
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "untagged a");
    assert_eq!(call(test_broker, request::NOTIFICATION, &[]).ext.get("hasMsg"), Some("false"));
    assert_eq!(call(test_broker, request::PEEK_MESSAGE, &[]).code, 19);
}

#[test]
fn polls_are_limited_and_end_with_their_connection() {
    let test_broker = &mut broker("popPollingSize = 1", &[]);
    let [first, second] = [(); 2].map(|()| start_long_poll(test_broker, &[]));
    let rejection = test_broker.take_response(second).unwrap();
    assert_eq!(rejection.code, 209);
    assert!(rejection.remark.unwrap().ends_with("1 for one group and queue (popPollingSize)"));
    test_broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
    test_broker.produce("t", 0, "a", "");
    assert_eq!(
        (poll_result(test_broker, first).as_deref(), &*bodies_with_retry_marks(&pop(test_broker, &[]))),
        (Some(""), "a")
    );
}

#[test]
fn a_group_over_its_in_flight_limit_gets_more_messages_after_an_ack() {
    let test_broker =
        &mut broker("enablePopMessageThreshold = true\npopInflightMessageThreshold = 1", &["a", "b", "c"]);
    let popped = pop(test_broker, &[("maxMsgNums", "2")]);
    let waiting_poll = start_long_poll(test_broker, &[]);
    assert_eq!(poll_result(test_broker, waiting_poll), None);
    ack(test_broker, &popped[0]);
    assert_eq!(poll_result(test_broker, waiting_poll).as_deref(), Some("c"));
}

#[test]
fn response_remark_reports_a_client_clock_that_is_behind() {
    let test_broker = &mut broker("", &[]);
    // By the broker's clock, these requests arrive 5 s after their deadline, `bornTime` + `pollTime`.
    let born_time = test_broker.now.wall.plus(-20_000).to_string();
    let slow_clock_fields = [("bornTime", &*born_time), ("pollTime", "15000")];
    let reports_clock_skew =
        |response: Command| response.remark.is_some_and(|text| text.contains("5000 ms") && text.contains("clock"));
    assert!(reports_clock_skew(call(test_broker, request::NOTIFICATION, &slow_clock_fields)));
    test_broker.produce("t", 0, "a", "");
    assert_eq!(call(test_broker, request::NOTIFICATION, &slow_clock_fields).ext.get("hasMsg"), Some("true"));
    assert!(reports_clock_skew(call(test_broker, request::POP_MESSAGE, &slow_clock_fields)));
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "a");
    assert_eq!(call(test_broker, request::POP_MESSAGE, &[]).remark.as_deref(), Some("NO_MESSAGE_IN_QUEUE"));
}

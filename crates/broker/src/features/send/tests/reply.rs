//! Tests of reply messages in request-reply messaging. The replier sends a reply to the broker, which pushes it to the
//! requester (the producer of the request message), stores it and responds to the replier.
//!
//! Response codes: 0 SUCCESS, 1 SYSTEM_ERROR, 10 FLUSH_DISK_TIMEOUT, 14 SERVICE_NOT_AVAILABLE, 206 CONSUMER_NOT_ONLINE.
//! Request 326 is PUSH_REPLY_MESSAGE_TO_CLIENT. Header field `f` is the `sysFlag`, in which 8 means a committed
//! transaction. `heartbeat(n, ..)` registers `client-n` on connection `n`, and `send_from(n, ..)` sends a request over
//! that connection.

use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{PushReplyRequest, RequesterRequest};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::properties;
use mqcontainer_remoting::ConnectionId;

use crate::features::send::reply::{PendingReply, PushFailure, Requester};
use crate::messages::action::Action;
use crate::messages::event::Event;
use crate::testing::{START, TestBroker, command, response_parts, send_fields};

const TOPIC: &str = "c_REPLY_TOPIC";

/// Builds a reply message addressed to `client-2`.
fn reply_request() -> Command {
    let properties = "REPLY_TO_CLIENT\u{1}client-2\u{2}CORRELATION_ID\u{1}7\u{2}";
    command(SEND_REPLY_MESSAGE_V2, &send_fields(TOPIC, "0", properties), "yes")
}

/// Removes and returns the most recent push of a reply to a client.
fn take_pushed_reply(broker: &mut TestBroker) -> (Requester, Command, Box<PendingReply>) {
    match broker.recorded_actions.pop() {
        Some(Action::PushReply { to, command, reply }) => (to, command, reply),
        other => panic!("{other:?}"),
    }
}

fn no_answer() -> PushFailure {
    PushFailure::NoResponse("no answer".to_owned())
}

fn stored_count(broker: &TestBroker) -> i64 {
    broker.machine.core.context.view.queue_range(TOPIC, QueueId(0)).max.0
}

#[test]
fn the_requester_receives_the_reply() {
    let mut broker = TestBroker::new();
    for connection in [1, 2, 3] {
        broker.heartbeat(connection, "g", &["t"]);
    }
    let id = broker.send_from(1, reply_request());
    let (to, command, reply) = take_pushed_reply(&mut broker);
    assert_eq!(
        (to, command.code, command.body.to_bytes().as_ref()),
        (Requester::Connected(ConnectionId(2)), 326, &b"yes"[..])
    );
    let header = PushReplyRequest::decode(&command.ext).unwrap();
    let client_properties = header.properties.unwrap();
    let values =
        ["CORRELATION_ID", "REPLY_TO_CLIENT", "PUSH_REPLY_TIME"].map(|name| properties::get(client_properties, name));
    assert_eq!(values, [Some("7"), Some("client-2"), Some(START.0.to_string().as_str())]);
    let expected = (TOPIC, "127.0.0.1:40001", "127.0.0.1:10911", START);
    assert_eq!((header.topic, header.born_host, header.store_host, header.store_timestamp), expected);
    assert_eq!((broker.take_response(id), stored_count(&broker)), (None, 0));
    broker.handle_event(Event::ReplyPushed { reply, response: Ok(Command::default()) });
    let response = broker.take_response(id).unwrap();
    assert_eq!(
        (response.code, response.ext.get("queueId"), response.ext.get("queueOffset")),
        (0, Some("0"), Some("0"))
    );
    assert_eq!(response.ext.get("msgId").map(str::len), Some(32));
    assert_eq!(stored_count(&broker), 1);
}

#[test]
fn a_reply_is_pushed_unchanged_and_stored_without_transaction_flags() {
    let mut broker = TestBroker::new();
    broker.heartbeat(2, "g", &["t"]);
    let mut fields = send_fields(TOPIC, "0", "REPLY_TO_CLIENT\u{1}client-2\u{2}");
    fields.retain(|(name, _)| *name != "f");
    fields.push(("f", "8"));
    let id = broker.send_from(1, command(SEND_REPLY_MESSAGE_V2, &fields, "yes"));
    let (_, command, reply) = take_pushed_reply(&mut broker);
    assert_eq!(PushReplyRequest::decode(&command.ext).unwrap().sys_flag, 8);
    broker.handle_event(Event::ReplyPushed { reply, response: Ok(Command::default()) });
    assert_eq!((broker.take_response(id).unwrap().code, stored_count(&broker)), (0, 1));
}

#[test]
fn a_leaving_master_waits_for_a_reply_that_is_being_pushed() {
    let mut broker = TestBroker::new();
    broker.heartbeat(2, "g", &["t"]);
    let id = broker.send_from(1, reply_request());
    let (_, _, reply) = take_pushed_reply(&mut broker);
    broker.machine.core.begin_ha_shutdown(broker.now);
    broker.advance_millis(0);
    assert!(!broker.machine.core.ha.term_state.is_frozen());
    broker.handle_event(Event::ReplyPushed { reply, response: Ok(Command::default()) });
    assert_eq!((broker.take_response(id).unwrap().code, stored_count(&broker)), (0, 1));
    assert!(broker.machine.core.ha.term_state.is_passed_on());
}

#[test]
fn a_failed_push_is_reported_to_the_replier() {
    let mut broker = TestBroker::new();
    let without_requester = command(SEND_REPLY_MESSAGE, &send_fields(TOPIC, "0", ""), "yes");
    let id = broker.send(without_requester);
    let remark = "reply message properties[REPLY_TO_CLIENT] is null";
    assert_eq!(response_parts(&broker.take_response(id).unwrap()), (1, remark.to_owned(), String::new()));
    for (obstacle, addition) in [(None, ""), (Some("b:1: busy".to_owned()), " It may be connected to b:1: busy")] {
        let id = broker.send(reply_request());
        let (_, _, reply) = take_pushed_reply(&mut broker);
        broker.handle_event(Event::ReplyPushed { reply, response: Err(PushFailure::NotFound { obstacle }) });
        let remark = format!("push reply message fail, channel of <client-2> not found.{addition}");
        assert_eq!(response_parts(&broker.take_response(id).unwrap()), (1, remark, String::new()));
    }
    broker.heartbeat(2, "g", &["t"]);
    let rejection = Command { code: 1, remark: Some("process reply message fail".to_owned()), ..Command::default() };
    for (response, why) in [(Ok(rejection), "process reply message fail"), (Err(no_answer()), "no answer")] {
        let id = broker.send(reply_request());
        let (_, _, reply) = take_pushed_reply(&mut broker);
        broker.handle_event(Event::ReplyPushed { reply, response });
        let remark = format!("push reply message to client-2 fail: {why}");
        assert_eq!(response_parts(&broker.take_response(id).unwrap()), (1, remark, String::new()));
    }
    assert_eq!(stored_count(&broker), 5, "a reply is stored even if its push fails");
}

#[test]
fn a_reply_for_a_requester_without_a_connection_is_pushed_elsewhere_and_stored_here() {
    let mut broker = TestBroker::new();
    broker.heartbeat(2, "g", &["t"]);
    broker.handle_event(Event::ConnectionClosed(ConnectionId(2)));
    let id = broker.send(reply_request());
    let (to, _, reply) = take_pushed_reply(&mut broker);
    assert_eq!(to, Requester::Elsewhere("client-2".to_owned()));
    broker.handle_event(Event::ReplyPushed { reply, response: Ok(Command::default()) });
    assert_eq!((broker.take_response(id).unwrap().code, stored_count(&broker)), (0, 1));
}

/// Returns the push that a broker builds for `reply_request`, and the request with this `code` that passes it on.
fn passed_reply(code: i32, has_access_control: bool) -> (Command, Command) {
    let mut origin = TestBroker::new();
    origin.send(reply_request());
    let (_, push, _) = take_pushed_reply(&mut origin);
    let mut passed = Command { code, ..push.clone() };
    RequesterRequest { client_id: "client-2", has_access_control, user: None }.encode(&mut passed.ext);
    passed.ext.set_text("Signature", "of the other broker");
    (push, passed)
}

#[test]
fn a_passed_reply_is_pushed_without_its_signature_and_is_not_stored() {
    for config in ["", "brokerRole = \"SLAVE\"\nbrokerId = 1"] {
        let mut broker = TestBroker::with_config(config);
        broker.heartbeat(2, "g", &["t"]);
        let query = broker.send(passed_reply(own::FIND_REQUESTER, false).1);
        assert_eq!(broker.take_response(query).unwrap().code, 0);
        let (push, passed) = passed_reply(own::PASS_REPLY, false);
        let id = broker.send(passed);
        let call = broker.recorded_actions.drain(..).find(|action| matches!(action, Action::CallClient { .. }));
        let Some(Action::CallClient { to, command, reply_to }) = call else { panic!("the reply was not pushed") };
        assert_eq!((to, command, reply_to, stored_count(&broker)), (ConnectionId(2), push, id, 0));
    }
}

#[test]
fn a_passed_reply_reaches_only_the_user_that_was_found() {
    let mut broker = TestBroker::new();
    broker.heartbeat(2, "g", &["t"]);
    let (_, mut passed) = passed_reply(own::PASS_REPLY, false);
    passed.ext.set_text("requesterUser", "ann");
    let id = broker.send(passed);
    let (code, remark, _) = response_parts(&broker.take_response(id).unwrap());
    assert_eq!((code, remark.as_str()), (1, "another user has just registered the client id"));
    assert!(!broker.recorded_actions.iter().any(|action| matches!(action, Action::CallClient { .. })));
}

#[test]
fn a_passed_reply_goes_no_further() {
    let mut broker = TestBroker::new();
    for code in [own::FIND_REQUESTER, own::PASS_REPLY] {
        let id = broker.send(passed_reply(code, false).1);
        assert_eq!(broker.take_response(id).unwrap().code, 206);
    }
    assert!(!broker.recorded_actions.iter().any(|action| matches!(action, Action::PushReply { .. })));
}

#[test]
fn a_broker_without_access_control_takes_no_reply_from_one_with_it() {
    let mut broker = TestBroker::new();
    broker.heartbeat(2, "g", &["t"]);
    for code in [own::FIND_REQUESTER, own::PASS_REPLY] {
        let id = broker.send(passed_reply(code, true).1);
        let (code, remark, _) = response_parts(&broker.take_response(id).unwrap());
        assert_eq!((code, remark.as_str()), (1, "replies do not pass between brokers with and without access control"));
    }
}

#[test]
fn replies_are_not_stored_when_storing_is_disabled() {
    let mut broker = TestBroker::with_config("storeReplyMessageEnable = false");
    broker.heartbeat(2, "g", &["t"]);
    let id = broker.send(reply_request());
    let (_, _, reply) = take_pushed_reply(&mut broker);
    broker.handle_event(Event::ReplyPushed { reply, response: Ok(Command::default()) });
    let response = broker.take_response(id).unwrap();
    assert_eq!((response.code, response.ext.get("msgId"), stored_count(&broker)), (0, Some("0"), 0));
}

#[test]
fn a_flush_timeout_does_not_hide_a_failed_push() {
    let mut broker = TestBroker::with_config("flushDiskType = \"SYNC_FLUSH\"");
    broker.heartbeat(2, "g", &["t"]);
    broker.store_jobs_enabled = false;
    let pushed_request = broker.send(reply_request());
    let (_, _, first) = take_pushed_reply(&mut broker);
    broker.handle_event(Event::ReplyPushed { reply: first, response: Ok(Command::default()) });
    let failed_request = broker.send(reply_request());
    let (_, _, second) = take_pushed_reply(&mut broker);
    broker.handle_event(Event::ReplyPushed { reply: second, response: Err(no_answer()) });
    assert_eq!((broker.take_response(pushed_request), broker.take_response(failed_request).unwrap().code), (None, 1));
    broker.advance_millis(5_000);
    assert_eq!(broker.take_response(pushed_request).unwrap().code, 10);
}

#[test]
fn a_slave_rejects_replies() {
    let mut broker = TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 1");
    let id = broker.send(reply_request());
    assert_eq!(broker.take_response(id).unwrap().code, 14);
}

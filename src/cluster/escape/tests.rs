//! Tests of the escape bridge, through which an acting master forwards messages to other masters: its choice of
//! masters, and the send request that it builds.
//!
//! Queue permissions are bit masks: 2 is write, 4 is read and 6 is both. Response codes 0, 10, 11 and 12 are SUCCESS,
//! FLUSH_DISK_TIMEOUT, SLAVE_NOT_AVAILABLE and FLUSH_SLAVE_TIMEOUT; 1 and 29 are SYSTEM_ERROR and INVALID_PARAMETER. In
//! a property string, `\u{1}` ends a name and `\u{2}` ends a value.

use mqcontainer_auth::AuthenticationError;
use mqcontainer_protocol::body::route::{BrokerData, QueueData, TopicRouteData};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, Millis, QueueId};
use mqcontainer_protocol::sys_flag;
use mqcontainer_store::NewMessage;

use super::bridge::describe_response;
use super::candidates::{Candidate, SendOutcome, classify_response, from_route, round_robin};
use super::message::EscapeMessage;
use super::testing::message;

/// Returns the identity of the forwarding broker.
fn identity() -> BrokerIdentity {
    BrokerIdentity { cluster: "c".into(), name: "a".into(), id: BrokerId(1) }
}

fn candidate(name: &str, queues: Option<i32>) -> Candidate {
    Candidate { name: name.into(), address: format!("{name}0:1"), write_queue_count: queues }
}

#[test]
fn writable_masters_are_chosen_from_a_route() {
    let broker = |name: &str, cluster: &str, ids: &[i64]| BrokerData {
        cluster: cluster.into(),
        broker_name: name.into(),
        broker_addrs: ids.iter().map(|id| (*id, format!("{name}{id}:1"))).collect(),
        ..BrokerData::default()
    };
    let queues = |name: &str, perm, write_queue_nums| QueueData {
        broker_name: name.into(),
        perm,
        write_queue_nums,
        ..QueueData::default()
    };
    // `a` is the forwarding broker itself. `slave_only` has no master, `acting` is an acting master and thus read-only,
    // `foreign` is in another cluster, and `unlisted` has no queues for the topic.
    let route = TopicRouteData {
        broker_datas: vec![
            broker("a", "c", &[0, 1]),
            broker("b", "c", &[0, 1]),
            broker("slave_only", "c", &[1]),
            broker("acting", "c", &[0]),
            broker("foreign", "d", &[0]),
            broker("unlisted", "c", &[0]),
            broker("z", "c", &[0]),
        ],
        queue_datas: vec![
            queues("a", 6, 4),
            queues("b", 6, 8),
            queues("slave_only", 6, 4),
            queues("acting", 4, 4),
            queues("foreign", 6, 4),
            queues("z", 2, 1),
        ],
        ..TopicRouteData::default()
    };
    // `true` says that this is the route of the message's own topic.
    assert_eq!(from_route(route.clone(), &identity(), true), [candidate("b", Some(8)), candidate("z", Some(1))]);
    // `false` says that this is the route of the auto-create topic (TBW102), whose queue counts do not apply to the
    // message's topic.
    assert_eq!(from_route(route, &identity(), false), [candidate("b", None), candidate("z", None)]);
}

#[test]
fn candidates_are_rotated_round_robin() {
    let check = |names: &[&str], rotation, expected: &[&str]| {
        let candidates = |names: &[&str]| names.iter().map(|name| candidate(name, None)).collect::<Vec<_>>();
        assert_eq!(round_robin(candidates(names), rotation), candidates(expected));
    };
    check(&[], 3, &[]);
    check(&["a", "b", "c"], 0, &["a", "b", "c"]);
    check(&["a", "b", "c"], 5, &["c", "a", "b"]);
}

#[test]
fn flush_and_replication_timeouts_count_as_stored() {
    let check = |codes: &[i32], expected| {
        codes.iter().for_each(|code| assert_eq!(classify_response(*code), expected, "{code}"))
    };
    check(&[0, 10, 11, 12], SendOutcome::Stored);
    check(&[1, 29], SendOutcome::MaybeInvalidQueue);
    // These are SYSTEM_BUSY, MESSAGE_ILLEGAL, SERVICE_NOT_AVAILABLE, NO_PERMISSION and TOPIC_NOT_EXIST.
    check(&[2, 13, 14, 16, 17], SendOutcome::Refused);
}

#[test]
fn the_send_request_preserves_the_fields_delay_and_retry_state_of_the_message() {
    let check = |message: NewMessage, expected: SendRequest<'_>| {
        let escape_message = EscapeMessage::new(&message, &identity(), 8);
        let command = escape_message.command(escape_message.queue);
        let actual = SendRequest::decode(&command.ext).unwrap();
        // Request code 310 is SEND_MESSAGE_V2.
        assert_eq!((command.code, actual, command.body.to_bytes()), (310, expected, message.body));
    };
    // The request for the sample that `message` builds, which is in queue 2 and has been retried three times.
    let base_request = SendRequest {
        producer_group: "InnerProducerGroup_a_1",
        topic: "T",
        default_topic: "TBW102",
        default_topic_queue_nums: 8,
        queue_id: QueueId(2),
        sys_flag: sys_flag::COMPRESSED,
        born_timestamp: Millis(5),
        flag: 7,
        properties: Some(""),
        reconsume_times: Some(3),
        unit_mode: false,
        max_reconsume_times: None,
        batch: false,
        broker_name: None,
    };
    let with_properties = |text| SendRequest { properties: Some(text), ..base_request.clone() };
    check(message("T", &[]), base_request.clone());
    check(message("T", &[("KEYS", "k"), ("WAIT", "false")]), with_properties("KEYS\u{1}k\u{2}"));
    // The message's delay has elapsed, so its delay properties are removed.
    let elapsed_delay_properties = [("DELAY", "3"), ("REAL_TOPIC", "T"), ("REAL_QID", "2"), ("TIMER_DELAY_SEC", "9")];
    let remaining_properties = "REAL_TOPIC\u{1}T\u{2}REAL_QID\u{1}2\u{2}";
    check(message("T", &elapsed_delay_properties), with_properties(remaining_properties));
    // The message has yet to be delayed, so it goes to its real topic and keeps its delay level.
    let schedule_properties = [("DELAY", "3"), ("REAL_TOPIC", "U"), ("REAL_QID", "5")];
    let text = "DELAY\u{1}3\u{2}REAL_TOPIC\u{1}U\u{2}REAL_QID\u{1}5\u{2}";
    let delayed_request = SendRequest { topic: "U", queue_id: QueueId(5), ..with_properties(text) };
    check(message("SCHEDULE_TOPIC_XXXX", &schedule_properties), delayed_request);
    // The message was sent back three times. The request sets the retry limit to 3, so that the master does not turn it
    // into a dead letter.
    let retry_request = SendRequest { topic: "%RETRY%g", max_reconsume_times: Some(3), ..base_request.clone() };
    check(message("%RETRY%g", &[]), retry_request);
    // A dead letter is sent to the retry topic with a limit below its three retries, so that the master itself moves it
    // to the dead letter topic.
    let dead_letter_request = SendRequest { topic: "%RETRY%g", max_reconsume_times: Some(2), ..base_request.clone() };
    check(message("%DLQ%g", &[]), dead_letter_request);
    let request_with_group = SendRequest { producer_group: "p", ..with_properties("PGROUP\u{1}p\u{2}") };
    check(message("T", &[("PGROUP", "p")]), request_with_group);
}

#[test]
fn a_refusal_of_the_brokers_credentials_does_not_blame_the_client() {
    let remark = Some(AuthenticationError::Unsigned.to_string());
    let text = describe_response(&Command { code: response::NO_PERMISSION, remark, ..Command::default() });
    assert!(text.contains("broker's own credentials") && !text.contains("in the client"), "{text}");
}

//! Tests of pulls, long polling, consumer offsets and message lookups.
//!
//! Response codes: 0 SUCCESS, 1 SYSTEM_ERROR, 16 NO_PERMISSION, 17 TOPIC_NOT_EXIST, 19 PULL_NOT_FOUND, 20
//! PULL_RETRY_IMMEDIATELY, 21 PULL_OFFSET_MOVED, 22 QUERY_NOT_FOUND, 23 SUBSCRIPTION_PARSE_FAILED, 24
//! SUBSCRIPTION_NOT_EXIST, 25 SUBSCRIPTION_NOT_LATEST, 27 FILTER_DATA_NOT_EXIST, 29 INVALID_PARAMETER. `forbiddenType`
//! says what forbids the pull: 1 the broker, 2 the group, 5 the subscription. In message properties, `\u{1}` ends a
//! name and `\u{2}` ends a value.

use bytes::BytesMut;
use mqcontainer_protocol::batch::{self, BatchMessage};
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::record::{BodyCrc, records};

use crate::basics::request::RequestId;
use crate::tables::filter::sql;
use crate::testing::{TestBroker, command, response_parts, send_fields};

/// Returns the header fields of a pull by group `g`. `from` is the queue offset, and `sys_flag` is a sum of these
/// flags:
///
/// - 1: also commit the consumer offset 1.
/// - 2: long poll for 15 s.
/// - 4: use the header's subscription `a || b` instead of the one from the heartbeat.
fn pull_fields<'a>(topic: &'a str, queue: &'a str, from: &'a str, sys_flag: &'a str) -> Vec<(&'a str, &'a str)> {
    vec![
        ("consumerGroup", "g"),
        ("topic", topic),
        ("queueId", queue),
        ("queueOffset", from),
        ("maxMsgNums", "32"),
        ("sysFlag", sys_flag),
        ("commitOffset", "1"),
        ("suspendTimeoutMillis", "15000"),
        ("subscription", "a || b"),
        ("subVersion", "0"),
        ("expressionType", "TAG"),
    ]
}

fn with_changed_fields<'a>(
    mut fields: Vec<(&'a str, &'a str)>,
    changes: &[(&'a str, &'a str)],
) -> Vec<(&'a str, &'a str)> {
    fields.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
    fields.extend(changes);
    fields
}

/// Pulls from queue 0 of topic `t` and returns the response. `pull_fields` explains the arguments.
fn pull(broker: &mut TestBroker, from: &str, sys_flag: &str) -> Command {
    broker.call(PULL_MESSAGE, &pull_fields("t", "0", from, sys_flag), "")
}

/// Returns a broker on which one consumer of group `g` subscribes to all messages of topic `t`.
fn broker_with_consumer() -> TestBroker {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    broker.create_group("g");
    broker.heartbeat(1, "g", &["t"]);
    broker
}

#[test]
fn pulls_are_validated_in_the_same_order_as_in_java() {
    let mut broker = broker_with_consumer();
    broker.create_topic("u");
    broker.call(UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], r#"{"groupName":"off","consumeEnable":false}"#);
    let mut check = |changes: &[(&str, &str)], code: i32, forbidden_type: Option<&str>| {
        let response = broker.call(PULL_MESSAGE, &with_changed_fields(pull_fields("t", "0", "0", "0"), changes), "");
        assert_eq!(
            (response.code, response.ext.get("forbiddenType")),
            (code, forbidden_type),
            "{changes:?} {:?}",
            response.remark
        );
    };
    check(&[], 19, None);
    check(&[("consumerGroup", "off")], 16, Some("2"));
    check(&[("topic", "nothing")], 17, None);
    check(&[("queueId", "2")], 29, None);
    check(&[("queueId", "-1")], 29, None);
    check(&[("consumerGroup", "offline")], 24, None);
    check(&[("topic", "u")], 24, None);
    check(&[("subVersion", "9")], 25, None);
    check(&[("sysFlag", "4"), ("expressionType", "SQL92")], 1, None);
    check(&[("maxMsgNums", "x")], 1, None);
}

/// A pull may name a newer subscription version than the broker has. For 200 ms after a heartbeat, the broker rejects
/// it and expects another heartbeat. After that, it serves a pull by tag without applying the outdated filter.
#[test]
fn a_newer_subscription_is_rejected_only_shortly_after_a_heartbeat() {
    let mut broker = broker_with_consumer();
    // Version 1 of the subscription selects tag `b`, whose hash code is 98.
    let old_subscription =
        r#"{"topic":"t","subString":"b","tagsSet":["b"],"codeSet":[98],"subVersion":1,"expressionType":"TAG"}"#;
    let group =
        format!(r#"{{"groupName":"g","messageModel":"CLUSTERING","subscriptionDataSet":[{old_subscription}]}}"#);
    broker.call(HEART_BEAT, &[], &format!(r#"{{"clientID":"client-1","consumerDataSet":[{group}]}}"#));
    broker.produce("t", 0, "one", "TAGS\u{1}a\u{2}");
    let mut check = |elapsed_millis: i64, version: &str, expression_type: &str, code: i32| {
        broker.advance_millis(elapsed_millis);
        let changes = [("subVersion", version), ("expressionType", expression_type)];
        let response = broker.call(PULL_MESSAGE, &with_changed_fields(pull_fields("t", "0", "0", "0"), &changes), "");
        assert_eq!(response.code, code, "{:?}", response.remark);
    };
    check(0, "2", "TAG", 25);
    check(199, "2", "TAG", 25);
    check(1, "2", "TAG", 0);
    check(0, "2", "SQL92", 1);
    check(0, "1", "TAG", 20);
}

#[test]
fn a_changed_memory_ratio_applies_to_the_next_pull() {
    let mut broker = broker_with_consumer();
    for body in ["one", "two", "three"] {
        broker.produce("t", 0, body, "");
    }
    let mut batch_size_after = |change: &str| {
        assert_eq!(broker.call(UPDATE_BROKER_CONFIG, &[], change).code, 0);
        records(&pull(&mut broker, "0", "0").body.to_bytes(), BodyCrc::Check).count()
    };
    assert_eq!(batch_size_after("maxTransferCountOnMessageInDisk=1"), 3);
    assert_eq!(batch_size_after("accessMessageInMemoryMaxRatio=0"), 1, "every message now counts as on disk");
}

#[test]
fn a_pull_without_read_permission_is_rejected() {
    let mut broker = broker_with_consumer();
    broker.call(UPDATE_AND_GET_GROUP_FORBIDDEN, &[("group", "g"), ("topic", "t"), ("readable", "false")], "");
    let response = pull(&mut broker, "0", "0");
    assert_eq!((response.code, response.ext.get("forbiddenType")), (16, Some("5")));
    let with_subscription = with_changed_fields(pull_fields("t", "0", "0", "0"), &[("sysFlag", "4")]);
    let response = broker.call(PULL_MESSAGE, &with_subscription, "");
    assert_eq!((response.code, response.ext.get("forbiddenType")), (16, Some("5")));
    let mut broker = TestBroker::with_config("brokerPermission = 2");
    let response = pull(&mut broker, "0", "0");
    assert_eq!((response.code, response.ext.get("forbiddenType")), (16, Some("1")));
}

#[test]
fn the_response_code_depends_on_the_requested_offset() {
    let mut broker = broker_with_consumer();
    let mut check = |from: &str, code: i32, remark: &str, next: &str| {
        let response = pull(&mut broker, from, "0");
        let actual = (response.code, response.remark.as_deref(), response.ext.get("nextBeginOffset"));
        assert_eq!(actual, (code, Some(remark), Some(next)), "{from}");
    };
    check("0", 19, "NO_MESSAGE_IN_QUEUE", "0");
    check("5", 21, "NO_MESSAGE_IN_QUEUE", "0");
    let mut broker = broker_with_consumer();
    broker.produce("t", 0, "one", "");
    broker.produce("t", 0, "two", "TAGS\u{1}a\u{2}");
    let mut check = |from: &str, sys_flag: &str, code: i32, remark: &str, next: &str, has_messages: bool| {
        let response = pull(&mut broker, from, sys_flag);
        let actual =
            (response.code, response.remark.as_deref(), response.ext.get("nextBeginOffset"), !response.body.is_empty());
        assert_eq!(actual, (code, Some(remark), Some(next), has_messages), "{from}");
    };
    check("0", "0", 0, "FOUND", "2", true);
    check("1", "4", 0, "FOUND", "2", true);
    check("2", "0", 19, "OFFSET_OVERFLOW_ONE", "2", false);
    check("3", "0", 21, "OFFSET_OVERFLOW_BADLY", "2", false);
}

#[test]
fn a_long_poll_waits_for_a_matching_message() {
    let mut broker = broker_with_consumer();
    broker.produce("t", 0, "zero", "");
    let id = broker.send(command(PULL_MESSAGE, &pull_fields("t", "0", "1", "6"), ""));
    assert_eq!((broker.take_response(id), broker.metrics_snapshot().held_pulls), (None, 1));
    broker.produce("t", 0, "other", "TAGS\u{1}c\u{2}");
    assert_eq!(broker.take_response(id), None);
    broker.produce("t", 0, "wanted", "TAGS\u{1}b\u{2}");
    let response = broker.take_response(id).unwrap();
    assert_eq!((response.code, response.ext.get("nextBeginOffset")), (0, Some("3")));
    let id = broker.send(command(PULL_MESSAGE, &pull_fields("t", "0", "3", "2"), ""));
    broker.advance_millis(14_999);
    assert_eq!(broker.take_response(id), None);
    broker.advance_millis(1);
    assert_eq!(broker.take_response(id).unwrap().code, 19);
    let outgoing = broker.metrics_snapshot().outgoing;
    let outgoing = outgoing.iter().filter(|counts| counts.totals.messages > 0);
    assert_eq!(outgoing.map(|counts| (&*counts.group, counts.totals.messages)).collect::<Vec<_>>(), [("g", 1)]);
}

/// Returns a broker on which group `g` subscribes to topic `t` with the SQL92 `expression`, and a function that sends a
/// long poll from a given offset.
fn broker_with_sql_filter(expression: &str) -> (TestBroker, impl Fn(&mut TestBroker, &str) -> RequestId) {
    let mut broker = TestBroker::with_config("enablePropertyFilter = true");
    broker.create_topic("t");
    broker.create_group("g");
    let subscription = format!(r#"{{"topic":"t","subString":"{expression}","subVersion":1,"expressionType":"SQL92"}}"#);
    let group = format!(r#"{{"groupName":"g","messageModel":"CLUSTERING","subscriptionDataSet":[{subscription}]}}"#);
    broker.call(HEART_BEAT, &[], &format!(r#"{{"clientID":"client-1","consumerDataSet":[{group}]}}"#));
    let send_long_poll = |broker: &mut TestBroker, from: &str| {
        let changes = [("subVersion", "1"), ("expressionType", "SQL92")];
        broker.send(command(PULL_MESSAGE, &with_changed_fields(pull_fields("t", "0", from, "2"), &changes), ""))
    };
    (broker, send_long_poll)
}

/// Returns the response code, next offset and message count of a pull's response.
fn pull_result(broker: &mut TestBroker, id: RequestId) -> (i32, String, usize) {
    let response = broker.take_response(id).expect("a response");
    let messages = records(&response.body.to_bytes(), BodyCrc::Check).count();
    (response.code, response.ext.get("nextBeginOffset").unwrap_or_default().to_owned(), messages)
}

#[test]
fn an_sql_pull_returns_only_matching_messages() {
    let (mut broker, send_long_poll) = broker_with_sql_filter("a > 1");
    for value in ["1", "2", "x", "3", "0"] {
        broker.produce("t", 0, "one", &format!("a\u{1}{value}\u{2}"));
    }
    let id = send_long_poll(&mut broker, "0");
    assert_eq!(pull_result(&mut broker, id), (0, "5".to_owned(), 2));
    // No matching message remains, so the pull is held. It stays held when non-matching messages arrive.
    let id = send_long_poll(&mut broker, "4");
    broker.produce("t", 0, "none", "");
    broker.produce("t", 0, "less", "a\u{1}-1\u{2}");
    assert_eq!((broker.take_response(id), broker.metrics_snapshot().held_pulls), (None, 1));
    broker.produce("t", 0, "more", "a\u{1}2\u{2}");
    assert_eq!(pull_result(&mut broker, id), (0, "8".to_owned(), 1));
    // Repeating the pull returns the match at once. The pull after it finds no match, times out, and receives the
    // offset after the message that it skipped.
    let id = send_long_poll(&mut broker, "4");
    assert_eq!(pull_result(&mut broker, id), (0, "8".to_owned(), 1));
    let id = send_long_poll(&mut broker, "8");
    broker.produce("t", 0, "none", "");
    broker.advance_millis(14_999);
    assert_eq!(broker.take_response(id), None);
    broker.advance_millis(1);
    assert_eq!(pull_result(&mut broker, id), (20, "9".to_owned(), 0));
}

#[test]
fn an_sql_pull_skips_a_limited_number_of_messages() {
    let (mut broker, send_long_poll) = broker_with_sql_filter("a = 'never'");
    let mut messages = BytesMut::new();
    for _ in 0..80 {
        batch::encode(&BatchMessage { flag: 0, body: b"", properties: b"" }, &mut messages).unwrap();
    }
    // Header field `m` marks a batch.
    let fields = with_changed_fields(send_fields("t", "0", ""), &[("m", "true")]);
    for _ in 0..=sql::SKIPPED_MESSAGES_MAX / 80 {
        let id = broker.send(command(SEND_BATCH_MESSAGE, &fields, messages.clone()));
        assert_eq!(broker.take_response(id).unwrap().code, 0);
    }
    let id = send_long_poll(&mut broker, "0");
    assert_eq!(pull_result(&mut broker, id), (20, sql::SKIPPED_MESSAGES_MAX.to_string(), 0));
}

#[test]
fn a_pull_is_rejected_if_its_expression_is_invalid_or_not_yet_registered() {
    let (mut broker, send_long_poll) = broker_with_sql_filter("a >");
    broker.produce("t", 0, "one", "a\u{1}5\u{2}");
    let id = send_long_poll(&mut broker, "0");
    let (code, remark, _) = response_parts(&broker.take_response(id).unwrap());
    assert!(code == 27 && remark.contains("at the end of the expression"), "{code} {remark}");
    let mut check = |changes: &[(&str, &str)], code: i32| {
        let response = broker.call(PULL_MESSAGE, &with_changed_fields(pull_fields("t", "0", "0", "4"), changes), "");
        assert_eq!(response.code, code, "{changes:?} {:?}", response.remark);
    };
    check(&[("expressionType", "SQL92"), ("subscription", "a = 5")], 0);
    check(&[("expressionType", "SQL92"), ("subscription", "a = 6")], 20);
    check(&[("expressionType", "SQL92"), ("subscription", "a = ")], 23);
    // The pull is rejected because the broker only receives the newer expression with the next heartbeat.
    broker.advance_millis(1_000);
    let changes = [("expressionType", "SQL92"), ("subVersion", "2")];
    let response = broker.call(PULL_MESSAGE, &with_changed_fields(pull_fields("t", "0", "0", "0"), &changes), "");
    assert_eq!(response.code, 25, "{:?}", response.remark);
}

#[test]
fn an_offset_reset_is_returned_to_a_held_pull() {
    let mut broker = broker_with_consumer();
    broker.produce("t", 0, "one", "");
    let id = broker.send(command(PULL_MESSAGE, &pull_fields("t", "0", "1", "2"), ""));
    let fields =
        [("topic", "t"), ("group", "g"), ("queueId", "0"), ("offset", "0"), ("timestamp", "-1"), ("isForce", "true")];
    assert_eq!(broker.call(INVOKE_BROKER_TO_RESET_OFFSET, &fields, "").code, 0);
    let response = broker.take_response(id).unwrap();
    assert_eq!((response.code, response.ext.get("nextBeginOffset")), (21, Some("0")));
    let commit = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "0"), ("commitOffset", "1")];
    let response = broker.call(UPDATE_CONSUMER_OFFSET, &commit, "");
    assert_eq!(response.remark, None, "commits are accepted once the client knows of the reset");
}

#[test]
fn deleting_a_topic_releases_its_held_pulls() {
    let mut broker = broker_with_consumer();
    let id = broker.send(command(PULL_MESSAGE, &pull_fields("t", "0", "0", "2"), ""));
    assert_eq!(broker.take_response(id), None);
    assert_eq!(broker.call(DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "").code, 0);
    assert_eq!(broker.take_response(id).unwrap().code, 19);
}

#[test]
fn offsets_are_committed_and_queried() {
    let mut broker = broker_with_consumer();
    broker.produce("t", 0, "one", "");
    let queue = |group, topic| [("consumerGroup", group), ("topic", topic), ("queueId", "0")];
    let mut check = |code: i32, fields: &[(&str, &str)], expected: (i32, Option<&str>)| {
        let response = broker.call(code, fields, "");
        assert_eq!((response.code, response.ext.get("offset")), expected, "{code} {fields:?} {:?}", response.remark);
    };
    check(QUERY_CONSUMER_OFFSET, &queue("g", "t"), (0, Some("0")));
    check(QUERY_CONSUMER_OFFSET, &[&queue("g", "t")[..], &[("setZeroIfNotFound", "false")]].concat(), (22, None));
    check(UPDATE_CONSUMER_OFFSET, &[&queue("g", "t")[..], &[("commitOffset", "7")]].concat(), (0, None));
    check(QUERY_CONSUMER_OFFSET, &queue("g", "t"), (0, Some("7")));
    check(UPDATE_CONSUMER_OFFSET, &[&queue("g", "u")[..], &[("commitOffset", "7")]].concat(), (17, None));
    check(QUERY_CONSUMER_OFFSET, &queue("new", "u"), (22, None));
    check(GET_MAX_OFFSET, &[("topic", "t"), ("queueId", "0")], (0, Some("1")));
    check(GET_MIN_OFFSET, &[("topic", "t"), ("queueId", "0")], (0, Some("0")));
}

#[test]
fn a_new_group_starts_at_offset_zero_even_for_cold_messages() {
    // With this setting, every message except the newest counts as cold (not in memory).
    let mut broker = TestBroker::with_config("accessMessageInMemoryMaxRatio = 0");
    broker.create_topic("t");
    (0..3).for_each(|_| drop(broker.produce("t", 0, "old", "")));
    let mut query_offset = |queue: &str| {
        let fields = [("consumerGroup", "new"), ("topic", "t"), ("queueId", queue)];
        let response = broker.call(QUERY_CONSUMER_OFFSET, &fields, "");
        (response.code, response.ext.get("offset").map(str::to_owned))
    };
    assert_eq!(query_offset("0"), (0, Some("0".to_owned())));
    // An empty queue also yields 0, because after QUERY_NOT_FOUND the client would query the max offset and start
    // there, skipping any message that arrived in between.
    assert_eq!(query_offset("1"), (0, Some("0".to_owned())));
    assert_eq!(query_offset("2"), (22, None), "the topic has no such queue");
}

#[test]
fn a_pull_can_commit_an_offset() {
    let mut broker = broker_with_consumer();
    broker.produce("t", 0, "one", "");
    pull(&mut broker, "0", "1");
    assert_eq!(broker.machine.core.consumer_state.offsets.get("t", "g", QueueId(0)).map(|offset| offset.0), Some(1));
}

#[test]
fn messages_are_found_by_offset_key_and_time() {
    let mut broker = broker_with_consumer();
    broker.produce("t", 0, "one", "KEYS\u{1}k1 k2\u{2}");
    broker.advance_millis(1_000);
    broker.produce("t", 0, "two", "KEYS\u{1}k2\u{2}");
    broker.advance_millis(1_000);
    let time = (broker.now.wall.0 - 1_000).to_string();
    let by_time =
        broker.call(SEARCH_OFFSET_BY_TIMESTAMP, &[("topic", "t"), ("queueId", "0"), ("timestamp", &time)], "");
    assert_eq!(by_time.ext.get("offset"), Some("1"));
    assert_eq!(broker.call(VIEW_MESSAGE_BY_ID, &[("offset", "0")], "").code, 0);
    assert_eq!(broker.call(VIEW_MESSAGE_BY_ID, &[("offset", "5")], "").code, 1);
    let end_time = (broker.now.wall.0 + 1).to_string();
    let query_fields = |key| {
        [("topic", "t"), ("key", key), ("maxNum", "32"), ("beginTimestamp", "0"), ("endTimestamp", end_time.as_str())]
    };
    let match_counts: Vec<_> =
        ["k1", "k2"].map(|name| broker.call(QUERY_MESSAGE, &query_fields(name), "").body.pieces().len()).to_vec();
    assert_eq!(match_counts, [1, 2]);
    assert_eq!(response_parts(&broker.call(QUERY_MESSAGE, &query_fields("k3"), "")).0, 22);
}

#[test]
fn a_pull_whose_filter_changes_during_its_read_is_not_held() {
    let (mut broker, _) = broker_with_sql_filter("a = 1");
    let (id, read_results) = broker.send_in_single_turn(command(PULL_MESSAGE, &pull_fields("t", "0", "0", "2"), ""));
    broker.heartbeat(1, "g", &["t"]);
    read_results.into_iter().for_each(|event| broker.handle_event(event));
    assert_eq!(pull_result(&mut broker, id), (19, "0".to_owned(), 0));
}

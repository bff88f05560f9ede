//! Tests of lite topics, using a broker core on a real store.
//!
//! Each letter is a lite topic: `send(_, "ab")` sends one message to `a` and one to `b`. `a1` is the message at offset
//! 1 of `a`, and each `+` after it marks one earlier delivery. `one`, `two` and `three` are client IDs.
//!
//! Response codes: 0 is SUCCESS, 26 SUBSCRIPTION_GROUP_NOT_EXIST, 29 INVALID_PARAMETER, 208 NO_MESSAGE and 604
//! ILLEGAL_OPERATION. 2017 and 2018 mean that the quota of lite topics or of subscriptions is exceeded.

mod admin;
mod notifications;
mod ownership;
mod permissions;
mod recreation;
mod replicas;
mod snapshots;
mod unsubscribing;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use mqcontainer_config::Role;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{BrokerId, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_store::{LITE_DELETIONS_QUEUE, LiteDeletion, ReadMode};

use super::journal;
use super::pop::QUEUES_EXAMINED_PER_TURN_MAX;
use crate::FetchedTable;
use crate::basics::request::RequestId;
use crate::engine::core::{Core, LoadedMetadata};
use crate::messages::action::Action;
use crate::messages::event::Event;
use crate::tables::metadata::table::Table as _;
use crate::tables::offsets::ConsumerOffsets;
use crate::testing::{TestBroker, command, send_fields, topic_fields};

/// A broker, and the newest receipt handle that its clients hold for each message.
struct LiteFixture {
    broker: TestBroker,
    handles: BTreeMap<String, String>,
}

impl Deref for LiteFixture {
    type Target = TestBroker;

    fn deref(&self) -> &TestBroker {
        &self.broker
    }
}

impl DerefMut for LiteFixture {
    fn deref_mut(&mut self) -> &mut TestBroker {
        &mut self.broker
    }
}

/// Broker settings with which lite topics are deleted as soon as their time to live has passed.
const PROMPT_EXPIRY_CONFIG: &str = "minLiteTTl = 0\nliteTtlCheckInterval = 1";
/// A group attribute, as a JSON fragment, that allows only one subscriber per lite topic.
const EXCLUSIVE: &str = r#","+lite.sub.model":"Exclusive""#;
/// A group attribute, as a JSON fragment, that subscribes the group to all lite topics.
const WILDCARD: &str = r#","+lite.sub.wildcard":"true""#;

/// Creates a broker with topic `t`, whose lite topics expire after a minute, and group `g` with the extra `attributes`.
fn lite_fixture(config_lines: &str, attributes: &str) -> LiteFixture {
    let mut broker = TestBroker::with_config(config_lines);
    create_parent(&mut broker);
    create_group(&mut broker, "g", attributes);
    LiteFixture { broker, handles: BTreeMap::new() }
}

fn create_group(broker: &mut TestBroker, name: &str, attributes: &str) {
    let group = format!(r#"{{"groupName":"{name}","attributes":{{"+lite.bind.topic":"t"{attributes}}}}}"#);
    assert_eq!(broker.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group).code, 0);
}

/// Creates `t`, the parent topic of all lite topics in these tests.
fn create_parent(broker: &mut TestBroker) {
    let mut fields = topic_fields("t");
    fields.push(("attributes", "+message.type=LITE,+lite.topic.expiration=1"));
    assert_eq!(broker.call(request::UPDATE_AND_CREATE_TOPIC, &fields, "").code, 0);
}

/// Sends one message per letter in `names`. The letter is both the lite topic and the body. Returns the response
/// codes.
fn send(broker: &mut TestBroker, names: &str) -> Vec<i32> {
    names
        .chars()
        .map(|name| broker.produce("t", 1, &name.to_string(), &format!("__LITE_TOPIC\u{1}{name}")).code)
        .collect()
}

/// Sends a subscription request for the lite topics in `names` (one per letter), and returns the response code. `extra`
/// holds additional JSON fields.
fn subscribe(broker: &mut TestBroker, client: &str, action: &str, names: &str, extra: &str) -> i32 {
    let names: Vec<String> = names.chars().map(String::from).collect();
    let subscription =
        format!(r#""action":"{action}","clientId":"{client}","group":"g","topic":"t","liteTopicSet":{names:?}"#);
    broker
        .call(request::LITE_SUBSCRIPTION_CTL, &[], &format!(r#"{{"subscriptionSet":[{{{subscription}{extra}}}]}}"#))
        .code
}

/// Sends a POP request for lite topics and returns its id, without taking the response.
fn poll(broker: &mut TestBroker, client: &str, extra: &[(&str, &str)]) -> RequestId {
    let fields =
        [("clientId", client), ("consumerGroup", "g"), ("topic", "t"), ("maxMsgNum", "32"), ("invisibleTime", "5000")];
    broker.send(command(request::POP_LITE_MESSAGE, &[&fields, extra].concat(), ""))
}

/// Describes each message as its lite topic, its offset and one `+` per earlier delivery. Returns the response code if
/// there are no messages.
fn describe_response(response: &Command) -> String {
    let Some(counts) = response.ext.get("orderCountInfo") else { return response.code.to_string() };
    let body = response.body.to_bytes();
    let messages = records(&body, BodyCrc::Check).map(Result::unwrap).zip(counts.split(';')).map(|(record, count)| {
        let [name, offset] =
            [key::LITE_TOPIC, key::INNER_MULTI_QUEUE_OFFSET].map(|name| record.property(name).unwrap());
        format!("{name}{offset}{}", "+".repeat(count.parse().unwrap()))
    });
    messages.collect::<Vec<_>>().join(" ")
}

/// Describes the response to a poll and remembers its receipt handles.
fn take_and_describe_response(fixture: &mut LiteFixture, id: RequestId) -> String {
    let response = fixture.take_response(id).unwrap();
    let (messages, time) = (describe_response(&response), response.ext.get("popTime").unwrap_or_default());
    for message in messages.split(' ') {
        // A receipt handle lists the start offset, pop time, invisible time, revive queue, retry flag, broker name,
        // queue id and queue offset. Only the pop time matters here.
        fixture.handles.insert(message.replace('+', ""), format!("0 {time} 5000 999 0 b 0 0"));
    }
    messages
}

/// Polls once and returns the messages in the notation of `describe_response`.
fn pop(fixture: &mut LiteFixture, client: &str, extra: &[(&str, &str)]) -> String {
    let id = poll(fixture, client, extra);
    take_and_describe_response(fixture, id)
}

/// Acknowledges a message, or changes its invisible time if `extra` fields are given. Returns the response code.
fn ack_or_change_time(fixture: &mut LiteFixture, message: &str, extra: &[(&str, &str)]) -> i32 {
    let handle = fixture.handles.get(message).cloned().unwrap_or_default();
    ack_or_change_time_with_handle(fixture, message, &handle, extra)
}

fn ack_or_change_time_with_handle(broker: &mut TestBroker, message: &str, handle: &str, extra: &[(&str, &str)]) -> i32 {
    let (name, offset) = message.split_at(1);
    let fields = [
        ("consumerGroup", "g"),
        ("topic", "t"),
        ("queueId", "0"),
        ("extraInfo", handle),
        ("offset", offset),
        ("liteTopic", name),
    ];
    let code = if extra.is_empty() { request::ACK_MESSAGE } else { request::CHANGE_MESSAGE_INVISIBLETIME };
    broker.call(code, &[&fields, extra].concat(), "").code
}

/// Polls once and acknowledges all received messages.
fn consume(fixture: &mut LiteFixture, client: &str) -> String {
    let messages = pop(fixture, client, &[]);
    for message in messages.split(' ').filter(|_| messages != POLLING_TIMEOUT) {
        assert_eq!(ack_or_change_time(fixture, &message.replace('+', ""), &[]), 0);
    }
    messages
}

fn saved_offsets(broker: &TestBroker) -> Vec<u8> {
    broker.machine.core.consumer_state.offsets.to_json()
}

/// Restarts the broker with its commit log and the given consumer offsets.
fn restart(broker: &mut TestBroker, offsets: Vec<u8>) {
    broker.advance_millis(10);
    let core = &broker.machine.core;
    let loaded = LoadedMetadata {
        topics: Some(core.metadata.topics.to_json()),
        groups: Some(core.metadata.groups.to_json()),
        consumer_offsets: Some(offsets),
        ..LoadedMetadata::default()
    };
    let seed = 8;
    broker.machine.core =
        Core::new(core.context.config.clone(), core.context.view.clone(), &loaded, broker.now, seed).unwrap();
}

/// Restarts the broker with its current consumer offsets, as after a graceful shutdown.
fn restart_cleanly(broker: &mut TestBroker) {
    let offsets = saved_offsets(broker);
    restart(broker, offsets);
}

/// The names of the lite topics in the store.
fn stored_lite_topics(broker: &TestBroker) -> String {
    broker.machine.store.view().lite_queues(None).concat().replace("%LMQ%$t$", "")
}

/// Resets the offsets of group `g` to a timestamp (-1 skips to the end), and returns the response code.
fn reset_offsets(broker: &mut TestBroker, time: i64, extra: &[(&str, &str)]) -> i32 {
    let time = time.to_string();
    let fields = [("topic", "t"), ("group", "g"), ("timestamp", &time), ("isForce", "true")];
    broker.call(request::INVOKE_BROKER_TO_RESET_OFFSET, &[&fields, extra].concat(), "").code
}

/// The response code of a poll without messages, as `describe_response` returns it.
const POLLING_TIMEOUT: &str = "210";

#[test]
fn a_client_gets_its_own_lite_topics_in_order() {
    let broker = &mut lite_fixture("", "");
    send(broker, "abac");
    subscribe(broker, "one", "COMPLETE_ADD", "ab", "");
    assert_eq!(pop(broker, "one", &[]), "a0 a1 b0");
    let waiting_poll = poll(broker, "one", &[("pollTime", "3000")]);
    send(broker, "ac");
    // `a9` does not exist. The poll keeps waiting, because `a2` is not delivered while `a0` is unacknowledged.
    assert_eq!(
        (
            ack_or_change_time(broker, "a1", &[]),
            ack_or_change_time(broker, "a9", &[]),
            broker.take_response(waiting_poll)
        ),
        (0, 208, None)
    );
    ack_or_change_time(broker, "a0", &[]);
    assert_eq!(take_and_describe_response(broker, waiting_poll), "a2");
    subscribe(broker, "one", "COMPLETE_ADD", "c", "");
    broker.advance_millis(5_000);
    assert_eq!(pop(broker, "one", &[]), "c0 c1");
    let waiting_poll = poll(broker, "one", &[("pollTime", "3000")]);
    broker.advance_millis(3_000);
    assert_eq!(take_and_describe_response(broker, waiting_poll), POLLING_TIMEOUT);
}

#[test]
fn unacknowledged_messages_are_redelivered() {
    let broker = &mut lite_fixture("", "");
    for client in ["one", "two"] {
        subscribe(broker, client, "PARTIAL_ADD", "a", "");
    }
    send(broker, "aa");
    // A pop that repeats an attempt id gets the same messages again.
    assert_eq!(["1", "1", "2"].map(|id| pop(broker, "one", &[("attemptId", id)])), ["a0 a1", "a0 a1", POLLING_TIMEOUT]);
    ack_or_change_time(broker, "a0", &[]);
    ack_or_change_time(broker, "a1", &[("invisibleTime", "8000")]);
    assert_eq!(
        ack_or_change_time(broker, "a1", &[("invisibleTime", "0"), ("exactHandle", "true")]),
        208,
        "exactHandle rejects a receipt handle from before the last change of the invisible time"
    );
    let waiting_poll = poll(broker, "two", &[("pollTime", "20000")]);
    broker.advance_millis(7_999);
    assert_eq!(broker.take_response(waiting_poll), None);
    broker.advance_millis(1);
    assert_eq!(take_and_describe_response(broker, waiting_poll), "a1+");
    ack_or_change_time(broker, "a1", &[("invisibleTime", "0"), ("suspend", "true")]);
    assert_eq!(pop(broker, "one", &[]), "a1+", "a change with suspend=true does not raise the delivery count");
}

#[test]
fn wildcard_group_receives_all_lite_topics_round_robin() {
    let broker = &mut lite_fixture("", WILDCARD);
    send(broker, "aab");
    assert_eq!(["PARTIAL_ADD", "COMPLETE_ADD"].map(|action| subscribe(broker, "one", action, "", "")), [604, 0]);
    send(broker, "c");
    for expected in ["a0", "b0", "c0", "a1"] {
        assert_eq!(pop(broker, "one", &[("maxMsgNum", "1")]), expected);
        ack_or_change_time(broker, expected, &[]);
    }
}

#[test]
fn last_subscriber_owns_the_lite_topic_in_an_exclusive_group() {
    let broker = &mut lite_fixture("", EXCLUSIVE);
    send(broker, "aaa");
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    broker.recorded_actions.clear();
    for (kind, value) in [("POLICY", 3), ("TAIL_N", -2), ("OFFSET", -1), ("TIMESTAMP", -1)] {
        let option = format!(r#","offsetOption":{{"type":"{kind}","value":{value}}}"#);
        assert_eq!(subscribe(broker, "two", "PARTIAL_ADD", "a", &option), 29, "{option}");
    }
    subscribe(broker, "two", "PARTIAL_ADD", "a", r#","offsetOption":{"type":"TAIL_N","value":2}"#);
    let [Action::NotifyClient { command, .. }] = &broker.recorded_actions[..] else {
        panic!("{:?}", broker.recorded_actions)
    };
    assert_eq!((command.code, command.ext.get("clientId")), (request::NOTIFY_UNSUBSCRIBE_LITE, Some("one")));
    assert_eq!(["one", "two"].map(|client| pop(broker, client, &[])), [POLLING_TIMEOUT, "a1 a2"]);
}

#[test]
fn exceeded_limits_and_invalid_names_are_rejected() {
    let broker =
        &mut lite_fixture("enableLmqQuota = true\nmaxLmqConsumeQueueNum = 2\nmaxLiteSubscriptionCount = 2", "");
    assert_eq!(send(broker, "abca/"), [0, 0, 2017, 0, 29]);
    assert_eq!(["ab", "c", "a", "$"].map(|names| subscribe(broker, "one", "PARTIAL_ADD", names, "")), [0, 2018, 0, 29]);
    broker.create_group("unbound");
    let invalid_fields =
        [("maxMsgNum", "33"), ("consumerGroup", "unbound"), ("consumerGroup", "none"), ("topic", "TBW102")];
    assert_eq!(invalid_fields.map(|field| pop(broker, "one", &[field])), ["29", "29", "26", "29"]);
    broker.advance_millis(181_000);
    assert_eq!(
        subscribe(broker, "two", "PARTIAL_ADD", "cd", ""),
        0,
        "removing the inactive client frees its subscriptions"
    );
}

#[test]
fn lite_offsets_are_consecutive_despite_a_delay_or_a_client_supplied_offset() {
    let broker = &mut lite_fixture("", "");
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    for extra in ["DELAY\u{1}1", "INNER_MULTI_QUEUE_OFFSET\u{1}7"] {
        broker.produce("t", 0, "a", &format!("__LITE_TOPIC\u{1}a\u{2}{extra}"));
    }
    broker.advance_millis(1_000);
    assert_eq!(pop(broker, "one", &[]), "a0 a1");
}

#[test]
fn lite_topic_is_deleted_by_expiry_or_with_its_parent_and_restarts_at_zero() {
    let broker = &mut lite_fixture(PROMPT_EXPIRY_CONFIG, "");
    // Returns the lite topics in the store, and the number of queues in which the group has offsets.
    let remaining = |broker: &TestBroker| {
        (stored_lite_topics(broker), broker.machine.core.consumer_state.offsets.topics_of("g").count())
    };
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    send(broker, "ab");
    assert_eq!((pop(broker, "one", &[]), ack_or_change_time(broker, "a0", &[])), ("a0".to_owned(), 0));
    broker.advance_millis(40_000);
    send(broker, "b");
    broker.advance_millis(40_000);
    assert_eq!(remaining(broker), ("b".to_owned(), 0));
    send(broker, "a");
    assert_eq!(pop(broker, "one", &[]), "a0");
    broker.call(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "");
    assert_eq!(remaining(broker), (String::new(), 0));
    create_parent(broker);
    send(broker, "a");
    assert_eq!(pop(broker, "one", &[]), "a0");
}

#[test]
fn a_gap_at_startup_expires_no_lite_topic() {
    let mut broker = lite_fixture(&format!("{PROMPT_EXPIRY_CONFIG}\ntimerWheelEnable = false"), "").broker;
    send(&mut broker, "a");
    broker.now.wall = broker.now.wall.plus(2 * 86_400_000);
    let broker = &mut broker.crash_and_reopen();
    broker.advance_millis(40_000);
    assert_eq!((stored_lite_topics(broker).as_str(), broker.machine.core.lite.holds_back_expiry()), ("a", true));
    broker.advance_millis(40_000);
    assert_eq!((stored_lite_topics(broker).as_str(), broker.machine.core.lite.holds_back_expiry()), ("", false));
}

/// Returns how many lite topic queues the broker checks for messages when each client subscribes and polls once.
fn count_examined_queues(broker: &mut LiteFixture, clients: &[&str], names: &str) -> usize {
    let before = broker.machine.core.lite.queue_check_count;
    for client in clients {
        subscribe(broker, client, "COMPLETE_ADD", names, "");
        assert_eq!(pop(broker, client, &[]), POLLING_TIMEOUT);
    }
    broker.machine.core.lite.queue_check_count - before
}

#[test]
fn an_unchanged_subscription_examines_no_queue() {
    let broker = &mut lite_fixture("", "");
    assert_eq!(["abc", "abc", "abcd"].map(|names| count_examined_queues(broker, &["one"], names)), [3, 0, 1]);
}

#[test]
fn a_wildcard_group_examines_each_lite_topic_once_and_over_several_turns() {
    let (lite_fixture, count) =
        (&mut lite_fixture("flushDiskType = \"ASYNC_FLUSH\"", WILDCARD), QUEUES_EXAMINED_PER_TURN_MAX + 100);
    lite_fixture.store_jobs_enabled = false;
    let send_request = |number| {
        let properties = format!("__LITE_TOPIC\u{1}{number}");
        command(request::SEND_MESSAGE_V2, &send_fields("t", "0", &properties), "x")
    };
    let use_fast_path = true;
    lite_fixture.send_together(&(0..count).map(send_request).collect::<Vec<_>>(), use_fast_path);
    lite_fixture.replies.clear();
    assert_eq!(reset_offsets(lite_fixture, -1, &[]), 0);
    subscribe(lite_fixture, "one", "COMPLETE_ADD", "", "");
    let first_poll = poll(lite_fixture, "one", &[]);
    assert_eq!(
        (lite_fixture.machine.core.lite.queue_check_count, lite_fixture.take_response(first_poll)),
        (QUEUES_EXAMINED_PER_TURN_MAX, None)
    );
    lite_fixture.advance_millis(0);
    assert_eq!(
        (lite_fixture.machine.core.lite.queue_check_count, take_and_describe_response(lite_fixture, first_poll)),
        (count, POLLING_TIMEOUT.to_owned())
    );
    assert_eq!(count_examined_queues(lite_fixture, &["one", "two", "three", "one"], ""), 0);
    send(lite_fixture, "z");
    assert_eq!(pop(lite_fixture, "three", &[]), "z0");
}

#[test]
fn a_resent_dead_letter_reaches_only_its_group() {
    let mut fixture = lite_fixture("", "");
    assert_eq!(subscribe(&mut fixture, "one", "PARTIAL_ADD", "a", ""), 0);
    // The last message is a copy that an application sends. Only the tools can restrict a message to one group.
    for (producer_group, group) in [("mqcontainer_tools", "other"), ("mqcontainer_tools", "g"), ("p", "other")] {
        let properties = format!("__LITE_TOPIC\u{1}a\u{2}MQC_RESENT_TO\u{1}{group}");
        let mut fields = send_fields("t", "0", &properties);
        fields.retain(|(name, _)| *name != "a");
        fields.push(("a", producer_group));
        assert_eq!(fixture.call(request::SEND_MESSAGE_V2, &fields, "x").code, 0);
    }
    assert_eq!(pop(&mut fixture, "one", &[]), "a1 a2");
}

//! Rollouts of group `g` on queue 0 of topic `t`. A message's body is its tag.

use mqcontainer_protocol::codes::{language, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::delivery_limit::INSPECTION_FIELD;
use mqcontainer_protocol::headers::pull::FILTER_UNKNOWN_FIELD;
use mqcontainer_protocol::java_hash::string_hash;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_remoting::ConnectionId;
use serde_json::json;

use crate::basics::request::RequestId;
use crate::engine::core::LoadedMetadata;
use crate::messages::event::Event;
use crate::tables::metadata::table::Table;
use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, messages, property, send, update_topic};
use crate::testing::{TestBroker, command};

const RETRIES: &str = "%RETRY%g";
const OTHER_QUEUE: &[(&str, &str)] = &[("queueId", "1")];
const NO_REDELIVERY: &[(&str, &str)] = &[("invisibleTime", "900000")];
/// The pull of a Go push consumer whose Proxy has no heartbeat of it yet.
const UNKNOWN_FILTER: &[(&str, &str)] =
    &[("subscription", "*"), ("expressionType", "TAG"), (FILTER_UNKNOWN_FIELD, "true")];

/// A consumer, whose client id and connection are both `id`.
#[derive(Clone, Copy)]
struct Member {
    id: u64,
    kind: &'static str,
    filter: &'static str,
    model: &'static str,
    reads_retries: bool,
}

const OLD: Member = Member { id: 2, kind: "TAG", filter: "paid", model: "CLUSTERING", reads_retries: true };
const NEW: Member = Member { id: 3, filter: "paid || refunded", ..OLD };
const OLD_SQL: Member = Member { kind: "SQL92", filter: "TAGS = 'paid'", ..OLD };
const NEW_SQL: Member = Member { kind: "SQL92", filter: "TAGS IN ('paid', 'refunded')", ..NEW };
const ROLLOUTS: [[Member; 2]; 4] = [[OLD, NEW], [OLD_SQL, NEW_SQL], [OLD, NEW_SQL], [OLD_SQL, NEW]];

impl Member {
    fn call(self, broker: &mut TestBroker, request: Command) -> Command {
        let id = broker.send_from(self.id, request);
        broker.take_response(id).expect("the broker responds at once")
    }

    fn join(self, broker: &mut TestBroker) {
        let codes = Vec::from_iter(self.filter.split("||").map(|tag| string_hash(tag.trim())));
        let mut subscriptions =
            vec![json!({ "topic": "t", "expressionType": self.kind, "subString": self.filter, "codeSet": codes })];
        subscriptions.extend(self.reads_retries.then(|| json!({ "topic": RETRIES, "subString": "*" })));
        let group = json!({ "groupName": "g", "messageModel": self.model, "subscriptionDataSet": subscriptions });
        let heartbeat = json!({ "clientID": self.id.to_string(), "consumerDataSet": [group] });
        assert_eq!(self.call(broker, command(request::HEART_BEAT, &[], heartbeat.to_string())).code, 0);
    }

    fn leave(self, broker: &mut TestBroker) {
        broker.handle_event(Event::ConnectionClosed(ConnectionId(self.id)));
    }

    /// Lets time pass while only this member sends heartbeats.
    fn stay(self, broker: &mut TestBroker, seconds: i64) {
        for _ in 0..seconds / 10 {
            self.join(broker);
            broker.advance_millis(10_000);
        }
    }

    fn start_pull(self, broker: &mut TestBroker, topic: &str, from: i64, sys_flag: &str) -> RequestId {
        self.start_pull_with(broker, topic, from, &[("sysFlag", sys_flag)])
    }

    fn start_pull_with(self, broker: &mut TestBroker, topic: &str, from: i64, fields: &[(&str, &str)]) -> RequestId {
        let queue = [("consumerGroup", "g"), ("topic", topic), ("queueId", "0"), ("queueOffset", &from.to_string())];
        let limits = [("maxMsgNums", "32"), ("suspendTimeoutMillis", "15000"), ("commitOffset", "0")];
        let filter = [("sysFlag", "4"), ("subVersion", "0"), ("subscription", self.filter)];
        let kind = [("expressionType", if topic == RETRIES { "TAG" } else { self.kind })];
        let fields = [&queue[..], &limits, &filter, &kind, fields].concat();
        broker.send_from(self.id, command(request::PULL_MESSAGE, &fields, ""))
    }

    /// Pulls from the start of `t` with the filter in the request.
    fn pull_stating(self, broker: &mut TestBroker, fields: &[(&str, &str)]) -> String {
        let id = self.start_pull_with(broker, "t", 0, fields);
        pulled(broker, id).expect("the broker responds at once")
    }

    /// Sends the heartbeat of a pull consumer, which lists these topics with a placeholder instead of its filter.
    fn join_listing(self, broker: &mut TestBroker, topics: &[&str]) {
        let listed =
            Vec::from_iter(topics.iter().map(|topic| json!({ "topic": topic, "subString": "*", "subVersion": 0 })));
        let group = json!({ "groupName": "g", "consumeType": "CONSUME_ACTIVELY", "subscriptionDataSet": listed });
        let heartbeat = json!({ "clientID": self.id.to_string(), "consumerDataSet": [group] });
        assert_eq!(self.call(broker, command(request::HEART_BEAT, &[], heartbeat.to_string())).code, 0);
    }

    fn pull(self, broker: &mut TestBroker, topic: &str, from: i64) -> String {
        let id = self.start_pull(broker, topic, from, "0");
        pulled(broker, id).expect("the broker responds at once")
    }

    fn start_pop(self, broker: &mut TestBroker, fields: &[(&str, &str)]) -> RequestId {
        let queue = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "-1"), ("initMode", "0")];
        let rest = [("maxMsgNums", "32"), ("invisibleTime", "5000"), ("expType", self.kind), ("exp", self.filter)];
        broker.send_from(self.id, command(request::POP_MESSAGE, &[&queue[..], &rest, fields].concat(), ""))
    }

    fn pop(self, broker: &mut TestBroker, fields: &[(&str, &str)]) -> String {
        let id = self.start_pop(broker, fields);
        popped(broker, id).expect("the broker responds at once")
    }
}

fn bodies_of(response: &Command) -> String {
    let body = response.body.to_bytes();
    Vec::from_iter(records(&body, BodyCrc::Check).map(|it| String::from_utf8_lossy(it.unwrap().body))).join(" ")
}

/// Returns the bodies and the next offset of a pull, such as `paid>3`, or `None` while it waits.
fn pulled(broker: &mut TestBroker, id: RequestId) -> Option<String> {
    let response = broker.take_response(id)?;
    let expected = [response::SUCCESS, response::PULL_NOT_FOUND, response::PULL_RETRY_IMMEDIATELY];
    assert!(expected.contains(&response.code), "{response:?}");
    Some(format!("{}>{}", bodies_of(&response), response.ext.get("nextBeginOffset").unwrap()))
}

fn popped(broker: &mut TestBroker, id: RequestId) -> Option<String> {
    let response = broker.take_response(id)?;
    assert!([response::SUCCESS, response::POLLING_TIMEOUT].contains(&response.code), "{response:?}");
    Some(bodies_of(&response))
}

fn send_tags(broker: &mut TestBroker, tags: &str) {
    for tag in tags.split_whitespace() {
        send(broker, "t", tag, &[("TAGS", tag)]);
    }
}

fn start(members: &[Member], tags: &str) -> TestBroker {
    let mut broker = broker_with_topic("enablePropertyFilter = true\nflushDiskType = \"SYNC_FLUSH\"");
    members.iter().for_each(|member| member.join(&mut broker));
    send_tags(&mut broker, tags);
    broker
}

fn lock_queue(broker: &mut TestBroker) {
    let queue = json!({ "topic": "t", "brokerName": "b", "queueId": 0 });
    let body = json!({ "consumerGroup": "g", "clientId": "2", "mqSet": [queue] });
    assert_eq!(broker.call(request::LOCK_BATCH_MQ, &[], &body.to_string()).code, 0);
}

fn has_saved_filters(broker: &TestBroker) -> bool {
    !broker.machine.core.metadata.topics.get(RETRIES).unwrap().1.attributes.is_empty()
}

#[test]
fn a_push_consumer_diverts_the_messages_of_other_members_without_an_attempt() {
    for [old, new] in ROLLOUTS {
        let mut broker = start(&[old, new], "refunded paid other refunded paid");
        assert_eq!(old.pull(&mut broker, "t", 0), "paid paid>5");
        for copy in messages(&broker, RETRIES) {
            assert_eq!((copy.reconsume_times, property(&copy, "RETRY_TOPIC")), (0, Some("t")));
        }
        assert_eq!(new.pull(&mut broker, RETRIES, 0), "refunded refunded>2");
    }
}

#[test]
fn a_pull_moves_on_only_once_its_copies_are_durable() {
    let mut broker = start(&[OLD, NEW], "refunded");
    broker.store_jobs_enabled = false;
    let timed_out = OLD.start_pull(&mut broker, "t", 0, "0");
    advance_seconds(&mut broker, 10);
    assert_eq!(broker.take_response(timed_out).unwrap().code, response::FLUSH_DISK_TIMEOUT);
    let id = OLD.start_pull(&mut broker, "t", 0, "0");
    assert_eq!(pulled(&mut broker, id), None);
    broker.store_jobs_enabled = true;
    advance_seconds(&mut broker, 1);
    assert_eq!(pulled(&mut broker, id).unwrap(), ">1");
}

#[test]
fn a_copy_for_another_member_does_not_hold_up_the_retry_queue() {
    let (old, new) = (Member { filter: "a || b", ..OLD }, Member { filter: "b || c", ..NEW });
    let mut broker = start(&[old, new], "c b a");
    assert_eq!(old.pull(&mut broker, "t", 0), "b a>3");
    assert_eq!(new.pull(&mut broker, "t", 2), ">3");
    assert_eq!(old.pull(&mut broker, RETRIES, 0), "a>2");
    advance_seconds(&mut broker, 7);
    assert_eq!(new.pull(&mut broker, RETRIES, 2), "c>3");
    assert!(messages(&broker, RETRIES).iter().all(|copy| copy.reconsume_times == 0));
}

#[test]
fn a_requeued_message_returns_after_a_growing_delay() {
    let mut broker = start(&[OLD, NEW], "refunded");
    assert_eq!(OLD.pull(&mut broker, "t", 0), ">1");
    for (from, delay_seconds) in (0_i64..).zip([5_i64, 5, 5, 5, 10]) {
        let next = format!(">{}", from + 1);
        assert_eq!(OLD.pull(&mut broker, RETRIES, from), next);
        advance_seconds(&mut broker, delay_seconds - 1);
        assert_eq!(NEW.pull(&mut broker, RETRIES, from + 1), next);
        advance_seconds(&mut broker, 3);
    }
    // The copy outlasts the end of the rollout.
    OLD.leave(&mut broker);
    NEW.stay(&mut broker, 140);
    assert!(!has_saved_filters(&broker));
    assert_eq!(NEW.pull(&mut broker, RETRIES, 5), "refunded>6");
}

#[test]
fn a_member_that_restarts_during_a_rollout_misses_nothing() {
    for [old, new] in ROLLOUTS {
        let mut broker = start(&[old, new], "");
        new.leave(&mut broker);
        old.stay(&mut broker, 60);
        send_tags(&mut broker, "refunded other paid");
        assert_eq!(old.pull(&mut broker, "t", 0), "paid>3");
        assert_eq!(old.pull(&mut broker, RETRIES, 0), ">1");
        advance_seconds(&mut broker, 7);
        let restarted = Member { id: 4, ..new };
        restarted.join(&mut broker);
        assert_eq!(restarted.pull(&mut broker, RETRIES, 1), "refunded>2");

        restarted.leave(&mut broker);
        old.stay(&mut broker, 140);
        send_tags(&mut broker, "refunded paid");
        assert_eq!(old.pull(&mut broker, "t", 3), "paid>5");
        assert_eq!(messages(&broker, RETRIES).len(), 2, "the departed filter has expired");
    }
}

#[test]
fn a_copy_becomes_a_dead_letter_once_the_group_has_dropped_its_tag() {
    let mut broker = start(&[OLD, NEW], "refunded");
    assert_eq!(OLD.pull(&mut broker, "t", 0), ">1");
    assert_eq!(OLD.pull(&mut broker, RETRIES, 0), ">1");
    NEW.leave(&mut broker);
    OLD.stay(&mut broker, 140);
    // A dead letter is not out of order.
    lock_queue(&mut broker);
    assert_eq!(OLD.pull(&mut broker, RETRIES, 1), ">2");
    let [letter] = &messages(&broker, "%DLQ%g")[..] else { panic!("expected one dead letter") };
    assert_eq!((&letter.body[..], letter.reconsume_times), (&b"refunded"[..], 0));
    assert_eq!(["RETRY_TOPIC", "DELAY", "DIVERTED"].map(|name| property(letter, name)), [Some("t"), None, None]);
    advance_seconds(&mut broker, 20);
    assert_eq!(OLD.pull(&mut broker, RETRIES, 2), ">2");
}

#[test]
fn the_retry_of_a_new_member_waits_for_a_subscriber_but_is_never_skipped() {
    let mut broker = start(&[OLD, NEW], "refunded");
    assert_eq!(OLD.pull(&mut broker, "t", 0), ">1");
    let id = NEW.start_pull(&mut broker, RETRIES, 0, "0");
    let body = broker.take_response(id).unwrap().body.to_bytes();
    let offset = records(&body, BodyCrc::Check).next().unwrap().unwrap().physical_offset.to_string();
    let fields = [("offset", &*offset), ("group", "g"), ("delayLevel", "1"), ("maxReconsumeTimes", "16")];
    assert_eq!(broker.call(request::CONSUMER_SEND_MSG_BACK, &fields, "").code, 0);
    advance_seconds(&mut broker, 2);
    assert_eq!(bodies(&broker, RETRIES), "refundedrefunded");
    assert_eq!(OLD.pull(&mut broker, RETRIES, 1), ">2");
    NEW.leave(&mut broker);
    OLD.stay(&mut broker, 140);
    assert_eq!(OLD.pull(&mut broker, RETRIES, 2), "refunded>3");
}

#[test]
fn a_pull_stops_if_a_copy_would_be_out_of_order_unread_or_refused() {
    let obstacles: [fn(&mut TestBroker); 4] = [
        lock_queue,
        |broker| Member { reads_retries: false, ..NEW }.join(broker),
        |broker| assert_eq!(Member { id: 4, ..NEW }.pull_stating(broker, OTHER_QUEUE), ">0"),
        |broker| update_topic(broker, RETRIES, &[("perm", "4")]),
    ];
    for prepare in obstacles {
        let mut broker = start(&[OLD, NEW], "paid other refunded paid");
        prepare(&mut broker);
        assert_eq!(OLD.pull(&mut broker, "t", 0), "paid>2");
        assert_eq!(OLD.pull(&mut broker, "t", 2), ">2");
        assert_eq!(bodies(&broker, RETRIES), "");
    }
}

#[test]
fn an_ordered_or_lite_pull_waits_for_a_restart_but_not_for_a_dropped_tag() {
    for is_ordered in [true, false] {
        let [old, new] = [OLD, NEW].map(|member| Member { reads_retries: is_ordered, ..member });
        let mut broker = start(&[old, new], "");
        new.leave(&mut broker);
        send_tags(&mut broker, "refunded paid");
        for (seconds, expected) in [(0, ">0"), (100, ">0"), (40, "paid>2")] {
            old.stay(&mut broker, seconds);
            if is_ordered {
                lock_queue(&mut broker);
            }
            assert_eq!(old.pull(&mut broker, "t", 0), expected, "after another {seconds} s");
        }
        assert_eq!((bodies(&broker, RETRIES).as_str(), has_saved_filters(&broker)), ("", false));
    }
}

#[test]
fn a_pop_waits_for_a_restart_but_not_for_a_dropped_tag() {
    for order in ["false", "true"] {
        let fields = [("order", order), ("pollTime", "60000")];
        let mut broker = start(&[OLD, NEW], "");
        NEW.leave(&mut broker);
        send_tags(&mut broker, "refunded");
        OLD.stay(&mut broker, 100);
        assert_eq!(OLD.pop(&mut broker, &fields[..1]), "");
        let restarted = Member { id: 4, ..NEW };
        assert_eq!(restarted.pop(&mut broker, &fields[..1]), "refunded");

        let mut broker = start(&[OLD, NEW], "refunded paid");
        NEW.leave(&mut broker);
        OLD.stay(&mut broker, 100);
        let id = OLD.start_pop(&mut broker, &fields);
        assert_eq!(popped(&mut broker, id), None);
        OLD.stay(&mut broker, 40);
        assert_eq!(popped(&mut broker, id).unwrap(), "paid");
    }
}

#[test]
fn a_group_that_has_never_disagreed_does_not_wait_for_a_former_filter() {
    let mut broker = start(&[NEW], "refunded paid");
    NEW.leave(&mut broker);
    OLD.join(&mut broker);
    assert_eq!(OLD.pull(&mut broker, "t", 0), "paid>2");
    assert_eq!((bodies(&broker, RETRIES).as_str(), has_saved_filters(&broker)), ("", false));
}

#[test]
fn a_pull_states_a_filter_that_no_heartbeat_has_reported() {
    // DefaultMQPullConsumer, a lite pull consumer that assigns its queues, and a client of Java's Proxy.
    let heartbeats: [Option<&[&str]>; 3] = [Some(&["t"]), Some(&[]), None];
    for listed in heartbeats {
        for [old, new] in ROLLOUTS.into_iter().chain([[OLD, Member { filter: "*", ..NEW }]]) {
            let mut broker = start(&[], "paid refunded paid");
            if let Some(topics) = listed {
                old.join_listing(&mut broker, topics);
                new.join_listing(&mut broker, topics);
            }
            assert_eq!(new.pull_stating(&mut broker, OTHER_QUEUE), ">0");
            assert_eq!(old.pull_stating(&mut broker, &[]), "paid>1", "{listed:?}");
            let mut broker = broker.crash_and_reopen();
            assert_eq!(old.pull_stating(&mut broker, &[]), "paid>1", "{listed:?} after a crash");
            assert_eq!(new.pull_stating(&mut broker, &[]), "paid refunded paid>3");
        }
    }
}

#[test]
fn a_pull_consumer_keeps_its_filter_until_it_gives_the_topic_up() {
    let mut broker = start(&[], "refunded paid");
    NEW.join_listing(&mut broker, &["t"]);
    assert_eq!(NEW.pull_stating(&mut broker, OTHER_QUEUE), ">0");
    for (topics, expected) in [(&["t"][..], ">0"), (&[][..], "paid>2")] {
        for _ in 0..30 {
            NEW.join_listing(&mut broker, topics);
            broker.advance_millis(10_000);
        }
        assert_eq!(OLD.pull_stating(&mut broker, &[]), expected);
    }
}

#[test]
fn pulls_over_one_connection_are_of_different_consumers_if_their_queues_differ() {
    let [old, new] = [OLD, NEW].map(|member| Member { id: 4, ..member });
    for (queue_of_new, expected) in [("1", ">0"), ("0", "paid>2")] {
        let mut broker = start(&[], "refunded paid");
        new.pull_stating(&mut broker, &[("queueId", queue_of_new)]);
        assert_eq!(old.pull_stating(&mut broker, &[]), expected);
    }
}

#[test]
fn tools_neither_wait_for_members_nor_hold_them_up() {
    for fields in [[(INSPECTION_FIELD, "true")], [("consumerGroup", "TOOLS_CONSUMER")]] {
        let mut broker = start(&[], "refunded paid");
        assert_eq!(NEW.pull_stating(&mut broker, &fields), "refunded paid>2");
        assert_eq!(Member { id: 4, ..OLD }.pull_stating(&mut broker, &fields), "paid>2");
        assert_eq!(OLD.pull_stating(&mut broker, &[]), "paid>2");
    }
}

#[test]
fn a_consumer_that_changes_its_proxy_is_served_unfiltered_only_if_its_group_agrees() {
    let moved = Member { id: 4, ..OLD };
    let alike = Member { id: 5, ..OLD };
    // The members before and after the loss of the consumer's connection, and whether it is served.
    let cases: [(&[Member], &[Member], bool); 5] = [
        (&[OLD], &[], true),
        (&[OLD], &[alike], true),
        (&[OLD, NEW], &[], false),
        (&[OLD], &[NEW], false),
        (&[OLD_SQL], &[], false),
    ];
    for (index, (before, after, is_served)) in cases.into_iter().enumerate() {
        let mut broker = start(before, "refunded paid");
        OLD.leave(&mut broker);
        after.iter().for_each(|member| member.join(&mut broker));
        let id = moved.start_pull_with(&mut broker, "t", 0, UNKNOWN_FILTER);
        let expected = if is_served { response::SUCCESS } else { response::SUBSCRIPTION_NOT_LATEST };
        assert_eq!(broker.take_response(id).unwrap().code, expected, "case {index}");
        moved.join(&mut broker);
        assert_eq!(moved.pull(&mut broker, "t", 0), "paid>2");
        assert!(!is_served || !has_saved_filters(&broker), "the placeholder is no filter");
    }
}

#[test]
fn a_pull_by_heartbeat_replaces_the_filter_of_an_earlier_request() {
    let mut broker = start(&[], "refunded paid");
    assert_eq!(Member { filter: "*", ..OLD }.pull_stating(&mut broker, &[]), "refunded paid>2");
    OLD.join(&mut broker);
    assert_eq!(OLD.pull(&mut broker, "t", 0), "paid>2");
    assert_eq!(bodies(&broker, RETRIES), "");
}

#[test]
fn a_lite_pull_consumer_stops_with_the_filter_of_its_request() {
    for members in ROLLOUTS {
        let [old, new] = members.map(|member| Member { reads_retries: false, ..member });
        let mut broker = start(&[old, new], "paid refunded paid");
        for (member, from, expected) in [(old, 0, "paid>1"), (old, 1, ">1"), (new, 1, "refunded paid>3")] {
            let id = member.start_pull(&mut broker, "t", from, "4");
            assert_eq!(pulled(&mut broker, id).unwrap(), expected);
        }
    }
}

#[test]
fn a_held_pull_respects_a_member_that_has_joined_since() {
    let mut broker = start(&[OLD], "");
    let id = OLD.start_pull(&mut broker, "t", 0, "2");
    NEW.join(&mut broker);
    send_tags(&mut broker, "refunded paid");
    assert_eq!(pulled(&mut broker, id).unwrap(), "paid>2");
    assert_eq!(bodies(&broker, RETRIES), "refunded");
}

#[test]
fn tags_with_the_same_hash_code_go_to_their_own_members() {
    let (one, other) = (Member { filter: "Aa", ..OLD }, Member { filter: "BB", ..NEW });
    let mut broker = start(&[one, other], "Aa BB");
    assert_eq!(one.pull(&mut broker, "t", 0), "Aa>2");
    assert_eq!(other.pull(&mut broker, RETRIES, 0), "BB>1");
    assert_eq!([one, other].map(|member| member.pop(&mut broker, &[])), ["Aa", "BB"]);
}

#[test]
fn a_pop_leaves_a_message_to_the_members_that_subscribe_to_it() {
    for [old, new] in ROLLOUTS {
        let mut broker = start(&[old, new], "paid other refunded");
        assert_eq!(old.pop(&mut broker, &[]), "paid");
        let (reads, waiting) = (broker.reads, [(); 3].map(|()| old.start_pop(&mut broker, &[("pollTime", "20000")])));
        assert!(broker.reads - reads <= 1, "the polls do not repeat their read");
        assert_eq!(waiting.map(|id| popped(&mut broker, id)), [None, None, None]);
        assert_eq!(new.pop(&mut broker, &[]), "refunded");
        send_tags(&mut broker, "refunded paid");
        assert_eq!(popped(&mut broker, waiting[0]), None);
        assert_eq!(new.pop(&mut broker, &[("maxMsgNums", "1")]), "refunded");
        broker.advance_millis(1_000);
        assert_eq!(Vec::from_iter(waiting.iter().filter_map(|id| popped(&mut broker, *id))), ["paid"]);
    }
}

#[test]
fn an_old_member_pops_no_retry_or_ordered_redelivery_of_a_new_one() {
    for fields in [[("order", "false")], [("order", "true")]] {
        let mut broker = start(&[OLD, NEW], "refunded");
        assert_eq!(NEW.pop(&mut broker, &fields), "refunded");
        advance_seconds(&mut broker, 7);
        assert_eq!(OLD.pop(&mut broker, &fields), "");
        assert_eq!(NEW.pop(&mut broker, &fields), "refunded");
    }
}

#[test]
fn a_pop_states_a_filter_that_no_heartbeat_has_reported() {
    let mut broker = start(&[OLD, Member { id: NEW.id, ..OLD }], "");
    let (without_heartbeats, changed) = (Member { id: 4, filter: "shipped", ..OLD }, NEW);
    assert_eq!([without_heartbeats, changed].map(|member| member.pop(&mut broker, &[])), ["", ""]);
    Member { id: NEW.id, ..OLD }.join(&mut broker);
    send_tags(&mut broker, "shipped refunded shipped paid");
    let members = [OLD, without_heartbeats, OLD, changed, OLD];
    assert_eq!(members.map(|member| member.pop(&mut broker, &[])), ["", "shipped", "", "refunded", ""]);
    without_heartbeats.leave(&mut broker);
    OLD.stay(&mut broker, 140);
    assert_eq!(OLD.pop(&mut broker, &[]), "paid");
}

#[test]
fn a_restarted_master_awaits_the_members_that_have_not_returned() {
    let too_long_to_save = Member { filter: format!("refunded || {}", "x".repeat(3_000)).leak(), ..NEW };
    for [old, new] in ROLLOUTS.into_iter().chain([[OLD, too_long_to_save]]) {
        let mut broker = start(&[old, new], "refunded paid").crash_and_reopen();
        assert_eq!(old.pop(&mut broker, &[]), "");
        old.join(&mut broker);
        assert_eq!(old.pull(&mut broker, "t", 0), ">0", "an ordered consumer may have yet to renew its lock");
        old.stay(&mut broker, 30);
        assert_eq!(old.pull(&mut broker, "t", 0), "paid>2");
        assert_eq!(old.pull(&mut broker, RETRIES, 0), ">1");
        old.stay(&mut broker, 110);
        assert_eq!(old.pop(&mut broker, &[]), "paid");
        assert!(!has_saved_filters(&broker));
    }
}

#[test]
fn a_slave_awaits_members_until_it_has_been_without_a_master_for_two_minutes() {
    let slave = "brokerRole = 'SLAVE'\nbrokerId = 1\nslaveReadEnable = true";
    let master = start(&[OLD, NEW], "refunded paid");
    let topics = Some(master.machine.core.metadata.topics.to_json());
    let mut broker = master.restart_with_config(slave).reopen_with(&LoadedMetadata { topics, ..Default::default() });
    broker.machine.core.ha.links.leader_address = Some("10.0.0.1:10912".to_owned());
    OLD.stay(&mut broker, 140);
    assert_eq!(OLD.pull(&mut broker, "t", 0), ">0");
    broker.machine.core.ha.links.leader_address = None;
    OLD.stay(&mut broker, 100);
    assert_eq!(OLD.pull(&mut broker, "t", 0), ">0");
    OLD.stay(&mut broker, 40);
    assert_eq!(OLD.pull(&mut broker, "t", 0), "paid>2");
}

#[test]
fn the_consumers_of_a_java_proxy_share_a_connection_but_not_a_filter() {
    for [old, new] in ROLLOUTS.map(|members| members.map(|member| Member { id: 4, ..member })) {
        let mut broker = start(&[], "");
        assert_eq!([new, old].map(|member| member.pop(&mut broker, &[])), ["", ""]);
        send_tags(&mut broker, "refunded");
        assert_eq!([old, new].map(|member| member.pop(&mut broker, NO_REDELIVERY)), ["", "refunded"]);
        send_tags(&mut broker, "refunded paid");
        for (seconds, expected) in [(0, ""), (100, ""), (40, "paid")] {
            advance_seconds(&mut broker, seconds);
            assert_eq!(old.pop(&mut broker, &[]), expected, "after another {seconds} s");
        }
    }
}

#[test]
fn a_member_that_pops_with_another_filter_does_not_wait_for_itself() {
    let mut broker = start(&[NEW], "");
    assert_eq!(NEW.pop(&mut broker, &[]), "");
    send_tags(&mut broker, "refunded paid");
    assert_eq!(Member { id: NEW.id, ..OLD }.pop(&mut broker, &[]), "paid");
    assert!(!has_saved_filters(&broker));
}

#[test]
fn a_pull_without_a_heartbeat_is_not_left_to_the_clients_filter_during_a_rollout() {
    let mut broker = start(&[NEW], "");
    let held = Member { id: 4, ..OLD }.start_pull(&mut broker, "t", 0, "2");
    OLD.join(&mut broker);
    send_tags(&mut broker, "refunded");
    assert_eq!(pulled(&mut broker, held).unwrap(), ">0");
    let refused = Member { id: 4, ..OLD }.start_pull(&mut broker, "t", 0, "0");
    assert_eq!(broker.take_response(refused).unwrap().code, response::SUBSCRIPTION_NOT_LATEST);
}

#[test]
fn agreeing_and_broadcasting_members_skip_as_they_read() {
    let agreeing = [Member { filter: "paid || sent", ..OLD }, Member { filter: "sent||paid", ..NEW }];
    for members in [agreeing, [OLD, NEW].map(|member| Member { model: "BROADCASTING", ..member })] {
        let mut broker = start(&members, "refunded paid");
        assert!(!has_saved_filters(&broker));
        let log_end = broker.machine.store.written();
        assert_eq!(members[0].pull(&mut broker, "t", 0), "paid>2");
        assert_eq!(broker.machine.store.written(), log_end);
        let mut broker = broker.crash_and_reopen();
        members[0].join(&mut broker);
        assert_eq!(members[0].pull(&mut broker, "t", 0), "paid>2");
    }
}

#[test]
fn the_placeholder_of_a_pull_consumer_is_no_filter() {
    let clients = [(language::JAVA, 0, "paid>2"), (language::CPP, 7, "paid>2"), (language::JAVA, 7, ">0")];
    for (language, version, expected) in clients {
        let mut broker = start(&[OLD], "refunded paid");
        let subscription = json!({ "topic": "t", "subString": "*", "subVersion": version });
        let group =
            json!({ "groupName": "g", "consumeType": "CONSUME_ACTIVELY", "subscriptionDataSet": [subscription] });
        let heartbeat = json!({ "clientID": "1", "consumerDataSet": [group] });
        let heartbeat = Command { language, ..command(request::HEART_BEAT, &[], heartbeat.to_string()) };
        assert_eq!(NEW.call(&mut broker, heartbeat).code, 0);
        assert_eq!(OLD.pull(&mut broker, "t", 0), expected, "{language} {version}");
    }
}

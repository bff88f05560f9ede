//! Tests of where a group starts on one broker. The tests decide what the other brokers know.

use mqcontainer_protocol::body::connection::GROUP_AGE_FIELD;
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::record::{self, BodyCrc};
use serde_json::json;

use crate::engine::core::LoadedMetadata;
use crate::messages::action::Action;
use crate::messages::event::Event;
use crate::tables::clients::start_surveys::{RequestedStart, StartElsewhere};
use crate::tables::metadata::table::Table;
use crate::testing::messages::expire_first_file;
use crate::testing::{TestBroker, command};

const SETTINGS: &str = "groups.expiring_prefixes = ['live-']\ngroups.idle_timeout = '1m'\n";
const IDLE_MILLIS: i64 = 60_000;

/// Gives the topic `t` three messages, each of which is named after its age in seconds.
fn with_history(mut broker: TestBroker) -> TestBroker {
    broker.create_topic("t");
    broker.finish_search_for_consumers("t");
    for (body, millis) in [("100", 70_000), ("30", 25_000), ("5", 5_000)] {
        assert_eq!(broker.produce("t", 0, body, "").code, 0);
        broker.advance_millis(millis);
    }
    broker
}

fn broker() -> TestBroker {
    with_history(TestBroker::with_config(SETTINGS))
}

fn join(broker: &mut TestBroker, group: &str, from: &str, version: i64) {
    let subscription = json!({"topic": "t", "subString": "*", "subVersion": version});
    let consumer = json!({"groupName": group, "consumeFromWhere": from, "subscriptionDataSet": [subscription]});
    let heartbeat = json!({"clientID": "c", "consumerDataSet": [consumer]});
    assert_eq!(broker.call(HEART_BEAT, &[], &heartbeat.to_string()).code, 0);
}

/// Builds a long poll that asks for the end, as those of gRPC clients do.
fn pop_request(group: &str) -> Command {
    let target = [("consumerGroup", group), ("topic", "t"), ("queueId", "-1"), ("maxMsgNums", "32")];
    let times = [("initMode", "1"), ("invisibleTime", "10000"), ("pollTime", "1000"), ("bornTime", "0")];
    command(POP_MESSAGE, &[target, times].concat(), "")
}

fn bodies(response: &Command) -> Vec<String> {
    let body = response.body.to_bytes();
    record::records(&body, BodyCrc::Check).map(|it| String::from_utf8_lossy(it.unwrap().body).into_owned()).collect()
}

fn pop(broker: &mut TestBroker, group: &str) -> Vec<String> {
    let id = broker.send(pop_request(group));
    bodies(&broker.take_response(id).unwrap())
}

fn query(group: &str) -> Command {
    command(QUERY_CONSUMER_OFFSET, &[("consumerGroup", group), ("topic", "t"), ("queueId", "0")], "")
}

fn offset(response: &Command) -> Option<i64> {
    response.ext.get("offset").map(|offset| offset.parse().unwrap())
}

fn offered_offset(broker: &mut TestBroker, group: &str) -> Option<i64> {
    let id = broker.send(query(group));
    offset(&broker.take_response(id).unwrap())
}

/// Returns the age that the broker reports to another one's survey.
fn reported_age(broker: &mut TestBroker, group: &str) -> i64 {
    let response = broker.call(GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", group)], "");
    response.ext.get(GROUP_AGE_FIELD).unwrap().parse().unwrap()
}

/// Answers the only running survey, which must concern `group`.
fn answer(broker: &mut TestBroker, group: &str, found: StartElsewhere) {
    let surveys = broker.recorded_actions.drain(..).filter_map(|action| match action {
        Action::SurveyStarts { starters } => Some(starters),
        _ => None,
    });
    let results = Vec::from_iter(surveys.flatten().map(|starter| (starter, found)));
    assert_eq!(Vec::from_iter(results.iter().map(|(starter, _)| &**starter.group())), [group]);
    broker.handle_event(Event::StartsSurveyed(results));
}

fn started(age_millis: i64) -> StartElsewhere {
    StartElsewhere { age_millis, from: Some(RequestedStart::End), ..StartElsewhere::default() }
}

#[test]
fn a_group_starts_when_it_did_on_another_broker_whichever_request_comes_first() {
    let broker = &mut broker();
    let unknown = StartElsewhere { is_incomplete: true, ..StartElsewhere::default() };
    for (found, first) in [(started(10_000), 2), (unknown, 1), (started(200_000), 0)] {
        broker.start_elsewhere = Some(found);
        let [joined, popping, pulling] = ["joined", "popping", "pulling"].map(|kind| format!("live-{kind}-{first}"));
        join(broker, &joined, "CONSUME_FROM_LAST_OFFSET", 0);
        for group in [&joined, &pulling] {
            assert_eq!(offered_offset(broker, group), Some(first), "{group}");
        }
        for group in [&joined, &popping] {
            assert_eq!(pop(broker, group), ["100", "30", "5"][first as usize..], "{group}");
        }
    }
}

#[test]
fn pops_and_queries_wait_for_the_survey_and_miss_nothing_meanwhile() {
    let broker = &mut broker();
    broker.start_elsewhere = None;
    let (query, pop) = (broker.send(query("live-1")), broker.send(pop_request("live-1")));
    broker.produce("t", 0, "new", "");
    broker.advance_millis(500);
    assert!(broker.take_response(query).is_none() && broker.take_response(pop).is_none());
    answer(broker, "live-1", started(0));
    assert_eq!(offset(&broker.take_response(query).unwrap()), Some(3));
    assert_eq!(bodies(&broker.take_response(pop).unwrap()), ["new"]);
}

#[test]
fn a_consumer_that_has_reached_no_broker_starts_when_it_subscribed() {
    let broker = &mut broker();
    let subscribed_at = broker.now.wall.0 - 10_000;
    join(broker, "live-1", "CONSUME_FROM_LAST_OFFSET", subscribed_at);
    assert_eq!(pop(broker, "live-1"), ["5"]);
    broker.advance_millis(1_000);
    assert_eq!(["live-1", "live-unknown"].map(|group| reported_age(broker, group)), [11_000, 0]);
}

#[test]
fn a_topic_that_is_subscribed_later_starts_with_the_group() {
    let broker = &mut broker();
    broker.heartbeat(1, "live-1", &[]);
    broker.produce("t", 0, "new", "");
    broker.advance_millis(20_000);
    assert_eq!(pop(broker, "live-1"), ["new"]);
}

#[test]
fn a_crash_that_loses_the_first_offsets_loses_no_message_however_long_it_lasts() {
    let mut broker = broker();
    join(&mut broker, "live-1", "CONSUME_FROM_LAST_OFFSET", 0);
    broker.produce("t", 0, "before the crash", "");
    broker.now = broker.now.plus(100 * IDLE_MILLIS);
    let broker = &mut broker.crash_and_reopen();
    broker.produce("t", 0, "after it", "");
    broker.advance_millis(5_000);
    assert_eq!(reported_age(broker, "live-1"), IDLE_MILLIS, "the other brokers must doubt too");
    assert_eq!(pop(broker, "live-1"), ["30", "5", "before the crash", "after it"]);
    broker.advance_millis(IDLE_MILLIS);
    broker.heartbeat(1, "live-2", &[]);
    assert_eq!((reported_age(broker, "live-2"), offered_offset(broker, "live-2")), (0, Some(5)));
}

#[test]
fn a_query_that_overtakes_the_heartbeat_gets_the_same_answer() {
    use RequestedStart::{End, First, Time, Unknown};
    let broker = &mut broker();
    broker.start_elsewhere = None;
    for (group, from, expected) in [
        ("time", Some(Time), None),
        ("last", Some(End), Some(0)),
        ("memberless", None, Some(0)),
        ("live-time", Some(Time), None),
        ("live-first", Some(First), Some(0)),
        ("live-last", Some(End), Some(3)),
        ("live-pull", Some(Unknown), None),
        ("live-memberless", None, None),
    ] {
        let id = broker.send(query(group));
        answer(broker, group, StartElsewhere { from, ..StartElsewhere::default() });
        assert_eq!(offset(&broker.take_response(id).unwrap()), expected, "{group}");
    }
    broker.advance_millis(1);
    assert_eq!(offered_offset(broker, "time"), None, "the client's further queues need no survey");
    let id = broker.send(query("memberless"));
    join(broker, "memberless", "CONSUME_FROM_TIMESTAMP", 0);
    answer(broker, "memberless", StartElsewhere::default());
    assert_eq!(offset(&broker.take_response(id).unwrap()), None, "the heartbeat has come meanwhile");
}

#[test]
fn a_broadcasting_group_is_not_moved_to_its_start() {
    let broker = &mut broker();
    let subscriptions = json!([{"topic": "t", "subString": "*"}]);
    let consumer = json!({"groupName": "live-1", "messageModel": "BROADCASTING", "subscriptionDataSet": subscriptions});
    broker.call(HEART_BEAT, &[], &json!({"clientID": "c", "consumerDataSet": [consumer]}).to_string());
    assert_eq!(offered_offset(broker, "live-1"), Some(0), "all its messages count as unread");
}

/// Returns a broker whose topic `t` has lost its first message, and has those of `with_history` from offset 1 on.
fn broker_after_retention() -> TestBroker {
    let mut broker = TestBroker::with_config(SETTINGS);
    broker.create_topic("t");
    broker.produce("t", 0, "lost", "");
    expire_first_file(&mut broker);
    with_history(broker)
}

/// Sends the heartbeat of Java's lite pull consumer, which is the same wherever that wants to start.
fn join_as_pull_consumer(broker: &mut TestBroker, group: &str, version: i64) {
    let subscriptions = json!([{"topic": "t", "subString": "*", "subVersion": version}]);
    let consumer = json!({"groupName": group, "consumeType": "CONSUME_ACTIVELY", "subscriptionDataSet": subscriptions});
    assert_eq!(
        broker.call(HEART_BEAT, &[], &json!({"clientID": "c", "consumerDataSet": [consumer]}).to_string()).code,
        0
    );
}

#[test]
fn an_ordinary_group_that_asks_for_the_end_starts_when_it_subscribed() {
    let broker = &mut broker_after_retention();
    let subscribed_at = broker.now.wall.0 - 40_000;
    for (group, from, expected) in [
        ("last", "CONSUME_FROM_LAST_OFFSET", Some(2)),
        ("first", "CONSUME_FROM_FIRST_OFFSET", None),
        ("time", "CONSUME_FROM_TIMESTAMP", None),
    ] {
        join(broker, group, from, subscribed_at);
        assert_eq!(offered_offset(broker, group), expected, "{group}");
    }
    join_as_pull_consumer(broker, "pull", subscribed_at);
    assert_eq!(offered_offset(broker, "pull"), None);
    assert_eq!(pop(broker, "last"), ["30", "5"]);
    join(broker, "recent", "CONSUME_FROM_LAST_OFFSET", subscribed_at + 39_000);
    assert_eq!(pop(broker, "recent"), ["5"], "a pop still gets the newest message");
    let end = broker.call(GET_MAX_OFFSET, &[("topic", "t"), ("queueId", "0")], "");
    assert_eq!(offset(&end), Some(4), "`seekToEnd` asks on a member's connection");
}

#[test]
fn an_ordinary_group_gets_what_a_returning_broker_took_before_any_heartbeat() {
    let broker = &mut broker_after_retention().crash_and_reopen();
    broker.finish_search_for_consumers("t");
    for body in ["a", "b"] {
        broker.produce("t", 0, body, "");
    }
    broker.advance_millis(5_000);
    assert_eq!(offered_offset(broker, "memberless"), None, "it may be a pull consumer that wants the oldest message");
    broker.start_elsewhere = Some(started(0));
    assert_eq!(offered_offset(broker, "pulling"), Some(2));
    assert_eq!(pop(broker, "popping"), ["30", "5", "a", "b"]);
    broker.advance_millis(IDLE_MILLIS);
    assert_eq!(offered_offset(broker, "later"), None);
    assert_eq!(pop(broker, "later"), ["b"]);
}

#[test]
fn a_pull_consumer_of_an_expiring_group_chooses_its_start() {
    let broker = &mut broker();
    join_as_pull_consumer(broker, "live-1", 0);
    assert_eq!(offered_offset(broker, "live-1"), None);
    let other_queue = [("consumerGroup", "live-1"), ("topic", "t"), ("queueId", "1"), ("commitOffset", "0")];
    assert_eq!(broker.call(UPDATE_CONSUMER_OFFSET, &other_queue, "").code, 0);
    join_as_pull_consumer(broker, "live-1", 0);
    assert_eq!(offered_offset(broker, "live-1"), None, "a heartbeat starts none of its further queues");
    broker.start_elsewhere = Some(started(200_000));
    join_as_pull_consumer(broker, "live-2", 0);
    assert_eq!(offered_offset(broker, "live-2"), None);
    assert_eq!(start_at_end(broker, "live-2"), 0);
}

fn ask_for(broker: &mut TestBroker, code: i32) -> i64 {
    offset(&broker.call(code, &[("topic", "t"), ("queueId", "0")], "")).unwrap()
}

fn pull_request(group: &str, from: i64) -> Command {
    let from = from.to_string();
    let target = [("consumerGroup", group), ("topic", "t"), ("queueId", "0"), ("queueOffset", from.as_str())];
    command(PULL_MESSAGE, &[&target[..], &[("maxMsgNums", "32"), ("sysFlag", "4"), ("subscription", "*")]].concat(), "")
}

fn next_offset(response: &Command) -> i64 {
    response.ext.get("nextBeginOffset").unwrap().parse().unwrap()
}

/// Fetches the end, pulls there, and returns the offset of the next pull.
fn start_at_end(broker: &mut TestBroker, group: &str) -> i64 {
    let end = ask_for(broker, GET_MAX_OFFSET);
    let id = broker.send(pull_request(group, end));
    next_offset(&broker.take_response(id).unwrap())
}

#[test]
fn a_start_at_the_end_is_moved_back_once_and_a_seek_never() {
    let broker = &mut broker();
    assert_eq!(start_at_end(broker, "new"), 3);
    broker.start_elsewhere = Some(started(10_000));
    assert_eq!(["g", "g", "sibling", "TOOLS_CONSUMER"].map(|group| start_at_end(broker, group)), [2, 3, 2, 3]);
    ask_for(broker, GET_MIN_OFFSET);
    assert_eq!(start_at_end(broker, "seeking"), 3);
}

#[test]
fn the_pull_of_an_unknown_broadcasting_consumer_waits_for_its_heartbeat_but_not_for_ever() {
    let broker = &mut broker();
    broker.start_elsewhere = Some(StartElsewhere { is_broadcasting: true, ..started(10_000) });
    ask_for(broker, GET_MAX_OFFSET);
    let id = broker.send(pull_request("g", 3));
    assert!(broker.take_response(id).is_none());
    broker.advance_millis(3_000);
    assert_eq!(next_offset(&broker.take_response(id).unwrap()), 3);
    broker.advance_millis(35_000);
    let id = broker.send(pull_request("g", 3));
    assert!(broker.take_response(id).is_some());
}

#[test]
fn a_slave_that_has_given_the_end_moves_the_first_pull_back_but_serves_no_other() {
    let master = broker();
    let topics = Some(master.machine.core.metadata.topics.to_json());
    let slave = master.restart_with_config(&format!("{SETTINGS}brokerRole = 'SLAVE'\nbrokerId = 1"));
    let slave = &mut slave.reopen_with(&LoadedMetadata { topics, ..Default::default() });
    assert_eq!(start_at_end(slave, "g"), 1, "a slave starts `groups.idle_timeout` before its last message");
    for (group, from) in [("g", 1), ("g", 3), ("other", 2)] {
        let id = slave.send(pull_request(group, from));
        assert_eq!(slave.take_response(id).unwrap().code, response::SYSTEM_BUSY, "{group} {from}");
    }
}

#[test]
fn a_new_master_moves_back_only_the_consumers_that_were_starting() {
    let broker = &mut with_history(TestBroker::new()).crash_and_reopen();
    let pull_at_end = |broker: &mut TestBroker, group: &str, age_millis: i64| {
        join_as_pull_consumer(broker, group, broker.now.wall.0 - age_millis);
        let id = broker.send(pull_request(group, 3));
        next_offset(&broker.take_response(id).unwrap())
    };
    assert_eq!(pull_at_end(broker, "starting", 10_000), 2);
    assert_eq!(pull_at_end(broker, "starting", 10_000), 3, "it is moved once");
    assert_eq!(pull_at_end(broker, "restarted", 0), 3);
    assert_eq!(pull_at_end(broker, "running", 61_000), 3);
    ask_for(broker, GET_MIN_OFFSET);
    ask_for(broker, GET_MAX_OFFSET);
    assert_eq!(pull_at_end(broker, "seeking", 10_000), 3);
}

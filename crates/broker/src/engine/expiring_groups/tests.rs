//! Tests of expiring groups on one broker. The tests answer its surveys.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_protocol::body::connection::GROUP_IN_USE_FIELD;
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::forwarded;
use mqcontainer_protocol::record::{self, BodyCrc};
use mqcontainer_protocol::topic_name::RETRY_PREFIX;
use mqcontainer_remoting::ConnectionId;

use crate::engine::core::LoadedMetadata;
use crate::messages::action::Action;
use crate::messages::event::Event;
use crate::tables::clients::idle_groups::GroupSurvey;
use crate::tables::metadata::table::Table as _;
use crate::testing::{TestBroker, command};

const SETTINGS: &str = "groups.expiring_prefixes = ['live-', 'CID_']\ngroups.idle_timeout = '1m'\n";
const SWEEP_MILLIS: i64 = 10_000;
/// The sweep that finds a group unused, and those of the idle time.
const SWEEPS_UNTIL_EXPIRY: usize = 7;

/// Creates a broker whose topic `t` has the message `old`, and that creates only expiring groups on first use.
fn broker() -> TestBroker {
    let mut broker = TestBroker::with_config(&format!("{SETTINGS}autoCreateSubscriptionGroup = false"));
    broker.create_topic("t");
    broker.finish_search_for_consumers("t");
    broker.produce("t", 0, "old", "");
    broker.advance_millis(1);
    broker
}

fn take_survey(broker: &mut TestBroker) -> Option<Vec<Arc<str>>> {
    // A sweep may need a second turn.
    broker.advance_millis(0);
    std::mem::take(&mut broker.recorded_actions).into_iter().find_map(|action| match action {
        Action::SurveyGroups { groups } => Some(groups),
        _ => None,
    })
}

fn answer(broker: &mut TestBroker, unused: Result<Vec<Arc<str>>, String>) {
    broker.handle_event(Event::GroupsSurveyed(GroupSurvey { unused }));
}

/// Lets the time of some sweeps pass. No other broker uses a group.
fn sweep(broker: &mut TestBroker, count: usize) {
    for _ in 0..count {
        broker.advance_millis(SWEEP_MILLIS);
        while let Some(groups) = take_survey(broker) {
            answer(broker, Ok(groups));
        }
    }
}

/// Returns the groups of the survey that begins when they have been idle for long enough.
fn await_survey(broker: &mut TestBroker) -> Vec<Arc<str>> {
    (0..SWEEPS_UNTIL_EXPIRY).for_each(|_| broker.advance_millis(SWEEP_MILLIS));
    take_survey(broker).unwrap()
}

fn exists(broker: &TestBroker, group: &str) -> bool {
    broker.machine.core.metadata.groups.get(group).is_some()
}

fn retry_topics(broker: &TestBroker) -> Vec<String> {
    let names = broker.machine.core.metadata.topics.names_from(RETRY_PREFIX.into());
    names.filter(|name| name.starts_with(RETRY_PREFIX)).map(ToString::to_string).collect()
}

fn leave(broker: &mut TestBroker) {
    broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
}

fn join_and_leave(broker: &mut TestBroker, group: &str) {
    broker.heartbeat(1, group, &["t"]);
    leave(broker);
}

fn heartbeat_request(group: &str, from: &str) -> Command {
    let subscriptions = r#"[{"topic":"t","subString":"*"}]"#;
    let data =
        format!(r#"{{"groupName":"{group}","consumeFromWhere":"{from}","subscriptionDataSet":{subscriptions}}}"#);
    command(HEART_BEAT, &[], format!(r#"{{"clientID":"c","consumerDataSet":[{data}]}}"#))
}

/// Builds a pop that asks for the end, as those of gRPC clients do.
fn pop_request(group: &str, invisible_millis: &str, poll_millis: &str) -> Command {
    let target = [("consumerGroup", group), ("topic", "t"), ("queueId", "-1"), ("maxMsgNums", "32")];
    let times = [("initMode", "1"), ("invisibleTime", invisible_millis), ("pollTime", poll_millis), ("bornTime", "0")];
    command(POP_MESSAGE, &[target, times].concat(), "")
}

fn pop(broker: &mut TestBroker, group: &str) -> Vec<String> {
    let id = broker.send(pop_request(group, "10000", "0"));
    let body = broker.take_response(id).unwrap().body.to_bytes();
    record::records(&body, BodyCrc::Check).map(|it| String::from_utf8_lossy(it.unwrap().body).into_owned()).collect()
}

fn offered_offset(broker: &mut TestBroker, group: &str, topic: &str) -> Option<i64> {
    let response =
        broker.call(QUERY_CONSUMER_OFFSET, &[("consumerGroup", group), ("topic", topic), ("queueId", "0")], "");
    response.ext.get("offset").map(|offset| offset.parse().unwrap())
}

/// Returns what the broker tells another one's survey about a group without connections.
fn objects_to_expiry(broker: &mut TestBroker, group: &str) -> bool {
    broker.call(GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", group)], "").ext.get(GROUP_IN_USE_FIELD).is_some()
}

/// Returns the expiring groups that have a series of lag, deliveries or connections.
fn groups_with_series(broker: &mut TestBroker) -> BTreeSet<String> {
    let snapshot = broker.metrics_snapshot();
    let groups = snapshot.lags.iter().map(|it| &it.group).chain(snapshot.outgoing.iter().map(|it| &it.group));
    let groups = groups.chain(snapshot.consumers.iter().map(|it| &it.group));
    groups.filter(|group| group.starts_with("live-")).map(ToString::to_string).collect()
}

#[test]
fn a_group_is_created_on_first_use_and_starts_at_the_end() {
    let broker = &mut broker();
    broker.heartbeat(1, "other", &["t"]);
    broker.heartbeat(1, "live-joined", &["t"]);
    assert_eq!(pop(broker, "live-popping"), [""; 0]);
    assert_eq!(["other", "live-joined", "live-popping"].map(|group| exists(broker, group)), [false, true, true]);
    broker.produce("t", 0, "new", "");
    broker.heartbeat(1, "live-joined", &["t"]);
    assert_eq!(offered_offset(broker, "live-joined", "t"), Some(1), "the first heartbeat has fixed the start");
    for group in ["live-joined", "live-popping"] {
        assert_eq!(pop(broker, group), ["new"], "{group}");
    }
    broker.advance_millis(1);
    broker.heartbeat(1, "live-pulling", &[]);
    assert_eq!(offered_offset(broker, "live-pulling", "t"), Some(2));
}

#[test]
fn a_client_may_ask_for_another_start() {
    let broker = &mut broker();
    for (group, from, offer) in
        [("live-first", "CONSUME_FROM_FIRST_OFFSET", Some(0)), ("live-time", "CONSUME_FROM_TIMESTAMP", None)]
    {
        broker.send(heartbeat_request(group, from));
        assert!(exists(broker, group));
        assert_eq!(offered_offset(broker, group, "t"), offer, "{group}");
    }
}

#[test]
fn a_group_skips_nothing_in_a_topic_that_is_newer_than_itself() {
    let broker = &mut broker();
    broker.heartbeat(1, "live-waiting", &["u"]);
    broker.create_topic("u");
    broker.produce("u", 0, "x", "");
    broker.advance_millis(1_000);
    broker.heartbeat(1, "live-waiting", &["u"]);
    broker.heartbeat(3, "live-later", &["u"]);
    let groups = ["live-waiting", "live-later"];
    assert_eq!(groups.map(|group| offered_offset(broker, group, "u")), [Some(0), Some(1)]);
}

#[test]
fn an_idle_group_is_deleted_with_its_retry_topics_but_not_its_dead_letters() {
    let broker = &mut broker();
    broker.create_group("ordinary");
    broker.heartbeat(1, "live-1", &["t"]);
    broker.produce("t", 0, "unacknowledged", "");
    assert_eq!(pop(broker, "live-1").len(), 1);
    let send_back =
        [("offset", "0"), ("group", "live-1"), ("delayLevel", "-1"), ("originTopic", "t"), ("maxReconsumeTimes", "16")];
    assert_eq!(broker.call(CONSUMER_SEND_MSG_BACK, &send_back, "").code, 0);
    leave(broker);
    sweep(broker, SWEEPS_UNTIL_EXPIRY - 1);
    assert_eq!(retry_topics(broker), ["%RETRY%live-1", "%RETRY%live-1_t"]);
    sweep(broker, 1);
    assert_eq!(retry_topics(broker), [""; 0]);
    assert_eq!(["live-1", "ordinary", "CID_ONSAPI_PULL"].map(|group| exists(broker, group)), [false, true, true]);
    assert_eq!(broker.machine.core.consumer_state.offsets.topics_of("live-1").count(), 0);
    assert!(broker.machine.core.metadata.topics.get("%DLQ%live-1").is_some());
}

#[test]
fn a_group_that_is_connected_paused_or_polling_stays() {
    let broker = &mut broker();
    let groups = ["live-connected", "live-paused", "live-held", "live-popping", "live-committing"];
    broker.heartbeat(2, "live-connected", &["t"]);
    let paused = r#"{"groupName":"live-paused","attributes":{"+consume.paused":"true"}}"#;
    assert_eq!(broker.call(UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], paused).code, 0);
    broker.send(pop_request("live-held", "10000", "120000"));
    let commit = [("consumerGroup", "live-committing"), ("topic", "t"), ("queueId", "0"), ("commitOffset", "0")];
    for _ in 0..2 {
        pop(broker, "live-popping");
        assert_eq!(broker.call(UPDATE_CONSUMER_OFFSET, &commit, "").code, 0);
        sweep(broker, 5);
        assert_eq!(groups.map(|group| exists(broker, group)), [true; 5]);
    }
    // Meanwhile, the heartbeat and the poll time out.
    sweep(broker, 4 + SWEEPS_UNTIL_EXPIRY);
    assert_eq!(groups.map(|group| exists(broker, group)), [false, true, false, false, false]);
}

#[test]
fn every_request_of_a_consumer_keeps_its_group_but_watching_does_not() {
    let queue = [("consumerGroup", "live-1"), ("topic", "t"), ("queueId", "0")];
    let with_queue = |code, fields: &[(&str, &str)]| command(code, &[&queue[..], fields].concat(), "");
    let ack = r#"{"acks":[{"c":"live-1","t":"t","r":"0","so":0,"q":0,"rq":0,"pt":1,"it":1,"b":"AQ=="}]}"#;
    let lock = r#"{"consumerGroup":"live-1","clientId":"c","mqSet":[]}"#;
    let lite = r#"{"subscriptionSet":[{"action":"COMPLETE_ADD","clientId":"c","group":"live-1","topic":"t"}]}"#;
    let send_back = [("offset", "0"), ("group", "live-1"), ("delayLevel", "0"), ("maxReconsumeTimes", "16")];
    let lite_ack = [("liteTopic", "ann"), ("offset", "0"), ("extraInfo", "0 1 1 0 0 b 0 0")];
    for (request, is_kept) in [
        (command(BATCH_ACK_MESSAGE, &[], ack), true),
        (command(LOCK_BATCH_MQ, &[], lock), true),
        (command(LITE_SUBSCRIPTION_CTL, &[], lite), true),
        (command(CONSUMER_SEND_MSG_BACK, &send_back, ""), true),
        (command(QUERY_ASSIGNMENT, &[], r#"{"consumerGroup":"live-1","topic":"t","clientId":"c"}"#), true),
        (with_queue(ACK_MESSAGE, &lite_ack), true),
        (with_queue(QUERY_CONSUMER_OFFSET, &[]), true),
        (with_queue(QUERY_CONSUMER_OFFSET, &[("setZeroIfNotFound", "false")]), false),
        (with_queue(GET_CONSUMER_CONNECTION_LIST, &[]), false),
        (with_queue(GET_CONSUME_STATS, &[]), false),
    ] {
        let (broker, code) = (&mut broker(), request.code);
        join_and_leave(broker, "live-1");
        sweep(broker, SWEEPS_UNTIL_EXPIRY - 1);
        broker.send(request);
        sweep(broker, SWEEPS_UNTIL_EXPIRY - 1);
        assert_eq!(exists(broker, "live-1"), is_kept, "request {code}");
    }
}

#[test]
fn a_group_stays_unless_the_survey_succeeds_and_nothing_has_changed_meanwhile() {
    let broker = &mut broker();
    join_and_leave(broker, "live-1");
    for unused in [Ok(Vec::new()), Err("no route to host".to_owned())] {
        await_survey(broker);
        answer(broker, unused);
        assert!(exists(broker, "live-1"));
    }
    let groups = await_survey(broker);
    join_and_leave(broker, "live-1");
    answer(broker, Ok(groups));
    assert!(exists(broker, "live-1"));
    let groups = await_survey(broker);
    answer(broker, Ok(groups));
    assert!(!exists(broker, "live-1"));
}

#[test]
fn a_restart_begins_the_idle_time_again_and_a_suspension_does_not_count() {
    let mut broker = broker();
    join_and_leave(&mut broker, "live-1");
    sweep(&mut broker, SWEEPS_UNTIL_EXPIRY - 1);
    let groups = Some(broker.machine.core.metadata.groups.to_json());
    let topics = Some(broker.machine.core.metadata.topics.to_json());
    let broker = &mut broker.reopen_with(&LoadedMetadata { groups, topics, ..LoadedMetadata::default() });
    sweep(broker, 5);
    assert!(exists(broker, "live-1"));
    broker.heartbeat(1, "live-1", &["t"]);
    broker.advance_millis(3_600_000);
    sweep(broker, 5);
    assert!(exists(broker, "live-1"));
    sweep(broker, 2);
    assert!(!exists(broker, "live-1"));
}

#[test]
fn a_slave_deletes_nothing_but_objects_until_the_group_is_idle_there_too() {
    let slave = &mut TestBroker::with_config(&format!("{SETTINGS}brokerRole = 'SLAVE'\nbrokerId = 1"));
    let now = slave.now.wall;
    slave.machine.core.metadata.groups.find_or_create(now, "live-1", true);
    assert_eq!(["live-1", "live-unknown"].map(|group| objects_to_expiry(slave, group)), [true, false]);
    sweep(slave, SWEEPS_UNTIL_EXPIRY);
    assert!(exists(slave, "live-1") && !objects_to_expiry(slave, "live-1"));
    join_and_leave(slave, "live-1");
    assert!(objects_to_expiry(slave, "live-1"));
}

#[test]
fn a_heartbeat_that_a_former_master_replays_brings_no_deleted_group_back() {
    for group in ["live-1", "ordinary"] {
        let broker = &mut TestBroker::with_config(SETTINGS);
        broker.create_topic("t");
        broker.machine.core.clients.consumers.mark_as_relayed(ConnectionId(2));
        let heartbeat = || heartbeat_request(group, "CONSUME_FROM_LAST_OFFSET");
        let mut replay = heartbeat();
        forwarded::mark_as_replay(&mut replay);
        broker.send_from(2, replay);
        assert!(broker.machine.core.clients.consumers.get(group).is_some(), "the client may still be a member");
        broker.send_from(2, command(UNREGISTER_CLIENT, &[("clientID", "c"), ("consumerGroup", group)], ""));
        assert!(!exists(broker, group) && retry_topics(broker).is_empty(), "{group}");
        assert!(broker.machine.core.clients.consumers.last_known(group).is_none(), "{group}");
        assert!(broker.machine.core.consumer_state.offsets.topics_of(group).next().is_none(), "{group}");
        broker.send_from(2, heartbeat());
        assert!(exists(broker, group), "a new heartbeat creates {group}");
    }
}

#[test]
fn offsets_without_a_group_expire_too() {
    let broker = &mut broker();
    for group in ["live-1", "ordinary"] {
        broker.commit_offset("t", group, 0);
    }
    sweep(broker, SWEEPS_UNTIL_EXPIRY);
    let groups = broker.machine.core.consumer_state.offsets.groups_of("t");
    assert_eq!(groups.map(ToString::to_string).collect::<Vec<_>>(), ["ordinary"]);
}

#[test]
fn ten_thousand_instances_leave_nothing_behind() {
    const INSTANCES_AT_ONCE: usize = 250;
    let broker = &mut broker();
    let group_count = broker.machine.core.metadata.groups.len();
    let use_fast_path = true;
    for first in (0..10_000).step_by(INSTANCES_AT_ONCE) {
        let groups = Vec::from_iter((first..first + INSTANCES_AT_ONCE).map(|number| format!("live-{number}")));
        let heartbeats = groups.iter().map(|group| heartbeat_request(group, "CONSUME_FROM_LAST_OFFSET"));
        broker.send_together(&Vec::from_iter(heartbeats), use_fast_path);
        broker.produce("t", 0, "new", "");
        broker.replies.clear();
        // The first instance's message becomes a retry, and the others are in flight until the end.
        let pop = |group: &String| pop_request(group, if *group == groups[0] { "10000" } else { "100000" }, "0");
        broker.send_together(&Vec::from_iter(groups.iter().map(pop)), use_fast_path);
        let message_counts =
            broker.replies.drain(..).map(|(_, it)| record::records(&it.body.to_bytes(), BodyCrc::Trust).count());
        assert_eq!(Vec::from_iter(message_counts), [1; INSTANCES_AT_ONCE]);
        assert_eq!(groups_with_series(broker).len(), INSTANCES_AT_ONCE);
        leave(broker);
        sweep(broker, SWEEPS_UNTIL_EXPIRY);
    }
    assert_eq!(groups_with_series(broker), BTreeSet::new());
    assert!(broker.metrics_snapshot().incoming.iter().all(|counts| !counts.topic.starts_with(RETRY_PREFIX)));
    assert_eq!(retry_topics(broker), [""; 0]);
    let core = &broker.machine.core;
    assert_eq!(core.metadata.groups.len(), group_count);
    assert!(core.consumer_state.offsets.iter().all(|(pair, _)| !pair.group.starts_with("live-")));
    assert!(core.pop.leases().unwrap().cursors().is_empty());
    assert!(core.clients.consumers.last_known_after(None).next().is_none());
    assert_eq!(core.clients.idle_groups.group_after(""), None);
}

//! Tests of the topic and consumer group metrics that a scrape returns.

use crate::broker::engine::event::Event;
use crate::broker::metrics::snapshot::{GroupTotals, MessageKind, OTHERS, PAIR_SERIES_MAX, TOPIC_SERIES_MAX};
use crate::broker::metrics::stats::Stats;
use crate::broker::testing::{Bench, command};
use crate::protocol::body::heartbeat::{ConsumeType, ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::codes::request::*;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::protocol::json;
use crate::remoting::ConnectionId;

/// Group, topic, retry flag, message counts (lag, in flight, ready) and ages (lag, queueing).
type Lag = (String, String, bool, [i64; 3], [Option<i64>; 2]);

fn lags(bench: &mut Bench) -> Vec<Lag> {
    let shown = bench.snapshot().lags.into_iter().map(|lag| {
        let messages = [lag.lag_messages, lag.inflight_messages, lag.ready_messages];
        (lag.group.to_string(), lag.topic.to_string(), lag.is_retry, messages, [lag.lag_millis, lag.queueing_millis])
    });
    shown.collect()
}

fn lag(topic: &str, messages: [i64; 3], ages: [i64; 2]) -> Lag {
    ("g".to_owned(), topic.to_owned(), topic.starts_with("%RETRY%"), messages, ages.map(Some))
}

/// A heartbeat of a group's member.
fn heartbeat(bench: &mut Bench, connection: u64, group: &str, topics: &[&str], mode: (ConsumeType, MessageModel)) {
    let subscription = |topic: &&str| SubscriptionData {
        topic: (*topic).to_owned(),
        sub_string: "*".to_owned(),
        ..SubscriptionData::default()
    };
    let data = ConsumerData {
        group_name: group.to_owned(),
        consume_type: mode.0,
        message_model: mode.1,
        subscription_data_set: topics.iter().map(subscription).collect(),
        ..ConsumerData::default()
    };
    let heartbeat = HeartbeatData {
        client_id: format!("client-{connection}"),
        consumer_data_set: vec![data],
        ..HeartbeatData::default()
    };
    let id = bench.send_from(connection, command(HEART_BEAT, &[], json::to_java(&heartbeat)));
    assert_eq!(bench.answer(id).unwrap().code, 0);
}

const PUSH: (ConsumeType, MessageModel) = (ConsumeType::ConsumePassively, MessageModel::Clustering);

#[test]
fn lag_counts_unconsumed_messages_after_consumers_disconnect() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    heartbeat(&mut bench, 1, "g", &["t", "%RETRY%g"], PUSH);
    bench.produce("t", 0, "one", "");
    bench.produce("t", 0, "two", "");
    let retry = lag("%RETRY%g", [0; 3], [0; 2]);
    let all = lag("t", [2, 0, 2], [0; 2]);
    assert_eq!(lags(&mut bench), [retry.clone(), all], "nothing is committed yet, so nothing is consumed");
    bench.commit("t", "g", 1);
    bench.pass(3_000);
    let left = lag("t", [1, 0, 1], [3_000; 2]);
    let sorted = |mut lags: Vec<Lag>| {
        lags.sort();
        lags
    };
    assert_eq!(sorted(lags(&mut bench)), [retry.clone(), left]);
    bench.event(Event::ConnectionClosed(ConnectionId(1)));
    bench.produce("t", 0, "three", "");
    bench.pass(1_000);
    assert_eq!(sorted(lags(&mut bench)), [retry, lag("t", [2, 0, 2], [4_000; 2])]);
}

#[test]
fn offline_group_without_commits_has_lag() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    heartbeat(&mut bench, 1, "g", &["t"], PUSH);
    bench.event(Event::ConnectionClosed(ConnectionId(1)));
    bench.produce("t", 1, "x", "");
    assert_eq!(lags(&mut bench), [lag("t", [1, 0, 1], [0; 2])]);
    assert_eq!(bench.ask(DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g"), ("cleanOffset", "true")], "").code, 0);
    assert_eq!(lags(&mut bench), []);
}

#[test]
fn group_has_no_lag_in_unsubscribed_topics() {
    let mut bench = Bench::new();
    for topic in ["old", "new"] {
        bench.create_topic(topic);
        bench.produce(topic, 0, "x", "");
    }
    heartbeat(&mut bench, 1, "g", &["old"], PUSH);
    bench.commit("old", "g", 0);
    assert_eq!(lags(&mut bench), [lag("old", [1, 0, 1], [0; 2])]);
    bench.event(Event::ConnectionClosed(ConnectionId(1)));
    heartbeat(&mut bench, 2, "g", &["new"], PUSH);
    assert_eq!(lags(&mut bench), [lag("new", [1, 0, 1], [0; 2])]);
}

#[test]
fn consumers_that_store_their_own_offsets_have_no_lag() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    bench.produce("t", 0, "x", "");
    heartbeat(&mut bench, 1, "g", &["t"], (ConsumeType::ConsumeActively, MessageModel::Clustering));
    assert_eq!(lags(&mut bench), [lag("t", [0; 3], [0; 2])]);
    heartbeat(&mut bench, 1, "g", &["t"], (ConsumeType::ConsumePassively, MessageModel::Broadcasting));
    assert_eq!(lags(&mut bench), [lag("t", [0; 3], [0; 2])]);
}

#[test]
fn retry_messages_count_as_lag() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    heartbeat(&mut bench, 1, "g", &["t", "%RETRY%g"], PUSH);
    bench.produce("t", 0, "x", "");
    bench.commit("t", "g", 1);
    let send_back =
        [("offset", "0"), ("group", "g"), ("delayLevel", "1"), ("originTopic", "t"), ("maxReconsumeTimes", "16")];
    assert_eq!(bench.ask(CONSUMER_SEND_MSG_BACK, &send_back, "").code, 0);
    bench.pass(1_000);
    bench.pass(500);
    let lags = lags(&mut bench);
    assert!(lags.contains(&lag("%RETRY%g", [1, 0, 1], [500; 2])), "{lags:?}");
}

/// Checks the counters of a topic and group before their first use and after one message.
#[test]
fn counters_begin_at_0() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    heartbeat(&mut bench, 1, "g", &["t"], PUSH);
    let counts = |bench: &mut Bench| {
        let snapshot = bench.snapshot();
        let stored = snapshot.incoming.iter().filter(|counts| &*counts.topic == "t");
        let stored: Vec<_> = stored.map(|counts| (counts.kind.as_str(), counts.messages)).collect();
        let delivered = snapshot.outgoing.iter().find(|counts| (&*counts.topic, &*counts.group) == ("t", "g"));
        (stored, delivered.map(|counts| counts.totals))
    };
    let nothing = GroupTotals::default();
    assert_eq!(counts(&mut bench), (vec![("normal", 0)], Some(nothing)));
    bench.produce("t", 0, "x", "");
    let send_back =
        [("offset", "0"), ("group", "g"), ("delayLevel", "-1"), ("originTopic", "t"), ("maxReconsumeTimes", "16")];
    assert_eq!(bench.ask(CONSUMER_SEND_MSG_BACK, &send_back, "").code, 0);
    let dead = GroupTotals { sent_back: 1, dead_lettered: 1, ..nothing };
    assert_eq!(counts(&mut bench), (vec![("normal", 1)], Some(dead)));
}

/// Simulates the restart of a broker that has more topics and groups than series slots.
#[test]
fn active_topics_and_groups_have_series_right_after_a_restart() {
    let mut bench = Bench::new();
    for number in 0..=PAIR_SERIES_MAX {
        let name = format!("idle{number}");
        bench
            .machine
            .core
            .metadata
            .topics
            .put(bench.now.wall, TopicConfig { topic_name: name.clone(), ..TopicConfig::default() });
        bench.machine.core.consumption.offsets.commit(bench.now.wall, &name, "g", QueueId(0), QueueOffset(0));
    }
    bench.create_topic("used");
    heartbeat(&mut bench, 1, "g", &[], PUSH);
    bench.produce("used", 0, "x", "");
    bench.commit("used", "g", 1);
    bench.machine.core.stats = Stats::default();
    let snapshot = bench.snapshot();
    let named = |name: &str| name != OTHERS;
    let stored = snapshot.incoming.iter().filter(|counts| named(&counts.topic));
    assert_eq!(stored.map(|counts| (&*counts.topic, counts.messages)).collect::<Vec<_>>(), [("used", 0)]);
    let delivered = snapshot.outgoing.iter().filter(|counts| named(&counts.topic));
    assert_eq!(delivered.map(|counts| (&*counts.topic, &*counts.group)).collect::<Vec<_>>(), [("used", "g")]);
}

#[test]
fn aggregated_topic_totals_never_decrease() {
    let mut bench = Bench::new();
    for number in 0..TOPIC_SERIES_MAX + 2 {
        let topic = format!("t{number}").into();
        bench.machine.core.stats.put(bench.now.steady, &topic, Some(MessageKind::Normal), 1, 1);
    }
    let others = |bench: &mut Bench| {
        let snapshot = bench.snapshot();
        snapshot.incoming.iter().filter(|counts| &*counts.topic == OTHERS).map(|counts| counts.messages).sum::<u64>()
    };
    assert_eq!(others(&mut bench), 2);
    bench.machine.core.stats.remove_topic(&format!("t{}", TOPIC_SERIES_MAX + 1));
    assert_eq!(others(&mut bench), 2);
}

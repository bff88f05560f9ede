//! What a scrape sees of topics and consumer groups.

use crate::broker::engine::event::Event;
use crate::broker::metrics::snapshot::{GroupTotals, MessageKind, OTHERS, PAIRS_SHOWN_MAX, TOPICS_SHOWN_MAX};
use crate::broker::metrics::stats::Stats;
use crate::broker::testing::{Bench, command};
use crate::protocol::body::heartbeat::{ConsumeType, ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::codes::request::*;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::protocol::json;
use crate::remoting::ConnectionId;

/// Group, topic, whether it is a retry topic; messages not consumed, handed out, not handed out; their ages.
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
fn beat(bench: &mut Bench, connection: u64, group: &str, topics: &[&str], how: (ConsumeType, MessageModel)) {
    let subscription = |topic: &&str| SubscriptionData {
        topic: (*topic).to_owned(),
        sub_string: "*".to_owned(),
        ..SubscriptionData::default()
    };
    let data = ConsumerData {
        group_name: group.to_owned(),
        consume_type: how.0,
        message_model: how.1,
        subscription_data_set: topics.iter().map(subscription).collect(),
        ..ConsumerData::default()
    };
    let beat = HeartbeatData {
        client_id: format!("client-{connection}"),
        consumer_data_set: vec![data],
        ..HeartbeatData::default()
    };
    let id = bench.send_from(connection, command(HEART_BEAT, &[], json::to_java(&beat)));
    assert_eq!(bench.answer(id).unwrap().code, 0);
}

const PUSH: (ConsumeType, MessageModel) = (ConsumeType::ConsumePassively, MessageModel::Clustering);

#[test]
fn lag_is_what_was_not_consumed_and_stays_when_the_consumers_die() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    beat(&mut bench, 1, "g", &["t", "%RETRY%g"], PUSH);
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
    bench.event(Event::Closed(ConnectionId(1)));
    bench.produce("t", 0, "three", "");
    bench.pass(1_000);
    assert_eq!(sorted(lags(&mut bench)), [retry, lag("t", [2, 0, 2], [4_000; 2])]);
}

#[test]
fn a_group_that_never_committed_is_behind_when_it_is_gone() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    beat(&mut bench, 1, "g", &["t"], PUSH);
    bench.event(Event::Closed(ConnectionId(1)));
    bench.produce("t", 1, "x", "");
    assert_eq!(lags(&mut bench), [lag("t", [1, 0, 1], [0; 2])]);
    assert_eq!(bench.ask(DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g"), ("cleanOffset", "true")], "").code, 0);
    assert_eq!(lags(&mut bench), []);
}

#[test]
fn a_group_is_not_behind_in_what_it_consumes_no_more() {
    let mut bench = Bench::new();
    for topic in ["old", "new"] {
        bench.create_topic(topic);
        bench.produce(topic, 0, "x", "");
    }
    beat(&mut bench, 1, "g", &["old"], PUSH);
    bench.commit("old", "g", 0);
    assert_eq!(lags(&mut bench), [lag("old", [1, 0, 1], [0; 2])]);
    bench.event(Event::Closed(ConnectionId(1)));
    beat(&mut bench, 2, "g", &["new"], PUSH);
    assert_eq!(lags(&mut bench), [lag("new", [1, 0, 1], [0; 2])]);
}

#[test]
fn who_keeps_offsets_elsewhere_has_what_was_handed_out() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    bench.produce("t", 0, "x", "");
    beat(&mut bench, 1, "g", &["t"], (ConsumeType::ConsumeActively, MessageModel::Clustering));
    assert_eq!(lags(&mut bench), [lag("t", [0; 3], [0; 2])]);
    beat(&mut bench, 1, "g", &["t"], (ConsumeType::ConsumePassively, MessageModel::Broadcasting));
    assert_eq!(lags(&mut bench), [lag("t", [0; 3], [0; 2])]);
}

#[test]
fn messages_to_be_tried_again_are_a_lag() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    beat(&mut bench, 1, "g", &["t", "%RETRY%g"], PUSH);
    bench.produce("t", 0, "x", "");
    bench.commit("t", "g", 1);
    let back =
        [("offset", "0"), ("group", "g"), ("delayLevel", "1"), ("originTopic", "t"), ("maxReconsumeTimes", "16")];
    assert_eq!(bench.ask(CONSUMER_SEND_MSG_BACK, &back, "").code, 0);
    bench.pass(1_000);
    bench.pass(500);
    let lags = lags(&mut bench);
    assert!(lags.contains(&lag("%RETRY%g", [1, 0, 1], [500; 2])), "{lags:?}");
}

/// What is counted of a topic and group that were not used yet, and after one message.
#[test]
fn counters_begin_at_0() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    beat(&mut bench, 1, "g", &["t"], PUSH);
    let counts = |bench: &mut Bench| {
        let snapshot = bench.snapshot();
        let stored = snapshot.incoming.iter().filter(|counts| &*counts.topic == "t");
        let stored: Vec<_> = stored.map(|counts| (counts.kind.as_str(), counts.messages)).collect();
        let taken = snapshot.outgoing.iter().find(|counts| (&*counts.topic, &*counts.group) == ("t", "g"));
        (stored, taken.map(|counts| counts.totals))
    };
    let nothing = GroupTotals::default();
    assert_eq!(counts(&mut bench), (vec![("normal", 0)], Some(nothing)));
    bench.produce("t", 0, "x", "");
    let back =
        [("offset", "0"), ("group", "g"), ("delayLevel", "-1"), ("originTopic", "t"), ("maxReconsumeTimes", "16")];
    assert_eq!(bench.ask(CONSUMER_SEND_MSG_BACK, &back, "").code, 0);
    let dead = GroupTotals { sent_back: 1, dead: 1, ..nothing };
    assert_eq!(counts(&mut bench), (vec![("normal", 1)], Some(dead)));
}

/// After a restart of a broker with more topics and groups than places.
#[test]
fn what_is_used_has_series_before_its_first_message() {
    let mut bench = Bench::new();
    for number in 0..=PAIRS_SHOWN_MAX {
        let name = format!("idle{number}");
        bench
            .machine
            .core
            .catalogue
            .topics
            .put(bench.now.wall, TopicConfig { topic_name: name.clone(), ..TopicConfig::default() });
        bench.machine.core.consumption.offsets.commit(bench.now.wall, &name, "g", QueueId(0), QueueOffset(0));
    }
    bench.create_topic("used");
    beat(&mut bench, 1, "g", &[], PUSH);
    bench.produce("used", 0, "x", "");
    bench.commit("used", "g", 1);
    bench.machine.core.stats = Stats::default();
    let snapshot = bench.snapshot();
    let named = |name: &str| name != OTHERS;
    let stored = snapshot.incoming.iter().filter(|counts| named(&counts.topic));
    assert_eq!(stored.map(|counts| (&*counts.topic, counts.messages)).collect::<Vec<_>>(), [("used", 0)]);
    let taken = snapshot.outgoing.iter().filter(|counts| named(&counts.topic));
    assert_eq!(taken.map(|counts| (&*counts.topic, &*counts.group)).collect::<Vec<_>>(), [("used", "g")]);
}

#[test]
fn what_topics_without_series_of_their_own_had_is_never_taken_back() {
    let mut bench = Bench::new();
    for number in 0..TOPICS_SHOWN_MAX + 2 {
        let topic = format!("t{number}").into();
        bench.machine.core.stats.put(bench.now.steady, &topic, Some(MessageKind::Normal), 1, 1);
    }
    let others = |bench: &mut Bench| {
        let snapshot = bench.snapshot();
        snapshot.incoming.iter().filter(|counts| &*counts.topic == OTHERS).map(|counts| counts.messages).sum::<u64>()
    };
    assert_eq!(others(&mut bench), 2);
    bench.machine.core.stats.remove_topic(&format!("t{}", TOPICS_SHOWN_MAX + 1));
    assert_eq!(others(&mut bench), 2);
}

//! Tests of the topic and consumer group metrics that a scrape returns.

use mqcontainer_protocol::body::heartbeat::{ConsumeType, ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::json;
use mqcontainer_remoting::ConnectionId;

use super::snapshot::{GroupTotals, MessageKind, OVERFLOW_LABEL, TOPIC_GROUP_SERIES_MAX, TOPIC_SERIES_MAX};
use super::stats::Stats;
use crate::messages::event::Event;
use crate::testing::{TestBroker, command, response_parts};

/// `(group, topic, is_retry, messages, ages)`. `messages` counts the unconsumed, in-flight and undelivered messages.
/// `ages` holds the ages in milliseconds of the oldest unconsumed and the oldest undelivered message.
type Lag = (String, String, bool, [i64; 3], [Option<i64>; 2]);

fn lags(broker: &mut TestBroker) -> Vec<Lag> {
    let rows = broker.metrics_snapshot().lags.into_iter().map(|lag| {
        let messages = [lag.lag_messages, lag.inflight_messages, lag.ready_messages];
        (lag.group.to_string(), lag.topic.to_string(), lag.is_retry, messages, [lag.lag_millis, lag.queueing_millis])
    });
    rows.collect()
}

/// Returns the expected lag of group `g`. `messages` and `ages` are the arrays of `Lag`.
fn expected_lag(topic: &str, messages: [i64; 3], ages: [i64; 2]) -> Lag {
    ("g".to_owned(), topic.to_owned(), topic.starts_with("%RETRY%"), messages, ages.map(Some))
}

/// Sends a heartbeat on `connection` for a member of `group` that subscribes to `topics`.
fn heartbeat(
    broker: &mut TestBroker,
    connection: u64,
    group: &str,
    topics: &[&str],
    mode: (ConsumeType, MessageModel),
) {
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
    let id = broker.send_from(connection, command(HEART_BEAT, &[], json::to_java(&heartbeat)));
    assert_eq!(broker.take_response(id).unwrap().code, 0);
}

const CLUSTERING_PUSH: (ConsumeType, MessageModel) = (ConsumeType::ConsumePassively, MessageModel::Clustering);

#[test]
fn lag_counts_unconsumed_messages_after_consumers_disconnect() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    heartbeat(&mut broker, 1, "g", &["t", "%RETRY%g"], CLUSTERING_PUSH);
    broker.produce("t", 0, "one", "");
    broker.produce("t", 0, "two", "");
    let retry = expected_lag("%RETRY%g", [0; 3], [0; 2]);
    let before_commit = expected_lag("t", [2, 0, 2], [0; 2]);
    assert_eq!(lags(&mut broker), [retry.clone(), before_commit], "nothing is committed yet, so nothing is consumed");
    broker.commit_offset("t", "g", 1);
    broker.advance_millis(3_000);
    let after_commit = expected_lag("t", [1, 0, 1], [3_000; 2]);
    let sorted = |mut lags: Vec<Lag>| {
        lags.sort();
        lags
    };
    assert_eq!(sorted(lags(&mut broker)), [retry.clone(), after_commit]);
    broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
    broker.produce("t", 0, "three", "");
    broker.advance_millis(1_000);
    assert_eq!(sorted(lags(&mut broker)), [retry, expected_lag("t", [2, 0, 2], [4_000; 2])]);
}

#[test]
fn offline_group_without_commits_has_lag() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    heartbeat(&mut broker, 1, "g", &["t"], CLUSTERING_PUSH);
    broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
    broker.produce("t", 1, "x", "");
    assert_eq!(lags(&mut broker), [expected_lag("t", [1, 0, 1], [0; 2])]);
    assert_eq!(broker.call(DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g"), ("cleanOffset", "true")], "").code, 0);
    assert_eq!(lags(&mut broker), []);
}

#[test]
fn a_topic_keeps_its_lag_while_only_members_with_other_topics_are_connected() {
    for has_offset in [true, false] {
        let mut broker = TestBroker::new();
        for topic in ["orders", "refunds"] {
            broker.create_topic(topic);
            broker.produce(topic, 0, "x", "");
        }
        let both = ["orders", "refunds"].map(|topic| expected_lag(topic, [1, 0, 1], [0; 2]));
        heartbeat(&mut broker, 1, "g", &["orders"], CLUSTERING_PUSH);
        if has_offset {
            broker.commit_offset("orders", "g", 0);
        }
        heartbeat(&mut broker, 2, "g", &["refunds"], CLUSTERING_PUSH);
        for connection in [1, 2] {
            assert_eq!(lags(&mut broker), both);
            broker.handle_event(Event::ConnectionClosed(ConnectionId(connection)));
        }
        assert_eq!(lags(&mut broker), both);
        heartbeat(&mut broker, 3, "g", &["refunds"], CLUSTERING_PUSH);
        assert_eq!(lags(&mut broker), both);
    }
}

#[test]
fn a_topic_can_be_forgotten_once_no_member_subscribes_to_it() {
    let mut broker = TestBroker::new();
    for (connection, topic) in [(1, "old"), (2, "new")] {
        broker.create_topic(topic);
        broker.produce(topic, 0, "x", "");
        heartbeat(&mut broker, connection, "g", &[topic], CLUSTERING_PUSH);
        broker.commit_offset(topic, "g", 0);
    }
    let forget = |broker: &mut TestBroker, group: &str, topic: &str| {
        let code = mqcontainer_protocol::codes::own::FORGET_GROUP_TOPIC;
        broker.call(code, &[("group", group), ("topic", topic)], "").code == 0
    };
    for (group, topic) in [("g", "old"), ("g", "%RETRY%g"), ("TOOLS_CONSUMER", "old")] {
        assert!(!forget(&mut broker, group, topic), "{group} in {topic}");
    }
    broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
    assert_eq!(lags(&mut broker).len(), 2);
    assert!(forget(&mut broker, "g", "old"));
    assert_eq!(lags(&mut broker), [expected_lag("new", [1, 0, 1], [0; 2])]);
    broker.handle_event(Event::ConnectionClosed(ConnectionId(2)));
    assert!(forget(&mut broker, "g", "new"));
    assert_eq!(lags(&mut broker), []);
}

#[test]
fn a_new_master_forgets_only_the_former_subscriptions_without_offsets() {
    let mut broker = TestBroker::new();
    for (connection, topic) in [(1, "forgotten"), (2, "started"), (3, "subscribed")] {
        broker.create_topic(topic);
        heartbeat(&mut broker, connection, "g", &[topic], CLUSTERING_PUSH);
    }
    for connection in [1, 2] {
        broker.handle_event(Event::ConnectionClosed(ConnectionId(connection)));
    }
    broker.machine.core.clients.consumers.forget_unstarted_subscriptions(|_, topic| topic == "started");
    assert_eq!(Vec::from_iter(lags(&mut broker).into_iter().map(|lag| lag.1)), ["started", "subscribed"]);
}

#[test]
fn a_topic_without_offsets_has_no_lag_once_the_only_member_unsubscribes() {
    let mut broker = TestBroker::new();
    for topic in ["old", "new"] {
        broker.create_topic(topic);
        broker.produce(topic, 0, "x", "");
        heartbeat(&mut broker, 1, "g", &[topic], CLUSTERING_PUSH);
    }
    assert_eq!(lags(&mut broker), [expected_lag("new", [1, 0, 1], [0; 2])]);
}

#[test]
fn a_members_filter_and_topic_outlast_the_heartbeat_of_another_member() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    broker.produce("t", 0, "x", "TAGS\u{1}b\u{2}");
    let filtering = r#"{"clientID":"c","consumerDataSet":[{"groupName":"g",
        "subscriptionDataSet":[{"topic":"t","subString":"a","tagsSet":["a"],"codeSet":[97]}]}]}"#;
    assert_eq!(broker.call(HEART_BEAT, &[], filtering).code, 0);
    heartbeat(&mut broker, 2, "g", &["u"], CLUSTERING_PUSH);
    assert_eq!(lags(&mut broker), [expected_lag("t", [0; 3], [0; 2])]);
    let lists_topic = |broker: &mut TestBroker| {
        let connections = broker.call(GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", "g")], "");
        let groups = broker.call(QUERY_TOPIC_CONSUME_BY_WHO, &[("topic", "t")], "");
        [response_parts(&connections).2.contains(r#""topic":"t""#), response_parts(&groups).2.contains(r#""g""#)]
    };
    assert_eq!(lists_topic(&mut broker), [true; 2]);
    broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
    assert_eq!(lists_topic(&mut broker), [false; 2]);
}

#[test]
fn consumers_that_store_their_own_offsets_have_no_lag() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    broker.produce("t", 0, "x", "");
    heartbeat(&mut broker, 1, "g", &["t"], (ConsumeType::ConsumeActively, MessageModel::Clustering));
    assert_eq!(lags(&mut broker), [expected_lag("t", [0; 3], [0; 2])]);
    heartbeat(&mut broker, 1, "g", &["t"], (ConsumeType::ConsumePassively, MessageModel::Broadcasting));
    assert_eq!(lags(&mut broker), [expected_lag("t", [0; 3], [0; 2])]);
    broker.commit_offset("t", "g", 0);
    assert_eq!(
        lags(&mut broker),
        [expected_lag("t", [0; 3], [0; 2])],
        "a broadcasting group's stored offset is ignored"
    );
}

#[test]
fn retry_messages_count_as_lag() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    heartbeat(&mut broker, 1, "g", &["t", "%RETRY%g"], CLUSTERING_PUSH);
    broker.produce("t", 0, "x", "");
    broker.commit_offset("t", "g", 1);
    let send_back =
        [("offset", "0"), ("group", "g"), ("delayLevel", "1"), ("originTopic", "t"), ("maxReconsumeTimes", "16")];
    assert_eq!(broker.call(CONSUMER_SEND_MSG_BACK, &send_back, "").code, 0);
    broker.advance_millis(1_000);
    broker.advance_millis(500);
    let lags = lags(&mut broker);
    assert!(lags.contains(&expected_lag("%RETRY%g", [1, 0, 1], [500; 2])), "{lags:?}");
}

/// Checks the counters of a topic and group before their first use and after one message.
#[test]
fn counters_are_exported_as_zero_before_their_first_use() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    heartbeat(&mut broker, 1, "g", &["t"], CLUSTERING_PUSH);
    let counts = |broker: &mut TestBroker| {
        let snapshot = broker.metrics_snapshot();
        let stored = snapshot.incoming.iter().filter(|counts| &*counts.topic == "t");
        let stored: Vec<_> = stored.map(|counts| (counts.kind.as_str(), counts.messages)).collect();
        let delivered = snapshot.outgoing.iter().find(|counts| (&*counts.topic, &*counts.group) == ("t", "g"));
        (stored, delivered.map(|counts| counts.totals))
    };
    let zero_totals = GroupTotals::default();
    assert_eq!(counts(&mut broker), (vec![("normal", 0)], Some(zero_totals)));
    broker.produce("t", 0, "x", "");
    let send_back =
        [("offset", "0"), ("group", "g"), ("delayLevel", "-1"), ("originTopic", "t"), ("maxReconsumeTimes", "16")];
    assert_eq!(broker.call(CONSUMER_SEND_MSG_BACK, &send_back, "").code, 0);
    let one_dead_letter = GroupTotals { sent_back: 1, dead_lettered: 1, ..zero_totals };
    assert_eq!(counts(&mut broker), (vec![("normal", 1)], Some(one_dead_letter)));
}

/// Simulates the restart of a broker that has more topics and groups than can have their own Prometheus series. The
/// rest are summed under the label `OVERFLOW_LABEL`.
#[test]
fn active_topics_and_groups_have_series_right_after_a_restart() {
    let mut broker = TestBroker::new();
    for number in 0..=TOPIC_GROUP_SERIES_MAX {
        let name = format!("idle{number}");
        broker
            .machine
            .core
            .metadata
            .topics
            .put(broker.now.wall, TopicConfig { topic_name: name.clone(), ..TopicConfig::default() });
        broker.machine.core.consumer_state.offsets.commit(broker.now.wall, &name, "g", QueueId(0), QueueOffset(0));
    }
    broker.create_topic("used");
    heartbeat(&mut broker, 1, "g", &[], CLUSTERING_PUSH);
    broker.produce("used", 0, "x", "");
    broker.commit_offset("used", "g", 1);
    broker.machine.core.stats = Stats::default();
    let snapshot = broker.metrics_snapshot();
    let has_own_series = |name: &str| name != OVERFLOW_LABEL;
    let stored = snapshot.incoming.iter().filter(|counts| has_own_series(&counts.topic));
    assert_eq!(stored.map(|counts| (&*counts.topic, counts.messages)).collect::<Vec<_>>(), [("used", 0)]);
    let delivered = snapshot.outgoing.iter().filter(|counts| has_own_series(&counts.topic));
    assert_eq!(delivered.map(|counts| (&*counts.topic, &*counts.group)).collect::<Vec<_>>(), [("used", "g")]);
}

#[test]
fn aggregated_topic_totals_never_decrease() {
    let mut broker = TestBroker::new();
    for number in 0..TOPIC_SERIES_MAX + 2 {
        let topic = format!("t{number}").into();
        broker.machine.core.stats.record_put(broker.now.steady, &topic, Some(MessageKind::Normal), 1, 1);
    }
    let aggregated_message_count = |broker: &mut TestBroker| {
        let snapshot = broker.metrics_snapshot();
        snapshot
            .incoming
            .iter()
            .filter(|counts| &*counts.topic == OVERFLOW_LABEL)
            .map(|counts| counts.messages)
            .sum::<u64>()
    };
    assert_eq!(aggregated_message_count(&mut broker), 2);
    broker.machine.core.stats.remove_topic(&format!("t{}", TOPIC_SERIES_MAX + 1));
    assert_eq!(aggregated_message_count(&mut broker), 2);
}

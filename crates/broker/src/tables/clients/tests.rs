//! Tests of heartbeats, group change notifications, queue locks and client metrics.
//!
//! `heartbeat(n, ..)` comes from `client-n` on connection `n`. Response codes: 0 SUCCESS, 1 SYSTEM_ERROR, 23
//! SUBSCRIPTION_PARSE_FAILED.

use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::ConnectionId;

use crate::basics::request::RequestId;
use crate::messages::action::Action;
use crate::messages::event::Event;
use crate::testing::{TestBroker, client, command, response_parts};

/// Returns the connections notified of a change to group `g` since the last call.
fn take_notified_connections(broker: &mut TestBroker) -> Vec<u64> {
    let notified_connection = |action: Action| match action {
        Action::NotifyClient { to, command } if command.code == NOTIFY_CONSUMER_IDS_CHANGED => {
            assert_eq!((command.ext.get("consumerGroup"), command.is_oneway()), (Some("g"), true));
            Some(to.0)
        }
        _ => None,
    };
    broker.recorded_actions.drain(..).filter_map(notified_connection).collect()
}

#[test]
fn members_are_notified_of_group_changes() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    let response = broker.heartbeat(1, "g", &["t"]);
    assert_eq!(response.ext.get("IS_SUPPORT_HEART_BEAT_V2"), Some("true"));
    assert!(
        broker.machine.core.metadata.topics.get("%RETRY%g").is_some()
            && broker.machine.core.metadata.groups.get("g").is_some()
    );
    assert_eq!(take_notified_connections(&mut broker), [1]);
    broker.heartbeat(1, "g", &["t"]);
    assert!(take_notified_connections(&mut broker).is_empty());
    broker.heartbeat(2, "g", &["t"]);
    assert_eq!(take_notified_connections(&mut broker), [1, 2]);
    let ids = broker.call(GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], "");
    assert_eq!(ids.body.to_bytes(), r#"{"consumerIdList":["client-1","client-2"]}"#.as_bytes());
    broker.handle_event(Event::ConnectionClosed(ConnectionId(2)));
    assert_eq!(take_notified_connections(&mut broker), [1]);
    let id = broker.send(command(
        UNREGISTER_CLIENT,
        &[("clientID", "client-1"), ("consumerGroup", "g"), ("producerGroup", "p")],
        "",
    ));
    assert_eq!(broker.take_response(id).unwrap().code, 0);
    assert_eq!(broker.call(GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], "").code, 1);
    assert_eq!(broker.metrics_snapshot().producers, []);
}

#[test]
fn broadcasting_and_pop_consumers_are_not_notified() {
    for setting in [r#""messageModel":"BROADCASTING""#, r#""consumeType":"CONSUME_POP""#] {
        let mut broker = TestBroker::new();
        let body = format!(r#"{{"clientID":"a","consumerDataSet":[{{"groupName":"g",{setting}}}]}}"#);
        assert_eq!(broker.call(HEART_BEAT, &[], &body).code, 0);
        assert!(broker.machine.core.clients.consumers.get("g").is_some());
        assert!(take_notified_connections(&mut broker).is_empty(), "{setting}");
    }
}

/// Builds the heartbeat of a member of group `g` that subscribes to this many topics.
fn heartbeat_with_topics(topics: usize) -> Command {
    let subscriptions: Vec<_> = (0..topics).map(|index| format!(r#"{{"topic":"topic-{index}"}}"#)).collect();
    let group = format!(r#"{{"groupName":"g","subscriptionDataSet":[{}]}}"#, subscriptions.join(","));
    command(HEART_BEAT, &[], format!(r#"{{"clientID":"a","consumerDataSet":[{group}]}}"#))
}

#[test]
fn a_large_heartbeat_is_decoded_outside_the_turn() {
    let mut broker = TestBroker::new();
    let reads_before = broker.reads;
    let (id, decode_results) = broker.send_in_single_turn(heartbeat_with_topics(5_000));
    assert!(broker.take_response(id).is_none());
    assert_eq!(broker.reads, reads_before, "decoding must not run as a store read, which a hung disk could delay");
    decode_results.into_iter().for_each(|event| broker.handle_event(event));
    assert_eq!(broker.take_response(id).unwrap().code, 0);
    assert_eq!(broker.machine.core.clients.consumers.get("g").unwrap().subscriptions.len(), 5_000);
    assert_eq!(take_notified_connections(&mut broker), [1]);
    assert_eq!(broker.call(HEART_BEAT, &[], &"{".repeat(100_000)).code, 1);
}

#[test]
fn a_large_heartbeat_has_no_effect_if_its_connection_closes_during_decoding() {
    let mut broker = TestBroker::new();
    let id = RequestId(u64::MAX);
    let decode_results =
        broker.single_turn(vec![Event::Request { id, client: client(1), command: heartbeat_with_topics(5_000) }]);
    broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
    decode_results.into_iter().for_each(|event| broker.handle_event(event));
    assert!(broker.take_response(id).is_some());
    assert!(broker.machine.core.clients.consumers.get("g").is_none());
}

#[test]
fn later_requests_of_a_connection_do_not_overtake_a_large_heartbeat() {
    let unregister = || command(UNREGISTER_CLIENT, &[("clientID", "a"), ("consumerGroup", "g")], "");
    // Each case has the later requests, whether the connection then closes, and the group's final number of
    // subscriptions (`None` if the group is gone).
    for (later_requests, connection_closes, expected) in [
        (vec![unregister()], false, None),
        (vec![heartbeat_with_topics(1)], false, Some(1)),
        (vec![unregister(), heartbeat_with_topics(2)], false, Some(2)),
        (vec![heartbeat_with_topics(1), unregister()], false, None),
        (vec![unregister(), heartbeat_with_topics(1)], true, None),
    ] {
        let mut broker = TestBroker::new();
        let ids: Vec<_> = (1_000..).map(RequestId).take(1 + later_requests.len()).collect();
        let mut requests = std::iter::once(heartbeat_with_topics(5_000))
            .chain(later_requests)
            .zip(&ids)
            .map(|(command, id)| Event::Request { id: *id, client: client(1), command });
        let decode_results = broker.single_turn(vec![requests.next().unwrap()]);
        let close = connection_closes.then_some(Event::ConnectionClosed(ConnectionId(1)));
        requests.chain(close).chain(decode_results).for_each(|event| broker.handle_event(event));
        assert!(ids.iter().all(|id| broker.take_response(*id).unwrap().code == 0));
        let clients = &broker.machine.core.clients;
        assert_eq!(clients.consumers.get("g").map(|group| group.subscriptions.len()), expected);
        assert!(clients.deferred_requests.is_empty());
    }
}

#[test]
fn a_batch_of_heartbeats_is_spread_over_turns() {
    let mut broker = TestBroker::new();
    // Each heartbeat has about 42 KiB and a turn's budget is 64 KiB of JSON, so the actor yields after every two
    // heartbeats.
    let use_fast_path = true;
    broker.send_together(&vec![heartbeat_with_topics(2_000); 10], use_fast_path);
    assert_eq!((broker.replies.len(), broker.yields), (10, 5));
}

#[test]
fn clients_without_heartbeats_are_disconnected() {
    let mut broker = TestBroker::new();
    broker.heartbeat(1, "g", &["t"]);
    broker.advance_millis(110_000);
    broker.heartbeat(2, "g", &["t"]);
    broker.recorded_actions.clear();
    broker.advance_millis(20_000);
    let is_disconnected = broker
        .recorded_actions
        .iter()
        .any(|action| matches!(action, Action::Disconnect { connection: ConnectionId(1), .. }));
    assert!(is_disconnected);
    assert_eq!(take_notified_connections(&mut broker), [2]);
}

#[test]
fn a_queue_lock_is_held_by_one_client_at_a_time() {
    let mut broker = TestBroker::new();
    // Sends a lock or unlock request from `client`, and compares the response body with `expected`.
    let mut assert_response = |client: &str, code: i32, expected: &str| {
        let body = format!(
            r#"{{"clientId":"{client}","consumerGroup":"g","mqSet":[{{"brokerName":"b","queueId":0,"topic":"t"}}]}}"#
        );
        let response = broker.call(code, &[], &body);
        assert_eq!((response.code, response.body.to_bytes().as_ref()), (0, expected.as_bytes()), "{client}");
    };
    let granted = r#"{"lockOKMQSet":[{"brokerName":"b","queueId":0,"topic":"t"}]}"#;
    assert_response("a", LOCK_BATCH_MQ, granted);
    assert_response("b", LOCK_BATCH_MQ, r#"{"lockOKMQSet":[]}"#);
    assert_response("b", UNLOCK_BATCH_MQ, "");
    assert_response("a", LOCK_BATCH_MQ, granted);
    assert_response("a", UNLOCK_BATCH_MQ, "");
    assert_response("b", LOCK_BATCH_MQ, granted);
    assert_eq!(broker.call(LOCK_BATCH_MQ, &[], "{").code, 1);
}

#[test]
fn check_client_config_validates_the_filter_expression() {
    // The arguments are the broker's configuration, the expression type, the expression, and the expected response code
    // with a part of the remark.
    let check = |config: &str, kind: &str, expression: &str, expected: (i32, &str)| {
        let subscription = format!(r#"{{"topic":"t","expressionType":"{kind}","subString":"{expression}"}}"#);
        let body = format!(r#"{{"clientId":"a","group":"g","subscriptionData":{subscription}}}"#);
        let (code, remark, _) = response_parts(&TestBroker::with_config(config).call(CHECK_CLIENT_CONFIG, &[], &body));
        assert!(code == expected.0 && remark.contains(expected.1), "{config} {kind} {expression}: {code} {remark}");
    };
    check("", "TAG", "a || b", (0, ""));
    check("", "SQL92", "a = 1", (1, "filter message by SQL92: its enablePropertyFilter is false"));
    check("enablePropertyFilter = true", "SQL92", "a = 1", (0, ""));
    check("enablePropertyFilter = true", "SQL92", "a = 1 AND", (23, "expected, at the end of the expression"));
    check(
        "enablePropertyFilter = true",
        "SQL92",
        "a = 1 AND b > 'x'",
        (23, "at character 13 of the expression: > 'x'"),
    );
    check("enablePropertyFilter = true", "XPATH", "a", (1, "the supported types are TAG and SQL92"));
}

#[test]
fn relayed_connections_belong_to_a_broadcasting_consumer_only_if_its_id_is_unique() {
    let mut broker = TestBroker::new();
    let heartbeat = r#"{"clientID":"a","consumerDataSet":[{"groupName":"g","messageModel":"BROADCASTING"}]}"#;
    let mut join = |connection, is_relayed| {
        if is_relayed {
            broker.machine.core.clients.consumers.mark_as_relayed(ConnectionId(connection));
        }
        broker.send_from(connection, command(HEART_BEAT, &[], heartbeat));
        let consumers = &broker.machine.core.clients.consumers;
        let listed = consumers.distinct(&consumers.get("g").unwrap().members).map(|(connection, _)| connection.0);
        let others = consumers.other_connections("g", ConnectionId(1)).into_iter().map(|connection| connection.0);
        (Vec::from_iter(listed), Vec::from_iter(others))
    };
    assert_eq!(join(1, true), (vec![1], vec![]));
    assert_eq!(join(2, true), (vec![1], vec![]));
    assert_eq!(join(3, false), (vec![3], vec![2, 3]));
    assert_eq!(join(4, false), (vec![3, 4], vec![]));
}

//! Tests of heartbeats, group change notifications, queue locks and client metrics.
//!
//! `heartbeat(n, ..)` comes from `client-n` on connection `n`. Response codes: 0 SUCCESS, 1 SYSTEM_ERROR, 23
//! SUBSCRIPTION_PARSE_FAILED.

use crate::broker::engine::action::Action;
use crate::broker::engine::event::Event;
use crate::broker::testing::{Bench, command, shown};
use crate::protocol::codes::request::*;
use crate::remoting::ConnectionId;

/// Returns the connections notified of a change to group `g` since the last call.
fn notified(bench: &mut Bench) -> Vec<u64> {
    let notified_connection = |action: Action| match action {
        Action::NotifyClient { to, command } if command.code == NOTIFY_CONSUMER_IDS_CHANGED => {
            assert_eq!((command.ext.get("consumerGroup"), command.is_oneway()), (Some("g"), true));
            Some(to.0)
        }
        _ => None,
    };
    bench.outside.drain(..).filter_map(notified_connection).collect()
}

#[test]
fn members_are_notified_of_group_changes() {
    let mut bench = Bench::new();
    bench.create_topic("t");
    let response = bench.beat(1, "g", &["t"]);
    assert_eq!(response.ext.get("IS_SUPPORT_HEART_BEAT_V2"), Some("true"));
    assert!(
        bench.machine.core.metadata.topics.get("%RETRY%g").is_some()
            && bench.machine.core.metadata.groups.get("g").is_some()
    );
    assert_eq!(notified(&mut bench), [1]);
    bench.beat(1, "g", &["t"]);
    assert!(notified(&mut bench).is_empty());
    bench.beat(2, "g", &["t"]);
    assert_eq!(notified(&mut bench), [1, 2]);
    let ids = bench.ask(GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], "");
    assert_eq!(ids.body.to_bytes(), r#"{"consumerIdList":["client-1","client-2"]}"#.as_bytes());
    bench.event(Event::ConnectionClosed(ConnectionId(2)));
    assert_eq!(notified(&mut bench), [1]);
    let id = bench.send(command(
        UNREGISTER_CLIENT,
        &[("clientID", "client-1"), ("consumerGroup", "g"), ("producerGroup", "p")],
        "",
    ));
    assert_eq!(bench.answer(id).unwrap().code, 0);
    assert_eq!(bench.ask(GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], "").code, 1);
    assert_eq!(bench.snapshot().producers, []);
}

#[test]
fn clients_without_heartbeats_are_disconnected() {
    let mut bench = Bench::new();
    bench.beat(1, "g", &["t"]);
    bench.pass(110_000);
    bench.beat(2, "g", &["t"]);
    bench.outside.clear();
    bench.pass(20_000);
    let closed =
        bench.outside.iter().any(|action| matches!(action, Action::Disconnect { connection: ConnectionId(1), .. }));
    assert!(closed);
    assert_eq!(notified(&mut bench), [2]);
}

#[test]
fn locks_are_granted_once() {
    let mut bench = Bench::new();
    let mut check = |client: &str, code: i32, expected: &str| {
        let body = format!(
            r#"{{"clientId":"{client}","consumerGroup":"g","mqSet":[{{"brokerName":"b","queueId":0,"topic":"t"}}]}}"#
        );
        let response = bench.ask(code, &[], &body);
        assert_eq!((response.code, response.body.to_bytes().as_ref()), (0, expected.as_bytes()), "{client}");
    };
    let granted = r#"{"lockOKMQSet":[{"brokerName":"b","queueId":0,"topic":"t"}]}"#;
    check("a", LOCK_BATCH_MQ, granted);
    check("b", LOCK_BATCH_MQ, r#"{"lockOKMQSet":[]}"#);
    check("b", UNLOCK_BATCH_MQ, "");
    check("a", LOCK_BATCH_MQ, granted);
    check("a", UNLOCK_BATCH_MQ, "");
    check("b", LOCK_BATCH_MQ, granted);
    assert_eq!(bench.ask(LOCK_BATCH_MQ, &[], "{").code, 1);
}

#[test]
fn check_client_config_validates_the_filter_expression() {
    let check = |lines: &str, kind: &str, expression: &str, expected: (i32, &str)| {
        let subscription = format!(r#"{{"topic":"t","expressionType":"{kind}","subString":"{expression}"}}"#);
        let body = format!(r#"{{"clientId":"a","group":"g","subscriptionData":{subscription}}}"#);
        let (code, remark, _) = shown(&Bench::with(lines).ask(CHECK_CLIENT_CONFIG, &[], &body));
        assert!(code == expected.0 && remark.contains(expected.1), "{lines} {kind} {expression}: {code} {remark}");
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

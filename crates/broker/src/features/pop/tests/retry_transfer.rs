//! Tests of the retries of a group that changes between pull and POP consumers.

use serde_json::json;

use super::admin::{RETRY_DELAY_MILLIS, call_ok, pull, send_back};
use super::retry_names::broker_with_shared_retry_topic;
use super::*;
use crate::messages::event::Event;
use crate::testing::messages::{self as stored, bodies};

const PULL_RETRIES: &str = "%RETRY%g";

/// Registers a consumer as the Proxy does for a gRPC client.
fn join_with_grpc(broker: &mut TestBroker, group: &str) {
    let subscription = json!({ "topic": "t", "subString": "*" });
    let data = json!({ "groupName": group, "consumeType": "CONSUME_POP", "subscriptionDataSet": [subscription] });
    let heartbeat = json!({ "clientID": "grpc", "consumerDataSet": [data] });
    assert_eq!(broker.call(request::HEART_BEAT, &[], &heartbeat.to_string()).code, 0);
}

/// Lets enough time pass for a search and for the flush of its copies.
fn settle(broker: &mut TestBroker) {
    advance_in_steps(broker, 20_000);
}

fn pull_retry_offset(broker: &TestBroker) -> Option<i64> {
    broker.machine.core.consumer_state.offsets.get(PULL_RETRIES, "g", QueueId(0)).map(|offset| offset.0)
}

#[test]
fn a_group_moves_past_a_retry_only_once_its_copy_is_flushed() {
    let mut broker = broker("flushDiskType = \"ASYNC_FLUSH\"", &[]);
    send_back(&mut broker, "g", ("t", 0), "a");
    settle(&mut broker);
    join_with_grpc(&mut broker, "g");
    for (is_flushing, offset) in [(false, 0), (true, 1)] {
        broker.store_jobs_enabled = is_flushing;
        settle(&mut broker);
        assert_eq!((&*bodies(&broker, "%RETRY%g_t"), pull_retry_offset(&broker)), ("a", Some(offset)));
    }
}

#[test]
fn pull_retries_reach_their_topics_once_the_last_pull_consumer_has_left() {
    for (config_lines, prefix) in [("", "%RETRY%g_"), ("enableRetryTopicV2 = true", "%RETRY%g+")] {
        let mut broker = broker(config_lines, &[]);
        broker.create_topic("u");
        (0..40).for_each(|_| send_back(&mut broker, "g", ("u", 0), "u"));
        send_back(&mut broker, "g", ("t", 0), "a");
        broker.commit_offset("t", "g", 1);
        broker.commit_offset(PULL_RETRIES, "g", 2);
        broker.heartbeat(2, "g", &["t", PULL_RETRIES]);
        join_with_grpc(&mut broker, "g");
        settle(&mut broker);
        assert!(pop(&mut broker, &[]).is_empty());

        broker.handle_event(Event::ConnectionClosed(mqcontainer_remoting::ConnectionId(2)));
        settle(&mut broker);
        assert_eq!(pull_retry_offset(&broker), Some(41));
        assert_eq!(bodies_with_retry_marks(&pop(&mut broker, &[])), "a'");
        assert_eq!(broker.machine.store.view().queue_range(&format!("{prefix}u"), QueueId(0)).max.0, 38);
    }
}

#[test]
fn waiting_and_in_flight_pop_retries_reach_pull_consumers_once() {
    let mut broker = broker("", &["a", "b", "c"]);
    pop(&mut broker, &[]);
    broker.advance_millis(INVISIBLE_MILLIS);
    let popped = pop(&mut broker, &[("maxMsgNums", "2")]);
    ack(&mut broker, &popped[0]);
    broker.heartbeat(2, "g", &["t", PULL_RETRIES]);
    settle(&mut broker);
    settle(&mut broker);
    assert_eq!(pull(&mut broker, "g", PULL_RETRIES), "c b");
    let retries = stored::messages(&broker, PULL_RETRIES);
    assert_eq!((retries[1].reconsume_times, stored::property(&retries[1], key::RETRY_TOPIC)), (2, Some("t")));
    assert!(pop(&mut broker, &[]).is_empty());
}

#[test]
fn retries_stay_where_the_consumers_may_read_them() {
    for (config_lines, topics) in [
        ("defaultMessageRequestMode = 'POP'", &["t", PULL_RETRIES][..]),
        ("", &["t", PULL_RETRIES, "%RETRY%g_t"]),
        ("", &["t"]),
    ] {
        let mut broker = broker(config_lines, &["a"]);
        pop(&mut broker, &[]);
        broker.heartbeat(2, "g", topics);
        settle(&mut broker);
        assert_eq!(pull(&mut broker, "g", PULL_RETRIES), "", "{topics:?}");
        assert_eq!(bodies_with_retry_marks(&pop(&mut broker, &[])), "a'");
    }
}

#[test]
fn discarded_retries_are_not_transferred() {
    let mut broker = broker("", &[]);
    send_back(&mut broker, "g", ("t", 0), "skipped");
    broker.advance_millis(RETRY_DELAY_MILLIS);
    call_ok(
        &mut broker,
        request::INVOKE_BROKER_TO_RESET_OFFSET,
        &[("group", "g"), ("timestamp", "-1"), ("isForce", "true")],
    );
    send_back(&mut broker, "g", ("t", 0), "kept");
    join_with_grpc(&mut broker, "g");
    settle(&mut broker);
    assert_eq!(bodies(&broker, "%RETRY%g_t"), "kept");
}

#[test]
fn a_group_takes_only_its_own_retries_from_a_shared_topic() {
    let mut broker = broker_with_shared_retry_topic();
    join_with_grpc(&mut broker, "a_b_d");
    broker.heartbeat(2, "a", &["b_d", "%RETRY%a"]);
    settle(&mut broker);
    assert_eq!(["%RETRY%a_b_d_t", "%RETRY%a", "%DLQ%a_b_d"].map(|topic| bodies(&broker, topic)), ["t", "b_d", ""]);
}

#[test]
fn a_retry_of_another_brokers_topic_becomes_a_dead_letter_and_blocks_no_other() {
    let mut broker = broker("", &[]);
    join_with_grpc(&mut broker, "g");
    for topic in ["elsewhere", "t"] {
        stored::send(&mut broker, PULL_RETRIES, topic, &[(key::RETRY_TOPIC, topic)]);
    }
    settle(&mut broker);
    assert_eq!(["%DLQ%g", "%RETRY%g_t"].map(|topic| bodies(&broker, topic)), ["elsewhere", "t"]);
}

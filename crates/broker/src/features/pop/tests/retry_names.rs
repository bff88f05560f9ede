//! Tests of POP retry topic names (`%RETRY%<group>_<topic>`) that are too long, or that are the same for different
//! groups.
//!
//! Expected results list message bodies, and each apostrophe marks one earlier delivery. Pulled messages have no such
//! marks.

use mqcontainer_protocol::body::topic::TopicConfig;

use super::admin::{RETRY_DELAY_MILLIS, call_ok, delete_group, delete_topic, pull, send_back};
use super::*;

const SHARED_RETRY_TOPIC: &str = "%RETRY%a_b_d";

/// Pops `topic` as consumer group `group`, and returns the message bodies with their retry marks.
fn pop_as(broker: &mut TestBroker, group: &str, topic: &str) -> String {
    bodies_with_retry_marks(&pop(broker, &[("consumerGroup", group), ("topic", topic)]))
}

/// Returns a broker at which three groups have one retry each in `%RETRY%a_b_d`: group `a` pops topic `b_d`, group
/// `a_b` pops topic `d`, and group `a_b_d` pulls topic `t`. Each message's body is the name of its topic.
pub(super) fn broker_with_shared_retry_topic() -> TestBroker {
    let mut test_broker = broker("", &[]);
    for (group, topic) in [("a", "b_d"), ("a_b", "d")] {
        test_broker.create_topic(topic);
        test_broker.produce(topic, 0, topic, "");
        pop_as(&mut test_broker, group, topic);
    }
    test_broker.advance_millis(INVISIBLE_MILLIS);
    // Produce a message that the pull consumer then returns for a retry.
    send_back(&mut test_broker, "a_b_d", ("t", 0), "t");
    test_broker.advance_millis(RETRY_DELAY_MILLIS);
    assert_eq!(test_broker.machine.store.view().queue_range(SHARED_RETRY_TOPIC, QueueId(0)).max.0, 3);
    test_broker
}

#[test]
fn a_shared_retry_topic_delivers_and_deletes_each_groups_retries_separately() {
    type Operation = fn(&mut TestBroker);
    // Each operation is listed with what the groups `a`, `a_b` and `a_b_d` receive after it. The last argument of
    // `delete_group` says whether the group's offsets are deleted too.
    let operations: [(Operation, [&str; 3]); 5] = [
        (|_| (), ["b_d'", "d'", "t"]),
        (
            |broker| {
                delete_topic(broker, "d");
                broker.create_topic("d");
            },
            ["b_d'", "", "t"],
        ),
        // Group `a` loses its retry and its offsets, so it receives the original message as a first delivery.
        (|broker| delete_group(broker, "a", true), ["b_d", "d'", "t"]),
        // This is the sequence of requests that `mqadmin deleteSubGroup` sends.
        (
            |broker| {
                delete_group(broker, "a_b_d", true);
                delete_topic(broker, SHARED_RETRY_TOPIC);
            },
            ["b_d'", "d'", ""],
        ),
        (
            |broker| {
                delete_group(broker, "a_b_d", false);
                delete_topic(broker, SHARED_RETRY_TOPIC);
            },
            ["b_d'", "d'", ""],
        ),
    ];
    for (operation, expected) in operations {
        let broker = &mut broker_with_shared_retry_topic();
        operation(broker);
        let pulled = pull(broker, "a_b_d", SHARED_RETRY_TOPIC);
        restart(broker, Offsets::Kept);
        assert_eq!([pop_as(broker, "a", "b_d"), pop_as(broker, "a_b", "d"), pulled], expected);
    }
}

#[test]
fn a_shared_retry_topic_is_deleted_once_no_group_uses_it() {
    let broker = &mut broker_with_shared_retry_topic();
    delete_group(broker, "a_b_d", true);
    delete_topic(broker, SHARED_RETRY_TOPIC);
    delete_topic(broker, "d");
    assert!(broker.machine.core.metadata.topics.get(SHARED_RETRY_TOPIC).is_some());
    delete_group(broker, "a", true);
    assert!(broker.machine.core.metadata.topics.get(SHARED_RETRY_TOPIC).is_none());
}

#[test]
fn popping_another_groups_retry_topic_adds_no_retries_to_that_topic() {
    let test_broker = &mut broker("", &[]);
    send_back(test_broker, "owner", ("t", 0), "a");
    test_broker.advance_millis(RETRY_DELAY_MILLIS);
    for expected in ["a'", "a''"] {
        assert_eq!(pop_as(test_broker, "g", "%RETRY%owner"), expected);
        test_broker.advance_millis(INVISIBLE_MILLIS);
    }
    assert_eq!(pull(test_broker, "owner", "%RETRY%owner"), "a");
}

#[test]
fn too_long_retry_topic_name_causes_redelivery_from_the_original_queue() {
    let (group, topic) = ("g".repeat(115), format!("%DLQ%{}", "d".repeat(130)));
    for config_lines in ["", "enableRetryTopicV2 = true"] {
        let test_broker = &mut broker(config_lines, &[]);
        test_broker.create_topic(&topic);
        test_broker.produce(&topic, 0, "a", "");
        for expected in ["a", "a'", "a''"] {
            assert_eq!(pop_as(test_broker, &group, &topic), expected);
            restart(test_broker, Offsets::Kept);
            advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
        }
        assert!(test_broker.machine.core.metadata.topics.names().all(|name| name.len() <= 255));
    }
}

#[test]
fn an_existing_topic_with_too_long_a_name_is_not_registered_with_name_servers() {
    let test_broker = &mut broker("", &[]);
    let topic_name = format!("%RETRY%{}", "x".repeat(251));
    test_broker
        .machine
        .core
        .metadata
        .topics
        .put(test_broker.now.wall, TopicConfig { topic_name, ..TopicConfig::default() });
    let registered = test_broker.machine.core.registration_info().topics.to_table();
    assert_eq!(registered.topic_config_table.len() + 1, test_broker.machine.core.metadata.topics.len());
}

#[test]
fn cloning_offsets_does_not_skip_the_destination_groups_retries_in_a_shared_retry_topic() {
    let broker = &mut broker_with_shared_retry_topic();
    broker.commit_offset(SHARED_RETRY_TOPIC, "a_b", 3);
    let fields = [("srcGroup", "a_b"), ("destGroup", "a"), ("topic", ""), ("offline", "true")];
    call_ok(broker, request::CLONE_GROUP_OFFSET, &fields);
    assert_eq!(pop_as(broker, "a", "b_d"), "b_d'");
}

//! Tests of derived retry topic names that are ambiguous or too long.
//!
//! Expected results list message bodies, and each apostrophe marks one earlier delivery.

use super::admin::{RETRY_DELAY_MILLIS, call_ok, delete_group, delete_topic, pull, send_back};
use super::*;
use crate::protocol::body::topic::TopicConfig;

const SHARED_RETRY_TOPIC: &str = "%RETRY%a_b_d";

fn pop_as(bench: &mut Bench, group: &str, topic: &str) -> String {
    summary(&pop(bench, &[("consumerGroup", group), ("topic", topic)]))
}

/// Returns a broker at which three groups have one retry each in `%RETRY%a_b_d`: group `a` pops topic `b_d`, group
/// `a_b` pops topic `d`, and group `a_b_d` pulls topic `t`. Each message's body is the name of its topic.
fn with_shared_retry_topic() -> Bench {
    let mut bench = broker("", &[]);
    for (group, topic) in [("a", "b_d"), ("a_b", "d")] {
        bench.create_topic(topic);
        bench.produce(topic, 0, topic, "");
        pop_as(&mut bench, group, topic);
    }
    bench.pass(INVISIBLE_MILLIS);
    send_back(&mut bench, "a_b_d", ("t", 0), "t");
    bench.pass(RETRY_DELAY_MILLIS);
    assert_eq!(bench.machine.store.view().queue_range(SHARED_RETRY_TOPIC, QueueId(0)).max.0, 3);
    bench
}

#[test]
fn groups_that_share_a_retry_topic_get_and_lose_only_their_own_retries() {
    type Operation = fn(&mut Bench);
    let operations: [(Operation, [&str; 3]); 5] = [
        (|_| (), ["b_d'", "d'", "t"]),
        (
            |bench| {
                delete_topic(bench, "d");
                bench.create_topic("d");
            },
            ["b_d'", "", "t"],
        ),
        (|bench| delete_group(bench, "a", true), ["b_d", "d'", "t"]),
        // This is the sequence of requests that `mqadmin deleteSubGroup` sends.
        (
            |bench| {
                delete_group(bench, "a_b_d", true);
                delete_topic(bench, SHARED_RETRY_TOPIC);
            },
            ["b_d'", "d'", ""],
        ),
        (
            |bench| {
                delete_group(bench, "a_b_d", false);
                delete_topic(bench, SHARED_RETRY_TOPIC);
            },
            ["b_d'", "d'", ""],
        ),
    ];
    for (operation, expected) in operations {
        let bench = &mut with_shared_retry_topic();
        operation(bench);
        let pulled = pull(bench, "a_b_d", SHARED_RETRY_TOPIC);
        restart(bench, true);
        assert_eq!([pop_as(bench, "a", "b_d"), pop_as(bench, "a_b", "d"), pulled], expected);
    }
}

#[test]
fn a_shared_retry_topic_is_deleted_with_its_last_user() {
    let bench = &mut with_shared_retry_topic();
    delete_group(bench, "a_b_d", true);
    delete_topic(bench, SHARED_RETRY_TOPIC);
    delete_topic(bench, "d");
    assert!(bench.machine.core.metadata.topics.get(SHARED_RETRY_TOPIC).is_some());
    delete_group(bench, "a", true);
    assert!(bench.machine.core.metadata.topics.get(SHARED_RETRY_TOPIC).is_none());
}

#[test]
fn a_group_that_pops_the_retry_topic_of_another_adds_nothing_to_it() {
    let bench = &mut broker("", &[]);
    send_back(bench, "owner", ("t", 0), "a");
    bench.pass(RETRY_DELAY_MILLIS);
    for expected in ["a'", "a''"] {
        assert_eq!(pop_as(bench, "g", "%RETRY%owner"), expected);
        bench.pass(INVISIBLE_MILLIS);
    }
    assert_eq!(pull(bench, "owner", "%RETRY%owner"), "a");
}

#[test]
fn too_long_retry_topic_name_causes_redelivery_from_the_original_queue() {
    let (group, topic) = ("g".repeat(115), format!("%DLQ%{}", "d".repeat(130)));
    for config_lines in ["", "enableRetryTopicV2 = true"] {
        let bench = &mut broker(config_lines, &[]);
        bench.create_topic(&topic);
        bench.produce(&topic, 0, "a", "");
        for expected in ["a", "a'", "a''"] {
            assert_eq!(pop_as(bench, &group, &topic), expected);
            restart(bench, true);
            wait(bench, 2 * INVISIBLE_MILLIS);
        }
        assert!(bench.machine.core.metadata.topics.names().all(|name| name.len() <= 255));
    }
}

#[test]
fn a_too_long_name_in_an_older_store_is_not_registered() {
    let bench = &mut broker("", &[]);
    let topic_name = format!("%RETRY%{}", "x".repeat(251));
    bench.machine.core.metadata.topics.put(bench.now.wall, TopicConfig { topic_name, ..TopicConfig::default() });
    let registered = bench.machine.core.registration_info().topics;
    assert_eq!(registered.topic_config_table.len() + 1, bench.machine.core.metadata.topics.len());
}

#[test]
fn cloned_offsets_skip_no_retry_of_another_topic() {
    let bench = &mut with_shared_retry_topic();
    bench.commit(SHARED_RETRY_TOPIC, "a_b", 3);
    let fields = [("srcGroup", "a_b"), ("destGroup", "a"), ("topic", ""), ("offline", "true")];
    call_ok(bench, request::CLONE_GROUP_OFFSET, &fields);
    assert_eq!(pop_as(bench, "a", "b_d"), "b_d'");
}

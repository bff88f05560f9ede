//! Tests of positions beyond the end of their queue. Queue 0 of the topic `t` starts with two messages.

#![allow(clippy::disallowed_methods, reason = "the harness writes no metadata file")]

use std::fs;

use mqcontainer_protocol::body::timer::TimerCheckpoint;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;

use super::*;
use crate::handlers::ha::requirements::Mastership;
use crate::tables::metadata::table::Table as _;
use crate::testing::TestBroker;
use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, send};

const DLEDGER: &str = "enableDLegerCommitLog = true\ndLegerSelfId = \"n0\"\ndLegerPeers = \"n0-127.0.0.1:40911\"";
const REVIVE_TOPIC: &str = "rmq_sys_REVIVE_LOG_c";

fn broker_with_two_messages() -> TestBroker {
    let mut broker = broker_with_topic("");
    broker.create_group("g");
    for body in ["a", "b"] {
        send(&mut broker, "t", body, &[]);
    }
    broker
}

/// Starts the broker with offsets of another store. Each is that of a topic and a group in queue 0.
fn start_with_copied_offsets(config_lines: &str, offsets: &[(&str, &str, i64)], delay_offset: i64) -> TestBroker {
    let mut broker = broker_with_two_messages();
    for (topic, group, offset) in offsets {
        broker.commit_offset(topic, group, *offset);
    }
    let core = &broker.machine.core;
    let dir = core.context.config.store.config_dir();
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("topics.json"), core.metadata.topics.to_json()).unwrap();
    fs::write(dir.join("consumerOffset.json"), core.consumer_state.offsets.to_json()).unwrap();
    fs::write(dir.join("delayOffset.json"), format!(r#"{{"offsetTable":{{"1":{delay_offset}}}}}"#)).unwrap();
    broker.restart_with_config(config_lines)
}

fn offset_of(broker: &TestBroker, topic: &str, group: &str) -> i64 {
    broker.machine.core.consumer_state.offsets.get(topic, group, QueueId(0)).unwrap().0
}

fn commit(broker: &mut TestBroker, offset: &str) {
    let fields = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "0"), ("commitOffset", offset)];
    assert_eq!(broker.call(request::UPDATE_CONSUMER_OFFSET, &fields, "").code, 0);
}

fn pull(broker: &mut TestBroker, offset: &str) -> Command {
    let fields = [
        ("consumerGroup", "g"),
        ("topic", "t"),
        ("queueId", "0"),
        ("queueOffset", offset),
        ("maxMsgNums", "32"),
        ("sysFlag", "4"),
        ("commitOffset", "0"),
        ("suspendTimeoutMillis", "0"),
        ("subscription", "*"),
        ("subVersion", "0"),
    ];
    broker.call(request::PULL_MESSAGE, &fields, "")
}

#[test]
fn a_start_saves_the_corrected_offsets_before_the_first_message() {
    let offsets = [("t", "g", 50), ("t", "behind", 1), ("%RETRY%g_t", "g", 7), ("%LMQ%$t$lite", "g", 7)];
    let mut broker = start_with_copied_offsets("", &offsets, 0);
    send(&mut broker, "t", "c", &[]);
    let broker = broker.restart_with_config("");
    assert_eq!(offsets.map(|(topic, group, _)| offset_of(&broker, topic, group)), [2, 1, 0, 0]);
}

#[test]
fn a_copied_delay_offset_hides_no_delayed_message_after_a_crash() {
    let mut broker = start_with_copied_offsets("", &[], 50);
    send(&mut broker, "t", "c", &[("DELAY", "1")]);
    let mut broker = broker.restart_with_config("");
    advance_seconds(&mut broker, 3);
    assert_eq!(bodies(&broker, "t"), "abc");
}

#[test]
fn a_copied_timer_checkpoint_hides_no_timer() {
    let broker = start_with_copied_offsets("", &[], 0);
    let last_read = broker.now.wall.plus(60_000);
    let copied = TimerCheckpoint { last_read, queue_offset: 50, master_queue_offset: 50, ..Default::default() };
    fs::write(broker.machine.core.context.config.store.config_dir().join("timercheck"), copied.encode()).unwrap();
    let mut broker = broker.restart_with_config("");
    send(&mut broker, "t", "c", &[("TIMER_DELAY_SEC", "2")]);
    advance_seconds(&mut broker, 5);
    assert_eq!(bodies(&broker, "t"), "abc");
}

#[test]
fn the_positions_of_system_groups_are_moved_to_where_their_replay_misses_nothing() {
    let mut broker = broker_with_two_messages();
    send(&mut broker, "t", "half", &[("TRAN_MSG", "true"), ("PGROUP", "p")]);
    let offsets = [
        (TRANSACTION_HALF, CHECKPOINT_GROUP, 1),
        (TRANSACTION_OP_HALF, CHECKPOINT_GROUP, 1),
        (REVIVE_TOPIC, REVIVE_GROUP, 0),
        (LITE_JOURNAL, topic_name::LITE_JOURNAL_GROUP, 3),
    ];
    for (topic, group, offset) in offsets {
        broker.commit_offset(topic, group, offset);
    }
    assert_eq!(broker.machine.store.view().queue_end(TRANSACTION_HALF, QueueId(0)).0, 1);
    assert_eq!(broker.machine.core.lower_offsets_beyond_ends(), [MetadataFile::ConsumerOffsets]);
    assert_eq!(offsets.map(|(topic, group, _)| offset_of(&broker, topic, group)), [0, 0, -1, 0]);
}

#[test]
fn an_elected_master_accepts_messages_only_once_it_has_saved_the_corrected_offsets() {
    let mut member = start_with_copied_offsets(DLEDGER, &[("t", "g", 50)], 50);
    assert_eq!(offset_of(&member, "t", "g"), 50, "a follower may still receive those messages");
    member.metadata_writes_succeed = false;
    for _ in 0..20 {
        member.advance_millis(500);
        member.complete_raft_state_writes();
    }
    assert_eq!(offset_of(&member, "t", "g"), 2);
    assert_eq!(member.produce("t", 0, "c", "").code, response::SYSTEM_BUSY);
    let mastership = |member: &TestBroker| member.machine.core.ha.mastership(&member.machine.core.context);
    assert_eq!(mastership(&member), Mastership::Waiting, "its predecessor must keep holding sends");
    member.metadata_writes_succeed = true;
    member.written_files.clear();
    advance_seconds(&mut member, 2);
    assert!(member.written_files.contains(&MetadataFile::DelayOffsets));
    assert_eq!(mastership(&member), Mastership::Serving);
    send(&mut member, "t", "c", &[]);
}

#[test]
fn a_consumer_that_still_has_the_old_offset_is_sent_back() {
    let mut broker = start_with_copied_offsets("", &[("t", "g", 3)], 0);
    for body in ["c", "d"] {
        send(&mut broker, "t", body, &[]);
    }
    commit(&mut broker, "3");
    assert_eq!(offset_of(&broker, "t", "g"), 2);
    assert_eq!(pull(&mut broker, "3").ext.get("nextBeginOffset"), Some("2"));
    assert_eq!(pull(&mut broker, "2").ext.get("nextBeginOffset"), Some("4"));
    commit(&mut broker, "4");
    assert_eq!(offset_of(&broker, "t", "g"), 4);
}

#[test]
fn an_offset_that_a_client_commits_beyond_the_end_hides_no_message() {
    let mut broker = broker_with_two_messages();
    commit(&mut broker, "50");
    broker.written_files.clear();
    send(&mut broker, "t", "c", &[]);
    assert_eq!(offset_of(&broker, "t", "g"), 2);
    assert!(broker.written_files.contains(&MetadataFile::ConsumerOffsets));
}

#[test]
fn a_reset_goes_no_further_than_the_end() {
    let mut broker = broker_with_two_messages();
    let fields =
        [("group", "g"), ("topic", "t"), ("queueId", "0"), ("offset", "3"), ("timestamp", "0"), ("isForce", "true")];
    assert_eq!(broker.call(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields, "").code, 0);
    assert_eq!(offset_of(&broker, "t", "g"), 2);
}

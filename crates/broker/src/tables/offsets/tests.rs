//! Tests of consumer offset persistence and of merging offsets between the brokers of a group.
//!
//! `table` builds the offsets of queue 0 of topic `t` from (group, offset) pairs. Groups are named after what happens
//! to them: `reset` is reset by an operator, `back` commits a lower offset, `gone` is deleted, `again` is deleted and
//! recreated, and `on` keeps consuming. `%LMQ%$t$a` is lite topic `a` of topic `t`. `merge_from_slave` returns the
//! number of changes that it made, and its argument `|_| true` says that every topic exists.
//!
//! In a DLedger group, the leader writes offset changes to the commit log as records, and a change is "unlogged" until
//! then. A table's log position is the commit log offset up to which it reflects those records. The offset of
//! `LITE_JOURNAL_GROUP` in `LITE_JOURNAL` counts the lite topic deletions that have been applied to a table.
//!
//! A rewind is a change that lowers an offset. A table notes the times of its rewinds and deletions, so that an older
//! copy cannot undo them. Tables written by Java lack these notes (`lacks_rewind_records`).

use super::*;

const QUEUE: QueueId = QueueId(0);

#[test]
fn an_offset_file_written_by_java_is_read() {
    let java = br#"{
	"dataVersion":{"counter":1,"stateVersion":0,"timestamp":1700000000000},
	"groupTopicMap":{"g":["t"]},
	"offsetTable":{"t@g":{0:12,1:7}},
	"pullOffsetTable":{}
}"#;
    let offsets = ConsumerOffsets::from_json(java).unwrap();
    let got = (offsets.get("t", "g", QUEUE), offsets.get("t", "g", QueueId(1)), offsets.get("t", "h", QUEUE));
    assert_eq!(got, (Some(QueueOffset(12)), Some(QueueOffset(7)), None));
    assert_eq!(ConsumerOffsets::from_json(&offsets.to_json()).unwrap().committed, offsets.committed);
}

#[test]
fn lmq_offsets_are_written_to_the_table_that_java_reads() {
    let java = br#"{"dataVersion":{"counter":0,"stateVersion":0,"timestamp":1},"lmqOffsetTable":{"%LMQ%t@%LMQ%g":7},"offsetTable":{"t@g":{0:12}}}"#;
    let mut offsets = ConsumerOffsets::from_json(java).unwrap();
    assert_eq!(offsets.get("%LMQ%t", "%LMQ%g", QUEUE), Some(QueueOffset(7)));
    let plain = String::from_utf8(offsets.to_json()).unwrap();
    assert!(plain.contains(r#""%LMQ%t@%LMQ%g":{"0":7}"#), "{plain}");
    offsets.set_separate_lmq_table(true);
    let separate = String::from_utf8(offsets.to_json()).unwrap();
    for table in [r#""lmqOffsetTable":{"%LMQ%t@%LMQ%g":7}"#, r#""offsetTable":{"t@g":{"0":12}}"#] {
        assert!(separate.contains(table), "{separate}");
    }
}

#[test]
fn commits_are_ignored_until_the_client_receives_the_reset() {
    let mut offsets = ConsumerOffsets::default();
    assert!(offsets.commit(Millis(1), "t", "g", QUEUE, QueueOffset(9)));
    offsets.reset(Millis(2), "t", "g", QUEUE, QueueOffset(3));
    assert!(!offsets.commit(Millis(3), "t", "g", QUEUE, QueueOffset(10)));
    assert_eq!(offsets.get("t", "g", QUEUE), Some(QueueOffset(3)));
    assert_eq!(offsets.take_reset("t", "g", QUEUE), Some(QueueOffset(3)));
    assert_eq!(offsets.take_reset("t", "g", QUEUE), None);
    assert!(offsets.commit(Millis(4), "t", "g", QUEUE, QueueOffset(4)));
    assert_eq!(offsets.get("t", "g", QUEUE), Some(QueueOffset(4)));
}

#[test]
fn each_offset_change_is_logged_once_in_a_dledger_group() {
    let mut offsets = ConsumerOffsets::default();
    offsets.commit(Millis(0), "t", "old", QUEUE, QueueOffset(1));
    offsets.commit(Millis(0), "t", "g", QUEUE, QueueOffset(4));
    assert!(!offsets.has_unlogged(), "only a DLedger leader logs changes");
    offsets.set_change_logging(true);
    let mut follower = ConsumerOffsets::default();
    while offsets.has_unlogged() {
        follower.apply_offset_record(offsets.take_unlogged(1));
    }
    assert_eq!(follower.committed, offsets.committed);
    offsets.commit(Millis(2), "t", "g", QUEUE, QueueOffset(4));
    assert!(!offsets.has_unlogged(), "an unchanged offset is not logged");
    offsets.commit(Millis(2), "t", "g", QUEUE, QueueOffset(5));
    offsets.remove_group(Millis(2), "old");
    let failed_append = offsets.take_unlogged(usize::MAX);
    offsets.requeue_unlogged(&failed_append);
    let written = table_from_file(table_to_file(&offsets.take_unlogged(usize::MAX)));
    assert_eq!(written, failed_append);
    follower.apply_offset_record(written);
    assert_eq!((follower.committed.len(), follower.get("t", "g", QUEUE)), (1, Some(QueueOffset(5))));
}

#[test]
fn a_group_deletion_that_is_repeated_after_a_failover_reaches_the_followers() {
    let mut leader = ConsumerOffsets::default();
    for (topic, group) in [("a", "g"), ("b", "g"), ("a", "h")] {
        leader.commit(Millis(0), topic, group, QUEUE, QueueOffset(4));
    }
    let mut follower = reload(&leader);
    leader.set_change_logging(true);
    leader.remove_group(Millis(1), "g");
    leader.set_change_logging(false);

    leader.set_change_logging(true);
    leader.remove_group(Millis(2), "g");
    leader.commit(Millis(3), "b", "g", QUEUE, QueueOffset(1));
    while leader.has_unlogged() {
        follower.apply_offset_record(table_from_file(table_to_file(&leader.take_unlogged(1))));
    }
    assert_eq!(follower.get("a", "g", QUEUE), None);
    assert_eq!(follower.committed, leader.committed);
}

#[test]
fn the_deletion_of_an_oversized_group_name_is_not_logged() {
    let mut leader = ConsumerOffsets::default();
    leader.set_change_logging(true);
    leader.remove_group(Millis(1), &"g".repeat(5 << 20));
    assert!(!leader.has_unlogged());
}

#[test]
fn deleting_groups_and_topics_removes_their_offsets() {
    let mut offsets = ConsumerOffsets::default();
    for (topic, group) in [("a", "g"), ("a", "h"), ("b", "g")] {
        offsets.commit(Millis(0), topic, group, QUEUE, QueueOffset(1));
    }
    offsets.remove_group(Millis(1), "g");
    assert_eq!(offsets.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>(), [TopicGroup::key("a", "h")]);
    offsets.remove_topic(Millis(1), "a");
    assert_eq!(offsets.iter().count(), 0);
}

fn committed_offset(offsets: &ConsumerOffsets, group: &str) -> Option<i64> {
    offsets.committed.get(&TopicGroup::key("t", group))?.get(&QUEUE).map(|offset| offset.0)
}

/// Serializes and reloads the table, as replication or a restart does.
fn reload(offsets: &ConsumerOffsets) -> ConsumerOffsets {
    ConsumerOffsets::from_json(&offsets.to_json()).unwrap()
}

fn table(offsets: &[(&str, i64)]) -> ConsumerOffsets {
    let mut table = ConsumerOffsets::default();
    for (group, offset) in offsets {
        table.commit(Millis(1), "t", group, QUEUE, QueueOffset(*offset));
    }
    table
}

#[test]
fn a_stale_slave_does_not_undo_resets_or_deletions() {
    let mut master = table(&[("reset", 500), ("back", 500), ("gone", 500), ("again", 500), ("on", 500)]);
    let mut slave = reload(&master);
    master.reset(Millis(10), "t", "reset", QUEUE, QueueOffset(100));
    // This is how `mqadmin` resets a group that has no online consumers.
    master.commit(Millis(10), "t", "back", QUEUE, QueueOffset(100));
    master.remove_group(Millis(10), "gone");
    master.remove_group(Millis(10), "again");
    master.commit(Millis(11), "t", "again", QUEUE, QueueOffset(3));
    // Consumers continue on the slave, so its data version becomes newer than the master's.
    for offset in 0..1_000 {
        slave.commit(Millis(20), "t", "on", QUEUE, QueueOffset(501 + offset));
    }
    let expected = [("reset", Some(100)), ("back", Some(100)), ("gone", None), ("again", Some(3)), ("on", Some(1_500))];
    let check = |offsets: &ConsumerOffsets| {
        assert_eq!(expected.map(|(group, _)| (group, committed_offset(offsets, group))), expected)
    };
    let java_slave = ConsumerOffsets {
        lacks_rewind_records: true,
        version: DataVersion::new(Millis(1)),
        ..reload(&table(&[("reset", 500), ("gone", 500)]))
    };
    for slave in [java_slave, reload(&slave)] {
        let mut restarted_master = reload(&master);
        restarted_master.merge_from_slave(Millis(30), slave, |_| true);
        master = restarted_master;
    }
    check(&master);
    let mut slave = reload(&slave);
    slave.sync_from_master(reload(&master));
    check(&slave);
    // The opposite case: the master has lost its latest changes and recovers them from the slave.
    let mut stale_master = table(&[("reset", 500), ("back", 500), ("gone", 500), ("again", 500), ("on", 500)]);
    stale_master.merge_from_slave(Millis(40), reload(&slave), |_| true);
    check(&stale_master);
}

#[test]
fn slave_commits_are_merged_despite_a_higher_master_version() {
    let mut master = table(&[("g", 1)]);
    master.commit(Millis(2), "t", "g", QUEUE, QueueOffset(0));
    let mut slave = reload(&master);
    for _ in 0..1_000 {
        master.commit(Millis(3), "t", "h", QUEUE, QueueOffset(7));
    }
    slave.commit(Millis(4), "t", "g", QUEUE, QueueOffset(9));
    assert!(slave.version < master.version);
    let java_slave = ConsumerOffsets { rewinds: Rewinds::default(), lacks_rewind_records: true, ..reload(&slave) };
    for slave in [reload(&slave), java_slave] {
        let mut restarted_master = reload(&master);
        assert_eq!(
            (
                restarted_master.merge_from_slave(Millis(5), slave, |_| true),
                committed_offset(&restarted_master, "g"),
                committed_offset(&restarted_master, "h")
            ),
            (1, Some(9), Some(7))
        );
    }
}

#[test]
fn a_follower_mirrors_the_offsets_of_its_leader() {
    let table_at_position = |offsets: &[(&str, i64)], position: i64| {
        let mut table = table(offsets);
        table.set_log_position(Some(PhysicalOffset(position)));
        reload(&table)
    };
    // Group `gone` was deleted while the member was offline, and the leader's table arrives before the deletion record.
    let mut member = table_at_position(&[("gone", 5), ("g", 5)], 10);
    member.sync_from_master(table_at_position(&[("g", 6)], 50));
    assert_eq!(
        (committed_offset(&member, "gone"), committed_offset(&member, "g"), member.log_position()),
        (None, Some(6), Some(PhysicalOffset(50)))
    );
    assert!(member.has_applied(PhysicalOffset(49)) && !member.has_applied(PhysicalOffset(50)));
    // An old deletion record is ignored: the topic was recreated before the leader's table arrived.
    member.on_topic_deleted(Millis(1), PhysicalOffset(40), "t");
    assert_eq!(committed_offset(&member, "g"), Some(6));
    // A delayed table from a deposed leader is ignored.
    member.sync_from_master(table_at_position(&[("gone", 5)], 49));
    assert_eq!((committed_offset(&member, "gone"), committed_offset(&member, "g")), (None, Some(6)));
    // The leader's table has no log position.
    member.sync_from_master(table(&[("g", 8)]));
    member.sync_from_master(table(&[]));
    assert_eq!((committed_offset(&member, "g"), member.log_position()), (Some(8), Some(PhysicalOffset(50))));
    member.on_topic_deleted(Millis(1), PhysicalOffset(60), "t");
    assert_eq!(member.topic_group_count(), 0);
    let mut member = table_at_position(&[("gone", 5)], 10);
    member.sync_from_master(table_at_position(&[], 50));
    assert_eq!(member.topic_group_count(), 0);
}

#[test]
fn lite_offsets_of_a_slave_that_missed_a_deletion_are_dropped() {
    let table = |topic, group, offset| {
        let mut offsets = ConsumerOffsets::default();
        offsets.commit(Millis(1), topic, group, QUEUE, QueueOffset(offset));
        offsets
    };
    let (slave, master) = (|| table("%LMQ%$t$a", "g", 3), || table(LITE_JOURNAL, LITE_JOURNAL_GROUP, 1));
    let mut synced_slave = slave();
    synced_slave.sync_from_master(master());
    assert_eq!(synced_slave.committed, master().committed);
    assert_eq!(master().merge_from_slave(Millis(2), slave(), |_| true), 0);
    assert_eq!(ConsumerOffsets::default().merge_from_slave(Millis(2), slave(), |_| true), 1);
}

/// The new leader has applied the deletion of a lite topic. The former leader has not, and still holds an unlogged
/// offset for that topic. If the new leader's offset record raised the former leader's count of applied deletions, the
/// former leader would skip the deletion and keep the offset forever.
#[test]
fn an_offset_record_does_not_raise_the_count_of_applied_lite_deletions() {
    let (mut former_leader, mut leader) = (ConsumerOffsets::default(), ConsumerOffsets::default());
    former_leader.commit(Millis(1), "%LMQ%$t$a", "g", QUEUE, QueueOffset(3));
    leader.set_change_logging(true);
    leader.commit(Millis(2), LITE_JOURNAL, LITE_JOURNAL_GROUP, LITE_DELETIONS_QUEUE, QueueOffset(1));
    former_leader.apply_offset_record(leader.take_unlogged(usize::MAX));
    assert_eq!(former_leader.applied_lite_deletion_count(), QueueOffset(0));
}

/// The member's table already reflects a deletion when an older record brings the deleted offset back. The count of
/// applied deletions must fall, so that the member applies the deletion again.
#[test]
fn an_older_offset_record_lowers_the_count_of_applied_lite_deletions() {
    let mut leader = ConsumerOffsets::default();
    leader.set_change_logging(true);
    leader.commit(Millis(1), "%LMQ%$t$a", "g", QUEUE, QueueOffset(3));
    let record = leader.take_unlogged(usize::MAX);
    leader.remove_lite_topics(Millis(2), &[], &["t"]);
    leader.commit(Millis(2), LITE_JOURNAL, LITE_JOURNAL_GROUP, LITE_DELETIONS_QUEUE, QueueOffset(1));
    let mut member = reload(&leader);
    assert_eq!(member.applied_lite_deletion_count(), QueueOffset(1));
    member.apply_offset_record(record);
    assert_eq!(member.applied_lite_deletion_count(), QueueOffset(0));
}

#[test]
fn a_slow_reset_does_not_undo_a_later_clone_or_deletion() {
    use crate::messages::event::Event;
    use crate::testing::{TestBroker, command};
    use mqcontainer_protocol::codes::request::*;

    let clone_to = |group| vec![("srcGroup", "source"), ("destGroup", group), ("topic", "t"), ("offline", "true")];
    // Each case is the code and fields of a request that overtakes the reset, and whether the reset still succeeds.
    let cases = [
        (CLONE_GROUP_OFFSET, clone_to("g"), false),
        (CLONE_GROUP_OFFSET, clone_to("other"), true),
        (DELETE_SUBSCRIPTIONGROUP, vec![("groupName", "g"), ("cleanOffset", "true")], false),
        (DELETE_TOPIC_IN_BROKER, vec![("topic", "t")], false),
    ];
    for (code, fields, reset_succeeds) in cases {
        let mut broker = TestBroker::new();
        broker.create_topic("t");
        broker.create_group("g");
        broker.commit_offset("t", "source", 0);
        let reset_fields = [("topic", "t"), ("group", "g"), ("timestamp", "0"), ("isForce", "true")];
        let (reset_id, events) = broker.send_in_single_turn(command(INVOKE_BROKER_TO_RESET_OFFSET, &reset_fields, ""));
        // Delay the reset by holding back the results of its offset lookup until the other request has completed.
        let (lookup_results, other_events): (Vec<_>, Vec<_>) =
            events.into_iter().partition(|event| matches!(event, Event::OffsetsFound { .. }));
        other_events.into_iter().for_each(|event| broker.handle_event(event));
        assert_eq!(broker.call(code, &fields, "").code, 0);
        broker.create_topic("t");
        broker.create_group("g");
        lookup_results.into_iter().for_each(|event| broker.handle_event(event));
        assert_eq!(broker.take_response(reset_id).unwrap().code == 0, reset_succeeds, "{fields:?}");
    }
}

#[test]
fn cloning_a_group_logs_the_offsets_that_it_removes() {
    let (mut leader, mut follower) = (table(&[("source", 5)]), ConsumerOffsets::default());
    leader.commit(Millis(1), "t", "g", QueueId(1), QueueOffset(7));
    leader.set_change_logging(true);
    follower.apply_offset_record(leader.take_unlogged(usize::MAX));
    leader.clone_group(Millis(2), "t", "source", "g");
    follower.apply_offset_record(leader.take_unlogged(usize::MAX));
    assert_eq!(follower.committed, leader.committed);
}

#[test]
fn changes_do_not_count_as_logged_after_a_partial_or_failed_record() {
    let mut offsets = ConsumerOffsets::default();
    offsets.set_change_logging(true);
    offsets.reset(Millis(1), "t", "g", QUEUE, QueueOffset(1));
    offsets.reset(Millis(1), "t", "g", QueueId(1), QueueOffset(1));
    let mark = offsets.mark_current_changes();

    offsets.take_unlogged(1);
    offsets.on_offset_record_appended();
    assert!(!offsets.is_logged(mark), "the record held only one of the two queues");
    let failed_record = offsets.take_unlogged(1);
    offsets.requeue_unlogged(&failed_record);
    assert!(!offsets.is_logged(mark), "the second append failed");

    offsets.take_unlogged(1);
    offsets.on_offset_record_appended();
    offsets.commit(Millis(2), "t", "other", QUEUE, QueueOffset(1));
    assert!(offsets.is_logged(mark), "a later change does not matter");
    assert!(!offsets.is_logged(offsets.mark_current_changes()));
}

//! Tests of the conditions under which the store declines to truncate, delete or hide messages.

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::topic_name::TRANSACTION_HALF;
use mqcontainer_store::{AppendError, CommitOffsetSource, FloorLimits, OldestPendingMessages, Options};

use crate::store::log_repair::two_files;
use crate::store::retention::{expire_all, fill_log_files};
use crate::store::world::{World, options, path};

const HOUR_MILLIS: i64 = 3_600_000;

#[test]
fn committed_records_are_not_truncated() {
    let commit_offset_source = Some(CommitOffsetSource::InCheckpoint);
    let world = &mut World::with_options(1, Options { commit_offset_source, ..options(FlushDiskType::Async) });
    (0..5).for_each(|_| drop(world.append_one("t", 0, 100).unwrap()));
    let committed = PhysicalOffset(world.model[2].end);
    world.store().commit(committed);
    world.store().follow_master();
    let to = committed + -1;
    assert_eq!(world.store().truncate(to), Err(AppendError::TruncateBelowCommitted { to, committed }));
    world.run_until_idle();
    assert_eq!(world.store().written().0, world.model[4].end);

    world.store().truncate(committed).unwrap();
    world.run_until_idle();
    assert_eq!(world.store().written(), committed);
    world.model.truncate(3);
    world.check();
}

#[test]
fn a_topic_name_that_is_a_path_deletes_no_queue_files() {
    let world = &mut two_files();
    world.stop();
    world.open();
    let files = world.disk.snapshot(&path("consumequeue/t"));
    assert_eq!(files.len(), 2);
    for topic in ["", ".", "t/0"] {
        world.store().delete_topic(topic);
        world.now += 60_000;
        world.run_until_idle();
        assert!(world.disk.snapshot(&path("consumequeue/t")) == files, "{topic:?}");
    }
    world.check();
}

#[test]
fn retention_keeps_all_files_if_the_oldest_pending_message_cannot_be_found() {
    for is_queue_readable in [true, false] {
        let world = &mut World::new(1, FlushDiskType::Sync);
        fill_log_files(world, 2);
        let pending = world.append_one(TRANSACTION_HALF, 0, 900).unwrap().physical_offsets[0];
        fill_log_files(world, 2);
        // After a restart, the queue's entries are only in its file, which the first disk usage check opens.
        world.stop();
        world.open();
        let oldest_half_offset = Some(QueueOffset(0));
        world.store().pin_pending_messages(OldestPendingMessages { oldest_half_offset, ..Default::default() });
        world.run_until_idle();
        if !is_queue_readable {
            world.disk.invalidate_open_files();
        }
        expire_all(world);
        world.run_until_idle();
        let expected_start = if is_queue_readable { pending } else { PhysicalOffset(0) };
        assert_eq!(world.view().log_range().0, expected_start);
        assert_eq!(world.store().write_failure(), None);
    }
}

/// The search probes only some of the messages, so the test tries each place for the one that must stay.
#[test]
fn messages_from_a_clock_that_was_set_back_do_not_expire_the_ones_before_them() {
    for expired in 1..10 {
        let world = &mut World::new(1, FlushDiskType::Async);
        let start = world.now;
        for (count, hour) in [(expired, 5), (1, 10), (16, 1)] {
            world.now = start + hour * HOUR_MILLIS;
            (0..count).for_each(|_| drop(world.append_one("t", 0, 10).unwrap()));
        }
        world.now = start + 11 * HOUR_MILLIS;
        world.run_until_idle();
        let limits = FloorLimits { stored_before: Some(Millis(start + 8 * HOUR_MILLIS)), bytes_to_keep: None };
        let floor = world.view().find_floor("t", limits, world.view().dispatched()).unwrap().unwrap();
        assert_eq!(floor.position.0, world.model[expired].physical_offset, "{expired} expired messages");
    }
}

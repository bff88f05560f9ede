//! Tests of jobs that fail. The store must then reject all writes, and a restart must bring back every message that
//! was not meant to be removed.

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_store::{AppendError, Event};

use crate::disk::Crash;
use crate::store::log_repair::{MAGIC_AT, QUEUE_OFFSET_AT, SIZE_AT, flip_bit, two_files};
use crate::store::replication::{catch_up, follower};
use crate::store::retention::{expire_all, fill_log_files};
use crate::store::world::{World, options};

/// Runs the other jobs until the job with this name is due, and returns its index in `pending_jobs`.
fn await_job(world: &mut World, name: &str) -> usize {
    for _ in 0..100 {
        world.dispatch();
        world.collect_jobs();
        if let Some(index) = world.pending_jobs.iter().position(|job| job.name() == name) {
            return index;
        }
        if !world.pending_jobs.is_empty() {
            world.run_job(0);
        }
    }
    panic!("the job {name:?} never becomes due");
}

/// Runs a job on a disk that fails after this many changes, and returns whether the job has failed.
fn fails_after(world: &mut World, name: &str, changes: u64) -> bool {
    let index = await_job(world, name);
    world.events.clear();
    world.disk.clone().crash_after_changes(changes, |_| world.run_job(index));
    world.events.iter().any(|event| matches!(event, Event::Failed(_)))
}

fn check_rejects_writes(world: &mut World) {
    assert!(matches!(world.append_one("t", 0, 10), Err(AppendError::StoreFailed(_))));
    assert!(matches!(world.store().truncate(PhysicalOffset(0)), Err(AppendError::StoreFailed(_))));
}

fn restart_and_check(world: &mut World, crash: Crash) {
    world.crash(crash);
    world.open();
    world.trim_model_to_log();
    world.check();
    world.check_keys();
}

#[test]
fn a_failed_truncation_keeps_the_messages_before_its_position() {
    for changes in 0.. {
        let world = &mut two_files();
        world.now += 60_000;
        world.run_until_idle();
        let to = PhysicalOffset(world.model[5].physical_offset);
        world.store().follow_master();
        world.store().truncate(to).unwrap();
        let has_failed = fails_after(world, "truncate log", changes);
        let is_truncated = world.events.iter().any(|event| matches!(event, Event::Truncated(_)));
        assert_ne!(has_failed, is_truncated, "after {changes} changes");
        if is_truncated {
            return assert!(changes > 2);
        }
        check_rejects_writes(world);
        world.flushed = to.0;
        restart_and_check(world, Crash::Power);
    }
}

#[test]
fn a_failed_deletion_keeps_the_remaining_files_readable_and_the_queue_offsets() {
    for changes in 0.. {
        let world = &mut World::new(changes, FlushDiskType::Sync);
        world.append_one("t", 1, 10).unwrap();
        fill_log_files(world, 3);
        world.run_until_idle();
        expire_all(world);
        if !fails_after(world, "delete files", changes) {
            return assert!(changes > 2 && world.view().log_range().0 > PhysicalOffset(0));
        }
        check_rejects_writes(world);
        restart_and_check(world, Crash::Power);
        assert_eq!(world.model.len(), 25);
    }
}

#[test]
fn a_failed_scan_of_the_queue_offsets_does_not_promote_the_replica() {
    let master = &mut World::new(1, FlushDiskType::Sync);
    (0..5).for_each(|_| drop(master.append_one("t", 0, 100).unwrap()));
    let replica = &mut follower(2, FlushDiskType::Sync);
    catch_up(master, replica, 1_000);
    replica.model = master.model.clone();
    assert!(!replica.store().try_promote());
    replica.collect_jobs();
    let scan = await_job(replica, "count queues");
    replica.disk.invalidate_open_files();
    replica.run_job(scan);
    assert!(!replica.store().is_leading());
    check_rejects_writes(replica);
    restart_and_check(replica, Crash::Process);
    assert_eq!(replica.model.len(), 5);
}

/// Returns a master with three messages. The second exceeds the dispatch buffer and must be read back from the log.
fn with_read_back() -> World {
    const BUFFER_BYTES: usize = 8 << 20;
    let mut options = options(FlushDiskType::Async);
    options.store.commit_log_file_bytes = 9 << 20;
    options.store.max_message_bytes = 9 << 20;
    let mut world = World::with_options(1, options);
    for len in [10, BUFFER_BYTES, 10] {
        world.append_one("t", 0, len).unwrap();
    }
    world
}

fn check_stops_at_the_read_back(world: &mut World) {
    assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, 1, "dispatch must not skip the message");
    check_rejects_writes(world);
    restart_and_check(world, Crash::Process);
    assert_eq!(world.model.len(), 3);
}

#[test]
fn a_failed_read_back_skips_no_message() {
    let world = &mut with_read_back();
    let read_back = await_job(world, "read log");
    world.disk.invalidate_open_files();
    world.run_job(read_back);
    world.dispatch();
    check_stops_at_the_read_back(world);
}

fn check_corrupt_read_back(at: i64) {
    let world = &mut with_read_back();
    flip_bit(world, 1, at, 4);
    world.run_until_idle();
    check_stops_at_the_read_back(world);
}

#[test]
fn a_read_back_with_a_corrupt_magic_skips_no_message() {
    check_corrupt_read_back(MAGIC_AT);
}

#[test]
fn a_read_back_with_a_corrupt_size_skips_no_message() {
    check_corrupt_read_back(SIZE_AT);
}

#[test]
fn a_read_back_with_a_corrupt_queue_offset_leaves_no_gap() {
    check_corrupt_read_back(QUEUE_OFFSET_AT + 7);
}

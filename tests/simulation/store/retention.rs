//! Tests of retention. Commit log files may be deleted at any moment, and that must not lose state that only they
//! recorded, such as queue offsets.
//!
//! A `World` is one store on a simulated disk, with a model that lists the messages that the store must contain;
//! `check` compares the two. `append_one` takes a topic, a queue id and a body length. A job is a blocking disk
//! operation of the store.

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_store::{Event, ReadMode};

use crate::disk::Crash;
use crate::store::world::{World, path};

const HOUR_MILLIS: i64 = 3_600_000;

/// Appends enough messages to queue 0 to fill `files` commit log files.
pub fn fill_log_files(world: &mut World, files: usize) {
    (0..files * 8).for_each(|_| drop(world.append_one("t", 0, 900).unwrap()));
}

/// Advances the time until all files have expired, and requests their deletion as an operator would.
pub fn expire_all(world: &mut World) {
    world.disk.set_now(world.now);
    world.now += 100 * HOUR_MILLIS;
    world.store().request_expired_deletion();
}

#[test]
fn time_lookup_returns_min_offset_after_retention() {
    let mut world = World::new(30, FlushDiskType::Async);
    (0..3).for_each(|_| drop(world.append_one("t", 1, 100).unwrap()));
    fill_log_files(&mut world, 3);
    world.run_until_idle();
    expire_all(&mut world);
    world.run_until_idle();
    let offset_at = |queue: i32, time: i64, boundary| {
        world.view().offset_by_time("t", QueueId(queue), Millis(time), boundary, ReadMode::Blocking).unwrap()
    };
    for queue in [0, 1] {
        let range = world.view().queue_range("t", QueueId(queue));
        assert!(range.min.0 > 0, "{range:?}");
        assert_eq!(
            (offset_at(queue, 0, Boundary::Lower), offset_at(queue, 0, Boundary::Upper)),
            (range.min, range.min)
        );
    }
    // All messages of queue 1 have expired, and only its max offset remains.
    assert_eq!(offset_at(1, i64::MAX, Boundary::Upper).0, 3);
}

#[test]
fn queue_keeps_max_offset_when_its_messages_expire() {
    for crash in [Crash::Process, Crash::Power] {
        // Crash after each number of jobs, to interrupt retention at every stage.
        for jobs in 0..25 {
            let mut world = World::new(jobs, FlushDiskType::Sync);
            (0..40).for_each(|_| drop(world.append_one("t", 1, 10).unwrap()));
            fill_log_files(&mut world, 4);
            world.run_until_idle();
            expire_all(&mut world);
            for _ in 0..jobs {
                world.dispatch();
                world.collect_jobs();
                if !world.pending_jobs.is_empty() {
                    world.run_job(0);
                }
            }
            world.crash(crash);
            world.open();
            world.trim_model_to_log();
            world.check();
            assert_eq!(world.append_one("t", 1, 10).unwrap().queue_offset.0, 40, "{crash:?} after {jobs} jobs");
        }
    }
}

#[test]
fn retention_flushes_queues_then_deletes_all_expired_files() {
    let mut world = World::new(31, FlushDiskType::Async);
    // The files are backdated so that no periodic queue flush becomes due. Only retention can trigger the flush.
    world.disk.set_now(world.now - 100 * HOUR_MILLIS);
    fill_log_files(&mut world, 4);
    // Wait long enough for the commit log to be fsynced.
    world.now += 1_000;
    world.run_until_idle();
    world.store().request_expired_deletion();
    world.run_until_idle();
    assert!(
        world.events.iter().any(|event| matches!(event, Event::SegmentsDeleted { segments: 3.., .. })),
        "{:?}",
        world.events
    );
    world.check();
}

#[test]
fn late_create_job_does_not_recreate_a_deleted_file() {
    for crash in [Crash::Process, Crash::Power] {
        let mut world = World::new(35, FlushDiskType::Async);
        (0..5).for_each(|_| drop(world.append_one("t", 0, 900).unwrap()));
        world.collect_jobs();
        let create_job = world.pending_jobs.iter().position(|job| job.name() == "create log file").unwrap();
        let create_job = world.pending_jobs.swap_remove(create_job);
        // The log does not wait for that job. It creates the file itself and continues, and retention later deletes the
        // file.
        fill_log_files(&mut world, 4);
        world.run_until_idle();
        expire_all(&mut world);
        world.run_until_idle();
        world.pending_jobs.push(create_job);
        world.run_job(0);
        world.run_until_idle();
        let first = world.view().usage().log_start;
        assert!(first.0 > 0);
        world.crash(crash);
        world.open();
        world.trim_model_to_log();
        world.check();
        assert_eq!(world.view().usage().log_start, first, "{crash:?}");
    }
}

#[test]
fn a_clock_set_forward_expires_nothing() {
    let mut world = World::new(34, FlushDiskType::Async);
    world.disk.set_now(world.now);
    fill_log_files(&mut world, 4);
    world.run_until_idle();
    let deletes_files = |world: &mut World| {
        world.store().request_expired_deletion();
        world.run_until_idle();
        world.events.drain(..).any(|event| matches!(event, Event::SegmentsDeleted { .. }))
    };
    // Set only the wall clock forward. The files then still expire after 72 hours of real time.
    world.now += 1_000 * HOUR_MILLIS;
    world.clock_step += 1_000 * HOUR_MILLIS;
    assert!(!deletes_files(&mut world));
    world.now += 71 * HOUR_MILLIS;
    assert!(!deletes_files(&mut world));
    world.now += 2 * HOUR_MILLIS;
    assert!(deletes_files(&mut world));
}

#[test]
fn full_consume_queue_disk_rejects_appends_and_triggers_retention() {
    let mut world = World::new(32, FlushDiskType::Async);
    fill_log_files(&mut world, 4);
    world.run_until_idle();
    world.disk.mount_separately(&path("consumequeue"), 0.95);
    world.now += 10_000;
    world.run_until_idle();
    let refused = world.append_one("t", 0, 100).unwrap_err().to_string();
    assert!(refused.contains("disk of the consume queues"), "{refused}");
    let usage = world.view().usage();
    assert!(usage.disk_used_ratio < 0.1 && usage.queues_disk_used_ratio > 0.9, "{usage:?}");
    for _ in 0..3 {
        world.now += 10_000;
        world.run_until_idle();
    }
    assert!(world.view().usage().log_start.0 > 0);
    world.disk.mount_separately(&path("consumequeue"), 0.5);
    world.now += 10_000;
    world.run_until_idle();
    world.append_one("t", 0, 100).unwrap();
    world.dispatch();
    world.check();
}

#[test]
fn store_recovers_and_is_readable_on_a_full_disk() {
    for crash in [Crash::Process, Crash::Power] {
        let mut world = World::new(33, FlushDiskType::Sync);
        (0..40).for_each(|index| drop(world.append_one("t", index % 3, 300).unwrap()));
        world.run_until_idle();
        world.disk.limit_space(Some(0));
        world.append_one("t", 0, 3_000).unwrap_err();
        for _ in 0..2 {
            world.crash(crash);
            world.open();
            world.trim_model_to_log();
            world.run_until_idle();
            world.check();
            world.check_keys();
            assert_eq!(world.model.len(), 40);
        }
        world.disk.limit_space(None);
        world.now += 11_000;
        world.run_until_idle();
        world.append_one("t", 0, 3_000).unwrap();
        world.run_until_idle();
        world.check();
    }
}

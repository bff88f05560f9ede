//! Retention takes files of the log at any moment, and nothing with them that was nowhere else.

use mqcontainer::config::FlushDiskType;
use mqcontainer::protocol::headers::offset::Boundary;
use mqcontainer::protocol::ids::{Millis, QueueId};
use mqcontainer::store::{Event, Patience};

use crate::disk::Crash;
use crate::store::world::{World, path};

const HOUR: i64 = 3_600_000;

/// Messages of queue 0 that fill so many files of the log.
pub fn fill(world: &mut World, files: usize) {
    (0..files * 8).for_each(|_| drop(world.append_one("t", 0, 900).unwrap()));
}

/// Everything there is expires, and an operator wants it deleted.
pub fn expire(world: &mut World) {
    world.disk.set_now(world.now);
    world.now += 100 * HOUR;
    world.store().delete_expired();
}

#[test]
fn times_lead_to_what_is_left() {
    let mut world = World::new(30, FlushDiskType::Async);
    (0..3).for_each(|_| drop(world.append_one("t", 1, 100).unwrap()));
    fill(&mut world, 3);
    world.settle();
    expire(&mut world);
    world.settle();
    let at = |queue: i32, time: i64, boundary| {
        world.view().offset_by_time("t", QueueId(queue), Millis(time), boundary, Patience::MayBlock).unwrap()
    };
    for queue in [0, 1] {
        let range = world.view().queue_range("t", QueueId(queue));
        assert!(range.min.0 > 0, "{range:?}");
        assert_eq!((at(queue, 0, Boundary::Lower), at(queue, 0, Boundary::Upper)), (range.min, range.min));
    }
    // Of queue 1 nothing is left but its end.
    assert_eq!(at(1, i64::MAX, Boundary::Upper).0, 3);
}

#[test]
fn a_queue_keeps_its_end_when_the_log_of_its_messages_goes() {
    for crash in [Crash::Process, Crash::Power] {
        // Ended after so many jobs, wherever retention is by then.
        for jobs in 0..25 {
            let mut world = World::new(jobs, FlushDiskType::Sync);
            (0..40).for_each(|_| drop(world.append_one("t", 1, 10).unwrap()));
            fill(&mut world, 4);
            world.settle();
            expire(&mut world);
            for _ in 0..jobs {
                world.follow();
                world.collect_jobs();
                if !world.outstanding.is_empty() {
                    world.run_job(0);
                }
            }
            world.crash(crash);
            world.open();
            world.accept_end();
            world.check();
            assert_eq!(world.append_one("t", 1, 10).unwrap().queue_offset.0, 40, "{crash:?} after {jobs} jobs");
        }
    }
}

#[test]
fn all_expired_files_go_though_queues_must_be_settled_before() {
    let mut world = World::new(31, FlushDiskType::Async);
    // Nothing is due by time, so that only retention can want the queues settled.
    world.disk.set_now(world.now - 100 * HOUR);
    fill(&mut world, 4);
    // Long enough for the log to be synced.
    world.now += 1_000;
    world.settle();
    world.store().delete_expired();
    world.settle();
    assert!(
        world.events.iter().any(|event| matches!(event, Event::Deleted { segments: 3.., .. })),
        "{:?}",
        world.events
    );
    world.check();
}

#[test]
fn a_file_that_is_made_late_does_not_come_back_behind_its_deletion() {
    for crash in [Crash::Process, Crash::Power] {
        let mut world = World::new(35, FlushDiskType::Async);
        (0..5).for_each(|_| drop(world.append_one("t", 0, 900).unwrap()));
        world.collect_jobs();
        let making = world.outstanding.iter().position(|job| job.name() == "create log file").unwrap();
        let making = world.outstanding.swap_remove(making);
        // The log does not wait for that job: it makes the file itself and goes on, until retention takes it.
        fill(&mut world, 4);
        world.settle();
        expire(&mut world);
        world.settle();
        world.outstanding.push(making);
        world.run_job(0);
        world.settle();
        let first = world.view().usage().first;
        assert!(first.0 > 0);
        world.crash(crash);
        world.open();
        world.accept_end();
        world.check();
        assert_eq!(world.view().usage().first, first, "{crash:?}");
    }
}

#[test]
fn a_clock_set_forward_expires_nothing() {
    let mut world = World::new(34, FlushDiskType::Async);
    world.disk.set_now(world.now);
    fill(&mut world, 4);
    world.settle();
    let deletes = |world: &mut World| {
        world.store().delete_expired();
        world.settle();
        world.events.drain(..).any(|event| matches!(event, Event::Deleted { .. }))
    };
    world.now += 1_000 * HOUR;
    world.stepped += 1_000 * HOUR;
    assert!(!deletes(&mut world));
    world.now += 71 * HOUR;
    assert!(!deletes(&mut world));
    world.now += 2 * HOUR;
    assert!(deletes(&mut world));
}

#[test]
fn a_full_disk_of_queues_and_index_refuses_messages_and_has_old_ones_deleted() {
    let mut world = World::new(32, FlushDiskType::Async);
    fill(&mut world, 4);
    world.settle();
    world.disk.put_apart(&path("consumequeue"), 0.95);
    world.now += 10_000;
    world.settle();
    let refused = world.append_one("t", 0, 100).unwrap_err().to_string();
    assert!(refused.contains("disk of the consume queues"), "{refused}");
    let usage = world.view().usage();
    assert!(usage.disk_used_ratio < 0.1 && usage.queues_disk_used_ratio > 0.9, "{usage:?}");
    for _ in 0..3 {
        world.now += 10_000;
        world.settle();
    }
    assert!(world.view().usage().first.0 > 0);
    world.disk.put_apart(&path("consumequeue"), 0.5);
    world.now += 10_000;
    world.settle();
    world.append_one("t", 0, 100).unwrap();
    world.follow();
    world.check();
}

#[test]
fn a_broker_killed_while_its_disk_is_full_starts_and_is_read() {
    for crash in [Crash::Process, Crash::Power] {
        let mut world = World::new(33, FlushDiskType::Sync);
        (0..40).for_each(|number| drop(world.append_one("t", number % 3, 300).unwrap()));
        world.settle();
        world.disk.limit_space(Some(0));
        world.append_one("t", 0, 3_000).unwrap_err();
        for _ in 0..2 {
            world.crash(crash);
            world.open();
            world.accept_end();
            world.settle();
            world.check();
            world.check_keys();
            assert_eq!(world.model.len(), 40);
        }
        world.disk.limit_space(None);
        world.now += 11_000;
        world.settle();
        world.append_one("t", 0, 3_000).unwrap();
        world.settle();
        world.check();
    }
}

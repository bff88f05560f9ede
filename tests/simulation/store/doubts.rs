//! What a start finds out about a log, of a group above all; and that the next one knows it too when this one fails.

use mqcontainer::config::FlushDiskType;
use mqcontainer::env::{Disk, OpenMode};
use mqcontainer::protocol::ids::QueueId;
use mqcontainer::store::{Commits, Options};

use crate::disk::Crash;
use crate::store::world::{SEGMENT, World, options, path};

/// A member that has stopped; all its messages are committed.
fn member(seed: u64) -> World {
    let commits = Some(Commits::Unknown);
    let mut world = World::with(seed, Options { commits, ..options(FlushDiskType::Sync) });
    for number in 0..30 {
        world.append_one("t", number % 2, 700).unwrap();
    }
    world.settle();
    let end = world.store().written();
    world.store().commit(end);
    world.settle();
    world.stop();
    world.options.commits = Some(Commits::InCheckpoint);
    world
}

/// Else a record that was never written as a whole would count as damaged, and what follows it as good.
#[test]
fn a_start_that_fails_does_not_hide_that_the_power_was_gone() {
    let mut world = World::new(61, FlushDiskType::Async);
    world.append_one("t", 0, 100).unwrap();
    world.now += 60_000;
    world.settle();
    world.append_one("t", 0, 3_000).unwrap();
    world.append_one("t", 0, 100).unwrap();
    world.now += 15_000;
    world.collect_jobs();
    let sync = world.outstanding.iter().position(|job| job.name() == "sync log").unwrap();
    world.run_job(sync);
    world.crash(Crash::Power);
    let log = world.disk.open(&path("commitlog/00000000000000000000"), OpenMode::Existing).unwrap();
    log.zero(1_024, 512).unwrap();
    // A wrong file in the way, which somebody removes.
    let wrong = path("consumequeue/t/0/00000000000000000320");
    world.disk.open(&wrong, OpenMode::Create { len: 1 }).unwrap();
    assert!(world.try_open().is_err());
    world.disk.lose(&wrong);
    world.open();
    assert_eq!((world.store().written().0, world.store().lacks_messages()), (world.model[0].end, false));
}

/// A member of a DLedger group that has lost what its group had committed would vote as if it had it.
#[test]
fn a_start_that_fails_late_does_not_hide_what_a_member_lacks() {
    for damage in ["the newest files are gone", "the last message is gone", "a bit turned"] {
        let mut world = member(60);
        let last = world.model.last().unwrap().physical.unsigned_abs();
        let (newest, within) = (path(&format!("commitlog/{:020}", last - last % SEGMENT)), last % SEGMENT);
        match damage {
            "a bit turned" => world.disk.flip_bit(&newest, usize::try_from(within).unwrap() + 100, 3),
            "the last message is gone" => {
                let file = world.disk.open(&newest, OpenMode::Existing).unwrap();
                file.zero(within, SEGMENT - within).unwrap();
            }
            _ => {
                let files = world.disk.paths().into_iter().filter(|file| file.starts_with(path("commitlog")));
                files.filter(|file| *file >= newest).for_each(|file| world.disk.lose(&file));
            }
        }
        if damage != "the newest files are gone" {
            // So that all of the log is read.
            world.disk.remove_dir(&path("consumequeue")).unwrap();
        }
        for _ in 0..3 {
            world.open();
            assert!(world.store().lacks_committed() || world.store().lacks_messages(), "{damage}");
            // Something that comes later fails, so nobody has noted it.
            world.crash(Crash::Process);
        }
        // Once it runs, its doubt is on disk, and it knows to be committed what it has.
        world.open();
        world.settle();
        world.crash(Crash::Process);
        world.open();
        assert!(!world.store().lacks_committed(), "{damage}");
    }
}

#[test]
fn a_damaged_number_behind_what_is_committed_costs_its_queue_nothing() {
    // The bytes of the number of the last three records of a queue, 15 to 17: so one becomes 0.
    for (byte, index) in (20..28).flat_map(|byte| [(byte, 0), (byte, 1), (byte, 2)]) {
        let mut world = member(62);
        world.open();
        let places = [(); 3].map(|()| world.append_one("t", 0, 100).unwrap().physical[0].0.unsigned_abs());
        world.settle();
        world.crash(Crash::Process);
        let file = path(&format!("commitlog/{:020}", places[index] / SEGMENT * SEGMENT));
        world.disk.flip_bit(&file, usize::try_from(places[index] % SEGMENT).unwrap() + byte, 4);
        world.open();
        let store = world.store();
        store.commit(store.written());
        world.settle();
        let range = world.view().queue_range("t", QueueId(0));
        assert_eq!((range.min.0, range.max.0), (0, 18), "byte {byte} of record {index}");
    }
}

#[test]
fn what_is_confirmed_may_end_within_a_record_that_is_read_back() {
    let mut world = member(63);
    world.open();
    let [_, second] = [(); 2].map(|()| world.append_one("t", 0, 100).unwrap());
    world.settle();
    world.crash(Crash::Process);
    world.open();
    for (confirmed, shown) in [(second.physical[0] + 3, 16), (second.physical[0] + 50, 16), (second.end, 17)] {
        world.store().commit(confirmed);
        world.settle();
        assert_eq!(world.store().poisoned(), None);
        assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, shown);
    }
}

/// Number 19 behind 16 looks like a 17 with a turned bit.
#[test]
fn a_copy_of_a_mended_log_keeps_the_numbers_behind_what_was_lost() {
    let mut world = member(64);
    world.open();
    let places = [(); 5].map(|()| world.append_one("t", 0, 100).unwrap().physical[0].0.unsigned_abs());
    world.settle();
    let store = world.store();
    store.commit(store.written());
    world.settle();
    world.stop();
    let file = path(&format!("commitlog/{:020}", places[2] / SEGMENT * SEGMENT));
    world.disk.open(&file, OpenMode::Existing).unwrap().zero(places[2] % SEGMENT, places[4] - places[2]).unwrap();
    for is_copy in [false, true] {
        if is_copy {
            world.disk.remove(&path("lostMessages")).unwrap();
        }
        world.disk.remove_dir(&path("consumequeue")).unwrap();
        world.open();
        world.settle();
        assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, 20, "copy: {is_copy}");
        world.stop();
    }
}

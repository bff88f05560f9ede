//! Tests of log loss detection at startup, mainly for members of a DLedger group. If a start fails, the next start must
//! detect the loss too.
//!
//! A `World` is one store on a simulated disk, with a model that lists the messages that the store must contain.
//! `append_one` takes a topic, a queue id and a body length.

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_store::{CommitOffsetSource, Options};

use crate::disk::Crash;
use crate::store::world::{LOG_FILE_BYTES, World, options, path};

/// Builds a stopped group member whose messages are all committed.
fn stopped_member(seed: u64) -> World {
    // A new member has no saved commit offset. After its first run, the offset is in the checkpoint.
    let commit_offset_source = Some(CommitOffsetSource::Unknown);
    let mut world = World::with_options(seed, Options { commit_offset_source, ..options(FlushDiskType::Sync) });
    for index in 0..30 {
        world.append_one("t", index % 2, 700).unwrap();
    }
    world.run_until_idle();
    let end = world.store().written();
    world.store().commit(end);
    world.run_until_idle();
    world.stop();
    world.options.commit_offset_source = Some(CommitOffsetSource::InCheckpoint);
    world
}

/// If the power loss were forgotten, recovery would treat a torn record as corruption and keep the records after it.
#[test]
fn power_loss_is_still_detected_after_a_failed_start() {
    let mut world = World::new(61, FlushDiskType::Async);
    world.append_one("t", 0, 100).unwrap();
    world.now += 60_000;
    world.run_until_idle();
    world.append_one("t", 0, 3_000).unwrap();
    world.append_one("t", 0, 100).unwrap();
    world.now += 15_000;
    world.collect_jobs();
    let sync = world.pending_jobs.iter().position(|job| job.name() == "sync log").unwrap();
    world.run_job(sync);
    world.crash(Crash::Power);
    let log = world.disk.open(&path("commitlog/00000000000000000000"), OpenMode::Existing).unwrap();
    // Tear the second record by zeroing one of its sectors.
    log.zero(1_024, 512).unwrap();
    // A queue file that is too long fails the first start, and is then removed.
    let stray_file = path("consumequeue/t/0/00000000000000000320");
    world.disk.open(&stray_file, OpenMode::Create { len: 1_000 }).unwrap();
    assert!(world.try_open().is_err());
    world.disk.delete_durably(&stray_file);
    world.open();
    assert_eq!((world.store().written().0, world.store().has_lost_messages()), (world.model[0].end, false));
}

/// If a failed start made the store forget the loss, a member of a DLedger group would vote as if it still had the
/// committed data.
#[test]
fn log_loss_is_still_detected_after_a_failed_start() {
    for corruption in ["the newest files are gone", "the last message is gone", "a bit turned"] {
        let mut world = stopped_member(60);
        let last = world.model.last().unwrap().physical_offset.unsigned_abs();
        let (newest, offset_in_file) =
            (path(&format!("commitlog/{:020}", last - last % LOG_FILE_BYTES)), last % LOG_FILE_BYTES);
        match corruption {
            // Flip a bit in the body of the last message.
            "a bit turned" => world.disk.flip_bit(&newest, usize::try_from(offset_in_file).unwrap() + 100, 3),
            "the last message is gone" => {
                let file = world.disk.open(&newest, OpenMode::Existing).unwrap();
                file.zero(offset_in_file, LOG_FILE_BYTES - offset_in_file).unwrap();
            }
            _ => {
                let files = world.disk.paths().into_iter().filter(|file| file.starts_with(path("commitlog")));
                files.filter(|file| *file >= newest).for_each(|file| world.disk.delete_durably(&file));
            }
        }
        if corruption != "the newest files are gone" {
            // Deleting the queues makes recovery read the whole log.
            world.disk.remove_dir(&path("consumequeue")).unwrap();
        }
        for _ in 0..3 {
            world.open();
            assert!(world.store().has_lost_committed_data() || world.store().has_lost_messages(), "{corruption}");
            // This crash stands for a later step of the startup that fails before the loss has been recorded.
            world.crash(Crash::Process);
        }
        // Now let the store run its jobs, as after a successful start. A member has persisted the suspected loss by
        // then, so the store may lower its saved commit offset to the data that it has. The next start then reports no
        // loss of committed data.
        world.open();
        world.run_until_idle();
        world.crash(Crash::Process);
        world.open();
        assert!(!world.store().has_lost_committed_data(), "{corruption}");
    }
}

#[test]
fn corrupt_queue_offset_in_uncommitted_record_keeps_the_queue_intact() {
    // Corrupts each byte of the queue offset in the queue's last three records (offsets 15 to 17). Flipping bit 4 turns
    // offset 16 into 0.
    for (byte, index) in (20..28).flat_map(|byte| [(byte, 0), (byte, 1), (byte, 2)]) {
        let mut world = stopped_member(62);
        world.open();
        let positions = [(); 3].map(|()| world.append_one("t", 0, 100).unwrap().physical_offsets[0].0.unsigned_abs());
        world.run_until_idle();
        world.crash(Crash::Process);
        let file = path(&format!("commitlog/{:020}", positions[index] / LOG_FILE_BYTES * LOG_FILE_BYTES));
        world.disk.flip_bit(&file, usize::try_from(positions[index] % LOG_FILE_BYTES).unwrap() + byte, 4);
        world.open();
        let store = world.store();
        store.commit(store.written());
        world.run_until_idle();
        let range = world.view().queue_range("t", QueueId(0));
        assert_eq!((range.min.0, range.max.0), (0, 18), "byte {byte} of record {index}");
    }
}

#[test]
fn commit_offset_may_fall_inside_a_recovered_record() {
    let mut world = stopped_member(63);
    world.open();
    let [_, second] = [(); 2].map(|()| world.append_one("t", 0, 100).unwrap());
    world.run_until_idle();
    world.crash(Crash::Process);
    world.open();
    for (commit_offset, visible_messages) in
        [(second.physical_offsets[0] + 3, 16), (second.physical_offsets[0] + 50, 16), (second.end, 17)]
    {
        world.store().commit(commit_offset);
        world.run_until_idle();
        assert_eq!(world.store().write_failure(), None);
        assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, visible_messages);
    }
}

/// The records with queue offsets 17 and 18 are destroyed. Offset 19 then directly follows 16 in the log, and its
/// record could be mistaken for record 17 with a corrupt queue offset.
#[test]
fn replica_of_a_repaired_log_keeps_offsets_after_the_gap() {
    let mut world = stopped_member(64);
    world.open();
    let positions = [(); 5].map(|()| world.append_one("t", 0, 100).unwrap().physical_offsets[0].0.unsigned_abs());
    world.run_until_idle();
    let store = world.store();
    store.commit(store.written());
    world.run_until_idle();
    world.stop();
    let file = path(&format!("commitlog/{:020}", positions[2] / LOG_FILE_BYTES * LOG_FILE_BYTES));
    world
        .disk
        .open(&file, OpenMode::Existing)
        .unwrap()
        .zero(positions[2] % LOG_FILE_BYTES, positions[4] - positions[2])
        .unwrap();
    for is_replica in [false, true] {
        if is_replica {
            // A replica gets the repaired log, but not the file in which this store lists its lost messages.
            world.disk.remove(&path("lostMessages")).unwrap();
        }
        world.disk.remove_dir(&path("consumequeue")).unwrap();
        world.open();
        world.run_until_idle();
        assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, 20, "replica: {is_replica}");
        world.stop();
    }
}

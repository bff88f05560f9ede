//! Tests of the files on disk: compatibility with Java's layout, and recovery from missing or invalid files.
//!
//! A `World` is one store on a simulated disk, with a model that lists the messages that the store must contain;
//! `check` compares the two. `append_one` takes a topic, a queue id and a body length. A job is a blocking disk
//! operation of the store.
//!
//! A consume queue entry has 20 bytes: commit log offset, size and tags code. The checkpoint has the store times of the
//! flushed log and queues at bytes 0 and 8, and the log offset up to which the queues are flushed at byte 40.

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_store::{AppendError, Error, Options, TopicError};

use crate::disk::Crash;
use crate::store::world::{LOG_FILE_BYTES, QUEUE_FILE_BYTES, World, message, options, path};

fn read_i64(bytes: &[u8], at: usize) -> i64 {
    i64::from_be_bytes(*bytes[at..].first_chunk().unwrap())
}

fn read_i32(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes(*bytes[at..].first_chunk().unwrap())
}

fn filled_world(flush: FlushDiskType) -> World {
    let mut world = World::new(10, flush);
    for index in 0..40 {
        world.append_one("t", index % 2, 700).unwrap();
    }
    world.now += 30_000;
    world.run_until_idle();
    world.now += 30_000;
    world.run_until_idle();
    world
}

#[test]
fn full_log_file_has_fixed_size_and_ends_with_a_blank_record() {
    let world = filled_world(FlushDiskType::Async);
    let first = world.disk.content(&path("commitlog/00000000000000000000")).unwrap();
    assert_eq!(first.len() as u64, LOG_FILE_BYTES);
    let last = world.model.iter().rfind(|message| message.end <= LOG_FILE_BYTES as i64).unwrap();
    let end = usize::try_from(last.end).unwrap();
    // The blank record consists of its size and Java's `BLANK_MAGIC_CODE`.
    assert_eq!(read_i32(&first, end), i32::try_from(first.len() - end).unwrap());
    assert_eq!(read_i32(&first, end + 4), -875_286_124);
    let second = world.disk.content(&path("commitlog/00000000000000008192")).unwrap();
    assert_eq!(read_i64(&second, 28), 8192, "PHYSICALOFFSET of the first record");
}

#[test]
fn queue_entries_hold_offset_size_and_tags_code() {
    let world = filled_world(FlushDiskType::Async);
    let file = world.disk.content(&path("consumequeue/t/0/00000000000000000000")).unwrap();
    assert_eq!(file.len() as u64, QUEUE_FILE_BYTES);
    for (index, message) in world.model.iter().filter(|message| message.queue == 0).take(16).enumerate() {
        assert_eq!(read_i64(&file, index * 20), message.physical_offset);
        assert_eq!(i64::from(read_i32(&file, index * 20 + 8)), message.end - message.physical_offset);
        // Java's hash of "tag0" is 3552214; the next tags differ in the last character.
        let body = std::str::from_utf8(&message.body).unwrap();
        let body_number: i64 = body.split(':').next().unwrap().parse().unwrap();
        assert_eq!(read_i64(&file, index * 20 + 12), 3_552_214 + body_number % 3);
    }
    assert!(world.disk.content(&path("consumequeue/t/0/00000000000000000320")).is_some());
}

#[test]
fn a_queue_that_does_not_begin_at_zero_is_padded_with_blank_entries_and_survives_a_restart() {
    let mut world = filled_world(FlushDiskType::Async);
    world.stop();
    // Retention deleted the first commit log file, and an operator deleted the queues.
    world.disk.remove(&path("commitlog/00000000000000000000")).unwrap();
    world.disk.remove_dir(&path("consumequeue")).unwrap();
    world.open();
    world.trim_model_to_log();
    world.check();
    world.run_until_idle();
    let first = world
        .model
        .iter()
        .find(|message| message.queue == 0 && message.physical_offset >= LOG_FILE_BYTES as i64)
        .unwrap();
    let file = world.disk.content(&path("consumequeue/t/0/00000000000000000000")).unwrap();
    assert!(first.queue_offset > 0);
    for index in 0..usize::try_from(first.queue_offset).unwrap() {
        assert_eq!(
            (read_i64(&file, index * 20), read_i32(&file, index * 20 + 8), read_i64(&file, index * 20 + 12)),
            (0, i32::MAX, 0)
        );
    }
    assert_eq!(read_i64(&file, usize::try_from(first.queue_offset).unwrap() * 20), first.physical_offset);
    world.stop();
    world.open();
    world.check();
}

#[test]
fn losing_an_unflushed_queue_file_keeps_older_files() {
    let mut world = World::new(11, FlushDiskType::Async);
    let fill = |world: &mut World, count| {
        for _ in 0..count {
            world.append_one("t", 0, 100).unwrap();
        }
    };
    let run_jobs = |world: &mut World| {
        world.dispatch();
        world.collect_jobs();
        while !world.pending_jobs.is_empty() {
            world.run_job(0);
        }
    };
    fill(&mut world, 10);
    world.now += 60_000;
    run_jobs(&mut world);
    // This message is not yet durable when the checkpoint is written, so the checkpoint cannot record the total message
    // count of the queues.
    fill(&mut world, 1);
    run_jobs(&mut world);
    // Append enough messages that their queue entries are written although no queue fsync is due.
    fill(&mut world, 79);
    world.now += 1_000;
    world.run_until_idle();
    world.crash(Crash::Process);
    // Simulates a power loss that kept the directory entry of the third queue file but not that of the second.
    assert!(world.disk.content(&path("consumequeue/t/0/00000000000000000640")).is_some());
    world.disk.remove(&path("consumequeue/t/0/00000000000000000320")).unwrap();
    world.open();
    world.trim_model_to_log();
    assert_eq!(world.model.len(), 90);
    world.check();
}

#[test]
fn stale_index_entries_are_discarded_after_a_crash() {
    let mut world = World::new(12, FlushDiskType::Async);
    for _ in 0..10 {
        world.append_one("t", 0, 100).unwrap();
    }
    world.now += 60_000;
    world.run_until_idle();
    let durable = world.store().written().0.unsigned_abs();
    for _ in 0..16 {
        world.append_one("t", 0, 10).unwrap();
    }
    world.now += 5_000;
    world.run_until_idle();
    world.crash(Crash::Process);
    // Simulates a power loss that kept the new index entries but lost the messages that they point to.
    let log = world.disk.open(&path("commitlog/00000000000000000000"), OpenMode::Existing).unwrap();
    log.zero(durable, LOG_FILE_BYTES - durable).unwrap();
    world.open();
    world.trim_model_to_log();
    assert_eq!(world.model.len(), 10);
    // The log grows past the offsets in the stale entries, but with fewer keys.
    world.append_one("t", 0, 3_000).unwrap();
    world.now += 60_000;
    world.run_until_idle();
    // Byte 36 of an index file's header holds its item count.
    let index_item_counts = |world: &World| -> Vec<i32> {
        let files = world.disk.list(&path("index")).unwrap();
        files
            .iter()
            .map(|file| read_i32(&world.disk.content(&path(&format!("index/{}", file.name))).unwrap(), 36))
            .collect()
    };
    let before = index_item_counts(&world);
    world.crash(Crash::Process);
    world.open();
    world.trim_model_to_log();
    assert_eq!(index_item_counts(&world), before);
    world.check_keys();
}

#[test]
fn abort_file_is_removed_only_after_dispatch_completes() {
    let mut world = filled_world(FlushDiskType::Sync);
    let abort_marker = String::from_utf8(world.disk.content(&path("abort")).unwrap()).unwrap();
    assert_eq!(abort_marker.lines().next(), Some(&*std::process::id().to_string()));
    world.append_one("t", 0, 100).unwrap();
    world.stop();
    assert_eq!(world.disk.content(&path("abort")), None);
    let checkpoint = world.disk.content(&path("checkpoint")).unwrap();
    assert_eq!(checkpoint.len(), 4096);
    let last = world.model.last().unwrap().clone();
    assert_eq!((read_i64(&checkpoint, 0), read_i64(&checkpoint, 8)), (last.store_time, last.store_time));
    assert_eq!(read_i64(&checkpoint, 40), last.end);
    world.open();
    world.trim_model_to_log();
    assert_eq!(world.store().written().0, last.end);
    world.check();
    world.check_keys();
}

#[test]
fn recovery_replays_only_records_after_the_checkpoint() {
    for seed in 0..20 {
        let mut world = World::new(seed, FlushDiskType::Async);
        for index in 0..40 {
            world.append_one("t", index % 2, 700).unwrap();
        }
        world.now += 30_000;
        world.run_until_idle();
        world.crash(Crash::Power);
        assert_eq!(world.open_and_count_replayed(), 0, "the checkpoint must cover all records");
        world.trim_model_to_log();
        world.check();
        for _ in 0..3 {
            world.append_one("t", 0, 700).unwrap();
        }
        world.crash(Crash::Process);
        assert_eq!(world.open_and_count_replayed(), 3);
        world.trim_model_to_log();
        world.check();
    }
}

/// Builds a store that has never been idle during 1,200 appends.
fn busy_world() -> World {
    let mut world = World::new(13, FlushDiskType::Async);
    for _ in 0..600 {
        world.append_one("t", 0, 100).unwrap();
        world.dispatch();
        world.now += 100;
        // A message is always appended and dispatched between the creation of a job and its completion.
        if !world.pending_jobs.is_empty() {
            world.run_job(0);
        }
        world.append_one("t", 0, 100).unwrap();
        world.dispatch();
        world.collect_jobs();
    }
    world
}

#[test]
fn busy_store_detects_missing_queue_files() {
    let mut world = busy_world();
    world.crash(Crash::Process);
    world.disk.remove_dir(&path("consumequeue/t/0")).unwrap();
    world.open();
    world.trim_model_to_log();
    world.check();
}

#[test]
fn busy_store_advances_its_checkpoint() {
    let mut world = busy_world();
    let checkpoint = world.disk.content(&path("checkpoint")).expect("a checkpoint must have been written");
    assert!(read_i64(&checkpoint, 40) > world.model.last().unwrap().end / 2);
    world.crash(Crash::Process);
    let replayed = world.open_and_count_replayed();
    assert!(replayed > 0 && replayed < 600, "{replayed} of 1200 records were replayed");
    world.trim_model_to_log();
    world.check();
    world.check_keys();
}

/// Returns how many milliseconds after a message `is_written` becomes true, in a store that was idle for long.
fn delay_after_pause(jitter: u8, is_written: impl Fn(&World) -> bool) -> i64 {
    let mut world = World::with_options(1, Options { jitter, ..options(FlushDiskType::Async) });
    world.now += 600_000;
    world.run_until_idle();
    let sent_at = world.now;
    world.append_one("t", 0, 100).unwrap();
    world.run_until_idle();
    while !is_written(&world) {
        assert!(world.now < sent_at + 60_000, "the write never happened");
        world.now += 125;
        world.run_until_idle();
    }
    world.now - sent_at
}

#[test]
fn stores_that_get_their_first_message_together_write_their_files_at_different_times() {
    let has_index = |world: &World| !world.disk.list(&path("index")).unwrap().is_empty();
    assert_eq!([0, 128, 255].map(|jitter| delay_after_pause(jitter, has_index)), [5_000, 4_375, 3_875]);
    let has_checkpoint =
        |world: &World| world.disk.content(&path("checkpoint")).is_some_and(|it| read_i64(&it, 40) > 0);
    assert_eq!([0, 128, 255].map(|jitter| delay_after_pause(jitter, has_checkpoint)), [20_000, 17_500, 15_125]);
}

#[test]
fn store_cannot_be_opened_twice() {
    let mut world = filled_world(FlushDiskType::Async);
    assert!(matches!(world.try_open(), Err(Error::Locked { .. })));
    world.stop();
    world.open();
}

#[test]
fn file_with_wrong_size_is_reported() {
    for (file, key) in [
        ("commitlog/00000000000000008192", "mappedFileSizeCommitLog"),
        ("consumequeue/t/0/00000000000000000000", "mappedFileSizeConsumeQueue"),
    ] {
        let mut world = filled_world(FlushDiskType::Async);
        world.stop();
        world.disk.open(&path(file), OpenMode::Create { len: LOG_FILE_BYTES + 1 }).unwrap();
        let Err(Error::FileSize { path: reported_path, actual, key: reported_key, .. }) = world.try_open() else {
            panic!("{file} must be rejected for its size")
        };
        assert_eq!((reported_path, actual, reported_key), (path(file), LOG_FILE_BYTES + 1, key));
    }
}

#[test]
fn missing_log_file_is_reported_and_empty_last_file_is_tolerated() {
    let mut world = filled_world(FlushDiskType::Async);
    world.stop();
    let newest = world.model.last().unwrap().end / LOG_FILE_BYTES as i64 * LOG_FILE_BYTES as i64;
    let leftover = path(&format!("commitlog/{:020}", newest + LOG_FILE_BYTES as i64));
    world.disk.open(&leftover, OpenMode::Create { len: 0 }).unwrap();
    world.open();
    world.check();
    world.stop();
    world.disk.remove(&path("commitlog/00000000000000008192")).unwrap();
    let Err(Error::MissingFile { path: reported_path }) = world.try_open() else {
        panic!("a gap in the log must be rejected")
    };
    assert_eq!(reported_path, path("commitlog/00000000000000008192"));
}

#[test]
fn lost_queues_are_rebuilt_from_the_log() {
    for deleted_dir in ["consumequeue", "consumequeue/t", "consumequeue/t/1"] {
        for crashed in [false, true] {
            let mut world = filled_world(FlushDiskType::Async);
            world.append_one("other", 0, 100).unwrap();
            world.now += 30_000;
            world.run_until_idle();
            if crashed {
                world.crash(Crash::Process)
            } else {
                world.stop()
            }
            world.disk.remove_dir(&path(deleted_dir)).unwrap();
            world.open();
            world.trim_model_to_log();
            world.check();
            world.now += 30_000;
            world.run_until_idle();
            world.stop();
            world.open();
            world.check();
        }
    }
}

/// After a crash during a rebuild, the old checkpoint must not make the partly rebuilt queues look complete.
#[test]
fn queue_rebuild_survives_a_crash() {
    let mut world = filled_world(FlushDiskType::Async);
    world.crash(Crash::Process);
    // Set the checkpoint's total message count (at byte 4,080) to -1. A busy store writes that value, because it does
    // not know the count at the checkpoint's log offset. Then update the CRC (at byte 4,068) that covers the count.
    let mut checkpoint = world.disk.content(&path("checkpoint")).unwrap();
    checkpoint[4_080..4_088].copy_from_slice(&(-1i64).to_be_bytes());
    let crc = crc32fast::hash(&checkpoint[4_072..4_088]);
    checkpoint[4_068..4_072].copy_from_slice(&crc.to_be_bytes());
    world.disk.replace(&path("checkpoint"), &checkpoint, None).unwrap();
    world.disk.remove_dir(&path("consumequeue")).unwrap();
    world.open();
    world.crash(Crash::Process);
    // The crash happened while the first queue file was being created.
    world.disk.create_dir(&path("consumequeue/t/0")).unwrap();
    world.open();
    world.trim_model_to_log();
    world.check();
}

/// The commit log's disk is not mounted, or its configured path is wrong.
#[test]
fn unmounted_log_fails_startup_and_opens_intact_when_remounted() {
    for (deleted_dir, is_stopped) in [("consumequeue", true), ("checkpoint", true), ("index", false)] {
        let mut world = filled_world(FlushDiskType::Async);
        if is_stopped {
            world.stop();
        } else {
            world.crash(Crash::Process);
        }
        let log = world.disk.snapshot(&path("commitlog"));
        world.disk.mount(&path("commitlog"), Vec::new());
        // Also delete the files under `deleted_dir`, because either the queues or the checkpoint alone must be enough
        // to show that a log existed. The failed start must not create the log's directory.
        world
            .disk
            .paths()
            .iter()
            .filter(|file| file.starts_with(path(deleted_dir)))
            .for_each(|file| world.disk.delete_durably(file));
        let before = world.disk.paths();
        let Err(Error::MissingCommitLog { log: reported_path, .. }) = world.try_open() else {
            panic!("the missing log must be detected without {deleted_dir}")
        };
        assert_eq!((reported_path, world.disk.paths()), (path("commitlog"), before));
        assert!(!world.disk.exists(&path("commitlog")));
        world.disk.mount(&path("commitlog"), log);
        world.open();
        world.trim_model_to_log();
        assert_eq!(world.model.len(), 40);
        world.check();
    }
}

#[test]
fn store_without_a_log_starts_empty_only_on_request() {
    for resync in [false, true] {
        let mut world = filled_world(FlushDiskType::Async);
        world.stop();
        world.disk.remove_dir(&path("commitlog")).unwrap();
        // A resync is an operator's request to discard the local log and copy it from another replica.
        world.options.is_resyncing = resync;
        if !resync {
            let Err(error) = world.try_open() else { panic!("the missing log must be detected") };
            let error_text = error.to_string();
            assert!(error_text.ends_with("remove /store/consumequeue and /store/checkpoint too"), "{error_text}");
            world.disk.remove_dir(&path("consumequeue")).unwrap();
            world.disk.remove(&path("checkpoint")).unwrap();
        }
        assert_starts_empty(world);
    }
}

#[test]
fn store_reset_survives_a_failed_start_and_power_loss() {
    let mut world = filled_world(FlushDiskType::Async);
    world.stop();
    world.open();
    world.crash(Crash::Process);
    world.disk.mount(&path("commitlog"), Vec::new());
    world.options.is_resyncing = true;
    // The failed fsync leaves a new checkpoint that is readable but would not survive a power loss.
    world.disk.fail_syncs(1);
    assert!(world.try_open().is_err());
    world.disk.crash(Crash::Process);
    world.open();
    world.crash(Crash::Power);
    world.options.is_resyncing = false;
    assert_starts_empty(world);
}

fn assert_starts_empty(mut world: World) {
    world.open();
    world.model.clear();
    world.flushed = 0;
    world.check();
    assert_eq!(world.store().written(), PhysicalOffset(0));
    world.append_one("t", 0, 100).unwrap();
    world.run_until_idle();
    world.check();
}

#[test]
fn deleted_topic_restarts_at_zero_and_hides_its_undispatched_records() {
    let mut world = World::new(11, FlushDiskType::Sync);
    for _ in 0..3 {
        world.append_one("t", 0, 100).unwrap();
    }
    world.run_until_idle();
    world.append_one("t", 0, 100).unwrap();
    world.append_one("u", 0, 100).unwrap();
    world.store().delete_topic("t");
    world.model.retain(|message| message.topic != "t");
    world.append_one("t", 0, 100).unwrap();
    world.run_until_idle();
    world.now += 1_000;
    world.run_until_idle();
    world.check();
    for crash in [Crash::Process, Crash::Power] {
        world.crash(crash);
        world.open();
        world.trim_model_to_log();
        world.check();
        world.append_one("t", 0, 100).unwrap();
        world.run_until_idle();
    }
}

#[test]
fn invalid_topics_and_oversized_messages_are_rejected() {
    let mut world = World::new(12, FlushDiskType::Async);
    let batches = ["", "..", "a/b", "ok"].map(|topic| vec![message(topic, 0, b"x", "")]).to_vec();
    let results = world.append(batches);
    assert_eq!(results[0], Err(AppendError::TopicInvalid(TopicError::Empty)));
    assert!(matches!(results[1], Err(AppendError::TopicInvalid(TopicError::Character(_)))));
    assert!(matches!(results[2], Err(AppendError::TopicInvalid(TopicError::Character(_)))));
    assert_eq!(results[3].as_ref().unwrap().queue_offset.0, 0);
    assert_eq!(world.append(vec![vec![message("t", -1, b"x", "")]])[0], Err(AppendError::QueueInvalid(-1)));
    assert_eq!(world.append(vec![vec![]])[0], Err(AppendError::Empty));
    let oversized = vec![vec![message("t", 0, &[0; 4001], "")]];
    assert_eq!(world.append(oversized)[0], Err(AppendError::MessageTooLarge { size: 4001, max: 4000 }));
    let batch = vec![(0..4).map(|_| message("t", 0, &[0; 3000], "")).collect()];
    assert!(matches!(world.append(batch)[0], Err(AppendError::MessageTooLarge { max: 8184, .. })));
    let properties = "p".repeat(32_768);
    let long_properties = vec![vec![message("t", 0, b"x", &properties)]];
    assert_eq!(world.append(long_properties)[0], Err(AppendError::PropertiesTooLarge { size: 32_768 }));
    assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, 0);
}

#[test]
fn queue_file_whose_name_was_not_fsynced_before_a_crash_becomes_durable() {
    let file = path("consumequeue/t/0/00000000000000000000");
    let mut interrupted_count = 0;
    for changes in 0..12 {
        let mut world = World::new(14, FlushDiskType::Sync);
        world.append_one("t", 0, 100).unwrap();
        world.run_until_idle();
        world.now += 60_000;
        world.collect_jobs();
        for job in std::mem::take(&mut world.pending_jobs) {
            world.disk.crash_after_changes(changes, |disk| drop(job.run(disk)));
        }
        world.crash(Crash::Process);
        interrupted_count += usize::from(world.disk.exists(&file) && world.disk.durable_content(&file).is_none());
        world.open();
        world.stop();
        assert!(world.disk.durable_content(&file).is_some(), "after {changes} changes");
    }
    assert!(interrupted_count > 0);
}

//! Tests of quarantine. A replica discards data only after saving it in the `set-aside` directory.
//!
//! A `World` is one store on a simulated disk. A file named `give-way` in the store's root requests a resync: at its
//! next start, the store quarantines its whole log, in order to copy it again from another replica.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::Arc;

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{Event, Options, Progress, QuarantineKind, ReadMode, Store};

use crate::disk::{Crash, SimDisk};
use crate::store::replication::{catch_up, follower};
use crate::store::world::{LOG_FILE_BYTES, World, options, path};

/// Builds a slave with several commit log files, whose queues and index are on disk.
fn filled_follower() -> World {
    let mut leader = World::new(50, FlushDiskType::Async);
    for index in 0..40 {
        leader.append_one("t", index % 2, 700).unwrap();
    }
    let mut follower = follower(51, FlushDiskType::Async);
    catch_up(&leader, &mut follower, 1000);
    follower.model = leader.model;
    follower.now += 60_000;
    follower.run_until_idle();
    follower
}

/// Builds a former master, whose log has several files and starts at offset 0.
fn former_master() -> World {
    let mut world = World::new(52, FlushDiskType::Async);
    for index in 0..40 {
        world.append_one("t", index % 2, 700).unwrap();
    }
    world.run_until_idle();
    world.store().follow_master();
    world
}

/// Lists the files under a directory of the store.
fn files_in(world: &World, dir: &str) -> Vec<PathBuf> {
    world.disk.paths().into_iter().filter(|file| file.starts_with(path(dir))).collect()
}

/// Quarantines and truncates the log after `to`. Returns whether that succeeded.
fn quarantine_from(world: &mut World, to: PhysicalOffset) -> bool {
    quarantine_as(world, to, QuarantineKind::Confirmed)
}

fn quarantine_as(world: &mut World, to: PhysicalOffset, kind: QuarantineKind) -> bool {
    world.now += 1_000;
    let now = Millis(world.now);
    world.store().quarantine_and_truncate(to, kind, now).unwrap();
    world.events.clear();
    world.run_until_idle();
    assert!(world.events.iter().any(|event| matches!(event, Event::Truncated(_) | Event::QuarantineFailed(_))));
    world.events.iter().any(|event| matches!(event, Event::Truncated(_)))
}

#[test]
fn quarantine_on_a_full_disk_leaves_no_files_behind() {
    let mut world = filled_follower();
    let to = PhysicalOffset(world.model.iter().rev().nth(3).unwrap().physical_offset);
    let end = world.store().written();
    // Try more often than the number of quarantine directories that are kept. The disk reports free space but rejects
    // writes, as one with a quota does.
    for _ in 0..20 {
        world.disk.limit_space(Some(1_000));
        assert!(!quarantine_from(&mut world, to));
        assert_eq!((files_in(&world, "set-aside"), world.store().written()), (Vec::new(), end));
    }
    world.disk.limit_space(None);
    // If the disk reports that it is full, the store must not even try to write.
    world.disk.set_used_ratio(Some(1.0));
    let (paths_before, errors) = (world.disk.paths(), world.disk.error_count());
    assert!(!quarantine_from(&mut world, to));
    assert_eq!((world.disk.paths(), world.disk.error_count()), (paths_before, errors));

    world.disk.set_used_ratio(None);
    assert!(quarantine_from(&mut world, to));
    assert_eq!(world.store().written(), to);
    assert!(!files_in(&world, "set-aside").is_empty());
}

/// Returns the names of the directories in `set-aside`, oldest first.
fn quarantine_names(world: &World) -> Vec<String> {
    let mut names = Vec::from_iter(world.disk.list(&path("set-aside")).unwrap().into_iter().map(|entry| entry.name));
    names.sort();
    names
}

#[test]
fn a_quarantine_directory_is_a_store_with_exactly_the_discarded_messages() {
    for discarded_count in [1, 4, 17, 38] {
        let mut world = former_master();
        let discarded = world.model.split_off(world.model.len() - discarded_count);
        assert!(quarantine_as(&mut world, PhysicalOffset(discarded[0].physical_offset), QuarantineKind::Tail));

        let mut options = options(FlushDiskType::Async);
        options.store.root = path("set-aside").join(&quarantine_names(&world)[0]);
        options.store.commit_log = options.store.root.join("commitlog");
        let now = Now { wall: Millis(world.now), steady: Moment(0) };
        let copy = Store::open(options, Arc::new(world.disk.clone()), now, &Progress::default()).unwrap();
        assert!(!copy.has_lost_messages());
        let view = copy.view();
        let read_queue = |queue| {
            let range = view.queue_range("t", QueueId(queue));
            let entry =
                |offset| view.queue_entry("t", QueueId(queue), QueueOffset(offset), ReadMode::Blocking).unwrap();
            let entries = (range.min.0..range.max.0).filter_map(entry);
            let records = entries.filter_map(|entry| view.record_at(entry.physical_offset, ReadMode::Blocking).ok()?);
            let bodies = records.map(|record| RecordView::parse(&record, BodyCrc::Check).unwrap().body.to_vec());
            // A queue that starts at a later offset is padded with blank entries, which lead to a filler record.
            Vec::from_iter(bodies.filter(|body| body.iter().any(|byte| *byte != 0)))
        };
        for queue in 0..2 {
            let expected =
                discarded.iter().filter(|message| message.queue == queue).map(|message| message.body.clone());
            assert!(read_queue(queue) == Vec::from_iter(expected), "queue {queue} of {discarded_count} messages");
        }
    }
}

#[test]
fn only_copies_of_tails_are_deleted_to_make_room() {
    let mut world = former_master();
    let mut discard_last = |kind| {
        let to = PhysicalOffset(world.model.pop().unwrap().physical_offset);
        (quarantine_as(&mut world, to, kind), quarantine_names(&world))
    };
    let confirmed = (0..16).map(|_| discard_last(QuarantineKind::Confirmed)).last().unwrap().1;
    assert_eq!(discard_last(QuarantineKind::Confirmed), (false, confirmed.clone()));
    let before = (0..16).map(|_| discard_last(QuarantineKind::Tail)).last().unwrap().1;
    let (is_truncated, after) = discard_last(QuarantineKind::Tail);
    assert!(is_truncated);
    assert_eq!((&after[..16], &after[16..31], after.len()), (&confirmed[..], &before[17..], 32));
}

/// Quarantines and truncates the last message, which must succeed.
fn discard_last(world: &mut World, kind: QuarantineKind) {
    let to = PhysicalOffset(world.model.pop().unwrap().physical_offset);
    assert!(quarantine_as(world, to, kind));
}

#[test]
fn the_bytes_that_repairs_keep_do_not_count_as_a_quarantined_log() {
    let mut world = former_master();
    world.disk.create_dir(&path("set-aside/damaged")).unwrap();
    (0..16).for_each(|_| discard_last(&mut world, QuarantineKind::Confirmed));
    assert_eq!(quarantine_names(&world).len(), 17);
}

#[test]
fn findings_of_quarantine_survive_a_crash_and_a_resync_until_they_are_cleared() {
    let mut world = former_master();
    for kind in [QuarantineKind::Tail, QuarantineKind::AcknowledgedTail, QuarantineKind::Confirmed] {
        discard_last(&mut world, kind);
    }
    let findings = world.view().reported_findings();
    assert_eq!(findings.quarantined_messages, 2);
    assert_eq!(findings.quarantine_dirs, quarantine_names(&world)[1..]);
    world.disk.replace(&path("give-way"), b"", None).unwrap();
    world.crash(Crash::Power);
    world.open();
    let files = files_in(&world, "set-aside");
    assert_eq!(world.view().clear_findings(), findings);
    world.stop();
    world.open();
    assert_eq!(world.view().reported_findings(), Default::default());
    assert_eq!(files_in(&world, "set-aside"), files);
}

#[test]
fn confirmed_data_that_an_earlier_release_has_quarantined_is_reported() {
    let mut world = former_master();
    discard_last(&mut world, QuarantineKind::Tail);
    discard_last(&mut world, QuarantineKind::Confirmed);
    let findings = world.view().reported_findings();
    world.stop();
    world.disk.delete_durably(&path("losses"));
    world.open();
    assert_eq!(world.view().reported_findings(), findings);
}

#[test]
fn only_the_messages_of_clients_are_findings() {
    let own = [topic_name::DLEDGER_EPOCH, topic_name::TRANSACTION_OP_HALF, "rmq_sys_REVIVE_LOG_c"];
    let pending = [topic_name::SCHEDULE, topic_name::TRANSACTION_HALF, topic_name::WHEEL_TIMER];
    for (topics, expected) in [(own, 0), (pending, 3)] {
        let mut world = World::new(53, FlushDiskType::Async);
        world.append_one("t", 0, 100).unwrap();
        let to = world.store().written();
        for topic in topics {
            world.append_one(topic, 0, 100).unwrap();
        }
        world.store().follow_master();
        assert!(quarantine_as(&mut world, to, QuarantineKind::AcknowledgedTail));
        let findings = world.view().reported_findings();
        assert_eq!(findings.quarantined_messages, expected);
        assert_eq!(findings.quarantine_dirs.is_empty(), expected == 0);
    }
}

#[test]
fn tails_with_findings_are_deleted_last_but_never_stop_replication() {
    let mut world = former_master();
    discard_last(&mut world, QuarantineKind::AcknowledgedTail);
    let reported = quarantine_names(&world);
    (0..17).for_each(|_| discard_last(&mut world, QuarantineKind::Tail));
    assert_eq!(quarantine_names(&world)[..1], reported);
    (0..17).for_each(|_| discard_last(&mut world, QuarantineKind::AcknowledgedTail));
    let findings = world.view().reported_findings();
    assert_eq!((findings.quarantined_messages, findings.quarantine_dirs.len()), (18, 16));
    assert_eq!(findings.quarantine_dirs, quarantine_names(&world));
}

#[test]
fn a_store_with_unreadable_findings_opens() {
    let mut world = former_master();
    world.stop();
    world.disk.replace(&path("losses"), b"{", None).unwrap();
    world.open();
    world.check();
}

#[test]
fn a_resync_moves_nothing_until_it_has_saved_the_name_of_its_directory() {
    let mut world = filled_follower();
    world.stop();
    world.disk.replace(&path("give-way"), b"", None).unwrap();
    world.disk.fail_writes(1);
    assert!(world.try_open().is_err());
    assert_eq!(files_in(&world, "set-aside"), Vec::<PathBuf>::new());
    world.open();
    assert_eq!(quarantine_names(&world).len(), 1);
}

#[test]
fn unfinished_quarantine_is_removed_at_startup() {
    let mut world = filled_follower();
    let leftover = path("set-aside/unfinished/commitlog");
    world.disk.create_dir(&leftover).unwrap();
    world.disk.replace(&leftover.join("00000000000000000000"), b"some of it", None).unwrap();
    world.crash(Crash::Process);
    world.open();
    assert_eq!(files_in(&world, "set-aside"), Vec::<PathBuf>::new());
}

#[test]
fn a_resync_that_a_crash_interrupts_keeps_the_old_store_in_one_directory() {
    for (changes, crash) in (0..40).flat_map(|changes| [(changes, Crash::Process), (changes, Crash::Power)]) {
        let mut world = filled_follower();
        let log_file_count = files_in(&world, "commitlog").len();
        world.stop();
        world.disk.replace(&path("give-way"), b"", None).unwrap();
        let open_at = |disk: &SimDisk, millis| {
            let now = Now { wall: Millis(millis), steady: Moment(0) };
            Store::open(options(FlushDiskType::Async), Arc::new(disk.clone()), now, &Progress::default()).map(drop)
        };
        world.disk.crash_after_changes(changes, |disk| drop(open_at(disk, 1_700_000_000_000)));
        world.disk.crash(crash);
        open_at(&world.disk, 1_700_000_001_000).unwrap();

        let files = files_in(&world, "set-aside");
        let first_component =
            |file: &PathBuf| Some(file.strip_prefix(path("set-aside")).ok()?.iter().next()?.to_owned());
        let dirs: BTreeSet<_> = files.iter().map(first_component).collect();
        assert_eq!(dirs.len(), 1, "crash after {changes} changes: {files:?}");
        assert_eq!(files.iter().filter(|file| file.parent().unwrap().ends_with("commitlog")).count(), log_file_count);
    }
}

#[test]
fn log_on_a_separate_disk_is_quarantined_on_that_disk() {
    for separate_dir in ["commitlog", "consumequeue"] {
        let mut world = filled_follower();
        let log_files = files_in(&world, "commitlog");
        world.stop();
        world.disk.mount_separately(&path(separate_dir), 0.1);
        world.disk.replace(&path("give-way"), b"", None).unwrap();
        world.open();
        assert_eq!(world.store().written(), PhysicalOffset(0));
        let quarantined: Vec<PathBuf> =
            world.disk.paths().into_iter().filter(|file| file.to_string_lossy().contains("set-aside")).collect();
        let is_log = |file: &&PathBuf| log_files.iter().any(|log_file| log_file.file_name() == file.file_name());
        let (mut quarantined_logs, others): (Vec<_>, Vec<_>) =
            quarantined.iter().partition(|file| is_log(file) && !file.to_string_lossy().contains("consumequeue"));
        quarantined_logs.sort();
        assert_eq!(quarantined_logs.len(), log_files.len(), "{quarantined:?}");
        assert!(
            quarantined_logs.iter().all(|file| file.starts_with(path("commitlog")) == (separate_dir == "commitlog")),
            "{quarantined:?}"
        );
        assert!(others.iter().any(|file| file.ends_with("checkpoint")), "{quarantined:?}");
        assert_eq!(files_in(&world, "consumequeue"), Vec::<PathBuf>::new());
        assert!(world.disk.content(&path("give-way")).is_none());
        // The store must open again afterwards.
        world.crash(Crash::Process);
        world.open();
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the test creates symlinks outside the store")]
fn resync_keeps_symlinked_directories() {
    let dir = tempfile::tempdir().unwrap();
    let [root, other] = ["root", "other"].map(|name| dir.path().join(name));
    fs::create_dir(&root).unwrap();
    for name in ["commitlog", "consumequeue", "archive"] {
        fs::create_dir_all(other.join(name)).unwrap();
        symlink(other.join(name), root.join(name)).unwrap();
    }
    let file = "00000000000000000000";
    fs::write(other.join("commitlog").join(file), vec![7; LOG_FILE_BYTES as usize]).unwrap();
    for subdir in ["archive/data", "archive/set-aside"] {
        fs::create_dir(other.join(subdir)).unwrap();
        fs::write(other.join(subdir).join("object"), "messages").unwrap();
    }
    fs::write(root.join("give-way"), "").unwrap();

    let mut options: Options = options(FlushDiskType::Async);
    options.store.commit_log = root.join("commitlog");
    options.store.root = root.clone();
    let now = Now { wall: Millis(1_700_000_000_000), steady: Moment(0) };
    let store = Store::open(options, Arc::new(SystemDisk), now, &Progress::default()).unwrap();
    assert_eq!(store.written(), PhysicalOffset(0));
    let is_link = |name: &str| fs::symlink_metadata(root.join(name)).unwrap().is_symlink();
    assert!(is_link("commitlog") && is_link("consumequeue"));
    let quarantined = fs::read_dir(root.join("set-aside")).unwrap().next().unwrap().unwrap().path();
    assert_eq!(fs::read(quarantined.join("commitlog").join(file)).unwrap()[0], 7);
    assert!(!other.join("commitlog").join(file).exists());
    // The archive's objects go with the log, but what was quarantined on their disk before stays there.
    assert!(quarantined.join("archive/data/object").exists() && !other.join("archive/data/object").exists());
    assert!(other.join("archive/set-aside/object").exists());
}

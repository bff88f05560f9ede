//! Tests of commit log blocks that the disk cannot read. The tests play the broker, which carries the copies.

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::{DamageKind, Error, Event};

use crate::disk::Crash;
use crate::store::corruption::log_file;
use crate::store::derived_files::{pull, queue_file};
use crate::store::world::{LOG_FILE_BYTES, World, options, path};

const BLOCK_BYTES: usize = 4_096;

/// Returns a store with three full log files. All such stores have the same log.
fn filled() -> World {
    let mut world = World::new(1, FlushDiskType::Sync);
    while world.append_one("t", 0, 300).unwrap().end.0 < 3 * LOG_FILE_BYTES as i64 {}
    world.run_until_idle();
    world.stop();
    world.open();
    world
}

/// Pulls from the start, and returns the offset at which a consumer has to wait.
fn first_failing_offset(world: &World) -> Option<i64> {
    (0..world.model.len() as i64).find(|offset| match pull(world, "t", *offset, 1) {
        Ok(read) => {
            assert_eq!((read.messages.len(), read.next.0), (1, offset + 1));
            false
        }
        Err(error) => {
            assert!(error.is_awaiting_repair(), "{error}");
            true
        }
    })
}

fn wait(world: &mut World, seconds: usize) {
    for _ in 0..seconds {
        world.run_until_idle();
        world.now += 1_000;
    }
}

/// Offers copies of the first finding, each with the records that start within `copy_bytes`.
fn offer_copies(world: &mut World, source: &World, copy_bytes: i64) {
    let finding = world.view().findings().remove(0);
    assert_eq!(finding.kind, DamageKind::Unreadable);
    let mut from = finding.range.start;
    while from < finding.range.end {
        let copy = source.view().inspect_log(from..from + copy_bytes).unwrap().unwrap();
        world.events.clear();
        world.store().compare(copy, 0);
        world.run_until_idle();
        let next = |event: &Event| if let Event::Compared(Ok(compared)) = event { Some(compared.next) } else { None };
        from = world.events.iter().find_map(next).filter(|next| *next > from).unwrap_or(finding.range.end);
    }
}

#[test]
fn unreadable_blocks_are_replaced_from_copies_of_any_length() {
    let source = filled();
    let file = log_file(LOG_FILE_BYTES);
    for blocks in [0..BLOCK_BYTES, BLOCK_BYTES..2 * BLOCK_BYTES, 0..2 * BLOCK_BYTES] {
        for copy_bytes in [1, 1_500, 1 << 20] {
            let world = &mut filled();
            world.disk.zero_block(&file, blocks.clone());
            world.disk.set_unreadable(&file, blocks.clone());
            assert!(first_failing_offset(world).is_some());
            world.run_until_idle();
            offer_copies(world, &source, copy_bytes);
            world.check();
            assert!(world.disk.durable_content(&file) == source.disk.content(&file), "{blocks:?}, {copy_bytes}");
            let findings = world.view().reported_findings();
            assert!(findings.unreadable_files == 0 && findings.repaired_records > 0, "{findings:?}");
        }
    }
}

#[test]
fn a_log_file_that_is_cut_short_while_the_store_runs_is_completed() {
    let source = filled();
    let world = &mut filled();
    world.disk.truncate(&log_file(0), 1_000);
    assert!(pull(world, "t", 15, 1).is_err());
    world.run_until_idle();
    offer_copies(world, &source, 1 << 20);
    assert!(world.disk.content(&log_file(0)) == source.disk.content(&log_file(0)));
}

#[test]
fn a_copy_from_another_log_replaces_nothing() {
    let mut other = World::new(2, FlushDiskType::Sync);
    other.now += 1;
    (0..30).for_each(|_| drop(other.append_one("t", 0, 300).unwrap()));
    other.run_until_idle();
    let world = &mut filled();
    world.disk.set_unreadable(&log_file(0), BLOCK_BYTES..BLOCK_BYTES + 1);
    let waits_at = first_failing_offset(world).unwrap();
    world.run_until_idle();
    offer_copies(world, &other, 1 << 20);
    assert_eq!(first_failing_offset(world), Some(waits_at));
}

#[test]
fn without_a_copy_consumers_wait_until_the_error_passes() {
    let world = &mut filled();
    let view = world.view();
    world.disk.set_unreadable(&log_file(0), BLOCK_BYTES..BLOCK_BYTES + 1);
    let waits_at = first_failing_offset(world).unwrap();
    wait(world, 1);
    assert!(!view.has_read_fault(), "a brief error must not move the master");
    view.skip_finding(view.findings()[0].id);
    assert_eq!(view.clear_findings().failed_reads, 1);
    wait(world, 100);
    assert_eq!(first_failing_offset(world), Some(waits_at));
    assert_eq!((view.has_read_fault(), view.reported_findings().unreadable_files), (true, 1));
    world.append_one("t", 0, 10).unwrap();

    world.disk.set_unreadable(&log_file(0), 0..0);
    wait(world, 11);
    assert_eq!((view.has_read_fault(), view.reported_findings().unreadable_files), (false, 0));
    world.check();
}

#[test]
fn the_rebuild_of_a_queue_waits_for_an_unreadable_log() {
    let world = &mut filled();
    world.disk.zero_block(&queue_file("t", 0), 160..280);
    world.disk.set_unreadable(&log_file(0), BLOCK_BYTES..BLOCK_BYTES + 1);
    assert_eq!(first_failing_offset(world), Some(8));
    wait(world, 20);
    assert_eq!(first_failing_offset(world), Some(8));
    assert_eq!(world.view().reported_findings().files_awaiting_rebuild, 1);
    offer_copies(world, &filled(), 1 << 20);
    wait(world, 11);
    world.check();
}

#[test]
fn recovery_truncates_nothing_at_an_unreadable_block() {
    for crash in [Crash::Process, Crash::Power] {
        let mut world = World::new(1, FlushDiskType::Sync);
        (0..15).for_each(|_| drop(world.append_one("t", 0, 300).unwrap()));
        world.run_until_idle();
        world.crash(crash);
        world.disk.set_unreadable(&log_file(0), BLOCK_BYTES..BLOCK_BYTES + 1);
        assert!(matches!(world.try_open(), Err(Error::Unreadable { position: PhysicalOffset(0), .. })));
        world.disk.set_unreadable(&log_file(0), 0..0);
        world.open();
        world.check();
    }
}

/// One job reads 32 MiB of the log, and one write replaces 4 MiB.
#[test]
fn long_rebuilds_and_repairs_continue_in_later_jobs() {
    const MIB: usize = 1 << 20;
    let [source, mut world] = [(); 2].map(|()| {
        let mut options = options(FlushDiskType::Async);
        options.store.commit_log_file_bytes = 48 * MIB as u64;
        options.store.max_message_bytes = 4 * MIB;
        let mut world = World::with_options(1, options);
        (0..15).for_each(|_| drop(world.append_one("t", 0, 3 * MIB).unwrap()));
        world.run_until_idle();
        world
    });
    world.stop();
    world.disk.remove_dir(&path("index")).unwrap();
    world.open();
    world.disk.delete_durably(&queue_file("t", 0));
    world.disk.set_unreadable(&log_file(0), 38 * MIB..43 * MIB);
    assert_eq!(first_failing_offset(&world), Some(0));
    wait(&mut world, 2);
    assert_eq!(world.view().reported_findings().files_awaiting_rebuild, 2);
    (0..2).for_each(|_| offer_copies(&mut world, &source, 1));
    wait(&mut world, 2);
    world.check();
    world.check_keys();
}

//! The zeros that a store writes ahead of its commit log: when it writes them, and that they never cost a message.

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::{AppendError, Event};

use crate::disk::Crash;
use crate::store::replication::{catch_up, check_replica};
use crate::store::world::{World, options, path};

const WINDOW_BYTES: u64 = 256 << 10;
const BLOCK_BYTES: u64 = 4096;
/// A file ends within its second window, and within a block.
const FILE_BYTES: u64 = 400_000;
/// The append after this many small fsyncs writes the first window.
const SMALL_SYNCS: usize = 4;

fn sparse_world(seed: u64, flush: FlushDiskType) -> World {
    let mut options = options(flush);
    options.store.commit_log_file_bytes = FILE_BYTES;
    options.store.max_message_bytes = 64 << 10;
    World::with_options(seed, options)
}

fn new_world(seed: u64, flush: FlushDiskType) -> World {
    let mut world = sparse_world(seed, flush);
    world.allow_zero_window();
    world
}

/// Returns a store whose next append writes a window.
fn world_before_window(seed: u64) -> World {
    let mut world = new_world(seed, FlushDiskType::Sync);
    send(&mut world, SMALL_SYNCS, 100);
    assert!(!has_window(&world));
    world
}

/// Appends `count` messages of `len` bytes, each with an fsync of its own under `SYNC_FLUSH`.
fn send(world: &mut World, count: usize, len: usize) {
    for _ in 0..count {
        world.append_one("t", 0, len).unwrap();
        world.run_until_idle();
    }
}

fn allocated_bytes(world: &World) -> u64 {
    world.disk.allocated_bytes(&path("commitlog")).unwrap()
}

fn has_window(world: &World) -> bool {
    allocated_bytes(world) > world.view().log_range().1.0.unsigned_abs() + BLOCK_BYTES
}

fn lose_power_and_check(world: &mut World) {
    world.crash(Crash::Power);
    world.open();
    world.trim_model_to_log();
    world.check();
}

#[test]
fn small_flushes_allocate_once_per_window_and_need_no_more_fsyncs() {
    let [with_window, sparse] = [new_world, sparse_world].map(|create| {
        let mut world = create(1, FlushDiskType::Sync);
        send(&mut world, SMALL_SYNCS + 2, 5_000);
        let syncs_before = world.disk.syncs();
        let mut allocations = 0;
        for _ in 0..100 {
            let before = allocated_bytes(&world);
            send(&mut world, 1, 5_000);
            allocations += u32::from(allocated_bytes(&world) >= before + BLOCK_BYTES);
            assert!(allocated_bytes(&world) <= world.flushed.unsigned_abs() + BLOCK_BYTES + WINDOW_BYTES);
        }
        let syncs = world.disk.syncs() - syncs_before;
        lose_power_and_check(&mut world);
        (allocations, syncs)
    });
    assert_eq!(sparse.0, 100);
    assert_eq!(with_window, (2, sparse.1), "one window ends the first file, and one begins the second");
}

#[test]
fn an_idle_store_writes_no_window() {
    let mut world = world_before_window(1);
    world.now += 60_000;
    world.run_until_idle();
    assert!(!has_window(&world));
}

#[test]
fn async_flush_writes_no_window() {
    let mut world = new_world(1, FlushDiskType::Async);
    for _ in 0..2 * SMALL_SYNCS {
        world.now += 60_000;
        send(&mut world, 1, 100);
        assert_eq!(world.store().written().0, world.flushed);
    }
    assert!(!has_window(&world));
}

#[test]
fn a_large_flush_postpones_the_window() {
    let mut world = world_before_window(1);
    send(&mut world, 1, 40_000);
    send(&mut world, SMALL_SYNCS, 100);
    assert!(!has_window(&world));
    send(&mut world, 1, 100);
    assert!(has_window(&world));
}

#[test]
fn a_disk_with_little_space_gets_no_window() {
    let mut world = world_before_window(1);
    world.disk.set_size(8 << 20);
    world.now += 60_000;
    world.run_until_idle();
    send(&mut world, 2, 100);
    assert!(!has_window(&world));
}

#[test]
fn a_window_that_does_not_fit_costs_no_message() {
    let [with_window, sparse] = [new_world, sparse_world].map(|create| {
        let mut world = create(1, FlushDiskType::Sync);
        send(&mut world, SMALL_SYNCS, 100);
        world.disk.limit_space(Some(50_000));
        send(&mut world, 3, 100);
        assert!(!has_window(&world), "other files may need the space");
        let failed_writes = world.disk.error_count();
        let refusal = (0..100).find_map(|_| world.append_one("t", 0, 1_000).err());
        assert!(matches!(refusal, Some(AppendError::DiskFull(_))), "{refusal:?}");
        world.run_until_idle();
        world.disk.limit_space(None);
        lose_power_and_check(&mut world);
        (failed_writes, world.model.len())
    });
    assert_eq!(with_window, (1, sparse.1));
}

#[test]
fn a_failed_fsync_of_a_window_and_a_message_acknowledges_nothing() {
    let mut world = world_before_window(1);
    let flushed = world.flushed;
    world.disk.fail_syncs(1);
    send(&mut world, 1, 100);
    assert!(has_window(&world));
    assert!(world.events.iter().any(|event| matches!(event, Event::Failed(_))));
    assert_eq!(world.flushed, flushed);
    lose_power_and_check(&mut world);
}

/// Any subset of the unflushed sectors may survive, so whole records can follow a sector that is still zero.
#[test]
fn a_torn_write_in_a_window_ends_the_log() {
    let mut has_torn_before_a_record = false;
    for seed in 0..20 {
        let mut world = world_before_window(seed);
        // With even seeds, the zeros are not durable either.
        send(&mut world, usize::from(seed % 2 == 1), 4_000);
        for _ in 0..20 {
            world.append_one("t", 0, 700).unwrap();
        }
        assert!(has_window(&world));
        lose_power_and_check(&mut world);
        has_torn_before_a_record |= world.disk.exists(&path("set-aside"));
        send(&mut world, SMALL_SYNCS + 1, 700);
        assert!(has_window(&world));
        lose_power_and_check(&mut world);
    }
    assert!(has_torn_before_a_record);
}

#[test]
fn a_replica_writes_a_new_window_after_a_truncation() {
    let mut master = sparse_world(1, FlushDiskType::Sync);
    let mut replica = new_world(2, FlushDiskType::Sync);
    replica.store().follow_master();
    for _ in 0..2 * SMALL_SYNCS {
        send(&mut master, 1, 2_000);
        catch_up(&master, &mut replica, 700);
        replica.run_until_idle();
    }
    assert!(has_window(&replica));

    replica.flushed = master.model[1].end;
    replica.store().truncate(PhysicalOffset(master.model[1].end)).unwrap();
    replica.run_until_idle();
    assert!(!has_window(&replica));
    catch_up(&master, &mut replica, 700);
    replica.run_until_idle();
    assert!(has_window(&replica));

    replica.crash(Crash::Power);
    replica.open();
    assert_eq!(replica.store().written(), master.store().written());
    check_replica(&master, &mut replica);
}

//! Tests of how recovery and background jobs get past each kind of damage in the commit log. Only the messages that the
//! damage has destroyed may be lost.

use std::ops::Range;

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_store::ReadMode;

use crate::disk::Crash;
use crate::store::corruption::{delete_all_derived_files, log_file, missing_messages};
use crate::store::replication::catch_up;
use crate::store::world::{LOG_FILE_BYTES, World, options, path};

/// The offsets of a record's fields. All numbers are big-endian.
pub const SIZE_AT: i64 = 0;
pub const MAGIC_AT: i64 = 4;
const CRC_AT: i64 = 8;
pub const QUEUE_ID_AT: i64 = 12;
pub const QUEUE_OFFSET_AT: i64 = 20;
const POSITION_AT: i64 = 28;
const BODY_LENGTH_AT: i64 = 84;
pub const BODY_AT: i64 = 88;

/// Damages the files of a store.
type Apply = fn(&World);

/// Damage to the first file of [`two_files`].
pub struct Damage {
    pub name: &'static str,
    pub apply: Apply,
    /// The indexes of the messages that cannot be restored.
    pub lost: &'static [usize],
}

pub const DAMAGES: [Damage; 13] = [
    Damage { name: "body", apply: |world| flip_bit(world, 3, BODY_AT + 20, 0), lost: &[3] },
    Damage { name: "CRC", apply: |world| flip_bit(world, 3, CRC_AT + 3, 0), lost: &[] },
    Damage { name: "magic", apply: |world| flip_bit(world, 3, MAGIC_AT, 0), lost: &[] },
    Damage { name: "position", apply: |world| flip_bit(world, 3, POSITION_AT + 7, 0), lost: &[] },
    Damage { name: "body length", apply: |world| flip_bit(world, 3, BODY_LENGTH_AT + 2, 4), lost: &[] },
    Damage { name: "size too small", apply: |world| flip_bit(world, 3, SIZE_AT + 2, 1), lost: &[] },
    Damage { name: "size covers later records", apply: |world| flip_bit(world, 3, SIZE_AT + 2, 3), lost: &[] },
    Damage { name: "size exceeds the file", apply: |world| flip_bit(world, 3, SIZE_AT + 1, 0), lost: &[] },
    Damage { name: "last magic of the file", apply: |world| flip_bit(world, 9, MAGIC_AT, 0), lost: &[] },
    Damage { name: "end-of-file blank", apply: |world| erase_to_file_end(world, world.model[9].end), lost: &[] },
    Damage { name: "several records", apply: |world| erase_messages(world, 3..6), lost: &[3, 4, 5] },
    Damage {
        name: "one record and the next body",
        apply: |world| {
            erase_messages(world, 3..4);
            flip_bit(world, 4, BODY_AT + 20, 0);
        },
        lost: &[3, 4],
    },
    Damage {
        name: "rest of the file",
        apply: |world| erase_to_file_end(world, world.model[8].physical_offset),
        lost: &[8, 9],
    },
];

/// Returns a running store with ten messages in its first file and four in its second. They alternate between two queues.
pub fn two_files() -> World {
    let mut world = World::new(1, FlushDiskType::Sync);
    (0..14).for_each(|index| drop(world.append_one("t", index % 2, 700).unwrap()));
    assert_eq!(world.model[10].physical_offset, LOG_FILE_BYTES as i64);
    world.run_until_idle();
    world
}

/// Flips a bit in the byte `at` of the record of a message in the first file.
pub fn flip_bit(world: &World, message: usize, at: i64, bit: u8) {
    world.disk.flip_bit(&log_file(0), (world.model[message].physical_offset + at) as usize, bit);
}

/// Overwrites bytes of the first file.
pub fn overwrite(world: &World, at: i64, bytes: &[u8]) {
    let file = world.disk.open(&log_file(0), OpenMode::Existing).unwrap();
    file.write_all_at(at.unsigned_abs(), bytes).unwrap();
    file.sync().unwrap();
}

fn erase_messages(world: &World, messages: Range<usize>) {
    let start = world.model[messages.start].physical_offset;
    overwrite(world, start, &vec![0xEE; (world.model[messages.end - 1].end - start) as usize]);
}

fn erase_to_file_end(world: &World, start: i64) {
    overwrite(world, start, &vec![0xEE; LOG_FILE_BYTES as usize - start as usize]);
}

/// Restarts a store without its queues, so that recovery reads the whole log.
pub fn rebuild(world: &mut World) {
    world.crash(Crash::Power);
    delete_all_derived_files(world);
    world.open();
}

#[test]
fn recovery_keeps_every_message_around_the_damage() {
    for Damage { name, apply, lost } in DAMAGES {
        let world = &mut two_files();
        apply(world);
        rebuild(world);
        assert_eq!(missing_messages(world, false), lost, "{name}");
        assert_eq!(world.store().written().0, world.model[13].end, "{name}");
        if let Some(first) = lost.first() {
            let position = PhysicalOffset(world.model[*first].physical_offset);
            assert_eq!(world.store().first_lost_position(), Some(position), "{name}");
        }
        rebuild(world);
        assert_eq!(world.store().first_lost_position(), None, "{name}: the repair must be durable");
        assert_eq!(missing_messages(world, false), lost, "{name}");
    }
}

#[test]
fn flushed_records_after_a_block_that_looks_torn_are_quarantined() {
    let world = &mut two_files();
    overwrite(world, world.model[3].physical_offset, &[0; 512]);
    world.crash(Crash::Power);
    world.open();
    assert_eq!(world.store().written().0, world.model[2].end);
    assert_eq!(world.view().reported_findings().quarantined_messages, 10);
}

#[test]
fn a_block_that_an_earlier_recovery_has_fsynced_is_no_torn_write() {
    let world = &mut two_files();
    world.crash(Crash::Process);
    world.open();
    overwrite(world, world.model[3].physical_offset, &[0; 512]);
    world.crash(Crash::Power);
    world.open();
    assert_eq!(world.store().written().0, world.model[13].end);
    assert_eq!(missing_messages(world, false), [3]);
}

#[test]
fn a_walk_skips_only_the_damaged_records() {
    let cases: [(Apply, Range<usize>); 5] = [
        (|world| flip_bit(world, 3, MAGIC_AT, 0), 3..4),
        (|world| flip_bit(world, 3, SIZE_AT + 1, 0), 3..4),
        (|world| flip_bit(world, 3, SIZE_AT + 2, 3), 3..4),
        (|world| erase_messages(world, 3..6), 3..6),
        (|world| erase_to_file_end(world, world.model[8].physical_offset), 8..10),
    ];
    for (apply, skipped) in cases {
        let world = &mut two_files();
        apply(world);
        let end = world.store().written();
        let mut visited = Vec::new();
        let next = world.view().walk(PhysicalOffset(0)..end, i64::MAX, ReadMode::Blocking, &mut |record| {
            visited.push(record.physical_offset.0);
        });
        world.model.drain(skipped);
        assert_eq!(visited, world.model.iter().map(|message| message.physical_offset).collect::<Vec<_>>());
        assert_eq!(next.unwrap(), end);
    }
}

#[test]
fn a_message_with_a_corrupt_queue_id_does_not_enter_the_other_queue() {
    let world = &mut World::new(1, FlushDiskType::Sync);
    for queue in [1, 0, 0, 0, 0, 0, 0, 1, 1] {
        world.append_one("t", queue, 100).unwrap();
    }
    world.run_until_idle();
    flip_bit(world, 4, QUEUE_ID_AT + 3, 0);
    rebuild(world);
    assert_eq!(world.store().first_lost_position(), Some(PhysicalOffset(world.model[4].physical_offset)));
    assert_eq!(missing_messages(world, false), [4]);
    assert_eq!(world.view().queue_range("t", QueueId(1)).max.0, 3);
}

#[test]
fn a_queue_does_not_start_at_an_impossible_offset() {
    let world = &mut two_files();
    flip_bit(world, 0, QUEUE_OFFSET_AT, 6);
    rebuild(world);
    world.check();
}

/// Recovery examines only the first 64 gaps.
#[test]
fn damage_that_leaves_a_gap_in_many_queues_costs_no_later_message() {
    const QUEUES: usize = 70;
    let mut options = options(FlushDiskType::Sync);
    options.store.commit_log_file_bytes = 1 << 15;
    let world = &mut World::with_options(1, options);
    (0..3 * QUEUES).for_each(|index| drop(world.append_one("t", (index % QUEUES) as i32, 10).unwrap()));
    world.run_until_idle();
    erase_messages(world, QUEUES..2 * QUEUES);
    rebuild(world);
    assert_eq!(missing_messages(world, false), Vec::from_iter(QUEUES..2 * QUEUES));
}

/// A Java broker's checkpoint has no sum of the queue offsets, so only the queue's next record reveals the lost file.
#[test]
fn a_gap_after_a_java_checkpoint_rebuilds_the_queue_instead_of_skipping_its_messages() {
    const JAVA_FIELDS_BYTES: usize = 48;
    let world = &mut World::new(1, FlushDiskType::Sync);
    (0..20).for_each(|_| drop(world.append_one("t", 0, 10).unwrap()));
    world.stop();
    let mut checkpoint = world.disk.content(&path("checkpoint")).unwrap();
    checkpoint[JAVA_FIELDS_BYTES..].fill(0);
    world.open();
    (0..3).for_each(|_| drop(world.append_one("t", 0, 10).unwrap()));
    world.stop();
    world.disk.replace(&path("checkpoint"), &checkpoint, None).unwrap();
    world.disk.delete_durably(&path("consumequeue/t/0/00000000000000000320"));
    world.open();
    world.check();
    world.check_keys();
    assert!(!world.store().has_lost_messages());
}

/// The first record after the damage has offset 2 or 3, as if it continued the deleted queue.
#[test]
fn damage_after_the_first_message_of_a_recreated_topic_does_not_make_it_suspect() {
    for erased in [1..2, 1..3] {
        let leader = &mut World::new(1, FlushDiskType::Sync);
        (0..2).for_each(|_| drop(leader.append_one("t", 0, 200).unwrap()));
        leader.store().delete_topic("t");
        leader.model.clear();
        (0..6).for_each(|_| drop(leader.append_one("t", 0, 200).unwrap()));
        // Only the queue offsets tell a slave of this deletion.
        let slave = &mut World::new(2, FlushDiskType::Sync);
        slave.store().follow_master();
        catch_up(leader, slave, 1_000);
        slave.run_until_idle();
        slave.model = leader.model.clone();
        erase_messages(slave, erased.clone());
        rebuild(slave);
        assert_eq!(missing_messages(slave, false), Vec::from_iter(erased));
    }
}

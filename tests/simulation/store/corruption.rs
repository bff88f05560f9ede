//! Tests of flipped bits and lost files. Corruption may cost the affected message, but never the messages after it.
//!
//! A `World` is one store on a simulated disk, with a model that lists the messages that the store must contain.
//! `append_one` takes a topic, a queue id and a body length. A record's body starts at byte 88, so a bit flip at byte
//! 100 corrupts the body.

use std::path::PathBuf;

use mqcontainer_broker::features::scheduled::delay::reader::read_delayed_entries;
use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::SCHEDULE;
use mqcontainer_store::{ReadMode, ReadRequest};

use crate::disk::Crash;
use crate::runner;
use crate::store::world::{LOG_FILE_BYTES, World, path, random_batches};
use crate::support::rng::SeededRng;

/// Builds a store with several durable commit log files, then stops or crashes it at random.
fn filled_world(seed: u64, rng: &mut SeededRng) -> World {
    let flush = if rng.percent(50) { FlushDiskType::Sync } else { FlushDiskType::Async };
    let mut world = World::new(seed, flush);
    for _ in 0..10 + rng.below(20) {
        let batches = random_batches(&mut world, rng);
        world.append(batches).into_iter().for_each(|result| drop(result.unwrap()));
        world.now += 1_000;
    }
    world.now += 60_000;
    world.run_until_idle();
    match rng.below(3) {
        0 => world.stop(),
        1 => world.crash(Crash::Process),
        _ => world.crash(Crash::Power),
    }
    world
}

/// Deletes a random selection of the files that are derived from the commit log: queues, index and checkpoint.
fn delete_some_derived_files(world: &World, rng: &mut SeededRng) {
    let selection = rng.below(6);
    for file in world.disk.paths() {
        let is_derived = match selection {
            0 => false,
            1 => file.starts_with(path("consumequeue")),
            2 => file.starts_with(path("consumequeue/alpha")),
            3 => file == path("checkpoint"),
            4 => file.starts_with(path("index")),
            _ => {
                file.starts_with(path("consumequeue")) || file.starts_with(path("index")) || file == path("checkpoint")
            }
        };
        if is_derived {
            world.disk.delete_durably(&file);
        }
    }
}

/// Returns whether the byte at `at` is in a record field that no checksum covers and that determines the record's queue
/// entry or layout. If the record is the last of its queue, corruption there may also make the store forget that the
/// record's queue offset is in use.
fn is_unprotected(world: &World, at: i64) -> bool {
    let Some(affected) = world.model.iter().find(|message| (message.physical_offset..message.end).contains(&at)) else {
        return false;
    };
    // The body starts at byte 88. The ranges are the queue id, the queue offset and the system flags. The topic and the
    // properties follow the body.
    let (offset_in_record, body_end) = (at - affected.physical_offset, 88 + affected.body.len() as i64);
    matches!(offset_in_record, 12..16 | 20..28 | 36..40) || offset_in_record >= body_end
}

/// Returns the model indexes of the messages that consumers cannot read. Unless `may_stall` is set, also checks that
/// each read returns a next offset beyond the message, so that no consumer is stuck at it.
pub fn missing_messages(world: &World, may_stall: bool) -> Vec<usize> {
    let view = world.view();
    let mut missing_messages = Vec::new();
    for (index, message) in world.model.iter().enumerate() {
        let request = ReadRequest {
            topic: &message.topic,
            queue: QueueId(message.queue),
            from: QueueOffset(message.queue_offset),
            max_messages: 1,
            max_bytes: 1 << 20,
            filter: None,
        };
        let read = view.read(&request, ReadMode::Blocking).unwrap();
        let found = read.messages.first().map(|bytes| RecordView::parse(bytes, BodyCrc::Trust).unwrap());
        let is_same =
            found.is_some_and(|record| record.body == message.body && record.queue_offset.0 == message.queue_offset);
        if !is_same {
            missing_messages.push(index);
        }
        let (topic, queue, offset) = (&message.topic, message.queue, message.queue_offset);
        assert!(
            read.next.0 > offset || may_stall,
            "a consumer is stuck forever at {topic} {queue} {offset}: {:?}",
            read.status
        );
    }
    missing_messages
}

/// Flips one random bit of the commit log. At most the message that contains it may become unreadable.
#[test]
fn flipped_bit_seeds_cost_one_message() {
    runner::run_panicking_seeds(400, |seed| {
        let mut rng = SeededRng::new(seed ^ 0xB17);
        let mut world = filled_world(seed, &mut rng);
        let end = world.model.last().unwrap().end;
        let at = usize::try_from(rng.below(end.unsigned_abs())).unwrap();
        let file_start = at as u64 / LOG_FILE_BYTES * LOG_FILE_BYTES;
        let bit = rng.below(8) as u8;
        world.disk.flip_bit(&log_file(file_start), at - usize::try_from(file_start).unwrap(), bit);
        delete_some_derived_files(&world, &mut rng);
        world.open();
        let is_unprotected = is_unprotected(&world, at as i64);
        let missing_messages = missing_messages(&world, is_unprotected);
        assert!(
            missing_messages.len() <= 1,
            "bit {bit} of byte {at} of {end}: lost {missing_messages:?} of {}",
            world.model.len()
        );
        assert_eq!(world.store().written().0, end, "bit {bit} of byte {at}: the end of the log must not change");
        if !is_unprotected {
            // A new message must get an unused queue offset, which `append_one` checks against the model.
            let last = world.model.last().unwrap().clone();
            world.append_one(&last.topic, last.queue, 50).unwrap();
        }
    });
}

pub fn log_file(start: u64) -> PathBuf {
    path(&format!("commitlog/{start:020}"))
}

#[test]
fn corrupt_message_keeps_its_queue_offset() {
    let mut world = World::new(1, FlushDiskType::Async);
    for _ in 0..3 {
        world.append_one("t", 0, 100).unwrap();
    }
    world.run_until_idle();
    world.stop();
    let last = usize::try_from(world.model[2].physical_offset).unwrap();
    world.disk.flip_bit(&log_file(0), last + 100, 0);
    delete_all_derived_files(&world);
    world.open();
    assert_eq!(world.store().first_lost_position(), Some(PhysicalOffset(last as i64)));
    assert_eq!(missing_messages(&world, false), [2]);
    assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, 3);
    world.crash(Crash::Process);
    world.open();
    assert_eq!(world.store().first_lost_position(), None, "the previous recovery repaired the log");
    assert_eq!(missing_messages(&world, false), [2]);
    assert_eq!(world.append_one("t", 0, 100).unwrap().queue_offset.0, 3);
}

#[test]
fn corrupt_delayed_message_does_not_block_later_ones() {
    let mut world = World::new(2, FlushDiskType::Async);
    for _ in 0..3 {
        world.append_one(SCHEDULE, 0, 100).unwrap();
    }
    world.run_until_idle();
    world.stop();
    let second = usize::try_from(world.model[1].physical_offset).unwrap();
    world.disk.flip_bit(&log_file(0), second + 100, 0);
    delete_all_derived_files(&world);
    world.open();
    let entries = read_delayed_entries(&world.view(), 1, QueueOffset(0), ReadMode::Blocking).unwrap();
    assert_eq!(entries.iter().map(|entry| entry.record.is_some()).collect::<Vec<_>>(), [true, false, true]);
}

#[test]
fn message_corrupted_while_stopped_is_not_delivered() {
    let mut world = World::new(3, FlushDiskType::Async);
    for _ in 0..3 {
        world.append_one("t", 0, 100).unwrap();
    }
    world.run_until_idle();
    world.stop();
    let second = world.model[1].physical_offset;
    world.disk.flip_bit(&log_file(0), usize::try_from(second).unwrap() + 100, 0);
    world.open();
    assert_eq!(world.store().first_lost_position(), None, "recovery must not read the record again");
    let request = ReadRequest {
        topic: "t",
        queue: QueueId(0),
        from: QueueOffset(0),
        max_messages: 3,
        max_bytes: 1 << 20,
        filter: None,
    };
    let read = world.view().read(&request, ReadMode::Blocking).unwrap();
    assert_eq!((read.messages.len(), read.next.0), (2, 3));
    assert_eq!(world.view().record_at(PhysicalOffset(second), ReadMode::Blocking).unwrap(), None);
}

#[test]
fn record_with_corrupt_topic_is_reported_as_lost() {
    let mut world = World::new(4, FlushDiskType::Async);
    for _ in 0..2 {
        world.append_one("o", 0, 100).unwrap();
    }
    world.run_until_idle();
    world.stop();
    // Changes the topic of the first message from "o" to "/". Its queue shows no gap, because it simply starts at the
    // second message.
    world.disk.flip_bit(&log_file(0), 88 + world.model[0].body.len() + 1, 6);
    delete_all_derived_files(&world);
    // Only the first recovery reports the position, because it also repairs the log.
    for first_lost_position in [Some(PhysicalOffset(0)), None] {
        world.open();
        assert_eq!(
            (world.store().has_lost_messages(), world.store().first_lost_position()),
            (true, first_lost_position)
        );
        assert_eq!(missing_messages(&world, false), [0]);
        world.crash(Crash::Process);
    }
}

pub fn delete_all_derived_files(world: &World) {
    let derived = |file: &&PathBuf| !file.starts_with(path("commitlog"));
    world.disk.paths().iter().filter(derived).for_each(|file| world.disk.delete_durably(file));
}

/// No later record or checkpoint shows where the record ends, so it resembles a partly written one.
#[test]
fn flipped_bit_in_the_size_of_the_last_record_is_repaired() {
    const SIZE: i64 = 212;
    for bit in 0..32u8 {
        let mut world = World::new(5, FlushDiskType::Sync);
        world.append_one("t", 0, 100).unwrap();
        let last = world.append_one("t", 0, 100).unwrap();
        assert_eq!(last.end - last.physical_offsets[0], SIZE);
        world.run_until_idle();
        world.crash(Crash::Process);
        world.disk.delete_durably(&path("checkpoint"));
        world.disk.flip_bit(&log_file(0), last.physical_offsets[0].0 as usize + 3 - usize::from(bit / 8), bit % 8);
        world.open();
        assert_eq!(world.store().written(), last.end, "bit {bit}");
        world.check();
    }
}

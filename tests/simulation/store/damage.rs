//! Disks that turn bits and lose files: one message is lost, never those behind it.

use std::path::PathBuf;

use mqcontainer::broker::delayed_units;
use mqcontainer::config::FlushDiskType;
use mqcontainer::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::record::{BodyCrc, RecordView};
use mqcontainer::protocol::topic_name::SCHEDULE;
use mqcontainer::store::{Patience, ReadRequest};

use crate::disk::{Chance, Crash};
use crate::store::seeds::run;
use crate::store::world::{SEGMENT, World, path, random_batches};

/// A store with some files of log, durable, and what it is closed by.
fn filled(seed: u64, chance: &mut Chance) -> World {
    let flush = if chance.percent(50) { FlushDiskType::Sync } else { FlushDiskType::Async };
    let mut world = World::new(seed, flush);
    for _ in 0..10 + chance.below(20) {
        let batches = random_batches(&mut world, chance);
        world.append(batches).into_iter().for_each(|result| drop(result.unwrap()));
        world.now += 1_000;
    }
    world.now += 60_000;
    world.settle();
    match chance.below(3) {
        0 => world.stop(),
        1 => world.crash(Crash::Process),
        _ => world.crash(Crash::Power),
    }
    world
}

/// Deletes what is derived from the log: all of it, or some.
fn forget_derived(world: &World, chance: &mut Chance) {
    let part = chance.below(6);
    for file in world.disk.paths() {
        let is_derived = match part {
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
            world.disk.lose(&file);
        }
    }
}

/// Whether nothing vouches for what stands there: the place of a message in a queue may be lost with it, when it was the last one.
fn is_unprotected(world: &World, at: i64) -> bool {
    let Some(hit) = world.model.iter().find(|message| (message.physical..message.end).contains(&at)) else {
        return false;
    };
    let (within, texts) = (at - hit.physical, 88 + hit.body.len() as i64);
    matches!(within, 12..16 | 20..28 | 36..40) || within >= texts
}

/// The messages that consumers do not get; they go on from where each answer says.
fn missing(world: &World, may_wait: bool) -> Vec<usize> {
    let view = world.view();
    let mut missing = Vec::new();
    for (number, message) in world.model.iter().enumerate() {
        let request = ReadRequest {
            topic: &message.topic,
            queue: QueueId(message.queue),
            from: QueueOffset(message.offset),
            max_messages: 1,
            max_bytes: 1 << 20,
            filter: None,
        };
        let read = view.read(&request, Patience::MayBlock).unwrap();
        let found = read.messages.first().map(|bytes| RecordView::parse(bytes, BodyCrc::Trust).unwrap());
        let is_same =
            found.is_some_and(|record| record.body == message.body && record.queue_offset.0 == message.offset);
        if !is_same {
            missing.push(number);
        }
        let (topic, queue, offset) = (&message.topic, message.queue, message.offset);
        assert!(
            read.next.0 > offset || may_wait,
            "a consumer waits for ever at {topic} {queue} {offset}: {:?}",
            read.status
        );
    }
    missing
}

#[test]
fn a_turned_bit_costs_one_message() {
    run("a_turned_bit_costs_one_message", 400, |seed| {
        let mut chance = Chance::new(seed ^ 0xB17);
        let mut world = filled(seed, &mut chance);
        let end = world.model.last().unwrap().end;
        let at = usize::try_from(chance.below(end.unsigned_abs())).unwrap();
        let file = at as u64 / SEGMENT * SEGMENT;
        let bit = chance.below(8) as u8;
        world.disk.flip_bit(&log_file(file), at - usize::try_from(file).unwrap(), bit);
        forget_derived(&world, &mut chance);
        world.open();
        let is_unprotected = is_unprotected(&world, at as i64);
        let missing = missing(&world, is_unprotected);
        assert!(missing.len() <= 1, "bit {bit} of byte {at} of {end}: lost {missing:?} of {}", world.model.len());
        assert_eq!(world.store().written().0, end, "bit {bit} of byte {at}: the log ends where it did");
        if !is_unprotected {
            // What comes later has a number of its own; the world looks at it.
            let last = world.model.last().unwrap().clone();
            world.append_one(&last.topic, last.queue, 50).unwrap();
        }
    });
}

fn log_file(start: u64) -> PathBuf {
    path(&format!("commitlog/{start:020}"))
}

#[test]
fn a_message_that_is_lost_keeps_its_number() {
    let mut world = World::new(1, FlushDiskType::Async);
    for _ in 0..3 {
        world.append_one("t", 0, 100).unwrap();
    }
    world.settle();
    world.stop();
    let last = usize::try_from(world.model[2].physical).unwrap();
    world.disk.flip_bit(&log_file(0), last + 100, 0);
    forget_all(&world);
    world.open();
    assert_eq!(world.store().damaged(), Some(PhysicalOffset(last as i64)));
    assert_eq!(missing(&world, false), [2]);
    assert_eq!(world.view().queue_range("t", QueueId(0)).max.0, 3);
    world.crash(Crash::Process);
    world.open();
    assert_eq!(world.store().damaged(), None, "it was mended");
    assert_eq!(missing(&world, false), [2]);
    assert_eq!(world.append_one("t", 0, 100).unwrap().queue_offset.0, 3);
}

#[test]
fn a_delayed_message_that_is_lost_stops_none_behind_it() {
    let mut world = World::new(2, FlushDiskType::Async);
    for _ in 0..3 {
        world.append_one(SCHEDULE, 0, 100).unwrap();
    }
    world.settle();
    world.stop();
    let second = usize::try_from(world.model[1].physical).unwrap();
    world.disk.flip_bit(&log_file(0), second + 100, 0);
    forget_all(&world);
    world.open();
    let units = delayed_units(&world.view(), 1, QueueOffset(0), Patience::MayBlock).unwrap();
    assert_eq!(units.iter().map(|unit| unit.record.is_some()).collect::<Vec<_>>(), [true, false, true]);
}

#[test]
fn a_bit_that_turned_between_two_lives_is_given_to_nobody() {
    let mut world = World::new(3, FlushDiskType::Async);
    for _ in 0..3 {
        world.append_one("t", 0, 100).unwrap();
    }
    world.settle();
    world.stop();
    let second = world.model[1].physical;
    world.disk.flip_bit(&log_file(0), usize::try_from(second).unwrap() + 100, 0);
    world.open();
    assert_eq!(world.store().damaged(), None, "recovery does not read it again");
    let request = ReadRequest {
        topic: "t",
        queue: QueueId(0),
        from: QueueOffset(0),
        max_messages: 3,
        max_bytes: 1 << 20,
        filter: None,
    };
    let read = world.view().read(&request, Patience::MayBlock).unwrap();
    assert_eq!((read.messages.len(), read.next.0), (2, 3));
    assert_eq!(world.view().record_at(PhysicalOffset(second), Patience::MayBlock).unwrap(), None);
}

#[test]
fn a_copy_knows_that_it_lacks_a_message_whose_topic_is_damaged() {
    let mut world = World::new(4, FlushDiskType::Async);
    for _ in 0..2 {
        world.append_one("o", 0, 100).unwrap();
    }
    world.settle();
    world.stop();
    // Of the first message, which its queue does not miss: "o" becomes "/".
    world.disk.flip_bit(&log_file(0), 88 + world.model[0].body.len() + 1, 6);
    forget_all(&world);
    for found in [Some(PhysicalOffset(0)), None] {
        world.open();
        assert_eq!((world.store().lacks_messages(), world.store().damaged()), (true, found));
        assert_eq!(missing(&world, false), [0]);
        world.crash(Crash::Process);
    }
}

fn forget_all(world: &World) {
    let derived = |file: &&PathBuf| !file.starts_with(path("commitlog"));
    world.disk.paths().iter().filter(derived).for_each(|file| world.disk.lose(file));
}

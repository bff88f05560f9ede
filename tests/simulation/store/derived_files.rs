//! Tests of damaged, truncated, unreadable and deleted queue and index files, which the store rebuilds from its log.

use std::path::{Path, PathBuf};

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::Disk;
use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::java_hash::tags_code;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::SCHEDULE;
use mqcontainer_store::{FloorLimits, ReadError, ReadMode, ReadRequest, ReadResult, ScanLimit};

use crate::disk::Crash;
use crate::store::corruption::log_file;
use crate::store::retention::{expire_all, fill_log_files};
use crate::store::world::{LOG_FILE_BYTES, QUEUE_FILE_BYTES, World, path};

const LIGHT_QUEUE: &str = "%LMQ%q";
/// Each queue has three full files and half of a fourth.
const MESSAGES: i64 = 56;
const ENTRY_BYTES: usize = 20;
/// The position and the size precede the tags code.
const TAGS_CODE_AT: usize = 12;

#[derive(Clone, Copy, Debug)]
enum Damage {
    Deleted,
    Emptied,
    Truncated,
    Zeroed,
    Unreadable,
}

impl Damage {
    const ALL: [Damage; 5] = [Damage::Deleted, Damage::Emptied, Damage::Truncated, Damage::Zeroed, Damage::Unreadable];

    fn apply(self, world: &World, file: &Path) {
        match self {
            Damage::Deleted => world.disk.delete_durably(file),
            Damage::Emptied => world.disk.truncate(file, 0),
            Damage::Truncated => world.disk.truncate(file, 50),
            Damage::Zeroed => world.disk.zero_block(file, 32..128),
            Damage::Unreadable => world.disk.set_unreadable(file, 0..1),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Reader {
    Pull,
    Scan,
    SingleEntry,
}

impl Reader {
    const ALL: [Reader; 3] = [Reader::Pull, Reader::Scan, Reader::SingleEntry];

    /// Adds the positions of the next messages to `found`, and returns the offset at which to continue.
    fn read(
        self,
        world: &World,
        topic: &str,
        from: QueueOffset,
        found: &mut Vec<i64>,
    ) -> Result<QueueOffset, ReadError> {
        let view = world.view();
        let (records, next) = match self {
            Reader::Pull => pull(world, topic, from.0, 5).map(|read| (read.messages, read.next))?,
            Reader::Scan => {
                let limit = ScanLimit { messages: 1, bytes: 1 << 20 };
                let scan = view.scan_queue(topic, QueueId(0), from, limit, ReadMode::Blocking)?;
                (scan.entries.into_iter().filter_map(|entry| entry.record).collect(), scan.next)
            }
            Reader::SingleEntry => match view.queue_entry(topic, QueueId(0), from, ReadMode::Blocking)? {
                Some(entry) => (Vec::from_iter(view.record_at(entry.physical_offset, ReadMode::Blocking)?), from + 1),
                None => (Vec::new(), from + 1),
            },
        };
        found.extend(records.iter().map(|bytes| RecordView::parse(bytes, BodyCrc::Check).unwrap().physical_offset.0));
        Ok(next)
    }

    /// Reads a queue as a consumer does, which retries after an error and continues where the store says.
    fn assert_gets_all(self, world: &mut World, topic: &str) {
        let mut found = Vec::new();
        let mut from = QueueOffset(0);
        for _ in 0..2 * MESSAGES {
            match self.read(world, topic, from, &mut found) {
                Ok(next) if next.0 >= MESSAGES => break,
                Ok(next) => from = next,
                Err(error) => {
                    assert!(error.is_awaiting_repair(), "{error}");
                    assert!(world.view().reported_findings().files_awaiting_rebuild > 0);
                    world.run_until_idle();
                }
            }
        }
        let log_start = world.view().log_range().0.0;
        let positions = world.model.iter().map(|message| message.physical_offset);
        assert_eq!(found, Vec::from_iter(positions.filter(|position| *position >= log_start)), "{self:?}");
        assert_eq!(world.view().findings(), [], "the log must not be blamed");
    }
}

pub fn pull(world: &World, topic: &str, from: i64, max_messages: usize) -> Result<ReadResult, ReadError> {
    let from = QueueOffset(from);
    let request = ReadRequest { topic, queue: QueueId(0), from, max_messages, max_bytes: 1 << 20, filter: None };
    world.view().read(&request, ReadMode::Blocking)
}

pub fn queue_file(topic: &str, number: u64) -> PathBuf {
    path(&format!("consumequeue/{topic}/0/{:020}", number * QUEUE_FILE_BYTES))
}

/// Returns a stopped store whose messages are all in the topic "t" and in `LIGHT_QUEUE`.
fn stopped() -> World {
    let mut world = World::new(1, FlushDiskType::Async);
    for number in 0..MESSAGES {
        let mut message = world.unique_message("t", 0, 201);
        let more = format!("UNIQ_KEY\u{1}id{number}\u{2}INNER_MULTI_DISPATCH\u{1}{LIGHT_QUEUE}\u{2}");
        message.properties = [&message.properties[..], more.as_bytes()].concat().into();
        world.append(vec![vec![message]]).remove(0).unwrap();
    }
    world.run_until_idle();
    world.stop();
    world
}

fn verify(world: &mut World) {
    let mut from = world.view().log_range().0;
    while let Some(copy) = world.view().inspect_log(from..PhysicalOffset(i64::MAX)).unwrap() {
        from = copy.end;
        world.run_until_idle();
    }
}

#[test]
fn no_reader_skips_a_damaged_queue_file() {
    let mut readers = Reader::ALL.into_iter().cycle();
    for topic in ["t", LIGHT_QUEUE] {
        for (damage, number) in Damage::ALL.into_iter().flat_map(|damage| (0..4).map(move |number| (damage, number))) {
            for is_running in [false, true] {
                println!("{topic}, file {number}, {damage:?}, running: {is_running}");
                let world = &mut stopped();
                let file = queue_file(topic, number);
                let intact = world.disk.content(&file);
                if is_running {
                    world.open();
                    damage.apply(world, &file);
                } else {
                    damage.apply(world, &file);
                    world.open();
                }
                readers.next().unwrap().assert_gets_all(world, topic);
                world.stop();
                assert!(world.disk.durable_content(&file) == intact);
            }
        }
    }
}

/// The log has lost its first file, so that a lowered position looks like that of an expired message.
#[test]
fn no_reader_skips_an_entry_with_a_flipped_bit() {
    let world = &mut stopped();
    world.disk.delete_durably(&log_file(0));
    world.open();
    for topic in ["t", LIGHT_QUEUE] {
        for bit in 0..8 * TAGS_CODE_AT {
            for reader in Reader::ALL {
                println!("{topic}, bit {bit}");
                world.disk.flip_bit(&queue_file(topic, 2), bit % 16 * ENTRY_BYTES + bit / 8, (bit % 8) as u8);
                reader.assert_gets_all(world, topic);
            }
        }
    }
}

/// Reads a queue with a filter as a consumer does, and returns the positions of the messages that it gets.
fn pull_tag(world: &mut World, topic: &str, tag: &str) -> Vec<i64> {
    let filter = TagFilter::codes([tags_code(Some(tag))]);
    let filter = |code| filter.matches(code);
    let (mut found, mut from) = (Vec::new(), QueueOffset(0));
    for _ in 0..2 * MESSAGES {
        let request =
            ReadRequest { topic, queue: QueueId(0), from, max_messages: 5, max_bytes: 1 << 20, filter: Some(&filter) };
        match world.view().read(&request, ReadMode::Blocking) {
            Ok(read) => {
                let records = read.messages.iter().map(|bytes| RecordView::parse(bytes, BodyCrc::Check).unwrap());
                found.extend(records.filter(|it| it.property("TAGS") == Some(tag)).map(|it| it.physical_offset.0));
                from = read.next;
            }
            Err(error) => {
                assert!(error.is_awaiting_repair(), "{error}");
                world.run_until_idle();
            }
        }
        if from.0 == MESSAGES {
            return found;
        }
    }
    panic!("the consumer is stuck at {from}");
}

/// The tags are "tag0" to "tag2", so a flipped bit can also produce the hash of another tag of the queue.
#[test]
fn no_filter_skips_an_entry_with_a_flipped_bit() {
    let world = &mut stopped();
    world.open();
    let expected = Vec::from_iter(world.model.iter().step_by(3).map(|message| message.physical_offset));
    for topic in ["t", LIGHT_QUEUE] {
        for bit in 0..8 * ENTRY_BYTES {
            let file = queue_file(topic, 0);
            let at = bit % 6 * 3 * ENTRY_BYTES + bit / 8;
            let intact = world.disk.content(&file).unwrap()[at];
            // Otherwise the previous read has left checksums of the entries.
            if bit % 5 == 0 {
                world.stop();
                world.open();
            }
            world.disk.flip_bit(&file, at, (bit % 8) as u8);
            assert_eq!(pull_tag(world, topic, "tag1"), expected, "{topic}, bit {bit}");
            // A tags code that has become an extension address matches every filter, and stays.
            if world.disk.content(&file).unwrap()[at] != intact {
                world.disk.flip_bit(&file, at, (bit % 8) as u8);
            }
        }
    }
    assert_eq!(world.view().findings(), [], "the log must not be blamed");
}

#[test]
fn a_filter_reads_a_skipped_record_at_most_once_and_only_after_a_restart() {
    let skip_all = |world: &World| {
        let (queue, from, filter) = (QueueId(0), QueueOffset(0), Some(&(|_: i64| false) as _));
        let request = ReadRequest { topic: "t", queue, from, max_messages: 5, max_bytes: 1 << 20, filter };
        world.view().read(&request, ReadMode::Blocking).unwrap().next.0
    };
    let assert_needs_no_log = |world: &World, end: i64| {
        let last = world.model.last().unwrap().physical_offset as u64;
        let files = Vec::from_iter((0..=last).step_by(LOG_FILE_BYTES as usize).map(log_file));
        files.iter().for_each(|file| world.disk.set_unreadable(file, 0..LOG_FILE_BYTES as usize));
        assert_eq!(skip_all(world), end);
        files.iter().for_each(|file| world.disk.set_unreadable(file, 0..0));
    };
    let world = &mut World::new(1, FlushDiskType::Async);
    (0..200).for_each(|_| drop(world.append_one("t", 0, 10).unwrap()));
    for _ in 0..3 {
        world.run_until_idle();
        world.now += 60_000;
    }
    assert!(world.disk.content(&queue_file("t", 1)).is_some(), "the entries must have left the memory");
    assert_needs_no_log(world, 200);
    world.stop();
    world.open();
    assert_eq!(skip_all(world), 200);
    assert_needs_no_log(world, 200);
}

/// The archive and the delay levels take their tags codes from a scan.
#[test]
fn a_scan_returns_no_damaged_tags_code_or_due_time() {
    let world = &mut World::new(1, FlushDiskType::Async);
    for topic in ["t", SCHEDULE] {
        let mut message = world.unique_message(topic, 0, 10);
        message.properties = [&message.properties[..], b"DELAY\x011\x02"].concat().into();
        world.append(vec![vec![message]]).remove(0).unwrap();
    }
    world.run_until_idle();
    world.stop();
    world.open();
    for topic in ["t", SCHEDULE] {
        let scan = |world: &World| {
            let limit = ScanLimit { messages: 1, bytes: 1 << 20 };
            world.view().scan_queue(topic, QueueId(0), QueueOffset(0), limit, ReadMode::Blocking)
        };
        let intact = scan(world).unwrap();
        for bit in (8 * TAGS_CODE_AT..8 * ENTRY_BYTES).filter(|bit| *bit != 8 * TAGS_CODE_AT + 7) {
            world.disk.flip_bit(&queue_file(topic, 0), bit / 8, (bit % 8) as u8);
            assert!(scan(world).unwrap_err().is_awaiting_repair(), "{topic}, bit {bit}");
            world.run_until_idle();
            assert_eq!(scan(world).unwrap(), intact);
        }
    }
}

#[test]
fn a_light_queue_does_not_deliver_the_record_of_another_entry() {
    let world = &mut stopped();
    let file = queue_file(LIGHT_QUEUE, 1);
    let content = world.disk.content(&file).unwrap();
    // The third entry becomes a copy of the fourth, which has the same size.
    for bit in 0..8 * ENTRY_BYTES {
        let at = 2 * ENTRY_BYTES + bit / 8;
        if (content[at] ^ content[at + ENTRY_BYTES]) >> (bit % 8) & 1 == 1 {
            world.disk.flip_bit(&file, at, (bit % 8) as u8);
        }
    }
    world.open();
    Reader::Pull.assert_gets_all(world, LIGHT_QUEUE);
}

#[test]
fn a_verification_corrects_every_flipped_bit_of_an_entry() {
    let world = &mut stopped();
    world.open();
    verify(world);
    assert_eq!(world.view().reported_findings().rebuilt_files, 0);
    // The sign of the tags code marks Java's extension addresses, which match every filter.
    for bit in (0..8 * ENTRY_BYTES).filter(|bit| *bit != 8 * TAGS_CODE_AT + 7) {
        let file = queue_file(["t", LIGHT_QUEUE][bit % 2], 1);
        let intact = world.disk.content(&file);
        world.disk.flip_bit(&file, bit % 16 * ENTRY_BYTES + bit / 8, (bit % 8) as u8);
        verify(world);
        assert!(world.disk.content(&file) == intact, "bit {bit}");
        assert_eq!(world.view().clear_findings().rebuilt_files, 1);
    }
}

#[test]
fn a_lowered_position_does_not_raise_the_min_offset() {
    for offset in 24..MESSAGES as usize {
        for is_running in [false, true] {
            println!("offset {offset}, running: {is_running}");
            let world = &mut stopped();
            let file = queue_file("t", offset as u64 / 16);
            let at = offset % 16 * ENTRY_BYTES;
            if is_running {
                world.open();
                world.disk.zero_block(&file, at..at + 7);
                expire_all(world);
                world.run_until_idle();
            } else {
                world.disk.zero_block(&file, at..at + 7);
                world.disk.delete_durably(&log_file(0));
                world.open();
            }
            assert!(world.view().log_range().0.0 > 0);
            Reader::Pull.assert_gets_all(world, "t");
        }
    }
}

#[test]
fn a_damaged_queue_does_not_fail_a_truncation() {
    let world = &mut stopped();
    world.open();
    Damage::Unreadable.apply(world, &queue_file("t", 1));
    let end = PhysicalOffset(world.model[20].physical_offset);
    world.store().follow_master();
    world.store().truncate(end).unwrap();
    world.flushed = 0;
    world.run_until_idle();
    world.model.truncate(20);
    world.check();
}

#[test]
fn a_wrong_position_does_not_become_a_floor() {
    let world = &mut stopped();
    world.open();
    world.disk.flip_bit(&queue_file("t", 0), 7, 6);
    let view = world.view();
    let limits = FloorLimits { stored_before: Some(Millis(world.now - 1)), bytes_to_keep: None };
    assert!(view.find_floor("t", limits, view.dispatched()).is_err_and(|error| error.is_awaiting_repair()));
    world.run_until_idle();
    assert_eq!(view.find_floor("t", limits, view.dispatched()).unwrap().unwrap().messages, 0);
}

#[test]
fn an_expired_queue_is_discarded_only_if_its_max_offset_is_saved() {
    let world = &mut World::new(1, FlushDiskType::Async);
    world.append_one("idle", 0, 10).unwrap();
    fill_log_files(world, 2);
    world.run_until_idle();
    world.stop();
    world.disk.delete_durably(&log_file(0));
    let file = queue_file("idle", 0);
    Damage::Unreadable.apply(world, &file);
    assert!(world.try_open().is_err());
    world.disk.set_unreadable(&file, 0..0);
    world.open();
    world.run_until_idle();
    world.stop();
    Damage::Unreadable.apply(world, &file);
    world.open();
    assert_eq!(world.append_one("idle", 0, 10).unwrap().queue_offset.0, 1);
}

fn index_file(world: &World, number: usize) -> PathBuf {
    path("index").join(&world.disk.list(&path("index")).unwrap()[number].name)
}

#[test]
fn a_start_rebuilds_a_damaged_index_file() {
    for (damage, number) in Damage::ALL.into_iter().flat_map(|damage| (0..3).map(move |number| (damage, number))) {
        println!("file {number}, {damage:?}");
        let world = &mut stopped();
        damage.apply(world, &index_file(world, number));
        for _ in 0..2 {
            world.open();
            world.check_keys();
            world.crash(Crash::Power);
        }
    }
}

#[test]
fn a_running_store_rebuilds_its_index_and_misses_no_new_key() {
    for damage in [Damage::Truncated, Damage::Zeroed, Damage::Unreadable] {
        let world = &mut stopped();
        world.open();
        damage.apply(world, &index_file(world, 0));
        world.view().inspect_log(PhysicalOffset(0)..PhysicalOffset(i64::MAX)).unwrap();
        assert_eq!(world.view().reported_findings().files_awaiting_rebuild, 1, "{damage:?}");
        for _ in 0..2 {
            world.append_one("t", 0, 10).unwrap();
            world.run_until_idle();
            world.check_keys();
        }
        world.stop();
        world.open();
        world.check_keys();
    }
}

//! Tests of reads: statuses, limits, filters, and lookups by time and by key.
//!
//! A `World` is one store on a simulated disk. `dispatch` adds appended messages to the consume queues and the index in
//! memory, and `run_until_idle` also runs the disk writes that are due.

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_store::{GetStatus, KeyQuery, ReadMode, ReadRequest, ReadResult};

use crate::store::world::{World, message};

/// Reads queue 0 of topic `t`. `tag` is the hash code of the tag to filter by, if any.
fn read(world: &World, from: i64, max_messages: usize, max_bytes: usize, tag: Option<i64>) -> ReadResult {
    let matches_tag = |code: i64| Some(code) == tag;
    let request = ReadRequest {
        topic: "t",
        queue: QueueId(0),
        from: QueueOffset(from),
        max_messages,
        max_bytes,
        filter: tag.is_some().then_some(&matches_tag as _),
    };
    world.view().read(&request, ReadMode::Blocking).unwrap()
}

/// Appends ten messages at queue offsets 0 to 9, in pairs stored 1,000 ms apart. Their tags alternate between x and y.
fn append_ten_messages(world: &mut World, write_to_disk: bool) {
    for index in 0..10u8 {
        let tag = if index % 2 == 0 { "x" } else { "y" };
        world.append(vec![vec![message("t", 0, &[index; 100], &format!("TAGS\u{1}{tag}\u{2}"))]])[0].as_ref().unwrap();
        world.dispatch();
        if index % 2 == 1 {
            world.now += 1_000;
        }
        if write_to_disk {
            world.run_until_idle();
        }
    }
}

/// Reads from the queue offset `from` and asserts the status, the next offset and the number of messages.
fn assert_read(world: &World, from: i64, expected: (GetStatus, i64, usize)) {
    let found = read(world, from, 32, 1 << 20, None);
    assert_eq!((found.status, found.next.0, found.messages.len()), expected, "from {from}");
}

#[test]
fn get_statuses_match_java() {
    let mut world = World::new(20, FlushDiskType::Async);
    assert_read(&world, 0, (GetStatus::NoMessageInQueue, 0, 0));
    assert_read(&world, 5, (GetStatus::NoMessageInQueue, 0, 0));
    append_ten_messages(&mut world, false);
    assert_read(&world, -1, (GetStatus::OffsetTooSmall, 0, 0));
    assert_read(&world, 0, (GetStatus::Found, 10, 10));
    assert_read(&world, 9, (GetStatus::Found, 10, 1));
    assert_read(&world, 10, (GetStatus::OffsetOverflowOne, 10, 0));
    assert_read(&world, 11, (GetStatus::OffsetOverflowBadly, 10, 0));
}

#[test]
fn limits_and_filters_hold_in_memory_and_in_files() {
    for write_to_disk in [false, true] {
        let mut world = World::new(21, FlushDiskType::Async);
        append_ten_messages(&mut world, write_to_disk);
        let found = |read: ReadResult| (read.status, read.next.0, read.messages.len());
        assert_eq!(found(read(&world, 0, 3, 1 << 20, None)), (GetStatus::Found, 3, 3));
        assert_eq!(found(read(&world, 0, 32, 500, None)), (GetStatus::Found, 2, 2));
        assert_eq!(
            found(read(&world, 0, 32, 1, None)),
            (GetStatus::Found, 1, 1),
            "a read must return at least one message"
        );
        let tag_y_hash = i64::from(b'y');
        assert_eq!(found(read(&world, 0, 32, 1 << 20, Some(tag_y_hash))), (GetStatus::Found, 10, 5));
        assert_eq!(
            found(read(&world, 0, 2, 1 << 20, Some(tag_y_hash))),
            (GetStatus::Found, 4, 2),
            "as in Java, the scan must stop when the batch is full"
        );
        assert_eq!(found(read(&world, 0, 32, 1 << 20, Some(1))), (GetStatus::NoMatchedMessage, 10, 0));
    }
}

#[test]
fn sync_flush_messages_are_visible_only_when_durable() {
    let mut world = World::new(22, FlushDiskType::Sync);
    append_ten_messages(&mut world, false);
    assert_read(&world, 0, (GetStatus::NoMessageInQueue, 0, 0));
    assert_eq!(world.view().record_at(PhysicalOffset(0), ReadMode::Blocking).unwrap(), None);
    assert!(world.arrivals.is_empty());
    world.run_until_idle();
    assert_read(&world, 0, (GetStatus::Found, 10, 10));
    let offsets: Vec<i64> = world.arrivals.iter().map(|arrival| arrival.queue_offset.0).collect();
    assert_eq!(offsets, (0..10).collect::<Vec<i64>>());
}

#[test]
fn a_record_is_found_where_it_starts_and_nowhere_else() {
    let mut world = World::new(23, FlushDiskType::Async);
    append_ten_messages(&mut world, true);
    let view = world.view();
    for message in &world.model {
        let record = view.record_at(PhysicalOffset(message.physical_offset), ReadMode::Blocking).unwrap().unwrap();
        assert_eq!(i64::try_from(record.len()).unwrap(), message.end - message.physical_offset);
    }
    for invalid_offset in [-1, 1, 4, world.model[3].physical_offset + 8, world.model[9].end, i64::MAX] {
        assert_eq!(
            view.record_at(PhysicalOffset(invalid_offset), ReadMode::Blocking).unwrap(),
            None,
            "{invalid_offset}"
        );
    }
}

#[test]
fn offset_lookup_by_time_matches_java() {
    let mut world = World::new(24, FlushDiskType::Async);
    let start = world.now;
    let offset_at = |world: &World, time: i64, boundary| {
        world.view().offset_by_time("t", QueueId(0), Millis(start + time), boundary, ReadMode::Blocking).unwrap().0
    };
    assert_eq!((offset_at(&world, 0, Boundary::Lower), offset_at(&world, 0, Boundary::Upper)), (0, 0));
    append_ten_messages(&mut world, true);
    // Queue offsets 0 and 1 are stored at 0 ms, 2 and 3 at 1,000 ms, and so on up to 8 and 9 at 4,000 ms.
    for (time, lower, upper) in
        [(-1, 0, 0), (0, 0, 1), (1, 2, 1), (1_000, 2, 3), (2_500, 6, 5), (4_000, 8, 9), (4_001, 10, 9)]
    {
        assert_eq!(
            (offset_at(&world, time, Boundary::Lower), offset_at(&world, time, Boundary::Upper)),
            (lower, upper),
            "{time}"
        );
    }
}

#[test]
fn records_are_found_by_tag_key_and_unique_id() {
    let mut world = World::new(25, FlushDiskType::Async);
    let properties = "UNIQ_KEY\u{1}ID1\u{2}KEYS\u{1}a b\u{2}TAGS\u{1}blue\u{2}";
    world.append(vec![vec![message("t", 0, b"1", properties)], vec![message("t", 0, b"2", "KEYS\u{1}b\u{2}")]]);
    let find = |world: &World, key: &str, is_tag: bool| {
        let query = KeyQuery { topic: "t", key, is_tag, max: 64, begin: Millis(0), end: Millis(i64::MAX) };
        world.view().query_key(&query).unwrap().records.len()
    };
    for write_to_disk in [false, true] {
        world.dispatch();
        if write_to_disk {
            world.now += 300;
            world.run_until_idle();
        }
        let found = [("ID1", false), ("a", false), ("b", false), ("blue", true), ("blue", false), ("c", false)]
            .map(|(key, is_tag)| find(&world, key, is_tag));
        assert_eq!(found, [1, 1, 2, 1, 0, 0], "written {write_to_disk}");
    }
}

#[test]
fn half_messages_get_no_queue_offset() {
    let mut world = World::new(26, FlushDiskType::Async);
    let mut half = message("t", 0, b"half", "");
    // 4 is `TRANSACTION_PREPARED_TYPE`.
    half.sys_flag = 4;
    let appended = world.store().append(
        &[
            mqcontainer_store::Append { messages: vec![message("t", 0, b"1", "")].into() },
            mqcontainer_store::Append { messages: vec![half].into() },
            mqcontainer_store::Append { messages: vec![message("t", 0, b"2", "")].into() },
        ],
        Millis(1),
    );
    let offsets: Vec<i64> = appended.iter().map(|result| result.as_ref().unwrap().queue_offset.0).collect();
    assert_eq!(offsets, [0, 0, 1]);
    world.dispatch();
    assert_read(&world, 0, (GetStatus::Found, 2, 2));
}

#[test]
fn delayed_messages_carry_their_due_time() {
    let mut world = World::new(27, FlushDiskType::Async);
    let now = world.now;
    // The store has three delay levels (1, 5 and 10 seconds), and a higher level counts as the last one.
    for (level, delay) in [("1", 1_000), ("3", 10_000), ("9", 10_000)] {
        world.append(vec![vec![message("SCHEDULE_TOPIC_XXXX", 0, b"x", &format!("DELAY\u{1}{level}\u{2}"))]]);
        world.dispatch();
        let last = QueueOffset(world.view().queue_range("SCHEDULE_TOPIC_XXXX", QueueId(0)).max.0 - 1);
        let entry = world.view().queue_entry("SCHEDULE_TOPIC_XXXX", QueueId(0), last, ReadMode::CacheOnly).unwrap();
        assert_eq!(entry.unwrap().tags_code, now + delay, "level {level}");
    }
}

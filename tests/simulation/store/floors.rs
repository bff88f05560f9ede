//! Floors on a simulated disk. The model derives each topic's floor from the records that are in the log, and the
//! expected result of each search from a plain walk over its messages.

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::TOPIC_FLOORS;
use mqcontainer_store::{FloorLimits, NewMessage, ReadMode, ScanLimit, TopicFloor};

use super::replication::{catch_up, follower};
use super::world::{StoredMessage, World, message, options, path};
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;

const TOPICS: [&str; 2] = ["a", "b"];
const QUEUES: i32 = 3;

fn floor_record(topic: &str, position: PhysicalOffset) -> NewMessage {
    message(TOPIC_FLOORS, 0, TopicFloor { topic, position }.to_string().as_bytes(), "")
}

fn purge(world: &mut World, topic: &str) {
    let end = world.store().written();
    world.append(vec![vec![floor_record(topic, end)]]);
}

fn expected_messages<'w>(world: &'w World, topic: &str) -> Vec<&'w StoredMessage> {
    let records = world.model.iter().filter(|record| record.topic == TOPIC_FLOORS);
    let floors = records.filter_map(|record| str::from_utf8(&record.body).unwrap().strip_suffix(topic));
    let floor = floors.map(|position| position.trim().parse::<i64>().unwrap()).max().unwrap_or(0);
    world.model.iter().filter(|message| message.topic == topic && message.physical_offset >= floor).collect()
}

fn readable_positions(world: &World, topic: &str) -> Vec<i64> {
    let limit = ScanLimit { messages: usize::MAX, bytes: usize::MAX };
    let scan =
        |queue| world.view().scan_queue(topic, QueueId(queue), QueueOffset(0), limit, ReadMode::Blocking).unwrap();
    let entries = (0..QUEUES).flat_map(|queue| scan(queue).entries).filter(|entry| entry.record.is_some());
    let mut positions: Vec<_> = entries.map(|entry| entry.physical_offset.0).collect();
    positions.sort_unstable();
    positions
}

fn check_reads(world: &World) {
    for topic in TOPICS {
        let expected: Vec<_> = expected_messages(world, topic).iter().map(|message| message.physical_offset).collect();
        assert_eq!(readable_positions(world, topic), expected, "topic {topic}");
    }
}

fn check_reads_and_min_offsets(world: &World) {
    check_reads(world);
    for topic in TOPICS {
        assert_eq!(world.view().retained_messages(|name| name == topic), expected_messages(world, topic).len() as i64);
    }
}

/// Searches and appends the floor for `limits`, and checks that exactly the messages within them remain.
fn enforce(world: &mut World, topic: &str, limits: FloorLimits) {
    let before = expected_messages(world, topic);
    let mut bytes = 0;
    let kept = before.iter().rev().take_while(|message| {
        bytes += message.end - message.physical_offset;
        limits.bytes_to_keep.is_none_or(|limit| bytes <= limit)
            && Some(Millis(message.store_time)) >= limits.stored_before
    });
    let kept = kept.count();
    let found = world.view().find_floor(topic, limits, world.view().dispatched()).unwrap().unwrap();
    assert_eq!(found.messages as usize, before.len() - kept, "{limits:?}");
    world.append(vec![vec![floor_record(topic, found.position)]]);
    assert_eq!(expected_messages(world, topic).len(), kept, "{limits:?}");
}

/// Truncates the log as a deposed master does, and makes the store a master again.
fn truncate(world: &mut World, end: i64) {
    world.store().follow_master();
    world.store().truncate(PhysicalOffset(end)).unwrap();
    world.run_until_idle();
    world.flushed = world.flushed.min(end);
    world.trim_model_to_log();
    assert!(world.store().try_promote());
}

fn reopen(world: &mut World) {
    world.open();
    world.trim_model_to_log();
    check_reads_and_min_offsets(world);
}

fn run(seed: u64) -> Result<(), String> {
    let world = &mut World::new(seed, FlushDiskType::Async);
    let rng = &mut SeededRng::new(seed);
    for _ in 0..300 {
        world.now += rng.below(1_000) as i64;
        let topic = TOPICS[rng.below(2) as usize];
        match rng.below(40) {
            0..4 => {
                let stored_before = rng.percent(60).then(|| Millis(world.now - rng.below(30_000) as i64));
                let bytes_to_keep = rng.percent(60).then(|| rng.below(5_000) as i64);
                enforce(world, topic, FloorLimits { stored_before, bytes_to_keep });
            }
            4..6 => {
                world.crash_during_jobs(if rng.percent(50) { Crash::Power } else { Crash::Process }, rng);
                if rng.percent(30) {
                    world.disk.remove_dir(&path("consumequeue")).unwrap();
                }
                reopen(world);
            }
            6 => {
                let first_lost = world.model.iter().nth_back(rng.below(20) as usize);
                first_lost.map(|message| message.physical_offset).into_iter().for_each(|end| truncate(world, end));
            }
            7..11 => {
                world.run_until_idle();
                check_reads_and_min_offsets(world);
            }
            _ => drop(world.append_one(topic, rng.below(QUEUES as u64) as i32, 20 + rng.below(300) as usize).unwrap()),
        }
        world.dispatch();
        world.collect_jobs();
        check_reads(world);
    }
    Ok(())
}

#[test]
fn floor_seeds_with_crashes_rebuilds_and_truncations() {
    runner::run_seeds(30, run);
}

#[test]
fn a_size_limit_is_exact_for_long_queues_and_after_a_truncation() {
    let mut options = options(FlushDiskType::Async);
    options.store.commit_log_file_bytes = 1 << 20;
    options.store.consume_queue_file_bytes = 20 * 1_000;
    options.store.index.enabled = false;
    let world = &mut World::with_options(1, options);
    for body_bytes in [100, 20] {
        (0..2_500).for_each(|_| drop(world.append_one("a", 0, body_bytes).unwrap()));
        world.run_until_idle();
        for bytes in [1 << 20, 300_000, 250_000] {
            enforce(world, "a", FloorLimits { stored_before: None, bytes_to_keep: Some(bytes) });
            world.run_until_idle();
        }
        truncate(world, world.model[10].physical_offset);
    }
}

#[test]
fn the_snapshot_is_used_only_while_it_matches_the_log() {
    let world = &mut World::new(1, FlushDiskType::Sync);
    for topic in ["b"].into_iter().chain(["a"; 300]) {
        world.append_one(topic, 0, 20).unwrap();
        purge(world, topic);
    }
    world.append_one("b", 0, 20).unwrap();
    world.run_until_idle();
    let file = path("topicFloors");
    let snapshot = world.disk.read(&file).unwrap();
    let mut corrupt = snapshot.clone();
    let value_at = corrupt.windows(4).position(|text| text == b"\"b\":").unwrap() + 4;
    corrupt.splice(value_at..value_at, *b"9999");
    for content in [&corrupt, &snapshot] {
        world.stop();
        world.disk.replace(&file, content, None).unwrap();
        reopen(world);
    }
    truncate(world, world.model[4].physical_offset);
    (0..100).for_each(|_| drop(world.append_one("a", 0, 1_000).unwrap()));
    world.stop();
    reopen(world);
}

#[test]
fn a_new_master_obeys_a_floor_that_it_has_not_dispatched() {
    let leader = &mut World::new(1, FlushDiskType::Async);
    let replica = &mut follower(2, FlushDiskType::Sync);
    leader.append_one("a", 0, 20).unwrap();
    catch_up(leader, replica, 1_000);
    replica.run_until_idle();
    purge(leader, "a");
    catch_up(leader, replica, 1_000);
    assert_eq!(readable_positions(replica, "a"), [0]);
    assert!(!replica.store().try_promote());
    replica.collect_jobs();
    replica.run_job(replica.pending_jobs.iter().position(|job| job.name() == "count queues").unwrap());
    assert!(replica.store().is_leading() && readable_positions(replica, "a").is_empty());
}

#[test]
fn a_floor_from_a_producer_or_beyond_its_own_record_hides_nothing() {
    let world = &mut World::new(1, FlushDiskType::Async);
    let end = world.append_one("a", 0, 20).unwrap().end;
    let from_producer = NewMessage { born_host: "127.0.0.1:50000".parse().unwrap(), ..floor_record("a", end) };
    world.append(vec![vec![from_producer], vec![floor_record("a", PhysicalOffset(i64::MAX))]]);
    world.run_until_idle();
    assert_eq!(readable_positions(world, "a"), [0]);
}

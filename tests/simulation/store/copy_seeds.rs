//! Randomized replication between a leader store and a follower store, with crashes of both and role swaps.
//!
//! A `World` is one store on a simulated disk, with a model that lists the messages that the store must contain. A job
//! is a blocking disk operation of the store, which the test runs at a moment of its choice.

use std::collections::BTreeMap;

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_store::{Event, KeyQuery};

use crate::disk::{Crash, uses_zero_window};
use crate::runner;
use crate::store::replication::bytes_at;
use crate::store::world::{StoredMessage, World, random_batches};
use crate::support::rng::SeededRng;

/// The default number of seeds.
const SEEDS: u64 = 100;

#[test]
fn copy_seeds() {
    runner::run_panicking_seeds(SEEDS, simulate);
}

/// A leader store and the follower store that replicates it.
struct Pair {
    leader: World,
    follower: World,
    /// All records of the leader's log in order, including those of deleted topics.
    history: Vec<StoredMessage>,
    /// Records that were removed by truncation.
    truncated: Vec<StoredMessage>,
    /// The next offset to replicate, or `None` if the follower is not connected.
    stream_offset: Option<PhysicalOffset>,
    /// Whether a queue's offsets may restart, because its topic is deleted or the follower has only the newest log
    /// file. Such runs never truncate, because truncating the record that restarted a queue does not bring back the
    /// queue's earlier entries.
    queues_may_restart: bool,
    deletes_topics: bool,
}

fn random_flush_type(rng: &mut SeededRng) -> FlushDiskType {
    if rng.percent(50) { FlushDiskType::Sync } else { FlushDiskType::Async }
}

fn simulate(seed: u64) {
    let mut rng = SeededRng::new(seed);
    let deletes_topics = rng.percent(25);
    let follower_joins_late = rng.percent(25);
    let mut pair = Pair {
        leader: World::with_varied_index(seed, random_flush_type(&mut rng)),
        follower: World::with_varied_index(seed + 1_000_000, random_flush_type(&mut rng)),
        history: Vec::new(),
        truncated: Vec::new(),
        stream_offset: None,
        queues_may_restart: deletes_topics || follower_joins_late,
        deletes_topics,
    };
    (pair.leader.uses_light_queues, pair.follower.uses_light_queues) = (seed.is_multiple_of(3), seed.is_multiple_of(3));
    if uses_zero_window(seed) {
        pair.leader.allow_zero_window();
        pair.follower.allow_zero_window();
    }
    // Keeps message keys unique across the two stores.
    pair.follower.message_counter = 1_000_000;
    pair.follower.store().follow_master();
    // An empty follower starts at the leader's newest log file, so it never receives the earlier files.
    if follower_joins_late {
        (0..20).for_each(|_| pair.append(&mut rng));
    }
    for _ in 0..1 + rng.below(4) {
        for _ in 0..20 + rng.below(150) {
            pair.step(&mut rng);
        }
        match rng.below(10) {
            0 | 1 => pair.restart_leader(&mut rng),
            2..=5 => pair.restart_follower(&mut rng),
            6 | 7 => pair.swap_roles(&mut rng),
            _ => pair.truncate_at_random(&mut rng),
        }
    }
    pair.converge();
}

/// Returns the records between `first` and `end` that the queues still hold. If a record reuses a queue offset, it
/// replaces the queue's entries from that offset onwards.
fn readable_records(history: &[StoredMessage], first: i64, end: i64) -> Vec<StoredMessage> {
    let mut queues: BTreeMap<(&str, i32), Vec<&StoredMessage>> = BTreeMap::new();
    for record in history.iter().filter(|record| record.physical_offset >= first && record.end <= end) {
        let queue = queues.entry((&record.topic, record.queue)).or_default();
        queue.retain(|older| older.queue_offset < record.queue_offset);
        queue.push(record);
    }
    let mut model: Vec<StoredMessage> = queues.into_values().flatten().cloned().collect();
    model.sort_by_key(|record| record.physical_offset);
    model
}

impl Pair {
    fn step(&mut self, rng: &mut SeededRng) {
        let max_pause = if rng.percent(5) { 30_000 } else { 120 };
        let pause = i64::try_from(rng.below(max_pause)).unwrap();
        for world in [&mut self.leader, &mut self.follower] {
            world.now += pause;
            world.disk.set_now(world.now);
        }
        match rng.below(20) {
            0..=4 => self.append(rng),
            5..=10 => self.replicate_frame(rng),
            11 => self.stream_offset = None,
            12 if self.deletes_topics => self.delete_topic(rng),
            step => {
                let world = if rng.percent(30) { &mut self.leader } else { &mut self.follower };
                match step {
                    13 | 14 => world.dispatch(),
                    15 | 16 => world.collect_jobs(),
                    _ if world.pending_jobs.is_empty() => {}
                    _ => {
                        let jobs = world.pending_jobs.len() as u64;
                        world.run_job(usize::try_from(rng.below(jobs)).unwrap());
                    }
                }
            }
        }
    }

    fn append(&mut self, rng: &mut SeededRng) {
        let batches = random_batches(&mut self.leader, rng);
        let before = self.leader.model.len();
        self.leader.append(batches).into_iter().for_each(|result| drop(result.unwrap()));
        self.history.extend_from_slice(&self.leader.model[before..]);
    }

    /// Deletes a random topic and recreates it with one message in each queue.
    fn delete_topic(&mut self, rng: &mut SeededRng) {
        let topic = ["alpha", "%RETRY%beta", "gamma-topic"][usize::try_from(rng.below(3)).unwrap()];
        self.leader.store().delete_topic(topic);
        self.leader.model.retain(|message| message.topic != topic);
        for queue in 0..3 {
            self.leader.append_one(topic, queue, 20).unwrap();
            self.history.push(self.leader.model.last().unwrap().clone());
        }
    }

    /// Replicates one frame of random size to the follower.
    fn replicate_frame(&mut self, rng: &mut SeededRng) {
        let written = self.follower.store().written();
        let start = if written == PhysicalOffset(0) { self.leader.view().log_start_for_empty_slave() } else { written };
        self.queues_may_restart |= start != written;
        let at = *self.stream_offset.get_or_insert(start);
        let max = match rng.below(4) {
            0 => 1 + rng.below(20),
            1 => 1 + rng.below(400),
            _ => 1 + rng.below(64 << 10),
        };
        if let Some(bytes) = bytes_at(&self.leader, at, usize::try_from(max).unwrap()) {
            let end = at + bytes.len() as i64;
            let now = Millis(self.follower.now);
            assert_eq!(self.follower.store().append_replicated(at, bytes, now), Ok(end));
            self.stream_offset = Some(end);
        }
    }

    fn restart_leader(&mut self, rng: &mut SeededRng) {
        let power_loss = !self.queues_may_restart && rng.percent(50);
        stop_or_crash(&mut self.leader, power_loss, rng);
        self.leader.open();
        let end = self.leader.store().written();
        assert!(end.0 >= self.leader.flushed, "flushed data must survive");
        self.update_model_for_leader_end(end);
        self.stream_offset = None;
        if self.follower.store().written() > end {
            self.truncate_follower(end);
        }
        self.check_leader();
    }

    /// Updates the model after the leader's log has come to end at `end`. Later records count as truncated.
    fn update_model_for_leader_end(&mut self, end: PhysicalOffset) {
        let kept = self.history.iter().take_while(|record| record.end <= end.0).count();
        self.truncated.extend(self.history.drain(kept..));
        let first = self.leader.view().log_range().0;
        self.leader.model = readable_records(&self.history, first.0, end.0);
        self.leader.flushed = self.leader.store().flushed().0;
    }

    fn restart_follower(&mut self, rng: &mut SeededRng) {
        let power_loss = rng.percent(60);
        stop_or_crash(&mut self.follower, power_loss, rng);
        self.reopen_follower();
    }

    fn reopen_follower(&mut self) {
        self.follower.open();
        self.follower.store().follow_master();
        self.stream_offset = None;
        let end = self.follower.store().written().0;
        assert!(end >= self.follower.flushed, "flushed up to {}, but the replica ends at {end}", self.follower.flushed);
        self.follower.flushed = self.follower.store().flushed().0;
        self.check_follower();
    }

    /// Promotes the follower, possibly before it has caught up, and makes the old leader follow it.
    fn swap_roles(&mut self, rng: &mut SeededRng) {
        if self.follower.store().written().0 == 0 {
            return;
        }
        if self.queues_may_restart {
            self.catch_up();
        }
        self.stream_offset = None;
        if rng.percent(50) {
            self.follower.dispatch();
        }
        let mut is_waiting = !self.follower.store().try_promote();
        while is_waiting {
            self.follower.collect_jobs();
            assert!(!self.follower.pending_jobs.is_empty(), "a pending promotion must have a job to run");
            let jobs = self.follower.pending_jobs.len() as u64;
            self.follower.run_job(usize::try_from(rng.below(jobs)).unwrap());
            is_waiting = !self.follower.store().is_leading();
        }
        std::mem::swap(&mut self.leader, &mut self.follower);
        let end = self.leader.store().written();
        self.update_model_for_leader_end(end);
        // The new leader writes records where the old leader may have different ones, which the old leader must
        // discard.
        (0..rng.below(4)).for_each(|_| self.append(rng));
        self.follower.store().follow_master();
        if self.follower.store().written() > end {
            self.truncate_follower(end);
        }
        self.check_follower();
        self.check_leader();
    }

    fn truncate_follower(&mut self, to: PhysicalOffset) {
        self.follower.store().truncate(to).unwrap();
        self.follower.run_until_idle();
        self.follower.flushed = self.follower.flushed.min(to.0);
        assert!(self.follower.events.iter().any(|event| matches!(event, Event::Truncated(end) if *end == to)));
        assert_eq!(self.follower.store().written(), to);
    }

    /// Truncates the follower's log at a random byte, and may crash the follower before the truncation finishes.
    fn truncate_at_random(&mut self, rng: &mut SeededRng) {
        let (first, written) = self.follower.view().log_range();
        if self.queues_may_restart || first == written {
            return;
        }
        let to = first + i64::try_from(rng.below((written - first).unsigned_abs())).unwrap();
        let file_start = to.0 - to.0 % crate::store::world::LOG_FILE_BYTES as i64;
        let ends = self.history.iter().map(|record| record.end).filter(|end| *end <= to.0);
        let expected = ends.max().unwrap_or(0).max(file_start);
        self.follower.store().truncate(to).unwrap();
        self.stream_offset = None;
        if rng.percent(50) {
            self.follower.run_until_idle();
            assert_eq!(self.follower.store().written().0, expected);
            self.follower.flushed = expected;
        } else {
            for _ in 0..rng.below(8) {
                self.follower.collect_jobs();
                if !self.follower.pending_jobs.is_empty() {
                    self.follower.run_job(0);
                }
            }
            let crash = if rng.percent(60) { Crash::Power } else { Crash::Process };
            self.follower.collect_jobs();
            self.follower.crash_during_jobs(crash, rng);
            self.follower.flushed = self.follower.flushed.min(expected);
            self.reopen_follower();
        }
        self.check_follower();
    }

    fn catch_up(&mut self) {
        let mut rng = SeededRng::new(self.history.len() as u64);
        while self.follower.store().written() < self.leader.store().written() {
            self.replicate_frame(&mut rng);
        }
    }

    /// Checks that the follower's log matches the leader's up to the follower's end, and that its queues and key index
    /// match that log.
    fn check_follower(&mut self) {
        self.follower.run_until_idle();
        let (first, end) = self.follower.view().log_range();
        let mut at = first.max(self.leader.view().log_range().0);
        while at < end {
            let replica_bytes = bytes_at(&self.follower, at, usize::try_from(end - at).unwrap()).unwrap();
            assert!(
                bytes_at(&self.leader, at, replica_bytes.len()).unwrap() == replica_bytes,
                "the replica differs from the leader after offset {at}"
            );
            at = at + replica_bytes.len() as i64;
        }
        self.follower.model = readable_records(&self.history, first.0, end.0);
        check_store(&self.follower, &self.truncated);
    }

    fn check_leader(&mut self) {
        self.leader.run_until_idle();
        check_store(&self.leader, &self.truncated);
    }

    /// Lets the follower catch up, and checks both stores before and after restarts of the follower.
    fn converge(&mut self) {
        self.catch_up();
        for _ in 0..2 {
            assert_eq!(self.follower.store().written(), self.leader.store().written());
            self.check_follower();
            self.check_leader();
            if self.leader.uses_light_queues && !self.queues_may_restart {
                crate::light_queues::check_replicas([self.leader.view(), self.follower.view()]).unwrap();
            }
            self.follower.now += 30_000;
            self.follower.run_until_idle();
            self.follower.stop();
            self.reopen_follower();
        }
    }
}

fn stop_or_crash(world: &mut World, power_loss: bool, rng: &mut SeededRng) {
    if rng.percent(25) {
        world.stop();
    } else {
        world.crash_during_jobs(if power_loss { Crash::Power } else { Crash::Process }, rng);
    }
}

/// Checks that the store matches its model and that no truncated record can be found by its key.
fn check_store(world: &World, truncated: &[StoredMessage]) {
    world.check();
    world.check_keys();
    for record in truncated.iter().filter(|record| world.model.iter().all(|stored| stored.key != record.key)) {
        let key = KeyQuery {
            topic: &record.topic,
            key: &record.key,
            is_tag: false,
            max: 64,
            begin: Millis(0),
            end: Millis(i64::MAX),
        };
        assert!(world.view().query_key(&key).unwrap().records.is_empty(), "truncated record {} reappeared", record.key);
    }
}

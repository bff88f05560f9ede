//! Simulation of topic changes: an operator deletes, re-creates and shrinks a topic while its timers, delayed messages
//! and transactions are pending, with crashes and retention in between.
//!
//! Invariant: every message sent since the last deletion arrives in a queue that is readable at that moment, and no
//! older message arrives.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::headers::transaction::EndTransaction;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::{message_id, sys_flag};
use mqcontainer_store::{ReadMode, ScanLimit};

use super::broker::Broker;
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;

const SEEDS: u64 = 10;
const TOPIC: &str = "changing";
const QUEUES_MAX: u64 = 4;
const CONFIG_LINES: &str = "flushDiskType = \"SYNC_FLUSH\"\ntransactionCheckInterval = 2000\ntransactionCheckMax = 100000\n\
    cleanFileForciblyEnable = true";

struct World {
    seed: u64,
    broker: Broker,
    rng: SeededRng,
    /// The topic's current queue count.
    queues: u64,
    /// The messages below this number were sent before the topic was last deleted.
    first_undeleted_number: u64,
    /// Number of messages sent. A message's number is its unique key.
    sent: u64,
    /// Numbers of the messages that must still arrive.
    pending: BTreeSet<u64>,
    /// Open transactions by message number, each with the offsets of its half message.
    open_transactions: BTreeMap<u64, (QueueOffset, PhysicalOffset)>,
    consumer_offsets: [QueueOffset; QUEUES_MAX as usize],
    /// Number of messages that were pending when their topic was deleted.
    cancelled: usize,
}

impl World {
    /// Gives the topic a random queue count, and creates it if it does not exist.
    fn resize_topic(&mut self) {
        self.broker.advance(0);
        self.consume();
        self.queues = 1 + self.rng.below(QUEUES_MAX);
        let queues = self.queues.to_string();
        let fields = [("topic", TOPIC), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
        let fields = [&fields[..], &[("readQueueNums", &queues), ("writeQueueNums", &queues)]].concat();
        assert_eq!(self.broker.call(request::UPDATE_AND_CREATE_TOPIC, &fields).code, 0);
    }

    fn delete_topic(&mut self) {
        assert_eq!(self.broker.call(request::DELETE_TOPIC_IN_BROKER, &[("topic", TOPIC)]).code, 0);
        self.cancelled += self.pending.len() + self.open_transactions.len();
        (self.first_undeleted_number, self.consumer_offsets) = (self.sent, Default::default());
        self.pending.clear();
        match self.rng.below(3) {
            0 => self.broker.crash(Crash::Power, 0),
            1 => self.broker.advance(3_000),
            _ => {}
        }
        self.resize_topic();
    }

    /// Sends a half message, a delayed message or a timer message, at random.
    fn send(&mut self) {
        let (number, kind) = (self.sent, self.rng.below(3));
        let kind_property = match kind {
            0 => "TRAN_MSG\u{1}true".to_owned(),
            1 => format!("DELAY\u{1}{}", 1 + self.rng.below(3)),
            _ => format!("TIMER_DELAY_MS\u{1}{}", 1 + self.rng.below(40_000)),
        };
        let properties = format!("UNIQ_KEY\u{1}{number}\u{2}{kind_property}");
        let mut command = Command { code: request::SEND_MESSAGE_V2, body: vec![0; 300].into(), ..Command::default() };
        let queue_id = QueueId(i32::try_from(self.rng.below(self.queues)).unwrap());
        let destination = SendRequest { topic: TOPIC, default_topic: TOPIC, queue_id, ..SendRequest::default() };
        SendRequest { producer_group: "p", properties: Some(&properties), ..destination }.encode_v2(&mut command.ext);
        self.broker.push_command(command);
        let response = self.broker.last_response();
        let stored = SendResponse::decode(&response.ext).unwrap_or_else(|_| panic!("seed {}: {response:?}", self.seed));
        if kind == 0 {
            self.open_transactions.insert(number, (stored.queue_offset, message_id::decode(stored.msg_id).unwrap().1));
        } else {
            self.pending.insert(number);
        }
        self.sent += 1;
    }

    /// Commits the oldest open transaction. The producer here ignores check-backs and knows only the original half
    /// message, so the commit is skipped if retention has deleted that half message.
    fn commit(&mut self) {
        self.broker.advance(0);
        let Some((number, (offset, physical_offset))) = self.open_transactions.pop_first() else { return };
        if physical_offset < self.broker.view().log_range().0 {
            return;
        }
        let (id, mut command) = (number.to_string(), Command { code: request::END_TRANSACTION, ..Command::default() });
        let half = EndTransaction {
            tran_state_table_offset: offset,
            commit_log_offset: physical_offset,
            ..Default::default()
        };
        EndTransaction { producer_group: "p", commit_or_rollback: sys_flag::TRANSACTION_COMMIT, msg_id: &id, ..half }
            .encode(&mut command.ext);
        self.broker.push_command(command);
        let is_topic_intact = number >= self.first_undeleted_number;
        let expected = if is_topic_intact { response::SUCCESS } else { response::ILLEGAL_OPERATION };
        assert_eq!(self.broker.last_response().code, expected, "seed {}: commit of {number}", self.seed);
        self.pending.extend(is_topic_intact.then_some(number));
    }

    fn consume(&mut self) {
        let (seed, all) = (self.seed, ScanLimit { messages: usize::MAX, bytes: usize::MAX });
        for (queue, from) in (0..).zip(&mut self.consumer_offsets) {
            let scanned = self.broker.view().scan_queue(TOPIC, QueueId(queue), *from, all, ReadMode::Blocking).unwrap();
            *from = scanned.next;
            for bytes in scanned.entries.into_iter().filter_map(|entry| entry.record) {
                let record = RecordView::parse(&bytes, BodyCrc::Check).unwrap();
                let number = record.property("UNIQ_KEY").unwrap().parse().unwrap();
                assert!(number >= self.first_undeleted_number, "seed {seed}: {number} was sent to the deleted topic");
                assert!(u64::from(queue.unsigned_abs()) < self.queues, "seed {seed}: {number} is in a removed queue");
                self.pending.remove(&number);
            }
        }
    }

    /// Advances time and consumes along the way, so that retention deletes no unread message.
    fn advance(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(500) {
            self.broker.advance(500);
            self.consume();
        }
    }
}

/// Runs one seed and returns how many pending messages were cancelled.
fn run(seed: u64) -> usize {
    let mut world = World {
        seed,
        broker: Broker::new(seed, CONFIG_LINES),
        rng: SeededRng::new(seed),
        queues: 0,
        first_undeleted_number: 0,
        sent: 0,
        pending: BTreeSet::new(),
        open_transactions: BTreeMap::new(),
        consumer_offsets: Default::default(),
        cancelled: 0,
    };
    world.resize_topic();
    for _ in 0..150 {
        let millis = world.rng.below(4_000);
        match world.rng.below(24) {
            0..10 => world.send(),
            10..12 => world.commit(),
            12 => world.delete_topic(),
            13..15 => world.resize_topic(),
            15 => world.broker.fill_commit_log_file(),
            // This step triggers forced cleaning with a nearly full disk. It first waits until the delay levels are
            // empty, because the longest level in use takes 10 s.
            16 => {
                world.advance(11_000);
                world.broker.disk.set_used_ratio(Some(0.88));
                world.advance(12_000);
                world.broker.disk.set_used_ratio(None);
                world.advance(11_000);
            }
            17..19 => {
                world.broker.now = world.broker.now.plus(millis.cast_signed());
                (0..world.rng.below(8)).for_each(|_| world.broker.turn());
                world.broker.crash(if world.rng.percent(50) { Crash::Power } else { Crash::Process }, 0);
            }
            _ => world.advance(millis),
        }
        world.consume();
    }
    world.advance(45_000);
    assert!(world.pending.is_empty(), "seed {seed}: {:?} never arrive", world.pending);
    world.cancelled
}

#[test]
fn topic_change_seeds_of_one_master() {
    let mut cancelled = 0;
    let count = runner::run_panicking_seeds(SEEDS, |seed| cancelled += run(seed));
    println!("{cancelled} pending messages were cancelled");
    assert!(cancelled > 0 || count < SEEDS);
}

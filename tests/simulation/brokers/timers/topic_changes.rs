//! An operator deletes, re-creates and shrinks a topic while its timers, delayed messages and transactions are pending, among crashes and retention.
//!
//! Whatever was sent since the last deletion arrives, in a queue that is read at that moment; nothing older does.
//!
//! `SIM_SEEDS=n cargo test --test simulation topic_changes_of_a_master` runs so many (from `SIM_FROM`), `SIM_SEED=n` one.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer::protocol::headers::transaction::EndTransaction;
use mqcontainer::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::record::{BodyCrc, RecordView};
use mqcontainer::protocol::{message_id, sys_flag};
use mqcontainer::store::{Patience, RunLimit};

use super::broker::Broker;
use crate::disk::{Chance, Crash};

const SEEDS: u64 = 10;
const TOPIC: &str = "changing";
const QUEUES_MAX: u64 = 4;
const KEYS: &str = "flushDiskType = \"SYNC_FLUSH\"\ntransactionCheckInterval = 2000\ntransactionCheckMax = 100000";

struct World {
    seed: u64,
    broker: Broker,
    chance: Chance,
    queues: u64,
    /// The messages below this number were sent to a topic that has been deleted.
    first_valid: u64,
    sent: u64,
    owed: BTreeSet<u64>,
    /// Open transactions, with their half message.
    open: BTreeMap<u64, (QueueOffset, PhysicalOffset)>,
    read_to: [QueueOffset; QUEUES_MAX as usize],
    /// Messages that were pending when their topic was deleted.
    cancelled: usize,
}

impl World {
    fn resize(&mut self) {
        self.broker.pass(0);
        self.consume();
        self.queues = 1 + self.chance.below(QUEUES_MAX);
        let queues = self.queues.to_string();
        let fields = [("topic", TOPIC), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
        let fields = [&fields[..], &[("readQueueNums", &queues), ("writeQueueNums", &queues)]].concat();
        assert_eq!(self.broker.ask(request::UPDATE_AND_CREATE_TOPIC, &fields).code, 0);
    }

    fn delete(&mut self) {
        assert_eq!(self.broker.ask(request::DELETE_TOPIC_IN_BROKER, &[("topic", TOPIC)]).code, 0);
        self.cancelled += self.owed.len() + self.open.len();
        (self.first_valid, self.read_to) = (self.sent, Default::default());
        self.owed.clear();
        match self.chance.below(3) {
            0 => self.broker.crash(Crash::Power, 0),
            1 => self.broker.pass(3_000),
            _ => {}
        }
        self.resize();
    }

    fn send(&mut self) {
        let (number, kind) = (self.sent, self.chance.below(3));
        let waits = match kind {
            0 => "TRAN_MSG\u{1}true".to_owned(),
            1 => format!("DELAY\u{1}{}", 1 + self.chance.below(3)),
            _ => format!("TIMER_DELAY_MS\u{1}{}", 1 + self.chance.below(40_000)),
        };
        let properties = format!("UNIQ_KEY\u{1}{number}\u{2}{waits}");
        let mut command = Command { code: request::SEND_MESSAGE_V2, body: vec![0; 300].into(), ..Command::default() };
        let queue_id = QueueId(i32::try_from(self.chance.below(self.queues)).unwrap());
        let to = SendRequest { topic: TOPIC, default_topic: TOPIC, queue_id, ..SendRequest::default() };
        SendRequest { producer_group: "p", properties: Some(&properties), ..to }.encode_v2(&mut command.ext);
        self.broker.hear(command);
        let answer = self.broker.answer();
        let stored = SendResponse::decode(&answer.ext).unwrap_or_else(|_| panic!("seed {}: {answer:?}", self.seed));
        if kind == 0 {
            self.open.insert(number, (stored.queue_offset, message_id::decode(stored.msg_id).unwrap().1));
        } else {
            self.owed.insert(number);
        }
        self.sent += 1;
    }

    /// Commits the oldest open transaction. Nobody answers checks here, so it is skipped if retention has deleted the copy that its producer knows.
    fn commit(&mut self) {
        self.broker.pass(0);
        let Some((number, (offset, physical))) = self.open.pop_first() else { return };
        if physical < self.broker.view().log_range().0 {
            return;
        }
        let (id, mut command) = (number.to_string(), Command { code: request::END_TRANSACTION, ..Command::default() });
        let half =
            EndTransaction { tran_state_table_offset: offset, commit_log_offset: physical, ..Default::default() };
        EndTransaction { producer_group: "p", commit_or_rollback: sys_flag::TRANSACTION_COMMIT, msg_id: &id, ..half }
            .encode(&mut command.ext);
        self.broker.hear(command);
        let is_valid = number >= self.first_valid;
        let expected = if is_valid { response::SUCCESS } else { response::ILLEGAL_OPERATION };
        assert_eq!(self.broker.answer().code, expected, "seed {}: commit of {number}", self.seed);
        self.owed.extend(is_valid.then_some(number));
    }

    fn consume(&mut self) {
        let (seed, all) = (self.seed, RunLimit { messages: usize::MAX, bytes: usize::MAX });
        for (queue, from) in (0..).zip(&mut self.read_to) {
            let run = self.broker.view().read_run(TOPIC, QueueId(queue), *from, all, Patience::MayBlock).unwrap();
            *from = run.next;
            for bytes in run.entries.into_iter().filter_map(|entry| entry.record) {
                let record = RecordView::parse(&bytes, BodyCrc::Check).unwrap();
                let number = record.property("UNIQ_KEY").unwrap().parse().unwrap();
                assert!(number >= self.first_valid, "seed {seed}: {number} was sent to the deleted topic");
                assert!(u64::from(queue.unsigned_abs()) < self.queues, "seed {seed}: {number} is in a removed queue");
                self.owed.remove(&number);
            }
        }
    }

    /// The consumer keeps up, so that retention takes nothing that it has not read.
    fn pass(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(500) {
            self.broker.pass(500);
            self.consume();
        }
    }
}

/// Returns how many pending messages were cancelled.
fn run(seed: u64) -> usize {
    let mut world = World {
        seed,
        broker: Broker::new(seed, KEYS),
        chance: Chance::new(seed),
        queues: 0,
        first_valid: 0,
        sent: 0,
        owed: BTreeSet::new(),
        open: BTreeMap::new(),
        read_to: Default::default(),
        cancelled: 0,
    };
    world.resize();
    for _ in 0..150 {
        let millis = world.chance.below(4_000);
        match world.chance.below(24) {
            0..10 => world.send(),
            10..12 => world.commit(),
            12 => world.delete(),
            13..15 => world.resize(),
            15 => world.broker.fill_file(),
            // Retention does not wait for delay levels, so it is forced only when they are empty.
            16 => {
                world.pass(11_000);
                world.broker.disk.report_used(Some(0.88));
                world.pass(12_000);
                world.broker.disk.report_used(None);
                world.pass(11_000);
            }
            17..19 => {
                world.broker.now = world.broker.now.plus(millis.cast_signed());
                (0..world.chance.below(8)).for_each(|_| world.broker.turn());
                world.broker.crash(if world.chance.percent(50) { Crash::Power } else { Crash::Process }, 0);
            }
            _ => world.pass(millis),
        }
        world.consume();
    }
    world.pass(45_000);
    assert!(world.owed.is_empty(), "seed {seed}: {:?} never arrive", world.owed);
    world.cancelled
}

#[test]
fn topic_changes_of_a_master_apply_to_pending_messages() {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    let cancelled: usize = seeds.map(run).sum();
    println!("{cancelled} pending messages were cancelled");
    assert!(cancelled > 0);
}

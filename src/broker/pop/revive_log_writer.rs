//! What a turn has done to the table of leases goes into the log, and the answers that depend on it wait for that.

use std::collections::{BTreeMap, VecDeque};

use smallvec::{SmallVec, smallvec};

use super::PopEffect;
use super::revive_log_reader::OWN_QUEUE;
use super::service::Tenure;
use super::timer_records::as_timer;
use super::{Context, What, Written};
use crate::broker::engine::context::Turn;
use crate::broker::engine::request::RequestId;
use crate::broker::pop::inflight::records;
use crate::broker::pop::inflight::records::Writer;
use crate::broker::pop::inflight::{Checkpoint, CheckpointId, GroupQueue, Stamp};
use crate::protocol::command::Command;
use crate::protocol::ids::{PhysicalOffset, QueueOffset};
use crate::protocol::pop::BATCH_MAX;
use crate::store::{Append, NewMessage};

/// An ack joins one of so many before it that are of the same checkpoint.
const MERGED_WITHIN: usize = 32;

/// A start reads so many records of the revive topic, and [`RECORDS_PER_CHECKPOINT`] for each that is alive; older checkpoints are written again.
pub(super) const REPLAYED_RECORDS: i64 = 8_192;
const RECORDS_PER_CHECKPOINT: i64 = 4;

/// Checkpoints that one round writes again at most.
const REWRITES_MAX: usize = 4_096;

/// Leases of one checkpoint that have ended.
#[derive(Debug)]
struct Ended {
    stamp: Stamp,
    offsets: SmallVec<[QueueOffset; 4]>,
    ending: Ending,
}

/// What the end of a lease causes besides an ack record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Ending {
    /// The checkpoint, or its twin, may still be in a timer, so an ack follows it there.
    pub is_timed: bool,
    /// The metrics count an ack.
    pub is_counted: bool,
}

#[derive(Debug, Default)]
pub(super) struct Journal {
    resets: Vec<GroupQueue>,
    /// With each, whether it is written for the first time.
    checkpoints: BTreeMap<CheckpointId, bool>,
    ended: Vec<Ended>,
    /// Those of this turn.
    pub answers: Vec<(RequestId, Command)>,
    /// The end of the last record.
    pub end: PhysicalOffset,
    /// Bytes of messages in answers that wait for the log, by the end of their records.
    waiting: VecDeque<(PhysicalOffset, usize)>,
    pub waiting_bytes: usize,
}

impl Journal {
    pub fn is_empty(&self) -> bool {
        self.resets.is_empty() && self.checkpoints.is_empty() && self.ended.is_empty()
    }

    pub fn reset(&mut self, queue: &GroupQueue) {
        self.resets.push(queue.clone());
    }

    pub fn ended(&mut self, stamp: Stamp, offset: QueueOffset, ending: Ending) {
        // The acks of an ordered queue keep their order: a log that ends among them must leave no gap in a batch.
        let is_candidate = |ended: &&mut Ended| match stamp.is_ordered {
            true => ended.stamp.queue == stamp.queue,
            false => ended.stamp == stamp && ended.ending == ending,
        };
        let candidate = self.ended.iter_mut().rev().take(MERGED_WITHIN).find(is_candidate);
        match candidate
            .filter(|ended| ended.stamp == stamp && ended.ending == ending && ended.offsets.len() < BATCH_MAX)
        {
            Some(ended) => ended.offsets.push(offset),
            None => self.ended.push(Ended { stamp, offsets: smallvec![offset], ending }),
        }
    }

    /// A record is in the log, and these answers wait for it.
    pub fn appended(&mut self, end: PhysicalOffset, answers: &[(RequestId, Command)]) {
        self.end = end;
        let bytes = answers.iter().map(|(_, answer)| answer.body.len()).sum();
        if bytes > 0 {
            self.waiting.push_back((end, bytes));
            self.waiting_bytes += bytes;
        }
    }

    pub fn answered(&mut self, before: PhysicalOffset) {
        while let Some((_, bytes)) = self.waiting.pop_front_if(|(end, _)| *end <= before) {
            self.waiting_bytes -= bytes;
        }
    }
}

impl Tenure {
    /// Puts messages in flight; leases that they had end.
    pub fn lease(&mut self, mut checkpoint: Checkpoint) {
        checkpoint.leases.iter().for_each(|lease| self.release(&checkpoint.stamp.queue, lease.offset));
        match self.writes {
            true => checkpoint.anchor(self.log.read_to(OWN_QUEUE)),
            false => checkpoint.pins = true,
        }
        let id = self.leases.insert(checkpoint);
        self.journal.checkpoints.insert(id, true);
    }

    /// Ends the lease of a message.
    pub fn release(&mut self, queue: &GroupQueue, offset: QueueOffset) {
        if let Some(stamp) = self.leases.release(queue, offset) {
            if stamp.pop_time < self.began && !stamp.is_ordered {
                self.timed.settle(&stamp, offset);
            }
            let ending = Ending { is_timed: records::is_long(&stamp), is_counted: true };
            self.journal.ended(stamp, offset, ending);
            self.log.has_moved = true;
        }
    }

    /// Writes a checkpoint again, so that its older records are not needed.
    pub fn rewrite(&mut self, id: CheckpointId) {
        self.leases.update(id, |checkpoint| checkpoint.anchor(self.log.read_to(checkpoint.stamp.revive_queue)));
        self.journal.checkpoints.entry(id).or_insert(false);
    }

    pub fn rewrite_old_checkpoints(&mut self) {
        let alive = self.leases.checkpoints().len() as i64;
        let before = self.log.read_to(OWN_QUEUE) + -(REPLAYED_RECORDS + RECORDS_PER_CHECKPOINT * alive);
        for _ in 0..REWRITES_MAX {
            match self.leases.first_anchored(OWN_QUEUE) {
                Some((offset, id)) if self.writes && offset < before => self.rewrite(id),
                _ => break,
            }
        }
    }

    /// Answers stay in the journal when there is nothing to write.
    pub fn write_journal(&mut self, cx: &mut Context<'_>) {
        if self.journal.is_empty() {
            return;
        }
        let mut records = if self.writes { self.records(cx) } else { Vec::new() }.into_iter();
        self.journal.resets.clear();
        self.journal.checkpoints.clear();
        self.journal.ended.clear();
        while let Some(record) = records.next() {
            let answers = if records.len() == 0 { std::mem::take(&mut self.journal.answers) } else { Vec::new() };
            let queue = (record.topic == *self.log.topic()).then_some(record.queue);
            cx.effects.push(self.append(smallvec![record], What::Record { queue, answers }));
        }
    }

    /// Checkpoints come before acks: a log that ends between the two of an extension still has the message in flight.
    fn records(&self, cx: &mut Context<'_>) -> Vec<NewMessage> {
        let writer = self.writer(cx.turn);
        let mut records: Vec<_> = self.journal.resets.iter().map(|queue| writer.reset(OWN_QUEUE, queue)).collect();
        for (checkpoint, is_new, next) in self.unwritten().into_iter().rev() {
            records.push(writer.checkpoint(checkpoint, next));
            if !checkpoint.is_ack_deferred {
                cx.stats.checkpointed(cx.turn.time.steady, &checkpoint.stamp.queue.pair);
            }
            if is_new && records::is_long(&checkpoint.stamp) {
                records.extend(as_timer(cx.turn, &checkpoint.stamp, writer.timed_checkpoint(checkpoint)));
            }
        }
        for Ended { stamp, offsets, ending } in &self.journal.ended {
            if ending.is_timed {
                records.extend(as_timer(cx.turn, stamp, writer.timed_ack(stamp, offsets)));
            }
            records.push(writer.ack(stamp, offsets));
            // Leases that end with their topic or group are no acks.
            if ending.is_counted && self.leases.cursor(&stamp.queue).is_some() {
                cx.stats.acknowledged(cx.turn.time.steady, &stamp.queue.pair, offsets.len() as u64);
            }
        }
        records
    }

    /// The checkpoints of the journal, newest first: whether each is new, and where its group goes on if the log ends behind it. That is
    /// before the messages of those that follow, which nothing else would bring back.
    fn unwritten(&self) -> Vec<(&Checkpoint, bool, QueueOffset)> {
        let known = self.journal.checkpoints.iter().filter_map(|(id, is_new)| Some((self.leases.get(*id)?, *is_new)));
        let mut goes_on = BTreeMap::new();
        let with_next = known.collect::<Vec<_>>().into_iter().rev().map(|(checkpoint, is_new)| {
            let queue = &checkpoint.stamp.queue;
            let at_last = self.leases.cursor(queue).map(|cursor| cursor.next).unwrap_or_default();
            let before = goes_on.entry(queue).or_insert(at_last);
            let next = *before;
            *before = checkpoint.leases.iter().filter(|_| is_new).map(|lease| lease.offset).fold(next, Ord::min);
            (checkpoint, is_new, next)
        });
        with_next.collect()
    }

    pub fn writer<'a>(&'a self, turn: &'a Turn) -> Writer<'a> {
        Writer {
            topic: self.log.topic(),
            broker_name: &turn.identity.name,
            host: turn.store_host(),
            now: turn.time.wall,
            has_timers: turn.config.timers.enabled,
        }
    }

    pub fn append(&self, messages: SmallVec<[NewMessage; 1]>, what: What) -> PopEffect {
        PopEffect::Append { messages: Append { messages }, written: Written { tenure: self.number, what } }
    }
}

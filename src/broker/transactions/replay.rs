//! Which transactions are open, found by reading the log. The two queues would not do: Java writes operations seconds after the
//! commits, and not at all when it stops meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::TransactionEffect;
use super::reader::Wanted;
use super::records;
use super::records::{Fingerprint, Given, QUEUE};
use super::table::Half;
use super::{Duty, Positions, Step, Transactions, Written};
use crate::broker::engine::context::Turn;
use crate::broker::engine::effects::Effects;
use crate::protocol::ids::{Millis, Moment, PhysicalOffset, QueueOffset};
use crate::protocol::properties::key;
use crate::protocol::record::RecordView;
use crate::protocol::sys_flag;
use crate::protocol::topic_name::{TRANSACTION_CHECK_MAX_TIME, TRANSACTION_HALF, TRANSACTION_OP_HALF};
use crate::store::{Patience, ReadError, View};

/// Bytes of the log for one turn.
const PIECE_BYTES: i64 = 4 << 20;
/// A read that has failed is tried again after this long.
const RETRY_MILLIS: i64 = 1_000;
/// Half messages in one operation: 1 KiB at most.
const MARKS_MAX: usize = 48;

/// Where a piece begins.
#[derive(Clone, Copy, Debug)]
pub(super) enum Start {
    Half(QueueOffset),
    Log(PhysicalOffset),
}

/// What a part of the log says, and where the next one begins.
#[derive(Debug)]
pub(super) struct Piece {
    facts: Vec<Fact>,
    next: PhysicalOffset,
}

#[derive(Debug)]
enum Fact {
    Half(Seen),
    Operation(QueueOffset),
    Committed(Fingerprint, PhysicalOffset),
    GivenUp(Fingerprint),
}

#[derive(Debug)]
struct Seen {
    topic: Arc<str>,
    place: (QueueOffset, PhysicalOffset),
    stored: Millis,
    immunity: Option<i64>,
    fingerprint: Fingerprint,
    is_copy: bool,
    /// Java's copy of one that is immune names the first, and ends with the operation of that.
    first: Option<QueueOffset>,
}

/// A reading of the log that is under way.
#[derive(Default)]
pub(super) struct Replay {
    end: PhysicalOffset,
    /// None until the log is dispatched up to the end.
    next: Option<Start>,
    /// When to read; none while a read runs.
    due: Option<Moment>,
    firsts: BTreeMap<QueueOffset, Fingerprint>,
    /// Half messages that are done with and have no operation: Java would ask about them again.
    unmarked: BTreeSet<QueueOffset>,
}

impl Replay {
    pub(super) fn up_to(end: PhysicalOffset) -> Replay {
        Replay { end, ..Replay::default() }
    }

    pub(super) fn next_deadline(&self, turn: &Turn) -> Option<Moment> {
        self.due.or_else(|| (self.next.is_none() && self.end <= turn.view.dispatched()).then_some(turn.time.steady))
    }
}

impl Transactions {
    pub(super) fn go_on_replaying(
        &mut self,
        turn: &Turn,
        saved: impl FnOnce() -> Positions,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        let Some(replay) = self.replay.as_mut().filter(|replay| replay.end <= turn.view.dispatched()) else { return };
        if replay.next.is_none() {
            let [halves, operations] =
                [TRANSACTION_HALF, TRANSACTION_OP_HALF].map(|topic| turn.view.queue_range(topic, QUEUE));
            let saved = saved();
            // Offsets of a longer log may have passed half messages whose ends are not in this one.
            let is_ahead = saved.halves > halves.max || saved.operations > operations.max;
            let trusted = if is_ahead { Positions::default() } else { saved };
            // Those in the table have come since the duty began.
            let inherited = self.table.after(None).next().map_or(halves.max, |half| half.offset.min(halves.max));
            let from =
                Positions { halves: trusted.halves.max(halves.min).min(inherited), operations: trusted.operations };
            self.checkpoints.begin(from, saved);
            if from.halves == inherited {
                self.replay = None;
                return;
            }
            (replay.next, replay.due) = (Some(Start::Half(from.halves)), Some(turn.time.steady));
        }
        if let Some((start, _)) = replay.next.zip(replay.due.take_if(|due| *due <= turn.time.steady)) {
            let wanted = Wanted::Log(start, replay.end);
            effects.push(self.read(wanted));
        }
    }

    pub(super) fn replayed(
        &mut self,
        turn: &Turn,
        piece: Result<Piece, String>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        let Some(mut replay) = self.replay.take() else { return };
        match piece {
            Ok(Piece { facts, next }) => {
                for fact in facts {
                    self.learn(turn, &mut replay, fact);
                }
                if next >= replay.end {
                    return self.finish_replay(turn, replay, effects);
                }
                (replay.next, replay.due) = (Some(Start::Log(next)), Some(turn.time.steady));
            }
            Err(reason) => {
                tracing::warn!(broker = %turn.identity, reason, "open transactions not read, will be tried again");
                replay.due = Some(turn.time.steady.plus(RETRY_MILLIS));
            }
        }
        self.replay = Some(replay);
    }

    fn learn(&mut self, turn: &Turn, replay: &mut Replay, fact: Fact) {
        let table = &self.table;
        let ended = match &fact {
            Fact::Half(seen) => table.alike(seen.fingerprint).next().filter(|_| seen.is_copy),
            Fact::GivenUp(fingerprint) => table.alike(*fingerprint).next(),
            Fact::Committed(fingerprint, at) => {
                table.alike(*fingerprint).find(|half| half.physical == *at).or_else(|| table.copy_of(*fingerprint))
            }
            Fact::Operation(offset) => table.get(*offset).or_else(|| table.copy_of(replay.firsts.remove(offset)?)),
        };
        if let Some(offset) = ended.map(|half| half.offset) {
            self.table.remove(offset);
            replay.unmarked.insert(offset);
        }
        match fact {
            Fact::Operation(offset) => {
                replay.unmarked.remove(&offset);
            }
            Fact::Half(seen) => {
                if let Some(first) = seen.first {
                    replay.firsts.insert(first, seen.fingerprint);
                    replay.unmarked.remove(&first);
                }
                self.inherit(turn, seen);
            }
            Fact::Committed(..) | Fact::GivenUp(_) => {}
        }
    }

    fn inherit(&mut self, turn: &Turn, seen: Seen) {
        let age = turn.time.wall.since(seen.stored).max(0);
        let due = turn.time.steady.plus(super::quiet_millis(turn, seen.immunity).saturating_sub(age));
        let half = Half::new(seen.topic, seen.place, self.checkpoints.operations(), due);
        self.checkpoints.saw(half.offset);
        self.table.insert(Half {
            fingerprint: Some(seen.fingerprint),
            is_copy: seen.is_copy,
            is_inherited: true,
            ..half
        });
    }

    fn finish_replay(&mut self, turn: &Turn, replay: Replay, effects: &mut dyn Effects<TransactionEffect>) {
        tracing::info!(broker = %turn.identity, open = self.table.len(), "transactions taken over");
        if self.duty == Duty::Leads {
            let unmarked: Vec<_> = replay.unmarked.into_iter().collect();
            for halves in unmarked.chunks(MARKS_MAX) {
                let operation = self.forms.operation(turn, halves);
                self.write(turn, Some(operation), Written::of_broker(None, Step::Mark), effects);
            }
        }
    }
}

pub(super) fn read_piece(
    view: &View,
    start: Start,
    end: PhysicalOffset,
    patience: Patience,
) -> Result<Piece, ReadError> {
    let from = match start {
        Start::Log(position) => position,
        // Where it has expired or is damaged, the whole log is read.
        Start::Half(offset) => {
            view.queue_unit(TRANSACTION_HALF, QUEUE, offset, patience)?.map_or(PhysicalOffset(0), |unit| unit.physical)
        }
    };
    let mut facts = Vec::new();
    let next = view.walk(from..end, PIECE_BYTES, patience, &mut |record| add_facts(record, &mut facts))?;
    Ok(Piece { facts, next })
}

fn add_facts(record: &RecordView<'_>, facts: &mut Vec<Fact>) {
    let real_topic = || record.property(key::REAL_TOPIC).unwrap_or_default();
    match (sys_flag::transaction(record.sys_flag), record.topic) {
        // How the store marks a damaged record.
        (sys_flag::TRANSACTION_ROLLBACK, _) => {}
        (_, TRANSACTION_HALF) => facts.push(Fact::Half(Seen {
            topic: real_topic().into(),
            place: (record.queue_offset, record.physical_offset),
            stored: record.store_timestamp,
            immunity: Given::of(record.properties).immunity_millis(),
            fingerprint: Fingerprint::of(record, real_topic()),
            is_copy: records::is_copy(record),
            first: record
                .property(key::TRANSACTION_PREPARED_QUEUE_OFFSET)
                .and_then(|first| first.parse().ok())
                .map(QueueOffset),
        })),
        // A damaged digit would end another transaction.
        (_, TRANSACTION_OP_HALF) if crate::protocol::record::body_crc(record.body) == record.body_crc => {
            facts.extend(records::named_by(record.body).map(Fact::Operation));
        }
        (_, TRANSACTION_CHECK_MAX_TIME) => facts.push(Fact::GivenUp(Fingerprint::of(record, real_topic()))),
        (sys_flag::TRANSACTION_COMMIT, topic) => {
            facts.push(Fact::Committed(Fingerprint::of(record, topic), record.prepared_transaction_offset));
        }
        _ => {}
    }
}

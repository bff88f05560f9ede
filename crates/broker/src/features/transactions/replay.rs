//! Commit log replay that finds the open transactions when a broker starts or takes over as master. The half messages
//! that it finds are called *inherited*.
//!
//! Reading only the half message queue and the op queue would not be enough: Java writes op records seconds after the
//! commits, and never writes them if it stops in between. The replay therefore also matches committed messages to their
//! half messages by *fingerprint*. That is a hash which is the same for a half message, for each *copy* of it that a
//! broker has appended again, and for its committed message. A transaction is *given up* after too many check-backs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::sys_flag;
use mqcontainer_protocol::topic_name::{TRANSACTION_CHECK_MAX_TIME, TRANSACTION_HALF, TRANSACTION_OP_HALF};
use mqcontainer_store::{ReadError, ReadMode, View};

use super::reader::ReadTarget;
use super::records::{self, Fingerprint, TRANSACTION_QUEUE_ID, TransactionProperties};
use super::table::OpenHalf;
use super::{CheckpointOffsets, TransactionEffect, TransactionRole, TransactionWrite, Transactions, WriteKind};
use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;

/// The number of commit log bytes replayed per read.
const CHUNK_BYTES: i64 = 4 << 20;
/// A read that has failed is tried again after this long.
const RETRY_MILLIS: i64 = 1_000;
/// The maximum number of half message offsets in one op record, which keeps its body within 1 KiB.
const OFFSETS_PER_OP_RECORD_MAX: usize = 48;

/// Where a chunk starts. The first chunk starts at a half message, given by its queue offset. Later chunks start at a
/// commit log offset.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReplayStart {
    Half(QueueOffset),
    Log(PhysicalOffset),
}

/// The transaction records in one chunk of the commit log, and the offset of the next chunk.
#[derive(Debug)]
pub(super) struct ReplayChunk {
    entries: Vec<ReplayEntry>,
    next: PhysicalOffset,
}

#[derive(Debug)]
enum ReplayEntry {
    Half(ReplayedHalf),
    /// An op record's mark that the half message at this queue offset is finished.
    OpRecord(QueueOffset),
    /// A committed message, with the commit log offset of its half message (`preparedTransactionOffset`).
    Committed(Fingerprint, PhysicalOffset),
    /// A message in the topic to which given-up transactions are moved.
    GivenUp(Fingerprint),
}

#[derive(Debug)]
struct ReplayedHalf {
    topic: Arc<str>,
    /// The half message's offsets in the half message queue and in the commit log.
    offsets: (QueueOffset, PhysicalOffset),
    store_time: Millis,
    /// The check immunity time that the producer has set, if any.
    immunity_millis: Option<i64>,
    fingerprint: Fingerprint,
    is_copy: bool,
    /// For a copy, the queue offset of the original half message. Java records it when it copies a half message that is
    /// still within its check immunity time. An op record for the original marks the copy as finished too.
    original_offset: Option<QueueOffset>,
}

/// A commit log replay in progress.
#[derive(Default)]
pub(super) struct Replay {
    /// The commit log offset at which the replay stops.
    end: PhysicalOffset,
    /// The start of the next chunk, or `None` until the consume queues cover the commit log up to `end`.
    next: Option<ReplayStart>,
    /// The time of the next read, or `None` while a read is running or `next` is `None`.
    due: Option<Moment>,
    /// The fingerprints of copied half messages, by the queue offset of their originals. An op record may name only the
    /// original's offset, and this map then leads to the open copy.
    fingerprints_by_original_offset: BTreeMap<QueueOffset, Fingerprint>,
    /// Finished half messages that have no op record. A Java broker would check them again.
    missing_op_records: BTreeSet<QueueOffset>,
}

impl Replay {
    pub(super) fn up_to(end: PhysicalOffset) -> Replay {
        Replay { end, ..Replay::default() }
    }

    /// Returns whether the half message queue shows where the replay must start.
    fn can_read(&self, view: &View) -> bool {
        self.end <= view.dispatched()
            && (self.next.is_some() || !view.may_repair_extend(TRANSACTION_HALF, TRANSACTION_QUEUE_ID))
    }

    pub(super) fn next_deadline(&self, context: &BrokerContext) -> Option<Moment> {
        self.due.or_else(|| (self.next.is_none() && self.can_read(&context.view)).then_some(context.time.steady))
    }
}

impl Transactions {
    /// Starts the replay or requests its next chunk. `load_checkpoint` returns the saved offsets in the half message
    /// queue and the op queue, from which the replay starts.
    pub(super) fn continue_replay(
        &mut self,
        context: &BrokerContext,
        load_checkpoint: impl FnOnce() -> CheckpointOffsets,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        let Some(replay) = self.replay.as_mut().filter(|replay| replay.can_read(&context.view)) else {
            return;
        };
        if replay.next.is_none() {
            let [half_range, op_range] = [TRANSACTION_HALF, TRANSACTION_OP_HALF]
                .map(|topic| context.view.queue_range(topic, TRANSACTION_QUEUE_ID));
            let saved_checkpoint = load_checkpoint();
            // Ignore a checkpoint that lies beyond the end of either queue. It was saved before the commit log lost its
            // tail. If that tail held commits or rollbacks, half messages before the checkpoint are open again.
            let is_ahead = saved_checkpoint.half_offset > half_range.max || saved_checkpoint.op_offset > op_range.max;
            let usable_checkpoint = if is_ahead { CheckpointOffsets::default() } else { saved_checkpoint };
            // Half messages already in the table arrived after the role change and need no replay.
            let inherited_end =
                self.table.iter_after(None).next().map_or(half_range.max, |half| half.offset.min(half_range.max));
            let from = CheckpointOffsets {
                half_offset: usable_checkpoint.half_offset.max(half_range.min).min(inherited_end),
                op_offset: usable_checkpoint.op_offset,
            };
            self.checkpoints.begin(from, saved_checkpoint);
            if from.half_offset == inherited_end {
                self.replay = None;
                return;
            }
            (replay.next, replay.due) = (Some(ReplayStart::Half(from.half_offset)), Some(context.time.steady));
        }
        if let Some((start, _)) = replay.next.zip(replay.due.take_if(|due| *due <= context.time.steady)) {
            let target = ReadTarget::ReplayChunk(start, replay.end);
            effects.push(self.read_effect(target));
        }
    }

    pub(super) fn on_chunk_read(
        &mut self,
        context: &BrokerContext,
        chunk: Result<ReplayChunk, String>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        let Some(mut replay) = self.replay.take() else { return };
        match chunk {
            Ok(ReplayChunk { entries, next }) => {
                for entry in entries {
                    self.apply_entry(context, &mut replay, entry);
                }
                if next >= replay.end {
                    return self.finish_replay(context, replay, effects);
                }
                (replay.next, replay.due) = (Some(ReplayStart::Log(next)), Some(context.time.steady));
            }
            Err(reason) => {
                tracing::warn!(broker = %context.label, reason, "cannot read open transactions from the commit log; the read will be retried");
                replay.due = Some(context.time.steady.plus(RETRY_MILLIS));
            }
        }
        self.replay = Some(replay);
    }

    fn apply_entry(&mut self, context: &BrokerContext, replay: &mut Replay, entry: ReplayEntry) {
        let table = &self.table;
        // Find the open half message that this entry finishes. A copy finishes the half message that it replaces.
        let finished_half = match &entry {
            ReplayEntry::Half(replayed) => {
                table.with_fingerprint(replayed.fingerprint).next().filter(|_| replayed.is_copy)
            }
            ReplayEntry::GivenUp(fingerprint) => table.with_fingerprint(*fingerprint).next(),
            ReplayEntry::Committed(fingerprint, half_position) => table
                .with_fingerprint(*fingerprint)
                .find(|half| half.physical == *half_position)
                .or_else(|| table.open_copy_of(*fingerprint)),
            ReplayEntry::OpRecord(offset) => table
                .get(*offset)
                .or_else(|| table.open_copy_of(replay.fingerprints_by_original_offset.remove(offset)?)),
        };
        if let Some(offset) = finished_half.map(|half| half.offset) {
            self.table.remove(offset);
            replay.missing_op_records.insert(offset);
        }
        match entry {
            ReplayEntry::OpRecord(offset) => {
                replay.missing_op_records.remove(&offset);
            }
            ReplayEntry::Half(replayed) => {
                if let Some(original_offset) = replayed.original_offset {
                    replay.fingerprints_by_original_offset.insert(original_offset, replayed.fingerprint);
                    replay.missing_op_records.remove(&original_offset);
                }
                self.inherit_half(context, replayed);
            }
            ReplayEntry::Committed(..) | ReplayEntry::GivenUp(_) => {}
        }
    }

    /// Adds a replayed half message to the table of open transactions.
    fn inherit_half(&mut self, context: &BrokerContext, replayed: ReplayedHalf) {
        let age = context.time.wall.since(replayed.store_time).max(0);
        let due =
            context.time.steady.plus(super::check_delay_millis(context, replayed.immunity_millis).saturating_sub(age));
        let half = OpenHalf::new(replayed.topic, replayed.offsets, self.checkpoints.max_op_offset(), due);
        self.checkpoints.observe_half(half.offset);
        self.table.insert(OpenHalf {
            fingerprint: Some(replayed.fingerprint),
            is_copy: replayed.is_copy,
            is_replayed: true,
            // Answers are not logged.
            has_unanswered_check: replayed.is_copy,
            ..half
        });
    }

    fn finish_replay(&mut self, context: &BrokerContext, replay: Replay, effects: &mut dyn Effects<TransactionEffect>) {
        tracing::info!(broker = %context.label, open = self.table.len(), "transactions taken over");
        if self.role == TransactionRole::Master {
            let missing_op_records: Vec<_> = replay.missing_op_records.into_iter().collect();
            for halves in missing_op_records.chunks(OFFSETS_PER_OP_RECORD_MAX) {
                let op_record = self.record_builder.op_record(context, halves);
                self.write(
                    context,
                    Some(op_record),
                    TransactionWrite::internal(None, WriteKind::OpRecordOnly),
                    effects,
                );
            }
        }
    }
}

/// Reads about `CHUNK_BYTES` of the commit log from `start`, but not beyond `end`, and returns the transaction records.
pub(super) fn read_chunk(
    view: &View,
    start: ReplayStart,
    end: PhysicalOffset,
    read_mode: ReadMode,
) -> Result<ReplayChunk, ReadError> {
    let from = match start {
        ReplayStart::Log(position) => position,
        // If the half message's queue entry has expired or is corrupt, replay the whole commit log.
        ReplayStart::Half(offset) => view
            .queue_entry(TRANSACTION_HALF, TRANSACTION_QUEUE_ID, offset, read_mode)?
            .map_or(PhysicalOffset(0), |entry| entry.physical_offset),
    };
    let mut entries = Vec::new();
    let next = view.walk(from..end, CHUNK_BYTES, read_mode, &mut |record| collect_entries(record, &mut entries))?;
    Ok(ReplayChunk { entries, next })
}

fn collect_entries(record: &RecordView<'_>, entries: &mut Vec<ReplayEntry>) {
    let real_topic = || record.property(key::REAL_TOPIC).unwrap_or_default();
    match (sys_flag::transaction(record.sys_flag), record.topic) {
        // Skip corrupt records, which the store marks with the rollback flag.
        (sys_flag::TRANSACTION_ROLLBACK, _) => {}
        (_, TRANSACTION_HALF) => entries.push(ReplayEntry::Half(ReplayedHalf {
            topic: real_topic().into(),
            offsets: (record.queue_offset, record.physical_offset),
            store_time: record.store_timestamp,
            immunity_millis: TransactionProperties::parse(record.properties).immunity_millis(),
            fingerprint: Fingerprint::from_record(record, real_topic()),
            is_copy: records::is_copy(record),
            original_offset: record
                .property(key::TRANSACTION_PREPARED_QUEUE_OFFSET)
                .and_then(|original_offset| original_offset.parse().ok())
                .map(QueueOffset),
        })),
        // Verify the CRC, because the body lists half message offsets as decimal text, and a corrupt digit would end
        // the wrong transaction.
        (_, TRANSACTION_OP_HALF) if mqcontainer_protocol::record::body_crc(record.body) == record.body_crc => {
            entries.extend(records::parse_op_offsets(record.body).map(ReplayEntry::OpRecord));
        }
        (_, TRANSACTION_CHECK_MAX_TIME) => {
            entries.push(ReplayEntry::GivenUp(Fingerprint::from_record(record, real_topic())))
        }
        (sys_flag::TRANSACTION_COMMIT, topic) => {
            entries.push(ReplayEntry::Committed(
                Fingerprint::from_record(record, topic),
                record.prepared_transaction_offset,
            ));
        }
        _ => {}
    }
}

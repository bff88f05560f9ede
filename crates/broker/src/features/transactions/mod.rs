//! Transactional messages (Java: `TransactionalMessageServiceImpl`, `EndTransactionProcessor`). A half message is
//! stored invisibly and becomes readable when its producer commits it. An op record marks a half message as finished.
//!
//! ```text
//! event                               records appended
//! commit (end_transaction.rs)         the message in its real topic, and an op record
//! rollback                            an op record
//! check-back (checker.rs)             a copy of the half message, and an op record for the old one
//! too many check-backs ("given up")   the message in TRANS_CHECK_MAX_TIME_TOPIC, and an op record
//! the topic was deleted               an op record
//! ```
//!
//! RESUME_CHECK_HALF_MESSAGE (323) reopens a transaction that was given up. An acting master cannot write, so it hands
//! open transactions to another master.
//!
//! Records have Java's format (`records.rs`). The commit log is the source of truth: a new master replays it from the
//! oldest half message that may be open (`replay.rs`). That position is saved as the *checkpoint offsets*: a system
//! group's consumer offsets in the half topic and the op topic (`checkpoint.rs`). A *check round* is the periodic pass
//! over the open half messages that sends the check-backs.
//!
//! Invariants:
//! - A transaction has only one open half message. To end the transaction, a producer may refer to the original half
//!   message or to any copy of it.
//! - The record that replaces a half message (a copy or the committed message) is written before its op record, in the
//!   same append.
//! - A committed message finishes its half message even if the op record is missing.
//! - Only a check-back that has reached a producer counts towards the limit (`unanswered.rs`).
//! - The checkpoint offsets never pass a transaction whose commit or rollback could still be lost.
//!
//! `Transactions` does not depend on the topic table, on clients, or on how the broker's role is decided.

mod checker;
pub(crate) mod checkpoint;
pub(crate) mod end_transaction;
pub(crate) mod reader;
mod recently_ended;
mod records;
mod replay;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod unanswered;

use std::sync::Arc;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_store::{Append, Appended, NewMessage};

use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;
use crate::basics::error::Error;
use crate::basics::request::RequestId;
use checker::Checker;
use checkpoint::Checkpoints;
use recently_ended::{EndedTransaction, RecentlyEnded};
use records::{Fingerprint, ParsedHalf, RecordBuilder};
use replay::Replay;
use table::{OpenHalf, OpenHalfTable};

pub use crate::tables::metrics::transactions::{COMMIT_MILLIS_BOUNDS, TransactionCounts};
pub use checkpoint::CHECKPOINT_GROUP;
pub(crate) use checkpoint::CheckpointOffsets;
pub(crate) use end_transaction::{Decision, EndRequest, Request};
pub use reader::TransactionReadResult;
pub(crate) use reader::is_rolled_back;

/// The maximum number of open transactions. Further ones are rejected.
const OPEN_TRANSACTIONS_MAX: usize = 1_000_000;

/// A broker's responsibility for the transactions in its commit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TransactionRole {
    /// Another broker is responsible for the transactions.
    #[default]
    None,
    /// The broker is the master, in any HA mode. It ends transactions and sends check-backs.
    Master,
    /// The broker is a slave acting as master. It cannot write, so it hands transactions to another master.
    ActingMaster,
}

/// The open transactions of a broker.
#[derive(Default)]
pub(crate) struct Transactions {
    role: TransactionRole,
    /// Incremented on every role change, so that results of earlier reads can be ignored.
    generation: u64,
    /// The commit log replay that refills `table` after a role change, or `None` once it has finished.
    replay: Option<Replay>,
    table: OpenHalfTable,
    checker: Checker,
    checkpoints: Checkpoints,
    record_builder: RecordBuilder,
    /// Requests that wait until `table` contains every open transaction, and repeated commits or rollbacks that wait
    /// until the first one is in the commit log.
    parked: Vec<Request>,
    recently_ended: RecentlyEnded,
    /// The number of half message copies that are being appended.
    copies_in_flight: usize,
    /// The number of requests whose half message is being read.
    requests_being_read: usize,
}

/// An append of transaction records that is in progress.
#[derive(Debug)]
pub struct TransactionWrite {
    /// The request that waits for the append, if any.
    pub request_id: Option<RequestId>,
    /// Whether the client waits for a response. If so, the response is sent only once the records are durable.
    pub expects_response: bool,
    /// The half message that the append ends. It is out of the table during the append and is put back on failure.
    closed_half: Option<OpenHalf>,
    kind: WriteKind,
}

#[derive(Debug)]
enum WriteKind {
    Commit {
        topic: Arc<str>,
        /// The message's born timestamp, from which the commit latency is measured.
        born: Millis,
        ended: EndedTransaction,
    },
    Rollback {
        topic: Arc<str>,
        ended: EndedTransaction,
    },
    /// A copy of a half message at the end of the commit log. If `sends_check` is set, the producer gets a check-back
    /// once the copy is stored. `fingerprint` is a hash that all copies of the half message share.
    Copy {
        copy: Box<NewMessage>,
        fingerprint: Fingerprint,
        sends_check: bool,
    },
    /// The move of a message to TRANS_CHECK_MAX_TIME_TOPIC after too many check-backs.
    GiveUp(EndedTransaction),
    /// Only op records, for transactions that have already ended.
    OpRecordOnly,
}

impl WriteKind {
    fn ended(&self) -> Option<EndedTransaction> {
        match self {
            WriteKind::Commit { ended, .. } | WriteKind::Rollback { ended, .. } | WriteKind::GiveUp(ended) => {
                Some(*ended)
            }
            WriteKind::Copy { .. } | WriteKind::OpRecordOnly => None,
        }
    }
}

impl TransactionWrite {
    /// Describes an append that the broker makes by itself, so that no request waits for it.
    fn internal(closed_half: Option<OpenHalf>, kind: WriteKind) -> TransactionWrite {
        TransactionWrite { request_id: None, expects_response: false, closed_half, kind }
    }

    /// Returns the destination topic if the append commits a message.
    #[must_use]
    pub(crate) fn committed_topic(&self) -> Option<&Arc<str>> {
        if let WriteKind::Commit { topic, .. } = &self.kind { Some(topic) } else { None }
    }

    /// Returns whether the append only copies a half message to the end of the commit log, without a check-back.
    #[must_use]
    pub(crate) fn is_copy_forward(&self) -> bool {
        self.request_id.is_none() && matches!(self.kind, WriteKind::Copy { sends_check: false, .. })
    }

    /// Returns whether the append only marks transactions as ended, and stores no message.
    pub(crate) fn has_only_op_records(&self) -> bool {
        matches!(self.kind, WriteKind::Rollback { .. } | WriteKind::OpRecordOnly)
    }

    /// Returns whether the append gives up a transaction after too many check-backs.
    #[must_use]
    pub(crate) fn is_give_up(&self) -> bool {
        matches!(self.kind, WriteKind::GiveUp(_))
    }
}

/// A producer's half message that is being appended. `cached` keeps the message in memory for a quick commit.
#[derive(Debug)]
pub(crate) struct PreparedHalf {
    pub(crate) topic: Arc<str>,
    /// How long check rounds skip the new half message.
    check_delay_millis: i64,
    cached: Option<Box<ParsedHalf>>,
}

impl Transactions {
    /// Converts a message from a producer of `group` into a half message.
    ///
    /// # Errors
    /// Fails if transactions are disabled or too many are open.
    pub(crate) fn prepare(
        &self,
        context: &BrokerContext,
        group: &str,
        message: &mut NewMessage,
    ) -> Result<PreparedHalf, Error> {
        if context.config.requests.reject_transaction {
            return Err(Error::TransactionRejected { broker: context.config.addresses.client.to_string() });
        }
        if self.table.len() >= OPEN_TRANSACTIONS_MAX {
            return Err(Error::Busy {
                reason: format!("{OPEN_TRANSACTIONS_MAX} transactions are open, their producers must end them"),
            });
        }
        let topic = Arc::clone(&message.topic);
        let pending = self.record_builder.make_half(message, group)?;
        let check_delay_millis = check_delay_millis(context, pending.immunity_millis);
        Ok(PreparedHalf { topic, check_delay_millis, cached: self.table.prepare_for_cache(pending) })
    }

    /// Registers a half message as open after it was appended.
    pub(crate) fn on_prepared(&mut self, context: &BrokerContext, prepared: PreparedHalf, appended: &Appended) {
        // Only a master adds the half message to the table. If this broker becomes master later in this turn, the
        // replay finds the half message in the commit log.
        if self.role == TransactionRole::Master {
            let half = self.new_half(prepared.topic, appended, context.time.steady.plus(prepared.check_delay_millis));
            self.table.insert(OpenHalf { cached: prepared.cached, ..half });
        }
    }

    /// Builds the table entry for a half message that was just appended. Check rounds skip it until `due`.
    fn new_half(&mut self, topic: Arc<str>, appended: &Appended, due: Moment) -> OpenHalf {
        self.checkpoints.observe_half(appended.queue_offset);
        let physical = appended.physical_offsets.first().copied().unwrap_or(PhysicalOffset(0));
        OpenHalf::new(topic, (appended.queue_offset, physical), self.checkpoints.max_op_offset(), due)
    }

    /// Appends `message`, if given, followed by the op record of the half message that it ends. `write` describes the
    /// append and is passed to `on_write_done` with the result.
    fn write(
        &mut self,
        context: &BrokerContext,
        message: Option<NewMessage>,
        write: TransactionWrite,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        let closed_offset = write.closed_half.as_ref().map(|half| half.offset);
        let op_record = match write.kind {
            // A rollback writes an op record even if the transaction was given up and has no open half message.
            // Otherwise a late commit or RESUME_CHECK_HALF_MESSAGE could still revive the transaction. The op record
            // has an index key by which those requests find it.
            WriteKind::Rollback {
                ended: EndedTransaction { half_offset: half, fingerprint: Some(fingerprint), .. },
                ..
            } => Some(records::with_rollback_key(
                self.record_builder.op_record(context, &[closed_offset.unwrap_or(half)]),
                fingerprint,
            )),
            _ => closed_offset.map(|offset| self.record_builder.op_record(context, &[offset])),
        };
        if let Some(ended) = write.kind.ended() {
            self.recently_ended.on_append_started(ended);
        }
        self.copies_in_flight += usize::from(matches!(write.kind, WriteKind::Copy { .. }));
        let messages = match (message, op_record) {
            (Some(message), Some(op_record)) => vec![message, op_record].into(),
            (message, op_record) => message.or(op_record).into_iter().collect(),
        };
        let messages = Append { messages };
        effects.push(TransactionEffect::Append { messages, write: Box::new(write) });
    }

    /// Handles the result of an append. If `appended` is `None`, the append failed and the transaction is open again.
    pub(crate) fn on_write_done(
        &mut self,
        context: &BrokerContext,
        write: TransactionWrite,
        appended: Option<&Appended>,
    ) {
        self.copies_in_flight -= usize::from(matches!(write.kind, WriteKind::Copy { .. }));
        if let Some(ended) = write.kind.ended() {
            self.recently_ended.on_append_finished(ended, appended.is_some());
        }
        let Some(appended) = appended else {
            return write.closed_half.into_iter().for_each(|half| self.table.insert(half));
        };
        self.checkpoints.mark_changed();
        match (write.kind, write.closed_half) {
            (WriteKind::Commit { topic, born, .. }, _) => {
                self.table.metrics.counts_mut(&topic).record_commit(context.time.wall.since(born))
            }
            (WriteKind::Rollback { topic, .. }, _) => self.table.metrics.counts_mut(&topic).rollbacks += 1,
            (WriteKind::GiveUp(_), Some(half)) => self.table.metrics.counts_mut(&half.topic).discarded += 1,
            (WriteKind::Copy { copy, fingerprint, sends_check }, closed_half) => {
                let wait = closed_half.as_ref().and_then(|half| half.wait.clone());
                let topic =
                    closed_half.map_or_else(|| records::property(&copy, key::REAL_TOPIC).into(), |half| half.topic);
                let half = self.new_half(topic, appended, context.time.steady);
                self.table.insert(OpenHalf {
                    fingerprint: Some(fingerprint),
                    is_copy: true,
                    has_unanswered_check: sends_check,
                    wait,
                    ..half
                });
                if sends_check {
                    self.checker.queue_check(*copy, appended);
                }
            }
            (WriteKind::GiveUp(_) | WriteKind::OpRecordOnly, _) => {}
        }
    }

    /// Applies a role change and advances the replay, parked requests and check round. `load_checkpoint` returns the
    /// stored checkpoint offsets, which are the consumer offsets of [`CHECKPOINT_GROUP`].
    pub(crate) fn maintain(
        &mut self,
        context: &BrokerContext,
        role: TransactionRole,
        load_checkpoint: impl FnOnce() -> CheckpointOffsets,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        if role != self.role {
            self.change_role(context, role);
        }
        if self.replay.is_some() {
            self.continue_replay(context, load_checkpoint, effects);
        }
        if self.replay.is_none() {
            self.release_parked(context, effects);
            self.advance_check_round(context, effects);
        }
    }

    fn change_role(&mut self, context: &BrokerContext, role: TransactionRole) {
        self.role = role;
        self.generation += 1;
        self.table.clear();
        self.recently_ended.clear();
        self.checker = Checker::new(context);
        self.checkpoints = Checkpoints::default();
        self.replay = match role {
            TransactionRole::None => None,
            TransactionRole::Master => Some(Replay::up_to(context.view.log_range().1)),
            TransactionRole::ActingMaster => Some(Replay::up_to(context.view.dispatched())),
        };
    }

    /// Handles the result of a store read. If the read shows that a request repeats an earlier commit or rollback, this
    /// method returns the request. The caller must respond with success once the commit log is durable up to its
    /// current end.
    pub(crate) fn on_read_done(
        &mut self,
        context: &BrokerContext,
        result: TransactionReadResult,
        resolve_queue: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Option<Request> {
        let is_current = result.generation == self.generation;
        self.requests_being_read -= usize::from(matches!(result.payload, reader::ReadPayload::RequestedHalf(..)));
        match result.payload {
            reader::ReadPayload::RequestedHalf(request, _) if !is_current || !self.is_table_complete() => {
                self.park(*request, effects)
            }
            reader::ReadPayload::RequestedHalf(request, half) => {
                return self.on_requested_half_read(context, *request, half, resolve_queue, effects);
            }
            _ if !is_current => {}
            reader::ReadPayload::ReplayChunk(chunk) => self.on_chunk_read(context, chunk, effects),
            reader::ReadPayload::DueHalves(halves) => self.on_due_halves_read(context, halves, resolve_queue, effects),
        }
        None
    }

    /// Returns whether a commit or rollback has been accepted but not yet appended.
    pub(crate) fn has_unfinished_requests(&self) -> bool {
        self.requests_being_read > 0 || !self.parked.is_empty()
    }

    /// Returns whether the table contains every open transaction. A half message is missing from it while its copy is
    /// being appended.
    fn is_table_complete(&self) -> bool {
        self.role == TransactionRole::Master && self.replay.is_none() && self.copies_in_flight == 0
    }

    /// Returns when `Transactions::maintain` next has work to do.
    #[must_use]
    pub(crate) fn next_deadline(&self, context: &BrokerContext) -> Option<Moment> {
        if let Some(replay) = &self.replay {
            return replay.next_deadline(context);
        }
        let round = self.checker.next_deadline().filter(|_| !self.table.is_empty());
        [round, self.checker.pending_checks_retry_at(context), self.checkpoints.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns the transaction counters by topic. The entry whose topic is `None` sums up all topics that have no
    /// counters of their own.
    #[must_use]
    pub(crate) fn counts(&self) -> Vec<(Option<Arc<str>>, TransactionCounts)> {
        self.table.metrics.all()
    }

    /// Returns the number of open transactions of one topic or of all, or `None` if this broker does not know them.
    #[must_use]
    pub(crate) fn open_count(&self, topic: Option<&str>) -> Option<usize> {
        if self.role == TransactionRole::None || self.replay.is_some() {
            return None;
        }
        topic.map_or(Some(self.table.len()), |topic| self.table.metrics.open_count(topic))
    }

    /// Returns whether the half message at this queue offset is open, or `None` if this broker does not know.
    #[must_use]
    pub(crate) fn is_open(&self, half_offset: QueueOffset) -> Option<bool> {
        (self.role == TransactionRole::Master && self.replay.is_none()).then(|| self.table.get(half_offset).is_some())
    }

    /// Resets the counters of a deleted topic.
    pub(crate) fn reset_counts(&mut self, topic: &str) {
        self.table.metrics.reset(topic);
    }
}

/// Resolves the queue for a commit from the topic, queue and commit log offset of a half message. Returns `None` if the
/// topic has since been deleted, or an error while its deletion is pending.
pub(crate) type ResolveDestination<'a> = &'a dyn Fn(&str, QueueId, PhysicalOffset) -> Result<Option<QueueId>, Error>;

/// Returns how long check rounds skip a new half message: `transactionTimeOut`, or the message's immunity time
/// (`CHECK_IMMUNITY_TIME_IN_SECONDS`) if that is shorter. A message with a longer immunity time is still copied to the
/// end of the commit log in each round, but its producer is not asked until that time has passed.
fn check_delay_millis(context: &BrokerContext, immunity: Option<i64>) -> i64 {
    context.config.transactions.timeout_millis.min(immunity.unwrap_or(i64::MAX))
}

/// An action that the transaction state asks the broker to perform.
#[derive(Debug)]
pub(crate) enum TransactionEffect {
    /// Respond to a request.
    Reply {
        /// The request.
        to: RequestId,
        /// Its response.
        response: Command,
    },
    /// Read the store in a separate task.
    Scan(Arc<reader::TransactionScan>),
    /// Append records to the commit log. The result goes to [`Transactions::on_write_done`].
    Append {
        /// The records.
        messages: Append,
        /// The purpose of the append.
        write: Box<TransactionWrite>,
    },
    /// Hand an open transaction to another master.
    Escape {
        /// The half message.
        message: Box<NewMessage>,
        /// The current `Transactions::generation`, so that a result that arrives after a role change can be ignored.
        generation: u64,
        /// The queue offset of the half message.
        offset: QueueOffset,
    },
}

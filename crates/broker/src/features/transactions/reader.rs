//! Store reads for transactions, which run outside the broker's actor.
//!
//! A read fetches the half message that a request names, the half messages that are due for a check-back, or a chunk of
//! the commit log for the replay. The *replay* finds the open transactions after a start or a role change. A
//! transaction is *given up* after too many check-backs. A *fingerprint* is a hash that identifies a transaction. It
//! is the same for the half message and its copies, such as the committed message.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::{sys_flag, topic_name};
use mqcontainer_store::{KeyQuery, NewMessage, ReadError, ReadMode, View};

use super::end_transaction::Request;
use super::records::Fingerprint;
use super::replay::{self, ReplayChunk, ReplayStart};
use super::{TransactionEffect, Transactions};
use crate::basics::scan::Scan;

/// A read of the half messages that are due for a check-back stops once the message bodies reach this total size.
const DUE_BYTES_MAX: usize = 1 << 20;

/// A half message to read.
#[derive(Clone, Copy, Debug)]
pub(super) struct HalfLookup {
    pub(super) physical_offset: PhysicalOffset,
    /// Whether to look up the transaction's outcome in the key index.
    pub(super) needs_outcome: bool,
}

/// The data that a store read is to fetch.
#[derive(Debug)]
pub(super) enum ReadTarget {
    /// The start of a chunk, and the commit log offset at which the whole replay ends.
    ReplayChunk(ReplayStart, PhysicalOffset),
    /// The half message that a request names. The request is returned with the result.
    RequestedHalf(Box<Request>, HalfLookup),
    /// The half messages that are due for a check-back, each with its offset in the half topic.
    DueHalves(Vec<(QueueOffset, HalfLookup)>),
}

/// The result of a store read for transactions.
#[derive(Debug)]
pub struct TransactionReadResult {
    /// A counter that changes with the broker's role, so that a result from an earlier role can be ignored.
    pub(super) generation: u64,
    pub(super) payload: ReadPayload,
}

/// The half messages that are due for a check-back, each with its offset in the half topic. An entry is `None` if the
/// commit log no longer has the message.
pub(super) type DueHalves = Vec<(QueueOffset, Option<StoredHalf>)>;

/// The data read for the `ReadTarget` of the same name, or the reason why the read failed.
#[derive(Debug)]
pub(super) enum ReadPayload {
    ReplayChunk(Result<ReplayChunk, String>),
    RequestedHalf(Box<Request>, Result<Option<Box<StoredHalf>>, String>),
    DueHalves(Result<DueHalves, String>),
}

/// A message from the half topic, or from the topic of given-up transactions.
#[derive(Debug)]
pub(super) struct StoredHalf {
    pub(super) offset: QueueOffset,
    pub(super) message: NewMessage,
    pub(super) fingerprint: Fingerprint,
    pub(super) outcome: TransactionOutcome,
}

/// The outcome of a transaction. The variants are in ascending order of precedence. Several may apply, because a
/// given-up transaction can still be committed or rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TransactionOutcome {
    /// The key index has no outcome: the transaction is open, was forwarded to another master by an acting master, or
    /// was rolled back while its half message was still cached in memory. Such a rollback cannot be found because its
    /// record in the op half topic has no index key. `Unknown` is also used if the index was not queried or is
    /// disabled.
    Unknown,
    GivenUp,
    RolledBack,
    Committed,
}

#[derive(Debug)]
pub(crate) struct TransactionScan {
    generation: u64,
    target: ReadTarget,
}

impl Transactions {
    pub(super) fn read_effect(&self, target: ReadTarget) -> TransactionEffect {
        TransactionEffect::Scan(Arc::new(TransactionScan { generation: self.generation, target }))
    }
}

impl TransactionScan {
    fn event<E: From<TransactionReadResult>>(&self, payload: ReadPayload) -> E {
        E::from(TransactionReadResult { generation: self.generation, payload })
    }
}

impl<E: From<TransactionReadResult>> Scan<E> for TransactionScan {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        Ok(self.event(match &self.target {
            ReadTarget::ReplayChunk(start, end) => {
                ReadPayload::ReplayChunk(Ok(replay::read_chunk(view, *start, *end, read_mode)?))
            }
            ReadTarget::RequestedHalf(request, lookup) => {
                let record = view.message_in_log_at(lookup.physical_offset, read_mode)?.into_record();
                let half = load_half(view, record, *lookup, read_mode)?;
                ReadPayload::RequestedHalf(request.clone(), Ok(half.map(Box::new)))
            }
            ReadTarget::DueHalves(lookups) => ReadPayload::DueHalves(Ok(read_due_halves(view, lookups, read_mode)?)),
        }))
    }

    fn failure_event(&self, reason: String) -> E {
        self.event(match &self.target {
            ReadTarget::ReplayChunk(..) => ReadPayload::ReplayChunk(Err(reason)),
            ReadTarget::RequestedHalf(request, _) => ReadPayload::RequestedHalf(request.clone(), Err(reason)),
            ReadTarget::DueHalves(_) => ReadPayload::DueHalves(Err(reason)),
        })
    }
}

/// Leaves the half messages that await repair to the next round, and fails if there are no others.
fn read_due_halves(
    view: &View,
    lookups: &[(QueueOffset, HalfLookup)],
    read_mode: ReadMode,
) -> Result<DueHalves, ReadError> {
    let (mut halves, mut bytes) = (Vec::new(), 0);
    let mut awaited_repair = None;
    for (offset, lookup) in lookups {
        let record = view.record_at(lookup.physical_offset, read_mode);
        let half = match record.and_then(|record| load_half(view, record, *lookup, read_mode)) {
            Err(error) if error.is_awaiting_repair() => {
                awaited_repair = Some(error);
                continue;
            }
            half => half?,
        };
        bytes += half.as_ref().map_or(0, |half| half.message.body.len());
        halves.push((*offset, half));
        if bytes >= DUE_BYTES_MAX {
            break;
        }
    }
    match awaited_repair {
        Some(error) if halves.is_empty() => Err(error),
        _ => Ok(halves),
    }
}

/// Returns the half message in `record`, if it is one, with its outcome if `lookup` needs that.
fn load_half(
    view: &View,
    record: Option<Bytes>,
    lookup: HalfLookup,
    read_mode: ReadMode,
) -> Result<Option<StoredHalf>, ReadError> {
    // A key index lookup may block, so it must run on the I/O pool.
    if lookup.needs_outcome && read_mode == ReadMode::CacheOnly {
        return Err(ReadError::WouldBlock);
    }
    let Some(bytes) = record else { return Ok(None) };
    let Ok(record) = RecordView::parse(&bytes, BodyCrc::Trust) else { return Ok(None) };
    let is_half = matches!(record.topic, topic_name::TRANSACTION_HALF | topic_name::TRANSACTION_CHECK_MAX_TIME);
    let Some(topic) = record.property(key::REAL_TOPIC).filter(|_| is_half) else { return Ok(None) };
    Ok(Some(StoredHalf {
        offset: record.queue_offset,
        message: NewMessage::from_record(&record, &bytes),
        fingerprint: Fingerprint::from_record(&record, topic),
        outcome: if lookup.needs_outcome {
            look_up_outcome(view, &record, topic)?
        } else {
            TransactionOutcome::Unknown
        },
    }))
}

/// Returns whether a transaction was rolled back after it had been given up. It may block.
pub(crate) fn is_rolled_back(view: &View, given_up: &RecordView<'_>, real_topic: &str) -> Result<bool, ReadError> {
    Ok(look_up_outcome(view, given_up, real_topic)? == TransactionOutcome::RolledBack)
}

/// Looks up the outcome of a half message's transaction in the key index.
fn look_up_outcome(view: &View, half: &RecordView<'_>, real_topic: &str) -> Result<TransactionOutcome, ReadError> {
    let Some(id) = half.property(key::UNIQ_KEY) else { return Ok(TransactionOutcome::Unknown) };
    let fingerprint = Fingerprint::from_record(half, real_topic);
    let find = |topic: &str, key: &str| {
        let query = KeyQuery { topic, key, is_tag: false, max: usize::MAX, begin: Millis(0), end: Millis(i64::MAX) };
        view.query_key(&query).map(|found| found.records).map_err(ReadError::Failed)
    };
    let has_matching_record = |topic: &str, transaction_flag| {
        let is_match = |record: RecordView<'_>| {
            sys_flag::transaction(record.sys_flag) == transaction_flag
                && Fingerprint::from_record(&record, real_topic) == fingerprint
        };
        find(topic, id)
            .map(|found| found.iter().any(|bytes| RecordView::parse(bytes, BodyCrc::Trust).is_ok_and(is_match)))
    };
    Ok(if has_matching_record(real_topic, sys_flag::TRANSACTION_COMMIT)? {
        TransactionOutcome::Committed
    } else if !find(topic_name::TRANSACTION_OP_HALF, &fingerprint.rollback_key())?.is_empty() {
        TransactionOutcome::RolledBack
    } else if has_matching_record(topic_name::TRANSACTION_CHECK_MAX_TIME, sys_flag::TRANSACTION_NONE)? {
        TransactionOutcome::GivenUp
    } else {
        TransactionOutcome::Unknown
    })
}

//! What is read of the store for transactions, beside the turn.

use std::sync::Arc;

use super::TransactionEffect;
use super::Transactions;
use super::end_transaction::Request;
use super::records::Fingerprint;
use super::replay::{self, Piece, Start};
use crate::broker::engine::event::Event;
use crate::broker::engine::scan::Scan;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use crate::protocol::properties::key;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::{sys_flag, topic_name};
use crate::store::{KeyQuery, NewMessage, Patience, ReadError, View};

/// A read for a round ends with the body that reaches so many bytes.
const DUE_BYTES_MAX: usize = 1 << 20;

/// A half message to read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) physical: PhysicalOffset,
    /// Whether the index is asked what has become of it.
    pub(super) with_fate: bool,
}

#[derive(Debug)]
pub(super) enum Wanted {
    Log(Start, PhysicalOffset),
    Named(Box<Request>, Place),
    Due(Vec<(QueueOffset, Place)>),
}

/// The end of a read.
#[derive(Debug)]
pub struct Found {
    pub(super) generation: u64,
    pub(super) what: What,
}

/// Half messages of a round; none where the log has it no more.
pub(super) type DueHalves = Vec<(QueueOffset, Option<Stored>)>;

#[derive(Debug)]
pub(super) enum What {
    Log(Result<Piece, String>),
    Named(Box<Request>, Result<Option<Box<Stored>>, String>),
    Due(Result<DueHalves, String>),
}

/// A half message, or one that was given up.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) offset: QueueOffset,
    pub(super) message: NewMessage,
    pub(super) fingerprint: Fingerprint,
    pub(super) fate: Fate,
}

/// How a transaction has ended. Where several apply, the greatest counts: one that was given up may be decided later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    /// Open, handed over, or rolled back before it was ever read; or the index was not asked, or is switched off.
    Unknown,
    GivenUp,
    RolledBack,
    Committed,
}

#[derive(Debug)]
struct Read {
    generation: u64,
    wanted: Wanted,
}

impl Transactions {
    pub(super) fn read(&self, wanted: Wanted) -> TransactionEffect {
        TransactionEffect::Scan(Arc::new(Read { generation: self.generation, wanted }))
    }
}

impl Read {
    fn event(&self, what: What) -> Event {
        Event::TransactionsRead(Box::new(Found { generation: self.generation, what }))
    }
}

impl Scan for Read {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        Ok(self.event(match &self.wanted {
            Wanted::Log(start, end) => What::Log(Ok(replay::read_piece(view, *start, *end, patience)?)),
            Wanted::Named(request, place) => {
                What::Named(request.clone(), Ok(stored(view, *place, patience)?.map(Box::new)))
            }
            Wanted::Due(places) => What::Due(Ok(due(view, places, patience)?)),
        }))
    }

    fn failed(&self, reason: String) -> Event {
        self.event(match &self.wanted {
            Wanted::Log(..) => What::Log(Err(reason)),
            Wanted::Named(request, _) => What::Named(request.clone(), Err(reason)),
            Wanted::Due(_) => What::Due(Err(reason)),
        })
    }
}

fn due(view: &View, places: &[(QueueOffset, Place)], patience: Patience) -> Result<DueHalves, ReadError> {
    let (mut halves, mut bytes) = (Vec::new(), 0);
    for (offset, place) in places {
        let half = stored(view, *place, patience)?;
        bytes += half.as_ref().map_or(0, |half| half.message.body.len());
        halves.push((*offset, half));
        if bytes >= DUE_BYTES_MAX {
            break;
        }
    }
    Ok(halves)
}

fn stored(view: &View, place: Place, patience: Patience) -> Result<Option<Stored>, ReadError> {
    if place.with_fate && patience == Patience::CachedOnly {
        return Err(ReadError::WouldBlock);
    }
    let Some(bytes) = view.record_at(place.physical, patience)? else { return Ok(None) };
    let Ok(record) = RecordView::parse(&bytes, BodyCrc::Trust) else { return Ok(None) };
    let is_half = matches!(record.topic, topic_name::TRANSACTION_HALF | topic_name::TRANSACTION_CHECK_MAX_TIME);
    let Some(topic) = record.property(key::REAL_TOPIC).filter(|_| is_half) else { return Ok(None) };
    Ok(Some(Stored {
        offset: record.queue_offset,
        message: NewMessage::of_record(&record, &bytes),
        fingerprint: Fingerprint::of(&record, topic),
        fate: if place.with_fate { fate(view, &record, topic)? } else { Fate::Unknown },
    }))
}

fn fate(view: &View, half: &RecordView<'_>, real_topic: &str) -> Result<Fate, ReadError> {
    let Some(id) = half.property(key::UNIQ_KEY) else { return Ok(Fate::Unknown) };
    let fingerprint = Fingerprint::of(half, real_topic);
    let find = |topic: &str, key: &str| {
        let query = KeyQuery { topic, key, tag: false, max: usize::MAX, begin: Millis(0), end: Millis(i64::MAX) };
        view.query_key(&query).map(|found| found.records).map_err(ReadError::Failed)
    };
    let has_copy = |topic: &str, bits| {
        let is_copy = |end: RecordView<'_>| {
            sys_flag::transaction(end.sys_flag) == bits && Fingerprint::of(&end, real_topic) == fingerprint
        };
        find(topic, id)
            .map(|found| found.iter().any(|bytes| RecordView::parse(bytes, BodyCrc::Trust).is_ok_and(is_copy)))
    };
    Ok(if has_copy(real_topic, sys_flag::TRANSACTION_COMMIT)? {
        Fate::Committed
    } else if !find(topic_name::TRANSACTION_OP_HALF, &fingerprint.rollback_key())?.is_empty() {
        Fate::RolledBack
    } else if has_copy(topic_name::TRANSACTION_CHECK_MAX_TIME, sys_flag::TRANSACTION_NONE)? {
        Fate::GivenUp
    } else {
        Fate::Unknown
    })
}

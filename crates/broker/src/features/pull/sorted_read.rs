//! The read for a pull whose group has different filters. It sorts the messages into those of the consumer that pulls
//! and those that only other members subscribe to. `handlers/pull/diversion.rs` decides what happens to the latter.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_auth::Selection;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::lmq;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{GetStatus, ReadError, ReadMode, ReadRequest, ReadResult, View};

use super::long_poll::Pull;
use crate::basics::durability::Durability;
use crate::basics::scan::Scan;
use crate::tables::filter::budget::FilterBudget;
use crate::tables::filter::retry::is_diverted;
use crate::tables::filter::selector::{Claim, ReadFilters};

/// The maximum size of one read, whose copies the actor builds in one turn.
const READ_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub(crate) enum PullFilters {
    Topic(ReadFilters),
    /// For the group's retry topic, by original topic. A client passes every retry to its application, whatever its
    /// filter for that topic is.
    Retries(BTreeMap<Arc<str>, ReadFilters>),
}

enum Outcome {
    Own,
    Foreign,
    Unclaimed,
    Skipped,
}

impl PullFilters {
    fn sort(&self, record: &RecordView<'_>, budget: &mut FilterBudget) -> Result<Outcome, ReadError> {
        let by_topic = match self {
            PullFilters::Topic(filters) => {
                return Ok(match filters.claim(record, budget)? {
                    Claim::Own => Outcome::Own,
                    Claim::Other => Outcome::Foreign,
                    Claim::Nobody => Outcome::Skipped,
                });
            }
            PullFilters::Retries(by_topic) => by_topic,
        };
        let Some(filters) = record.property(key::RETRY_TOPIC).and_then(|topic| by_topic.get(topic)) else {
            return Ok(Outcome::Own);
        };
        Ok(match filters.claim(record, budget)? {
            // The group has been moved past the original on the promise of this copy.
            Claim::Nobody if is_diverted(record) => Outcome::Unclaimed,
            Claim::Other if is_diverted(record) || filters.own.is_some() => Outcome::Foreign,
            // A consumer has asked for this retry, so it is never skipped.
            _ => Outcome::Own,
        })
    }
}

#[derive(Debug)]
pub(crate) struct SortedRead {
    pub(crate) pull: Box<Pull>,
    pub(crate) filters: PullFilters,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) offset: QueueOffset,
    pub(crate) record: Bytes,
    /// Whether this is the copy for another member, and no filter of the group selects it any more.
    pub(crate) is_unclaimed: bool,
}

#[derive(Debug)]
pub(crate) struct SortedBatch {
    /// The store's status and offsets, without the messages.
    pub(crate) read: ReadResult,
    pub(crate) own: Vec<Message>,
    /// The messages of other members.
    pub(crate) foreign: Vec<Message>,
}

impl SortedBatch {
    /// Ends the batch before the messages of other members, except for the first `copied` of them.
    pub(crate) fn stop_before_foreign(&mut self, copied: usize) {
        if let Some(end) = self.foreign.get(copied).map(|message| message.offset) {
            self.own.retain(|message| message.offset < end);
            self.read.next = end;
        }
    }

    /// Returns the result of a read that has found only the consumer's own messages.
    pub(crate) fn own_result(&self) -> ReadResult {
        let has_skipped_all = self.read.status == GetStatus::Found && self.own.is_empty();
        let status = if has_skipped_all { GetStatus::NoMatchedMessage } else { self.read.status };
        ReadResult { status, bytes: self.own.iter().map(|message| message.record.len()).sum(), ..self.read.clone() }
    }

    pub(crate) fn own_records(&self) -> Bytes {
        self.own.iter().map(|message| &message.record[..]).collect::<Vec<_>>().concat().into()
    }
}

/// The result of a read for a pull whose group has different filters.
#[derive(Debug)]
pub struct SortedPull {
    pub(crate) pull: Box<Pull>,
    pub(crate) batch: Result<SortedBatch, String>,
}

impl SortedPull {
    pub(crate) fn bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, |batch| batch.read.bytes)
    }
}

impl SortedRead {
    fn sort(&self, view: &View, read_mode: ReadMode) -> Result<SortedBatch, ReadError> {
        let SortedRead { pull, filters } = self;
        let may_match = |tags_code: i64| match filters {
            PullFilters::Topic(filters) => filters.may_match(tags_code),
            PullFilters::Retries(_) => true,
        };
        let request = ReadRequest {
            topic: &pull.topic,
            queue: pull.queue,
            from: pull.from,
            max_messages: pull.read_limit(),
            max_bytes: READ_BYTES_MAX,
            filter: Some(&may_match),
        };
        let mut read = view.read(&request, read_mode)?;
        let (mut own, mut foreign, mut budget) = (Vec::new(), Vec::new(), FilterBudget::new(read_mode));
        for record in std::mem::take(&mut read.messages) {
            let Ok(parsed) = RecordView::parse(&record, BodyCrc::Trust) else { continue };
            let offset = lmq::offset_in(&parsed, &pull.topic).min(read.next).max(pull.from);
            match pull.select(&parsed) {
                Selection::Skip => continue,
                Selection::Deliver if !budget.is_spent() => {}
                Selection::Deliver | Selection::Withhold => {
                    read.next = offset;
                    break;
                }
            }
            match filters.sort(&parsed, &mut budget)? {
                Outcome::Own => own.push(Message { offset, record, is_unclaimed: false }),
                Outcome::Foreign => foreign.push(Message { offset, record, is_unclaimed: false }),
                Outcome::Unclaimed => foreign.push(Message { offset, record, is_unclaimed: true }),
                Outcome::Skipped => {}
            }
        }
        Ok(SortedBatch { read, own, foreign })
    }
}

impl<E: From<SortedPull>> Scan<E> for SortedRead {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        Ok(SortedPull { pull: self.pull.clone(), batch: Ok(self.sort(view, read_mode)?) }.into())
    }

    fn is_filtering(&self) -> bool {
        true
    }

    fn failure_event(&self, reason: String) -> E {
        SortedPull { pull: self.pull.clone(), batch: Err(reason) }.into()
    }

    fn recipients(&self) -> Vec<ConnectionId> {
        vec![self.pull.connection]
    }
}

/// A pull that waits for the append of the copies of its foreign messages.
#[derive(Debug)]
pub struct Diversion {
    pub(crate) pull: Box<Pull>,
    pub(crate) batch: SortedBatch,
    pub(crate) durability: Durability,
    /// The original topic of each copy that is a dead letter.
    pub(crate) dead_letters: Vec<Arc<str>>,
}

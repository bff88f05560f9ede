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

impl PullFilters {
    fn claim(&self, record: &RecordView<'_>, budget: &mut FilterBudget) -> Result<Claim, ReadError> {
        let by_topic = match self {
            PullFilters::Topic(filters) => return filters.claim(record, budget),
            PullFilters::Retries(by_topic) => by_topic,
        };
        let Some(filters) = record.property(key::RETRY_TOPIC).and_then(|topic| by_topic.get(topic)) else {
            return Ok(Claim::Own);
        };
        Ok(match filters.claim(record, budget)? {
            claim if is_diverted(record) => claim,
            Claim::Other if filters.own.is_some() => Claim::Other,
            // A consumer has asked for this retry, so it is never skipped.
            _ => Claim::Own,
        })
    }
}

#[derive(Debug)]
pub(crate) struct SortedRead {
    pub(crate) pull: Box<Pull>,
    pub(crate) filters: PullFilters,
    /// The filters of members that have left, but may be restarting.
    pub(crate) departed: Option<ReadFilters>,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) offset: QueueOffset,
    pub(crate) record: Bytes,
}

#[derive(Debug)]
pub(crate) struct SortedBatch {
    /// The store's status and offsets, without the messages.
    pub(crate) read: ReadResult,
    pub(crate) own: Vec<Message>,
    /// The messages of other members.
    pub(crate) foreign: Vec<Message>,
    /// The messages that only departed members subscribe to.
    pub(crate) departed: Vec<Message>,
}

impl SortedBatch {
    /// Treats the messages of departed members like those of connected ones.
    pub(crate) fn include_departed(&mut self) {
        self.foreign.append(&mut self.departed);
        self.foreign.sort_by_key(|message| message.offset);
    }

    /// Ends the batch before the first message of another member.
    pub(crate) fn stop_before_foreign(&mut self) {
        if let Some(end) = self.foreign.first().map(|message| message.offset) {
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
        let SortedRead { pull, filters, departed } = self;
        let may_match = |tags_code: i64| match filters {
            PullFilters::Topic(filters) => {
                filters.may_match(tags_code) || departed.as_ref().is_some_and(|it| it.may_match(tags_code))
            }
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
        let mut of_departed = Vec::new();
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
            match filters.claim(&parsed, &mut budget)? {
                Claim::Own => own.push(Message { offset, record }),
                Claim::Other => foreign.push(Message { offset, record }),
                Claim::Nobody => {
                    if let Some(departed) = departed
                        && departed.claim(&parsed, &mut budget)? == Claim::Other
                    {
                        of_departed.push(Message { offset, record });
                    }
                }
            }
        }
        Ok(SortedBatch { read, own, foreign, departed: of_departed })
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
}

//! One read for the polls of a group, beside the turn: each goes along its route and takes what those before it have left.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::cursors::offset_by_age;
use super::long_poll::Poll;
use super::{Found, Scanned};
use crate::broker::engine::event::Event;
use crate::broker::engine::scan::Scan;
use crate::broker::filter::budget::FilterBudget;
use crate::broker::filter::retry::RetryFilter;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::inflight::{CheckpointId, GroupQueue, Lease};
use crate::protocol::filter::TagFilter;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name;
use crate::remoting::ConnectionId;
use crate::store::{self, Patience, ReadError, ReadRequest, RunLimit, View};

/// An answer takes no more messages once it has so many bytes.
const ANSWER_BYTES: usize = 1 << 20;

/// A read ends when it has read so many bytes, wanted or not.
const READ_BYTES: usize = 2 << 20;

/// Or when it has passed so many messages.
const PASSED_MAX: i64 = 16_384;

/// What one queue has for a group.
#[derive(Clone, Debug)]
pub(super) struct Supply {
    pub queue: GroupQueue,
    pub is_retry: bool,
    /// Messages in flight that are given out again, before any others.
    pub again: Vec<(CheckpointId, Lease)>,
    /// Those that the group has not seen.
    pub fresh: Range<QueueOffset>,
    /// Not for ordered pops.
    pub is_blocked: bool,
    /// Set for a retry topic of the group.
    pub retry_filter: Option<Arc<RetryFilter>>,
}

impl Supply {
    pub fn new(queue: GroupQueue, is_retry: bool, fresh: Range<QueueOffset>) -> Supply {
        Supply { queue, is_retry, again: Vec::new(), fresh, is_blocked: false, retry_filter: None }
    }

    fn accepts(&self, record: &RecordView<'_>) -> bool {
        self.retry_filter.as_ref().is_none_or(|filter| filter.accepts(record))
    }

    pub fn len(&self) -> usize {
        self.again.len() + usize::try_from(self.fresh.end - self.fresh.start).unwrap_or(0)
    }

    pub fn serves(&self, poll: &Poll) -> bool {
        self.len() > 0 && poll.reads(self.queue.id, self.is_retry) && !(poll.is_ordered && self.is_blocked)
    }

    /// What is left of it behind what a poll has passed.
    pub fn behind(&self, passed: &BTreeMap<GroupQueue, QueueOffset>) -> Option<Supply> {
        let start = self.fresh.start.max(passed.get(&self.queue).copied().unwrap_or_default());
        Some(Supply { fresh: start..self.fresh.end, ..self.clone() }).filter(|supply| supply.len() > 0)
    }
}

/// The supplies that a poll takes from.
#[derive(Debug)]
pub(super) struct Route {
    pub poll: Arc<Poll>,
    pub stops: Vec<usize>,
    /// It gets what its attempt has got before.
    pub is_repetition: bool,
}

#[derive(Debug)]
pub(super) struct Message {
    pub lease: Lease,
    /// The checkpoint that had it when the read began.
    pub before: Option<CheckpointId>,
    pub record: Bytes,
}

/// What a poll has taken of one queue.
#[derive(Debug)]
pub(super) struct Portion {
    pub queue: GroupQueue,
    pub messages: Vec<Message>,
    /// Fresh messages that it has taken or passed over.
    pub covered: Range<QueueOffset>,
    /// Messages in flight that the store has no more, or that a reset has discarded.
    pub lost: Vec<QueueOffset>,
}

/// What a poll has taken.
#[derive(Debug)]
pub(super) struct Batch {
    pub poll: Arc<Poll>,
    pub is_repetition: bool,
    pub portions: Vec<Portion>,
    /// Messages that it has left.
    pub rest: usize,
}

/// What a read has brought.
#[derive(Debug)]
pub(super) struct Harvest {
    pub pair: TopicGroup,
    /// Where the group begins in its new queues.
    pub starts: Vec<(GroupQueue, QueueOffset)>,
    pub batches: Result<Vec<Batch>, String>,
}

impl Harvest {
    pub fn bytes_for(&self, connection: ConnectionId) -> usize {
        let batches = self.batches.iter().flatten().filter(|batch| batch.poll.recipient() == Some(connection));
        let messages = batches.flat_map(|batch| &batch.portions).flat_map(|portion| &portion.messages);
        messages.map(|message| message.record.len()).sum()
    }
}

/// A queue that a group pops for the first time, with its range at that moment.
#[derive(Debug)]
pub(super) struct NewQueue {
    pub queue: GroupQueue,
    pub range: store::Range,
}

#[derive(Debug)]
pub(super) struct ReadMessages {
    pub tenure: u64,
    pub pair: TopicGroup,
    pub new_queues: Vec<NewQueue>,
    pub supplies: Vec<Supply>,
    pub routes: Vec<Route>,
}

impl ReadMessages {
    pub fn new(tenure: u64, pair: TopicGroup) -> ReadMessages {
        ReadMessages { tenure, pair, new_queues: Vec::new(), supplies: Vec::new(), routes: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.new_queues.is_empty() && self.routes.is_empty()
    }

    fn event(&self, starts: Vec<(GroupQueue, QueueOffset)>, batches: Result<Vec<Batch>, String>) -> Event {
        Event::Pop(Scanned {
            tenure: self.tenure,
            found: Found::Messages(Harvest { pair: self.pair.clone(), starts, batches }),
        })
    }
}

impl Scan for ReadMessages {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        let mut starts = Vec::new();
        for NewQueue { queue, range } in &self.new_queues {
            starts.push((queue.clone(), offset_by_age(view, queue, *range, patience)?));
        }
        let budget = FilterBudget::new(patience);
        let mut reader = Reader { view, patience, budget, bytes: 0, passed: 0, room: 0, answer_bytes: 0 };
        let mut supplies = self.supplies.clone();
        let mut batches = Vec::with_capacity(self.routes.len());
        for Route { poll, stops, is_repetition } in &self.routes {
            (reader.room, reader.answer_bytes) = (poll.messages_max, 0);
            if !reader.goes_on() {
                break;
            }
            let mut batch =
                Batch { poll: Arc::clone(poll), is_repetition: *is_repetition, portions: Vec::new(), rest: 0 };
            for stop in stops {
                let supply = &mut supplies[*stop];
                if reader.goes_on() && supply.serves(poll) {
                    batch.portions.push(reader.take(supply, poll)?);
                }
                batch.rest += supply.len();
            }
            batches.push(batch);
        }
        Ok(self.event(starts, Ok(batches)))
    }

    fn is_filtering(&self) -> bool {
        self.routes.iter().any(|route| route.poll.filter.is_some())
    }

    fn failed(&self, reason: String) -> Event {
        self.event(Vec::new(), Err(reason))
    }

    fn recipients(&self) -> Vec<ConnectionId> {
        let mut all: Vec<_> = self.routes.iter().filter_map(|route| route.poll.recipient()).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// The read is shared by a group, so it must not wait for one of its members.
    fn postponed(&self, congested: Vec<ConnectionId>) -> Option<Event> {
        Some(Event::Pop(Scanned { tenure: self.tenure, found: Found::Congested(self.pair.clone(), congested) }))
    }
}

struct Reader<'a> {
    view: &'a View,
    patience: Patience,
    budget: FilterBudget,
    bytes: usize,
    passed: i64,
    /// Messages that the present poll may still take.
    room: usize,
    answer_bytes: usize,
}

impl Reader<'_> {
    fn goes_on(&self) -> bool {
        self.room > 0
            && self.answer_bytes < ANSWER_BYTES
            && self.bytes < READ_BYTES
            && self.passed < PASSED_MAX
            && !self.budget.is_spent()
    }

    fn take(&mut self, supply: &mut Supply, poll: &Poll) -> Result<Portion, ReadError> {
        let (start, mut lost) = (supply.fresh.start, Vec::new());
        let mut messages = Vec::with_capacity(self.room.min(supply.len()));
        while self.goes_on() && !supply.again.is_empty() {
            let (id, lease) = supply.again.remove(0);
            let is_wanted = |record: &Bytes| {
                supply.retry_filter.is_none()
                    || RecordView::parse(record, BodyCrc::Trust).is_ok_and(|stored| supply.accepts(&stored))
            };
            match read_leased(self.view, &supply.queue, &lease, self.patience)?.filter(is_wanted) {
                Some(record) => {
                    self.bytes += record.len();
                    self.keep(Message { lease, before: Some(id), record }, &mut messages);
                }
                None => lost.push(lease.offset),
            }
        }
        while self.goes_on() && !supply.fresh.is_empty() {
            let next = self.take_fresh(supply, poll, &mut messages)?;
            if next <= supply.fresh.start {
                break;
            }
            self.passed += next - supply.fresh.start;
            supply.fresh.start = next;
        }
        supply.is_blocked |= poll.is_ordered && !messages.is_empty();
        Ok(Portion { queue: supply.queue.clone(), messages, covered: start..supply.fresh.start, lost })
    }

    /// Returns where to go on.
    fn take_fresh(
        &mut self,
        supply: &Supply,
        poll: &Poll,
        messages: &mut Vec<Message>,
    ) -> Result<QueueOffset, ReadError> {
        let by_tags = |code| poll.tags.matches(code);
        let request = ReadRequest {
            topic: &supply.queue.pair.topic,
            queue: supply.queue.id,
            from: supply.fresh.start,
            max_messages: self.room,
            max_bytes: ANSWER_BYTES - self.answer_bytes,
            filter: if poll.tags == TagFilter::All { None } else { Some(&by_tags) },
        };
        let read = self.view.read(&request, self.patience)?;
        self.bytes += read.bytes;
        for record in read.messages {
            let Ok(stored) = RecordView::parse(&record, BodyCrc::Trust) else { continue };
            if !supply.accepts(&stored) {
                continue;
            }
            // After a reset a message may be both in flight and fresh.
            let is_taken = messages.iter().any(|message| message.lease.offset == stored.queue_offset);
            let behind = stored.queue_offset + 1;
            if !is_taken && poll.filter.as_ref().map_or(Ok(true), |filter| self.budget.matches(filter, &stored))? {
                let lease = Lease { offset: stored.queue_offset, physical: stored.physical_offset, ..Lease::default() };
                self.keep(Message { lease, before: None, record }, messages);
            }
            if self.budget.is_spent() {
                return Ok(behind.max(request.from + 1).min(read.next));
            }
        }
        Ok(read.next)
    }

    fn keep(&mut self, message: Message, messages: &mut Vec<Message>) {
        self.room -= 1;
        self.answer_bytes += message.record.len();
        let place = messages.partition_point(|other| other.lease.offset < message.lease.offset);
        messages.insert(place, message);
    }
}

/// The record of a message in flight; none when it has expired or is damaged.
pub(super) fn read_leased(
    view: &View,
    queue: &GroupQueue,
    lease: &Lease,
    patience: Patience,
) -> Result<Option<Bytes>, ReadError> {
    let read = |topic, id, offset| {
        let run = view.read_run(topic, id, offset, RunLimit { messages: 1, bytes: 1 }, patience)?;
        Ok(run.entries.into_iter().find(|entry| entry.offset == offset).and_then(|entry| entry.record))
    };
    match (read(&queue.pair.topic, queue.id, lease.offset)?, lease.copy) {
        // Written, and not dispatched yet.
        (None, Some(copy)) if copy >= view.queue_range(topic_name::POP_KEPT, QueueId(0)).max => {
            Err(ReadError::WouldBlock)
        }
        (None, Some(copy)) => read(topic_name::POP_KEPT, QueueId(0), copy),
        (record, _) => Ok(record),
    }
}

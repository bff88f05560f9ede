//! The store read that serves a consumer group's *polls*: its waiting pop, notification and peek requests. The read
//! implements `Scan`, so it runs outside the broker's actor. Each poll reads the queues that its `PollPlan` lists, in
//! order, and takes the messages that earlier polls have not taken.
//!
//! A message is *in flight* if it was popped but not yet acknowledged. A *lease* is the broker's state for one such
//! message. A *checkpoint* is a set of leases in one queue that share an invisible time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_auth::Selection;
use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::{lmq, topic_name};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{QueueScan, ReadError, ReadMode, ReadRequest, ScanLimit, View};

use super::inflight::{CheckpointId, GroupQueue, Lease};
use super::long_poll::Poll;
use super::obstacles::Obstacle;
use super::{PopScanResult, ScanOutput};
use crate::basics::request::fits_into_response;
use crate::basics::scan::Scan;
use crate::tables::filter::budget::FilterBudget;
use crate::tables::filter::retry::RetryFilter;
use crate::tables::filter::selector::{Claim, ReadFilters};
use crate::tables::offsets::TopicGroup;

/// A response takes no more messages once it has reached this size.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A read ends once it has read this many bytes, including those of filtered-out messages.
const READ_BYTES_MAX: usize = 2 << 20;

/// A read also ends once it has scanned this many messages.
const SCANNED_MESSAGES_MAX: i64 = 16_384;

/// The messages of one queue that are available to a group.
#[derive(Clone, Debug)]
pub(crate) struct QueueBacklog {
    pub queue: GroupQueue,
    pub is_retry: bool,
    /// In-flight messages to redeliver, ahead of any unread ones.
    pub redeliveries: Vec<(CheckpointId, Lease)>,
    /// The offsets of the messages that the group has not read yet.
    pub unread: Range<QueueOffset>,
    /// Whether ordered pops must skip this queue, because earlier messages of it are still invisible or cannot be read.
    pub is_blocked: bool,
    /// Set only for a retry topic of the group. It rejects retries that were discarded by an offset reset or by the
    /// deletion of a topic or group. It also rejects the retries of other groups whose retry topic has the same name.
    pub retry_filter: Option<Arc<RetryFilter>>,
}

impl QueueBacklog {
    pub(crate) fn new(queue: GroupQueue, is_retry: bool, unread: Range<QueueOffset>) -> QueueBacklog {
        QueueBacklog { queue, is_retry, redeliveries: Vec::new(), unread, is_blocked: false, retry_filter: None }
    }

    fn accepts(&self, record: &RecordView<'_>) -> bool {
        self.retry_filter.as_ref().is_none_or(|filter| filter.accepts(record))
    }

    /// Returns whether a poll may read an in-flight message of this queue, whose record may be a copy in `POP_KEPT`.
    fn is_in_scope(&self, poll: &Poll, record: &[u8]) -> bool {
        poll.scope.is_unrestricted()
            || RecordView::parse(record, BodyCrc::Trust)
                .is_ok_and(|record| poll.scope.contains(&self.queue.topic_group.topic, record.properties))
    }

    pub(crate) fn len(&self) -> usize {
        self.redeliveries.len() + usize::try_from(self.unread.end - self.unread.start).unwrap_or(0)
    }

    /// Returns the offset of the message that a poll examines first.
    pub(crate) fn head(&self) -> QueueOffset {
        self.redeliveries.first().map_or(self.unread.start, |(_, lease)| lease.offset)
    }

    pub(crate) fn can_serve(&self, poll: &Poll) -> bool {
        self.len() > 0 && poll.reads_queue(self.queue.id, self.is_retry) && !(poll.is_ordered && self.is_blocked)
    }

    /// Returns whether this queue must not share a response with others. An ordered consumer stops at a message that it
    /// cannot process, so each redelivery of that message would use up an attempt in the queues that follow it.
    fn needs_own_response(&self, poll: &Poll) -> bool {
        poll.is_single_queue || poll.is_ordered && !self.redeliveries.is_empty()
    }

    /// Leaves out the redelivery at `offset`, and returns whether there was one. Ordered pops must not overtake it.
    pub(crate) fn exclude_redelivery(&mut self, offset: QueueOffset) -> bool {
        let Some(index) = self.redeliveries.iter().position(|(_, lease)| lease.offset == offset) else { return false };
        self.redeliveries.remove(index);
        self.is_blocked = true;
        true
    }

    /// Returns a backlog of the same queue with other content.
    fn with(&self, redeliveries: Vec<(CheckpointId, Lease)>, unread: Range<QueueOffset>) -> QueueBacklog {
        let retry_filter = self.retry_filter.clone();
        QueueBacklog { redeliveries, retry_filter, ..QueueBacklog::new(self.queue.clone(), self.is_retry, unread) }
    }

    /// Returns the part of the backlog that a poll has not scanned yet, or `None` if that is empty. `scanned_to` has
    /// the offset up to which the poll has scanned each queue.
    pub(crate) fn remaining_after(&self, scanned_to: &BTreeMap<GroupQueue, QueueOffset>) -> Option<QueueBacklog> {
        let start = self.unread.start.max(scanned_to.get(&self.queue).copied().unwrap_or_default());
        Some(QueueBacklog { unread: start..self.unread.end, ..self.clone() }).filter(|backlog| backlog.len() > 0)
    }
}

/// The backlogs that one poll reads, in order.
#[derive(Debug)]
pub(crate) struct PollPlan {
    pub poll: Arc<Poll>,
    /// Indexes into `PopRead::backlogs`.
    pub backlog_indexes: Vec<usize>,
    /// The poll's batch size, or less if its group is short of credit.
    pub messages_max: usize,
    /// Whether the client has repeated a pop with the same `attemptId`. It gets the messages of that attempt again.
    pub is_repeated_attempt: bool,
    /// Set if other members of the group have different filters.
    pub filters: Option<ReadFilters>,
}

#[derive(Debug)]
pub(crate) struct PoppedMessage {
    pub lease: Lease,
    /// For a redelivery, the checkpoint that held the message when the read began. `None` for an unread message.
    pub previous_checkpoint: Option<CheckpointId>,
    pub record: Bytes,
}

/// The messages that a poll has taken from one queue.
#[derive(Debug)]
pub(crate) struct QueueBatch {
    pub queue: GroupQueue,
    pub messages: Vec<PoppedMessage>,
    /// The offsets of the previously unread messages that the poll has taken or skipped.
    pub scanned: Range<QueueOffset>,
    /// In-flight messages that the store no longer has, or that the backlog's `retry_filter` rejects.
    pub undeliverable_offsets: Vec<QueueOffset>,
    /// The head that the backlog had, if the poll has stopped at a message for other members.
    pub stopped_from: Option<QueueOffset>,
}

/// The messages that a poll has taken from all of its queues.
#[derive(Debug)]
pub(crate) struct PollBatch {
    pub poll: Arc<Poll>,
    pub is_repeated_attempt: bool,
    pub queue_batches: Vec<QueueBatch>,
    /// The number of messages left in the poll's queues.
    pub remaining_messages: usize,
}

/// The result of one read.
#[derive(Debug)]
pub(crate) struct ReadResult {
    pub topic_group: TopicGroup,
    pub batches: Result<Vec<PollBatch>, String>,
    /// The places at which the read could not continue.
    pub obstacles: Vec<Obstacle>,
}

impl ReadResult {
    /// Returns the size of the messages that will be sent to `connection`.
    pub(crate) fn response_bytes_for(&self, connection: ConnectionId) -> usize {
        let batches = self.batches.iter().flatten().filter(|batch| batch.poll.recipient() == Some(connection));
        let messages = batches.flat_map(|batch| &batch.queue_batches).flat_map(|queue_batch| &queue_batch.messages);
        messages.map(|message| message.record.len()).sum()
    }
}

/// One planned store read for the polls of a group and topic. `run_id` identifies the run of the POP service that
/// requested it, so that the result can be ignored after the service has restarted.
#[derive(Debug)]
pub(crate) struct PopRead {
    pub run_id: u64,
    pub topic_group: TopicGroup,
    pub backlogs: Vec<QueueBacklog>,
    pub plans: Vec<PollPlan>,
    /// Whether the read waits for the archive, instead of reporting an obstacle.
    pub may_wait_for_archive: bool,
}

impl PopRead {
    pub(crate) fn new(run_id: u64, topic_group: TopicGroup) -> PopRead {
        PopRead { run_id, topic_group, backlogs: Vec::new(), plans: Vec::new(), may_wait_for_archive: false }
    }

    fn result_event<E: From<PopScanResult>>(
        &self,
        batches: Result<Vec<PollBatch>, String>,
        obstacles: Vec<Obstacle>,
    ) -> E {
        E::from(PopScanResult {
            run_id: self.run_id,
            output: ScanOutput::Messages(ReadResult { topic_group: self.topic_group.clone(), batches, obstacles }),
        })
    }
}

impl<E: From<PopScanResult>> Scan<E> for PopRead {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let mut reader = Reader::new(view, read_mode, self.may_wait_for_archive);
        let mut backlogs = self.backlogs.clone();
        let mut batches = Vec::with_capacity(self.plans.len());
        for PollPlan { poll, backlog_indexes, messages_max, is_repeated_attempt, filters } in &self.plans {
            (reader.messages_left, reader.response_bytes, reader.filters) = (*messages_max, 0, filters.as_ref());
            if !reader.can_continue() {
                break;
            }
            let mut batch = PollBatch {
                poll: Arc::clone(poll),
                is_repeated_attempt: *is_repeated_attempt,
                queue_batches: Vec::new(),
                remaining_messages: 0,
            };
            for backlog_index in backlog_indexes {
                let backlog = &mut backlogs[*backlog_index];
                let is_isolated = !is_repeated_attempt && backlog.needs_own_response(poll);
                let has_other_messages = reader.messages_left < *messages_max;
                if reader.can_continue() && backlog.can_serve(poll) && !(is_isolated && has_other_messages) {
                    let queue_batch = reader.take(backlog, poll)?;
                    if is_isolated && !queue_batch.messages.is_empty() {
                        reader.messages_left = 0;
                    }
                    batch.queue_batches.push(queue_batch);
                }
                batch.remaining_messages += backlog.len();
            }
            batches.push(batch);
        }
        Ok(self.result_event(Ok(batches), reader.obstacles))
    }

    fn is_filtering(&self) -> bool {
        self.plans.iter().any(|plan| plan.poll.sql_filter.is_some() || plan.filters.is_some())
    }

    fn messages_max(&self) -> Option<usize> {
        (!Scan::<E>::is_filtering(self)).then(|| self.backlogs.iter().map(QueueBacklog::len).sum())
    }

    fn failure_event(&self, reason: String) -> E {
        self.result_event(Err(reason), Vec::new())
    }

    fn recipients(&self) -> Vec<ConnectionId> {
        let mut connections: Vec<_> = self.plans.iter().filter_map(|plan| plan.poll.recipient()).collect();
        connections.sort_unstable();
        connections.dedup();
        connections
    }

    /// Reports congested connections (those without buffer space for responses) instead of waiting for them. The read
    /// serves a whole group, so one slow member must not delay it.
    fn postponed_event(&self, congested: Vec<ConnectionId>) -> Option<E> {
        Some(E::from(PopScanResult {
            run_id: self.run_id,
            output: ScanOutput::Congested(self.topic_group.clone(), congested),
        }))
    }
}

/// Repeats a read at an obstacle, waiting for the archive if necessary. The messages are discarded.
#[derive(Debug)]
pub(crate) struct Fetch {
    pub run_id: u64,
    pub topic_group: TopicGroup,
    pub obstacle: Obstacle,
    pub filters: Option<ReadFilters>,
}

#[derive(Debug)]
pub(crate) struct FetchResult {
    pub topic_group: TopicGroup,
    pub fetched: Obstacle,
    /// Where and why the read has failed, if it has. This can be beyond `fetched`.
    pub failure: Option<Obstacle>,
}

impl Fetch {
    fn result_event<E: From<PopScanResult>>(&self, failure: Option<Obstacle>) -> E {
        let result = FetchResult { topic_group: self.topic_group.clone(), fetched: self.obstacle.clone(), failure };
        E::from(PopScanResult { run_id: self.run_id, output: ScanOutput::Fetched(Box::new(result)) })
    }
}

impl<E: From<PopScanResult>> Scan<E> for Fetch {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let Obstacle { poll, backlog, .. } = &self.obstacle;
        let may_wait_for_archive = true;
        let mut reader = Reader::new(view, read_mode, may_wait_for_archive);
        (reader.messages_left, reader.filters) = (poll.messages_max, self.filters.as_ref());
        reader.take(&mut backlog.clone(), poll)?;
        Ok(self.result_event(reader.obstacles.pop()))
    }

    fn is_filtering(&self) -> bool {
        self.obstacle.poll.sql_filter.is_some() || self.filters.is_some()
    }

    fn failure_event(&self, reason: String) -> E {
        self.result_event(Some(Obstacle { error: Some(reason), ..self.obstacle.clone() }))
    }
}

/// A `PopRead` in progress, with its counts against the limits of the read and of the current poll.
struct Reader<'a> {
    view: &'a View,
    read_mode: ReadMode,
    /// Limits the work that this read spends on SQL92 filters.
    filter_budget: FilterBudget,
    bytes_read: usize,
    scanned_messages: i64,
    /// The number of messages that the current poll may still take.
    messages_left: usize,
    /// The size of the messages that the current poll has taken.
    response_bytes: usize,
    /// The filters of the current poll's group, if they differ.
    filters: Option<&'a ReadFilters>,
    /// Whether the next message of the current backlog is only for other members.
    has_stopped: bool,
    may_wait_for_archive: bool,
    obstacles: Vec<Obstacle>,
}

impl<'a> Reader<'a> {
    fn new(view: &'a View, read_mode: ReadMode, may_wait_for_archive: bool) -> Reader<'a> {
        Reader {
            view,
            read_mode,
            filter_budget: FilterBudget::new(read_mode),
            bytes_read: 0,
            scanned_messages: 0,
            messages_left: 0,
            response_bytes: 0,
            filters: None,
            has_stopped: false,
            may_wait_for_archive,
            obstacles: Vec::new(),
        }
    }

    /// Records that `backlog` could not be read, or returns the error if the whole read must be repeated on a thread
    /// that may wait.
    fn add_obstacle(&mut self, error: ReadError, poll: &Arc<Poll>, backlog: QueueBacklog) -> Result<(), ReadError> {
        let error = match error {
            ReadError::WouldBlock if self.read_mode == ReadMode::CacheOnly || self.may_wait_for_archive => {
                return Err(error);
            }
            ReadError::WouldBlock => None,
            ReadError::Failed(error) => Some(error.to_string()),
        };
        self.obstacles.push(Obstacle { poll: Arc::clone(poll), backlog, error });
        Ok(())
    }

    fn can_continue(&self) -> bool {
        // A failure ends the read, because each further one could take as long as the bucket's timeout.
        self.obstacles.last().is_none_or(|obstacle| obstacle.error.is_none())
            && !self.has_stopped
            && self.messages_left > 0
            && self.response_bytes < RESPONSE_BYTES_MAX
            && self.bytes_read < READ_BYTES_MAX
            && self.scanned_messages < SCANNED_MESSAGES_MAX
            && !self.filter_budget.is_spent()
    }

    /// Takes messages from a backlog for a poll: first the redeliveries, then unread messages.
    fn take(&mut self, backlog: &mut QueueBacklog, poll: &Arc<Poll>) -> Result<QueueBatch, ReadError> {
        let (start, mut undeliverable_offsets) = (backlog.unread.start, Vec::new());
        let mut messages = Vec::with_capacity(self.messages_left.min(backlog.len()));
        let is_blocked = |backlog: &QueueBacklog| poll.is_ordered && backlog.is_blocked;
        let head = backlog.head();
        while self.can_continue() && !backlog.redeliveries.is_empty() && !is_blocked(backlog) {
            let (id, lease) = backlog.redeliveries.remove(0);
            let record = match read_in_flight_message(self.view, &backlog.queue, &lease, self.read_mode) {
                Ok(record) => record,
                Err(error) => {
                    self.add_obstacle(error, poll, backlog.with(vec![(id, lease)], start..start))?;
                    backlog.is_blocked = true;
                    continue;
                }
            };
            let is_wanted = |record: &Bytes| {
                backlog.retry_filter.is_none()
                    || RecordView::parse(record, BodyCrc::Trust)
                        .is_ok_and(|parsed_record| backlog.accepts(&parsed_record))
            };
            match record.filter(is_wanted) {
                // Another user may have popped the message, or a forged handle may have created its lease. It stays in
                // flight for a consumer that may read it.
                Some(record) if !backlog.is_in_scope(poll, &record) => self.bytes_read += record.len(),
                // The client would acknowledge it without passing it to the application.
                Some(record) if self.is_for_other_members(&record)? => {
                    backlog.redeliveries.insert(0, (id, lease));
                    self.has_stopped = true;
                }
                // So large a record also ends the read. A later poll gets it.
                Some(record) if !fits_into_response(self.response_bytes, &record) => {
                    self.bytes_read += record.len();
                    backlog.redeliveries.insert(0, (id, lease));
                }
                Some(record) => {
                    self.bytes_read += record.len();
                    self.add_message(PoppedMessage { lease, previous_checkpoint: Some(id), record }, &mut messages);
                }
                None => undeliverable_offsets.push(lease.offset),
            }
        }
        while self.can_continue() && !backlog.unread.is_empty() && !is_blocked(backlog) {
            let next = match self.take_unread(backlog, poll, &mut messages) {
                Ok(next) => next,
                Err(error) => {
                    self.add_obstacle(error, poll, backlog.with(Vec::new(), backlog.unread.clone()))?;
                    backlog.unread.end = backlog.unread.start;
                    break;
                }
            };
            if next <= backlog.unread.start {
                break;
            }
            self.scanned_messages += next - backlog.unread.start;
            backlog.unread.start = next;
        }
        backlog.is_blocked |= poll.is_ordered && !messages.is_empty();
        Ok(QueueBatch {
            queue: backlog.queue.clone(),
            messages,
            scanned: start..backlog.unread.start,
            undeliverable_offsets,
            stopped_from: std::mem::take(&mut self.has_stopped).then_some(head),
        })
    }

    fn is_for_other_members(&mut self, record: &[u8]) -> Result<bool, ReadError> {
        let Some(filters) = self.filters else { return Ok(false) };
        let Ok(record) = RecordView::parse(record, BodyCrc::Trust) else { return Ok(false) };
        Ok(filters.claim(&record, &mut self.filter_budget)? == Claim::Other)
    }

    /// Decides about an unread message whose tag has a hash code that one of the filters selects.
    fn claim(&mut self, poll: &Poll, record: &RecordView<'_>) -> Result<Claim, ReadError> {
        match (self.filters, &poll.sql_filter) {
            (Some(filters), _) => filters.claim(record, &mut self.filter_budget),
            (None, Some(filter)) if !self.filter_budget.evaluate_and_charge(filter, record)? => Ok(Claim::Nobody),
            (None, _) => Ok(Claim::Own),
        }
    }

    /// Adds matching unread messages to `messages` and returns the offset at which to continue.
    fn take_unread(
        &mut self,
        backlog: &QueueBacklog,
        poll: &Poll,
        messages: &mut Vec<PoppedMessage>,
    ) -> Result<QueueOffset, ReadError> {
        let filters = self.filters;
        let matches_tag_code = |code| filters.map_or_else(|| poll.tags.matches(code), |it| it.may_match(code));
        let request = ReadRequest {
            topic: &backlog.queue.topic_group.topic,
            queue: backlog.queue.id,
            from: backlog.unread.start,
            max_messages: self.messages_left,
            max_bytes: RESPONSE_BYTES_MAX - self.response_bytes,
            filter: if poll.tags == TagFilter::All { None } else { Some(&matches_tag_code) },
        };
        let read = self.view.read(&request, self.read_mode)?;
        self.bytes_read += read.bytes;
        for record in read.messages {
            let Ok(parsed_record) = RecordView::parse(&record, BodyCrc::Trust) else { continue };
            if !backlog.accepts(&parsed_record) {
                continue;
            }
            let offset = lmq::offset_in(&parsed_record, request.topic);
            match poll.scope.select(&backlog.queue.topic_group.group, request.topic, parsed_record.properties) {
                Selection::Deliver => {}
                Selection::Skip => continue,
                Selection::Withhold => return Ok(offset),
            }
            if !fits_into_response(self.response_bytes, &record) {
                return Ok(offset);
            }
            // After an offset reset, a message may be both in flight and unread.
            let is_taken = messages.iter().any(|message| message.lease.offset == offset);
            let next_offset = offset + 1;
            let claim = if is_taken { Claim::Nobody } else { self.claim(poll, &parsed_record)? };
            match claim {
                Claim::Own => {
                    let lease = Lease { offset, physical_offset: parsed_record.physical_offset, ..Lease::default() };
                    self.add_message(PoppedMessage { lease, previous_checkpoint: None, record }, messages);
                }
                Claim::Other => {
                    self.has_stopped = true;
                    return Ok(offset);
                }
                Claim::Nobody => {}
            }
            if self.filter_budget.is_spent() {
                return Ok(next_offset.max(request.from + 1).min(read.next));
            }
        }
        Ok(read.next)
    }

    /// Counts `message` against the current poll's limits and inserts it into `messages` in queue offset order.
    fn add_message(&mut self, message: PoppedMessage, messages: &mut Vec<PoppedMessage>) {
        self.messages_left -= 1;
        self.response_bytes += message.record.len();
        let index = messages.partition_point(|other| other.lease.offset < message.lease.offset);
        messages.insert(index, message);
    }
}

/// Reads the record of an in-flight message. Returns `None` if it has expired or is corrupt.
pub(super) fn read_in_flight_message(
    view: &View,
    queue: &GroupQueue,
    lease: &Lease,
    read_mode: ReadMode,
) -> Result<Option<Bytes>, ReadError> {
    let read = |topic, id, offset| {
        let scanned = view.scan_queue(topic, id, offset, ScanLimit { messages: 1, bytes: 1 }, read_mode)?;
        record_at(scanned, offset, view.queue_range(topic, id).max)
    };
    let topic = &queue.topic_group.topic;
    let original = read(topic, queue.id, lease.offset);
    // An in-flight message is copied to the internal topic `POP_KEPT` before retention deletes its file.
    let Some(copy_offset) = lease.retention_copy_offset else { return original };
    let read_copy = || read(topic_name::POP_KEPT, QueueId(0), copy_offset);
    match original {
        // The copy is in the commit log but not yet in the consume queue. Fail the read instead of returning `None`,
        // which would report the message as lost.
        Ok(None) if copy_offset >= view.queue_range(topic_name::POP_KEPT, QueueId(0)).max => Err(ReadError::WouldBlock),
        Ok(None) => read_copy(),
        // These reads do not wait for the archive, so without the copy its file could never be released.
        Err(error) if view.is_archived(topic, queue.id, lease.offset) => read_copy()?.map(Some).ok_or(error),
        original => original,
    }
}

/// Returns the record that a scan from `offset` has found in a queue that ends at `max`. An acting master may truncate
/// its log during the scan, which then makes no progress. That does not show that the message is gone.
fn record_at(scanned: QueueScan, offset: QueueOffset, max: QueueOffset) -> Result<Option<Bytes>, ReadError> {
    if scanned.next <= offset && offset < max {
        return Err(ReadError::WouldBlock);
    }
    Ok(scanned.entries.into_iter().find(|entry| entry.offset == offset).and_then(|entry| entry.record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_scan_does_not_report_a_message_as_lost() {
        let read = |next: i64, max: i64| {
            record_at(QueueScan { entries: Vec::new(), next: QueueOffset(next) }, QueueOffset(5), QueueOffset(max))
        };
        assert!(matches!(read(5, 9), Err(ReadError::WouldBlock)));
        assert!(matches!(read(9, 9), Ok(None)), "the message has expired");
        assert!(matches!(read(5, 5), Ok(None)), "the message was truncated");
    }
}

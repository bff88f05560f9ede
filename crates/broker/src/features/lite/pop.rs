//! POP_LITE_MESSAGE (200070): a long poll that waits until one of its client's queues has messages (Java:
//! `PopLiteMessageProcessor`). A lite consumer's NOTIFICATION (200054) waits in the same way, but takes no messages.
//!
//! The broker first *leases* messages to the poll: it records them as in flight and blocks their queue for the group.
//! It then reads them from the store. Nothing is delivered until the *journal* of lite topic deletions (`journal.rs`)
//! has been replayed.
//!
//! Each lite topic is stored as one queue, and a `pair` is a queue name with a consumer group. A queue is *ready* if it
//! may have messages for a client, and a consumer is *woken* if it has a new poll or a new ready queue. A *wildcard*
//! subscription covers all lite topics of a parent topic. A `Scan` is a store read that runs outside the turn.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lite::PopLiteResponse;
use mqcontainer_protocol::headers::pop::NotificationResponse;
use mqcontainer_protocol::ids::{Millis, Moment, QueueOffset};
use mqcontainer_protocol::lite;
use mqcontainer_protocol::pop::ORDERED_REVIVE_QUEUE;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{LMQ_QUEUE_ID, QueueScan, ReadError, ReadMode, ScanLimit, View};

use super::inflight::{InFlightMessage, QueueLease};
use super::ready_queues::WildcardListing;
use super::subscriptions::{LiteConsumer, PollAttempt};
use super::{Lite, LiteContext, LiteEffect, ReadOutcome};
use crate::basics::error::Error;
use crate::basics::request::{RequestId, fits_into_response};
use crate::basics::scan::Scan;
use crate::tables::offsets::TopicGroup;
use crate::tables::rate::Claimant;

/// A response takes no more messages once it has reached this size.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// The maximum number of queues that one turn examines for all polls together. The next turn continues the work.
pub(super) const QUEUES_EXAMINED_PER_TURN_MAX: usize = 2_000;
/// How long a poll stays suspended past its deadline if unfinished work may still find messages for it. Such work is
/// replaying the journal, listing the queues of a wildcard subscription, or serving woken consumers.
const POLL_GRACE_MILLIS: i64 = 1_000;

/// The pause before a queue is read again whose next message awaits repair.
const REPAIR_RETRY_MILLIS: i64 = 500;

/// A validated long poll. `topic` is the parent topic.
#[derive(Clone, Debug)]
pub(crate) struct LitePoll {
    pub(crate) request_id: RequestId,
    pub(crate) connection: ConnectionId,
    pub(crate) topic: Arc<str>,
    /// 0 for a NOTIFICATION.
    pub(crate) messages_max: usize,
    /// Whether the group is ordered, so that its consumers stop at a message that they cannot process.
    pub(crate) is_ordered: bool,
    /// Whether all messages of the response must come from one lite topic.
    pub(crate) is_single_queue: bool,
    pub(crate) invisible_millis: i64,
    pub(crate) deadline: Moment,
    /// Replaces `deadline` once the poll has to wait for the credit of its group. It is later only for a short poll time.
    pub(crate) credit_deadline: Moment,
    /// The client's `attemptId`. A client repeats it when it retries a poll whose response it did not receive.
    pub(crate) attempt_id: Option<String>,
}

impl LitePoll {
    fn is_notification(&self) -> bool {
        self.messages_max == 0
    }

    pub(super) fn response(&self, code: i32, pop_time: Millis, reconsume_counts: Option<&str>) -> Command {
        let mut response = Command { code, ..Command::default() };
        PopLiteResponse {
            pop_time,
            invisible_time: self.invisible_millis,
            revive_qid: ORDERED_REVIVE_QUEUE,
            order_count_info: reconsume_counts,
        }
        .encode(&mut response.ext);
        response
    }
}

/// Suspended long polls. The admission limit for fetch requests bounds their number.
#[derive(Default)]
pub(crate) struct SuspendedPolls {
    /// The polls by consumer and request. The request id is always `Some`; `None` only serves as a range bound.
    waiting: BTreeMap<(LiteConsumer, Option<RequestId>), LitePoll>,
    by_deadline: BTreeMap<(Moment, RequestId), LiteConsumer>,
    by_connection: BTreeMap<(ConnectionId, RequestId), LiteConsumer>,
}

impl SuspendedPolls {
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.by_deadline.keys().next().map(|(deadline, _)| *deadline)
    }

    fn insert(&mut self, consumer: &LiteConsumer, poll: LitePoll) {
        self.by_deadline.insert((poll.deadline, poll.request_id), consumer.clone());
        self.by_connection.insert((poll.connection, poll.request_id), consumer.clone());
        self.waiting.insert((consumer.clone(), Some(poll.request_id)), poll);
    }

    fn remove(&mut self, consumer: LiteConsumer, request_id: RequestId) -> Option<LitePoll> {
        let poll = self.waiting.remove(&(consumer, Some(request_id)))?;
        self.by_deadline.remove(&(poll.deadline, request_id));
        self.by_connection.remove(&(poll.connection, request_id));
        Some(poll)
    }

    /// Returns the first consumer after `previous` that is in the same group and has a poll.
    fn next_in_group(&self, previous: &LiteConsumer) -> Option<LiteConsumer> {
        let after_previous = Excluded((previous.clone(), Some(RequestId(u64::MAX))));
        let ((consumer, _), _) = self.waiting.range((after_previous, Unbounded)).next()?;
        (consumer.group == previous.group).then(|| consumer.clone())
    }

    /// Removes and returns a consumer's newest poll. That poll is served first, because a client that polls again may
    /// have abandoned its older polls.
    fn take_newest(&mut self, consumer: &LiteConsumer) -> Option<LitePoll> {
        let mut polls = self.waiting.range((consumer.clone(), None)..=(consumer.clone(), Some(RequestId(u64::MAX))));
        let request_id = polls.next_back()?.1.request_id;
        self.remove(consumer.clone(), request_id)
    }

    /// Sends an empty response to each poll whose deadline is at or before `time`.
    pub(super) fn expire_until(&mut self, context: &mut LiteContext<'_>, time: Moment) {
        while self.next_deadline().is_some_and(|deadline| deadline <= time)
            && let Some(((_, id), consumer)) = self.by_deadline.pop_first()
        {
            self.remove(consumer, id).iter().for_each(|poll| respond_empty(context, poll));
        }
    }

    /// Sends an empty response to each poll of a connection, for one group or for all.
    pub(crate) fn release_connection(
        &mut self,
        context: &mut LiteContext<'_>,
        connection: ConnectionId,
        group: Option<&str>,
    ) {
        let polls = self.by_connection.range((connection, RequestId(0))..=(connection, RequestId(u64::MAX)));
        let polls = polls.filter(|(_, consumer)| group.is_none_or(|group| *consumer.group == *group));
        for (consumer, id) in polls.map(|((_, id), consumer)| (consumer.clone(), *id)).collect::<Vec<_>>() {
            self.remove(consumer, id).iter().for_each(|poll| respond_empty(context, poll));
        }
    }

    /// Sends an empty response to each poll that `should_release` selects.
    pub(crate) fn release(
        &mut self,
        context: &mut LiteContext<'_>,
        should_release: impl Fn(&LiteConsumer, &LitePoll) -> bool,
    ) {
        for (_, poll) in self.waiting.extract_if(.., |(consumer, _), poll| should_release(consumer, poll)) {
            self.by_deadline.remove(&(poll.deadline, poll.request_id));
            self.by_connection.remove(&(poll.connection, poll.request_id));
            respond_empty(context, &poll);
        }
    }
}

fn respond_to_notification(context: &mut LiteContext<'_>, poll: &LitePoll, has_msg: bool) {
    let mut response = Command { code: response::SUCCESS, ..Command::default() };
    NotificationResponse { has_msg, polling_full: false }.encode(&mut response.ext);
    context.effects.push(LiteEffect::Reply { to: poll.request_id, response });
}

fn respond_empty(context: &mut LiteContext<'_>, poll: &LitePoll) {
    if poll.is_notification() {
        return respond_to_notification(context, poll, false);
    }
    let response = poll.response(response::POLLING_TIMEOUT, context.broker.time.wall, None);
    context.effects.push(LiteEffect::Reply { to: poll.request_id, response });
}

/// A read of the messages leased to a poll. Each entry of `queues` is (queue and group, first offset, message count).
#[derive(Clone, Debug)]
pub(crate) struct LeasedRead {
    consumer: LiteConsumer,
    poll: LitePoll,
    queues: Vec<(TopicGroup, QueueOffset, usize)>,
    /// The credit that the read has taken from a limited group.
    credit: usize,
}

/// A finished read, with the messages of each of its queues or the reason why it failed. A queue has `None` if its
/// next message awaits repair.
#[derive(Debug)]
pub(crate) struct PopResult(Box<LeasedRead>, Result<Vec<Option<QueueScan>>, String>);

impl PopResult {
    /// Returns the total size of the records that were read.
    pub(super) fn bytes(&self) -> usize {
        let entries = self.1.iter().flatten().flatten().flat_map(|queue_scan| &queue_scan.entries);
        entries.flat_map(|entry| &entry.record).map(bytes::Bytes::len).sum()
    }
}

impl<E: From<ReadOutcome>> Scan<E> for LeasedRead {
    fn recipients(&self) -> Vec<ConnectionId> {
        vec![self.poll.connection]
    }

    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let (mut queue_scans, mut bytes_read) = (Vec::new(), 0);
        for (pair, from, count) in &self.queues {
            let bytes_left = RESPONSE_BYTES_MAX.saturating_sub(bytes_read);
            let limit = ScanLimit { messages: if bytes_left == 0 { 0 } else { *count }, bytes: bytes_left };
            let mut queue_scan = match view.scan_queue(&pair.topic, LMQ_QUEUE_ID, *from, limit, read_mode) {
                Err(error) if error.is_awaiting_repair() => {
                    queue_scans.push(None);
                    continue;
                }
                scan => scan?,
            };
            bytes_read +=
                queue_scan.entries.iter().flat_map(|entry| &entry.record).map(bytes::Bytes::len).sum::<usize>();
            // A scan includes the record that exceeds its limit. If that is too large, the next poll gets it.
            let overflows = |record: &[u8]| !fits_into_response(bytes_read - record.len(), record);
            if let Some(last) = queue_scan.entries.pop_if(|last| last.record.as_deref().is_some_and(overflows)) {
                queue_scan.next = last.offset;
            }
            queue_scans.push(Some(queue_scan));
        }
        Ok(ReadOutcome::Popped(PopResult(Box::new(self.clone()), Ok(queue_scans))).into())
    }

    fn failure_event(&self, reason: String) -> E {
        ReadOutcome::Popped(PopResult(Box::new(self.clone()), Err(reason))).into()
    }
}

impl Lite {
    /// Registers a new poll. If it has the same `attemptId` as the client's last poll that leased messages, that poll's
    /// response was lost, and its messages are delivered again.
    pub(crate) fn register_poll(&mut self, context: &mut LiteContext<'_>, consumer: LiteConsumer, poll: LitePoll) {
        let now = context.broker.time;
        if let Some(subscriber) = self.subscriptions.subscribers.get_mut(&consumer) {
            (subscriber.connection, subscriber.last_contact) = (Some(poll.connection), now);
            if let Some(lost_attempt) =
                subscriber.last_attempt.take_if(|last| Some(&last.attempt_id) == poll.attempt_id.as_ref())
            {
                // Make the messages visible again. The lost delivery does not count as an attempt.
                for pair in &lost_attempt.topic_groups {
                    self.change_lease(context, pair, Some(lost_attempt.pop_request_id), |lease| {
                        lease.redeliver_without_counting(now.steady)
                    });
                }
            }
        }
        self.polls.insert(&consumer, poll);
        self.subscriptions.woken_consumers.insert(consumer);
    }

    /// Matches suspended polls with ready queues, and expires leases and polls.
    pub(crate) fn serve_polls(&mut self, context: &mut LiteContext<'_>) {
        let now = context.broker.time.steady;
        while let Some(pair) = self.leases.take_expired(now) {
            self.subscriptions.mark_ready(&pair.topic, Some(&pair.group));
        }
        while let Some(wildcard) = self.subscriptions.wildcards_awaiting_queue_list.pop_first() {
            self.wildcard_lookups_in_flight += 1;
            context
                .effects
                .push(LiteEffect::ListQueues(Arc::new(WildcardListing { generation: self.generation, wildcard })));
        }
        let examined_limit = self.queue_check_count + QUEUES_EXAMINED_PER_TURN_MAX;
        while self.journal.is_replayed()
            && self.queue_check_count < examined_limit
            && let Some(consumer) = self.subscriptions.woken_consumers.pop_first()
        {
            self.serve_consumer(context, &consumer, examined_limit);
            if self.queue_check_count == examined_limit {
                self.subscriptions.woken_consumers.insert(consumer);
            }
        }
        while self.journal.is_replayed()
            && self.queue_check_count < examined_limit
            && let Some(wildcard) = self.subscriptions.woken_wildcards.pop_first()
        {
            self.serve_wildcard(context, wildcard, examined_limit);
        }
        self.polls.expire_until(context, now.plus(-self.poll_grace_millis()));
    }

    /// Serves a consumer's polls until one gets no messages. `examined_limit` is the value of `queue_check_count`, the
    /// running count of examined queues, at which this turn must stop.
    fn serve_consumer(&mut self, context: &mut LiteContext<'_>, consumer: &LiteConsumer, examined_limit: usize) {
        let is_limited = context.throttles.is_limited(&consumer.group);
        while let Some(poll) = self.polls.take_newest(consumer) {
            let must_check = is_limited || poll.is_notification();
            if must_check && !self.has_messages(context, consumer, &poll.topic, examined_limit) {
                return self.polls.insert(consumer, poll);
            }
            let Some(credit) = (if is_limited { take_credit(context, consumer, &poll) } else { Some(0) }) else {
                return self.polls.insert(consumer, LitePoll { deadline: poll.credit_deadline, ..poll });
            };
            if poll.is_notification() {
                context.throttles.refund(&consumer.group, credit);
                respond_to_notification(context, &poll, true);
                continue;
            }
            let messages_max = if is_limited { credit } else { poll.messages_max };
            let queues = self.lease_messages(context, consumer, &poll, messages_max, examined_limit);
            let leased_count: usize = queues.iter().map(|(.., count)| count).sum();
            context.throttles.refund(&consumer.group, credit.saturating_sub(leased_count));
            if queues.is_empty() {
                return self.polls.insert(consumer, poll);
            }
            let leased_read = LeasedRead { consumer: consumer.clone(), poll, queues, credit: credit.min(leased_count) };
            context.effects.push(LiteEffect::ReadMessages(Arc::new(leased_read)));
        }
    }

    /// Serves the consumers of a group with a wildcard subscription one by one, and stops as soon as the group has no
    /// ready queue left. The cost of delivering a message therefore does not depend on the size of the group.
    fn serve_wildcard(&mut self, context: &mut LiteContext<'_>, wildcard: TopicGroup, examined_limit: usize) {
        // No subscriber has an empty client id, so this sorts before all subscribers of the group.
        let mut previous = LiteConsumer { group: Arc::clone(&wildcard.group), client: Arc::default() };
        while self.subscriptions.wildcard_has_ready_queues(&wildcard)
            && let Some(consumer) = self.polls.next_in_group(&previous)
        {
            if self.queue_check_count == examined_limit {
                self.subscriptions.woken_wildcards.insert(wildcard);
                return;
            }
            // Its grant wakes a consumer that waits for credit. Examining thousands of them would use up every turn.
            if !context.throttles.has_claim(&consumer.group, &Claimant::Lite { client: Arc::clone(&consumer.client) }) {
                self.serve_consumer(context, &consumer, examined_limit);
            }
            if self.queue_check_count == examined_limit {
                self.subscriptions.woken_consumers.insert(consumer.clone());
            }
            previous = consumer;
        }
    }

    /// Returns how long polls stay suspended past their deadlines: 0, unless the broker is still checking for messages.
    pub(super) fn poll_grace_millis(&self) -> i64 {
        let is_up_to_date = self.journal.is_replayed()
            && self.wildcard_lookups_in_flight == 0
            && !self.subscriptions.has_woken_consumers();
        if is_up_to_date { 0 } else { POLL_GRACE_MILLIS }
    }

    /// Returns whether a pop would find messages. The queue that has them stays ready and keeps its turn.
    fn has_messages(
        &mut self,
        context: &LiteContext<'_>,
        consumer: &LiteConsumer,
        parent: &str,
        examined_limit: usize,
    ) -> bool {
        let Some(ready_queues) = self.subscriptions.ready_queues_for(consumer, parent) else { return false };
        while self.queue_check_count < examined_limit
            && let Some(topic) = ready_queues.peek_next()
        {
            self.queue_check_count += 1;
            let pair = TopicGroup { topic, group: Arc::clone(&consumer.group) };
            let is_of_parent = lite::parent_or_self(&pair.topic) == parent;
            let is_blocked = self.leases.is_blocked(&pair, context.broker.time.steady);
            if is_of_parent && !is_blocked && unconsumed_range(context, &pair).is_some() {
                return true;
            }
            ready_queues.remove(&pair.topic);
            if !is_of_parent {
                ready_queues.defer(pair.topic);
            }
        }
        false
    }

    /// Leases up to `messages_max` messages to a poll, until the count of examined queues reaches `examined_limit`.
    /// Returns them in the form of `LeasedRead::queues`.
    fn lease_messages(
        &mut self,
        context: &mut LiteContext<'_>,
        consumer: &LiteConsumer,
        poll: &LitePoll,
        messages_max: usize,
        examined_limit: usize,
    ) -> Vec<(TopicGroup, QueueOffset, usize)> {
        let (now, mut messages_left, mut queues) = (context.broker.time, messages_max, Vec::new());
        let pop_time = self.leases.clock.issue(now.wall);
        let Some(ready_queues) = self.subscriptions.ready_queues_for(consumer, &poll.topic) else {
            return queues;
        };
        while messages_left > 0
            && self.queue_check_count < examined_limit
            && let Some(topic) = ready_queues.peek_next()
        {
            let pair = TopicGroup { topic, group: Arc::clone(&consumer.group) };
            // In a shared response, a message that keeps failing would use up the attempts of the queues after it.
            let is_isolated = poll.is_single_queue || poll.is_ordered && self.leases.is_retry_due(&pair, now.steady);
            if is_isolated && !queues.is_empty() {
                break;
            }
            ready_queues.take_next();
            self.queue_check_count += 1;
            let Some((from, end)) =
                unconsumed_range(context, &pair).filter(|_| !self.leases.is_blocked(&pair, now.steady))
            else {
                continue;
            };
            if *lite::parent_or_self(&pair.topic) != *poll.topic || !commit_start_offset(context, &pair, from) {
                ready_queues.defer(pair.topic);
                continue;
            }
            let previous_lease = self.leases.remove(&pair).filter(|lease| from < lease.end);
            // If the previous lease still has unacknowledged messages, deliver only up to the end of that lease, so
            // that no newer message overtakes them.
            let end = previous_lease.as_ref().map_or(end, |lease| lease.end.min(end));
            let to_in_flight = |offset| {
                let earlier =
                    previous_lease.iter().flat_map(|lease| &lease.unacked).find(|in_flight| in_flight.offset == offset);
                // In an ordered group, the later messages have only waited for the first.
                let earlier = earlier.filter(|_| !poll.is_ordered || offset == from);
                InFlightMessage {
                    offset,
                    deliveries: earlier.map_or(0, |in_flight| in_flight.deliveries).saturating_add(1),
                    visible_at: now.steady.plus(poll.invisible_millis),
                    first_pop_time: pop_time,
                    last_pop_time: pop_time,
                }
            };
            let in_flight: Vec<InFlightMessage> =
                (from.0..end.0).take(messages_left).map(QueueOffset).map(to_in_flight).collect();
            let (count, end) = (in_flight.len(), in_flight.last().map_or(from, |last| last.offset + 1));
            self.leases.insert(
                &pair,
                QueueLease {
                    unacked: in_flight,
                    end,
                    pop_request_id: Some(poll.request_id),
                    is_being_read: true,
                    client: Arc::clone(&consumer.client),
                },
            );
            messages_left = if is_isolated { 0 } else { messages_left - count };
            queues.push((pair, from, count));
        }
        if let Some(id) = poll.attempt_id.clone().filter(|_| !queues.is_empty())
            && let Some(subscriber) = self.subscriptions.subscribers.get_mut(consumer)
        {
            subscriber.last_attempt = Some(PollAttempt {
                attempt_id: id,
                pop_request_id: poll.request_id,
                topic_groups: queues.iter().map(|(pair, ..)| pair.clone()).collect(),
            });
        }
        queues
    }

    /// Responds to a poll once its leased messages are read. A message that no longer exists, is for another group or
    /// does not fit in the response is removed from its lease.
    pub(crate) fn on_pop_result(
        &mut self,
        context: &mut LiteContext<'_>,
        PopResult(leased_read, queue_scans): PopResult,
    ) {
        let LeasedRead { consumer, poll, queues, credit } = *leased_read;
        let now = context.broker.time;
        // If the journal has records that are not replayed yet, a lite topic may have been deleted and recreated during
        // the read, so the messages read may not be the leased ones. In that case, or if the read failed, make the
        // leased messages visible again.
        let may_be_stale = self.is_serving && !self.journal.is_replayed();
        if may_be_stale || queue_scans.is_err() {
            context.throttles.refund(&consumer.group, credit);
            for (pair, ..) in &queues {
                self.change_lease(context, pair, Some(poll.request_id), |lease| {
                    lease.redeliver_without_counting(now.steady)
                });
            }
        }
        let queue_scans = match queue_scans {
            Ok(_) if may_be_stale => {
                self.polls.insert(&consumer, poll);
                self.subscriptions.woken_consumers.insert(consumer);
                return;
            }
            Ok(queue_scans) => queue_scans,
            Err(reason) => {
                let response = Error::Read { reason }.to_response();
                return context.effects.push(LiteEffect::Reply { to: poll.request_id, response });
            }
        };
        let pop_time = self.leases.clock.issue(now.wall);
        let (mut body, mut reconsume_counts) = (Vec::new(), Vec::new());
        for ((pair, ..), queue_scan) in queues.iter().zip(queue_scans) {
            self.change_lease(context, pair, Some(poll.request_id), |lease| {
                let Some(queue_scan) = queue_scan else {
                    // The lease blocks this queue, so that the next polls read the others.
                    return lease.redeliver_without_counting(now.steady.plus(REPAIR_RETRY_MILLIS));
                };
                lease.end = lease.end.min(queue_scan.next);
                lease.is_being_read = false;
                lease.unacked.retain_mut(|in_flight| {
                    // Restart the invisible time, because backpressure on the connection may have delayed the read.
                    (in_flight.first_pop_time, in_flight.last_pop_time) = (pop_time, pop_time);
                    in_flight.visible_at = now.steady.plus(poll.invisible_millis);
                    let entry = queue_scan.entries.iter().find(|entry| entry.offset == in_flight.offset);
                    let record = entry.and_then(|entry| entry.record.as_ref());
                    let Some(record) = record.filter(|record| is_for_group(record, &pair.group)) else { return false };
                    body.extend_from_slice(record);
                    reconsume_counts.push(in_flight.deliveries.saturating_sub(1).to_string());
                    true
                });
            });
        }
        context.throttles.refund(&consumer.group, credit.saturating_sub(reconsume_counts.len()));
        if reconsume_counts.is_empty() {
            return respond_empty(context, &poll);
        }
        context.stats.record_delivery(
            now.steady,
            &poll.topic,
            &consumer.group,
            reconsume_counts.len() as u64,
            body.len() as u64,
        );
        context.stats.delivered.add(now.steady, reconsume_counts.len() as u64);
        let response = Command {
            body: body.into(),
            ..poll.response(response::SUCCESS, pop_time, Some(&reconsume_counts.join(";")))
        };
        context.effects.push(LiteEffect::Reply { to: poll.request_id, response });
    }

    /// Applies `change` to a group's lease and updates the consumer offset to match. Does nothing if there is no lease,
    /// or if `pop_request_id` is given and the lease belongs to another poll.
    pub(super) fn change_lease(
        &mut self,
        context: &mut LiteContext<'_>,
        pair: &TopicGroup,
        pop_request_id: Option<RequestId>,
        change: impl FnOnce(&mut QueueLease),
    ) {
        let has_matching_lease = self
            .leases
            .get(pair)
            .is_some_and(|lease| pop_request_id.is_none_or(|poll| Some(poll) == lease.pop_request_id));
        let Some(mut lease) = has_matching_lease.then(|| self.leases.remove(pair)).flatten() else { return };
        let previous_offset = lease.consumer_offset();
        change(&mut lease);
        if lease.consumer_offset() != previous_offset {
            context.offsets.commit(
                context.broker.time.wall,
                &pair.topic,
                &pair.group,
                LMQ_QUEUE_ID,
                lease.consumer_offset(),
            );
        }
        if lease.unacked.is_empty() {
            self.subscriptions.mark_ready(&pair.topic, Some(&pair.group));
        }
        self.leases.insert(pair, lease);
    }
}

/// Returns how many messages a poll of a limited group may take, or `None` if it must wait. A notification takes its
/// turn too, because its client would otherwise be told of messages that it cannot get.
fn take_credit(context: &mut LiteContext<'_>, consumer: &LiteConsumer, poll: &LitePoll) -> Option<usize> {
    let claimant = Claimant::Lite { client: Arc::clone(&consumer.client) };
    context.throttles.take(context.broker.time.steady, &consumer.group, claimant, poll.messages_max.max(1))
}

/// Returns false for another group's resent dead letter.
fn is_for_group(record: &[u8], group: &str) -> bool {
    let record = RecordView::parse(record, BodyCrc::Trust).ok();
    record.and_then(|record| record.property(key::RESENT_TO_GROUP)).is_none_or(|addressee| addressee == group)
}

/// Returns the offset range that a group has yet to consume in a queue. A group without an offset starts at the oldest
/// message. In Java, it starts at the newest one if retention has already deleted messages of the queue. Java's rule
/// would skip messages on failover, because replicas delete files at different times.
fn unconsumed_range(context: &LiteContext<'_>, pair: &TopicGroup) -> Option<(QueueOffset, QueueOffset)> {
    let range = context.broker.view.queue_range(&pair.topic, LMQ_QUEUE_ID);
    let committed = context.offsets.committed(pair, LMQ_QUEUE_ID).unwrap_or_default();
    let from = if context.broker.view.awaits_old_messages() { committed } else { committed.max(range.min) };
    (from < range.max).then_some((from, range.max))
}

/// Commits `from` as the group's offset. Returns `false` if the commit is ignored, because the offset table is full or
/// an offset reset is pending.
fn commit_start_offset(context: &mut LiteContext<'_>, pair: &TopicGroup, from: QueueOffset) -> bool {
    context.offsets.committed(pair, LMQ_QUEUE_ID) == Some(from)
        || context.offsets.commit(context.broker.time.wall, &pair.topic, &pair.group, LMQ_QUEUE_ID, from)
}

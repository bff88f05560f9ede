//! Which polls of a group are served next, from which queues, in which order.

use std::sync::Arc;

use super::Context;
use super::PopEffect;
use super::long_poll::{Kind, Poll, Reading, Waiting, popped};
use super::reader::{NewQueue, ReadMessages, Route, Supply};
use super::requests::{check_readable, nothing};
use super::service::Tenure;
use crate::broker::filter::retry;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::inflight::{Cursor, GroupQueue};
use crate::config;
use crate::protocol::body::group::SubscriptionGroupConfig;
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::protocol::pop::BATCH_MAX;
use crate::protocol::topic_name;

/// Reads of one broker at a time.
const READS_MAX: usize = 32;

/// Polls that one read serves.
const ROUTES_MAX: usize = 32;

/// Nothing is read while answers with so many bytes wait for the log.
const WAITING_BYTES_MAX: usize = 32 << 20;

/// A poll that has waited for room so long after its time gets no messages: its client has probably given up.
const CONGESTED_OVERTIME_MILLIS: i64 = 2_000;

/// A group gets no new messages of a queue while more than these are in flight.
const IN_FLIGHT_MAX: usize = 100_000;

/// Has no divisor in common with 100, so that turns times this go through all percents, well mixed.
const PERCENT_STEP: usize = 61;

/// Whether a group has as many messages of a queue in flight as it may.
pub(super) fn is_saturated(cursor: &Cursor, options: &config::Pop) -> bool {
    cursor.in_flight() > if options.limits_in_flight { options.in_flight_threshold } else { IN_FLIGHT_MAX }
}

impl Tenure {
    pub fn may_read(&self) -> bool {
        self.polls.reads < READS_MAX && self.journal.waiting_bytes < WAITING_BYTES_MAX
    }

    pub fn serve_polls(&mut self, cx: &mut Context<'_>) {
        self.polls.wake_overdue(cx.turn.time.steady);
        while self.may_read()
            && let Some(pair) = self.polls.next_woken()
        {
            // The end of a read wakes its group again.
            if self.polls.get(&pair).is_some_and(|subscription| subscription.reading == Reading::No) {
                self.serve(&pair, cx);
            }
        }
    }

    fn serve(&mut self, pair: &TopicGroup, cx: &mut Context<'_>) {
        let (_, topic, group) = match check_readable(&pair.topic, &pair.group, cx) {
            Ok(found) => found,
            Err(error) => {
                let polls = self.polls.take(pair, &|_| true);
                return cx
                    .effects
                    .extend(polls.iter().map(|poll| PopEffect::Reply { to: poll.to, response: error.to_response() }));
            }
        };
        let mut read = ReadMessages::new(self.number, pair.clone());
        if !self.plan_repetition(&mut read) {
            read.supplies = self.supplies(pair, &topic, &mut read.new_queues, cx);
            // No poll is told that there is nothing before the group has a cursor in every queue.
            if read.new_queues.is_empty() {
                self.plan_routes(&mut read, priority_percent(&topic, &group), cx);
            }
        }
        if let Some(subscription) = self.polls.get_mut(pair).filter(|_| !read.is_empty()) {
            subscription.reading = Reading::Yes;
            self.polls.reads += 1;
            cx.effects.push(PopEffect::Scan(Arc::new(read)));
        }
    }

    /// A poll whose attempt has got messages before gets those, and has the read to itself.
    fn plan_repetition(&mut self, read: &mut ReadMessages) -> bool {
        let Some(subscription) = self.polls.get_mut(&read.pair) else { return false };
        for Waiting { poll, may_repeat, .. } in subscription.waiting.iter_mut().filter(|waiting| waiting.may_repeat) {
            if poll.recipient().is_some_and(|connection| self.congested.contains_key(&connection)) {
                continue;
            }
            for (id, checkpoint) in poll.attempt.iter().flat_map(|attempt| self.leases.of_attempt(attempt)) {
                let queue = &checkpoint.stamp.queue;
                let is_retry = queue.pair.topic != read.pair.topic;
                if popped(&queue.pair) != read.pair || !poll.reads(queue.id, is_retry) {
                    continue;
                }
                let known = read.supplies.iter().position(|supply| supply.queue == *queue);
                let index = known.unwrap_or_else(|| {
                    let next = self.leases.cursor(queue).map(|cursor| cursor.next).unwrap_or_default();
                    read.supplies.push(Supply::new(queue.clone(), is_retry, next..next));
                    read.supplies.len() - 1
                });
                read.supplies[index].again.extend(checkpoint.leases.iter().map(|lease| (id, *lease)));
                read.supplies[index].again.sort_by_key(|(_, lease)| lease.offset);
            }
            *may_repeat = !read.supplies.is_empty();
            if *may_repeat {
                let stops = (0..read.supplies.len()).collect();
                read.routes.push(Route { poll: Arc::clone(poll), stops, is_repetition: true });
                return true;
            }
        }
        false
    }

    /// The queues that have something for the group: those of the topic by their ids, then those of its retry topics.
    /// Queues in which the group's first offset has to be read from disk are added to `new_queues` instead.
    fn supplies(
        &mut self,
        pair: &TopicGroup,
        topic: &TopicConfig,
        new_queues: &mut Vec<NewQueue>,
        cx: &mut Context<'_>,
    ) -> Vec<Supply> {
        let Some([v1, v2]) = self.polls.get(pair).map(|known| known.retry_topics.clone()) else { return Vec::new() };
        let options = &cx.turn.config.pop;
        let retries = [(!options.retry_v2 || options.reads_retry_v1).then_some(v1), Some(v2)];
        let retries = retries.into_iter().flatten().filter(|_| !topic_name::is_retry(&pair.topic));
        let mut supplies: Vec<Supply> = Vec::new();
        for name in [Arc::clone(&pair.topic)].into_iter().chain(retries) {
            // A crash may leave a retry topic in the log and not in the table.
            let unlisted = if options.separate_retry_queues { topic.write_queue_nums } else { 1 };
            let queues = cx.catalogue.topics.get(&name).map_or(unlisted, |(_, config)| config.read_queue_nums);
            let mut queue =
                GroupQueue { pair: TopicGroup { topic: name, group: Arc::clone(&pair.group) }, id: QueueId(0) };
            for id in 0..queues {
                queue.id = QueueId(id);
                supplies.extend(self.supply(pair, &queue, new_queues, cx));
            }
            // Messages in flight come again although their queue was removed meanwhile.
            let removed = self.leases.cursors_of(&queue.pair).filter(|(other, _)| other.id.0 >= queues);
            supplies.extend(removed.filter_map(|(other, cursor)| self.supply_until(pair, other, cursor.next)));
        }
        for supply in &mut supplies {
            supply.retry_filter = retry::filter(cx.catalogue, cx.offsets, &supply.queue.pair);
        }
        supplies
    }

    fn supply(
        &mut self,
        pair: &TopicGroup,
        queue: &GroupQueue,
        new_queues: &mut Vec<NewQueue>,
        cx: &mut Context<'_>,
    ) -> Option<Supply> {
        let is_retry = queue.pair.topic != pair.topic;
        let range = cx.turn.view.queue_range(&queue.pair.topic, queue.id);
        if is_retry && (range.max.0 == 0 || cx.catalogue.is_closed(cx.turn, &queue.pair.topic)) {
            return None;
        }
        let pop = self.polls.of(pair).find(|poll| poll.kind == Kind::Pop && poll.reads(queue.id, is_retry));
        let from_oldest = pop.map(|poll| poll.from_oldest);
        if let Some(from_oldest) = from_oldest {
            self.place_cursor(queue, range, from_oldest, cx);
        }
        let Some(cursor) = self.leases.cursor(queue) else {
            if from_oldest.is_some() {
                new_queues.push(NewQueue { queue: queue.clone(), range });
                return None;
            }
            // Who only looks does not decide where the group begins.
            let from = cx.offsets.committed(&queue.pair, queue.id).unwrap_or_default().max(range.min);
            return (from < range.max).then(|| Supply::new(queue.clone(), is_retry, from..range.max));
        };
        let end = if is_saturated(cursor, &cx.turn.config.pop) { cursor.next } else { range.max };
        self.supply_until(pair, queue, end)
    }

    /// The messages in flight that are due again, and the new ones before `end`.
    fn supply_until(&self, pair: &TopicGroup, queue: &GroupQueue, end: QueueOffset) -> Option<Supply> {
        let (cursor, is_retry) = (self.leases.cursor(queue)?, queue.pair.topic != pair.topic);
        let visible = cursor.visible().take(BATCH_MAX).filter_map(|offset| self.leases.find(queue, offset));
        // An acknowledged message comes again only with the earlier one that it waits for, and then no new one follows.
        let mut has_deferred_ack = false;
        let again: Vec<_> = visible
            .filter(|(_, checkpoint, _)| !(checkpoint.is_ack_deferred && cursor.is_blocked()))
            .inspect(|(_, checkpoint, _)| has_deferred_ack |= checkpoint.is_ack_deferred)
            .map(|(id, _, lease)| (id, lease))
            .collect();
        let end = if has_deferred_ack { cursor.next } else { end };
        (cursor.next < end || !again.is_empty()).then(|| Supply {
            again,
            is_blocked: cursor.is_blocked(),
            ..Supply::new(queue.clone(), is_retry, cursor.next..end)
        })
    }

    /// Gives routes to as many polls as there are messages for, and answers those whose time is over and for which there is nothing.
    fn plan_routes(&mut self, read: &mut ReadMessages, priority_percent: usize, cx: &mut Context<'_>) {
        let Some(subscription) = self.polls.get_mut(&read.pair) else { return };
        let shared = read.supplies.len();
        let mut left: usize = read.supplies.iter().map(Supply::len).sum();
        let mut over = Vec::new();
        for Waiting { poll, passed, was_congested, .. } in &mut subscription.waiting {
            let is_overdue = poll.until <= cx.turn.time.steady;
            let has_room = left > 0 && read.routes.len() < ROUTES_MAX;
            if !has_room && !is_overdue {
                continue;
            }
            if *was_congested && cx.turn.time.steady.since(poll.until) > CONGESTED_OVERTIME_MILLIS {
                over.push(poll.to);
                continue;
            }
            let mut stops: Vec<usize> = (0..shared).filter(|stop| read.supplies[*stop].serves(poll)).collect();
            if let Some(passed_over) = poll.recipient().and_then(|connection| self.congested.get_mut(&connection)) {
                // Like a pull, it waits for room as long as there are messages for it.
                passed_over.insert(read.pair.clone());
                *was_congested = true;
                over.extend((is_overdue && stops.is_empty()).then_some(poll.to));
                continue;
            }
            if poll.kind != Kind::Pop {
                // It leaves the messages to the others, so it reads supplies of its own.
                let own: Vec<_> = stops.iter().filter_map(|stop| read.supplies[*stop].behind(passed)).collect();
                stops = (read.supplies.len()..).take(own.len()).collect();
                read.supplies.extend(own);
            }
            if stops.is_empty() {
                over.extend(is_overdue.then_some(poll.to));
            } else if has_room {
                subscription.served = subscription.served.wrapping_add(1);
                let order = Order::of(subscription.served, poll, priority_percent, &cx.turn.config.pop);
                order.arrange(&mut stops, &read.supplies);
                left = left.saturating_sub(poll.messages_max);
                read.routes.push(Route { poll: Arc::clone(poll), stops, is_repetition: false });
            }
        }
        if !over.is_empty() {
            let polls = self.polls.take(&read.pair, &|poll| over.contains(&poll.to));
            cx.effects.extend(polls.iter().map(|poll| nothing(poll, cx.turn)));
        }
    }
}

/// The share of a group's pops that go by priority.
fn priority_percent(topic: &TopicConfig, group: &SubscriptionGroupConfig) -> usize {
    if topic.attributes.get("message.type").is_none_or(|kind| kind != "PRIORITY") {
        return 0;
    }
    group.attributes.get("priority.factor").and_then(|factor| factor.parse().ok()).unwrap_or(100)
}

/// The order in which one pop reads its queues. Where Java draws lots, pops take turns.
struct Order {
    /// So many queues are put last.
    rotation: usize,
    descends: bool,
    retries_first: bool,
}

impl Order {
    fn of(turn: usize, poll: &Poll, priority_percent: usize, options: &config::Pop) -> Order {
        let percent = turn % 100 * PERCENT_STEP % 100;
        if !poll.is_ordered && percent < priority_percent {
            let retries_first = percent < options.priority_retries_first_percent;
            return Order { rotation: 0, descends: options.priority_ascends, retries_first };
        }
        // Each hundred is shifted by one, or the pops that retries take would always be the turns of the same queues.
        let rotation = turn.wrapping_add(turn / 100);
        // Retries are older than what is new in the topic.
        Order { rotation, descends: false, retries_first: poll.is_ordered || percent < options.retries_first_percent }
    }

    fn arrange(&self, stops: &mut [usize], supplies: &[Supply]) {
        let of_topic = stops.partition_point(|stop| !supplies[*stop].is_retry);
        let (topic, retries) = stops.split_at_mut(of_topic);
        for part in [topic, retries].into_iter().filter(|part| !part.is_empty()) {
            part.rotate_left(self.rotation % part.len());
            if self.descends {
                part.reverse();
            }
        }
        if self.retries_first {
            stops.rotate_left(of_topic);
        }
    }
}

//! POP_LITE_MESSAGE (200070): a poll waits until one of its client's queues has something (Java: `PopLiteMessageProcessor`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::LiteEffect;
use super::inflight::{Held, Lease};
use super::ready_queues::Listing;
use super::subscriptions::{Attempt, Consumer};
use super::{Lite, Parts, What};
use crate::broker::engine::event::Event;
use crate::broker::engine::request::RequestId;
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::broker::offsets::TopicGroup;
use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::headers::lite::PopLiteResponse;
use crate::protocol::ids::{Millis, Moment, QueueOffset};
use crate::protocol::lite;
use crate::protocol::pop::ORDERED_REVIVE_QUEUE;
use crate::remoting::ConnectionId;
use crate::store::{LITE_QUEUE, Patience, ReadError, Run, RunLimit, View};

/// An answer ends with the message that reaches so many bytes.
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// Queues that one turn examines for all polls together; the next turn goes on.
pub(super) const EXAMINED_PER_TURN_MAX: usize = 2_000;
/// How much longer a poll is held while the broker does not know yet whether it has messages for it.
const POLL_GRACE_MILLIS: i64 = 1_000;

#[derive(Clone, Debug)]
pub(super) struct Poll {
    pub(super) to: RequestId,
    pub(super) connection: ConnectionId,
    pub(super) topic: Arc<str>,
    pub(super) messages_max: usize,
    pub(super) invisible_millis: i64,
    pub(super) until: Moment,
    pub(super) attempt: Option<String>,
}

impl Poll {
    pub(super) fn answer(&self, code: i32, pop_time: Millis, counts: Option<&str>) -> Command {
        let mut answer = Command { code, ..Command::default() };
        PopLiteResponse {
            pop_time,
            invisible_time: self.invisible_millis,
            revive_qid: ORDERED_REVIVE_QUEUE,
            order_count_info: counts,
        }
        .encode(&mut answer.ext);
        answer
    }
}

/// Polls that wait; the lane of fetches bounds them.
#[derive(Default)]
pub(super) struct Polls {
    waiting: BTreeMap<(Consumer, Option<RequestId>), Poll>,
    ends: BTreeMap<(Moment, RequestId), Consumer>,
}

impl Polls {
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.ends.keys().next().map(|(until, _)| *until)
    }

    fn insert(&mut self, consumer: &Consumer, poll: Poll) {
        self.ends.insert((poll.until, poll.to), consumer.clone());
        self.waiting.insert((consumer.clone(), Some(poll.to)), poll);
    }

    /// The newest: a client that polls again may have given the others up.
    fn take(&mut self, consumer: &Consumer) -> Option<Poll> {
        let keys = self.waiting.range((consumer.clone(), None)..).map(|(key, _)| key);
        let key = keys.take_while(|key| key.0 == *consumer).last()?.clone();
        let poll = self.waiting.remove(&key)?;
        self.ends.remove(&(poll.until, poll.to));
        Some(poll)
    }

    /// Answers those whose time is over.
    pub(super) fn end_before(&mut self, parts: &mut Parts<'_>, time: Moment) {
        while self.next_deadline().is_some_and(|until| until <= time)
            && let Some(((_, to), consumer)) = self.ends.pop_first()
        {
            self.waiting.remove(&(consumer, Some(to))).iter().for_each(|poll| nothing(parts, poll));
        }
    }

    /// Answers the polls that `ends` picks.
    pub(super) fn release(&mut self, parts: &mut Parts<'_>, ends: impl Fn(&Consumer, &Poll) -> bool) {
        for (_, poll) in self.waiting.extract_if(.., |(consumer, _), poll| ends(consumer, poll)) {
            self.ends.remove(&(poll.until, poll.to));
            nothing(parts, &poll);
        }
    }
}

fn nothing(parts: &mut Parts<'_>, poll: &Poll) {
    let response = poll.answer(response::POLLING_TIMEOUT, parts.turn.time.wall, None);
    parts.effects.push(LiteEffect::Reply { to: poll.to, response });
}

/// What a poll has leased: queues, each from where and how many.
#[derive(Clone, Debug)]
struct Grant {
    consumer: Consumer,
    poll: Poll,
    queues: Vec<(TopicGroup, QueueOffset, usize)>,
}

#[derive(Debug)]
pub(super) struct Popped(Box<Grant>, Result<Vec<Run>, String>);

impl Popped {
    pub(super) fn bytes(&self) -> usize {
        let entries = self.1.iter().flatten().flat_map(|run| &run.entries);
        entries.flat_map(|entry| &entry.record).map(bytes::Bytes::len).sum()
    }
}

impl Scan for Grant {
    fn recipients(&self) -> Vec<ConnectionId> {
        vec![self.poll.connection]
    }

    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        let (mut runs, mut bytes) = (Vec::new(), ANSWER_BYTES_MAX);
        for (pair, from, count) in &self.queues {
            let limit = RunLimit { messages: if bytes == 0 { 0 } else { *count }, bytes };
            let run = view.read_run(&pair.topic, LITE_QUEUE, *from, limit, patience)?;
            bytes =
                bytes.saturating_sub(run.entries.iter().flat_map(|entry| &entry.record).map(bytes::Bytes::len).sum());
            runs.push(run);
        }
        Ok(What::Popped(Popped(Box::new(self.clone()), Ok(runs))).into())
    }

    fn failed(&self, reason: String) -> Event {
        What::Popped(Popped(Box::new(self.clone()), Err(reason))).into()
    }
}

impl Lite {
    /// A poll has come. One that repeats an attempt whose answer was lost gets those messages again.
    pub(super) fn poll(&mut self, parts: &mut Parts<'_>, consumer: Consumer, poll: Poll) {
        let now = parts.turn.time;
        if let Some(subscriber) = self.subscriptions.subscribers.get_mut(&consumer) {
            (subscriber.connection, subscriber.heard) = (poll.connection, now);
            if let Some(lost) = subscriber.attempt.take_if(|last| Some(&last.id) == poll.attempt.as_ref()) {
                for pair in &lost.pairs {
                    self.change_lease(parts, pair, Some(lost.poll), |lease| lease.suspend(now.steady));
                }
            }
        }
        self.polls.insert(&consumer, poll);
        self.subscriptions.roused.insert(consumer);
    }

    /// Brings polls and hints together.
    pub(super) fn serve(&mut self, parts: &mut Parts<'_>) {
        let now = parts.turn.time.steady;
        while let Some(pair) = self.leases.next_over(now) {
            self.subscriptions.hint(&pair.topic, Some(&pair.group));
        }
        while let Some(wildcard) = self.subscriptions.unlisted.pop_first() {
            self.listings += 1;
            parts.effects.push(LiteEffect::Scan(Arc::new(Listing { term: self.term, wildcard })));
        }
        let stop = self.examined + EXAMINED_PER_TURN_MAX;
        while self.journal.is_replayed()
            && self.examined < stop
            && let Some(consumer) = self.subscriptions.roused.pop_first()
        {
            while let Some(poll) = self.polls.take(&consumer) {
                let grant = self.grant(parts, consumer.clone(), poll, stop);
                if grant.queues.is_empty() {
                    self.polls.insert(&consumer, grant.poll);
                    break;
                }
                parts.effects.push(LiteEffect::Scan(Arc::new(grant)));
            }
            if self.examined == stop {
                self.subscriptions.roused.insert(consumer);
            }
        }
        self.polls.end_before(parts, now.plus(-self.poll_grace_millis()));
    }

    pub(super) fn poll_grace_millis(&self) -> i64 {
        let is_sure = self.journal.is_replayed() && self.listings == 0 && self.subscriptions.roused.is_empty();
        if is_sure { 0 } else { POLL_GRACE_MILLIS }
    }

    /// Leases messages to a poll, until it is full or the count of examined queues reaches `stop`.
    fn grant(&mut self, parts: &mut Parts<'_>, consumer: Consumer, poll: Poll, stop: usize) -> Grant {
        let (now, mut room, mut queues) = (parts.turn.time, poll.messages_max, Vec::new());
        let pop_time = self.leases.clock.read(now.wall);
        let Some(hints) = self.subscriptions.hints_for(&consumer, &poll.topic) else {
            return Grant { consumer, poll, queues };
        };
        while room > 0
            && self.examined < stop
            && let Some(topic) = hints.take()
        {
            self.examined += 1;
            let pair = TopicGroup { topic, group: Arc::clone(&consumer.group) };
            let Some((from, end)) = unconsumed(parts, &pair).filter(|_| !self.leases.blocks(&pair, now.steady)) else {
                continue;
            };
            if *lite::topic_of(&pair.topic) != *poll.topic || !note_start(parts, &pair, from) {
                hints.defer(pair.topic);
                continue;
            }
            let before = self.leases.remove(&pair).filter(|lease| from < lease.end);
            // A batch whose first message was not acknowledged comes again by itself: nothing later runs ahead of it.
            let end = before.as_ref().map_or(end, |lease| lease.end.min(end));
            let hold = |offset| {
                let earlier = before.iter().flat_map(|lease| &lease.held).find(|held| held.offset == offset);
                Held {
                    offset,
                    deliveries: earlier.map_or(0, |held| held.deliveries).saturating_add(1),
                    visible: now.steady.plus(poll.invisible_millis),
                    since: pop_time,
                    popped: pop_time,
                }
            };
            let held: Vec<Held> = (from.0..end.0).take(room).map(QueueOffset).map(hold).collect();
            let (count, end) = (held.len(), held.last().map_or(from, |last| last.offset + 1));
            self.leases.insert(&pair, Lease { held, end, poll: poll.to, client: Arc::clone(&consumer.client) });
            room -= count;
            queues.push((pair, from, count));
        }
        if let Some(id) = poll.attempt.clone().filter(|_| !queues.is_empty())
            && let Some(subscriber) = self.subscriptions.subscribers.get_mut(&consumer)
        {
            subscriber.attempt =
                Some(Attempt { id, poll: poll.to, pairs: queues.iter().map(|(pair, ..)| pair.clone()).collect() });
        }
        Grant { consumer, poll, queues }
    }

    /// What was leased has been read. The leases keep only what goes out: the rest is gone, or had no room.
    pub(super) fn popped(&mut self, parts: &mut Parts<'_>, Popped(grant, runs): Popped) {
        let (Grant { consumer, poll, queues }, now) = (*grant, parts.turn.time);
        // Lite topics were deleted meanwhile, so the read may have met a new queue of the same name.
        let is_doubtful = self.is_serving && !self.journal.is_replayed();
        if is_doubtful || runs.is_err() {
            for (pair, ..) in &queues {
                self.change_lease(parts, pair, Some(poll.to), |lease| lease.suspend(now.steady));
            }
        }
        let runs = match runs {
            Ok(_) if is_doubtful => {
                self.polls.insert(&consumer, poll);
                self.subscriptions.roused.insert(consumer);
                return;
            }
            Ok(runs) => runs,
            Err(reason) => {
                let response = Error::Read { reason }.to_response();
                return parts.effects.push(LiteEffect::Reply { to: poll.to, response });
            }
        };
        let pop_time = self.leases.clock.read(now.wall);
        let (mut body, mut counts) = (Vec::new(), Vec::new());
        for ((pair, ..), run) in queues.iter().zip(runs) {
            self.change_lease(parts, pair, Some(poll.to), |lease| {
                lease.end = lease.end.min(run.next);
                lease.held.retain_mut(|held| {
                    // The read may have waited for room at the connection.
                    (held.since, held.popped) = (pop_time, pop_time);
                    held.visible = now.steady.plus(poll.invisible_millis);
                    let entry = run.entries.iter().find(|entry| entry.offset == held.offset);
                    let Some(record) = entry.and_then(|entry| entry.record.as_ref()) else { return false };
                    body.extend_from_slice(record);
                    counts.push(held.deliveries.saturating_sub(1).to_string());
                    true
                });
            });
        }
        if counts.is_empty() {
            return nothing(parts, &poll);
        }
        parts.stats.handed_out(now.steady, &poll.topic, &consumer.group, counts.len() as u64, body.len() as u64);
        parts.stats.got.add(now.steady, counts.len() as u64);
        let response =
            Command { body: body.into(), ..poll.answer(response::SUCCESS, pop_time, Some(&counts.join(";"))) };
        parts.effects.push(LiteEffect::Reply { to: poll.to, response });
    }

    /// Changes the lease of a group, if there is one and it is that `of` a poll; the group's offset follows it.
    pub(super) fn change_lease(
        &mut self,
        parts: &mut Parts<'_>,
        pair: &TopicGroup,
        of: Option<RequestId>,
        change: impl FnOnce(&mut Lease),
    ) {
        let is_meant = self.leases.get(pair).is_some_and(|lease| of.is_none_or(|poll| poll == lease.poll));
        let Some(mut lease) = is_meant.then(|| self.leases.remove(pair)).flatten() else { return };
        let before = lease.position();
        change(&mut lease);
        if lease.position() != before {
            parts.offsets.commit(parts.turn.time.wall, &pair.topic, &pair.group, LITE_QUEUE, lease.position());
        }
        if lease.held.is_empty() {
            self.subscriptions.hint(&pair.topic, Some(&pair.group));
        }
        self.leases.insert(pair, lease);
    }
}

/// What a group has yet to consume of a queue. Without an offset it begins with the oldest message: Java's choice of
/// the newest one after retention would make a failover skip messages, as replicas delete files at different times.
fn unconsumed(parts: &Parts<'_>, pair: &TopicGroup) -> Option<(QueueOffset, QueueOffset)> {
    let range = parts.turn.view.queue_range(&pair.topic, LITE_QUEUE);
    let from = parts.offsets.committed(pair, LITE_QUEUE).unwrap_or_default().max(range.min);
    (from < range.max).then_some((from, range.max))
}

/// Makes that the group's offset; `false` when the table of offsets is full.
fn note_start(parts: &mut Parts<'_>, pair: &TopicGroup, from: QueueOffset) -> bool {
    parts.offsets.committed(pair, LITE_QUEUE) == Some(from)
        || parts.offsets.commit(parts.turn.time.wall, &pair.topic, &pair.group, LITE_QUEUE, from)
}

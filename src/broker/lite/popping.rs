//! POP_LITE_MESSAGE (200070): a poll waits until one of its client's queues has something (Java: `PopLiteMessageProcessor`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::leases::{Held, Lease};
use super::subscriptions::{Attempt, Consumer};
use super::{Lite, Parts, What};
use crate::broker::action::{Action, RequestId};
use crate::broker::consumption::offsets::TopicGroup;
use crate::broker::error::Error;
use crate::broker::event::Event;
use crate::broker::scan::Scan;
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

    /// Answers those of one connection, or all.
    pub(super) fn release(&mut self, parts: &mut Parts<'_>, connection: Option<ConnectionId>) {
        for (_, poll) in
            self.waiting.extract_if(.., |_, poll| connection.is_none_or(|closed| closed == poll.connection))
        {
            self.ends.remove(&(poll.until, poll.to));
            nothing(parts, &poll);
        }
    }
}

fn nothing(parts: &mut Parts<'_>, poll: &Poll) {
    let response = poll.answer(response::POLLING_TIMEOUT, parts.turn.time.wall, None);
    parts.actions.push(Action::Reply { to: poll.to, response });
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
        while let Some(consumer) = self.subscriptions.roused.pop_first() {
            while let Some(poll) = self.polls.take(&consumer) {
                let grant = self.grant(parts, consumer.clone(), poll);
                if grant.queues.is_empty() {
                    self.polls.insert(&consumer, grant.poll);
                    break;
                }
                parts.actions.push(Action::Scan(Arc::new(grant)));
            }
        }
        self.polls.end_before(parts, now);
    }

    fn grant(&mut self, parts: &mut Parts<'_>, consumer: Consumer, poll: Poll) -> Grant {
        let (now, mut room, mut queues) = (parts.turn.time.steady, poll.messages_max, Vec::new());
        let Some(subscriber) = self.subscriptions.subscribers.get_mut(&consumer) else {
            return Grant { consumer, poll, queues };
        };
        while room > 0
            && let Some(topic) = subscriber.take_hint()
        {
            let pair = TopicGroup { topic, group: Arc::clone(&consumer.group) };
            if self.leases.blocks(&pair, now) || *lite::topic_of(&pair.topic) != *poll.topic {
                continue;
            }
            let Some((from, end)) = unconsumed(parts, &pair) else { continue };
            let before = self.leases.remove(&pair).map(|lease| lease.held).unwrap_or_default();
            let hold = |offset| {
                let earlier = before.iter().find(|held| held.offset == offset).map_or(0, |held| held.deliveries);
                Held {
                    offset,
                    deliveries: earlier.saturating_add(1),
                    visible: now.plus(poll.invisible_millis),
                    popped: parts.turn.time.wall,
                }
            };
            let held: Vec<Held> = (from.0..end.0).take(room).map(QueueOffset).map(hold).collect();
            let (count, end) = (held.len(), held.last().map_or(from, |last| last.offset + 1));
            self.leases.insert(&pair, Lease { held, end, poll: poll.to });
            room -= count;
            queues.push((pair, from, count));
        }
        if let Some(id) = poll.attempt.clone().filter(|_| !queues.is_empty()) {
            subscriber.attempt =
                Some(Attempt { id, poll: poll.to, pairs: queues.iter().map(|(pair, ..)| pair.clone()).collect() });
        }
        Grant { consumer, poll, queues }
    }

    /// What was leased has been read. The leases keep only what goes out: the rest is gone, or had no room.
    pub(super) fn popped(&mut self, parts: &mut Parts<'_>, Popped(grant, runs): Popped) {
        let (Grant { consumer, poll, queues }, now) = (*grant, parts.turn.time);
        let runs = match runs {
            Ok(runs) => runs,
            Err(reason) => {
                for (pair, ..) in &queues {
                    self.change_lease(parts, pair, Some(poll.to), |lease| lease.suspend(now.steady));
                }
                return parts
                    .actions
                    .push(Action::Reply { to: poll.to, response: Error::Read { reason }.to_response() });
            }
        };
        let (mut body, mut counts) = (Vec::new(), Vec::new());
        for ((pair, ..), run) in queues.iter().zip(runs) {
            self.change_lease(parts, pair, Some(poll.to), |lease| {
                lease.end = lease.end.min(run.next);
                lease.held.retain_mut(|held| {
                    // The read may have waited for room at the connection.
                    (held.popped, held.visible) = (now.wall, now.steady.plus(poll.invisible_millis));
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
            Command { body: body.into(), ..poll.answer(response::SUCCESS, now.wall, Some(&counts.join(";"))) };
        parts.actions.push(Action::Reply { to: poll.to, response });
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

/// What a group has yet to consume of a queue. A new one begins with the first message if none has expired, else with the last.
fn unconsumed(parts: &mut Parts<'_>, pair: &TopicGroup) -> Option<(QueueOffset, QueueOffset)> {
    let range = parts.turn.view.queue_range(&pair.topic, LITE_QUEUE);
    let saved = parts.offsets.get(&pair.topic, &pair.group, LITE_QUEUE);
    let from = saved.unwrap_or(if range.min.0 == 0 { range.min } else { range.max + -1 }).max(range.min);
    let mut is_noted = || {
        saved == Some(from) || parts.offsets.commit(parts.turn.time.wall, &pair.topic, &pair.group, LITE_QUEUE, from)
    };
    (from < range.max && is_noted()).then_some((from, range.max))
}

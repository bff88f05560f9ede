//! ACK_MESSAGE (200051), BATCH_ACK_MESSAGE (200151), CHANGE_MESSAGE_INVISIBLETIME (200053).
//!
//! A lease is found by its message, not by its checkpoint as in Java, so every handle of a delivery is valid until that delivery is over.

use std::sync::Arc;

use smallvec::smallvec;

use super::Context;
use super::read_plan::is_saturated;
use super::revive_log_reader::OWN_QUEUE;
use super::service::Tenure;
use crate::broker::engine::request::ok;
use crate::broker::error::Error;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::inflight::{Checkpoint, GroupQueue, Lease, Stamp};
use crate::protocol::body::pop::BatchAckRequest;
use crate::protocol::command::Command;
use crate::protocol::headers::pop::{AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse, ExactHandle};
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::protocol::json;
use crate::protocol::pop::{BATCH_MAX, Handle, ORDERED_REVIVE_QUEUE};

/// Checkpoints that one batch may name.
const BATCH_ACKS_MAX: usize = 4_096;

impl Tenure {
    pub fn ack(&mut self, command: &Command, cx: &mut Context<'_>) -> Result<Command, Error> {
        let header = AckRequest::decode(&command.ext)?;
        let queue = group_queue(header.topic, header.consumer_group, header.queue_id, cx);
        self.acknowledge(&stamp_of(header.extra_info, queue)?, header.offset, cx)?;
        Ok(ok())
    }

    /// As in Java, offsets that name no message are passed over.
    pub fn batch_ack(&mut self, command: &Command, cx: &mut Context<'_>) -> Result<Command, Error> {
        let unreadable = |error: json::JsonError| Error::Body { code: command.code, reason: error.to_string() };
        let body = Some(command.body.to_bytes()).filter(|body| !body.is_empty());
        let BatchAckRequest { acks, .. } =
            body.map(|body| json::from_java(&body)).transpose().map_err(unreadable)?.unwrap_or_default();
        if acks.is_empty() {
            return Err(Error::NoMessage { reason: "the batch has no acks".to_owned() });
        }
        if acks.len() > BATCH_ACKS_MAX || acks.iter().any(|ack| ack.offsets().nth(BATCH_MAX).is_some()) {
            let reason = format!("a batch has {BATCH_ACKS_MAX} acks of {BATCH_MAX} messages at most");
            return Err(Error::InvalidParameter { reason });
        }
        for ack in &acks {
            let stamp = Stamp {
                start: QueueOffset(ack.start),
                pop_time: Millis(ack.pop_time),
                invisible_time: ack.invisible_time,
                revive_queue: QueueId(ack.revive_queue),
                is_ordered: ack.revive_queue == ORDERED_REVIVE_QUEUE.0,
                queue: group_queue(&ack.source.topic(&ack.topic, &ack.group), &ack.group, QueueId(ack.queue), cx),
            };
            for offset in ack.offsets() {
                let _no_such_message = self.acknowledge(&stamp, offset, cx);
            }
        }
        Ok(ok())
    }

    /// An ack that comes twice or too late is no error, as in Java.
    fn acknowledge(&mut self, named: &Stamp, offset: QueueOffset, cx: &mut Context<'_>) -> Result<(), Error> {
        match self.leases.find(&named.queue, offset) {
            Some((_, known, lease)) if lease.since <= named.pop_time && !self.is_closed_in_order(known, lease) => {
                if !self.defer_ack(&named.queue, offset, cx) {
                    self.note_ack(&named.queue, offset);
                    self.finish(&named.queue, offset, cx);
                }
            }
            Some(_) => return Ok(()),
            None => check_message(&named.queue, offset, cx)?,
        }
        self.end_in_timer(named, offset, cx);
        Ok(())
    }

    /// A message is done with; who has waited for that gets the next ones.
    pub fn finish(&mut self, queue: &GroupQueue, offset: QueueOffset, cx: &mut Context<'_>) {
        let obstacles = |tenure: &Tenure| {
            tenure.leases.cursor(queue).map(|cursor| (cursor.is_blocked(), is_saturated(cursor, &cx.turn.config.pop)))
        };
        let before = obstacles(self);
        self.release_in_order(queue, offset);
        if before != Some((false, false)) && obstacles(self) != before {
            self.polls.wake_reader_of(&queue.pair);
        }
        self.moved(queue, cx);
    }

    pub fn change_invisible_time(&mut self, command: &Command, cx: &Context<'_>) -> Result<Command, Error> {
        let header = ChangeInvisibleRequest::decode(&command.ext)?;
        let (offset, now) = (header.offset, cx.turn.time);
        let named = stamp_of(header.extra_info, group_queue(header.topic, header.consumer_group, header.queue_id, cx))?;
        let over =
            || Error::NoMessage { reason: "the message was acknowledged, or its invisible time is over".to_owned() };
        let is_exact = ExactHandle::decode(&command.ext)?.exact_handle;
        let (before, lease, attempt) = match self.leases.find(&named.queue, offset) {
            Some((.., lease)) if named.pop_time < lease.since => return Err(over()),
            Some((_, known, lease)) if self.is_closed_in_order(known, lease) => return Err(over()),
            Some((_, known, _)) if is_exact && known.stamp.visible_at() != named.visible_at() => return Err(over()),
            // A Proxy extends what its consumer may never have got, and an ordered queue would stand still.
            Some((_, known, lease)) => {
                (known.stamp.clone(), lease, known.attempt.clone().filter(|_| known.stamp.is_ordered))
            }
            None => {
                check_message(&named.queue, offset, cx)?;
                if is_exact || named.visible_at() <= now.wall || !self.end_in_timer(&named, offset, cx) {
                    return Err(over());
                }
                self.adopt_cursor(&named.queue, cx);
                (named.clone(), Lease { offset, since: named.pop_time, ..Lease::default() }, None)
            }
        };
        let (pop_time, invisible_time) = (now.wall.max(before.pop_time.plus(1)), header.invisible_time.max(0));
        let stamp = Stamp { start: offset, pop_time, invisible_time, revive_queue: OWN_QUEUE, ..before };
        let changed = match stamp.is_ordered {
            // Java knows an ordered pop by its time.
            true => ChangeInvisibleResponse {
                pop_time: named.pop_time,
                invisible_time: stamp.visible_at().since(named.pop_time),
                revive_qid: ORDERED_REVIVE_QUEUE,
            },
            false => ChangeInvisibleResponse { pop_time, invisible_time, revive_qid: OWN_QUEUE },
        };
        self.lease(Checkpoint {
            is_suspended: header.suspend,
            attempt,
            ..Checkpoint::new(stamp, smallvec![lease], now.steady)
        });
        let mut answer = ok();
        changed.encode(&mut answer.ext);
        Ok(answer)
    }
}

fn group_queue(topic: &str, group: &str, id: QueueId, cx: &Context<'_>) -> GroupQueue {
    let topic = cx.catalogue.topics.get(topic).map_or_else(|| topic.into(), |(name, _)| Arc::clone(name));
    let group = cx.catalogue.groups.get(group).map_or_else(|| group.into(), |(name, _)| Arc::clone(name));
    GroupQueue { pair: TopicGroup { topic, group }, id }
}

/// The checkpoint that a handle names.
fn stamp_of(handle: &str, queue: GroupQueue) -> Result<Stamp, Error> {
    let handle = Handle::parse(handle).map_err(|error| Error::Failed { reason: error.to_string() })?;
    let Handle { start, pop_time, invisible_time, revive_queue, .. } = handle;
    Ok(Stamp { start, pop_time, invisible_time, revive_queue, is_ordered: handle.is_ordered(), queue })
}

/// Whether there can be such a message.
fn check_message(GroupQueue { pair, id }: &GroupQueue, offset: QueueOffset, cx: &Context<'_>) -> Result<(), Error> {
    let (topic, config) = cx.catalogue.topic(&pair.topic)?;
    if !(0..config.read_queue_nums).contains(&id.0) {
        let reason = format!("there is no queue {id}, topic {topic} has {}", config.read_queue_nums);
        return Err(Error::MessageIllegal { reason });
    }
    let range = cx.turn.view.queue_range(topic, *id);
    if offset < range.min || offset > range.max {
        let reason =
            format!("there is no offset {offset}, queue {id} of {topic} goes from {} to {}", range.min, range.max);
        return Err(Error::NoMessage { reason });
    }
    Ok(())
}

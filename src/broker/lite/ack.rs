//! ACK_MESSAGE (200051) and CHANGE_MESSAGE_INVISIBLETIME (200053) for lite topics.
//!
//! A handle belongs to one delivery, which its pop time identifies. It has no effect once the message was handed out
//! again, the group was moved, the client was evicted or the lite topic was deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::LiteEffect;
use super::attributes;
use super::attributes::Group;
use super::{Lite, Parts, What};
use crate::broker::engine::event::Event;
use crate::broker::engine::request::{RequestId, ok};
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::broker::offsets::TopicGroup;
use crate::protocol::command::Command;
use crate::protocol::headers::pop::{AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse, ExactHandle};
use crate::protocol::ids::{Millis, QueueOffset};
use crate::protocol::pop::{Handle, ORDERED_REVIVE_QUEUE};
use crate::store::{LITE_QUEUE, Patience, ReadError, View};

/// Which handles from before a restart or a failover still count. Their leases are gone, so an ack counts only if
/// nothing can have ended its delivery.
#[derive(Debug, Default)]
pub(super) struct InheritedHandles {
    /// Those with an earlier pop time are inherited; none counts without it.
    before: Option<Millis>,
    /// Groups whose offsets were moved since.
    moved: BTreeSet<Arc<str>>,
}

impl InheritedHandles {
    pub(super) fn before(time: Millis) -> InheritedHandles {
        InheritedHandles { before: Some(time), moved: BTreeSet::new() }
    }

    pub(super) fn group_moved(&mut self, group: &Arc<str>) {
        self.moved.insert(Arc::clone(group));
    }

    fn includes(&self, delivery: &Delivery) -> bool {
        self.before.is_some_and(|before| delivery.pop_time < before)
    }

    fn counts(&self, delivery: &Delivery) -> bool {
        self.includes(delivery) && !self.moved.contains(&delivery.pair.group)
    }
}

/// What a handle names.
#[derive(Clone, Debug)]
struct Delivery {
    pair: TopicGroup,
    offset: QueueOffset,
    pop_time: Millis,
}

impl Delivery {
    fn new(
        parts: &Parts<'_>,
        group: &Group<'_>,
        (topic, name): (&str, Option<&str>),
        (offset, handle): (QueueOffset, &str),
    ) -> Result<Delivery, Error> {
        let topic = attributes::queue(topic, name.unwrap_or_default())?;
        if offset >= parts.turn.view.queue_range(&topic, LITE_QUEUE).max {
            return Err(Error::NoMessage { reason: format!("the lite topic has no message {offset}") });
        }
        let pop_time = Handle::parse(handle).map_err(|error| Error::Failed { reason: error.to_string() })?.pop_time;
        Ok(Delivery { pair: TopicGroup { topic, group: Arc::clone(group.name) }, offset, pop_time })
    }
}

/// An ack with an inherited handle. It waits for the store time of its message: one that is younger than the handle
/// belongs to a lite topic that was made again.
#[derive(Clone, Debug)]
pub(super) struct InheritedAck {
    to: RequestId,
    delivery: Delivery,
    serial: Option<u64>,
}

impl Scan for InheritedAck {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        let Delivery { pair, offset, pop_time } = &self.delivery;
        let stored = view.store_time(&pair.topic, LITE_QUEUE, *offset, patience)?;
        Ok(What::InheritedAck(self.clone(), Ok(stored.is_some_and(|stored| stored <= *pop_time))).into())
    }

    fn failed(&self, reason: String) -> Event {
        What::InheritedAck(self.clone(), Err(reason)).into()
    }
}

fn delivery_is_over() -> Error {
    Error::NoMessage { reason: "the delivery of this handle is over; an unacknowledged message comes again".to_owned() }
}

impl Lite {
    /// An ack that comes twice or too late is no error, as in Java. Returns `None` if the response follows a read.
    pub(super) fn acknowledge(
        &mut self,
        parts: &mut Parts<'_>,
        to: RequestId,
        header: &AckRequest<'_>,
    ) -> Result<Option<Command>, Error> {
        let group = Group::bound_to(parts.catalogue, header.consumer_group, header.topic)?;
        let delivery =
            Delivery::new(parts, &group, (header.topic, header.lite_topic), (header.offset, header.extra_info))?;
        let Delivery { pair, offset, pop_time } = &delivery;
        if self.leases.get(pair).is_some() {
            self.change_lease(parts, pair, None, |lease| lease.held.retain(|held| !held.is(*offset, *pop_time)));
            return Ok(Some(ok()));
        }
        let is_done = parts.offsets.committed(pair, LITE_QUEUE).is_some_and(|committed| *offset < committed);
        if is_done || !self.inherited.includes(&delivery) {
            return Ok(Some(ok()));
        }
        // A change of owner under the previous leader may have ended the delivery.
        if group.is_exclusive() || group.rewinds_on_unsubscribe() {
            return Err(delivery_is_over());
        }
        let serial = parts.turn.view.lite_serial(&pair.topic);
        parts.effects.push(LiteEffect::Scan(Arc::new(InheritedAck { to, delivery, serial })));
        Ok(None)
    }

    /// Only the ack of the next message in order can count: there is no lease that could remember the others.
    pub(super) fn acknowledge_inherited(
        &mut self,
        parts: &mut Parts<'_>,
        InheritedAck { to, delivery, serial }: InheritedAck,
        is_same_message: Result<bool, String>,
    ) {
        let Delivery { pair, offset, .. } = &delivery;
        let counts = self.journal.is_replayed()
            && self.inherited.counts(&delivery)
            && self.leases.get(pair).is_none()
            && parts.turn.view.lite_serial(&pair.topic) == serial
            && parts.offsets.committed(pair, LITE_QUEUE) == Some(*offset);
        let response = match is_same_message {
            Ok(true) if counts => {
                parts.offsets.commit(parts.turn.time.wall, &pair.topic, &pair.group, LITE_QUEUE, *offset + 1);
                ok()
            }
            Ok(_) => delivery_is_over().to_response(),
            Err(reason) => Error::Read { reason }.to_response(),
        };
        parts.effects.push(LiteEffect::Reply { to, response });
    }

    pub(super) fn postpone(&mut self, parts: &mut Parts<'_>, command: &Command) -> Result<Command, Error> {
        let header = ChangeInvisibleRequest::decode(&command.ext)?;
        let group = Group::bound_to(parts.catalogue, header.consumer_group, header.topic)?;
        let Delivery { pair, offset, pop_time } =
            Delivery::new(parts, &group, (header.topic, header.lite_topic), (header.offset, header.extra_info))?;
        let held = self.leases.get(&pair).and_then(|lease| lease.held.iter().find(|held| held.is(offset, pop_time)));
        let newest = held.ok_or_else(delivery_is_over)?.popped;
        if ExactHandle::decode(&command.ext)?.exact_handle && pop_time != newest {
            return Err(Error::NoMessage { reason: "the message has a newer handle".to_owned() });
        }
        let now = parts.turn.time;
        let (visible, popped) = (now.steady.plus(header.invisible_time), self.leases.clock.after(newest, now.wall));
        self.change_lease(parts, &pair, None, |lease| {
            let Some(held) = lease.held.iter_mut().find(|held| held.offset == offset) else { return };
            (held.visible, held.popped) = (visible, popped);
            if header.suspend {
                lease.suspend(visible);
            }
        });
        let mut answer = ok();
        ChangeInvisibleResponse {
            pop_time: popped,
            invisible_time: header.invisible_time,
            revive_qid: ORDERED_REVIVE_QUEUE,
        }
        .encode(&mut answer.ext);
        Ok(answer)
    }
}

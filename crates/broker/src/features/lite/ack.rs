//! ACK_MESSAGE (200051) and CHANGE_MESSAGE_INVISIBLETIME (200053) for lite topics.
//!
//! A receipt handle belongs to one delivery of a message, and the pop time in the handle identifies that delivery. The
//! handle has no effect once the message was redelivered, the group's offset was reset, another client took over the
//! lite topic (an eviction), or the lite topic was deleted.
//!
//! A *lease* is the in-memory record of a delivered batch that is not fully acknowledged. A handle is *inherited* if it
//! was issued before the last restart or failover, so that no lease exists for it. A `pair` is a lite topic's queue
//! name with a consumer group, and a `Scan` is a store read that runs outside the broker's actor.
//!
//! The journal is an internal topic that records deletions and evictions, and must be replayed after a restart or
//! failover.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::{AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse, ExactHandle};
use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::pop::{Handle, ORDERED_REVIVE_QUEUE};
use mqcontainer_store::{LMQ_QUEUE_ID, ReadError, ReadMode, View};

use super::attributes::{self, LiteGroup};
use super::{Lite, LiteContext, LiteEffect, ReadOutcome};
use crate::basics::error::Error;
use crate::basics::request::{RequestId, checked_invisible_time, ok};
use crate::basics::scan::Scan;
use crate::tables::offsets::TopicGroup;

/// Decides which receipt handles from before a restart or failover are still valid. Their leases are lost, so an ack
/// with such a handle is accepted only if no offset reset, eviction or deletion can have invalidated the handle since.
#[derive(Debug, Default)]
pub(crate) struct InheritedHandles {
    /// Handles with an earlier pop time are inherited. If this is `None`, no handle counts as inherited.
    issued_before: Option<Millis>,
    /// Groups whose offsets were reset after the restart or failover.
    reset_groups: BTreeSet<Arc<str>>,
}

impl InheritedHandles {
    pub(super) fn issued_before(time: Millis) -> InheritedHandles {
        InheritedHandles { issued_before: Some(time), reset_groups: BTreeSet::new() }
    }

    pub(super) fn on_offset_reset(&mut self, group: &Arc<str>) {
        self.reset_groups.insert(Arc::clone(group));
    }

    fn is_inherited(&self, delivery: &Delivery) -> bool {
        self.issued_before.is_some_and(|before| delivery.pop_time < before)
    }

    fn is_valid(&self, delivery: &Delivery) -> bool {
        self.is_inherited(delivery) && !self.reset_groups.contains(&delivery.pair.group)
    }
}

/// The delivery that a receipt handle identifies.
#[derive(Clone, Debug)]
struct Delivery {
    pair: TopicGroup,
    offset: QueueOffset,
    pop_time: Millis,
}

impl Delivery {
    fn new(
        context: &LiteContext<'_>,
        group: &LiteGroup<'_>,
        (parent_topic, lite_topic): (&str, Option<&str>),
        (offset, handle): (QueueOffset, &str),
    ) -> Result<Delivery, Error> {
        let topic = attributes::lmq_name(parent_topic, lite_topic.unwrap_or_default())?;
        if offset >= context.broker.view.queue_range(&topic, LMQ_QUEUE_ID).max {
            return Err(Error::MessageNotInFlight { reason: format!("the lite topic has no message {offset}") });
        }
        let pop_time = Handle::parse(handle).map_err(|error| Error::Failed { reason: error.to_string() })?.pop_time;
        Ok(Delivery { pair: TopicGroup { topic, group: Arc::clone(group.name) }, offset, pop_time })
    }
}

/// An ack with an inherited handle, waiting for the store time of its message to be read. If the message at that offset
/// was stored after the handle's pop time, the lite topic has been recreated, and the ack refers to a message that no
/// longer exists.
#[derive(Clone, Debug)]
pub(crate) struct InheritedAck {
    request_id: RequestId,
    delivery: Delivery,
    /// Identifies the queue as it existed when the ack arrived. The number changes if the queue is deleted and
    /// recreated.
    queue_incarnation: Option<u64>,
}

impl<E: From<ReadOutcome>> Scan<E> for InheritedAck {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let Delivery { pair, offset, pop_time } = &self.delivery;
        let store_time = view.store_time(&pair.topic, LMQ_QUEUE_ID, *offset, read_mode)?;
        Ok(ReadOutcome::InheritedAck(self.clone(), Ok(store_time.is_some_and(|store_time| store_time <= *pop_time)))
            .into())
    }

    fn failure_event(&self, reason: String) -> E {
        ReadOutcome::InheritedAck(self.clone(), Err(reason)).into()
    }
}

fn stale_handle_error() -> Error {
    Error::MessageNotInFlight {
        reason: "the delivery of this handle is over; an unacknowledged message comes again".to_owned(),
    }
}

impl Lite {
    /// Handles an ack. As in Java, a duplicate or outdated ack succeeds without effect. The exception is an ack with an
    /// inherited handle that cannot be verified, which is rejected. Returns `None` if the response is deferred until a
    /// store read completes.
    pub(crate) fn acknowledge(
        &mut self,
        context: &mut LiteContext<'_>,
        request_id: RequestId,
        header: &AckRequest<'_>,
    ) -> Result<Option<Command>, Error> {
        let group = LiteGroup::find_bound_to(context.metadata, header.consumer_group, header.topic)?;
        let delivery =
            Delivery::new(context, &group, (header.topic, header.lite_topic), (header.offset, header.extra_info))?;
        let Delivery { pair, offset, pop_time } = &delivery;
        if self.leases.get(pair).is_some() {
            self.change_lease(context, pair, None, |lease| {
                lease.unacked.retain(|message| !message.matches_handle(*offset, *pop_time))
            });
            return Ok(Some(ok()));
        }
        let is_already_acked =
            context.offsets.committed(pair, LMQ_QUEUE_ID).is_some_and(|committed| *offset < committed);
        if is_already_acked || !self.inherited_handles.is_inherited(&delivery) {
            return Ok(Some(ok()));
        }
        // If the group is exclusive (one subscriber per lite topic) or resets its offset on unsubscribe, a change of
        // subscriber can invalidate a handle. That may have happened before the restart or failover, so an inherited
        // handle cannot be trusted.
        if group.is_exclusive() || group.resets_offset_on_unsubscribe() {
            return Err(stale_handle_error());
        }
        // A queue of the deleted topic would confirm an old handle, and the ack would skip a message of the new topic.
        context.metadata.check_not_being_deleted(context.broker, header.topic)?;
        let queue_incarnation = context.broker.view.lite_queue_incarnation(&pair.topic);
        context.effects.push(LiteEffect::CheckAck(Arc::new(InheritedAck { request_id, delivery, queue_incarnation })));
        Ok(None)
    }

    /// Completes an ack with an inherited handle. Only the ack of the message at the consumer offset is accepted,
    /// because no lease exists to record out-of-order acks. `is_same_message` is the result of the store read: whether
    /// the message at the acked offset already existed at the handle's pop time.
    pub(crate) fn acknowledge_inherited(
        &mut self,
        context: &mut LiteContext<'_>,
        InheritedAck { request_id, delivery, queue_incarnation }: InheritedAck,
        is_same_message: Result<bool, String>,
    ) {
        let Delivery { pair, offset, .. } = &delivery;
        let is_valid = self.journal.is_replayed()
            && self.inherited_handles.is_valid(&delivery)
            && self.leases.get(pair).is_none()
            && context.broker.view.lite_queue_incarnation(&pair.topic) == queue_incarnation
            && context.offsets.committed(pair, LMQ_QUEUE_ID) == Some(*offset);
        let response = match is_same_message {
            Ok(true) if is_valid => {
                context.offsets.commit(context.broker.time.wall, &pair.topic, &pair.group, LMQ_QUEUE_ID, *offset + 1);
                ok()
            }
            Ok(_) => stale_handle_error().to_response(),
            Err(reason) => Error::Read { reason }.to_response(),
        };
        context.effects.push(LiteEffect::Reply { to: request_id, response });
    }

    /// Handles CHANGE_MESSAGE_INVISIBLETIME. Unlike an ack, it fails if the handle is outdated or inherited.
    pub(crate) fn change_invisible_time(
        &mut self,
        context: &mut LiteContext<'_>,
        command: &Command,
    ) -> Result<Command, Error> {
        let header = ChangeInvisibleRequest::decode(&command.ext)?;
        let invisible_time = checked_invisible_time(header.invisible_time)?;
        let group = LiteGroup::find_bound_to(context.metadata, header.consumer_group, header.topic)?;
        let Delivery { pair, offset, pop_time } =
            Delivery::new(context, &group, (header.topic, header.lite_topic), (header.offset, header.extra_info))?;
        let message = self
            .leases
            .get(&pair)
            .and_then(|lease| lease.unacked.iter().find(|message| message.matches_handle(offset, pop_time)));
        let newest_pop_time = message.ok_or_else(stale_handle_error)?.last_pop_time;
        // The Proxy sets `exact_handle` when it changes the invisible time on its own initiative, so that it cannot
        // override a newer change by the consumer.
        if ExactHandle::decode(&command.ext)?.exact_handle && pop_time != newest_pop_time {
            return Err(Error::MessageNotInFlight { reason: "the message has a newer handle".to_owned() });
        }
        let now = context.broker.time;
        let (visible_at, new_pop_time) =
            (now.steady.plus(invisible_time), self.leases.clock.next_after(newest_pop_time, now.wall));
        self.change_lease(context, &pair, None, |lease| {
            let Some(message) = lease.unacked.iter_mut().find(|message| message.offset == offset) else { return };
            (message.visible_at, message.last_pop_time) = (visible_at, new_pop_time);
            // `suspend` asks for a redelivery that does not count as a retry.
            if header.suspend {
                lease.redeliver_without_counting(visible_at);
            }
        });
        let mut response = ok();
        ChangeInvisibleResponse { pop_time: new_pop_time, invisible_time, revive_qid: ORDERED_REVIVE_QUEUE }
            .encode(&mut response.ext);
        Ok(response)
    }
}

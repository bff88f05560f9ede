//! LITE_SUBSCRIPTION_CTL (200071): clients take lite topics and give them up (Java: `LiteSubscriptionCtlProcessor`).

use std::sync::Arc;

use super::settings::{self, Group};
use super::subscriptions::{Consumer, Queues};
use super::{Lite, Parts};
use crate::broker::action::Action;
use crate::broker::consumption::offsets::TopicGroup;
use crate::broker::error::Error;
use crate::protocol::body::lite::{LiteAction, LiteSubscription, OffsetKind, OffsetOption};
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::lite::UnsubscribeLite;
use crate::protocol::ids::QueueOffset;
use crate::protocol::lite;
use crate::remoting::ConnectionId;
use crate::store::LITE_QUEUE;

/// Bytes of a client's id.
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// Values of [`OffsetKind::Policy`]; any other goes on where the group is.
const FROM_FIRST: i64 = 1;
const FROM_END: i64 = 2;
const REWIND: OffsetOption = OffsetOption { kind: OffsetKind::Policy, value: FROM_FIRST };

impl Lite {
    pub(super) fn subscribe(
        &mut self,
        parts: &mut Parts<'_>,
        connection: ConnectionId,
        wish: &LiteSubscription,
    ) -> Result<(), Error> {
        if !(1..=CLIENT_ID_BYTES_MAX).contains(&wish.client_id.len()) {
            return Err(Error::InvalidParameter { reason: format!("clientId has 1 to {CLIENT_ID_BYTES_MAX} bytes") });
        }
        let consumer = Consumer { group: wish.group.as_str().into(), client: wish.client_id.as_str().into() };
        if wish.action == LiteAction::CompleteRemove {
            self.subscriptions.remove_all(&consumer);
            return Ok(());
        }
        let group = Group::bound_to(parts.catalogue, &wish.group, &wish.topic)?;
        let queues = wanted(&group, wish)?;
        if wish.action == LiteAction::PartialRemove {
            for queue in queues.iter() {
                if self.subscriptions.remove(&consumer, queue)
                    && group.says("lite.sub.reset.offset.unsubscribe", "true")
                {
                    self.seek(parts, queue, &consumer.group, REWIND);
                }
            }
            return Ok(());
        }
        if !group.config.consume_enable {
            return Err(Error::LiteSubscriptionIllegal { why: "the group has consumeEnable=false" });
        }
        if wish.action == LiteAction::CompleteAdd {
            for queue in self.subscriptions.queues_of(&consumer).iter().filter(|queue| !queues.contains(*queue)) {
                self.subscriptions.remove(&consumer, queue);
            }
        }
        let new = queues.iter().filter(|queue| !self.subscriptions.has(&consumer, queue)).count();
        let limit = parts.turn.config.lite.subscriptions_max;
        if new > 0 && self.subscriptions.len() + new > limit {
            return Err(Error::LiteSubscriptionsFull { limit });
        }
        for queue in queues.iter() {
            if wish.action == LiteAction::PartialAdd {
                self.take_from_others(parts, &group, &consumer, queue);
                wish.offset_option.into_iter().for_each(|option| self.seek(parts, queue, &consumer.group, option));
            }
            self.subscriptions.add(&consumer, queue, connection, parts.turn.time);
        }
        let hints = if group.is_wildcard() {
            parts.turn.view.lite_queues(Some(&wish.topic))
        } else {
            queues.into_iter().collect()
        };
        self.subscriptions.hint_to(consumer, hints);
        Ok(())
    }

    /// In an exclusive group a lite topic is the client's that asked for it last; the others are told.
    fn take_from_others(&mut self, parts: &mut Parts<'_>, group: &Group<'_>, taker: &Consumer, queue: &Arc<str>) {
        let Some((_, lite_topic)) = lite::split(queue).filter(|_| group.says("lite.sub.model", "Exclusive")) else {
            return;
        };
        for other in self.subscriptions.consumers_of(queue, Some(group.name)).iter().filter(|other| *other != taker) {
            let mut command = Command { code: request::NOTIFY_UNSUBSCRIBE_LITE, ..Command::default() };
            UnsubscribeLite { lite_topic, consumer_group: &other.group, client_id: &other.client }
                .encode(&mut command.ext);
            let subscriber = self.subscriptions.subscribers.get(other);
            parts.actions.extend(subscriber.map(|subscriber| Action::Push { to: subscriber.connection, command }));
            self.subscriptions.remove(other, queue);
            if group.says("lite.sub.reset.offset.exclusive", "true") {
                self.seek(parts, queue, group.name, REWIND);
            }
        }
    }

    /// Moves a group in a queue. As in Java, a time moves nothing.
    fn seek(&mut self, parts: &mut Parts<'_>, queue: &Arc<str>, group: &Arc<str>, option: OffsetOption) {
        let range = parts.turn.view.queue_range(queue, LITE_QUEUE);
        let current = parts.offsets.get(queue, group, LITE_QUEUE);
        let target = match (option.kind, option.value) {
            (OffsetKind::Policy, FROM_FIRST) => range.min,
            (OffsetKind::Policy, FROM_END) => range.max,
            (OffsetKind::Offset, offset) => QueueOffset(offset),
            (OffsetKind::TailN, count) => QueueOffset(current.unwrap_or(range.max).0.saturating_sub(count)),
            (OffsetKind::Policy | OffsetKind::Timestamp, _) => return,
        };
        let target = target.clamp(range.min, range.max);
        // An offset for a queue without a message would stay for ever.
        if range.max.0 > 0 && current != Some(target) {
            parts.offsets.commit(parts.turn.time.wall, queue, group, LITE_QUEUE, target);
            self.leases.remove(&TopicGroup { topic: Arc::clone(queue), group: Arc::clone(group) });
            self.subscriptions.hint(queue, Some(group));
        }
    }
}

fn wanted(group: &Group<'_>, wish: &LiteSubscription) -> Result<Queues, Error> {
    match (group.is_wildcard(), wish.action) {
        (true, LiteAction::CompleteAdd) => Ok([lite::queue_name(&wish.topic, "").into()].into()),
        (true, _) => Err(Error::LiteSubscriptionIllegal { why: "a group with lite.sub.wildcard gets all lite topics" }),
        (false, _) => wish.lite_topic_set.iter().map(|name| settings::queue(&wish.topic, name)).collect(),
    }
}

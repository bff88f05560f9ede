//! LITE_SUBSCRIPTION_CTL (200071): clients take lite topics and give them up (Java: `LiteSubscriptionCtlProcessor`).

use std::sync::Arc;

use super::LiteEffect;
use super::attributes;
use super::attributes::Group;
use super::evictions::LITE_EVICTIONS;
use super::offset_reset;
use super::offset_reset::{Positions, REWIND};
use super::subscriptions::{Consumer, Origin, Queues};
use super::{Lite, Parts, What, journal};
use crate::broker::engine::event::Event;
use crate::broker::engine::request::{RequestId, ok};
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::broker::offsets::TopicGroup;
use crate::protocol::body::lite::{LiteAction, LiteSubscription, OffsetKind};
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::lite::UnsubscribeLite;
use crate::protocol::ids::Millis;
use crate::protocol::lite;
use crate::remoting::ConnectionId;
use crate::store::{Patience, ReadError, View};

/// Bytes of a client's id.
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// A request that is not answered yet.
#[derive(Clone, Debug)]
pub(super) struct SubscriptionRequest {
    pub(super) to: RequestId,
    pub(super) connection: ConnectionId,
    pub(super) changes: Vec<LiteSubscription>,
    /// Once they were looked up: for each change, the positions of the time at which it is to begin.
    pub(super) positions: Vec<Positions>,
}

fn start_time(change: &LiteSubscription) -> Option<Millis> {
    let option = change.offset_option.filter(|_| change.action == LiteAction::PartialAdd)?;
    (option.kind == OffsetKind::Timestamp).then_some(Millis(option.value))
}

/// Looks up the positions.
impl Scan for SubscriptionRequest {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        if patience == Patience::CachedOnly {
            return Err(ReadError::WouldBlock);
        }
        let find = |change: &LiteSubscription| {
            let Some(time) = start_time(change) else { return Ok(Positions::new()) };
            let queues = change.lite_topic_set.iter().filter_map(|name| attributes::queue(&change.topic, name).ok());
            offset_reset::positions(view, queues, Some(time))
        };
        let positions = self.changes.iter().map(find).collect::<Result<_, _>>()?;
        Ok(What::Subscription(SubscriptionRequest { positions, ..self.clone() }).into())
    }

    fn failed(&self, reason: String) -> Event {
        What::Answer(self.to, Box::new(Error::Read { reason }.to_response())).into()
    }
}

impl Lite {
    /// Carries a request out and answers it, as soon as evictions and positions are known.
    pub(super) fn subscribe(&mut self, parts: &mut Parts<'_>, request: SubscriptionRequest) {
        if !self.journal.is_replayed() {
            return self.deferred.push(request);
        }
        if request.positions.is_empty() && request.changes.iter().any(|change| start_time(change).is_some()) {
            return parts.effects.push(LiteEffect::Scan(Arc::new(request)));
        }
        let none = Positions::new();
        let outcome = request.changes.iter().enumerate().try_for_each(|(index, change)| {
            self.change_subscription(parts, request.connection, change, request.positions.get(index).unwrap_or(&none))
        });
        journal::write(parts, LITE_EVICTIONS, self.evictions.take_unlogged());
        let response = outcome.map_or_else(|error| error.to_response(), |()| ok());
        parts.effects.push(LiteEffect::Reply { to: request.to, response });
    }

    fn change_subscription(
        &mut self,
        parts: &mut Parts<'_>,
        connection: ConnectionId,
        change: &LiteSubscription,
        positions: &Positions,
    ) -> Result<(), Error> {
        if !(1..=CLIENT_ID_BYTES_MAX).contains(&change.client_id.len()) {
            return Err(Error::InvalidParameter { reason: format!("clientId has 1 to {CLIENT_ID_BYTES_MAX} bytes") });
        }
        let consumer = Consumer { group: change.group.as_str().into(), client: change.client_id.as_str().into() };
        if change.action == LiteAction::CompleteRemove {
            self.subscriptions.remove_all(&consumer);
            self.evictions.lift_client(&consumer, |_| false);
            return Ok(());
        }
        let group = Group::bound_to(parts.catalogue, &change.group, &change.topic)?;
        let mut queues = wanted(&group, change)?;
        let pair = |queue: &Arc<str>| TopicGroup { topic: Arc::clone(queue), group: Arc::clone(group.name) };
        if change.action == LiteAction::PartialRemove {
            for queue in &queues {
                self.evictions.lift(&consumer, queue);
                if self.subscriptions.remove(&consumer, queue) && group.rewinds_on_unsubscribe() {
                    self.seek(parts, pair(queue), REWIND, positions);
                }
            }
            return Ok(());
        }
        if !group.config.consume_enable {
            return Err(Error::LiteSubscriptionIllegal { why: "the group has consumeEnable=false" });
        }
        self.subscriptions.heard(&consumer, connection, parts.turn.time);
        let origin = if change.action == LiteAction::CompleteAdd { Origin::List } else { Origin::Request };
        if origin == Origin::List {
            for queue in self.subscriptions.queues_of(&consumer).iter().filter(|queue| !queues.contains(*queue)) {
                self.subscriptions.remove(&consumer, queue);
            }
            self.evictions.lift_client(&consumer, |queue| queues.contains(queue));
            queues.retain(|queue| !self.subscriptions.has(&consumer, queue));
            if group.is_exclusive() {
                queues.retain(|queue| self.admit_from_list(parts, connection, &consumer, queue));
            }
        }
        let new = queues.iter().filter(|queue| !self.subscriptions.has(&consumer, queue)).count();
        let limit = parts.turn.config.lite.subscriptions_max;
        if new > 0 && self.subscriptions.len() + new > limit {
            return Err(Error::LiteSubscriptionsFull { limit });
        }
        for queue in &queues {
            self.evictions.lift(&consumer, queue);
            if group.is_exclusive() && !group.is_wildcard() && self.evict_others(parts, &consumer, queue) {
                match group.says("lite.sub.reset.offset.exclusive", "true") {
                    true => self.seek(parts, pair(queue), REWIND, positions),
                    false => self.leases.revoke_unless_held_by(&pair(queue), &consumer.client),
                }
            }
            if let Some(option) = change.offset_option.filter(|_| origin == Origin::Request) {
                self.seek(parts, pair(queue), option, positions);
            }
            self.subscriptions.add(&consumer, queue, origin, (connection, parts.turn.time));
        }
        Ok(())
    }

    /// Whether a name in a client's list gives it a lite topic of an exclusive group. An evicted client is told again.
    /// Some libraries subscribe by their list alone, so a list may take over from another list, but never from a
    /// request, which is known to be recent.
    fn admit_from_list(&self, parts: &mut Parts<'_>, to: ConnectionId, consumer: &Consumer, queue: &Arc<str>) -> bool {
        if self.evictions.contains(consumer, queue) {
            parts.effects.extend(eviction_notice(to, consumer, queue));
            return false;
        }
        self.subscriptions.holders(queue, Some(&consumer.group)).iter().all(|(_, origin)| *origin == Origin::List)
    }

    /// In an exclusive group a lite topic belongs to the client that asked for it last. Whether another one had it.
    fn evict_others(&mut self, parts: &mut Parts<'_>, taker: &Consumer, queue: &Arc<str>) -> bool {
        let mut others = self.subscriptions.holders(queue, Some(&taker.group));
        others.retain(|(other, _)| other != taker);
        for (other, _) in &others {
            let connection = self.subscriptions.subscribers.get(other).map(|subscriber| subscriber.connection);
            parts.effects.extend(connection.and_then(|to| eviction_notice(to, other, queue)));
            self.subscriptions.remove(other, queue);
            self.evictions.add(other, queue);
        }
        !others.is_empty()
    }
}

fn eviction_notice(to: ConnectionId, consumer: &Consumer, queue: &str) -> Option<LiteEffect> {
    let (_, lite_topic) = lite::split(queue)?;
    let mut command = Command { code: request::NOTIFY_UNSUBSCRIBE_LITE, ..Command::default() };
    UnsubscribeLite { lite_topic, consumer_group: &consumer.group, client_id: &consumer.client }
        .encode(&mut command.ext);
    Some(LiteEffect::Push { to, command })
}

fn wanted(group: &Group<'_>, change: &LiteSubscription) -> Result<Queues, Error> {
    match (group.is_wildcard(), change.action) {
        (true, LiteAction::CompleteAdd) => Ok([lite::queue_name(&change.topic, "").into()].into()),
        (true, _) => Err(Error::LiteSubscriptionIllegal { why: "a group with lite.sub.wildcard gets all lite topics" }),
        (false, _) => change.lite_topic_set.iter().map(|name| attributes::queue(&change.topic, name)).collect(),
    }
}

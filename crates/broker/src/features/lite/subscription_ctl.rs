//! LITE_SUBSCRIPTION_CTL (200071): subscribing to and unsubscribing from lite topics (Java:
//! `LiteSubscriptionCtlProcessor`).
//!
//! PARTIAL_ADD and PARTIAL_REMOVE change single subscriptions. COMPLETE_ADD is the full subscription list that a client
//! sends periodically, and COMPLETE_REMOVE ends all its subscriptions. Each lite topic is stored as one queue.
//!
//! In an exclusive group, a new subscriber of a lite topic *evicts* the previous one. Evictions are recorded in the
//! *journal*, an internal topic (`journal.rs`), so requests wait until the broker has restored the evictions by
//! replaying the journal.
//!
//! A *wildcard* group receives all lite topics of its parent topic.

use std::sync::Arc;

use mqcontainer_protocol::body::lite::{LiteAction, LiteSubscription, OffsetKind};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lite::UnsubscribeLite;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::lite;
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{ReadError, ReadMode, View};

use super::attributes::{self, LiteGroup};
use super::evictions::LITE_EVICTIONS_QUEUE;
use super::offset_reset::{self, RESET_TO_FIRST, ResolvedOffsets};
use super::subscriptions::{LiteConsumer, QueueNames, SubscriptionOrigin};
use super::{Lite, LiteContext, LiteEffect, ReadOutcome, journal};
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok};
use crate::basics::scan::Scan;
use crate::tables::offsets::TopicGroup;

/// The maximum length of a client ID.
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// A subscription request that has not received its response yet.
#[derive(Clone, Debug)]
pub(crate) struct SubscriptionRequest {
    pub(crate) request_id: RequestId,
    pub(crate) connection: ConnectionId,
    pub(crate) changes: Vec<LiteSubscription>,
    /// For each change, the offsets that correspond to its start timestamp. Empty until they have been looked up.
    pub(crate) start_offsets: Vec<ResolvedOffsets>,
}

/// Returns the timestamp from which a PARTIAL_ADD asks to start consuming, if it names one.
fn start_time(change: &LiteSubscription) -> Option<Millis> {
    let option = change.offset_option.filter(|_| change.action == LiteAction::PartialAdd)?;
    (option.kind == OffsetKind::Timestamp).then_some(Millis(option.value))
}

/// Looks up the offsets for the requested start timestamps. This read runs outside the broker's actor.
impl<E: From<ReadOutcome>> Scan<E> for SubscriptionRequest {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let resolve_start_offsets = |change: &LiteSubscription| {
            let Some(time) = start_time(change) else { return Ok(ResolvedOffsets::new()) };
            let queues = change.lite_topic_set.iter().filter_map(|name| attributes::lmq_name(&change.topic, name).ok());
            offset_reset::resolve_offsets(view, queues, Some(time))
        };
        let start_offsets = self.changes.iter().map(resolve_start_offsets).collect::<Result<_, _>>()?;
        Ok(ReadOutcome::Subscription(SubscriptionRequest { start_offsets, ..self.clone() }).into())
    }

    fn failure_event(&self, reason: String) -> E {
        ReadOutcome::Response(self.request_id, Box::new(Error::Read { reason }.to_response())).into()
    }
}

impl Lite {
    /// Applies a request that adds or removes subscriptions and responds to it, once the journal is replayed and the
    /// start offsets are known.
    pub(crate) fn apply_subscription_request(&mut self, context: &mut LiteContext<'_>, request: SubscriptionRequest) {
        if !self.journal.is_replayed() {
            return self.deferred_subscriptions.push(request);
        }
        if request.start_offsets.is_empty() && request.changes.iter().any(|change| start_time(change).is_some()) {
            return context.effects.push(LiteEffect::FindStartOffsets(Arc::new(request)));
        }
        let no_offsets = ResolvedOffsets::new();
        let outcome = request.changes.iter().enumerate().try_for_each(|(index, change)| {
            self.change_subscription(
                context,
                request.connection,
                change,
                request.start_offsets.get(index).unwrap_or(&no_offsets),
            )
        });
        journal::write(context, LITE_EVICTIONS_QUEUE, self.evictions.take_pending_lines());
        let response = outcome.map_or_else(|error| error.to_response(), |()| ok());
        context.effects.push(LiteEffect::Reply { to: request.request_id, response });
    }

    fn change_subscription(
        &mut self,
        context: &mut LiteContext<'_>,
        connection: ConnectionId,
        change: &LiteSubscription,
        start_offsets: &ResolvedOffsets,
    ) -> Result<(), Error> {
        if !(1..=CLIENT_ID_BYTES_MAX).contains(&change.client_id.len()) {
            return Err(Error::InvalidParameter { reason: format!("clientId has 1 to {CLIENT_ID_BYTES_MAX} bytes") });
        }
        change.offset_option.map_or(Ok(()), offset_reset::check_offset_option)?;
        let consumer = LiteConsumer { group: change.group.as_str().into(), client: change.client_id.as_str().into() };
        if change.action == LiteAction::CompleteRemove {
            self.subscriptions.remove_all(&consumer);
            // The predicate selects the evictions to keep, so this forgets all of the client's evictions.
            self.evictions.retain_for_client(&consumer, |_| false);
            return Ok(());
        }
        let group = LiteGroup::find_bound_to(context.metadata, &change.group, &change.topic)?;
        context.metadata.check_not_being_deleted(context.broker, &change.topic)?;
        let mut queues = requested_queues(&group, change)?;
        let topic_group_of = |queue: &Arc<str>| TopicGroup { topic: Arc::clone(queue), group: Arc::clone(group.name) };
        if change.action == LiteAction::PartialRemove {
            for queue in &queues {
                self.evictions.clear(&consumer, queue);
                if self.subscriptions.remove(&consumer, queue) && group.resets_offset_on_unsubscribe() {
                    self.apply_offset_option(context, topic_group_of(queue), RESET_TO_FIRST, start_offsets);
                }
            }
            return Ok(());
        }
        if !group.config.consume_enable {
            return Err(Error::LiteSubscriptionIllegal { why: "the group has consumeEnable=false" });
        }
        self.subscriptions.record_contact(&consumer, connection, context.broker.time);
        let origin = if change.action == LiteAction::CompleteAdd {
            SubscriptionOrigin::CompleteAdd
        } else {
            SubscriptionOrigin::PartialAdd
        };
        if origin == SubscriptionOrigin::CompleteAdd {
            for queue in self.subscriptions.queues_of(&consumer).iter().filter(|queue| !queues.contains(*queue)) {
                self.subscriptions.remove(&consumer, queue);
            }
            // Keep only the evictions from queues that the client still lists.
            self.evictions.retain_for_client(&consumer, |queue| queues.contains(queue));
            queues.retain(|queue| !self.subscriptions.is_subscribed(&consumer, queue));
            if group.is_exclusive() {
                queues.retain(|queue| self.admit_listed_subscription(context, connection, &consumer, queue));
            }
        }
        let new_subscriptions =
            queues.iter().filter(|queue| !self.subscriptions.is_subscribed(&consumer, queue)).count();
        let limit = context.broker.config.lite.subscriptions_max;
        if new_subscriptions > 0 && self.subscriptions.len() + new_subscriptions > limit {
            return Err(Error::LiteSubscriptionsFull { limit });
        }
        for queue in &queues {
            self.evictions.clear(&consumer, queue);
            if group.is_exclusive() && !group.is_wildcard() && self.evict_others(context, &consumer, queue) {
                match group.has_attribute_value("lite.sub.reset.offset.exclusive", "true") {
                    true => self.apply_offset_option(context, topic_group_of(queue), RESET_TO_FIRST, start_offsets),
                    // Release the messages that are in flight to the evicted clients.
                    false => self.leases.revoke_unless_held_by(&topic_group_of(queue), &consumer.client),
                }
            }
            if let Some(option) = change.offset_option.filter(|_| origin == SubscriptionOrigin::PartialAdd) {
                self.apply_offset_option(context, topic_group_of(queue), option, start_offsets);
            }
            self.subscriptions.add(&consumer, queue, origin, (Some(connection), context.broker.time));
        }
        Ok(())
    }

    /// Returns whether a client of an exclusive group gets a lite topic that appears in its periodic subscription list
    /// (COMPLETE_ADD). A client that was evicted from the lite topic is refused, and is notified of its eviction again.
    ///
    /// Some client libraries subscribe only through that list, so the client may replace a current subscriber that also
    /// subscribed through its list. It never replaces one that subscribed explicitly (PARTIAL_ADD), because an explicit
    /// subscription is known to be recent, whereas the list may only repeat an old one.
    fn admit_listed_subscription(
        &self,
        context: &mut LiteContext<'_>,
        connection: ConnectionId,
        consumer: &LiteConsumer,
        queue: &Arc<str>,
    ) -> bool {
        if self.evictions.contains(consumer, queue) {
            context.effects.extend(eviction_notice(connection, consumer, queue));
            return false;
        }
        // Direct subscribers are those of exactly this queue, as opposed to wildcard subscribers.
        self.subscriptions
            .direct_subscribers(queue, Some(&consumer.group))
            .iter()
            .all(|(_, origin)| *origin == SubscriptionOrigin::CompleteAdd)
    }

    /// Evicts the group's other subscribers of a queue, and returns whether there were any. In an exclusive group, a
    /// lite topic belongs to the client that subscribed last.
    fn evict_others(&mut self, context: &mut LiteContext<'_>, new_owner: &LiteConsumer, queue: &Arc<str>) -> bool {
        let mut others = self.subscriptions.direct_subscribers(queue, Some(&new_owner.group));
        others.retain(|(other, _)| other != new_owner);
        for (other, _) in &others {
            let connection = self.subscriptions.subscribers.get(other).and_then(|subscriber| subscriber.connection);
            context.effects.extend(connection.and_then(|connection| eviction_notice(connection, other, queue)));
            self.subscriptions.remove(other, queue);
            self.evictions.add(other, queue);
        }
        !others.is_empty()
    }
}

fn eviction_notice(connection: ConnectionId, consumer: &LiteConsumer, queue: &str) -> Option<LiteEffect> {
    let (_, lite_topic) = lite::split(queue)?;
    let mut command = Command { code: request::NOTIFY_UNSUBSCRIBE_LITE, ..Command::default() };
    UnsubscribeLite { lite_topic, consumer_group: &consumer.group, client_id: &consumer.client }
        .encode(&mut command.ext);
    Some(LiteEffect::NotifyClient { to: connection, command })
}

/// Returns the names of the queues that store the lite topics of `change`.
fn requested_queues(group: &LiteGroup<'_>, change: &LiteSubscription) -> Result<QueueNames, Error> {
    match (group.is_wildcard(), change.action) {
        // An empty lite topic name stands for all lite topics of the parent.
        (true, LiteAction::CompleteAdd) => Ok([lite::queue_name(&change.topic, "").into()].into()),
        (true, _) => Err(Error::LiteSubscriptionIllegal { why: "a group with lite.sub.wildcard gets all lite topics" }),
        (false, _) => change.lite_topic_set.iter().map(|name| attributes::lmq_name(&change.topic, name)).collect(),
    }
}

//! Lite topics: very many small queues under one parent topic, each created by its first message (Java:
//! `PopLiteMessageProcessor`, `LiteSubscriptionRegistry`). A client subscribes to a few and receives each one in order.
//!
//! 1. The store dispatches a message that has the property `__LITE_TOPIC` to a second queue, that of its lite topic.
//! 2. That queue is marked as *ready* (`ready_queues.rs`) for the clients that subscribe to it (`subscriptions.rs`).
//! 3. A client's poll takes a ready queue, leases a batch of its messages, reads them and responds (`pop.rs`). A
//!    *lease* records a delivered batch until it is acknowledged or its invisible time ends (`inflight.rs`).
//! 4. When the lease ends, the queue is marked as ready again.
//!
//! Subscriptions and leases are kept in memory, and a master that leaves on purpose passes them on (`snapshot.rs`).
//! Clients repeat their subscriptions every 30 s.
//! After a crash or an unplanned failover, a group resumes from its consumer offset. The *journal* (`journal.rs`), an internal
//! topic, records what the next master must know: expired lite topics (`expiry.rs`) and clients that lost a lite topic
//! to another client (`evictions.rs`).
//!
//! `ack.rs` checks receipt handles, `offset_reset.rs` and `handlers/lite/admin.rs` handle resets and deletions, and
//! `admin_queries.rs` serves mqadmin. A *turn* is one batch of events processed by the broker's actor.
//!
//! Invariants:
//! - A group has at most one lease per queue, and receives no later message while that lease lasts.
//! - A group's consumer offset advances only past messages that were acknowledged or no longer exist.
//! - Every event that makes a queue deliverable again marks it as ready.
//! - Nothing is delivered until the journal has been replayed. A recreated lite topic could otherwise be read from the
//!   consumer offset of the deleted one.

pub(crate) mod ack;
mod admin_queries;
pub(crate) mod attributes;
pub(crate) mod evictions;
mod expiry;
mod inflight;
pub(crate) mod journal;
pub(crate) mod offset_reset;
pub(crate) mod pop;
mod ready_queues;
pub(crate) mod snapshot;
pub(crate) mod subscription_ctl;
pub(crate) mod subscriptions;
#[cfg(test)]
mod tests;
mod unconsumed;

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::body::trace::Progress;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Moment, QueueId, QueueOffset};
use mqcontainer_protocol::lite;
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{Append, LMQ_QUEUE_ID};

use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;
use crate::basics::error::Error;
use crate::basics::request::RequestId;
use crate::tables::metadata::Metadata;
use crate::tables::metrics::stats::Stats;
use crate::tables::offsets::reset_lookup::ResetLookup;
use crate::tables::offsets::reset_order::RecentOffsetChanges;
use crate::tables::offsets::{ConsumerOffsets, InFlight, TopicGroup};
use crate::tables::rate::Throttles;

/// A broker's state for the consumers of lite topics.
#[derive(Default)]
pub(crate) struct Lite {
    /// Whether the broker delivers messages, as the master or as an acting master.
    pub(crate) is_serving: bool,
    /// Incremented whenever `is_serving` changes, so that results of earlier reads can be ignored.
    pub(crate) generation: u64,
    pub(crate) journal: journal::Journal,
    pub(crate) subscriptions: subscriptions::Subscriptions,
    /// Subscription requests that wait for the journal replay. The broker's limit on open requests bounds their number.
    pub(crate) deferred_subscriptions: Vec<subscription_ctl::SubscriptionRequest>,
    pub(crate) evictions: evictions::Evictions,
    pub(crate) leases: inflight::Leases,
    /// The subscriptions and leases with which the broker continues as soon as it serves.
    pub(crate) snapshot_to_restore: Option<snapshot::LiteSnapshot>,
    /// Recognizes receipt handles that were issued before the last restart or failover.
    pub(crate) inherited_handles: ack::InheritedHandles,
    pub(crate) polls: pop::SuspendedPolls,
    /// The number of store reads in progress that list the queues for a wildcard group (a group that receives all lite
    /// topics of its parent topic).
    pub(crate) wildcard_lookups_in_flight: usize,
    /// How many times polls have checked a queue for messages since the broker began to serve. It is used to limit the
    /// number of these checks per turn.
    queue_check_count: usize,
    /// The schedule of the periodic search for expired lite topics.
    sweeps: expiry::SweepSchedule,
}

impl Lite {
    /// Returns a summary of a group's in-flight messages in a lite topic.
    pub(crate) fn in_flight(&self, key: &TopicGroup) -> Option<BTreeMap<QueueId, InFlight>> {
        let lease = self.leases.get(key)?;
        let in_flight = InFlight {
            oldest_offset: lease.consumer_offset(),
            message_count: lease.unacked.len() as i64,
            next_offset: lease.end,
        };
        Some([(LMQ_QUEUE_ID, in_flight)].into())
    }

    /// Returns [`Lite::in_flight`] for each lite topic in which a group has in-flight messages.
    pub(crate) fn in_flight_of_group(&self, group: &str) -> BTreeMap<Arc<str>, BTreeMap<QueueId, InFlight>> {
        let pairs = self.leases.topic_groups().filter(|pair| *pair.group == *group);
        pairs.filter_map(|pair| Some((Arc::clone(&pair.topic), self.in_flight(pair)?))).collect()
    }

    /// Returns a group's progress with a message of a lite topic, if the message is in the batch that is in flight.
    pub(crate) fn progress_in_lease(
        &self,
        context: &BrokerContext,
        key: &TopicGroup,
        offset: QueueOffset,
    ) -> Option<Progress> {
        let lease = self.leases.get(key).filter(|lease| (lease.consumer_offset()..lease.end).contains(&offset))?;
        let remaining_millis = lease.expires_at()?.since(context.time.steady);
        Some(match lease.unacked.iter().any(|message| message.offset == offset) {
            false => Progress::AckDeferred,
            true if remaining_millis > 0 => Progress::Invisible { until: context.time.wall.plus(remaining_millis).0 },
            true => Progress::TimedOut,
        })
    }

    /// Returns when the next poll or lease expires or the journal must be read. The deadline is immediate if a consumer
    /// with a new poll or ready queue is still waiting to be served.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        if self.journal.is_replayed() && self.subscriptions.has_woken_consumers() {
            return Some(Moment(0));
        }
        let poll_deadline = self.polls.next_deadline().map(|until| until.plus(self.poll_grace_millis()));
        [poll_deadline, self.leases.next_deadline(), self.journal.next_deadline()].into_iter().flatten().min()
    }

    /// Resumes the polls of a consumer that waits for the credit of its group.
    pub(crate) fn on_credit_granted(&mut self, group: Arc<str>, client: Arc<str>) {
        if self.is_serving {
            self.subscriptions.woken_consumers.insert(subscriptions::LiteConsumer { group, client });
        }
    }

    /// Discards the in-memory state and increments `generation`. Called when the broker starts or stops serving
    /// consumers.
    pub(crate) fn reset_for_serving_change(&mut self, context: &mut LiteContext<'_>, is_serving: bool) {
        self.respond_to_waiting_requests(context, None);
        // A receipt handle contains a pop time from this clock. Keep the clock and advance it, so that new receipt
        // handles differ from all old ones.
        let mut clock = self.leases.clock;
        clock.tick();
        let snapshot_to_restore = self.snapshot_to_restore.take();
        *self = Lite { generation: self.generation + 1, is_serving, snapshot_to_restore, ..Lite::default() };
        self.leases.clock = clock;
        if is_serving {
            let now = context.broker.time;
            self.journal = journal::Journal::begin(&context.broker.view, now.steady);
            self.inherited_handles = ack::InheritedHandles::issued_before(self.leases.clock.issue(now.wall));
            self.continue_replay(context);
        }
    }

    /// Responds to the waiting requests of one connection, or of all connections if `connection` is `None`.
    pub(crate) fn respond_to_waiting_requests(
        &mut self,
        context: &mut LiteContext<'_>,
        connection: Option<ConnectionId>,
    ) {
        let is_selected = |candidate: ConnectionId| connection.is_none_or(|selected| selected == candidate);
        match connection {
            Some(connection) => self.polls.release_connection(context, connection, None),
            None => self.polls.release(context, |_, _| true),
        }
        for request in self.deferred_subscriptions.extract_if(.., |request| is_selected(request.connection)) {
            context.effects.push(LiteEffect::Reply {
                to: request.request_id,
                response: not_serving_error(context.broker).to_response(),
            });
        }
    }

    /// Removes inactive clients, and expired leases whose queue has no subscriber left in the group.
    pub(crate) fn housekeeping(&mut self, context: &BrokerContext) {
        let (now, inactivity_millis_max) = (context.time.steady, context.config.lite.silence_millis);
        self.subscriptions.housekeeping(|subscriber| now.since(subscriber.last_contact.steady) > inactivity_millis_max);
        let abandoned = self.leases.topic_groups().filter(|key| {
            !self.leases.is_blocked(key, now)
                && self.subscriptions.consumers_of(&key.topic, Some(&key.group)).is_empty()
        });
        for key in abandoned.cloned().collect::<Vec<_>>() {
            self.leases.revoke(&key);
        }
    }

    /// Revokes the leases of a deleted topic. Subscriptions are kept, as they are when a lite topic expires.
    pub(crate) fn forget_topic(&mut self, topic: &str) {
        self.leases.revoke_matching(|key| lite::parent_or_self(&key.topic) == topic);
    }
}

/// The other broker state that lite topics need.
pub(crate) struct LiteContext<'a> {
    pub(crate) broker: &'a BrokerContext,
    pub(crate) metadata: &'a Metadata,
    pub(crate) offsets: &'a mut ConsumerOffsets,
    pub(crate) recent_changes: &'a RecentOffsetChanges,
    pub(crate) throttles: &'a mut Throttles,
    pub(crate) stats: &'a mut Stats,
    pub(crate) effects: &'a mut dyn Effects<LiteEffect>,
}

/// The result of a store read for lite topics.
#[derive(Debug)]
pub struct LiteReadResult(pub(crate) ReadOutcome);

impl LiteReadResult {
    /// Returns the size in bytes of the messages that were read for a poll.
    #[must_use]
    pub fn bytes(&self) -> usize {
        if let ReadOutcome::Popped(popped) = &self.0 { popped.bytes() } else { 0 }
    }
}

#[derive(Debug)]
pub(crate) enum ReadOutcome {
    /// The messages for a poll.
    Popped(pop::PopResult),
    /// An ack whose receipt handle predates a restart or failover. The `bool` is true if the queue offset still holds
    /// the message for which the handle was issued. That may not be so if the lite topic was recreated.
    InheritedAck(ack::InheritedAck, Result<bool, String>),
    /// A subscription request whose start offsets have been looked up.
    Subscription(subscription_ctl::SubscriptionRequest),
    /// An administrator's offset reset, with the target offset in each queue.
    Reset(ResetLookup, Result<offset_reset::ResolvedOffsets, String>),
    /// The queues that a sweep, the periodic search for expired lite topics, has found. The `u64`, here and in the next
    /// two variants, is the value of `Lite::generation` when the read started.
    ExpiredQueues(u64, expiry::SweepResult),
    /// A batch of journal records.
    JournalBatch(u64, Result<journal::ReplayBatch, String>),
    /// The existing queues for a wildcard group.
    WildcardQueues(u64, TopicGroup, subscriptions::QueueNames),
    /// A finished response to send.
    Response(RequestId, Box<Command>),
}

pub(crate) fn not_serving_error(context: &BrokerContext) -> Error {
    Error::SlaveNotWritable { broker: context.identity.name.clone() }
}

/// An action that the lite topic state asks the broker to perform.
#[derive(Debug)]
pub(crate) enum LiteEffect {
    /// Respond to a request.
    Reply {
        /// The request.
        to: RequestId,
        /// Its response.
        response: Command,
    },
    /// Read the messages for a poll.
    ReadMessages(Arc<pop::LeasedRead>),
    /// Check an ack whose receipt handle predates a restart or failover.
    CheckAck(Arc<ack::InheritedAck>),
    /// Look up the start offsets of a subscription.
    FindStartOffsets(Arc<subscription_ctl::SubscriptionRequest>),
    /// Look up the offsets for a reset of the parent topic's own queues.
    FindResetOffsets(Arc<ResetLookup>),
    /// Search for expired lite topics.
    FindExpiredQueues(Arc<expiry::ExpirySweep>),
    /// Read a batch of journal records.
    ReadJournal(Arc<journal::JournalScan>),
    /// List the existing queues for a wildcard group.
    ListQueues(Arc<ready_queues::WildcardListing>),
    /// Read the store for an administrator's query.
    Query(Arc<admin_queries::AdminQueryScan>),
    /// Append a record to the journal of lite topics. No request waits for it.
    AppendJournal(Append),
    /// Send a one-way request to a client.
    NotifyClient {
        /// The client's connection.
        to: ConnectionId,
        /// The request.
        command: Command,
    },
}

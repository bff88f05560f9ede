//! Pulls that meet a *foreign* message: one that only other members of the group subscribe to
//! (`tables/filter/groups.rs`).
//!
//! One member owns the queue, so the others cannot take the message from there.
//!
//! | The queue | A foreign message |
//! |---|---|
//! | Of concurrent push consumers | Is *diverted*: copied to `%RETRY%group`. The response waits until the copy is durable. |
//! | Of their retry topic | Is *requeued*: copied to the end of that topic after a delay, which grows with each round |
//! | Of ordered consumers, or of consumers that read no retries | Stops the pull, until a subscriber owns the queue |
//! | On a broker that cannot store a copy | Does the same |
//!
//! A copy is never skipped. If its subscribers have left for good before one of them owned the retry queue, as in a
//! rollout that drops a tag, it is *unclaimed* and becomes a dead letter.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::body::heartbeat::ConsumeType;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{Append, Appended, GetStatus, NewMessage, ReadResult};

use super::PullHandler;
use super::responses::{PullOutcome, not_found_response, pull_response};
use crate::basics::context::BrokerContext;
use crate::basics::durability::Durability;
use crate::basics::error::Error;
use crate::features::pop::revive::build_copy;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::pull::long_poll::{Pull, Sharing};
use crate::features::pull::sorted_read::{Diversion, Message, PullFilters, SortedBatch, SortedPull, SortedRead};
use crate::features::responses::{GatedResponse, ResponseGate};
use crate::features::retry::origin::set_origin;
use crate::features::scheduled::delay::levels::queue_of;
use crate::features::send::property_limit;
use crate::messages::action::{Action, AfterAppend};
use crate::tables::filter::groups::RECHECK_MILLIS;
use crate::tables::filter::retry::{DIVERTED, REQUEUED};
use crate::tables::offsets::TopicGroup;

/// How long a new master may not know that a group is ordered. Clients renew their queue locks every 20 s, and stop
/// consuming after 30 s without one.
const LOCKS_UNKNOWN_MILLIS: i64 = 30_000;

/// The delay level of a message's first requeue, which is 5 s by default.
const FIRST_REQUEUE_LEVEL: usize = 2;

/// The level rises slowly enough for a short delay during a rollout, while members that disagree for good cause few
/// copies.
const REQUEUES_PER_LEVEL: usize = 4;

/// Returns the action that reads a pull. The group's filters may have changed while the pull was held.
pub(super) fn read_action(consumer_state: &mut ConsumerState, context: &BrokerContext, mut pull: Box<Pull>) -> Action {
    let groups = &consumer_state.group_filters;
    let pair = || TopicGroup { topic: Arc::clone(&pull.topic), group: Arc::clone(&pull.group) };
    let filters = match &pull.sharing {
        Sharing::Filter(own) => groups.for_read(&pull.group, &pull.topic, own),
        Sharing::Retries if groups.is_disputed(&pull.group) => return read_retries(consumer_state, pull),
        Sharing::UnknownFilter if groups.may_disagree(&pair(), pull.connection) => {
            consumer_state.refund_credit(&mut pull);
            return Action::Reply { to: pull.request_id, response: not_found_response(context, &pull) };
        }
        Sharing::Retries | Sharing::UnknownFilter | Sharing::None => None,
    };
    match filters {
        Some(filters) => Action::Scan(Arc::new(SortedRead { pull, filters: PullFilters::Topic(filters) })),
        None => Action::Pull { pull },
    }
}

/// Returns the action that reads the group's retry topic with the filters of the original topics.
pub(crate) fn read_retries(consumer_state: &ConsumerState, pull: Box<Pull>) -> Action {
    let filters = PullFilters::Retries(consumer_state.group_filters.for_retries(&pull.group, pull.connection));
    Action::Scan(Arc::new(SortedRead { pull, filters }))
}

/// A pull that continues like any other, with the consumer's own messages in `batch`.
pub(crate) struct SettledPull {
    pub(crate) pull: Box<Pull>,
    pub(crate) batch: SortedBatch,
    /// What the response must wait for.
    pub(crate) gate: ResponseGate,
}

impl SettledPull {
    pub(crate) fn response(&self) -> GatedResponse {
        let response = pull_response(&self.pull, &self.batch.own_result(), self.batch.own_records());
        GatedResponse { response, gate: self.gate }
    }
}

impl PullHandler<'_> {
    /// Diverts the foreign messages of a read or stops at them. Returns `None` if the pull waits or has failed.
    pub(crate) fn on_sorted(&mut self, sorted: SortedPull, actions: &mut Vec<Action>) -> Option<SettledPull> {
        let SortedPull { mut pull, batch } = sorted;
        let mut batch = match batch {
            Ok(batch) => batch,
            Err(reason) => {
                self.consumer_state.refund_credit(&mut pull);
                actions.push(Action::Reply { to: pull.request_id, response: Error::Read { reason }.to_response() });
                return None;
            }
        };
        if !batch.foreign.is_empty()
            && let Some(durability) = self.attainable_durability()
        {
            let retry_topic = self.diversion_topic(&pull);
            let copy = |message: &Message| match message.is_unclaimed {
                true => self.dead_letter(&pull, &message.record),
                false => copy_for(&pull, &message.record, retry_topic.as_ref()?, self.context),
            };
            let copies = Append { messages: batch.foreign.iter().map_while(copy).collect() };
            if !copies.messages.is_empty() {
                batch.stop_before_foreign(copies.messages.len());
                let dead_letters = copies.messages.iter().filter(|copy| topic_name::is_dlq(&copy.topic));
                let topics = dead_letters.filter_map(|copy| properties::get_stored(&copy.properties, key::RETRY_TOPIC));
                let dead_letters = topics.map(Arc::from).collect();
                let then = AfterAppend::Diversion(Box::new(Diversion { pull, batch, durability, dead_letters }));
                actions.push(Action::Append { messages: copies, then });
                return None;
            }
        }
        self.stop_at_foreign(pull, batch, actions)
    }

    /// Continues a pull after the append of its copies. If that has failed, as on a full disk, the pull stops instead.
    pub(crate) fn on_diverted(
        &mut self,
        Diversion { pull, batch, durability, .. }: Diversion,
        result: Result<Appended, Error>,
        actions: &mut Vec<Action>,
    ) -> Option<SettledPull> {
        match result {
            Ok(Appended { end, .. }) => {
                Some(SettledPull { pull, batch, gate: ResponseGate::Stored { durability, end } })
            }
            Err(error) => {
                tracing::debug!(broker = %self.context.label, group = %pull.group, %error, "cannot divert messages to the retry topic");
                self.stop_at_foreign(pull, batch, actions)
            }
        }
    }

    /// Returns the retry topic if the group may receive the messages of this pull from there.
    fn diversion_topic(&self, pull: &Pull) -> Option<Arc<str>> {
        let (context, now) = (self.context, self.context.time.steady);
        let (retry_topic, config) = self.metadata.topics.get(&topic_name::retry_topic(&pull.group))?;
        let (_, settings) = self.metadata.groups.get(&pull.group)?;
        let awaited_since = self.consumer_state.group_filters.awaits_members_since(&pull.group);
        let may_be_ordered = settings.consume_message_orderly
            || self.clients.locks.has_active_lock(now, &pull.group)
            || awaited_since.is_some_and(|since| now.since(since) < LOCKS_UNKNOWN_MILLIS);
        let members_read_retries = self.clients.consumers.get(&pull.group)?.consumption.values().all(|member| {
            member.consume_type != ConsumeType::ConsumePop && member.subscriptions.by_topic.contains_key(&**retry_topic)
        });
        let all_read_retries =
            members_read_retries && !self.consumer_state.group_filters.has_consumers_without_heartbeats(&pull.group);
        // The copy of such a message could not name the topic to which the group subscribes.
        let holds_copies = pull.sharing != Sharing::Retries
            && (topic_name::is_retry(&pull.topic)
                || topic_name::is_dlq(&pull.topic)
                || topic_name::is_lmq(&pull.topic));
        let can_store = perm::is_writable(i32::from(context.config.requests.permission))
            && perm::is_writable(config.perm)
            && perm::is_readable(config.perm)
            && config.read_queue_nums > 0
            && !self.metadata.is_being_deleted(context, retry_topic);
        (all_read_retries && can_store && !may_be_ordered && !holds_copies).then(|| Arc::clone(retry_topic))
    }

    /// Builds the dead letter for an unclaimed copy, and creates its topic.
    fn dead_letter(&mut self, pull: &Pull, record: &Bytes) -> Option<NewMessage> {
        let (copy, mut text) = build_copy(record, self.context)?;
        for name in [DIVERTED, REQUEUED, key::DELAY_TIME_LEVEL, key::REAL_TOPIC, key::REAL_QUEUE_ID] {
            properties::remove(&mut text, name);
        }
        let topic = self.metadata.ensure_dead_letter_topic(self.context, &pull.group).ok()?;
        Some(NewMessage { topic, queue: QueueId(0), properties: text.into(), ..copy })
    }

    /// Returns the durability of a send, if this broker can store one. With its slaves offline, each pull would add
    /// copies and time out.
    fn attainable_durability(&self) -> Option<Durability> {
        if self.context.is_slave() || !self.ha.may_deliver_delayed(self.context) {
            return None;
        }
        let durability = self.ha.required_durability(self.context).ok()?;
        (self.ha.replicated_offset(durability.replicas).0 > 0).then_some(durability)
    }

    fn stop_at_foreign(
        &mut self,
        mut pull: Box<Pull>,
        mut batch: SortedBatch,
        actions: &mut Vec<Action>,
    ) -> Option<SettledPull> {
        batch.stop_before_foreign(0);
        if batch.foreign.is_empty() || batch.read.next > pull.from {
            return Some(SettledPull { pull, batch, gate: ResponseGate::Immediate });
        }
        self.consumer_state.refund_credit(&mut pull);
        let read = ReadResult { status: GetStatus::OffsetFoundNull, is_cold: false, ..batch.read };
        // A slave sends the consumer to its master instead, which may divert the message.
        let may_hold = PullOutcome::from_read(&pull, &read).code == response::PULL_NOT_FOUND;
        let recheck_at = self.context.time.steady.plus(RECHECK_MILLIS);
        pull.hold_until = pull.hold_until.filter(|_| may_hold).map(|until| until.min(recheck_at));
        actions.push(Action::MarkSuspended { to: pull.request_id });
        if let Err(pull) = self.consumer_state.pending_pulls.hold_until_deadline(pull) {
            actions.push(Action::Reply { to: pull.request_id, response: pull_response(&pull, &read, Bytes::new()) });
        }
        None
    }
}

/// Builds the copy of a foreign message, with the same number of attempts. Returns `None` if its properties leave no
/// room for the original topic.
fn copy_for(pull: &Pull, record: &Bytes, retry_topic: &Arc<str>, context: &BrokerContext) -> Option<NewMessage> {
    if pull.sharing == Sharing::Retries {
        return requeued_copy(pull, record, context);
    }
    let (copy, mut text) = build_copy(record, context)?;
    set_origin(&mut text, &pull.topic, &pull.group);
    properties::remove(&mut text, key::ORIGIN_GROUP);
    properties::set(&mut text, key::ORIGIN_QUEUE_ID, &pull.queue.to_string());
    properties::set(&mut text, DIVERTED, "true");
    let mut copy = NewMessage { topic: Arc::clone(retry_topic), queue: QueueId(0), properties: text.into(), ..copy };
    let fits = property_limit::shrink_to_limit(&mut copy);
    (fits && properties::get_stored(&copy.properties, key::RETRY_TOPIC) == Some(&*pull.topic)).then_some(copy)
}

/// Builds the delayed copy of a foreign message in the retry topic. Returns `None` if its properties leave no room for
/// the delay, without which it would circle as fast as the consumer pulls.
fn requeued_copy(pull: &Pull, record: &Bytes, context: &BrokerContext) -> Option<NewMessage> {
    let (copy, mut text) = build_copy(record, context)?;
    let rounds: usize = properties::get(&text, REQUEUED).and_then(|rounds| rounds.parse().ok()).unwrap_or(0);
    let level = (FIRST_REQUEUE_LEVEL + rounds / REQUEUES_PER_LEVEL).min(context.config.delay_levels.0.len());
    properties::set(&mut text, REQUEUED, &rounds.saturating_add(1).to_string());
    properties::set(&mut text, key::DELAY_TIME_LEVEL, &level.to_string());
    properties::set(&mut text, key::REAL_TOPIC, &pull.topic);
    properties::set(&mut text, key::REAL_QUEUE_ID, &pull.queue.to_string());
    let fits = text.len() <= properties::LENGTH_MAX;
    let copy =
        NewMessage { topic: topic_name::SCHEDULE.into(), queue: queue_of(level), properties: text.into(), ..copy };
    (fits && level > 0).then_some(copy)
}

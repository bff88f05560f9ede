//! Connects lite topics to the broker: requests, newly dispatched messages and the work of each turn.
//!
//! The *journal* is an internal topic that records deletions of lite topics and *evictions*, in which a client loses a
//! lite topic to another client (`features/lite/journal.rs`). A *lease* is a delivered batch of messages that is not
//! fully acknowledged (`features/lite/inflight.rs`).
//!
//! Each lite topic is stored as one queue.

pub(crate) mod admin;

use std::sync::Arc;

use mqcontainer_protocol::body::lite::LiteSubscriptions;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lite::{LiteNotification, PopLiteRequest};
use mqcontainer_protocol::headers::pop::{AckRequest, LeaseTime, NotificationRequest, SingleQueue};
use mqcontainer_protocol::pop::BATCH_MAX;
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::{lite, topic_name};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{Appended, Arrival, LMQ_QUEUE_ID};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, decode_body};
use crate::features::ha::HaState;
use crate::features::lite::attributes::{self, LiteGroup};
use crate::features::lite::pop::LitePoll;
use crate::features::lite::subscription_ctl::SubscriptionRequest;
use crate::features::lite::subscriptions::LiteConsumer;
use crate::features::lite::{Lite, LiteContext, LiteEffect, LiteReadResult, ReadOutcome, not_serving_error};
use crate::features::pull::consumer_state::ConsumerState;
use crate::messages::action::{Action, AfterAppend};
use crate::messages::outcome::Outcome;
use crate::tables::metadata::Metadata;
use crate::tables::metrics::stats::Stats;
use crate::tables::offsets::TopicGroup;
use crate::tables::rate;

/// The longest time for which a long poll is suspended.
const POLL_MILLIS_MAX: i64 = 120_000;

/// The lite topic state, and the other parts of the broker that lite topics use.
pub(crate) struct LiteHandler<'a> {
    pub lite: &'a mut Lite,
    pub consumer_state: &'a mut ConsumerState,
    pub stats: &'a mut Stats,
    pub metadata: &'a Metadata,
    pub ha: &'a HaState,
    pub context: &'a BrokerContext,
}

impl LiteHandler<'_> {
    /// Returns the lite topic state, and the context that its methods take. Only a master or acting master serves lite
    /// consumers. If the broker has started or stopped serving them since the last call, the state is reset first.
    pub(crate) fn lite_and_context<'a>(&'a mut self, actions: &'a mut Vec<Action>) -> (&'a mut Lite, LiteContext<'a>) {
        let LiteHandler { lite, consumer_state, stats, metadata, ha, context: broker } = self;
        let is_serving = ha.may_start_deliveries(broker);
        let ConsumerState { offsets, recent_changes, throttles, .. } = consumer_state;
        let mut context = LiteContext { broker, metadata, offsets, recent_changes, throttles, stats, effects: actions };
        if lite.is_serving != is_serving {
            lite.reset_for_serving_change(&mut context, is_serving);
        }
        lite.restore_snapshot(&context);
        (lite, context)
    }

    /// Handles a request that `is_lite_request` has accepted.
    pub(crate) fn handle_request(
        &mut self,
        request_id: RequestId,
        connection: ConnectionId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        let (lite, context) = &mut self.lite_and_context(actions);
        match command.code {
            request::GET_BROKER_LITE_INFO..=request::TRIGGER_LITE_DISPATCH => {
                lite.handle_admin_query(context, request_id, command).map(respond_or_defer)
            }
            _ if !lite.is_serving => Err(not_serving_error(context.broker)),
            request::POP_LITE_MESSAGE | request::NOTIFICATION => {
                let (consumer, poll) = validated_poll(context, request_id, connection, command)?;
                lite.register_poll(context, consumer, poll);
                Ok(Outcome::Deferred)
            }
            request::ACK_MESSAGE => {
                lite.acknowledge(context, request_id, &AckRequest::decode(&command.ext)?).map(respond_or_defer)
            }
            request::CHANGE_MESSAGE_INVISIBLETIME => Ok(lite.change_invisible_time(context, command)?.into()),
            // LITE_SUBSCRIPTION_CTL.
            _ => {
                let changes = decode_body::<LiteSubscriptions>(command)?.subscription_set;
                lite.apply_subscription_request(
                    context,
                    SubscriptionRequest { request_id, connection, changes, start_offsets: Vec::new() },
                );
                Ok(Outcome::Deferred)
            }
        }
    }

    /// Handles a message that has become readable in a lite topic's queue or in the journal.
    pub(crate) fn on_arrival(&mut self, arrival: &Arrival) {
        if *arrival.topic == *topic_name::LITE_JOURNAL {
            if self.lite.is_serving {
                self.lite.journal.on_arrival(arrival.queue, self.context.time.steady);
            }
            return;
        }
        if !self.ha.performs_master_duties(self.context) {
            return;
        }
        // After a queue has expired or the commit log was truncated, queue offsets are reused, so an old consumer
        // offset may point past this new message. Move such stale offsets back to the message, so that it is not
        // skipped.
        //
        // Normally no group can have consumed the message yet, so every offset beyond it is stale. But if an earlier
        // master wrote it, groups may have consumed it there, and only offsets beyond the end of the queue are stale.
        let epoch = self.ha.log.epoch_log.epochs().newest();
        let is_from_earlier_master = epoch.is_some_and(|epoch| arrival.physical_offset < epoch.start);
        let max_valid_offset = if is_from_earlier_master {
            self.context.view.next_queue_offset(&arrival.topic, LMQ_QUEUE_ID)
        } else {
            arrival.queue_offset
        };
        // The offset table is sorted by topic and then by group, so this topic's entries follow the key with an empty
        // group name.
        let start_key = TopicGroup { topic: Arc::clone(&arrival.topic), group: Arc::default() };
        let pairs = self
            .consumer_state
            .offsets
            .iter_after(Some(&start_key))
            .take_while(|(pair, ..)| pair.topic == arrival.topic);
        let stale_pairs = pairs.filter(|(_, offsets)| offsets.get(&LMQ_QUEUE_ID) > Some(&max_valid_offset));
        for pair in stale_pairs.map(|(pair, ..)| pair.clone()).collect::<Vec<_>>() {
            self.consumer_state.offsets.commit(
                self.context.time.wall,
                &pair.topic,
                &pair.group,
                LMQ_QUEUE_ID,
                arrival.queue_offset,
            );
            self.lite.leases.revoke(&pair);
        }
        self.lite.subscriptions.mark_ready(&arrival.topic, None);
    }

    /// Handles the result of a store read.
    pub(crate) fn on_read_result(&mut self, LiteReadResult(read_outcome): LiteReadResult, actions: &mut Vec<Action>) {
        let (lite, context) = &mut self.lite_and_context(actions);
        match read_outcome {
            ReadOutcome::Popped(popped) => lite.on_pop_result(context, popped),
            // An ack is inherited if its receipt handle was issued before a restart or failover.
            ReadOutcome::InheritedAck(ack, is_same_message) => {
                lite.acknowledge_inherited(context, ack, is_same_message)
            }
            ReadOutcome::Response(request_id, response) => {
                context.effects.push(LiteEffect::Reply { to: request_id, response: *response })
            }
            ReadOutcome::Subscription(request) if lite.is_serving => lite.apply_subscription_request(context, request),
            ReadOutcome::Subscription(SubscriptionRequest { request_id, .. }) => {
                context.effects.push(LiteEffect::Reply {
                    to: request_id,
                    response: not_serving_error(context.broker).to_response(),
                });
            }
            ReadOutcome::Reset(search, result) => {
                let request_id = search.request_id;
                let reset_result = match result {
                    Ok(result) if lite.is_serving => lite.reset(context, search, result),
                    Ok(_) => Err(not_serving_error(context.broker)),
                    Err(reason) => Err(Error::Read { reason }),
                };
                context.effects.extend(
                    reset_result.err().map(|error| LiteEffect::Reply { to: request_id, response: error.to_response() }),
                );
            }
            // Ignore the result if the broker has started or stopped serving consumers since the read began.
            ReadOutcome::ExpiredQueues(generation, _)
            | ReadOutcome::JournalBatch(generation, _)
            | ReadOutcome::WildcardQueues(generation, ..)
                if generation != lite.generation => {}
            ReadOutcome::ExpiredQueues(_, result) => lite.append_expiries_to_journal(context, result),
            ReadOutcome::JournalBatch(_, result) => lite.on_replay_batch(context, result),
            ReadOutcome::WildcardQueues(_, wildcard, queues) => {
                lite.wildcard_lookups_in_flight -= 1;
                lite.subscriptions.on_wildcard_listed(&wildcard, queues);
            }
        }
    }

    /// Continues the journal replay and serves suspended polls. Once the journal is replayed, also handles the
    /// subscription requests that waited for it, and starts the periodic sweep for expired lite topics if it is due.
    pub(crate) fn tick(&mut self, actions: &mut Vec<Action>) {
        let (lite, context) = &mut self.lite_and_context(actions);
        if !lite.is_serving {
            return;
        }
        lite.continue_replay(context);
        if lite.journal.is_replayed() {
            for request in std::mem::take(&mut lite.deferred_subscriptions) {
                lite.apply_subscription_request(context, request);
            }
            lite.start_sweep_if_due(context);
        }
        lite.serve_polls(context);
    }

    /// Responds to the polls of a connection whose client has left `group`.
    pub(crate) fn on_unregistered(&mut self, connection: ConnectionId, group: &str, actions: &mut Vec<Action>) {
        let (lite, context) = &mut self.lite_and_context(actions);
        lite.polls.release_connection(context, connection, Some(group));
    }

    /// Responds to the waiting requests of a closed connection. At shutdown, `connection` is `None`, which selects all
    /// connections.
    pub(crate) fn on_connection_closed(&mut self, connection: Option<ConnectionId>, actions: &mut Vec<Action>) {
        let (lite, context) = &mut self.lite_and_context(actions);
        lite.respond_to_waiting_requests(context, connection);
    }
}

/// Returns whether a request concerns lite topics.
pub(crate) fn is_lite_request(command: &Command) -> bool {
    match command.code {
        request::ACK_MESSAGE | request::CHANGE_MESSAGE_INVISIBLETIME => {
            command.ext.get("liteTopic").is_some_and(|name| !name.is_empty())
        }
        request::NOTIFICATION => LiteNotification::decode(&command.ext).is_ok_and(|header| header.is_lite_consumer),
        request::POP_LITE_MESSAGE
        | request::LITE_SUBSCRIPTION_CTL
        | request::GET_BROKER_LITE_INFO..=request::TRIGGER_LITE_DISPATCH => true,
        _ => false,
    }
}

/// Decodes POP_LITE_MESSAGE, or a NOTIFICATION as a pop of no messages.
fn poll_header(command: &Command) -> Result<PopLiteRequest<'_>, Error> {
    if command.code == request::NOTIFICATION {
        let NotificationRequest { consumer_group, topic, poll_time, born_time, attempt_id, .. } =
            NotificationRequest::decode(&command.ext)?;
        let client_id = LiteNotification::decode(&command.ext)?
            .client_id
            .ok_or_else(|| Error::InvalidParameter { reason: "isLiteConsumer requires a clientId".to_owned() })?;
        return Ok(PopLiteRequest {
            client_id,
            consumer_group,
            topic,
            max_msg_num: 0,
            invisible_time: 0,
            poll_time,
            born_time,
            attempt_id,
        });
    }
    let header = PopLiteRequest::decode(&command.ext)?;
    let invisible_time = LeaseTime::decode(&command.ext)?.lease_time.unwrap_or(header.invisible_time);
    if !usize::try_from(header.max_msg_num).is_ok_and(|count| (1..=BATCH_MAX).contains(&count)) || invisible_time <= 0 {
        return Err(Error::InvalidParameter {
            reason: format!("maxMsgNum must be 1 to {BATCH_MAX}, and invisibleTime positive"),
        });
    }
    Ok(PopLiteRequest { invisible_time, ..header })
}

/// Checks that a poll is permitted, and converts it into the consumer and its long poll.
fn validated_poll(
    context: &LiteContext<'_>,
    request_id: RequestId,
    connection: ConnectionId,
    command: &Command,
) -> Result<(LiteConsumer, LitePoll), Error> {
    let header = poll_header(command)?;
    let LiteContext { broker, metadata, .. } = context;
    let (topic, config) = attributes::parent_topic(metadata, header.topic)?;
    let group = LiteGroup::find_bound_to(metadata, header.consumer_group, topic)?;
    metadata.check_not_being_deleted(context.broker, topic)?;
    if !perm::is_readable(i32::from(broker.config.requests.permission)) {
        return Err(Error::BrokerNotReadable { broker: broker.config.addresses.client.to_string() });
    }
    if !perm::is_readable(config.perm) {
        return Err(Error::TopicNotReadable { topic: topic.to_string() });
    }
    if !group.config.consume_enable {
        return Err(Error::GroupDisabled { group: group.name.to_string() });
    }
    if metadata.groups.is_reading_forbidden(group.name, topic) {
        return Err(Error::GroupForbiddenForTopic { group: group.name.to_string(), topic: topic.to_string() });
    }
    let poll = LitePoll {
        request_id,
        connection,
        topic: Arc::clone(topic),
        messages_max: usize::try_from(header.max_msg_num).unwrap_or(0),
        is_ordered: group.config.consume_message_orderly,
        is_single_queue: SingleQueue::decode(&command.ext)?.single_queue,
        invisible_millis: header.invisible_time,
        deadline: broker.time.steady.plus(header.poll_time.min(POLL_MILLIS_MAX)),
        credit_deadline: broker.time.steady.plus(header.poll_time.clamp(rate::HOLD_MILLIS_MIN, POLL_MILLIS_MAX)),
        attempt_id: header.attempt_id.filter(|id| !id.is_empty()).map(str::to_owned),
    };
    Ok((LiteConsumer { group: Arc::clone(group.name), client: header.client_id.into() }, poll))
}

/// Returns whether new messages in a topic must be passed to [`LiteHandler::on_arrival`].
pub(crate) fn is_lite_or_journal(topic: &str) -> bool {
    lite::split(topic).is_some() || topic == topic_name::LITE_JOURNAL
}

/// Logs a warning if appending a journal record failed.
pub(crate) fn on_journal_appended(context: &BrokerContext, result: Result<Appended, Error>) {
    if let Err(error) = result {
        tracing::warn!(broker = %context.label, %error, "cannot write the lite topic journal; an expiry will be retried, but an eviction lasts only until the \
             next restart or failover");
    }
}

/// Converts a handler's result, in which `None` means that the response is sent later.
fn respond_or_defer(response: Option<Command>) -> Outcome {
    response.map_or(Outcome::Deferred, Outcome::from)
}

impl From<LiteEffect> for Action {
    fn from(effect: LiteEffect) -> Action {
        match effect {
            LiteEffect::Reply { to, response } => Action::Reply { to, response },
            LiteEffect::ReadMessages(scan) => Action::Scan(scan),
            LiteEffect::CheckAck(scan) => Action::Scan(scan),
            LiteEffect::FindStartOffsets(scan) => Action::Scan(scan),
            LiteEffect::FindResetOffsets(scan) => Action::Scan(scan),
            LiteEffect::FindExpiredQueues(scan) => Action::Scan(scan),
            LiteEffect::ReadJournal(scan) => Action::Scan(scan),
            LiteEffect::ListQueues(scan) => Action::Scan(scan),
            LiteEffect::Query(scan) => Action::Scan(scan),
            LiteEffect::AppendJournal(messages) => Action::Append { messages, then: AfterAppend::LiteJournal },
            LiteEffect::NotifyClient { to, command } => Action::NotifyClient { to, command },
        }
    }
}

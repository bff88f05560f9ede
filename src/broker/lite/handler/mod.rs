//! Connects lite topics to the broker: requests, newly dispatched messages and the work of each turn.

pub(crate) mod admin;

use std::sync::Arc;

use super::LiteEffect;
use super::attributes;
use super::attributes::Group;
use super::not_serving;
use super::pop::Poll;
use super::subscription_ctl::SubscriptionRequest;
use super::subscriptions::Consumer;
use super::{Found, Lite, Parts, What};
use crate::broker::engine::action::{Action, AfterAppend};
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::RequestId;
use crate::broker::error::Error;
use crate::broker::offsets::TopicGroup;
use crate::broker::requests::{Outcome, body};
use crate::protocol::body::lite::LiteSubscriptions;
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::lite::PopLiteRequest;
use crate::protocol::headers::pop::{AckRequest, LeaseTime};
use crate::protocol::pop::BATCH_MAX;
use crate::protocol::sys_flag::perm;
use crate::protocol::{lite, topic_name};
use crate::remoting::ConnectionId;
use crate::store::{Appended, Arrival, LITE_QUEUE};

/// A poll is held no longer.
const POLL_MILLIS_MAX: i64 = 120_000;

/// The state of lite topics, brought in line with the broker's role, and the parts that it needs.
pub(super) fn split<'a>(core: &'a mut Core, actions: &'a mut Vec<Action>) -> (&'a mut Lite, Parts<'a>) {
    let Core { lite, turn, catalogue, consumption, stats, leadership, .. } = core;
    let is_serving = leadership.begins_deliveries(turn);
    let mut parts = Parts { turn, catalogue, offsets: &mut consumption.offsets, stats, effects: actions };
    if lite.is_serving != is_serving {
        lite.begin_term(&mut parts, is_serving);
    }
    (lite, parts)
}

/// Whether a request is about lite topics.
pub(in crate::broker) fn is_meant(command: &Command) -> bool {
    match command.code {
        request::ACK_MESSAGE | request::CHANGE_MESSAGE_INVISIBLETIME => {
            command.ext.get("liteTopic").is_some_and(|name| !name.is_empty())
        }
        request::POP_LITE_MESSAGE
        | request::LITE_SUBSCRIPTION_CTL
        | request::GET_BROKER_LITE_INFO..=request::TRIGGER_LITE_DISPATCH => true,
        _ => false,
    }
}

/// Handles one that is.
pub(in crate::broker) fn request(
    core: &mut Core,
    to: RequestId,
    connection: ConnectionId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let (lite, parts) = &mut split(core, actions);
    match command.code {
        request::GET_BROKER_LITE_INFO..=request::TRIGGER_LITE_DISPATCH => lite.inform(parts, to, command).map(outcome),
        _ if !lite.is_serving => Err(not_serving(parts.turn)),
        request::POP_LITE_MESSAGE => {
            let header = PopLiteRequest::decode(&command.ext)?;
            let invisible_time = LeaseTime::decode(&command.ext)?.lease_time.unwrap_or(header.invisible_time);
            let (consumer, poll) = check_poll(parts, to, connection, &PopLiteRequest { invisible_time, ..header })?;
            lite.poll(parts, consumer, poll);
            Ok(Outcome::Later)
        }
        request::ACK_MESSAGE => lite.acknowledge(parts, to, &AckRequest::decode(&command.ext)?).map(outcome),
        request::CHANGE_MESSAGE_INVISIBLETIME => Ok(lite.postpone(parts, command)?.into()),
        _ => {
            let changes = body::body::<LiteSubscriptions>(command)?.subscription_set;
            lite.subscribe(parts, SubscriptionRequest { to, connection, changes, positions: Vec::new() });
            Ok(Outcome::Later)
        }
    }
}

fn check_poll(
    parts: &Parts<'_>,
    to: RequestId,
    connection: ConnectionId,
    header: &PopLiteRequest<'_>,
) -> Result<(Consumer, Poll), Error> {
    let Parts { turn, catalogue, .. } = parts;
    let (topic, config) = attributes::parent(catalogue, header.topic)?;
    let group = Group::bound_to(catalogue, header.consumer_group, topic)?;
    if !perm::is_readable(i32::from(turn.config.requests.permission)) {
        return Err(Error::BrokerNotReadable { broker: turn.config.addresses.client.to_string() });
    }
    if !perm::is_readable(config.perm) {
        return Err(Error::TopicNotReadable { topic: topic.to_string() });
    }
    if !group.config.consume_enable {
        return Err(Error::GroupDisabled { group: group.name.to_string() });
    }
    let messages_max = usize::try_from(header.max_msg_num).unwrap_or(0);
    if !(1..=BATCH_MAX).contains(&messages_max) || header.invisible_time <= 0 {
        return Err(Error::InvalidParameter {
            reason: format!("maxMsgNum must be 1 to {BATCH_MAX}, and invisibleTime positive"),
        });
    }
    let poll = Poll {
        to,
        connection,
        topic: Arc::clone(topic),
        messages_max,
        invisible_millis: header.invisible_time,
        until: turn.time.steady.plus(header.poll_time.min(POLL_MILLIS_MAX)),
        attempt: header.attempt_id.filter(|id| !id.is_empty()).map(str::to_owned),
    };
    Ok((Consumer { group: Arc::clone(group.name), client: header.client_id.into() }, poll))
}

/// Whether the arrivals of a topic are for [`arrived`].
pub(in crate::broker) fn is_lite_or_journal(topic: &str) -> bool {
    lite::split(topic).is_some() || topic == topic_name::LITE_JOURNAL
}

/// A message can be read in the queue of a lite topic, or in the journal.
pub(in crate::broker) fn arrived(core: &mut Core, arrival: &Arrival) {
    if *arrival.topic == *topic_name::LITE_JOURNAL {
        if core.lite.is_serving {
            core.lite.journal.arrived(arrival.queue, core.turn.time.steady);
        }
        return;
    }
    if !core.leadership.delivers(&core.turn) {
        return;
    }
    // A group that is past a new message has its offset from an expired queue, or from a longer log. A new leader also
    // dispatches messages of earlier epochs, which groups may have consumed: for those, the end of the queue is the limit.
    let epoch = core.leadership.log.epoch_log.epochs().newest();
    let is_inherited = epoch.is_some_and(|epoch| arrival.physical < epoch.start);
    let limit =
        if is_inherited { core.turn.view.next_number(&arrival.topic, LITE_QUEUE) } else { arrival.queue_offset };
    let first = TopicGroup { topic: Arc::clone(&arrival.topic), group: Arc::default() };
    let pairs = core.consumption.offsets.behind(Some(&first)).take_while(|(pair, ..)| pair.topic == arrival.topic);
    let ahead = pairs.filter(|(_, offsets, _)| offsets.get(&LITE_QUEUE) > Some(&limit));
    for pair in ahead.map(|(pair, ..)| pair.clone()).collect::<Vec<_>>() {
        core.consumption.offsets.commit(
            core.turn.time.wall,
            &pair.topic,
            &pair.group,
            LITE_QUEUE,
            arrival.queue_offset,
        );
        core.lite.leases.revoke(&pair);
    }
    core.lite.subscriptions.hint(&arrival.topic, None);
}

/// A read has ended.
pub(in crate::broker) fn found(core: &mut Core, Found(what): Found, actions: &mut Vec<Action>) {
    let (lite, parts) = &mut split(core, actions);
    match what {
        What::Popped(popped) => lite.popped(parts, popped),
        What::InheritedAck(ack, is_same_message) => lite.acknowledge_inherited(parts, ack, is_same_message),
        What::Answer(to, response) => parts.effects.push(LiteEffect::Reply { to, response: *response }),
        What::Subscription(request) if lite.is_serving => lite.subscribe(parts, request),
        What::Subscription(SubscriptionRequest { to, .. }) => {
            parts.effects.push(LiteEffect::Reply { to, response: not_serving(parts.turn).to_response() });
        }
        What::Reset(search, found) => {
            let to = search.to;
            let outcome = match found {
                Ok(found) if lite.is_serving => lite.reset(parts, search, found),
                Ok(_) => Err(not_serving(parts.turn)),
                Err(reason) => Err(Error::Read { reason }),
            };
            parts.effects.extend(outcome.err().map(|error| LiteEffect::Reply { to, response: error.to_response() }));
        }
        What::Expired(term, _) | What::Replayed(term, _) | What::Listed(term, ..) if term != lite.term => {}
        What::Expired(_, queues) => lite.expire(parts, queues),
        What::Replayed(_, found) => lite.replayed(parts, found),
        What::Listed(_, wildcard, queues) => {
            lite.listings -= 1;
            lite.subscriptions.listed(&wildcard, queues);
        }
    }
}

/// A record of the journal was written, or refused.
pub(in crate::broker) fn journal_appended(turn: &Turn, result: Result<Appended, Error>) {
    if let Err(error) = result {
        tracing::warn!(broker = %turn.identity, %error, "the journal of lite topics was not written; an expiry is tried again, an eviction holds until the next restart or failover");
    }
}

/// Does what is due, and serves the polls that wait.
pub(in crate::broker) fn upkeep(core: &mut Core, actions: &mut Vec<Action>) {
    let (lite, parts) = &mut split(core, actions);
    if !lite.is_serving {
        return;
    }
    lite.replay(parts);
    if lite.journal.is_replayed() {
        for request in std::mem::take(&mut lite.deferred) {
            lite.subscribe(parts, request);
        }
        lite.sweep(parts);
    }
    lite.serve(parts);
}

/// A connection has closed; with none, the broker stops.
pub(in crate::broker) fn closed(core: &mut Core, connection: Option<ConnectionId>, actions: &mut Vec<Action>) {
    let (lite, parts) = &mut split(core, actions);
    lite.release(parts, connection);
}

fn outcome(response: Option<Command>) -> Outcome {
    response.map_or(Outcome::Later, Outcome::from)
}

impl From<LiteEffect> for Action {
    fn from(effect: LiteEffect) -> Action {
        match effect {
            LiteEffect::Reply { to, response } => Action::Reply { to, response },
            LiteEffect::Scan(scan) => Action::Scan(scan),
            LiteEffect::AppendJournal(messages) => Action::Append { messages, then: AfterAppend::LiteJournal },
            LiteEffect::FindOffsets(search) => Action::FindOffsets { search },
            LiteEffect::Push { to, command } => Action::Push { to, command },
        }
    }
}

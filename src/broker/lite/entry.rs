//! Where the broker's turn meets lite topics: requests, arrivals, time.

use std::sync::Arc;

use super::popping::Poll;
use super::settings::{self, Group};
use super::subscriptions::Consumer;
use super::{Found, Lite, Parts, What};
use crate::broker::action::{Action, RequestId};
use crate::broker::answers::ok;
use crate::broker::consumption::offsets::TopicGroup;
use crate::broker::core::Core;
use crate::broker::error::Error;
use crate::broker::requests::{Outcome, lookup};
use crate::protocol::body::lite::LiteSubscriptions;
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::lite::PopLiteRequest;
use crate::protocol::headers::pop::{
    AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse, ExactHandle, LeaseTime,
};
use crate::protocol::ids::QueueOffset;
use crate::protocol::pop::{BATCH_MAX, Handle, ORDERED_REVIVE_QUEUE};
use crate::protocol::sys_flag::perm;
use crate::remoting::ConnectionId;
use crate::store::{Arrival, LITE_QUEUE};

/// A poll is held no longer.
const POLL_MILLIS_MAX: i64 = 120_000;

fn split<'a>(core: &'a mut Core, actions: &'a mut Vec<Action>) -> (&'a mut Lite, Parts<'a>) {
    let Core { lite, turn, catalogue, consumption, stats, .. } = core;
    (lite, Parts { turn, catalogue, offsets: &mut consumption.offsets, stats, actions })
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
    let delivers = core.leadership.begins_deliveries(&core.turn);
    let (lite, parts) = &mut split(core, actions);
    match command.code {
        request::GET_BROKER_LITE_INFO..=request::TRIGGER_LITE_DISPATCH => lite.inform(parts, to, command),
        _ if !delivers => Err(Error::SlaveNotWritable { broker: parts.turn.identity.name.clone() }),
        request::POP_LITE_MESSAGE => {
            let header = PopLiteRequest::decode(&command.ext)?;
            let invisible_time = LeaseTime::decode(&command.ext)?.lease_time.unwrap_or(header.invisible_time);
            let (consumer, poll) = check_poll(parts, to, connection, &PopLiteRequest { invisible_time, ..header })?;
            lite.poll(parts, consumer, poll);
            Ok(Outcome::Later)
        }
        request::ACK_MESSAGE => Ok(lite.acknowledge(parts, &AckRequest::decode(&command.ext)?)?.into()),
        request::CHANGE_MESSAGE_INVISIBLETIME => Ok(lite.postpone(parts, command)?.into()),
        _ => {
            let wishes: LiteSubscriptions = lookup::body(command)?;
            wishes.subscription_set.iter().try_for_each(|wish| lite.subscribe(parts, connection, wish))?;
            Ok(ok().into())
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
    let (topic, config) = settings::parent(catalogue, header.topic)?;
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

/// The queue and the group of a message that a consumer names.
fn holder(
    parts: &Parts<'_>,
    group: &str,
    (topic, name): (&str, Option<&str>),
    offset: QueueOffset,
) -> Result<TopicGroup, Error> {
    let group = Arc::clone(Group::bound_to(parts.catalogue, group, topic)?.name);
    let topic = settings::queue(topic, name.unwrap_or_default())?;
    if offset >= parts.turn.view.queue_range(&topic, LITE_QUEUE).max {
        return Err(Error::NoMessage { reason: format!("the lite topic has no message {offset}") });
    }
    Ok(TopicGroup { topic, group })
}

impl Lite {
    fn acknowledge(&mut self, parts: &mut Parts<'_>, header: &AckRequest<'_>) -> Result<Command, Error> {
        let pair = holder(parts, header.consumer_group, (header.topic, header.lite_topic), header.offset)?;
        self.change_lease(parts, &pair, None, |lease| lease.held.retain(|held| held.offset != header.offset));
        // It was handed out before a restart, or by another leader.
        if parts.offsets.get(&pair.topic, &pair.group, LITE_QUEUE) == Some(header.offset) {
            parts.offsets.commit(parts.turn.time.wall, &pair.topic, &pair.group, LITE_QUEUE, header.offset + 1);
        }
        Ok(ok())
    }

    fn postpone(&mut self, parts: &mut Parts<'_>, command: &Command) -> Result<Command, Error> {
        let header = ChangeInvisibleRequest::decode(&command.ext)?;
        let pair = holder(parts, header.consumer_group, (header.topic, header.lite_topic), header.offset)?;
        let held = self.leases.get(&pair).and_then(|lease| lease.held.iter().find(|held| held.offset == header.offset));
        let is_newest = held
            .is_some_and(|held| Handle::parse(header.extra_info).is_ok_and(|handle| handle.pop_time == held.popped));
        if ExactHandle::decode(&command.ext)?.exact_handle && !is_newest {
            return Err(Error::NoMessage { reason: "the message was acknowledged, or has a newer handle".to_owned() });
        }
        let now = parts.turn.time;
        let visible = now.steady.plus(header.invisible_time);
        self.change_lease(parts, &pair, None, |lease| {
            let Some(held) = lease.held.iter_mut().find(|held| held.offset == header.offset) else { return };
            (held.visible, held.popped) = (visible, now.wall);
            if header.suspend {
                lease.suspend(visible);
            }
        });
        let mut answer = ok();
        ChangeInvisibleResponse {
            pop_time: now.wall,
            invisible_time: header.invisible_time,
            revive_qid: ORDERED_REVIVE_QUEUE,
        }
        .encode(&mut answer.ext);
        Ok(answer)
    }
}

/// A message can be read in the queue of a lite topic.
pub(in crate::broker) fn arrived(core: &mut Core, arrival: &Arrival) {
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
        core.lite.leases.remove(&pair);
    }
    core.lite.subscriptions.hint(&arrival.topic, None);
}

/// A read has ended.
pub(in crate::broker) fn found(core: &mut Core, Found(what): Found, actions: &mut Vec<Action>) {
    let (lite, parts) = &mut split(core, actions);
    match what {
        What::Popped(popped) => lite.popped(parts, popped),
        What::Expired(queues) => lite.delete(parts, queues),
        What::Answer(to, response) => parts.actions.push(Action::Reply { to, response: *response }),
    }
}

/// Serves the polls that wait.
pub(in crate::broker) fn upkeep(core: &mut Core, actions: &mut Vec<Action>) {
    if core.lite.subscriptions.subscribers.is_empty() && core.lite.next_deadline().is_none() {
        return;
    }
    let delivers = core.leadership.begins_deliveries(&core.turn);
    let (lite, mut parts) = split(core, actions);
    if delivers {
        lite.serve(&mut parts);
    } else {
        lite.polls.release(&mut parts, None);
        *lite = Lite::default();
    }
}

/// A connection has closed; with none, the broker stops.
pub(in crate::broker) fn closed(core: &mut Core, connection: Option<ConnectionId>, actions: &mut Vec<Action>) {
    let (lite, parts) = &mut split(core, actions);
    lite.polls.release(parts, connection);
}

/// Forgets silent clients and old queues.
pub(in crate::broker) fn housekeeping(core: &mut Core, actions: &mut Vec<Action>) {
    let (lite, parts) = &mut split(core, actions);
    lite.forget_silent(parts);
    lite.sweep(parts);
}

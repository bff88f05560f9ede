//! Administrative requests that involve a group's consumers (Java: `AdminBrokerProcessor`, `Broker2Client`).
//!
//! ```text
//! running info (307)      forward to one client -> relay its response
//! consume directly (309)  read the message -> forward to one client -> relay its response
//! consumer status (223)   send GET_CONSUMER_STATUS_FROM_CLIENT to each client -> merge their responses
//! reset offset (222)      find the offsets for the time -> reset them -> send the new offsets to held pulls
//! ```
//!
//! An offset reset works like Java's default (`useServerSideResetOffset`). The broker changes the offsets itself, even
//! if the group is offline, and ignores `isForce`. A client receives the new offset with its next pull, or at once if
//! it has a held pull (one suspended by long polling). A `to: RequestId` parameter is the request to respond to.
//!
//! `Core` is the state of the whole broker, and `turn` holds the time, the configuration and a view of the store.
//! `catalogue` holds the topic and group tables. `Outcome::Deferred` means that a separate action sends the response.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::auth::{ACCESS_KEY_FIELD, CODE_FIELD, RecordScope, SIGNATURE_FIELD};
use crate::broker::clients::Clients;
use crate::broker::engine::action::{Action, AfterRecord};
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::lite;
use crate::broker::metadata::Catalogue;
use crate::broker::offsets::TopicGroup;
use crate::broker::offsets::reset_plan::{OffsetSearch, ResetTarget};
use crate::broker::pull::handler::{offset_reset_response, read_again};
use crate::broker::responses::GatedResponse;
use crate::broker::retry::handler::admin::RetryTopics;
use crate::protocol::body::progress::{ConsumerStatusBody, ResetOffsetBody};
use crate::protocol::codes::{request, response, version};
use crate::protocol::command::{Body, Command};
use crate::protocol::headers::client::{ConsumeDirectlyRequest, ConsumerRunningInfoRequest, ConsumerStatusRequest};
use crate::protocol::headers::group_admin::ResetOffsetRequest;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::protocol::json;
use crate::protocol::message_id;
use crate::remoting::ConnectionId;

use crate::broker::admin::handler::stats::queue as queue_of;
use crate::broker::engine::request::{Client, RequestId, ok_json};
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::requests::Outcome;

impl Core {
    /// Handles INVOKE_BROKER_TO_RESET_OFFSET, which resets a group to an explicit offset in one queue or to a
    /// timestamp.
    pub(crate) fn reset_offset(
        &mut self,
        now: Millis,
        to: RequestId,
        client: &Client,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        let header = ResetOffsetRequest::decode(&command.ext)?;
        let (topic, config) = self.metadata.topic_or_light_queue(&self.turn, header.topic)?;
        let (group, _) = self.metadata.group_or_light_group(&self.turn, header.group)?;
        // A newly elected master loads its POP state (`leases`, the records of in-flight messages) only when all
        // messages that earlier masters acknowledged are in its consume queues. Until then the broker rejects resets,
        // because a reset to the end of a queue would fail to skip those messages.
        if self.ha.may_lag(&self.turn) && self.pop.leases().is_none() {
            return Err(Error::Busy { reason: "this broker has just been elected, try again".to_owned() });
        }
        let queue = header.queue_id.filter(|queue| queue.0 >= 0);
        if let Some(queue) = queue.filter(|queue| queue.0 >= config.read_queue_nums) {
            let (topic, client) = (topic.to_string(), client.remote.to_string());
            return Err(Error::QueueIllegal { queue, topic, queues: config.read_queue_nums, client });
        }
        let search = OffsetSearch {
            to,
            group: group.clone(),
            topic: topic.clone(),
            queues: queue.map_or_else(|| (0..config.read_queue_nums).map(QueueId).collect(), |queue| vec![queue]),
            time: Some(header.timestamp).filter(|time| time.0 >= 0),
        };
        // Lite topics are lightweight subtopics of `topic`. Each has its own queue and offsets.
        if lite::handler::admin::consumes_lite_topics(&self.metadata, &group, &topic) {
            lite::handler::admin::check_reset(&search, queue.is_some())?;
            self.search_reset_offsets(search, actions);
            return Ok(Outcome::Deferred);
        }
        match (queue, header.offset.filter(|offset| offset.0 != -1)) {
            (Some(queue), Some(offset)) => {
                let range = self.turn.view.queue_range(header.topic, queue);
                if offset < range.min || offset > range.max + 1 {
                    let (min, max) = (range.min, range.max);
                    let reason = format!("Target offset {offset} not in consume queue range [{min}-{max}]");
                    return Err(Error::Failed { reason });
                }
                self.apply_offset_reset(now, &search, ResetTarget::Offsets, &[(queue, offset)], actions);
            }
            _ if search.queues.is_empty() => return Err(Error::Failed { reason: "No queues to reset.".to_owned() }),
            _ => self.search_reset_offsets(search, actions),
        }
        Ok(Outcome::Deferred)
    }

    /// Continues INVOKE_BROKER_TO_RESET_OFFSET once the store has looked up the target offsets.
    pub(in crate::broker) fn on_reset_offsets_found(
        &mut self,
        now: Millis,
        search: &OffsetSearch,
        offsets: Result<Vec<(QueueId, QueueOffset)>, String>,
        actions: &mut Vec<Action>,
    ) {
        // The topic may have been deleted during the search. An offset that now lies beyond the end of its queue is
        // rejected, because it would skip messages of a new topic with the same name.
        let is_current =
            |(queue, offset): &(QueueId, QueueOffset)| *offset <= self.turn.view.queue_range(&search.topic, *queue).max;
        let checked = offsets.map_err(|reason| Error::Read { reason }).and_then(|offsets| {
            self.metadata.topic_or_light_queue(&self.turn, &search.topic)?;
            self.metadata.group_or_light_group(&self.turn, &search.group)?;
            self.consumption.applied_resets.check_order(search)?;
            match offsets.iter().all(is_current) && !self.turn.is_slave() {
                true => Ok(offsets),
                false => {
                    Err(Error::Busy { reason: "the topic or the broker's role has changed, try again".to_owned() })
                }
            }
        });
        let target = search.time.map_or(ResetTarget::End, ResetTarget::Time);
        match checked {
            Ok(offsets) => self.apply_offset_reset(now, search, target, &offsets, actions),
            Err(error) => actions.push(Action::Reply { to: search.to, response: error.to_response() }),
        }
    }

    /// Resets the group's offsets and responds once they are persisted. The group's held pulls receive the new offsets
    /// immediately.
    fn apply_offset_reset(
        &mut self,
        now: Millis,
        search: &OffsetSearch,
        target: ResetTarget,
        offsets: &[(QueueId, QueueOffset)],
        actions: &mut Vec<Action>,
    ) {
        let OffsetSearch { to, group, topic, .. } = search;
        tracing::info!(broker = %self.turn.identity, %group, %topic, ?offsets, "consumer offsets reset by an administrator");
        self.consumption.applied_resets.record(search);
        let pair = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(group) };
        RetryTopics::new(self).before_offset_reset(&pair, target, offsets);
        let mut table = BTreeMap::new();
        for (queue, offset) in offsets {
            self.consumption.offsets.reset(now, topic, group, *queue, *offset);
            table.insert(queue_of(&self.turn, topic, queue.0), offset.0);
        }
        for pull in self.consumption.pending_pulls.release_group(topic, group) {
            match self.consumption.offsets.take_reset(topic, group, pull.queue) {
                Some(offset) => actions
                    .push(Action::Reply { to: pull.to, response: offset_reset_response(&self.turn, &pull, offset) }),
                None => read_again(vec![pull], actions),
            }
        }
        let response = ok_json(&ResetOffsetBody { offset_table: table });
        let file = ConfigFile::offsets(&self.turn.config.store);
        self.respond(*to, GatedResponse::after_metadata_change(file, response), actions);
    }
}

/// Handles GET_CONSUMER_RUNNING_INFO by forwarding it to the named client.
pub(crate) fn forward_running_info(
    clients: &Clients,
    to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let header = ConsumerRunningInfoRequest::decode(&command.ext)?;
    let client = find_member_connection(clients, header.consumer_group, header.client_id)?;
    actions.push(Action::CallClient { to: client, command: forwarded_request(command), then: to });
    Ok(Outcome::Deferred)
}

/// Handles INVOKE_BROKER_TO_GET_CONSUMER_STATUS by querying the progress of the named client, or of all members of the
/// group concurrently. Java queries them sequentially with a 5 s timeout each, although its tools wait only 5 s in
/// total.
pub(crate) fn consumer_status(
    clients: &Clients,
    to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let header = ConsumerStatusRequest::decode(&command.ext)?;
    let members = clients.consumers.get(header.group).map(|group| &group.members);
    let Some(members) = members.filter(|members| !members.is_empty()) else {
        let reason = format!("No Any Consumer online in the consumer group: [{}]", header.group);
        return Err(Error::Failed { reason });
    };
    if let Some(outdated_member) = members.values().find(|member| member.version < version::V3_0_7_SNAPSHOT) {
        let reason =
            format!("the client does not support this feature. version={}", version::name(outdated_member.version));
        return Err(Error::Failed { reason });
    }
    let client_filter = header.client_address.filter(|client| !client.trim().is_empty());
    let clients: Vec<(Arc<str>, ConnectionId)> = members
        .iter()
        .filter(|(_, member)| client_filter.is_none_or(|client_filter| *member.client_id == *client_filter))
        .map(|(connection, member)| (Arc::clone(&member.client_id), *connection))
        .collect();
    if clients.is_empty() {
        actions.push(Action::Reply { to, response: merge_consumer_status(Vec::new()) });
        return Ok(Outcome::Deferred);
    }
    let mut command = Command { code: request::GET_CONSUMER_STATUS_FROM_CLIENT, ..Command::default() };
    ConsumerStatusRequest { topic: header.topic, group: header.group, client_address: None }.encode(&mut command.ext);
    actions.push(Action::CallClients { clients, command, then: to });
    Ok(Outcome::Deferred)
}

/// Handles CONSUME_MESSAGE_DIRECTLY: reads the message and sends it to one client for consumption.
pub(crate) fn consume_directly(
    catalogue: &Catalogue,
    clients: &Clients,
    turn: &Turn,
    to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let header = ConsumeDirectlyRequest::decode(&command.ext)?;
    let client = find_member_connection(clients, header.consumer_group, header.client_id.unwrap_or_default())?;
    let id = header.msg_id.unwrap_or_default();
    let (_, physical_offset) = message_id::decode(id).ok_or_else(|| Error::Failed {
        reason: format!("msgId {id:?} is not an offset message id, which has 32 or 56 hexadecimal digits"),
    })?;
    let mut request = forwarded_request(command);
    request.ext.set("brokerName", &turn.identity.name);
    if let Some((_, topic)) = header.topic.and_then(|topic| catalogue.topics.get(topic)) {
        request.ext.set("topicSysFlag", topic.topic_sys_flag);
    }
    if let Some((_, group)) = catalogue.groups.get(header.consumer_group) {
        request.ext.set("groupSysFlag", group.group_sys_flag);
    }
    let then = AfterRecord::ConsumeDirectly { to, client, command: Box::new(request) };
    actions.push(Action::ReadRecord { at: physical_offset, then });
    Ok(Outcome::Deferred)
}

/// Continues CONSUME_MESSAGE_DIRECTLY after the read: forwards the message to the client, or fails if it was not found.
pub(in crate::broker) fn on_consume_directly_record(
    to: RequestId,
    client: ConnectionId,
    command: Command,
    record: Result<Option<Bytes>, String>,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    let scope = RecordScope::new(&command, ConsumeDirectlyRequest::decode(&command.ext)?.topic);
    let record = record.map_err(|reason| Error::Read { reason })?;
    let record = record.filter(|record| scope.contains_record(record)).ok_or_else(|| {
        let id = command.ext.get("msgId").unwrap_or_default();
        Error::Failed { reason: format!("no message has the msgId {id}, or it has been deleted") }
    })?;
    let command = Command { body: record.into(), ..command };
    actions.push(Action::CallClient { to: client, command, then: to });
    Ok(())
}

fn find_member_connection(clients: &Clients, group: &str, client_id: &str) -> Result<ConnectionId, Error> {
    let members = clients.consumers.get(group).map(|group| &group.members);
    let found = members.and_then(|members| members.iter().find(|(_, member)| &*member.client_id == client_id));
    let found = found.map(|(connection, _)| *connection);
    found.ok_or_else(|| Error::Failed { reason: format!("The Consumer <{group}> <{client_id}> not online") })
}

/// Merges the clients' progress reports into the response to INVOKE_BROKER_TO_GET_CONSUMER_STATUS. As in Java, a client
/// without a valid response is omitted.
pub(in crate::broker) fn merge_consumer_status(responses: Vec<(Arc<str>, Command)>) -> Command {
    let successful = responses.into_iter().filter(|(_, response)| response.code == response::SUCCESS);
    let table = successful.filter_map(|(client, response)| {
        let body: ConsumerStatusBody = json::from_java(&response.body.to_bytes()).ok()?;
        Some((client.to_string(), body.message_queue_table))
    });
    ok_json(&ConsumerStatusBody { consumer_table: table.collect(), ..ConsumerStatusBody::default() })
}

/// Copies the code and header fields of a request for forwarding to a client. The broker assigns its own request id
/// (`opaque`).
fn forwarded_request(command: &Command) -> Command {
    let mut request = Command { code: command.code, body: Body::Empty, ..Command::default() };
    // The administrator's signature is not forwarded. A stock client's signature does not cover the request code, so
    // the consumer could reuse it for other requests.
    let signature_fields = [ACCESS_KEY_FIELD, CODE_FIELD, SIGNATURE_FIELD];
    for (name, value) in command.ext.iter().filter(|(name, _)| !signature_fields.contains(name)) {
        request.ext.set_text(name, value);
    }
    request
}

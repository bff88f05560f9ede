//! Administrative requests that the broker forwards to a group's consumers (Java: `AdminBrokerProcessor`,
//! `Broker2Client`).
//!
//! ```text
//! running info (307)      forward to one client -> relay its response
//! consume directly (309)  read the message -> forward to one client -> relay its response
//! consumer status (223)   send GET_CONSUMER_STATUS_FROM_CLIENT to each client -> merge their responses
//! ```
//!
//! `reply_to` is the administrator's request, which gets the response. `Outcome::Deferred` means that a separate action
//! sends the response.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_auth::{ACCESS_KEY_FIELD, CODE_FIELD, RECORD_RIGHTS_FIELD, RecordScope, SIGNATURE_FIELD};
use mqcontainer_protocol::body::progress::ConsumerStatusBody;
use mqcontainer_protocol::codes::{request, response, version};
use mqcontainer_protocol::command::{Body, Command};
use mqcontainer_protocol::headers::client::{
    ConsumeDirectlyRequest, ConsumerRunningInfoRequest, ConsumerStatusRequest,
};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::{json, message_id};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{ReadError, ReadMode, View};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok_json};
use crate::basics::scan::Scan;
use crate::features::admin::direct_consumption::DirectConsumption;
use crate::features::admin::query_message::waits_for_deleted_topic;
use crate::messages::action::Action;
use crate::messages::event::Event;
use crate::messages::outcome::Outcome;
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;

/// Handles GET_CONSUMER_RUNNING_INFO by forwarding it to the named client.
pub(crate) fn forward_running_info(
    clients: &Clients,
    reply_to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let header = ConsumerRunningInfoRequest::decode(&command.ext)?;
    let client = find_member_connection(clients, header.consumer_group, header.client_id)?;
    actions.push(Action::CallClient { to: client, command: forwarded_request(command), reply_to });
    Ok(Outcome::Deferred)
}

/// Handles INVOKE_BROKER_TO_GET_CONSUMER_STATUS by querying the progress of the named client, or of all members of the
/// group concurrently. Java queries them sequentially with a 5 s timeout each, although its tools wait only 5 s in
/// total.
pub(crate) fn forward_consumer_status(
    clients: &Clients,
    reply_to: RequestId,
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
    // Despite its name, the header's `client_address` holds a client id.
    let requested_client_id = header.client_address.filter(|client| !client.trim().is_empty());
    let recipients: Vec<(Arc<str>, ConnectionId)> = members
        .iter()
        .filter(|(_, member)| requested_client_id.is_none_or(|id| *member.client_id == *id))
        .map(|(connection, member)| (Arc::clone(&member.client_id), *connection))
        .collect();
    if recipients.is_empty() {
        actions.push(Action::Reply { to: reply_to, response: merge_consumer_status(Vec::new()) });
        return Ok(Outcome::Deferred);
    }
    let mut command = Command { code: request::GET_CONSUMER_STATUS_FROM_CLIENT, ..Command::default() };
    ConsumerStatusRequest { topic: header.topic, group: header.group, client_address: None }.encode(&mut command.ext);
    actions.push(Action::QueryConsumerStatus { clients: recipients, command, reply_to });
    Ok(Outcome::Deferred)
}

/// Handles CONSUME_MESSAGE_DIRECTLY: reads the message and sends it to one client for consumption.
pub(crate) fn consume_directly(
    metadata: &Metadata,
    clients: &Clients,
    context: &BrokerContext,
    reply_to: RequestId,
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
    request.ext.set("brokerName", &context.identity.name);
    if let Some((_, topic)) = header.topic.and_then(|topic| metadata.topics.get(topic)) {
        request.ext.set("topicSysFlag", topic.topic_sys_flag);
    }
    if let Some((_, group)) = metadata.groups.get(header.consumer_group) {
        request.ext.set("groupSysFlag", group.group_sys_flag);
    }
    actions.push(Action::Scan(Arc::new(DirectConsumption { reply_to, client, physical_offset, request })));
    Ok(Outcome::Deferred)
}

impl Scan<Event> for DirectConsumption {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<Event, ReadError> {
        let record = view.message_at(self.physical_offset, read_mode)?.into_record();
        let record = record.filter(|record| !waits_for_deleted_topic(view, record));
        Ok(Event::DirectMessageRead { consumption: Box::new(self.clone()), record: Ok(record) })
    }

    fn message_to_await(&self) -> Option<PhysicalOffset> {
        Some(self.physical_offset)
    }

    fn failure_event(&self, reason: String) -> Event {
        Event::DirectMessageRead { consumption: Box::new(self.clone()), record: Err(reason) }
    }
}

impl DirectConsumption {
    /// Forwards the message that was read to the client, or responds with an error if it was not found.
    pub(crate) fn forward(self, record: Result<Option<Bytes>, String>, actions: &mut Vec<Action>) {
        actions.push(match attach_record(self.request, record) {
            Ok(command) => Action::CallClient { to: self.client, command, reply_to: self.reply_to },
            Err(error) => Action::Reply { to: self.reply_to, response: error.to_response() },
        });
    }
}

/// Makes `record` the body of a CONSUME_MESSAGE_DIRECTLY request. A message that the caller may not consume counts as
/// not found.
fn attach_record(mut command: Command, record: Result<Option<Bytes>, String>) -> Result<Command, Error> {
    let scope = RecordScope::with_named_topic(&command, ConsumeDirectlyRequest::decode(&command.ext)?.topic);
    command.ext.remove(RECORD_RIGHTS_FIELD);
    let not_found = || {
        let id = command.ext.get("msgId").unwrap_or_default();
        Error::Failed { reason: format!("no message has the msgId {id}, or it has been deleted") }
    };
    let record = record.map_err(|reason| Error::Read { reason })?.ok_or_else(not_found)?;
    if !scope.contains_record(&record) {
        return Err(not_found().concealing_message());
    }
    Ok(Command { body: record.into(), ..command })
}

fn find_member_connection(clients: &Clients, group: &str, client_id: &str) -> Result<ConnectionId, Error> {
    let members = clients.consumers.get(group).map(|group| &group.members);
    let found = members.and_then(|members| members.iter().find(|(_, member)| &*member.client_id == client_id));
    let found = found.map(|(connection, _)| *connection);
    found.ok_or_else(|| Error::Failed { reason: format!("The Consumer <{group}> <{client_id}> not online") })
}

/// Merges the clients' progress reports into the response to INVOKE_BROKER_TO_GET_CONSUMER_STATUS. As in Java, a client
/// without a valid response is omitted.
pub(crate) fn merge_consumer_status(responses: Vec<(Arc<str>, Command)>) -> Command {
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
    // The administrator's signature is not forwarded. The signature that Apache RocketMQ's clients create does not
    // cover the request code, so the consumer could reuse it for other requests.
    let signature_fields = [ACCESS_KEY_FIELD, CODE_FIELD, SIGNATURE_FIELD];
    for (name, value) in command.ext.iter().filter(|(name, _)| !signature_fields.contains(name)) {
        request.ext.set_text(name, value);
    }
    request
}

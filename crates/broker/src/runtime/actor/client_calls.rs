//! Requests from the broker to clients: forwarded admin requests, and pushed reply messages (request-reply messaging).
//!
//! A reply slot is the handle through which the broker responds to one request that it has received.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{TaskKind, mailbox};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::RequesterRequest;
use mqcontainer_remoting::ConnectionId;

use super::{ActorHost, TaskResult};
use crate::basics::error::Error;
use crate::basics::request::RequestId;
use crate::engine::core::Core;
use crate::features::send::reply::{PendingReply, PushFailure, Requester};
use crate::handlers::clients::broker_to_client::merge_consumer_status;
use crate::handlers::send::reply::connection_for_other_broker;
use crate::messages::event::Event;
use crate::runtime::requesters::RequesterQuery;

/// The timeout for a request to a client (Java: 10 s for GET_CONSUMER_RUNNING_INFO, CONSUME_MESSAGE_DIRECTLY and
/// PUSH_REPLY_MESSAGE_TO_CLIENT).
pub(crate) const CLIENT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for querying all clients for their consumer status. It is below the 5 s that Java's admin tools wait, so
/// that the tool still gets the other clients' responses if one client is silent.
const CONSUMER_STATUS_TIMEOUT: Duration = Duration::from_secs(4);

const DISCONNECTED: &str = "the client has just disconnected";

impl ActorHost {
    /// Sends `command` to a client, and responds to the admin's `original_request` with the client's response or an
    /// error.
    pub(super) fn call_client(&mut self, connection_id: ConnectionId, command: Command, original_request: RequestId) {
        let Some(slot) = self.reply_slots.remove(&original_request) else { return };
        let Some(connection) = self.connections.get(&connection_id).cloned() else {
            slot.respond(Error::ConsumerNotOnline { reason: DISCONNECTED.to_owned() }.to_response());
            return;
        };
        let client = connection.remote().to_string();
        let task = async move {
            let response = connection.call(command, CLIENT_RESPONSE_TIMEOUT).await;
            slot.respond(response.unwrap_or_else(|error| {
                tracing::debug!(client, %error, "client did not respond");
                let millis = u64::try_from(CLIENT_RESPONSE_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
                Error::ConsumerTimeout { client, millis }.to_response()
            }));
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }

    /// Pushes a reply message to the requesting client and reports the client's response to the Core.
    pub(super) fn push_reply(&self, to: Requester, command: Command, reply: Box<PendingReply>) {
        let connection = match &to {
            Requester::Connected(connection_id) => self.connections.get(connection_id).cloned(),
            Requester::Elsewhere(_) => None,
        };
        let (requesters, task_result_sender) =
            (Arc::clone(&self.requesters), self.resources.task_result_sender.clone());
        let task = async move {
            let response = match (connection, to) {
                (Some(connection), _) => {
                    let result = connection.call(command, CLIENT_RESPONSE_TIMEOUT).await;
                    result.map_err(|error| PushFailure::NoResponse(error.to_string()))
                }
                // Boxed, because the search would enlarge the task of every reply.
                (None, Requester::Elsewhere(client_id)) => Box::pin(requesters.push(&client_id, command)).await,
                (None, Requester::Connected(_)) => Err(PushFailure::NoResponse(DISCONNECTED.to_owned())),
            };
            // The send fails only if the actor has ended and no longer needs the result.
            let _send_result = task_result_sender.send(TaskResult::Event(Event::ReplyPushed { reply, response })).await;
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }

    /// Hands a requester's connection to another broker of the container.
    pub(super) fn answer_neighbor(&self, core: &Core, query: RequesterQuery) {
        let request =
            RequesterRequest { client_id: &query.client_id, has_access_control: query.has_access_control, user: None };
        let connection = connection_for_other_broker(&core.clients, &core.context, &request).and_then(|id| {
            self.connections
                .get(&id)
                .cloned()
                .ok_or_else(|| Error::ConsumerNotOnline { reason: DISCONNECTED.to_owned() })
        });
        let user = core.clients.producers.user_of(&query.client_id);
        drop(query.answer.send(connection.map(|connection| (connection, user))));
    }

    /// Sends `command` to several clients concurrently, and responds to `original_request` with their merged responses.
    /// `clients` holds each client's id and connection. A client that does not respond in time is left out.
    pub(super) fn query_consumer_status(
        &mut self,
        clients: Vec<(Arc<str>, ConnectionId)>,
        command: &Command,
        original_request: RequestId,
    ) {
        let Some(slot) = self.reply_slots.remove(&original_request) else { return };
        let (response_sender, mut response_receiver) = mailbox::bounded(clients.len());
        for (client, connection) in clients {
            let Some(connection) = self.connections.get(&connection).cloned() else { continue };
            let (response_sender, command) = (response_sender.clone(), command.clone());
            let task = async move {
                match connection.call(command, CONSUMER_STATUS_TIMEOUT).await {
                    // This cannot fail: the channel has capacity for one response per client, and its receiver outlives
                    // all senders.
                    Ok(response) => drop(response_sender.try_send((client, response))),
                    Err(error) => tracing::debug!(%client, %error, "client did not respond"),
                }
            };
            drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
        }
        drop(response_sender);
        let task = async move {
            let mut responses = Vec::new();
            while let Some(response) = response_receiver.recv().await {
                responses.push(response);
            }
            slot.respond(merge_consumer_status(responses));
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }
}

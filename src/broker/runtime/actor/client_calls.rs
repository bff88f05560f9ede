//! Requests the actor sends to clients, for an administrator who waits or a consumer that has answered.

use std::sync::Arc;
use std::time::Duration;

use super::{ActorHost, Inbound};
use crate::broker::clients::handler::broker_to_client::merge_consumer_status;
use crate::broker::engine::event::Event;
use crate::broker::engine::request::RequestId;
use crate::broker::error::Error;
use crate::broker::send::handler::reply::PendingReply;
use crate::env::{TaskKind, mailbox};
use crate::protocol::command::Command;
use crate::remoting::ConnectionId;

/// A client has this long to answer a request of ours (Java: 10 s for 307, 309 and 326).
const CLIENT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// All clients together have this long for 223: less than the 5 s that Java's tools wait, so that one silent client does not
/// take the answers of the others away.
const ALL_RESPONSES_TIMEOUT: Duration = Duration::from_secs(4);

impl ActorHost {
    /// Sends a request to a client and relays its answer, or says why there is none.
    pub(super) fn call_client(&mut self, to: ConnectionId, command: Command, then: RequestId) {
        let Some(slot) = self.slots.remove(&then) else { return };
        let Some(connection) = self.connections.get(&to).cloned() else {
            let reason = "the client has just disconnected".to_owned();
            slot.respond(Error::ConsumerNotOnline { reason }.to_response());
            return;
        };
        let client = connection.remote().to_string();
        let task = async move {
            let response = connection.call(command, CLIENT_RESPONSE_TIMEOUT).await;
            slot.respond(response.unwrap_or_else(|error| {
                tracing::debug!(client, %error, "no answer of a client");
                let millis = u64::try_from(CLIENT_RESPONSE_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
                Error::ConsumerTimeout { client, millis }.to_response()
            }));
        };
        drop(self.resources.env.tasks.spawn(TaskKind::Read, &self.resources.owner, task));
    }

    /// Gives a reply to the client that has asked; what it says goes back to the core.
    pub(super) fn push_reply(&self, to: ConnectionId, command: Command, reply: Box<PendingReply>) {
        let (connection, results) = (self.connections.get(&to).cloned(), self.resources.results.clone());
        let task = async move {
            let response = match connection {
                Some(connection) => {
                    connection.call(command, CLIENT_RESPONSE_TIMEOUT).await.map_err(|error| error.to_string())
                }
                None => Err("the client has just disconnected".to_owned()),
            };
            // An actor that has ended waits for nothing.
            let _ended = results.send(Inbound::Event(Event::ReplyPushed { reply, response })).await;
        };
        drop(self.resources.env.tasks.spawn(TaskKind::Read, &self.resources.owner, task));
    }

    /// Sends a request to several clients at the same time and answers with what they say.
    pub(super) fn call_clients(&mut self, clients: Vec<(Arc<str>, ConnectionId)>, command: &Command, then: RequestId) {
        let Some(slot) = self.slots.remove(&then) else { return };
        let (responses, mut gathered) = mailbox::bounded(clients.len());
        for (client, connection) in clients {
            let Some(connection) = self.connections.get(&connection).cloned() else { continue };
            let (responses, command) = (responses.clone(), command.clone());
            let task = async move {
                match connection.call(command, ALL_RESPONSES_TIMEOUT).await {
                    // Who gathers waits for all senders; there is room for each.
                    Ok(response) => drop(responses.try_send((client, response))),
                    Err(error) => tracing::debug!(%client, %error, "no answer of a client"),
                }
            };
            drop(self.resources.env.tasks.spawn(TaskKind::Read, &self.resources.owner, task));
        }
        drop(responses);
        let task = async move {
            let mut all = Vec::new();
            while let Some(response) = gathered.recv().await {
                all.push(response);
            }
            slot.respond(merge_consumer_status(all));
        };
        drop(self.resources.env.tasks.spawn(TaskKind::Read, &self.resources.owner, task));
    }
}

//! What other brokers do for this one: members of its group that are asked, masters that take messages.

use std::time::Duration;

use super::{ActorHost, Inbound};
use crate::broker::engine::action::{AfterCall, AfterEscape};
use crate::broker::engine::event::Event;
use crate::broker::ha::acting_master::escape::EscapeRequest;
use crate::env::TaskKind;
use crate::env::mailbox::oneshot;
use crate::protocol::command::Command;
use crate::remoting::CallError;
use crate::store::NewMessage;

/// How long the broker whose log is copied may take for an answer.
const UPSTREAM_TIMEOUT_MILLIS: u64 = 10_000;

impl ActorHost {
    /// Asks another broker; every call comes back, because each has a time limit.
    pub(super) fn call_member(&self, address: Option<String>, command: Command, timeout_millis: u64, then: AfterCall) {
        let (client, results) = (self.resources.client.clone(), self.resources.results.clone());
        let task = async move {
            let timeout = Duration::from_millis(timeout_millis);
            let response = match &address {
                Some(address) => client.call(address, command, timeout).await.map_err(|error| {
                    if should_reset_connection(&then, &error) {
                        client.forget(address, "no answer");
                    }
                    error.to_string()
                }),
                None => Err("nobody has said where it takes requests".to_owned()),
            };
            // An actor that has ended waits for nothing.
            let _ended = results.send(Inbound::Event(Event::CallCompleted { then, response })).await;
        };
        drop(self.resources.env.tasks.spawn(TaskKind::Read, &self.resources.owner, task));
    }

    /// Asks the broker whose log is copied, where it takes requests.
    pub(super) fn call_upstream(&self, command: Command, then: AfterCall) {
        let address = self.resources.upstream.borrow().address.clone();
        self.call_member(address, command, UPSTREAM_TIMEOUT_MILLIS, then);
    }

    /// Gives a message to whoever brings it to another master.
    pub(super) fn escape(&self, message: NewMessage, queues: i32, then: AfterEscape) {
        let (done, stored) = oneshot::channel();
        let refused = self.resources.escapes.try_send(EscapeRequest { message, queues, done }).err();
        let results = self.resources.results.clone();
        let task = async move {
            let result = match refused {
                Some(refused) => Err(format!("too many messages are on their way to other masters ({refused})")),
                None => stored.await.unwrap_or_else(|_| Err("nobody brings messages to other masters".to_owned())),
            };
            let _ended = results.send(Inbound::Event(Event::Escaped { then, result })).await;
        };
        drop(self.resources.env.tasks.spawn(TaskKind::Read, &self.resources.owner, task));
    }
}

/// A replica keeps its own pace: the client's pauses of seconds between attempts would be those of its producers.
fn should_reset_connection(then: &AfterCall, error: &CallError) -> bool {
    let AfterCall::ControllerMode(request) = then else { return false };
    match error {
        CallError::Connect { .. } => true,
        CallError::Timeout { .. } => request.reconnects_on_timeout(),
        _ => false,
    }
}

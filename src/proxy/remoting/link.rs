//! One client's connection to the master of one broker name, in both directions.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::relay::{Heartbeat, Relay};
use super::{destination, error_response};
use crate::env::mailbox::Receiver;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::remoting::{CallError, CloseReason, Connection, PushError, ReplySlot, Request, Service};

/// Longer than clients wait, so that their own time limit decides.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Requests of a link that are at the broker at a time, long polls aside; further ones wait.
const CALLS_MAX: u32 = 256;

/// So many answers can wait for a client, also with a message of 4 MiB each.
const BACKPRESSURE_THRESHOLD: usize = 8;

/// A slow broker keeps the client's pulls from other brokers waiting for so long at most.
const READ_PERMIT_HOLD_MAX: Duration = Duration::from_secs(1);

/// A request on its way to a broker.
pub(super) struct ForwardRequest {
    pub(super) command: Command,
    pub(super) reply: ReplySlot,
}

/// The task of a link.
pub(super) struct Link {
    relay: Arc<Relay>,
    broker: String,
    open: Option<BrokerConnection>,
    calls: Arc<Semaphore>,
}

struct BrokerConnection {
    address: Arc<str>,
    connection: Connection,
    /// The last that was sent over it.
    heartbeat: Option<Arc<Heartbeat>>,
}

impl Link {
    pub(super) fn new(relay: &Arc<Relay>, broker: &str) -> Link {
        let calls = Arc::new(Semaphore::new(CALLS_MAX as usize));
        Link { relay: Arc::clone(relay), broker: broker.to_owned(), open: None, calls }
    }

    /// Runs until the client has gone and its last requests are answered, or while there is no connection, until nothing waits.
    pub(super) async fn run(mut self, mut jobs: Receiver<Box<ForwardRequest>>) {
        while let Some(job) = jobs.recv().await {
            match self.connection().await {
                // It was sent just now, or the same a moment ago.
                Ok(_) if job.command.code == request::HEART_BEAT => job.reply.respond(Command::default()),
                Ok(connection) => self.forward(connection, *job).await,
                Err(error_response) => {
                    // Or each of those that wait would wait for an attempt of its own.
                    let waiting = (0..jobs.len()).map_while(|_| jobs.try_recv().ok());
                    waiting.chain([job]).for_each(|job| job.reply.respond(error_response.clone()));
                }
            }
            if self.open.is_none() {
                self.relay.forget_link_if(&self.broker, || jobs.is_empty());
            }
        }
        let _all_completed = self.calls.acquire_many(CALLS_MAX).await;
        if let Some(open) = self.open {
            open.connection.close("its client has left the Proxy");
        }
    }

    /// The connection to today's master, which has had the client's latest heartbeat.
    async fn connection(&mut self) -> Result<Connection, Command> {
        let master = self.relay.shared.routes.master(&self.broker).await;
        let address = master.map_err(|error| error_response(response::SYSTEM_ERROR, error))?.address;
        if let Some(open) = self.open.take_if(|open| open.address != address) {
            open.connection.close("the broker has another master");
        }
        let open = match self.open.take_if(|open| !open.connection.is_closed()) {
            Some(open) => open,
            None => {
                let service: Arc<dyn Service> = Arc::new(BrokerToClient(Arc::clone(&self.relay)));
                let connected = self.relay.outgoing.connect_for(&address, self.relay.client.remote(), &service).await;
                let connection = connected.map_err(|error| failure_response(&self.relay, &error))?;
                BrokerConnection { address, connection, heartbeat: None }
            }
        };
        let open = self.open.insert(open);
        if let Some(latest) = self.relay.heartbeat()
            && !open.heartbeat.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &latest))
        {
            let response = open.connection.call(latest.command.clone(), RESPONSE_TIMEOUT).await;
            if response.map_err(|error| failure_response(&self.relay, &error))?.code == response::SUCCESS {
                open.heartbeat = Some(latest);
            }
        }
        Ok(open.connection.clone())
    }

    /// What wants no answer becomes a call too, so that it counts until the broker has it.
    async fn forward(&self, connection: Connection, ForwardRequest { command, mut reply }: ForwardRequest) {
        let poll_time = destination::poll_time(&command);
        let permit = match poll_time {
            Some(_) => None,
            None => Arc::clone(&self.calls).acquire_owned().await.ok(),
        };
        let relay = Arc::clone(&self.relay);
        self.relay.spawn_in_order(async move {
            let response = match poll_time {
                Some(poll_time) => poll(&connection, command, poll_time, &mut reply, relay.client.in_flight()).await,
                None => connection.call(command, RESPONSE_TIMEOUT).await,
            };
            reply.respond(response.unwrap_or_else(|error| failure_response(&relay, &error)));
            drop(permit);
        });
    }
}

/// A consumer with a backlog asks for all its queues at once, and the answers together may be more than can wait for it. So a pull or pop fetches what is there
/// when the client has room, and only if that is nothing it is held at the broker.
async fn poll(
    broker: &Connection,
    command: Command,
    poll_time: Duration,
    reply: &mut ReplySlot,
    in_flight: usize,
) -> Result<Command, CallError> {
    if in_flight > BACKPRESSURE_THRESHOLD
        && let Some(immediate) = destination::without_waiting(&command)
    {
        if !reply.may_read().await {
            return Err(CallError::Closed(CloseReason::Peer));
        }
        let mut call = pin!(broker.call(immediate, RESPONSE_TIMEOUT));
        let response = match tokio::time::timeout(READ_PERMIT_HOLD_MAX, &mut call).await {
            Ok(response) => response?,
            Err(_) => {
                reply.suspend();
                call.await?
            }
        };
        if !matches!(response.code, response::PULL_NOT_FOUND | response::POLLING_TIMEOUT) {
            return Ok(response);
        }
    }
    reply.suspend();
    broker.call(command, RESPONSE_TIMEOUT + poll_time).await
}

/// With either code a producer tries another broker.
fn failure_response(relay: &Relay, error: &CallError) -> Command {
    if matches!(error, CallError::TooManyCalls { .. } | CallError::Push(PushError::Full { .. })) {
        return error_response(response::SYSTEM_BUSY, error);
    }
    if !relay.client.is_closed() {
        relay.shared.routes.refresh_sooner();
    }
    error_response(response::SYSTEM_ERROR, format_args!("the Proxy got no answer from the broker: {error}"))
}

/// Passes on to the client what a broker tells or asks it.
struct BrokerToClient(Arc<Relay>);

impl Service for BrokerToClient {
    fn request(&self, Request { command, reply, .. }: Request) {
        let client = self.0.client.clone();
        if command.is_oneway() {
            // A client that does not read would have missed it without a Proxy too.
            let _missed = client.push(command);
            return;
        }
        self.0.spawn(async move {
            let response = client.call(command, RESPONSE_TIMEOUT).await;
            reply.respond(response.unwrap_or_else(|error| error_response(response::SYSTEM_ERROR, error)));
        });
    }

    fn closed(&self, _connection: &Connection) {}
}

//! A link: one remoting client's connection to the master of one broker name. It forwards requests in both directions.
//!
//! A `Relay` is the Proxy's state for that client (`relay.rs`). A read permit is the client connection's permission to
//! fetch messages for one more response. It is granted when the connection has buffer space, and `ReplySlot::suspend`
//! gives it up while the request waits.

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

/// The response timeout. It is longer than the clients' timeouts, so that theirs take effect first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of a link's requests in flight at the broker, not counting long polls. Further requests wait.
const CALLS_MAX: u32 = 256;

/// When a client has more requests in flight than this, each of its polls first waits for space in the client's
/// response buffer. That buffer can hold this many responses of 4 MiB each.
const BACKPRESSURE_THRESHOLD: usize = 8;

/// How long a poll may hold the client's read permit while its broker is slow. The client's polls to other brokers wait
/// for that permit, so this bounds their delay.
const READ_PERMIT_HOLD_MAX: Duration = Duration::from_secs(1);

/// A client request that is waiting to be forwarded to a broker.
pub(super) struct ForwardRequest {
    pub(super) command: Command,
    pub(super) reply: ReplySlot,
}

/// The state of the task that serves one link.
pub(super) struct Link {
    relay: Arc<Relay>,
    broker: String,
    broker_connection: Option<BrokerConnection>,
    call_permits: Arc<Semaphore>,
}

struct BrokerConnection {
    address: Arc<str>,
    connection: Connection,
    /// The last heartbeat sent over this connection.
    heartbeat: Option<Arc<Heartbeat>>,
}

impl Link {
    pub(super) fn new(relay: &Arc<Relay>, broker: &str) -> Link {
        let calls = Arc::new(Semaphore::new(CALLS_MAX as usize));
        Link { relay: Arc::clone(relay), broker: broker.to_owned(), broker_connection: None, call_permits: calls }
    }

    /// Forwards requests until the client has disconnected and its last requests have completed. The task also ends
    /// when it has neither a broker connection nor queued requests.
    pub(super) async fn run(mut self, mut queued_requests: Receiver<Box<ForwardRequest>>) {
        while let Some(forward_request) = queued_requests.recv().await {
            match self.ensure_connection().await {
                // `ensure_connection` has just sent this heartbeat, or an identical one was sent a moment ago.
                Ok(_) if forward_request.command.code == request::HEART_BEAT => {
                    forward_request.reply.respond(Command::default())
                }
                Ok(connection) => self.forward(connection, *forward_request).await,
                Err(error_response) => {
                    // Fail all queued requests too. Otherwise each would wait for a connection attempt of its own.
                    let waiting = (0..queued_requests.len()).map_while(|_| queued_requests.try_recv().ok());
                    waiting
                        .chain([forward_request])
                        .for_each(|forward_request| forward_request.reply.respond(error_response.clone()));
                }
            }
            if self.broker_connection.is_none() {
                self.relay.forget_link_if(&self.broker, || queued_requests.is_empty());
            }
        }
        let _all_completed = self.call_permits.acquire_many(CALLS_MAX).await;
        if let Some(open) = self.broker_connection {
            open.connection.close("its client has left the Proxy");
        }
    }

    /// Returns a connection to the current master, after making sure that the client's latest heartbeat was sent over
    /// it.
    async fn ensure_connection(&mut self) -> Result<Connection, Command> {
        let master = self.relay.shared.routes.master(&self.broker).await;
        let address = master.map_err(|error| error_response(response::SYSTEM_ERROR, error))?.address;
        if let Some(open) = self.broker_connection.take_if(|open| open.address != address) {
            open.connection.close("the broker has another master");
        }
        let open = match self.broker_connection.take_if(|open| !open.connection.is_closed()) {
            Some(open) => open,
            None => {
                let service: Arc<dyn Service> = Arc::new(BrokerToClient(Arc::clone(&self.relay)));
                let connected = self.relay.outgoing.connect_for(&address, self.relay.client.remote(), &service).await;
                let connection = connected.map_err(|error| failure_response(&self.relay, &error))?;
                BrokerConnection { address, connection, heartbeat: None }
            }
        };
        let open = self.broker_connection.insert(open);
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

    /// Forwards one request. A one-way request is also sent as a call, so that it counts against the limits until the
    /// broker has received it.
    async fn forward(&self, connection: Connection, ForwardRequest { command, mut reply }: ForwardRequest) {
        let poll_time = destination::poll_time(&command);
        let permit = match poll_time {
            Some(_) => None,
            None => Arc::clone(&self.call_permits).acquire_owned().await.ok(),
        };
        let relay = Arc::clone(&self.relay);
        self.relay.spawn_in_order(async move {
            let response = match poll_time {
                Some(poll_time) => {
                    forward_long_poll(&connection, command, poll_time, &mut reply, relay.client.in_flight()).await
                }
                None => connection.call(command, RESPONSE_TIMEOUT).await,
            };
            reply.respond(response.unwrap_or_else(|error| failure_response(&relay, &error)));
            drop(permit);
        });
    }
}

/// Forwards a long poll with backpressure. A consumer with a backlog polls all of its queues at once, and the combined
/// responses may exceed what can be buffered for it. So a pull or pop first waits for a read permit, which it gets when
/// the client has buffer space. It then fetches the messages that are available right now, and becomes a long poll at
/// the broker only if there are none.
async fn forward_long_poll(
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

/// Converts a failed call to SYSTEM_BUSY or SYSTEM_ERROR. Both codes make a producer try another broker.
fn failure_response(relay: &Relay, error: &CallError) -> Command {
    if matches!(error, CallError::TooManyCalls { .. } | CallError::Push(PushError::Full { .. })) {
        return error_response(response::SYSTEM_BUSY, error);
    }
    if !relay.client.is_closed() {
        relay.shared.routes.refresh_sooner();
    }
    error_response(response::SYSTEM_ERROR, format_args!("the Proxy got no response from the broker: {error}"))
}

/// Forwards a broker's requests and notifications to the client.
struct BrokerToClient(Arc<Relay>);

impl Service for BrokerToClient {
    fn request(&self, Request { command, reply, .. }: Request) {
        let client = self.0.client.clone();
        if command.is_oneway() {
            // A failure is ignored: a client that does not read would miss the notification without a Proxy too.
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

//! A Controller's outbound connections to other Controllers and to brokers. These include probes: connection attempts
//! that check whether a disconnected process has ended.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::mailbox::Receiver;
use mqcontainer_env::{Resolver, Stream};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{CallError, Client, ConnectionId};
use parking_lot::Mutex;

use super::peer_access::PeerAccess;

/// Timeout for connecting and for receiving a response.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay before each attempt of a probe. Several attempts are needed because a killed process does not close its
/// connections and its listening port at the same instant.
const PROBE_DELAYS_MILLIS: [u64; 5] = [0, 10, 40, 150, 500];

/// Maximum number of remembered addresses. At the limit, all are forgotten and checked again.
const REMEMBERED_ADDRESSES_MAX: usize = 65_536;

/// The broker addresses that have accepted a connection from this Controller (`true`), or to which a first connection
/// attempt is in progress (`false`).
///
/// A refused connection normally shows that the broker's process has ended. But if a broker is behind a port mapping,
/// its advertised address may refuse this Controller even while the broker runs. A refusal is therefore taken as proof
/// of an ended process only if the address was reachable before.
#[derive(Clone, Default)]
pub(super) struct ReachableBrokers(Arc<Mutex<BTreeMap<String, bool>>>);

impl ReachableBrokers {
    /// Returns whether `address` has accepted a connection before. It may be unreachable by now.
    pub(super) fn was_ever_reachable(&self, address: &str) -> bool {
        self.0.lock().get(address) == Some(&true)
    }

    /// Returns a future that tries to connect, or `None` if an attempt has succeeded or is in progress.
    pub(super) fn connect_if_unknown(&self, address: &str) -> Option<impl Future<Output = ()> + use<>> {
        // A probe or a role notification needs the address, perhaps when DNS is down.
        Resolver::system().prefetch(address);
        let mut addresses = self.0.lock();
        if addresses.contains_key(address) {
            return None;
        }
        if addresses.len() >= REMEMBERED_ADDRESSES_MAX {
            addresses.clear();
        }
        addresses.insert(address.to_owned(), false);
        let (reachable, address) = (self.clone(), address.to_owned());
        Some(async move {
            let connected = tokio::time::timeout(CALL_TIMEOUT, Stream::connect(&address)).await;
            match connected {
                Ok(Ok(_)) => reachable.0.lock().insert(address, true),
                _ => reachable.0.lock().remove(&address),
            };
        })
    }
}

/// The link on which this Controller sends its Raft messages to one other Controller, the peer. If either side requires
/// credentials, each connection starts with a challenge in which both prove that they have them.
pub(super) struct PeerLink {
    client: Client,
    address: String,
    access: Arc<PeerAccess>,
    /// The connection that has passed the challenge.
    authenticated_connection: Option<ConnectionId>,
    /// Whether the peer is assumed to require a challenge: it has refused messages with NO_PERMISSION, or the last
    /// challenge succeeded.
    peer_requires_challenge: bool,
}

impl PeerLink {
    pub(super) fn new(client: Client, address: String, access: Arc<PeerAccess>) -> PeerLink {
        PeerLink { client, address, access, authenticated_connection: None, peer_requires_challenge: false }
    }

    /// Sends the queued messages in order, until the queue is closed.
    pub(super) async fn run(mut self, mut queue: Receiver<Command>) {
        let (mut batch, mut was_failing) = (Vec::new(), false);
        while queue.recv_many(&mut batch, usize::MAX).await > 0 {
            let sent = tokio::time::timeout(2 * CALL_TIMEOUT, self.send(std::mem::take(&mut batch))).await;
            let (failure, address) = (sent.unwrap_or_else(|_| Err("no connection".to_owned())).err(), &self.address);
            match (&failure, was_failing) {
                (Some(reason), false) => tracing::warn!(address, reason, "another Controller is unreachable"),
                (None, true) => tracing::info!(address, "another Controller is reachable again"),
                _ => {}
            }
            was_failing = failure.is_some();
            if was_failing {
                // Reconnect, because after a partition TCP's retransmission backoff could stall the old connection for
                // as long as the partition lasted.
                self.client.forget(address, "no response from a Controller");
            }
        }
    }

    async fn send(&mut self, batch: Vec<Command>) -> Result<(), String> {
        let connected = tokio::time::timeout(CALL_TIMEOUT, self.client.connect(&self.address)).await;
        let connection = connected.map_err(|_| "no connection")?.map_err(|error| error.to_string())?;
        if self.authenticated_connection != Some(connection.id())
            && (self.peer_requires_challenge || self.access.needs_challenge(connection.remote().ip()))
        {
            // Clear `peer_requires_challenge` first, so that after a failed challenge the next send can try without
            // one. The peer may no longer require credentials.
            self.peer_requires_challenge = false;
            self.access.challenge(&self.client, &self.address, CALL_TIMEOUT).await?;
            (self.authenticated_connection, self.peer_requires_challenge) = (Some(connection.id()), true);
        }
        let reply = send_batch(&self.client, &self.address, batch).await.map_err(|error| error.to_string())?;
        self.peer_requires_challenge |= reply.code == response::NO_PERMISSION;
        if reply.code == response::SUCCESS { Ok(()) } else { Err(reply.remark.unwrap_or_default()) }
    }
}

/// Sends a batch of messages. Only the last one gets a response, which shows that the connection works.
async fn send_batch(client: &Client, address: &str, mut batch: Vec<Command>) -> Result<Command, CallError> {
    let last = batch.pop().unwrap_or_default();
    for command in batch {
        client.oneway(address, command).await?;
    }
    client.call(address, last, CALL_TIMEOUT).await
}

/// Notifies a broker of its role. A broker that misses the notification queries the Controller a little later.
pub(super) async fn notify_broker(client: Client, address: String, command: Command) {
    if let Err(error) = client.oneway(&address, command).await {
        tracing::info!(address, %error, "failed to notify a broker of its role");
        client.forget(&address, "a role notification could not be sent");
    }
}

/// Probes `address` and returns whether it refuses connections. An attempt that times out ends the probe with `false`.
pub(super) async fn is_connection_refused(address: &str) -> bool {
    for delay in PROBE_DELAYS_MILLIS {
        tokio::time::sleep(Duration::from_millis(delay)).await;
        match tokio::time::timeout(CALL_TIMEOUT, Stream::connect(address)).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return true,
            Ok(_) => {}
            Err(_) => break,
        }
    }
    false
}

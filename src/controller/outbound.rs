//! A Controller's own connections: to other Controllers, and to brokers.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::env::Stream;
use crate::env::mailbox::Receiver;
use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::remoting::{CallError, Client};

/// How long a connection or an answer may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Pauses before the attempts of a probe: a process that is killed closes its connections and its port one after the other.
const PROBE_DELAYS_MILLIS: [u64; 5] = [0, 10, 40, 150, 500];

/// Addresses that are remembered; beyond that all are tried anew.
const REACHABLE_MAX: usize = 65_536;

/// Brokers' addresses that have accepted a connection from here (true), or are being tried. One behind a port mapping may refuse all its life.
#[derive(Clone, Default)]
pub(super) struct ReachableBrokers(Arc<Mutex<BTreeMap<String, bool>>>);

impl ReachableBrokers {
    pub(super) fn is_reachable(&self, address: &str) -> bool {
        self.lock().get(address) == Some(&true)
    }

    /// An attempt to connect, unless one has succeeded or is under way.
    pub(super) fn check_once(&self, address: &str) -> Option<impl Future<Output = ()> + use<>> {
        let mut addresses = self.lock();
        if addresses.contains_key(address) {
            return None;
        }
        if addresses.len() >= REACHABLE_MAX {
            addresses.clear();
        }
        addresses.insert(address.to_owned(), false);
        let (reachable, address) = (self.clone(), address.to_owned());
        Some(async move {
            let connected = tokio::time::timeout(CALL_TIMEOUT, Stream::connect(&address)).await;
            match connected {
                Ok(Ok(_)) => reachable.lock().insert(address, true),
                _ => reachable.lock().remove(&address),
            };
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, bool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends what is for one other Controller, in order, until nothing more can come.
pub(super) async fn run_peer_sender(client: Client, address: String, mut queue: Receiver<Command>) {
    let (mut batch, mut was_failing) = (Vec::new(), false);
    while queue.recv_many(&mut batch, usize::MAX).await > 0 {
        let failure =
            match tokio::time::timeout(2 * CALL_TIMEOUT, send_batch(&client, &address, std::mem::take(&mut batch)))
                .await
            {
                Ok(Ok(reply)) if reply.code == response::SUCCESS => None,
                Ok(Ok(reply)) => Some(reply.remark.unwrap_or_default()),
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("no connection".to_owned()),
            };
        match (&failure, was_failing) {
            (Some(reason), false) => tracing::warn!(address, reason, "another Controller is not reached"),
            (None, true) => tracing::info!(address, "another Controller is reached again"),
            _ => {}
        }
        was_failing = failure.is_some();
        if was_failing {
            // After a partition TCP would keep still for as long again.
            client.forget(&address, "no answer from a Controller");
        }
    }
}

/// Only the last one is answered, which shows that the connection lives.
async fn send_batch(client: &Client, address: &str, mut batch: Vec<Command>) -> Result<Command, CallError> {
    let last = batch.pop().unwrap_or_default();
    for command in batch {
        client.oneway(address, command).await?;
    }
    client.call(address, last, CALL_TIMEOUT).await
}

/// A broker that misses it asks by itself a little later.
pub(super) async fn notify_broker(client: Client, address: String, command: Command) {
    if let Err(error) = client.oneway(&address, command).await {
        tracing::info!(address, %error, "a broker was not told of its role");
        client.forget(&address, "a notice was not sent");
    }
}

/// Whether the host says that nobody listens there.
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

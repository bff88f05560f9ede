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
const PATIENCE: Duration = Duration::from_secs(1);

/// Pauses before the attempts of a probe: a process that is killed closes its connections and its port one after the other.
const PROBE_PAUSES_MILLIS: [u64; 5] = [0, 10, 40, 150, 500];

/// Addresses that are remembered; beyond that all are tried anew.
const REACHED_MAX: usize = 65_536;

/// Brokers' addresses that have accepted a connection from here (true), or are being tried. One behind a port mapping may refuse all its life.
#[derive(Clone, Default)]
pub(super) struct Reached(Arc<Mutex<BTreeMap<String, bool>>>);

impl Reached {
    pub(super) fn has(&self, address: &str) -> bool {
        self.all().get(address) == Some(&true)
    }

    /// An attempt to connect, unless one has succeeded or is under way.
    pub(super) fn attempt(&self, address: &str) -> Option<impl Future<Output = ()> + use<>> {
        let mut all = self.all();
        if all.contains_key(address) {
            return None;
        }
        if all.len() >= REACHED_MAX {
            all.clear();
        }
        all.insert(address.to_owned(), false);
        let (reached, address) = (self.clone(), address.to_owned());
        Some(async move {
            let connected = tokio::time::timeout(PATIENCE, Stream::connect(&address)).await;
            match connected {
                Ok(Ok(_)) => reached.all().insert(address, true),
                _ => reached.all().remove(&address),
            };
        })
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<String, bool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends what is for one other Controller, in order, until nothing more can come.
pub(super) async fn keep_telling(client: Client, address: String, mut waiting: Receiver<Command>) {
    let (mut batch, mut had_trouble) = (Vec::new(), false);
    while waiting.recv_many(&mut batch, usize::MAX).await > 0 {
        let trouble =
            match tokio::time::timeout(2 * PATIENCE, tell(&client, &address, std::mem::take(&mut batch))).await {
                Ok(Ok(answer)) if answer.code == response::SUCCESS => None,
                Ok(Ok(answer)) => Some(answer.remark.unwrap_or_default()),
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("no connection".to_owned()),
            };
        match (&trouble, had_trouble) {
            (Some(reason), false) => tracing::warn!(address, reason, "another Controller is not reached"),
            (None, true) => tracing::info!(address, "another Controller is reached again"),
            _ => {}
        }
        had_trouble = trouble.is_some();
        if had_trouble {
            // After a partition TCP would keep still for as long again.
            client.forget(&address, "no answer from a Controller");
        }
    }
}

/// Only the last one is answered, which shows that the connection lives.
async fn tell(client: &Client, address: &str, mut batch: Vec<Command>) -> Result<Command, CallError> {
    let last = batch.pop().unwrap_or_default();
    for command in batch {
        client.oneway(address, command).await?;
    }
    client.call(address, last, PATIENCE).await
}

/// A broker that misses it asks by itself a little later.
pub(super) async fn notify(client: Client, address: String, command: Command) {
    if let Err(error) = client.oneway(&address, command).await {
        tracing::info!(address, %error, "a broker was not told of its role");
        client.forget(&address, "a notice was not sent");
    }
}

/// Whether the host says that nobody listens there.
pub(super) async fn is_refused(address: &str) -> bool {
    for pause in PROBE_PAUSES_MILLIS {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        match tokio::time::timeout(PATIENCE, Stream::connect(address)).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return true,
            Ok(_) => {}
            Err(_) => break,
        }
    }
    false
}

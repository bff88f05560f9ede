//! The NameServers that have kept a quick lookup waiting. Later lookups do not wait for them until they respond again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{TaskKind, Tasks};
use mqcontainer_protocol::command::Command;
use parking_lot::Mutex;

use crate::Client;

/// How long a NameServer counts as late if it does not respond.
const LATE_TIME_MAX: Duration = Duration::from_secs(30);

/// A client's late NameServers. Each has one query in flight, whose end removes it.
pub(crate) struct LateServers {
    addresses: Mutex<BTreeSet<String>>,
    owner: Arc<str>,
    tasks: Tasks,
}

impl LateServers {
    pub(crate) fn new(owner: &Arc<str>, tasks: &Tasks) -> LateServers {
        LateServers { addresses: Mutex::default(), owner: Arc::clone(owner), tasks: tasks.clone() }
    }

    pub(super) fn addresses(&self) -> BTreeSet<String> {
        self.addresses.lock().clone()
    }

    /// Counts a NameServer of `client` as late until a repetition of `query` has ended.
    pub(super) fn add(client: &Client, address: &str, query: &Command) {
        let late = client.late_servers();
        if !late.addresses.lock().insert(address.to_owned()) {
            return;
        }
        let (client, address, query) = (client.clone(), address.to_owned(), query.clone());
        drop(late.tasks.spawn(TaskKind::Outgoing, &late.owner, async move {
            let late = client.late_servers();
            tokio::select! {
                () = late.tasks.cancelled() => {}
                _result = client.query(&address, query, LATE_TIME_MAX) => {}
            }
            late.addresses.lock().remove(&address);
        }));
    }
}

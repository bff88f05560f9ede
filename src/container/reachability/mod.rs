//! What this host reaches of its cluster, and whether it is *cut off*.
//!
//! ```text
//! monitor --each second--> NameServers, masters, one replica of each other host
//!    '--> observations (pure) --> Verdict --+--> /servingz, /metrics, the status page
//!                                           +--> the Proxy and the NameServer (name_server), which turn clients away
//!                                           '--> GET_PROCESS_STATUS: status, doctor, top
//! ```
//!
//! `verdict::standing` is the only place that decides whether the host is cut off. A container that `monitor` does not
//! watch keeps the default verdict, with which it serves its clients.
//!
//! A single failed link cuts no host off, because its two ends cannot tell which of them should give up its clients.

mod monitor;
mod name_server;
mod observations;
#[cfg(test)]
mod tests;
mod verdict;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

pub(super) use monitor::start;
pub(super) use verdict::Standing;
use verdict::Verdict;

/// Has the latest verdict.
#[derive(Default)]
pub(crate) struct Reachability {
    verdict: Mutex<Arc<Verdict>>,
    route_clients: Mutex<name_server::RouteClients>,
    /// The latest `Verdict::closes_name_server`.
    is_name_server_closed: watch::Sender<bool>,
}

impl Reachability {
    pub(super) fn verdict(&self) -> Arc<Verdict> {
        Arc::clone(&self.verdict.lock())
    }
}

//! The supervisor: the table of brokers, which adds, removes and stops them (Java: `BrokerContainer.addBroker`,
//! `removeBroker`).
//!
//! ```text
//! container.toml --\
//!                   add --> table (identity -> configuration, lifecycle task) --> remove, stop
//! ADD_BROKER 902 --/
//! ```
//!
//! Each broker has a `lifecycle` task. It binds the broker's `ports`, opens the broker (`startup`, after the checks in
//! `store_dirs`), registers it with the NameServers (`announce`) and restarts it after a failure (`restart`). `status`
//! and `display_name` describe a broker to operators.
//!
//! Invariants:
//!
//! - A broker is in the table from before it binds its first port until after it releases its store lock, so two
//!   brokers never share a port or a directory.
//! - The table's lock is held only for lookups, never while waiting.

mod announce;
pub(super) mod display_name;
pub(super) mod lifecycle;
mod ports;
mod restart;
mod startup;
pub(super) mod status;
pub(super) mod store_dirs;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::config::{self, Config};
use crate::dispatch::Lane;
use crate::env::Env;
use crate::protocol::ids::BrokerIdentity;

use super::error::Error;
use super::process::fd_budget;
use super::process::shutdown_deadline::{Action, ShutdownDeadline};
use super::shared::Shared;
use lifecycle::{FirstFailurePolicy, LifecycleHandle};
use status::{BrokerStatus, State};
use store_dirs::store_roots;

/// How long a start waits for brokers that join their groups.
const PRE_ONLINE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a stop looks whether it still gets somewhere.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Others who take requests: the container itself and its NameServer.
const NON_BROKER_SERVICES: usize = 2;

/// The brokers of a container. Cloning is cheap; clones are the same.
#[derive(Clone)]
pub struct Supervisor {
    shared: Arc<Shared>,
    config: Arc<Config>,
    table: Arc<Mutex<BrokerTable>>,
}

#[derive(Default)]
struct BrokerTable {
    brokers: BTreeMap<BrokerIdentity, BrokerEntry>,
    /// Nothing is added any more.
    stopping: bool,
}

struct BrokerEntry {
    config: Arc<config::Broker>,
    lifecycle: LifecycleHandle,
}

impl Supervisor {
    pub(super) fn new(shared: Arc<Shared>, config: Arc<Config>) -> Supervisor {
        Supervisor { shared, config, table: Arc::default() }
    }

    /// Starts every broker of the configuration, all at once.
    pub(super) fn start_all(&self) {
        let mut table = self.table();
        for broker in &self.config.brokers {
            let others = self.config.brokers.iter().filter(|other| other.identity != broker.identity);
            self.spawn_broker(&mut table, broker.clone(), FirstFailurePolicy::Retry, store_roots(others));
        }
    }

    /// Waits until every broker has served or failed once; one that joins its group counts as started after 5 s.
    pub(super) async fn wait_first_start(&self) {
        let lifecycles: Vec<LifecycleHandle> =
            self.table().brokers.values().map(|entry| entry.lifecycle.clone()).collect();
        for lifecycle in &lifecycles {
            lifecycle.wait_first_start().await;
        }
        // Most join within moments, and a table that says so is worth the wait.
        let joined = async {
            for lifecycle in &lifecycles {
                lifecycle.wait_online().await;
            }
        };
        let _late = tokio::time::timeout(PRE_ONLINE_TIMEOUT, joined).await;
    }

    /// Adds one broker and returns when it serves. When it does not, nothing of it is left.
    ///
    /// # Errors
    /// It clashes with what is here, or did not start.
    pub async fn add(&self, broker: config::Broker) -> Result<BrokerIdentity, Error> {
        let identity = broker.identity.clone();
        let lifecycle = {
            let mut table = self.table();
            if table.stopping {
                return Err(Error::Stopping);
            }
            if table.brokers.contains_key(&identity) {
                return Err(Error::AlreadyAdded(identity));
            }
            let running = table.brokers.values().map(|entry| &*entry.config);
            self.config.check_neighbours(running, &broker).map_err(Error::Config)?;
            let others = store_roots(table.brokers.values().map(|entry| &*entry.config));
            self.spawn_broker(&mut table, broker, FirstFailurePolicy::GiveUp, others)
        };
        match lifecycle.wait_first_start().await {
            State::Failed { reason, .. } => {
                lifecycle.stop().await;
                self.remove_entry(&identity, &lifecycle);
                Err(Error::NotStarted(reason.to_string()))
            }
            State::Stopping | State::Stopped => Err(Error::RemovedMeanwhile(identity)),
            State::Starting { .. } | State::Serving(_) => Ok(identity),
        }
    }

    /// Stops one broker in order and returns when nothing of it is left.
    ///
    /// # Errors
    /// There is no such broker.
    pub async fn remove(&self, identity: &BrokerIdentity) -> Result<(), Error> {
        self.remove_matching(identity).await.map(drop)
    }

    /// The same of the broker that an operator means; returns which that was.
    pub(super) async fn remove_matching(&self, wanted: &BrokerIdentity) -> Result<BrokerStatus, Error> {
        let removed = display_name::find_for_removal(wanted, self.brokers())?;
        self.remove_one(&removed.identity).await?;
        Ok(removed)
    }

    async fn remove_one(&self, identity: &BrokerIdentity) -> Result<(), Error> {
        let lifecycle =
            self.table().brokers.get(identity).map(|entry| entry.lifecycle.clone()).ok_or(Error::NotExist)?;
        lifecycle.stop().await;
        self.remove_entry(identity, &lifecycle);
        Ok(())
    }

    /// Takes a life that has ended out of the table; another one may have begun under its identity.
    fn remove_entry(&self, identity: &BrokerIdentity, lifecycle: &LifecycleHandle) {
        let mut table = self.table();
        if table.brokers.get(identity).is_some_and(|entry| entry.lifecycle.is_same(lifecycle)) {
            table.brokers.remove(identity);
        }
    }

    /// Stops all brokers, at the same time, each in order; nothing is added any more. A broker that is still opening its store
    /// when patience is over is left to the end of the process, which recovery stands like any crash. Returns what was not saved.
    pub(super) async fn stop_all(&self) -> Vec<String> {
        let lifecycles: Vec<LifecycleHandle> = {
            let mut table = self.table();
            table.stopping = true;
            table.brokers.values().map(|entry| entry.lifecycle.clone()).collect()
        };
        for lifecycle in &lifecycles {
            lifecycle.request_stop();
        }
        let all = async {
            for lifecycle in &lifecycles {
                lifecycle.stop().await;
            }
        };
        let started_at = self.now();
        tokio::select! {
            () = all => {}
            () = self.wait_for_deadline(started_at) => {}
        }
        let waited = self.now().saturating_sub(started_at);
        let unsaved = |broker: BrokerStatus| match broker.state {
            State::Stopped => None,
            State::Failed { reason, .. } => Some(format!("{}: {reason}", broker.identity)),
            State::Starting { .. } => {
                tracing::warn!(broker = %broker.identity, "left behind by the shutdown while it opened its store");
                None
            }
            State::Serving(_) | State::Stopping => {
                Some(format!("{}: its disk has not done its work within {} s", broker.identity, waited.as_secs()))
            }
        };
        self.brokers().into_iter().filter_map(unsaved).collect()
    }

    /// Ends when it is no use to wait longer for brokers that stop.
    async fn wait_for_deadline(&self, started_at: Duration) {
        let Env { clock, pool, .. } = &self.shared.env;
        let mut deadline = ShutdownDeadline::new(started_at, pool.completed_jobs());
        loop {
            tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
            let mut remaining = self.brokers();
            remaining.retain(|broker| matches!(broker.state, State::Serving(_) | State::Stopping));
            match deadline.check(clock.monotonic(), pool.completed_jobs(), !remaining.is_empty()) {
                Action::Wait => {}
                Action::Warn => {
                    let brokers = remaining.iter().map(BrokerStatus::display_name).collect::<Vec<_>>().join(", ");
                    tracing::warn!(brokers, "still being saved: whoever stops this process should not kill it yet");
                }
                Action::GiveUp => return,
            }
        }
    }

    /// What the clock of its brokers says.
    pub(super) fn now(&self) -> Duration {
        self.shared.env.clock.monotonic()
    }

    /// Every broker with what it is doing, in the order of identities.
    #[must_use]
    pub fn brokers(&self) -> Vec<BrokerStatus> {
        let status = |entry: &BrokerEntry| BrokerStatus {
            identity: entry.config.identity.clone(),
            role: entry.config.role,
            address: std::net::SocketAddr::new(entry.config.addresses.client, entry.config.ports.main),
            endpoint: entry.config.client_endpoint(),
            store: entry.config.store.root.clone(),
            state: entry.lifecycle.state(),
            restarts: entry.lifecycle.restarts(),
            upstream: entry.lifecycle.upstream(),
            group: entry.config.dledger.as_ref().map(|dledger| dledger.group.as_str().into()),
            member: display_name::member(&entry.config),
            standing: entry.lifecycle.raft_status(),
        };
        self.table().brokers.values().map(status).collect()
    }

    fn spawn_broker(
        &self,
        table: &mut BrokerTable,
        mut broker: config::Broker,
        policy: FirstFailurePolicy,
        others: Vec<PathBuf>,
    ) -> LifecycleHandle {
        broker.limits.open_files = self.allocate_resources(self.config.brokers.len().max(table.brokers.len() + 1));
        let config = Arc::new(broker);
        let lifecycle = LifecycleHandle::spawn(&self.shared, &config, policy, others);
        let entry = BrokerEntry { config: Arc::clone(&config), lifecycle: lifecycle.clone() };
        let before = table.brokers.insert(config.identity.clone(), entry);
        assert!(before.is_none(), "{} is added once", config.identity);
        lifecycle
    }

    /// Shares out what the process has between so many brokers; returns how many files the store of one may keep open.
    fn allocate_resources(&self, brokers: usize) -> usize {
        let connections = self.config.container.limits.connections;
        let descriptors = fd_budget::allocate(fd_budget::limit(), brokers, connections);
        let transport = self.shared.dispatch.transport();
        transport.set_connection_limit(descriptors.connections);
        transport.set_lane_count((brokers + NON_BROKER_SERVICES) * Lane::ALL.len());
        descriptors.store_files
    }

    fn table(&self) -> MutexGuard<'_, BrokerTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

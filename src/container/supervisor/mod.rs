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
use super::process::shutdown_deadline::{Action, Patience};
use super::shared::Shared;
use lifecycle::{FirstFailure, Life};
use status::{BrokerStatus, State};
use store_dirs::roots;

/// How long a start waits for brokers that join their groups.
const JOIN_PATIENCE: Duration = Duration::from_secs(5);

/// How often a stop looks whether it still gets somewhere.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// Others who take requests: the container itself and its NameServer.
const OTHERS: usize = 2;

/// The brokers of a container. Cloning is cheap; clones are the same.
#[derive(Clone)]
pub struct Supervisor {
    shared: Arc<Shared>,
    config: Arc<Config>,
    table: Arc<Mutex<Table>>,
}

#[derive(Default)]
struct Table {
    members: BTreeMap<BrokerIdentity, Member>,
    /// Nothing is added any more.
    stopping: bool,
}

struct Member {
    config: Arc<config::Broker>,
    life: Life,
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
            self.begin(&mut table, broker.clone(), FirstFailure::Retry, roots(others));
        }
    }

    /// Waits until every broker has served or failed once; one that joins its group counts as started after 5 s.
    pub(super) async fn settled(&self) {
        let lives: Vec<Life> = self.table().members.values().map(|member| member.life.clone()).collect();
        for life in &lives {
            life.settled().await;
        }
        // Most join within moments, and a table that says so is worth the wait.
        let joined = async {
            for life in &lives {
                life.joined().await;
            }
        };
        let _late = tokio::time::timeout(JOIN_PATIENCE, joined).await;
    }

    /// Adds one broker and returns when it serves. When it does not, nothing of it is left.
    ///
    /// # Errors
    /// It clashes with what is here, or did not start.
    pub async fn add(&self, broker: config::Broker) -> Result<BrokerIdentity, Error> {
        let identity = broker.identity.clone();
        let life = {
            let mut table = self.table();
            if table.stopping {
                return Err(Error::Stopping);
            }
            if table.members.contains_key(&identity) {
                return Err(Error::AlreadyAdded(identity));
            }
            let running = table.members.values().map(|member| &*member.config);
            self.config.check_neighbours(running, &broker).map_err(Error::Config)?;
            let others = roots(table.members.values().map(|member| &*member.config));
            self.begin(&mut table, broker, FirstFailure::GiveUp, others)
        };
        match life.settled().await {
            State::Failed { reason, .. } => {
                life.stop().await;
                self.forget(&identity, &life);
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
        self.remove_meant(identity).await.map(drop)
    }

    /// The same of the broker that an operator means; returns which that was.
    pub(super) async fn remove_meant(&self, wanted: &BrokerIdentity) -> Result<BrokerStatus, Error> {
        let removed = display_name::meant(wanted, self.brokers())?;
        self.remove_one(&removed.identity).await?;
        Ok(removed)
    }

    async fn remove_one(&self, identity: &BrokerIdentity) -> Result<(), Error> {
        let life = self.table().members.get(identity).map(|member| member.life.clone()).ok_or(Error::NotExist)?;
        life.stop().await;
        self.forget(identity, &life);
        Ok(())
    }

    /// Takes a life that has ended out of the table; another one may have begun under its identity.
    fn forget(&self, identity: &BrokerIdentity, life: &Life) {
        let mut table = self.table();
        if table.members.get(identity).is_some_and(|member| member.life.is(life)) {
            table.members.remove(identity);
        }
    }

    /// Stops all brokers, at the same time, each in order; nothing is added any more. A broker that is still opening its store
    /// when patience is over is left to the end of the process, which recovery stands like any crash. Returns what was not saved.
    pub(super) async fn stop_all(&self) -> Vec<String> {
        let lives: Vec<Life> = {
            let mut table = self.table();
            table.stopping = true;
            table.members.values().map(|member| member.life.clone()).collect()
        };
        for life in &lives {
            life.ask_to_stop();
        }
        let all = async {
            for life in &lives {
                life.stop().await;
            }
        };
        let began = self.now();
        tokio::select! {
            () = all => {}
            () = self.lose_patience(began) => {}
        }
        let waited = self.now().saturating_sub(began);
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
    async fn lose_patience(&self, began: Duration) {
        let Env { clock, pool, .. } = &self.shared.env;
        let mut patience = Patience::begin(began, pool.ended());
        loop {
            tokio::time::sleep(LOOK_PERIOD).await;
            let mut left = self.brokers();
            left.retain(|broker| matches!(broker.state, State::Serving(_) | State::Stopping));
            match patience.look(clock.monotonic(), pool.ended(), !left.is_empty()) {
                Action::Wait => {}
                Action::Tell => {
                    let brokers = left.iter().map(BrokerStatus::title).collect::<Vec<_>>().join(", ");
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
        let status = |member: &Member| BrokerStatus {
            identity: member.config.identity.clone(),
            role: member.config.role,
            address: std::net::SocketAddr::new(member.config.addresses.client, member.config.ports.main),
            endpoint: member.config.client_endpoint(),
            store: member.config.store.root.clone(),
            state: member.life.state(),
            restarts: member.life.restarts(),
            upstream: member.life.upstream(),
            group: member.config.dledger.as_ref().map(|dledger| dledger.group.as_str().into()),
            member: display_name::member(&member.config),
            standing: member.life.raft_status(),
        };
        self.table().members.values().map(status).collect()
    }

    fn begin(&self, table: &mut Table, mut broker: config::Broker, first: FirstFailure, others: Vec<PathBuf>) -> Life {
        broker.limits.open_files = self.share_out(self.config.brokers.len().max(table.members.len() + 1));
        let config = Arc::new(broker);
        let life = Life::begin(&self.shared, &config, first, others);
        let member = Member { config: Arc::clone(&config), life: life.clone() };
        let before = table.members.insert(config.identity.clone(), member);
        assert!(before.is_none(), "{} is added once", config.identity);
        life
    }

    /// Shares out what the process has between so many brokers; returns how many files the store of one may keep open.
    fn share_out(&self, brokers: usize) -> usize {
        let connections = self.config.container.limits.connections;
        let descriptors = fd_budget::share_out(fd_budget::limit(), brokers, connections);
        let transport = self.shared.dispatch.transport();
        transport.allow(descriptors.connections);
        transport.share_out((brokers + OTHERS) * Lane::ALL.len());
        descriptors.store_files
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

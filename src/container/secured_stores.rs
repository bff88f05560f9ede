//! Keeps an outdated file from switching off the access control of a store.
//!
//! On a host of a cluster file, each store records which parts of the container required credentials when it last ran.
//! No file of any kind opens one of them, except after a confirmed reload or with `allow_open_access`. The Helm chart
//! applies the same rule to the same parts (`scripts/prepare.sh`), because its rollbacks can start older releases.

use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_auth::users_file;
use mqcontainer_config::{Broker, BrokerAccess, Config, Security};
use mqcontainer_env::{Disk, Env};
use mqcontainer_store::file_names::{ACCESS_CONTROL, CONFIG};
use parking_lot::Mutex;

/// How long a start or a reload waits for the records of its stores. A hung disk must stall only its own brokers.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);

/// The record of a store without access control. An empty file is a damaged one.
const NO_PARTS: &str = "none";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Brokers,
    BrokerPolicies,
    Proxy,
    ProxyPolicies,
    /// The NameServer, Controller, admin, HA and Raft ports.
    Servers,
}

impl Part {
    const ALL: [Part; 5] = [Part::Brokers, Part::BrokerPolicies, Part::Proxy, Part::ProxyPolicies, Part::Servers];

    /// The parts whose access control only a new process changes.
    const OF_PROCESS: [Part; 3] = [Part::Proxy, Part::ProxyPolicies, Part::Servers];

    fn name(self) -> &'static str {
        match self {
            Part::Brokers => "brokers",
            Part::BrokerPolicies => "broker_policies",
            Part::Proxy => "proxy",
            Part::ProxyPolicies => "proxy_policies",
            Part::Servers => "servers",
        }
    }
}

/// Parts of a container. They are displayed as they are recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Parts(BTreeSet<Part>);

impl Parts {
    /// Ignores unknown words, which a later release may write. Returns `None` if the record is damaged.
    fn parse(text: &str) -> Option<Parts> {
        let text = text.strip_suffix('\n')?;
        let has = |name: &str| text.split_whitespace().any(|word| word == name);
        let parts = Parts(Part::ALL.into_iter().filter(|part| has(part.name())).collect());
        (!parts.is_empty() || has(NO_PARTS)).then_some(parts)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.0.iter().map(|part| part.name())).join(" ");
        f.write_str(if self.is_empty() { NO_PARTS } else { &names })
    }
}

/// The access settings that all brokers of a process share.
#[derive(Default)]
pub(crate) struct ProcessAccess {
    proxy: Option<BrokerAccess>,
    closes_servers: bool,
    is_cluster_host: bool,
    allows_opening: bool,
    /// The parts of the process that a confirmed reload lets the next process open.
    permitted: Mutex<Parts>,
}

impl ProcessAccess {
    pub(super) fn of(config: &Config) -> ProcessAccess {
        let Security { namesrv, controller, admin, ha, raft, .. } = &config.security;
        ProcessAccess {
            proxy: config.proxy.as_ref().map(|proxy| proxy.access.clone()),
            closes_servers: [namesrv, controller, admin, ha, raft].iter().any(|port| port.requires_credentials),
            is_cluster_host: config.cluster_host.is_some(),
            allows_opening: config.security.allows_open_access,
            permitted: Mutex::default(),
        }
    }

    /// Remembers that the next process may start with the settings of `store`.
    pub(super) fn permit(&self, store: &StoreAccess) {
        self.permitted.lock().0.extend(Part::OF_PROCESS.into_iter().filter(|part| store.open.0.contains(part)));
    }

    /// Withdraws the permission for the parts that the settings of `store` no longer open.
    pub(super) fn withdraw(&self, store: &StoreAccess) {
        self.permitted.lock().0.retain(|part| store.open.0.contains(part));
    }

    /// Returns what a starting broker records. Its start must not undo a confirmed reload.
    pub(super) fn to_record(&self, broker: &Broker) -> StoreAccess {
        let store = self.for_store(broker);
        StoreAccess { secured: Parts(&store.secured.0 - &self.permitted.lock().0), ..store }
    }

    pub(super) fn for_store(&self, Broker { access, store, .. }: &Broker) -> StoreAccess {
        let has_policies = |access: &BrokerAccess| access.authorizes || access.uses_acl_v1;
        // A Proxy that does not run is neither secured nor open.
        let is_secured = |part: &Part| match part {
            Part::Brokers => Some(access.is_enabled()),
            Part::BrokerPolicies => Some(has_policies(access)),
            Part::Proxy => self.proxy.as_ref().map(BrokerAccess::is_enabled),
            Part::ProxyPolicies => self.proxy.as_ref().map(has_policies),
            Part::Servers => Some(self.closes_servers),
        };
        let select = |wanted| Parts(Part::ALL.into_iter().filter(|part| is_secured(part) == Some(wanted)).collect());
        let creates_users =
            |it: &BrokerAccess| it.initial_user.is_some() || it.inner_credentials.is_some() || it.migrates_from_v1;
        StoreAccess {
            root: store.root.clone(),
            secured: select(true),
            open: select(false),
            creates_users: self.proxy.iter().chain([access]).any(creates_users),
            is_cluster_host: self.is_cluster_host,
            allows_opening: self.allows_opening,
        }
    }
}

/// The access control that a configuration gives one store. Methods with a `disk` block.
#[derive(Clone, Debug)]
pub(super) struct StoreAccess {
    pub root: PathBuf,
    pub secured: Parts,
    open: Parts,
    creates_users: bool,
    is_cluster_host: bool,
    allows_opening: bool,
}

impl StoreAccess {
    /// Returns those of the `secured` parts that these settings open.
    pub(super) fn opens(&self, secured: &Parts) -> Parts {
        Parts(&secured.0 & &self.open.0)
    }

    /// Returns the parts that were secured when the store last ran.
    pub(super) fn recorded(&self, disk: &dyn Disk) -> Result<Parts, String> {
        if let Some(parts) = self.read(disk)? {
            return Ok(parts);
        }
        // Earlier releases and backups have no record, but `directory` in `[security]` leaves a user behind. That proves
        // nothing while the file still creates users, as it does when a cluster is being secured in stages.
        let users = || read_if_present(disk, &self.root.join(CONFIG).join("users.json"));
        let was_secured =
            self.is_cluster_host && !self.creates_users && users()?.is_some_and(|it| users_file::has_seed(&it));
        Ok(Parts(was_secured.then_some(Part::Brokers).into_iter().collect()))
    }

    /// Returns why the store must not start with these settings, or an error if its record cannot be read.
    pub(super) fn refusal(&self, disk: &dyn Disk) -> Result<Option<String>, String> {
        if self.allows_opening || self.open.is_empty() {
            return Ok(None);
        }
        let opened = self.opens(&self.recorded(disk)?);
        Ok((!opened.is_empty()).then(|| {
            format!(
                "the store {} has run with access control that this file turns off ({opened}), so it stays closed. If \
                 the file is outdated, copy the current one. To open the store on purpose, confirm a reload of the \
                 running container, or set allow_open_access = true in [security] for one start",
                self.root.display()
            )
        }))
    }

    /// Records that the store runs with these settings. A Proxy that does not run keeps its entry.
    pub(super) fn record(&self, disk: &dyn Disk) -> Result<(), String> {
        let earlier = self.read(disk).ok().flatten().unwrap_or_default();
        self.write(disk, &Parts(&self.secured.0 | &(&earlier.0 - &self.open.0)))
    }

    /// Lets the store start with these settings, by removing the parts that they open from its record.
    pub(super) fn permit(&self, disk: &dyn Disk) -> Result<(), String> {
        self.write(disk, &Parts(&self.recorded(disk)?.0 - &self.open.0))
    }

    /// Adds the parts `in_force` to the record, unless these settings open them.
    pub(super) fn protect(&self, disk: &dyn Disk, in_force: &Parts) -> Result<(), String> {
        self.write(disk, &Parts(&self.recorded(disk)?.0 | &(&in_force.0 - &self.open.0)))
    }

    fn read(&self, disk: &dyn Disk) -> Result<Option<Parts>, String> {
        let path = self.root.join(ACCESS_CONTROL);
        let Some(content) = read_if_present(disk, &path)? else { return Ok(None) };
        Parts::parse(&String::from_utf8_lossy(&content)).map(Some).ok_or_else(|| {
            format!(
                "{} is damaged, so the store may have run with more access control and stays closed. If the \
                 configuration is current, set allow_open_access = true in [security] for one start",
                path.display()
            )
        })
    }

    fn write(&self, disk: &dyn Disk, parts: &Parts) -> Result<(), String> {
        let path = self.root.join(ACCESS_CONTROL);
        let keeps_record = self.is_cluster_host || disk.exists(&path);
        if !keeps_record || self.read(disk).is_ok_and(|recorded| recorded.as_ref() == Some(parts)) {
            return Ok(());
        }
        disk.replace(&path, format!("{parts}\n").as_bytes(), None).map_err(|error| describe("write", &path, &error))
    }
}

fn read_if_present(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, String> {
    match disk.read(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        // The directory is inaccessible, so the store fails to open, with an error that names the remedy.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && !disk.exists(path) => Ok(None),
        Err(error) => Err(describe("read", path, &error)),
    }
}

fn describe(verb: &str, path: &Path, error: &std::io::Error) -> String {
    format!("cannot {verb} {}, which records the store's access control: {error}", path.display())
}

/// Returns why the process must not start. A record that cannot be read stops only its own broker.
fn first_refusal(config: &Config, disk: &dyn Disk) -> Option<String> {
    let process = ProcessAccess::of(config);
    config.brokers.iter().find_map(|broker| process.for_store(broker).refusal(disk).ok()?)
}

/// Returns the first reason why a store would stay closed. `check` may run as another user, so a record that it cannot
/// read does not count, unlike a damaged one.
pub(crate) fn first_problem(config: &Config, disk: &dyn Disk) -> Option<String> {
    let process = ProcessAccess::of(config);
    config.brokers.iter().find_map(|broker| {
        let is_readable = disk.read(&broker.store.root.join(ACCESS_CONTROL)).is_ok();
        process.for_store(broker).refusal(disk).unwrap_or_else(|error| is_readable.then_some(error))
    })
}

/// Checks all stores before any port opens, because anyone could confirm a reload on an open admin port. Each broker
/// checks again, so a disk that does not respond is no error here.
pub(super) async fn check_process(config: &Config, env: &Env) -> Result<(), String> {
    let config = config.clone();
    let refusal = on_pool_in_time(env, move |disk| Ok(first_refusal(&config, disk))).await;
    refusal.ok().flatten().map_or(Ok(()), Err)
}

/// Runs `job` on the I/O pool.
pub(super) async fn on_pool<T: Send + 'static>(
    env: &Env,
    job: impl FnOnce(&dyn Disk) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (weight, jobs_max) = (1, 1);
    let disk = Arc::clone(&env.disk);
    env.pool.create_share(weight, jobs_max).run(move || job(&*disk)).await.map_err(|error| error.to_string())?
}

/// Like [`on_pool`], for callers that other brokers wait for.
pub(super) async fn on_pool_in_time<T: Send + 'static>(
    env: &Env,
    job: impl FnOnce(&dyn Disk) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::time::timeout(DISK_TIMEOUT, on_pool(env, job)).await.map_err(|_| "the disk of a store does not respond")?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_is_read_back_and_a_damaged_one_is_not_taken_for_an_open_store() {
        for bits in 0..1 << Part::ALL.len() {
            let parts = Parts(Part::ALL.into_iter().filter(|part| bits & (1 << *part as u32) != 0).collect());
            assert_eq!(Parts::parse(&format!("{parts} future\n")), Some(parts));
        }
        for damaged in ["", "\0\0\0\0", "brok\n", "brokers broker_pol"] {
            assert_eq!(Parts::parse(damaged), None);
        }
    }
}

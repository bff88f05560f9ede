//! Checks of the brokers' store directories that need no open store.
//!
//! They detect a directory shared by two brokers, a missing or short commit log, and an "overlooked store": a broker was
//! given a new directory although its messages are in another one. That happens when its path contains the broker id or
//! the name of its host, and that has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::{Config, Role};
use mqcontainer_env::{DeviceId, Disk, Env};
use mqcontainer_protocol::topic_name;
use mqcontainer_replication::resync::needs_resync;
use mqcontainer_store::file_names::{COMMIT_LOG, CONSUME_QUEUES, LOCK};
use mqcontainer_store::owner::StoreOwner;
use mqcontainer_store::owner::{self, may_open, read_marker};
use mqcontainer_store::{ShortLog, check_log_not_missing};
use parking_lot::Mutex;

use super::implied_mode::check_implied_mode;
use crate::container::error::StoreDirError;

/// Maximum number of subdirectories inspected in one directory.
const DIR_ENTRIES_MAX: usize = 1_000;

/// How long the result of a search for unused stores serves the brokers that start after it.
const SEARCH_AGE_MAX: Duration = Duration::from_secs(1);

/// How long the start of a process waits for [`check_host_name`]. A hung disk must stall only its own brokers.
const HOST_NAME_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the problems with the configured store directories that can be detected without opening the stores.
#[must_use]
pub fn check_store_dirs(config: &Config, disk: &dyn Disk) -> Vec<StoreDirError> {
    let mut problems = Vec::new();
    let mut claimed_dirs: BTreeMap<DirId, (PathBuf, &mqcontainer_config::Broker)> = BTreeMap::new();
    let roots = StoreRoots::of(&config.brokers);
    for broker in &config.brokers {
        let store = &broker.store;
        // The store's `owner` marker must not name another broker.
        problems.extend(owner::check(disk, store, &StoreOwner::of(broker)).err().map(StoreDirError::Foreign));
        problems.extend(check_implied_mode(disk, broker).err().map(StoreDirError::Foreign));
        // The commit log must exist if other files refer to it, unless the broker is about to replicate it from
        // scratch.
        if !needs_resync(disk, broker) {
            problems.extend(check_log_not_missing(disk, store).err().map(StoreDirError::Log));
            problems.extend(ShortLog::check(disk, broker).err().map(StoreDirError::Log));
        }
        problems.extend(
            check_for_overlooked_store(disk, broker, &roots, Duration::ZERO)
                .err()
                .or_else(|| find_store_of_unlisted_host(disk, config, broker)),
        );
        let dirs = [store.root.clone(), store.commit_log.clone(), store.consume_queue()];
        let dirs = dirs.map(|path| (DirId::of(disk, &path), path));
        if let Some((path, (other_path, other))) =
            dirs.iter().find_map(|(id, path)| Some((path, claimed_dirs.get(id)?)))
        {
            let (broker, other) = (broker.identity.to_string(), other.identity.to_string());
            problems.push(StoreDirError::Shared { path: path.clone(), broker, other_path: other_path.clone(), other });
        }
        for (id, path) in dirs {
            claimed_dirs.entry(id).or_insert((path, broker));
        }
    }
    problems
}

/// The store directories of a container's brokers. Brokers that start together share one value, and thus one search of
/// the directories around them.
#[derive(Default)]
pub(crate) struct StoreRoots {
    paths: BTreeSet<PathBuf>,
    /// The time and the result of the latest search.
    last_search: Mutex<Option<(Duration, Arc<[PathBuf]>)>>,
}

impl StoreRoots {
    pub(super) fn of<'a>(brokers: impl IntoIterator<Item = &'a mqcontainer_config::Broker>) -> Arc<StoreRoots> {
        let paths = brokers.into_iter().map(|broker| broker.store.root.clone()).collect();
        Arc::new(StoreRoots { paths, last_search: Mutex::default() })
    }

    /// Returns the directories near a root that hold messages, and that no broker uses.
    fn unused_stores(&self, disk: &dyn Disk, now: Duration) -> Arc<[PathBuf]> {
        let mut last_search = self.last_search.lock();
        last_search.take_if(|(time, _)| now.saturating_sub(*time) > SEARCH_AGE_MAX);
        Arc::clone(&last_search.get_or_insert_with(|| (now, self.search(disk).into())).1)
    }

    fn search(&self, disk: &dyn Disk) -> Vec<PathBuf> {
        let is_no_root = |dir: &PathBuf| !self.paths.contains(dir);
        let parents: BTreeSet<PathBuf> = self.paths.iter().map(|root| parent_dir(root)).collect();
        let siblings = parents.iter().flat_map(|dir| subdirs(disk, dir).filter(is_no_root).take(DIR_ENTRIES_MAX));
        let one_level_up = self.paths.iter().filter_map(|root| without_host_dir(root)).filter(is_no_root);
        let mut stores: Vec<PathBuf> =
            siblings.chain(one_level_up).filter(|dir| is_store_with_messages(disk, dir)).collect();
        if !stores.is_empty() {
            // A root may be a link to one of them.
            let used: BTreeSet<DirId> = self.paths.iter().map(|root| DirId::of(disk, root)).collect();
            stores.retain(|dir| !used.contains(&DirId::of(disk, dir)));
        }
        stores
    }
}

/// Equal for all paths that lead to one directory.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum DirId {
    Inode(DeviceId, u64),
    /// The directory does not exist, or cannot be inspected.
    Path(PathBuf),
}

impl DirId {
    fn of(disk: &dyn Disk, path: &Path) -> DirId {
        let inode = disk.device(path).and_then(|device| Ok(DirId::Inode(device, disk.inode(path)?)));
        inode.unwrap_or_else(|_| DirId::Path(path.to_owned()))
    }
}

/// Checks whether a broker with an empty store may start. `roots` include its own, and `now` is the monotonic time.
///
/// A master may not start if its store directory does not exist while a directory that no broker uses holds messages
/// stored under the same broker name. That unused directory is then probably the broker's real store, and the
/// configured path is wrong. To start empty anyway, the operator creates the store directory first, which turns the
/// error into a warning. Other roles always get only the warning, because they replicate the missing messages from
/// their group. Only directories next to a configured store root are searched, and each root's name one level up.
///
/// # Errors
/// Returns [`StoreDirError::Overlooked`] if the broker may not start. Its field `full` is the unused directory
/// that holds the messages.
pub(super) fn check_for_overlooked_store(
    disk: &dyn Disk,
    broker: &mqcontainer_config::Broker,
    roots: &StoreRoots,
    now: Duration,
) -> Result<(), StoreDirError> {
    let store = &broker.store;
    if holds_messages(disk, &store.commit_log, &store.consume_queue()) {
        return Ok(());
    }
    let unused_stores = roots.unused_stores(disk, now);
    let Some(dir_with_messages) = unused_stores.iter().find(|dir| is_idle_store_of(disk, dir, broker)) else {
        return Ok(());
    };
    let (root, broker_name) = (store.root.clone(), broker.identity.name.clone());
    let is_master = matches!(broker.role, Role::AsyncMaster | Role::SyncMaster);
    let error = StoreDirError::Overlooked { root, full: dir_with_messages.clone(), broker: broker_name };
    if is_master && !disk.exists(&store.root) {
        return Err(error);
    }
    tracing::warn!(broker = %broker.identity, "{error}");
    Ok(())
}

/// Checks that the host of a cluster file leaves no store behind under a former name. This precedes the start of all
/// servers, because a NameServer or Controller would create the directory to which the operator must move the old one.
///
/// # Errors
/// The reason why the process must not start.
pub(crate) async fn check_host_name(config: &Config, env: &Env) -> Result<(), String> {
    let Some(host) = &config.cluster_host else { return Ok(()) };
    let (config, disk) = (config.clone(), Arc::clone(&env.disk));
    let find = move || config.brokers.iter().find_map(|broker| find_store_of_unlisted_host(&*disk, &config, broker));
    let pool_share = env.pool.create_share(1, 1);
    match tokio::time::timeout(HOST_NAME_CHECK_TIMEOUT, pool_share.run(find)).await {
        Ok(Ok(None)) => {}
        Ok(Ok(Some(error))) => {
            return Err(format!("{error}. If the host was renamed to {}, rename all its directories too", host.name));
        }
        Ok(Err(_)) | Err(_) => {
            tracing::warn!("a disk does not respond, so stores under a former host name go unnoticed")
        }
    }
    Ok(())
}

/// If the broker's directory does not exist, looks for its store at the same path with the name of a host that the cluster
/// file no longer lists. No role is exempt, because all hosts may have been renamed at once.
fn find_store_of_unlisted_host(
    disk: &dyn Disk,
    config: &Config,
    broker: &mqcontainer_config::Broker,
) -> Option<StoreDirError> {
    let root = &broker.store.root;
    let host = config.cluster_host.as_ref().filter(|_| !disk.exists(root))?.name.as_str();
    // No host has a dot in its name, so a directory such as `a.old` was set aside on purpose.
    let is_unlisted = |name: &str| !name.contains('.') && config.listed_hosts.iter().all(|listed| listed.name != name);
    let mut candidates = Vec::from_iter(without_host_dir(root));
    for dir in root.ancestors().skip(usize::from(root.ends_with(&broker.identity.name))) {
        let (Some(own_name), Ok(rest)) = (file_name(dir), root.strip_prefix(dir)) else { continue };
        for (at, _) in own_name.match_indices(host) {
            let (prefix, suffix) = (&own_name[..at], &own_name[at + host.len()..]);
            let siblings = subdirs(disk, &parent_dir(dir)).take(DIR_ENTRIES_MAX).filter(|sibling| {
                file_name(sibling)
                    .and_then(|name| name.strip_prefix(prefix)?.strip_suffix(suffix))
                    .is_some_and(is_unlisted)
            });
            candidates.extend(siblings.map(|sibling| sibling.join(rest)));
        }
    }
    let full = candidates.into_iter().find(|dir| is_idle_store_of(disk, dir, broker))?;
    Some(StoreDirError::Overlooked { root: root.clone(), full, broker: broker.identity.name.clone() })
}

/// Returns whether `dir` holds messages of `broker`, and no broker has it open.
fn is_idle_store_of(disk: &dyn Disk, dir: &Path, broker: &mqcontainer_config::Broker) -> bool {
    is_store_with_messages(disk, dir) && belongs_to(disk, dir, broker) && is_unlocked(disk, dir)
}

fn is_store_with_messages(disk: &dyn Disk, dir: &Path) -> bool {
    holds_messages(disk, &dir.join(COMMIT_LOG), &dir.join(CONSUME_QUEUES))
}

fn file_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}

/// Returns `/data/broker` for `/data/host/broker`: where the store may have been before the cluster had several hosts.
fn without_host_dir(root: &Path) -> Option<PathBuf> {
    Some(root.parent()?.parent()?.join(root.file_name()?))
}

fn parent_dir(root: &Path) -> PathBuf {
    match root.parent() {
        Some(parent) if parent.as_os_str().is_empty() => PathBuf::from("."),
        Some(parent) => parent.to_owned(),
        None => root.to_owned(),
    }
}

fn subdirs(disk: &dyn Disk, dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let dir = dir.to_owned();
    disk.list_dirs(&dir).unwrap_or_default().into_iter().map(move |name| dir.join(name))
}

/// Returns whether the commit log starts with a record or any consume queue exists.
pub(super) fn holds_messages(disk: &dyn Disk, log: &Path, queues: &Path) -> bool {
    let entries = |dir: &Path| disk.list(dir).unwrap_or_default();
    let starts_with_record = |path: PathBuf| {
        let mut size = [0; 4];
        let read = disk.open_to_read(&path).and_then(|file| file.read_exact_at(0, &mut size));
        read.is_ok() && size != [0; 4]
    };
    let first = entries(log).into_iter().find(|entry| !entry.is_dir);
    first.is_some_and(|first| starts_with_record(log.join(first.name)))
        || entries(queues).iter().any(|entry| entry.is_dir)
}

/// Returns whether the store in `dir` belongs to a broker with this name. It checks the store's `owner` marker or,
/// without one, the system topics that every broker creates for itself.
fn belongs_to(disk: &dyn Disk, dir: &Path, broker: &mqcontainer_config::Broker) -> bool {
    let identity = StoreOwner::of(broker);
    if let Some(marker) = read_marker(disk, dir) {
        return may_open(Some(&marker), &identity);
    }
    let topics = disk.read(&dir.join("config/topics.json")).unwrap_or_default();
    let has_topic = |prefix: &str, name: &str| {
        let topic = format!("\"{prefix}{name}\"");
        topics.windows(topic.len()).any(|text| text == topic.as_bytes())
    };
    has_topic(topic_name::SYNC_BROKER_MEMBER_PREFIX, &identity.broker)
        && has_topic(topic_name::REVIVE_LOG_PREFIX, &identity.cluster)
}

/// Returns whether no broker, in this process or another, has the store open.
fn is_unlocked(disk: &dyn Disk, dir: &Path) -> bool {
    let lock_result = disk.lock_shared(&dir.join(LOCK));
    !lock_result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

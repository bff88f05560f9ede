//! The folders of stores beside each other, looked at before any is opened: whether two brokers were given one, whether the log of one is missing, and
//! whether a broker was given a new one although its messages lie in another, as when a path contains the id and the id has changed.

use std::io;
use std::path::{Path, PathBuf};

use crate::broker;
use crate::config::{self, Config, Role};
use crate::env::Disk;
use crate::protocol::topic_name;
use crate::store::check_log;
use crate::store::owner::{self, mark_in, may_open};

use crate::container::error::FolderError;

/// Most names looked at in one folder.
const NAMES_MAX: usize = 1_000;

/// Whether the brokers of a configuration may have their folders, as far as it can be seen while nothing is opened.
#[must_use]
pub fn check_folders(config: &Config, disk: &dyn Disk) -> Vec<FolderError> {
    let mut problems = Vec::new();
    let mut taken: Vec<(PathBuf, &config::Broker)> = Vec::new();
    for broker in &config.brokers {
        let store = &broker.store;
        let others: Vec<PathBuf> = roots(config.brokers.iter().filter(|other| other.identity != broker.identity));
        problems.extend(owner::check(disk, store, &broker::owner(broker)).err().map(FolderError::Foreign));
        if !broker::copies_anew(disk, broker) {
            problems.extend(check_log(disk, store).err().map(FolderError::Log));
        }
        problems.extend(check_new(disk, broker, &others).err());
        let folders = [store.root.clone(), store.commit_log.clone(), store.consume_queue()];
        let is_taken = |path: &PathBuf| taken.iter().find(|(other, _)| is_one(disk, path, other));
        if let Some((path, (other_path, other))) = folders.iter().find_map(|path| Some((path, is_taken(path)?))) {
            let (broker, other) = (broker.identity.to_string(), other.identity.to_string());
            problems.push(FolderError::Shared { path: path.clone(), broker, other_path: other_path.clone(), other });
        }
        taken.extend(folders.into_iter().map(|folder| (folder, broker)));
    }
    problems
}

/// The folders of brokers.
pub(super) fn roots<'a>(brokers: impl Iterator<Item = &'a config::Broker>) -> Vec<PathBuf> {
    brokers.map(|broker| broker.store.root.clone()).collect()
}

/// Whether a broker may begin with an empty store, if it would. A master may not when its folder is not there and another one has messages of its
/// name that nobody uses; who makes the folder first says that it is meant. Others get from their group what they lack.
///
/// # Errors
/// [`FolderError::Overlooked`].
pub(super) fn check_new(disk: &dyn Disk, broker: &config::Broker, others: &[PathBuf]) -> Result<(), FolderError> {
    let store = &broker.store;
    if holds_messages(disk, &store.commit_log, &store.consume_queue()) {
        return Ok(());
    }
    let mut above: Vec<PathBuf> = others.iter().chain([&store.root]).map(|root| folder_above(root)).collect();
    above.sort();
    above.dedup();
    let candidates = above.iter().flat_map(|folder| folders_in(disk, folder));
    let is_used = |folder: &Path| others.iter().chain([&store.root]).any(|other| is_one(disk, folder, other));
    let mut overlooked = candidates.filter(|folder| {
        let holds = holds_messages(disk, &folder.join("commitlog"), &folder.join("consumequeue"));
        holds && belongs_to(disk, folder, broker) && !is_used(folder) && is_free(disk, folder)
    });
    let Some(full) = overlooked.next() else { return Ok(()) };
    let (root, broker_name) = (store.root.clone(), broker.identity.name.clone());
    let is_master = matches!(broker.role, Role::AsyncMaster | Role::SyncMaster);
    let found = FolderError::Overlooked { root, full, broker: broker_name };
    if is_master && !disk.exists(&store.root) {
        return Err(found);
    }
    tracing::warn!(broker = %broker.identity, "{found}");
    Ok(())
}

fn folder_above(root: &Path) -> PathBuf {
    match root.parent() {
        Some(above) if above.as_os_str().is_empty() => PathBuf::from("."),
        Some(above) => above.to_owned(),
        None => root.to_owned(),
    }
}

fn folders_in(disk: &dyn Disk, folder: &Path) -> Vec<PathBuf> {
    let names = disk.list(folder).unwrap_or_default();
    names.into_iter().filter(|entry| entry.is_dir).take(NAMES_MAX).map(|entry| folder.join(entry.name)).collect()
}

/// Whether two names lead to one folder.
fn is_one(disk: &dyn Disk, one: &Path, other: &Path) -> bool {
    let place = |path: &Path| Some((disk.device(path).ok()?, disk.inode(path).ok()?));
    one == other || place(one).is_some_and(|found| place(other) == Some(found))
}

/// Whether a log begins with a record, or there are queues.
fn holds_messages(disk: &dyn Disk, log: &Path, queues: &Path) -> bool {
    let names = |folder: &Path| disk.list(folder).unwrap_or_default();
    let begins = |path: PathBuf| {
        let mut size = [0; 4];
        let read = disk.open_to_read(&path).and_then(|file| file.read_exact_at(0, &mut size));
        read.is_ok() && size != [0; 4]
    };
    let first = names(log).into_iter().find(|entry| !entry.is_dir);
    first.is_some_and(|first| begins(log.join(first.name))) || names(queues).iter().any(|entry| entry.is_dir)
}

/// Whether a store is that of the broker's name, by its mark, or by the topics that every broker makes for itself where it has none.
fn belongs_to(disk: &dyn Disk, folder: &Path, broker: &config::Broker) -> bool {
    let who = broker::owner(broker);
    if let Some(mark) = mark_in(disk, folder) {
        return may_open(Some(&mark), &who);
    }
    let topics = disk.read(&folder.join("config/topics.json")).unwrap_or_default();
    let has = |prefix: &str, name: &str| {
        let topic = format!("\"{prefix}{name}\"");
        topics.windows(topic.len()).any(|text| text == topic.as_bytes())
    };
    has(topic_name::SYNC_BROKER_MEMBER_PREFIX, &who.broker) && has(topic_name::REVIVE_LOG_PREFIX, &who.cluster)
}

/// Whether no broker has the store open, here or elsewhere.
fn is_free(disk: &dyn Disk, folder: &Path) -> bool {
    let locked = disk.lock_to_read(&folder.join("lock"));
    !locked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

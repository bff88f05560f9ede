//! Whose store a folder holds: a mark in it, compared before anything is recovered, so that a wrong path in a configuration serves no messages
//! under another broker's name and cuts no log to another master's.
//!
//! ```text
//! no mark, as Java and older releases leave a folder  --> marked for who opens it
//! the same cluster, broker name and member            --> opened, whatever its role and id are now
//! anything else                                       --> refused, with what to do
//! ```
//!
//! The mark is a folder `owner` with one file, since Java takes a log folder only when each file in it is a log file. It stands in
//! `storePathRootDir`, and in the folder of the log too when that lies elsewhere.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::config::StoreOptions;
use crate::env::Disk;
use crate::protocol::json;
use crate::store::error::Error;

/// The folder of the mark.
const DIR_NAME: &str = "owner";
/// The file in it.
const FILE_NAME: &str = "broker.json";

/// The folder of the mark in a store.
pub(crate) fn marker_dir(root: &Path) -> PathBuf {
    root.join(DIR_NAME)
}

/// Who opens a store, as far as that never changes: role and broker id may.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOwner {
    /// `brokerClusterName`.
    pub cluster: String,
    /// `brokerName`.
    pub broker: String,
    /// Its number in its DLedger group; none for any other broker.
    pub member: Option<u32>,
}

/// What stands in a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnerMarker {
    /// `brokerName`.
    pub broker: String,
    /// `brokerClusterName`.
    pub cluster: String,
    /// Which of the copies of this broker's log it is: the same as long as the folder is, another in a copy of the folder.
    pub copy: String,
    /// Inode of the lock file when the mark was written, by which a copied folder is known.
    pub lock: u64,
    /// The member of a DLedger group that has opened it once. It has promised things in that name, so it never becomes another's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<u32>,
}

/// Whether who opens a folder with this mark may have it.
#[must_use]
pub fn may_open(marker: Option<&OwnerMarker>, opener: &StoreOwner) -> bool {
    let Some(marker) = marker else { return true };
    let is_member = marker.member.is_none() || opener.member.is_none() || marker.member == opener.member;
    marker.cluster == opener.cluster && marker.broker == opener.broker && is_member
}

/// The mark that belongs into a folder whose lock file is `lock`, and that `who` may open. A copy of a folder, made to begin a slave with, gets a
/// name of its own.
fn new_marker(found: Option<&OwnerMarker>, opener: &StoreOwner, lock: u64, new_copy_id: u64) -> OwnerMarker {
    let same_copy = found.filter(|marker| marker.lock == lock);
    OwnerMarker {
        cluster: opener.cluster.clone(),
        broker: opener.broker.clone(),
        copy: same_copy.map_or_else(|| format!("{new_copy_id:016x}"), |marker| marker.copy.clone()),
        lock,
        member: opener.member.or(found.and_then(|marker| marker.member)),
    }
}

/// A folder of another broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignStore {
    /// The folder.
    pub dir: PathBuf,
    /// The key that names it.
    pub key: &'static str,
    /// Whose it is.
    pub marker: OwnerMarker,
    /// Who wanted to open it.
    pub opener: StoreOwner,
    /// All marks that say so.
    pub marker_paths: Vec<PathBuf>,
}

impl fmt::Display for ForeignStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ForeignStore { dir, key, marker, opener, marker_paths } = self;
        let found =
            StoreOwner { cluster: marker.cluster.clone(), broker: marker.broker.clone(), member: marker.member };
        let dir = dir.display();
        write!(f, "{dir} is the store of {found}, and {opener} was to open it: correct {key}")?;
        if (&found.cluster, &found.broker) == (&opener.cluster, &opener.broker) {
            return write!(f, "; a member with the promises of another could vote twice");
        }
        let marker_paths: Vec<String> = marker_paths.iter().map(|marker| marker.display().to_string()).collect();
        write!(
            f,
            ", or, if the broker has been given a new name, delete {} and start again",
            marker_paths.join(" and ")
        )
    }
}

impl fmt::Display for StoreOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(member) = self.member {
            write!(f, "member {member} of ")?;
        }
        write!(f, "{} (cluster {})", self.broker, self.cluster)
    }
}

/// A folder that the store needs.
struct StoreDir {
    /// The key that names it.
    key: &'static str,
    dir: PathBuf,
    /// Where its mark is.
    marker_root: PathBuf,
    /// Whether it gets a mark of its own; else it is only looked at.
    has_own_marker: bool,
}

/// The root, and the folders that belong into it and lie elsewhere, on a disk of their own or behind a link. Those may be in the root of another
/// store, whose mark is then the one above them.
fn store_dirs(disk: &dyn Disk, store: &StoreOptions) -> Vec<StoreDir> {
    const ROOT: &str = "storePathRootDir";
    let store_dir = |key, dir: &Path, marker_root: PathBuf, has_own_marker| StoreDir {
        key,
        dir: dir.to_owned(),
        marker_root,
        has_own_marker,
    };
    let file_id = |path: &Path| (disk.device(path).ok(), disk.inode(path).ok());
    let root = &store.root;
    let mut store_dirs = vec![store_dir(ROOT, root, root.clone(), true)];
    for (key, dir) in [("storePathCommitLog", &store.commit_log), (ROOT, &store.consume_queue())] {
        let parent = dir.join("..");
        if !disk.exists(dir) || file_id(&parent) == file_id(root) && file_id(dir).0 == file_id(root).0 {
            continue;
        }
        if *dir == store.commit_log {
            store_dirs.push(store_dir(key, dir, dir.clone(), true));
        }
        store_dirs.push(store_dir(key, dir, parent, false));
    }
    store_dirs
}

/// The mark in a folder. One that cannot be read says nothing, which is logged.
#[must_use]
pub fn read_marker(disk: &dyn Disk, dir: &Path) -> Option<OwnerMarker> {
    let path = dir.join(DIR_NAME).join(FILE_NAME);
    if !disk.exists(&path) {
        return None;
    }
    let read = disk.read(&path).map_err(|error| error.to_string());
    match read.and_then(|content| json::from_java(&content).map_err(|error| error.to_string())) {
        Ok(marker) => Some(marker),
        Err(error) => {
            tracing::warn!(path = %path.display(), error, "nobody knows whose folder this is: its mark cannot be read");
            None
        }
    }
}

/// Whether `who` may open the store; changes nothing.
///
/// # Errors
/// [`Error::ForeignStore`].
pub fn check(disk: &dyn Disk, store: &StoreOptions, opener: &StoreOwner) -> Result<(), Error> {
    let foreign = |store_dir: StoreDir| {
        let marker = read_marker(disk, &store_dir.marker_root).filter(|marker| !may_open(Some(marker), opener))?;
        Some((store_dir, marker))
    };
    let found: Vec<(StoreDir, OwnerMarker)> = store_dirs(disk, store).into_iter().filter_map(foreign).collect();
    let marker_paths = found.iter().map(|(store_dir, _)| store_dir.marker_root.join(DIR_NAME)).collect();
    match found.into_iter().next() {
        None => Ok(()),
        Some((StoreDir { key, dir, .. }, marker)) => {
            Err(Error::ForeignStore(Box::new(ForeignStore { dir, key, marker, opener: opener.clone(), marker_paths })))
        }
    }
}

/// Opens the store for `who`, and marks what has no mark or is a copy. The store is locked. `fresh` names a new copy.
///
/// # Errors
/// [`Error::ForeignStore`], or a mark cannot be written.
pub(crate) fn claim(disk: &dyn Disk, store: &StoreOptions, opener: &StoreOwner, new_copy_id: u64) -> Result<(), Error> {
    check(disk, store, opener)?;
    let path = store.lock();
    let lock = disk.inode(&path).map_err(Error::io("look at", &path))?;
    for StoreDir { marker_root, .. } in store_dirs(disk, store).into_iter().filter(|store_dir| store_dir.has_own_marker)
    {
        let found = read_marker(disk, &marker_root);
        let marker = new_marker(found.as_ref(), opener, lock, new_copy_id);
        if found.as_ref() == Some(&marker) {
            continue;
        }
        let marker_dir = marker_root.join(DIR_NAME);
        let path = marker_dir.join(FILE_NAME);
        disk.create_dir(&marker_dir).map_err(Error::io("create", &marker_dir))?;
        disk.replace(&path, &json::to_java(&marker), None).map_err(Error::io("write", &path))?;
        disk.sync_dir(&marker_root).map_err(Error::io("sync", &marker_root))?;
        tracing::info!(folder = %marker_root.display(), owner = %opener, copy = marker.copy, "marked as this broker's");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(cluster: &str, broker: &str, member: Option<u32>) -> StoreOwner {
        StoreOwner { cluster: cluster.to_owned(), broker: broker.to_owned(), member }
    }

    /// Opens a folder for each in turn, with this inode of its lock file; who is refused, and the names of the copy.
    fn check(opener: &[(StoreOwner, u64)], refused: &[usize], copies: &[&str]) {
        let (mut marker, mut found) = (None, (Vec::new(), Vec::new()));
        for (number, (opener, lock)) in opener.iter().enumerate() {
            if may_open(marker.as_ref(), opener) {
                let updated = new_marker(marker.as_ref(), opener, *lock, number as u64);
                found.1.push(updated.copy.trim_start_matches('0').to_owned());
                marker = Some(updated);
            } else {
                found.0.push(number);
            }
        }
        assert_eq!(found, (refused.to_vec(), copies.iter().map(|copy| (*copy).to_owned()).collect()));
    }

    #[test]
    fn a_store_cannot_be_opened_by_another_broker() {
        let a = || owner("c", "a", None);
        check(
            &[(a(), 7), (a(), 7), (owner("c", "b", None), 7), (owner("d", "a", None), 7), (a(), 7)],
            &[2, 3],
            &["", "", ""],
        );
    }

    #[test]
    fn a_store_may_switch_between_master_and_member_but_not_between_members() {
        let member = |number| owner("c", "a", Some(number));
        let a = || owner("c", "a", None);
        check(
            &[(a(), 7), (member(0), 7), (member(1), 7), (a(), 7), (member(1), 7), (member(0), 7)],
            &[2, 4],
            &["", "", "", ""],
        );
    }

    #[test]
    fn a_copied_directory_gets_a_new_copy_id() {
        let a = || owner("c", "a", None);
        check(&[(a(), 7), (a(), 8), (a(), 8)], &[], &["", "1", "1"]);
    }
}

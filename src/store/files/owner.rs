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
const FOLDER: &str = "owner";
/// The file in it.
const FILE: &str = "broker.json";

/// The folder of the mark in a store.
pub(crate) fn folder(root: &Path) -> PathBuf {
    root.join(FOLDER)
}

/// Who opens a store, as far as that never changes: role and broker id may.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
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
pub struct Mark {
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
pub fn may_open(mark: Option<&Mark>, who: &Owner) -> bool {
    let Some(mark) = mark else { return true };
    let is_member = mark.member.is_none() || who.member.is_none() || mark.member == who.member;
    mark.cluster == who.cluster && mark.broker == who.broker && is_member
}

/// The mark that belongs into a folder whose lock file is `lock`, and that `who` may open. A copy of a folder, made to begin a slave with, gets a
/// name of its own.
fn mark_of(found: Option<&Mark>, who: &Owner, lock: u64, fresh: u64) -> Mark {
    let same = found.filter(|mark| mark.lock == lock);
    Mark {
        cluster: who.cluster.clone(),
        broker: who.broker.clone(),
        copy: same.map_or_else(|| format!("{fresh:016x}"), |mark| mark.copy.clone()),
        lock,
        member: who.member.or(found.and_then(|mark| mark.member)),
    }
}

/// A folder of another broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// The folder.
    pub folder: PathBuf,
    /// The key that names it.
    pub key: &'static str,
    /// Whose it is.
    pub mark: Mark,
    /// Who wanted to open it.
    pub wanted: Owner,
    /// All marks that say so.
    pub marks: Vec<PathBuf>,
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Foreign { folder, key, mark, wanted, marks } = self;
        let found = Owner { cluster: mark.cluster.clone(), broker: mark.broker.clone(), member: mark.member };
        let folder = folder.display();
        write!(f, "{folder} is the store of {found}, and {wanted} was to open it: correct {key}")?;
        if (&found.cluster, &found.broker) == (&wanted.cluster, &wanted.broker) {
            return write!(f, "; a member with the promises of another could vote twice");
        }
        let marks: Vec<String> = marks.iter().map(|mark| mark.display().to_string()).collect();
        write!(f, ", or, if the broker has been given a new name, delete {} and start again", marks.join(" and "))
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(member) = self.member {
            write!(f, "member {member} of ")?;
        }
        write!(f, "{} (cluster {})", self.broker, self.cluster)
    }
}

/// A folder that the store needs.
struct Part {
    /// The key that names it.
    key: &'static str,
    folder: PathBuf,
    /// Where its mark is.
    marked: PathBuf,
    /// Whether it gets a mark of its own; else it is only looked at.
    own: bool,
}

/// The root, and the folders that belong into it and lie elsewhere, on a disk of their own or behind a link. Those may be in the root of another
/// store, whose mark is then the one above them.
fn parts(disk: &dyn Disk, store: &StoreOptions) -> Vec<Part> {
    const ROOT: &str = "storePathRootDir";
    let part = |key, folder: &Path, marked: PathBuf, own| Part { key, folder: folder.to_owned(), marked, own };
    let place = |path: &Path| (disk.device(path).ok(), disk.inode(path).ok());
    let root = &store.root;
    let mut parts = vec![part(ROOT, root, root.clone(), true)];
    for (key, folder) in [("storePathCommitLog", &store.commit_log), (ROOT, &store.consume_queue())] {
        let above = folder.join("..");
        if !disk.exists(folder) || place(&above) == place(root) && place(folder).0 == place(root).0 {
            continue;
        }
        if *folder == store.commit_log {
            parts.push(part(key, folder, folder.clone(), true));
        }
        parts.push(part(key, folder, above, false));
    }
    parts
}

/// The mark in a folder. One that cannot be read says nothing, which is logged.
#[must_use]
pub fn mark_in(disk: &dyn Disk, folder: &Path) -> Option<Mark> {
    let path = folder.join(FOLDER).join(FILE);
    if !disk.exists(&path) {
        return None;
    }
    let read = disk.read(&path).map_err(|error| error.to_string());
    match read.and_then(|content| json::from_java(&content).map_err(|error| error.to_string())) {
        Ok(mark) => Some(mark),
        Err(error) => {
            tracing::warn!(path = %path.display(), error, "nobody knows whose folder this is: its mark cannot be read");
            None
        }
    }
}

/// Whether `who` may open the store; changes nothing.
///
/// # Errors
/// [`Error::Foreign`].
pub fn check(disk: &dyn Disk, store: &StoreOptions, who: &Owner) -> Result<(), Error> {
    let foreign = |part: Part| {
        let mark = mark_in(disk, &part.marked).filter(|mark| !may_open(Some(mark), who))?;
        Some((part, mark))
    };
    let found: Vec<(Part, Mark)> = parts(disk, store).into_iter().filter_map(foreign).collect();
    let marks = found.iter().map(|(part, _)| part.marked.join(FOLDER)).collect();
    match found.into_iter().next() {
        None => Ok(()),
        Some((Part { key, folder, .. }, mark)) => {
            Err(Error::Foreign(Box::new(Foreign { folder, key, mark, wanted: who.clone(), marks })))
        }
    }
}

/// Opens the store for `who`, and marks what has no mark or is a copy. The store is locked. `fresh` names a new copy.
///
/// # Errors
/// [`Error::Foreign`], or a mark cannot be written.
pub(crate) fn claim(disk: &dyn Disk, store: &StoreOptions, who: &Owner, fresh: u64) -> Result<(), Error> {
    check(disk, store, who)?;
    let path = store.lock();
    let lock = disk.inode(&path).map_err(Error::io("look at", &path))?;
    for Part { marked, .. } in parts(disk, store).into_iter().filter(|part| part.own) {
        let found = mark_in(disk, &marked);
        let mark = mark_of(found.as_ref(), who, lock, fresh);
        if found.as_ref() == Some(&mark) {
            continue;
        }
        let folder = marked.join(FOLDER);
        let path = folder.join(FILE);
        disk.create_dir(&folder).map_err(Error::io("create", &folder))?;
        disk.replace(&path, &json::to_java(&mark), None).map_err(Error::io("write", &path))?;
        disk.sync_dir(&marked).map_err(Error::io("sync", &marked))?;
        tracing::info!(folder = %marked.display(), owner = %who, copy = mark.copy, "marked as this broker's");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(cluster: &str, broker: &str, member: Option<u32>) -> Owner {
        Owner { cluster: cluster.to_owned(), broker: broker.to_owned(), member }
    }

    /// Opens a folder for each in turn, with this inode of its lock file; who is refused, and the names of the copy.
    fn check(who: &[(Owner, u64)], refused: &[usize], copies: &[&str]) {
        let (mut mark, mut found) = (None, (Vec::new(), Vec::new()));
        for (number, (who, lock)) in who.iter().enumerate() {
            if may_open(mark.as_ref(), who) {
                let made = mark_of(mark.as_ref(), who, *lock, number as u64);
                found.1.push(made.copy.trim_start_matches('0').to_owned());
                mark = Some(made);
            } else {
                found.0.push(number);
            }
        }
        assert_eq!(found, (refused.to_vec(), copies.iter().map(|copy| (*copy).to_owned()).collect()));
    }

    #[test]
    fn a_folder_is_its_broker_s_for_ever() {
        let a = || owner("c", "a", None);
        check(
            &[(a(), 7), (a(), 7), (owner("c", "b", None), 7), (owner("d", "a", None), 7), (a(), 7)],
            &[2, 3],
            &["", "", ""],
        );
    }

    #[test]
    fn a_member_may_have_been_a_master_and_be_one_again_but_no_other_member() {
        let member = |number| owner("c", "a", Some(number));
        let a = || owner("c", "a", None);
        check(
            &[(a(), 7), (member(0), 7), (member(1), 7), (a(), 7), (member(1), 7), (member(0), 7)],
            &[2, 4],
            &["", "", "", ""],
        );
    }

    #[test]
    fn a_copy_of_a_folder_has_a_name_of_its_own() {
        let a = || owner("c", "a", None);
        check(&[(a(), 7), (a(), 8), (a(), 8)], &[], &["", "1", "1"]);
    }
}

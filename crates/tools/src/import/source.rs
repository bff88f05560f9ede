//! Read-only access to the directory of a Java broker in DLedger mode.
//!
//! ```text
//!   storePathRootDir/lock                     shared lock, so that no broker starts during the import
//!                   /dledger-<selfId>/data    entries (storePathDLedgerCommitLog puts them elsewhere)
//!                   /dledger-<selfId>/currterm, checkpoint    text: currTerm, voteLeader; endIndex, committedIndex
//!                   /commitlog                ordinary files from before the broker used DLedger, if any
//!                   /config                   topics, groups, offsets
//! ```
//!
//! `dledger-<selfId>/index` is not needed, because entries are read sequentially.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer_env::{Disk, LockGuard};
use mqcontainer_protocol::properties_text;

use super::error::ImportError;
use super::log_files::LogFiles;
use super::scan::{self, ScanEnd};
use super::selection::Candidate;

/// A parsed value of `--from`: a member's store directory, and the directories of its DLedger data files and its
/// ordinary commit log if they are not in the default places.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SourceLocation {
    pub(super) root: PathBuf,
    data_dirs: Vec<PathBuf>,
    commit_log: Option<PathBuf>,
}

impl SourceLocation {
    /// Parses `ROOT[,data=DIR]...[,commitlog=DIR]`. Relative paths are resolved against `current_dir`.
    pub(super) fn parse(given: &str, current_dir: &Path) -> Result<SourceLocation, ImportError> {
        let invalid = |reason| ImportError::InvalidFrom { given: given.to_owned(), reason };
        let mut parts = given.split(',');
        let root = parts.next().filter(|root| !root.is_empty()).ok_or_else(|| invalid("the root is missing"))?;
        let mut location = SourceLocation { root: current_dir.join(root), data_dirs: Vec::new(), commit_log: None };
        for part in parts {
            match part.split_once('=') {
                Some((_, "")) | None => return Err(invalid("a directory is missing")),
                Some(("data", dir)) => location.data_dirs.push(current_dir.join(dir)),
                Some(("commitlog", dir)) => location.commit_log = Some(current_dir.join(dir)),
                Some(_) => return Err(invalid("only data= and commitlog= are known")),
            }
        }
        Ok(location)
    }
}

/// One member's directory.
pub(super) struct Source {
    pub(super) root: PathBuf,
    /// The directory of the ordinary commit log.
    pub(super) commit_log_dir: PathBuf,
    /// The ordinary commit log from before the broker used DLedger. It is usually empty.
    pub(super) pre_dledger_log: LogFiles,
    /// The data files of the DLedger log.
    pub(super) dledger_log: LogFiles,
    /// The end of the DLedger log, determined from the newest files only.
    pub(super) end: ScanEnd,
    /// The member's `currTerm`; `None` if the file is missing.
    pub(super) term: Option<i64>,
    /// The member's `committedIndex`, or -1 if unknown. It can lag the real value by a few seconds.
    pub(super) committed_index: i64,
    /// The member's `dLegerSelfId`, taken from the name of the DLedger directory.
    id: Option<String>,
    /// The member's `voteLeader`: the candidate that it voted for in its current term.
    voted_for: Option<String>,
    /// Whether the broker exited without a graceful shutdown.
    pub(super) crashed: bool,
    /// The index of the last entry, as recorded by a graceful shutdown.
    last_index_at_shutdown: Option<i64>,
    /// `None` if there is no lock file, as in a copied directory.
    _lock: Option<Box<dyn LockGuard>>,
}

impl Source {
    pub(super) fn open(disk: &Arc<dyn Disk>, location: &SourceLocation) -> Result<Source, ImportError> {
        let root = location.root.clone();
        if !disk.exists(&root) {
            return Err(ImportError::NoSource(root));
        }
        let path = root.join("lock");
        let lock = disk.lock_shared(&path).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => ImportError::Locked(path.clone()),
            _ => ImportError::io("lock", &path)(error),
        })?;
        let commit_log_dir = location.commit_log.clone().unwrap_or_else(|| root.join("commitlog"));
        let pre_dledger_log = LogFiles::load(disk, std::slice::from_ref(&commit_log_dir))?;
        let (dledger_dir, data_dirs) = dledger_dirs(disk.as_ref(), location)?;
        let dledger_log = LogFiles::load(disk, &data_dirs)?;
        if dledger_log.is_empty() {
            return Err(ImportError::NoLog { root, has_commit_log: !pre_dledger_log.is_empty() });
        }
        let read_dledger_file = |name: &str| {
            dledger_dir.as_ref().map(|dledger_dir| read_text(disk.as_ref(), &dledger_dir.join(name))).transpose()
        };
        let (checkpoint, currterm) =
            (read_dledger_file("checkpoint")?.unwrap_or_default(), read_dledger_file("currterm")?.unwrap_or_default());
        // A broker removes the `abort` file when it shuts down gracefully.
        let crashed = disk.exists(&root.join("abort"));
        Ok(Source {
            end: scan::find_end(&dledger_log)?,
            term: numeric_property(&currterm, "currTerm"),
            id: dledger_dir.as_deref().and_then(member_id).map(str::to_owned),
            voted_for: property(&currterm, "voteLeader"),
            committed_index: numeric_property(&checkpoint, "committedIndex").unwrap_or(-1),
            last_index_at_shutdown: numeric_property(&checkpoint, "endIndex").filter(|_| !crashed),
            commit_log_dir,
            crashed,
            pre_dledger_log,
            dledger_log,
            root,
            _lock: lock,
        })
    }

    /// Describes this member for the selection of the newest log. The description includes how many of `members` last
    /// voted for this member.
    pub(super) fn candidate(&self, members: &[Source]) -> Candidate {
        let votes = members.iter().filter(|other| self.id.is_some() && other.voted_for == self.id).count();
        Candidate {
            last_entry: self.end.last_entry,
            votes,
            self_vote_term: self.term.filter(|_| self.voted_for_itself()),
            committed_index: self.committed_index,
        }
    }

    /// Returns whether this member was the leader or a candidate in its last term.
    pub(super) fn voted_for_itself(&self) -> bool {
        self.id.is_some() && self.voted_for == self.id
    }

    /// Returns whether the last entry that a scan found (`end.last_entry`) is the one that a graceful shutdown recorded
    /// as the last of the log. Any later bytes are then left over from a truncation, because DLedger does not erase
    /// truncated entries.
    pub(super) fn shutdown_confirms_end(&self, end: &ScanEnd) -> bool {
        end.last_entry.is_some() && end.last_entry.map(|last| last.index) == self.last_index_at_shutdown
    }
}

/// Returns the `dledger-<selfId>` directory and the directories of the data files.
fn dledger_dirs(disk: &dyn Disk, location: &SourceLocation) -> Result<(Option<PathBuf>, Vec<PathBuf>), ImportError> {
    let mut names = disk.list(&location.root).map_err(ImportError::io("list", &location.root))?;
    names.retain(|entry| entry.is_dir && entry.name.starts_with("dledger-"));
    let candidates: Vec<PathBuf> = names.iter().map(|entry| location.root.join(&entry.name)).collect();
    match (candidates.as_slice(), location.data_dirs.as_slice()) {
        ([dledger_dir], []) => Ok((Some(dledger_dir.clone()), vec![dledger_dir.join("data")])),
        ([dledger_dir], data) => Ok((Some(dledger_dir.clone()), data.to_vec())),
        ([], []) => Ok((None, Vec::new())),
        (_, []) => {
            let names = names.into_iter().map(|entry| entry.name).collect();
            Err(ImportError::SeveralLogs { root: location.root.clone(), names })
        }
        // With several DLedger directories, use the one that contains the given data directory.
        (several, data) => Ok((
            several.iter().find(|dledger_dir| data.iter().any(|data| data.starts_with(dledger_dir))).cloned(),
            data.to_vec(),
        )),
    }
}

/// Reads a DLedger text file, or its `.bak` copy if a crash left only that.
fn read_text(disk: &dyn Disk, path: &Path) -> Result<String, ImportError> {
    for path in [path.to_owned(), path.with_extension("bak")] {
        if disk.exists(&path) {
            let bytes = disk.read(&path).map_err(ImportError::io("read", &path))?;
            if !bytes.is_empty() {
                return Ok(String::from_utf8_lossy(&bytes).into_owned());
            }
        }
    }
    Ok(String::new())
}

/// Extracts the member ID from a directory name `dledger-<selfId>`.
fn member_id(dledger_dir: &Path) -> Option<&str> {
    dledger_dir.file_name()?.to_str()?.strip_prefix("dledger-")
}

/// Returns the value of `key` in the text of a Java properties file.
fn property(text: &str, key: &str) -> Option<String> {
    let (_, value) = properties_text::parse(text).ok()?.into_iter().find(|(name, _)| name == key)?;
    Some(value.trim_end().to_owned())
}

fn numeric_property(text: &str, key: &str) -> Option<i64> {
    property(text, key)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_a_root_with_optional_directories() {
        let parse = |given| SourceLocation::parse(given, Path::new("/cwd"));
        let location = |root: &str, data: &[&str], commit_log: Option<&str>| SourceLocation {
            root: root.into(),
            data_dirs: data.iter().map(PathBuf::from).collect(),
            commit_log: commit_log.map(PathBuf::from),
        };
        assert_eq!(parse("/a").unwrap(), location("/a", &[], None));
        assert_eq!(
            parse("a,data=b,data=/c,commitlog=d").unwrap(),
            location("/cwd/a", &["/cwd/b", "/c"], Some("/cwd/d"))
        );
        for invalid in ["", ",data=x", "/a,data=", "/a,x", "/a,log=x"] {
            assert!(matches!(parse(invalid), Err(ImportError::InvalidFrom { .. })), "{invalid}");
        }
    }

    #[test]
    fn java_properties_are_parsed() {
        let text = "committedIndex=1525\nendIndex = -1\nvoteLeader=n0\n";
        assert_eq!(
            ["committedIndex", "endIndex", "voteLeader", "x"].map(|key| numeric_property(text, key)),
            [Some(1525), Some(-1), None, None]
        );
        assert_eq!(property(text, "voteLeader").as_deref(), Some("n0"));
        assert_eq!(["/a/dledger-n0", "/a/data"].map(|path| member_id(Path::new(path))), [Some("n0"), None]);
    }
}

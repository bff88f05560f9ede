//! Why an import does not begin, or is given up.

use std::path::{Path, PathBuf};

use crate::config;
use crate::protocol::dledger_entry::EntryCorruption;
use crate::protocol::ids::PhysicalOffset;
use crate::store::Error;

/// Each says what to do. The source is as it was; of the target nothing is left but its unfinished folder, if that.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// An option that cannot be meant.
    #[error("--from {given}: {reason}; write ROOT, or ROOT,data=FOLDER,commitlog=FOLDER")]
    InvalidFrom {
        /// The option's value.
        given: String,
        /// What is wrong.
        reason: &'static str,
    },
    /// No store there.
    #[error("{} does not exist; --from wants the storePathRootDir of a Java broker", .0.display())]
    NoSource(PathBuf),
    /// No DLedger log there.
    #[error(
        "{} holds no log of DLedger: there are no files in a folder dledger-<dLegerSelfId>/data.{} If storePathDLedgerCommitLog is set, name that \
         folder: --from {},data=FOLDER",
        root.display(), if *.has_commit_log { " Its commitlog folder is an ordinary one, which mqcontainer opens as it is, without an import." }
            else { "" }, root.display()
    )]
    NoLog {
        /// The store.
        root: PathBuf,
        /// It has an ordinary commit log.
        has_commit_log: bool,
    },
    /// More than one member's folder.
    #[error("{} holds the logs of several members ({}); say which one is meant with --from {},data={}/dledger-.../data",
        root.display(), .names.join(", "), root.display(), root.display())]
    SeveralLogs {
        /// The store.
        root: PathBuf,
        /// The folders.
        names: Vec<String>,
    },
    /// No entry.
    #[error("{} holds no entry, so there is nothing to import{}", root.display(),
        corruption.as_ref().map(|corruption| format!("; what its log begins with is no entry: {corruption}")).unwrap_or_default())]
    Empty {
        /// The store.
        root: PathBuf,
        /// What is there instead.
        corruption: Option<EntryCorruption>,
    },
    /// The Java broker runs.
    #[error("{} is locked: its broker still runs; stop it (mqshutdown broker), then import", .0.display())]
    Locked(PathBuf),
    /// The target is in use.
    #[error("{} is not empty; --to wants a folder that does not exist yet or is empty", .0.display())]
    TargetInUse(PathBuf),
    /// An import is running or has ended without success.
    #[error(
        "{} is there: an import runs, or one was interrupted. If none runs, delete that folder (rm -r) and import again; nothing else was \
         written",
        .0.display()
    )]
    Unfinished(PathBuf),
    /// One lies in the other.
    #[error("{} and {} must not lie one in the other: what is imported is not written to", to.display(), from.display())]
    Nested {
        /// The target.
        to: PathBuf,
        /// The source.
        from: PathBuf,
    },
    /// The target cannot be renamed to.
    #[error("{} is the root of a file system: name a folder in it, such as {}", .0.display(), .0.join("store").display())]
    MountPoint(PathBuf),
    /// Not enough space.
    #[error("the import needs up to {needed} bytes, {} has {available} free", path.display())]
    InsufficientSpace {
        /// Where.
        path: PathBuf,
        /// Bytes of the log.
        needed: u64,
        /// Bytes free.
        available: u64,
    },
    /// An entry cannot be read and others follow.
    #[error(
        "{} is damaged at position {at} (byte {file_offset} of the file): {corruption}. Entries follow at position {next_entry}, so it is no torn end, and \
         nothing was imported. Import another member's log, or take this file from one of the same group; --cut-damaged imports what stands \
         before the damage and loses what follows",
        path.display()
    )]
    Corrupt {
        /// The data file.
        path: PathBuf,
        /// Where in the log.
        at: PhysicalOffset,
        /// Where in the file.
        file_offset: i64,
        /// What is wrong.
        corruption: EntryCorruption,
        /// The first later entry.
        next_entry: PhysicalOffset,
    },
    /// The log ends before what was committed.
    #[error(
        "{} ends with entry {last}, but {} knows that entries up to {committed} are committed: acknowledged messages are missing. Import \
         the log of the other members of the group together with it (--from once for each); --cut-damaged imports what is there",
        log.display(), reported_by.display()
    )]
    CommittedEntriesMissing {
        /// The store whose log it is.
        log: PathBuf,
        /// The store that knows.
        reported_by: PathBuf,
        /// Index of the last entry, -1 without any.
        last: i64,
        /// Index of the last committed entry.
        committed: i64,
    },
    /// The ordinary log before the entries does not lead up to them.
    #[error(
        "the commit log before DLedger's ({}) ends at {end}, but DLedger's log begins at {dledger_start}; name the right folder with \
         --from {},commitlog=FOLDER, or move its files away to import without its messages",
        path.display(), root.display()
    )]
    Gap {
        /// The ordinary log.
        path: PathBuf,
        /// The store.
        root: PathBuf,
        /// Its end.
        end: PhysicalOffset,
        /// Where the entries begin.
        dledger_start: PhysicalOffset,
    },
    /// The ordinary log before the entries is damaged.
    #[error(
        "{} is damaged at position {at}: {reason}. Take this file from another member of the group, or move it and the files before it away to \
         import without their messages",
        path.display()
    )]
    CommitLogCorrupt {
        /// The file.
        path: PathBuf,
        /// Where in the log.
        at: PhysicalOffset,
        /// What is wrong.
        reason: String,
    },
    /// A record does not read well in its new place.
    #[error(
        "the message of position {at} cannot be an ordinary record: {reason}; this is a mistake of the importer, please report it"
    )]
    RelocationFailed {
        /// Where it was.
        at: PhysicalOffset,
        /// What is wrong.
        reason: String,
    },
    /// Topics and groups are in RocksDB.
    #[error(
        "{} holds no topics.json: a broker with storeType=defaultRocksDB or useSingleRocksDBForAllConfigs keeps topics, groups and offsets in \
         RocksDB; write them as JSON first (mqadmin rocksDBConfigToJson)",
        .0.display()
    )]
    NoTopics(PathBuf),
    /// The lines for container.toml, or the broker's .conf, are wrong.
    #[error("{0}")]
    Settings(config::Errors),
    /// What was written reads otherwise.
    #[error("{} reads back as {found} messages up to position {end}, not as the {expected} up to {written} that were written; the disk or the \
             importer is at fault, nothing was imported", path.display())]
    VerificationFailed {
        /// The new log.
        path: PathBuf,
        /// Messages found.
        found: u64,
        /// Messages written.
        expected: u64,
        /// Its end as found.
        end: PhysicalOffset,
        /// Its end as written.
        written: PhysicalOffset,
    },
    /// A call of the file system failed, or a store is not what it should be.
    #[error(transparent)]
    Store(#[from] Error),
}

impl ImportError {
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> ImportError {
        move |source| ImportError::Store(Error::io(action, path)(source))
    }
}

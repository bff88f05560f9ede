//! Errors that prevent or abort an import. A source is the directory of a DLedger member, and the target is the new
//! store, which is built in a staging directory. An ordinary commit log is one that was written without DLedger. A torn
//! tail is an incomplete last entry left by a crash.

use std::path::{Path, PathBuf};

use mqcontainer_protocol::dledger_entry::EntryCorruption;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::Error;

/// An import failure, whose message says what to do. A failed import leaves the source unchanged, and leaves nothing
/// behind except possibly the staging directory.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A `--from` value is invalid.
    #[error("--from {given}: {reason}; write ROOT, or ROOT,data=DIR,commitlog=DIR")]
    InvalidFrom {
        /// The option's value.
        given: String,
        /// The reason why the value is invalid.
        reason: &'static str,
    },
    /// The source directory does not exist.
    #[error("{} does not exist; --from expects the storePathRootDir of a Java broker", .0.display())]
    NoSource(PathBuf),
    /// The source has no DLedger log.
    #[error(
        "{} contains no DLedger log: there are no files in a directory dledger-<dLegerSelfId>/data.{} If \
         storePathDLedgerCommitLog is set, name that directory: --from {},data=DIR",
        root.display(), if *.has_commit_log { " It has an ordinary commit log, which mqcontainer opens as it is, without an import." }
            else { "" }, root.display()
    )]
    NoLog {
        /// The root directory of the source.
        root: PathBuf,
        /// Whether the source has an ordinary commit log.
        has_commit_log: bool,
    },
    /// The source contains the DLedger directories of several members.
    #[error("{} contains the logs of several members ({}); select one with --from {},data={}/dledger-.../data",
        root.display(), .names.join(", "), root.display(), root.display())]
    SeveralLogs {
        /// The root directory of the source.
        root: PathBuf,
        /// The names of the DLedger directories.
        names: Vec<String>,
    },
    /// The DLedger log has no entries.
    #[error("{} contains no entries, so there is nothing to import{}", root.display(),
        corruption.as_ref().map(|corruption| format!("; its log starts with an invalid entry: {corruption}")).unwrap_or_default())]
    Empty {
        /// The root directory of the source.
        root: PathBuf,
        /// The corruption found at the start of the log, if any.
        corruption: Option<EntryCorruption>,
    },
    /// The Java broker is still running.
    #[error("{} is locked: its broker is still running; stop it (mqshutdown broker), then import", .0.display())]
    Locked(PathBuf),
    /// The target directory is not empty.
    #[error("{} is not empty; --to expects a directory that is empty or does not exist", .0.display())]
    TargetNotEmpty(PathBuf),
    /// The staging directory exists, so another import is running or was interrupted.
    #[error(
        "{} exists: an import is running, or one was interrupted. If none is running, delete that directory (rm -r) \
         and import again; nothing else was written",
        .0.display()
    )]
    StagingDirExists(PathBuf),
    /// The target is inside a source, or a source is inside the target.
    #[error("{} and {} must not be nested, because the import never writes to its source", to.display(), from.display())]
    Nested {
        /// The target.
        to: PathBuf,
        /// The source.
        from: PathBuf,
    },
    /// The target is a mount point, so the staging directory cannot be renamed to it.
    #[error("{} is the root of a file system: name a directory in it, such as {}", .0.display(), .0.join("store").display())]
    MountPoint(PathBuf),
    /// The target's file system does not have enough free space.
    #[error("the import needs up to {needed} bytes, {} has {available} free", path.display())]
    InsufficientSpace {
        /// The directory that would contain the new store.
        path: PathBuf,
        /// The size of the log in bytes.
        needed: u64,
        /// Bytes free.
        available: u64,
    },
    /// An entry is corrupt and later entries follow it.
    #[error(
        "{} is corrupt at position {at} (byte {file_offset} of the file): {corruption}. Entries follow at position \
         {next_entry}, so this is not a torn tail, and nothing was imported. Import another member's log, or copy \
         this file from a member of the same group; --cut-damaged imports the entries before the corruption and \
         loses those after it",
        path.display()
    )]
    Corrupt {
        /// The data file.
        path: PathBuf,
        /// The position of the corruption in the log.
        at: PhysicalOffset,
        /// The position of the corruption in the file.
        file_offset: i64,
        /// The kind of corruption.
        corruption: EntryCorruption,
        /// The position of the first entry after the corruption.
        next_entry: PhysicalOffset,
    },
    /// The log ends before the last committed entry.
    #[error(
        "{} ends with entry {last}, but {} records that entries up to {committed} are committed: acknowledged \
         messages are missing. Name the other members of the group too (one --from for each); --cut-damaged imports \
         only the entries that exist",
        log.display(), reported_by.display()
    )]
    CommittedEntriesMissing {
        /// The source whose log was chosen.
        log: PathBuf,
        /// The source that recorded the committed index.
        reported_by: PathBuf,
        /// Index of the last entry, or -1 if there is none.
        last: i64,
        /// Index of the last committed entry.
        committed: i64,
    },
    /// The source has an ordinary commit log from before its broker switched to DLedger, and that log does not end
    /// where the DLedger log starts.
    #[error(
        "the commit log that precedes the DLedger log ({}) ends at {end}, but the DLedger log starts at \
         {dledger_start}; name the right directory with --from {},commitlog=DIR, or move its files away to import \
         without its messages",
        path.display(), root.display()
    )]
    Gap {
        /// The directory of the ordinary commit log.
        path: PathBuf,
        /// The root directory of the source.
        root: PathBuf,
        /// The end of the ordinary commit log.
        end: PhysicalOffset,
        /// The start of the DLedger log.
        dledger_start: PhysicalOffset,
    },
    /// The ordinary commit log that precedes the DLedger log is corrupt.
    #[error(
        "{} is corrupt at position {at}: {reason}. Copy this file from another member of the group, or move it and \
         the files before it away to import without their messages",
        path.display()
    )]
    CommitLogCorrupt {
        /// The file.
        path: PathBuf,
        /// The position of the corruption in the log.
        at: PhysicalOffset,
        /// A description of the corruption.
        reason: String,
    },
    /// A record failed validation after it was rewritten for its position in the new log.
    #[error(
        "the message at position {at} cannot be converted to an ordinary record: {reason}; this is a bug in the \
         importer, please report it"
    )]
    RelocationFailed {
        /// The record's position in the source.
        at: PhysicalOffset,
        /// The validation error.
        reason: String,
    },
    /// The source has no topics.json, as when its metadata is kept in RocksDB.
    #[error(
        "{} contains no topics.json: a broker with storeType=defaultRocksDB or useSingleRocksDBForAllConfigs keeps \
         topics, groups and offsets in RocksDB; export them first as docs/reference/java-stores.md describes",
        .0.display()
    )]
    NoTopics(PathBuf),
    /// The generated container.toml lines or the broker's `.conf` file are invalid.
    #[error("{0}")]
    Settings(mqcontainer_config::Errors),
    /// The new commit log does not read back as it was written.
    #[error("{} reads back as {found} messages up to position {found_end}, not as the {expected} up to {expected_end} that were \
         written; the disk or the importer is at fault, nothing was imported", path.display())]
    VerificationFailed {
        /// The new log.
        path: PathBuf,
        /// Messages found.
        found: u64,
        /// Messages written.
        expected: u64,
        /// The end of the log as read back.
        found_end: PhysicalOffset,
        /// The end of the log as written.
        expected_end: PhysicalOffset,
    },
    /// A file system operation failed, or a store is invalid.
    #[error(transparent)]
    Store(#[from] Error),
}

impl ImportError {
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> ImportError {
        move |source| ImportError::Store(Error::io(action, path)(source))
    }
}

//! The message store of one broker. The files that it has in common with a Java broker have Java's layout, byte for
//! byte (Java: `DefaultMessageStore`).
//!
//! ```text
//! append --one write--> commitlog/00000000000000000000 ... --fsync--> Event::Flushed
//!    |                      |
//!    | bytes in memory      | read back if they did not fit in memory
//!    v                      v
//! dispatch --> consumequeue/TOPIC/QUEUE/...  (tail in memory, written by jobs) --> Arrival wakes long polls
//!         \--> index/yyyyMMddHHmmssSSS       (keys in memory, written by jobs)
//!
//! View --> consume queue entry --> record    (from many tasks; no lock is held across I/O)
//! ```
//!
//! - `commit_log/`: the record format, appends and the flush policy.
//! - `dispatch/`: turns confirmed records (flushed or committed as the configuration requires) into consume queue
//!   entries and index keys.
//! - `consume_queue/`: the consume queues, including light message queues, and topic deletion.
//! - `index/`: lookup by message key.
//! - `timers/`: the timer wheel, which indexes the timer topic by time and is maintained by its own job.
//! - `read/`: [`View`], through which all reads go.
//! - `replica/`: a follower's writes. `append_replicated` replaces `append` and writes the master's bytes, in whole
//!   records only.
//! - `retention/`: deletion of old files, disk space limits and background maintenance.
//! - `floors/`: hides the messages that a topic's own retention or a purge has removed.
//! - `archive/`: keeps the messages of topics with a long retention after their commit log files are deleted.
//! - `recovery/`: opening a store after a shutdown or a crash, and repairing corruption.
//! - `files/`: file names, the open file cache and the marker that records which broker owns the store.
//! - `role.rs`: the switch between leader (master) and follower (slave), which determines whether this store assigns
//!   queue offsets.
//!
//! Other files on disk include:
//!
//! - `checkpoint`: the offset up to which the log, the queues and the index are all durable.
//! - `abort`: exists while a broker runs, and so also after a crash.
//! - `lock`: keeps a second process out.
//! - `deletedTopics`: topics that recovery must not bring back.
//! - `reserve`: disk space held back so that the broker can start on a full disk.
//! - `queueEnds`: the max offsets of queues that have no message in the log, because all their messages have expired or
//!   precede the start of this replica's log.
//! - `timerlog/`, `timerwheel` and `config/timercheck`: the timer wheel.
//!
//! One task owns the [`Store`]. Work that may block is a [`Job`], which the owner runs on the I/O pool and whose result
//! it passes back. The store therefore runs unchanged in a simulator, which decides when and whether each job
//! completes.
//!
//! In a DLedger group, the log also holds changes to topics and subscription groups, as records of a dedicated topic.
//! The store passes these records to its owner as it dispatches them. It removes a topic's queues when such a record
//! deletes the topic, and does not interpret them otherwise.
//!
//! While the store is open, the end of the log moves back only when a follower truncates the log
//! (`replica/truncate.rs`). The store counts truncations, and a reader detects a concurrent truncation by comparing the
//! count before and after a read.
//!
//! Invariants, asserted where the state changes:
//!
//! - The commit log offsets satisfy `dispatched <= confirmed <= written` and `flushed <= written`.
//! - Queue offsets have no gaps.
//! - A file is fsynced before the checkpoint covers it.
//! - A commit log file is deleted only when everything derived from it is durable, including the archive.
//! - A failed write or fsync of the log stops all writing. It is never retried, because after a failed fsync it is
//!   unknown which data the kernel still holds.
//! - A full disk causes appends to be rejected, and they resume when space is free.
//!
//! This module must not depend on topic configuration, consumers or the network, and does not know which requests wait
//! for a flush.

mod archive;
mod commit_log;
mod consume_queue;
mod dispatch;
mod error;
mod files;
mod floors;
mod index;
mod job;
mod message;
mod options;
mod read;
mod recovery;
mod replica;
mod retention;
mod role;
mod shared;
#[expect(clippy::module_inception, reason = "the module's main type has its own file")]
mod store;
pub mod timers;

pub use crate::protocol::retention::TopicRetention;
pub(crate) use archive::ArchivedRetention;
pub use archive::schedule::{ArchiveRole, TopicDefinitions};
pub use archive::{
    ARCHIVE_DIR, ARCHIVE_MARKER_FILE, ArchiveAccess, ArchiveCache, ArchiveId, ArchivePeer, ArchivePeers, ArchivePolicy,
    ArchiveRequests, ArchiveStatus, PeerRequest, exercise_archive_decoders, inspect as stored_archive,
    marker_has_messages,
};
pub(crate) use commit_log::durable_offset;
pub use commit_log::prehashed::PrehashedMessages;
pub(crate) use commit_log::record;
pub use commit_log::segments::ReadMode;
pub(crate) use consume_queue::end_offsets::encode_queue_ends;
pub(crate) use consume_queue::expired_ends::complete_queue_ends;
pub use consume_queue::lite_deletions::{LITE_DELETIONS_QUEUE, LiteDeletion};
pub use consume_queue::lmq::LMQ_QUEUE_ID;
pub use consume_queue::queue::{ConsumeQueueEntry, QueueRange};
pub use dispatch::dispatcher::Arrival;
pub use error::{AppendError, Error, ReadError, TopicError};
pub use files::file_names;
pub(crate) use files::layout;
pub use files::owner;
pub use floors::TopicFloor;
pub use floors::search::{FloorLimits, FoundFloor};
pub use job::{Job, JobDone};
pub use message::{Append, AppendItem, Appended, NewMessage};
pub use options::{CommitOffsetSource, Options};
pub(crate) use read::estimate::Matches;
pub use read::get_message::{GetStatus, ReadBatch, ReadRequest, ReadResult};
pub use read::message_at::MessageLookup;
pub use read::queue_scan::{QueueScan, ScanEntry, ScanLimit};
pub use read::view::{KeyQuery, KeyRecords, Usage, View};
pub(crate) use recovery::checkpoint::Checkpoint;
pub(crate) use recovery::corruption::{filler_record, next_candidate};
pub use recovery::{Phase, Progress, check_log_not_missing};
pub use replica::quarantine::QuarantineKind;
pub(crate) use replica::quarantine::{quarantine_entries, quarantine_on_own_disk, whole_store_quarantine_name};
pub(crate) use retention::clock::{Clock, Cutoff, Expiring};
pub use retention::disk_limits::Priority;
pub use retention::disk_usage::{OldestPendingMessages, PinSearch};
pub use store::{Event, Store};

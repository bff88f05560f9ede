//! One broker's messages on disk, in Java's layout byte for byte.
//!
//! ```text
//!  append --one write--> commitlog/00000000000000000000 ... --sync--> Event::Flushed
//!     |                        |
//!     | bytes in memory        | read again when memory had no room
//!     v                        v
//!  follow ---> consumequeue/TOPIC/QUEUE/...  (memory tail, written by jobs)  ---> Arrival wakes long polls
//!         \--> index/yyyyMMddHHmmssSSS       (memory keys, written by jobs)
//!  timers/ --> timerlog/, timerwheel, config/timercheck: the timer topic by time, kept by a job of its own
//!  append_raw (a follower: its master's bytes, whole records only) takes the place of append; role: who assigns numbers
//!  View ----> queue unit -> record, from many tasks, without locks held across I/O
//!  checkpoint: up to where all of it is durable          abort: a broker runs or crashed          lock: one process
//!  deletedTopics: what recovery must not bring back      reserve: space for a start on a full disk
//!  queueEnds: where queues end whose messages have all expired, here or before this copy of the log began
//! ```
//!
//! [`Store`] is owned by one task. What may block is a [`Job`]: the owner runs it on the I/O pool and gives the result back,
//! so the store runs the same under a simulator, which decides when and whether jobs end.
//!
//! The log of a DLedger group holds changes of its topics and groups as records of a topic of their own (`Options::commits`). The store hands them to
//! its owner as it dispatches them, and forgets the queues of a topic where such a record says that it is gone; what they mean else it does not know.
//!
//! The log only grows, except that a follower cuts its end back (`cut`). Readers look at the number of cuts before and after
//! what they read.
//!
//! Invariants, asserted where they change: `dispatched <= confirmed <= written` and `flushed <= written`; queue offsets
//! are gapless; a file is synced before the checkpoint says so; a file of the log goes when all that is made of it is durable; a failed sync or write of the log ends all writing
//! (never retried: after a failed sync nobody knows what the kernel still has); a full disk refuses and recovers.
//!
//! Must not know: who waits for a flush, topics' settings, consumers, the network.

mod commit_log;
mod consume_queue;
mod dispatch;
mod error;
mod files;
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
#[expect(clippy::module_inception, reason = "the folder's main type has its own file")]
mod store;
pub mod timers;

pub use commit_log::prepared::Prepared;
pub(crate) use commit_log::record;
pub use commit_log::segments::Patience;
pub use consume_queue::lite::LITE_QUEUE;
pub use consume_queue::lite_deletions::{LITE_DELETIONS, LiteDeletion};
pub use consume_queue::queue::{Range, Unit};
pub use dispatch::dispatcher::Arrival;
pub use error::{AppendError, Error, ReadError, TopicError};
pub(crate) use files::layout;
pub use files::owner;
pub use job::{Job, JobDone};
pub use message::{Append, Appended, Entry, NewMessage};
pub use options::{Commits, Options};
pub use read::get_message::{Batch, GetStatus, Read, ReadRequest};
pub use read::queue_scan::{Run, RunEntry, RunLimit};
pub use read::view::{KeyQuery, KeyRecords, Usage, View};
pub use recovery::{Phase, Progress, check_log};
pub use retention::disk_limits::Priority;
pub use retention::disk_usage::Backlog;
pub use store::{Event, Store};

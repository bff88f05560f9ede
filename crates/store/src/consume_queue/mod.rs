//! Consume queues: for each queue of a topic, the index from queue offset to commit log record (Java: `ConsumeQueue`,
//! `ConsumeQueueStore`).
//!
//! The module `queue` defines one queue, and `table` holds all queues. A queue's newest entries are in memory (`tail`),
//! and the others are in files, which `queue_files` loads at startup. For a queue that has no message in the log,
//! `end_offsets` supplies the max offset. `lmq` handles light message queues, which also store lite topics.
//! `lite_deletions` deletes lite topics. The deletion of an ordinary topic is recorded in a local file
//! (`deleted_topics`) and in the commit log (`tombstones`). `deleted_queues` lets recovery tell deleted queues from lost ones.
//!
//! Invariants:
//!
//! - Queue offsets have no gaps, and a queue does not restart from 0 when all its messages have expired.
//! - An entry leaves the in-memory tail only after it is in the file, so a reader finds it in one or the other.
//! - Queues are derived from the commit log, and are rebuilt from it by recovery, or when a read finds `damage`.
//! - A topic's deletion is on disk before it is acknowledged, so recovery does not bring the topic back.

pub(super) mod checksums;
pub(super) mod damage;
pub(super) mod deleted_queues;
pub(super) mod deleted_topics;
pub(super) mod end_offsets;
pub(super) mod expired_ends;
pub(super) mod lite_deletions;
pub(super) mod lmq;
pub(super) mod queue;
pub(super) mod queue_files;
mod read;
pub(super) mod search;
pub(super) mod sequence;
pub(super) mod table;
mod tail;
pub(super) mod tombstones;

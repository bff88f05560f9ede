//! The commit log bytes that wait in memory for dispatch, with what the append already knows about their records.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};

use super::dispatcher::DispatchHashes;
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::queue::Queue;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;

/// A range of commit log bytes, held in memory until it is dispatched, that is, until its records have been added to
/// the consume queues and the index.
pub(crate) struct Chunk {
    pub(crate) start: PhysicalOffset,
    pub(crate) bytes: Bytes,
    /// The queues of the records, in log order, where known. With these, dispatch skips a lookup in the queue table,
    /// which costs a CPU cache miss on a broker with ten thousand topics.
    pub(crate) assignments: VecDeque<QueueAssignment>,
    /// The records whose tag hash codes and index key hashes are precomputed, in log order.
    /// Dispatch does not need to parse the records listed here.
    pub(crate) prehashed_records: VecDeque<PrehashedRecord>,
}

impl Chunk {
    /// Creates a chunk without assignments or hashes, so dispatch parses each record and looks up its queue.
    pub(crate) fn new(start: PhysicalOffset, bytes: Bytes) -> Chunk {
        Chunk { start, bytes, assignments: VecDeque::new(), prehashed_records: VecDeque::new() }
    }
}

/// The queue and queue offset that were assigned to a record before it was written.
pub(crate) struct QueueAssignment {
    /// Where the record starts.
    pub(crate) position: PhysicalOffset,
    pub(crate) queue: Arc<Queue>,
    pub(crate) offset: QueueOffset,
}

/// The values that dispatch needs from a record, apart from its `QueueAssignment`. They are computed at append time
/// so that dispatch need not parse the record.
pub(crate) struct PrehashedRecord {
    pub(crate) position: PhysicalOffset,
    pub(crate) size: i32,
    pub(crate) store_time: Millis,
    pub(crate) dispatch_hashes: DispatchHashes,
}

/// Reads up to `len` bytes that did not fit into memory back from the log. Blocks on I/O.
pub(crate) fn read_back(
    log: &CommitLog,
    from: PhysicalOffset,
    to: PhysicalOffset,
    len: usize,
) -> Result<Option<Chunk>, Error> {
    match log.read_up_to(from, to, len, ReadMode::Blocking) {
        Ok(bytes) => Ok(bytes.map(|bytes| Chunk::new(from, bytes))),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(None),
    }
}

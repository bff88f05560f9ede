//! The commit log records that hold a snapshot of the term state.
//!
//! They are in a second queue of the epoch markers' topic, which Java stores and ignores. A snapshot is split over
//! consecutive records. The flag of the last one is their number, and all other flags are 0. A snapshot counts only
//! while it ends the queue, so one more record with the flag 0 cancels it.

use bytes::Bytes;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::DLEDGER_EPOCH;
use mqcontainer_store::{NewMessage, ReadError, ReadMode, ScanLimit, View};

use crate::basics::context::BrokerContext;
use crate::basics::internal_messages::system_message;
use crate::basics::scan::Scan;

const QUEUE: QueueId = QueueId(1);
/// The maximum body size of one record.
const RECORD_BYTES_MAX: usize = 32 << 10;
/// The maximum size of a snapshot, which the successor must replicate while clients wait.
pub(crate) const SNAPSHOT_BYTES_MAX: usize = 8 << 20;

/// Splits a snapshot into records.
pub(crate) fn snapshot_records(context: &BrokerContext, snapshot: &[u8]) -> Vec<NewMessage> {
    let parts = snapshot.chunks(context.config.store.max_message_bytes.clamp(1, RECORD_BYTES_MAX));
    let mut records: Vec<_> = parts.map(|part| record(context, Bytes::copy_from_slice(part))).collect();
    let count = i32::try_from(records.len()).unwrap_or(0);
    if let Some(last) = records.last_mut() {
        last.flag = count;
    }
    records
}

/// Returns the record that keeps later masters from using the newest snapshot.
pub(crate) fn cancellation_record(context: &BrokerContext) -> NewMessage {
    record(context, Bytes::from_static(b"cancelled"))
}

fn record(context: &BrokerContext, body: Bytes) -> NewMessage {
    let message = system_message(DLEDGER_EPOCH, context.time.wall, context.store_host(), String::new(), body);
    NewMessage { queue: QUEUE, ..message }
}

/// Returns whether a master's log has ever had such a record.
pub(crate) fn has_records(view: &View) -> bool {
    view.next_queue_offset(DLEDGER_EPOCH, QUEUE).0 > 0
}

/// Returns whether all such records in a master's log are readable.
pub(crate) fn are_dispatched(view: &View) -> bool {
    view.queue_range(DLEDGER_EPOCH, QUEUE).max >= view.next_queue_offset(DLEDGER_EPOCH, QUEUE)
}

/// A read of the previous master's snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotScan {
    pub(crate) read_id: u64,
    /// Where the previous master's epoch starts. An earlier snapshot is outdated even without a cancellation, which
    /// Java does not write.
    pub(crate) previous_epoch_start: PhysicalOffset,
}

/// The result of reading the previous master's snapshot.
#[derive(Debug)]
pub struct SnapshotRead {
    pub(crate) read_id: u64,
    /// `None` if that master has left no complete snapshot.
    pub(crate) snapshot: Result<Option<Vec<u8>>, String>,
}

impl SnapshotScan {
    fn read_snapshot(&self, view: &View, read_mode: ReadMode) -> Result<Option<Vec<u8>>, ReadError> {
        let range = view.queue_range(DLEDGER_EPOCH, QUEUE);
        let read_record = |offset: QueueOffset| -> Result<Option<NewMessage>, ReadError> {
            if offset < range.min {
                return Ok(None);
            }
            let limit = ScanLimit { messages: 1, bytes: SNAPSHOT_BYTES_MAX };
            let entry = view.scan_queue(DLEDGER_EPOCH, QUEUE, offset, limit, read_mode)?.entries.pop();
            let entry =
                entry.filter(|entry| entry.offset == offset && entry.physical_offset >= self.previous_epoch_start);
            let Some(bytes) = entry.and_then(|entry| entry.record) else { return Ok(None) };
            Ok(RecordView::parse(&bytes, BodyCrc::Trust).ok().map(|record| NewMessage::from_record(&record, &bytes)))
        };
        let Some(last) = read_record(range.max + -1)?.filter(|last| last.flag > 0) else { return Ok(None) };
        let mut snapshot = Vec::new();
        for offset in range.max.0 - i64::from(last.flag)..range.max.0 {
            match read_record(QueueOffset(offset))? {
                Some(part) if snapshot.len() < SNAPSHOT_BYTES_MAX => snapshot.extend_from_slice(&part.body),
                _ => return Ok(None),
            }
        }
        Ok(Some(snapshot))
    }
}

impl<E: From<SnapshotRead>> Scan<E> for SnapshotScan {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        Ok(SnapshotRead { read_id: self.read_id, snapshot: Ok(self.read_snapshot(view, read_mode)?) }.into())
    }

    fn failure_event(&self, reason: String) -> E {
        SnapshotRead { read_id: self.read_id, snapshot: Err(reason) }.into()
    }
}

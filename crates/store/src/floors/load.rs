//! Loading the floors from the log, and the snapshot that shortens it.
//!
//! A topic with a retention gets a record in every cleaning interval, and the records are scattered over the log. The
//! file `topicFloors` therefore holds the table as of one record. It is only a cache: it is used if the log still has
//! that record, and may be missing, corrupt or from another log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::record::RecordView;
use serde::{Deserialize, Serialize};

use super::{Floors, Table, TopicFloor};
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::queue::QueueFloor;
use crate::consume_queue::table::QueueTable;
use crate::files::faults::read_snapshot;
use crate::files::file_names;
use crate::read_mode::ReadMode;

/// The number of records after which a new snapshot is saved. A larger table waits for as many records as it has topics.
const RECORDS_PER_SNAPSHOT: usize = 256;

/// Tells a record from any that replaces it after a truncation or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct RecordId {
    pub(super) position: i64,
    queue_offset: i64,
    checksum: u32,
}

impl RecordId {
    pub(super) fn of(record: &RecordView<'_>) -> RecordId {
        RecordId {
            position: record.physical_offset.0,
            queue_offset: record.queue_offset.0,
            checksum: crc32fast::hash(record.bytes),
        }
    }

    fn is_in_log(self, log: &CommitLog) -> bool {
        let record = log.record_if_any_at(PhysicalOffset(self.position), ReadMode::Blocking);
        record.ok().flatten().is_some_and(|bytes| crc32fast::hash(&bytes) == self.checksum)
    }
}

/// The content of the file, which is this JSON followed by its CRC-32.
#[derive(Serialize, Deserialize)]
struct Snapshot {
    newest_record: RecordId,
    floors: BTreeMap<String, i64>,
}

impl Snapshot {
    fn path(root: &Path) -> PathBuf {
        root.join(file_names::TOPIC_FLOORS)
    }

    fn read(log: &CommitLog, disk: &dyn Disk, root: &Path) -> Option<Snapshot> {
        let content = read_snapshot(disk, &Snapshot::path(root))?;
        let (json, checksum) = content.split_last_chunk()?;
        let snapshot: Snapshot = serde_json::from_slice(json).ok()?;
        (crc32fast::hash(json).to_be_bytes() == *checksum && snapshot.newest_record.is_in_log(log)).then_some(snapshot)
    }

    fn write(&self, disk: &dyn Disk, root: &Path) -> std::io::Result<()> {
        let mut content = serde_json::to_vec(self)?;
        content.extend(crc32fast::hash(&content).to_be_bytes());
        disk.replace(&Snapshot::path(root), &content, None)
    }
}

/// A table that is being loaded: it starts as the snapshot, and then receives the later records of `TOPIC_FLOORS`.
pub(crate) struct NewTable(Table);

impl NewTable {
    /// Starts with the snapshot, or empty if there is none that matches the log. Blocks on I/O.
    pub(crate) fn from_snapshot(log: &CommitLog, disk: &dyn Disk, root: &Path) -> NewTable {
        let mut table = Table::default();
        if let Some(snapshot) = Snapshot::read(log, disk, root) {
            table.newest_record = Some(snapshot.newest_record);
            for (topic, position) in &snapshot.floors {
                table.raise(TopicFloor { topic, position: PhysicalOffset(*position) });
            }
        }
        NewTable(table)
    }

    /// Returns the queue offset of the first record that the table lacks.
    pub(crate) fn next_offset(&self) -> QueueOffset {
        QueueOffset(self.0.newest_record.map_or(0, |record| record.queue_offset + 1))
    }

    pub(crate) fn add(&mut self, record: &RecordView<'_>) {
        self.0.add(record);
    }

    /// Replaces the table of `floors`, and resets the queues whose floor is now lower.
    pub(crate) fn install(self, floors: &Floors, queues: &QueueTable) {
        let former = std::mem::replace(&mut *floors.table.lock(), self.0);
        floors.is_used.store(true, Ordering::Release);
        let lowered = former.by_topic.into_iter().filter(|(topic, position)| floors.of(topic) < *position);
        for queue in queues.of_topics_and_their_lite_topics(&lowered.map(|(topic, _)| topic).collect()) {
            queue.set_floor(QueueFloor::default(), queue.truncations());
        }
    }
}

/// Saves a snapshot if enough records have arrived since the last one. Blocks on I/O.
pub(crate) fn save_snapshot_if_due(floors: &Floors, disk: &dyn Disk, root: &Path) {
    let snapshot = {
        let mut table = floors.table.lock();
        let is_due = table.records_since_snapshot >= RECORDS_PER_SNAPSHOT.max(table.by_topic.len());
        let Some(newest_record) = table.newest_record.filter(|_| is_due) else { return };
        table.records_since_snapshot = 0;
        let floors = table.by_topic.iter().map(|(topic, position)| (topic.to_string(), position.0)).collect();
        Snapshot { newest_record, floors }
    };
    if let Err(error) = snapshot.write(disk, root) {
        tracing::warn!(%error, "cannot write the file topicFloors; nothing is lost, but the next start may take longer");
    }
}

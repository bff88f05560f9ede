//! Loading the floors from the log, and the snapshot that shortens it.
//!
//! A topic with a retention gets a record in every cleaning interval, and the records are scattered over the log. The
//! file `topicFloors` therefore holds the table as of one record. It is only a cache: it is used if the log still has
//! that record, and may be missing, corrupt or from another log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};

use super::{Table, TopicFloor, apply};
use crate::env::Disk;
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::record::RecordView;
use crate::protocol::topic_name::TOPIC_FLOORS;
use crate::store::consume_queue::queue::QueueFloor;
use crate::store::shared::Shared;
use crate::store::{Error, ReadMode, View};

/// The number of records after which a new snapshot is saved. A larger table waits for as many records as it has topics.
const RECORDS_PER_SNAPSHOT: usize = 256;

/// Tells a record from any that replaces it after a truncation or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct RecordId {
    position: i64,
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

    fn is_in_log(self, view: &View) -> bool {
        let record = view.record_at(PhysicalOffset(self.position), ReadMode::Blocking);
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
    fn path(shared: &Shared) -> PathBuf {
        shared.options.store.root.join(crate::store::files::file_names::TOPIC_FLOORS)
    }

    fn read(view: &View, disk: &dyn Disk) -> Option<Snapshot> {
        let content = disk.read(&Snapshot::path(&view.shared)).ok()?;
        let (json, checksum) = content.split_last_chunk()?;
        let snapshot: Snapshot = serde_json::from_slice(json).ok()?;
        (crc32fast::hash(json).to_be_bytes() == *checksum && snapshot.newest_record.is_in_log(view)).then_some(snapshot)
    }

    fn write(&self, shared: &Shared, disk: &dyn Disk) -> std::io::Result<()> {
        let mut content = serde_json::to_vec(self)?;
        content.extend(crc32fast::hash(&content).to_be_bytes());
        disk.replace(&Snapshot::path(shared), &content, None)
    }
}

/// Replaces the table with the floors of the dispatched records, and applies them. Blocks on I/O, and nothing may be
/// dispatched meanwhile.
pub(in crate::store) fn load(view: &View, disk: &dyn Disk) -> Result<(), Error> {
    let shared = &view.shared;
    if view.queue_range(TOPIC_FLOORS, QueueId(0)).max.0 == 0 && shared.floors.lock_if_used().is_none() {
        return Ok(());
    }
    let mut table = Table::default();
    if let Some(snapshot) = Snapshot::read(view, disk) {
        table.newest_record = Some(snapshot.newest_record);
        for (topic, position) in &snapshot.floors {
            table.raise(TopicFloor { topic, position: PhysicalOffset(*position) });
        }
    }
    let from = QueueOffset(table.newest_record.map_or(0, |record| record.queue_offset + 1));
    view.for_each_record(TOPIC_FLOORS, from, |record| table.add(record))?;
    let former = std::mem::replace(&mut *shared.floors.lock(), table);
    shared.floors.is_used.store(true, Ordering::Release);
    let lowered = former.by_topic.into_iter().filter(|(topic, position)| shared.floors.of(topic) < *position);
    for queue in shared.queues.of_topics_and_their_lite_topics(&lowered.map(|(topic, _)| topic).collect()) {
        queue.set_floor(QueueFloor::default(), queue.truncations());
    }
    shared.forget_floors_before(shared.log.start());
    apply(shared);
    Ok(())
}

/// Undoes the floors whose records were at or after `end`, where the log has been truncated.
pub(in crate::store) fn reload_after_truncation(
    shared: &Arc<Shared>,
    disk: &dyn Disk,
    end: PhysicalOffset,
) -> Result<(), Error> {
    let has_lost_record = shared.floors.lock().newest_record.is_some_and(|record| record.position >= end.0);
    if has_lost_record { load(&View::new(Arc::clone(shared)), disk) } else { Ok(()) }
}

/// Saves a snapshot if enough records have arrived since the last one. Blocks on I/O.
pub(in crate::store) fn save_snapshot_if_due(shared: &Shared, disk: &dyn Disk) {
    let snapshot = {
        let mut table = shared.floors.lock();
        let is_due = table.records_since_snapshot >= RECORDS_PER_SNAPSHOT.max(table.by_topic.len());
        let Some(newest_record) = table.newest_record.filter(|_| is_due) else { return };
        table.records_since_snapshot = 0;
        let floors = table.by_topic.iter().map(|(topic, position)| (topic.to_string(), position.0)).collect();
        Snapshot { newest_record, floors }
    };
    if let Err(error) = snapshot.write(shared, disk) {
        tracing::warn!(%error, "cannot write the file topicFloors; nothing is lost, but the next start may take longer");
    }
}

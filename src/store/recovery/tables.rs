//! Loads the tables whose source is a system topic: the tombstones and the floors. These topics are never archived.

use std::path::Path;

use crate::env::Disk;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::protocol::topic_name::{TOPIC_FLOORS, TOPIC_TOMBSTONES};
use crate::store::archive::Archive;
use crate::store::consume_queue::tombstones::Tombstones;
use crate::store::error::Error;
use crate::store::floors::load::NewTable;
use crate::store::read::LogReader;

/// Loads the dispatched tombstones. Blocks on I/O.
pub(in crate::store) fn load_tombstones(tombstones: &Tombstones, reader: LogReader<'_>) -> Result<(), Error> {
    reader.for_each_record(TOPIC_TOMBSTONES, QueueOffset(0), |record| tombstones.add(record, reader.log.start()))
}

/// Replaces the reader's floors with those of the dispatched records, and applies them. Blocks on I/O, and nothing may be
/// dispatched meanwhile.
pub(in crate::store) fn load_floors(
    reader: LogReader<'_>,
    archive: &Archive,
    disk: &dyn Disk,
    root: &Path,
) -> Result<(), Error> {
    let LogReader { log, queues, floors, .. } = reader;
    if reader.queue_range(TOPIC_FLOORS, QueueId(0)).max.0 == 0 && !floors.is_used() {
        return Ok(());
    }
    let mut table = NewTable::from_snapshot(log, disk, root);
    reader.for_each_record(TOPIC_FLOORS, table.next_offset(), |record| table.add(record))?;
    table.install(floors, queues);
    archive.forget_floors_before(floors, log.start());
    floors.apply(queues);
    Ok(())
}

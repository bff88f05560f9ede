//! Loads the tables whose source is a system topic: the tombstones and the floors. These topics are never archived.

use std::path::Path;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::{TOPIC_FLOORS, TOPIC_TOMBSTONES};

use crate::archive::Archive;
use crate::consume_queue::tombstones::Tombstones;
use crate::error::Error;
use crate::floors::load::NewTable;
use crate::read::LogReader;

/// Loads the dispatched tombstones. Blocks on I/O.
pub(crate) fn load_tombstones(tombstones: &Tombstones, reader: LogReader<'_>) -> Result<(), Error> {
    reader.for_each_record(TOPIC_TOMBSTONES, QueueOffset(0), |record| tombstones.add(record, reader.log.start()))
}

/// Replaces the reader's floors with those of the dispatched records, and applies them. Blocks on I/O, and nothing may be
/// dispatched meanwhile.
pub(crate) fn load_floors(reader: LogReader<'_>, archive: &Archive, disk: &dyn Disk, root: &Path) -> Result<(), Error> {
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

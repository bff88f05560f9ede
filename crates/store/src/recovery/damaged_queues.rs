//! Finds the consume queues that a start must discard and rebuild from the commit log.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use mqcontainer_env::Disk;

use crate::commit_log::iter::walk;
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::queue::Queue;
use crate::consume_queue::queue_files::DamagedQueue;
use crate::consume_queue::table::QueueTable;
use crate::error::Error;
use crate::files::open_files::FileId;
use crate::repair::places::places_of;

/// Returns the queues that have lost files before their first one. `suspects` start exactly with a file, which retention
/// rarely brings about, so the log is searched for earlier messages of theirs.
pub(super) fn with_lost_files(
    log: &CommitLog,
    queues: &QueueTable,
    suspects: &[Arc<Queue>],
) -> Result<Vec<DamagedQueue>, Error> {
    let Some(end) = suspects.iter().filter_map(|queue| queue.first_position_if_at_file_start()).max() else {
        return Ok(Vec::new());
    };
    let mut remaining: HashSet<u64> = suspects.iter().map(|queue| queue.serial).collect();
    let mut damaged = Vec::new();
    walk(log, log.start(), end, |record| {
        for place in places_of(record) {
            if let Some(queue) = queues.get(place.topic, place.queue)
                && place.offset < queue.range().min
                && remaining.remove(&queue.serial)
            {
                let dir = queues.queue_dir(&queue);
                damaged.push(DamagedQueue { cause: Error::AwaitingRebuild { path: dir.clone() }, dir });
            }
        }
        if remaining.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(damaged)
}

/// Deletes the files of damaged queues. The checkpoint must no longer vouch for any queue.
pub(super) fn discard(queues: &QueueTable, disk: &dyn Disk, damaged: &[DamagedQueue]) -> Result<(), Error> {
    for DamagedQueue { dir, cause } in damaged {
        tracing::error!(%cause, "a consume queue is damaged; rebuilding the queues from the commit log. Check the disk");
        disk.remove_dir(dir).map_err(Error::io("delete", dir))?;
        dir.parent().map_or(Ok(()), |topic_dir| queues.files.sync_dir(topic_dir))?;
        queues.files.faults.count_rebuild();
    }
    queues.files.close(|id| matches!(id, FileId::Queue(..)));
    Ok(())
}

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
                damaged.push(DamagedQueue {
                    topic: Arc::clone(&queue.topic),
                    id: queue.id,
                    cause: Error::AwaitingRebuild { path: dir.clone() },
                    dir,
                });
            }
        }
        if remaining.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(damaged)
}

/// Fails if only the files of a damaged queue have its max offset, because its messages have expired and `queueEnds`
/// lacks it. A rebuilt queue would restart at 0, behind its consumers. `queueEnds` must be loaded.
pub(super) fn check_ends_are_known(
    log: &CommitLog,
    queues: &QueueTable,
    damaged: &mut Vec<DamagedQueue>,
) -> Result<(), Error> {
    let mut unknown = Vec::from_iter(0..damaged.len());
    unknown.retain(|index| queues.get(&damaged[*index].topic, damaged[*index].id).is_none());
    if unknown.is_empty() || log.start().0 == 0 {
        return Ok(());
    }
    walk(log, log.start(), log.written(), |record| {
        for place in places_of(record) {
            unknown.retain(|index| (&*damaged[*index].topic, damaged[*index].id) != (place.topic, place.queue));
        }
        if unknown.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let Some(index) = unknown.first() else { return Ok(()) };
    let DamagedQueue { dir, cause, .. } = damaged.swap_remove(*index);
    tracing::error!(dir = %dir.display(),
        "a damaged consume queue cannot be rebuilt, because its messages have expired. Copy its directory from another \
         replica, or delete it and reset the offsets of its consumer groups");
    Err(cause)
}

/// Deletes the files of damaged queues. The checkpoint must no longer vouch for any queue.
pub(super) fn discard(queues: &QueueTable, disk: &dyn Disk, damaged: &[DamagedQueue]) -> Result<(), Error> {
    for DamagedQueue { dir, cause, .. } in damaged {
        // The advice of a size error is meant for a start that fails.
        let cause = match cause {
            Error::FileSize { path, actual, .. } => format!("{} has only {actual} bytes", path.display()),
            other => other.to_string(),
        };
        tracing::error!(%cause, "a consume queue is damaged; rebuilding the queues from the commit log. Check the disk");
        disk.remove_dir(dir).map_err(Error::io("delete", dir))?;
        dir.parent().map_or(Ok(()), |topic_dir| queues.files.sync_dir(topic_dir))?;
        queues.files.faults.count_rebuild();
    }
    queues.files.close(|id| matches!(id, FileId::Queue(..)));
    Ok(())
}

//! Deletes the commit log files that retention has chosen, and the queue and index files that point only into them.

use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;

use crate::archive::Archive;
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::table::QueueTable;
use crate::error::Error;
use crate::floors::Floors;
use crate::index::Index;

/// The log whose oldest files are deleted, and everything that refers to their messages.
#[derive(Clone, Copy)]
pub(crate) struct DeletionTarget<'a> {
    pub(crate) store: &'a StoreOptions,
    pub(crate) log: &'a CommitLog,
    pub(crate) queues: &'a QueueTable,
    pub(crate) index: &'a Index,
    pub(crate) floors: &'a Floors,
    pub(crate) archive: &'a Archive,
}

/// Deletes log files oldest first, then the queue and index files that point into them. First saves the max offsets of
/// queues that lose their last message.
pub(crate) fn delete_segments(
    target: DeletionTarget<'_>,
    disk: &dyn Disk,
    segments: &[i64],
    log_start: PhysicalOffset,
    deleted_count: &mut usize,
) -> Result<(), Error> {
    let DeletionTarget { store, log, queues, index, floors, archive } = target;
    let all_queues = queues.all();
    let affected_queues: Vec<_> = all_queues.iter().filter(|queue| queue.needs_new_min(log_start)).collect();
    // An error in advancing the min offsets is returned only after the log files are deleted, because an unreadable
    // queue must not keep the disk full.
    let advance_result =
        affected_queues.iter().map(|queue| queues.advance_min(queue, log_start, &log.damage)).fold(Ok(()), Result::and);
    queues.ends_file.mark_expired_for_save(&all_queues);
    let dir = &store.commit_log;
    // The reserve file holds back disk space for emergencies. Saving the max offsets may use that space only if the log
    // files are on the same disk as the reserve. Deleting the log files then frees the space to recreate the reserve.
    let is_log_on_reserve_disk = disk.pool(dir).ok() == disk.pool(&store.root).ok();
    match queues.ends_file.save_expired(disk, queues, is_log_on_reserve_disk.then(|| store.reserve()).as_deref()) {
        // Only the deletion can free the space for a second attempt.
        Err(error) if error.is_disk_full() => {}
        result => result?,
    }
    for base in segments {
        let path = log.path_of(*base);
        disk.remove(&path).map_err(Error::io("delete", &path))?;
        // Fsync after each deletion. A power loss then leaves no gap in the file sequence, and cannot restore a log
        // file whose queue files are already deleted.
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        *deleted_count += 1;
    }
    queues.ends_file.retry_saving_expired(disk, queues);
    archive.forget_floors_before(floors, log_start);
    advance_result?;
    affected_queues.iter().try_for_each(|queue| queues.delete_expired(disk, queue))?;
    index.delete_before(disk, log_start)
}

/// Deletes the queue and index files that point only before `log_start`.
pub(crate) fn clean_queues(
    log: &CommitLog,
    queues: &QueueTable,
    index: &Index,
    disk: &dyn Disk,
    log_start: PhysicalOffset,
) -> Result<(), Error> {
    for queue in queues.all() {
        // Visit every queue: one whose min offset was already correct at startup may still have older files.
        queues.advance_min(&queue, log_start, &log.damage)?;
        queues.delete_expired(disk, &queue)?;
    }
    index.delete_before(disk, log_start)
}

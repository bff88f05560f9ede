//! A log that is not there although something was made of it: its disk is not mounted, or its path is wrong.
//!
//! Who began an empty one would number the queues from 0, and whatever it stored would be hidden when the disk is back. For a copy it is no
//! better: the old log would then be taken for the new one, since the root says who wrote which part.

use std::path::Path;

use super::super::error::Error;
use super::checkpoint::Checkpoint;
use crate::config::StoreOptions;
use crate::env::{DirEntry, Disk};
use crate::store::files::layout;

/// Whether a store has the log that its queues and its checkpoint were made of; one that never had any has it. Changes nothing.
///
/// # Errors
/// [`Error::MissingCommitLog`], or a file cannot be read.
pub fn check_log(disk: &dyn Disk, store: &StoreOptions) -> Result<(), Error> {
    let log = &store.commit_log;
    let is_file = |entry: &DirEntry| !entry.is_dir && entry.len > 0 && layout::parse_offset_name(&entry.name).is_some();
    let has_log = disk.list(log).map_err(Error::io("list", log))?.iter().any(is_file);
    if has_log || !checkpoint_has_messages(disk, store)? && !has_units(disk, &store.consume_queue())? {
        return Ok(());
    }
    Err(Error::MissingCommitLog {
        log: log.clone(),
        queues: store.consume_queue(),
        checkpoint: store.checkpoint(),
        give_way: store.resync_marker(),
    })
}

/// Whether the checkpoint knows of messages. A copy that was to begin late and never got a byte has a position and none.
fn checkpoint_has_messages(disk: &dyn Disk, store: &StoreOptions) -> Result<bool, Error> {
    let checkpoint = Checkpoint::load(disk, &store.checkpoint())?;
    Ok(checkpoint.queues_position.0 > 0 && checkpoint.extension.is_none_or(|ours| ours.message_count != Some(0)))
}

/// Whether anything stands in a file of a queue: those of a log that was cut back to its beginning are there, and empty.
fn has_units(disk: &dyn Disk, queues: &Path) -> Result<bool, Error> {
    for topic in subdirectories(disk, queues)? {
        for queue in subdirectories(disk, &queues.join(&topic.name))? {
            let queue = queues.join(&topic.name).join(queue.name);
            for file in disk.list(&queue).map_err(Error::io("list", &queue))? {
                let path = queue.join(file.name);
                if disk.read(&path).map_err(Error::io("read", &path))?.iter().any(|byte| *byte != 0) {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// The folders in one.
fn subdirectories(disk: &dyn Disk, dir: &Path) -> Result<impl Iterator<Item = DirEntry>, Error> {
    Ok(disk.list(dir).map_err(Error::io("list", dir))?.into_iter().filter(|entry| entry.is_dir))
}

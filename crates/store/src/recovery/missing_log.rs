//! Detection of a missing commit log: queues or a checkpoint exist, but the log's disk is not mounted or its path is
//! wrong.
//!
//! A broker that started with an empty log would restart the queue offsets at 0, and its new messages would disappear
//! when the disk is mounted over their directory. A slave is affected too. It keeps an epoch file in its store root,
//! which says which master wrote which part of the log. A slave that started with an empty log would rewrite that file
//! for the newly replicated log. Once the disk is back, the slave would apply those epochs to the old log.

use std::path::Path;

use mqcontainer_config::StoreOptions;
use mqcontainer_env::{DirEntry, Disk};
use mqcontainer_protocol::record::BLANK_SIZE;

use crate::checkpoint::Checkpoint;
use crate::error::Error;
use crate::files::layout;

/// Checks that the commit log exists if the consume queues or the checkpoint refer to messages. A store that never held
/// a message passes. Nothing is modified.
///
/// # Errors
/// [`Error::MissingCommitLog`], or a file cannot be read.
pub fn check_log_not_missing(disk: &dyn Disk, store: &StoreOptions) -> Result<(), Error> {
    let log_dir = &store.commit_log;
    let is_log_file =
        |entry: &DirEntry| !entry.is_dir && entry.len > 0 && layout::parse_offset_name(&entry.name).is_some();
    let mut files = disk.list(log_dir).map_err(Error::io("list", log_dir))?;
    files.retain(is_log_file);
    let has_log = match files.as_slice() {
        [only] => !is_unused_successor(disk, store, only)?,
        files => !files.is_empty(),
    };
    if has_log || !checkpoint_has_messages(disk, store)? && !has_queue_entries(disk, &store.consume_queue())? {
        return Ok(());
    }
    Err(Error::MissingCommitLog {
        log: log_dir.clone(),
        queues: store.consume_queue(),
        checkpoint: store.checkpoint(),
        resync_marker: store.resync_marker(),
    })
}

/// Returns whether `file` was only created in advance, while the log ended within an earlier file.
fn is_unused_successor(disk: &dyn Disk, store: &StoreOptions, file: &DirEntry) -> Result<bool, Error> {
    let checkpoint = Checkpoint::load(disk, &store.checkpoint())?;
    let end = checkpoint.queues_flushed_up_to.0;
    let ends_earlier =
        layout::parse_offset_name(&file.name) > Some(end) && !end.unsigned_abs().is_multiple_of(file.len);
    if checkpoint.extension.is_none() || !ends_earlier {
        return Ok(false);
    }
    let (path, mut header) = (store.commit_log.join(&file.name), [0; BLANK_SIZE]);
    disk.open_to_read(&path).and_then(|file| file.read_exact_at(0, &mut header)).map_err(Error::io("read", &path))?;
    Ok(header == [0; BLANK_SIZE])
}

/// Returns whether the checkpoint indicates stored messages. A non-zero commit log offset is not enough: an empty
/// replica may have moved its log's start to its master's offset and then received no data.
fn checkpoint_has_messages(disk: &dyn Disk, store: &StoreOptions) -> Result<bool, Error> {
    let checkpoint = Checkpoint::load(disk, &store.checkpoint())?;
    Ok(checkpoint.queues_flushed_up_to.0 > 0
        // `extension` holds the checkpoint fields that only mqcontainer writes. If the sum of all queues' max offsets
        // is 0, no queue has a message.
        && checkpoint.extension.is_none_or(|extension| extension.max_offset_sum != Some(0)))
}

/// Returns whether any consume queue file has an entry. After the log was truncated to its start, the files still exist
/// but hold only zeros.
fn has_queue_entries(disk: &dyn Disk, consume_queue_dir: &Path) -> Result<bool, Error> {
    for topic in subdirectories(disk, consume_queue_dir)? {
        for queue in subdirectories(disk, &consume_queue_dir.join(&topic.name))? {
            let queue = consume_queue_dir.join(&topic.name).join(queue.name);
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

fn subdirectories(disk: &dyn Disk, dir: &Path) -> Result<impl Iterator<Item = DirEntry>, Error> {
    Ok(disk.list(dir).map_err(Error::io("list", dir))?.into_iter().filter(|entry| entry.is_dir))
}

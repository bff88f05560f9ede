//! The file `deletedQueues`, which keeps the checkpoint's sum of max offsets usable while queues are deleted.
//!
//! Recovery compares that sum with the queues on disk, to notice lost files. Before a topic's files are deleted, its share
//! of the sum is saved here. Recovery then leaves the topic out on both sides, however much of it a crash has left.
//!
//! The first line has the position and the sum of the checkpoint to which the file belongs. Each other line is
//! `<share> <topic>`. Without the file, the sums differ and all queues are rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use mqcontainer_env::Disk;

use super::table::QueueTable;
use crate::checkpoint::Checkpoint;
use crate::error::Error;
use crate::files::faults::read_snapshot;
use crate::files::file_names::DELETED_QUEUES;

/// The topics that were deleted since a checkpoint, with their shares of its sum.
#[derive(Default)]
pub(crate) struct DeletedQueues(BTreeMap<String, i64>);

impl DeletedQueues {
    pub(crate) fn load(disk: &dyn Disk, root: &Path, checkpoint: &Checkpoint) -> DeletedQueues {
        let Some(header) = header_of(checkpoint) else { return DeletedQueues::default() };
        let content = read_snapshot(disk, &root.join(DELETED_QUEUES)).unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        let lines = text.strip_prefix(header.as_str()).unwrap_or_default().lines();
        let shares = lines.filter_map(|line| {
            let (share, topic) = line.split_once(' ')?;
            Some((topic.to_owned(), share.parse().ok()?))
        });
        DeletedQueues(shares.collect())
    }

    /// Saves the shares of `topics`, whose files must not have been deleted yet. `checkpoint` is the one on disk.
    pub(crate) fn record(
        disk: &dyn Disk,
        root: &Path,
        checkpoint: &Checkpoint,
        queues: &QueueTable,
        topics: BTreeSet<String>,
    ) -> Result<(), Error> {
        let Some(mut text) = header_of(checkpoint) else { return Ok(()) };
        let DeletedQueues(mut shares) = DeletedQueues::load(disk, root, checkpoint);
        let saved_count = shares.len();
        for topic in topics {
            // A topic with unreadable files stays out, which at worst causes a rebuild.
            if !shares.contains_key(&topic)
                && let Ok(share @ 1..) = queues.max_offset_sum_in_files(disk, &topic, checkpoint.queues_flushed_up_to)
            {
                shares.insert(topic, share);
            }
        }
        if shares.len() == saved_count {
            return Ok(());
        }
        for (topic, share) in &shares {
            let _write_result = writeln!(text, "{share} {topic}");
        }
        let path = root.join(DELETED_QUEUES);
        disk.replace(&path, text.as_bytes(), None).map_err(Error::io("write", &path))
    }

    /// Removes the file after a new checkpoint. It may stay or come back, because it names the old one.
    pub(crate) fn remove_file(disk: &dyn Disk, root: &Path) {
        let path = root.join(DELETED_QUEUES);
        if disk.exists(&path) {
            let _remove_result = disk.remove(&path);
        }
    }

    /// Returns the sum of the max offsets of `queues`, as if the deleted topics still had their shares.
    pub(crate) fn max_offset_sum_with(&self, queues: &QueueTable) -> i64 {
        self.0.iter().fold(queues.max_offset_sum(), |sum, (topic, share)| {
            let remains: i64 = queues.queues_for_topic(topic).iter().map(|queue| queue.local_max_offset()).sum();
            (sum - remains).saturating_add(*share)
        })
    }
}

fn header_of(checkpoint: &Checkpoint) -> Option<String> {
    Some(format!("{} {}\n", checkpoint.queues_flushed_up_to.0, checkpoint.max_offset_sum()?))
}

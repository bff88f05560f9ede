//! Topics that were deleted shortly before a crash: their queues may be there still, whole or in part.

use super::super::error::Error;
use super::super::job;
use super::super::shared::Shared;
use super::checkpoint::Checkpoint;
use crate::env::Disk;
use crate::protocol::ids::PhysicalOffset;

/// Deletes the queues of topics that were deleted when the log was written up to `start` or further. What they have got since, when they were
/// made again, is read from the log.
pub(super) fn forget(
    shared: &Shared,
    disk: &dyn Disk,
    start: PhysicalOffset,
    checkpoint: &mut Checkpoint,
) -> Result<(), Error> {
    let topics = shared.deletions.since(start);
    if topics.is_empty() {
        return Ok(());
    }
    for queue in topics.iter().flat_map(|topic| shared.queues.remove(topic)) {
        queue.delete();
    }
    job::delete_topics(shared, disk, &topics, checkpoint)
}

//! Retention at arbitrary moments: a broker deletes expired commit log files regardless of what else it is doing.

use super::*;
use crate::brokers::load::QUIET_QUEUE;

/// A modification time that is old enough to exceed any `fileReservedTime` of these brokers.
const EXPIRED_MILLIS: i64 = START_MILLIS - 1_000 * 3_600_000;

impl World {
    /// Expires and deletes one member's commit log files, as far as all members of the group have flushed their logs.
    /// This does not cover a replica that stays offline for longer than the retention period.
    pub(super) fn run_retention(&mut self, member: usize) {
        // Wait until the simulator has checked what a follower's truncation did with its messages.
        if self.mode.divergence.has_unverified_discards() {
            return;
        }
        if self.reference.as_ref().is_some_and(|reference| reference.roles.keeper == member) {
            return;
        }
        let flushed = |member: &Member| member.running.as_ref().map(|running| running.machine.store.flushed().0);
        let Some(min_flushed) = self.members.iter().map(flushed).min().flatten() else { return };
        // Keep the newest acknowledged message and all later ones, because `on_send_response` reads the record of each
        // message it acknowledges.
        let deletable_end =
            min_flushed.min(self.mode.load.acknowledged.last().map_or(0, |message| message.physical_offset));
        // The retention period is always longer than a delay, so the leader keeps pending delayed messages. A slave may
        // delete them, since it may have less disk space.
        let oldest_delayed = self.oldest_pending_delayed(min_flushed).filter(|_| member == LEADER);
        let deletable_end = oldest_delayed.map_or(deletable_end, |oldest_delayed| deletable_end.min(oldest_delayed));
        let Member { config, disk, .. } = &self.members[member];
        let expired = log_files(disk, config, deletable_end);
        expired.iter().for_each(|path| disk.set_modified(path, EXPIRED_MILLIS));
        self.coverage.record_times("retention runs", u64::from(!expired.is_empty()));
        self.trace(|| format!("{member} deletes its log up to {deletable_end}"));
        self.running_broker(member).machine.store.request_expired_deletion();
        self.wake(member, 0);
    }

    /// Injects `Bug::RestartQueueAtZero` by deleting the files that record the max offset of the quiet queue (the queue that
    /// rarely gets a message), once all its messages have expired.
    pub(super) fn delete_quiet_queue_files(&self, disk: &SimDisk) {
        let config = &self.members[LEADER].config;
        let log_start = log_files(disk, config, i64::MAX).into_iter().next();
        let log_start = log_start.and_then(|path| path.file_name()?.to_str()?.parse::<i64>().ok()).unwrap_or(0);
        let newest = self.mode.load.offsets.newest_physical_offset(QUIET_QUEUE);
        if newest.is_some_and(|newest| newest < log_start) {
            let queue = config.store.consume_queue().join("T").join(QUIET_QUEUE.to_string());
            let queue_ends_file = config.store.queue_ends();
            let holds_max_offset = |path: &&std::path::PathBuf| path.starts_with(&queue) || **path == queue_ends_file;
            disk.paths().iter().filter(holds_max_offset).for_each(|path| disk.delete_durably(path));
        }
    }
}

/// Returns the commit log files that end at or before `end`.
pub(super) fn log_files(disk: &SimDisk, config: &mqcontainer_config::Broker, end: i64) -> Vec<std::path::PathBuf> {
    let segment = i64::try_from(config.store.commit_log_file_bytes).unwrap();
    let base = |path: &Path| path.file_name().and_then(|name| name.to_str()?.parse::<i64>().ok());
    let mut paths = disk.paths();
    paths.retain(|path| {
        path.starts_with(&config.store.commit_log) && base(path).is_some_and(|base| base + segment <= end)
    });
    paths
}

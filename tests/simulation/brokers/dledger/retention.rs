//! Retention as a fault: members of a DLedger group delete commit log files at arbitrary times. A member that is down
//! meanwhile may miss data that the others no longer have.

use mqcontainer_protocol::ids::PhysicalOffset;

use super::World;
use crate::brokers::cluster::{SEGMENT_BYTES, START_MILLIS};

/// A modification time old enough to exceed every member's `fileReservedTime`, even with a wrong clock.
const EXPIRED_MILLIS: i64 = START_MILLIS - 1_000 * 3_600_000;
/// Upper bound on the number of recent commit log files that are left unexpired.
const UNEXPIRED_FILES_MAX: u64 = 5;

impl World {
    /// Expires and deletes old commit log files on `member` or, at random, on all running members.
    pub(super) fn run_retention(&mut self, member: usize) {
        let on_all_members = self.fault_rng.percent(60);
        let unexpired_files = usize::try_from(self.fault_rng.below(UNEXPIRED_FILES_MAX)).unwrap();
        // Keep the files from the oldest undelivered delayed message onwards.
        let oldest_pending =
            self.mode.delayed_messages.oldest_pending_offset(self.now).unwrap_or(PhysicalOffset(i64::MAX));
        // The keeper of `damage.rs` must neither delete its files nor fall so far behind that it discards them.
        let keeper = self.reference.as_ref().map(|reference| reference.roles.keeper);
        let oldest_pending =
            self.reference.as_ref().map_or(oldest_pending, |reference| reference.end().min(oldest_pending));
        for member in
            (0..self.members.len()).filter(|other| (on_all_members || *other == member) && Some(*other) != keeper)
        {
            let node = &mut self.members[member];
            let Some(running) = &mut node.running else { continue };
            let log_dir = &node.config.store.commit_log;
            let mut files = node.disk.paths();
            let ends_before_oldest_pending = |name: &str| {
                name.parse::<i64>().is_ok_and(|base| base + i64::try_from(SEGMENT_BYTES).unwrap() <= oldest_pending.0)
            };
            files.retain(|path| {
                path.starts_with(log_dir)
                    && path.file_name().is_some_and(|name| ends_before_oldest_pending(&name.to_string_lossy()))
            });
            files.truncate(files.len().saturating_sub(unexpired_files));
            files.iter().for_each(|path| node.disk.set_modified(path, EXPIRED_MILLIS));
            let expired = files.last().map(|path| path.display().to_string());
            running.machine.store.request_expired_deletion();
            self.trace(|| format!("the log of n{member} has expired up to {expired:?}"));
            self.wake(member, 0);
            self.coverage.record("retention runs");
        }
    }
}

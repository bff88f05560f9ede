//! Keeps forced cleaning from freeing the same space twice on a file system that reports a deletion late.
//!
//! Where a sync brings the free space up to date, the store syncs and measures again before it deletes unexpired files.
//! Elsewhere, it counts what it has deleted as free until that shows or is overdue.

use std::collections::VecDeque;
use std::path::Path;

use mqcontainer_env::{Disk, Freeing};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, millis};

/// The number of deletions that are tracked separately. Further ones are added to the newest.
const DELETIONS_MAX: usize = 256;

/// Makes the free space of `dir` include all deleted files, if that takes a sync. A failure is only logged, because it
/// must not keep the disk full.
pub(crate) fn commit_deletions(disk: &dyn Disk, dir: &Path) {
    if disk.pool(dir).is_ok_and(|pool| pool.freeing == Freeing::AfterSync)
        && let Err(error) = disk.volume(dir).and_then(|volume| volume.sync())
    {
        tracing::warn!(
            dir = %dir.display(),
            %error,
            "cannot sync the file system, so cleaning may delete more than it must; check the disk"
        );
    }
}

/// The commit log and its disk at one disk usage check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation {
    pub(crate) at: Moment,
    pub(crate) log_start: PhysicalOffset,
    pub(crate) log_end: PhysicalOffset,
    pub(crate) available: u64,
}

#[derive(Debug)]
struct Deletion {
    noticed_at: Moment,
    unreported_bytes: u64,
}

/// The deleted commit log files that the file system still reports as used.
#[derive(Debug, Default)]
pub(crate) struct RecentDeletions {
    previous: Option<Observation>,
    deletions: VecDeque<Deletion>,
    last_deletion_at: Option<Moment>,
}

impl RecentDeletions {
    pub(crate) fn observe(&mut self, now: Observation, freeing: Freeing) {
        let Some(previous) = self.previous.replace(now) else { return };
        // The start of an empty replica's log moves without any deletion.
        let deleted = u64::try_from(now.log_start.min(previous.log_end) - previous.log_start).unwrap_or(0);
        if deleted > 0 {
            self.last_deletion_at = Some(now.at);
            match self.deletions.get_mut(DELETIONS_MAX - 1) {
                Some(newest) => newest.unreported_bytes += deleted,
                None => self.deletions.push_back(Deletion { noticed_at: now.at, unreported_bytes: deleted }),
            }
        }
        // Other writers can hide freed space. That delays the next deletion, which is the safe side.
        let written = u64::try_from(now.log_end - previous.log_end).unwrap_or(0);
        let mut freed = now.available.saturating_add(written).saturating_sub(previous.available);
        self.deletions.retain_mut(|deletion| {
            let shown = freed.min(deletion.unreported_bytes);
            freed -= shown;
            deletion.unreported_bytes -= shown;
            deletion.unreported_bytes > 0 && may_be_unreported(deletion.noticed_at, now.at, freeing)
        });
    }

    pub(crate) fn unreported_bytes(&self) -> u64 {
        self.deletions.iter().map(|deletion| deletion.unreported_bytes).sum()
    }

    /// Returns whether a separate disk of the consume queues may not show the last deletion yet.
    pub(crate) fn may_lag(&self, now: Moment, freeing: Freeing) -> bool {
        self.last_deletion_at.is_some_and(|at| may_be_unreported(at, now, freeing))
    }
}

fn may_be_unreported(deleted_at: Moment, now: Moment, freeing: Freeing) -> bool {
    matches!(freeing, Freeing::Within(delay) if now.since(deleted_at) < millis(delay))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const LATE: Freeing = Freeing::Within(Duration::from_millis(30));

    /// Returns the unreported bytes after each check, which consists of the time, the log's range and the free bytes.
    fn unreported<const N: usize>(freeing: Freeing, checks: [[i64; 4]; N]) -> [u64; N] {
        let mut recent = RecentDeletions::default();
        checks.map(|[at, start, end, available]| {
            let [log_start, log_end] = [start, end].map(PhysicalOffset);
            recent.observe(
                Observation { at: Moment(at), log_start, log_end, available: available.unsigned_abs() },
                freeing,
            );
            recent.unreported_bytes()
        })
    }

    #[test]
    fn a_deletion_counts_until_it_shows_even_if_the_log_has_used_the_space_again() {
        let checks = [[0, 0, 500, 90], [1, 40, 510, 80], [2, 40, 510, 90], [3, 40, 540, 90]];
        assert_eq!(unreported(LATE, checks), [0, 40, 30, 0]);
        assert_eq!(unreported(Freeing::AtOnce, checks), [0; 4]);
    }

    #[test]
    fn each_deletion_that_never_shows_is_given_up_on_time() {
        let checks = [[0, 0, 500, 90], [1, 40, 500, 90], [30, 50, 500, 90], [31, 50, 500, 90], [60, 50, 500, 90]];
        assert_eq!(unreported(LATE, checks), [0, 40, 50, 10, 0]);
    }
}

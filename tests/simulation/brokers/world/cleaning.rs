//! Retention at any moment: a broker deletes files of its log, whatever it does else.

use super::*;
use crate::brokers::load::QUIET;

/// Long enough ago for any `fileReservedTime` of these brokers.
const EXPIRED: i64 = BEGIN - 1_000 * 3_600_000;

impl World {
    /// The files expire that everybody has on disk; a copy that was away for longer than retention is another story.
    pub(super) fn clean(&mut self, member: usize) -> Result<(), String> {
        if self.copies.are_looked_at() {
            return Ok(());
        }
        let flushed = |member: &Member| member.life.as_ref().map(|living| living.machine.store.flushed().0);
        let Some(held) = self.members.iter().map(flushed).min().flatten() else { return Ok(()) };
        // Who answers for a message looks at its record.
        let safe = held.min(self.load.acknowledged.last().map_or(0, |message| message.physical));
        // No retention is shorter than a delay. A slave may have less room than its master.
        let waits = self.first_delayed(held).filter(|_| member == LEADER);
        let safe = waits.map_or(safe, |waits| safe.min(waits));
        let Member { config, life: Some(_), node, .. } = &self.members[member] else { return Ok(()) };
        let expired = log_files(&self.disks[*node], config, safe);
        expired.iter().for_each(|path| self.disks[*node].set_modified(path, EXPIRED));
        self.coverage.cleanings += u64::from(!expired.is_empty());
        self.tell(|| format!("{member} deletes its log up to {safe}"));
        if let Some(living) = &mut self.members[member].life {
            living.machine.store.delete_expired();
        }
        self.turn(member)
    }

    /// The files of the quiet queue are gone when all its messages are.
    pub(super) fn forget_quiet_queues(&self, disk: &SimDisk) {
        let config = &self.members[LEADER].config;
        let first = log_files(disk, config, i64::MAX).into_iter().next();
        let first = first.and_then(|path| path.file_name()?.to_str()?.parse::<i64>().ok()).unwrap_or(0);
        let newest = self.load.numbers.newest_place(QUIET);
        if newest.is_some_and(|newest| newest < first) {
            let queue = config.store.consume_queue().join("T").join(QUIET.to_string());
            let ends = config.store.queue_ends();
            let tells_its_end = |path: &&std::path::PathBuf| path.starts_with(&queue) || **path == ends;
            disk.paths().iter().filter(tells_its_end).for_each(|path| disk.lose(path));
        }
    }

    /// Where the log of a member begins.
    pub(super) fn first(&self, member: usize) -> i64 {
        self.members[member].life.as_ref().map_or(0, |living| living.machine.store.view().log_range().0.0)
    }
}

/// Files of a log that end before `end`.
pub(super) fn log_files(disk: &SimDisk, config: &mqcontainer::config::Broker, end: i64) -> Vec<std::path::PathBuf> {
    let segment = i64::try_from(config.store.commit_log_file_bytes).unwrap();
    let base = |path: &Path| path.file_name().and_then(|name| name.to_str()?.parse::<i64>().ok());
    let mut paths = disk.paths();
    paths.retain(|path| {
        path.starts_with(&config.store.commit_log) && base(path).is_some_and(|base| base + segment <= end)
    });
    paths
}

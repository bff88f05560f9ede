//! Retention at any moment: members delete files of their logs, whatever else they do. Whoever is away meanwhile may be away for longer than retention.

use mqcontainer::protocol::ids::PhysicalOffset;

use super::member::SEGMENT;
use super::{BEGIN, World};

/// Long enough ago for any `fileReservedTime` of these members, whatever their clocks say.
const EXPIRED: i64 = BEGIN - 1_000 * 3_600_000;
/// Files of the log that are younger, at the most.
const YOUNGER: u64 = 5;

impl World {
    /// One member cleans, or all that live.
    pub(super) fn clean(&mut self, member: usize) {
        let all = self.chance.percent(60);
        let younger = usize::try_from(self.chance.below(YOUNGER)).unwrap();
        let waiting = self.delays.oldest(self.now).unwrap_or(PhysicalOffset(i64::MAX));
        for member in (0..self.nodes.len()).filter(|other| all || *other == member) {
            let node = &mut self.nodes[member];
            let Some(living) = &mut node.life else { continue };
            let log = &node.config.store.commit_log;
            let mut files = node.disk.paths();
            let ends_before =
                |name: &str| name.parse::<i64>().is_ok_and(|base| base + i64::try_from(SEGMENT).unwrap() <= waiting.0);
            files.retain(|path| {
                path.starts_with(log) && path.file_name().is_some_and(|name| ends_before(&name.to_string_lossy()))
            });
            files.truncate(files.len().saturating_sub(younger));
            files.iter().for_each(|path| node.disk.set_modified(path, EXPIRED));
            let expired = files.last().map(|path| path.display().to_string());
            living.machine.store.delete_expired();
            self.tell(|| format!("the log of n{member} has expired up to {expired:?}"));
            self.rouse(member, 0);
            self.coverage.met("logs cleaned");
        }
    }
}

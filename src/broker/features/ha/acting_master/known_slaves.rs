//! The list of a master's slaves, saved in `<storePathRootDir>/slaves`. After an unclean shutdown, the master queries
//! these slaves before it goes online, because they may have messages that it has lost.
//!
//! The file has one broker id per line. A leading line `*` means that a resync is pending. An operator requests a
//! resync by creating the file `give-way` in the store. The master then discards its log, and must copy one slave's
//! complete log before it accepts writes. Any slave with a log can be the source. A line such as `*1` means that the
//! master has begun to copy from broker 1 and must finish with that slave.
//!
//! The line `restored` means that the store is a copy, and that the master has not led since. When it begins to lead,
//! it appends the end of its log, as in `restored 4231`. Release 0.1.0 ignores this line.
//!
//! The line `slave-ahead` means that a slave has messages which the restore has lost. Earlier releases ignore it.
//!
//! The line `slave-reads` means that consumers can use a slave (`slaveReadEnable`). Earlier releases ignore it too.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::protocol::ids::{BrokerId, Millis, Moment, PhysicalOffset};
use crate::quorum::save_tracker::SaveTracker;
use crate::replication::epochs::EpochSeed;

/// The line of the `slaves` file that marks a pending resync.
const RESYNC_MARKER: &str = "*";

/// The start of the line of the `slaves` file that records a [`Restore`].
const RESTORE_MARKER: &str = "restored";

/// The line of the `slaves` file for [`SlavesFile::has_slave_ahead`].
const SLAVE_AHEAD_MARKER: &str = "slave-ahead";
/// The line of the `slaves` file for [`SlavesFile::has_readable_slave`].
const SLAVE_READS_MARKER: &str = "slave-reads";

/// The last time that a master started from a copy of a store, such as a backup. A copy can lack any number of
/// acknowledged messages, so slaves must not truncate their logs to match it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    /// The master has not led since, and may still fetch messages from its slaves.
    Pending,
    /// The master began to lead when its log ended at this offset.
    At(PhysicalOffset),
}

/// The content of the `slaves` file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlavesFile {
    /// The slaves that have replicated from this master.
    pub ids: BTreeSet<BrokerId>,
    /// Whether the master must replicate the whole log of one slave before it may write to its own log.
    pub needs_resync: bool,
    /// The slave that the master resyncs from, once part of that slave's log has arrived.
    pub resync_source: Option<BrokerId>,
    /// Set if the master's log comes from a copy of a store.
    pub restore: Option<Restore>,
    /// Whether the master refuses clients because a slave has messages that it lacks. It then waits for its slaves at
    /// its next start too, so that it serves nobody before they have reported again.
    pub has_slave_ahead: bool,
    /// Whether consumers may continue on a slave while the master is down, and commit their offsets there.
    pub has_readable_slave: bool,
}

impl SlavesFile {
    /// Parses the file. Invalid lines are ignored, because the master cannot query a slave without its id.
    #[must_use]
    pub fn from_file(content: &[u8]) -> SlavesFile {
        let text = String::from_utf8_lossy(content);
        let ids = text.lines().filter_map(|line| line.trim().parse().ok().map(BrokerId)).collect();
        let needs_resync = text.lines().any(|line| line == RESYNC_MARKER);
        let source = text.lines().find_map(|line| line.strip_prefix(RESYNC_MARKER)?.parse().ok().map(BrokerId));
        let restore = text.lines().find_map(|line| line.strip_prefix(RESTORE_MARKER));
        let restore =
            restore.map(|end| end.trim().parse().map_or(Restore::Pending, |end| Restore::At(PhysicalOffset(end))));
        let has_slave_ahead = text.lines().any(|line| line == SLAVE_AHEAD_MARKER);
        let has_readable_slave = text.lines().any(|line| line == SLAVE_READS_MARKER);
        SlavesFile {
            ids,
            needs_resync,
            resync_source: source.filter(|_| needs_resync),
            restore,
            has_slave_ahead,
            has_readable_slave,
        }
    }

    /// Returns the seed of the epoch numbers for a master that starts with this file.
    #[must_use]
    pub(crate) fn epoch_seed(&self, now: Millis, random: u64) -> EpochSeed {
        let seed = EpochSeed::new(now, random);
        if self.restore == Some(Restore::Pending) { seed.after_restore() } else { seed }
    }

    /// Returns the text of the file.
    #[must_use]
    pub fn to_file(&self) -> String {
        let mut text = if self.needs_resync { format!("{RESYNC_MARKER}\n") } else { String::new() };
        if let Some(source) = self.resync_source {
            text += &format!("{RESYNC_MARKER}{source}\n");
        }
        match self.restore {
            Some(Restore::Pending) => text += &format!("{RESTORE_MARKER}\n"),
            Some(Restore::At(end)) => text += &format!("{RESTORE_MARKER} {}\n", end.0),
            None => {}
        }
        if self.has_slave_ahead {
            text += &format!("{SLAVE_AHEAD_MARKER}\n");
        }
        if self.has_readable_slave && !self.ids.is_empty() {
            text += &format!("{SLAVE_READS_MARKER}\n");
        }
        for id in &self.ids {
            // Writing to a string does not fail.
            let _write_result = writeln!(text, "{id}");
        }
        text
    }
}

/// The slaves of a master, and the state of saving them to the `slaves` file.
#[derive(Debug, Default)]
pub(crate) struct KnownSlaves {
    current: SlavesFile,
    save_tracker: SaveTracker<SlavesFile>,
}

impl KnownSlaves {
    pub(crate) fn new(saved: SlavesFile) -> KnownSlaves {
        KnownSlaves { current: saved.clone(), save_tracker: SaveTracker::new(saved) }
    }

    /// Returns the slaves that have replicated from this master.
    pub(in crate::broker) fn ids(&self) -> impl Iterator<Item = BrokerId> {
        self.current.ids.iter().copied()
    }

    /// Records a slave that has started to replicate.
    pub(in crate::broker) fn add(&mut self, slave: BrokerId) {
        self.current.ids.insert(slave);
    }

    /// Forgets a slave that will not return.
    pub(in crate::broker) fn remove(&mut self, slave: BrokerId) {
        self.current.ids.remove(&slave);
    }

    /// Keeps only the slaves whose logs the master compared with its own, and ends a pending resync. Called when the
    /// master starts its new epoch. From then on it writes new messages, so it can no longer recover lost ones from the
    /// slaves that it did not compare with.
    pub(in crate::broker) fn keep_only_compared(&mut self, compared: &BTreeSet<BrokerId>) {
        let SlavesFile { restore, has_readable_slave, .. } = self.current;
        self.current = SlavesFile { ids: compared.clone(), restore, has_readable_slave, ..SlavesFile::default() };
    }

    /// Completes a pending restore, because the master begins to lead with a log that ends at `end`.
    pub(in crate::broker) fn complete_restore(&mut self, end: PhysicalOffset) {
        if self.current.restore == Some(Restore::Pending) {
            self.current.restore = Some(Restore::At(end));
        }
    }

    /// Returns where the log ended when the master began to lead after its last restore.
    pub(in crate::broker) fn restored_end(&self) -> Option<PhysicalOffset> {
        match self.current.restore? {
            Restore::Pending => None,
            Restore::At(end) => Some(end),
        }
    }

    pub(in crate::broker) fn on_readable_slave(&mut self) {
        self.current.has_readable_slave = true;
    }

    pub(in crate::broker) fn set_has_slave_ahead(&mut self, has_slave_ahead: bool) {
        self.current.has_slave_ahead = has_slave_ahead;
    }

    /// Records that a resyncing master has received part of this slave's log. The master then needs the rest from the
    /// same slave, even if it is restarted first.
    pub(crate) fn set_resync_source(&mut self, source: BrokerId) {
        self.current.resync_source = Some(source);
    }

    /// If the content has changed since it was last saved, marks a write as running and returns the text that the
    /// caller must write. At most one write runs at a time.
    pub(in crate::broker) fn begin_write(&mut self, now: Moment) -> Option<String> {
        self.save_tracker.begin_write(now, &self.current).then(|| self.current.to_file())
    }

    /// Records the end of a write. A failed write is retried later.
    pub(in crate::broker) fn on_written(&mut self, now: Moment, succeeded: bool) {
        self.save_tracker.on_write_finished(now, succeeded);
    }

    /// Returns when a failed write is due to be retried.
    pub(in crate::broker) fn next_deadline(&self) -> Option<Moment> {
        self.save_tracker.next_deadline()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_round_trips_and_invalid_lines_are_ignored() {
        let ids = |ids: &[i64]| ids.iter().copied().map(BrokerId).collect::<BTreeSet<_>>();
        let check = |slaves: SlavesFile, file: &str| {
            assert_eq!(slaves.to_file(), file);
            assert_eq!(SlavesFile::from_file(file.as_bytes()), slaves);
        };
        let resyncing = SlavesFile { ids: ids(&[1, 12]), needs_resync: true, ..SlavesFile::default() };
        check(resyncing.clone(), "*\n1\n12\n");
        check(SlavesFile { resync_source: Some(BrokerId(12)), ..resyncing }, "*\n*12\n1\n12\n");
        let restored = |restore| SlavesFile { ids: ids(&[1]), restore: Some(restore), ..SlavesFile::default() };
        check(restored(Restore::Pending), "restored\n1\n");
        check(restored(Restore::At(PhysicalOffset(70))), "restored 70\n1\n");
        let refusing = SlavesFile { has_slave_ahead: true, ..restored(Restore::At(PhysicalOffset(70))) };
        check(refusing, "restored 70\nslave-ahead\n1\n");
        assert_eq!(SlavesFile::from_file(b"x\n 2 \n\n"), SlavesFile { ids: ids(&[2]), ..SlavesFile::default() });
    }

    #[test]
    fn a_restored_master_does_not_repeat_the_epoch_that_its_original_began_in_the_same_second() {
        use crate::protocol::ha::Epoch;
        use crate::replication::epochs::Epochs;

        let epochs = Epochs::new([Epoch { number: 1, start: PhysicalOffset(0) }]);
        let next_number = |file: &[u8], random| {
            epochs.next_number(SlavesFile::from_file(file).epoch_seed(Millis(1_800_000_000_000), random))
        };
        for random in [0, 7, 999] {
            assert_ne!(next_number(b"restored\n1\n", random), next_number(b"1\n", 7));
        }
    }

    #[test]
    fn only_changes_are_written_and_failed_writes_are_retried() {
        let mut known = KnownSlaves::new(SlavesFile::from_file(b"1\n"));
        known.add(BrokerId(1));
        assert_eq!(known.begin_write(Moment(0)), None);
        known.add(BrokerId(2));
        assert_eq!(known.begin_write(Moment(0)).as_deref(), Some("1\n2\n"));
        known.on_written(Moment(0), false);
        assert_eq!((known.begin_write(Moment(999)), known.next_deadline()), (None, Some(Moment(1_000))));
        assert_eq!(known.begin_write(Moment(1_000)).as_deref(), Some("1\n2\n"));
        known.on_written(Moment(1_000), true);
        known.keep_only_compared(&BTreeSet::from([BrokerId(2)]));
        assert_eq!(known.begin_write(Moment(1_000)).as_deref(), Some("2\n"));
    }
}

//! The list of a master's slaves, saved in `<storePathRootDir>/slaves`. After an unclean shutdown, the master queries
//! these slaves before it goes online, because they may have messages that it has lost.
//!
//! The file has one broker id per line. A leading line `*` means that a resync is pending. An operator requests a
//! resync by creating the file `give-way` in the store. The master then discards its log, and must copy one slave's
//! complete log before it accepts writes. Any slave with a log can be the source. A line such as `*1` means that the
//! master has begun to copy from broker 1 and must finish with that slave.
//!
//! The line `restored` means that the store is a copy, and that the master has not led since. When it begins to lead,
//! it appends the end of its log, as in `restored 4231`.
//!
//! The line `slave-ahead` means that a slave has messages which the restore has lost.
//!
//! The line `slave-reads` means that consumers can use a slave (`slaveReadEnable`).
//!
//! The line `lost-data`, which they also ignore, means that the master has lost power or a table, and has not gone online since.
//!
//! A line such as `absent 2`, which they ignore as well, names a slave that has missed the master's last such query.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use mqcontainer_protocol::ids::{BrokerId, Millis, PhysicalOffset};

use crate::epochs::EpochSeed;

/// The line of the `slaves` file that marks a pending resync.
const RESYNC_MARKER: &str = "*";

/// The start of the line of the `slaves` file that records a [`Restore`].
const RESTORE_MARKER: &str = "restored";

/// The line of the `slaves` file for [`SlavesFile::has_slave_ahead`].
const SLAVE_AHEAD_MARKER: &str = "slave-ahead";
/// The line of the `slaves` file for [`SlavesFile::has_readable_slave`].
const SLAVE_READS_MARKER: &str = "slave-reads";
/// The line of the `slaves` file for [`SlavesFile::has_lost_data`].
const LOST_DATA_MARKER: &str = "lost-data";
/// The start of a line of the `slaves` file for [`SlavesFile::absent_ids`].
const ABSENT_MARKER: &str = "absent ";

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
    /// The former slaves that a starting master no longer waits for. They may still have a copy of a damaged record.
    pub absent_ids: BTreeSet<BrokerId>,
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
    /// Whether the master has lost power or a table, and has yet to fetch from its slaves what it may lack.
    pub has_lost_data: bool,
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
        let absent_ids = text.lines().filter_map(|line| line.strip_prefix(ABSENT_MARKER)?.parse().ok().map(BrokerId));
        SlavesFile {
            ids,
            absent_ids: absent_ids.collect(),
            needs_resync,
            resync_source: source.filter(|_| needs_resync),
            restore,
            has_slave_ahead,
            has_readable_slave,
            has_lost_data: text.lines().any(|line| line == LOST_DATA_MARKER),
        }
    }

    /// Returns the seed of the epoch numbers for a master that starts with this file.
    #[must_use]
    pub fn epoch_seed(&self, now: Millis, random: u64) -> EpochSeed {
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
        if self.has_lost_data {
            text += &format!("{LOST_DATA_MARKER}\n");
        }
        for id in &self.absent_ids {
            text += &format!("{ABSENT_MARKER}{id}\n");
        }
        for id in &self.ids {
            // Writing to a string does not fail.
            let _write_result = writeln!(text, "{id}");
        }
        text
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
        check(SlavesFile { ids: ids(&[1]), has_lost_data: true, ..SlavesFile::default() }, "lost-data\n1\n");
        check(SlavesFile { ids: ids(&[1]), absent_ids: ids(&[2]), ..SlavesFile::default() }, "absent 2\n1\n");
        assert_eq!(SlavesFile::from_file(b"x\n 2 \n\n"), SlavesFile { ids: ids(&[2]), ..SlavesFile::default() });
    }

    #[test]
    fn a_restored_master_does_not_repeat_the_epoch_that_its_original_began_in_the_same_second() {
        use crate::epochs::Epochs;
        use mqcontainer_protocol::ha::Epoch;

        let epochs = Epochs::new([Epoch { number: 1, start: PhysicalOffset(0) }]);
        let next_number = |file: &[u8], random| {
            epochs.next_number(SlavesFile::from_file(file).epoch_seed(Millis(1_800_000_000_000), random))
        };
        for random in [0, 7, 999] {
            assert_ne!(next_number(b"restored\n1\n", random), next_number(b"1\n", 7));
        }
    }
}

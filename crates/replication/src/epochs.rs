//! Leader epochs: which leader wrote each part of a log, and where two logs diverge. This module does no I/O.
//!
//! An epoch is written as (number, start offset) in the tests, and as `number: start offset` here:
//!
//! ```text
//!   leader    1: 0 ----------- 2: 300 ------ 4: 700 ----- end 900
//!   follower  1: 0 ----------- 2: 300 ---------- 3: 800 - end 850
//!   The newest common epoch is 2. Both hold it up to min(700, 800), so the follower truncates to 700.
//! ```
//!
//! Follows Java's `EpochFileCache.findConsistentPoint` and its file format. Unlike in Java, an epoch that starts at the
//! same offset as the previous one replaces it, so the newer number is kept when two elections have no write between
//! them.

use std::fmt::Write as _;

use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

/// The Unix time of the start of 2020. For a master that is configured rather than elected, an epoch's number is
/// normally the count of seconds from this time until the broker's start. Unlike a counter, this number does not repeat
/// if a crash has erased the record of the newest epoch.
const BASE_UNIX_SECOND: i64 = 1_577_836_800;
/// The first epoch of a log gets a random number up to this bound, which is lower than any number that is derived from
/// the current time. A time-based number could repeat if a master restarted with an empty disk within the same second.
/// Its slave would then assume that their different logs hold the same data.
const FIRST_EPOCH_NUMBER_MAX: u64 = 200_000_000;
/// If the time-based number is not greater than the newest epoch's, the next number is the newest one plus a random
/// step up to this bound. The step is random so that two runs of a broker that start from the same log choose different
/// numbers.
const RANDOM_STEP_MAX: u64 = 1_000;

/// The start time and random value from which one incarnation (run) of a broker derives its epoch numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EpochSeed {
    seconds_since_base: i32,
    random: u64,
}

impl EpochSeed {
    /// Creates the seed for an incarnation that starts at `now`.
    #[must_use]
    pub fn new(now: Millis, random: u64) -> EpochSeed {
        let second = i32::try_from(now.0 / 1_000 - BASE_UNIX_SECOND).unwrap_or(0).max(0);
        EpochSeed { seconds_since_base: second, random }
    }

    /// Adapts the seed to a log that was restored from a copy. The original may have continued from the same epochs in
    /// the same second, for example if a snapshot has also set the clock back, so the time alone is not enough.
    #[must_use]
    pub(crate) fn after_restore(self) -> EpochSeed {
        let seconds_since_base = self.seconds_since_base.saturating_add(self.random_up_to(RANDOM_STEP_MAX));
        EpochSeed { seconds_since_base, ..self }
    }

    /// Returns the seed's random number in `1..=max`.
    fn random_up_to(self, max: u64) -> i32 {
        i32::try_from(self.random % max).unwrap_or(0) + 1
    }
}

/// The epochs of one log, oldest first. Both their numbers and their start offsets increase.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Epochs {
    list: Vec<Epoch>,
}

/// The error for an invalid epoch file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the epoch file is invalid: {reason}")]
pub struct EpochFileError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The problem with the line.
    pub reason: &'static str,
}

impl Epochs {
    /// Builds the list, skipping any epoch whose number or start offset does not increase.
    #[must_use]
    pub fn new(epochs: impl IntoIterator<Item = Epoch>) -> Epochs {
        let mut list: Vec<Epoch> = Vec::new();
        for epoch in epochs {
            if list.last().is_none_or(|last| last.number < epoch.number && last.start < epoch.start) {
                list.push(epoch);
            }
        }
        Epochs { list }
    }

    /// Returns all epochs, oldest first.
    #[must_use]
    pub fn list(&self) -> &[Epoch] {
        &self.list
    }

    /// Returns the newest epoch.
    #[must_use]
    pub fn newest(&self) -> Option<Epoch> {
        self.list.last().copied()
    }

    /// Returns the newest epoch that starts before `position`.
    #[must_use]
    pub fn newest_before(&self, position: PhysicalOffset) -> Option<Epoch> {
        self.list.iter().rev().find(|epoch| epoch.start < position).copied()
    }

    /// Returns the number of the epoch that contains the byte at `position`.
    #[must_use]
    pub fn number_at(&self, position: PhysicalOffset) -> Option<i32> {
        let next_index = self.list.partition_point(|epoch| epoch.start <= position);
        next_index.checked_sub(1).and_then(|index| self.list.get(index)).map(|epoch| epoch.number)
    }

    /// Returns the end of the epoch that contains `position`, or `None` if that is the newest epoch, which has no end.
    #[must_use]
    pub fn epoch_end_at(&self, position: PhysicalOffset) -> Option<PhysicalOffset> {
        let next_index = self.list.partition_point(|epoch| epoch.start <= position);
        self.list.get(next_index).map(|epoch| epoch.start)
    }

    /// Returns the number for the next epoch. It is greater than the numbers of all existing epochs.
    #[must_use]
    pub fn next_number(&self, seed: EpochSeed) -> i32 {
        match self.newest() {
            None => seed.random_up_to(FIRST_EPOCH_NUMBER_MAX),
            Some(Epoch { number, .. }) if seed.seconds_since_base > number => seed.seconds_since_base,
            Some(Epoch { number, .. }) => number.saturating_add(seed.random_up_to(RANDOM_STEP_MAX)),
        }
    }

    /// Adds an epoch that starts at the end of the log, replacing epochs that start at or after that offset.
    pub fn begin(&mut self, epoch: Epoch) {
        while let Some(last) = self.list.last().copied()
            && last.start >= epoch.start
        {
            assert!(last.number < epoch.number, "epoch numbers must increase: {last:?} is followed by {epoch:?}");
            self.list.pop();
        }
        assert!(self.list.last().is_none_or(|last| last.number < epoch.number), "epoch numbers must increase");
        self.list.push(epoch);
    }

    /// Drops the epochs that start at or after `end`, after the log was truncated there.
    pub fn truncate(&mut self, end: PhysicalOffset) {
        self.list.retain(|epoch| epoch.start < end);
    }

    /// Drops the epochs that end at or before `log_start`, after retention has moved the start of the log there.
    pub fn trim_before(&mut self, log_start: PhysicalOffset) {
        let expired = self.list.partition_point(|epoch| epoch.start <= log_start).saturating_sub(1);
        self.list.drain(..expired);
    }

    /// Returns the offset up to which this follower's log matches the leader's, or `None` if the epochs do not
    /// determine such an offset. `end` and `leader_end` are the end offsets of the two logs.
    ///
    /// If the logs share no epoch and all of the leader's epochs are newer, the leader has rewritten everything from
    /// its oldest epoch on, and the logs match before that.
    #[must_use]
    pub fn consistent_point(
        &self,
        end: PhysicalOffset,
        leader: &Epochs,
        leader_end: PhysicalOffset,
    ) -> Option<PhysicalOffset> {
        let common = self.common_epoch_end(end, leader, leader_end);
        if common.is_some() {
            return common;
        }
        let (own_oldest, leader_oldest) = (self.list.first()?, leader.list.first()?);
        let is_leader_newer = self.newest()?.number < leader_oldest.number;
        (is_leader_newer && own_oldest.start <= leader_oldest.start && leader_oldest.start <= end)
            .then_some(leader_oldest.start)
    }

    /// Like `Epochs::consistent_point`, but for an elected leader, whose log is authoritative regardless of the epoch
    /// numbers.
    ///
    /// Logs that share no epoch but start at the same offset diverge at that offset. This holds even if the follower
    /// has the higher epoch number, which happens if it was once elected with an empty log and lost the leadership
    /// before any of its writes were committed.
    ///
    /// Logs that share no epoch and start at different offsets cannot be compared, so the result is `None`. If the
    /// leader's epochs start later, the follower then resyncs. Otherwise an operator must intervene
    /// (`LinkCloseReason::UnrelatedLog`).
    #[must_use]
    pub fn consistent_point_with_elected(
        &self,
        end: PhysicalOffset,
        leader: &Epochs,
        leader_end: PhysicalOffset,
    ) -> Option<PhysicalOffset> {
        let common_start = || {
            let (own_oldest, leader_oldest) = (self.list.first()?, leader.list.first()?);
            (own_oldest.start == leader_oldest.start).then_some(own_oldest.start)
        };
        self.common_epoch_end(end, leader, leader_end).or_else(common_start)
    }

    /// Returns the end offset of the newest epoch that both logs have. If it ends at different offsets in the two logs,
    /// returns the lower one.
    fn common_epoch_end(
        &self,
        end: PhysicalOffset,
        leader: &Epochs,
        leader_end: PhysicalOffset,
    ) -> Option<PhysicalOffset> {
        let end_of = |epochs: &Epochs, start, end| epochs.epoch_end_at(start).unwrap_or(end);
        let epoch = self.list.iter().rev().find(|epoch| leader.list.contains(epoch))?;
        Some(end_of(self, epoch.start, end).min(end_of(leader, epoch.start, leader_end)))
    }

    /// Returns the content of `epochFileCheckpoint`: the number of epochs, a CRC of the epoch lines, then one
    /// `number-start` line per epoch.
    #[must_use]
    pub fn to_file(&self) -> String {
        let mut lines = String::new();
        for epoch in &self.list {
            // Writing to a string does not fail.
            let _write_result = writeln!(lines, "{}-{}", epoch.number, epoch.start.0);
        }
        format!("{}\n{}\n{lines}", self.list.len(), crc(&lines))
    }

    /// Parses the content of `epochFileCheckpoint`. As in Java, a CRC of 0 is not checked.
    ///
    /// # Errors
    /// Returns [`EpochFileError`] with the number of the invalid line.
    pub fn from_file(text: &str) -> Result<Epochs, EpochFileError> {
        let error = |line, reason| EpochFileError { line, reason };
        let mut lines = text.lines();
        let count: usize = lines.next().and_then(|line| line.parse().ok()).ok_or(error(1, "not a number of epochs"))?;
        let stored_crc: u32 = lines.next().and_then(|line| line.parse().ok()).ok_or(error(2, "not a CRC"))?;
        let (mut list, mut crc_input) = (Vec::new(), String::new());
        for (index, line) in lines.enumerate() {
            let epoch = line.split_once('-').and_then(|(number, start)| {
                Some(Epoch { number: number.parse().ok()?, start: PhysicalOffset(start.parse().ok()?) })
            });
            let epoch = epoch.ok_or(error(index + 3, "not number-start"))?;
            if list.last().is_some_and(|last: &Epoch| last.number >= epoch.number || last.start >= epoch.start) {
                return Err(error(index + 3, "not greater than the previous line"));
            }
            list.push(epoch);
            crc_input.push_str(line);
            crc_input.push('\n');
        }
        if list.len() != count {
            return Err(error(1, "the count does not match the number of epochs"));
        }
        if stored_crc != 0 && stored_crc != crc(&crc_input) {
            return Err(error(2, "the CRC does not match"));
        }
        Ok(Epochs { list })
    }
}

/// Computes a CRC-32 with the highest bit cleared, like Java's `UtilAll.crc32`.
fn crc(lines: &str) -> u32 {
    crc32fast::hash(lines.as_bytes()) & 0x7FFF_FFFF
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(list: &[(i32, i64)]) -> Epochs {
        Epochs::new(list.iter().map(|&(number, start)| Epoch { number, start: PhysicalOffset(start) }))
    }

    /// Asserts the offset up to which two logs match, given the epochs and end offset of each.
    fn check(follower: &[(i32, i64)], end: i64, leader: &[(i32, i64)], leader_end: i64, expected: Option<i64>) {
        let actual =
            epochs(follower).consistent_point(PhysicalOffset(end), &epochs(leader), PhysicalOffset(leader_end));
        assert_eq!(actual, expected.map(PhysicalOffset), "{follower:?} up to {end}, {leader:?} up to {leader_end}");
    }

    #[test]
    fn logs_agree_up_to_the_end_of_their_newest_common_epoch() {
        let leader = [(1, 0), (2, 300), (4, 700)];
        check(&[(1, 0), (2, 300), (3, 800)], 850, &leader, 900, Some(700));
        check(&[(1, 0), (2, 300)], 650, &leader, 900, Some(650));
        check(&leader, 800, &leader, 900, Some(800));
        check(&leader, 950, &leader, 900, Some(900));
        check(&[(1, 0), (3, 200)], 250, &leader, 900, Some(200));
        check(&[(3, 0)], 250, &leader, 900, None);
        check(&[(1, 0)], 250, &[(2, 0)], 900, Some(0));
        check(&[(1, 0), (2, 100)], 250, &[(3, 200), (4, 300)], 900, Some(200));
        check(&[(1, 0)], 150, &[(3, 200)], 900, None);
        check(&[(1, 300)], 350, &[(3, 200)], 900, None);
        check(&[(2, 299)], 350, &leader, 900, None);
        check(&[], 250, &leader, 900, None);
    }

    #[test]
    fn logs_without_a_common_epoch_diverge_at_their_common_start() {
        let check = |follower: &[(i32, i64)], leader: &[(i32, i64)], expected: Option<i64>| {
            let actual = epochs(follower).consistent_point_with_elected(
                PhysicalOffset(250),
                &epochs(leader),
                PhysicalOffset(900),
            );
            assert_eq!(actual, expected.map(PhysicalOffset), "{follower:?}, {leader:?}");
        };
        check(&[(1, 0), (3, 200)], &[(1, 0), (2, 100)], Some(100));
        check(&[(3, 0)], &[(2, 0), (4, 300)], Some(0));
        check(&[(1, 0)], &[(2, 0)], Some(0));
        check(&[(1, 0)], &[(3, 200)], None);
        check(&[], &[(3, 200)], None);
    }

    #[test]
    fn restarts_from_the_same_log_get_distinct_epoch_numbers() {
        let existing_epochs = epochs(&[(1, 0), (500, 300)]);
        let number = |second: i64, random| {
            existing_epochs.next_number(EpochSeed::new(Millis((BASE_UNIX_SECOND + second) * 1_000), random))
        };
        assert_eq!([number(600, 7), number(601, 7)], [600, 601]);
        // The clock was set back.
        assert_eq!([number(400, 7), number(400, 8)], [508, 509]);
    }

    #[test]
    fn empty_logs_started_in_the_same_second_get_distinct_epochs() {
        let first_number = |random| {
            Epochs::default().next_number(EpochSeed::new(Millis((BASE_UNIX_SECOND + 300_000_000) * 1_000), random))
        };
        assert_eq!(
            [first_number(0), first_number(1_000), first_number(FIRST_EPOCH_NUMBER_MAX - 1)],
            [1, 1_001, 200_000_000]
        );
        // The slave has data from the master's previous run, and the master has restarted with an empty disk. Whichever
        // has the higher epoch number, no part of the two logs may count as matching.
        let (slave, master) = (epochs(&[(first_number(7), 0)]), epochs(&[(first_number(3_000_007), 0)]));
        let consistent_point =
            |own: &Epochs, other: &Epochs| own.consistent_point(PhysicalOffset(900), other, PhysicalOffset(80));
        assert_eq!(
            [consistent_point(&slave, &master), consistent_point(&master, &slave)],
            [Some(PhysicalOffset(0)), None]
        );
    }

    #[test]
    fn an_empty_epoch_is_replaced_by_the_next() {
        let mut list = epochs(&[(1, 0), (2, 300)]);
        list.begin(Epoch { number: 3, start: PhysicalOffset(300) });
        assert_eq!(list, epochs(&[(1, 0), (3, 300)]));
        list.begin(Epoch { number: 4, start: PhysicalOffset(500) });
        assert_eq!((list.number_at(PhysicalOffset(299)), list.number_at(PhysicalOffset(300))), (Some(1), Some(3)));
        assert_eq!(
            (list.epoch_end_at(PhysicalOffset(300)), list.epoch_end_at(PhysicalOffset(500))),
            (Some(PhysicalOffset(500)), None)
        );
        list.truncate(PhysicalOffset(500));
        assert_eq!(list, epochs(&[(1, 0), (3, 300)]));
        list.trim_before(PhysicalOffset(300));
        assert_eq!(list, epochs(&[(3, 300)]));
    }

    #[test]
    fn the_file_format_matches_java() {
        let list = epochs(&[(1, 0), (3, 300)]);
        let text = list.to_file();
        assert_eq!(text, format!("2\n{}\n1-0\n3-300\n", crc("1-0\n3-300\n")));
        assert_eq!(Epochs::from_file(&text), Ok(list.clone()));
        assert_eq!(Epochs::from_file("2\n0\n1-0\n3-300\n"), Ok(list));
        let error = |line, reason| Err(EpochFileError { line, reason });
        assert_eq!(Epochs::from_file("2\n1\n1-0\n3-300\n"), error(2, "the CRC does not match"));
        assert_eq!(Epochs::from_file("3\n0\n1-0\n3-300\n"), error(1, "the count does not match the number of epochs"));
        assert_eq!(Epochs::from_file("2\n0\n1-0\n1-300\n"), error(4, "not greater than the previous line"));
        assert_eq!(Epochs::from_file(""), error(1, "not a number of epochs"));
    }
}

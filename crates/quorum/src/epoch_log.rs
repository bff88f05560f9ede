//! The epochs of a broker's commit log, and whether they are saved in `epochFileCheckpoint`. An epoch is the range of
//! the log that one leader (or master) wrote, identified by a number and a start offset.
//!
//! Invariant: no byte of an epoch is appended before the epoch is on disk, because after a crash such bytes could not
//! be attributed to a leader. A leader saves its epoch before it accepts writes. A follower saves its leader's epochs
//! before it requests the first byte.

use std::sync::Arc;

use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_replication::epochs::{EpochSeed, Epochs};

use super::save_tracker::SaveTracker;

/// The epochs of one log.
#[derive(Clone, Debug, Default)]
pub struct EpochLog {
    epochs: Arc<Epochs>,
    save_tracker: SaveTracker<Arc<Epochs>>,
    /// The start time of this run of the broker and a random value. `begin_next_epoch` derives epoch numbers from them.
    seed: EpochSeed,
}

impl EpochLog {
    /// Creates the epoch log from the epochs in the file and a seed for numbering new ones.
    #[must_use]
    pub fn new(saved: Epochs, seed: EpochSeed) -> EpochLog {
        let saved = Arc::new(saved);
        EpochLog { epochs: Arc::clone(&saved), save_tracker: SaveTracker::new(saved), seed }
    }

    /// Returns the current epochs, which may not be saved yet.
    #[must_use]
    pub fn epochs(&self) -> &Arc<Epochs> {
        &self.epochs
    }

    /// Replaces the epochs with those of the leader; a Java leader sends none. The leader's bytes may be appended once
    /// the epochs are saved.
    pub fn adopt(&mut self, epochs: Epochs) {
        self.epochs = Arc::new(epochs);
    }

    /// Starts a new epoch at `end`, the end of the log, with a number derived from the seed. This is for masters that
    /// get no usable epoch number from an election, as in master-slave mode. Drops epochs that start beyond `end`: they
    /// were adopted from a former leader, but none of their bytes were replicated.
    pub fn begin_next_epoch(&mut self, end: PhysicalOffset) {
        Arc::make_mut(&mut self.epochs).truncate(end + 1);
        self.begin(Epoch { number: self.epochs.next_number(self.seed), start: end });
    }

    /// Starts `epoch`, whose number comes from an election (a term or master epoch) and whose start is normally the end
    /// of the log. Drops epochs that start beyond that offset: they were adopted from a former leader, but none of
    /// their bytes were replicated.
    pub fn begin(&mut self, epoch: Epoch) {
        let epochs = Arc::make_mut(&mut self.epochs);
        epochs.truncate(epoch.start + 1);
        epochs.begin(epoch);
    }

    /// Returns whether bytes of this epoch may be appended. Epoch 0 stands for a Java leader, which sends no epochs.
    #[must_use]
    pub fn accepts_epoch(&self, number: i32) -> bool {
        number == 0 || self.epochs.list().iter().any(|epoch| epoch.number == number)
    }

    /// Drops the epochs that start at or after `end`, after the log was truncated there.
    pub fn truncate(&mut self, end: PhysicalOffset) {
        if self.epochs.newest().is_some_and(|newest| newest.start >= end) {
            Arc::make_mut(&mut self.epochs).truncate(end);
        }
    }

    /// Returns whether the file holds the current epochs.
    #[must_use]
    pub fn is_saved(&self) -> bool {
        self.save_tracker.is_saved(&self.epochs)
    }

    /// Returns the file content to write now, if any, and records that the write is in progress. Only one write is in
    /// progress at a time.
    pub fn begin_write(&mut self, now: Moment) -> Option<String> {
        self.save_tracker.begin_write(now, &self.epochs).then(|| self.epochs.to_file())
    }

    /// Returns the time at which a failed write is retried.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.save_tracker.next_deadline()
    }

    /// Records the result of the write.
    pub fn on_write_finished(&mut self, now: Moment, succeeded: bool) {
        self.save_tracker.on_write_finished(now, succeeded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds epochs from pairs of epoch number and start offset.
    fn epochs(list: &[(i32, i64)]) -> Epochs {
        Epochs::new(list.iter().map(|&(number, start)| Epoch { number, start: PhysicalOffset(start) }))
    }

    /// Asserts whether the epochs are saved, and which write begins at 5,000 ms. `expected_write` lists the written
    /// epochs as `number-start`, or is `None` if no write begins.
    fn assert_state(epoch_log: &mut EpochLog, is_saved: bool, expected_write: Option<&str>) {
        assert_eq!(epoch_log.is_saved(), is_saved);
        let lines = epoch_log.begin_write(Moment(5_000)).map(|text| text.lines().skip(2).collect::<Vec<_>>().join(" "));
        assert_eq!(lines.as_deref(), expected_write);
    }

    #[test]
    fn epochs_count_as_saved_only_after_a_successful_write() {
        let mut epoch_log = EpochLog::default();
        assert_state(&mut epoch_log, true, None);
        epoch_log.adopt(epochs(&[(1, 0)]));
        assert_state(&mut epoch_log, false, Some("1-0"));
        epoch_log.adopt(epochs(&[(1, 0), (3, 100)]));
        assert_state(&mut epoch_log, false, None);
        epoch_log.on_write_finished(Moment(4_000), true);
        assert_state(&mut epoch_log, false, Some("1-0 3-100"));
        epoch_log.on_write_finished(Moment(4_000), false);
        assert_eq!((epoch_log.begin_write(Moment(4_999)), epoch_log.next_deadline()), (None, Some(Moment(5_000))));
        assert_state(&mut epoch_log, false, Some("1-0 3-100"));
        epoch_log.on_write_finished(Moment(4_000), true);
        assert_state(&mut epoch_log, true, None);
        assert_eq!([0, 1, 2, 3].map(|number| epoch_log.accepts_epoch(number)), [true, true, false, true]);
        epoch_log.truncate(PhysicalOffset(100));
        assert_state(&mut epoch_log, false, Some("1-0"));
    }

    #[test]
    fn following_a_java_leader_clears_the_epochs() {
        let mut epoch_log = EpochLog::new(epochs(&[(2, 7)]), EpochSeed::default());
        epoch_log.adopt(Epochs::default());
        assert_state(&mut epoch_log, false, Some(""));
    }
}

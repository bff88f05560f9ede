//! The slaves that hold messages which their master lacks, because the master was restored from an older copy and could
//! not fetch them. Such a master would deliver messages that were removed since, and assign queue offsets a second time.
//! It therefore serves no clients until an operator has chosen a log.
//!
//! The master compares the logs itself, from the epochs that a slave reports (GET_BROKER_EPOCH_CACHE). A slave's own
//! verdict would not do: without a common epoch, it cannot tell a restore from having fallen behind retention.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::epochs::{EpochEntry, EpochEntryCache};
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use mqcontainer_replication::epochs::Epochs;

/// Maximum number of slaves that are queried at a time. A master accepts no more links than this.
const QUERIES_MAX: usize = 64;

/// The epochs and the end of a commit log, which determine how far it matches another.
#[derive(Clone, Debug)]
pub(crate) struct LogSummary {
    pub epochs: Epochs,
    pub end: PhysicalOffset,
}

impl From<&EpochEntryCache> for LogSummary {
    fn from(cache: &EpochEntryCache) -> LogSummary {
        let to_epoch = |entry: &EpochEntry| Epoch { number: entry.epoch, start: PhysicalOffset(entry.start_offset) };
        LogSummary { epochs: Epochs::new(cache.epoch_list.iter().map(to_epoch)), end: PhysicalOffset(cache.max_offset) }
    }
}

/// Returns whether `slave` has data that `master` lacks because of a restore, after which the master began to lead at
/// `restored_end`.
pub(crate) fn is_ahead(slave: &LogSummary, master: &LogSummary, restored_end: PhysicalOffset) -> bool {
    match slave.epochs.consistent_point(slave.end, &master.epochs, master.end) {
        // Logs that differ only after `restored_end` have matched since the restore. The cause is then a power failure.
        Some(common_end) => common_end < slave.end && common_end <= restored_end,
        // A log that was replicated from a Java master has no epochs.
        None if slave.epochs.list().is_empty() => slave.end > master.end,
        // One of the two has deleted the common epochs. If it is the master, the slave is merely behind retention.
        None => master.epochs.list().first().is_some_and(|oldest| slave.end > oldest.start),
    }
}

/// What a restored master knows about the logs of its slaves.
#[derive(Debug, Default)]
pub(crate) struct SlavesAhead {
    /// The logs that slaves reported in the pre-online phase. They are judged once the master has fetched what it can.
    pub early_reports: BTreeMap<BrokerId, LogSummary>,
    /// The slaves whose response is awaited.
    queried: BTreeSet<BrokerId>,
    /// For each slave that is ahead, the explanation for operators.
    reasons: BTreeMap<BrokerId, String>,
}

impl SlavesAhead {
    /// Returns why the master serves no clients, as a clause that starts with "it".
    pub fn refusal(&self) -> Option<&str> {
        self.reasons.values().next().map(String::as_str)
    }

    /// Returns whether the slave should be queried now, and if so awaits its response.
    pub fn begin_query(&mut self, slave: BrokerId) -> bool {
        self.queried.len() < QUERIES_MAX && self.queried.insert(slave)
    }

    /// Returns whether the slave's response still counts. It does not if the slave has begun to replicate meanwhile.
    pub fn end_query(&mut self, slave: BrokerId) -> bool {
        self.queried.remove(&slave)
    }

    pub fn insert(&mut self, slave: BrokerId) {
        let reason = format!(
            "it was restored from a copy that lacks confirmed messages of broker {slave}, and serves no clients until \
             you choose a log. To keep the log of broker {slave}: stop this master, touch give-way in its \
             storePathRootDir, and start it. To keep this master's log: touch give-way in the storePathRootDir of \
             broker {slave}, and restart that broker. If broker {slave} is permanently gone, restart this master"
        );
        self.reasons.insert(slave, reason);
    }

    /// Records that a slave has nothing that the master lacks.
    pub fn remove(&mut self, slave: BrokerId) {
        self.queried.remove(&slave);
        self.reasons.remove(&slave);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(epochs: &[(i32, i64)], end: i64) -> LogSummary {
        let epochs = epochs.iter().map(|&(number, start)| Epoch { number, start: PhysicalOffset(start) });
        LogSummary { epochs: Epochs::new(epochs), end: PhysicalOffset(end) }
    }

    #[test]
    fn only_a_slave_with_data_that_the_restore_lost_is_ahead() {
        // The master began epoch 5 at offset 100 after its restore, and epoch 7 after a power failure.
        let master = log(&[(1, 0), (5, 100), (7, 300)], 900);
        let master_after_retention = log(&[(7, 300)], 900);
        let cases = [
            ("continued the old epoch", log(&[(1, 0)], 101), &master, true),
            ("followed a later run of the original", log(&[(1, 0), (2, 100)], 150), &master, true),
            ("has deleted the common epoch", log(&[(3, 2_000)], 2_500), &master, true),
            ("has a longer log from a Java master", log(&[], 901), &master, true),
            ("is empty", log(&[], 0), &master, false),
            ("has exactly the restored log", log(&[(1, 0)], 100), &master, false),
            ("has less than the restored log", log(&[(1, 0)], 50), &master, false),
            ("lags", log(&[(1, 0), (5, 100), (7, 300)], 200), &master, false),
            ("has what the power failure lost", log(&[(1, 0), (5, 100)], 350), &master, false),
            ("is behind retention since before the restore", log(&[(1, 0)], 50), &master_after_retention, false),
            ("is behind retention since later", log(&[(1, 0), (5, 100)], 200), &master_after_retention, false),
        ];
        for (description, slave, master, expected) in cases {
            assert_eq!(is_ahead(&slave, master, PhysicalOffset(100)), expected, "the slave {description}");
        }
    }

    #[test]
    fn a_response_is_ignored_once_the_slave_replicates() {
        let mut slaves = SlavesAhead::default();
        assert!(slaves.begin_query(BrokerId(1)));
        assert!(!slaves.begin_query(BrokerId(1)));
        slaves.remove(BrokerId(1));
        assert!(!slaves.end_query(BrokerId(1)));
    }
}

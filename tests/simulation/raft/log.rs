//! Abstract log of records on a simulated disk that can lose data that was not fsynced.

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_raft::{LogEnd, Term};
use mqcontainer_replication::epochs::Epochs;

/// A log record, which starts at the end offset of the previous record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub end: i64,
    pub term: i32,
    /// A value that uniquely identifies the write.
    pub tag: u64,
    /// The hash of this record and all records before it.
    pub chain_hash: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Log {
    pub records: Vec<Record>,
    /// The offset at which each term's records begin. An epoch's number is its Raft term.
    pub epochs: Epochs,
    /// The offset up to which the log survives a power loss.
    pub durable: i64,
    /// The number of truncations, including power losses. An fsync that began before a truncation does not cover data
    /// written after it.
    pub truncations: u64,
}

impl Log {
    pub fn end(&self) -> i64 {
        self.records.last().map_or(0, |record| record.end)
    }

    /// Returns the end of the log as the Raft core expects it, with the epoch taken from the production `Epochs`.
    pub fn log_end(&self) -> LogEnd {
        let end = PhysicalOffset(self.end());
        let epoch = self.epochs.number_at(PhysicalOffset(end.0 - 1)).filter(|_| end.0 > 0);
        LogEnd { epoch: Term(epoch.unwrap_or(0)), end }
    }

    pub fn append(&mut self, term: i32, tag: u64, length: i64) -> Record {
        let previous_hash = self.records.last().map_or(0, |record| record.chain_hash);
        let chain_hash = (previous_hash ^ tag).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29);
        let record = Record { end: self.end() + length, term, tag, chain_hash };
        self.records.push(record);
        record
    }

    /// Returns the number of records that end at or before `end`.
    pub fn count_up_to(&self, end: i64) -> usize {
        self.records.partition_point(|record| record.end <= end)
    }

    /// Returns the record that ends exactly at `end`.
    pub fn record_ending_at(&self, end: i64) -> Option<&Record> {
        self.count_up_to(end).checked_sub(1).map(|index| &self.records[index]).filter(|record| record.end == end)
    }

    /// Truncates the log. The truncation is durable at once, which the store's own tests verify for the real log.
    pub fn truncate(&mut self, to: i64) {
        self.records.truncate(self.count_up_to(to));
        assert_eq!(self.end(), to, "a log must be truncated at a record boundary");
        self.durable = self.durable.min(to);
        self.truncations += 1;
    }

    /// Simulates a power loss and recovery. `pick_survivors` receives an exclusive upper bound and returns how many of
    /// the records that were not fsynced survive. Recovery fsyncs the records that it reads.
    pub fn lose_unsynced(&mut self, pick_survivors: impl FnOnce(usize) -> usize) {
        let durable_count = self.count_up_to(self.durable);
        let kept = durable_count + pick_survivors(self.records.len() - durable_count + 1);
        self.records.truncate(kept);
        self.truncations += 1;
        self.recover();
    }

    /// Simulates the recovery after a crash: the remaining records become durable, and epochs beyond them are dropped.
    pub fn recover(&mut self) {
        self.durable = self.end();
        self.epochs.truncate(PhysicalOffset(self.end()));
    }
}

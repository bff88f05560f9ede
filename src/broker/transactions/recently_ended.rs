//! The latest ends of transactions. The index has them only after dispatch, and a read that began earlier does not know of them.

use std::collections::VecDeque;

use super::reader::TransactionOutcome;
use super::records::Fingerprint;
use crate::protocol::ids::QueueOffset;

/// Ends that are remembered.
const ENTRIES_MAX: usize = 4_096;

/// The end of one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndedTransaction {
    /// The half message that was named.
    pub(super) half_offset: QueueOffset,
    /// None when the half message was never read, and so has no copies.
    pub(super) fingerprint: Option<Fingerprint>,
    pub(super) outcome: TransactionOutcome,
}

#[derive(Default)]
pub(super) struct RecentlyEnded {
    entries: VecDeque<EndedTransaction>,
    /// How many of them are with the store.
    unwritten: usize,
}

impl RecentlyEnded {
    /// An end is about to be appended.
    pub(super) fn begin(&mut self, ended: EndedTransaction) {
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back(ended);
        self.unwritten += 1;
    }

    /// Its append has succeeded or failed.
    pub(super) fn finish(&mut self, ended: EndedTransaction, is_stored: bool) {
        self.unwritten -= 1;
        if !is_stored {
            self.entries.retain(|other| *other != ended);
        }
    }

    /// Whether all are in the log.
    pub(super) fn are_all_written(&self) -> bool {
        self.unwritten == 0
    }

    pub(super) fn outcome(&self, half: Option<QueueOffset>, fingerprint: Fingerprint) -> TransactionOutcome {
        let matching = self
            .entries
            .iter()
            .filter(|ended| Some(ended.half_offset) == half || ended.fingerprint == Some(fingerprint));
        matching.map(|ended| ended.outcome).max().unwrap_or(TransactionOutcome::Unknown)
    }

    /// Another leader may not have them.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }
}

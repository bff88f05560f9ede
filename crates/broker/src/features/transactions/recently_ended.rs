//! Cache of recently ended transactions. The store adds a record to its key index some time after the append, so an
//! index lookup alone could miss a recent outcome.

use std::collections::VecDeque;

use mqcontainer_protocol::ids::QueueOffset;

use super::reader::TransactionOutcome;
use super::records::Fingerprint;

/// The maximum number of remembered transactions.
const ENTRIES_MAX: usize = 4_096;

/// An ended transaction and its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndedTransaction {
    /// The queue offset of the half message that was committed, rolled back or given up after too many check-backs.
    pub(super) half_offset: QueueOffset,
    /// A hash that identifies the transaction. Each check-back writes a copy of the half message, and all copies have
    /// this hash. It can be `None` only if the half message was never read from the commit log, and so has no copies.
    pub(super) fingerprint: Option<Fingerprint>,
    pub(super) outcome: TransactionOutcome,
}

#[derive(Default)]
pub(super) struct RecentlyEnded {
    entries: VecDeque<EndedTransaction>,
    appends_in_progress: usize,
}

impl RecentlyEnded {
    /// Records an outcome that is about to be appended.
    pub(super) fn on_append_started(&mut self, ended: EndedTransaction) {
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back(ended);
        self.appends_in_progress += 1;
    }

    /// Records that the append of an outcome has finished. If the append failed, the outcome is removed from the cache.
    pub(super) fn on_append_finished(&mut self, ended: EndedTransaction, is_stored: bool) {
        self.appends_in_progress -= 1;
        if !is_stored {
            self.entries.retain(|other| *other != ended);
        }
    }

    /// Returns whether all cached outcomes are in the commit log, that is, no append is in progress.
    pub(super) fn are_all_written(&self) -> bool {
        self.appends_in_progress == 0
    }

    /// Returns the remembered outcome of the half message with this queue offset or fingerprint. If several entries
    /// match, `Committed` takes precedence over `RolledBack`, and both take precedence over `GivenUp`.
    pub(super) fn outcome(&self, half_offset: Option<QueueOffset>, fingerprint: Fingerprint) -> TransactionOutcome {
        let matching = self
            .entries
            .iter()
            .filter(|ended| Some(ended.half_offset) == half_offset || ended.fingerprint == Some(fingerprint));
        matching.map(|ended| ended.outcome).max().unwrap_or(TransactionOutcome::Unknown)
    }

    /// Forgets all outcomes on a role change, because another leader's commit log may not contain them.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }
}

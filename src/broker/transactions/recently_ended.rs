//! The latest ends of transactions. The index has them only after dispatch, and a read that began earlier does not know of them.

use std::collections::VecDeque;

use super::reader::Fate;
use super::records::Fingerprint;
use crate::protocol::ids::QueueOffset;

/// Ends that are remembered.
const ENDS_MAX: usize = 4_096;

/// The end of one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ended {
    /// The half message that was named.
    pub(super) half: QueueOffset,
    /// None when the half message was never read, and so has no copies.
    pub(super) fingerprint: Option<Fingerprint>,
    pub(super) fate: Fate,
}

#[derive(Default)]
pub(super) struct RecentEnds {
    ends: VecDeque<Ended>,
    /// How many of them are with the store.
    unwritten: usize,
}

impl RecentEnds {
    /// An end is about to be appended.
    pub(super) fn begin(&mut self, ended: Ended) {
        if self.ends.len() >= ENDS_MAX {
            self.ends.pop_front();
        }
        self.ends.push_back(ended);
        self.unwritten += 1;
    }

    /// Its append has succeeded or failed.
    pub(super) fn finish(&mut self, ended: Ended, is_stored: bool) {
        self.unwritten -= 1;
        if !is_stored {
            self.ends.retain(|other| *other != ended);
        }
    }

    /// Whether all are in the log.
    pub(super) fn are_written(&self) -> bool {
        self.unwritten == 0
    }

    pub(super) fn fate(&self, half: Option<QueueOffset>, fingerprint: Fingerprint) -> Fate {
        let own = self.ends.iter().filter(|ended| Some(ended.half) == half || ended.fingerprint == Some(fingerprint));
        own.map(|ended| ended.fate).max().unwrap_or(Fate::Unknown)
    }

    /// Another leader may not have them.
    pub(super) fn clear(&mut self) {
        self.ends.clear();
    }
}

//! Undo log of the changes to a metadata table (topics or subscription groups) that the DLedger group has not committed
//! yet. It is used to revert them and to reconstruct the committed table.
//!
//! The leader's table equals the committed table plus the changes in the undo log, oldest first. A change is
//! "unwritten" from the time it is recorded here until the caller takes it with `take_unwritten` and appends it to the
//! commit log. The change leaves the undo log when it is committed and dispatched, or when it is undone.

use std::collections::VecDeque;
use std::sync::Arc;

/// A change of one table entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EntryChange<V> {
    /// The entry's name.
    pub(crate) name: Arc<str>,
    /// The entry before the change; `None` if it did not exist.
    pub(crate) before: Option<V>,
    /// The entry after the change; `None` if it was deleted.
    pub(crate) after: Option<V>,
}

/// The uncommitted changes of one table, in commit log order.
#[derive(Debug)]
pub(crate) struct UndoLog<V> {
    /// Whether changes are recorded, which is the case only in DLedger mode.
    is_enabled: bool,
    changes: VecDeque<EntryChange<V>>,
    /// Number of newest changes that `take_unwritten` has not returned yet.
    unwritten_count: usize,
}

impl<V> Default for UndoLog<V> {
    fn default() -> Self {
        UndoLog { is_enabled: false, changes: VecDeque::new(), unwritten_count: 0 }
    }
}

impl<V: Clone> UndoLog<V> {
    /// Starts recording changes.
    pub(crate) fn enable(&mut self) {
        self.is_enabled = true;
    }

    /// Returns whether changes are recorded.
    #[must_use]
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Records a change, even one that leaves the entry as it was. Does nothing unless the undo log is enabled.
    pub(crate) fn record(&mut self, change: EntryChange<V>) {
        if self.is_enabled {
            self.changes.push_back(change);
            self.unwritten_count += 1;
        }
    }

    /// Records a change that has already been appended to the commit log.
    pub(crate) fn record_written(&mut self, change: EntryChange<V>) {
        assert!(self.unwritten_count == 0, "changes must be recorded in commit log order");
        self.changes.push_back(change);
    }

    /// Returns whether a change still has to be appended to the commit log.
    #[must_use]
    pub(crate) fn has_unwritten(&self) -> bool {
        self.unwritten_count > 0
    }

    /// Returns the changes that still have to be appended, oldest first, and marks them as written.
    pub(crate) fn take_unwritten(&mut self) -> Vec<EntryChange<V>> {
        let first = self.changes.len() - std::mem::take(&mut self.unwritten_count);
        self.changes.iter().skip(first).cloned().collect()
    }

    /// Drops the oldest change because it has been committed.
    pub(crate) fn commit_oldest(&mut self) {
        self.changes.pop_front();
    }

    /// Removes and returns the newest change, so that the caller can restore the previous entry.
    pub(crate) fn pop_newest(&mut self) -> Option<EntryChange<V>> {
        self.unwritten_count = self.unwritten_count.saturating_sub(1);
        self.changes.pop_back()
    }

    /// Iterates over the uncommitted changes, newest first, which is the order for reverting them on a copy of the
    /// table.
    pub(crate) fn uncommitted(&self) -> impl Iterator<Item = &EntryChange<V>> {
        self.changes.iter().rev()
    }

    /// Returns whether no uncommitted changes remain.
    #[must_use]
    pub(crate) fn is_fully_committed(&self) -> bool {
        self.changes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, before: Option<i32>, after: Option<i32>) -> EntryChange<i32> {
        EntryChange { name: name.into(), before, after }
    }

    #[test]
    fn changes_are_written_once_committed_oldest_first_and_undone_newest_first() {
        let mut undo_log = UndoLog::default();
        undo_log.record(change("a", None, Some(1)));
        assert!(undo_log.is_fully_committed(), "a disabled undo log records nothing");
        undo_log.enable();
        undo_log.record(change("a", None, Some(1)));
        undo_log.record(change("a", Some(1), Some(2)));
        assert_eq!(undo_log.take_unwritten(), [change("a", None, Some(1)), change("a", Some(1), Some(2))]);
        assert_eq!(undo_log.take_unwritten(), []);
        undo_log.record(change("b", None, Some(3)));
        undo_log.commit_oldest();
        let newest_first: Vec<_> = undo_log.uncommitted().cloned().collect();
        assert_eq!(newest_first, [change("b", None, Some(3)), change("a", Some(1), Some(2))]);
        assert_eq!(undo_log.pop_newest(), Some(change("b", None, Some(3))));
        assert!(!undo_log.has_unwritten());
        assert_eq!(undo_log.pop_newest(), Some(change("a", Some(1), Some(2))));
        assert_eq!((undo_log.pop_newest(), undo_log.is_fully_committed()), (None, true));
    }
}

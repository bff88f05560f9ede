//! Changes of a table that the DLedger group has not committed yet: how to take them back, and what is left of the table without them.
//!
//! ```text
//! table of the leader  = what is committed + its steps, oldest first
//! step: begun -> taken (its record is on the way into the log) -> settled (committed and dispatched) | undone
//! ```

use std::collections::VecDeque;
use std::sync::Arc;

/// One entry of a table became another one; none where there is no entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryChange<V> {
    /// The entry's name.
    pub name: Arc<str>,
    /// What it was.
    pub before: Option<V>,
    /// What it is.
    pub after: Option<V>,
}

/// The steps of one table, in the order of their records.
#[derive(Debug)]
pub struct UndoLog<V> {
    /// Only a member that leads its group keeps one.
    is_enabled: bool,
    changes: VecDeque<EntryChange<V>>,
    /// How many of the newest are not taken yet.
    unwritten: usize,
}

impl<V> Default for UndoLog<V> {
    fn default() -> Self {
        UndoLog { is_enabled: false, changes: VecDeque::new(), unwritten: 0 }
    }
}

impl<V: Clone> UndoLog<V> {
    /// From now on changes are kept.
    pub fn enable(&mut self) {
        self.is_enabled = true;
    }

    /// Whether changes are kept.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The entry has changed, or was written as it was.
    pub fn record(&mut self, change: EntryChange<V>) {
        if self.is_enabled {
            self.changes.push_back(change);
            self.unwritten += 1;
        }
    }

    /// A step whose record is in the log already.
    pub fn record_written(&mut self, change: EntryChange<V>) {
        assert!(self.unwritten == 0, "steps are in the order of their records");
        self.changes.push_back(change);
    }

    /// Whether a record is to be written.
    #[must_use]
    pub fn has_unwritten(&self) -> bool {
        self.unwritten > 0
    }

    /// The steps whose records are to be written now, oldest first.
    pub fn take_unwritten(&mut self) -> Vec<EntryChange<V>> {
        let first = self.changes.len() - std::mem::take(&mut self.unwritten);
        self.changes.iter().skip(first).cloned().collect()
    }

    /// The oldest step is committed.
    pub fn commit_oldest(&mut self) {
        self.changes.pop_front();
    }

    /// The newest step never was: what the entry is to be again.
    pub fn undo(&mut self) -> Option<EntryChange<V>> {
        self.unwritten = self.unwritten.saturating_sub(1);
        self.changes.pop_back()
    }

    /// Steps that are not settled, newest first: to take them back from a copy of the table.
    pub fn uncommitted(&self) -> impl Iterator<Item = &EntryChange<V>> {
        self.changes.iter().rev()
    }

    /// Whether there are any.
    #[must_use]
    pub fn is_fully_committed(&self) -> bool {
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
        assert!(undo_log.is_fully_committed(), "nobody keeps it");
        undo_log.enable();
        undo_log.record(change("a", None, Some(1)));
        undo_log.record(change("a", Some(1), Some(2)));
        assert_eq!(undo_log.take_unwritten(), [change("a", None, Some(1)), change("a", Some(1), Some(2))]);
        assert_eq!(undo_log.take_unwritten(), []);
        undo_log.record(change("b", None, Some(3)));
        undo_log.commit_oldest();
        let newest_first: Vec<_> = undo_log.uncommitted().cloned().collect();
        assert_eq!(newest_first, [change("b", None, Some(3)), change("a", Some(1), Some(2))]);
        assert_eq!(undo_log.undo(), Some(change("b", None, Some(3))));
        assert!(!undo_log.has_unwritten());
        assert_eq!(undo_log.undo(), Some(change("a", Some(1), Some(2))));
        assert_eq!((undo_log.undo(), undo_log.is_fully_committed()), (None, true));
    }
}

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
pub struct Step<V> {
    /// The entry's name.
    pub name: Arc<str>,
    /// What it was.
    pub before: Option<V>,
    /// What it is.
    pub after: Option<V>,
}

/// The steps of one table, in the order of their records.
#[derive(Debug)]
pub struct Journal<V> {
    /// Only a member that leads its group keeps one.
    is_kept: bool,
    steps: VecDeque<Step<V>>,
    /// How many of the newest are not taken yet.
    untaken: usize,
}

impl<V> Default for Journal<V> {
    fn default() -> Self {
        Journal { is_kept: false, steps: VecDeque::new(), untaken: 0 }
    }
}

impl<V: Clone> Journal<V> {
    /// From now on changes are kept.
    pub fn keep(&mut self) {
        self.is_kept = true;
    }

    /// Whether changes are kept.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// The entry has changed, or was written as it was.
    pub fn begin(&mut self, step: Step<V>) {
        if self.is_kept {
            self.steps.push_back(step);
            self.untaken += 1;
        }
    }

    /// A step whose record is in the log already.
    pub fn begin_taken(&mut self, step: Step<V>) {
        assert!(self.untaken == 0, "steps are in the order of their records");
        self.steps.push_back(step);
    }

    /// Whether a record is to be written.
    #[must_use]
    pub fn has_untaken(&self) -> bool {
        self.untaken > 0
    }

    /// The steps whose records are to be written now, oldest first.
    pub fn take(&mut self) -> Vec<Step<V>> {
        let first = self.steps.len() - std::mem::take(&mut self.untaken);
        self.steps.iter().skip(first).cloned().collect()
    }

    /// The oldest step is committed.
    pub fn settle(&mut self) {
        self.steps.pop_front();
    }

    /// The newest step never was: what the entry is to be again.
    pub fn undo(&mut self) -> Option<Step<V>> {
        self.untaken = self.untaken.saturating_sub(1);
        self.steps.pop_back()
    }

    /// Steps that are not settled, newest first: to take them back from a copy of the table.
    pub fn unsettled(&self) -> impl Iterator<Item = &Step<V>> {
        self.steps.iter().rev()
    }

    /// Whether there are any.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.steps.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(name: &str, before: Option<i32>, after: Option<i32>) -> Step<i32> {
        Step { name: name.into(), before, after }
    }

    #[test]
    fn steps_are_taken_once_settled_from_the_oldest_and_undone_from_the_newest() {
        let mut journal = Journal::default();
        journal.begin(step("a", None, Some(1)));
        assert!(journal.is_settled(), "nobody keeps it");
        journal.keep();
        journal.begin(step("a", None, Some(1)));
        journal.begin(step("a", Some(1), Some(2)));
        assert_eq!(journal.take(), [step("a", None, Some(1)), step("a", Some(1), Some(2))]);
        assert_eq!(journal.take(), []);
        journal.begin(step("b", None, Some(3)));
        journal.settle();
        let newest_first: Vec<_> = journal.unsettled().cloned().collect();
        assert_eq!(newest_first, [step("b", None, Some(3)), step("a", Some(1), Some(2))]);
        assert_eq!(journal.undo(), Some(step("b", None, Some(3))));
        assert!(!journal.has_untaken());
        assert_eq!(journal.undo(), Some(step("a", Some(1), Some(2))));
        assert_eq!((journal.undo(), journal.is_settled()), (None, true));
    }
}

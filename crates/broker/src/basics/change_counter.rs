//! Change tracking for tables that are persisted to a file. A table is dirty if it has changed since its last save
//! began.

/// Counts the changes of a table. The count is not persisted, so it starts at 0 after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChangeCounter {
    count: u64,
    count_at_last_save: u64,
}

impl ChangeCounter {
    /// Records one change.
    pub(crate) fn record_change(&mut self) {
        self.count += 1;
    }

    /// Records one change if `changed` is true.
    pub(crate) fn record_change_if(&mut self, changed: bool) {
        self.count += u64::from(changed);
    }

    /// Whether something changed since the last [`ChangeCounter::begin_save`].
    #[must_use]
    pub(crate) fn is_dirty(self) -> bool {
        self.count != self.count_at_last_save
    }

    /// Marks the table clean because it is about to be written. Later changes make it dirty again.
    pub(crate) fn begin_save(&mut self) {
        self.count_at_last_save = self.count;
    }

    /// Returns the number of changes at the last [`ChangeCounter::begin_save`].
    #[must_use]
    pub(crate) fn count_at_last_save(self) -> u64 {
        self.count_at_last_save
    }

    /// Returns the number of changes so far.
    #[must_use]
    pub(crate) fn count(self) -> u64 {
        self.count
    }
}

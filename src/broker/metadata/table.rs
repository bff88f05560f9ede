//! Shared behaviour of the topic and group tables: a version, a file, and support for DLedger mode.
//!
//! In DLedger mode, each change is also a commit log record (`broker/ha/dledger/handler/metadata.rs`). The leader
//! applies a change at once, and keeps it in an undo log until its record is committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::snapshot::{Entries, TableSnapshot};
use super::undo_log::{EntryChange, UndoLog};
use crate::broker::engine::change_counter::ChangeCounter;
use crate::env::Computation;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::ids::{Millis, PhysicalOffset};

/// The version and change tracking of a table whose entries have the type `V`.
#[derive(Debug)]
pub struct VersionState<V> {
    /// Java's `DataVersion`. In a DLedger group, its state version is the commit log offset at which the newest
    /// committed change ends.
    pub version: DataVersion,
    /// Counts the changes and tracks whether they have been saved to the file.
    pub changes: ChangeCounter,
    /// Changes that the DLedger group has not committed yet.
    pub undo_log: UndoLog<V>,
}

impl<V> Default for VersionState<V> {
    fn default() -> Self {
        VersionState {
            version: DataVersion::default(),
            changes: ChangeCounter::default(),
            undo_log: UndoLog::default(),
        }
    }
}

impl<V: Clone> VersionState<V> {
    /// Creates the state with the version that was read from the file.
    #[must_use]
    pub fn with_version(version: DataVersion) -> VersionState<V> {
        VersionState { version, ..VersionState::default() }
    }

    /// Returns a snapshot of `entries`, with the current version and change count.
    pub(super) fn snapshot<C>(&self, entries: &Entries<C>) -> TableSnapshot<C> {
        TableSnapshot { entries: entries.clone(), change_count: self.changes.count(), version: self.version }
    }

    /// Merges a slave's table into that of a master that returns after an outage. Returns how many entries differed, or
    /// `None` if the slave's version is not newer. `name_field` returns the field in which an entry stores its own
    /// name; that field is set to the entry's key. `insert` puts an entry into the master's table and returns the
    /// previous entry of that name.
    pub fn restore_from_slave<C: PartialEq>(
        &mut self,
        (version, entries): (DataVersion, BTreeMap<String, C>),
        name_field: fn(&mut C) -> &mut String,
        mut insert: impl FnMut(Arc<str>, Arc<C>) -> Option<Arc<C>>,
    ) -> Option<usize> {
        if version <= self.version {
            return None;
        }
        let mut changed_count = 0;
        for (name, mut entry) in entries {
            name_field(&mut entry).clone_from(&name);
            let entry = Arc::new(entry);
            changed_count += usize::from(insert(name.into(), Arc::clone(&entry)) != Some(entry));
        }
        self.version = version;
        self.changes.record_change();
        Some(changed_count)
    }
}

/// A versioned table of topics or groups.
pub trait Table {
    /// Everything that the table stores under one name.
    type Entry: Clone;

    /// Returns the table's version and change tracking.
    fn version_state(&self) -> &VersionState<Self::Entry>;

    /// Returns the table's version and change tracking for modification.
    fn version_state_mut(&mut self) -> &mut VersionState<Self::Entry>;

    /// Sets the entry of `name`, or removes it if `entry` is `None`. Returns the interned name and the previous entry.
    fn set(&mut self, name: &str, entry: Option<Self::Entry>) -> (Arc<str>, Option<Self::Entry>);

    /// Advances the version after a change.
    fn mark_changed(&mut self, now: Millis);

    /// Returns a `Computation` that serializes the table for its file. It captures the table as it is now, without
    /// uncommitted changes.
    fn file_content(&self) -> Computation<Vec<u8>>;

    /// Computes the file's content on the calling thread.
    fn to_json(&self) -> Vec<u8> {
        self.file_content().run()
    }

    /// Whether the file has to be written.
    fn is_dirty(&self) -> bool {
        self.version_state().changes.is_dirty()
    }

    /// Returns the number of changes since startup.
    fn change_count(&self) -> u64 {
        self.version_state().changes.count()
    }

    /// Records that a write of the file has begun, and returns `file_content()`.
    fn begin_persist(&mut self) -> Computation<Vec<u8>> {
        self.version_state_mut().changes.begin_save();
        self.file_content()
    }

    /// Switches to DLedger mode, in which changes must be committed. Caps `committed_position` at `end`, the end of the
    /// commit log, because the table cannot contain changes from beyond that offset.
    fn enable_undo_log(&mut self, end: PhysicalOffset) {
        let VersionState { undo_log, version, .. } = self.version_state_mut();
        undo_log.enable();
        version.state_version = version.state_version.min(end.0);
    }

    /// Returns the commit log offset at which the table's newest committed change ends, or 0 if no change was ever
    /// committed.
    fn committed_position(&self) -> PhysicalOffset {
        PhysicalOffset(self.version_state().version.state_version)
    }

    /// Whether all changes are committed.
    fn is_fully_committed(&self) -> bool {
        self.version_state().undo_log.is_fully_committed()
    }

    /// Returns the changes that still have to be appended to the commit log, oldest first, and marks them as written.
    fn take_unwritten(&mut self) -> Vec<EntryChange<Self::Entry>> {
        let undo_log = &mut self.version_state_mut().undo_log;
        if undo_log.has_unwritten() { undo_log.take_unwritten() } else { Vec::new() }
    }

    /// Commits the change whose commit log record ends at `end`. If `is_in_undo_log`, the change is already applied and
    /// is the oldest one in the undo log. Otherwise it is applied now.
    fn commit(
        &mut self,
        now: Millis,
        end: PhysicalOffset,
        name: &str,
        entry: Option<Self::Entry>,
        is_in_undo_log: bool,
    ) {
        match is_in_undo_log {
            true => self.version_state_mut().undo_log.commit_oldest(),
            false => {
                self.set(name, entry);
                self.mark_changed(now);
            }
        }
        let VersionState { version, changes, .. } = self.version_state_mut();
        version.state_version = end.0;
        changes.record_change();
    }

    /// Applies a change whose record is in the commit log but is not known to be committed.
    fn apply_uncommitted(&mut self, now: Millis, name: &str, after: Option<Self::Entry>) {
        let (name, before) = self.set(name, after.clone());
        self.version_state_mut().undo_log.record_written(EntryChange { name, before, after });
        self.mark_changed(now);
    }

    /// Reverts the newest uncommitted change, for example because its append failed or this broker stepped down.
    fn undo(&mut self, now: Millis) {
        if let Some(change) = self.version_state_mut().undo_log.pop_newest() {
            self.set(&change.name, change.before);
            self.mark_changed(now);
        }
    }
}

//! What the tables of topics and groups have in common: a version, a file, and changes that a DLedger group commits (`broker/ha/dledger/handler/metadata.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::undo_log::{EntryChange, UndoLog};
use crate::broker::engine::change_counter::ChangeCounter;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::ids::{Millis, PhysicalOffset};

/// What became of a table so far.
#[derive(Debug)]
pub struct VersionState<V> {
    /// Java's version of it. Of a member of a DLedger group its state version is where the log goes on behind the newest change that is committed.
    pub version: DataVersion,
    /// How often it has changed, and whether its file knows.
    pub changes: ChangeCounter,
    /// What the group has not committed.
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
    /// With the version that its file has.
    #[must_use]
    pub fn with_version(version: DataVersion) -> VersionState<V> {
        VersionState { version, ..VersionState::default() }
    }

    /// Takes over the entries of a slave's table, if its version is newer, and returns how many differ. `describe_member` is where an entry repeats
    /// its name; `insert` returns what it replaces.
    pub fn restore_from_slave<C: PartialEq>(
        &mut self,
        (version, entries): (DataVersion, BTreeMap<String, C>),
        name_of: fn(&mut C) -> &mut String,
        mut insert: impl FnMut(Arc<str>, Arc<C>) -> Option<Arc<C>>,
    ) -> Option<usize> {
        if version <= self.version {
            return None;
        }
        let mut restored = 0;
        for (name, mut entry) in entries {
            name_of(&mut entry).clone_from(&name);
            let entry = Arc::new(entry);
            restored += usize::from(insert(name.into(), Arc::clone(&entry)) != Some(entry));
        }
        self.version = version;
        self.changes.record_change();
        Some(restored)
    }
}

/// A table with its history.
pub trait Table {
    /// All that it holds of one name.
    type Entry: Clone;

    /// Its history.
    fn version_state(&self) -> &VersionState<Self::Entry>;

    /// Its history.
    fn version_state_mut(&mut self) -> &mut VersionState<Self::Entry>;

    /// The entry of a name is that from now on, or none; returns the interned name, and what it was.
    fn set(&mut self, name: &str, entry: Option<Self::Entry>) -> (Arc<str>, Option<Self::Entry>);

    /// Its version grows.
    fn mark_changed(&mut self, now: Millis);

    /// The file's content, without what is not committed yet.
    fn to_json(&self) -> Vec<u8>;

    /// Whether the file has to be written.
    fn is_dirty(&self) -> bool {
        self.version_state().changes.is_dirty()
    }

    /// Changes since the start.
    fn change_count(&self) -> u64 {
        self.version_state().changes.count()
    }

    /// The content is about to be written.
    fn begin_persist(&mut self) -> Vec<u8> {
        self.version_state_mut().changes.begin_save();
        self.to_json()
    }

    /// From now on changes wait to be committed; of the log nothing behind `end` can be in the table.
    fn enable_undo_log(&mut self, end: PhysicalOffset) {
        let VersionState { undo_log, version, .. } = self.version_state_mut();
        undo_log.enable();
        version.state_version = version.state_version.min(end.0);
    }

    /// All changes before this place of the log are in the table; 0 when none ever was.
    fn committed_position(&self) -> PhysicalOffset {
        PhysicalOffset(self.version_state().version.state_version)
    }

    /// Whether all changes are committed.
    fn is_fully_committed(&self) -> bool {
        self.version_state().undo_log.is_fully_committed()
    }

    /// The changes whose records are to be written now, oldest first.
    fn take_unwritten(&mut self) -> Vec<EntryChange<Self::Entry>> {
        let undo_log = &mut self.version_state_mut().undo_log;
        if undo_log.has_unwritten() { undo_log.take_unwritten() } else { Vec::new() }
    }

    /// A change that is committed, by the record that ends there: one that this table has not, or its oldest step.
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

    /// A change whose record is in the log, and not known to be committed.
    fn apply_uncommitted(&mut self, now: Millis, name: &str, after: Option<Self::Entry>) {
        let (name, before) = self.set(name, after.clone());
        self.version_state_mut().undo_log.record_written(EntryChange { name, before, after });
        self.mark_changed(now);
    }

    /// Takes the newest change back, which will not be committed here.
    fn undo(&mut self, now: Millis) {
        if let Some(step) = self.version_state_mut().undo_log.undo() {
            self.set(&step.name, step.before);
            self.mark_changed(now);
        }
    }
}

//! What the tables of topics and groups have in common: a version, a file, and changes that a DLedger group commits (`broker/ha/dledger/handler/metadata.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::undo_log::{Journal, Step};
use crate::broker::engine::change_counter::Changes;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::ids::{Millis, PhysicalOffset};

/// What became of a table so far.
#[derive(Debug)]
pub struct History<V> {
    /// Java's version of it. Of a member of a DLedger group its state version is where the log goes on behind the newest change that is committed.
    pub version: DataVersion,
    /// How often it has changed, and whether its file knows.
    pub changes: Changes,
    /// What the group has not committed.
    pub journal: Journal<V>,
}

impl<V> Default for History<V> {
    fn default() -> Self {
        History { version: DataVersion::default(), changes: Changes::default(), journal: Journal::default() }
    }
}

impl<V: Clone> History<V> {
    /// With the version that its file has.
    #[must_use]
    pub fn of(version: DataVersion) -> History<V> {
        History { version, ..History::default() }
    }

    /// Takes over the entries of a slave's table, if its version is newer, and returns how many differ. `name_of` is where an entry repeats
    /// its name; `insert` returns what it replaces.
    pub fn raise<C: PartialEq>(
        &mut self,
        (version, entries): (DataVersion, BTreeMap<String, C>),
        name_of: fn(&mut C) -> &mut String,
        mut insert: impl FnMut(Arc<str>, Arc<C>) -> Option<Arc<C>>,
    ) -> Option<usize> {
        if version <= self.version {
            return None;
        }
        let mut raised = 0;
        for (name, mut entry) in entries {
            name_of(&mut entry).clone_from(&name);
            let entry = Arc::new(entry);
            raised += usize::from(insert(name.into(), Arc::clone(&entry)) != Some(entry));
        }
        self.version = version;
        self.changes.mark();
        Some(raised)
    }
}

/// A table with its history.
pub trait Table {
    /// All that it holds of one name.
    type Entry: Clone;

    /// Its history.
    fn history(&self) -> &History<Self::Entry>;

    /// Its history.
    fn history_mut(&mut self) -> &mut History<Self::Entry>;

    /// The entry of a name is that from now on, or none; returns the interned name, and what it was.
    fn set(&mut self, name: &str, entry: Option<Self::Entry>) -> (Arc<str>, Option<Self::Entry>);

    /// Its version grows.
    fn changed(&mut self, now: Millis);

    /// The file's content, without what is not committed yet.
    fn to_json(&self) -> Vec<u8>;

    /// Whether the file has to be written.
    fn is_dirty(&self) -> bool {
        self.history().changes.is_dirty()
    }

    /// Changes since the start.
    fn changes(&self) -> u64 {
        self.history().changes.count()
    }

    /// The content is about to be written.
    fn persisting(&mut self) -> Vec<u8> {
        self.history_mut().changes.saving();
        self.to_json()
    }

    /// From now on changes wait to be committed; of the log nothing behind `end` can be in the table.
    fn belong_to_group(&mut self, end: PhysicalOffset) {
        let History { journal, version, .. } = self.history_mut();
        journal.keep();
        version.state_version = version.state_version.min(end.0);
    }

    /// All changes before this place of the log are in the table; 0 when none ever was.
    fn position(&self) -> PhysicalOffset {
        PhysicalOffset(self.history().version.state_version)
    }

    /// Whether all changes are committed.
    fn is_settled(&self) -> bool {
        self.history().journal.is_settled()
    }

    /// The changes whose records are to be written now, oldest first.
    fn take_untaken(&mut self) -> Vec<Step<Self::Entry>> {
        let journal = &mut self.history_mut().journal;
        if journal.has_untaken() { journal.take() } else { Vec::new() }
    }

    /// A change that is committed, by the record that ends there: one that this table has not, or its oldest step.
    fn commit(&mut self, now: Millis, end: PhysicalOffset, name: &str, entry: Option<Self::Entry>, is_step: bool) {
        match is_step {
            true => self.history_mut().journal.settle(),
            false => {
                self.set(name, entry);
                self.changed(now);
            }
        }
        let History { version, changes, .. } = self.history_mut();
        version.state_version = end.0;
        changes.mark();
    }

    /// A change whose record is in the log, and not known to be committed.
    fn learn(&mut self, now: Millis, name: &str, after: Option<Self::Entry>) {
        let (name, before) = self.set(name, after.clone());
        self.history_mut().journal.begin_taken(Step { name, before, after });
        self.changed(now);
    }

    /// Takes the newest change back, which will not be committed here.
    fn undo(&mut self, now: Millis) {
        if let Some(step) = self.history_mut().journal.undo() {
            self.set(&step.name, step.before);
            self.changed(now);
        }
    }
}

//! Changes of topics and groups that a DLedger group has not committed, or that no file has yet. What they mean: `broker/ha/dledger/handler/metadata.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::broker::engine::request::RequestId;
use crate::broker::metadata::persistence::ConfigFile;
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;

/// Changes that may wait to be committed, as many as messages.
const CHANGES_MAX: usize = 10_000;

/// A change whose record is written, or about to be.
#[derive(Debug)]
pub struct Pending {
    pub(in crate::broker) number: u64,
    pub(in crate::broker) is_topic: bool,
    pub(in crate::broker) gone: Option<Arc<str>>,
    /// Where its record starts; none until it is in the log.
    pub(in crate::broker) at: Option<PhysicalOffset>,
}

/// Changes that the file of a table does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unsaved {
    /// The oldest since a write of the file began.
    pub(in crate::broker) since: Option<PhysicalOffset>,
    /// The oldest before that, while the write runs.
    pub(in crate::broker) writing: Option<PhysicalOffset>,
}

/// What a member knows of the changes of its group's tables besides the tables.
#[derive(Debug, Default)]
pub struct Tables {
    /// Answers for the changes of the event that is being handled.
    pub(in crate::broker) answers: Vec<(RequestId, Command)>,
    pub(in crate::broker) number: u64,
    /// Changes that are not committed, in log order.
    pub(in crate::broker) pending: VecDeque<Pending>,
    /// Topics that take no message before the log is dispatched up to there.
    pub(in crate::broker) closed: BTreeMap<Arc<str>, PhysicalOffset>,
    /// The directory was a master's: messages before this place may have a topic that no table knows.
    pub(in crate::broker) inherits: Option<PhysicalOffset>,
    /// Topics that were deleted since: messages of them from before that are dispatched later make none again.
    pub(in crate::broker) disowned: BTreeSet<Arc<str>>,
    pub(in crate::broker) topics: Unsaved,
    pub(in crate::broker) groups: Unsaved,
    /// Tables that were copied from a leader in this life.
    pub(in crate::broker) copied: BTreeSet<ConfigFile>,
}

impl Unsaved {
    pub(in crate::broker) fn note(&mut self, start: PhysicalOffset) {
        self.since = Some(self.since.map_or(start, |since| since.min(start)));
    }

    pub(in crate::broker) fn saving(&mut self) {
        self.writing = self.oldest();
        self.since = None;
    }

    pub(in crate::broker) fn saved(&mut self, is_saved: bool) {
        let writing = self.writing.take();
        if let Some(start) = writing.filter(|_| !is_saved) {
            self.note(start);
        }
    }

    pub(in crate::broker) fn oldest(self) -> Option<PhysicalOffset> {
        self.since.into_iter().chain(self.writing).min()
    }
}

impl Tables {
    /// Whether so many changes wait to be committed that no more are made.
    pub fn is_full(&self) -> bool {
        self.pending.len() >= CHANGES_MAX
    }

    /// Somebody waits for the changes of this event.
    pub fn answer(&mut self, to: RequestId, response: Command) {
        self.answers.push((to, response));
    }

    /// The write of a table's file begins.
    pub fn saving(&mut self, file: ConfigFile) {
        if let Some(unsaved) = self.of(file) {
            unsaved.saving();
        }
    }

    /// It has ended.
    pub fn saved(&mut self, file: ConfigFile, is_saved: bool) {
        if let Some(unsaved) = self.of(file) {
            unsaved.saved(is_saved);
        }
    }

    /// A leader's table is this member's now.
    pub fn copied(&mut self, file: ConfigFile) {
        self.copied.insert(file);
    }

    fn of(&mut self, file: ConfigFile) -> Option<&mut Unsaved> {
        match file {
            ConfigFile::Topics => Some(&mut self.topics),
            ConfigFile::Groups => Some(&mut self.groups),
            ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets | ConfigFile::DelayOffsets => None,
            ConfigFile::RequestModes | ConfigFile::OrderInfo => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(unsaved: Unsaved, oldest: Option<i64>) {
        assert_eq!(unsaved.oldest(), oldest.map(PhysicalOffset));
    }

    #[test]
    fn the_log_keeps_what_no_file_has() {
        let mut unsaved = Unsaved::default();
        check(unsaved, None);
        unsaved.note(PhysicalOffset(10));
        unsaved.note(PhysicalOffset(20));
        unsaved.saving();
        unsaved.note(PhysicalOffset(30));
        check(unsaved, Some(10));
        unsaved.saved(true);
        check(unsaved, Some(30));
        unsaved.saving();
        unsaved.note(PhysicalOffset(40));
        unsaved.saved(false);
        check(unsaved, Some(30));
        unsaved.saving();
        unsaved.saved(true);
        check(unsaved, None);
    }
}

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
pub struct PendingChange {
    pub(in crate::broker) sequence: u64,
    pub(in crate::broker) is_topic: bool,
    pub(in crate::broker) deleted_topic: Option<Arc<str>>,
    /// Where its record starts; none until it is in the log.
    pub(in crate::broker) record_offset: Option<PhysicalOffset>,
}

/// Changes that the file of a table does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnsavedChanges {
    /// The oldest since a write of the file began.
    pub(in crate::broker) oldest_unwritten: Option<PhysicalOffset>,
    /// The oldest before that, while the write runs.
    pub(in crate::broker) oldest_in_write: Option<PhysicalOffset>,
}

/// What a member knows of the changes of its group's tables besides the tables.
#[derive(Debug, Default)]
pub struct UncommittedChanges {
    /// Answers for the changes of the event that is being handled.
    pub(in crate::broker) responses: Vec<(RequestId, Command)>,
    pub(in crate::broker) next_sequence: u64,
    /// Changes that are not committed, in log order.
    pub(in crate::broker) pending: VecDeque<PendingChange>,
    /// Topics that take no message before the log is dispatched up to there.
    pub(in crate::broker) being_deleted: BTreeMap<Arc<str>, PhysicalOffset>,
    /// The directory was a master's: messages before this place may have a topic that no table knows.
    pub(in crate::broker) inherited_log_end: Option<PhysicalOffset>,
    /// Topics that were deleted since: messages of them from before that are dispatched later make none again.
    pub(in crate::broker) deleted_inherited_topics: BTreeSet<Arc<str>>,
    pub(in crate::broker) unsaved_topics: UnsavedChanges,
    pub(in crate::broker) unsaved_groups: UnsavedChanges,
    /// Tables that were copied from a leader in this life.
    pub(in crate::broker) copied: BTreeSet<ConfigFile>,
}

impl UnsavedChanges {
    pub(in crate::broker) fn record(&mut self, start: PhysicalOffset) {
        self.oldest_unwritten = Some(self.oldest_unwritten.map_or(start, |since| since.min(start)));
    }

    pub(in crate::broker) fn on_write_started(&mut self) {
        self.oldest_in_write = self.oldest();
        self.oldest_unwritten = None;
    }

    pub(in crate::broker) fn on_write_finished(&mut self, is_saved: bool) {
        let writing = self.oldest_in_write.take();
        if let Some(start) = writing.filter(|_| !is_saved) {
            self.record(start);
        }
    }

    pub(in crate::broker) fn oldest(self) -> Option<PhysicalOffset> {
        self.oldest_unwritten.into_iter().chain(self.oldest_in_write).min()
    }
}

impl UncommittedChanges {
    /// Whether so many changes wait to be committed that no more are made.
    pub fn is_full(&self) -> bool {
        self.pending.len() >= CHANGES_MAX
    }

    /// Somebody waits for the changes of this event.
    pub fn defer_response(&mut self, to: RequestId, response: Command) {
        self.responses.push((to, response));
    }

    /// The write of a table's file begins.
    pub fn on_write_started(&mut self, file: ConfigFile) {
        if let Some(unsaved) = self.unsaved_mut(file) {
            unsaved.on_write_started();
        }
    }

    /// It has ended.
    pub fn on_write_finished(&mut self, file: ConfigFile, is_saved: bool) {
        if let Some(unsaved) = self.unsaved_mut(file) {
            unsaved.on_write_finished(is_saved);
        }
    }

    /// A leader's table is this member's now.
    pub fn copied(&mut self, file: ConfigFile) {
        self.copied.insert(file);
    }

    fn unsaved_mut(&mut self, file: ConfigFile) -> Option<&mut UnsavedChanges> {
        match file {
            ConfigFile::Topics => Some(&mut self.unsaved_topics),
            ConfigFile::Groups => Some(&mut self.unsaved_groups),
            ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets | ConfigFile::DelayOffsets => None,
            ConfigFile::RequestModes | ConfigFile::OrderInfo => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(unsaved: UnsavedChanges, oldest: Option<i64>) {
        assert_eq!(unsaved.oldest(), oldest.map(PhysicalOffset));
    }

    #[test]
    fn oldest_unsaved_change_is_tracked_across_writes() {
        let mut unsaved = UnsavedChanges::default();
        check(unsaved, None);
        unsaved.record(PhysicalOffset(10));
        unsaved.record(PhysicalOffset(20));
        unsaved.on_write_started();
        unsaved.record(PhysicalOffset(30));
        check(unsaved, Some(10));
        unsaved.on_write_finished(true);
        check(unsaved, Some(30));
        unsaved.on_write_started();
        unsaved.record(PhysicalOffset(40));
        unsaved.on_write_finished(false);
        check(unsaved, Some(30));
        unsaved.on_write_started();
        unsaved.on_write_finished(true);
        check(unsaved, None);
    }
}

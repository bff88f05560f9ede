//! Tracking of the changes to topics and subscription groups that DLedger has not committed yet, or that are not saved
//! to a file yet. The protocol is described in `broker/handlers/ha/dledger/metadata.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::persistence::MetadataFile;
use crate::basics::request::RequestId;

/// Maximum number of uncommitted changes. It equals the limit for uncommitted messages.
const CHANGES_MAX: usize = 10_000;

/// An uncommitted change whose record is in the commit log or about to be appended.
#[derive(Debug)]
pub(crate) struct PendingChange {
    /// The sequence number that this DLedger member assigned to the change.
    pub(crate) sequence: u64,
    /// Whether the change concerns a topic rather than a subscription group.
    pub(crate) is_topic: bool,
    /// The topic that the change deletes, if any.
    pub(crate) deleted_topic: Option<Arc<str>>,
    /// The commit log offset of the change's record; `None` until it is appended.
    pub(crate) record_offset: Option<PhysicalOffset>,
}

/// Commit log offsets of the oldest changes that a table's file does not contain yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnsavedChanges {
    /// The oldest change made since the last write of the file began.
    pub(crate) oldest_unwritten: Option<PhysicalOffset>,
    /// The oldest change that the write in progress is saving.
    pub(crate) oldest_in_write: Option<PhysicalOffset>,
}

/// A DLedger member's bookkeeping for changes to the tables of topics and subscription groups.
#[derive(Debug, Default)]
pub(crate) struct UncommittedChanges {
    /// The responses produced while handling the current event, such as an admin request. They are held until that
    /// event's changes are committed.
    pub(crate) responses: Vec<(RequestId, Command)>,
    /// The `PendingChange::sequence` of the next change.
    pub(crate) next_sequence: u64,
    /// Changes that are not committed, in log order.
    pub(crate) pending: VecDeque<PendingChange>,
    /// Topics being deleted. Each accepts no messages until the log is dispatched up to the given offset.
    pub(crate) being_deleted: BTreeMap<Arc<str>, PhysicalOffset>,
    /// The commit log offsets of an earlier leader's topic deletions that this member applied early: on becoming
    /// leader, before the store had dispatched them. When they are dispatched, the topics' consumer offsets must not be
    /// removed a second time, because the offsets may belong to a recreated topic by then.
    pub(crate) deletions_applied_early: BTreeSet<PhysicalOffset>,
    /// If the store was converted from master-slave mode, the end of the log that was written before the conversion.
    /// Messages before this offset may belong to topics that are missing from the topic table, and dispatching them
    /// creates those topics.
    pub(crate) pre_conversion_log_end: Option<PhysicalOffset>,
    /// Topics from before that conversion that have since been deleted. Dispatching their old messages must not
    /// recreate them.
    pub(crate) deleted_pre_conversion_topics: BTreeSet<Arc<str>>,
    pub(crate) unsaved_topics: UnsavedChanges,
    pub(crate) unsaved_groups: UnsavedChanges,
    /// The tables that this member has replaced with a leader's copy since it started.
    pub(crate) copied_from_leader: BTreeSet<MetadataFile>,
}

impl UnsavedChanges {
    /// Records a change whose commit log record starts at `start`.
    pub(crate) fn record(&mut self, start: PhysicalOffset) {
        self.oldest_unwritten = Some(self.oldest_unwritten.map_or(start, |oldest| oldest.min(start)));
    }

    pub(crate) fn on_write_started(&mut self) {
        self.oldest_in_write = self.oldest();
        self.oldest_unwritten = None;
    }

    pub(crate) fn on_write_finished(&mut self, is_saved: bool) {
        let oldest_in_write = self.oldest_in_write.take();
        if let Some(start) = oldest_in_write.filter(|_| !is_saved) {
            self.record(start);
        }
    }

    /// Returns the commit log offset of the oldest change that is not known to be in the file.
    pub(crate) fn oldest(self) -> Option<PhysicalOffset> {
        self.oldest_unwritten.into_iter().chain(self.oldest_in_write).min()
    }
}

impl UncommittedChanges {
    /// Returns whether the limit of uncommitted changes is reached, so that no more may be made.
    pub(crate) fn is_full(&self) -> bool {
        self.pending.len() >= CHANGES_MAX
    }

    /// Holds a response until the changes made by the current event are committed.
    pub(crate) fn defer_response(&mut self, request_id: RequestId, response: Command) {
        self.responses.push((request_id, response));
    }

    /// Records that a write of a table's file has started.
    pub(crate) fn on_write_started(&mut self, file: MetadataFile) {
        if let Some(unsaved) = self.unsaved_mut(file) {
            unsaved.on_write_started();
        }
    }

    /// Records that a write of a table's file has finished. If it failed, its changes remain unsaved.
    pub(crate) fn on_write_finished(&mut self, file: MetadataFile, is_saved: bool) {
        if let Some(unsaved) = self.unsaved_mut(file) {
            unsaved.on_write_finished(is_saved);
        }
    }

    /// Records that this member has adopted a leader's copy of the table.
    pub(crate) fn record_copied_from_leader(&mut self, file: MetadataFile) {
        self.copied_from_leader.insert(file);
    }

    fn unsaved_mut(&mut self, file: MetadataFile) -> Option<&mut UnsavedChanges> {
        match file {
            MetadataFile::Topics => Some(&mut self.unsaved_topics),
            MetadataFile::Groups => Some(&mut self.unsaved_groups),
            MetadataFile::ConsumerOffsets | MetadataFile::LmqConsumerOffsets | MetadataFile::DelayOffsets => None,
            MetadataFile::RequestModes | MetadataFile::OrderInfo => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_oldest(unsaved: UnsavedChanges, oldest: Option<i64>) {
        assert_eq!(unsaved.oldest(), oldest.map(PhysicalOffset));
    }

    #[test]
    fn oldest_unsaved_change_is_tracked_across_writes() {
        let mut unsaved = UnsavedChanges::default();
        assert_oldest(unsaved, None);
        unsaved.record(PhysicalOffset(10));
        unsaved.record(PhysicalOffset(20));
        unsaved.on_write_started();
        unsaved.record(PhysicalOffset(30));
        assert_oldest(unsaved, Some(10));
        unsaved.on_write_finished(true);
        assert_oldest(unsaved, Some(30));
        unsaved.on_write_started();
        unsaved.record(PhysicalOffset(40));
        unsaved.on_write_finished(false);
        assert_oldest(unsaved, Some(30));
        unsaved.on_write_started();
        unsaved.on_write_finished(true);
        assert_oldest(unsaved, None);
    }
}

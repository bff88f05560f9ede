//! Connects the store to the metadata records in the log of a DLedger group. `broker/handlers/ha/dledger/metadata.rs`
//! describes the protocol.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

use super::core::Core;
use crate::features::ha::dledger::replay::ReplayChunk;
use crate::handlers::ha::dledger::metadata::Deleted;
use crate::handlers::ha::dledger::{metadata, offsets};
use crate::messages::action::Action;

impl Core {
    /// Applies committed records of metadata changes and of consumer offsets, in log order.
    pub(super) fn on_metadata_records_dispatched(
        &mut self,
        records: &[(PhysicalOffset, Bytes)],
        actions: &mut Vec<Action>,
    ) {
        for (start, bytes) in records {
            let Core { metadata, consumer_state, ha, context, .. } = self;
            match metadata::apply_dispatched_record(metadata, consumer_state, ha, context, *start, bytes) {
                Some(Deleted::Topic(topic)) => self.clear_topic_state(&topic, Some(*start), actions),
                Some(Deleted::Group(group)) => self.clear_group_state(&group),
                None => {}
            }
        }
        offsets::advance_offsets_position(&mut self.consumer_state, &self.context);
        metadata::finish_dispatched_deletions(&mut self.metadata, &self.context);
    }

    pub(super) fn on_metadata_replay_read(&mut self, chunk: ReplayChunk) {
        let Core { metadata, consumer_state, ha, context, .. } = self;
        metadata::apply_replay_chunk(metadata, consumer_state, ha, context, context.time.wall, chunk);
    }

    pub(super) fn continue_metadata_replay(&mut self, actions: &mut Vec<Action>) {
        if let Some(replay) = &mut self.ha.metadata_replay {
            let cursor = replay.start_read_if_due(self.context.time.steady);
            actions.extend(cursor.map(|cursor| Action::Scan(Arc::new(cursor))));
        }
    }

    /// Turns the undispatched changes of a new leader into pending changes. `end` is the end of its log.
    pub(crate) fn adopt_undispatched_changes(
        &mut self,
        now: Millis,
        records: &[(PhysicalOffset, Bytes)],
        end: PhysicalOffset,
    ) {
        let Core { metadata, consumer_state, ha, context, .. } = self;
        metadata::adopt_undispatched_changes(metadata, consumer_state, ha, context, now, records, end);
    }

    /// Returns the offset of the oldest change that has not been saved to a metadata file.
    #[must_use]
    pub(crate) fn oldest_unsaved_metadata_change(&self) -> Option<PhysicalOffset> {
        metadata::oldest_unsaved_metadata_change(&self.metadata)
    }

    /// Returns whether the saved tables allow an empty log to start at a nonzero offset.
    #[must_use]
    pub(crate) fn has_tables_for_nonzero_start(&self) -> bool {
        metadata::has_tables_for_nonzero_start(&self.metadata, &self.responses.metadata_writes, &self.ha)
    }
}

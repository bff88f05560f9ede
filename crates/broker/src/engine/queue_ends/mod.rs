//! Moves back the positions that lie beyond the end of their queue, where they would hide its next messages. They come
//! from a lost end of the log, another replica, copied files or a client.
//!
//! A master checks all of them when it starts, is elected, or has merged those of another replica. It accepts no message
//! until the corrections are saved, because a wrong offset cannot be recognized once the queue has grown.
//!
//! The table of consumer offsets also holds the positions of POP, ordered and lite consumers, of the revive topic and of
//! the transaction checkpoint. The store checks the progress of timers itself (`store/timers/checkpoint.rs`).

use std::sync::Arc;

use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::{self, LITE_JOURNAL, REVIVE_GROUP, TRANSACTION_HALF, TRANSACTION_OP_HALF};
use mqcontainer_store::{Arrival, View};

use super::core::Core;
use crate::features::ha::acting_master::pre_online::{PreOnline, PreOnlineQuery};
use crate::features::transactions::CHECKPOINT_GROUP;
use crate::tables::metadata::groups::is_system;
use crate::tables::metadata::persistence::MetadataFile;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

/// An entry of the offset table, with the value that it must get.
type Correction = (TopicGroup, QueueId, QueueOffset);

impl Core {
    /// Corrects all positions, and returns the files that must be saved before a message is accepted.
    pub(crate) fn lower_offsets_beyond_ends(&mut self) -> Vec<MetadataFile> {
        let view = &self.context.view;
        let has_lowered_delays = self.schedule.delays.take_was_beyond(|id| view.queue_end(topic_name::SCHEDULE, id));
        let corrections = find_corrections(&self.consumer_state.offsets, view);
        let offsets_file = self.apply_corrections(corrections);
        offsets_file.into_iter().chain(has_lowered_delays.then_some(MetadataFile::DelayOffsets)).collect()
    }

    /// Like `lower_offsets_beyond_ends`, for a running master.
    pub(super) fn check_offsets_before_sends(&mut self) {
        for file in self.lower_offsets_beyond_ends() {
            self.responses.metadata_writes.request_write(file);
            self.ha.condition.unsaved_lowering = Some(self.consumer_state.offsets.mark_current_changes());
        }
    }

    /// A slave can receive offsets before the messages that they refer to.
    pub(super) fn check_offsets_from_slave(&mut self, query: PreOnlineQuery) {
        if matches!(query, PreOnlineQuery::DelayOffsets | PreOnlineQuery::ConsumerOffsets) {
            self.check_offsets_before_sends();
        }
    }

    /// In a DLedger group, the corrections must also precede the new messages in the log.
    pub(super) fn accept_sends_once_offsets_are_saved(&mut self) {
        let Some(mark) = self.ha.condition.unsaved_lowering else { return };
        let files = [MetadataFile::offsets(&self.context.config.store), MetadataFile::DelayOffsets];
        let is_saved = files.iter().all(|file| !self.responses.metadata_writes.has_requested_write(*file));
        if is_saved && (self.consumer_state.offsets.is_logged(mark) || self.ha.has_lost_offsets()) {
            self.ha.condition.unsaved_lowering = None;
        }
    }

    /// Moves back the offsets that clients have committed beyond the end of a queue, before they hide a message.
    pub(super) fn check_offsets_at_arrival(&mut self, arrival: &Arrival) {
        let overshot_queues = &mut self.consumer_state.overshot_queues;
        if overshot_queues.is_empty() {
            return;
        }
        let key = (Arc::clone(&arrival.topic), arrival.queue);
        let Some(end) = overshot_queues.get(&key).copied().filter(|end| *end <= arrival.queue_offset) else { return };
        overshot_queues.remove(&key);
        let pairs = self.consumer_state.offsets.pairs_of_topic(&arrival.topic);
        let beyond = pairs.filter(|(_, offsets)| offsets.get(&arrival.queue) > Some(&end));
        let corrections = beyond.map(|(pair, _)| (pair.clone(), arrival.queue, end)).collect();
        if let Some(file) = self.apply_corrections(corrections) {
            self.responses.metadata_writes.request_write(file);
        }
    }

    /// Returns the file of the consumer offsets if it is outdated now.
    fn apply_corrections(&mut self, corrections: Vec<Correction>) -> Option<MetadataFile> {
        let (example, ..) = corrections.first()?;
        tracing::warn!(broker = %self.context.label, count = corrections.len(), %example,
            "moved back consumer offsets that lay beyond the end of their queues");
        let state = &mut self.consumer_state;
        for (pair, queue, offset) in &corrections {
            state.offsets.lower(pair, *queue, *offset);
            // A running consumer still has the old offset.
            if !is_system(&pair.group) {
                state.promoted.await_return((pair.clone(), *queue), *offset);
            }
        }
        // A master that has yet to fetch the end of its log will need the higher offsets of its slaves again.
        if self.ha.group.pre_online.as_ref().is_none_or(PreOnline::is_leading) {
            state.offsets.record_rewind(self.context.time.wall, corrections.into_iter().map(|(pair, ..)| pair));
        }
        Some(MetadataFile::offsets(&self.context.config.store))
    }
}

fn find_corrections(offsets: &ConsumerOffsets, view: &View) -> Vec<Correction> {
    // If commits or rollbacks are lost, transactions before the checkpoint are open again.
    let is_checkpoint_void = [TRANSACTION_HALF, TRANSACTION_OP_HALF]
        .into_iter()
        .any(|topic| offsets.get(topic, CHECKPOINT_GROUP, QueueId(0)) > Some(view.queue_end(topic, QueueId(0))));
    let mut corrections = Vec::new();
    for (pair, queues) in offsets.iter() {
        for (&queue, &offset) in queues {
            let limit = match &*pair.group {
                CHECKPOINT_GROUP if is_checkpoint_void => QueueOffset(0),
                // This is the offset of the last processed record, not of the next one.
                REVIVE_GROUP => view.queue_end(&pair.topic, queue) + -1,
                // The deletions that a repair brings back must not be applied twice (`features/lite/journal.rs`).
                _ if *pair.topic == *LITE_JOURNAL && view.may_repair_extend(LITE_JOURNAL, queue) => continue,
                _ => view.queue_end(&pair.topic, queue),
            };
            if offset > limit {
                corrections.push((pair.clone(), queue, limit));
            }
        }
    }
    corrections
}

#[cfg(test)]
mod tests;

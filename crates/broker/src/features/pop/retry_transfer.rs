//! The state of retry transfers, which copy a group's retries to the retry topic that its current consumers read
//! (`handlers/pop/retry_transfer.rs`).
//!
//! A transfer consumes its source like a client. It reads a batch at the group's offset, appends the copies atomically,
//! and commits the offset once they are durable. A crash or a change of master can repeat a retry, but cannot lose one.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, QueueOffset};
use mqcontainer_store::{ReadError, ReadMode, ReadRequest, View};

use super::inflight::GroupQueue;
use super::{AdminChange, Context, PopScanResult, ScanOutput};
use crate::basics::context::BrokerContext;
use crate::basics::scan::Scan;

/// The minimum time between two searches through all groups. An idle broker does not wake up for a search, but makes it
/// with its next housekeeping.
const SEARCH_INTERVAL_MILLIS: i64 = 5_000;

/// Limits of one batch.
const BATCH_MESSAGES_MAX: usize = 32;
const BATCH_BYTES_MAX: usize = 64 << 10;

/// Maximum number of batches whose copies are not durable yet. The search waits at this limit.
const UNCOMMITTED_BATCHES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct RetryTransfers {
    next_search_at: Moment,
    /// The last group that the current search has finished.
    pub searched_to: Option<Arc<str>>,
    pub stage: Stage,
    /// Oldest first.
    uncommitted: VecDeque<CopiedBatch>,
}

#[derive(Debug)]
pub(crate) enum Stage {
    Idle,
    Searching,
    /// A batch of this queue is being read or appended. `None` means that an admin operation has cancelled it.
    Awaiting(Option<GroupQueue>),
    /// The batch has been read, and its copies have yet to be appended.
    Read(GroupQueue, RetryBatch),
}

/// The records in a range of a retry queue.
#[derive(Debug)]
pub(crate) struct RetryBatch {
    pub offsets: Range<QueueOffset>,
    pub records: Vec<Bytes>,
}

#[derive(Debug)]
struct CopiedBatch {
    source: GroupQueue,
    offsets: Range<QueueOffset>,
    /// The end of the copies in the commit log.
    log_end: PhysicalOffset,
}

impl RetryTransfers {
    pub(crate) fn new(now: Moment) -> RetryTransfers {
        let next_search_at = now.plus(SEARCH_INTERVAL_MILLIS);
        RetryTransfers { next_search_at, searched_to: None, stage: Stage::Idle, uncommitted: VecDeque::new() }
    }

    pub(crate) fn start_search_if_due(&mut self, now: Moment) {
        if matches!(self.stage, Stage::Idle) && now >= self.next_search_at {
            self.next_search_at = now.plus(SEARCH_INTERVAL_MILLIS);
            self.searched_to = None;
            self.stage = Stage::Searching;
        }
    }

    /// Returns whether the next step needs no further event.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Searching | Stage::Read(..)) && self.uncommitted.len() < UNCOMMITTED_BATCHES_MAX
    }

    pub(crate) fn has_uncommitted(&self) -> bool {
        !self.uncommitted.is_empty()
    }

    /// Returns the offset of the first retry that has been neither consumed nor copied.
    pub(crate) fn position(&self, source: &GroupQueue, cx: &Context<'_>) -> QueueOffset {
        let copied = self.uncommitted.iter().rfind(|batch| batch.source == *source).map(|batch| batch.offsets.end);
        copied.max(cx.offsets.committed(&source.topic_group, source.id)).unwrap_or_default()
    }

    pub(crate) fn on_read(&mut self, result: Result<RetryBatch, String>, context: &BrokerContext) {
        let Stage::Awaiting(Some(source)) = std::mem::replace(&mut self.stage, Stage::Searching) else { return };
        match result {
            Ok(batch) if batch.offsets.is_empty() => self.postpone(&source, "the next retry cannot be read", context),
            Ok(batch) => self.stage = Stage::Read(source, batch),
            Err(reason) => self.postpone(&source, &reason, context),
        }
    }

    /// `result` has the commit log offset at which the copies of these source offsets end.
    pub(crate) fn on_copied(
        &mut self,
        offsets: Range<QueueOffset>,
        result: Result<PhysicalOffset, String>,
        context: &BrokerContext,
    ) {
        let Stage::Awaiting(Some(source)) = std::mem::replace(&mut self.stage, Stage::Searching) else { return };
        match result {
            Ok(log_end) => self.uncommitted.push_back(CopiedBatch { source, offsets, log_end }),
            Err(reason) => self.postpone(&source, &reason, context),
        }
    }

    /// Leaves a group to the next search, so that it does not delay the others.
    fn postpone(&mut self, source: &GroupQueue, reason: &str, context: &BrokerContext) {
        tracing::warn!(broker = %context.label, topic_group = %source.topic_group, reason,
            "cannot copy retries to the retry topic that the group's consumers now read; will retry");
        self.searched_to = Some(Arc::clone(&source.topic_group.group));
    }

    /// Moves the groups past the batches whose copies end by `durable_end`.
    pub(crate) fn commit(&mut self, durable_end: PhysicalOffset, cx: &mut Context<'_>) {
        while let Some(CopiedBatch { source, offsets, .. }) =
            self.uncommitted.pop_front_if(|it| it.log_end <= durable_end)
        {
            let GroupQueue { topic_group, id } = &source;
            // A consumer of the former kind may have returned and moved the offset.
            if cx.offsets.committed(topic_group, *id).is_some_and(|committed| offsets.contains(&committed)) {
                cx.offsets.commit(cx.broker.time.wall, &topic_group.topic, &topic_group.group, *id, offsets.end);
            }
        }
    }

    /// Forgets the batches whose source was reset or deleted, because their offsets no longer apply.
    pub(crate) fn on_admin_change(&mut self, change: &AdminChange) {
        let is_affected = |source: &GroupQueue| match change {
            AdminChange::Reset { queue, .. } => queue == source,
            AdminChange::TopicDeleted { topic, .. } => *topic == source.topic_group.topic,
            AdminChange::GroupDeleted { group, keeps_offsets } => !keeps_offsets && *group == source.topic_group.group,
            AdminChange::OffsetsDeleted(pair) => pair.group == source.topic_group.group,
            AdminChange::OffsetsReplaced => false,
        };
        self.uncommitted.retain(|batch| !is_affected(&batch.source));
        match &self.stage {
            Stage::Awaiting(Some(source)) if is_affected(source) => self.stage = Stage::Awaiting(None),
            Stage::Read(source, _) if is_affected(source) => self.stage = Stage::Searching,
            _ => {}
        }
    }
}

/// Reads one batch of a retry queue.
#[derive(Debug)]
pub(crate) struct ReadRetries {
    pub run_id: u64,
    pub source: GroupQueue,
    pub from: QueueOffset,
}

impl<E: From<PopScanResult>> Scan<E> for ReadRetries {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let request = ReadRequest {
            topic: &self.source.topic_group.topic,
            queue: self.source.id,
            from: self.from,
            max_messages: BATCH_MESSAGES_MAX,
            max_bytes: BATCH_BYTES_MAX,
            filter: None,
        };
        let read = view.read(&request, read_mode)?;
        let batch = RetryBatch { offsets: self.from..read.next, records: read.messages };
        Ok(E::from(PopScanResult { run_id: self.run_id, output: ScanOutput::Retries(Ok(batch)) }))
    }

    fn failure_event(&self, reason: String) -> E {
        E::from(PopScanResult { run_id: self.run_id, output: ScanOutput::Retries(Err(reason)) })
    }
}

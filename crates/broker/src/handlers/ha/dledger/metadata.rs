//! Replication of topics and consumer groups in a DLedger group. Each change is a record in the commit log, ahead of
//! the messages that depend on it, so it is committed no later than they are. The store dispatches a record (adds it to
//! its consume queue) once it is committed. Every member keeps a topic table and a consumer group table, and saves each
//! table to its own file.
//!
//! - The leader applies a change to its table as pending and appends the record. It responds once the record is
//!   committed. When the record is dispatched, the change becomes final and the file is saved. If the append fails or
//!   the leader steps down, the change is undone.
//! - A follower updates its table and saves the file when the record is dispatched.
//! - A newly elected leader turns the undispatched records into pending changes before it handles a request.
//! - At startup, each table is loaded from its file, and the records after its position (see below) are replayed.
//!
//! The position of a table is a commit log offset, saved as `stateVersion` in the table's file. The table contains
//! every committed change before that offset. An outdated file can therefore be brought up to date as long as the log
//! still has the later records, and retention keeps those records (`Store::retain_from`). A table that was fetched from
//! the leader may also contain later changes. Applying their records again, in order, gives the same result.
//!
//! Members also fetch whole tables from the leader, because the log lacks two things: changes whose records retention
//! has deleted, and the topics and groups that were created before the store was converted from master-slave mode. A
//! member with an empty log must fetch the tables before it may start to replicate at a nonzero offset.
//!
//! A member adopts a fetched table only if its position is at or after that of the local table. It must accept an equal
//! position because, after a conversion from master-slave mode, all members' tables are at position 0 but may differ.
//! The members then adopt the first leader's tables, including any missing topics that this leader recreates from its
//! messages. A fetched table contains no pending changes, so it has nothing uncommitted, even if it comes from an
//! outdated leader.
//!
//! Each member removes the queues of a deleted topic when it dispatches the deletion's record, whether in normal
//! operation or during recovery. Until then the leader accepts no message for the topic, because the message would get
//! a queue offset from a queue that is about to be removed.
//!
//! Invariants:
//! - No change is acknowledged before its record is committed.
//! - A member that does not lead has no pending changes.
//! - The files contain only committed changes.
//!
//! The handlers of requests edit the tables, and this module turns those edits into records.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{Append, Appended, ReadError};
use smallvec::SmallVec;

use super::offsets::{apply_if_offsets_record, init_offsets_position};
use crate::basics::context::BrokerContext;
use crate::basics::durability::Durability;
use crate::basics::error::Error;
use crate::basics::internal_messages::tombstone_message;
use crate::basics::request::RequestId;
use crate::features::ha::HaState;
use crate::features::ha::dledger::metadata_record::{MetadataChange, RECORD_BYTES_MAX};
use crate::features::ha::dledger::replay::{ReplayChunk, ReplayCursor, ReplayedRecord};
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::responses::{GatedBatch, ResponseGate};
use crate::messages::action::{Action, AfterAppend};
use crate::tables::metadata::Metadata;
use crate::tables::metadata::persistence::{MetadataFile, MetadataWrites};
use crate::tables::metadata::table::Table as _;
use crate::tables::metadata::uncommitted::PendingChange;

/// Returns the offset of the oldest change that has not been saved to a metadata file. Retention must keep the log
/// from there on.
pub(crate) fn oldest_unsaved_metadata_change(metadata: &Metadata) -> Option<PhysicalOffset> {
    metadata.uncommitted.unsaved_topics.oldest().into_iter().chain(metadata.uncommitted.unsaved_groups.oldest()).min()
}

/// Handles the result of appending the record of the pending change numbered `sequence`. On success, `responses`
/// are sent once the record is committed. If the append failed, all later appends failed too, so this change and
/// all later ones are undone.
pub(crate) fn on_metadata_change_appended(
    metadata: &mut Metadata,
    now: Millis,
    sequence: u64,
    responses: Vec<(RequestId, Command)>,
    result: Result<Appended, Error>,
) -> GatedBatch {
    let index = metadata.uncommitted.pending.partition_point(|pending| pending.sequence < sequence);
    match result {
        Ok(appended) => {
            if let Some(pending) = metadata.uncommitted.pending.get_mut(index) {
                pending.record_offset = appended.physical_offsets.first().copied();
                if let Some(topic) = &pending.deleted_topic {
                    metadata.uncommitted.being_deleted.insert(Arc::clone(topic), appended.end);
                }
            }
            let durability = Durability { commit: true, ..Durability::default() };
            GatedBatch { responses, gate: ResponseGate::Stored { durability, end: appended.end } }
        }
        Err(error) => {
            undo_changes(metadata, now, index);
            let responses = responses.into_iter().map(|(to, _)| (to, error.to_response())).collect();
            GatedBatch { responses, gate: ResponseGate::Immediate }
        }
    }
}

/// What a dispatched record has deleted.
pub(crate) enum Deleted {
    Topic(Arc<str>),
    Group(Arc<str>),
}

/// Applies a committed record of a metadata change or of consumer offsets. Records must be applied in log order. If
/// the record deletes a topic or group, returns it, and the caller must clear its state in the other features.
///
/// A record may be dispatched again after a restart. A table that already contains the change then skips it, but
/// the record's other effects are repeated.
pub(crate) fn apply_dispatched_record(
    metadata: &mut Metadata,
    consumer_state: &mut ConsumerState,
    ha: &HaState,
    context: &BrokerContext,
    start: PhysicalOffset,
    bytes: &Bytes,
) -> Option<Deleted> {
    if apply_if_offsets_record(consumer_state, ha, context, start, bytes) {
        return None;
    }
    let now = context.time.wall;
    let is_pending = metadata.uncommitted.pending.front().is_some_and(|oldest| oldest.record_offset == Some(start));
    if is_pending {
        metadata.uncommitted.pending.pop_front();
    }
    let (end, change) = parse_change(context, start, bytes)?;
    let deleted_topic = change.deleted_topic().cloned();
    let deleted_group = change.deleted_group().cloned();
    commit_change(metadata, now, (start, end), change, is_pending);
    if let Some(group) = deleted_group {
        // The table can be ahead of this record, and have a new group of the same name.
        return metadata.groups.get(&group).is_none().then_some(Deleted::Group(group));
    }
    let topic = deleted_topic?;
    tracing::info!(broker = %context.label, %topic, "topic deleted");
    // Remove the topic's consumer offsets, unless `adopt_undispatched_changes` has already done so.
    if !metadata.uncommitted.deletions_applied_early.remove(&start) {
        consumer_state.offsets.on_topic_deleted(now, start, &topic);
    }
    Some(Deleted::Topic(topic))
}

/// Turns the undispatched changes in the log into pending changes, as if this member had written them. Called when
/// the member becomes leader. `end` is the end of the log at that time.
pub(crate) fn adopt_undispatched_changes(
    metadata: &mut Metadata,
    consumer_state: &mut ConsumerState,
    ha: &HaState,
    context: &BrokerContext,
    now: Millis,
    records: &[(PhysicalOffset, Bytes)],
    end: PhysicalOffset,
) {
    let dispatched = context.view.dispatched();
    for (start, bytes) in records {
        if apply_if_offsets_record(consumer_state, ha, context, *start, bytes) {
            continue;
        }
        let Some((_, change)) = parse_change(context, *start, bytes) else { continue };
        if let Some(topic) = change.deleted_topic() {
            // The old leader may have recreated the topic after this deletion and stored messages for it. Until
            // they are dispatched, the topic's next queue offsets still come from the queues that are about to be
            // removed. The topic therefore accepts no messages until the log is dispatched up to `end`.
            metadata.uncommitted.being_deleted.insert(Arc::clone(topic), end);
            // Later consumer offset records may belong to a recreated topic, so the deleted topic's consumer
            // offsets are removed now, before those records are applied.
            consumer_state.offsets.on_topic_deleted(now, *start, topic);
            metadata.uncommitted.deletions_applied_early.insert(*start);
        }
        if *start < dispatched {
            // The record was dispatched while the undispatched records were being scanned.
            continue;
        }
        let is_topic = match change {
            MetadataChange::Topic { name, config } if *start >= metadata.topics.committed_position() => {
                metadata.topics.apply_uncommitted(now, &name, config.map(Arc::new));
                true
            }
            MetadataChange::Group { name, entry } if *start >= metadata.groups.committed_position() => {
                metadata.groups.apply_uncommitted(now, &name, entry);
                false
            }
            _ => continue,
        };
        let sequence = metadata.uncommitted.next_sequence;
        metadata.uncommitted.next_sequence += 1;
        metadata.uncommitted.pending.push_back(PendingChange {
            sequence,
            is_topic,
            deleted_topic: None,
            record_offset: Some(*start),
        });
    }
}

/// Returns whether an empty log may start at a nonzero offset. A DLedger member whose log starts there misses the
/// earlier metadata records, so it must first have a leader's tables on disk. Otherwise it could be elected with
/// tables that no leader ever had.
pub(crate) fn has_tables_for_nonzero_start(
    metadata: &Metadata,
    metadata_writes: &MetadataWrites,
    ha: &HaState,
) -> bool {
    let has_leader_copy_on_disk = |file: MetadataFile, is_dirty: bool| {
        metadata.uncommitted.copied_from_leader.contains(&file)
            && !is_dirty
            && !metadata_writes.has_unfinished_write(file)
    };
    ha.log.raft_member.is_none()
        || has_leader_copy_on_disk(MetadataFile::Topics, metadata.topics.is_dirty())
            && has_leader_copy_on_disk(MetadataFile::Groups, metadata.groups.is_dirty())
}

impl HaState {
    /// Returns whether a fetched table, which contains all changes up to `position`, may replace the local one, which
    /// contains all changes up to `own_position`. In DLedger mode, only a follower adopts a table, and only one that is
    /// not older than its own. In other modes, the result is always `true`.
    pub(crate) fn may_adopt_table(&self, position: i64, own_position: PhysicalOffset) -> bool {
        let Some(member) = &self.log.raft_member else { return true };
        member.is_follower() && position >= own_position.0
    }

    /// Returns the highest position that an adopted table may have if this DLedger member has undispatched records. It
    /// must still apply them, because the leader lacks any change whose record is corrupt in the leader's log.
    pub(crate) fn adopted_position_limit(
        &self,
        context: &BrokerContext,
        own_position: PhysicalOffset,
        is_partial: bool,
    ) -> Option<PhysicalOffset> {
        // Only a whole table can stand in for records that have yet to arrive.
        if is_partial {
            return self.log.raft_member.is_some().then_some(own_position);
        }
        let dispatched = context.view.dispatched();
        let has_undispatched_records = dispatched < context.view.log_range().1;
        (self.log.raft_member.is_some() && has_undispatched_records).then(|| dispatched.max(own_position))
    }
}

/// Appends a record for each metadata change that the current event made. The appends are inserted into `actions` at
/// `insert_at`, so that they precede the event's other actions. If any record would exceed the size limit, all of the
/// event's changes are undone and its requests fail.
pub(crate) fn append_metadata_changes(
    metadata: &mut Metadata,
    ha: &HaState,
    context: &BrokerContext,
    now: Millis,
    insert_at: usize,
    actions: &mut Vec<Action>,
) {
    let is_dledger_member = ha.log.raft_member.is_some();
    if !is_dledger_member {
        return;
    }
    let (topics, groups) = (metadata.topics.take_unwritten(), metadata.groups.take_unwritten());
    let responses = std::mem::take(&mut metadata.uncommitted.responses);
    if topics.is_empty() && groups.is_empty() {
        return actions.extend(responses.into_iter().map(|(to, response)| Action::Reply { to, response }));
    }
    let topic_count = topics.len();
    let topics = topics.into_iter().map(|edit| {
        let config = edit.after.map(|topic| (*topic).clone());
        MetadataChange::Topic { name: edit.name, config }
    });
    let groups = groups.into_iter().map(MetadataChange::of_group);
    let changes: Vec<(MetadataChange, Vec<u8>)> = topics
        .chain(groups)
        .map(|change| {
            let body = change.to_body();
            (change, body)
        })
        .collect();
    let limit = RECORD_BYTES_MAX.min(context.config.store.max_message_bytes);
    if let Some((_, body)) = changes.iter().find(|(_, body)| body.len() > limit) {
        // Undoing is safe: only an admin request can produce such a large record, so there is no send in `actions` that
        // relies on a topic created by these changes.
        (0..topic_count).for_each(|_| metadata.topics.undo(now));
        (topic_count..changes.len()).for_each(|_| metadata.groups.undo(now));
        let reason =
            format!("the settings take {} bytes, more than the limit of {limit} bytes for one record", body.len());
        let error = Error::InvalidParameter { reason };
        return actions
            .extend(responses.iter().map(|(to, _)| Action::Reply { to: *to, response: error.to_response() }));
    }
    let (host, last_index) = (context.store_host(), changes.len() - 1);
    let mut responses = Some(responses);
    let mut records = Vec::with_capacity(changes.len());
    for (index, (change, body)) in changes.into_iter().enumerate() {
        let sequence = metadata.uncommitted.next_sequence;
        metadata.uncommitted.next_sequence += 1;
        let deleted_topic = change.deleted_topic().cloned();
        if let Some(topic) = &deleted_topic {
            // `on_metadata_change_appended` replaces the placeholder `i64::MAX` with the end of the appended records.
            metadata.uncommitted.being_deleted.insert(Arc::clone(topic), PhysicalOffset(i64::MAX));
            if metadata.uncommitted.pre_conversion_log_end.is_some() {
                metadata.uncommitted.deleted_pre_conversion_topics.insert(Arc::clone(topic));
            }
        }
        let mut messages = Append { messages: SmallVec::from([change.to_message(now, host, body)]) };
        messages.messages.extend(deleted_topic.as_ref().and_then(|topic| tombstone_message(context, topic)));
        metadata.uncommitted.pending.push_back(PendingChange {
            sequence,
            is_topic: index < topic_count,
            deleted_topic,
            record_offset: None,
        });
        // The responses wait for the last record, whose commit implies that of the earlier ones.
        let responses = if index == last_index { responses.take().unwrap_or_default() } else { Vec::new() };
        records.push(Action::Append { messages, then: AfterAppend::MetadataChange { sequence, responses } });
    }
    actions.splice(insert_at..insert_at, records);
}

/// Undoes pending changes, newest first, until only `remaining_count` remain.
fn undo_changes(metadata: &mut Metadata, now: Millis, remaining_count: usize) {
    while metadata.uncommitted.pending.len() > remaining_count {
        let Some(pending) = metadata.uncommitted.pending.pop_back() else { return };
        if let Some(topic) = pending.deleted_topic {
            metadata.uncommitted.being_deleted.remove(&topic);
        }
        match pending.is_topic {
            true => metadata.topics.undo(now),
            false => metadata.groups.undo(now),
        }
    }
}

/// Undoes all pending changes when this member steps down. Those that get committed are applied again when their
/// records are dispatched.
pub(crate) fn discard_pending_changes(metadata: &mut Metadata, now: Millis) {
    undo_changes(metadata, now, 0);
    metadata.uncommitted.being_deleted.clear();
    metadata.uncommitted.deletions_applied_early.clear();
    (metadata.uncommitted.pre_conversion_log_end, metadata.uncommitted.deleted_pre_conversion_topics) =
        (None, BTreeSet::new());
}

/// Applies a committed change, whose record spans `start..end`, unless the table already contains it. `is_pending` is
/// whether this member has applied it as a pending change.
fn commit_change(
    metadata: &mut Metadata,
    now: Millis,
    (start, end): (PhysicalOffset, PhysicalOffset),
    change: MetadataChange,
    is_pending: bool,
) {
    match change {
        MetadataChange::Topic { name, config } if is_pending || start >= metadata.topics.committed_position() => {
            metadata.topics.commit(now, end, &name, config.map(Arc::new), is_pending);
            metadata.uncommitted.unsaved_topics.record(start);
        }
        MetadataChange::Group { name, entry } if is_pending || start >= metadata.groups.committed_position() => {
            metadata.groups.commit(now, end, &name, entry, is_pending);
            metadata.uncommitted.unsaved_groups.record(start);
        }
        _ => {}
    }
}

/// Returns the end offset of the record at `start` and the change that it holds.
fn parse_change(
    context: &BrokerContext,
    start: PhysicalOffset,
    bytes: &Bytes,
) -> Option<(PhysicalOffset, MetadataChange)> {
    let record = RecordView::parse(bytes, BodyCrc::Trust).ok()?;
    let end = start + i64::try_from(record.bytes.len()).unwrap_or(0);
    match MetadataChange::from_body(record.body) {
        Ok(change) => Some((end, change)),
        Err(error) => {
            // The record was written by a later release, or is a client's message from before the store was used in
            // DLedger mode.
            tracing::error!(broker = %context.label, %start, %error, "cannot parse a topic or group change in the commit log; skipping it");
            None
        }
    }
}

/// Lets topics accept messages again once their deletion has been dispatched. Once the log inherited from master-slave
/// mode has been dispatched, the leader also stops recreating missing topics from their messages (see
/// `recreate_topic`).
pub(crate) fn finish_dispatched_deletions(metadata: &mut Metadata, context: &BrokerContext) {
    let dispatched = context.view.dispatched();
    metadata.uncommitted.being_deleted.retain(|_, until| dispatched < *until);
    metadata.uncommitted.pre_conversion_log_end =
        metadata.uncommitted.pre_conversion_log_end.filter(|until| dispatched < *until);
    if metadata.uncommitted.pre_conversion_log_end.is_none() {
        metadata.uncommitted.deleted_pre_conversion_topics.clear();
    }
}

/// Recreates missing topics from their consume queues. A store that was just converted from master-slave mode may
/// contain messages of topics whose configuration this member, as a slave, never fetched from its master.
pub(crate) fn recreate_topics_from_queues(metadata: &mut Metadata, context: &BrokerContext, now: Millis) {
    let is_converted_store =
        metadata.topics.committed_position() == PhysicalOffset(0) && metadata.topics.is_fully_committed();
    metadata.uncommitted.pre_conversion_log_end = is_converted_store.then(|| context.view.log_range().1);
    if !is_converted_store {
        return;
    }
    for (topic, queues) in context.view.topics_with_queues() {
        recreate_topic(metadata, context, now, &topic, queues.into_iter().max().unwrap_or_default());
    }
}

/// Recreates one missing topic of a converted store, with enough queues to include `highest_queue`. Also used for
/// messages that are dispatched after this member has become leader.
pub(crate) fn recreate_topic(
    metadata: &mut Metadata,
    context: &BrokerContext,
    now: Millis,
    topic: &str,
    highest_queue: QueueId,
) {
    let exists_or_is_internal =
        metadata.topics.get(topic).is_some() || topic_name::is_system(topic) || topic_name::is_lmq(topic);
    if metadata.uncommitted.pre_conversion_log_end.is_none()
        || exists_or_is_internal
        || metadata.uncommitted.deleted_pre_conversion_topics.contains(topic)
    {
        return;
    }
    let queues = (highest_queue.0 + 1).max(i32::try_from(context.config.topics.default_queues).unwrap_or(i32::MAX));
    let (is_ordered, sys_flag) = (false, 0);
    if metadata.topics.get_or_create(now, topic, queues, is_ordered, sys_flag).is_some() {
        tracing::warn!(broker = %context.label, topic, queues, "recreated a missing topic from its messages");
    }
}

/// Returns whether messages that are still being dispatched may belong to topics that are missing from the table.
pub(crate) fn is_recreating_topics(metadata: &Metadata) -> bool {
    metadata.uncommitted.pre_conversion_log_end.is_some()
}

/// Restores the tables and consumer offsets at startup, by applying the log records that are newer than their files.
/// Stops at a record that awaits repair, and leaves the rest to `HaState::metadata_replay`. Blocks on disk I/O.
///
/// # Errors
/// Fails if the log cannot be read.
pub(crate) fn replay_metadata(
    metadata: &mut Metadata,
    consumer_state: &mut ConsumerState,
    ha: &mut HaState,
    context: &BrokerContext,
    now: Millis,
) -> Result<(), ReadError> {
    let end = context.view.log_range().1;
    metadata.topics.enable_undo_log(end);
    metadata.groups.enable_undo_log(end);
    let consumer_offsets_position = init_offsets_position(consumer_state, end);
    let tables_position = metadata.topics.committed_position().min(metadata.groups.committed_position());
    // A deletion that the saved tables already contain must still remove the topic from older offsets.
    let changes_position = tables_position.min(consumer_offsets_position);
    let start = ReplayCursor::at(&context.view, changes_position, consumer_offsets_position)?;
    let mut next = Some(start);
    while let Some(cursor) = next {
        let chunk = cursor.read_chunk(&context.view)?;
        next = chunk.next.filter(|_| !chunk.must_wait);
        apply_replay_chunk(metadata, consumer_state, ha, context, now, chunk);
    }
    if ha.metadata_replay.is_some() {
        tracing::warn!(broker = %context.label, "a record of topics, groups or consumer offsets awaits repair; until then, this member neither leads nor serves newer messages");
    }
    Ok(())
}

/// Applies a part of the startup replay, and schedules the rest.
pub(crate) fn apply_replay_chunk(
    metadata: &mut Metadata,
    consumer_state: &mut ConsumerState,
    ha: &mut HaState,
    context: &BrokerContext,
    now: Millis,
    chunk: ReplayChunk,
) {
    ha.metadata_replay = chunk.remainder(context.time.steady);
    for ReplayedRecord { start, bytes } in chunk.records {
        if apply_if_offsets_record(consumer_state, ha, context, start, &bytes) {
            continue;
        }
        let Some((end, change)) = parse_change(context, start, &bytes) else { continue };
        if let Some(topic) = change.deleted_topic() {
            consumer_state.offsets.on_topic_deleted(now, start, topic);
        }
        let is_pending = false;
        commit_change(metadata, now, (start, end), change, is_pending);
    }
}

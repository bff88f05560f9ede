//! Topics and groups of a DLedger group: each change is a record of the log, committed with what depends on it and before it.
//!
//! ```text
//! leader:  request -> table + step -> record, before the message that needs it -> committed: whoever asked is answered
//!                       '-- not stored, or leads no more: the step is undone     '-> dispatched: the step is settled, the file follows
//! member:  record dispatched ---------------------------------------------------------------> table, the file follows
//! elected: the records that are not dispatched yet are steps before the first request comes
//! start:   table of the file + the records behind its position
//! ```
//!
//! The position of a table is the state version in its file: every committed change before it is in the table, none behind it is. So it does not
//! matter how old the file is, as long as the log still has what comes behind; files of the log that it needs are kept (`Store::retain_from`).
//!
//! What wins: the log. A whole table that a member copies from a leader counts only when its position is not before the own one; it
//! holds no steps, so it holds nothing that is not committed, however old the leader is. Copies are needed for what is not in the log: the
//! tables of a directory that was a master's or a slave's (position 0), and changes whose records retention has deleted; an empty member takes no
//! log that begins late before it has them. At the same position the copy wins: all members end with the tables of the one that was elected. So of
//! a directory that was a master's everything is there that the first leader's file had, and topics of its messages besides.
//!
//! A deleted topic loses its queues where its record is dispatched, on each member, in recovery too. Until then its leader
//! takes no message for it, or numbers would be given from a queue that is about to go.
//!
//! Invariants: nothing of a table is acknowledged before its record is committed; the steps of a member that does not lead are none; the file
//! holds only what is committed. Must not know: what a request means.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::smallvec;

use crate::broker::engine::action::{Action, AfterAppend};
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::RequestId;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::broker::ha::dledger::handler::offsets::{advance_offsets_position, apply_offsets, init_offsets_position};
use crate::broker::ha::dledger::metadata_record::{MetadataChange, RECORD_BYTES_MAX};
use crate::broker::metadata::Catalogue;
use crate::broker::metadata::handler::tombstone;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::metadata::table::Table as _;
use crate::broker::metadata::uncommitted::PendingChange;
use crate::broker::responses::waiters::Durability;
use crate::broker::responses::{GatedResponse, ResponseGate};
use crate::protocol::command::Command;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name;
use crate::store::{Append, Appended, ReadError, ReadMode};

impl Core {
    /// The oldest change that is in no file but the log: the log must keep it.
    #[must_use]
    pub fn oldest_unsaved_metadata_change(&self) -> Option<PhysicalOffset> {
        self.metadata
            .uncommitted
            .unsaved_topics
            .oldest()
            .into_iter()
            .chain(self.metadata.uncommitted.unsaved_groups.oldest())
            .min()
    }

    /// The record of a change is in the log, or not: then neither is any behind it, and none of them has ever been.
    pub(in crate::broker) fn on_metadata_change_appended(
        &mut self,
        now: Millis,
        sequence: u64,
        responses: Vec<(RequestId, Command)>,
        result: Result<Appended, Error>,
        actions: &mut Vec<Action>,
    ) {
        let index = self.metadata.uncommitted.pending.partition_point(|pending| pending.sequence < sequence);
        match result {
            Ok(appended) => {
                if let Some(pending) = self.metadata.uncommitted.pending.get_mut(index) {
                    pending.record_offset = appended.physical.first().copied();
                    if let Some(topic) = &pending.deleted_topic {
                        self.metadata.uncommitted.being_deleted.insert(Arc::clone(topic), appended.end);
                    }
                }
                let goal = Durability { commit: true, ..Durability::default() };
                let after = ResponseGate::Stored { durability: goal, end: appended.end };
                for (to, response) in responses {
                    self.respond(to, GatedResponse { response, gate: after }, actions);
                }
            }
            Err(error) => {
                undo_changes(&mut self.metadata, now, index);
                actions
                    .extend(responses.iter().map(|(to, _)| Action::Reply { to: *to, response: error.to_response() }));
            }
        }
    }

    /// Records that are committed, in log order. What they do besides the tables they do again after a restart.
    pub(in crate::broker) fn on_metadata_changes_dispatched(
        &mut self,
        now: Millis,
        records: &[(PhysicalOffset, Bytes)],
        actions: &mut Vec<Action>,
    ) {
        for (start, bytes) in records {
            if apply_offsets(&mut self.consumption, &self.ha, &self.turn, *start, bytes) {
                continue;
            }
            let is_pending =
                self.metadata.uncommitted.pending.front().is_some_and(|oldest| oldest.record_offset == Some(*start));
            if is_pending {
                self.metadata.uncommitted.pending.pop_front();
            }
            let Some((end, change)) = read_change(&self.turn, *start, bytes) else { continue };
            let deleted_topic = change.deleted_topic().cloned();
            commit_change(&mut self.metadata, now, (*start, end), change, is_pending);
            if let Some(topic) = deleted_topic {
                tracing::info!(broker = %self.turn.identity, %topic, "topic deleted");
                self.consumption.offsets.on_topic_deleted(now, *start, &topic);
                self.clear_topic_state(&topic, actions);
            }
        }
        advance_offsets_position(&mut self.consumption, &self.turn);
        reopen_deleted_topics(&mut self.metadata, &self.turn);
    }

    /// The log becomes this member's own, from `end` on: what it has of changes that are not dispatched are steps from now on, as if it had written
    /// them itself.
    pub fn adopt_undispatched_changes(
        &mut self,
        now: Millis,
        records: &[(PhysicalOffset, Bytes)],
        end: PhysicalOffset,
    ) {
        let dispatched = self.turn.view.dispatched();
        for (start, bytes) in records {
            if apply_offsets(&mut self.consumption, &self.ha, &self.turn, *start, bytes) {
                continue;
            }
            let Some((_, change)) = read_change(&self.turn, *start, bytes) else { continue };
            if let Some(topic) = change.deleted_topic() {
                // The old leader may have sent to a topic of that name since, and those messages were counted with the queue that goes.
                self.metadata.uncommitted.being_deleted.insert(Arc::clone(topic), end);
            }
            if *start < dispatched {
                // While they were looked through.
                continue;
            }
            let is_topic = match change {
                MetadataChange::Topic { name, config } if *start >= self.metadata.topics.committed_position() => {
                    self.metadata.topics.apply_uncommitted(now, &name, config.map(Arc::new));
                    true
                }
                MetadataChange::Group { name, entry } if *start >= self.metadata.groups.committed_position() => {
                    self.metadata.groups.apply_uncommitted(now, &name, entry);
                    false
                }
                _ => continue,
            };
            let sequence = self.metadata.uncommitted.next_sequence;
            self.metadata.uncommitted.next_sequence += 1;
            self.metadata.uncommitted.pending.push_back(PendingChange {
                sequence,
                is_topic,
                deleted_topic: None,
                record_offset: Some(*start),
            });
        }
    }

    /// Whether an empty log may begin elsewhere than at its beginning: what it then lacks of changes of the tables is in a leader's tables, and those
    /// are on disk here. Without them this member could be elected with tables that nobody has ever had.
    #[must_use]
    pub fn may_start_log_at_later_offset(&self) -> bool {
        let is_safe = |file: ConfigFile, is_dirty: bool| {
            self.metadata.uncommitted.copied.contains(&file) && !is_dirty && !self.responses.files.is_writing(file)
        };
        self.ha.log.member.is_none()
            || is_safe(ConfigFile::Topics, self.metadata.topics.is_dirty())
                && is_safe(ConfigFile::Groups, self.metadata.groups.is_dirty())
    }
}

impl Leadership {
    /// Whether a copy of a table that holds everything up to `position` may take the place of one that holds everything up to `own`.
    pub(in crate::broker) fn may_adopt_table(&self, position: i64, own_position: PhysicalOffset) -> bool {
        let Some(member) = &self.log.member else { return true };
        member.is_follower() && position >= own_position.0
    }
}

/// The records of what an event has changed go into the log before anything else that it wants, from `at` in its actions on.
pub(in crate::broker) fn append_metadata_changes(
    catalogue: &mut Catalogue,
    leadership: &Leadership,
    turn: &Turn,
    now: Millis,
    insert_at: usize,
    actions: &mut Vec<Action>,
) {
    if leadership.log.member.is_none() {
        return;
    }
    let (topics, groups) = (catalogue.topics.take_unwritten(), catalogue.groups.take_unwritten());
    let responses = std::mem::take(&mut catalogue.uncommitted.responses);
    if topics.is_empty() && groups.is_empty() {
        return actions.extend(responses.into_iter().map(|(to, response)| Action::Reply { to, response }));
    }
    let topic_count = topics.len();
    let topics = topics.into_iter().map(|step| {
        let config = step.after.map(|topic| (*topic).clone());
        MetadataChange::Topic { name: step.name, config }
    });
    let groups = groups.into_iter().map(|step| MetadataChange::Group { name: step.name, entry: step.after });
    let changes: Vec<(MetadataChange, Vec<u8>)> = topics
        .chain(groups)
        .map(|change| {
            let body = change.to_body();
            (change, body)
        })
        .collect();
    let limit = RECORD_BYTES_MAX.min(turn.config.store.max_message_bytes);
    if let Some((_, body)) = changes.iter().find(|(_, body)| body.len() > limit) {
        // Only what an operator asks for can be so long, and nothing else depends on it.
        (0..topic_count).for_each(|_| catalogue.topics.undo(now));
        (topic_count..changes.len()).for_each(|_| catalogue.groups.undo(now));
        let reason = format!("{} bytes of settings are too many for one record, the limit is {limit}", body.len());
        let refused = Error::InvalidParameter { reason };
        return actions
            .extend(responses.iter().map(|(to, _)| Action::Reply { to: *to, response: refused.to_response() }));
    }
    let (host, last) = (turn.store_host(), changes.len() - 1);
    let mut responses = Some(responses);
    let mut records = Vec::with_capacity(changes.len());
    for (index, (change, body)) in changes.into_iter().enumerate() {
        let sequence = catalogue.uncommitted.next_sequence;
        catalogue.uncommitted.next_sequence += 1;
        let deleted_topic = change.deleted_topic().cloned();
        if let Some(topic) = &deleted_topic {
            catalogue.uncommitted.being_deleted.insert(Arc::clone(topic), PhysicalOffset(i64::MAX));
            if catalogue.uncommitted.inherited_log_end.is_some() {
                catalogue.uncommitted.deleted_inherited_topics.insert(Arc::clone(topic));
            }
        }
        let mut messages = Append { messages: smallvec![change.to_message(now, host, body)] };
        messages.messages.extend(deleted_topic.as_ref().and_then(|topic| tombstone::message(turn, topic)));
        catalogue.uncommitted.pending.push_back(PendingChange {
            sequence,
            is_topic: index < topic_count,
            deleted_topic,
            record_offset: None,
        });
        let responses = if index == last { responses.take().unwrap_or_default() } else { Vec::new() };
        records.push(Action::Append { messages, then: AfterAppend::MetadataChange { sequence, responses } });
    }
    actions.splice(insert_at..insert_at, records);
}

/// Takes changes back, down to so many.
fn undo_changes(catalogue: &mut Catalogue, now: Millis, down_to: usize) {
    while catalogue.uncommitted.pending.len() > down_to {
        let Some(pending) = catalogue.uncommitted.pending.pop_back() else { return };
        if let Some(topic) = pending.deleted_topic {
            catalogue.uncommitted.being_deleted.remove(&topic);
        }
        match pending.is_topic {
            true => catalogue.topics.undo(now),
            false => catalogue.groups.undo(now),
        }
    }
}

/// This member leads no more: what is committed of its changes comes with the log.
pub(super) fn discard_pending_changes(catalogue: &mut Catalogue, now: Millis) {
    undo_changes(catalogue, now, 0);
    catalogue.uncommitted.being_deleted.clear();
    (catalogue.uncommitted.inherited_log_end, catalogue.uncommitted.deleted_inherited_topics) = (None, BTreeSet::new());
}

fn commit_change(
    catalogue: &mut Catalogue,
    now: Millis,
    (start, end): (PhysicalOffset, PhysicalOffset),
    change: MetadataChange,
    is_pending: bool,
) {
    match change {
        MetadataChange::Topic { name, config } if is_pending || start >= catalogue.topics.committed_position() => {
            catalogue.topics.commit(now, end, &name, config.map(Arc::new), is_pending);
            catalogue.uncommitted.unsaved_topics.record(start);
        }
        MetadataChange::Group { name, entry } if is_pending || start >= catalogue.groups.committed_position() => {
            catalogue.groups.commit(now, end, &name, entry, is_pending);
            catalogue.uncommitted.unsaved_groups.record(start);
        }
        _ => {}
    }
}

fn read_change(turn: &Turn, start: PhysicalOffset, bytes: &Bytes) -> Option<(PhysicalOffset, MetadataChange)> {
    let record = RecordView::parse(bytes, BodyCrc::Trust).ok()?;
    let end = start + i64::try_from(record.bytes.len()).unwrap_or(0);
    match MetadataChange::from_body(record.body) {
        Ok(change) => Some((end, change)),
        Err(error) => {
            // Of a later version, or somebody's message from before the directory was a member's.
            tracing::error!(broker = %turn.identity, %start, %error, "a change of topics or groups cannot be read");
            None
        }
    }
}

/// Topics whose deletion is through take messages again.
pub(in crate::broker) fn reopen_deleted_topics(catalogue: &mut Catalogue, turn: &Turn) {
    let dispatched = turn.view.dispatched();
    catalogue.uncommitted.being_deleted.retain(|_, until| dispatched < *until);
    catalogue.uncommitted.inherited_log_end =
        catalogue.uncommitted.inherited_log_end.filter(|until| dispatched < *until);
    if catalogue.uncommitted.inherited_log_end.is_none() {
        catalogue.uncommitted.deleted_inherited_topics.clear();
    }
}

/// A directory that was a master's until now may hold messages of topics that this member never copied: they are made again from them.
pub(super) fn recreate_topics_from_queues(catalogue: &mut Catalogue, turn: &Turn, now: Millis) {
    let is_new = catalogue.topics.committed_position() == PhysicalOffset(0) && catalogue.topics.is_fully_committed();
    catalogue.uncommitted.inherited_log_end = is_new.then(|| turn.view.log_range().1);
    if !is_new {
        return;
    }
    for (topic, queues) in turn.view.topics_with_queues() {
        recreate_topic(catalogue, turn, now, &topic, queues.into_iter().max().unwrap_or_default());
    }
}

/// The same for a message that is dispatched later.
pub(in crate::broker) fn recreate_topic(
    catalogue: &mut Catalogue,
    turn: &Turn,
    now: Millis,
    topic: &str,
    highest_queue: QueueId,
) {
    let is_known = catalogue.topics.get(topic).is_some() || topic_name::is_system(topic) || topic_name::is_lmq(topic);
    if catalogue.uncommitted.inherited_log_end.is_none()
        || is_known
        || catalogue.uncommitted.deleted_inherited_topics.contains(topic)
    {
        return;
    }
    let queues = (highest_queue.0 + 1).max(i32::try_from(turn.config.topics.default_queues).unwrap_or(i32::MAX));
    if catalogue.topics.get_or_create(now, topic, queues, false, 0).is_some() {
        tracing::warn!(broker = %turn.identity, topic, queues, "topic made again from its messages");
    }
}

/// Whether messages may have topics that no table knows.
pub(in crate::broker) fn is_recreating_topics(catalogue: &Catalogue) -> bool {
    catalogue.uncommitted.inherited_log_end.is_some()
}

/// The tables as they were when this member ended, and what the log has behind that. Blocks.
///
/// # Errors
/// When the log cannot be read.
pub(in crate::broker) fn replay_metadata(
    catalogue: &mut Catalogue,
    consumption: &mut Consumption,
    leadership: &Leadership,
    turn: &Turn,
    now: Millis,
) -> Result<(), ReadError> {
    let end = turn.view.log_range().1;
    catalogue.topics.enable_undo_log(end);
    catalogue.groups.enable_undo_log(end);
    let offsets = init_offsets_position(consumption, end);
    let tables = catalogue.topics.committed_position().min(catalogue.groups.committed_position());
    let mut records = record_offsets_from(turn, topic_name::DLEDGER_TABLES, tables)?;
    records.extend(record_offsets_from(turn, topic_name::DLEDGER_OFFSETS, offsets)?);
    records.sort();
    for start in records {
        let Some(record) = turn.view.record_at(start, ReadMode::Blocking)? else { continue };
        if apply_offsets(consumption, leadership, turn, start, &record) {
            continue;
        }
        let Some((end, change)) = read_change(turn, start, &record) else { continue };
        if let Some(topic) = change.deleted_topic() {
            consumption.offsets.on_topic_deleted(now, start, topic);
        }
        commit_change(catalogue, now, (start, end), change, false);
    }
    Ok(())
}

/// Where the records of such a topic stand that begin at a place of the log or behind it.
fn record_offsets_from(turn: &Turn, topic: &str, position: PhysicalOffset) -> Result<Vec<PhysicalOffset>, ReadError> {
    let unit = |queue_offset| turn.view.queue_unit(topic, QueueId(0), QueueOffset(queue_offset), ReadMode::Blocking);
    let range = turn.view.queue_range(topic, QueueId(0));
    let (mut low, mut high) = (range.min.0, range.max.0);
    while low < high {
        let middle = low + (high - low) / 2;
        match unit(middle)?.is_none_or(|unit| unit.physical < position) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    let units = (low..range.max.0).filter_map(|queue_offset| unit(queue_offset).transpose());
    units.map(|unit| Ok(unit?.physical)).collect()
}

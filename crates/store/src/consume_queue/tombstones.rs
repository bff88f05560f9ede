//! Topic tombstones: records that mark where in the commit log a topic was deleted.
//!
//! Timers, delayed messages and half messages wait in system topics, so they survive the deletion of their topic's
//! queues. The deletion therefore appends a tombstone: a message of `TOPIC_TOMBSTONES` whose body is the topic's
//! name. A waiting message that precedes a tombstone of its topic is never delivered. Unlike other waiting messages, it
//! is not copied to the end of the log when its log file expires. Tombstones are replicated with the log, and retention
//! deletes a tombstone only after all records before it.
//!
//! A replica also deletes the topic's queues when it dispatches the tombstone (processes it to build the consume
//! queues). It cannot rely on its copy of the topic table to notice the deletion: a topic that is deleted and recreated
//! between two metadata syncs never disappears from that table. In Controller mode, the master does the same.

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::RecordView;
use parking_lot::Mutex;

use super::queue::OffsetSource;
use super::table::QueueTable;
use crate::commit_log::segments::CommitLog;
use crate::options::Options;
use crate::record::corruption;

/// Maximum number of tombstones kept in memory. If more are written within the retention time, the oldest are dropped.
const TOMBSTONES_MAX: usize = 200_000;

/// Returns the topic that a tombstone names, or `None` if the record is corrupt.
pub(crate) fn deleted_topic<'r>(tombstone: &RecordView<'r>) -> Option<&'r str> {
    str::from_utf8(tombstone.body).ok().filter(|_| !corruption::is_lost_message_placeholder(tombstone))
}

/// Removes the queues of a tombstone's topic, if it has any. Returns the topic and the number of entries that its
/// queues held in memory. The caller must schedule the deletion of the files.
pub(crate) fn remove_topic_queues(
    options: &Options,
    queues: &QueueTable,
    tombstone: &RecordView<'_>,
    offset_source: OffsetSource,
) -> Option<(String, usize)> {
    // If this store wrote the tombstone (`OffsetSource::Local`), it deleted the queues at that time. Any queues that it
    // has now belong to a recreated topic. The exception is Controller mode (`may_truncate_committed`), where the master
    // keeps the queues until now, because a failover may discard an unconfirmed tombstone.
    let is_already_applied = offset_source == OffsetSource::Local && !options.may_truncate_committed;
    let topic = deleted_topic(tombstone).filter(|topic| !is_already_applied && queues.has_topic(topic))?;
    Some((topic.to_owned(), queues.remove_during_dispatch(topic, offset_source)))
}

/// The tombstones that have been dispatched.
#[derive(Default)]
pub(crate) struct Tombstones(Mutex<State>);

#[derive(Default)]
struct State {
    /// Position and topic of each tombstone, in log order.
    all: VecDeque<(PhysicalOffset, Arc<str>)>,
    /// Position of the newest tombstone of each topic.
    newest: HashMap<Arc<str>, PhysicalOffset>,
    /// The end of the log when this store became leader (master). The records before this offset come from an earlier
    /// leader, and may include tombstones that are not dispatched yet.
    previous_leader_log_end: PhysicalOffset,
}

impl Tombstones {
    /// Adds a dispatched tombstone and drops those before `log_start`.
    pub(crate) fn add(&self, record: &RecordView<'_>, log_start: PhysicalOffset) {
        if let Some(topic) = deleted_topic(record) {
            self.0.lock().add(record.physical_offset, topic.into(), log_start);
        }
    }

    /// Returns the position of a topic's newest tombstone, or 0 if it has none.
    pub(crate) fn newest(&self, topic: &str) -> PhysicalOffset {
        self.0.lock().newest.get(topic).copied().unwrap_or_default()
    }

    /// Returns the position of each topic's newest tombstone.
    pub(crate) fn all(&self) -> Vec<(Arc<str>, PhysicalOffset)> {
        self.0.lock().newest.iter().map(|(topic, position)| (Arc::clone(topic), *position)).collect()
    }

    /// Returns whether `topic` was deleted after `position`, or `None` if an undispatched record may say so.
    pub(crate) fn is_deleted_after(&self, log: &CommitLog, topic: &str, position: PhysicalOffset) -> Option<bool> {
        self.0.lock().is_deleted_after(topic, position, log.dispatched())
    }

    /// Records that this store became leader when the log ended at `end`.
    pub(crate) fn set_previous_leader_log_end(&self, end: PhysicalOffset) {
        self.0.lock().previous_leader_log_end = end;
    }

    /// Forgets the tombstones at or after `end`, after the log was truncated there.
    pub(crate) fn truncate(&self, end: PhysicalOffset) {
        self.0.lock().truncate(end);
    }
}

impl State {
    fn add(&mut self, position: PhysicalOffset, topic: Arc<str>, log_start: PhysicalOffset) {
        // A repaired tombstone arrives late, and may be known already.
        let Err(index) = self.all.binary_search_by_key(&position, |(position, _)| *position) else { return };
        let newest = self.newest.entry(Arc::clone(&topic)).or_default();
        *newest = position.max(*newest);
        self.all.insert(index, (position, topic));
        loop {
            let is_full = self.all.len() > TOMBSTONES_MAX;
            let Some((position, topic)) = self.all.pop_front_if(|(oldest, _)| is_full || *oldest < log_start) else {
                break;
            };
            if self.newest.get(&topic) == Some(&position) {
                self.newest.remove(&topic);
            }
        }
    }

    fn truncate(&mut self, end: PhysicalOffset) {
        self.previous_leader_log_end = self.previous_leader_log_end.min(end);
        self.all.retain(|(position, _)| *position < end);
        self.newest = self.all.iter().map(|(position, topic)| (Arc::clone(topic), *position)).collect();
    }

    fn is_deleted_after(&self, topic: &str, position: PhysicalOffset, dispatched: PhysicalOffset) -> Option<bool> {
        let is_deleted = self.newest.get(topic).is_some_and(|tombstone| position < *tombstone);
        (is_deleted || self.previous_leader_log_end <= dispatched.max(position)).then_some(is_deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns, for each position, whether topic "t" was deleted after it. The log is dispatched up to position 300.
    fn deleted_after_each(state: &State, positions: [i64; 3]) -> [Option<bool>; 3] {
        positions.map(|position| state.is_deleted_after("t", PhysicalOffset(position), PhysicalOffset(300)))
    }

    #[test]
    fn truncation_restores_the_previous_tombstone_and_retention_forgets_it() {
        let mut state = State::default();
        for position in [100, 200] {
            state.add(PhysicalOffset(position), "t".into(), PhysicalOffset(0));
        }
        assert_eq!(deleted_after_each(&state, [50, 150, 250]), [true, true, false].map(Some));
        state.truncate(PhysicalOffset(200));
        assert_eq!(deleted_after_each(&state, [50, 150, 250]), [true, false, false].map(Some));
        state.add(PhysicalOffset(200), "u".into(), PhysicalOffset(101));
        assert_eq!((state.all.len(), state.newest.len()), (1, 1));
    }

    #[test]
    fn deletion_is_unknown_until_the_previous_leaders_log_is_dispatched() {
        let mut state = State { previous_leader_log_end: PhysicalOffset(400), ..State::default() };
        state.add(PhysicalOffset(100), "t".into(), PhysicalOffset(0));
        assert_eq!(deleted_after_each(&state, [50, 150, 400]), [Some(true), None, Some(false)]);
    }
}

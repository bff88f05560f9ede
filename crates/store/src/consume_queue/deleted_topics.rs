//! The list of deleted topics whose messages are still in the commit log.
//!
//! Recovery rebuilds consume queues from the log, so it would restore a deleted topic, and a recreated topic would
//! start with old messages. The store therefore keeps the file `deletedTopics`. Each line holds the log's end offset
//! and newest store time at the moment of a deletion, followed by the topic. Java and older releases ignore the file.
//!
//! The list is saved before the deletion is acknowledged ([`crate::Store::deletion_persister`]) and before a
//! queue directory is deleted. A topic stays listed until retention has deleted its messages, or until newer deletions
//! displace it (`TOPICS_MAX`).

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::Arc;

use hashbrown::HashMap;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::topic_name::is_retry;
use parking_lot::Mutex;

use crate::error::Error;
use crate::files::faults::read_if_exists;
use crate::files::layout;

/// Maximum number of listed topics. Each takes about 60 bytes of a file that is rewritten in full. Beyond the limit,
/// the oldest deletions are dropped. That is normally harmless, because recovery replays only the recent part of the
/// log and so does not reach the messages of those topics.
const TOPICS_MAX: usize = 10_000;

/// The point in the log up to which a topic's messages are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DeletionPoint {
    /// End of the log at the time of the deletion.
    end: PhysicalOffset,
    /// Store time of the log's newest message at the deletion. `end` alone is not enough: if a Java broker or a crash
    /// has since shortened the log, messages written after the deletion can lie before `end`.
    newest_store_time: Millis,
}

/// The in-memory state of the `deletedTopics` file.
pub(crate) struct DeletedTopics {
    path: PathBuf,
    state: Mutex<State>,
    /// Serializes writes to the file.
    write_lock: Mutex<()>,
}

#[derive(Default)]
struct State {
    topics: HashMap<String, DeletionPoint>,
    is_dirty: bool,
}

impl DeletedTopics {
    /// Loads the list from disk.
    pub(crate) fn load(disk: &dyn Disk, path: PathBuf) -> Result<DeletedTopics, Error> {
        let content = read_if_exists(disk, &path)?.unwrap_or_default();
        let topics = String::from_utf8_lossy(&content).lines().filter_map(parse).collect();
        let state = Mutex::new(State { topics, is_dirty: false });
        Ok(DeletedTopics { path, state, write_lock: Mutex::default() })
    }

    /// Records the deletion of a topic, which covers its messages before `end` that were stored no later than `time`.
    pub(crate) fn add(&self, topic: &str, end: PhysicalOffset, time: Millis) {
        let mut state = self.state.lock();
        state.topics.insert(topic.to_owned(), DeletionPoint { end, newest_store_time: time });
        state.is_dirty = true;
        if state.topics.len() > TOPICS_MAX {
            // The retry topics of expiring groups come and go all the time, and must not displace all other topics.
            let drops_retry_topic = state.topics.keys().filter(|topic| is_retry(topic)).count() > TOPICS_MAX / 2;
            let candidates = state.topics.iter().filter(|(topic, _)| !drops_retry_topic || is_retry(topic));
            let oldest = candidates.min_by_key(|(_, deletion)| deletion.end).map(|(topic, _)| topic.clone());
            state.topics.retain(|topic, _| Some(topic) != oldest.as_ref());
        }
    }

    /// Returns whether the topic's message with this position and store time was deleted with the topic.
    pub(crate) fn covers(&self, topic: &str, position: PhysicalOffset, store_time: Millis) -> bool {
        let deletion = self.state.lock().topics.get(topic).copied();
        deletion.is_some_and(|deletion| position < deletion.end && store_time <= deletion.newest_store_time)
    }

    /// Returns the end of the log at a topic's deletion, or 0 if it is not listed.
    pub(crate) fn end_of(&self, topic: &str) -> PhysicalOffset {
        self.state.lock().topics.get(topic).map(|deletion| deletion.end).unwrap_or_default()
    }

    /// Returns the end of the log at each topic's deletion.
    pub(crate) fn all(&self) -> Vec<(Arc<str>, PhysicalOffset)> {
        self.state.lock().topics.iter().map(|(topic, deletion)| (topic.as_str().into(), deletion.end)).collect()
    }

    /// Returns the topics whose deletion point is at or after `position`.
    pub(crate) fn deleted_since(&self, position: PhysicalOffset) -> Vec<String> {
        let state = self.state.lock();
        let later_deletions = state.topics.iter().filter(|(_, deletion)| deletion.end >= position);
        later_deletions.map(|(topic, _)| topic.clone()).collect()
    }

    /// Lowers deletion points to `end` after a truncation, so that they do not cover messages written afterwards.
    pub(crate) fn truncate(&self, end: PhysicalOffset) {
        let mut state = self.state.lock();
        let State { topics, is_dirty } = &mut *state;
        for deletion in topics.values_mut().filter(|deletion| deletion.end > end) {
            deletion.end = end;
            *is_dirty = true;
        }
    }

    /// Saves the list if it has changed, dropping topics that have no messages at or after `log_start`.
    pub(crate) fn save(&self, disk: &dyn Disk, log_start: PhysicalOffset) -> Result<(), Error> {
        let _write_guard = self.write_lock.lock();
        let content = {
            let mut state = self.state.lock();
            if !std::mem::take(&mut state.is_dirty) {
                return Ok(());
            }
            state.topics.retain(|_, deletion| deletion.end > log_start);
            state.to_text()
        };
        disk.replace(&self.path, content.as_bytes(), None).map_err(|error| {
            self.state.lock().is_dirty = true;
            Error::io("write", &self.path)(error)
        })
    }
}

impl State {
    fn to_text(&self) -> String {
        let mut topics: Vec<_> = self.topics.iter().collect();
        topics.sort_by_key(|(topic, _)| *topic);
        topics.iter().fold(String::new(), |mut text, (topic, DeletionPoint { end, newest_store_time: time })| {
            let _write_result = writeln!(text, "{end} {time} {topic}");
            text
        })
    }
}

/// Parses one line. Returns `None` if it is malformed.
fn parse(line: &str) -> Option<(String, DeletionPoint)> {
    let mut fields = line.splitn(3, ' ');
    let (end, time) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let topic = fields.next().filter(|topic| layout::check_topic(topic).is_ok())?;
    Some((topic.to_owned(), DeletionPoint { end: PhysicalOffset(end), newest_store_time: Millis(time) }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_env::SystemDisk;

    fn is_deleted(deletions: &DeletedTopics, topic: &str, position: i64, store_time: i64) -> bool {
        deletions.covers(topic, PhysicalOffset(position), Millis(store_time))
    }

    #[test]
    fn deletions_survive_a_restart_until_their_messages_expire() {
        let dir = tempfile::tempdir().unwrap();
        let load = || DeletedTopics::load(&SystemDisk, dir.path().join("deletedTopics")).unwrap();
        let deletions = load();
        deletions.add("a b", PhysicalOffset(100), Millis(7));
        deletions.add("c", PhysicalOffset(200), Millis(9));
        deletions.save(&SystemDisk, PhysicalOffset(0)).unwrap();
        let deletions = load();
        assert_eq!(
            [(99, 7), (100, 7), (99, 8)]
                .map(|(position, store_time)| is_deleted(&deletions, "a b", position, store_time)),
            [true, false, false]
        );
        assert_eq!(deletions.deleted_since(PhysicalOffset(101)), ["c"]);
        deletions.add("d", PhysicalOffset(300), Millis(9));
        deletions.save(&SystemDisk, PhysicalOffset(100)).unwrap();
        assert_eq!(load().deleted_since(PhysicalOffset(0)).len(), 2);
    }

    #[test]
    fn truncation_lowers_the_deletion_point() {
        let deletions = DeletedTopics::load(&SystemDisk, PathBuf::from("/nowhere")).unwrap();
        deletions.add("a", PhysicalOffset(100), Millis(7));
        deletions.truncate(PhysicalOffset(50));
        assert_eq!([49, 50].map(|at| is_deleted(&deletions, "a", at, 7)), [true, false]);
    }

    #[test]
    fn retry_topics_do_not_displace_other_topics() {
        let deletions = DeletedTopics::load(&SystemDisk, PathBuf::from("/nowhere")).unwrap();
        deletions.add("orders", PhysicalOffset(1), Millis(7));
        (0..TOPICS_MAX)
            .zip(2..)
            .for_each(|(n, end)| deletions.add(&format!("%RETRY%{n}"), PhysicalOffset(end), Millis(7)));
        assert_eq!(["orders", "%RETRY%0", "%RETRY%1"].map(|topic| deletions.end_of(topic).0), [1, 0, 3]);
    }

    #[test]
    fn the_oldest_deletions_are_dropped_at_the_limit() {
        let deletions = DeletedTopics::load(&SystemDisk, PathBuf::from("/nowhere")).unwrap();
        let count = i64::try_from(TOPICS_MAX).unwrap() + 2;
        (0..count).for_each(|index| deletions.add(&index.to_string(), PhysicalOffset(index), Millis(7)));
        assert_eq!(deletions.deleted_since(PhysicalOffset(0)).len(), TOPICS_MAX);
        assert_eq!(deletions.deleted_since(PhysicalOffset(2)).len(), TOPICS_MAX);
    }
}

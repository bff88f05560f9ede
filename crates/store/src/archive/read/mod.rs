//! Reads from the archive. A `View` uses them for offsets whose file has left the log.
//!
//! `blocks` fetches and verifies bytes, `queue` reads by queue offset or time, `lookup` finds a message by commit log
//! offset or key, and `floors` measures what a topic's limits remove. `peer` serves other replicas.

mod blocks;
pub(crate) mod floors;
mod lookup;
mod peer;
mod queue;

use std::time::Duration;

use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, millis};

use super::Archive;
use super::format::is_damage;
use super::outage::Extent;
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::deleted_topics::DeletedTopics;
use crate::consume_queue::table::QueueTable;
use crate::consume_queue::tombstones::Tombstones;
use crate::floors::Floors;

/// Reads archived messages. It compares the catalog with the log and its queues to find where the archive's part of a
/// queue ends, and with the floors and deletions to find where it starts.
#[derive(Clone, Copy)]
pub(crate) struct ArchiveReader<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) log: &'a CommitLog,
    pub(crate) queues: &'a QueueTable,
    pub(crate) floors: &'a Floors,
    pub(crate) tombstones: &'a Tombstones,
    pub(crate) deleted_topics: &'a DeletedTopics,
    /// Whether a blocking read may wait for the backend. Otherwise it fails with `ReadError::WouldBlock` unless the
    /// data is cached.
    pub(crate) may_wait: bool,
}

impl ArchiveReader<'_> {
    /// Returns the position below which a topic's messages are hidden, by a floor or by the deletion of the topic.
    pub(super) fn floor(&self, topic: &str) -> PhysicalOffset {
        // The log's tables are read first, because an entry leaves them only after it has been saved.
        let in_log = self.floors.of(topic).max(self.tombstones.newest(topic)).max(self.deleted_topics.end_of(topic));
        let saved = self.archive.knowledge.lock().state.floors.get(topic).copied().unwrap_or(0);
        in_log.max(PhysicalOffset(saved))
    }

    /// Repeats the failed reads about once in a cleaning interval, however often steps run. Blocks on the backend.
    pub(super) fn repeat_failed_reads(&self, now: Moment, clean_interval: Duration) {
        let archive = self.archive;
        if !archive.outage.start_repeat_if_due(now, millis(clean_interval) / 2) {
            return;
        }
        let catalog = archive.catalog();
        let is_needed = |extent: &Extent| {
            let manifest = catalog.uploads.get(&extent.upload);
            manifest.is_some_and(|it| it.live_parts(|topic| self.floor(topic)).contains(&extent.part))
        };
        archive.outage.repeat(is_needed, |extent| {
            archive.backend.get(&extent.object(), extent.bytes.clone()).inspect_err(|error| {
                if is_damage(error) {
                    archive.report_damage(extent.object(), error);
                }
            })
        });
    }
}

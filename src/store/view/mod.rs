//! The read-only view of the store, which any number of tasks may use concurrently with the writer (Java:
//! `DefaultMessageStore.getMessage`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::env::DiskSpace;
use crate::protocol::body::queue_ends::QueueEnds;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::java_hash;
use crate::protocol::properties::key;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::store::commit_log::record::{self, RecordParseResult};
use crate::store::commit_log::segments::ReadMode;
use crate::store::consume_queue::queue::{ConsumeQueueEntry, QueueRange};
use crate::store::dispatch::dispatcher;
use crate::store::error::{Error, ReadError};
use crate::store::recovery::corruption;
use crate::store::shared::Shared;

/// Maximum number of records that one key query returns (Java: `maxMsgsNumBatch`).
pub(in crate::store) const QUERY_RECORDS_MAX: usize = 64;
/// Size of the first read of a record of unknown length. Most records are shorter, and longer ones need a second read.
const FIRST_READ_BYTES: usize = 4096;

/// The STORETIMESTAMP field ends within this many bytes from the start of a record, even with an IPv6 born host.
const BYTES_THROUGH_STORE_TIME: usize = 76;

/// A handle for reading. Clones are cheap.
#[derive(Clone)]
pub struct View {
    pub(in crate::store) shared: Arc<Shared>,
    /// See [`View::with_archive_reads`].
    pub(in crate::store) reads_archive: bool,
}

/// Sizes and positions for reports and metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    /// The offset of the oldest byte of the log.
    pub log_start: PhysicalOffset,
    /// The end of the log.
    pub written: PhysicalOffset,
    /// The offset up to which the log is durable.
    pub flushed: PhysicalOffset,
    /// The offset up to which records are dispatched: they are in their consume queues and readable.
    pub dispatched: PhysicalOffset,
    /// Bytes appended and not yet durable.
    pub flush_behind_bytes: i64,
    /// Bytes appended and not yet readable.
    pub dispatch_behind_bytes: i64,
    /// Size of the log from `log_start` to `written`.
    pub log_bytes: i64,
    /// Number of commit log files.
    pub segments: i64,
    /// Used fraction of the commit log's disk, from 0 to 1, as of the last disk usage check.
    pub disk_used_ratio: f64,
    /// Total and available space of the commit log's disk. Zero before the first check.
    pub disk: DiskSpace,
    /// Used fraction of the disk that holds the consume queues and the index. Equals `disk_used_ratio` unless the log
    /// is on a separate disk.
    pub queues_disk_used_ratio: f64,
    /// Store time of the oldest message, if it could be read without blocking.
    pub earliest_store_time: Option<Millis>,
    /// Store time of the newest message.
    pub newest_store_time: Millis,
    /// Bytes of the index files.
    pub index_bytes: u64,
}

/// A query for messages by key.
#[derive(Clone, Copy, Debug)]
pub struct KeyQuery<'a> {
    /// The topic to search.
    pub topic: &'a str,
    /// One of the space-separated keys in `KEYS`, a `UNIQ_KEY`, or a tag if `is_tag` is set.
    pub key: &'a str,
    /// Whether `key` is a tag (`indexType` `T` in RocketMQ 5.5).
    pub is_tag: bool,
    /// Maximum number of records, capped at 64.
    pub max: usize,
    /// The earliest store time to match.
    pub begin: Millis,
    /// The latest store time to match.
    pub end: Millis,
}

/// The result of a key query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRecords {
    /// Records, oldest first.
    pub records: Vec<Bytes>,
    /// Store time of the newest indexed message.
    pub index_last_update_time: Millis,
    /// Position of the newest indexed message.
    pub index_last_update_offset: PhysicalOffset,
}

impl View {
    pub(in crate::store) fn new(shared: Arc<Shared>) -> View {
        View { shared, reads_archive: false }
    }

    /// Returns a queue's min and max offsets, including the archive, or zeros if the queue does not exist.
    #[must_use]
    pub fn queue_range(&self, topic: &str, queue: QueueId) -> QueueRange {
        self.read_across_archive(|| match self.archived_queue(topic, queue) {
            Some(archived) => archived.range,
            None => self.shared.queues.get(topic, queue).map(|queue| queue.readable_range()).unwrap_or_default(),
        })
    }

    /// Returns the offset that the queue's next message gets while this store is the master. Accounts for undispatched
    /// messages too.
    #[must_use]
    pub fn next_queue_offset(&self, topic: &str, queue: QueueId) -> QueueOffset {
        self.shared.queues.get(topic, queue).map(|queue| queue.next_offset()).unwrap_or_default()
    }

    /// Returns the sorted names of the topics that have queues.
    #[must_use]
    pub fn topics(&self) -> Vec<Arc<str>> {
        self.shared.queues.topics()
    }

    /// Returns the record at `position`, or `None` if no dispatched record starts there, or the record is corrupt or is
    /// the placeholder for a lost message. The CRC is checked because the caller may build a new message from the
    /// record.
    ///
    /// `position` must come from the store itself, because a message body can imitate a record. Use
    /// [`View::message_at`] for any other offset.
    ///
    /// # Errors
    /// [`ReadError::WouldBlock`] if a `ReadMode::CacheOnly` read would wait for the disk, or the error of a failed
    /// read.
    pub fn record_at(&self, position: PhysicalOffset, read_mode: ReadMode) -> Result<Option<Bytes>, ReadError> {
        let log = &self.shared.log;
        let end = self.shared.dispatched();
        if position.0 < 0 || position >= end {
            return Ok(None);
        }
        let Some(mut bytes) = log.read_up_to(position, end, FIRST_READ_BYTES, read_mode)? else { return Ok(None) };
        if let RecordParseResult::Incomplete { needed } = record::parse_at(&bytes, position, BodyCrc::Trust) {
            let Some(whole) = log.read(position, needed, read_mode)? else { return Ok(None) };
            bytes = whole;
        }
        Ok(match record::parse_at(&bytes, position, BodyCrc::Check) {
            RecordParseResult::Record(record) if !corruption::is_lost_message_placeholder(&record) => {
                let len = record.bytes.len();
                Some(bytes.slice(..len))
            }
            _ => None,
        })
    }

    /// Returns the size of one commit log file.
    #[must_use]
    pub fn segment_bytes(&self) -> i64 {
        self.shared.log.segment_bytes()
    }

    /// Returns the start and end offsets of the log.
    #[must_use]
    pub fn log_range(&self) -> (PhysicalOffset, PhysicalOffset) {
        let written = self.shared.log.written();
        (self.shared.log.start().min(written), written)
    }

    /// Returns how often the log has been truncated. While this stays the same, no commit log offset is reused.
    #[must_use]
    pub fn truncations(&self) -> u64 {
        self.shared.log.truncations()
    }

    /// Returns the offset up to which the log is durable.
    #[must_use]
    pub fn flushed(&self) -> PhysicalOffset {
        self.shared.flushed()
    }

    /// Returns whether the disk had space for messages at the last write or disk usage check.
    #[must_use]
    pub fn has_disk_space(&self) -> bool {
        !self.shared.is_disk_full.load(Ordering::Relaxed)
    }

    /// Returns the offset below which retention is waiting to delete the log, or `None` if no deletion is waiting. A
    /// deletion waits until the records that are still needed, such as undelivered delayed messages, have been copied
    /// to the end of the log.
    #[must_use]
    pub fn pending_deletion_end(&self) -> Option<PhysicalOffset> {
        self.shared.pending_deletion_end()
    }

    /// Returns the offset up to which records are dispatched: they are in their consume queues and readable.
    #[must_use]
    pub fn dispatched(&self) -> PhysicalOffset {
        self.shared.dispatched()
    }

    /// Returns the offset at which an empty slave starts to replicate: the start of the newest file, as in Java
    /// (`DefaultHAConnection.WriteSocketService`).
    #[must_use]
    pub fn log_start_for_empty_slave(&self) -> PhysicalOffset {
        PhysicalOffset(self.shared.log.file_start(self.shared.log.written()))
    }

    /// Reads raw log bytes for replication: at most `max_bytes` bytes at `from`, from one file and not past the end of
    /// the log. Returns `None` if `from` is at the end of the log or outside it.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn read_log_bytes(
        &self,
        from: PhysicalOffset,
        max_bytes: usize,
        read_mode: ReadMode,
    ) -> Result<Option<Bytes>, ReadError> {
        let log = &self.shared.log;
        let (log_start, written) = self.log_range();
        if max_bytes == 0 || from < log_start || from >= written {
            return Ok(None);
        }
        log.read_up_to(from, written, max_bytes, read_mode)
    }

    /// Returns one consume queue entry, or `None` if the queue has no message at `offset`.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn queue_entry(
        &self,
        topic: &str,
        queue: QueueId,
        offset: QueueOffset,
        read_mode: ReadMode,
    ) -> Result<Option<ConsumeQueueEntry>, ReadError> {
        self.read_across_archive(|| match self.archived_queue(topic, queue).filter(|it| it.serves(offset)) {
            Some(archived) => archived.queue_entry(self, offset, read_mode),
            None => self.queue_entry_in_log(topic, queue, offset, read_mode),
        })
    }

    pub(in crate::store) fn queue_entry_in_log(
        &self,
        topic: &str,
        queue: QueueId,
        offset: QueueOffset,
        read_mode: ReadMode,
    ) -> Result<Option<ConsumeQueueEntry>, ReadError> {
        let Some(queue) = self.shared.queues.get(topic, queue) else { return Ok(None) };
        let range = queue.readable_range();
        if offset < range.min || offset >= range.max {
            return Ok(None);
        }
        let entries = self.visible_entries(&queue, offset, 1, read_mode)?;
        Ok(entries.first().copied().filter(|entry| !entry.is_blank()))
    }

    /// Returns when a message was stored (Java: `getMessageStoreTimeStamp`), or `None` if there is no such message.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn store_time(
        &self,
        topic: &str,
        queue: QueueId,
        offset: QueueOffset,
        read_mode: ReadMode,
    ) -> Result<Option<Millis>, ReadError> {
        self.read_across_archive(|| match self.archived_queue(topic, queue).filter(|it| it.serves(offset)) {
            Some(archived) => archived.store_time(self, offset, read_mode),
            None => self.store_time_in_log(topic, queue, offset, read_mode),
        })
    }

    pub(in crate::store) fn store_time_in_log(
        &self,
        topic: &str,
        queue: QueueId,
        offset: QueueOffset,
        read_mode: ReadMode,
    ) -> Result<Option<Millis>, ReadError> {
        match self.queue_entry_in_log(topic, queue, offset, read_mode)? {
            Some(entry) => self.entry_store_time(&entry, read_mode),
            None => Ok(None),
        }
    }

    /// Returns the store time of the record that a queue entry points to.
    pub(in crate::store) fn entry_store_time(
        &self,
        entry: &ConsumeQueueEntry,
        read_mode: ReadMode,
    ) -> Result<Option<Millis>, ReadError> {
        let len = usize::try_from(entry.size).unwrap_or(0).min(BYTES_THROUGH_STORE_TIME);
        let Some(bytes) = self.shared.log.read(entry.physical_offset, len, read_mode)? else { return Ok(None) };
        Ok(store_time_of(&bytes))
    }

    /// Returns the newest records that have the queried key, at most 64.
    ///
    /// Java returns every record whose key has the same hash. This method returns only records that have the key
    /// itself. It applies the limit before it compares the keys, so hash collisions can make the result shorter. It may
    /// block, so call it on the I/O pool.
    ///
    /// # Errors
    /// The error of a failed read.
    pub fn query_key(&self, query: &KeyQuery<'_>) -> Result<KeyRecords, Error> {
        let hash = match query.is_tag {
            true => dispatcher::tag_hash(query.topic, query.key),
            false => java_hash::index_key_hash(query.topic, query.key),
        };
        let max = query.max.min(QUERY_RECORDS_MAX);
        let mut lookup = self.shared.index.query(hash, max, query.begin, query.end)?;
        let floor = self.shared.floors.of(query.topic);
        lookup.positions.retain(|position| *position >= floor);
        lookup.positions.sort();
        let mut records = Vec::with_capacity(lookup.positions.len());
        for position in lookup.positions {
            let record = match self.record_at(position, ReadMode::Blocking) {
                Ok(Some(record)) => record,
                Ok(None) | Err(ReadError::WouldBlock) => continue,
                Err(ReadError::Failed(error)) => return Err(error),
            };
            let matches = match record::parse_at(&record, position, BodyCrc::Trust) {
                RecordParseResult::Record(view) => has_key(&view, query),
                _ => false,
            };
            if matches {
                records.push(record);
            }
        }
        Ok(KeyRecords {
            records,
            index_last_update_time: lookup.last_update_time,
            index_last_update_offset: lookup.last_physical_offset,
        })
    }

    /// Returns the topics with the ids of their queues, sorted.
    #[must_use]
    pub fn topics_with_queues(&self) -> Vec<(Arc<str>, Vec<QueueId>)> {
        let mut topics: Vec<(Arc<str>, Vec<QueueId>)> = Vec::new();
        for queue in self.shared.queues.all() {
            match topics.last_mut() {
                Some((topic, ids)) if *topic == queue.topic => ids.push(queue.id),
                _ => topics.push((Arc::clone(&queue.topic), vec![queue.id])),
            }
        }
        topics
    }

    /// Returns the max offset ("end") of every existing queue that has had a message, even if all its messages have
    /// expired. These offsets account for at least all records before the commit log `position` in the result.
    #[must_use]
    pub fn queue_ends(&self) -> QueueEnds {
        // Read the position first, so that the offsets cover at least all records before it.
        let position = self.shared.dispatched().0;
        let mut ends: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
        for queue in self.shared.queues.all() {
            let end = queue.known_max_offset();
            if end > 0 {
                ends.entry(queue.topic.to_string()).or_default().insert(queue.id.0, end);
            }
        }
        QueueEnds { ends, position }
    }

    /// Returns the number of unexpired messages in the topics that `includes_topic` selects.
    pub fn retained_messages(&self, includes_topic: impl Fn(&str) -> bool) -> i64 {
        self.shared.queues.retained_messages(includes_topic)
    }

    /// Returns when the oldest message of the log was stored, or `None` if the log is empty. Reads only the start of
    /// its record, which contains the store time.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn earliest_store_time(&self, read_mode: ReadMode) -> Result<Option<Millis>, ReadError> {
        let (log_start, written) = self.log_range();
        // An empty replica has no commit log file yet.
        if log_start == written {
            return Ok(None);
        }
        Ok(self
            .shared
            .log
            .read_up_to(log_start, written, BYTES_THROUGH_STORE_TIME, read_mode)?
            .as_deref()
            .and_then(store_time_of))
    }

    /// Returns the current sizes and positions.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let log = &self.shared.log;
        // Read the smaller offsets first, so that concurrent appends cannot make a difference negative.
        let dispatched = self.shared.dispatched();
        let flushed = self.shared.flushed();
        let written = log.written();
        let log_start = log.start();
        let segments = (written.0 - log_start.0 + log.segment_bytes() - 1) / log.segment_bytes();
        let disks = self.shared.disks();
        Usage {
            log_start,
            written,
            flushed,
            dispatched,
            flush_behind_bytes: (written - flushed).max(0),
            dispatch_behind_bytes: (written - dispatched).max(0),
            log_bytes: (written - log_start).max(0),
            segments,
            disk_used_ratio: disks.log.used_ratio(),
            disk: disks.log,
            queues_disk_used_ratio: disks.queues.unwrap_or(disks.log).used_ratio(),
            earliest_store_time: self.earliest_store_time(ReadMode::CacheOnly).ok().flatten(),
            newest_store_time: Millis(self.shared.newest_time.load(Ordering::Relaxed)),
            index_bytes: self.shared.index.total_file_bytes(),
        }
    }
}

/// Extracts STORETIMESTAMP from the first 76 bytes of a record.
pub(crate) fn store_time_of(bytes: &[u8]) -> Option<Millis> {
    // The IPv6 bit of SYSFLAG says whether the born host, which precedes the store time, has 8 or 20 bytes.
    // Byte 39 is the lowest byte of SYSFLAG, and the born host starts at byte 48.
    let is_born_host_ipv6 = bytes.get(39)? & 0x10 != 0;
    let at = if is_born_host_ipv6 { 68 } else { 56 };
    let time = i64::from_be_bytes(*bytes.get(at..)?.first_chunk()?);
    (time > 0).then_some(Millis(time))
}

pub(in crate::store) fn has_key(record: &RecordView<'_>, query: &KeyQuery<'_>) -> bool {
    if record.topic != query.topic {
        return false;
    }
    if query.is_tag {
        return record.property(key::TAGS) == Some(query.key);
    }
    let mut keys = record.property(key::KEYS).unwrap_or_default().split(' ');
    record.property(key::UNIQ_KEY) == Some(query.key) || keys.any(|candidate| candidate == query.key)
}

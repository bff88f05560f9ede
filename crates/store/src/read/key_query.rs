//! Lookup of messages by key, through the index (Java: `DefaultMessageStore.queryMessage`).

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::java_hash;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};

use super::LogReader;
use crate::error::{Error, ReadError};
use crate::index::{Index, tag_hash};
use crate::read_mode::ReadMode;
use crate::record::{self, RecordParseResult};

/// Maximum number of records that one key query returns (Java: `maxMsgsNumBatch`).
pub(crate) const QUERY_RECORDS_MAX: usize = 64;

/// Maximum number of records that one key query examines.
const CANDIDATES_MAX: usize = 4_096;

/// A key query gives up once it has read this many bytes of records that do not match.
const MISMATCHED_BYTES_MAX: usize = 256 << 20;

/// The most by which the index rounds a store time down.
const INDEX_ROUNDING_MILLIS: i64 = 999;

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
    /// Whether the query gave up before it had examined all candidates or found the requested number of records.
    pub is_incomplete: bool,
    /// Store time of the newest indexed message.
    pub index_last_update_time: Millis,
    /// Position of the newest indexed message.
    pub index_last_update_offset: PhysicalOffset,
}

impl LogReader<'_> {
    /// Returns the newest records that have the queried key. Blocks on I/O.
    pub(crate) fn query_key(&self, index: &Index, query: &KeyQuery<'_>) -> Result<KeyRecords, Error> {
        let hash = if query.is_tag {
            tag_hash(query.topic, query.key)
        } else {
            java_hash::index_key_hash(query.topic, query.key)
        };
        let max = query.max.min(QUERY_RECORDS_MAX);
        let found = self.check_candidates(index, hash, query, max)?;
        // The index knows only hash codes and whole seconds, so false candidates may have displaced matches.
        if found.is_incomplete { self.check_candidates(index, hash, query, CANDIDATES_MAX) } else { Ok(found) }
    }

    /// Reads the newest `candidates_max` records that the index lists for `hash`, until enough of them match.
    fn check_candidates(
        &self,
        index: &Index,
        hash: i32,
        query: &KeyQuery<'_>,
        candidates_max: usize,
    ) -> Result<KeyRecords, Error> {
        let max = query.max.min(QUERY_RECORDS_MAX);
        let begin = Millis(query.begin.0.saturating_sub(INDEX_ROUNDING_MILLIS));
        let mut lookup = index.query(hash, candidates_max, begin, query.end)?;
        let floor = self.floors.of(query.topic).max(self.log.start());
        lookup.positions.retain(|position| *position >= floor);
        lookup.positions.sort();
        let has_further_candidates = lookup.positions.len() >= candidates_max;
        let mut records = Vec::new();
        let mut mismatched_bytes = 0;
        while records.len() < max
            && mismatched_bytes < MISMATCHED_BYTES_MAX
            && let Some(position) = lookup.positions.pop()
        {
            let record = match self.log.record_if_any_at(position, ReadMode::Blocking) {
                Ok(Some(record)) => record,
                Ok(None) | Err(ReadError::WouldBlock) => continue,
                Err(ReadError::Failed(error)) => return Err(error),
            };
            let matches = match record::parse_at(&record, position, BodyCrc::Trust) {
                RecordParseResult::Record(view) => {
                    has_key(&view, query) && (query.begin..=query.end).contains(&view.store_timestamp)
                }
                _ => false,
            };
            if matches {
                records.push(record);
            } else {
                mismatched_bytes += record.len();
            }
        }
        records.reverse();
        Ok(KeyRecords {
            is_incomplete: records.len() < max && (has_further_candidates || !lookup.positions.is_empty()),
            records,
            index_last_update_time: lookup.last_update_time,
            index_last_update_offset: lookup.last_physical_offset,
        })
    }

    /// Returns whether a consume queue entry points to a record of the log. The key index keeps the messages of a
    /// deleted topic, but its queues do not, whichever way it was deleted.
    pub(crate) fn is_in_its_queue(&self, record: &[u8]) -> Result<bool, ReadError> {
        let Ok(record) = RecordView::parse(record, BodyCrc::Trust) else { return Ok(false) };
        let entry = self.queue_entry(record.topic, record.queue_id, record.queue_offset, ReadMode::Blocking)?;
        Ok(entry.is_some_and(|entry| entry.physical_offset == record.physical_offset))
    }
}

pub(crate) fn has_key(record: &RecordView<'_>, query: &KeyQuery<'_>) -> bool {
    if record.topic != query.topic {
        return false;
    }
    if query.is_tag {
        return record.property(key::TAGS) == Some(query.key);
    }
    let mut keys = record.property(key::KEYS).unwrap_or_default().split(' ');
    record.property(key::UNIQ_KEY) == Some(query.key) || keys.any(|candidate| candidate == query.key)
}

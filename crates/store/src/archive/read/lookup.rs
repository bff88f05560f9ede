//! Finds archived messages by commit log offset or by key. A locator lists only the starts of records, so a match is
//! the same proof as a consume queue entry.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::java_hash;
use mqcontainer_protocol::record::{BodyCrc, RecordView};

use super::ArchiveReader;
use super::blocks::{BlockReader, incomplete};
use crate::archive::catalog::RunRef;
use crate::archive::format::entry::Entry;
use crate::archive::format::locator;
use crate::archive::format::manifest::Manifest;
use crate::error::ReadError;
use crate::read::key_query::{KeyQuery, QUERY_RECORDS_MAX, has_key};
use crate::read::message_at::MessageLookup;
use crate::read_mode::ReadMode;

/// The number of uploads that one key query searches, from the start of its time range on. Each costs a request.
const QUERY_UPLOADS_MAX: usize = 256;

/// The number of locator pages that one lookup reads per upload. Only a key that thousands of messages share needs more.
const PAGES_MAX: usize = 2;

/// A message that a locator lists.
struct Located {
    run: RunRef,
    index: u32,
}

impl BlockReader<'_> {
    fn locate(self, manifest: &Arc<Manifest>, key: u32) -> Result<Vec<Located>, ReadError> {
        let mut found = Vec::new();
        for page in locator::pages_with(&manifest.locator_keys, manifest.locator.len, key).take(PAGES_MAX) {
            let ordinals = self.locator_page(manifest.name, page, |page| locator::matches_in_page(page, key))?;
            found.extend(ordinals.into_iter().filter_map(|ordinal| {
                let number = manifest.runs.partition_point(|run| run.first_ordinal <= ordinal).checked_sub(1)?;
                let run = RunRef { manifest: Arc::clone(manifest), number };
                let index = Some(ordinal - run.first_ordinal).filter(|index| *index < run.count)?;
                Some(Located { run, index })
            }));
        }
        Ok(found)
    }

    fn record(self, located: &Located, entry: Entry) -> Result<Option<Bytes>, ReadError> {
        entry.has_record().then(|| self.records(&located.run, &[entry])).transpose()
    }
}

impl ArchiveReader<'_> {
    /// Does `View::message_at` for a position before the start of the log.
    pub(crate) fn message_at(&self, position: PhysicalOffset, read_mode: ReadMode) -> Result<MessageLookup, ReadError> {
        let reader = BlockReader::new(self, read_mode);
        let catalog = self.archive.catalog();
        let mut lookup = MessageLookup::NotFound;
        for manifest in catalog.uploads_at(position) {
            // The objects of hidden messages may be gone.
            if manifest.topics.iter().all(|topic| position < self.floor(&topic.name)) {
                lookup = MessageLookup::TopicDeleted;
                continue;
            }
            for located in reader.locate(manifest, locator::key_of_position(position))? {
                if position < self.floor(manifest.topic_of(&located.run)) {
                    return Ok(MessageLookup::TopicDeleted);
                }
                let entry = reader.entry(&located.run, located.index)?;
                if entry.position == position {
                    return Ok(reader.record(&located, entry)?.map_or(MessageLookup::NotFound, MessageLookup::Found));
                }
            }
        }
        if self.archive.knowledge.lock().may_lack_uploads() { Err(incomplete()) } else { Ok(lookup) }
    }

    /// Returns the oldest records that have the queried key.
    pub(crate) fn query_key(&self, query: &KeyQuery<'_>) -> Result<Vec<Bytes>, ReadError> {
        let topic = self.topic(query.topic);
        let floor = self.floor(query.topic);
        let runs = topic.runs().filter(|run| run.first_time <= query.end && run.latest_time >= query.begin);
        let mut manifests: Vec<_> = runs.map(|run| &run.manifest).collect();
        manifests.sort_by_key(|manifest| manifest.name);
        manifests.dedup_by_key(|manifest| manifest.name);

        let reader = BlockReader::new(self, ReadMode::Blocking);
        let key = locator::key_of_hash(java_hash::index_key_hash(query.topic, query.key));
        // By position, because two uploads can have the same message.
        let mut records = std::collections::BTreeMap::new();
        for manifest in manifests.into_iter().take(QUERY_UPLOADS_MAX) {
            for located in reader.locate(manifest, key)? {
                if records.len() >= query.max.min(QUERY_RECORDS_MAX) {
                    return Ok(records.into_values().collect());
                }
                if **manifest.topic_of(&located.run) != *query.topic || located.run.last_position < floor {
                    continue;
                }
                let entry = reader.entry(&located.run, located.index)?;
                if entry.position >= floor
                    && (query.begin..=query.end).contains(&entry.store_time)
                    && let Some(record) = reader.record(&located, entry)?
                    && RecordView::parse(&record, BodyCrc::Trust).is_ok_and(|record| has_key(&record, query))
                {
                    records.insert(entry.position, record);
                }
            }
        }
        if records.is_empty() {
            topic.check_certain()?;
        }
        Ok(records.into_values().collect())
    }
}

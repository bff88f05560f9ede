//! The places that a dispatched record claims in its queue and in light message queues: reading and correcting them.

use std::collections::HashMap;
use std::sync::Arc;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::{lite, topic_name};

use super::{RepairEffects, RepairTarget};
use crate::consume_queue::lmq::{self, LMQ_QUEUE_ID};
use crate::consume_queue::queue::{ConsumeQueueEntry, GAP_UNITS_MAX, Queue, Replacement, is_valid_offset};
use crate::consume_queue::search::{EntryReader, Search};
use crate::consume_queue::table::QueueFile;
use crate::dispatch::dispatcher::{self, Arrival};
use crate::dispatch::jumps;
use crate::error::Error;

/// An offset of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place<'r> {
    pub(crate) topic: &'r str,
    pub(crate) queue: QueueId,
    pub(crate) offset: QueueOffset,
}

/// Returns the places that a record claims, starting with that in its own topic.
pub(crate) fn places_of<'r>(record: &RecordView<'r>) -> Vec<Place<'r>> {
    if !dispatcher::has_queue_offset(record) {
        return Vec::new();
    }
    let own = Place { topic: record.topic, queue: record.queue_id, offset: record.queue_offset };
    let lmqs = lmq::names_and_offsets(record.topic, record.properties).into_iter();
    std::iter::once(own).chain(lmqs.map(|(topic, offset)| Place { topic, queue: LMQ_QUEUE_ID, offset })).collect()
}

impl RepairTarget<'_> {
    pub(super) fn queue_of(&self, place: Place<'_>) -> Option<Arc<Queue>> {
        self.reader.queues.get(place.topic, place.queue)
    }

    pub(super) fn entry_at(&self, place: Place<'_>) -> Result<Option<ConsumeQueueEntry>, Error> {
        match self.queue_of(place).filter(|_| is_valid_offset(place.offset)) {
            Some(queue) => EntryReader::new(self.reader.queues, &queue).read_blocking(place.offset.0),
            None => Ok(None),
        }
    }

    pub(super) fn is_in_place(&self, record: &RecordView<'_>, place: Place<'_>) -> Result<bool, Error> {
        let entry = self.entry_at(place)?;
        Ok(entry.is_some_and(|entry| !entry.is_blank() && entry.physical_offset == record.physical_offset))
    }

    /// Returns whether an entry points to the record from another offset of its queue, from another queue of its topic,
    /// or from a topic whose name differs in one bit.
    pub(super) fn is_in_other_place(&self, record: &RecordView<'_>) -> Result<bool, Error> {
        let queues = self.reader.queues;
        let claimed = Place { topic: record.topic, queue: record.queue_id, offset: record.queue_offset };
        let flip = |bit: usize| {
            let mut name = record.topic.as_bytes().to_vec();
            name[bit / 8] ^= 1 << (bit % 8);
            queues.get(str::from_utf8(&name).ok()?, record.queue_id)
        };
        for queue in
            queues.queues_for_topic(record.topic).into_iter().chain((0..8 * record.topic.len()).filter_map(flip))
        {
            let mut place = Place { topic: &queue.topic, queue: queue.id, ..claimed };
            if place == claimed
                && let Some(offset) = queues.first_offset_at_or_after(&queue, record.physical_offset)?
            {
                place.offset = QueueOffset(offset);
            }
            if self.is_in_place(record, place)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the places that should point to a record, but do not.
    pub(super) fn missing_places<'r>(&self, record: &RecordView<'r>) -> Result<Vec<Place<'r>>, Error> {
        let mut missing = Vec::new();
        for place in places_of(record) {
            // Damage may have given the record the name of a deleted topic.
            if !self.is_in_place(record, place)?
                && (!self.is_deleted(record, place.topic)?
                    || place.topic == record.topic && self.is_in_other_place(record)?)
            {
                missing.push(place);
            }
        }
        Ok(missing)
    }

    /// Returns whether the topic or light message queue `name` was deleted after the record was written.
    pub(super) fn is_deleted(&self, record: &RecordView<'_>, name: &str) -> Result<bool, Error> {
        let position = record.physical_offset;
        let names = [name, lite::parent_or_self(name)];
        if names.iter().any(|name| position < self.tombstones.newest(name).max(self.deleted_topics.end_of(name))) {
            return Ok(true);
        }
        if lite::split(name).is_none() {
            return Ok(false);
        }
        if self.lite_deletions.get().is_none() {
            let mut deletions = HashMap::new();
            self.reader.for_each_record(topic_name::LITE_JOURNAL, QueueOffset(0), |deletion| {
                let names = dispatcher::deleted_names(self.options, deletion);
                deletions.extend(names.into_iter().map(|name| (name.to_owned(), deletion.physical_offset)));
            })?;
            self.lite_deletions.get_or_init(|| deletions);
        }
        Ok(names.iter().filter_map(|name| self.lite_deletions.get()?.get(*name)).any(|deletion| position < *deletion))
    }

    /// Gives a record its queue entries, wherever that displaces no other record and keeps the queue in log order.
    pub(super) fn add_entries(
        &self,
        record: &RecordView<'_>,
        disk: &dyn Disk,
        effects: &mut RepairEffects,
    ) -> Result<(), Error> {
        let entry = dispatcher::entry_of(self.options, record);
        for place in places_of(record).into_iter().filter(|place| is_valid_offset(place.offset)) {
            if self.entry_at(place)? == Some(entry) || self.is_deleted(record, place.topic)? {
                continue;
            }
            let queue = self.reader.queues.get_or_create(place.topic, place.queue, || place.topic.into());
            let old_max = queue.range().max;
            if !(self.is_in_place(record, place)? || self.is_free_for(&queue, place, entry)?) {
                continue;
            }
            // Findings are repaired in any order, so earlier messages of this queue may still be damaged.
            let missing = jumps::missing_in_damage(self.reader.log, &queue, place.offset.0, record.physical_offset);
            if jumps::needs_leading_blanks(self.reader.log, &queue, missing) {
                let first = place.offset + -missing.min(GAP_UNITS_MAX);
                self.set_entry(&queue, first, ConsumeQueueEntry::BLANK, disk, effects)?;
            }
            if self.set_entry(&queue, place.offset, entry, disk, effects)? && place.offset >= old_max {
                effects.arrivals.push(Arrival::new(&queue, place.offset, entry, record.store_timestamp));
            }
        }
        Ok(())
    }

    /// Writes the entries that an intact record already has, so that the next checkpoint makes them durable.
    pub(super) fn write_entries_again(
        &self,
        record: &RecordView<'_>,
        disk: &dyn Disk,
        effects: &mut RepairEffects,
    ) -> Result<(), Error> {
        let entry = dispatcher::entry_of(self.options, record);
        for place in places_of(record) {
            if let Some(queue) = self.queue_of(place)
                && place.offset >= queue.range().min
                && self.entry_at(place)? == Some(entry)
            {
                self.set_entry(&queue, place.offset, entry, disk, effects)?;
            }
        }
        Ok(())
    }

    /// Removes the entries that a damaged record has in places where its intact copy does not belong.
    pub(super) fn remove_wrong_entries(
        &self,
        damaged: &RecordView<'_>,
        right_places: &[Place<'_>],
        is_following: bool,
        disk: &dyn Disk,
        effects: &mut RepairEffects,
    ) -> Result<(), Error> {
        let claimed = places_of(damaged);
        // The record may have been damaged again since its dispatch, so any queue can end with its entry.
        for queue in self.reader.queues.all() {
            let right_place = right_places.iter().find(|it| it.topic == &*queue.topic && it.queue == queue.id);
            if let Some(&place) = right_place
                && (claimed.contains(&place) || self.is_in_place(damaged, place)?)
            {
                continue;
            }
            // On a master, consumers may have passed the entry, so its offset must stay used.
            if let Some(dropped) = queue.withdraw(damaged.physical_offset, is_following) {
                effects.tail_growth -= dropped;
                effects.queues_to_trim.push(queue);
            }
        }
        for place in claimed.into_iter().filter(|place| !right_places.contains(place)) {
            if let Some(queue) = self.queue_of(place)
                && self.is_in_place(damaged, place)?
            {
                self.set_entry(&queue, place.offset, ConsumeQueueEntry::BLANK, disk, effects)?;
            }
        }
        Ok(())
    }

    /// Returns whether `place` lies after all older messages of its queue, and before all newer ones.
    fn is_free_for(&self, queue: &Queue, place: Place<'_>, entry: ConsumeQueueEntry) -> Result<bool, Error> {
        let range = queue.range();
        let mut reader = EntryReader::new(self.reader.queues, queue);
        let is_older = |other: ConsumeQueueEntry| Ok(other.physical_offset < entry.physical_offset);
        let free = Search::Binary.boundary(range.min.0..range.max.0, |at| reader.read_blocking(at), is_older)?;
        Ok((place.offset.0 >= free.start || free.start == range.min.0)
            && (place.offset.0 < free.end || free.end == range.max.0)
            && self.entry_at(place)?.is_none_or(|old| old.is_blank()))
    }

    fn set_entry(
        &self,
        queue: &Arc<Queue>,
        offset: QueueOffset,
        entry: ConsumeQueueEntry,
        disk: &dyn Disk,
        effects: &mut RepairEffects,
    ) -> Result<bool, Error> {
        let queues = self.reader.queues;
        match queue.replace_entry(offset.0, entry, &queues.slabs) {
            Replacement::Refused => return Ok(false),
            Replacement::InMemory { write_lists, tail_growth } => {
                queues.add_to_write_lists(queue, write_lists);
                effects.tail_growth += tail_growth;
            }
            Replacement::InFile(write) => {
                let files = queues.write(disk, &write)?;
                queue.complete_replacement(&write, entry, files.first().map_or(0, |file| file.file_start));
                effects
                    .unsynced_files
                    .extend(files.into_iter().map(|file| QueueFile { queue: Arc::clone(queue), file }));
            }
        }
        Ok(true)
    }
}

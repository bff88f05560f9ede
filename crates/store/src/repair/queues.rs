//! Rebuilds the damaged entries of a consume queue file. Their records lie between those of the nearest intact entries,
//! so only that part of the commit log is read.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};

use super::places::places_of;
use super::{RepairTarget, STEP_BYTES};
use crate::commit_log::damage::{DamageKind, DamagedRange};
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::commit_log::scanner;
use crate::consume_queue::damage::{DamagedFile, RecordSearch, span};
use crate::consume_queue::queue::{ConsumeQueueEntry, Queue, QueueFloor};
use crate::consume_queue::search::EntryReader;
use crate::dispatch::dispatcher;
use crate::error::{Error, ReadError};
use crate::files::open_files::FileId;
use crate::read::LogReader;
use crate::read::entry_check::offset_in;
use crate::read_mode::ReadMode;
use crate::record::{self, RecordParseResult};

impl RepairTarget<'_> {
    /// Returns whether an intact, dispatched record has all its entries.
    ///
    /// # Errors
    /// [`Error::AwaitingRebuild`] if any is wrong. All wrong ones are then listed.
    pub(super) fn check_entries(&self, record: &RecordView<'_>) -> Result<bool, Error> {
        let check = |place| {
            let (Some(queue), Some(entry)) = (self.queue_of(place), self.entry_at(place)?) else { return Ok(false) };
            let offset = place.offset;
            if self.reader.is_entry_of(record, &entry) {
                return Ok(true);
            }
            if entry.is_blank() || !(queue.range().min.0..queue.written_end()).contains(&offset.0) {
                return Ok(false);
            }
            if entry.physical_offset == record.physical_offset {
                let reason = "an entry has the wrong size or tag";
                return Err(self.reader.queues.report_damage(&queue, offset.0..offset.0 + 1, &reason));
            }
            // The entry is right if it belongs to a later topic of the same name.
            if self.is_deleted(record, place.topic)? || self.is_intact(&queue, offset.0, &entry) {
                return Ok(false);
            }
            self.reader.check_bounds(&queue, offset, &[entry], PhysicalOffset(0))?;
            self.reader.check_mismatch(&queue, offset, &entry, ReadMode::Blocking).or_else(ReadError::into_failure)?;
            Ok(false)
        };
        let results: Vec<_> = places_of(record).into_iter().map(check).collect();
        results.into_iter().try_fold(true, |has_all, result| Ok(result? && has_all))
    }

    /// Returns whether the log proves an entry right.
    fn is_intact(&self, queue: &Queue, offset: i64, entry: &ConsumeQueueEntry) -> bool {
        let log = self.reader.log;
        let position = entry.physical_offset;
        let len = usize::try_from(entry.size).unwrap_or(0);
        if len == 0 || !log.contains(position, len) {
            return false;
        }
        let bytes = scanner::read(log, position, log.written(), len).unwrap_or_default();
        matches!(record::parse_at(&bytes, position, BodyCrc::Trust), RecordParseResult::Record(record)
            if offset_in(queue, &record) == Some(QueueOffset(offset)) && self.reader.is_entry_of(&record, entry))
    }

    /// Takes one step in the rebuild of one listed file.
    pub(crate) fn rebuild_queue_file(&self, disk: &dyn Disk) -> Result<(), Error> {
        let queues = self.reader.queues;
        let Some(mut file) = queues.damaged.begin_step() else { return Ok(()) };
        let result = self.advance_rebuild(&mut file, disk);
        if let (Err(error), 0) = (&result, file.failures) {
            tracing::error!(path = %queues.path_of(&file.queue, file.start).display(), %error,
                "cannot rebuild a consume queue; its readers wait until a retry succeeds");
        }
        file.failures = if result.is_ok() { 0 } else { file.failures.saturating_add(1) };
        queues.damaged.end_step(file);
        if result.is_ok() || queues.damaged.can_progress() {
            queues.files.faults.request_job();
        }
        result
    }

    fn advance_rebuild(&self, file: &mut DamagedFile, disk: &dyn Disk) -> Result<(), Error> {
        let queue = &*file.queue;
        let generation = self.generation(queue);
        let search = file.search.take().filter(|search| search.generation == generation);
        if queue.is_deleted() || !queue.uses_file(file.start) {
            return Ok(());
        }
        let search = search.map_or_else(|| self.plan_search(file, disk), Ok)?;
        let search = file.search.insert(search);
        if self.continue_search(queue, search)? && self.generation(queue) == search.generation {
            self.write_found_entries(queue, file.start, search, disk)?;
            file.offsets = search.offsets.clone();
            file.search = None;
            self.update_min_offset(queue);
        }
        Ok(())
    }

    fn generation(&self, queue: &Queue) -> u64 {
        self.reader.log.generation() + u64::from(queue.truncations())
    }

    /// Widens the doubted offsets to all lost entries of the file, and then to the nearest entries that are intact.
    fn plan_search(&self, file: &DamagedFile, disk: &dyn Disk) -> Result<RecordSearch, Error> {
        let log = self.reader.log;
        let queue = &*file.queue;
        let generation = self.generation(queue);
        let entries = self.reader.queues.salvage(disk, queue, file.start)?.entries;
        let end = file.start + entries.len() as i64;
        let lost = entries.iter().zip(file.start..).filter(|(entry, _)| !entry.is_written());
        let doubted = lost.fold(file.offsets.clone(), |doubted, (_, offset)| span(&doubted, &(offset..offset + 1)));
        let intact_at = |offset: i64| {
            let entry = match usize::try_from(offset - file.start).ok().and_then(|index| entries.get(index)) {
                Some(entry) => *entry,
                None => EntryReader::new(self.reader.queues, queue).read_blocking(offset).ok()??,
            };
            self.is_intact(queue, offset, &entry).then_some((offset, entry))
        };
        let before = (file.start - 1..doubted.start).rev().find_map(intact_at);
        let after = (doubted.end..=end).find_map(intact_at);
        let from = before.map_or(log.start(), |(_, entry)| entry.range().end);
        Ok(RecordSearch {
            offsets: before.map_or(file.start, |(offset, _)| offset + 1)
                ..after.map_or(end.max(doubted.end), |(offset, _)| offset),
            range: from..after.map_or(log.dispatched(), |(_, entry)| entry.physical_offset),
            next: from,
            found: BTreeMap::new(),
            unidentified: None,
            generation,
        })
    }

    /// Reads the next part of the log, and returns whether the search is complete.
    fn continue_search(&self, queue: &Queue, search: &mut RecordSearch) -> Result<bool, Error> {
        let log = self.reader.log;
        let from = search.next.max(log.start());
        walk_pieces(log, from, search.range.end, |piece| {
            let range = piece.range();
            if let Piece::Record(record) = &piece
                && let Some(offset) = offset_in(queue, record).filter(|offset| search.offsets.contains(&offset.0))
                && dispatcher::has_queue_offset(record)
                && log.damage.at(range.start).is_none_or(|finding| finding.kind != DamageKind::OutOfSequence)
                && !self.is_deleted(record, &queue.topic)?
            {
                // The later record wins, because Java recreates a topic without a trace in the log.
                search.found.insert(offset.0, dispatcher::entry_of(self.options, record));
            } else if matches!(piece, Piece::Unframed(_)) && range.start >= log.start() {
                search.unidentified = Some(span(search.unidentified.as_ref().unwrap_or(&range), &range));
            }
            search.next = range.end;
            Ok(if range.end - from < STEP_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(search.next - from < STEP_BYTES)
    }

    fn write_found_entries(
        &self,
        queue: &Queue,
        start: i64,
        search: &RecordSearch,
        disk: &dyn Disk,
    ) -> Result<(), Error> {
        let queues = self.reader.queues;
        // Entries may have been appended since the search began.
        let old = queues.salvage(disk, queue, start)?;
        let mut entries = old.entries.clone();
        let mut next_position = search.range.end;
        for (index, entry) in entries.iter_mut().enumerate().rev() {
            let offset = start + index as i64;
            if search.offsets.contains(&offset) {
                *entry = match search.found.get(&offset).filter(|found| found.physical_offset < next_position) {
                    Some(found) => *found,
                    None => self.entry_without_record(queue, offset, *entry, search, next_position),
                };
                next_position = if entry.is_blank() { next_position } else { entry.physical_offset };
            }
        }
        if old.is_complete && entries == old.entries {
            // The fault has passed, or lies with the open file.
            queues.files.close(|id| id == FileId::Queue(queue.serial, start));
            return Ok(());
        }
        // A blank must not outlast the finding that makes readers wait at it.
        self.save_findings(disk)?;
        queues.replace_file(disk, queue, start, &entries)?;
        queues.files.faults.count_rebuild();
        tracing::warn!(path = %queues.path_of(queue, start).display(), offsets = ?search.offsets,
            "rebuilt entries of a consume queue from the commit log");
        Ok(())
    }

    /// Returns the entry for an offset that no record claims. Unless the message has expired, the log is damaged too,
    /// which is listed so that readers wait for another replica's copy.
    fn entry_without_record(
        &self,
        queue: &Queue,
        offset: i64,
        old: ConsumeQueueEntry,
        search: &RecordSearch,
        next_position: PhysicalOffset,
    ) -> ConsumeQueueEntry {
        let log = self.reader.log;
        if old.is_blank() || offset < queue.range().min.0 {
            return ConsumeQueueEntry::BLANK;
        }
        let previous = search.found.range(..offset).next_back();
        let from = previous.map_or(search.range.start, |(_, entry)| entry.range().end).max(log.start());
        let between = from..next_position;
        let is_in_log = old.is_written() && log.contains(old.physical_offset, old.size.unsigned_abs() as usize);
        if is_in_log && span(&between, &old.range()) == between {
            log.damage.add(DamagedRange::new(DamageKind::Corrupt, old.range()));
            return old;
        }
        let may_have_expired = from == log.start() && queue.needs_new_min(from);
        match search.unidentified.clone().filter(|range| range.start >= log.start()) {
            Some(range) => log.damage.add(DamagedRange::new(DamageKind::Unidentified, range)),
            None => {
                !may_have_expired && !between.is_empty() && log.damage.add(DamagedRange::new(DamageKind::Gap, between))
            }
        };
        ConsumeQueueEntry::BLANK
    }

    /// Repeats the searches for a queue's first message, which the damage may have stopped or misled.
    fn update_min_offset(&self, queue: &Queue) {
        let LogReader { log, queues, floors, .. } = self.reader;
        queue.set_floor(QueueFloor { offset: queue.floor().offset, ..QueueFloor::default() }, queue.truncations());
        let advanced = queues.advance_min(queue, log.start(), &log.damage);
        if let Err(error) = advanced.and_then(|()| floors.apply_to_queue(queues, queue)) {
            tracing::debug!(%error, "a queue's min offset awaits the rebuild of another file");
        }
    }
}

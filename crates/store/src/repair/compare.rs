//! Compares a part of the log with another replica's copy, and overwrites the records that the copy has right.

use std::ops::{ControlFlow, Range};

use mqcontainer_env::Disk;
use mqcontainer_protocol::body::log_copy::{DoubtLevel, LogCopy};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BLANK_SIZE, BodyCrc, RECORD_SIZE_MIN, RecordView};

use super::choice::Choice;
use super::places::places_of;
use super::{ConfirmedJump, RepairEffects, RepairTarget, set_aside};
use crate::commit_log::damage::{DamageKind, DamagedRange};
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::commit_log::scanner;
use crate::commit_log::segments::CommitLog;
use crate::dispatch::dispatcher::{self, Arrival};
use crate::error::Error;
use crate::record::checksum::{self, Checksum};
use crate::record::corruption::{self, Replacement};
use crate::record::{self, RecordParseResult, range_of};

/// The result of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compared {
    /// The position at which a comparison of the following records starts.
    pub next: PhysicalOffset,
    /// The positions of the records of which neither copy could be shown to be right.
    pub conflicts: Vec<PhysicalOffset>,
}

/// One comparison in progress.
pub(crate) struct Comparison<'a> {
    pub(crate) target: &'a RepairTarget<'a>,
    pub(crate) copy: &'a LogCopy,
    pub(crate) is_following: bool,
    pub(crate) disk: &'a dyn Disk,
    pub(crate) effects: &'a mut RepairEffects,
}

impl<'a> Comparison<'a> {
    pub(crate) fn run(&mut self) -> Result<Compared, Error> {
        let log = self.log();
        if let Some(next) = self.restore_unreadable()? {
            return Ok(Compared { next, conflicts: Vec::new() });
        }
        let mut compared = Compared { next: self.copy.start, conflicts: Vec::new() };
        let end = log.written().min(log.file_end(self.copy.start));
        // The walk starts again after each write, which may have moved the boundaries between records.
        let mut has_written = log.contains(self.copy.start, 1);
        while std::mem::take(&mut has_written) && compared.next < self.copy.end {
            walk_pieces(log, compared.next, end, |piece| {
                let written_end = self.compare(&piece, &mut compared.conflicts)?;
                has_written = written_end.is_some();
                compared.next = written_end.unwrap_or(piece.range().end);
                let is_done = has_written || compared.next >= self.copy.end;
                Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
        }
        Ok(compared)
    }

    pub(super) fn log(&self) -> &'a CommitLog {
        self.target.reader.log
    }

    /// Returns the other replica's record at `position`, if its body is intact and it lies within this log.
    pub(super) fn other_at(&self, position: PhysicalOffset) -> Option<RecordView<'a>> {
        match record::parse_at(self.copy.bytes_from(position), position, BodyCrc::Check) {
            RecordParseResult::Record(record) if self.log().contains(position, record.bytes.len()) => Some(record),
            _ => None,
        }
    }

    /// Returns the end of the records that replace `local`, if there are any.
    fn compare(
        &mut self,
        local: &Piece<'_>,
        conflicts: &mut Vec<PhysicalOffset>,
    ) -> Result<Option<PhysicalOffset>, Error> {
        let log = self.log();
        let range = local.range();
        let position = range.start;
        let record = match local {
            Piece::Record(record) if local.condition(log).is_readable() => record,
            // Earlier releases replace the unreadable rest of a file with a blank.
            Piece::Blank(_) if self.other_at(position).is_none() => {
                self.confirm_blank(&range);
                return Ok(None);
            }
            _ => return self.replace_unreadable(local),
        };
        // A replica that knows the checksum to be a broker's has settled what this one could only suspect.
        if self.copy.doubt_at(position) == Some(DoubtLevel::Damaged)
            && checksum::verify(record.bytes) == Checksum::Mismatch
            && log.damage.at(position).is_some_and(|finding| finding.kind == DamageKind::Suspect)
        {
            log.checksummed.add(range.clone());
            log.damage.add(DamagedRange::new(DamageKind::Unidentified, range.clone()));
        }
        let Some(other) = self.other_at(position) else { return Ok(None) };
        if other.bytes == record.bytes {
            self.confirm(record);
            return Ok(None);
        }
        match self.target.choose(Some(record), &other, self.copy)? {
            Choice::Keep => Ok(None),
            Choice::Replace => self.replace(local, &[other], &[]).map(|()| Some(range.end)),
            Choice::Undecided => {
                if log.damage.at(position).is_none() {
                    tracing::warn!(dir = %self.target.options.store.commit_log.display(), %position, topic = ?record.topic, queue = %record.queue_id, offset = %record.queue_offset,
                        "a record differs from another replica's copy, and nothing shows which is right; keeping both");
                }
                // Replace a `Suspect` finding with a `Conflict`, so that readers stop waiting for a repair.
                if let Some(suspect) = log.damage.at(position).filter(|it| it.kind == DamageKind::Suspect) {
                    log.damage.dismiss(suspect.id);
                }
                log.damage.add(DamagedRange::new(DamageKind::Conflict, range));
                conflicts.push(position);
                set_aside::keep(self.disk, &self.target.options.store.root, position, "other-copy", other.bytes)?;
                Ok(None)
            }
        }
    }

    /// Confirms a listed record if the other replica has it in its queues.
    fn confirm(&mut self, record: &RecordView<'_>) {
        let log = self.log();
        let position = record.physical_offset;
        let is_listed = log.damage.at(position).is_some_and(|finding| finding.kind != DamageKind::Conflict);
        if !is_listed || !self.copy.vouches_for(position) || !dispatcher::has_queue_offset(record) {
            return;
        }
        log.damage.confirm(&range_of(record));
        // A master continues its queues as they are, so its slaves must follow even if they drop entries for that.
        for place in places_of(record).into_iter().filter(|_| self.copy.is_master) {
            let Some(queue) = self.target.queue_of(place) else { continue };
            let entry = dispatcher::entry_of(self.target.options, record);
            let arrival = Arrival::new(&queue, place.offset, entry, record.store_timestamp);
            self.effects.confirmed_jumps.push(ConfirmedJump { queue, arrival });
        }
    }

    fn confirm_blank(&self, range: &Range<PhysicalOffset>) {
        if self.has_blank_at(range.start) && self.log().damage.at(range.start).is_some() {
            self.log().damage.confirm(range);
        }
    }

    pub(super) fn has_blank_at(&self, position: PhysicalOffset) -> bool {
        corruption::is_end_of_file_blank(self.copy.bytes_from(position), position, self.log().file_end(position))
            && self.copy.doubt_at(position).is_none()
    }

    /// Replaces as much of the beginning of `local` as the other replica has intact.
    fn replace_unreadable(&mut self, local: &Piece<'_>) -> Result<Option<PhysicalOffset>, Error> {
        let log = self.log();
        let Range { start, end } = local.range();
        let mut records = Vec::new();
        let mut next = start;
        while next < end
            && let Some(other) = self.other_at(next)
            && self.target.choose(None, &other, self.copy)? == Choice::Replace
        {
            next = range_of(&other).end;
            records.push(other);
        }
        let file_end = log.file_end(start);
        if next < end && self.has_blank_at(next) && self.is_padding(next, end)? {
            self.replace(local, &records, &Replacement::end_of_file_blank(next, file_end).bytes)?;
            log.examine_blank(next);
            return Ok(Some(file_end));
        }
        if records.is_empty() {
            return Ok(None);
        }
        // What remains of a filler must still be a valid record, because dispatch and replication may read it.
        let rest = match local {
            Piece::Record(filler) if end - next >= RECORD_SIZE_MIN as i64 => {
                corruption::filler_record(&filler.bytes[(next - start) as usize..], next)
            }
            _ => Vec::new(),
        };
        self.replace(local, &records, &rest)?;
        Ok(Some(next))
    }

    /// Returns whether the file can end at `position`: it is complete, and has no message after `damage_end`.
    fn is_padding(&self, position: PhysicalOffset, damage_end: PhysicalOffset) -> Result<bool, Error> {
        let log = self.log();
        let file_end = log.file_end(position);
        let mut is_padding = log.written() >= file_end && !(position + 1..file_end).contains(&log.dispatched());
        walk_pieces(log, damage_end, file_end.min(log.written()), |piece| {
            is_padding &= !matches!(piece, Piece::Record(record) if !corruption::is_lost_message_placeholder(&record));
            Ok(if is_padding { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(is_padding)
    }

    /// Durably writes `records`, followed by `rest`, over the beginning of `local`. `rest` is empty, a filler or a blank.
    fn replace(&mut self, local: &Piece<'_>, records: &[RecordView<'_>], rest: &[u8]) -> Result<(), Error> {
        let log = self.log();
        let store = &self.target.options.store;
        let start = local.range().start;
        let bytes = records.iter().map(|record| record.bytes).chain([rest]).collect::<Vec<_>>().concat();
        let range = start..local.range().end.max(start + bytes.len() as i64);
        let is_dispatched = start < log.dispatched();
        let mut has_entries = is_dispatched;
        for record in records {
            has_entries &= self.target.missing_places(record)?.is_empty();
            if checksum::verify(record.bytes) == Checksum::Valid {
                log.checksummed.add(range_of(record));
            }
        }
        let kind = if has_entries { DamageKind::Corrupt } else { DamageKind::Unidentified };
        log.damage.add(DamagedRange::new(kind, range.clone()));
        let padding = (rest.len() == BLANK_SIZE).then(|| start + bytes.len() as i64..log.file_end(start));
        let padding = padding.unwrap_or_default();
        log.damage.remove_within(padding.clone());
        self.target.save_findings(self.disk)?;
        let old_bytes = scanner::read(log, start, range.end, (bytes.len() - rest.len()).max(BLANK_SIZE))?;
        set_aside::keep(self.disk, &store.root, start, "replaced", &old_bytes)?;
        if let Piece::Record(damaged) = local
            && is_dispatched
        {
            let right_places = records.first().map(places_of).unwrap_or_default();
            self.target.remove_wrong_entries(damaged, &right_places, self.is_following, self.disk, self.effects)?;
        }
        self.effects.has_rewritten_log = true;
        // Once the blank is written, nothing would find what a filler has left behind it.
        log.erase(padding)?;
        log.overwrite(start, &bytes)?;
        log.damage.on_rewritten(&range);
        log.damage.confirm(&range);
        log.damage.count_repaired(records.len().max(1) as u64);
        let path = log.path_of(log.file_start(start));
        let first = records.first().and_then(|record| places_of(record).into_iter().next());
        tracing::warn!(path = %path.display(), position = %start, records = records.len(), topic = first.map(|it| it.topic),
            queue = first.map(|it| it.queue.0), offset = first.map(|it| it.offset.0), "repaired commit log corruption from another replica");
        Ok(())
    }
}

//! Reads the listed ranges again, dispatches the records that have been repaired, and resolves the findings that no
//! longer hold.

use std::ops::{ControlFlow, Range};

use mqcontainer_config::advice::Advice;
use mqcontainer_env::Disk;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::topic_name;

use super::inspect::WINDOW_BYTES;
use super::places::{Place, places_of};
use super::{RepairEffects, RepairTarget};
use crate::commit_log::damage::{DamageKind, DamagedRange};
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::dispatch::dispatcher;
use crate::error::Error;
use crate::record::corruption::Replacement;

impl RepairTarget<'_> {
    pub(crate) fn recheck(&self, disk: &dyn Disk, effects: &mut RepairEffects) -> Result<(), Error> {
        let damage = &self.reader.log.damage;
        // A finding that cannot be read must not hold up the others.
        let results: Vec<_> =
            damage.to_check().iter().map(|finding| self.recheck_finding(finding, disk, effects)).collect();
        self.save_findings(disk)?;
        results.into_iter().collect()
    }

    fn recheck_finding(
        &self,
        finding: &DamagedRange,
        disk: &dyn Disk,
        effects: &mut RepairEffects,
    ) -> Result<(), Error> {
        let log = self.reader.log;
        let range = match finding.kind {
            DamageKind::Gap => finding.range.end..finding.range.end + 1,
            _ => finding.range.clone(),
        };
        let mut first_fault = None;
        walk_pieces(log, range.start, log.written(), |piece| {
            let Range { start, end } = piece.range();
            let is_intact = self.recheck_piece(finding, &piece, disk, effects)?;
            first_fault = first_fault.or((!is_intact).then_some(start));
            if first_fault.is_none() && finding.may_have_unsynced_repair() {
                self.write_again(&piece, disk, effects)?;
            }
            // Long damage is repaired from its start, and rechecked after each window.
            let is_done = end >= range.end || !is_intact && end - start > WINDOW_BYTES;
            Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        // The process may have crashed between a repair's write and its fsync.
        log.sync(range.start.max(log.start()), first_fault.unwrap_or(range.end).min(log.written()))?;
        if first_fault.is_none() {
            log.discard_cached_reads();
        }
        effects.has_resolved_findings |= log.damage.complete_check(finding, first_fault);
        Ok(())
    }

    /// Repeats the writes that have repaired an intact piece. If their fsync failed, they exist only in the page cache.
    fn write_again(&self, piece: &Piece<'_>, disk: &dyn Disk, effects: &mut RepairEffects) -> Result<(), Error> {
        let log = self.reader.log;
        let start = piece.range().start;
        match piece {
            Piece::Record(record) => {
                log.write_again(start, record.bytes)?;
                self.write_entries_again(record, disk, effects)
            }
            Piece::Blank(_) => {
                log.write_again(start, &Replacement::end_of_file_blank(start, log.file_end(start)).bytes)
            }
            Piece::Unframed(_) => Ok(()),
        }
    }

    /// Returns whether nothing is wrong with a piece of a finding any more.
    fn recheck_piece(
        &self,
        finding: &DamagedRange,
        piece: &Piece<'_>,
        disk: &dyn Disk,
        effects: &mut RepairEffects,
    ) -> Result<bool, Error> {
        let log = self.reader.log;
        if !piece.condition(log).is_readable() {
            return Ok(false);
        }
        let record = match piece {
            Piece::Record(record) if record.physical_offset < log.dispatched() => record,
            // This is what a placeholder looks like when further damage has removed its mark.
            Piece::Record(record) if !dispatcher::has_queue_offset(record) => return Ok(finding.is_confirmed),
            _ => return Ok(finding.is_confirmed || finding.kind == DamageKind::Corrupt),
        };
        if finding.is_confirmed {
            self.add_entries(record, disk, effects)?;
            self.reader.floors.on_record(record);
            if record.topic == topic_name::TOPIC_TOMBSTONES {
                self.tombstones.add(record, log.start());
            }
            // The index may have been built while the record was damaged. Its failure must not hold up the consumers.
            if let Err(error) = self.check_keys(record) {
                tracing::warn!(%error, position = %record.physical_offset, "cannot check the index for a repaired message, so a query by key may miss it; run {}", Advice::verify(self.options.broker_name()));
            }
        }
        match finding.kind {
            DamageKind::Gap => self.follows_a_message(record),
            DamageKind::Suspect | DamageKind::Conflict => Ok(finding.is_confirmed),
            // Damage can make a message look like a rolled-back transaction, which has no queue entry.
            _ if !dispatcher::has_queue_offset(record) => Ok(finding.is_confirmed),
            _ => Ok(self.missing_places(record)?.is_empty()),
        }
    }

    /// Returns whether no queue lacks the message before this record.
    fn follows_a_message(&self, record: &RecordView<'_>) -> Result<bool, Error> {
        for place in places_of(record).into_iter().filter(|place| place.offset.0 > 0) {
            let Some(queue) = self.queue_of(place) else { continue };
            let previous = Place { offset: place.offset + -1, ..place };
            let is_missing = self.entry_at(previous)?.is_none_or(|entry| entry.is_blank());
            // After a deletion, a queue may continue at its old offset.
            let was_deleted = self.tombstones.newest(place.topic).max(self.deleted_topics.end_of(place.topic)).0 > 0;
            let may_start_here =
                previous.offset <= queue.range().min && (was_deleted || topic_name::is_lmq(place.topic));
            if is_missing && !may_start_here && !self.is_deleted(record, place.topic)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

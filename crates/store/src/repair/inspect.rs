//! Checks a part of the log against its checksums, queues and index, for a verification or for another replica.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use mqcontainer_protocol::body::log_copy::{Doubt, DoubtLevel, LogCopy};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::BLANK_SIZE;

use super::RepairTarget;
use crate::commit_log::check::Condition;
use crate::commit_log::damage::{DamageKind, DamagedRange};
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::commit_log::scanner;
use crate::error::Error;
use crate::record::range_of;

/// One inspection reads the records that start within this many bytes.
pub(super) const WINDOW_BYTES: i64 = 1 << 20;

impl RepairTarget<'_> {
    /// Returns the records of one file that start within `range`, up to `WINDOW_BYTES`, and lists the damage among them.
    /// Returns `None` if the log does not have the range. Unless `starts_at_record` is set, unframed bytes at its start
    /// are only a suspicion.
    pub(crate) fn inspect(
        &self,
        range: Range<PhysicalOffset>,
        starts_at_record: bool,
    ) -> Result<Option<LogCopy>, Error> {
        let log = self.reader.log;
        let start = range.start;
        let truncations = log.truncations();
        let stop = range.end.min(start + WINDOW_BYTES).min(log.file_end(start));
        if start >= stop || !log.contains(start, 1) {
            return Ok(None);
        }
        let dispatched = log.dispatched();
        let mut copy =
            LogCopy { start, end: start, dispatched, is_master: false, doubts: Vec::new(), bytes: Bytes::new() };
        let mut data_end = start;
        let mut findings = Vec::new();
        walk_pieces(log, start, log.written().min(log.file_end(start)), |piece| {
            let range = piece.range();
            let level = match self.doubt_about(&piece, dispatched, &mut findings) {
                Err(Error::AwaitingRebuild { .. }) => Some(DoubtLevel::NotInQueue),
                level => level?,
            };
            if let (Piece::Record(record), None) = (&piece, level)
                && starts_at_record
                && range.start < dispatched
            {
                self.check_keys(record)?;
            }
            if !starts_at_record && range.start == start && matches!(piece, Piece::Unframed(_)) {
                findings = vec![DamagedRange::new(DamageKind::Suspect, range.clone())];
            }
            match piece {
                Piece::Blank(_) => data_end = range.start + BLANK_SIZE as i64,
                _ if level == Some(DoubtLevel::Damaged) => {}
                _ => data_end = range.end,
            }
            copy.end = range.end;
            match (copy.doubts.last_mut(), level) {
                (Some(last), Some(level)) if last.level == level && last.range.end == range.start => {
                    last.range.end = range.end;
                }
                (_, level) => copy.doubts.extend(level.map(|level| Doubt { range, level })),
            }
            Ok(if copy.end < stop { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        copy.bytes = scanner::read(log, start, data_end, usize::MAX)?;
        if copy.end == start || log.truncations() != truncations || start < log.start() {
            return Ok(None);
        }
        for mut finding in findings {
            if finding.kind == DamageKind::Corrupt && finding.range.end > dispatched {
                finding.kind = DamageKind::Unidentified;
            }
            log.damage.add(finding);
        }
        Ok(Some(copy))
    }

    fn doubt_about(
        &self,
        piece: &Piece<'_>,
        dispatched: PhysicalOffset,
        findings: &mut Vec<DamagedRange>,
    ) -> Result<Option<DoubtLevel>, Error> {
        let log = self.reader.log;
        let position = piece.range().start;
        let condition = piece.condition(log);
        findings.extend(condition.finding(piece.range()));
        if !condition.is_readable() {
            return Ok(Some(DoubtLevel::Damaged));
        }
        // The other records of a finding that spans several may be intact.
        let is_listed =
            |it: DamagedRange| it.range.start == position && it.kind != DamageKind::Conflict && !it.is_confirmed;
        if condition != Condition::Intact || log.damage.at(position).is_some_and(is_listed) {
            return Ok(Some(DoubtLevel::Suspect));
        }
        let Piece::Record(record) = piece else { return Ok(None) };
        if position >= dispatched || self.check_entries(record)? {
            return Ok(None);
        }
        let missing = self.missing_places(record)?;
        // A missing entry alone proves nothing, because Java deletes a topic without a trace in the log.
        if missing.first().is_some_and(|place| place.topic == record.topic) && self.is_in_other_place(record)? {
            findings.push(DamagedRange::new(DamageKind::Corrupt, range_of(record)));
            return Ok(Some(DoubtLevel::Suspect));
        }
        Ok((!missing.is_empty()).then_some(DoubtLevel::NotInQueue))
    }
}

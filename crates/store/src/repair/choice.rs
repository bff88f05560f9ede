//! Chooses between two different copies of a record. A checksum decides, a zeroed sector, or the queues. The number of replicas
//! that have a copy does not, because damage is replicated too.

use mqcontainer_protocol::body::log_copy::{DoubtLevel, LogCopy};
use mqcontainer_protocol::record::RecordView;

use super::RepairTarget;
use super::places::places_of;
use crate::commit_log::check::Condition;
use crate::commit_log::damage::DamageKind;
use crate::error::Error;
use crate::record::checksum::{self, Checksum};
use crate::record::{corruption, has_zero_sector, range_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Keep,
    Replace,
    /// Nothing shows which copy is right.
    Undecided,
}

impl RepairTarget<'_> {
    /// `local` is `None` if this log has no readable record at the position. The body of `other` matches its CRC.
    pub(super) fn choose(
        &self,
        local: Option<&RecordView<'_>>,
        other: &RecordView<'_>,
        copy: &LogCopy,
    ) -> Result<Choice, Error> {
        let log = self.reader.log;
        let position = other.physical_offset;
        let other_checksum = checksum::verify(other.bytes);
        let is_proven = other_checksum == Checksum::Valid;
        let is_doubtful = corruption::is_lost_message_placeholder(other)
            || log.condition_of(other) != Condition::Intact
            || copy.doubt_at(position) >= Some(DoubtLevel::Suspect)
            || other_checksum == Checksum::Mismatch && position >= copy.dispatched;
        if is_doubtful && !is_proven {
            return Ok(Choice::Keep);
        }
        let Some(local) = local else { return Ok(Choice::Replace) };
        // A placeholder has a valid CRC over a damaged body, and further damage can remove its mark.
        let may_be_placeholder = log.damage.at(position).is_some_and(|finding| {
            finding.range == range_of(local) && matches!(finding.kind, DamageKind::Corrupt | DamageKind::Unidentified)
        });
        let has_other_body = local.body != other.body && !may_be_placeholder;
        Ok(match (checksum::verify(local.bytes) == Checksum::Valid, is_proven) {
            // These are two messages, not two copies of one.
            _ if local.bytes.len() != other.bytes.len() || has_other_body => Choice::Undecided,
            (true, true) => Choice::Undecided,
            (true, false) => Choice::Keep,
            (false, true) => Choice::Replace,
            (false, false) if has_lost_sector(local, other) => Choice::Replace,
            (false, false) if has_lost_sector(other, local) => Choice::Keep,
            (false, false) => self.choose_by_queues(local, other, copy)?,
        })
    }

    fn choose_by_queues(
        &self,
        local: &RecordView<'_>,
        other: &RecordView<'_>,
        copy: &LogCopy,
    ) -> Result<Choice, Error> {
        let log = self.reader.log;
        let position = local.physical_offset;
        let local_places = places_of(local);
        let other_places = places_of(other);
        if local_places == other_places {
            return Ok(Choice::Undecided);
        }
        if other_places.is_empty() || copy.doubt_at(position).is_some() {
            return Ok(Choice::Keep);
        }
        if position >= log.dispatched() {
            let kind = log.damage.at(position).map(|finding| finding.kind);
            let is_refuted = matches!(kind, Some(DamageKind::Unidentified | DamageKind::OutOfSequence));
            return Ok(if is_refuted { Choice::Replace } else { Choice::Keep });
        }
        let Some(&local_place) = local_places.first() else { return Ok(Choice::Replace) };
        if !self.missing_places(local)?.is_empty() {
            return Ok(Choice::Replace);
        }
        if !copy.vouches_for(position) {
            return Ok(Choice::Keep);
        }
        // Each copy is in a queue on its own replica. The other one is right if it fills a hole here, or if it
        // continues a queue while the local one has broken a sequence.
        let Some(&place) = other_places.iter().find(|place| !local_places.contains(place)) else {
            return Ok(Choice::Undecided);
        };
        let is_disputed = log.damage.at(position).is_some_and(|finding| finding.kind == DamageKind::Suspect);
        let local_range = self.queue_of(local_place).map(|queue| queue.range()).unwrap_or_default();
        let is_alone = local_range.max - local_range.min == 1;
        let max = self.queue_of(place).map_or(0, |queue| queue.range().max.0);
        let fits = match self.entry_at(place)? {
            Some(entry) => entry.is_blank() || entry.physical_offset == position,
            None => is_disputed && (place.offset.0 == max || is_alone),
        };
        Ok(if fits { Choice::Replace } else { Choice::Undecided })
    }
}

/// Returns whether `record` is `other` with a zeroed sector. A single differing byte may be a flipped bit in either.
fn has_lost_sector(record: &RecordView<'_>, other: &RecordView<'_>) -> bool {
    let differences = || record.bytes.iter().zip(other.bytes).filter(|(own, other)| own != other);
    has_zero_sector(record)
        && !has_zero_sector(other)
        && differences().all(|(own, _)| *own == 0)
        && differences().count() > 1
}

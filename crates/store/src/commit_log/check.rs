//! Checks the records that are read from the commit log, and lists those that fail (`damage/`).
//!
//! The page cache does not tell whether a page came from the disk. Pulls therefore verify everything that was written
//! before the log's last cache miss or blocking read, or before the checkpoint before last.

use std::ops::Range;

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BodyCrc, RECORD_SIZE_MIN, RecordView, body_crc};
use mqcontainer_protocol::sys_flag;

use super::damage::{DamageKind, DamagedRange};
use super::segments::CommitLog;
use crate::error::Error;
use crate::files::layout;
use crate::record::checksum::{self, Checksum, TRAILER_BYTES};
use crate::record::{self, RecordParseResult, corruption, range_of};

/// What a record's own bytes show about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Intact,
    /// The record has no record checksum, although a broker is known to have written one. Either only the checksum's
    /// name is damaged, or the properties end like intact ones. That alone hides nothing.
    LacksChecksum,
    /// The record stands in for damaged ones (`record/corruption.rs`).
    Placeholder,
    Damaged,
}

impl Condition {
    pub(crate) fn is_readable(self) -> bool {
        matches!(self, Condition::Intact | Condition::LacksChecksum)
    }

    /// Returns the finding to list for a record that is already dispatched.
    pub(crate) fn finding(self, range: Range<PhysicalOffset>) -> Option<DamagedRange> {
        match self {
            Condition::Intact => None,
            Condition::LacksChecksum => Some(DamagedRange::new(DamageKind::Suspect, range)),
            Condition::Placeholder => Some(DamagedRange::new(DamageKind::Corrupt, range).inherited()),
            Condition::Damaged => Some(DamagedRange::new(DamageKind::Corrupt, range)),
        }
    }
}

/// Returns whether a record replaces messages. A restored archive starts its log with a filler too short to hold one.
fn replaces_messages(record: &RecordView<'_>) -> bool {
    // Only a filler has no topic, which identifies it even if its mark is damaged.
    (corruption::is_lost_message_placeholder(record) || record.topic.is_empty()) && record.bytes.len() > RECORD_SIZE_MIN
}

/// Returns whether a record's properties end like a checksum with a damaged name, or like no text at all.
fn may_have_lost_checksum(record: &RecordView<'_>) -> bool {
    let Some([digits @ .., last]) = record.properties.last_chunk::<11>() else { return false };
    *last == 0 || !digits.is_ascii() || digits.iter().all(u8::is_ascii_digit)
}

/// Returns whether flipped bits or a zeroed sector may have changed the name of a record's checksum.
fn has_remains_of_checksum(record: &RecordView<'_>) -> bool {
    let ends_with_zeros = record.properties.last_chunk::<TRAILER_BYTES>().is_some_and(|trailer| trailer.contains(&0));
    checksum::has_damaged_name(record.bytes) || ends_with_zeros && record::has_zero_sector(record)
}

impl CommitLog {
    /// Verifies the checksums of a record whose framing is valid.
    pub(crate) fn condition_of(&self, record: &RecordView<'_>) -> Condition {
        if replaces_messages(record) || self.has_lost_rollback_flag(record) {
            return Condition::Placeholder;
        }
        let is_checksummed = self.checksummed.covers(record.physical_offset);
        match is_checksummed.then(|| checksum::verify(record.bytes)) {
            Some(Checksum::Valid) => Condition::Intact,
            Some(Checksum::Mismatch) => Condition::Damaged,
            _ if !record.body.is_empty() && body_crc(record.body) != record.body_crc => Condition::Damaged,
            Some(Checksum::Absent)
                if may_have_lost_checksum(record) && !checksum::has_matching_digits(record.bytes) =>
            {
                Condition::Damaged
            }
            Some(Checksum::Absent) => Condition::LacksChecksum,
            None => Condition::Intact,
        }
    }

    /// Returns whether a flipped bit has made a listed placeholder look like a half or committed message. Its body is
    /// damaged, but matches its CRC.
    fn has_lost_rollback_flag(&self, record: &RecordView<'_>) -> bool {
        record.prepared_transaction_offset == record.physical_offset
            && sys_flag::transaction(record.sys_flag) != sys_flag::TRANSACTION_NONE
            && self.damage.at(record.physical_offset).is_some()
    }

    /// Returns whether `bytes`, to which a queue entry points, are a message that may be delivered.
    ///
    /// # Errors
    /// [`Error::AwaitingRepair`] if the reader must neither use nor skip the record yet.
    pub(crate) fn check_record(&self, bytes: &[u8], position: PhysicalOffset) -> Result<bool, Error> {
        self.admit(self.condition_at(bytes, position, |_| true), position..position + bytes.len().max(1) as i64)
    }

    /// Judges the bytes to which a queue entry points. A record for which `is_expected` is false counts as damaged.
    pub(crate) fn condition_at(
        &self,
        bytes: &[u8],
        position: PhysicalOffset,
        is_expected: impl FnOnce(&RecordView<'_>) -> bool,
    ) -> Condition {
        match record::parse_at(bytes, position, BodyCrc::Trust) {
            RecordParseResult::Record(record) if replaces_messages(&record) => Condition::Placeholder,
            RecordParseResult::Record(record)
                if record.bytes.len() == bytes.len()
                    && sys_flag::transaction(record.sys_flag) != sys_flag::TRANSACTION_ROLLBACK
                    && is_expected(&record) =>
            {
                self.condition_of(&record)
            }
            _ => Condition::Damaged,
        }
    }

    /// Lists any damage, and returns whether a reader may use the range. Fails like `check_record`.
    pub(crate) fn admit(&self, condition: Condition, range: Range<PhysicalOffset>) -> Result<bool, Error> {
        let position = range.start;
        let must_wait = match condition.finding(range) {
            // Retention may have deleted the range during the read.
            Some(finding) => self.contains(position, 1) && self.damage.add(finding),
            None => self.damage.at(position).is_some_and(|it| it.kind == DamageKind::Suspect && it.awaits_repair()),
        };
        if must_wait { Err(Error::AwaitingRepair { position }) } else { Ok(condition.is_readable()) }
    }

    /// Examines a record that this run did not write, before it is dispatched: notes a valid record checksum, and
    /// lists signs of damage that the body's CRC does not show. Records must be passed in log order.
    /// `writes_checksums` is this store's own setting.
    pub(crate) fn examine_before_dispatch(&self, record: &RecordView<'_>, writes_checksums: bool) {
        let range = range_of(record);
        let position = range.start;
        // No earlier record shows whether the first one had a checksum. Where none are in use, a client has sent whatever
        // looks like the remains of one.
        let may_start_checksums = position == self.start() && (writes_checksums || !self.checksummed.is_empty());
        let checksum = checksum::verify(record.bytes);
        // An earlier run listed the record because it knew of its checksum. A power failure may have erased that knowledge.
        if checksum == Checksum::Mismatch
            && (may_start_checksums || self.may_follow_checksum(position))
            && self
                .damage
                .at(position)
                .is_some_and(|it| matches!(it.kind, DamageKind::Corrupt | DamageKind::Unidentified))
        {
            self.checksummed.add(range.clone());
        }
        let finding = match checksum {
            _ if replaces_messages(record) => DamagedRange::new(DamageKind::Unidentified, range).inherited(),
            Checksum::Valid => return self.checksummed.add(range),
            Checksum::Mismatch if self.checksummed.covers(position) => {
                DamagedRange::new(DamageKind::Unidentified, range)
            }
            Checksum::Mismatch if may_start_checksums || self.damage.at(position + -1).is_some() => {
                DamagedRange::new(DamageKind::Suspect, range)
            }
            Checksum::Absent if may_start_checksums && has_remains_of_checksum(record) => {
                DamagedRange::new(DamageKind::Suspect, range)
            }
            // Either the record is damaged, or its master was the first not to write checksums.
            found
                if (found == Checksum::Mismatch || may_have_lost_checksum(record))
                    && self.may_follow_checksum(position) =>
            {
                DamagedRange::new(DamageKind::Suspect, range)
            }
            _ if record.topic.is_empty() || layout::check_topic(record.topic).is_ok() => return,
            _ => DamagedRange::new(DamageKind::Unidentified, range).inherited(),
        };
        self.damage.add(finding);
    }

    /// Continues a range of checksummed records across the end-of-file blank at `position`.
    pub(crate) fn examine_blank(&self, position: PhysicalOffset) {
        if self.may_follow_checksum(position) {
            self.checksummed.add(position..self.file_end(position));
        }
    }

    /// Returns whether the record before `position` has a checksum, or is damaged in a log that has checksums.
    fn may_follow_checksum(&self, position: PhysicalOffset) -> bool {
        let previous = position + -1;
        self.checksummed.covers(previous) || self.damage.at(previous).is_some() && !self.checksummed.is_empty()
    }
}

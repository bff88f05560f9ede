//! Store corruption faults: while a broker is down, a bit flips in its commit log, and files derived from the log
//! (consume queues, index and checkpoint) are deleted.

use std::ops::Range;

use mqcontainer_protocol::record::{BodyCrc, RecordView};

use super::*;

/// Percentage of broker starts that are preceded by a bit flip, in runs that have this fault.
const BIT_FLIP_PERCENT: u64 = 30;

/// The corruption injected during a run.
pub struct Corruption {
    rng: SeededRng,
    /// Whether this run flips bits.
    pub(super) is_enabled: bool,
    /// The physical offset ranges of records that are corrupt in some member's log.
    corrupt_ranges: Vec<Range<i64>>,
    /// The bytes of those records after the bit flip.
    corrupt_records: Vec<Vec<u8>>,
    /// The queue id of a message whose topic, queue id or queue offset was corrupted. No checksum covers these fields.
    affected_queue: Option<i32>,
}

/// Byte range of the queue id within a record.
const QUEUE_ID_BYTES: Range<usize> = 12..16;
/// Byte range of the queue offset within a record.
const QUEUE_OFFSET_BYTES: Range<usize> = 20..28;

impl Corruption {
    pub fn new(mut rng: SeededRng) -> Corruption {
        let is_enabled = rng.percent(30);
        Corruption { rng, is_enabled, corrupt_ranges: Vec::new(), corrupt_records: Vec::new(), affected_queue: None }
    }

    /// Returns whether any record was corrupted.
    pub fn has_occurred(&self) -> bool {
        !self.corrupt_ranges.is_empty()
    }

    /// Returns whether a record has taken the queue offset of a message that a flipped bit moved to another queue.
    pub(super) fn has_reused_offset(&self, record: &[u8]) -> bool {
        self.affected_queue.is_some_and(|queue| record[QUEUE_ID_BYTES] == queue.to_be_bytes())
            && self.corrupt_records.iter().any(|corrupt| corrupt[QUEUE_OFFSET_BYTES] == record[QUEUE_OFFSET_BYTES])
    }

    /// Returns whether the record at this physical offset was corrupted.
    pub fn is_corrupt_at(&self, position: i64) -> bool {
        self.corrupt_ranges.iter().any(|range| range.contains(&position))
    }

    /// Returns `ends` without the queue whose max offset may differ between members because of a bit flip.
    pub fn comparable_ends(&self, mut ends: offset_continuity::MaxOffsets) -> offset_continuity::MaxOffsets {
        if let Some(affected_queue) = self.affected_queue {
            ends.values_mut().for_each(|queues| queues.retain(|queue, _| *queue != affected_queue));
        }
        ends
    }

    /// Returns the log bytes that start at `at` with the corrupt records zeroed, so that logs can be compared.
    pub fn mask_corruption(&self, at: PhysicalOffset, log: Bytes) -> Bytes {
        if self.corrupt_ranges.is_empty() {
            return log;
        }
        let mut log = log.to_vec();
        for range in &self.corrupt_ranges {
            let local_index = |position: i64| usize::try_from(position - at.0).unwrap_or(0).min(log.len());
            let (start, end) = (local_index(range.start), local_index(range.end));
            log[start..end].fill(0);
        }
        log.into()
    }
}

impl Corruption {
    /// Returns whether the message with this body was corrupted, in which case its timestamps may be wrong.
    pub(super) fn is_body_corrupt(&self, body: &[u8]) -> bool {
        self.corrupt_records.iter().any(|record| record.windows(body.len()).any(|part| part == body))
    }
}

impl World {
    /// Possibly flips a bit in the member's commit log before it starts. At most one record is corrupted per run, so
    /// any other loss is the broker's fault.
    pub(super) fn corrupt_before_start(&mut self, member: usize, disk: &SimDisk) {
        let injects_truncation_bug = self.bug == Some(Bug::TruncateAtCorruption);
        let is_wanted = if self.bug.is_some() { injects_truncation_bug } else { self.mode.corruption.is_enabled };
        if !is_wanted
            || !self.mode.corruption.corrupt_ranges.is_empty()
            || !self.mode.corruption.rng.percent(BIT_FLIP_PERCENT)
        {
            return;
        }
        let store = self.members[member].config.store.clone();
        let records = disk.records(&store.commit_log);
        // Spare the last ten records, where corruption could be mistaken for a write that a crash interrupted. A
        // shorter log is left alone.
        let Some(older_count) = records.len().checked_sub(10).filter(|older_count| *older_count > 0) else { return };
        let (path, base, range) = records[self.mode.corruption.rng.index(older_count)].clone();
        let (offset_in_record, position) =
            (self.mode.corruption.rng.below(range.len() as u64) as usize, (base + range.start) as i64);
        let record = &disk.content(&path).unwrap_or_default()[range.clone()];
        if QUEUE_ID_BYTES.contains(&offset_in_record)
            || QUEUE_OFFSET_BYTES.contains(&offset_in_record)
            || topic_range(record).contains(&offset_in_record)
        {
            self.mode.corruption.affected_queue = Some(i32::from_be_bytes(record[QUEUE_ID_BYTES].try_into().unwrap()));
        }
        if QUEUE_ID_BYTES.contains(&offset_in_record) || topic_range(record).contains(&offset_in_record) {
            self.mode.load.offsets.forget(position);
        }
        disk.flip_bit(&path, range.start + offset_in_record, self.mode.corruption.rng.below(8) as u8);
        let derived = [store.consume_queue(), store.index_dir(), store.checkpoint()];
        // Each bit of the mask selects one entry of `derived`.
        let deleted_mask = self.mode.corruption.rng.below(8);
        for file in disk.paths() {
            if (0..).zip(&derived).any(|(bit, derived)| deleted_mask >> bit & 1 == 1 && file.starts_with(derived)) {
                disk.delete_durably(&file);
            }
        }
        // Imitate a recovery that discards the corrupt record and everything after it.
        if injects_truncation_bug {
            let file = disk.open(&path, OpenMode::Existing).unwrap();
            file.zero(range.start as u64, store.commit_log_file_bytes - range.start as u64).unwrap();
            disk.paths()
                .iter()
                .filter(|file| file.starts_with(&store.commit_log) && **file > path)
                .for_each(|f| disk.delete_durably(f));
        }
        self.trace(|| {
            format!(
                "{member}: flipped a bit in byte {offset_in_record} of the record at {position}; deleted derived \
                 files (mask {deleted_mask:03b})"
            )
        });
        self.coverage.record("bits flipped");
        self.mode.corruption.corrupt_records.push(disk.content(&path).unwrap_or_default()[range.clone()].to_vec());
        self.mode.corruption.corrupt_ranges.push(position..position + range.len() as i64);
    }
}

/// Returns the byte range of a record's topic. A bit flip there, or in the queue id, yields a valid message of another
/// queue.
fn topic_range(record: &[u8]) -> Range<usize> {
    let Ok(view) = RecordView::parse(record, BodyCrc::Trust) else { return 0..0 };
    // The topic is followed by the two-byte length of the properties and then by the properties.
    let end = record.len() - view.properties.len() - 2;
    end - view.topic.len()..end
}

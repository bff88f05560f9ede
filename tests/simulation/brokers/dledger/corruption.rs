//! Corruption faults: a bit flips in the commit log of a stopped member, or files derived from the log are deleted.

use std::ops::Range;

use bytes::Bytes;
use mqcontainer_env::Disk as _;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::DLEDGER_TABLES;
use mqcontainer_store::ReadMode;

use super::RunningBroker;
use super::World;
use super::clients::TOPIC;
use crate::brokers::invariants::log_agreement::CommittedLog;
use crate::disk::Crash;

/// Percentage of bit flips that target one of the newest `NEWEST_RECORDS` records.
const NEWEST_PERCENT: u64 = 50;
const NEWEST_RECORDS: usize = 3;

/// Byte positions that the store rewrites to mark a record as corrupt: the CRC, the system flags and the prepared
/// transaction offset.
const CORRUPTION_MARK_BYTES: [usize; 16] = [8, 9, 10, 11, 36, 37, 38, 39, 76, 77, 78, 79, 80, 81, 82, 83];

/// A record that was corrupted on one member.
struct CorruptRecord {
    /// Commit log offsets of the record.
    range: Range<usize>,
    /// The record's bytes before the bit flip.
    original: Vec<u8>,
    /// Queue ID and queue offset of the record, if it belongs to the topic that the consumers read.
    queue_position: Option<(i32, i64)>,
    is_detectable: bool,
}

/// The corruption injected in a run. At most one record is corrupted, so that any other loss is a bug in the broker.
#[derive(Default)]
pub struct Corruption {
    corrupt: Option<CorruptRecord>,
}

impl Corruption {
    pub fn has_occurred(&self) -> bool {
        self.corrupt.is_some()
    }

    /// Returns whether the record that starts at `position` was corrupted.
    pub fn is_corrupt_at(&self, position: usize) -> bool {
        self.corrupt.as_ref().is_some_and(|corrupt| corrupt.range.start == position)
    }

    /// Returns whether this message is the corrupted one, which a member's queue may therefore lack.
    pub fn may_be_missing(&self, queue: i32, queue_offset: i64) -> bool {
        self.corrupt.as_ref().is_some_and(|corrupt| corrupt.queue_position == Some((queue, queue_offset)))
    }

    /// Masks the corruption in a range of a member's log, so that the range can be compared with the committed log.
    ///
    /// The corrupt record is replaced by the committed bytes. If this member has the intact record, the committed log
    /// is updated from it instead, because the committed log may have been copied from the member with the corrupt
    /// record.
    pub fn mask_corruption(&self, committed_log: &mut CommittedLog, at: usize, bytes: Bytes) -> Bytes {
        let Some(corrupt) = &self.corrupt else { return bytes };
        let start = corrupt.range.start.max(at);
        let end = corrupt.range.end.min(at + bytes.len()).min(committed_log.bytes.len());
        if start >= end {
            return bytes;
        }
        let mut bytes = bytes.to_vec();
        let member_bytes = &mut bytes[start - at..end - at];
        match *member_bytes == corrupt.original[..] {
            true => committed_log.bytes[start..end].copy_from_slice(member_bytes),
            false => member_bytes.copy_from_slice(&committed_log.bytes[start..end]),
        }
        bytes.into()
    }

    /// Returns the record as it was sent, if `stored` is its corrupted form. The group may commit an unacknowledged
    /// message in corrupted form when only the affected member had it.
    pub fn original_of(&self, at: usize, stored: &[u8]) -> Option<&[u8]> {
        let corrupt =
            self.corrupt.as_ref().filter(|corrupt| corrupt.range.start == at && corrupt.range.len() <= stored.len())?;
        let flipped_bits =
            corrupt.original.iter().zip(stored).enumerate().map(|(index, (sent, stored))| match CORRUPTION_MARK_BYTES
                .contains(&index)
            {
                true => 0,
                false => (sent ^ stored).count_ones(),
            });
        (flipped_bits.sum::<u32>() <= 1).then_some(&corrupt.original)
    }

    /// Returns whether this range of the log overlaps the corrupted record.
    pub fn overlaps(&self, part: &Range<usize>) -> bool {
        self.corrupt.as_ref().is_some_and(|corrupt| corrupt.range.start < part.end && part.start < corrupt.range.end)
    }
}

/// Returns whether the corruption can be detected from the record and its position alone.
fn is_detectable(record: &[u8], at: usize) -> bool {
    let is_invalid_in_topic = |c: char| c == '/' || c == '\\' || c.is_control();
    RecordView::parse(record, BodyCrc::Check).map_or(true, |found| {
        let is_intact = found.bytes.len() == record.len() && usize::try_from(found.physical_offset.0) == Ok(at);
        !is_intact || found.topic.contains(is_invalid_in_topic)
    })
}

impl World {
    /// Crashes a member and flips a bit in a random record of its log. May also delete files derived from the log.
    pub(super) fn flip_random_bit(&mut self, member: usize) {
        // Skip simulations with transactions, because a corrupt half message would lose its transaction.
        if self.mode.transactions.is_enabled
            || self.mode.corruption.has_occurred()
            || !self.may_lose_data(member)
            || self.members[member].running.is_none()
        {
            return;
        }
        self.crash(member, Crash::Process);
        let records = self.members[member].disk.records(&self.members[member].config.store.commit_log);
        if records.is_empty() {
            return;
        }
        let first_candidate =
            if self.fault_rng.percent(NEWEST_PERCENT) { records.len().saturating_sub(NEWEST_RECORDS) } else { 0 };
        let index =
            first_candidate + usize::try_from(self.fault_rng.below((records.len() - first_candidate) as u64)).unwrap();
        // `base` is the commit log offset at which `file` starts, and `range` is the record's position within the file.
        let (file, base, range) = records[index].clone();
        let byte_offset = range.start + self.fault_rng.index(range.len());
        let bit = u8::try_from(self.fault_rng.below(8)).unwrap();
        let node = &mut self.members[member];
        let original = node.disk.content(&file).unwrap_or_default()[range.clone()].to_vec();
        let record = RecordView::parse(&original, BodyCrc::Trust);
        let queue_position = record.ok().filter(|record| record.topic == TOPIC);
        let queue_position = queue_position.map(|record| (record.queue_id.0, record.queue_offset.0));
        node.disk.flip_bit(&file, byte_offset, bit);
        node.state.acknowledged_before_loss = node.state.acknowledged_before_loss.max(node.state.durable_end);
        let is_detectable =
            is_detectable(&node.disk.content(&file).unwrap_or_default()[range.clone()], base + range.start);
        let corrupt =
            CorruptRecord { range: base + range.start..base + range.end, original, queue_position, is_detectable };
        let (at, corrupt_range, count) = (base + byte_offset, corrupt.range.clone(), records.len());
        self.trace(|| {
            format!("flipped bit {bit} of n{member} at {at}, in {corrupt_range:?}, record {index} of {count}")
        });
        self.mode.corruption.corrupt = Some(corrupt);
        if !is_detectable {
            self.mode.delayed_messages.stop_tracking(PhysicalOffset(i64::try_from(base + range.start).unwrap()));
        }
        self.coverage.record("bits flipped");
        if self.fault_rng.percent(50) {
            self.delete_derived_files(member);
        }
    }

    /// Crashes a member and deletes a random selection of its consume queues, index and checkpoint.
    pub(super) fn delete_derived_files(&mut self, member: usize) {
        self.crash(member, Crash::Process);
        let node = &self.members[member];
        let store = &node.config.store;
        let derived = [store.consume_queue(), store.index_dir(), store.checkpoint()];
        // Each bit of the mask selects one entry of `derived`.
        let deleted_mask = 1 + self.fault_rng.below(7);
        for (_, derived) in (0..).zip(&derived).filter(|(index, _)| deleted_mask >> index & 1 == 1) {
            node.disk
                .paths()
                .iter()
                .filter(|file| file.starts_with(derived))
                .for_each(|file| node.disk.delete_durably(file));
            // Also remove the queue directories, because an empty directory would count as a queue.
            node.disk.remove_dir(derived).unwrap();
        }
        self.trace(|| format!("deleted the derived files of n{member} selected by mask {deleted_mask:03b}"));
        self.coverage.record("derived files deleted");
    }

    /// Returns whether a leader knows that it has lost a message. Such a leader must transfer leadership to a member
    /// that has the message.
    pub(super) fn has_corrupt_leader(&self) -> bool {
        let is_corrupt_leader =
            |running: &RunningBroker| running.is_leader() && running.machine.store.has_lost_messages();
        self.members.iter().filter_map(|node| node.running.as_ref()).any(is_corrupt_leader)
    }

    /// Returns whether the leader may lack a change of this topic or group, because its record was corrupted. If the
    /// corruption is detectable, the next leader must have the change.
    pub(super) fn may_lack_change_of(&self, name: &str) -> bool {
        let Some(corrupt) = &self.mode.corruption.corrupt else { return false };
        let is_change = RecordView::parse(&corrupt.original, BodyCrc::Trust)
            .is_ok_and(|record| record.topic == DLEDGER_TABLES && String::from_utf8_lossy(record.body).contains(name));
        is_change && (!corrupt.is_detectable || self.has_corrupt_leader())
    }

    /// Checks at the end of a run that some member still has the corrupted message, if it was acknowledged and has not
    /// expired.
    pub(super) fn check_corrupt_message_survives(&self) -> Result<(), String> {
        let Some(corrupt) = &self.mode.corruption.corrupt else { return Ok(()) };
        let is_corrupt_message = |message: &&super::clients::AcknowledgedMessage| {
            usize::try_from(message.physical_offset) == Ok(corrupt.range.start)
        };
        let Some(message) = self.mode.clients.acknowledged.iter().find(is_corrupt_message) else { return Ok(()) };
        let views =
            || self.members.iter().filter_map(|node| node.running.as_ref()).map(|running| running.machine.store.view());
        let at = PhysicalOffset(message.physical_offset);
        if views().any(|view| view.log_range().0 > at) {
            return Ok(());
        }
        let contains_body = |record: Bytes| record.windows(message.body.len()).any(|window| window == message.body);
        let found =
            views().any(|view| view.record_at(at, ReadMode::Blocking).ok().flatten().is_some_and(contains_body));
        if found { Ok(()) } else { Err(format!("no member has the acknowledged message at {at} any more")) }
    }
}

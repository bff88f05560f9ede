//! Disks that turn a bit of a log while its member is down, and people who delete what is derived from a log.

use std::ops::Range;

use bytes::Bytes;
use mqcontainer::env::Disk as _;
use mqcontainer::protocol::ids::PhysicalOffset;
use mqcontainer::protocol::record::{BodyCrc, RecordView};
use mqcontainer::store::ReadMode;

use super::World;
use super::clients::TOPIC;
use super::member::RunningBroker;
use crate::brokers::invariants::log_agreement::CommittedLog;
use crate::disk::Crash;

/// Of a hundred bits those that turn in one of the newest records.
const NEWEST_PERCENT: u64 = 50;
const NEWEST_RECORDS: usize = 3;

/// Where a damaged record is marked: its CRC, its flags, and its transaction.
const REPAIRED_BYTES: [usize; 16] = [8, 9, 10, 11, 36, 37, 38, 39, 76, 77, 78, 79, 80, 81, 82, 83];

/// A record that is not what it was, at one member.
struct CorruptRecord {
    range: Range<usize>,
    original: Vec<u8>,
    /// Its queue and number, if it was sent to the topic that consumers read.
    queue_position: Option<(i32, i64)>,
}

/// One record at most is hit in a run, so that whatever else is lost was lost by the program.
#[derive(Default)]
pub struct Corruption {
    corrupt: Option<CorruptRecord>,
}

impl Corruption {
    pub fn has_occurred(&self) -> bool {
        self.corrupt.is_some()
    }

    /// Whether the record that begins there was damaged.
    pub fn is_corrupt_at(&self, position: usize) -> bool {
        self.corrupt.as_ref().is_some_and(|corrupt| corrupt.range.start == position)
    }

    /// Whether a queue may lack this message at some member.
    pub fn may_be_missing(&self, queue: i32, queue_offset: i64) -> bool {
        self.corrupt.as_ref().is_some_and(|corrupt| corrupt.queue_position == Some((queue, queue_offset)))
    }

    /// A part of a member's log as the others have it: the damaged record counts as what was agreed on, unless only this member has it whole.
    pub fn mask_corruption(&self, committed_log: &mut CommittedLog, at: usize, bytes: Bytes) -> Bytes {
        let Some(corrupt) = &self.corrupt else { return bytes };
        let start = corrupt.range.start.max(at);
        let end = corrupt.range.end.min(at + bytes.len()).min(committed_log.bytes.len());
        if start >= end {
            return bytes;
        }
        let mut bytes = bytes.to_vec();
        let own = &mut bytes[start - at..end - at];
        match *own == corrupt.original[..] {
            true => committed_log.bytes[start..end].copy_from_slice(own),
            false => own.copy_from_slice(&committed_log.bytes[start..end]),
        }
        bytes.into()
    }

    /// What was sent, where `kept` is what is left of it: a group keeps a message that nobody was told is safe as the only member had it.
    pub fn original_of(&self, at: usize, stored: &[u8]) -> Option<&[u8]> {
        let corrupt =
            self.corrupt.as_ref().filter(|corrupt| corrupt.range.start == at && corrupt.range.len() <= stored.len())?;
        let bits = corrupt.original.iter().zip(stored).enumerate().map(|(index, (sent, stored))| match REPAIRED_BYTES
            .contains(&index)
        {
            true => 0,
            false => (sent ^ stored).count_ones(),
        });
        (bits.sum::<u32>() <= 1).then_some(&corrupt.original)
    }

    /// Whether some byte of a part of the log was hit.
    pub fn overlaps(&self, part: &Range<usize>) -> bool {
        self.corrupt.as_ref().is_some_and(|corrupt| corrupt.range.start < part.end && part.start < corrupt.range.end)
    }
}

/// Whether anybody could tell that a record is not what it was.
fn is_detectable(record: &[u8], at: usize) -> bool {
    let is_harmful = |c: char| c == '/' || c == '\\' || c.is_control();
    RecordView::parse(record, BodyCrc::Check).map_or(true, |found| {
        let is_intact = found.bytes.len() == record.len() && usize::try_from(found.physical_offset.0) == Ok(at);
        !is_intact || found.topic.contains(is_harmful)
    })
}

impl World {
    /// A bit turns in any record of a member, and some of what is derived from the log may go with it.
    pub(super) fn flip_random_bit(&mut self, member: usize) {
        // A damaged half message is a lost transaction.
        if self.transactions.is_enabled
            || self.corruption.has_occurred()
            || !self.may_lose_data(member)
            || self.nodes[member].running.is_none()
        {
            return;
        }
        self.crash(member, Crash::Process);
        let records = self.nodes[member].disk.records(&self.nodes[member].config.store.commit_log);
        if records.is_empty() {
            return;
        }
        let oldest = if self.rng.percent(NEWEST_PERCENT) { records.len().saturating_sub(NEWEST_RECORDS) } else { 0 };
        let index = oldest + usize::try_from(self.rng.below((records.len() - oldest) as u64)).unwrap();
        let (file, base, range) = records[index].clone();
        let byte_offset = range.start + usize::try_from(self.rng.below(range.len() as u64)).unwrap();
        let bit = u8::try_from(self.rng.below(8)).unwrap();
        let node = &mut self.nodes[member];
        let original = node.disk.content(&file).unwrap_or_default()[range.clone()].to_vec();
        let record = RecordView::parse(&original, BodyCrc::Trust);
        let queue_position = record.ok().filter(|record| record.topic == TOPIC);
        let queue_position = queue_position.map(|record| (record.queue_id.0, record.queue_offset.0));
        node.disk.flip_bit(&file, byte_offset, bit);
        node.acknowledged_before_loss = node.acknowledged_before_loss.max(node.durable_end);
        let is_detectable =
            is_detectable(&node.disk.content(&file).unwrap_or_default()[range.clone()], base + range.start);
        let corrupt = CorruptRecord { range: base + range.start..base + range.end, original, queue_position };
        let (at, corrupt_range, count) = (base + byte_offset, corrupt.range.clone(), records.len());
        self.trace(|| format!("bit {bit} of n{member} turns at {at}, in {corrupt_range:?}, record {index} of {count}"));
        self.corruption.corrupt = Some(corrupt);
        if !is_detectable {
            self.delayed_messages.stop_tracking(PhysicalOffset(i64::try_from(base + range.start).unwrap()));
        }
        self.coverage.record("bits turned");
        if self.rng.percent(50) {
            self.delete_derived_files(member);
        }
    }

    /// Somebody deletes queues, index or checkpoint of a member that is down.
    pub(super) fn delete_derived_files(&mut self, member: usize) {
        self.crash(member, Crash::Process);
        let node = &self.nodes[member];
        let store = &node.config.store;
        let derived = [store.consume_queue(), store.index_dir(), store.checkpoint()];
        let deleted_mask = 1 + self.rng.below(7);
        for (_, derived) in (0..).zip(&derived).filter(|(index, _)| deleted_mask >> index & 1 == 1) {
            node.disk
                .paths()
                .iter()
                .filter(|file| file.starts_with(derived))
                .for_each(|file| node.disk.delete_durably(file));
            // With the folders of the queues: those that are left empty would count as queues.
            node.disk.remove_dir(derived).unwrap();
        }
        self.trace(|| format!("{deleted_mask:03b} of what is derived from the log of n{member} is gone"));
        self.coverage.record("derived files deleted");
    }

    /// A leader that knows that it lacks a message gives way to one that has it.
    pub(super) fn has_corrupt_leader(&self) -> bool {
        let lacks = |running: &RunningBroker| running.is_leader() && running.machine.store.has_lost_messages();
        self.nodes.iter().filter_map(|node| node.running.as_ref()).any(lacks)
    }

    /// At the end somebody has what one member has lost, if it was acknowledged and has not expired.
    pub(super) fn check_corrupt_message_survives(&self) -> Result<(), String> {
        let Some(corrupt) = &self.corruption.corrupt else { return Ok(()) };
        let is_corrupt_message = |message: &&super::clients::AcknowledgedMessage| {
            usize::try_from(message.physical_offset) == Ok(corrupt.range.start)
        };
        let Some(message) = self.clients.acknowledged.iter().find(is_corrupt_message) else { return Ok(()) };
        let views =
            || self.nodes.iter().filter_map(|node| node.running.as_ref()).map(|running| running.machine.store.view());
        let at = PhysicalOffset(message.physical_offset);
        if views().any(|view| view.log_range().0 > at) {
            return Ok(());
        }
        let contains_body = |record: Bytes| record.windows(message.body.len()).any(|window| window == message.body);
        let found =
            views().any(|view| view.record_at(at, ReadMode::Blocking).ok().flatten().is_some_and(contains_body));
        if found { Ok(()) } else { Err(format!("nobody has the acknowledged message at {at} any more")) }
    }
}

//! Disks that turn a bit of a log while its member is down, and people who delete what is derived from a log.

use std::ops::Range;

use bytes::Bytes;
use mqcontainer::env::Disk as _;
use mqcontainer::protocol::ids::PhysicalOffset;
use mqcontainer::protocol::record::{BodyCrc, RecordView};
use mqcontainer::store::Patience;

use super::World;
use super::clients::TOPIC;
use super::member::Life;
use crate::brokers::invariants::agreed::Agreed;
use crate::disk::Crash;

/// Of a hundred bits those that turn in one of the newest records.
const NEWEST_PERCENT: u64 = 50;
const NEWEST: usize = 3;

/// Where a damaged record is marked: its CRC, its flags, and its transaction.
const MENDED: [usize; 16] = [8, 9, 10, 11, 36, 37, 38, 39, 76, 77, 78, 79, 80, 81, 82, 83];

/// A record that is not what it was, at one member.
struct Hit {
    range: Range<usize>,
    original: Vec<u8>,
    /// Its queue and number, if it was sent to the topic that consumers read.
    place: Option<(i32, i64)>,
}

/// One record at most is hit in a run, so that whatever else is lost was lost by the program.
#[derive(Default)]
pub struct Damage {
    hit: Option<Hit>,
}

impl Damage {
    pub fn is_there(&self) -> bool {
        self.hit.is_some()
    }

    /// Whether the record that begins there was damaged.
    pub fn has_hit(&self, position: usize) -> bool {
        self.hit.as_ref().is_some_and(|hit| hit.range.start == position)
    }

    /// Whether a queue may lack this message at some member.
    pub fn has_taken(&self, queue: i32, number: i64) -> bool {
        self.hit.as_ref().is_some_and(|hit| hit.place == Some((queue, number)))
    }

    /// A part of a member's log as the others have it: the damaged record counts as what was agreed on, unless only this member has it whole.
    pub fn pass_over(&self, agreed: &mut Agreed, at: usize, bytes: Bytes) -> Bytes {
        let Some(hit) = &self.hit else { return bytes };
        let start = hit.range.start.max(at);
        let end = hit.range.end.min(at + bytes.len()).min(agreed.bytes.len());
        if start >= end {
            return bytes;
        }
        let mut bytes = bytes.to_vec();
        let own = &mut bytes[start - at..end - at];
        match *own == hit.original[..] {
            true => agreed.bytes[start..end].copy_from_slice(own),
            false => own.copy_from_slice(&agreed.bytes[start..end]),
        }
        bytes.into()
    }

    /// What was sent, where `kept` is what is left of it: a group keeps a message that nobody was told is safe as the only member had it.
    pub fn original_of(&self, at: usize, kept: &[u8]) -> Option<&[u8]> {
        let hit = self.hit.as_ref().filter(|hit| hit.range.start == at && hit.range.len() <= kept.len())?;
        let bits =
            hit.original.iter().zip(kept).enumerate().map(|(index, (sent, kept))| match MENDED.contains(&index) {
                true => 0,
                false => (sent ^ kept).count_ones(),
            });
        (bits.sum::<u32>() <= 1).then_some(&hit.original)
    }

    /// Whether some byte of a part of the log was hit.
    pub fn touches(&self, part: &Range<usize>) -> bool {
        self.hit.as_ref().is_some_and(|hit| hit.range.start < part.end && part.start < hit.range.end)
    }
}

/// Whether anybody could tell that a record is not what it was.
fn is_noticed(record: &[u8], at: usize) -> bool {
    let is_harmful = |c: char| c == '/' || c == '\\' || c.is_control();
    RecordView::parse(record, BodyCrc::Check).map_or(true, |found| {
        let is_whole = found.bytes.len() == record.len() && usize::try_from(found.physical_offset.0) == Ok(at);
        !is_whole || found.topic.contains(is_harmful)
    })
}

impl World {
    /// A bit turns in any record of a member, and some of what is derived from the log may go with it.
    pub(super) fn turn_bit(&mut self, member: usize) {
        // A damaged half message is a lost transaction.
        if self.transactions.are_on
            || self.damage.is_there()
            || !self.may_lose(member)
            || self.nodes[member].life.is_none()
        {
            return;
        }
        self.crash(member, Crash::Process);
        let records = self.nodes[member].disk.records(&self.nodes[member].config.store.commit_log);
        if records.is_empty() {
            return;
        }
        let oldest = if self.chance.percent(NEWEST_PERCENT) { records.len().saturating_sub(NEWEST) } else { 0 };
        let index = oldest + usize::try_from(self.chance.below((records.len() - oldest) as u64)).unwrap();
        let (file, base, range) = records[index].clone();
        let within = range.start + usize::try_from(self.chance.below(range.len() as u64)).unwrap();
        let bit = u8::try_from(self.chance.below(8)).unwrap();
        let node = &mut self.nodes[member];
        let original = node.disk.content(&file).unwrap_or_default()[range.clone()].to_vec();
        let record = RecordView::parse(&original, BodyCrc::Trust);
        let place = record.ok().filter(|record| record.topic == TOPIC);
        let place = place.map(|record| (record.queue_id.0, record.queue_offset.0));
        node.disk.flip_bit(&file, within, bit);
        node.had = node.had.max(node.held);
        let is_noticed = is_noticed(&node.disk.content(&file).unwrap_or_default()[range.clone()], base + range.start);
        let hit = Hit { range: base + range.start..base + range.end, original, place };
        let (at, hit_range, count) = (base + within, hit.range.clone(), records.len());
        self.tell(|| format!("bit {bit} of n{member} turns at {at}, in {hit_range:?}, record {index} of {count}"));
        self.damage.hit = Some(hit);
        if !is_noticed {
            self.delays.give_up(PhysicalOffset(i64::try_from(base + range.start).unwrap()));
        }
        self.coverage.met("bits turned");
        if self.chance.percent(50) {
            self.lose_derived(member);
        }
    }

    /// Somebody deletes queues, index or checkpoint of a member that is down.
    pub(super) fn lose_derived(&mut self, member: usize) {
        self.crash(member, Crash::Process);
        let node = &self.nodes[member];
        let store = &node.config.store;
        let derived = [store.consume_queue(), store.index_dir(), store.checkpoint()];
        let gone = 1 + self.chance.below(7);
        for (_, derived) in (0..).zip(&derived).filter(|(index, _)| gone >> index & 1 == 1) {
            node.disk.paths().iter().filter(|file| file.starts_with(derived)).for_each(|file| node.disk.lose(file));
            // With the folders of the queues: those that are left empty would count as queues.
            node.disk.remove_dir(derived).unwrap();
        }
        self.tell(|| format!("{gone:03b} of what is derived from the log of n{member} is gone"));
        self.coverage.met("derived files deleted");
    }

    /// A leader that knows that it lacks a message gives way to one that has it.
    pub(super) fn leads_with_damage(&self) -> bool {
        let lacks = |living: &Life| living.leads() && living.machine.store.lacks_messages();
        self.nodes.iter().filter_map(|node| node.life.as_ref()).any(lacks)
    }

    /// At the end somebody has what one member has lost, if it was acknowledged and has not expired.
    pub(super) fn check_damaged(&self) -> Result<(), String> {
        let Some(hit) = &self.damage.hit else { return Ok(()) };
        let is_it = |message: &&super::clients::Acknowledged| usize::try_from(message.physical) == Ok(hit.range.start);
        let Some(message) = self.clients.acknowledged.iter().find(is_it) else { return Ok(()) };
        let views =
            || self.nodes.iter().filter_map(|node| node.life.as_ref()).map(|living| living.machine.store.view());
        let at = PhysicalOffset(message.physical);
        if views().any(|view| view.log_range().0 > at) {
            return Ok(());
        }
        let has_it = |record: Bytes| record.windows(message.body.len()).any(|window| window == message.body);
        let found = views().any(|view| view.record_at(at, Patience::MayBlock).ok().flatten().is_some_and(has_it));
        if found { Ok(()) } else { Err(format!("nobody has the acknowledged message at {at} any more")) }
    }
}

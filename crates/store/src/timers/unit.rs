//! The timer log unit: the 52-byte entry that describes one timer. This module does no I/O.
//!
//! ```text
//! i32 52 | i64 previous unit of the slot | i32 magic | i64 time | i32 delay | i64 record position | i32 record size
//!        | i32 topic hash | i64 reserved
//! ```
//!
//! A slot of the timer wheel groups the timers that are due in the same interval, and each half of that interval is
//! called a tick. The fields `time` and `delay` add up to the start time of the timer's slot. The reserved bytes, which
//! Java never reads, hold the queue offset (44 bits), four flags and a checksum.

use bytes::{Buf, BufMut};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::{java_hash, timer};

use super::progress::Tick;

pub(super) const UNIT_BYTES: usize = 52;
/// Byte offset of the `magic` field, which holds flags that only Java reads. The checksum excludes the field, because
/// it may later be overwritten with `MAGIC_DONE`.
pub(super) const MAGIC_AT: usize = 12;
/// The flag in `magic` that is always set.
const MAGIC_DEFAULT: i32 = 1;
/// Makes Java append the timer to the timer topic again instead of delivering it.
const MAGIC_ROLL: i32 = 2;
/// Marks a recall: a record that cancels another timer.
const MAGIC_DELETE: i32 = 4;
/// The `magic` value that keeps a Java broker from delivering the timer if it later opens this store. Java treats such
/// a unit as a recall, which has no effect because the unit's record names no timer to cancel.
pub(super) const MAGIC_DONE: i32 = MAGIC_DEFAULT | MAGIC_DELETE;
/// Number of slots that the wheel spans: seven days at one slot per second, as in Java.
pub(super) const SPAN_SLOTS: i64 = 7 * 24 * 3_600;

/// A byte position in the timer log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerLogOffset(pub(super) i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimerUnit {
    /// The previous unit of the same slot.
    pub(super) previous: Option<TimerLogOffset>,
    pub(super) tick: Tick,
    pub(super) store_time: Millis,
    /// Queue offset of the timer's record in the timer topic.
    pub(super) queue_offset: QueueOffset,
    /// Commit log position of the timer's record, which has `size` bytes.
    pub(super) physical_offset: PhysicalOffset,
    pub(super) size: u32,
    /// Hash of the topic to which the message is delivered.
    pub(super) topic_hash: i32,
    /// Whether this unit recalls another timer of its slot.
    pub(super) is_recall: bool,
    /// Whether the timer is due beyond the wheel's span. At its tick it is appended to the timer topic again instead of
    /// being delivered.
    pub(super) is_beyond_span: bool,
    /// Whether a Java broker "rolled" this timer: appended it to the timer topic again because it was due beyond the
    /// wheel's span. If so, this unit's record supersedes the earlier records of the same message.
    pub(super) is_rolled: bool,
}

impl TimerUnit {
    /// Builds the unit for a timer topic record, or returns `None` if the record has no slot. The unit depends only on
    /// the record, so all replicas agree on it.
    pub(super) fn from_record(record: &RecordView<'_>, precision_millis: i64) -> Option<TimerUnit> {
        let (properties, store_time) = (timer::Properties::parse(record.properties), record.store_timestamp);
        // The slot time in the record may have been computed with a different `timerPrecisionMs`. Round it up, so that
        // the timer is delivered late rather than early.
        let slot = timer::slot_of(Millis(properties.slot?.parse().ok()?).plus(precision_millis), precision_millis);
        let last_slot = timer::slot_of(store_time, precision_millis).plus(SPAN_SLOTS * precision_millis);
        let key_to_recall = properties.recalls;
        let (is_recall, is_beyond_span) = (key_to_recall.is_some(), slot > last_slot);
        // The second argument of `Tick::new` selects the slot's second half.
        let is_in_first_half = properties
            .delivery_time(store_time)
            .is_some_and(|time| time <= Tick::new(slot, false).end_time(precision_millis));
        Some(TimerUnit {
            previous: None,
            // A recall goes into the slot's second tick, because the timer that it cancels may be in either tick.
            tick: Tick::new(slot.min(last_slot), is_recall || !is_in_first_half),
            store_time,
            queue_offset: record.queue_offset,
            physical_offset: record.physical_offset,
            size: u32::try_from(record.bytes.len()).ok()?,
            topic_hash: properties.topic.map_or(0, java_hash::string_hash),
            is_recall,
            is_beyond_span,
            is_rolled: properties.rolled.is_some(),
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (start, slot) = (out.len(), self.tick.slot_time());
        let delay = i32::try_from(slot.since(self.store_time)).unwrap_or(0);
        let flags = [self.tick.is_second_half(), self.is_recall, self.is_beyond_span, self.is_rolled];
        out.put_uint(UNIT_BYTES as u64, 4);
        out.put_i64(self.previous.map_or(-1, |position| position.0));
        out.put_i32(
            MAGIC_DEFAULT + MAGIC_ROLL * i32::from(self.is_beyond_span) + MAGIC_DELETE * i32::from(self.is_recall),
        );
        out.put_i64(slot.0 - i64::from(delay));
        out.put_i32(delay);
        out.put_i64(self.physical_offset.0);
        out.put_u32(self.size);
        out.put_i32(self.topic_hash);
        // Pack the queue offset and the four flags into 6 bytes, with the flags in the lowest bits.
        out.put_int(flags.into_iter().fold(self.queue_offset.0, |bits, flag| bits << 1 | i64::from(flag)), 6);
        out.extend(checksum(&out[start..]));
    }

    /// Decodes a unit. Returns `None` if it is corrupt.
    pub(super) fn decode(bytes: &[u8; UNIT_BYTES]) -> Option<TimerUnit> {
        let (mut fields, stored_checksum) = bytes.split_last_chunk()?;
        if *stored_checksum != checksum(fields) || fields.get_uint(4) != UNIT_BYTES as u64 {
            return None;
        }
        let (previous, _magic, store_time, delay) =
            (fields.get_i64(), fields.get_i32(), Millis(fields.get_i64()), fields.get_i32());
        let (physical_offset, size, topic_hash) =
            (PhysicalOffset(fields.get_i64()), fields.get_u32(), fields.get_i32());
        let offset_and_flags = fields.get_uint(6).cast_signed();
        let [is_second_half, is_recall, is_beyond_span, is_rolled] =
            [8, 4, 2, 1].map(|flag| offset_and_flags & flag != 0);
        let (previous, queue_offset) =
            ((previous >= 0).then_some(TimerLogOffset(previous)), QueueOffset(offset_and_flags >> 4));
        let tick = Tick::new(store_time.plus(delay.into()), is_second_half);
        Some(TimerUnit {
            previous,
            tick,
            store_time,
            queue_offset,
            physical_offset,
            size,
            topic_hash,
            is_recall,
            is_beyond_span,
            is_rolled,
        })
    }
}

/// Returns a 16-bit checksum of a unit's fields other than `magic`.
fn checksum(fields: &[u8]) -> [u8; 2] {
    let crc = crc32fast::hash(&fields[..MAGIC_AT]) ^ crc32fast::hash(&fields[MAGIC_AT + 4..]);
    let [high, low, ..] = crc.to_be_bytes();
    [high, low]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn a_unit_round_trips_and_bit_flips_are_detected(
            numbers in proptest::array::uniform4(0..1_i64 << 44),
            (size, topic_hash, delay) in any::<(u32, i32, i32)>(),
            flags: [bool; 5],
            bit in 0..UNIT_BYTES * 8,
        ) {
            let ([previous, slot, queue_offset, physical_offset], [has_previous, is_second_half, is_recall, is_beyond_span, is_rolled]) = (numbers, flags);
            let (previous, tick) = (has_previous.then_some(TimerLogOffset(previous)), Tick::new(Millis(slot), is_second_half));
            let (store_time, queue_offset, physical_offset) = (Millis(slot - i64::from(delay)), QueueOffset(queue_offset), PhysicalOffset(physical_offset));
            let unit = TimerUnit { previous, tick, store_time, queue_offset, physical_offset, size, topic_hash, is_recall, is_beyond_span, is_rolled };
            let mut bytes = Vec::new();
            unit.encode(&mut bytes);
            let mut bytes: [u8; UNIT_BYTES] = bytes.try_into().unwrap();
            prop_assert_eq!(TimerUnit::decode(&bytes), Some(unit));
            bytes[bit / 8] ^= 1 << (bit % 8);
            // Only a flip in `magic` goes undetected, because the checksum excludes that field.
            prop_assert_eq!(TimerUnit::decode(&bytes), (bit / 32 == MAGIC_AT / 4).then_some(unit));
        }
    }
}

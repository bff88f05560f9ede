//! Recovery of a timer batch that is only partly in the log, after a power loss, a full disk, or a failover to a leader
//! that had not replicated all of it.
//!
//! A due timer is delivered by appending its message to the commit log. Each batch of such messages is enclosed by two
//! progress records, which say which timers have been delivered:
//!
//! ```text
//! previous progress, with BATCH_START_FLAG | message | message | ... | new progress
//! ```
//!
//! Each message has a *backlink* to its timer: its PREPARED_TRANSACTION_OFFSET field holds `-1 - position`, where
//! `position` is the commit log offset of the timer's record. No client can set that field. If the last progress record
//! in the log starts a batch, the batch is incomplete, and `Wheel::incomplete_batch_start` holds that record's offset.
//! The backlinks of the messages after that record then show which timers were delivered.

use std::ops::ControlFlow;

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::WHEEL_TIMER;

use super::Wheel;
use crate::commit_log::iter::walk;
use crate::error::{Error, ReadError};
use crate::read::LogReader;
use crate::read_mode::ReadMode;
use crate::timers::unit::TimerUnit;

/// Value of the message `flag` field that marks a progress record as the start of a batch.
pub const BATCH_START_FLAG: i32 = 1;

/// Converts a timer's log position to the backlink stored in its delivered message: `-1 - position`, computed as the
/// bitwise complement. A backlink is negative, so it cannot be mistaken for the position of a half message, which
/// transactions store in the same field.
#[must_use]
pub fn encode_backlink(position: PhysicalOffset) -> PhysicalOffset {
    PhysicalOffset(!position.0)
}

/// Converts a backlink to the log position of its timer. The result is negative if the value is not a backlink.
#[must_use]
pub fn decode_backlink(backlink: PhysicalOffset) -> PhysicalOffset {
    PhysicalOffset(!backlink.0)
}

impl Wheel {
    /// Marks the delivered timers of a partly written batch as done.
    pub(in crate::timers) fn recover_partial_batch(&mut self, reader: LogReader<'_>) -> Result<(), Error> {
        let Some(batch_start) = self.incomplete_batch_start else { return Ok(()) };
        let mut timer_positions = Vec::new();
        let end = walk(reader.log, batch_start, reader.log.dispatched(), |record| {
            match decode_backlink(record.prepared_transaction_offset) {
                timer_position if timer_position.0 >= 0 => timer_positions.push(timer_position),
                _ if record.physical_offset == batch_start => {}
                _ => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        self.require_log_flush_before_save(end);
        for timer_position in timer_positions {
            let record = match reader.log.record_at(timer_position, ReadMode::Blocking) {
                Err(ReadError::Failed(error)) => return Err(error),
                read => read.ok().flatten().unwrap_or_default(),
            };
            // Check that the backlink points to a timer. Messages with a delay level, which are not timers, also get a
            // backlink to their original record.
            let record = RecordView::parse(&record, BodyCrc::Trust).ok().filter(|record| record.topic == WHEEL_TIMER);
            // A tick is one half of a slot's interval. The timers of a tick are delivered in the order of their queue
            // offsets, so those before this timer are done too.
            if let Some(unit) = record.and_then(|record| TimerUnit::from_record(&record, self.options.precision_millis))
            {
                self.done.mark_done_below(unit.tick..unit.tick.next(), unit.queue_offset + 1);
            }
        }
        Ok(())
    }
}

//! Recovery of a timer batch that is only partly in the log, after a power loss, a full disk, or a failover to a leader
//! that had not replicated all of it.
//!
//! A batch of delivered messages is enclosed by two progress records, which say which timers have been delivered:
//!
//! ```text
//! previous progress, with BATCH_START_FLAG | message | message | ... | new progress
//! ```
//!
//! Each message links back to its timer: its PREPARED_TRANSACTION_OFFSET field holds `-1 - position`, where `position`
//! is that of the timer's record. No client can set that field. If the last progress record opens a batch, the messages
//! after it show which timers were delivered.

use std::ops::ControlFlow;

use super::unit::TimerUnit;
use super::wheel::Wheel;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name::WHEEL_TIMER;
use crate::store::ReadMode;
use crate::store::commit_log::iter::walk;
use crate::store::error::{Error, ReadError};

/// Value of the message `flag` field that marks a progress record as the start of a batch.
pub const BATCH_START_FLAG: i32 = 1;

/// Converts a timer's log position to the backlink stored in its delivered message, and vice versa: the bitwise
/// complement equals `-1 - position`. A backlink is negative, so it cannot be mistaken for a half message position.
#[must_use]
pub fn timer_backlink(position: PhysicalOffset) -> PhysicalOffset {
    PhysicalOffset(!position.0)
}

impl Wheel {
    /// Marks the delivered timers of a partly written batch as done.
    pub(super) fn recover_partial_batch(&mut self) -> Result<(), Error> {
        let Some(batch_start) = self.open_batch else { return Ok(()) };
        let mut timers = Vec::new();
        let end = walk(&self.view.shared, batch_start, self.view.dispatched(), |record| {
            match timer_backlink(record.prepared_transaction_offset) {
                timer if timer.0 >= 0 => timers.push(timer),
                _ if record.physical_offset == batch_start => {}
                _ => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        self.note_dependency(end);
        for timer in timers {
            let record = match self.view.record_at(timer, ReadMode::Blocking) {
                Err(ReadError::Failed(error)) => return Err(error),
                read => read.ok().flatten().unwrap_or_default(),
            };
            // Check the topic, because the copy of a delay level message links to its original in the same field.
            let record = RecordView::parse(&record, BodyCrc::Trust).ok().filter(|record| record.topic == WHEEL_TIMER);
            // Timers of a tick (half a slot) are delivered in order, so all earlier ones of that tick are done too.
            if let Some(unit) = record.and_then(|record| TimerUnit::from_record(&record, self.options.precision_millis))
            {
                self.done.raise(unit.tick..unit.tick.next(), unit.offset + 1);
            }
        }
        Ok(())
    }
}

//! A batch of which the log has only the beginning: the power went, the disk filled up, or the next leader had not copied all of it.
//!
//! ```text
//! progress so far, flag OPENS_BATCH | message | message | ... | progress with them
//!                                        '--PREPARED_TRANSACTION_OFFSET: -1 - the position of its timer
//! ```
//!
//! No client can set that field. When the last record of progress opens a batch, the messages behind it say how far it came.

use std::ops::ControlFlow;

use super::unit::TimerUnit;
use super::wheel::Wheel;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name::WHEEL_TIMER;
use crate::store::ReadMode;
use crate::store::commit_log::iter::walk;
use crate::store::error::{Error, ReadError};

/// The user's flag of a record of progress that stands before messages.
pub const BATCH_START_FLAG: i32 = 1;

/// What a message says of the timer at this position, and the other way round. It is negative, so no half message has it.
#[must_use]
pub fn timer_backlink(position: PhysicalOffset) -> PhysicalOffset {
    PhysicalOffset(!position.0)
}

impl Wheel {
    /// Counts the timers of a torn batch as done.
    pub(super) fn recover_torn_batch(&mut self) -> Result<(), Error> {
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
            // The copy of a delayed message names its original in the same field.
            let record = RecordView::parse(&record, BodyCrc::Trust).ok().filter(|record| record.topic == WHEEL_TIMER);
            // Those of a tick are taken in their order.
            if let Some(unit) = record.and_then(|record| TimerUnit::from_record(&record, self.options.precision_millis))
            {
                self.done.raise(unit.tick..unit.tick.next(), unit.offset + 1);
            }
        }
        Ok(())
    }
}

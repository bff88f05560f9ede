//! Delay levels (Java: `ScheduleMessageService`, `delayOffset.json`).
//!
//! A delayed message waits in its level's queue of `SCHEDULE_TOPIC_XXXX`. `levels.rs` tracks the progress of each
//! level, and the handler copies due messages to their real topic. Before retention deletes the file of a waiting
//! message, the message is rewritten as a timer message. `copies.rs` finds the messages for which that has already
//! happened.
//!
//! Invariant: an offset in `delayOffset.json` never passes a message whose delivered copy has not been flushed.

pub(crate) mod copies;
pub(crate) mod levels;
pub mod reader;

//! The timer wheel: an index of the timer topic by delivery time (Java: `TimerMessageStore`).
//!
//! Indexing reads the timer topic, `rmq_sys_wheel_timer`, and appends one entry (a unit) per timer to the timer log in
//! `timerlog/`. The units that are due in the same interval form a chain, and the wheel's slot for that interval points
//! to the chain. The slots are kept in memory and written to the file `timerwheel`.
//!
//! For delivery, the wheel collects due timers in a `DueBatch`. In one write, the broker appends the messages to their
//! real topics and a progress record to `rmq_sys_timer_progress`. A progress record says which timers have been
//! delivered.
//!
//! The commit log is the source of truth for both the timers and their delivery. Every replica builds its own wheel, so
//! the next leader, or this broker after a crash, resumes right after the last delivery found in its log
//! (`wheel/partial_batch.rs`).
//!
//! A Java broker, or a slave that acts as master, delivers timers without writing progress records. The delivery
//! progress of such a broker is called external progress. It is kept in `config/timercheck` until a leader has recorded
//! it in the log.
//!
//! The files use Java's format, so a Java broker can take them over. Files that a Java broker has modified are rebuilt
//! from the log. All work is done by one job at a time, in bounded steps. Memory use and startup time (`snapshot.rs`)
//! grow with the number of slots in use, not with the number of timers.
//!
//! Invariants:
//! - No timer is delivered early.
//! - A timer is delivered only after every record stored before its due time is indexed, because one of them may recall
//!   (cancel) it.
//! - A progress record follows the messages that it covers.
//! - The wheel's checkpoint refers only to durable parts of the commit log.
//! - A store without timers has no wheel.

mod checkpoint;
mod delivery_gaps;
mod metrics;
mod progress;
mod scheduler;
mod slots;
mod snapshot;
mod timer_log;
mod unit;
mod wheel;

pub use checkpoint::ExternalProgress;
pub(super) use checkpoint::invalidate_timer_log_if_stale;
pub(super) use metrics::PublishedTimerState;
pub use metrics::{DELAY_BOUNDS_SECONDS, DUE_BOUNDS_SECONDS};
pub use metrics::{TimerCounts, WheelMetrics};
pub use progress::TimerProgress;
pub(super) use scheduler::{TimerScheduler, TimerStep, TimerStepResult, WheelParts};
pub use wheel::dequeue::{DeliveryMode, DueBatch, DueTimer};
pub use wheel::partial_batch::{BATCH_START_FLAG, decode_backlink, encode_backlink};

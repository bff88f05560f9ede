//! The timer wheel: an index of the timer topic by time (Java: `TimerMessageStore`).
//!
//! ```text
//! rmq_sys_wheel_timer --index--> timerlog/: one unit a timer, chained by slot <-- slots: the newest unit of each (memory; timerwheel)
//!                                    '--what is due--> Due --the owner appends, in one write--> messages in their topics
//! rmq_sys_timer_progress <--------------------------------------------------------------------- what is done with that
//! ```
//!
//! The log is the truth, of the timers and of what became of them. Every copy of it makes its own wheel, so whoever leads next, or this broker after
//! a crash, goes on exactly where its log ends (partial_batch.rs). Only what was delivered without such a record, by Java or by a slave that acts for its master, is
//! *heard* and kept in `config/timercheck`, until a leader has written it into the log.
//!
//! The files are Java's, and Java goes on with them. Those that Java has written to are made anew from the log. All work is done by one job at a time,
//! in bounded steps; memory and the time of a start (snapshot.rs) grow with the slots that are in use, not with the timers.
//!
//! Invariants: no timer is handed out before its time, nor before all that was taken by then is indexed, since that may recall it; progress
//! stands behind the messages that it speaks of; the checkpoint speaks only of a log that is durable; a store without timers has no wheel.

mod checkpoint;
mod delivery_gaps;
mod dequeue;
mod metrics;
mod partial_batch;
mod progress;
mod scheduler;
mod slots;
mod snapshot;
mod timer_log;
mod unit;
mod wheel;

pub use checkpoint::ExternalProgress;
pub(super) use checkpoint::truncate;
pub use dequeue::{Delivery, DueBatch, DueTimer};
pub(super) use metrics::PublishedTimerState;
pub use metrics::{DELAY_BOUNDS_SECONDS, DUE_BOUNDS_SECONDS, TopicTimers, WheelMetrics};
pub use partial_batch::{BATCH_START_FLAG, timer_backlink};
pub use progress::TimerProgress;
pub(super) use scheduler::{TimerScheduler, TimerStep, TimerStepResult};

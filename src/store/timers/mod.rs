//! The timer wheel: an index of the timer topic by delivery time (Java: `TimerMessageStore`).
//!
//! ```text
//! rmq_sys_wheel_timer --index--> timerlog/: one unit per timer, chained by slot <-- slots (in memory; file timerwheel)
//!                                    '--> DueBatch --the broker appends, in one write--> messages in their topics
//!                                                                                   '--> rmq_sys_timer_progress
//! ```
//!
//! The commit log is the source of truth for both the timers and their delivery. Every replica builds its own wheel, so
//! the next leader, or this broker after a crash, continues exactly where its log ends (`partial_batch.rs`). Deliveries
//! without a progress record, made by a Java broker or by a slave as acting master, are called external progress. They
//! are kept in `config/timercheck` until a leader has written them to the log.
//!
//! The files use Java's format, so a Java broker can take them over. Files that a Java broker has modified are rebuilt
//! from the log. All work is done by one job at a time, in bounded steps. Memory use and startup time (`snapshot.rs`)
//! grow with the number of slots in use, not with the number of timers.
//!
//! Invariants:
//! - No timer is delivered early, or before all records accepted by its due time are indexed, since one may recall it.
//! - A progress record follows the messages that it covers.
//! - The checkpoint refers only to durable parts of the commit log.
//! - A store without timers has no wheel.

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

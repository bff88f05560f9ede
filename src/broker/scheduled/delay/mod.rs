//! Delay levels (Java: `ScheduleMessageService`).

pub(crate) mod handler;
pub mod levels;

//! Delay levels (Java: `ScheduleMessageService`).

pub(crate) mod copies;
pub(crate) mod handler;
pub mod levels;

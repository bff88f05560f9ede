//! The delivery of delayed messages and timer messages, and the requests about timers.

pub(crate) mod delay;
pub(crate) mod timer;

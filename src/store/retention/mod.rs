//! Retention and disk space.

pub(super) mod admission;
pub(super) mod disk_limits;
pub(super) mod disk_usage;
pub(super) mod maintenance;
mod pins;
pub(super) mod policy;
pub(super) mod reserve;

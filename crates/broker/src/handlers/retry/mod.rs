//! Requests that affect the retries of a consumer group.

pub(crate) mod admin;
pub(crate) mod send_back;

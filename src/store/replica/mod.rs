//! A replica's commit log.

pub(super) mod append;
pub(super) mod quarantine;
pub(super) mod truncate;

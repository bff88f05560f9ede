//! The requests of metadata synchronization: the master serves its tables of topics, consumer groups, consumer offsets
//! and delay offsets, and the slave returns the entries that its master has lost. `engine/ha/slave_sync.rs` applies the
//! fetched tables.

pub(crate) mod master;
pub(crate) mod restore;

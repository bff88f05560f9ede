//! Both sides of metadata synchronization: the master serves its tables of topics, consumer groups, consumer offsets
//! and delay offsets, and the slave applies them to its own.

pub(crate) mod master;
pub(crate) mod slave;

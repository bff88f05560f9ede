//! Both sides of metadata synchronization: the master serves its tables of topics, consumer groups, consumer offsets
//! and delay offsets, and the slave applies them to its own. The slave also returns the entries that its master has
//! lost.

pub(crate) mod master;
pub(crate) mod restore;
pub(crate) mod slave;

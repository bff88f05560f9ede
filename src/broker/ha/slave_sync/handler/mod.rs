//! Both sides of metadata synchronization: the master serves its tables, and the slave adopts them.

pub(crate) mod master;
pub(crate) mod slave;

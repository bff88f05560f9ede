//! Both sides of metadata synchronization: the master serves its tables of topics, consumer groups, consumer offsets
//! and delay offsets, and the slave applies them to its own. The slave also adopts the request modes (pull or POP) of
//! its master.

pub(crate) mod master;
pub(crate) mod slave;

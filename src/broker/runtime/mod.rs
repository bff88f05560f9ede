//! The runtime of a broker: its actor task, its handle, startup, and the tasks that do I/O for the engine.

pub(crate) mod actor;
pub mod handle;
pub(crate) mod readers;
pub(crate) mod replication_tasks;
pub(crate) mod startup;

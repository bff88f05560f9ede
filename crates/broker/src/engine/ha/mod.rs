//! The reactions to elections, replication links and fetched tables. They are part of the engine because they reach
//! across features: an effect of an election may change the role before the next effect is applied, and a fetched table
//! may delete topics from every feature.

pub(crate) mod acting_master;
pub(crate) mod condition;
pub(crate) mod controller_mode;
pub(crate) mod dledger;
pub mod replication;
pub(crate) mod slave_sync;

//! The handlers of high availability, which define most methods of `HaState`. The other handlers ask them what the
//! broker's role allows. Reactions that change other features are in `engine/ha/`.

pub(crate) mod acting_master;
mod awaited_replicas;
pub(crate) mod condition;
pub(crate) mod controller_mode;
pub(crate) mod dledger;
pub(crate) mod founding;
mod generation;
pub(crate) mod placement;
pub(crate) mod repair;
pub mod replication;
pub(crate) mod requirements;
pub(crate) mod restore;
pub mod slave_sync;

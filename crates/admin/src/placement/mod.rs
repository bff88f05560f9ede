//! Which containers the masters are in.
//!
//! ```text
//! survey of the brokers --> Groups --> spread: which masters should move --> moves: the handovers
//!                                  '-> absence: whether a container can be spared
//! ```
//!
//! `spread` and `absence` are pure, so all commands and containers that see the same cluster come to the same result.

pub mod absence;
mod moves;
pub mod spread;
#[cfg(test)]
mod tests;

use super::Broker;

/// What chooses the master of a broker name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    MasterSlave,
    Controller,
    Dledger,
}

/// The replicas of one broker name.
#[derive(Clone, Debug)]
pub struct Group {
    pub name: String,
    pub mode: Mode,
    /// The registered replicas.
    pub replicas: Vec<Replica>,
    /// The number of replicas, including those that are down.
    pub size: usize,
    /// The fewest replicas with which a send is acknowledged.
    pub replicas_needed: usize,
    /// Whether DLedger members have different values of `preferredLeaderId`.
    pub has_conflicting_preferences: bool,
}

#[derive(Clone, Debug)]
pub struct Replica {
    pub broker: Broker,
    /// The id with which a handover names the replica, if it reports one.
    pub id: Option<i64>,
    /// The incarnation of the replica's process.
    pub container: Option<i64>,
    /// Whether the replica responds, has caught up and is no learner.
    pub is_in_sync: bool,
    /// Whether the replica would give up the master role.
    pub is_unfit: bool,
    pub is_in_maintenance: bool,
    /// The configured preference as master. The smallest value is the best.
    pub priority: i32,
}

impl Group {
    #[doc(hidden)]
    pub fn master(&self) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.broker.is_master())
    }
}

impl Replica {
    /// Returns whether sends can rely on the replica. One in maintenance may be stopped at any time.
    fn is_available(&self) -> bool {
        self.is_in_sync && !self.is_in_maintenance
    }

    fn can_lead(&self) -> bool {
        self.is_available() && !self.is_unfit
    }
}

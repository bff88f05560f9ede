//! Which containers the masters are in.
//!
//! ```text
//! survey of the brokers --> Groups --> spread: which masters should move --> moves: the handovers
//!                                  '-> absence: whether a container can be spared
//! ```
//!
//! `spread` and `absence` are pure, so all commands and containers that see the same cluster come to the same result.
//!
//! A plan starts from the current masters, because a fixed home for each broker name would move masters whenever a name
//! is added.

pub mod absence;
mod moves;
pub mod spread;
#[cfg(test)]
mod tests;

use mqcontainer_protocol::body::condition::{Condition, Impairment};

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
    /// Whether a link between two running hosts of the cluster has failed. A master may then be placed to avoid it.
    pub has_failed_link: bool,
}

#[derive(Clone, Debug)]
pub struct Replica {
    pub broker: Broker,
    /// The id with which a handover names the replica, if it reports one.
    pub id: Option<i64>,
    /// The incarnation of the replica's process.
    pub container: Option<i64>,
    /// Whether a process has responded at the address, even if with a denial.
    pub is_running: bool,
    /// What the replica reports, or `None` if it does not respond.
    pub condition: Option<Condition>,
    /// The fewest replicas with which it would acknowledge a send as master.
    pub replicas_needed: Option<usize>,
    /// The member numbers in its `dLegerPeers`.
    pub peers: Vec<u32>,
    /// The configured preference as master. The smallest value is the best.
    pub priority: i32,
    /// Describes the failed link because of which the master cannot move here.
    pub failed_link: Option<String>,
}

impl Group {
    #[doc(hidden)]
    pub fn master(&self) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.broker.is_master())
    }

    /// Applies [`Condition::may_lead`] to one of the replicas.
    pub fn may_lead(&self, replica: &Replica) -> Result<(), Impairment> {
        replica.condition.ok_or(Impairment::NotInSync)?.may_lead(&conditions(&self.replicas))
    }
}

impl Replica {
    /// Returns whether the replica responds, has caught up and is no learner.
    pub fn is_in_sync(&self) -> bool {
        self.condition.is_some_and(|condition| condition.is_in_sync())
    }
}

pub(crate) fn conditions<'a>(replicas: impl IntoIterator<Item = &'a Replica>) -> Vec<Condition> {
    replicas.into_iter().filter_map(|replica| replica.condition).collect()
}

//! The status of a broker in Controller mode, as shown to operators.

use std::fmt;
use std::sync::Arc;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::raft::Term;

use super::ReplicaIds;

/// The current role of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaRole {
    /// The replica knows of no master, or is about to become the master.
    Waiting,
    /// The replica replicates from the master.
    Slave,
    /// The replica replicates from the master and is never elected (`asyncLearner`).
    Learner,
    /// The replica is the master and accepts messages.
    Master,
    /// The replica is the master but rejects messages, because it is handing its role to a slave or another replica may
    /// have been elected.
    Fenced,
}

impl ReplicaRole {
    /// All roles.
    pub const ALL: [ReplicaRole; 5] = [Self::Waiting, Self::Slave, Self::Learner, Self::Master, Self::Fenced];

    /// Returns the name of the role as one lowercase word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            ReplicaRole::Waiting => "waiting",
            ReplicaRole::Slave => "slave",
            ReplicaRole::Learner => "learner",
            ReplicaRole::Master => "master",
            ReplicaRole::Fenced => "fenced",
        }
    }
}

/// The status of a replica and its view of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The id that the Controller assigned to the replica.
    pub id: Option<BrokerId>,
    /// The replica's current role.
    pub role: ReplicaRole,
    /// The master epoch.
    pub epoch: Term,
    /// The id and address of the master.
    pub master: Option<(BrokerId, Arc<str>)>,
    /// The SyncStateSet: the replicas that can be elected.
    pub sync_state_set: ReplicaIds,
    /// The address of the Controller leader, as long as it responds.
    pub controller: Option<Arc<str>>,
    /// Whether the replica may have lost acknowledged messages and has not caught up since.
    pub in_doubt: bool,
    pub(super) broker_name: Arc<str>,
}

impl ReplicaStatus {
    /// Returns whether the replica is in the SyncStateSet and is not suspected of having lost messages.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        !self.in_doubt && self.id.is_some_and(|id| self.sync_state_set.contains(&id))
    }

    /// Returns whether the replica fulfills its role. A slave is ready only if it could take over as master.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        match self.role {
            ReplicaRole::Master | ReplicaRole::Learner => true,
            ReplicaRole::Slave => self.is_in_sync(),
            ReplicaRole::Waiting | ReplicaRole::Fenced => false,
        }
    }
}

impl fmt::Display for ReplicaStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(id) = self.id else { return f.write_str("a replica without an id yet") };
        let set: Vec<i64> = self.sync_state_set.iter().map(|id| id.0).collect();
        write!(f, "replica {id} is {} in epoch {}, SyncStateSet {set:?}", self.role.as_str(), self.epoch)?;
        match &self.controller {
            Some(leader) => write!(f, ", Controller {leader}")?,
            None => f.write_str(", no Controller responds")?,
        }
        match (self.in_doubt, &self.master) {
            (true, None) => write!(
                f,
                "; it may have lost messages, so start the other replicas too, which {} lists; if one will never \
                 return, choose the master with {}",
                Advice::show_broker(&self.broker_name),
                Advice::elect(&self.broker_name)
            ),
            (true, Some(_)) => f.write_str("; it may have lost messages and is fetching them from the master"),
            (false, None) if !set.is_empty() && !set.contains(&id.0) => {
                write!(
                    f,
                    "; the group has no master, so start a replica of the SyncStateSet; if they will never return, \
                 choose the master with {}",
                    Advice::elect(&self.broker_name)
                )
            }
            (false, _) => Ok(()),
        }
    }
}

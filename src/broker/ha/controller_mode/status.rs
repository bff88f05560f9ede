//! What operators see of a broker under a Controller.

use std::fmt;
use std::sync::Arc;

use super::ReplicaIds;
use crate::protocol::ids::BrokerId;
use crate::protocol::raft::Term;

/// What a replica is now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaRole {
    /// It knows of no master, or is about to become it.
    Waiting,
    /// It copies the master.
    Slave,
    /// It copies the master, and is never elected (`asyncLearner`).
    Learner,
    /// It takes messages.
    Master,
    /// A master that takes none: it hands over, or another one may have been elected.
    Fenced,
}

impl ReplicaRole {
    /// All of them.
    pub const ALL: [ReplicaRole; 5] = [Self::Waiting, Self::Slave, Self::Learner, Self::Master, Self::Fenced];

    /// One word.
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

/// A replica and its group, as far as it knows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The id that the Controller has given it.
    pub id: Option<BrokerId>,
    /// What it is.
    pub role: ReplicaRole,
    /// The master epoch.
    pub epoch: Term,
    /// Id and address of the master.
    pub master: Option<(BrokerId, Arc<str>)>,
    /// Who may be elected.
    pub sync_state_set: ReplicaIds,
    /// The address of the Controllers' leader, while it answers.
    pub controller: Option<Arc<str>>,
    /// It may have lost bytes that it has acknowledged, and has not caught up since.
    pub in_doubt: bool,
}

impl ReplicaStatus {
    /// Whether it belongs to the SyncStateSet and has all that this promises.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        !self.in_doubt && self.id.is_some_and(|id| self.sync_state_set.contains(&id))
    }

    /// Whether it does its part: a slave does when it could take over.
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
            None => f.write_str(", no Controller answers")?,
        }
        match (self.in_doubt, &self.master) {
            (true, None) => f.write_str("; it may have lost messages, start the others of the set too"),
            (true, Some(_)) => f.write_str("; it may have lost messages, and fetches them"),
            (false, _) => Ok(()),
        }
    }
}

//! Whether a broker name can still acknowledge sends while one of its slaves or followers is stopped.

use std::collections::BTreeSet;

use super::plan::RunningBroker;
use crate::broker::{follower_id, replicas_needed};
use crate::config::{Broker, Dledger};
use crate::protocol::ids::BrokerId;
use crate::protocol::raft::MemberId;

/// The other replicas of one broker's name.
pub(super) struct OtherReplicas<'a> {
    /// Those in this container. They count if they are ready.
    pub here: Vec<&'a RunningBroker>,
    /// The ids under which those of other containers are registered. They all count, because their state is unknown.
    pub elsewhere: &'a [BrokerId],
}

impl OtherReplicas<'_> {
    /// Returns whether stopping `replica`, which is to run with `new`, makes no send fail.
    pub(super) fn can_spare(&self, replica: &RunningBroker, new: &Broker) -> bool {
        if !replica.is_ready || replica.config.controller_mode.as_ref().is_some_and(|mode| mode.is_learner) {
            return true;
        }
        // The settings of a master in another container are unknown, but its replicas usually have the same.
        let master = self.here.iter().copied().find(|other| other.is_master()).unwrap_or(replica);
        if let Some(group) = &replica.config.dledger {
            let mut voters = master.voters.clone().unwrap_or_else(|| group.voters().map(MemberId).collect());
            // The voters that the file drops leave the group before any restart.
            voters.retain(|voter| new.dledger.as_ref().is_none_or(|new| new.peer(voter.0).is_some()));
            return !voters.contains(&MemberId(group.me)) || self.count_voters(&voters) > voters.len() / 2;
        }
        let is_learner = |other: &RunningBroker| other.config.controller_mode.as_ref().is_some_and(|it| it.is_learner);
        let here = self.here.iter().filter(|other| other.is_ready && !is_learner(other)).count();
        let needed = replicas_needed(&master.config);
        needed <= 1 || here + self.elsewhere.len() >= needed
    }

    fn count_voters(&self, voters: &BTreeSet<MemberId>) -> usize {
        let is_voter = |group: &Dledger| voters.contains(&MemberId(group.me));
        let here = self.here.iter().filter(|it| it.is_ready && it.config.dledger.as_ref().is_some_and(is_voter));
        let is_voter_id = |id: BrokerId| id == BrokerId::MASTER || voters.iter().any(|it| follower_id(*it) == id);
        here.count() + self.elsewhere.iter().filter(|id| is_voter_id(**id)).count()
    }
}

//! Whether a broker name has enough replicas in sync to acknowledge sends after a change.

use mqcontainer_admin::ReplicaState;
use mqcontainer_broker::{follower_id, replicas_needed};
use mqcontainer_config::{Broker, Dledger, Role};
use mqcontainer_protocol::raft::MemberId;

use super::plan::{RunningBroker, are_replicas};

pub(super) const NOT_CHECKED: &str =
    "the replicas in other containers could not be checked, so sends may fail and messages may become unavailable";

/// What a change means for the sends to a broker name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sends {
    Continue,
    Fail,
    /// That depends on a NameServer or replica that has not reported.
    Unknown,
}

impl Sends {
    /// `failure` describes the risk if sends fail.
    pub(super) fn risk(self, failure: &'static str) -> Option<&'static str> {
        match self {
            Sends::Continue => None,
            Sends::Fail => Some(failure),
            Sends::Unknown => Some(NOT_CHECKED),
        }
    }
}

impl RunningBroker {
    /// Judges the stop of this broker. `brokers` keep running in this container. A DLedger group drops the stopped
    /// voters that `listed` lacks.
    pub(super) fn sends_without(&self, brokers: &[&RunningBroker], listed: Option<&[u32]>) -> Sends {
        if !self.is_ready || is_async_learner(&self.config) {
            return Sends::Continue;
        }
        let here = Vec::from_iter(
            brokers.iter().copied().filter(|it| are_replicas(&it.config.identity, &self.config.identity)),
        );
        if let Some(group) = &self.config.dledger {
            return self.majority_without(group, &here, listed);
        }
        let local_master = here.iter().copied().chain([self]).find(|broker| broker.is_master());
        let remote_master = self.elsewhere().find(|replica| replica.broker.is_master());
        let needed = match (local_master, remote_master) {
            (Some(master), _) => replicas_needed(&master.config),
            (None, Some(ReplicaState { replicas_needed: Some(needed), .. })) => *needed,
            (None, Some(ReplicaState { is_in_sync: None, .. })) => return Sends::Unknown,
            (None, None) if self.replicas_elsewhere.is_none() => return Sends::Unknown,
            // Java and older releases do not report the number, but replicas usually have the same settings.
            (None, _) => replicas_needed(&self.config),
        };
        if needed <= 1 {
            return Sends::Continue;
        }
        self.sends_with(here.iter().filter(|it| it.is_ready && !is_async_learner(&it.config)).count(), needed)
    }

    fn majority_without(&self, group: &Dledger, here: &[&RunningBroker], listed: Option<&[u32]>) -> Sends {
        let voters = self.voters.clone().unwrap_or_else(|| group.voters().map(MemberId).collect());
        if !voters.contains(&MemberId(group.me)) {
            return Sends::Continue;
        }
        let runs_here = |voter: MemberId| {
            here.iter().any(|it| it.is_ready && it.config.dledger.as_ref().is_some_and(|other| other.me == voter.0))
        };
        let stays = |voter: MemberId| {
            listed.is_none_or(|listed| listed.contains(&voter.0))
                || runs_here(voter)
                || self.elsewhere().any(|replica| replica.broker.id == follower_id(voter).0)
        };
        let majority = voters.iter().filter(|voter| stays(**voter)).count() / 2 + 1;
        self.sends_with(voters.iter().filter(|voter| runs_here(**voter)).count(), majority)
    }

    /// Judges the `new` settings of this broker, if they make a master wait for more replicas. The reload waits for the
    /// replicas among the brokers of its `file`, so those count.
    pub(super) fn sends_under(&self, new: &Broker, file: &[Broker]) -> Sends {
        let needed = replicas_needed(new);
        let may_wait = new.controller_mode.is_some() || new.role == Role::SyncMaster;
        if !may_wait || needed <= replicas_needed(&self.config) {
            return Sends::Continue;
        }
        let here = file.iter().filter(|other| other.identity.name == new.identity.name && !is_async_learner(other));
        self.sends_with(here.count(), needed)
    }

    /// Judges whether `here` replicas and those in other containers reach the number that is `needed`.
    fn sends_with(&self, here: usize, needed: usize) -> Sends {
        let count = |state: Option<bool>| self.elsewhere().filter(|replica| replica.is_in_sync == state).count();
        let in_sync = here + count(Some(true));
        if in_sync >= needed {
            Sends::Continue
        } else if self.replicas_elsewhere.is_none() || in_sync + count(None) >= needed {
            Sends::Unknown
        } else {
            Sends::Fail
        }
    }

    pub(super) fn elsewhere(&self) -> impl Iterator<Item = &ReplicaState> {
        self.replicas_elsewhere.iter().flatten()
    }
}

fn is_async_learner(broker: &Broker) -> bool {
    broker.controller_mode.as_ref().is_some_and(|mode| mode.is_learner)
}

/// Returns the member numbers in a broker's `dLegerPeers`.
pub(super) fn listed_members(broker: &Broker) -> Option<Vec<u32>> {
    Some(broker.dledger.as_ref()?.peers.iter().map(|peer| peer.member).collect())
}

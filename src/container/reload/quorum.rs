//! Describes a step as an [`Absence`], with the number of replicas that sends will need after the change.

use mqcontainer_admin::placement::Replica;
use mqcontainer_admin::placement::absence::Absence;
use mqcontainer_broker::{follower_id, replicas_needed};
use mqcontainer_config::{Broker, Dledger, Role};
use mqcontainer_protocol::body::condition::{Condition, StopVerdict};
use mqcontainer_protocol::raft::MemberId;

use super::plan::{RunningBroker, are_replicas};

pub(super) const NOT_CHECKED: &str =
    "the replicas in other containers could not be checked, so sends may fail and messages may become unavailable";

const ONLY_COMPLETE_COPY: &str = "the other replicas lack data that it has, so consumers may wait or skip messages";

/// Describes the risk of a change. `failure` is the description if sends fail.
pub(super) fn risk_of(verdict: StopVerdict, failure: &'static str) -> Option<&'static str> {
    match verdict {
        StopVerdict::Continues => None,
        StopVerdict::SendsFail { .. } => Some(failure),
        StopVerdict::OnlyCompleteCopy => Some(ONLY_COMPLETE_COPY),
        StopVerdict::Unknown => Some(NOT_CHECKED),
    }
}

impl RunningBroker {
    /// Judges the stop of this broker. `brokers` keep running in this container. A DLedger group drops the stopped
    /// voters that `listed` lacks.
    pub(super) fn sends_without(&self, brokers: &[&RunningBroker], listed: Option<&[u32]>) -> StopVerdict {
        if !self.is_ready || is_async_learner(&self.config) {
            return StopVerdict::Continues;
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
            (Some(master), _) => master.replicas_needed,
            (None, Some(Replica { replicas_needed: Some(needed), .. })) => *needed,
            (None, Some(Replica { condition: None, .. })) => return StopVerdict::Unknown,
            (None, None) if self.replicas_elsewhere.is_none() => return StopVerdict::Unknown,
            // Java does not report the number, but replicas usually have the same settings.
            (None, _) => self.replicas_needed,
        };
        if needed <= 1 && !self.is_master() {
            return StopVerdict::Continues;
        }
        self.judge(here.iter().filter(|it| it.is_ready && !is_async_learner(&it.config)).map(|it| it.report), needed)
    }

    fn majority_without(&self, group: &Dledger, here: &[&RunningBroker], listed: Option<&[u32]>) -> StopVerdict {
        let voters = self.voters.clone().unwrap_or_else(|| group.voters().map(MemberId).collect());
        if !voters.contains(&MemberId(group.me)) {
            return StopVerdict::Continues;
        }
        let find_here = |voter: MemberId| {
            here.iter().find(|it| it.is_ready && it.config.dledger.as_ref().is_some_and(|other| other.me == voter.0))
        };
        let stays = |voter: MemberId| {
            listed.is_none_or(|listed| listed.contains(&voter.0))
                || find_here(voter).is_some()
                || self.elsewhere().any(|replica| replica.broker.id == follower_id(voter).0)
        };
        let majority = voters.iter().filter(|voter| stays(**voter)).count() / 2 + 1;
        self.judge(voters.iter().filter_map(|voter| find_here(*voter)).map(|it| it.report), majority)
    }

    /// Judges the `new` settings of this broker, if they make a master wait for more replicas. The reload waits for the
    /// replicas among the brokers of its `file`, so those count.
    pub(super) fn sends_under(&self, new: &Broker, file: &[Broker]) -> StopVerdict {
        let needed = replicas_needed(new);
        let may_wait = new.controller_mode.is_some() || new.role == Role::SyncMaster;
        if !may_wait || needed <= self.replicas_needed {
            return StopVerdict::Continues;
        }
        let here = file.iter().filter(|other| other.identity.name == new.identity.name && !is_async_learner(other));
        self.judge(here.map(|_| Condition::default()), needed)
    }

    /// Judges a group that consists of the ready replicas `here` and those in other containers.
    fn judge(&self, here: impl Iterator<Item = Condition>, needed: usize) -> StopVerdict {
        let absence = Absence {
            leaving: &[self.report],
            staying_here: &Vec::from_iter(here),
            elsewhere: self.replicas_elsewhere.as_ref().map(Vec::from_iter),
            needed,
            is_elected: self.config.uses_elections(),
        };
        absence.verdict()
    }

    pub(super) fn elsewhere(&self) -> impl Iterator<Item = &Replica> {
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

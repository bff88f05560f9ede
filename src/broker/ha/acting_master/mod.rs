//! The role of a broker in a configured master-slave group: pre-online, serving, or acting for a master that is down
//! (Java: `BrokerController.isIsolated`, `BrokerPreOnlineService`, `changeSpecialServiceStatus`).
//!
//! ```text
//!                 enableSlaveActingMaster, totalReplicas > 1
//! start ----------------------------------------------------> pre-online --(pre_online/)--> online
//!    \-- any other broker --------------------------------------------------------------------^
//!
//! online slave:  plain <--- a member with a smaller id is alive / none is ---> acting master
//! ```
//!
//! A pre-online broker is not registered. It rejects requests that would make it differ from the others, and only
//! exchanges the positions of logs. An acting master accepts no sends either. It serves consumers, locks queues, and
//! has another master store the delayed messages that come due (`escape.rs`).
//!
//! There is no election: each slave looks at the members that its NameServers report. Two slaves may therefore act at
//! once for a moment, which can duplicate messages but loses none. A returning master first makes its slaves step down
//! (`handler/step_down.rs`).
//!
//! Invariants:
//! - A broker never returns to the pre-online phase, and delivers nothing during it.
//! - A master is never an acting master.
//! - A pre-online master accepts no slave and starts no epoch until it has everything that its slaves have.

pub mod escape;
pub(crate) mod handler;
pub(crate) mod known_slaves;
pub(crate) mod pre_online;
#[cfg(test)]
mod tests;

use crate::protocol::ids::{BrokerId, Moment};

use super::member_group::{Members, Presence};
use known_slaves::{KnownSlaves, SlavesFile};
use pre_online::{AwaitedSlaves, PreOnline};

/// Whether a broker of this configuration takes part only after it has joined (Java: `BrokerController` isolates it then).
#[must_use]
pub fn has_pre_online_phase(config: &crate::config::Broker) -> bool {
    config.dledger.is_none()
        && config.group.acting_master
        && !config.group.skip_pre_online
        && config.replication.total > 1
}

/// What a broker knows of its group and of its own part.
#[derive(Debug, Default)]
pub struct GroupState {
    pre_online: Option<PreOnline>,
    /// When joining goes on by itself.
    next_step_at: Option<Moment>,
    /// Where the member takes requests that was asked last.
    queried_address: String,
    members: Option<Members>,
    /// A master that joins has begun its epoch.
    has_epoch: bool,
    acting: bool,
    /// Its master is taking over.
    stepped_down: Option<SteppedDown>,
    pub(super) presence: Option<Presence>,
    /// The slaves of a master.
    pub(crate) slaves: KnownSlaves,
}

impl GroupState {
    /// Of a broker that has just started; a master with the slaves that it had, and those it waits for.
    pub(crate) fn new(
        config: &crate::config::Broker,
        (known, awaited): (&SlavesFile, Option<&SlavesFile>),
    ) -> GroupState {
        let awaited = AwaitedSlaves {
            slaves: awaited.cloned().unwrap_or_default(),
            without_member_group: !has_pre_online_phase(config),
        };
        let starts_pre_online = has_pre_online_phase(config) || awaited.slaves != SlavesFile::default();
        let pre_online = starts_pre_online.then(|| PreOnline::new(config.identity.id, awaited));
        GroupState { pre_online, slaves: KnownSlaves::new(known.clone()), ..GroupState::default() }
    }

    /// Whether it takes part only after what [`pre_online`] does.
    pub(crate) fn is_pre_online(&self) -> bool {
        self.pre_online.is_some()
    }

    /// Records the presence. Returns it if it has changed, so that the container can be notified.
    #[must_use]
    pub(crate) fn update_presence(&mut self, presence: Presence) -> Option<Presence> {
        (self.presence.as_ref() != Some(&presence)).then(|| self.presence.insert(presence).clone())
    }

    /// Whether it acts for its master.
    pub(crate) fn is_acting(&self) -> bool {
        self.acting
    }

    /// Living members, this one counted; `None` as long as no NameServer has named them.
    fn alive_members(&self, own_id: BrokerId) -> Option<usize> {
        self.members.as_ref().map(|Members(members)| members.len() + usize::from(!members.contains_key(&own_id)))
    }

    /// Whether the NameServers know a master.
    fn has_master(&self) -> bool {
        self.members.as_ref().is_some_and(|Members(members)| members.contains_key(&BrokerId::MASTER))
    }
}

/// Since when a slave stands back, and until when at most.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SteppedDown {
    since: Moment,
    pub(crate) until: Moment,
}

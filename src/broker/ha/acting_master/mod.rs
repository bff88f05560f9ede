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
use known_slaves::{Memory, Slaves};
use pre_online::{Awaited, Joining};

/// Whether a broker of this configuration takes part only after it has joined (Java: `BrokerController` isolates it then).
#[must_use]
pub fn joins(config: &crate::config::Broker) -> bool {
    config.dledger.is_none()
        && config.group.acting_master
        && !config.group.skip_pre_online
        && config.replication.total > 1
}

/// What a broker knows of its group and of its own part.
#[derive(Debug, Default)]
pub struct Part {
    joining: Option<Joining>,
    /// When joining goes on by itself.
    next_step: Option<Moment>,
    /// Where the member takes requests that was asked last.
    asked: String,
    members: Option<Members>,
    /// A master that joins has begun its epoch.
    has_epoch: bool,
    acting: bool,
    /// Its master is taking over.
    stepped_back: Option<SteppedBack>,
    pub(super) presence: Option<Presence>,
    /// The slaves of a master.
    pub(crate) slaves: Memory,
}

impl Part {
    /// Of a broker that has just started; a master with the slaves that it had, and those it waits for.
    pub(crate) fn new(config: &crate::config::Broker, (known, awaited): (&Slaves, Option<&Slaves>)) -> Part {
        let awaited = Awaited { slaves: awaited.cloned().unwrap_or_default(), unnamed: !joins(config) };
        let waits = joins(config) || awaited.slaves != Slaves::default();
        let joining = waits.then(|| Joining::new(config.identity.id, awaited));
        Part { joining, slaves: Memory::new(known.clone()), ..Part::default() }
    }

    /// Whether it takes part only after what [`joining`] does.
    pub(crate) fn is_joining(&self) -> bool {
        self.joining.is_some()
    }

    /// Records the presence. Returns it if it has changed, so that the container can be notified.
    #[must_use]
    pub(crate) fn present(&mut self, presence: Presence) -> Option<Presence> {
        (self.presence.as_ref() != Some(&presence)).then(|| self.presence.insert(presence).clone())
    }

    /// Whether it acts for its master.
    pub(crate) fn is_acting(&self) -> bool {
        self.acting
    }

    /// Living members, this one counted; `None` as long as no NameServer has named them.
    fn alive(&self, own: BrokerId) -> Option<usize> {
        self.members.as_ref().map(|Members(members)| members.len() + usize::from(!members.contains_key(&own)))
    }

    /// Whether the NameServers know a master.
    fn has_master(&self) -> bool {
        self.members.as_ref().is_some_and(|Members(members)| members.contains_key(&BrokerId::MASTER))
    }
}

/// Since when a slave stands back, and until when at most.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SteppedBack {
    since: Moment,
    pub(crate) until: Moment,
}

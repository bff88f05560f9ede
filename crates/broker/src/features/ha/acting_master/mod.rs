//! The role of a broker in a configured master-slave group: pre-online, serving, or acting for a master that is down
//! (Java: `BrokerController.isIsolated`, `BrokerPreOnlineService`, `changeSpecialServiceStatus`).
//!
//! With `enableSlaveActingMaster` and `totalReplicas > 1`, and without `skipPreOnline`, a broker starts in the
//! pre-online phase, in which it synchronizes with the other members (`pre_online/`). Regardless of these settings, a
//! master also starts pre-online if it must wait for its previous slaves, for example after a crash. Other brokers go
//! online at once. With `enableSlaveActingMaster`, an online slave is the acting master as long as no member with a
//! smaller id is alive.
//!
//! A pre-online broker is not registered with the NameServers. It rejects requests that would make its state differ
//! from that of the other members, such as sends, but does exchange commit log offsets with them. An acting master also
//! rejects sends. It serves consumers, locks queues, and forwards the delayed messages that come due to another master
//! (`escape.rs`).
//!
//! There is no election: each slave decides from the members that its NameServers report. Two slaves may therefore both
//! be acting master for a moment, which can duplicate messages but loses none. A returning master first makes its
//! slaves step down (`handlers/ha/acting_master/step_down.rs`).
//!
//! Invariants:
//! - A broker never returns to the pre-online phase, and delivers no messages during that phase.
//! - A master is never an acting master.
//! - A pre-online master lets no slave replicate from it and starts no epoch until it has all data that its slaves
//!   have.

pub mod escape;
pub(crate) mod known_slaves;
pub(crate) mod pre_online;
#[cfg(test)]
mod tests;

use mqcontainer_protocol::ids::{BrokerId, Moment};
use mqcontainer_replication::slaves_file::SlavesFile;

use super::member_group::{Members, OnlineStatus};
use known_slaves::KnownSlaves;
use pre_online::{AwaitedSlaves, PreOnline};

/// Returns whether the configuration makes the broker go through the pre-online phase at every start (Java:
/// `BrokerController` starts it as isolated). A master that must wait for its previous slaves starts pre-online
/// regardless of the configuration.
#[must_use]
pub fn always_starts_pre_online(config: &mqcontainer_config::Broker) -> bool {
    // `acting_master` is the setting `enableSlaveActingMaster`, and `total` is `totalReplicas`.
    config.dledger.is_none()
        && config.group.acting_master
        && !config.group.skip_pre_online
        && config.replication.total > 1
}

/// A broker's view of its master-slave group and of its own role in it.
#[derive(Debug, Default)]
pub struct GroupState {
    pub(crate) pre_online: Option<PreOnline>,
    /// When the pre-online phase takes its next step if no event arrives first.
    pub(crate) next_step_at: Option<Moment>,
    /// The remoting address of the member that this broker queried last in the pre-online phase.
    pub(crate) queried_address: String,
    /// The live brokers of the group, or `None` until a NameServer has reported them.
    pub(crate) members: Option<Members>,
    /// Whether this master has started its own epoch (its period of writing the log) in the pre-online phase.
    pub(crate) has_own_epoch: bool,
    /// Whether this master is pre-online only to fetch consumer offsets. It then remembers slaves that are absent.
    pub(crate) awaits_only_offsets: bool,
    /// Whether this slave is the acting master.
    pub(crate) acting: bool,
    /// Set while this slave has stepped down as acting master, so that its returning master can take over.
    pub(crate) stepped_down: Option<SteppedDown>,
    /// The status that was last reported to the container: pre-online, online or diverged (see `OnlineStatus`).
    pub(crate) reported_status: Option<OnlineStatus>,
    /// The slaves of this broker, if it is a master.
    pub(crate) slaves: KnownSlaves,
}

impl GroupState {
    /// Creates the state of a starting broker. For a master, `known` lists the slaves that it had before this start,
    /// and `awaited` those that it must wait for before it goes online.
    pub(crate) fn new(
        config: &mqcontainer_config::Broker,
        (known, awaited): (&SlavesFile, Option<&SlavesFile>),
    ) -> GroupState {
        let awaited = AwaitedSlaves {
            slaves: awaited.cloned().unwrap_or_default(),
            lacks_namesrv_member_list: !always_starts_pre_online(config),
        };
        let starts_pre_online = always_starts_pre_online(config) || awaited.slaves != SlavesFile::default();
        let pre_online = starts_pre_online.then(|| PreOnline::new(config.identity.id, awaited));
        GroupState { pre_online, slaves: KnownSlaves::new(known.clone()), ..GroupState::default() }
    }

    /// Returns whether the broker is still in the pre-online phase.
    pub(crate) fn is_pre_online(&self) -> bool {
        self.pre_online.is_some()
    }

    /// Records whether the broker is pre-online, online or diverged. Returns the status if it has changed, so
    /// that the container can be notified.
    #[must_use]
    pub(crate) fn update_online_status(&mut self, status: OnlineStatus) -> Option<OnlineStatus> {
        (self.reported_status.as_ref() != Some(&status)).then(|| self.reported_status.insert(status).clone())
    }

    /// Records that a slave has messages which this restored master lacks and cannot fetch.
    pub(crate) fn on_slave_ahead(&mut self, slave: BrokerId) {
        self.slaves.add(slave);
        if let Some(pre_online) = &mut self.pre_online {
            pre_online.skip_merge(slave);
        }
    }

    /// Returns whether this slave is the acting master.
    pub(crate) fn is_acting_master(&self) -> bool {
        self.acting
    }

    /// Returns the number of live members, including this broker, or `None` until a NameServer has reported them.
    pub(crate) fn alive_member_count(&self, own_id: BrokerId) -> Option<usize> {
        self.members.as_ref().map(|Members(members)| members.len() + usize::from(!members.contains_key(&own_id)))
    }

    /// Returns whether the NameServers report a master for this group.
    pub(crate) fn has_master(&self) -> bool {
        self.members.as_ref().is_some_and(|Members(members)| members.contains_key(&BrokerId::MASTER))
    }
}

/// The period for which a slave has stepped down: when it began, and when it ends at the latest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SteppedDown {
    pub(crate) since: Moment,
    pub(crate) until: Moment,
}

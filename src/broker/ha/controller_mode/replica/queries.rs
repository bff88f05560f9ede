//! What the rest of the broker asks its replica. Nothing here changes it.

use std::sync::Arc;

use super::{Replica, Slave, Stage};
use crate::broker::ha::controller_mode::master::{Master, Phase};
use crate::broker::ha::controller_mode::{Ids, ReplicaRole, ReplicaStatus, WHOLE_SET};
use crate::broker::ha::upstream::Upstream;
use crate::protocol::ids::{BrokerId, Moment, PhysicalOffset};
use crate::protocol::raft::Term;
use crate::replication::ack::NotEnough;
use crate::replication::sender::Controlled;

impl Replica {
    /// The id that the Controller has given it.
    #[must_use]
    pub fn id(&self) -> Option<BrokerId> {
        self.session.id()
    }

    /// The master epoch that it obeys.
    #[must_use]
    pub fn term(&self) -> Term {
        self.assignment.as_ref().map_or(Term(0), |assignment| assignment.epoch)
    }

    pub(super) fn named(&self) -> Option<&(BrokerId, Arc<str>)> {
        self.assignment.as_ref()?.master.as_ref()
    }

    pub(super) fn is_named(&self) -> bool {
        self.named().is_some_and(|(id, _)| Some(*id) == self.id())
    }

    pub(in crate::broker::ha::controller_mode) fn as_master(&self) -> Option<&Master> {
        if let Stage::Master(master) = &self.stage { Some(master) } else { None }
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        self.as_master().map(|master| master.phase)
    }

    /// Whether it has the role of the master.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.phase() == Some(Phase::Leading)
    }

    /// Whether it would take a message then, because nobody else can.
    #[must_use]
    pub fn may_write(&self, now: Moment) -> bool {
        self.as_master().is_some_and(|master| master.may_write(now))
    }

    /// Whether it leads and shows all that earlier masters may have shown, when so much is dispatched.
    pub(in crate::broker) fn shows_all(&self, dispatched: PhysicalOffset) -> bool {
        self.as_master().is_some_and(|master| master.phase == Phase::Leading && dispatched >= master.start)
    }

    pub(in crate::broker) fn waits_to_lead(&self) -> bool {
        self.phase() == Some(Phase::Promoting) && self.now >= self.promised_until
    }

    /// Whether what a link of this term brings belongs into the log.
    pub(in crate::broker) fn follows_in(&self, link: Term) -> bool {
        matches!(self.stage, Stage::Slave(_)) && link == self.term()
    }

    /// Where the master is that it follows, once that has answered.
    pub(crate) fn master(&self) -> Upstream {
        let Stage::Slave(Slave { source: Some((ha_address, _)), .. }) = &self.stage else { return Upstream::default() };
        let address = self.named().map(|(_, address)| address.to_string());
        Upstream { address, ha_address: Some(ha_address.clone()), local_link: None }
    }

    /// What its links have to know.
    pub(in crate::broker) fn for_links(&self) -> Controlled {
        Controlled {
            id: self.id().unwrap_or_default(),
            confirmed: self.confirmed,
            is_learner: self.mode.is_learner,
            knows_master: matches!(self.stage, Stage::Slave(Slave { source: Some(_), .. })),
            master_is_java: matches!(self.stage, Stage::Slave(Slave { source: Some((_, true)), .. })),
        }
    }

    /// The slaves that a message waits for, when the configuration wants so many copies (Java: `CommitLog.asyncPutMessage`).
    pub(in crate::broker) fn needed(&self, copies: usize, waits: bool) -> Result<usize, NotEnough> {
        let Some(master) = self.as_master().filter(|_| waits) else { return Ok(0) };
        let in_sync = master.set.agreed().len() + 1;
        if in_sync < self.min_in_sync {
            return Err(NotEnough { in_sync, needed: self.min_in_sync });
        }
        Ok(if self.mode.all_ack { WHOLE_SET } else { copies.saturating_sub(1) })
    }

    /// Up to where so many slaves of the set have the log.
    pub(in crate::broker) fn held_by(&self, slaves: usize) -> Option<PhysicalOffset> {
        let set = &self.as_master()?.set;
        Some(match slaves {
            0 => PhysicalOffset(i64::MAX),
            WHOLE_SET => set.confirmed(),
            slaves => set.held_by(slaves),
        })
    }

    /// What it waits for before it serves anybody.
    pub(in crate::broker) fn waits_for(&self) -> Option<String> {
        Some(match (self.session.trouble(), &self.assignment) {
            _ if self.has_had_role => return None,
            (Some(trouble), _) => format!("a Controller ({trouble})"),
            (None, None) => "a Controller".to_owned(),
            (None, Some(_)) => format!("a master: {}", self.status()),
        })
    }

    /// What the container is told.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        let mut sync_state_set: Ids = match self.as_master() {
            Some(master) => master.set.agreed().iter().copied().chain(self.id()).collect(),
            None => self.assignment.iter().flat_map(|told| &told.set.sync_state_set).copied().map(BrokerId).collect(),
        };
        sync_state_set.sort();
        let role = match self.stage {
            Stage::Slave(_) if self.mode.is_learner => ReplicaRole::Learner,
            Stage::Slave(_) => ReplicaRole::Slave,
            _ if self.may_write(self.now) => ReplicaRole::Master,
            _ if self.leads() => ReplicaRole::Fenced,
            _ => ReplicaRole::Waiting,
        };
        let (master, controller) = (self.named().cloned(), self.session.leader().cloned());
        ReplicaStatus {
            id: self.id(),
            role,
            epoch: self.term(),
            master,
            sync_state_set,
            controller,
            in_doubt: self.in_doubt,
        }
    }
}

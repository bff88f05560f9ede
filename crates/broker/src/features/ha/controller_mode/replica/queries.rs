//! Read-only queries about a replica in Controller mode, for the rest of the broker.
//!
//! A `Term` is a master epoch here. The assignment is the Controller's current choice of master and SyncStateSet. A
//! promotion switches an elected replica's store from replicating to accepting appends. A master *leads* once its
//! promotion has finished.

use std::sync::Arc;

use mqcontainer_protocol::headers::incarnation::KnownAssignment;
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::Term;
use mqcontainer_replication::ack::NotEnoughReplicas;
use mqcontainer_replication::sender::ControllerModeState;

use super::{Replica, RoleState, Slave};
use crate::features::ha::controller_mode::master::{Master, Phase};
use crate::features::ha::controller_mode::{ALL_IN_SYNC_STATE_SET, ReplicaIds, ReplicaRole, ReplicaStatus};
use crate::features::ha::upstream::MasterAddresses;

impl Replica {
    /// Returns whether this replica, whose log ends at `written`, has yet to join an elected group. It has joined once it
    /// is in the SyncStateSet, or has a log that the Controller can compare with the group's.
    pub(crate) fn is_founding(&self, written: PhysicalOffset) -> bool {
        let in_sync = self.assignment.as_ref().map_or(&[][..], |it| &it.sync_state_set.sync_state_set);
        let is_in_sync = self.id().is_some_and(|id| in_sync.contains(&id.0));
        let has_group = !in_sync.is_empty() || self.history.log_origin.is_some();
        !(self.has_joined || is_in_sync || has_group && written.0 > 0)
    }

    /// Returns the id that the Controller assigned to this replica.
    #[must_use]
    pub fn id(&self) -> Option<BrokerId> {
        self.session.id()
    }

    /// Returns the id with which a handover names this replica. A Java Controller arranges no handovers.
    pub(crate) fn id_for_handover(&self) -> Option<BrokerId> {
        self.id().filter(|_| !self.mode.is_learner && !self.session.is_java_controller())
    }

    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.is_disk_stalled
    }

    pub(crate) fn last_led_at(&self) -> Option<Moment> {
        self.last_led_at
    }

    /// Returns the random id of this run of the broker.
    pub(crate) fn incarnation(&self) -> i64 {
        self.incarnation
    }

    /// Returns the newest master and SyncStateSet that this replica knows. A master learns the set from the responses
    /// to its proposals, before its assignment has it.
    pub(super) fn known_assignment(&self) -> Option<KnownAssignment> {
        let assignment = self.assignment.as_ref()?;
        let set = &assignment.sync_state_set;
        let (sync_state_set, sync_state_set_epoch) = match self.as_master() {
            Some(Master { sync_state, .. }) => {
                let members = sync_state.agreed_slaves().iter().copied().chain(self.id());
                (members.map(|id| id.0).collect(), sync_state.agreed_epoch())
            }
            None => (set.sync_state_set.iter().copied().collect(), set.sync_state_set_epoch),
        };
        Some(KnownAssignment {
            master_id: assignment.master.as_ref().map(|(id, _)| *id),
            master_life: assignment.master_incarnation,
            sync_state_set,
            sync_state_set_epoch,
        })
    }

    /// Returns whether a master that may have lacked acknowledged messages was elected after `epoch`.
    pub(crate) fn has_unverified_election_after(&self, epoch: Term) -> bool {
        self.assignment.as_ref().is_some_and(|assignment| assignment.unverified_epoch > Some(epoch))
    }

    /// Returns the master epoch of the latest assignment.
    #[must_use]
    pub fn term(&self) -> Term {
        self.assignment.as_ref().map_or(Term(0), |assignment| assignment.epoch)
    }

    /// Returns the id and the address of the master in the latest assignment.
    pub(super) fn assigned_master(&self) -> Option<&(BrokerId, Arc<str>)> {
        self.assignment.as_ref()?.master.as_ref()
    }

    pub(super) fn is_assigned_master(&self) -> bool {
        self.assigned_master().is_some_and(|(id, _)| Some(*id) == self.id())
    }

    pub(crate) fn as_master(&self) -> Option<&Master> {
        if let RoleState::Master(master) = &self.role_state { Some(master) } else { None }
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        self.as_master().map(|master| master.phase)
    }

    /// Returns whether this replica is the master and has finished its promotion.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        self.phase() == Some(Phase::Leading)
    }

    /// Returns whether this replica may accept messages at the time `now`: it leads, is not resigning, and holds a
    /// lease, which ensures that no other replica accepts any.
    #[must_use]
    pub fn may_write(&self, now: Moment) -> bool {
        self.as_master().is_some_and(|master| master.may_write(now))
    }

    /// Returns whether this replica leads and has dispatched every record that earlier masters may have made visible to
    /// consumers. `dispatched` is the offset up to which the store has dispatched the log.
    pub(crate) fn has_dispatched_earlier_epochs(&self, dispatched: PhysicalOffset) -> bool {
        self.as_master().is_some_and(|master| master.phase == Phase::Leading && dispatched >= master.epoch_start)
    }

    /// Returns whether the promotion may start. It waits until `may_not_lead_until`, because the previous master's
    /// lease relies on this replica's promise not to lead before then.
    pub(crate) fn is_ready_for_promotion(&self) -> bool {
        self.phase() == Some(Phase::Promoting) && self.now >= self.may_not_lead_until
    }

    /// Returns whether this replica is a slave that accepts data from a replication link opened in `link_term`.
    pub(crate) fn is_following_in(&self, link_term: Term) -> bool {
        matches!(self.role_state, RoleState::Slave(_)) && link_term == self.term()
    }

    /// Returns the addresses of this slave's master. They are empty until the master has reported its HA address.
    pub(crate) fn master_addresses(&self) -> MasterAddresses {
        let RoleState::Slave(Slave { master_ha_endpoint: Some((ha_address, _)), .. }) = &self.role_state else {
            return MasterAddresses::default();
        };
        let address = self.assigned_master().map(|(_, address)| address.to_string());
        MasterAddresses { address, ha_address: Some(ha_address.clone()), local_link: None }
    }

    /// Returns the offset up to which consumers may read this replica's log.
    pub(crate) fn confirm_offset(&self) -> PhysicalOffset {
        self.confirm_offset
    }

    /// Returns the state that the replication links need.
    pub(crate) fn replication_state(&self) -> ControllerModeState {
        ControllerModeState {
            id: self.id().unwrap_or_default(),
            confirmed: self.as_master().map(|master| master.confirm_announcer.announced()).unwrap_or_default(),
            is_learner: self.mode.is_learner,
            knows_master: matches!(self.role_state, RoleState::Slave(Slave { master_ha_endpoint: Some(_), .. })),
            // The second element of `master_ha_endpoint` says whether the master is a Java broker.
            master_is_java: matches!(
                self.role_state,
                RoleState::Slave(Slave { master_ha_endpoint: Some((_, true)), .. })
            ),
        }
    }

    /// Returns how many slaves must acknowledge a message if the configuration requires `replica_count` replicas,
    /// including the master (Java: `CommitLog.asyncPutMessage`).
    /// The result `ALL_IN_SYNC_STATE_SET` stands for all slaves in the SyncStateSet.
    pub(crate) fn required_slave_acks(&self, replica_count: usize) -> Result<usize, NotEnoughReplicas> {
        let Some(master) = self.as_master() else { return Ok(0) };
        // The agreed slaves are those in the SyncStateSet that the Controller has confirmed. Add one for the master.
        let in_sync = master.sync_state.agreed_slaves().len() + 1;
        if in_sync < self.min_in_sync {
            return Err(NotEnoughReplicas { in_sync, needed: self.min_in_sync });
        }
        // `all_ack` is `allAckInSyncStateSet`.
        Ok(if self.mode.all_ack { ALL_IN_SYNC_STATE_SET } else { replica_count.saturating_sub(1) })
    }

    /// Returns the offset up to which the log is replicated to at least `slave_count` slaves of the SyncStateSet, or
    /// `None` if this replica is not the master.
    pub(crate) fn offset_replicated_to(&self, slave_count: usize) -> Option<PhysicalOffset> {
        let sync_state = &self.as_master()?.sync_state;
        Some(match slave_count {
            // No slave is required, so every offset qualifies.
            0 => PhysicalOffset(i64::MAX),
            ALL_IN_SYNC_STATE_SET => sync_state.confirm_offset(),
            slave_count => sync_state.offset_replicated_to(slave_count),
        })
    }

    /// Describes what a starting replica waits for before it serves clients. Returns `None` once it has been a master
    /// or a slave.
    pub(crate) fn startup_blocker(&self) -> Option<String> {
        Some(match (self.session.last_error(), &self.assignment) {
            _ if self.has_had_role => return None,
            (Some(error), _) => format!("a Controller ({error})"),
            (None, None) => "a Controller".to_owned(),
            (None, Some(_)) => format!("a master: {}", self.status()),
        })
    }

    /// Returns whether the Controller gives this replica no role, because the group has another commit log.
    pub(crate) fn has_unrelated_log(&self) -> bool {
        self.session.has_unrelated_log
    }

    /// Returns the advice of a Controller that refuses this replica's generation.
    pub(crate) fn generation_refusal(&self) -> Option<&str> {
        self.session.generation_refusal()
    }

    /// Returns whether the Controller has admitted this replica to a group that has no master.
    pub(crate) fn awaits_election(&self) -> bool {
        self.assignment.as_ref().is_some_and(|assignment| assignment.master.is_none())
    }

    pub(crate) fn has_java_controller(&self) -> bool {
        self.session.is_java_controller()
    }

    /// Returns whether the Controller has described the group to this replica.
    pub(crate) fn has_assignment(&self) -> bool {
        self.assignment.is_some()
    }

    /// Returns the number of replicas that the Controller knows, unless it is one that does not report it.
    pub(crate) fn replica_count(&self) -> Option<usize> {
        self.assignment.as_ref()?.replica_count
    }

    /// Returns how many replicas the group is known to have. A Java Controller reveals only those that were in sync.
    pub(crate) fn known_replica_count(&self) -> usize {
        self.replica_count().unwrap_or(self.largest_sync_state_set)
    }

    /// Returns the status that is reported to the container.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        let mut sync_state_set: ReplicaIds = match self.as_master() {
            Some(master) => master.sync_state.agreed_slaves().iter().copied().chain(self.id()).collect(),
            None => self
                .assignment
                .iter()
                .flat_map(|assignment| &assignment.sync_state_set.sync_state_set)
                .copied()
                .map(BrokerId)
                .collect(),
        };
        sync_state_set.sort();
        let role = match self.role_state {
            RoleState::Slave(_) if self.mode.is_learner => ReplicaRole::Learner,
            RoleState::Slave(_) => ReplicaRole::Slave,
            _ if self.may_write(self.now) => ReplicaRole::Master,
            _ if self.is_leading() => ReplicaRole::Fenced,
            _ => ReplicaRole::Waiting,
        };
        let (master, controller) = (self.assigned_master().cloned(), self.session.leader().cloned());
        ReplicaStatus {
            broker_name: Arc::clone(&self.broker_name),
            id: self.id(),
            role,
            epoch: self.term(),
            master,
            sync_state_set,
            controller,
            in_doubt: self.suspects_log_loss || self.assignment.as_ref().is_some_and(|assignment| assignment.in_doubt),
        }
    }
}

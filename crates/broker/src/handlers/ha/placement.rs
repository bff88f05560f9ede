//! A broker's part in the planned moves of masters, in DLedger and Controller mode.

use mqcontainer_config::{Broker, Role};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::placement::{ReplicaFields, TransferLeadershipRequest};
use mqcontainer_protocol::raft::MemberId;
use mqcontainer_raft::Placement;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::ok;
use crate::features::ha::HaState;

impl HaState {
    pub(crate) fn set_placement(&mut self, placement: Placement) {
        self.condition.is_in_maintenance = placement.is_in_maintenance;
        if let Some(member) = &mut self.log.raft_member {
            member.set_placement(placement);
        }
        if let Some(replica) = &mut self.controller_replica {
            replica.set_maintenance(placement.is_in_maintenance);
        }
    }

    /// Handles TRANSFER_LEADERSHIP. The response precedes the handover.
    pub(crate) fn transfer_leadership(&mut self, context: &BrokerContext, command: &Command) -> Result<Command, Error> {
        let number = TransferLeadershipRequest::decode(&command.ext)?.member;
        let refusal = |reason: &str| Error::Failed { reason: format!("cannot hand over to n{number}: {reason}") };
        let member = self.log.raft_member.as_mut().ok_or_else(|| refusal("this broker is not in DLedger mode"))?;
        let to = u32::try_from(number).map_err(|_| refusal("there is no such member"))?;
        member.request_transfer(context.view.log_range().1, MemberId(to)).map_err(|reason| refusal(&reason))?;
        Ok(ok())
    }

    pub(crate) fn replica_fields(&self, context: &BrokerContext) -> ReplicaFields {
        let millis_since_promotion = self.term_state.promoted_at.map(|at| context.time.steady.since(at));
        let is_unfit = self.impairment(context).is_some();
        if let Some(member) = self.dledger_member() {
            return ReplicaFields {
                id: member.raft().is_voter().then_some(member.me().0.into()),
                is_unfit,
                replicas_needed: (member.raft().membership().voters.len() / 2 + 1).try_into().ok(),
                millis_since_promotion,
            };
        }
        let replica = self.controller_replica();
        ReplicaFields {
            id: replica.and_then(|replica| Some(replica.id_for_handover()?.0)),
            is_unfit,
            replicas_needed: self.replicas_needed(context).try_into().ok(),
            millis_since_promotion,
        }
    }

    /// Returns the smallest SyncStateSet with which this broker, as a master in Controller mode, accepts messages.
    pub(crate) fn min_sync_state_set(&self, context: &BrokerContext) -> usize {
        let known_replicas = self.controller_replica().map_or(0, |replica| replica.known_replica_count());
        // A learner that is neither connected nor listed counts as a replica that could be in sync, which is safe.
        context.config.min_sync_state_set(known_replicas, self.log.progress.learner_count())
    }

    /// Like [`replicas_needed`], with what this broker knows about its group.
    pub(crate) fn replicas_needed(&self, context: &BrokerContext) -> usize {
        replicas_needed_with(&context.config, self.min_sync_state_set(context))
    }
}

/// Returns the fewest replicas, including itself, with which a master outside DLedger mode acknowledges a send, as far
/// as its settings tell.
pub fn replicas_needed(master: &Broker) -> usize {
    replicas_needed_with(master, master.min_sync_state_set(0, 0))
}

fn replicas_needed_with(master: &Broker, min_sync_state_set: usize) -> usize {
    let replication = &master.replication;
    match &master.controller_mode {
        Some(mode) if mode.all_ack => min_sync_state_set,
        Some(_) => min_sync_state_set.max(replication.in_sync as usize),
        None if master.role == Role::AsyncMaster => 1,
        None if master.group.acting_master && replication.auto_in_sync => replication.min_in_sync as usize,
        None => replication.in_sync as usize,
    }
}

//! The requests of Controller mode, and the queries about the replica's state. `engine/ha/controller_mode.rs` applies
//! the replica's effects.
//!
//! A `Term` is a master epoch here. The confirm offset is the offset up to which consumers may read the log.

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::headers::incarnation::PingResponse;
use mqcontainer_protocol::headers::lease::ReplicaExchangeFields;
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use mqcontainer_protocol::raft::Term;

use crate::basics::context::BrokerContext;
use crate::basics::request::ok;
use crate::features::ha::HaState;
use crate::features::ha::controller_mode::{ALL_IN_SYNC_STATE_SET, Replica};
use crate::features::responses::PendingResponses;
use crate::messages::action::Action;

impl HaState {
    /// Returns the replica state, if the broker runs in Controller mode.
    #[must_use]
    pub fn controller_replica(&self) -> Option<&Replica> {
        self.controller_replica.as_deref()
    }

    /// Returns whether the broker runs in Controller mode and currently must not write.
    pub(crate) fn is_fenced(&self, context: &BrokerContext) -> bool {
        self.controller_replica().is_some_and(|replica| !replica.may_write(context.time.steady))
    }

    /// Returns the slaves that the Controller could elect, or `None` unless this broker is a master in Controller mode.
    pub(crate) fn electable_slaves(&self) -> Option<impl Iterator<Item = BrokerId>> {
        Some(self.controller_replica()?.as_master()?.sync_state.electable_slaves())
    }

    /// Returns whether this broker is a master that is handing over its role.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.controller_replica().and_then(Replica::as_master).is_some_and(|master| master.has_announced_handover)
    }

    pub(crate) fn newest_epoch(&self) -> Term {
        Term(self.log.epoch_log.epochs().newest().map_or(0, |epoch| epoch.number))
    }

    /// Starts this replica's epoch after its promotion. `end` is the current end of the log, where the new master's own
    /// records begin.
    pub(crate) fn open_epoch(&mut self, context: &BrokerContext, end: PhysicalOffset) {
        let Some(replica) = &mut self.controller_replica else { return };
        replica.on_log_promoted(end);
        let (Term(number), epoch_log) = (replica.term(), &mut self.log.epoch_log);
        match epoch_log.epochs().newest() {
            // The first epoch of a log begins at the start of the log. Otherwise the existing messages would belong to
            // no epoch, and an empty slave would not receive them.
            None => epoch_log.begin(Epoch { number, start: context.view.log_range().0 }),
            Some(newest) if newest.number < number => epoch_log.begin(Epoch { number, start: end }),
            // The log already has this epoch number or a higher one, so continue the log's own numbering. This happens
            // because the Java Controller numbers epochs from 1, regardless of what is in the log.
            Some(_) => epoch_log.begin_next_epoch(end),
        }
    }

    /// Applies the confirm offset sent by the master of `term`. Consumers may read the log up to this offset.
    pub(crate) fn on_master_confirm_offset(&mut self, term: Term, end: PhysicalOffset, actions: &mut Vec<Action>) {
        if let Some(replica) = self.controller_replica.as_mut().filter(|replica| replica.is_following_in(term)) {
            replica.set_confirm_offset(end);
            actions.push(Action::Commit { end });
        }
    }

    /// Handles NOTIFY_BROKER_ROLE_CHANGED (1008). As in Java, a broker that is not in Controller mode accepts and
    /// ignores it.
    pub(crate) fn on_role_change_notification(&mut self) -> Command {
        if let Some(replica) = &mut self.controller_replica {
            replica.heartbeat_now();
        }
        ok()
    }
}

/// Returns how many slaves must have a new topic or group before the master responds in Controller mode, or `None` if
/// this mode adds no requirement. The value `ALL_IN_SYNC_STATE_SET` stands for all slaves in the SyncStateSet.
/// `is_send` is true if the response is for a sent message rather than an admin request.
pub(crate) fn controller_mode_required_slaves(context: &BrokerContext, is_send: bool) -> Option<usize> {
    let controller_config = context.config.controller_mode.as_ref()?;
    (controller_config.all_ack || !is_send).then_some(ALL_IN_SYNC_STATE_SET)
}

/// Handles the extra fields that mqcontainer replicas add to EXCHANGE_BROKER_HA_INFO (906).
pub(crate) fn handle_replica_exchange(
    ha: &mut HaState,
    responses: &mut PendingResponses,
    context: &BrokerContext,
    request: &Command,
    response: &mut Command,
) {
    let Some(replica) = &mut ha.controller_replica else { return };
    PingResponse { life: replica.incarnation() }.encode(&mut response.ext);
    let Ok(exchange_fields) = ReplicaExchangeFields::decode(&request.ext) else { return };
    replica.on_peer_exchange(&exchange_fields).encode(&mut response.ext);
    // A master sets `promise` to ask its peer not to become master for a short time. A request without `promise`
    // comes from a slave that is connecting and will soon start to poll for metadata changes (a "watch"). From now on,
    // the master acknowledges a metadata change only after this slave, too, has received the change.
    if !exchange_fields.promise {
        responses.slave_sync.expect_watch(context.time.steady, exchange_fields.broker_id);
    }
}

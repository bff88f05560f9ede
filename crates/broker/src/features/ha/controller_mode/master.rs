//! The state of a replica in Controller mode from its election as master until it steps down.
//!
//! The master accepts messages only under a lease from the Controller (a period in which no other master is elected),
//! or while its slaves have promised not to become master (`lease.rs`). In a handover, it stops accepting messages and
//! lets its slaves catch up before it resigns.
//!
//! A `Term` is a master epoch. An assignment is the Controller's current choice of master and SyncStateSet. Methods
//! push the operations that the broker must perform onto `effects`.

use std::collections::BTreeMap;

use mqcontainer_protocol::codes::{request as code, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::AlterSyncStateSetRequest;
use mqcontainer_protocol::headers::incarnation::ConfirmedEnd;
use mqcontainer_protocol::headers::lease::{FencingFlag, ReplicaExchangeFields};
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_protocol::json;
use mqcontainer_protocol::raft::Term;

use super::confirm_announcer::ConfirmAnnouncer;
use super::exchange::Assignment;
use super::lease::MasterLease;
use super::replica::BrokerState;
use super::session::ControllerSession;
use super::sync_state_set::{ProposalOutcome, SyncStateTracker};
use super::{Effect, ReplicaCall, request};

/// How long a master waits for its slaves to catch up during a handover. It must be well below the 3 s after which
/// `mqadmin electMaster` gives up.
const HANDOVER_TIMEOUT_MILLIS: i64 = 1_500;

/// The maximum number of slave addresses that are kept. They come from the network, so their number must be bounded.
const SLAVE_ADDRESSES_MAX: usize = 64;

/// The steps that an elected replica goes through before it accepts messages as master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The store is being switched from replicating to accepting appends. That is complete once the queue offsets of
    /// all records are known and the log is flushed.
    Promoting,
    /// The new epoch is being saved to disk. The value is the time at which the save began.
    SavingEpoch(Moment),
    /// The epoch marker, which is the first record of the epoch, is being appended to the log.
    AppendingMarker,
    /// The epoch has begun. The master accepts messages while its lease is valid and no handover is in progress.
    Leading,
}

#[derive(Debug)]
pub(crate) struct Master {
    own_id: BrokerId,
    term: Term,
    pub(super) phase: Phase,
    /// The end of the log when this replica was promoted.
    pub epoch_start: PhysicalOffset,
    pub sync_state: SyncStateTracker,
    pub(super) confirm_announcer: ConfirmAnnouncer,
    lease: MasterLease,
    /// The remoting addresses of mqcontainer slaves, to which the master sends its requests for promises.
    slave_addresses: BTreeMap<BrokerId, String>,
    /// The deadline of a handover. While it is set, the master accepts no messages.
    resigns_at: Option<Moment>,
    /// Whether the slaves have been told to fetch the metadata one last time for the handover.
    pub has_announced_handover: bool,
}

impl Master {
    pub fn new(own_id: BrokerId, term: Term, sync_state: SyncStateTracker) -> Master {
        let (epoch_start, lease, slave_addresses) = Default::default();
        Master {
            own_id,
            term,
            phase: Phase::Promoting,
            epoch_start,
            sync_state,
            confirm_announcer: ConfirmAnnouncer::default(),
            lease,
            slave_addresses,
            resigns_at: None,
            has_announced_handover: false,
        }
    }

    /// Applies an assignment in which the Controller still names this replica as master.
    pub(super) fn apply_assignment(&mut self, now: Moment, assignment: Assignment) {
        // `allows_unclean_election` is the Controller's `enableElectUncleanMaster`. With it, a replica outside the
        // SyncStateSet can be elected, so the slaves' promises cannot replace the lease.
        self.lease.record_grant(assignment.lease, assignment.allows_unclean_election);
        self.sync_state.apply_controller_set(&assignment.sync_state_set);
        self.sync_state.set_alive_replicas(assignment.alive_replicas);
        if assignment.requests_handover {
            self.begin_handover(now);
        }
    }

    pub fn begin_handover(&mut self, now: Moment) {
        self.resigns_at.get_or_insert(now.plus(HANDOVER_TIMEOUT_MILLIS));
    }

    pub fn is_handing_over(&self) -> bool {
        self.resigns_at.is_some()
    }

    /// Returns whether a handover can end. It always ends at its timeout. If no producer is waiting and the term
    /// state is written, it can also end once the slaves have the whole log and the metadata, or if there is no slave.
    pub fn is_ready_to_resign(&self, now: Moment, broker_state: &BrokerState<'_>) -> bool {
        let is_replicated =
            || broker_state.metadata_replicated && self.sync_state.confirm_offset() >= broker_state.log_ends.written;
        let has_successors = self.phase == Phase::Leading && !self.sync_state.agreed_slaves().is_empty();
        let is_finished = broker_state.is_term_state_written && !broker_state.has_waiting_producers;
        self.resigns_at.is_some_and(|at| now >= at || is_finished && (!has_successors || is_replicated()))
    }

    pub fn may_write(&self, now: Moment) -> bool {
        self.resigns_at.is_none() && self.holds_lease(now)
    }

    /// Returns whether this replica is certain to be the only master, even if it is handing over its role.
    pub fn holds_lease(&self, now: Moment) -> bool {
        self.phase == Phase::Leading && self.lease.is_valid(now, self.sync_state.electable_slaves())
    }

    /// Returns whether slaves may drop their earlier promises not to become master. That is safe if this master may
    /// write, which means that previous masters no longer do, and if it relies on no promise itself.
    pub fn may_release_promises(&self, now: Moment) -> bool {
        self.may_write(now) && self.lease.all_promises_expired(now)
    }

    pub fn record_slave_address(&mut self, slave: BrokerId, address: &str) {
        if self.slave_addresses.len() < SLAVE_ADDRESSES_MAX || self.slave_addresses.contains_key(&slave) {
            self.slave_addresses.insert(slave, address.to_owned());
        }
    }

    /// Appends the epoch marker once the epoch is saved. In `Phase::Leading`, announces a handover, proposes changes of
    /// the SyncStateSet and requests the slaves' promises when these are due.
    pub(super) fn tick(
        &mut self,
        now: Moment,
        broker_state: &BrokerState<'_>,
        session: &ControllerSession,
        effects: &mut Vec<Effect>,
    ) {
        if matches!(self.phase, Phase::SavingEpoch(_)) && broker_state.epochs_saved {
            self.phase = Phase::AppendingMarker;
            self.sync_state.open_epoch(now, self.epoch_start);
            effects.push(Effect::AppendMarker(self.term));
        }
        if self.phase != Phase::Leading {
            return;
        }
        self.has_announced_handover = self.resigns_at.is_some();
        self.sync_state.update(now, broker_state.log_ends, broker_state.slave_links);
        // A slave may be removed from the SyncStateSet only after the master has flushed the confirmed data.
        if self.sync_state.is_shrinking() && broker_state.log_ends.flushed < broker_state.log_ends.written {
            effects.push(Effect::FlushLog);
        }
        if let Some(leader) = session.leader()
            && let Some(set) = self.sync_state.propose(now, broker_state.log_ends.flushed)
        {
            let mut command =
                Command { body: json::to_java(&set).into(), ..request(code::CONTROLLER_ALTER_SYNC_STATE_SET) };
            AlterSyncStateSetRequest {
                broker_name: session.broker_name(),
                master_id: self.own_id,
                master_epoch: self.term.0,
            }
            .encode(&mut command.ext);
            // The `fences` field makes the Controller raise the SyncStateSet's epoch even if the set is unchanged. Any
            // earlier proposal of this master that is still in transit then has a stale epoch and is rejected.
            FencingFlag { fences: true }.encode(&mut command.ext);
            if let Some(confirmed) = self.confirmed_end(broker_state) {
                confirmed.encode(&mut command.ext);
            }
            effects.push(Effect::Call(leader.to_string(), command, ReplicaCall::AlterSyncStateSet(self.term)));
        }
        if self.lease.start_round_if_due(now) {
            self.request_promises(now, effects);
        }
    }

    /// Passes the confirm offset on to the slaves if that is due.
    pub(super) fn announce_confirm_offset(
        &mut self,
        now: Moment,
        confirmed: PhysicalOffset,
        broker_state: &BrokerState<'_>,
    ) {
        let has_java_slave =
            broker_state.slave_links.iter().any(|link| !self.slave_addresses.contains_key(&link.slave));
        let is_urgent = broker_state.slaves_serve_reads || has_java_slave || self.is_handing_over();
        self.confirm_announcer.update(now, confirmed, broker_state.log_ends.written, is_urgent);
    }

    /// Returns the end of the data that this master and all slaves in the SyncStateSet have, if there is any.
    pub fn confirmed_end(&self, broker_state: &BrokerState<'_>) -> Option<ConfirmedEnd> {
        let offset = self.sync_state.confirm_offset().min(broker_state.durable_offset);
        // The slaves may lack the marker of this epoch, so look up the epoch of the last confirmed byte.
        let epoch = broker_state.epochs.iter().rev().find(|epoch| epoch.start < offset)?;
        Some(ConfirmedEnd { epoch: epoch.number, offset })
    }

    fn request_promises(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        for slave in self.sync_state.electable_slaves() {
            if let Some(address) = self.slave_addresses.get(&slave) {
                if !self.lease.try_begin_request(slave) {
                    continue;
                }
                let mut command = request(code::EXCHANGE_BROKER_HA_INFO);
                // `ReplicaExchangeFields` holds the header fields that mqcontainer adds to this request. `promise` asks the
                // slave to promise not to become master. `releases`, if true, would free the slave from its earlier
                // promises.
                ReplicaExchangeFields {
                    broker_id: self.own_id,
                    master_epoch: self.term.0,
                    address: None,
                    promise: true,
                    releases: false,
                }
                .encode(&mut command.ext);
                effects.push(Effect::Call(address.clone(), command, ReplicaCall::Promise(self.term, slave, now)));
            } else if self.sync_state.is_keeping_up(now, slave) {
                // A Java slave gives no promises. As long as it replicates from this master, it has not become master
                // itself, so its replication counts as a promise.
                self.lease.record_promise(slave, now);
            }
        }
    }

    /// Handles a slave's response to the request for a promise that was sent at `sent_at`. `response` is `None` if the
    /// call failed.
    pub fn on_promise_response(&mut self, slave: BrokerId, sent_at: Moment, response: Option<&Command>) {
        self.lease.finish_request(slave);
        let exchange_fields = response.and_then(|response| ReplicaExchangeFields::decode(&response.ext).ok());
        if exchange_fields.is_some_and(|exchange_fields| exchange_fields.promise && exchange_fields.broker_id == slave)
        {
            self.lease.record_promise(slave, sent_at);
        }
    }

    /// Handles the response to a proposed SyncStateSet. `response` is `None` if the call failed.
    pub fn on_alter_set_response(&mut self, now: Moment, response: Option<Command>, is_java_controller: bool) {
        let outcome = response.map_or(ProposalOutcome::Unknown, |response| match response.code {
            response::SUCCESS => {
                json::from_java(&response.body.to_bytes()).map_or(ProposalOutcome::Unknown, ProposalOutcome::Agreed)
            }
            response::CONTROLLER_ALTER_SYNC_STATE_SET_FAILED if is_java_controller => ProposalOutcome::Unchanged,
            response::CONTROLLER_BROKER_NOT_ALIVE | response::CONTROLLER_INVALID_REPLICAS => ProposalOutcome::Refused,
            _ => ProposalOutcome::Unknown,
        });
        self.sync_state.on_proposal_outcome(now, outcome);
    }

    /// Returns when `tick` is next due. `written` is the end of this master's commit log.
    pub fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let deadlines = [
            Some(self.lease.next_request_at()),
            self.sync_state.next_deadline(written),
            self.confirm_announcer.next_deadline(),
            self.resigns_at,
        ];
        deadlines.into_iter().flatten().min().filter(|_| self.phase == Phase::Leading)
    }
}

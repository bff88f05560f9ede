//! Master election: decides when the master of a broker group is replaced. `candidates.rs` chooses the successor.
//!
//! ```text
//! master gave up its epoch, or its process ended (connections refused) -----> at once -------------.
//! master is silent, or must hand over (operator, bad disk, rebalancing) ----> after lease expiry --+
//!                                                                                                  v
//!                                                         best replica of the SyncStateSet, or no master
//! ```
//!
//! A lease is a period, renewed by heartbeat responses, during which a mqcontainer master may accept writes and no
//! other master is elected. "Leader" means the Raft leader of the Controllers. A native replica is a mqcontainer
//! broker, as opposed to a Java broker. In a handover, the Controller stops renewing a live master's lease and asks that
//! master to stop writing.
//!
//! A native replica adds a report on its state to each heartbeat, so a heartbeat without one is from a Java broker.
//!
//! Java's `DefaultElectPolicy` ranks candidates the same way, but has no leases and treats every closed connection as a
//! dead broker.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::incarnation::IncarnationResponse;
use mqcontainer_protocol::headers::lease::LeaseResponse;
use mqcontainer_protocol::headers::placement::SteadyFlag;
use mqcontainer_protocol::ids::{BrokerId, Moment};

use super::error::Error;
use super::groups::{Group, LEASE_MILLIS_MAX, Master};
use super::liveness::{ConnectionState, GroupLiveness, Heartbeat, MasterState};
use super::master_counts::MasterCounts;

/// How long a group's first election is delayed, so that the replica with the longest log has time to report. The delay
/// applies only if a candidate's log already holds data or a replica has not sent a heartbeat.
const FIRST_ELECTION_WAIT_MILLIS: i64 = 3_000;

/// How long an election waits for the slaves of a killed master to report their current log ends.
const FRESH_HEARTBEAT_WAIT_MILLIS: i64 = 100;

/// How many epochs an election skips if a replica reports an epoch above the group's current one, for example an epoch
/// that the replica used before it joined this Controller. The margin is added to the highest reported epoch, because
/// offline replicas may have used even higher ones.
pub(super) const EPOCH_SAFETY_MARGIN: i32 = 1_000;

/// Inputs of the leader's election decisions other than the group's own state.
#[derive(Clone, Copy, Debug)]
pub(super) struct ElectionContext {
    pub(super) now: Moment,
    /// The last time at which a majority of the Controllers confirmed this leader. A lease that is granted now starts
    /// at this time.
    pub(super) majority_acked_at: Moment,
    /// Latest possible start of a lease that this leader does not know about, such as one that an earlier leader
    /// granted.
    pub(super) inherited_lease_start: Moment,
    /// Time since which this Controller has been able to receive heartbeats.
    pub(super) running_since: Moment,
    /// Time at which a replica that has never sent a heartbeat is considered timed out.
    pub(super) first_heartbeat_deadline: Moment,
    /// `enableElectUncleanMaster`: whether a replica that may lack acknowledged messages can be elected.
    pub(super) allows_unclean_election: bool,
    /// `election.rebalance_delay`, or `None` if masters are not moved to preferred replicas.
    pub(super) rebalance_delay_millis: Option<i64>,
}

/// The leader's view of one broker group while it decides on the group's master.
pub(super) struct Election<'a> {
    pub(super) group: &'a mut Group,
    pub(super) liveness: &'a mut GroupLiveness,
    pub(super) context: ElectionContext,
    pub(super) master_counts: &'a MasterCounts,
}

impl Election<'_> {
    /// Replaces a failed master, or elects one if the group has none. Returns the time at which to check again.
    pub(super) fn elect_if_needed(&mut self) -> Option<Moment> {
        self.review_replicas();
        let Some(master) = self.group.master else { return self.elect_if_masterless() };
        let preferred = self.track_preferred_replica(master);
        let rescuer = self.track_stranded_master(master);
        let has_fit_successor = self.has_fitter_successor(master);
        // A lease is granted only to the incarnation that was elected, and a Java Controller does not record
        // incarnations. A native master that a Java Controller elected therefore gets no lease. It must hand over, so
        // that a new election records an incarnation.
        let lacks_lease = master.incarnation.is_none()
            && self.liveness.heartbeats.get(&master.id).is_some_and(|heartbeat| heartbeat.report.is_some());
        let needs_new_epoch = master.incarnation.is_some() && self.group.next_epoch_min.is_some();
        self.liveness.master_state.is_handing_over = self.liveness.master_state.is_handover_requested
            || has_fit_successor
            || lacks_lease
            || needs_new_epoch
            || rescuer.is_some()
            || preferred.is_some();
        let (elect_at, reason) = match self.stopped_writing_reason(master) {
            Some(reason) => (self.request_fresh_heartbeats(master), reason),
            None if self.liveness.master_state.is_handing_over => {
                (self.lease_end(master), "the master had to hand over")
            }
            None => (self.lease_end(master).max(self.heartbeat_deadline(master)), "the master's heartbeats timed out"),
        };
        if self.context.now < elect_at {
            return Some(elect_at);
        }
        let has_resigned = self.has_resigned(master);
        // If only the epoch must change, the master stays, so that clients need no new route. It stays even if a
        // replica that has just started has not pinged it yet.
        let is_master_fit = self.in_sync_candidates().any(|(id, heartbeat)| id == master.id && !heartbeat.is_unfit());
        let same_master = (needs_new_epoch && has_resigned && is_master_fit).then_some(master.id);
        let successor = rescuer
            .or(preferred)
            .or(same_master)
            .or_else(|| self.best_in_sync_candidate(has_resigned))
            .or_else(|| self.best_unclean_candidate());
        if let Some(successor) = successor {
            let reason = match (rescuer, preferred) {
                (Some(_), _) => "the master reached none of its slaves",
                (None, Some(_)) => "the replica has a better priority",
                (None, None) => reason,
            };
            return self.elect_after_witnesses(successor, reason);
        }
        self.group.record_confirmed(self.liveness.confirmed_by_master(self.group));
        self.group.clear_master();
        self.reset_master_state();
        self.liveness.elections.without_master += 1;
        let Group { name, in_sync, .. } = &*self.group;
        tracing::warn!(
            broker = name,
            reason,
            ?in_sync,
            "the group has no master until a replica of the SyncStateSet is back"
        );
        None
    }

    /// Returns whether the master should leave its role to another replica, because of its condition.
    fn has_fitter_successor(&self, master: Master) -> bool {
        let Some(current) = self.liveness.heartbeats.get(&master.id) else { return false };
        self.successors().any(|(_, other)| other.fitness() > current.fitness())
    }

    /// Returns the replicas to which a running master may hand over: they have every acknowledged message and a healthy
    /// disk, and the other members of the SyncStateSet can reach them.
    fn successors(&self) -> impl Iterator<Item = (i64, &Heartbeat)> {
        self.in_sync_candidates()
            .filter(|(id, heartbeat)| !heartbeat.is_unfit() && self.member_that_cannot_reach(*id).is_none())
    }

    /// Elects `successor`, unless heartbeats that could speak against it are still awaited. Returns the time at which
    /// to check again.
    fn elect_after_witnesses(&mut self, successor: i64, reason: &str) -> Option<Moment> {
        self.witness_deadline(successor).or_else(|| {
            self.elect(successor, reason);
            self.group.master.map(|master| self.heartbeat_deadline(master))
        })
    }

    /// Records which replica is preferred to the master, and returns it once it has been preferred for the whole
    /// rebalance delay. The delay keeps a replica that fails repeatedly from causing an election each time it returns.
    fn track_preferred_replica(&mut self, master: Master) -> Option<i64> {
        let (now, previous) = (self.context.now, self.liveness.master_state.preferred_replica.take());
        let delay_millis = self.context.rebalance_delay_millis?;
        let id = self.preferred_replica(master)?;
        let since = previous.filter(|(previous_id, _)| *previous_id == id).map_or(now, |(_, since)| since);
        self.liveness.master_state.preferred_replica = Some((id, since));
        (since.plus(delay_millis) <= now).then_some(id)
    }

    /// Returns the possible successor with the best priority, if that is better than the running master's. Both
    /// must be mqcontainer brokers, because a Java master cannot be asked to stop writing and let its successor catch
    /// up first.
    fn preferred_replica(&self, master: Master) -> Option<i64> {
        let master_heartbeat = self.liveness.live_heartbeat(master.id, self.context.now)?;
        if master.incarnation.is_none() || master_heartbeat.incarnation() != master.incarnation {
            return None;
        }
        // A lower priority value is better.
        let preferred = self
            .successors()
            .filter(|(_, heartbeat)| !heartbeat.lacks_data)
            .filter(|(_, heartbeat)| heartbeat.priority < master_heartbeat.priority && heartbeat.report.is_some());
        preferred.min_by_key(|(_, heartbeat)| heartbeat.priority).map(|(id, _)| id)
    }

    /// Requests fresh heartbeats from the slaves of a killed master if they are needed, and returns the time until
    /// which the election waits for them. The slaves sent their last heartbeats at different times while their logs
    /// were still growing, so the slave that happened to report last would appear to have the longest log.
    fn request_fresh_heartbeats(&mut self, master: Master) -> Moment {
        let was_killed = self
            .liveness
            .heartbeats
            .get(&master.id)
            .is_some_and(|heartbeat| heartbeat.connection_state == ConnectionState::ProcessEnded);
        let requested_at = self.liveness.master_state.heartbeats_requested_at.unwrap_or(self.context.now);
        let in_sync_candidates = || self.candidates().filter(|(id, _)| self.group.in_sync.contains(id));
        if !was_killed
            || in_sync_candidates().count() < 2
            || in_sync_candidates()
                .all(|(_, heartbeat)| heartbeat.report.is_none() || heartbeat.received_at >= requested_at)
        {
            return self.context.now;
        }
        // Setting `is_handing_over` is what requests the heartbeats: the mqcontainer replicas are notified of a
        // handover, and each responds with a heartbeat.
        (self.liveness.master_state.heartbeats_requested_at, self.liveness.master_state.is_handing_over) =
            (Some(requested_at), true);
        requested_at.plus(FRESH_HEARTBEAT_WAIT_MILLIS)
    }

    fn elect_if_masterless(&mut self) -> Option<Moment> {
        // Wait until the last lease has expired, because a master that an operator has removed from the group may still
        // hold it.
        if let Some(until) = self.liveness.master_state.leased_until.filter(|until| self.context.now < *until) {
            return Some(until);
        }
        if self.group.in_sync.is_empty() {
            return self.run_first_election();
        }
        let successor = self
            .best_in_sync_candidate(false)
            .or_else(|| self.candidate_with_longest_log())
            .or_else(|| self.best_unclean_candidate())?;
        self.elect_after_witnesses(successor, "there was no master")
    }

    /// Runs the group's first election if a mqcontainer replica is a candidate. In a group of only Java brokers, a
    /// broker requests that election (see `elect_first_requester`).
    fn run_first_election(&mut self) -> Option<Moment> {
        let (best_id, heartbeat) =
            self.candidates().max_by_key(|candidate| self.rank(candidate)).filter(|_| self.has_native_candidate())?;
        let wait =
            if heartbeat.log_end.offset > 0 || self.has_unheard_replica() { FIRST_ELECTION_WAIT_MILLIS } else { 0 };
        let elect_at =
            self.liveness.master_state.first_election_wait_started_at.get_or_insert(self.context.now).plus(wait);
        if self.context.now < elect_at {
            return Some(elect_at);
        }
        self.elect(best_id, "the first election");
        self.group.master.map(|master| self.heartbeat_deadline(master))
    }

    /// Handles an election request from a replica that found no master. In a group of Java brokers, the first requester
    /// becomes the first master.
    pub(super) fn elect_first_requester(&mut self, id: i64) {
        if self.group.in_sync.is_empty() && self.group.replica(id).is_some() && !self.has_native_candidate() {
            self.elect(id, "the first election");
        }
    }

    /// Elects the replica that an operator has chosen, and returns `true`. If the current master may still write under
    /// a lease, this method only requests a handover and returns `false`. A Java master holds no lease, and is replaced
    /// at once.
    pub(super) fn elect_designated(&mut self, id: i64) -> Result<bool, Error> {
        let eligibility = self.check_designated(id);
        self.liveness.master_state.is_handover_requested = eligibility.is_ok();
        eligibility?;
        let may_write = |master: Master| {
            master.incarnation.is_some()
                && self.stopped_writing_reason(master).is_none()
                && self.context.now < self.lease_end(master)
        };
        if self.group.master.is_some_and(may_write) {
            return Ok(false);
        }
        self.elect(id, "an operator requested it");
        Ok(true)
    }

    /// Returns why an operator may not make this replica the master. In a group without a master, the operator may
    /// accept a replica that is in doubt or unreachable.
    fn check_designated(&self, id: i64) -> Result<(), Error> {
        let Group { in_sync, is_in_sync_unknown, .. } = &*self.group;
        let is_allowed =
            in_sync.contains(&id) || in_sync.is_empty() || *is_in_sync_unknown || self.context.allows_unclean_election;
        if !is_allowed || !self.candidates().any(|(other, _)| other == id) {
            return Err(Error::NotElected);
        }
        if self.group.master.is_none() {
            return Ok(());
        }
        if self.group.is_in_doubt(id) {
            return Err(Error::InDoubt(id));
        }
        if self.liveness.heartbeats.get(&id).is_some_and(|heartbeat| heartbeat.is_in_maintenance) {
            return Err(Error::Invalid(format!("replica {id} is in maintenance; end that first")));
        }
        if let Some(chosen) = self.liveness.heartbeats.get(&id)
            && self.successors().any(|(_, other)| other.fitness() > chosen.fitness())
        {
            return Err(Error::Invalid(format!(
                "replica {id} would hand over at once, because its store is full, damaged or incomplete; see {}",
                Advice::status()
            )));
        }
        self.member_that_cannot_reach(id).map_or(Ok(()), |from| Err(Error::Unreachable { from, to: id }))
    }

    /// Builds the response to a mqcontainer replica's heartbeat, renewing the lease if the replica is the master.
    pub(super) fn renew_lease_and_respond(&mut self, id: i64, incarnation: i64) -> Command {
        let (now, hand_over) = (self.context.now, self.liveness.master_state.is_handing_over);
        let lease_holder =
            self.group.master.filter(|master| master.id == id && master.incarnation == Some(incarnation) && !hand_over);
        let until = lease_holder.map(|master| self.context.majority_acked_at.plus(master.lease_millis));
        self.liveness.master_state.leased_until = self.liveness.master_state.leased_until.max(until);
        let alive = self.group.ids().filter(|id| self.liveness.live_heartbeat(*id, now).is_some());
        let alive = alive.map(|id| id.to_string()).collect::<Vec<_>>().join(";");
        let master_incarnation = self.group.master.and_then(|master| master.incarnation);
        let header = LeaseResponse {
            master_epoch: self.group.master_epoch,
            master_id: self.group.master_id().map(BrokerId),
            master_address: self.group.master_address(),
            master_life: master_incarnation,
            lease_millis: until.map_or(0, |until| until.since(now).max(0)),
            hand_over,
            elects_unclean: self.context.allows_unclean_election,
            alive_ids: Some(&alive),
        };
        let mut response = self.group.sync_state_set_response();
        header.encode(&mut response.ext);
        let peers = self.live_replicas().filter(|(other, _)| *other != id);
        let peers = peers.filter_map(|(_, peer)| Some(format!("{}@{}", peer.incarnation()?, peer.address)));
        IncarnationResponse {
            log_origin: self.group.log_origin,
            in_doubt: self.group.is_in_doubt(id) || self.group.is_in_sync_unknown && self.group.master.is_none(),
            unverified_epoch: self.group.unverified_epoch,
            rival: self.liveness.newcomers.get(&id).and_then(Heartbeat::incarnation),
            peers: Some(&peers.collect::<Vec<_>>().join(";")),
            replica_count: self.group.replicas.len().try_into().ok(),
        }
        .encode(&mut response.ext);
        SteadyFlag { is_steady: self.is_steady() }.encode(&mut response.ext);
        response
    }

    /// Returns whether the master is expected to stay, and no replica that still counts as alive seems to be failing.
    fn is_steady(&self) -> bool {
        let state = &self.liveness.master_state;
        self.group.master.is_some()
            && !state.is_handing_over
            && state.preferred_replica.is_none()
            && self.live_replicas().all(|(_, heartbeat)| heartbeat.is_recent(self.context.now))
    }

    /// Returns whether the incarnation that was elected has given up its epoch, which it does at the end of a handover.
    fn has_resigned(&self, master: Master) -> bool {
        self.liveness.heartbeats.get(&master.id).is_some_and(|heartbeat| {
            heartbeat.incarnation() == master.incarnation
                && heartbeat.report_satisfies(|report| report.spent_epoch >= self.group.master_epoch)
        })
    }

    /// Returns the reason why the master has certainly stopped writing, or `None` if it may still write.
    fn stopped_writing_reason(&self, master: Master) -> Option<&'static str> {
        let heartbeat = self.liveness.heartbeats.get(&master.id)?;
        // `spent_epoch` is the highest epoch that the replica has given up and will never write in again. A later
        // incarnation can say so for the elected one only if that has certainly ended. Otherwise the later one was
        // admitted on the condition that it catches up in a new epoch.
        let sync_epoch = self.group.replica(master.id).and_then(|replica| replica.must_sync_in_epoch);
        let speaks_for_master =
            heartbeat.incarnation() == master.incarnation || sync_epoch <= Some(self.group.master_epoch);
        if speaks_for_master && heartbeat.report_satisfies(|report| report.spent_epoch >= self.group.master_epoch) {
            return Some("the master gave up its epoch");
        }
        let is_elected_process =
            heartbeat.incarnation() == master.incarnation && self.group.master_address() == Some(&heartbeat.address);
        (is_elected_process && heartbeat.connection_state == ConnectionState::ProcessEnded)
            .then_some("the master's process ended")
    }

    /// Returns when every lease that the master may hold has expired, including one from an earlier leader.
    fn lease_end(&self, master: Master) -> Moment {
        let inherited_lease_end = self.context.inherited_lease_start.plus(master.lease_millis);
        self.liveness.master_state.leased_until.map_or(inherited_lease_end, |until| until.max(inherited_lease_end))
    }

    /// Returns when the master times out unless it sends another heartbeat.
    fn heartbeat_deadline(&self, master: Master) -> Moment {
        let fallback = self.liveness.master_state.leased_until.unwrap_or(self.context.first_heartbeat_deadline);
        self.liveness.heartbeats.get(&master.id).map_or(fallback, Heartbeat::expires_at)
    }

    fn elect(&mut self, id: i64, reason: &str) {
        let heartbeat = self.liveness.heartbeats.get(&id);
        let incarnation = heartbeat.and_then(Heartbeat::incarnation);
        let lease_millis = heartbeat.map_or(LEASE_MILLIS_MAX, Heartbeat::lease_millis);
        let was_in_sync = self.group.in_sync.contains(&id) && !self.group.is_in_sync_unknown;
        let is_log_short = heartbeat.is_some_and(|heartbeat| {
            heartbeat.has_never_synced()
                && self.group.replicas.iter().any(|replica| replica.confirmed > Some(heartbeat.log_end))
        });
        let is_unverified = heartbeat.is_some_and(|heartbeat| self.is_unverified(id, heartbeat));
        if is_log_short {
            tracing::warn!(broker = self.group.name, id, "the new master lacks messages that were confirmed");
        } else if !was_in_sync && is_unverified {
            tracing::warn!(broker = self.group.name, id, "the new master was not in sync: messages may be lost");
        }
        self.group.record_confirmed(self.liveness.confirmed_by_master(self.group));
        self.group.master_epoch = self.next_epoch(id);
        if is_unverified || is_log_short {
            self.group.unverified_epoch = Some(self.group.master_epoch);
        }
        (self.group.next_epoch_min, self.group.is_in_sync_unknown) = (None, false);
        self.group.master = Some(Master { id, incarnation, lease_millis });
        // If the new master is an in-sync mqcontainer broker, the SyncStateSet stays as it is. That master later asks
        // to shrink the set, once it has fsynced its own log. Any other new master becomes the only member of the set.
        self.group.set_in_sync(if was_in_sync && incarnation.is_some() {
            self.group.in_sync.clone()
        } else {
            vec![id]
        });
        self.choose_log_origin();
        self.reset_master_state();
        if !self.liveness.heartbeats.contains_key(&id) {
            // Allow time for the new master's first heartbeat to arrive.
            self.liveness.master_state.leased_until = Some(self.context.now.plus(lease_millis));
        }
        self.liveness.elections.new_master += 1;
        let (address, epoch) = (self.group.master_address(), self.group.master_epoch);
        tracing::info!(broker = self.group.name, id, address, epoch, reason, "master elected");
    }

    /// Returns an epoch above the group's current one and above every epoch that a replica has reported, which it may
    /// have used before it joined this Controller.
    fn next_epoch(&self, successor: i64) -> i32 {
        let heartbeats = self.group.ids().filter_map(|id| self.liveness.heartbeats.get(&id));
        // A Java replica sends no report, so the epoch of the end of its log is used.
        let highest_used = heartbeats
            .map(|heartbeat| heartbeat.report.as_ref().map_or(heartbeat.log_end.epoch, |report| report.spent_epoch))
            .max();
        // If the Controllers were restored, a replica that is still down may have used the epochs that follow.
        let successor = self.liveness.heartbeats.get(&successor);
        let may_be_outdated = successor.is_some_and(|successor| self.may_be_outdated(successor));
        let current = self.group.master_epoch;
        let next = match highest_used.filter(|highest_used| *highest_used > current) {
            Some(highest_used) => highest_used.saturating_add(EPOCH_SAFETY_MARGIN),
            None => current.saturating_add(if may_be_outdated { EPOCH_SAFETY_MARGIN } else { 1 }),
        };
        let next = self.group.next_epoch_min.map_or(next, |min| next.max(min));
        // The Controllers may have skipped the same epochs before they were restored. Two different logs with one epoch
        // would pass as equal, so the successor's random incarnation varies the distance.
        let random =
            successor.filter(|successor| successor.incarnation_report.is_some()).and_then(Heartbeat::incarnation);
        let extra =
            random.filter(|_| next > current.saturating_add(1)).unwrap_or(0).rem_euclid(EPOCH_SAFETY_MARGIN.into());
        next.saturating_add(i32::try_from(extra).unwrap_or(0))
    }

    fn reset_master_state(&mut self) {
        self.liveness.master_state =
            MasterState { last_change_index: self.liveness.master_state.last_change_index, ..MasterState::default() };
    }
}

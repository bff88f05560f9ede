//! Decides which process may act as a replica, and whether that process has the data that the replica acknowledged.
//!
//! The Controllers record one incarnation per replica id, the *holder*. Any other incarnation that sends heartbeats with
//! that id is a *newcomer*, and gets no role until it is admitted.
//!
//! | The newcomer finds | Result |
//! |---|---|
//! | The holder is alone in the SyncStateSet at another address, and had data that the newcomer lacks | It waits for the holder or an operator, even if the holder has ended. |
//! | The holder has certainly ended | It is admitted. |
//! | The holder's heartbeats have not timed out | It waits. If the holder responds after the newcomer has started, it is a copy and must apply for a new id, unless it has the holder's address. |
//! | They have, but the holder is alone in the SyncStateSet and the newcomer's store is older | It waits for the holder or an operator. |
//! | They have, in any other case | It is admitted, but in doubt until it has caught up in a new epoch. |
//!
//! The new epoch shuts out a holder that is only cut off from the Controllers. Such a holder could otherwise keep
//! acknowledging messages in the name of the newcomer, which lacks them. Nothing shuts out a master without slaves.
//!
//! A newcomer is also in doubt if the holder never opened its store, or if its log ends before the data that the
//! replica is known to have had. Its files then come from a backup or a snapshot.
//!
//! A store lists its last starts, because a restored store that restarts a few times would catch up with a counter. A
//! snapshot of a running broker has the right starts, so the Controllers also save the confirmed offsets.

use mqcontainer_protocol::headers::incarnation::IncarnationReport;
use mqcontainer_protocol::ids::Moment;

use super::election::Election;
use super::error::Error;
use super::groups::{Incarnation, Replica};
use super::liveness::Heartbeat;

/// What the Controllers know about the holder of the id that a newcomer claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    Ended,
    /// Its heartbeats have not timed out yet. If it turns out to be running, `check_admitted` refuses the newcomer.
    MayRespond,
    TimedOut,
}

/// A newcomer's claim on a replica id.
#[derive(Clone, Copy, Debug)]
struct Claim {
    holder: Holder,
    /// Whether the holder is alone in the SyncStateSet, and so writes without a lease. Restored Controllers do not know
    /// that.
    is_holder_alone: bool,
    has_other_address: bool,
    /// See [`is_older_copy`].
    is_older_copy: bool,
    /// See [`lacks_data`].
    lacks_data: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Wait,
    Admit,
    /// The holder may only be cut off, so the newcomer must catch up in a new epoch.
    AdmitInDoubt,
}

impl Claim {
    /// Applies the table in the module's comment. The first row that matches decides.
    fn decide(self) -> Verdict {
        match self {
            // Only the holder's store has the missing data, and nothing suggests that this store has replaced it.
            Claim { is_holder_alone: true, has_other_address: true, lacks_data: true, .. } => Verdict::Wait,
            Claim { holder: Holder::Ended, .. } => Verdict::Admit,
            Claim { holder: Holder::MayRespond, .. } => Verdict::Wait,
            Claim { holder: Holder::TimedOut, is_holder_alone: true, is_older_copy: true, .. } => Verdict::Wait,
            Claim { holder: Holder::TimedOut, .. } => Verdict::AdmitInDoubt,
        }
    }
}

impl Election<'_> {
    /// Updates the group from the latest heartbeats. This runs before every decision about the master.
    pub(super) fn review_replicas(&mut self) {
        let (now, origin) = (self.context.now, self.group.log_origin);
        self.liveness.heartbeats.retain(|_, heartbeat| !heartbeat.has_other_origin(origin));
        self.liveness.newcomers.retain(|_, newcomer| newcomer.is_connected(now) && !newcomer.has_other_origin(origin));
        self.adopt_newer_assignment();
        self.trust_set_of_running_master();
        for id in self.group.ids().collect::<Vec<_>>() {
            self.review_holder(id);
            self.review_newcomer(id);
        }
        self.choose_log_origin();
    }

    /// Returns why `incarnation`, which sent a heartbeat, may not act as replica `id`. A copy that is
    /// told to apply for a new id loses its claim on this one, so that it is not admitted when the holder stops.
    pub(super) fn check_admitted(
        &mut self,
        id: i64,
        incarnation: i64,
        report: Option<&IncarnationReport>,
    ) -> Result<(), Error> {
        let origins = report.and_then(|report| report.log_origin).zip(self.group.log_origin);
        if origins.is_some_and(|(own, group)| own != group) {
            return Err(Error::UnrelatedLog(self.group.name.clone()));
        }
        let replica = self.group.replica(id).ok_or_else(|| Error::Unregistered(self.group.name.clone()))?;
        if replica.incarnation.is_none_or(|holder| holder.id == incarnation) {
            return Ok(());
        }
        let address = replica.address.clone();
        // With a new id, such a copy would still register the address of its original with the NameServers.
        let shares_address = self.liveness.newcomers.get(&id).is_none_or(|newcomer| newcomer.address == address);
        let holder_report = self.liveness.heartbeats.get(&id).and_then(|holder| holder.incarnation_report.as_ref());
        if shares_address || holder_report.is_none_or(|holder| holder.rival != Some(incarnation)) {
            return Err(Error::IdInUse { name: self.group.name.clone(), id, address });
        }
        self.liveness.newcomers.remove(&id);
        Err(Error::DuplicateId { id, address })
    }

    /// Gives the group's log an origin if it has none. An origin that the replicas already know is kept, because
    /// Controllers can lose their files.
    pub(super) fn choose_log_origin(&mut self) {
        let heartbeats = &self.liveness.heartbeats;
        let master = self.group.master_id().and_then(|id| heartbeats.get(&id));
        if let Some(master) = master.filter(|master| master.incarnation_report.is_some()) {
            let known = || std::iter::once(master).chain(heartbeats.values()).find_map(Heartbeat::log_origin);
            self.group.log_origin = self.group.log_origin.or_else(known).or(master.incarnation());
        }
    }

    /// Updates the record of a replica from the heartbeat of its holder.
    fn review_holder(&mut self, id: i64) {
        let Some((replica, heartbeat)) = self.group.replica_mut(id).zip(self.liveness.heartbeats.get(&id)) else {
            return;
        };
        let is_connected = heartbeat.is_connected(self.context.now);
        match (&mut replica.incarnation, heartbeat.incarnation()) {
            (Some(holder), Some(incarnation)) if holder.id == incarnation => {
                holder.has_ended = heartbeat.has_ended() || holder.has_ended && !is_connected;
                let synced_epoch = heartbeat.incarnation_report.as_ref().map(|report| report.synced_epoch);
                replica.must_sync_in_epoch.take_if(|epoch| synced_epoch.is_none_or(|synced| synced >= *epoch));
            }
            // This Controller was a follower when the leader admitted another incarnation.
            (Some(_), Some(_)) => drop(self.liveness.heartbeats.remove(&id)),
            // The replica is a Java broker now.
            (Some(_), None) if is_connected => {
                (replica.incarnation, replica.must_sync_in_epoch) = (None, None);
                replica.address.clone_from(&heartbeat.address);
            }
            (None, Some(_)) if is_connected => {
                let heartbeat = heartbeat.clone();
                self.admit(id, heartbeat, true);
            }
            _ => {}
        }
    }

    /// Admits the newcomer with this id, unless the holder may still be running.
    fn review_newcomer(&mut self, id: i64) {
        let Some((replica, newcomer)) = self.group.replica(id).zip(self.liveness.newcomers.get(&id)) else { return };
        let now = self.context.now;
        let holder_heartbeat = self.liveness.heartbeats.get(&id);
        let holder_deadline = holder_heartbeat.map_or(self.context.first_heartbeat_deadline, Heartbeat::expires_at);
        let holder = if has_holder_ended(replica, holder_heartbeat, newcomer, now) {
            Holder::Ended
        } else if now < holder_deadline {
            Holder::MayRespond
        } else {
            Holder::TimedOut
        };
        let claim = Claim {
            holder,
            is_holder_alone: self.group.in_sync == [id] && !self.group.is_in_sync_unknown,
            has_other_address: newcomer.address != replica.address,
            is_older_copy: is_older_copy(newcomer, replica),
            lacks_data: lacks_data(newcomer, replica),
        };
        let verdict = claim.decide();
        if verdict != Verdict::Wait
            && let Some(newcomer) = self.liveness.newcomers.remove(&id)
        {
            self.admit(id, newcomer, verdict == Verdict::Admit);
        }
    }

    /// Makes the sender of `heartbeat` the holder of replica `id`.
    fn admit(&mut self, id: i64, heartbeat: Heartbeat, has_holder_ended: bool) {
        // The heartbeat that is about to be replaced may be the master's last one.
        self.group.record_confirmed(self.liveness.confirmed_by_master(self.group));
        let (epoch, has_java_master) =
            (self.group.master_epoch, self.group.master.is_some_and(|master| master.incarnation.is_none()));
        let name = self.group.name.clone();
        let Some((replica, incarnation)) = self.group.replica_mut(id).zip(heartbeat.incarnation()) else { return };
        let holder = replica.incarnation.filter(|holder| holder.id != incarnation);
        let records_starts = heartbeat.incarnation_report.is_some();
        replica.incarnation = Some(Incarnation {
            id: incarnation,
            records_starts,
            first_log_epoch: heartbeat.log_end.epoch,
            has_ended: false,
        });
        replica.address.clone_from(&heartbeat.address);
        // A Java master cannot be asked to start a new epoch.
        let needs_new_epoch = records_starts && !has_holder_ended && !has_java_master;
        let doubt = if holder.is_some_and(|holder| is_successor(&heartbeat, holder) == Some(false)) {
            Some("its store does not record its last start, so it comes from a backup or a copy")
        } else if records_starts && Some(heartbeat.log_end) < replica.confirmed {
            Some("its commit log ends before data that it had confirmed")
        } else {
            needs_new_epoch.then_some("it has a new address, and the process at the old one may still be running")
        };
        let sync_epoch = epoch.saturating_add(needs_new_epoch.into());
        if let Some(reason) = doubt {
            replica.must_sync_in_epoch = replica.must_sync_in_epoch.max(Some(sync_epoch));
            tracing::warn!(
                broker = name,
                id,
                reason,
                "a replica may lack acknowledged messages; if the group has other replicas, it is not elected until \
                 it has caught up with a master or they are back"
            );
        }
        if needs_new_epoch {
            self.group.next_epoch_min = self.group.next_epoch_min.max(Some(sync_epoch));
        }
        let unknown_epoch = holder.map(|holder| holder.first_log_epoch.max(epoch)).and_then(|known_epoch| {
            Some(heartbeat.log_end.epoch).filter(|log_epoch| *log_epoch > known_epoch && !has_java_master)
        });
        self.liveness.heartbeats.insert(id, heartbeat);
        if let Some(log_epoch) = unknown_epoch {
            self.on_unknown_log_epoch(log_epoch);
        }
    }
}

/// Returns whether no other process than the newcomer can still act as `replica`.
fn has_holder_ended(
    replica: &Replica,
    holder_heartbeat: Option<&Heartbeat>,
    newcomer: &Heartbeat,
    now: Moment,
) -> bool {
    let Some(holder) = replica.incarnation else { return true };
    if holder.has_ended || newcomer.incarnation() == Some(holder.id) {
        return true;
    }
    let is_successor = is_successor(newcomer, holder);
    // A broker that restarts within its container may keep its connection.
    let is_holder_connected = holder_heartbeat
        .is_some_and(|holder| holder.is_connected(now) && holder.connection_state != newcomer.connection_state);
    // Two processes cannot listen on one address. A copy may still advertise the address of its original, so a newcomer
    // must wait while the holder is connected.
    let is_restart = newcomer.address == replica.address && (is_successor.is_none() || !is_holder_connected);
    // A successor that already has an assignment was admitted before these Controllers lost that record.
    let was_admitted = holder_heartbeat.is_none()
        && is_successor == Some(true)
        && newcomer.report_satisfies(|report| report.known_epoch > 0);
    is_restart || was_admitted
}

/// Returns whether the newcomer's store lacks a start or data of the replica that no power failure explains.
fn is_older_copy(newcomer: &Heartbeat, replica: &Replica) -> bool {
    let is_successor = replica.incarnation.and_then(|holder| is_successor(newcomer, holder));
    is_successor.is_some_and(|is_successor| !is_successor || lacks_data(newcomer, replica))
}

/// Returns whether the newcomer's log lacks confirmed data of the replica, and no power failure explains that.
fn lacks_data(newcomer: &Heartbeat, replica: &Replica) -> bool {
    newcomer.incarnation_report.is_some()
        && Some(newcomer.log_end) < replica.confirmed
        && !newcomer.report_satisfies(|report| report.in_doubt)
}

/// Returns whether the holder has opened the newcomer's store, or `None` if one of them does not record its starts.
fn is_successor(newcomer: &Heartbeat, holder: Incarnation) -> Option<bool> {
    let report = newcomer.incarnation_report.as_ref().filter(|_| holder.records_starts)?;
    Some(report.lives.contains(&holder.id))
}

#[cfg(test)]
mod tests {
    use super::super::election::ElectionContext;
    use super::super::groups::{Group, LogPosition};
    use super::super::liveness::{ConnectionState, GroupLiveness};
    use super::*;
    use mqcontainer_protocol::headers::lease::ReplicaReport;

    #[test]
    fn a_newcomer_waits_for_a_holder_that_may_run_or_has_the_only_data() {
        use Verdict::{Admit, AdmitInDoubt, Wait};
        let intact = Claim {
            holder: Holder::Ended,
            is_holder_alone: true,
            has_other_address: true,
            is_older_copy: false,
            lacks_data: false,
        };
        let older = Claim { is_older_copy: true, ..intact };
        let shorter = Claim { lacks_data: true, ..older };
        for (claim, expected) in [
            (intact, [Admit, Wait, AdmitInDoubt]),
            (older, [Admit, Wait, Wait]),
            (shorter, [Wait, Wait, Wait]),
            (Claim { has_other_address: false, ..shorter }, [Admit, Wait, Wait]),
            (Claim { is_holder_alone: false, ..shorter }, [Admit, Wait, AdmitInDoubt]),
        ] {
            let holders = [Holder::Ended, Holder::MayRespond, Holder::TimedOut];
            assert_eq!(holders.map(|holder| Claim { holder, ..claim }.decide()), expected, "{claim:?}");
        }
    }

    /// Returns a heartbeat on connection 1 from the last of the incarnations that have opened a store.
    fn heartbeat(address: &str, starts: &[i64], known_epoch: i32) -> Heartbeat {
        Heartbeat {
            received_at: Moment(0),
            first_received_at: Moment(0),
            timeout_millis: 1_000,
            address: address.to_owned(),
            connection_state: ConnectionState::Open(1),
            log_end: LogPosition { epoch: 1, offset: 0 },
            priority: 0,
            is_in_maintenance: false,
            lacks_data: false,
            needs_slave: false,
            is_unanswered: false,
            report: Some(ReplicaReport { life: starts[starts.len() - 1], known_epoch, ..Default::default() }),
            incarnation_report: Some(IncarnationReport {
                lives: starts.iter().copied().collect(),
                ..Default::default()
            }),
            known_assignment: None,
            confirmed: None,
        }
    }

    #[test]
    fn a_holder_has_ended_only_if_something_proves_it() {
        let running = Incarnation { id: 1, records_starts: true, first_log_epoch: 1, has_ended: false };
        let on = |connection_state| Some(Heartbeat { connection_state, ..heartbeat("a", &[1], 1) });
        let connected = || on(ConnectionState::Open(9));
        let closed = || on(ConnectionState::Closed);
        let at = |address| heartbeat(address, &[1, 2], 0);
        for (case, holder, holder_heartbeat, newcomer, expected) in [
            ("a reported end", Incarnation { has_ended: true, ..running }, closed(), at("b"), true),
            ("the holder itself", running, None, heartbeat("b", &[1], 0), true),
            ("a restart", running, closed(), at("a"), true),
            ("a restart on the same connection", running, on(ConnectionState::Open(1)), at("a"), true),
            ("a Java restart", Incarnation { records_starts: false, ..running }, connected(), at("a"), true),
            ("a copy with the same address", running, connected(), at("a"), false),
            ("a move", running, closed(), at("b"), false),
            ("a move that new Controllers see", running, None, at("b"), false),
            ("a forgotten admission", running, None, heartbeat("b", &[1, 2], 1), true),
            ("the same, but the holder was heard", running, closed(), heartbeat("b", &[1, 2], 1), false),
            ("the same, but from an older store", running, None, heartbeat("b", &[2], 1), false),
        ] {
            let replica = Replica { address: "a".to_owned(), incarnation: Some(holder), ..Replica::default() };
            assert_eq!(has_holder_ended(&replica, holder_heartbeat.as_ref(), &newcomer, Moment(0)), expected, "{case}");
        }
    }

    /// A newcomer replaces an ended holder at once, so a holder that is heard again must not count as ended.
    #[test]
    fn a_holder_counts_as_ended_until_it_connects_again() {
        use ConnectionState::{Closed, Open, ProcessEnded};
        let now = Moment(0);
        let context = ElectionContext {
            now,
            majority_acked_at: now,
            inherited_lease_start: now,
            running_since: now,
            first_heartbeat_deadline: now,
            allows_unclean_election: false,
            rebalance_delay_millis: None,
        };
        let holder = Incarnation { id: 1, records_starts: true, first_log_epoch: 1, has_ended: false };
        let replica = Replica { id: 1, incarnation: Some(holder), ..Replica::default() };
        let mut group = Group { replicas: vec![replica], ..Group::default() };
        let mut liveness = GroupLiveness::default();
        for (connection_state, expected) in [(Closed, false), (ProcessEnded, true), (Closed, true), (Open(1), false)] {
            liveness.heartbeats.insert(1, Heartbeat { connection_state, ..heartbeat("a", &[1], 1) });
            Election { group: &mut group, liveness: &mut liveness, context, master_counts: &Default::default() }
                .review_holder(1);
            assert_eq!(group.replicas[0].incarnation.map(|holder| holder.has_ended), Some(expected));
        }
    }
}

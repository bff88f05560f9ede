//! Chooses the replica that becomes master. `election.rs` decides when.
//!
//! A replica is *in doubt* if it may lack data that it has acknowledged. It reports this itself after a power failure,
//! and the Controller concludes it for a restored or copied store (`admission.rs`). A native replica is an mqcontainer
//! broker, as opposed to a Java broker.

use std::cmp::Reverse;

use mqcontainer_protocol::ids::Moment;

use super::election::Election;
use super::liveness::Heartbeat;

/// How long an election waits for replicas that may know more than its candidate: after the start of the Controller,
/// and after the start of the candidate. Running replicas send the leader a heartbeat every second by default.
const WITNESS_WAIT_MILLIS: i64 = 3_000;

impl Election<'_> {
    /// Returns the live replicas that may be elected. A replica whose connection is closed is excluded, because it may
    /// have died with the master.
    pub(super) fn candidates(&self) -> impl Iterator<Item = (i64, &Heartbeat)> {
        self.live_replicas().filter(|(_, heartbeat)| heartbeat.is_connected(self.context.now))
    }

    /// Returns the live replicas other than learners.
    pub(super) fn live_replicas(&self) -> impl Iterator<Item = (i64, &Heartbeat)> {
        let alive = self.group.ids().filter_map(|id| Some((id, self.liveness.live_heartbeat(id, self.context.now)?)));
        alive.filter(|(_, heartbeat)| !heartbeat.report_satisfies(|report| report.learner))
    }

    /// Returns the candidates that are known to have every acknowledged message.
    pub(super) fn in_sync_candidates(&self) -> impl Iterator<Item = (i64, &Heartbeat)> {
        self.candidates().filter(|(id, heartbeat)| {
            self.group.in_sync.contains(id)
                && !self.group.is_in_sync_unknown
                && !self.group.is_in_doubt(*id)
                && !heartbeat.report_satisfies(|report| report.in_doubt)
        })
    }

    pub(super) fn has_native_candidate(&self) -> bool {
        self.candidates().any(|(_, heartbeat)| heartbeat.report.is_some())
    }

    /// Returns a live member of the SyncStateSet whose last ping did not reach replica `id`. That member could not
    /// replicate if `id` became master. Java brokers neither ping nor are pinged.
    pub(super) fn member_that_cannot_reach(&self, id: i64) -> Option<i64> {
        let incarnation = self.liveness.heartbeats.get(&id)?.incarnation()?;
        let mut others = self.live_replicas().filter(|(other, _)| *other != id && self.group.in_sync.contains(other));
        others.find(|(_, heartbeat)| !heartbeat.may_have_reached(incarnation)).map(|(other, _)| other)
    }

    /// Returns the best candidate among the replicas known to have every acknowledged message. In a handover, the
    /// master has let its slaves catch up, so reachability matters more than the reported length of a log.
    pub(super) fn best_in_sync_candidate(&self, is_handover: bool) -> Option<i64> {
        // The slaves' heartbeats may be older than the master's last one, which says what all of them have.
        let confirmed = self.liveness.confirmed_by_master(self.group).filter(|_| is_handover);
        let best = self.in_sync_candidates().max_by_key(|(id, heartbeat)| {
            let is_reachable = self.member_that_cannot_reach(*id).is_none();
            let is_leaving = heartbeat.is_in_maintenance && self.group.master_id() == Some(*id);
            let log_end = confirmed.max(Some(heartbeat.log_end));
            let preference = self.preference(*id, heartbeat);
            // After a failure, the longest log wins even if it lacks older data. That replica then hands over.
            let handover_rank = is_handover.then_some((is_reachable, !heartbeat.lacks_data, !is_leaving));
            (!heartbeat.is_unfit(), handover_rank, log_end, is_reachable, preference)
        });
        best.map(|(id, _)| id)
    }

    /// Returns the replica with the longest log, as a fallback when none is known to have every acknowledged message.
    ///
    /// Returns `None` until all members of the SyncStateSet are alive, and also every former member that once had more
    /// than that log. All of them must know the current epoch, so that no log can still grow.
    pub(super) fn candidate_with_longest_log(&self) -> Option<i64> {
        let group = &*self.group;
        let is_member = |id: &i64| group.in_sync.contains(id);
        // A log with an epoch that these Controllers never assigned has diverged from the group's.
        let contenders = || {
            self.live_replicas().filter(|(id, heartbeat)| {
                is_member(id)
                    || group.is_in_sync_unknown
                    || heartbeat.report.is_some() && heartbeat.log_end.epoch <= group.master_epoch
            })
        };
        let longest = contenders().map(|(_, heartbeat)| heartbeat.log_end).max()?;
        // The confirmed offset of a master that failed soon after its election may never have been recorded.
        let has_later_epoch = |id: i64| {
            self.liveness.heartbeats.get(&id).is_some_and(|last| {
                last.log_end.epoch > longest.epoch && !last.report_satisfies(|report| report.learner)
            })
        };
        let may_have_more = group.replicas.iter().filter(|replica| {
            group.is_in_sync_unknown || replica.confirmed > Some(longest) || has_later_epoch(replica.id)
        });
        let mut awaited = group.in_sync.iter().copied().chain(may_have_more.map(|replica| replica.id));
        let knows_epoch = |it: &Heartbeat| !it.report_satisfies(|report| report.known_epoch != group.master_epoch);
        // A replica that does not know the origin of its log reports itself as a learner just after its start. Such a
        // heartbeat may arrive late, when its sender has become the master, so only one with the current epoch counts.
        let is_back = |it: &Heartbeat| {
            knows_epoch(it) && (it.log_end <= longest || !it.report_satisfies(|report| report.learner))
        };
        let all_are_back = awaited.all(|id| self.liveness.live_heartbeat(id, self.context.now).is_some_and(is_back));
        let all_stopped_writing = contenders().all(|(_, heartbeat)| knows_epoch(heartbeat));
        let best = contenders()
            .filter(|(_, heartbeat)| heartbeat.log_end == longest && heartbeat.is_connected(self.context.now))
            .max_by_key(|candidate| (is_member(&candidate.0), self.rank(candidate)));
        best.filter(|_| all_are_back && all_stopped_writing).map(|(id, _)| id)
    }

    pub(super) fn best_unclean_candidate(&self) -> Option<i64> {
        self.candidates()
            .max_by_key(|candidate| self.rank(candidate))
            .filter(|_| self.context.allows_unclean_election)
            .map(|(id, _)| id)
    }

    /// Returns the time until which the election of `successor` waits for heartbeats that could speak against it, or
    /// `None` if it need not wait.
    ///
    /// A Controller that has just started may have been restored, which only the replicas can reveal. A successor that
    /// has just started may have been restored from a snapshot that is newer than the last confirmed offset known here.
    /// Its log must then be compared with what the other members report after they have noticed its start.
    pub(super) fn witness_deadline(&self, successor: i64) -> Option<Moment> {
        let after_own_start = self.has_unheard_replica().then_some(self.context.running_since);
        let restarted = self.liveness.heartbeats.get(&successor).filter(|heartbeat| heartbeat.has_never_synced());
        let after_its_start = restarted.and_then(|restarted| {
            let incarnation = restarted.incarnation()?;
            let has_noticed = |id: &i64| {
                self.liveness
                    .live_heartbeat(*id, self.context.now)
                    .is_some_and(|other| other.may_have_reached(incarnation))
            };
            let all_noticed = self.group.in_sync.iter().filter(|id| **id != successor).all(has_noticed);
            (!all_noticed).then_some(restarted.first_received_at)
        });
        let deadline = after_own_start.max(after_its_start)?.plus(WITNESS_WAIT_MILLIS);
        (self.context.now < deadline).then_some(deadline)
    }

    /// Returns whether these Controllers may have been restored without any replica being able to tell them: one has not
    /// reported since their start, and either it is a member of the SyncStateSet or `successor` has restarted too.
    pub(super) fn may_be_outdated(&self, successor: &Heartbeat) -> bool {
        let has_unheard_member = self.group.in_sync.iter().any(|id| !self.liveness.heartbeats.contains_key(id));
        successor.incarnation_report.is_some()
            && !self.group.in_sync.is_empty()
            && (has_unheard_member || successor.has_never_synced() && self.has_unheard_replica())
    }

    /// Returns whether nobody can rule out that replica `id` lacks acknowledged messages that another store has.
    pub(super) fn is_unverified(&self, id: i64, heartbeat: &Heartbeat) -> bool {
        let in_sync = &self.group.in_sync;
        let is_absent = |id: i64| self.liveness.live_heartbeat(id, self.context.now).is_none();
        if self.group.is_in_sync_unknown {
            return self.group.ids().any(is_absent);
        }
        // A restarted replica may run on a recent snapshot, which only the other members can reveal.
        let lacks_witness = in_sync.len() == 1 || in_sync.iter().copied().any(is_absent);
        !in_sync.is_empty()
            && (!in_sync.contains(&id)
                || self.may_be_outdated(heartbeat)
                || heartbeat.has_never_synced() && lacks_witness)
    }

    /// Returns whether a replica has sent no heartbeat since this Controller started.
    pub(super) fn has_unheard_replica(&self) -> bool {
        self.group.ids().any(|id| !self.liveness.heartbeats.contains_key(&id))
    }

    /// Returns a candidate's sort key. The candidate with the greatest key is elected.
    pub(super) fn rank(&self, (id, heartbeat): &(i64, &Heartbeat)) -> impl Ord + use<> {
        (heartbeat.log_end, self.preference(*id, heartbeat))
    }

    /// Orders equally safe candidates. The best is the fittest, and then has the lowest priority value, the
    /// fewest masters in its container and the lowest id.
    fn preference(&self, id: i64, heartbeat: &Heartbeat) -> impl Ord + use<> {
        let masters = heartbeat.open_connection().map(|it| self.master_counts.other_masters(&self.group.name, it));
        (heartbeat.fitness(), Reverse((heartbeat.priority, masters, id)))
    }
}

//! A master's SyncStateSet: which slaves belong in it, and the confirm offset, up to which all of them have the log.
//!
//! The master computes the desired set and proposes it to the Controller. The agreed set is the one that the Controller
//! has accepted. The set has its own epoch, which is separate from the master epoch. A link is a slave's replication
//! connection.
//!
//! - Adding a slave: once the slave keeps up, send responses start to wait for it. The master proposes the slave when
//!   the slave has everything up to the confirm offset.
//! - Removing a slave whose link is closed or too slow: the master first flushes its log up to the confirm offset, and
//!   then proposes the smaller set. Sends stop waiting for the slave once the Controller has agreed.
//!
//! The Controller may have accepted a proposal whose response was lost. It could then elect any slave in that proposal,
//! so sends wait for every proposed slave. They do so until the set has a new epoch, because the Controller then
//! rejects proposals that carry an older epoch.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::controller::SyncStateSet;
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};

use super::ReplicaIds;

/// The grace period before a slave is removed from the set. It applies to a slave that has no link to a new master, and
/// to a lagging slave that the Controller considers dead.
const GRACE_MILLIS: i64 = 300;

/// How long a new master waits for the first link of a slave that the Controller knows to be alive. On a busy machine,
/// that takes longer than `GRACE_MILLIS`, and every handover would briefly leave the master without a second copy.
const FIRST_LINK_MILLIS_MAX: i64 = 3_000;

/// The largest lag with which a slave may join the set. Producers wait for the slave from then on.
const JOIN_LAG_MILLIS_MAX: i64 = 500;

/// How often the set is re-evaluated while a change is pending or a member has no link.
const CHECK_INTERVAL_MILLIS: i64 = 50;

/// How long no slave is added after the Controller has rejected a proposal.
const REJECTION_BACKOFF_MILLIS: i64 = 1_000;

/// The state of one replication link to a slave.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlaveLink {
    pub slave: BrokerId,
    pub acked_offset: PhysicalOffset,
    /// Whether the slave has the current topics and groups, as far as the master knows.
    pub has_metadata: bool,
}

/// The written and flushed end offsets of the master's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEnds {
    pub written: PhysicalOffset,
    pub flushed: PhysicalOffset,
}

#[derive(Clone, Copy, Debug, Default)]
struct SlaveProgress {
    link: Option<SlaveLink>,
    /// The slave has everything that the master had at this time.
    caught_up_at: Option<Moment>,
    /// An end offset of the master's log and the time at which it was sampled. When the slave reaches the offset, that
    /// time becomes its `caught_up_at`.
    catch_up_target: (PhysicalOffset, Moment),
}

/// Tracks the SyncStateSet during one master epoch. Its id lists contain only slaves, not the master.
#[derive(Debug, Default)]
pub(crate) struct SyncStateTracker {
    own_id: BrokerId,
    /// The value of `haMaxTimeSlaveNotCatchup`.
    max_lag_millis: i64,
    /// The minimum size of the set, including the master, at which new writes are confirmed.
    min_in_sync: usize,
    agreed: ReplicaIds,
    sync_state_set_epoch: i32,
    desired: ReplicaIds,
    /// The slaves in all proposals that may still be accepted, and whether one of those proposals removes a member.
    unresolved_proposals: Option<(ReplicaIds, bool)>,
    /// The proposal that awaits the Controller's response.
    proposal_in_flight: Option<ReplicaIds>,
    next_proposal_at: Moment,
    /// No slave is added to the set before this time.
    next_expansion_at: Moment,
    /// The replicas whose heartbeats reach the Controller, or `None` if the Controller does not report them.
    alive_replicas: Option<ReplicaIds>,
    slaves: BTreeMap<BrokerId, SlaveProgress>,
    /// The members whose first link is not awaited: those that have had one, and the previous master, which may have
    /// handed over in order to stop.
    not_awaited: ReplicaIds,
    /// The end of the log and the time when the master epoch was opened.
    master_epoch_start: (PhysicalOffset, Moment),
    /// The end of the log and the time at the last call of `update`.
    last_update: (PhysicalOffset, Moment),
    confirm_offset: PhysicalOffset,
}

impl SyncStateTracker {
    pub fn new(own_id: BrokerId, max_lag_millis: i64, min_in_sync: usize) -> SyncStateTracker {
        SyncStateTracker {
            own_id,
            max_lag_millis,
            min_in_sync,
            sync_state_set_epoch: -1,
            ..SyncStateTracker::default()
        }
    }

    /// Names the master of the previous epoch, if it is known.
    #[must_use]
    pub fn with_previous_master(self, previous_master: Option<BrokerId>) -> SyncStateTracker {
        SyncStateTracker { not_awaited: previous_master.into_iter().collect(), ..self }
    }

    /// Opens the master epoch, after which slaves may connect. `start` is the current end of the log. An earlier master
    /// may have acknowledged any message below `start`, so a slave must reach that offset to join the set.
    pub fn open_epoch(&mut self, now: Moment, start: PhysicalOffset) {
        (self.master_epoch_start, self.last_update) = ((start, now), (start, now));
    }

    /// Adopts the set reported by the Controller, if its epoch is newer.
    pub fn apply_controller_set(&mut self, set: &SyncStateSet) {
        if set.sync_state_set_epoch > self.sync_state_set_epoch {
            self.agreed = set.sync_state_set.iter().copied().map(BrokerId).filter(|id| *id != self.own_id).collect();
            self.agreed.sort_unstable();
            (self.sync_state_set_epoch, self.unresolved_proposals) = (set.sync_state_set_epoch, None);
        }
    }

    pub fn set_min_in_sync(&mut self, min_in_sync: usize) {
        self.min_in_sync = min_in_sync;
    }

    pub fn set_alive_replicas(&mut self, alive: Option<ReplicaIds>) {
        self.alive_replicas = alive;
    }

    /// Returns the epoch of the agreed set.
    pub fn agreed_epoch(&self) -> i32 {
        self.sync_state_set_epoch
    }

    pub fn agreed_slaves(&self) -> &ReplicaIds {
        &self.agreed
    }

    /// Returns the slaves that the Controller could elect: those in the agreed set or in an outstanding proposal.
    pub fn electable_slaves(&self) -> impl Iterator<Item = BrokerId> {
        let proposed = self.unresolved_proposals.iter().flat_map(|(ids, _)| ids).filter(|id| !self.agreed.contains(id));
        self.agreed.iter().chain(proposed).copied()
    }

    pub fn confirm_offset(&self) -> PhysicalOffset {
        self.confirm_offset
    }

    /// Returns whether a slave is connected and its lag is small enough to join the set.
    pub fn is_keeping_up(&self, now: Moment, id: BrokerId) -> bool {
        let caught_up_at = self.slaves.get(&id).and_then(|slave| slave.caught_up_at);
        caught_up_at.is_some_and(|time| now.since(time) <= JOIN_LAG_MILLIS_MAX.min(self.max_lag_millis))
    }

    /// Returns the highest offset that at least `slave_count` electable slaves have acknowledged.
    pub fn offset_replicated_to(&self, slave_count: usize) -> PhysicalOffset {
        let acked_offsets = || self.electable_slaves().map(|id| self.acked_offset(id));
        acked_offsets()
            .filter(|end| acked_offsets().filter(|other| other >= end).count() >= slave_count)
            .max()
            .unwrap_or_default()
    }

    fn acked_offset(&self, id: BrokerId) -> PhysicalOffset {
        self.slaves.get(&id).and_then(|slave| slave.link).map(|link| link.acked_offset).unwrap_or_default()
    }

    /// Returns whether a member is about to be removed. The confirm offset then covers only flushed data. Otherwise,
    /// after a power failure of the master, the removed member might be the only replica that has the unflushed data.
    pub fn is_shrinking(&self) -> bool {
        matches!(self.unresolved_proposals, Some((_, true))) || self.agreed.iter().any(|id| !self.desired.contains(id))
    }

    /// Updates the slaves' progress, the desired set and the confirm offset from `links`. The links must be ordered
    /// oldest first, because only the last link of each slave is used.
    pub fn update(&mut self, now: Moment, ends: LogEnds, links: &[SlaveLink]) {
        self.slaves.values_mut().for_each(|slave| slave.link = None);
        for link in links {
            let initial_progress = SlaveProgress { catch_up_target: (ends.written, now), ..SlaveProgress::default() };
            self.slaves.entry(link.slave).or_insert(initial_progress).link = Some(*link);
            if !self.not_awaited.contains(&link.slave) && self.agreed.contains(&link.slave) {
                self.not_awaited.push(link.slave);
            }
        }
        self.slaves.retain(|_, slave| slave.link.is_some());
        for slave in self.slaves.values_mut() {
            let acked = slave.link.map(|link| link.acked_offset).unwrap_or_default();
            // A slave that has everything written up to the previous update counts as caught up now.
            let reached = [(self.last_update.0, now), slave.catch_up_target].into_iter().find(|(end, _)| acked >= *end);
            if let Some((_, time)) = reached {
                (slave.caught_up_at, slave.catch_up_target) = (Some(time), (ends.written, now));
            }
        }
        self.last_update = (ends.written, now);
        let non_members = self.slaves.keys().filter(|id| !self.agreed.contains(id) && **id != self.own_id);
        self.desired =
            self.agreed.iter().chain(non_members).copied().filter(|id| self.should_be_member(now, *id)).collect();
        self.desired.sort_unstable();

        // While the set has fewer than `min_in_sync` members, including the master, nothing that was written in this
        // master epoch is newly confirmed.
        let confirm_limit = match self.is_shrinking() {
            _ if self.agreed.len() + 1 < self.min_in_sync => self.master_epoch_start.0,
            true => ends.flushed,
            false => ends.written,
        };
        let awaited = self.electable_slaves().chain(self.desired.iter().copied());
        self.confirm_offset =
            awaited.map(|id| self.acked_offset(id)).fold(confirm_limit, PhysicalOffset::min).max(self.confirm_offset);
    }

    fn is_alive(&self, id: BrokerId) -> bool {
        self.alive_replicas.as_ref().is_none_or(|alive| alive.contains(&id))
    }

    /// Returns the first moment at which a member has lagged for too long, unless it makes progress.
    fn lag_deadline(&self, id: BrokerId, progress: &SlaveProgress) -> Moment {
        let lag_millis_max = if self.is_alive(id) { self.max_lag_millis } else { GRACE_MILLIS };
        progress.caught_up_at.unwrap_or(progress.catch_up_target.1).plus(lag_millis_max).plus(1)
    }

    fn should_be_member(&self, now: Moment, id: BrokerId) -> bool {
        let is_alive = self.is_alive(id);
        let Some(progress @ SlaveProgress { link: Some(link), .. }) = self.slaves.get(&id) else {
            let is_awaited = self.alive_replicas.is_some() && !self.not_awaited.contains(&id);
            let grace_millis = if is_awaited { FIRST_LINK_MILLIS_MAX } else { GRACE_MILLIS };
            return is_alive && now.since(self.master_epoch_start.1) < grace_millis;
        };
        // Without new messages, a dead slave never falls behind in the log, but admin changes wait for it.
        if !is_alive && !link.has_metadata {
            return false;
        }
        if self.agreed.contains(&id) {
            return now < self.lag_deadline(id, progress);
        }
        is_alive && self.is_keeping_up(now, id) && link.has_metadata && now >= self.next_expansion_at
    }

    /// Returns the set to propose to the Controller now, if any. Call `update` first.
    pub fn propose(&mut self, now: Moment, flushed: PhysicalOffset) -> Option<SyncStateSet> {
        if self.proposal_in_flight.is_some() || now < self.next_proposal_at || self.is_settled() {
            return None;
        }
        let (required_offset, shrinks) = (self.confirm_offset.max(self.master_epoch_start.0), self.is_shrinking());
        if shrinks && flushed < required_offset
            || self.desired.iter().any(|id| !self.agreed.contains(id) && self.acked_offset(*id) < required_offset)
        {
            return None;
        }
        let other_electable_slaves = self.electable_slaves().filter(|id| !self.desired.contains(id));
        self.unresolved_proposals =
            Some((other_electable_slaves.chain(self.desired.iter().copied()).collect(), shrinks));
        self.proposal_in_flight = Some(self.desired.clone());
        let sync_state_set = self.desired.iter().chain([&self.own_id]).map(|id| id.0).collect();
        Some(SyncStateSet { sync_state_set, sync_state_set_epoch: self.sync_state_set_epoch })
    }

    pub(super) fn on_proposal_outcome(&mut self, now: Moment, outcome: ProposalOutcome) {
        let proposal_in_flight = self.proposal_in_flight.take();
        match outcome {
            ProposalOutcome::Agreed(set) => return self.apply_controller_set(&set),
            ProposalOutcome::Unchanged if proposal_in_flight.as_ref() == Some(&self.agreed) => {
                self.unresolved_proposals = None
            }
            ProposalOutcome::Refused => self.next_expansion_at = now.plus(REJECTION_BACKOFF_MILLIS),
            ProposalOutcome::Unchanged | ProposalOutcome::Unknown => {}
        }
        self.next_proposal_at = now.plus(CHECK_INTERVAL_MILLIS);
    }

    /// Returns whether the agreed set is the desired one and no earlier proposal can still be accepted.
    fn is_settled(&self) -> bool {
        self.desired == self.agreed && self.unresolved_proposals.is_none()
    }

    /// Returns when `update` must next be called, given that the log now ends at `written`.
    pub fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let (written_at_last_update, last_update_at) = self.last_update;
        if written > written_at_last_update {
            return Some(last_update_at);
        }
        let next_check = last_update_at.plus(CHECK_INTERVAL_MILLIS);
        if !self.is_settled() {
            return Some(next_check);
        }
        // Members are behind after every write, so an early check would cost most sends an extra turn.
        let behind = self.agreed.iter().filter(|id| self.acked_offset(**id) < written_at_last_update);
        behind.map(|id| self.slaves.get(id).map_or(next_check, |progress| self.lag_deadline(*id, progress))).min()
    }
}

/// The outcome of proposing a SyncStateSet to the Controller.
pub(super) enum ProposalOutcome {
    Agreed(SyncStateSet),
    /// The Java Controller already has this set and does not give it a new epoch.
    Unchanged,
    /// The Controller does not consider one of the proposed replicas alive.
    Refused,
    /// The response was lost or is inconclusive, so the proposal may have been accepted.
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sync_state_set(ids: &[i64], epoch: i32) -> SyncStateSet {
        SyncStateSet { sync_state_set: ids.to_vec(), sync_state_set_epoch: epoch }
    }

    /// Creates the tracker of master 1, whose agreed set is `ids`.
    fn tracker_with(ids: &[i64], min_in_sync: usize) -> SyncStateTracker {
        let mut tracker = SyncStateTracker::new(BrokerId(1), 15_000, min_in_sync);
        tracker.apply_controller_set(&sync_state_set(ids, 1));
        tracker
    }

    /// Updates the tracker of master 1, and returns the confirm offset and the proposed set (empty if there is no
    /// proposal). `acked` has a `(slave id, acknowledged offset)` pair for each connected slave.
    fn update(
        tracker: &mut SyncStateTracker,
        now: i64,
        (written, flushed): (i64, i64),
        acked: &[(i64, i64)],
    ) -> (i64, Vec<i64>) {
        let link = |&(id, acked): &(i64, i64)| SlaveLink {
            slave: BrokerId(id),
            acked_offset: PhysicalOffset(acked),
            has_metadata: true,
        };
        let ends = LogEnds { written: PhysicalOffset(written), flushed: PhysicalOffset(flushed) };
        tracker.update(Moment(now), ends, &acked.iter().map(link).collect::<Vec<_>>());
        (tracker.confirm_offset().0, tracker.propose(Moment(now), ends.flushed).unwrap_or_default().sync_state_set)
    }

    #[test]
    fn disconnected_slaves_hold_back_confirm_offset_until_master_flushes_and_controller_removes_them() {
        let mut tracker = tracker_with(&[1, 2, 3], 1);
        assert_eq!(update(&mut tracker, 1_000, (100, 0), &[(2, 100), (3, 90)]), (90, vec![]));
        assert_eq!(update(&mut tracker, 1_001, (200, 0), &[]), (90, vec![]));
        assert_eq!(update(&mut tracker, 1_002, (200, 200), &[]), (90, vec![1]));
        tracker.on_proposal_outcome(Moment(1_003), ProposalOutcome::Agreed(sync_state_set(&[1], 2)));
        assert_eq!(update(&mut tracker, 1_003, (300, 200), &[]), (300, vec![]));
    }

    #[test]
    fn proposed_slave_is_awaited_until_new_set_epoch_if_response_is_lost() {
        let mut tracker = tracker_with(&[1], 1);
        assert_eq!(update(&mut tracker, 1_000, (100, 0), &[(2, 100)]), (100, vec![2, 1]));
        tracker.on_proposal_outcome(Moment(2_000), ProposalOutcome::Unknown);
        assert_eq!(update(&mut tracker, 3_000, (200, 0), &[]), (100, vec![1]));
        tracker.on_proposal_outcome(Moment(3_001), ProposalOutcome::Agreed(sync_state_set(&[1], 2)));
        assert_eq!(update(&mut tracker, 3_001, (200, 0), &[]), (200, vec![]));
    }

    #[test]
    fn slightly_lagging_slave_joins_and_stalled_slave_is_removed() {
        let mut tracker = tracker_with(&[1], 1);
        update(&mut tracker, 1_000, (100, 0), &[]);
        assert_eq!(update(&mut tracker, 1_010, (200, 0), &[(2, 50)]), (200, vec![]));
        assert_eq!(update(&mut tracker, 1_020, (300, 0), &[(2, 150)]), (300, vec![]));
        assert_eq!(update(&mut tracker, 1_030, (400, 0), &[(2, 250)]), (300, vec![]));
        assert_eq!(update(&mut tracker, 1_040, (500, 0), &[(2, 350)]), (350, vec![2, 1]));
        tracker.on_proposal_outcome(Moment(1_050), ProposalOutcome::Agreed(sync_state_set(&[1, 2], 2)));
        assert_eq!(update(&mut tracker, 16_000, (500, 500), &[(2, 350)]), (350, vec![]));
        assert_eq!(update(&mut tracker, 16_100, (500, 500), &[(2, 350)]), (350, vec![1]));
    }

    #[test]
    fn an_idle_dead_slave_is_removed_when_it_lacks_an_admin_change() {
        let mut tracker = tracker_with(&[1, 2], 1);
        tracker.set_alive_replicas(Some([BrokerId(1)].into_iter().collect()));
        assert_eq!(update(&mut tracker, 1_000, (100, 100), &[(2, 100)]), (100, vec![]));
        let ends = LogEnds { written: PhysicalOffset(100), flushed: PhysicalOffset(100) };
        let link = SlaveLink { slave: BrokerId(2), acked_offset: ends.written, has_metadata: false };
        tracker.update(Moment(1_001), ends, &[link]);
        assert_eq!(tracker.propose(Moment(1_001), ends.flushed).map(|set| set.sync_state_set), Some(vec![1]));
    }

    #[test]
    fn a_new_master_waits_longer_only_for_the_first_link_of_a_live_slave() {
        // Replica 2 was the master, 3 is slow to connect, 4 is dead, and 5 connects and leaves again.
        let mut tracker = tracker_with(&[1, 2, 3, 4, 5], 1).with_previous_master(Some(BrokerId(2)));
        tracker.set_alive_replicas(Some([1, 2, 3, 5].map(BrokerId).into_iter().collect()));
        let mut desired_at = |now, acked: &[(i64, i64)]| {
            update(&mut tracker, now, (100, 100), acked);
            Vec::from_iter(tracker.desired.iter().map(|id| id.0))
        };
        assert_eq!(desired_at(299, &[(5, 100)]), [2, 3, 5]);
        assert_eq!(desired_at(300, &[]), [3]);
        assert_eq!(desired_at(2_999, &[]), [3]);
        assert_eq!(desired_at(3_000, &[]), [0; 0]);
    }

    #[test]
    fn a_set_below_its_minimum_confirms_nothing_new() {
        assert_eq!(update(&mut tracker_with(&[1], 2), 1_000, (100, 100), &[]), (0, vec![]));
    }

    #[test]
    fn a_member_that_is_behind_is_checked_only_when_its_time_is_up() {
        let mut tracker = tracker_with(&[1, 2], 1);
        update(&mut tracker, 1_000, (100, 100), &[(2, 0)]);
        assert_eq!(tracker.next_deadline(PhysicalOffset(100)), Some(Moment(16_001)));
        tracker.set_alive_replicas(Some([BrokerId(1)].into_iter().collect()));
        assert_eq!(update(&mut tracker, 1_300, (100, 100), &[(2, 0)]), (0, vec![]));
        assert_eq!(tracker.next_deadline(PhysicalOffset(100)), Some(Moment(1_301)));
        assert_eq!(update(&mut tracker, 1_301, (100, 100), &[(2, 0)]), (0, vec![1]));
    }
}

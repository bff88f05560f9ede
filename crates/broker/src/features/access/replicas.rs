//! A master's record of which replicas have saved its users and policies. The record decides when a change may be
//! acknowledged and when a new master may serve clients. This module does no I/O.
//!
//! A change of users or policies is acknowledged only after the *required* replicas have saved it: a majority of a
//! DLedger group, the whole SyncStateSet, or as many slaves as a SYNC_MASTER needs for a message. The master also waits
//! for every other connected replica, but only until a timeout.
//!
//! A slave that runs Java or an earlier mqcontainer release never fetches users. The master assumes this of any slave
//! that has replicated the commit log for a while without requesting users, and does not wait for it. DLedger makes no
//! such exception: a majority must always save the change.
//!
//! A *user set* is a broker's users and policies in a form that can be merged (`user_set.rs`).
//! A *revision* is the master's count of changes to its user set. A replica has *reported* once the master has merged
//! that replica's user set into its own. A new master waits for these reports before it serves clients.

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_protocol::ids::BrokerId;

/// Maximum number of replicas that are tracked.
const REPLICAS_MAX: usize = 64;
/// A replica counts as connected for this long after its last request. A live replica sends a request every 10 s.
const REPLICA_EXPIRY: Duration = Duration::from_secs(15);
/// A replica that has replicated the commit log for this long without requesting users is assumed not to support user
/// replication.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The other brokers of a group, as the broker's actor knows them.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaGroupView {
    pub(crate) mode: HaMode,
    /// One entry for each commit log replication link: the replica's id, if it has sent one, and the age of the link.
    pub(crate) links: Vec<(Option<BrokerId>, Duration)>,
}

/// The HA mode of the group. All lists of broker ids leave out this broker.
#[derive(Clone, Debug)]
pub(crate) enum HaMode {
    /// Master-slave mode with configured roles. `required_slaves` is the number of slaves that must save a change.
    /// `known_slaves` lists the slaves that have connected in the past, and `expects_slave` is whether the master's
    /// configuration implies that it has a slave.
    MasterSlave { required_slaves: usize, known_slaves: Vec<BrokerId>, expects_slave: bool },
    /// Controller mode. `is_fenced` means that this master must not write, because the Controller may have replaced it.
    Controller { sync_state_set: Vec<BrokerId>, is_fenced: bool },
    /// DLedger mode. A majority consists of this broker and half of `voters`, rounded up.
    Dledger { voters: Vec<BrokerId> },
}

impl ReplicaGroupView {
    /// Returns whether a new master may serve clients after its wait for the replicas' user sets has timed out. A
    /// DLedger leader may do so only if a majority has had the chance to send their user sets: enough followers must
    /// have replicated the leader's commit log for `FIRST_REQUEST_TIMEOUT`.
    pub(crate) fn may_give_up_on_reports(&self) -> bool {
        let HaMode::Dledger { voters } = &self.mode else { return true };
        let has_had_time_to_report = |voter: &&BrokerId| {
            self.links.iter().any(|(id, age)| *id == Some(**voter) && *age >= FIRST_REQUEST_TIMEOUT)
        };
        voters.iter().filter(has_had_time_to_report).count() >= voters.len().div_ceil(2)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Replica {
    /// The newest revision that the replica has saved. `Some` also means that the replica has reported: the master has
    /// every user and policy that the replica had.
    revision: Option<i64>,
    connected_until: Duration,
}

/// The replicas that have contacted this broker since its role last changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replicas(BTreeMap<BrokerId, Replica>);

impl Replicas {
    /// Records a replica's request, and the revision that it has saved if that is known.
    pub(crate) fn on_request(&mut self, now: Duration, id: BrokerId, revision: Option<i64>) {
        if self.0.len() < REPLICAS_MAX || self.0.contains_key(&id) {
            self.0.insert(id, Replica { revision, connected_until: now + REPLICA_EXPIRY });
        }
    }

    pub(crate) fn on_disconnected(&mut self, id: BrokerId) {
        self.0.entry(id).and_modify(|replica| replica.connected_until = Duration::ZERO);
    }

    /// Returns whether the replica has saved at least this revision. Passing revision 0 tests whether the replica has
    /// reported.
    fn has_saved(&self, id: BrokerId, revision: i64) -> bool {
        self.0.get(&id).is_some_and(|replica| replica.revision >= Some(revision))
    }

    fn count_saved(&self, ids: &[BrokerId], revision: i64) -> usize {
        ids.iter().filter(|id| self.has_saved(**id, revision)).count()
    }

    /// Returns whether every connected replica has saved the revision.
    pub(crate) fn all_connected_have_saved(&self, now: Duration, revision: i64) -> bool {
        self.0.iter().all(|(id, replica)| replica.connected_until <= now || self.has_saved(*id, revision))
    }

    /// Returns the ids of the replicas that replicate the commit log but do not fetch users. An id is `None` if the
    /// replica has not sent it.
    pub(crate) fn not_fetching_users<'a>(
        &'a self,
        view: &'a ReplicaGroupView,
    ) -> impl Iterator<Item = Option<BrokerId>> + 'a {
        let overdue = view.links.iter().filter(|(_, age)| *age >= FIRST_REQUEST_TIMEOUT).map(|(id, _)| *id);
        overdue.filter(|id| id.is_none_or(|id| !self.0.contains_key(&id)))
    }

    /// Returns whether the revision is on enough replicas to survive a failover.
    pub(crate) fn required_have_saved(&self, view: &ReplicaGroupView, revision: i64) -> bool {
        match &view.mode {
            HaMode::MasterSlave { required_slaves, .. } => {
                let saved = self.0.keys().filter(|id| self.has_saved(**id, revision)).count();
                saved + self.not_fetching_users(view).count() >= *required_slaves
            }
            HaMode::Controller { sync_state_set, is_fenced } => {
                let is_unsupported = |id| self.not_fetching_users(view).any(|unsupported| unsupported == Some(id));
                !is_fenced && sync_state_set.iter().all(|id| self.has_saved(*id, revision) || is_unsupported(*id))
            }
            HaMode::Dledger { voters } => self.count_saved(voters, revision) >= voters.len().div_ceil(2),
        }
    }

    /// Returns whether a new master has merged the user sets of enough replicas to know every acknowledged change.
    /// `started_empty` is whether the master started without its file of users.
    pub(crate) fn enough_have_reported(&self, view: &ReplicaGroupView, started_empty: bool) -> bool {
        match &view.mode {
            // The master may have lost its data, including its list of slaves, so it waits for any one slave.
            HaMode::MasterSlave { known_slaves, expects_slave: true, .. }
                if known_slaves.is_empty() && started_empty =>
            {
                self.0.keys().any(|id| self.has_saved(*id, 0))
            }
            HaMode::MasterSlave { known_slaves, .. } => self.count_saved(known_slaves, 0) == known_slaves.len(),
            // Only a member of the SyncStateSet is elected, and each member has every acknowledged change.
            HaMode::Controller { .. } => true,
            HaMode::Dledger { voters } => self.count_saved(voters, 0) >= voters.len().div_ceil(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i64]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// Builds the record from `(broker id, saved revision)` pairs.
    fn replicas(revisions: &[(i64, Option<i64>)]) -> Replicas {
        let mut replicas = Replicas::default();
        revisions.iter().for_each(|(id, revision)| replicas.on_request(Duration::ZERO, BrokerId(*id), *revision));
        replicas
    }

    #[test]
    fn dledger_needs_a_majority_of_voters_to_acknowledge_and_to_start_leading() {
        for (others, needed) in [(0, 0), (1, 1), (2, 1), (3, 2), (4, 2)] {
            let voters = (1..=others).map(BrokerId).collect();
            let view =
                ReplicaGroupView { mode: HaMode::Dledger { voters }, links: vec![(Some(BrokerId(4)), Duration::MAX)] };
            assert_eq!(view.may_give_up_on_reports(), others == 0);
            let links = (1..=needed).map(|id| (Some(BrokerId(id)), FIRST_REQUEST_TIMEOUT)).collect();
            assert!(ReplicaGroupView { links, ..view.clone() }.may_give_up_on_reports());
            for count in 0..=others {
                let learner = (9, Some(5));
                let replicas = replicas(&(1..=count).map(|id| (id, Some(5))).chain([learner]).collect::<Vec<_>>());
                assert_eq!(replicas.required_have_saved(&view, 5), count >= needed);
                assert_eq!(replicas.enough_have_reported(&view, false), count >= needed);
                assert_eq!(replicas.required_have_saved(&view, 6), needed == 0);
            }
        }
    }

    #[test]
    fn required_slave_must_save_a_change_unless_it_never_requested_users_within_the_timeout() {
        let sync_master = HaMode::MasterSlave { required_slaves: 1, known_slaves: ids(&[1]), expects_slave: true };
        for mode in [sync_master, HaMode::Controller { sync_state_set: ids(&[1]), is_fenced: false }] {
            let view = |age: Option<Duration>| ReplicaGroupView {
                mode: mode.clone(),
                links: age.map(|age| (Some(BrokerId(1)), age)).into_iter().collect(),
            };
            assert!(!replicas(&[]).required_have_saved(&view(None), 5));
            assert!(!replicas(&[]).required_have_saved(&view(Some(Duration::ZERO)), 5));
            assert!(replicas(&[]).required_have_saved(&view(Some(FIRST_REQUEST_TIMEOUT)), 5));
            assert!(!replicas(&[(1, Some(4))]).required_have_saved(&view(Some(FIRST_REQUEST_TIMEOUT)), 5));
            assert!(replicas(&[(1, Some(5))]).required_have_saved(&view(None), 5));
        }
        let fenced =
            ReplicaGroupView { mode: HaMode::Controller { sync_state_set: ids(&[]), is_fenced: true }, links: vec![] };
        assert!(!replicas(&[]).required_have_saved(&fenced, 5));
    }

    #[test]
    fn restarted_master_waits_for_all_known_slaves_or_for_any_slave_if_it_lost_its_data() {
        let view = |known_slaves: &[i64], expects_slave| ReplicaGroupView {
            mode: HaMode::MasterSlave { required_slaves: 0, known_slaves: ids(known_slaves), expects_slave },
            links: Vec::new(),
        };
        assert!(!replicas(&[(1, Some(1)), (2, None)]).enough_have_reported(&view(&[1, 2], false), false));
        assert!(replicas(&[(1, Some(1)), (2, Some(1))]).enough_have_reported(&view(&[1, 2], false), false));
        assert!(!replicas(&[]).enough_have_reported(&view(&[], true), true));
        assert!(replicas(&[(7, Some(1))]).enough_have_reported(&view(&[], true), true));
        assert!(replicas(&[]).enough_have_reported(&view(&[], false), true));
    }

    #[test]
    fn changes_stop_waiting_for_a_replica_that_has_gone() {
        let mut replicas = replicas(&[(1, Some(5)), (2, Some(4))]);
        assert!(!replicas.all_connected_have_saved(Duration::ZERO, 5));
        assert!(replicas.all_connected_have_saved(REPLICA_EXPIRY, 5));
        replicas.on_disconnected(BrokerId(2));
        assert!(replicas.all_connected_have_saved(Duration::ZERO, 5));
    }
}

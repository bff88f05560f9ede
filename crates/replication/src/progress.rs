//! Replication progress of a leader's followers, and the offset that a given number of them have reached. Leader and
//! follower mean master and slave. A link is one replication connection, and a session is the leader's record of it.
//! This module does no I/O.
//!
//! ```text
//!   links (sessions)        replicas                 result
//!   s7 broker 1  900  ---\
//!   s9 broker 1  950  ----> broker 1: 950  ---\
//!   s8 10.0.0.7  400  ----> 10.0.0.7: 400  ----> held by 1 replica: 950, by 2: 400
//! ```
//!
//! Invariants:
//! - A replica counts once, however many links it has. (Java counts links, so a slave that reconnects counts twice.)
//! - If a follower reports an offset beyond the data that was sent on its link, the link is closed.
//! - A link's acknowledged offset never decreases. A replica's offset can decrease when one of its links opens or
//!   closes.
//!
//! An mqcontainer replica sends its broker id. A Java slave does not, so only its host identifies it. All Java slaves
//! on one host therefore count as one replica, represented by the newest link.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::Term;

/// Identifies one link to a follower. Unique within one run of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// The identity of the replica behind a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FollowerIdentity {
    /// A broker that has sent its id within the group.
    Broker(BrokerId),
    /// A broker in Controller mode whose acknowledgements are never awaited (`asyncLearner`). `Progress` counts it like
    /// any other replica. That does not affect sends: in Controller mode they wait for the SyncStateSet instead
    /// (`HaState::replicated_offset`), which a learner never joins.
    Learner(BrokerId),
    /// Java slaves of one host.
    Host(IpAddr),
}

impl FollowerIdentity {
    /// Returns the label used in metrics: the broker id or the host.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            FollowerIdentity::Broker(id) | FollowerIdentity::Learner(id) => id.to_string(),
            FollowerIdentity::Host(host) => host.to_string(),
        }
    }
}

/// The leader's record of one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The replica at the other end.
    pub replica: FollowerIdentity,
    /// The follower's socket address; `None` for a broker of the same process.
    pub remote: Option<SocketAddr>,
    /// When the session was opened.
    pub opened_at: Moment,
    /// The follower's end offset when the session was opened.
    pub start_offset: PhysicalOffset,
    /// The highest offset that the follower has reported.
    pub acknowledged: PhysicalOffset,
    /// The Raft term or master epoch in which the link was opened; `None` if the configuration fixes the master and
    /// slave roles.
    pub term: Option<Term>,
}

impl Session {
    /// Returns the follower's name for status reports: its socket address, or its id if it is in this process.
    #[must_use]
    pub fn name(&self) -> String {
        match (self.remote, self.replica) {
            (Some(remote), _) => remote.to_string(),
            (None, FollowerIdentity::Broker(id) | FollowerIdentity::Learner(id)) => {
                format!("broker {id} of this process")
            }
            (None, FollowerIdentity::Host(host)) => host.to_string(),
        }
    }
}

/// All links of a leader.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    sessions: BTreeMap<SessionId, Session>,
}

impl Progress {
    /// Adds a session.
    pub fn on_opened(&mut self, id: SessionId, session: Session) {
        self.sessions.insert(id, session);
    }

    /// Removes a session and returns it.
    pub fn on_closed(&mut self, id: SessionId) -> Option<Session> {
        self.sessions.remove(&id)
    }

    /// Records that a follower has everything below `end`. The caller has validated `end` against what was sent.
    pub fn on_report(&mut self, id: SessionId, end: PhysicalOffset) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.acknowledged = session.acknowledged.max(end);
        }
    }

    /// All links, oldest first.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter().map(|(id, session)| (*id, session))
    }

    /// Returns the newest session of the replica to which session `id` belongs.
    #[must_use]
    pub fn newest_session_of_replica(&self, id: SessionId) -> Option<(SessionId, &Session)> {
        let replica = self.sessions.get(&id)?.replica;
        self.sessions().filter(|(_, session)| session.replica == replica).last()
    }

    /// Returns the acknowledged offset of each replica, highest first.
    #[must_use]
    pub fn replica_offsets(&self) -> Vec<PhysicalOffset> {
        let mut replicas: BTreeMap<FollowerIdentity, PhysicalOffset> = BTreeMap::new();
        for session in self.sessions.values() {
            let offset = replicas.entry(session.replica).or_insert(session.acknowledged);
            *offset = match session.replica {
                FollowerIdentity::Broker(_) | FollowerIdentity::Learner(_) => session.acknowledged.max(*offset),
                // Only a host's newest link is known to belong to a live slave, and it comes last in the iteration.
                FollowerIdentity::Host(_) => session.acknowledged,
            };
        }
        let mut offsets: Vec<PhysicalOffset> = replicas.into_values().collect();
        offsets.sort_unstable_by(|a, b| b.cmp(a));
        offsets
    }

    /// Returns the offset that at least `replicas` followers have reached, not counting the leader. Returns `None` if
    /// there are fewer followers, and `i64::MAX` if `replicas` is 0.
    #[must_use]
    pub fn offset_held_by(&self, replicas: usize) -> Option<PhysicalOffset> {
        match replicas.checked_sub(1) {
            None => Some(PhysicalOffset(i64::MAX)),
            Some(index) => self.replica_offsets().get(index).copied(),
        }
    }

    /// Like [`Progress::in_sync_count`], but without learners, which cannot become master and therefore do not protect
    /// messages in a failover.
    #[must_use]
    pub fn in_sync_count_without_learners(&self, end: PhysicalOffset, gap_max: i64) -> usize {
        let mut non_learners = self.clone();
        non_learners.sessions.retain(|_, session| !matches!(session.replica, FollowerIdentity::Learner(_)));
        non_learners.in_sync_count(end, gap_max)
    }

    /// Returns the number of connected learners. One that reconnects counts once.
    #[must_use]
    pub fn learner_count(&self) -> usize {
        let replicas = self.sessions.values().map(|session| session.replica);
        let learners = replicas.filter(|replica| matches!(replica, FollowerIdentity::Learner(_)));
        std::collections::BTreeSet::from_iter(learners).len()
    }

    /// Returns the number of followers that are less than `gap_max` bytes behind `end` (Java: `inSyncSlaveNums`).
    #[must_use]
    pub fn in_sync_count(&self, end: PhysicalOffset, gap_max: i64) -> usize {
        self.replica_offsets().into_iter().filter(|offset| end - *offset < gap_max).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(replica: FollowerIdentity, acknowledged: i64) -> Session {
        Session {
            replica,
            remote: None,
            opened_at: Moment(0),
            start_offset: PhysicalOffset(0),
            acknowledged: PhysicalOffset(acknowledged),
            term: None,
        }
    }

    /// Builds the progress from (session id, replica, acknowledged offset).
    fn progress(sessions: &[(u64, FollowerIdentity, i64)]) -> Progress {
        let mut progress = Progress::default();
        for &(id, replica, acknowledged) in sessions {
            progress.on_opened(SessionId(id), session(replica, acknowledged));
        }
        progress
    }

    /// Asserts that `offsets` lists the acknowledged offset of each replica, highest first.
    fn assert_replica_offsets(progress: &Progress, offsets: &[i64]) {
        let actual: Vec<i64> = progress.replica_offsets().into_iter().map(|offset| offset.0).collect();
        assert_eq!(actual, offsets);
        for (index, offset) in offsets.iter().enumerate() {
            assert_eq!(progress.offset_held_by(index + 1), Some(PhysicalOffset(*offset)));
        }
        assert_eq!(progress.offset_held_by(offsets.len() + 1), None);
        assert_eq!(progress.offset_held_by(0), Some(PhysicalOffset(i64::MAX)));
    }

    #[test]
    fn a_broker_counts_once_however_many_links_it_has() {
        let broker_1 = FollowerIdentity::Broker(BrokerId(1));
        let mut progress =
            progress(&[(7, broker_1, 900), (9, broker_1, 950), (8, FollowerIdentity::Broker(BrokerId(2)), 400)]);
        assert_replica_offsets(&progress, &[950, 400]);
        progress.on_report(SessionId(8), PhysicalOffset(960));
        progress.on_report(SessionId(9), PhysicalOffset(940));
        progress.on_report(SessionId(77), PhysicalOffset(999));
        assert_replica_offsets(&progress, &[960, 950]);
        assert_eq!(progress.in_sync_count(PhysicalOffset(970), 20), 1);
        progress.on_closed(SessionId(8));
        assert_replica_offsets(&progress, &[950]);
    }

    #[test]
    fn a_learner_is_not_an_in_sync_slave() {
        let progress = progress(&[
            (1, FollowerIdentity::Broker(BrokerId(1)), 900),
            (2, FollowerIdentity::Learner(BrokerId(2)), 900),
        ]);
        assert_eq!(progress.in_sync_count(PhysicalOffset(900), 20), 2);
        assert_eq!(progress.in_sync_count_without_learners(PhysicalOffset(900), 20), 1);
    }

    #[test]
    fn java_slaves_of_one_host_count_once_by_their_newest_link() {
        let (host, other) = (IpAddr::from([10, 0, 0, 7]), IpAddr::from([10, 0, 0, 8]));
        let links = [
            (1, FollowerIdentity::Host(host), 900),
            (2, FollowerIdentity::Host(host), 300),
            (3, FollowerIdentity::Host(other), 500),
        ];
        let mut progress = progress(&links);
        assert_replica_offsets(&progress, &[500, 300]);
        progress.on_opened(SessionId(4), session(FollowerIdentity::Host(host), 0));
        assert_replica_offsets(&progress, &[500, 0]);
    }
}

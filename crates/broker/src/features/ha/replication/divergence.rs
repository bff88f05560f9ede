//! Detection of slaves that have commit log data that their master lacks. The master then reports that it is not ready
//! (`/readyz`), so that an operator who replaces disks one by one stops before erasing the slave's copy of that data.
//!
//! There are two cases:
//! - A slave refuses to replicate because its log is different or longer. The master sees only that the slave repeats
//!   its handshake. The slave counts as diverged until it does replicate.
//! - The master started with an empty log, and the NameServers report other brokers with its `brokerName`. The master
//!   is not ready until each of them has connected or is no longer reported.
//!
//! A master that starts empty is ready at once if the NameServers report no other broker with its `brokerName`. If the
//! only NameServer runs in the same container and has just started, that NameServer cannot know of any slave yet, so
//! the master does not wait for its member list.

use std::collections::BTreeMap;

use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use mqcontainer_replication::progress::{FollowerIdentity, Progress};

use crate::features::ha::member_group::Members;

/// A slave that has not started to replicate after this many handshakes counts as diverged.
const HANDSHAKES_MAX: u32 = 3;

/// Tracks the other brokers with a master's `brokerName` that may have data that the master lacks.
#[derive(Debug, Default)]
pub(crate) struct DivergenceDetector {
    /// The handshakes of each slave since it last replicated.
    handshakes: BTreeMap<BrokerId, Handshakes>,
    /// For a master that started empty, the members reported by the NameServers that have not connected yet. Empty
    /// until the NameServers' first report, and `None` once there is nothing to wait for.
    awaited_members: Option<BTreeMap<BrokerId, String>>,
}

/// The attempts of one slave to start replicating.
#[derive(Debug, Default)]
struct Handshakes {
    count: u32,
    /// Whether the master can stop waiting for this slave: its log is not longer than the master's, or it is known to
    /// have diverged.
    may_stop_waiting: bool,
    /// The message for operators, if the slave has a different or longer log.
    divergence_reason: Option<String>,
}

/// Returns whether `replica`, the peer of a replication link, is the group member with this id and address. A Java
/// slave sends no id, so it is matched by host.
pub(crate) fn replica_matches_member(replica: FollowerIdentity, member: BrokerId, address: &str) -> bool {
    match replica {
        FollowerIdentity::Broker(id) | FollowerIdentity::Learner(id) => id == member,
        FollowerIdentity::Host(host) => HostPort::split(address).ip() == Some(host),
    }
}

/// Returns whether a master whose log starts at `log_start` has deleted what a slave needs next. An empty slave can
/// start anywhere.
pub(crate) fn is_behind_retention(slave_end: PhysicalOffset, log_start: PhysicalOffset) -> bool {
    slave_end.0 > 0 && slave_end < log_start
}

impl DivergenceDetector {
    pub(crate) fn new(started_empty: bool) -> DivergenceDetector {
        DivergenceDetector { handshakes: BTreeMap::new(), awaited_members: started_empty.then(BTreeMap::new) }
    }

    /// Returns why this master is not ready yet, if it still waits for a member.
    pub(crate) fn waiting_reason(&self) -> Option<String> {
        let (id, address) = self.awaited_members.iter().flatten().next()?;
        Some(format!(
            "started with an empty commit log and waits for broker {id} at {address}, which is registered with the \
             NameServers and may have older messages, but has not connected yet"
        ))
    }

    /// Records that a slave is replicating, which proves that it has nothing that this master lacks.
    pub(crate) fn on_slave_replicating(&mut self, replica: FollowerIdentity) {
        if let FollowerIdentity::Broker(slave) = replica {
            self.handshakes.remove(&slave);
        }
        self.stop_awaiting(|slave, address| replica_matches_member(replica, slave, address));
    }

    /// Records the handshake of a slave that cannot replicate because it is behind retention. That is the slave's
    /// problem, so the master stays ready.
    pub(crate) fn on_slave_behind_retention(&mut self, slave: BrokerId) {
        self.handshakes.remove(&slave);
        self.stop_awaiting(|other, _| other == slave);
    }

    /// Removes the awaited members for whose id and address `is_match` returns true. Does nothing before the
    /// NameServers' first report.
    fn stop_awaiting(&mut self, is_match: impl Fn(BrokerId, &str) -> bool) {
        if let Some(awaited_members) =
            self.awaited_members.as_mut().filter(|awaited_members| !awaited_members.is_empty())
        {
            awaited_members.retain(|slave, address| !is_match(*slave, address));
            if awaited_members.is_empty() {
                self.awaited_members = None;
            }
        }
    }

    /// Returns whether this master started empty and still waits for the other members of its group.
    pub(crate) fn is_awaiting_members(&self) -> bool {
        self.awaited_members.is_some()
    }

    /// Returns why a slave's commit log has diverged from this master's, if one has.
    pub(crate) fn divergence_reason(&self) -> Option<String> {
        self.handshakes.values().find_map(|handshakes| handshakes.divergence_reason.clone())
    }

    /// Records a handshake of a slave that asks to replicate from `end`. The local commit log ends at `local_end`.
    pub(crate) fn on_handshake(&mut self, slave: BrokerId, end: PhysicalOffset, local_end: PhysicalOffset) {
        let handshakes = self.handshakes.entry(slave).or_default();
        handshakes.count += 1;
        handshakes.may_stop_waiting = end <= local_end || handshakes.count >= HANDSHAKES_MAX;
        if handshakes.divergence_reason.is_none() && handshakes.count >= HANDSHAKES_MAX {
            handshakes.divergence_reason = Some(format!(
                "broker {slave} does not replicate from this master, whose commit log ends at {local_end}: its \
                 commit log is different or longer. Its log output says what this master lacks. Choose a log with \
                 \"mqcontainer broker resync\", or touch give-way in the storePathRootDir of the broker whose log \
                 you give up, and restart it. If broker {slave} is permanently gone, restart this master"
            ));
        }
        if handshakes.may_stop_waiting {
            self.stop_awaiting(|other, _| other == slave);
        }
    }

    /// Handles the member list from the NameServers: the members that have not connected yet become `awaited_members`.
    pub(crate) fn on_members(&mut self, own_id: BrokerId, Members(members): &Members, progress: &Progress) {
        let has_connected = |id: BrokerId, address: &str| {
            self.handshakes.get(&id).is_some_and(|handshakes| handshakes.may_stop_waiting)
                || progress.sessions().any(|(_, session)| replica_matches_member(session.replica, id, address))
        };
        let others = members.iter().filter(|(id, address)| **id != own_id && !has_connected(**id, address));
        let awaited_members: BTreeMap<_, _> = others.map(|(id, address)| (*id, address.clone())).collect();
        self.awaited_members = Some(awaited_members).filter(|awaited_members| !awaited_members.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_java_slave_is_matched_in_every_ipv6_notation() {
        let slave = FollowerIdentity::Host("fd00::1".parse().unwrap());
        for address in ["fd00::1:10911", "[fd00::1]:10911", "fd00:0:0:0:0:0:0:1:10911"] {
            assert!(replica_matches_member(slave, BrokerId(1), address), "{address}");
        }
        assert!(!replica_matches_member(slave, BrokerId(1), "[fd00::2]:10911"));
    }
}

//! Detection of slaves that have commit log data that their master lacks. The master then reports that it is not ready
//! (`/readyz`), so that an operator who replaces disks one by one stops before erasing the slave's copy of that data.
//!
//! A slave refuses to replicate if its log is different or longer. The master sees only that the slave repeats its
//! handshake. The slave counts as diverged until it does replicate.

use std::collections::BTreeMap;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use mqcontainer_replication::progress::FollowerIdentity;

/// A slave that has not started to replicate after this many handshakes counts as diverged.
const HANDSHAKES_MAX: u32 = 3;

/// Tracks the other brokers with a master's `brokerName` that may have data that the master lacks.
#[derive(Debug, Default)]
pub(crate) struct DivergenceDetector {
    /// The handshakes of each slave since it last replicated.
    handshakes: BTreeMap<BrokerId, Handshakes>,
}

/// The attempts of one slave to start replicating.
#[derive(Debug, Default)]
struct Handshakes {
    count: u32,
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
    /// Records that a slave is replicating, which proves that it has nothing that this master lacks.
    pub(crate) fn on_slave_replicating(&mut self, replica: FollowerIdentity) {
        if let FollowerIdentity::Broker(slave) = replica {
            self.handshakes.remove(&slave);
        }
    }

    /// Records the handshake of a slave that cannot replicate because it is behind retention. That is the slave's
    /// problem, so the master stays ready.
    pub(crate) fn on_slave_behind_retention(&mut self, slave: BrokerId) {
        self.handshakes.remove(&slave);
    }

    /// Returns why a slave's commit log has diverged from this master's, if one has.
    pub(crate) fn divergence_reason(&self) -> Option<String> {
        self.handshakes.values().find_map(|handshakes| handshakes.divergence_reason.clone())
    }

    /// Records a handshake of a slave of the broker `name`. The local commit log ends at `local_end`.
    pub(crate) fn on_handshake(&mut self, name: &str, slave: BrokerId, local_end: PhysicalOffset) {
        let handshakes = self.handshakes.entry(slave).or_default();
        handshakes.count += 1;
        if handshakes.divergence_reason.is_none() && handshakes.count >= HANDSHAKES_MAX {
            handshakes.divergence_reason = Some(format!(
                "broker {slave} does not replicate from this master, whose commit log ends at {local_end}: its \
                 commit log is different or longer. Its log output says what this master lacks. Choose a log with \
                 {}, or touch give-way in the storePathRootDir of the broker whose log you give up, and restart it. \
                 If broker {slave} is permanently gone, restart this master",
                Advice::keep_log(name)
            ));
        }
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

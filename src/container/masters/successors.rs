//! Chooses who should follow each DLedger leader, so that the leaders of a container that stops are spread over the
//! others. Containers with the same groups compute the same result, without asking each other.

use std::collections::BTreeMap;

use mqcontainer_config::{Dledger, Peer};
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::raft::MemberId;

pub(super) struct Group {
    pub config: Dledger,
    pub leader: Option<MemberId>,
}

/// Identifies a container by what `dLegerPeers` says about it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place<'a> {
    host: &'a str,
    /// Distinguishes the members of one group that share a host.
    index: usize,
}

fn host(peer: &Peer) -> &str {
    HostPort::split(&peer.address).host()
}

impl Group {
    fn place_of(&self, member: u32) -> Option<Place<'_>> {
        let own = host(self.config.peer(member)?);
        let index = self.config.peers.iter().filter(|peer| peer.member < member && host(peer) == own).count();
        Some(Place { host: own, index })
    }

    fn leader_place(&self) -> Option<Place<'_>> {
        self.place_of(self.leader?.0)
    }
}

/// Returns the successor for each broker name: a preferred leader, or else the voter whose container would have the
/// fewest leaders.
pub(super) fn choose<'a>(groups: &BTreeMap<&'a str, Group>) -> BTreeMap<&'a str, MemberId> {
    let mut current = BTreeMap::<_, usize>::new();
    groups.values().for_each(|group| *current.entry(group.leader_place()).or_default() += 1);
    let mut successors = BTreeMap::new();
    for stopping in current.keys().copied() {
        let mut counts = current.clone();
        for (name, group) in groups.iter().filter(|(_, group)| group.leader_place() == stopping) {
            let others = group.config.voters().filter(|member| Some(MemberId(*member)) != group.leader);
            let best = others.min_by_key(|member| {
                let rank = group.config.preferred.iter().position(|preferred| preferred == member);
                (rank.unwrap_or(usize::MAX), counts.get(&group.place_of(*member)).copied().unwrap_or(0))
            });
            if let Some(member) = best {
                *counts.entry(group.place_of(member)).or_default() += 1;
                successors.insert(*name, MemberId(member));
            }
        }
    }
    successors
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// `hosts` has a letter for the host of each member.
    fn group(hosts: &str, leader: u32, preferred: &[u32]) -> Group {
        let peers = (0..).zip(hosts.chars()).map(|(member, host)| Peer { member, address: format!("{host}:1") });
        let config = Dledger {
            group: String::new(),
            me: 0,
            peers: peers.collect(),
            preferred: preferred.to_vec(),
            learners: Vec::new(),
            heartbeat: Duration::ZERO,
            election_min: Duration::ZERO,
            election_max: Duration::ZERO,
        };
        Group { config, leader: Some(MemberId(leader)) }
    }

    fn successors(groups: impl IntoIterator<Item = Group>) -> Vec<u32> {
        choose(&["a", "b", "c", "d"].into_iter().zip(groups).collect()).values().map(|member| member.0).collect()
    }

    #[test]
    fn the_leaders_of_a_container_go_where_the_fewest_are() {
        for hosts in ["xyz", "xxx"] {
            assert_eq!(successors([0, 0, 0, 1].map(|leader| group(hosts, leader, &[]))), [2, 1, 2, 2]);
        }
        assert_eq!(successors([group("xyz", 0, &[]), group("xzy", 0, &[])]), [1, 1]);
        assert_eq!(successors([group("xyz", 0, &[0, 2]), group("xyz", 0, &[2])]), [2, 2]);
    }
}

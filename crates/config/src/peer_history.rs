//! What a DLedger member remembers of earlier values of `dLegerPeers`.

use std::collections::BTreeSet;

use mqcontainer_protocol::raft::MEMBERS_MAX;

use super::{Broker, Dledger, Peer};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerHistory {
    /// The peers that `dLegerPeers` no longer lists, the latest first. They may vote and lead until the group removes
    /// them.
    pub dropped: Vec<Peer>,
    /// The known peers that a file has listed, as opposed to a request. Only those can be dropped by a start with
    /// another file.
    pub from_file: BTreeSet<u32>,
}

impl PeerHistory {
    pub(super) fn of_file(group: Option<&Dledger>) -> PeerHistory {
        let peers = group.into_iter().flat_map(|group| &group.peers);
        PeerHistory { dropped: Vec::new(), from_file: peers.map(|peer| peer.member).collect() }
    }
}

impl Broker {
    /// Iterates over `dLegerPeers` and the peers that were dropped from it.
    pub fn known_peers(&self) -> impl Iterator<Item = &Peer> {
        self.dledger.iter().flat_map(|group| &group.peers).chain(&self.peer_history.dropped)
    }

    /// Finds a peer by its member number, even if it was dropped from `dLegerPeers`.
    pub fn known_peer(&self, member: u32) -> Option<&Peer> {
        self.known_peers().find(|peer| peer.member == member)
    }

    /// Continues the history of the `running` broker, whose settings these replace.
    pub(super) fn inherit_peer_history(&mut self, running: &Broker) {
        let Some(group) = &self.dledger else { return };
        let dropped = running.known_peers().filter(|peer| group.peer(peer.member).is_none());
        self.peer_history.dropped = dropped.take(MEMBERS_MAX).cloned().collect();
        let from_file = running.peer_history.from_file.iter().copied();
        self.peer_history.from_file = from_file.filter(|member| self.known_peer(*member).is_some()).collect();
    }
}

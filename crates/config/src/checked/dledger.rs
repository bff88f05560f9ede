//! Options of a DLedger group member (Java: `MessageStoreConfig`, `DLedgerConfig`).

use std::time::Duration;

use mqcontainer_protocol::host_port::HostPort;

use crate::values::Values;

/// Options of a DLedger group member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dledger {
    /// `dLegerGroup`: the group's name, which defaults to `brokerName`.
    pub group: String,
    /// This broker's member number, which is the number in `dLegerSelfId`: 0 for `n0`. In Java, a follower's broker id
    /// is this number plus one.
    pub me: u32,
    /// `dLegerPeers`, sorted by member number. It includes this broker, the other voters and the learners.
    pub peers: Vec<Peer>,
    /// `preferredLeaderId`: members that are preferred as leader, in order of preference.
    pub preferred: Vec<u32>,
    /// `raft.learners` and `raft.standbys`: members without a vote.
    pub learners: Vec<u32>,
    /// `raft.heartbeat_millis`: interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Lower bound of `raft.election_timeout_millis`.
    pub election_min: Duration,
    /// Upper bound of `raft.election_timeout_millis`. It is at least `election_min`.
    pub election_max: Duration,
}

/// One member of a DLedger group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The number in the member's id: 0 for `n0`.
    pub member: u32,
    /// The `host:port` that the member uses for Raft messages and replication.
    pub address: String,
}

impl Peer {
    /// Parses `n0-host:port` (Java: `MemberState`). The host may contain dashes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Peer> {
        let (id, address) = text.split_once('-')?;
        let member = parse_member_number(id)?;
        HostPort::split(address).is_complete().then(|| Peer { member, address: address.to_owned() })
    }

    /// Returns the port of the member's address.
    #[must_use]
    pub fn port(&self) -> u16 {
        HostPort::split(&self.address).port().unwrap_or_default()
    }
}

/// Parses a member id and returns its number. The id must be one letter followed by digits, because Java parses it with
/// `substring(1)`.
#[must_use]
pub fn parse_member_number(id: &str) -> Option<u32> {
    let digits = id.strip_prefix(|letter: char| letter.is_ascii_alphabetic())?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Returns the numbers of the members that `key` lists.
pub(super) fn members(values: &Values, key: &str) -> Vec<u32> {
    values.list(key).iter().filter_map(|id| parse_member_number(id)).collect()
}

impl Dledger {
    /// Returns this broker's entry in `peers`.
    #[must_use]
    pub fn local_peer(&self) -> Option<&Peer> {
        self.peer(self.me)
    }

    /// Returns the peer with the given member number.
    #[must_use]
    pub fn peer(&self, member: u32) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.member == member)
    }

    /// Returns the member numbers of all peers that are not learners.
    pub fn voters(&self) -> impl Iterator<Item = u32> {
        self.peers.iter().map(|peer| peer.member).filter(|member| !self.learners.contains(member))
    }

    /// Returns `None` if DLedger is disabled or `dLegerSelfId` is missing.
    pub(crate) fn from_values(values: &Values) -> Option<Dledger> {
        if !values.bool("enableDLegerCommitLog") {
            return None;
        }
        let mut learners = members(values, "raft.learners");
        let standbys = members(values, "raft.standbys");
        learners.retain(|member| !standbys.contains(member));
        learners.extend(standbys);
        let mut peers: Vec<Peer> = values.list("dLegerPeers").iter().filter_map(|text| Peer::parse(text)).collect();
        peers.sort();
        let election_timeout_bounds: Vec<u64> =
            values.list("raft.election_timeout_millis").iter().filter_map(|text| text.parse().ok()).collect();
        Some(Dledger {
            group: values.text("dLegerGroup").to_owned(),
            me: parse_member_number(values.text("dLegerSelfId"))?,
            peers,
            preferred: members(values, "preferredLeaderId"),
            learners,
            heartbeat: values.duration("raft.heartbeat_millis"),
            election_min: Duration::from_millis(*election_timeout_bounds.first()?),
            election_max: Duration::from_millis(*election_timeout_bounds.last()?),
        })
    }
}

//! Keys of DLedger group members (Java: `MessageStoreConfig`, `DLedgerConfig`), and the mqcontainer keys under `raft.`.
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined. `reloadable` keys can be changed at run time.

use super::{Key, Kind, millis};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "enableDLegerCommitLog",
        Kind::Bool,
        "false",
        "Make the broker a member of a DLedger group, which elects its leader and acknowledges a message once a \
         majority has it. brokerRole, brokerId and haListenPort are then ignored.",
    ),
    Key::with_derived_default(
        "dLegerGroup",
        Kind::Name,
        "brokerName",
        "Name of the DLedger group. All members must have the same dLegerGroup and the same brokerName.",
    ),
    Key::new(
        "dLegerPeers",
        Kind::Peers,
        "",
        "Members of the DLedger group and the addresses at which they reach each other. This broker listens on the \
         port of its own entry.",
    )
    .reloadable(),
    Key::new("dLegerSelfId", Kind::Member, "", "Id of this broker in dLegerPeers. Its numeric part replaces brokerId."),
    Key::new("preferredLeaderId", Kind::Members, "", "Members that are preferred as leader, in order of preference.")
        .reloadable(),
    Key::new(
        "raft.heartbeat_millis",
        millis(10, 60_000),
        "200",
        "Interval between heartbeats from the leader of a DLedger group.",
    ),
    Key::new(
        "raft.election_timeout_millis",
        // The value is a pair of durations in milliseconds, the shorter first.
        Kind::Span { min: 50, max: 600_000 },
        "1000;2000",
        "Time without contact from the leader after which a member starts an election. Each timeout is chosen at \
         random between the two values.",
    ),
    Key::new(
        "raft.learners",
        Kind::Members,
        "",
        "Members of dLegerPeers that replicate the commit log but neither vote nor count towards a majority.",
    )
    .reloadable(),
    Key::new(
        "raft.standbys",
        Kind::Members,
        "",
        "Members of dLegerPeers that keep a copy for another site. They are learners that register with no NameServer, \
         and that the group never misses. A cluster file derives this key from standby = true.",
    )
    .reloadable(),
];

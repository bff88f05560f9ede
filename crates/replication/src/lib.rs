//! Commit log replication, shared by all HA modes. In this crate, leader means the broker that sends the log (a master
//! or a DLedger leader), and follower means one that receives it (a slave or a DLedger follower). A link is the
//! connection between the two.
//!
//! ```text
//!          leader                                              follower
//!  store view --> sender (pure) --frames-->  link  --frames--> follower (pure) --> store.append_replicated
//!  progress <-- checked offset <--reports-- link <--reports-- appended or flushed offset
//!     |
//!     +--> ack: enough replicas have the bytes --> responses to producers
//! ```
//!
//! The log is a sequence of bytes with a list of [`epochs`], each of which is the range that one leader wrote. A
//! follower truncates its log to the part that it shares with the leader, which it determines from the newest epoch
//! that both have. The follower then fetches the rest of the leader's log, appends it, and reports the new end of its
//! own log. The configuration, a Controller or Raft decides which broker leads and when consumers may read the bytes.
//!
//! In a DLedger group and in Controller mode (where the term is the master epoch), a link belongs to the term that both
//! ends named in the handshake. The link ends when either end moves to another term, and data still in transit is
//! ignored. Links between a static master and slave, whose roles come from the configuration, have no term.
//!
//! Invariants:
//! - A link joins two replicas of the same generation.
//! - A follower appends only at the end of its log.
//! - A follower changes nothing if the records of both logs contradict their epochs ([`history`]).
//! - A follower reports only bytes that it has appended (and fsynced, with SYNC_FLUSH) and whose epoch is on disk.
//! - A report acknowledges only bytes that were sent on the same link.
//! - A replica counts only once toward the required acknowledgements, however many links it has.
//!
//! This crate must not depend on brokers, requests or topics.

#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod ack;
mod alarm;
pub mod epochs;
mod failing_followers;
pub mod follower;
pub mod follower_task;
pub mod generation_file;
mod handshake;
pub mod history;
pub mod leader_task;
pub mod link;
pub mod progress;
pub mod rate;
pub mod resync;
pub mod sender;
mod slave_ids;
pub mod slaves_file;

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ha::{Dialect, LeaderInfo};
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use mqcontainer_protocol::raft::Term;

use epochs::Epochs;
use leader_task::Traffic;
use progress::{Session, SessionId};

/// An event that a replication link sends to its broker. The first four variants occur on a leader, and the others on a
/// follower.
#[derive(Debug)]
pub enum LinkEvent {
    /// A slave has sent its handshake to a static master. The master may still reject it.
    SlaveHandshake {
        /// The slave's broker id.
        slave: BrokerId,
        /// The address on which the slave serves requests, if it sent one.
        address: Option<String>,
        /// The offset in the slave's handshake. It usually lies slightly before the end of the slave's log, so that a
        /// Java master resends some bytes, which the slave compares with its own.
        end: PhysicalOffset,
    },
    /// A follower has reported its start offset, which opens its session: the leader's record of that link.
    FollowerSessionOpened {
        /// The follower's session.
        session: SessionId,
        /// The follower's identity and offsets.
        info: Session,
        /// Traffic statistics of the link.
        traffic: Arc<Traffic>,
    },
    /// A follower has reported that it has the log up to `end`.
    FollowerAcked {
        /// The follower's session.
        session: SessionId,
        /// The reported offset, already validated against what was sent.
        end: PhysicalOffset,
    },
    /// A follower's link has closed.
    FollowerClosed {
        /// The closed session.
        session: SessionId,
    },
    /// The link to the leader is established.
    LeaderConnected {
        /// The leader's address or description.
        leader: String,
        /// The protocol that the leader uses. A Java master in Controller mode counts as `Dialect::Ours`, because it
        /// sends epochs too.
        dialect: Dialect,
        /// The leader's term and remoting address; `None` for a static master.
        leader_info: Option<LeaderInfo>,
    },
    /// The leader has sent its epochs. The follower must save them before it accepts any of the leader's log.
    AdoptEpochs {
        /// All of the leader's epochs. Empty for a static Java master, which sends none.
        epochs: Epochs,
        /// The term of the link; `None` with a static master and slave.
        term: Option<Term>,
    },
    /// The leader of a DLedger group has already deleted the part of its log that this follower needs next.
    LogGap {
        /// The term of the link.
        term: Term,
        /// Where the leader's log begins.
        leader_start: PhysicalOffset,
    },
    /// The leader's log has another history than the follower's, which stays unchanged.
    UnrelatedLog {
        /// The term of the link; `None` with a static master and slave.
        term: Option<Term>,
    },
    /// A static master was restored from a copy that lacks a part of this slave's log. The slave keeps that part.
    LeaderRestored {
        /// The offset up to which both logs are identical.
        from: PhysicalOffset,
    },
    /// The follower has compared its log with the leader's and truncated any divergent tail. Only links with a term
    /// report this.
    LogsCompared {
        /// The term of the link.
        term: Term,
        /// End offset of the leader's log when it accepted the link.
        leader_end: PhysicalOffset,
    },
    /// The handshake has shown how much of the leader's existing log this link will copy.
    Backlog {
        /// The offset at which that part ends.
        end: PhysicalOffset,
    },
    /// The log must be truncated before the leader's bytes can be appended.
    Truncate {
        /// The new end offset.
        to: PhysicalOffset,
        /// The term of the link; `None` with a static master and slave.
        term: Option<Term>,
    },
    /// A master in Controller mode has sent its confirm offset.
    Confirmed {
        /// The term of the link.
        term: Term,
        /// The offset below which consumers may see messages.
        end: PhysicalOffset,
    },
    /// The leader is alive and has nothing to send.
    Heartbeat,
    /// Bytes of the leader's log.
    Received {
        /// The epoch of the bytes, or 0 if the leader sends no epochs.
        epoch: i32,
        /// The offset of the first byte.
        at: PhysicalOffset,
        /// The bytes.
        bytes: Bytes,
        /// Whether these are the first bytes that the link has received for an empty log.
        starts_log: bool,
        /// The term of the link; `None` with a static master and slave.
        term: Option<Term>,
    },
    /// The link to the leader was lost or could not be opened.
    LeaderDisconnected {
        /// The leader's address or description.
        leader: String,
        /// The cause of the disconnect.
        reason: String,
        /// Whether the link was closed to follow another leader, which is not an error.
        leader_changed: bool,
    },
}

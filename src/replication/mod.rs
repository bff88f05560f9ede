//! One replication engine for every way to choose a leader.
//!
//! ```text
//!          leader                                              follower
//!  store view --> sender (pure) --frames-->  link  --frames--> follower (pure) --> store.append_raw
//!  progress   <-- reported      <--reports--       <--reports--  what is appended, or flushed
//!     |
//!     +--> ack: held by enough replicas --> producers are answered
//! ```
//!
//! The log is a row of bytes with a list of [`epochs`]. A follower fetches from its end, after it has cut back to the newest
//! epoch it has in common with its leader, appends, and reports its end. Which leader, and when bytes count as confirmed, is for
//! others to say: the configuration, a Controller or Raft.
//!
//! Within a DLedger group and under a Controller a link belongs to one term, which both ends have greeted with: it ends when one of them is in another, and what
//! it still carries counts for nothing.
//!
//! Invariants: a follower appends only at its end; it reports only what it has appended and, with SYNC_FLUSH, synced, of an
//! epoch that is on disk; a report acknowledges only what was sent on that link; a replica counts once.
//! Must not know: brokers, requests, topics.

pub mod ack;
pub mod epochs;
pub mod follower;
pub mod follower_task;
pub mod leader_task;
pub mod link;
pub mod progress;
pub mod rate;
pub mod sender;

use std::sync::Arc;

use bytes::Bytes;

use crate::protocol::ha::{Dialect, LeaderInfo};
use crate::protocol::ids::{BrokerId, PhysicalOffset};
use crate::protocol::raft::Term;

use epochs::Epochs;
use leader_task::Traffic;
use progress::{Session, SessionId};

/// What links tell the broker they belong to.
#[derive(Debug)]
pub enum LinkEvent {
    /// A slave has come to the port for the log, whether it is let in or not.
    SlaveConnected {
        /// Its id.
        slave: BrokerId,
        /// Where it takes requests, if it says so.
        address: Option<String>,
        /// The end of its log.
        end: PhysicalOffset,
    },
    /// A follower has said where it begins.
    Opened {
        /// Its link.
        session: SessionId,
        /// Who it is.
        info: Session,
        /// What the link carries.
        traffic: Arc<Traffic>,
    },
    /// A follower has everything below `end`.
    Reported {
        /// Its link.
        session: SessionId,
        /// Checked against what was sent.
        end: PhysicalOffset,
    },
    /// A follower's link is gone.
    Closed {
        /// Which.
        session: SessionId,
    },
    /// The leader is found.
    Following {
        /// Where.
        leader: String,
        /// How it speaks.
        dialect: Dialect,
        /// What the leader of a DLedger group has said of itself.
        leader_info: Option<LeaderInfo>,
    },
    /// The leader's log has these epochs: they must be on disk before its bytes come.
    AdoptEpochs {
        /// All of them; none of a Java leader.
        epochs: Epochs,
        /// The term of the link, within a DLedger group.
        term: Option<Term>,
    },
    /// The leader of a DLedger group has deleted what this log needs next.
    LogGap {
        /// The term of the link.
        term: Term,
        /// Where the leader's log begins.
        leader_start: PhysicalOffset,
    },
    /// The logs have been compared: how far the leader's went when it welcomed this link of a DLedger group.
    LogsCompared {
        /// The term of the link.
        term: Term,
        /// The leader's end.
        end: PhysicalOffset,
    },
    /// The log must be cut back before the leader's bytes can be appended.
    Truncate {
        /// Its new end.
        to: PhysicalOffset,
        /// The term of the link, within a DLedger group.
        term: Option<Term>,
    },
    /// The master that a Controller has elected says what consumers may see.
    Confirmed {
        /// The term of the link.
        term: Term,
        /// Everything below.
        end: PhysicalOffset,
    },
    /// The leader lives and has nothing to send.
    Heartbeat,
    /// Bytes of the leader's log.
    Received {
        /// Who wrote them; 0 when the leader does not say.
        epoch: i32,
        /// Where they belong.
        at: PhysicalOffset,
        /// The bytes.
        bytes: Bytes,
        /// The term of the link, within a DLedger group.
        term: Option<Term>,
    },
    /// The link to the leader is gone, or could not be made.
    Disconnected {
        /// The leader.
        leader: String,
        /// Why.
        reason: String,
        /// Whether it is to follow another one now: then nothing is wrong.
        leader_changed: bool,
    },
}

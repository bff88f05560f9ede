//! Controller mode: a Controller decides the broker's role (`enableControllerMode`; Java: `ReplicasManager`,
//! `AutoSwitchHAService`). Pure, except for `identity_files.rs`.
//!
//! ```text
//! Controllers <--id, heartbeats, 1001--> session --Assignment--> replica --Effect--> handler: role, log, responses
//!                                                                   |
//!                  as master: lease (may it write?), sync_state_set (which replicas need a message, what is confirmed)
//!
//! waiting --elected--> promoting --offsets known, log flushed--> opening --epoch on disk--> marking --> leading
//!    |  ^-------------------------------------------hands over----------------------------------------------'
//!    '--another is elected--> slave: asks for the master's HA address (906), truncates what that lacks, replicates
//! ```
//!
//! The log is replicated by `replication/` with the master epoch as the term, and metadata as between any master and
//! slave. The role changes in the same way as that of a DLedger member (`ha/dledger/handler/`).
//!
//! Invariants:
//! - A master epoch is led once, by one incarnation of one replica. A replica that is still named master after a
//!   restart requests a new election.
//! - A master writes only while no other replica can: under a lease from the Controller, or while all electable
//!   replicas have promised not to lead.
//! - Every replica that the Controller may consider a member of the SyncStateSet has all confirmed messages, or reports
//!   suspected log loss.
//! - A replica leaves the set only after everything that it confirmed is on the master's disk.
//!
//! This feature knows nothing about sockets or how the Controllers reach consensus.

pub(crate) mod handler;
mod identity_files;
mod lease;
mod master;
mod replica;
mod session;
mod status;
mod sync_state_set;

use smallvec::SmallVec;

use crate::protocol::command::Command;
use crate::protocol::ids::{BrokerId, Moment};
use crate::protocol::raft::Term;

pub use identity_files::ReplicaFile;
pub(crate) use identity_files::load_identity;
pub use replica::Replica;
pub use status::{ReplicaRole, ReplicaStatus};

/// As a number of slaves that a message waits for: those of the SyncStateSet, whoever they are by then.
pub(crate) const ALL_IN_SYNC_STATE_SET: usize = usize::MAX;

/// Ids of replicas, in rising order.
pub type ReplicaIds = SmallVec<[BrokerId; 4]>;

/// What a Controller or another replica was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaCall {
    /// A heartbeat to the Controller at that place of the list, sent then; whether that one has long been silent.
    Heartbeat(usize, Moment, bool),
    /// The request with this code that leads on to an id or a role, to the Controller at that place, sent then.
    ControllerRequest(i32, usize, Moment),
    /// Another SyncStateSet, in this epoch.
    AlterSyncStateSet(Term),
    /// Where the log of this epoch's master is.
    MasterHaAddress(Term),
    /// That a slave of this epoch does not lead, sent then.
    Promise(Term, BrokerId, Moment),
}

impl ReplicaCall {
    /// Whether the next one goes over a new connection if this one gets no answer: after a partition TCP may take minutes to try the old one again.
    /// Not lightly with a Controller, since Java's takes a closed connection for a dead broker.
    pub(crate) fn reconnects_on_timeout(self) -> bool {
        matches!(self, ReplicaCall::Heartbeat(.., true) | ReplicaCall::MasterHaAddress(_) | ReplicaCall::Promise(..))
    }
}

/// What the broker does next, in this order.
#[derive(Debug)]
enum Effect {
    /// Ask whoever has this address.
    Call(String, Command, ReplicaCall),
    /// Write a file, or remove it.
    Save(ReplicaFile, Option<String>),
    /// Sync the log now.
    FlushLog,
    /// The log follows [`Replica::master`] from now on, or nobody.
    Follow,
    /// The master hands over: its slaves are to fetch its tables once more.
    FinalMetadataSync,
    /// Append the first record of the epoch.
    AppendMarker(Term),
    /// It is not the master of this epoch any more, nor on its way.
    StepDown { term: Term, has_led: bool },
}

fn request(code: i32) -> Command {
    Command { code, ..Command::default() }
}

//! Responses that wait until their result is durable: in the commit log, on the slaves, or in a metadata file (Java:
//! `GroupCommitService`, `GroupTransferService`).
//!
//! `waiters.rs` waits for flushes, replicas and DLedger commits, and `slave_sync_waiters.rs` for slaves to have changed
//! metadata. `handler.rs` is the gate that these responses pass.
//!
//! Invariant: success is not reported before the promised durability is reached. The state here knows nothing about the
//! request, topics, clients, offsets or the broker's role.

pub(crate) mod handler;
pub mod slave_sync_waiters;
pub mod waiters;

use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::ids::{Moment, PhysicalOffset};

use super::metadata::broker_config_file::ConfigFileWrites;
use super::metadata::persistence::{ConfigFile, Persistence};
use crate::broker::engine::request::RequestId;
use slave_sync_waiters::SlaveSyncWaiters;
use waiters::{Durability, DurabilityWaiters};

/// An answer that waits for its message to be flushed.
#[derive(Debug)]
pub struct AwaitingDurability {
    /// Who waits.
    pub to: RequestId,
    /// The answer when all is well.
    pub response: Command,
    /// When its message was appended.
    pub appended_at: Moment,
    /// Of [`ResponseGate::BestEffort`].
    pub is_best_effort: bool,
}

/// An answer, and what it waits for.
#[derive(Debug)]
pub struct GatedResponse {
    /// What is said when all is well.
    pub response: Command,
    /// After what.
    pub gate: ResponseGate,
}

/// What an answer promises, and therefore waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseGate {
    /// Nothing.
    Immediate,
    /// Its messages are in the log before `end`.
    Stored {
        /// How safe they are to be.
        durability: Durability,
        /// Their end.
        end: PhysicalOffset,
    },
    /// What a consumer has got or finished is in the log before `end`. It is a success also when the sync or the slaves are late: the consumer
    /// could do nothing about that, and would lose an attempt.
    BestEffort {
        /// How safe it is to be.
        durability: Durability,
        /// Its end.
        end: PhysicalOffset,
    },
    /// A table has changed.
    MetadataChanged(ConfigFile),
}

impl GatedResponse {
    /// To a change of a table.
    #[must_use]
    pub fn after_metadata_change(file: ConfigFile, response: Command) -> GatedResponse {
        GatedResponse { response, gate: ResponseGate::MetadataChanged(file) }
    }
}

/// One that waits for nothing.
impl From<Command> for GatedResponse {
    fn from(response: Command) -> GatedResponse {
        GatedResponse { response, gate: ResponseGate::Immediate }
    }
}

/// What an answer is about, because of which it waits for tables to be safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// A change of this table itself.
    Metadata(ConfigFile),
    /// A message, which may have created its topic.
    Message,
}

/// An answer that waits for slaves to have a topic or group.
pub type AwaitingSlaveSync = (RequestId, ChangeKind, Command);

/// All who wait.
#[derive(Debug)]
pub struct PendingResponses {
    /// For a place in the log to be synced, copied or committed.
    pub waiters: DurabilityWaiters<AwaitingDurability>,
    /// For slaves to have the tables.
    pub slave_sync: SlaveSyncWaiters<RequestId, AwaitingSlaveSync>,
    /// For a table to be in its file.
    pub files: Persistence,
    /// For the broker's own properties file.
    pub config_file: ConfigFileWrites,
}

/// The answer when the flush did not come in time: the message is stored and stays visible.
#[must_use]
pub fn flush_timed_out(response: Command) -> Command {
    Command { code: response::FLUSH_DISK_TIMEOUT, ..response }
}

/// The answer when too few followers had the message in time: it is stored and stays visible.
#[must_use]
pub fn replicas_timed_out(response: Command) -> Command {
    Command { code: response::FLUSH_SLAVE_TIMEOUT, ..response }
}

/// The answer when the group has not committed the message in time: whether it ever does nobody knows. No FLUSH_SLAVE_TIMEOUT, which
/// clients take for a success (Java: `DLedgerCommitLog`, WAIT_QUORUM_ACK_TIMEOUT).
#[must_use]
pub fn commit_timed_out(response: Command) -> Command {
    let remark =
        "in-sync replicas not enough: no majority of the DLedger group has the message yet; it may still be committed";
    Command {
        code: response::SYSTEM_ERROR,
        remark: Some(remark.to_owned()),
        opaque: response.opaque,
        ..Command::default()
    }
}

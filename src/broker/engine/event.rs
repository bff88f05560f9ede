//! What the core is told.

use std::sync::Arc;

use bytes::Bytes;

use crate::protocol::command::Command;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use crate::remoting::ConnectionId;
use crate::replication::LinkEvent;
use crate::store::{Arrival, ReadResult};

use super::action::{AfterCall, AfterEscape, AfterRecord};
use crate::broker::engine::request::{Client, RequestId};
use crate::broker::ha::controller_mode::ReplicaFile;
use crate::broker::ha::member_group::Members;
use crate::broker::ha::replication::catch_up::UpstreamStatus;
use crate::broker::ha::slave_sync::Fetched;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::offsets::reset_plan::OffsetSearch;
use crate::broker::pull::long_poll::Pull;
use crate::broker::send::handler::reply::PendingReply;

/// One thing that happened.
#[derive(Debug)]
pub enum Event {
    /// A request came.
    Request {
        /// The number under which it is to be answered.
        id: RequestId,
        /// Who sent it.
        client: Client,
        /// The request.
        command: Command,
    },
    /// A connection has ended.
    ConnectionClosed(ConnectionId),
    /// A peer for which a scan was postponed has room again, or has gone.
    CongestionCleared(ConnectionId),
    /// A reader answered a pull with messages.
    PullCompleted(PullCompleted),
    /// The store was read for those who pop.
    Pop(crate::broker::pop::PopScanResult),
    /// A reader found nothing for a pull.
    PullEmpty {
        /// The pull.
        pull: Box<Pull>,
        /// What the store said.
        read: ReadResult,
    },
    /// A record was read, or is not there.
    RecordRead {
        /// What it was read for.
        then: AfterRecord,
        /// The record, or why it could not be read.
        record: Result<Option<Bytes>, String>,
    },
    /// Half messages were read, or what the log says of them.
    TransactionsRead(Box<crate::broker::transactions::TransactionReadResult>),
    /// The index was asked about a timer that is to be recalled.
    RecallLookedUp {
        /// The request.
        recall: Box<crate::broker::scheduled::timer::handler::recall::Recall>,
        /// What the index knows.
        status: crate::broker::scheduled::timer::handler::recall::TimerStatus,
    },
    /// Queues of lite topics were read.
    LiteRead(Box<crate::broker::lite::LiteReadResult>),
    /// The client that has asked has taken its reply, or not.
    ReplyPushed {
        /// The reply.
        reply: Box<PendingReply>,
        /// The client's answer, or why there is none.
        response: Result<Command, String>,
    },
    /// Units of a delay level were read.
    DelayedRead {
        /// Delay level, from 1.
        level: usize,
        /// The first offset asked for.
        from: QueueOffset,
        /// The units from there on, or why they could not be read.
        entries: Result<Vec<DelayedEntry>, String>,
    },
    /// Offsets of a time were found, or not.
    OffsetsFound {
        /// The search.
        search: Box<OffsetSearch>,
        /// The offset of each queue.
        offsets: Result<Vec<(QueueId, QueueOffset)>, String>,
    },
    /// Everything below is on disk.
    Flushed(PhysicalOffset),
    /// Messages can be read that could not before.
    MessagesArrived(Vec<Arrival>),
    /// Changes of the topics and groups of a DLedger group were dispatched: where each record starts, and the record.
    MetadataChanged(Vec<(PhysicalOffset, Bytes)>),
    /// A configuration file was written, or not.
    Persisted {
        /// Which.
        file: ConfigFile,
        /// Why not.
        result: Result<(), String>,
    },
    /// The broker's own properties file was written, or not.
    ConfigWritten {
        /// Why not.
        result: Result<(), String>,
    },
    /// News of a link to another member of the group.
    Replication(LinkEvent),
    /// The epoch file was written, or not.
    EpochsSaved {
        /// Why not.
        result: Result<(), String>,
    },
    /// The file of a master's slaves was written, or not.
    SlavesSaved {
        /// Why not.
        result: Result<(), String>,
    },
    /// A file of a broker under a Controller was written or removed, or not.
    ReplicaFileSaved {
        /// Which.
        file: ReplicaFile,
        /// Why not.
        result: Result<(), String>,
    },
    /// What a member of a DLedger group hears, or was written for it.
    Raft(crate::raft::Event),
    /// The store will take no more messages.
    StoreFailed {
        /// Why.
        reason: String,
    },
    /// A table of this slave's master.
    MetadataFetched(Fetched),
    /// What this slave's master has, or that it is away.
    MasterStatus(UpstreamStatus),
    /// The NameServers have said who is in the group.
    MembersUpdated(Members),
    /// Another member of the group has answered, or not.
    CallCompleted {
        /// What it was asked for.
        then: AfterCall,
        /// The answer, or why there is none.
        response: Result<Command, String>,
    },
    /// Another master has stored a message, or none has.
    Escaped {
        /// What it was for.
        then: AfterEscape,
        /// Why not.
        result: Result<(), String>,
    },
    /// The broker stops: whoever waits is answered now.
    Stopping,
}

/// A pull that was answered with messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullCompleted {
    /// The topic.
    pub topic: Arc<str>,
    /// The group.
    pub group: Arc<str>,
    /// The queue.
    pub queue: QueueId,
    /// Where the next pull goes on.
    pub next: QueueOffset,
    /// Messages.
    pub messages: usize,
    /// Their bytes.
    pub bytes: usize,
}

/// A message that waits in a delay level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayedEntry {
    /// Its place in the level's queue.
    pub offset: QueueOffset,
    /// When it comes due, as the consume queue says.
    pub due: Millis,
    /// The message; none when the log has it no more.
    pub record: Option<Bytes>,
    /// It has not expired, and is not there: another copy of the log may have it.
    pub is_corrupt: bool,
    /// Whether a timer on disk replaces it already; none if retention did not want its file when it was read.
    pub is_copied_forward: Option<bool>,
}

impl Event {
    /// The bytes of messages that a scan has read for a connection.
    #[must_use]
    pub fn bytes_for(&self, connection: ConnectionId) -> usize {
        match self {
            Event::Pop(scanned) => scanned.bytes_for(connection),
            Event::LiteRead(found) => found.bytes(),
            _ => 0,
        }
    }
}

//! Events: the inputs of the core, which is the broker's state and logic without I/O.
//!
//! A reader is a task that reads the store outside the broker's actor. A scan is a store read that a feature, such as
//! POP, defines for its own use.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_replication::LinkEvent;
use mqcontainer_store::{Arrival, MessageLookup, ReadResult};

use super::action::{AfterCall, AfterEscape};
use crate::basics::request::{Client, RequestId};
use crate::features::admin::direct_consumption::DirectConsumption;
use crate::features::admin::trace::TraceScanResult;
use crate::features::ha::controller_mode::ReplicaFile;
use crate::features::ha::dledger::replay::ReplayChunk;
use crate::features::ha::member_group::Members;
use crate::features::ha::repair::scans::{Completed, RepairEvent};
use crate::features::ha::replication::catch_up::UpstreamStatus;
use crate::features::ha::slave_sync::FetchedTable;
use crate::features::ha::term_state::records::SnapshotRead;
use crate::features::lite::{LiteReadResult, ReadOutcome};
use crate::features::pop::PopScanResult;
use crate::features::pull::long_poll::Pull;
use crate::features::pull::sorted_read::SortedPull;
use crate::features::retention::FloorSearched;
use crate::features::retry::send_back::SendBack;
use crate::features::scheduled::delay::reader::DelayedEntry;
use crate::features::scheduled::timer::recall::{Recall, TimerStatus};
use crate::features::send::reply::{PendingReply, PushFailure};
use crate::features::transactions::TransactionReadResult;
use crate::tables::clients::heartbeat::DecodedHeartbeat;
use crate::tables::clients::idle_groups::GroupSurvey;
use crate::tables::clients::start_surveys::{StartElsewhere, Starter};
use crate::tables::metadata::persistence::MetadataFile;
use crate::tables::metadata::snapshot::Differences;
use crate::tables::offsets::added_queues::ConsumersElsewhere;
use crate::tables::offsets::reset_lookup::OffsetsFound;
use crate::tables::offsets::start_lookup::{PullStartFound, StartFound};

/// An input for the core to handle.
#[derive(Debug)]
pub enum Event {
    /// A request arrived.
    Request {
        /// The id to use for the response.
        id: RequestId,
        /// The sender.
        client: Client,
        /// The request.
        command: Command,
    },
    /// A large heartbeat was decoded outside the actor.
    HeartbeatDecoded(Box<DecodedHeartbeat>),
    /// A connection has ended.
    ConnectionClosed(ConnectionId),
    /// A connection that had too many unsent responses can take more again, or has closed. The store read (scan) that
    /// was postponed because of the congestion can now be retried.
    CongestionCleared(ConnectionId),
    /// A reader responded to a pull with messages.
    PullCompleted(PullCompleted),
    /// The read of a pull that had credit failed or was abandoned.
    PullCreditUnused {
        /// The limited group.
        group: Arc<str>,
        /// The credit, in messages.
        messages: usize,
    },
    /// A store read for POP requests finished.
    PopScanned(PopScanResult),
    /// A reader found nothing for a pull.
    PullEmpty {
        /// The pull.
        pull: Box<Pull>,
        /// The status and offsets that the store returned.
        read: ReadResult,
    },
    /// A read finished for a pull whose group has different filters.
    PullSorted(Box<SortedPull>),
    /// The message that a consumer sent back has been read.
    SendBackRead {
        /// The request.
        send_back: Box<SendBack>,
        /// The message, or why it could not be read.
        lookup: Result<MessageLookup, String>,
    },
    /// The message that an operator wants a client to consume has been read.
    DirectMessageRead {
        /// The request.
        consumption: Box<DirectConsumption>,
        /// The record if there is one, or why it could not be read.
        record: Result<Option<Bytes>, String>,
    },
    /// A read of half messages, or of their transaction state in the log, finished.
    TransactionsRead(Box<TransactionReadResult>),
    /// The index lookup for a timer message that is being recalled finished.
    RecallLookedUp {
        /// The recall request.
        recall: Box<Recall>,
        /// The timer's status according to the index.
        status: TimerStatus,
    },
    /// A store read of the queues of lite topics finished.
    LiteRead(Box<LiteReadResult>),
    /// The index search for a TRACE_MESSAGE request has finished.
    TraceScanned(Box<TraceScanResult>),
    /// The search for a topic's floor finished.
    FloorSearched(Box<FloorSearched>),
    /// The push of a reply message to the requesting client finished.
    ReplyPushed {
        /// The reply.
        reply: Box<PendingReply>,
        /// The client's response, or the error.
        response: Result<Command, PushFailure>,
    },
    /// A read of a delay level's queue finished.
    DelayQueueRead {
        /// Delay level, from 1.
        level: usize,
        /// The first queue offset that was requested.
        from: QueueOffset,
        /// The entries starting at `from`, or the error.
        entries: Result<Vec<DelayedEntry>, String>,
    },
    /// A search for offsets by timestamp finished.
    OffsetsFound(OffsetsFound),
    /// The other brokers have been asked which groups consume some topics.
    ConsumersFound(Vec<ConsumersElsewhere>),
    /// The other replicas and brokers have been asked whether some idle groups are in use there.
    GroupsSurveyed(GroupSurvey),
    /// The other masters have been asked about the start of these consumers.
    StartsSurveyed(Vec<(Starter, StartElsewhere)>),
    /// The search for the first offsets of an expiring group finished.
    StartFound(Box<StartFound>),
    /// The search for the offset at which the consumer of a waiting pull starts finished.
    PullStartFound(Box<PullStartFound>),
    /// The commit log is flushed up to this offset.
    Flushed(PhysicalOffset),
    /// New messages have become readable.
    MessagesArrived(Vec<Arrival>),
    /// In DLedger mode, the store has dispatched commit log records that change topics or consumer groups. Each record
    /// comes with its commit log offset.
    MetadataRecordsDispatched(Vec<(PhysicalOffset, Bytes)>),
    /// A DLedger member has read more of the records that it could not replay at its start.
    MetadataReplayRead(Box<ReplayChunk>),
    /// A new master has read the state that its predecessor has passed on.
    TermStateRead(SnapshotRead),
    /// The write of a metadata file finished.
    MetadataFileSaved {
        /// The file.
        file: MetadataFile,
        /// Success, or the error text.
        result: Result<(), String>,
    },
    /// The write of the broker's properties file finished.
    ConfigWritten {
        /// Success, or the error text.
        result: Result<(), String>,
    },
    /// An event of a replication link.
    Replication(LinkEvent),
    /// The write of the epoch file finished.
    EpochsSaved {
        /// Success, or the error text.
        result: Result<(), String>,
    },
    /// The write of the file that lists a master's slaves finished.
    SlaveListSaved {
        /// Success, or the error text.
        result: Result<(), String>,
    },
    /// The write or removal of a Controller mode state file finished.
    ReplicaFileSaved {
        /// The file.
        file: ReplicaFile,
        /// Success, or the error text.
        result: Result<(), String>,
    },
    /// An input for the Raft state machine of a DLedger member, such as a peer's message or a finished state write.
    Raft(mqcontainer_raft::Event),
    /// The store has failed and accepts no more messages.
    StoreFailed {
        /// The cause of the failure.
        reason: String,
    },
    /// This slave fetched a metadata table from its master.
    MetadataFetched(FetchedTable),
    /// Like `MetadataFetched`, for a large topic or group table that has already been compared with the local one.
    MetadataCompared(FetchedTable, Differences),
    /// Why this slave keeps failing to fetch a table from its master, or `None` if it no longer does.
    TableSyncFailure(Option<String>),
    /// This slave learned the max offset of its master's commit log, or that the master is unreachable.
    MasterStatus(UpstreamStatus),
    /// This slave learned the min offset of its master's commit log.
    MasterLogStart(PhysicalOffset),
    /// The NameServers reported the members of the broker group.
    MembersUpdated(Members),
    /// The request addresses of the other replicas have been looked up.
    ReplicasFound(Vec<String>),
    /// A read or a comparison for a repair finished.
    Repair(Box<RepairEvent>),
    /// A request to another broker of the group finished.
    CallCompleted {
        /// The operation that continues with the response.
        then: AfterCall,
        /// The response, or the error.
        response: Result<Command, String>,
    },
    /// An escape finished: a slave's attempt to store a message on another master (Java: `EscapeBridge`).
    Escaped {
        /// The operation that continues with the result.
        then: AfterEscape,
        /// Success, or the error text.
        result: Result<(), String>,
    },
    /// A reload has changed live settings.
    Reconfigured(Arc<mqcontainer_config::Broker>),
    /// The broker is about to stop but still waits for its replicas, so long polls get their responses now.
    AwaitingStop,
    /// The broker is stopping, so waiting requests get their responses now.
    Stopping,
}

/// A pull that returned messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullCompleted {
    /// The topic.
    pub topic: Arc<str>,
    /// The consumer group.
    pub group: Arc<str>,
    /// The queue.
    pub queue: QueueId,
    /// The offset at which the next pull starts.
    pub next: QueueOffset,
    /// The number of messages returned.
    pub messages: usize,
    /// The total size of the messages.
    pub bytes: usize,
    /// The credit, in messages, that was taken from a limited group for the read. It is 0 for any other group.
    pub credit: usize,
}

impl PullCompleted {
    pub(crate) fn of(pull: &Pull, read: &ReadResult, messages: usize) -> PullCompleted {
        let (topic, group, credit) = (Arc::clone(&pull.topic), Arc::clone(&pull.group), pull.credit.messages());
        PullCompleted { topic, group, queue: pull.queue, next: read.next, messages, bytes: read.bytes, credit }
    }
}

impl Event {
    /// If this event is the result of a scan, returns the size of the messages that were read for `connection`. Returns
    /// 0 for any other event.
    #[must_use]
    pub(crate) fn scanned_bytes_for(&self, connection: ConnectionId) -> usize {
        match self {
            Event::PopScanned(scanned) => scanned.response_bytes_for(connection),
            Event::LiteRead(read_result) => read_result.bytes(),
            Event::PullSorted(sorted) => sorted.bytes(),
            _ => 0,
        }
    }
}

impl From<PopScanResult> for Event {
    fn from(result: PopScanResult) -> Event {
        Event::PopScanned(result)
    }
}

impl From<SortedPull> for Event {
    fn from(result: SortedPull) -> Event {
        Event::PullSorted(Box::new(result))
    }
}

impl From<ReadOutcome> for Event {
    fn from(result: ReadOutcome) -> Event {
        Event::LiteRead(Box::new(LiteReadResult(result)))
    }
}

impl From<TransactionReadResult> for Event {
    fn from(result: TransactionReadResult) -> Event {
        Event::TransactionsRead(Box::new(result))
    }
}

impl From<FloorSearched> for Event {
    fn from(result: FloorSearched) -> Event {
        Event::FloorSearched(Box::new(result))
    }
}

impl From<Completed> for Event {
    fn from(result: Completed) -> Event {
        Event::Repair(Box::new(RepairEvent(result)))
    }
}

impl From<ReplayChunk> for Event {
    fn from(result: ReplayChunk) -> Event {
        Event::MetadataReplayRead(Box::new(result))
    }
}

impl From<SnapshotRead> for Event {
    fn from(result: SnapshotRead) -> Event {
        Event::TermStateRead(result)
    }
}

impl From<StartFound> for Event {
    fn from(result: StartFound) -> Event {
        Event::StartFound(Box::new(result))
    }
}

impl From<PullStartFound> for Event {
    fn from(result: PullStartFound) -> Event {
        Event::PullStartFound(Box::new(result))
    }
}

impl From<OffsetsFound> for Event {
    fn from(result: OffsetsFound) -> Event {
        Event::OffsetsFound(result)
    }
}

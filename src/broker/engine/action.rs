//! What the core wants done. The actor carries actions out in the order they were given.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use crate::config::{Broker, Change, Role};
use crate::protocol::body::queue_ends::QueueEnds;
use crate::protocol::command::Command;
use crate::protocol::ids::{BrokerIdentity, PhysicalOffset, QueueOffset};
use crate::protocol::raft::{MemberId, Message, Term};
use crate::raft::HardState;
use crate::remoting::{ConnectionId, LazyResponse};
use crate::store::{Append, NewMessage};

use super::scan::Scan;
use crate::broker::admin::handler::query_message::Query;
use crate::broker::error::Error;
use crate::broker::ha::acting_master::pre_online::PreOnlineQuery;
use crate::broker::ha::controller_mode;
use crate::broker::ha::controller_mode::ReplicaFile;
use crate::broker::ha::member_group::Presence;
use crate::broker::ha::upstream::Upstream;
use crate::broker::offsets::OffsetTable;
use crate::broker::pull::long_poll::Pull;
use crate::broker::responses::waiters::Durability;
use crate::broker::send::handler::fast_path::AcceptedSend;
use crate::broker::send::handler::reply::PendingReply;

pub use super::request::RequestId;
pub use crate::broker::metadata::persistence::ConfigFile;
pub use crate::broker::offsets::reset_plan::OffsetSearch;

/// One thing to be done by the actor.
#[derive(Debug)]
pub enum Action {
    /// Answer a request; exactly one answer per request.
    Reply {
        /// Who waits.
        to: RequestId,
        /// The answer; opaque and flags are the reply slot's to set.
        response: Command,
    },
    /// Count the body of a response that waits for the log among the outbound bytes, until its request is answered.
    ChargeResponse {
        /// Who waits.
        to: RequestId,
        /// The size of the body.
        bytes: usize,
    },
    /// Append messages; all appends of a batch become one write. Comes back through `Core::on_appended`.
    Append {
        /// The messages, one or a client's batch.
        messages: Append,
        /// What to do with the result.
        then: AfterAppend,
    },
    /// The same for a plain send; comes back through `Core::on_plain_appended`.
    AppendFastPath(AcceptedSend),
    /// Answer a send with what is still to be built.
    RespondLazily {
        /// Who waits.
        to: RequestId,
        /// What the answer is made of.
        lazy_response: Box<dyn LazyResponse>,
    },
    /// Read a queue for a pull. Found messages are answered by the reader; anything else comes back as
    /// `Event::PullEmpty`.
    Pull {
        /// The pull with all that its answer needs.
        pull: Box<Pull>,
    },
    /// Read the store and answer, with nothing for the core to decide afterwards.
    Query {
        /// Who waits.
        to: RequestId,
        /// What to look up.
        query: Box<Query>,
    },
    /// Ask a NameServer for the queues of a topic, and answer with a client's share of them.
    QueryAssignment {
        /// Who waits.
        to: RequestId,
        /// Its share.
        assignment: crate::broker::pop::handler::assignment::ClientAssignment,
    },
    /// Read one record; comes back as `Event::RecordRead`.
    ReadRecord {
        /// Where it starts.
        at: PhysicalOffset,
        /// What it is for.
        then: AfterRecord,
    },
    /// Read the next units of a delay level's queue; comes back as `Event::DelayedRead`.
    ReadDelayed {
        /// Delay level, from 1.
        level: usize,
        /// The first unit to read.
        from: QueueOffset,
    },
    /// Read the store for a part of the broker; comes back as the event that the scan makes.
    Scan(Arc<dyn Scan>),
    /// Find the offsets of a time in several queues; comes back as `Event::OffsetsFound`.
    FindOffsets {
        /// The search.
        search: Box<OffsetSearch>,
    },
    /// Send a request that expects no answer to a client.
    NotifyClient {
        /// The client's connection.
        to: ConnectionId,
        /// The request.
        command: Command,
    },
    /// Send a request to a client and relay its answer.
    CallClient {
        /// The client's connection.
        to: ConnectionId,
        /// The request.
        command: Command,
        /// Who waits for the client's answer.
        then: RequestId,
    },
    /// Send a reply to the client that has asked for it; comes back as `Event::ReplyPushed`.
    PushReply {
        /// The client's connection.
        to: ConnectionId,
        /// The request.
        command: Command,
        /// The reply.
        reply: Box<PendingReply>,
    },
    /// Ask several clients how far they have come, and answer with what `requests::forward::progress_of` makes of it.
    CallClients {
        /// Client ids and their connections; at least one.
        clients: Vec<(Arc<str>, ConnectionId)>,
        /// The request, the same for all.
        command: Command,
        /// Who waits.
        then: RequestId,
    },
    /// Write a configuration file atomically; comes back as `Event::Persisted`.
    Persist {
        /// Which one.
        file: ConfigFile,
        /// Its whole content.
        content: Vec<u8>,
    },
    /// Write the epochs of the log; comes back as `Event::EpochsSaved`.
    SaveEpochs {
        /// The whole file.
        content: String,
    },
    /// Write which slaves this master has; comes back as `Event::SlavesSaved`.
    SaveSlaves {
        /// The whole file.
        content: String,
    },
    /// Write what a member of a DLedger group must not forget; comes back as `raft::Event::Saved` or `SaveFailed`.
    SaveRaftState {
        /// All of it.
        hard_state: HardState,
    },
    /// Say something to another member of the DLedger group; it may be lost.
    SendRaftMessage {
        /// To whom.
        to: MemberId,
        /// What.
        message: Message,
    },
    /// The log follows that member in that term, or nobody; links of other terms are dropped.
    FollowMember {
        /// The term.
        term: Term,
        /// Its leader.
        leader: Option<MemberId>,
        /// Where the leader takes requests, once it has said so.
        request_address: Option<SocketAddr>,
    },
    /// The log follows the master that a Controller has elected, or nobody; links of other epochs are dropped.
    FollowMaster {
        /// The master epoch.
        term: Term,
        /// Where it is.
        master: Upstream,
    },
    /// Write or remove a file of a broker under a Controller; comes back as `Event::ReplicaFileSaved`.
    SaveReplicaFile {
        /// Which.
        file: ReplicaFile,
        /// Where it is.
        path: PathBuf,
        /// All of it; none removes it.
        content: Option<String>,
    },
    /// The log is synced now, whatever the flush mode.
    FlushLog,
    /// The log takes a leader's bytes from now on, instead of messages.
    BecomeFollower,
    /// The DLedger group has committed everything below.
    Commit {
        /// The end.
        end: PhysicalOffset,
    },
    /// This broker cannot go on.
    Fail {
        /// Why.
        reason: String,
    },
    /// The consume queues of a deleted topic go.
    DeleteTopic {
        /// Its name.
        topic: Arc<str>,
    },
    /// Files of the store that are due go now.
    Clean(CleanupTarget),
    /// The topics changed: tell the NameServers.
    RegisterTopics,
    /// The broker takes part in its group, or waits for something else before it does.
    SetPresence(Presence),
    /// A slave's master is here.
    SetUpstream(Upstream),
    /// Ask another broker of the group; comes back as `Event::CallCompleted`.
    CallMember {
        /// `ip:port`.
        address: String,
        /// The request.
        command: Command,
        /// How long it may take, the connection included.
        timeout_millis: u64,
        /// What it is for.
        then: AfterCall,
    },
    /// Ask the broker whose log is copied; comes back as `Event::CallCompleted`.
    CallUpstream {
        /// The request.
        command: Command,
        /// What it is for.
        then: AfterCall,
    },
    /// The store is to know where queues end whose messages its copy of the log will not have.
    AdoptQueueEnds {
        /// Where.
        ends: QueueEnds,
    },
    /// The store is to forget those ends: they are of another log.
    ClearQueueEnds,
    /// Have another master store a message that this slave may not; comes back as `Event::Escaped`.
    Escape {
        /// The message.
        message: Box<NewMessage>,
        /// Write queues of its topic here.
        queues: i32,
        /// What to do with the result.
        then: AfterEscape,
    },
    /// The configuration changed at run time: the store takes over what concerns it.
    Reconfigure {
        /// The new configuration.
        config: Arc<Broker>,
    },
    /// The broker's own properties file is to hold changed keys (code 25); its other lines stay. Comes back as
    /// `Event::ConfigWritten`.
    RewriteConfig {
        /// The file.
        path: PathBuf,
        /// The keys.
        changes: Vec<Change>,
    },
    /// Close a client's connection that has not been heard of for too long.
    Disconnect {
        /// The connection.
        connection: ConnectionId,
        /// Why, for the log.
        reason: &'static str,
    },
}

/// What an operator has cleaned up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanupTarget {
    /// Expired files of the log, whatever the hour.
    Log,
    /// Files of queues and index that point to deleted files of the log.
    Queues,
}

impl AfterAppend {
    /// Whether the append continues the life of a message that was accepted earlier.
    pub(super) fn copies_accepted_message(&self) -> bool {
        matches!(
            self,
            AfterAppend::Transaction(_)
                | AfterAppend::SendBack { .. }
                | AfterAppend::Delayed { .. }
                | AfterAppend::Timer { .. }
                | AfterAppend::Pop(_)
        )
    }
}

/// What an append was for.
#[derive(Debug)]
pub enum AfterAppend {
    /// A producer waits.
    Send(Box<crate::broker::send::handler::PendingSend>),
    /// A record of the journal of lite topics; nobody waits for it.
    LiteJournal,
    /// A transaction ends, or its half message is copied.
    Transaction(Box<crate::broker::transactions::TransactionWrite>),
    /// A consumer has answered a message.
    Reply {
        /// The reply.
        reply: Box<PendingReply>,
        /// Whether the asker has it.
        push_result: Result<(), Error>,
        /// What the answer waits for.
        durability: Durability,
    },
    /// A consumer gave a message back.
    SendBack {
        /// Who waits.
        to: RequestId,
        /// Its group.
        group: Arc<str>,
        /// The topic the message first had.
        topic: Arc<str>,
        /// Whether it went to the dead letter queue.
        is_dead_letter: bool,
        /// What the answer waits for.
        durability: Durability,
    },
    /// A delayed message came due.
    Delayed {
        /// Delay level, from 1.
        level: usize,
        /// Its place in the level's queue.
        offset: QueueOffset,
        /// The topic it was delivered to.
        topic: Arc<str>,
    },
    /// A timer came due or is copied forward, or this is the progress behind such.
    Timer {
        /// The topic it went to.
        topic: Arc<str>,
    },
    /// An operator has deleted a topic.
    Tombstone {
        /// Who waits; nobody for a retry topic that is deleted with its topic or group.
        to: Option<RequestId>,
        /// The topic.
        topic: Arc<str>,
    },
    /// A producer takes a timer back.
    Recall {
        /// The request.
        recall: Box<crate::broker::scheduled::timer::handler::recall::Recall>,
        /// What the answer waits for.
        durability: Durability,
    },
    /// A change of the topics or groups of a DLedger group.
    MetadataChange {
        /// Which of this member's changes.
        sequence: u64,
        /// Who waits for it to be committed.
        responses: Vec<(RequestId, Command)>,
    },
    /// A checkpoint, an ack, or the copy of a popped message.
    Pop(crate::broker::pop::PopAppendTag),
    /// Consumer offsets of a DLedger group.
    Offsets {
        /// Which.
        table: OffsetTable,
    },
    /// The first record of a term in a DLedger group.
    TermMarker {
        /// The term.
        term: Term,
    },
}

/// What another member of the group was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AfterCall {
    /// This broker joins its group.
    PreOnline {
        /// The question.
        request: PreOnlineQuery,
    },
    /// A client locks queues on more than half of the group.
    Lock {
        /// Who waits.
        to: RequestId,
    },
    /// This broker is to know where queues end.
    QueueEnds,
    /// This broker is under a Controller.
    ControllerMode(controller_mode::ReplicaCall),
    /// This slave is to know which timers its master has delivered.
    TimerProgress,
    /// Whatever comes of it.
    Ignore,
}

/// What a message was given to another master for.
#[derive(Debug)]
pub enum AfterEscape {
    /// An open transaction is handed over.
    HalfMessage {
        /// In which of the times that this slave has acted.
        generation: u64,
        /// The place of its half message.
        offset: QueueOffset,
    },
    /// This timer came due.
    Timer(Box<NewMessage>),
    /// A delayed message came due.
    Delayed {
        /// Delay level, from 1.
        level: usize,
        /// Its place in the level's queue.
        offset: QueueOffset,
    },
    /// A consumer gave a message back.
    SendBack {
        /// Who waits.
        to: RequestId,
        /// Its group.
        group: Arc<str>,
        /// The topic the message first had.
        topic: Arc<str>,
        /// Whether it goes to the dead letter queue.
        is_dead_letter: bool,
    },
}

/// What a record was read for.
#[derive(Debug)]
pub enum AfterRecord {
    /// CONSUMER_SEND_MSG_BACK.
    SendBack(Box<crate::broker::retry::handler::send_back::SendBack>),
    /// CONSUME_MESSAGE_DIRECTLY: the record goes to a client as body.
    ConsumeDirectly {
        /// Who waits.
        to: RequestId,
        /// The client.
        client: ConnectionId,
        /// The request to forward, without its body.
        command: Box<Command>,
    },
}

/// What the rest of the container learns of a broker's topics and settings.
#[derive(Clone, Debug)]
pub struct RegistrationInfo {
    /// Who announces; of a member of a DLedger group the id of its present role.
    pub identity: BrokerIdentity,
    /// What it is now.
    pub role: Role,
    /// The configuration in force, with all that was changed at run time.
    pub config: Arc<Broker>,
    /// The topics to register.
    pub topics: Arc<crate::protocol::body::topic::TopicConfigTable>,
}

impl<E: Into<Action>> super::effects::Effects<E> for Vec<Action> {
    fn push(&mut self, effect: E) {
        Vec::push(self, effect.into());
    }
}

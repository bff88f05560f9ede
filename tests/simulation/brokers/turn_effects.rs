//! Recorded effects of one turn, in which a broker's state machine handles a batch of inputs. The simulator later
//! executes the effects, drops them or makes them fail.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer::broker::MasterAddresses;
use mqcontainer::broker::basics::scan::Scan;
use mqcontainer::broker::engine::core::Core;
use mqcontainer::broker::engine::machine::{Host, LogWrite, PrePersistHook};
use mqcontainer::broker::messages::action::{Action, AfterCall, AfterEscape, MetadataFile, RequestId};
use mqcontainer::protocol::codes::response;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::PhysicalOffset;
use mqcontainer::store::{Job, View};

use crate::brokers::member::member_at;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::env::Computation;

/// The kind of metadata file to write.
#[derive(Clone, Copy)]
pub enum FileKind {
    /// A table in the `config` directory, such as the topics or the consumer offsets.
    Table(MetadataFile),
    /// The list of epochs, which records which master wrote each range of the commit log.
    Epochs,
    /// The list of slaves that a master knows.
    Slaves,
}

/// A file that the I/O pool is to write.
pub struct FileWrite {
    pub kind: FileKind,
    pub content: Vec<u8>,
    /// A hook that flushes the data which must be durable before this file is written.
    pub before: Option<PrePersistHook>,
}

/// A request to another member. If `to` is `None`, it goes to the member that the sender replicates from.
pub struct Call {
    pub to: Option<usize>,
    pub command: Command,
    pub timeout_millis: u64,
    /// Tells the calling broker what to do with the response.
    pub then: AfterCall,
}

/// All effects of one turn, for the simulator to execute.
pub struct TurnEffects {
    view: View,
    pub replies: Vec<(RequestId, Command)>,
    /// Requests to clients, such as transaction checks.
    pub pushes: Vec<Command>,
    /// Blocking jobs of the store, such as fsyncs.
    pub jobs: Vec<Job>,
    pub files: Vec<FileWrite>,
    pub calls: Vec<Call>,
    /// Whether the broker has asked for the addresses of the other replicas.
    pub finds_replicas: bool,
    /// Store reads that the broker's internal tasks have requested.
    pub scans: Vec<Arc<dyn Scan<Event>>>,
    /// Bodies of messages that an acting master forwards (escapes) to another master, each with its follow-up action.
    pub escapes: Vec<(Vec<u8>, AfterEscape)>,
    /// The broker to replicate from, if the turn changed it.
    pub new_upstream: Option<MasterAddresses>,
    /// The commit log ranges in which this broker appended messages itself, as opposed to replicating them.
    pub appended: Vec<(PhysicalOffset, PhysicalOffset)>,
}

impl TurnEffects {
    /// Creates an empty set of effects. `view` is a view of the broker's store.
    pub fn new(view: View) -> TurnEffects {
        TurnEffects {
            view,
            replies: Vec::new(),
            pushes: Vec::new(),
            jobs: Vec::new(),
            files: Vec::new(),
            calls: Vec::new(),
            finds_replicas: false,
            scans: Vec::new(),
            escapes: Vec::new(),
            new_upstream: None,
            appended: Vec::new(),
        }
    }
}

impl Host for TurnEffects {
    fn run_log_write<T>(&mut self, write_kind: LogWrite, work: impl FnOnce() -> T) -> (T, Duration) {
        let end = |view: &View| view.log_range().1;
        let from = end(&self.view);
        let result = work();
        if matches!(write_kind, LogWrite::Messages { .. }) {
            self.appended.push((from, end(&self.view)));
        }
        (result, Duration::ZERO)
    }

    fn persist(&mut self, file: MetadataFile, content: Computation<Vec<u8>>, before: Option<PrePersistHook>) {
        let content = content.run();
        self.files.push(FileWrite { kind: FileKind::Table(file), content, before });
    }

    fn submit_job(&mut self, job: Job) {
        self.jobs.push(job);
    }

    fn execute(&mut self, _: &Core, action: Action) {
        let file = |kind, content: String| FileWrite { kind, content: content.into_bytes(), before: None };
        match action {
            Action::Reply { to, response } => self.replies.push((to, response)),
            Action::ForwardToMaster { reply_to, .. } => self.replies.push((reply_to, forwarding_refusal())),
            Action::ComputeResponse { to, response } => self.replies.push((to, response.run())),
            Action::NotifyClient { command, .. } | Action::CheckTransaction { command, .. } => {
                self.pushes.push(command)
            }
            Action::SaveEpochs { content } => self.files.push(file(FileKind::Epochs, content)),
            Action::SaveSlaves { content } => self.files.push(file(FileKind::Slaves, content)),
            Action::CallPeer { address, command, timeout_millis, then } => {
                self.calls.push(Call { to: member_at(&address), command, timeout_millis, then });
            }
            Action::CallUpstream { command, then } => {
                self.calls.push(Call { to: None, command, timeout_millis: 10_000, then });
            }
            Action::FindReplicas => self.finds_replicas = true,
            Action::Scan(scan) => self.scans.push(scan),
            Action::Escape { message, then, .. } => self.escapes.push((message.body.to_vec(), then)),
            Action::SetUpstream(upstream) => self.new_upstream = Some(upstream),
            // The simulations do not pull messages or inspect NameServer registrations, so the other actions are
            // ignored.
            _ => {}
        }
    }
}

/// The response to a request that a slave would forward. The simulated clients find the master themselves.
pub fn forwarding_refusal() -> Command {
    Command { code: response::SERVICE_NOT_AVAILABLE, ..Command::default() }
}

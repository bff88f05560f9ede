//! One turn of a member (a broker of the DLedger group), in which its state machine handles all inputs since the
//! previous turn.
//!
//! The actions of the turn are only recorded here. The simulator later executes them, drops them or makes them fail.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer::broker::basics::scan::Scan;
use mqcontainer::broker::engine::core::Core;
use mqcontainer::broker::engine::machine::{Host, Input, LogWrite, PrePersistHook};
use mqcontainer::broker::features::ha::dledger::Member;
use mqcontainer::broker::features::pull::long_poll::Pull;
use mqcontainer::broker::messages::action::{Action, AfterCall, MetadataFile, RequestId};
use mqcontainer::broker::messages::event::Event;
use mqcontainer::config::Broker;
use mqcontainer::env::{Computation, Disk};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{Now, PhysicalOffset};
use mqcontainer::protocol::raft::{Gossip, MemberId, Message};
use mqcontainer::protocol::record::{BodyCrc, RecordView, records};
use mqcontainer::protocol::topic_name;
use mqcontainer::raft::{self, HardState};
use mqcontainer::store::{Job, ReadMode, View};

use super::super::turn_effects::forwarding_refusal;
use super::delayed;
use super::member::{FollowTarget, RunningBroker, member_at};

/// The local calendar day that is passed to every turn. It never changes.
const DAY: i64 = 1;
/// Limit on the actions of one turn. A broker that reaches it is assumed to be in an endless loop.
const ACTIONS_MAX: usize = 100_000;

/// Values of the `keeps_previous` parameter of `replace_file`.
const KEEP_BACKUP: bool = true;
const NO_BACKUP: bool = false;

/// A disk write that the I/O pool would perform.
type DiskWrite = Box<dyn FnOnce(&dyn Disk) -> Result<(), String>>;

/// A pending file write, with the callback that builds its completion event.
pub struct FileWrite {
    pub write: DiskWrite,
    /// The term, vote and membership being saved, if this write is for the Raft state file.
    pub hard_state: Option<HardState>,
    pub then: Box<dyn FnOnce(Result<(), String>) -> Event>,
}

/// A request to another member.
pub struct Call {
    pub to: Option<usize>,
    pub command: Command,
    /// Tells the calling broker what to do with the response.
    pub then: AfterCall,
}

/// An append of a delayed message to the log.
pub enum DelayedEvent {
    /// The message with this body was stored at this offset to wait for its delivery time.
    Stored(Vec<u8>, PhysicalOffset),
    /// The message with this body was delivered to its real topic.
    Delivered(Vec<u8>),
}

/// A fatal failure of a broker.
#[derive(Clone, Debug)]
pub struct Failure {
    pub reason: String,
    pub lost_committed_data: bool,
}

/// Effects that a turn produces for the simulator to execute or check.
pub struct TurnEffects {
    config: Arc<Broker>,
    /// Read access to the member's store.
    view: View,
    action_count: usize,
    /// Number of requests that were queued for the turn.
    pub requests: usize,
    pub replies: Vec<(RequestId, Command)>,
    /// Blocking jobs of the store, such as fsyncs.
    pub jobs: Vec<Job>,
    pub files: Vec<FileWrite>,
    pub raft_messages: Vec<(MemberId, Message, Option<Gossip>)>,
    /// The members to try to connect to.
    pub probes: Vec<MemberId>,
    /// Transaction check-backs to send to producers.
    pub transaction_checks: Vec<Command>,
    pub pulls: Vec<Pull>,
    /// Store reads that the broker's internal tasks have requested.
    pub scans: Vec<Arc<dyn Scan<Event>>>,
    pub calls: Vec<Call>,
    /// Whether the broker has asked for the addresses of the other replicas.
    pub finds_replicas: bool,
    /// The current term, and the index of the leader whose log this member replicates.
    target: FollowTarget,
    /// Index of the leader to which upstream calls go and from which metadata tables are fetched.
    source: Option<usize>,
    /// Whether the member learned of a new leader to fetch metadata tables from.
    pub has_new_source: bool,
    /// Whether a producer's message was appended.
    pub accepted_message: bool,
    /// Whether a topic or group change was appended to the log.
    pub changed_metadata: bool,
    pub delayed: Vec<DelayedEvent>,
    pub failed: Option<Failure>,
}

impl Host for TurnEffects {
    fn run_log_write<T>(&mut self, write_kind: LogWrite, work: impl FnOnce() -> T) -> (T, Duration) {
        let from = self.view.log_range().1;
        let result = work();
        if matches!(write_kind, LogWrite::Messages { .. }) {
            self.inspect_written(from);
        }
        (result, Duration::ZERO)
    }

    fn execute(&mut self, core: &Core, action: Action) {
        self.action_count += 1;
        assert!(
            self.action_count < ACTIONS_MAX,
            "a turn produced too many actions; the broker is probably in an endless loop"
        );
        match action {
            Action::Reply { to, response } => self.replies.push((to, response)),
            Action::ForwardToMaster { reply_to, .. } => self.replies.push((reply_to, forwarding_refusal())),
            Action::ComputeResponse { to, response } => self.replies.push((to, response.run())),
            Action::SaveEpochs { content } => {
                let write = replace_file(self.config.store.epoch_file(), content.into_bytes(), KEEP_BACKUP);
                let then = Box::new(|result| Event::EpochsSaved { result });
                self.files.push(FileWrite { write, hard_state: None, then });
            }
            Action::SaveRaftState { hard_state } => self.files.push(self.hard_state_write(hard_state)),
            Action::SendRaftMessage { to, message } => {
                self.raft_messages.push((to, message, core.ha.dledger_member().map(Member::gossip)))
            }
            Action::ProbeMember { member } => self.probes.push(member),
            Action::FollowMember { term, leader, request_address } => {
                self.target = (Some(term), leader.map(|leader| leader.0 as usize));
                let source = request_address.map(member_at);
                self.has_new_source |= source.is_some() && source != self.source;
                self.source = source;
            }
            Action::CheckTransaction { command, .. } => self.transaction_checks.push(command),
            Action::Pull { pull } => self.pulls.push(*pull),
            Action::Scan(scan) => self.scans.push(scan),
            Action::CallUpstream { command, then } => self.calls.push(Call { to: self.source, command, then }),
            Action::CallPeer { address, command, then, .. } => {
                self.calls.push(Call { to: address.parse().ok().map(member_at), command, then });
            }
            Action::FindReplicas => self.finds_replicas = true,
            _ => {}
        }
    }

    fn persist(&mut self, file: MetadataFile, content: Computation<Vec<u8>>, before: Option<PrePersistHook>) {
        let content = content.run();
        let write = replace_file(self.config.store.config_dir().join(file.file_name()), content, KEEP_BACKUP);
        let write = Box::new(move |disk: &dyn Disk| {
            before.map_or(Ok(()), |before| before(disk)).map_err(|error| error.to_string())?;
            write(disk)
        });
        let then = Box::new(move |result| Event::MetadataFileSaved { file, result });
        self.files.push(FileWrite { write, hard_state: None, then });
    }

    fn submit_job(&mut self, job: Job) {
        self.jobs.push(job);
    }
}

impl TurnEffects {
    fn new(running: &RunningBroker) -> TurnEffects {
        TurnEffects {
            config: Arc::clone(&running.config),
            view: running.machine.store.view(),
            action_count: 0,
            requests: running.requests_waiting,
            replies: Vec::new(),
            jobs: Vec::new(),
            files: Vec::new(),
            raft_messages: Vec::new(),
            probes: Vec::new(),
            transaction_checks: Vec::new(),
            pulls: Vec::new(),
            scans: Vec::new(),
            calls: Vec::new(),
            finds_replicas: false,
            target: running.target,
            source: running.source,
            has_new_source: false,
            accepted_message: false,
            changed_metadata: false,
            delayed: Vec::new(),
            failed: None,
        }
    }

    /// Tracks the records that the member itself has appended to its log, starting at `from`.
    fn inspect_written(&mut self, from: PhysicalOffset) {
        let (mut at, end) = (from, self.view.log_range().1);
        while at < end {
            // Each read returns data only up to the end of one commit log file.
            let length = usize::try_from(end - at).unwrap();
            let bytes = self.view.read_log_bytes(at, length, ReadMode::Blocking).unwrap().unwrap();
            records(&bytes, BodyCrc::Trust).map_while(Result::ok).for_each(|record| self.track_record(&record));
            at = at + i64::try_from(bytes.len()).unwrap();
        }
    }

    fn track_record(&mut self, record: &RecordView<'_>) {
        let body = || record.body.to_vec();
        match record.topic {
            delayed::TOPIC => self.delayed.push(DelayedEvent::Delivered(body())),
            // A committed transaction does not count as an accepted send: it is written after its half message has been
            // read, not when the request is accepted.
            super::transactions::TOPIC => {}
            // A POP revive writes to the retry topic without a client request or response, so it is not an accepted
            // send.
            topic if topic_name::is_retry(topic) => {}
            topic_name::DLEDGER_TABLES => self.changed_metadata = true,
            topic_name::SCHEDULE => {
                self.accepted_message = true;
                self.delayed.push(DelayedEvent::Stored(body(), record.physical_offset));
            }
            topic => self.accepted_message |= !topic_name::is_system(topic),
        }
    }

    fn hard_state_write(&self, hard_state: HardState) -> FileWrite {
        let write =
            replace_file(self.config.store.root.join("raftState"), hard_state.to_file().into_bytes(), NO_BACKUP);
        let saved_state = Some(hard_state.clone());
        let then = Box::new(|result| {
            Event::Raft(match result {
                Ok(()) => raft::Event::Saved { hard_state },
                Err(reason) => raft::Event::SaveFailed { reason },
            })
        });
        FileWrite { write, hard_state: saved_state, then }
    }
}

impl RunningBroker {
    /// Queues an input for the next turn, after applying the injected bug, if any.
    pub fn push_input(&mut self, now: Now, input: Input) {
        self.requests_waiting += usize::from(matches!(input, Input::Event(Event::Request { .. })));
        let input = match self.bug {
            None => Some(input),
            Some(bug) => self.inject_into_input(bug, now, input),
        };
        input.into_iter().for_each(|input| self.inputs.push(input));
    }

    pub fn turn(&mut self, now: Now) -> TurnEffects {
        let (was_leader, mut effects) = (self.is_leader(), TurnEffects::new(self));
        self.requests_waiting = 0;
        self.machine.turn(now, DAY, &mut self.inputs, &mut effects);
        // A member diverges if it would have to truncate committed data, which must never happen. It also reports that
        // while a disk error prevents the quarantine of an uncommitted tail, but then keeps the tail and tries again.
        let divergence = self.machine.core.ha.divergence_reason().filter(|it| !it.contains("cannot quarantine"));
        effects.failed = match divergence {
            Some(reason) => Some(Failure { reason: reason.to_owned(), lost_committed_data: true }),
            None => self.machine.take_failure().map(|reason| Failure { reason, lost_committed_data: false }),
        };
        self.was_leader_before_turn = was_leader;
        (self.target, self.source) = (effects.target, effects.source);
        self.replication_status = self.machine.core.ha.catch_up_status(&self.machine.core.context);
        self.log = self.machine.log_state();
        if let Some(bug) = self.bug {
            self.inject_after_turn(bug, now, &mut effects);
        }
        effects
    }
}

/// Returns a write that replaces a file. With `keeps_previous`, the old version is kept as a `.bak` file.
fn replace_file(path: PathBuf, content: Vec<u8>, keeps_previous: bool) -> DiskWrite {
    let backup = keeps_previous.then(|| path.with_added_extension("bak"));
    Box::new(move |disk| disk.replace(&path, &content, backup.as_deref()).map_err(|error| error.to_string()))
}

//! One turn of a member: its machine hears all that has come since the last one. What it wants of its surroundings is noted, and the world carries it out
//! later, loses it or lets it fail.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer::broker::engine::action::{Action, AfterCall, ConfigFile, RequestId};
use mqcontainer::broker::engine::core::Core;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::{Before, Host, Input, Writing};
use mqcontainer::broker::engine::scan::Scan;
use mqcontainer::broker::pull::long_poll::Pull;
use mqcontainer::config::Broker;
use mqcontainer::env::Disk;
use mqcontainer::protocol::codes::request::CHECK_TRANSACTION_STATE;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{Now, PhysicalOffset, QueueOffset};
use mqcontainer::protocol::raft::{MemberId, Message};
use mqcontainer::protocol::record::{BodyCrc, RecordView, records};
use mqcontainer::protocol::topic_name;
use mqcontainer::raft::{self, HardState};
use mqcontainer::store::{Job, Patience, View};

use super::delayed;
use super::member::{Life, Target, member_at};

/// The local day of all runs.
const DAY: i64 = 1;
/// What one turn may want at the most: more wants a broker that is never done.
const ACTS_MAX: usize = 100_000;
/// How a member ends that would have to give up what is committed: this must never be.
const FORBIDDEN: &str = "one of the members has lost committed messages";

/// What the I/O pool does to a disk.
type Write = Box<dyn FnOnce(&dyn Disk) -> Result<(), String>>;

/// A file that the I/O pool is to write, and what is told then.
pub struct FileWrite {
    pub write: Write,
    /// What it promises, when it is the file of promises.
    pub promises: Option<HardState>,
    pub then: Box<dyn FnOnce(Result<(), String>) -> Event>,
}

/// A request to whom the log is copied of.
pub struct Call {
    pub to: Option<usize>,
    pub command: Command,
    pub then: AfterCall,
}

/// A delayed message has come into the log.
pub enum Delayed {
    /// To wait there, from this position on.
    Stored(Vec<u8>, PhysicalOffset),
    /// Under its real topic.
    Delivered(Vec<u8>),
}

/// Why a broker ends.
#[derive(Clone, Debug)]
pub struct Failure {
    pub reason: String,
    pub is_forbidden: bool,
}

/// What a turn leaves to the world.
pub struct Outcome {
    config: Arc<Broker>,
    view: View,
    acts: usize,
    /// Requests that it heard.
    pub requests: usize,
    pub replies: Vec<(RequestId, Command)>,
    pub jobs: Vec<Job>,
    pub files: Vec<FileWrite>,
    pub envelopes: Vec<(MemberId, Message)>,
    /// Questions to producers.
    pub checks: Vec<Command>,
    pub pulls: Vec<Pull>,
    pub reads: Vec<(usize, QueueOffset)>,
    pub scans: Vec<Arc<dyn Scan>>,
    pub calls: Vec<Call>,
    target: Target,
    source: Option<usize>,
    /// It knows who has tables for it.
    pub finds_source: bool,
    /// A message of a producer was taken.
    pub took_message: bool,
    /// A change of topics or groups came into its log.
    pub changed_tables: bool,
    pub delayed: Vec<Delayed>,
    pub failed: Option<Failure>,
}

impl Host for Outcome {
    fn write<T>(&mut self, writing: Writing, work: impl FnOnce() -> T) -> (T, Duration) {
        let from = self.view.log_range().1;
        let result = work();
        if matches!(writing, Writing::Messages { .. }) {
            self.look_at_written(from);
        }
        (result, Duration::ZERO)
    }

    fn act(&mut self, _: &Core, action: Action) {
        self.acts += 1;
        assert!(self.acts < ACTS_MAX, "a broker that is never done");
        match action {
            Action::Reply { to, response } => self.replies.push((to, response)),
            Action::SaveEpochs { content } => {
                let write = replace(self.config.store.epoch_file(), content.into_bytes(), true);
                let then = Box::new(|result| Event::EpochsSaved { result });
                self.files.push(FileWrite { write, promises: None, then });
            }
            Action::SaveState { hard } => self.files.push(self.promise(hard)),
            Action::Post { to, message } => self.envelopes.push((to, message)),
            Action::FollowMember { term, leader, requests } => {
                self.target = (Some(term), leader.map(|leader| leader.0 as usize));
                let source = requests.map(member_at);
                self.finds_source |= source.is_some() && source != self.source;
                self.source = source;
            }
            Action::Push { command, .. } if command.code == CHECK_TRANSACTION_STATE => self.checks.push(command),
            Action::Pull { pull } => self.pulls.push(*pull),
            Action::ReadDelayed { level, from } => self.reads.push((level, from)),
            Action::Scan(scan) => self.scans.push(scan),
            Action::FindOffsets { search } => self.scans.push(crate::brokers::surroundings::offset_search(*search)),
            Action::AskSource { command, then } => self.calls.push(Call { to: self.source, command, then }),
            _ => {}
        }
    }

    fn persist(&mut self, file: ConfigFile, content: Vec<u8>, before: Option<Before>) {
        let write = replace(self.config.store.config_dir().join(file.file_name()), content, true);
        let write = Box::new(move |disk: &dyn Disk| {
            before.map_or(Ok(()), |before| before(disk)).map_err(|error| error.to_string())?;
            write(disk)
        });
        let then = Box::new(move |result| Event::Persisted { file, result });
        self.files.push(FileWrite { write, promises: None, then });
    }

    fn run(&mut self, job: Job) {
        self.jobs.push(job);
    }
}

impl Outcome {
    fn of(life: &Life) -> Outcome {
        Outcome {
            config: Arc::clone(&life.config),
            view: life.machine.store.view(),
            acts: 0,
            requests: life.requests_waiting,
            replies: Vec::new(),
            jobs: Vec::new(),
            files: Vec::new(),
            envelopes: Vec::new(),
            checks: Vec::new(),
            pulls: Vec::new(),
            reads: Vec::new(),
            scans: Vec::new(),
            calls: Vec::new(),
            target: life.target,
            source: life.source,
            finds_source: false,
            took_message: false,
            changed_tables: false,
            delayed: Vec::new(),
            failed: None,
        }
    }

    /// What it has numbered itself, as it stands in its log from here on.
    fn look_at_written(&mut self, from: PhysicalOffset) {
        let (mut at, end) = (from, self.view.log_range().1);
        while at < end {
            // As much as one file has.
            let length = usize::try_from(end - at).unwrap();
            let bytes = self.view.log_bytes(at, length, Patience::MayBlock).unwrap().unwrap();
            records(&bytes, BodyCrc::Trust).map_while(Result::ok).for_each(|record| self.note(&record));
            at = at + i64::try_from(bytes.len()).unwrap();
        }
    }

    fn note(&mut self, record: &RecordView<'_>) {
        let body = || record.body.to_vec();
        match record.topic {
            delayed::TOPIC => self.delayed.push(Delayed::Delivered(body())),
            // Written when its half message has been read, not when it was asked for.
            super::transactions::TOPIC => {}
            // Nobody asks for a revival, and nobody is answered.
            topic if topic_name::is_retry(topic) => {}
            topic_name::DLEDGER_TABLES => self.changed_tables = true,
            topic_name::SCHEDULE => {
                self.took_message = true;
                self.delayed.push(Delayed::Stored(body(), record.physical_offset));
            }
            topic => self.took_message |= !topic_name::is_system(topic),
        }
    }

    fn promise(&self, hard: HardState) -> FileWrite {
        let write = replace(self.config.store.root.join("raftState"), hard.to_file().into_bytes(), false);
        let promises = Some(hard.clone());
        let then = Box::new(|result| {
            Event::Raft(match result {
                Ok(()) => raft::Event::Saved { hard },
                Err(reason) => raft::Event::SaveFailed { reason },
            })
        });
        FileWrite { write, promises, then }
    }
}

impl Life {
    /// Something for its next turn.
    pub fn hear(&mut self, now: Now, input: Input) {
        self.requests_waiting += usize::from(matches!(input, Input::Event(Event::Request { .. })));
        let input = match self.bug {
            None => Some(input),
            Some(bug) => self.mishear(bug, now, input),
        };
        input.into_iter().for_each(|input| self.inputs.push(input));
    }

    pub fn turn(&mut self, now: Now) -> Outcome {
        let (led, mut outcome) = (self.leads(), Outcome::of(self));
        self.requests_waiting = 0;
        self.machine.turn(now, DAY, &mut self.inputs, &mut outcome);
        outcome.failed = self.machine.take_failure().map(|reason| {
            let is_forbidden = reason.contains(FORBIDDEN);
            Failure { reason, is_forbidden }
        });
        self.led_at_failure = led;
        (self.target, self.source) = (outcome.target, outcome.source);
        self.copying = self.machine.core.leadership.copying(&self.machine.core.turn);
        self.log = self.machine.log_state();
        if let Some(bug) = self.bug {
            self.mistake(bug, now, &mut outcome);
        }
        outcome
    }
}

/// A write that leaves the file before under another name, or not.
fn replace(path: PathBuf, content: Vec<u8>, keeps_previous: bool) -> Write {
    let backup = keeps_previous.then(|| path.with_added_extension("bak"));
    Box::new(move |disk| disk.replace(&path, &content, backup.as_deref()).map_err(|error| error.to_string()))
}

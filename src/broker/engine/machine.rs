//! One broker without its surroundings: what it decides, its log, and the only order in which a turn does things.
//!
//! ```text
//! what other members say -> links, finished jobs, reads -> requests       all of it is decided first
//!   -> one write for all appends -> answers -> dispatch -> what is due    and again, as long as that appends something
//!   -> jobs for the disk
//! ```
//!
//! Whoever owns a machine (the actor, tests, simulators) gives it inputs and carries out what it cannot do by itself ([`Host`]); none of them
//! knows the order.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use crate::env::Disk;
use crate::protocol::ids::{Moment, Now};
use crate::raft;
use crate::remoting::LazyResponse;
use crate::replication::LinkEvent;
use crate::replication::sender::LogState;
use crate::store::{self, Append, Entry, Job, JobDone, Priority, Store};

use super::action::{Action, AfterAppend, CleanupTarget};
use super::core::Core;
use super::event::Event;
use super::retention_pins::retention_backlog;
use crate::broker::engine::request::RequestId;
use crate::broker::ha::replication::handler::slave::{ReplicationError, apply_replication};
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::pop;
use crate::broker::scheduled::timer::handler::dequeue::timer_delivery;
use crate::broker::send::handler::fast_path::{AcceptedSend, PlainSend};

/// What must be on disk before a table is.
pub type PrePersistHook = Box<dyn FnOnce(&dyn Disk) -> Result<(), store::Error> + Send>;

/// A write to the log, for who measures it.
#[derive(Clone, Copy, Debug)]
pub enum LogWrite {
    /// What a leader has sent.
    Replicated,
    /// Messages of this broker.
    Messages {
        /// Appends, each a message or a client's batch.
        appends: usize,
        /// After so long new sends are refused.
        busy_after: Duration,
        /// Who has waited for so long is refused.
        send_wait: Duration,
    },
}

/// The surroundings of a machine.
pub trait Host {
    /// Does what the disk may hold up; how long it took.
    fn write<T>(&mut self, log_write: LogWrite, work: impl FnOnce() -> T) -> (T, Duration);
    /// Carries out what concerns others than the machine; what comes of it is an input of a later turn.
    fn execute(&mut self, core: &Core, action: Action);
    /// Answers a send. A host with other tasks leaves the building to one of them.
    fn respond_lazily(&mut self, core: &Core, to: RequestId, response: Box<dyn LazyResponse>) {
        self.execute(core, Action::Reply { to, response: response.build() });
    }
    /// What has come of actions at once, so that no other turn is needed for it.
    fn poll_event(&mut self) -> Option<Event> {
        None
    }
    /// Writes a table atomically; its end is [`Event::Persisted`].
    fn persist(&mut self, file: ConfigFile, content: Vec<u8>, pre_persist: Option<PrePersistHook>);
    /// Runs a job of the store; its end is [`Input::Job`].
    fn submit_job(&mut self, job: Job);
}

/// Something that a machine hears.
pub enum Input {
    /// For the core.
    Event(Event),
    /// A link to another member brings something.
    Replication(LinkEvent),
    /// A job of the store has ended.
    Job(JobDone),
    /// A job of the store will never end, because it panicked.
    JobLost,
}

/// What one turn hears; the order in which it came counts only within each list.
#[derive(Default)]
pub struct Inputs {
    raft_events: Vec<raft::Event>,
    internal: Vec<Input>,
    client_events: VecDeque<(Event, Option<Box<PlainSend>>)>,
    must_yield: bool,
}

impl Inputs {
    /// Whether nothing has come.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.raft_events.is_empty() && self.internal.is_empty() && self.client_events.is_empty()
    }

    /// Whether the last turn used up its budget for parsing filter expressions, and may have left requests here. The
    /// owner lets other tasks run and then takes another turn.
    #[must_use]
    pub fn must_yield(&self) -> bool {
        self.must_yield
    }

    /// One more.
    pub fn push(&mut self, input: Input) {
        match input {
            Input::Event(Event::Raft(event)) => self.raft_events.push(event),
            Input::Event(Event::Request { id, client, command }) => {
                let fast_path = PlainSend::prepare(&command, client.remote);
                self.push_prepared(Event::Request { id, client, command }, fast_path);
            }
            Input::Event(event @ Event::ConnectionClosed(_)) => self.client_events.push_back((event, None)),
            input => self.internal.push(input),
        }
    }

    /// A request with what [`PlainSend::prepare`] has made of it in another task.
    pub fn push_prepared(&mut self, request: Event, fast_path: Option<Box<PlainSend>>) {
        self.client_events.push_back((request, fast_path));
    }
}

/// A broker's state and its log.
pub struct Machine {
    /// Its decisions and all that they need.
    pub core: Core,
    /// Its log, and what is made of it.
    pub store: Store,
    /// Frames of a leader that the store did not take.
    rejected_frames: u64,
    failure: Option<String>,
    scratch: Scratch,
}

/// Lists of one turn, empty between turns: a turn with few requests should not cost more allocations than requests.
#[derive(Default)]
struct Scratch {
    actions: Vec<Action>,
    spare: Vec<Action>,
    batch: Vec<PendingAppend>,
}

/// One of the appends that are written together.
#[expect(clippy::large_enum_variant, reason = "the list is kept, a box would be an allocation for each")]
enum PendingAppend {
    Messages(Append, AfterAppend),
    FastPath(AcceptedSend),
}

impl PendingAppend {
    fn entry(&self, store_host: SocketAddr) -> Entry<'_> {
        match self {
            PendingAppend::Messages(messages, then) if then.copies_accepted_message() => Entry::Copies(messages),
            PendingAppend::Messages(messages, _) => Entry::Messages(messages),
            PendingAppend::FastPath(send) => send.entry(store_host),
        }
    }

    fn priority(&self) -> Priority {
        match self {
            PendingAppend::Messages(_, then) => then.priority(),
            PendingAppend::FastPath(_) => Priority::Send,
        }
    }
}

impl Machine {
    /// Of what [`crate::broker::runtime::startup`] has opened.
    #[must_use]
    pub fn new(store: Store, core: Core) -> Machine {
        Machine { core, store, rejected_frames: 0, failure: None, scratch: Scratch::default() }
    }

    /// Handles the inputs (all of them, unless [`Inputs::must_yield`] afterwards), and does what follows from them and
    /// from the time. `day` is the number of the local day.
    pub fn turn(&mut self, now: Now, day: i64, inputs: &mut Inputs, host: &mut impl Host) {
        let mut actions = std::mem::take(&mut self.scratch.actions);
        for event in inputs.raft_events.drain(..) {
            self.core.handle(now, Event::Raft(event), &mut actions);
        }
        // Who leads no longer numbers no message of this turn.
        self.execute_all(now, &mut actions, host);
        for input in inputs.internal.drain(..) {
            self.handle_input(now, input, &mut actions, host);
        }
        self.core.consumption.filters.begin_turn();
        inputs.must_yield = false;
        while !inputs.must_yield
            && let Some((mut event, fast_path)) = inputs.client_events.pop_front()
        {
            if let (Event::Request { id, command, .. }, Some(fast_path)) = (&mut event, fast_path)
                && let Some(accepted) = self.core.send_plain(now, *id, fast_path, command)
            {
                actions.push(Action::AppendFastPath(accepted));
            } else {
                self.core.handle(now, event, &mut actions);
                inputs.must_yield = self.core.consumption.filters.is_turn_budget_spent();
            }
        }
        self.finish_turn(now, day, &mut actions, host);
        self.scratch.actions = actions;
    }

    /// When there is something to do without any input.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        let deadlines = [self.store.next_deadline(), self.core.member_deadline()];
        deadlines.into_iter().flatten().fold(self.core.next_deadline(), Moment::min)
    }

    /// Why it cannot go on; told once.
    pub fn take_failure(&mut self) -> Option<String> {
        self.failure.take()
    }

    /// What links are to know of the log.
    #[must_use]
    pub fn log_state(&self) -> LogState {
        self.core.ha.log_state(&self.core.turn, &self.store, self.rejected_frames)
    }

    fn handle_input(&mut self, now: Now, input: Input, actions: &mut Vec<Action>, host: &mut impl Host) {
        match input {
            Input::Event(event) => self.core.handle(now, event, actions),
            Input::Replication(incoming @ (LinkEvent::Received { .. } | LinkEvent::Truncate { .. })) => {
                let (core, store) = (&mut self.core, &mut self.store);
                let (done, _) =
                    host.write(LogWrite::Replicated, || apply_replication((core, store), now, incoming, actions));
                if let Err(rejected_frames) = done {
                    self.rejected_frames += 1;
                    if let ReplicationError::Fatal(reason) = rejected_frames {
                        self.failure = Some(reason);
                    }
                }
            }
            Input::Replication(incoming) => self.core.handle(now, Event::Replication(incoming), actions),
            Input::JobLost => self.failure = Some("a job of the store panicked, see the log".to_owned()),
            Input::Job(done) => {
                if done.is_disk_check() {
                    self.store.pin_from(pop::handler::retention_pin(&self.core));
                }
                for event in self.store.complete(done, now.wall) {
                    self.on_store_event(now, event, actions);
                }
            }
        }
    }

    fn on_store_event(&mut self, now: Now, event: store::Event, actions: &mut Vec<Action>) {
        match event {
            store::Event::Flushed(flushed) => self.core.handle(now, Event::Flushed(flushed), actions),
            store::Event::Failed(error) => self.on_store_failed(now, error.to_string(), actions),
            store::Event::TimersDue(due) => self.core.on_timers_due(now, due, actions),
            store::Event::Truncated(to) => {
                tracing::warn!(broker = %self.core.turn.identity, %to, "the log was cut back to what the leader has");
                self.core.handle(now, Event::Replication(LinkEvent::Truncate { to, term: None }), actions);
            }
            store::Event::QuarantineFailed(error) => {
                self.core.ha.mark_diverged(
                    &self.core.turn,
                    format!("stands apart: what the master has not cannot be set aside: {error}"),
                );
                self.rejected_frames += 1;
            }
            event => tracing::info!(broker = %self.core.turn.identity, ?event, "store"),
        }
    }

    /// Carries out actions until none is left, then what time and the store want.
    fn finish_turn(&mut self, now: Now, day: i64, actions: &mut Vec<Action>, host: &mut impl Host) {
        if self.store.awaits_epoch() && self.core.ha.log.epoch_log.is_saved() {
            self.store.epoch_saved();
        }
        self.execute_all(now, actions, host);
        self.reput(now, actions);
        self.execute_all(now, actions, host);
        self.try_become_leader(now);
        self.core.run_maintenance(now, day, actions);
        self.execute_all(now, actions, host);
        // The upkeep may just have decided it; its epoch is to be saved now.
        if self.try_become_leader(now) {
            self.core.run_maintenance(now, day, actions);
            self.execute_all(now, actions, host);
        }
        self.reput(now, actions);
        self.execute_all(now, actions, host);
        self.check_store_failure(now, actions);
        pop::handler::admin::release_responses(&mut self.core, actions);
        self.execute_all(now, actions, host);
        self.update_timer_wheel();
        if self.store.is_disk_check_due(now.steady) {
            self.store.set_backlog(retention_backlog(&self.core.consumption, &self.core.schedule, &self.core.turn));
        }
        self.store.jobs(now).into_iter().for_each(|job| host.submit_job(job));
    }

    fn update_timer_wheel(&mut self) {
        while let Some(progress) = self.core.schedule.timers.take_pending_progress() {
            self.store.add_external_timer_progress(&progress);
        }
        self.core.schedule.timers.is_wheel_behind = self.store.has_unsaved_timer_progress();
        self.store.deliver_timers(timer_delivery(&mut self.core.schedule, &self.core.ha, &self.core.turn));
    }

    fn execute_all(&mut self, now: Now, actions: &mut Vec<Action>, host: &mut impl Host) {
        while !actions.is_empty() {
            let mut current = std::mem::replace(actions, std::mem::take(&mut self.scratch.spare));
            for action in current.drain(..) {
                match action {
                    Action::Append { messages, then } => {
                        self.scratch.batch.push(PendingAppend::Messages(messages, then))
                    }
                    Action::AppendFastPath(send) => self.scratch.batch.push(PendingAppend::FastPath(send)),
                    Action::RespondLazily { to, lazy_response: response } => {
                        host.respond_lazily(&self.core, to, response)
                    }
                    // What was sent to a topic before its deletion goes with it.
                    Action::DeleteTopic { .. } if !self.scratch.batch.is_empty() => {
                        self.append(now, actions, host);
                        self.execute(action, host);
                    }
                    action => self.execute(action, host),
                }
            }
            self.scratch.spare = current;
            if !self.scratch.batch.is_empty() {
                self.append(now, actions, host);
            }
            while let Some(event) = host.poll_event() {
                self.core.handle(now, event, actions);
            }
        }
    }

    fn append(&mut self, now: Now, actions: &mut Vec<Action>, host: &mut impl Host) {
        let Machine { core, store, scratch: Scratch { batch, .. }, .. } = self;
        let log_write = LogWrite::Messages {
            appends: batch.len(),
            busy_after: core.turn.config.requests.page_cache_busy,
            send_wait: core.turn.config.requests.send_wait,
        };
        let store_host = core.turn.store_host();
        let (results, elapsed) = host.write(log_write, || {
            let entry = |index: usize| batch[index].entry(store_host);
            store.append_entries(batch.len(), &entry, &|index| batch[index].priority(), now.wall)
        });
        assert_eq!(results.len(), batch.len(), "one result for each append");
        for (pending, result) in batch.drain(..).zip(results) {
            match pending {
                PendingAppend::Messages(_, then) => core.on_appended(now, elapsed, then, result, actions),
                PendingAppend::FastPath(send) => core.on_plain_appended(elapsed, send, result, actions),
            }
        }
    }

    /// What has come into the log goes into queues, index and tables.
    fn reput(&mut self, now: Now, actions: &mut Vec<Action>) {
        let mut arrivals = Vec::new();
        self.store.reput(&mut arrivals);
        if !arrivals.is_empty() {
            self.core.handle(now, Event::MessagesArrived(arrivals), actions);
        }
        let changes = self.store.take_metadata_changes();
        // Under a Controller they are of the time when the log was a DLedger group's.
        if !changes.is_empty() && self.core.ha.dledger_member().is_some() {
            self.core.handle(now, Event::MetadataChanged(changes), actions);
        }
        self.store.retain_from(self.core.oldest_unsaved_metadata_change());
    }

    /// A master that has joined begins to assign numbers, when those of all records are known and what it has fetched is on disk.
    /// Were its epoch to begin at bytes that a power failure takes, it would be forgotten with them, and its number given again.
    fn try_become_leader(&mut self, now: Now) -> bool {
        let became_leader = self.core.ha.waits_to_lead()
            && self.store.lead()
            // The number of a term is never given again.
            && (self.core.ha.dledger_member().is_some() || self.store.flushed() == self.store.written());
        if became_leader {
            let end = self.store.written();
            tracing::info!(broker = %self.core.turn.identity, %end, "leads");
            let changes = self.store.take_undispatched_metadata_changes();
            if self.core.ha.dledger_member().is_some() {
                self.core.adopt_undispatched_changes(now.wall, &changes, end);
            }
            self.core.ha.on_started_leading(&self.core.turn, end);
        }
        became_leader
    }

    /// A write of the log fails in the turn, not in a job: nobody reports it, and a leader that went on would never commit again and
    /// never be replaced.
    fn check_store_failure(&mut self, now: Now, actions: &mut Vec<Action>) {
        if self.failure.is_none()
            && let Some(reason) = self.store.poisoned().map(str::to_owned)
        {
            self.on_store_failed(now, reason, actions);
        }
    }

    /// Raft hears of it first: a leader hands over before its broker ends.
    fn on_store_failed(&mut self, now: Now, reason: String, actions: &mut Vec<Action>) {
        tracing::error!(broker = %self.core.turn.identity, reason, "the store has failed");
        self.core.handle(now, Event::StoreFailed { reason: reason.clone() }, actions);
        self.failure = Some(reason);
    }

    fn execute(&mut self, action: Action, host: &mut impl Host) {
        match action {
            Action::DeleteTopic { topic } => self.store.delete_topic(&topic),
            Action::Clean(CleanupTarget::Log) => self.store.delete_expired(),
            Action::Clean(CleanupTarget::Queues) => self.store.clean_queues(),
            Action::FlushLog => self.store.request_flush(),
            Action::BecomeFollower => self.store.follow_master(),
            Action::Commit { end } => self.store.commit(end),
            Action::AdoptQueueEnds { ends: told } => self.store.set_reported_ends(&told),
            Action::ClearQueueEnds => self.store.clear_reported_ends(),
            Action::Reconfigure { config } => self.store.reconfigure(&config.store),
            Action::Fail { reason } => self.failure = Some(reason),
            Action::Persist { file, content } => {
                // Whoever has deleted a topic is answered when this is on disk: then a crash must not bring its messages back.
                let pre_persist =
                    (file == ConfigFile::Topics).then(|| Box::new(self.store.persist_deletions()) as PrePersistHook);
                host.persist(file, content, pre_persist);
            }
            Action::Reply { to, response } if self.core.pop.expects_admin_response(to) => {
                if let Some(response) = pop::handler::admin::hold_response(&mut self.core, to, response) {
                    host.execute(&self.core, Action::Reply { to, response });
                }
            }
            action => host.execute(&self.core, action),
        }
    }
}

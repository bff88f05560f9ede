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
use crate::remoting::Unbuilt;
use crate::replication::Incoming;
use crate::replication::sender::LogState;
use crate::store::{self, Append, Entry, Job, JobDone, Priority, Store};

use super::action::{Action, AfterAppend, Cleaning};
use super::core::Core;
use super::event::Event;
use super::retention_pins::backlog;
use crate::broker::engine::request::RequestId;
use crate::broker::ha::replication::handler::slave::{Refused, copy};
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::pop;
use crate::broker::scheduled::timer::handler::dequeue::timer_delivery;
use crate::broker::send::handler::fast_path::{Accepted, PlainSend};

/// What must be on disk before a table is.
pub type Before = Box<dyn FnOnce(&dyn Disk) -> Result<(), store::Error> + Send>;

/// A write to the log, for who measures it.
#[derive(Clone, Copy, Debug)]
pub enum Writing {
    /// What a leader has sent.
    Copy,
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
    fn write<T>(&mut self, writing: Writing, work: impl FnOnce() -> T) -> (T, Duration);
    /// Carries out what concerns others than the machine; what comes of it is an input of a later turn.
    fn act(&mut self, core: &Core, action: Action);
    /// Answers a send. A host with other tasks leaves the building to one of them.
    fn acknowledge(&mut self, core: &Core, to: RequestId, answer: Box<dyn Unbuilt>) {
        self.act(core, Action::Reply { to, response: answer.build() });
    }
    /// What has come of actions at once, so that no other turn is needed for it.
    fn heard(&mut self) -> Option<Event> {
        None
    }
    /// Writes a table atomically; its end is [`Event::Persisted`].
    fn persist(&mut self, file: ConfigFile, content: Vec<u8>, before: Option<Before>);
    /// Runs a job of the store; its end is [`Input::Job`].
    fn run(&mut self, job: Job);
}

/// Something that a machine hears.
pub enum Input {
    /// For the core.
    Event(Event),
    /// A link to another member brings something.
    Link(Incoming),
    /// A job of the store has ended.
    Job(JobDone),
    /// A job of the store will never end, because it panicked.
    JobLost,
}

/// What one turn hears; the order in which it came counts only within each list.
#[derive(Default)]
pub struct Inputs {
    members: Vec<raft::Event>,
    news: Vec<Input>,
    clients: VecDeque<(Event, Option<Box<PlainSend>>)>,
    must_yield: bool,
}

impl Inputs {
    /// Whether nothing has come.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.news.is_empty() && self.clients.is_empty()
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
            Input::Event(Event::Raft(event)) => self.members.push(event),
            Input::Event(Event::Request { id, client, command }) => {
                let plain = PlainSend::of(&command, client.remote);
                self.push_prepared(Event::Request { id, client, command }, plain);
            }
            Input::Event(event @ Event::Closed(_)) => self.clients.push_back((event, None)),
            input => self.news.push(input),
        }
    }

    /// A request with what [`PlainSend::of`] has made of it in another task.
    pub fn push_prepared(&mut self, request: Event, plain: Option<Box<PlainSend>>) {
        self.clients.push_back((request, plain));
    }
}

/// A broker's state and its log.
pub struct Machine {
    /// Its decisions and all that they need.
    pub core: Core,
    /// Its log, and what is made of it.
    pub store: Store,
    /// Frames of a leader that the store did not take.
    refused: u64,
    failed: Option<String>,
    scratch: Scratch,
}

/// Lists of one turn, empty between turns: a turn with few requests should not cost more allocations than requests.
#[derive(Default)]
struct Scratch {
    actions: Vec<Action>,
    spare: Vec<Action>,
    batch: Vec<Appending>,
}

/// One of the appends that are written together.
#[expect(clippy::large_enum_variant, reason = "the list is kept, a box would be an allocation for each")]
enum Appending {
    Messages(Append, AfterAppend),
    Plain(Accepted),
}

impl Appending {
    fn entry(&self, store_host: SocketAddr) -> Entry<'_> {
        match self {
            Appending::Messages(messages, then) if then.copies_accepted_message() => Entry::Copies(messages),
            Appending::Messages(messages, _) => Entry::Messages(messages),
            Appending::Plain(send) => send.entry(store_host),
        }
    }

    fn priority(&self) -> Priority {
        match self {
            Appending::Messages(_, then) => then.priority(),
            Appending::Plain(_) => Priority::Send,
        }
    }
}

impl Machine {
    /// Of what [`crate::broker::runtime::startup`] has opened.
    #[must_use]
    pub fn new(store: Store, core: Core) -> Machine {
        Machine { core, store, refused: 0, failed: None, scratch: Scratch::default() }
    }

    /// Handles the inputs (all of them, unless [`Inputs::must_yield`] afterwards), and does what follows from them and
    /// from the time. `day` is the number of the local day.
    pub fn turn(&mut self, now: Now, day: i64, inputs: &mut Inputs, host: &mut impl Host) {
        let mut actions = std::mem::take(&mut self.scratch.actions);
        for event in inputs.members.drain(..) {
            self.core.handle(now, Event::Raft(event), &mut actions);
        }
        // Who leads no longer numbers no message of this turn.
        self.carry_out(now, &mut actions, host);
        for input in inputs.news.drain(..) {
            self.hear(now, input, &mut actions, host);
        }
        self.core.consumption.filters.begin_turn();
        inputs.must_yield = false;
        while !inputs.must_yield
            && let Some((mut event, plain)) = inputs.clients.pop_front()
        {
            if let (Event::Request { id, command, .. }, Some(plain)) = (&mut event, plain)
                && let Some(accepted) = self.core.send_plain(now, *id, plain, command)
            {
                actions.push(Action::AppendPlain(accepted));
            } else {
                self.core.handle(now, event, &mut actions);
                inputs.must_yield = self.core.consumption.filters.is_turn_spent();
            }
        }
        self.settle(now, day, &mut actions, host);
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
        self.failed.take()
    }

    /// What links are to know of the log.
    #[must_use]
    pub fn log_state(&self) -> LogState {
        self.core.leadership.log_state(&self.core.turn, &self.store, self.refused)
    }

    fn hear(&mut self, now: Now, input: Input, actions: &mut Vec<Action>, host: &mut impl Host) {
        match input {
            Input::Event(event) => self.core.handle(now, event, actions),
            Input::Link(incoming @ (Incoming::Received { .. } | Incoming::Cut { .. })) => {
                let (core, store) = (&mut self.core, &mut self.store);
                let (done, _) = host.write(Writing::Copy, || copy((core, store), now, incoming, actions));
                if let Err(refused) = done {
                    self.refused += 1;
                    if let Refused::Forever(reason) = refused {
                        self.failed = Some(reason);
                    }
                }
            }
            Input::Link(incoming) => self.core.handle(now, Event::Replication(incoming), actions),
            Input::JobLost => self.failed = Some("a job of the store panicked, see the log".to_owned()),
            Input::Job(done) => {
                if done.is_survey() {
                    self.store.need_from(pop::handler::needed_from(&self.core));
                }
                for event in self.store.complete(done, now.wall) {
                    self.store_event(now, event, actions);
                }
            }
        }
    }

    fn store_event(&mut self, now: Now, event: store::Event, actions: &mut Vec<Action>) {
        match event {
            store::Event::Flushed(flushed) => self.core.handle(now, Event::Flushed(flushed), actions),
            store::Event::Failed(error) => self.store_failed(now, error.to_string(), actions),
            store::Event::TimersDue(due) => self.core.timers_due(now, due, actions),
            store::Event::CutBack(to) => {
                tracing::warn!(broker = %self.core.turn.identity, %to, "the log was cut back to what the leader has");
                self.core.handle(now, Event::Replication(Incoming::Cut { to, term: None }), actions);
            }
            store::Event::NotSetAside(error) => {
                self.core.leadership.stand_apart(
                    &self.core.turn,
                    format!("stands apart: what the master has not cannot be set aside: {error}"),
                );
                self.refused += 1;
            }
            event => tracing::info!(broker = %self.core.turn.identity, ?event, "store"),
        }
    }

    /// Carries out actions until none is left, then what time and the store want.
    fn settle(&mut self, now: Now, day: i64, actions: &mut Vec<Action>, host: &mut impl Host) {
        if self.store.awaits_epoch() && self.core.leadership.log.epoch_log.is_saved() {
            self.store.epoch_saved();
        }
        self.carry_out(now, actions, host);
        self.follow(now, actions);
        self.carry_out(now, actions, host);
        self.lead(now);
        self.core.upkeep(now, day, actions);
        self.carry_out(now, actions, host);
        // The upkeep may just have decided it; its epoch is to be saved now.
        if self.lead(now) {
            self.core.upkeep(now, day, actions);
            self.carry_out(now, actions, host);
        }
        self.follow(now, actions);
        self.carry_out(now, actions, host);
        self.look_at_store(now, actions);
        pop::handler::admin::release(&mut self.core, actions);
        self.carry_out(now, actions, host);
        self.tell_wheel();
        if self.store.is_survey_due(now.steady) {
            self.store.set_backlog(backlog(&self.core.consumption, &self.core.schedule, &self.core.turn));
        }
        self.store.jobs(now).into_iter().for_each(|job| host.run(job));
    }

    fn tell_wheel(&mut self) {
        while let Some(heard) = self.core.schedule.timers.take_heard() {
            self.store.hear_of_timers(&heard);
        }
        self.core.schedule.timers.is_wheel_behind = self.store.has_to_hear_of_timers();
        self.store.deliver_timers(timer_delivery(&mut self.core.schedule, &self.core.leadership, &self.core.turn));
    }

    fn carry_out(&mut self, now: Now, actions: &mut Vec<Action>, host: &mut impl Host) {
        while !actions.is_empty() {
            let mut current = std::mem::replace(actions, std::mem::take(&mut self.scratch.spare));
            for action in current.drain(..) {
                match action {
                    Action::Append { messages, then } => self.scratch.batch.push(Appending::Messages(messages, then)),
                    Action::AppendPlain(send) => self.scratch.batch.push(Appending::Plain(send)),
                    Action::Acknowledge { to, answer } => host.acknowledge(&self.core, to, answer),
                    // What was sent to a topic before its deletion goes with it.
                    Action::DeleteTopic { .. } if !self.scratch.batch.is_empty() => {
                        self.append(now, actions, host);
                        self.act(action, host);
                    }
                    action => self.act(action, host),
                }
            }
            self.scratch.spare = current;
            if !self.scratch.batch.is_empty() {
                self.append(now, actions, host);
            }
            while let Some(event) = host.heard() {
                self.core.handle(now, event, actions);
            }
        }
    }

    fn append(&mut self, now: Now, actions: &mut Vec<Action>, host: &mut impl Host) {
        let Machine { core, store, scratch: Scratch { batch, .. }, .. } = self;
        let writing = Writing::Messages {
            appends: batch.len(),
            busy_after: core.turn.config.requests.page_cache_busy,
            send_wait: core.turn.config.requests.send_wait,
        };
        let store_host = core.turn.store_host();
        let (results, took) = host.write(writing, || {
            let entry = |index: usize| batch[index].entry(store_host);
            store.append_entries(batch.len(), &entry, &|index| batch[index].priority(), now.wall)
        });
        assert_eq!(results.len(), batch.len(), "one result for each append");
        for (appending, result) in batch.drain(..).zip(results) {
            match appending {
                Appending::Messages(_, then) => core.appended(now, took, then, result, actions),
                Appending::Plain(send) => core.plain_appended(took, send, result, actions),
            }
        }
    }

    /// What has come into the log goes into queues, index and tables.
    fn follow(&mut self, now: Now, actions: &mut Vec<Action>) {
        let mut arrivals = Vec::new();
        self.store.follow(&mut arrivals);
        if !arrivals.is_empty() {
            self.core.handle(now, Event::Arrived(arrivals), actions);
        }
        let changes = self.store.take_changes();
        // Under a Controller they are of the time when the log was a DLedger group's.
        if !changes.is_empty() && self.core.leadership.in_group().is_some() {
            self.core.handle(now, Event::Changed(changes), actions);
        }
        self.store.keep_from(self.core.tables_unsaved());
    }

    /// A master that has joined begins to assign numbers, when those of all records are known and what it has fetched is on disk.
    /// Were its epoch to begin at bytes that a power failure takes, it would be forgotten with them, and its number given again.
    fn lead(&mut self, now: Now) -> bool {
        let leads = self.core.leadership.waits_to_lead()
            && self.store.lead()
            // The number of a term is never given again.
            && (self.core.leadership.in_group().is_some() || self.store.flushed() == self.store.written());
        if leads {
            let end = self.store.written();
            tracing::info!(broker = %self.core.turn.identity, %end, "leads");
            let changes = self.store.take_undispatched_changes();
            if self.core.leadership.in_group().is_some() {
                self.core.learn_changes(now.wall, &changes, end);
            }
            self.core.leadership.led(&self.core.turn, end);
        }
        leads
    }

    /// A write of the log fails in the turn, not in a job: nobody reports it, and a leader that went on would never commit again and
    /// never be replaced.
    fn look_at_store(&mut self, now: Now, actions: &mut Vec<Action>) {
        if self.failed.is_none()
            && let Some(reason) = self.store.poisoned().map(str::to_owned)
        {
            self.store_failed(now, reason, actions);
        }
    }

    /// Raft hears of it first: a leader hands over before its broker ends.
    fn store_failed(&mut self, now: Now, reason: String, actions: &mut Vec<Action>) {
        tracing::error!(broker = %self.core.turn.identity, reason, "the store has failed");
        self.core.handle(now, Event::StoreFailed { reason: reason.clone() }, actions);
        self.failed = Some(reason);
    }

    fn act(&mut self, action: Action, host: &mut impl Host) {
        match action {
            Action::DeleteTopic { topic } => self.store.delete_topic(&topic),
            Action::Clean(Cleaning::Log) => self.store.delete_expired(),
            Action::Clean(Cleaning::Queues) => self.store.clean_queues(),
            Action::SyncLog => self.store.sync_soon(),
            Action::FollowLog => self.store.follow_master(),
            Action::Commit { end } => self.store.commit(end),
            Action::LearnEnds { told } => self.store.learn_ends(&told),
            Action::ForgetEnds => self.store.forget_ends(),
            Action::Reconfigure { config } => self.store.reconfigure(&config.store),
            Action::Fail { reason } => self.failed = Some(reason),
            Action::Persist { file, content } => {
                // Whoever has deleted a topic is answered when this is on disk: then a crash must not bring its messages back.
                let before = (file == ConfigFile::Topics).then(|| Box::new(self.store.keep_deletions()) as Before);
                host.persist(file, content, before);
            }
            Action::Reply { to, response } if self.core.pops.expects_admin_answer(to) => {
                if let Some(response) = pop::handler::admin::hold(&mut self.core, to, response) {
                    host.act(&self.core, Action::Reply { to, response });
                }
            }
            action => host.act(&self.core, action),
        }
    }
}

//! The decisions of a broker, pure: (state, now, event) in, actions out.
//!
//! The only thing the core reads besides its own tables is the store's view, and of it only what is in memory (ends of
//! queues). Everything that may wait is an action whose result comes back as an event.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Broker;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::command::Command;
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset};
use crate::protocol::json;
use crate::protocol::topic_name;
use crate::quorum::ReplicatedLog;
use crate::quorum::epoch_log::EpochLog;
use crate::raft;
use crate::remoting::ConnectionId;
use crate::replication::epochs::{Birth, Epochs};
use crate::store::{AppendError, Appended, Arrival, View};

use super::action::{Action, AfterAppend, AfterCall, AfterRecord};
use super::consumption::Consumption;
use super::context::Turn;
use super::event::{Event, Pulled};
use crate::broker::clients::Clients;
use crate::broker::clients::handler::broker_to_client::consume_directly_found;
use crate::broker::clients::handler::lock;
use crate::broker::clients::handler::notify;
use crate::broker::engine::request::ok;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::broker::ha::acting_master::Part;
use crate::broker::ha::acting_master::handler::{join, members_named};
use crate::broker::ha::acting_master::known_slaves::Slaves;
use crate::broker::ha::dledger::deferred_queries::Early;
use crate::broker::ha::dledger::handler::deferred_offset_queries::early_deadline;
use crate::broker::ha::dledger::handler::metadata::{inherit_topic, inherits_topics, open_topics, write_changes};
use crate::broker::ha::dledger::handler::offsets::log_offsets_again;
use crate::broker::ha::replication::catch_up::CatchUp;
use crate::broker::ha::replication::handler::other_copies;
use crate::broker::ha::replication::links::Replicas;
use crate::broker::ha::replication::queue_ends::Ends;
use crate::broker::lite::Lite;
use crate::broker::metadata::Catalogue;
use crate::broker::metadata::broker_config_file::ConfigFileWrites;
use crate::broker::metadata::creation_latency::Creations;
use crate::broker::metadata::destination::NewTombstones;
use crate::broker::metadata::groups::Groups;
use crate::broker::metadata::handler::{record_creation_latency, tombstone};
use crate::broker::metadata::persistence::{ConfigFile, Persistence};
use crate::broker::metadata::topics::Topics;
use crate::broker::metadata::uncommitted::Tables;
use crate::broker::metrics::stats::Stats;
use crate::broker::offsets::ConsumerOffsets;
use crate::broker::pop;
use crate::broker::pop::Pops;
use crate::broker::pop::request_modes::RequestModes;
use crate::broker::pull::handler::{nothing_pulled, read_again};
use crate::broker::responses::handler::Safer;
use crate::broker::responses::slave_sync_waiters::Copies;
use crate::broker::responses::waiters::Waiters;
use crate::broker::responses::{After, Answer, Answers};
use crate::broker::retry::handler::send_back::{send_back_found, warn_of_dead_letter};
use crate::broker::scheduled::Schedule;
use crate::broker::scheduled::delay::handler::{count_delivery, escaped};
use crate::broker::scheduled::delay::levels::Delays;
use crate::broker::scheduled::timer::handler::dequeue::{keep_timers, timer_appended, timers_told};
use crate::broker::scheduled::timer::handler::recall;
use crate::broker::send::handler::reply::reply_pushed;
use crate::broker::send::unique_ids::UniqueIds;
use crate::broker::transactions::Transactions;
use crate::broker::{lite, transactions};

pub use super::request::Client;

/// Silent clients and expired locks are looked for this often (Java: `ClientHousekeepingService`).
const HOUSEKEEPING_MILLIS: i64 = 10_000;

/// What a broker's files held at start, by [`ConfigFile`].
#[derive(Debug, Default)]
pub struct Loaded {
    /// `topics.json`.
    pub topics: Option<Vec<u8>>,
    /// `subscriptionGroup.json`.
    pub groups: Option<Vec<u8>>,
    /// `consumerOffset.json`.
    pub consumer_offsets: Option<Vec<u8>>,
    /// `delayOffset.json`.
    pub delay_offsets: Option<Vec<u8>>,
    /// `messageRequestMode.json`.
    pub request_modes: Option<Vec<u8>>,
    /// `consumerOrderInfo.json`.
    pub order_info: Option<Vec<u8>>,
    /// The epochs of its log, as they are on disk.
    pub epochs: Epochs,
    /// The slaves that a master had.
    pub slaves: Slaves,
    /// Those it waits for before it leads.
    pub awaited: Option<Slaves>,
}

/// A broker's state: parts that know nothing of each other, and what all of them may look at.
pub struct Core {
    /// Time, settings, log and role.
    pub turn: Turn,
    pub(crate) catalogue: Catalogue,
    pub(crate) clients: Clients,
    pub(crate) transactions: Transactions,
    pub(crate) lite: Lite,
    pub(crate) consumption: Consumption,
    pub(crate) pops: Pops,
    pub(crate) schedule: Schedule,
    /// Who decides the role, and what the others of its name have.
    pub leadership: Leadership,
    pub(crate) answers: Answers,
    pub(crate) stats: Stats,
    /// The changes of the topics when the metrics last looked for new ones.
    pub(crate) topics_seen: Option<u64>,
    pub(crate) early: Early,
    pub(crate) unique_ids: UniqueIds,
    /// Turns of queues for producers that leave the choice to the broker.
    pub(crate) queue_turn: i32,
    /// Counts the changes of the configuration.
    pub(crate) config_version: DataVersion,
    /// Why the store takes no more messages.
    pub(crate) failed: Option<String>,
    housekept: Moment,
}

impl Core {
    /// The core of a broker whose store is open; `seed` makes its unique ids differ from those of its last run.
    ///
    /// # Errors
    /// When a configuration file is not JSON of Java's form.
    pub fn new(
        config: Arc<Broker>,
        view: View,
        loaded: &Loaded,
        time: Now,
        seed: u64,
    ) -> Result<Core, (ConfigFile, json::JsonError)> {
        let now = time.wall;
        let in_file = |file: ConfigFile| move |error| (file, error);
        let topics = Topics::load(loaded.topics.as_deref(), &config, now).map_err(in_file(ConfigFile::Topics))?;
        let groups = Groups::load(loaded.groups.as_deref(), now).map_err(in_file(ConfigFile::Groups))?;
        let offsets = loaded.consumer_offsets.as_deref().map(ConsumerOffsets::from_json).transpose();
        let mut offsets = offsets.map_err(in_file(ConfigFile::offsets(&config.store)))?.unwrap_or_default();
        offsets.sets_lmq_apart(config.store.lmq);
        if config.dledger.is_none() {
            // The directory was a member's once.
            offsets.hold_log_to(None);
        }
        let modes = RequestModes::load(loaded.request_modes.as_deref()).map_err(in_file(ConfigFile::RequestModes))?;
        let levels: Vec<i64> =
            config.delay_levels.0.iter().map(|delay| i64::try_from(delay.as_millis()).unwrap_or(i64::MAX)).collect();
        let mut delays = Delays::new(time, &levels);
        let range = |queue| {
            let range = view.queue_range(topic_name::SCHEDULE, queue);
            (range.min, range.max)
        };
        delays.load(time, loaded.delay_offsets.as_deref(), range).map_err(in_file(ConfigFile::DelayOffsets))?;
        let unique_ids = UniqueIds::new(config.addresses.client, seed);
        let initial_end = view.log_range().1;
        let part = Part::new(&config, (&loaded.slaves, loaded.awaited.as_ref()));
        let leadership = Leadership {
            copies: other_copies(&config, &part, initial_end),
            part,
            log: ReplicatedLog::new(EpochLog::new(loaded.epochs.clone(), Birth::new(now, seed))),
            replica: None,
            replicas: Replicas::default(),
            catch_up: CatchUp::default(),
            ends: Ends::default(),
            offsets_at: time.steady,
            leaving: None,
            initial_end,
        };
        let answers = Answers {
            waiters: Waiters::default(),
            copies: Copies::default(),
            files: Persistence::new(time.steady),
            config_file: ConfigFileWrites::default(),
        };
        Ok(Core {
            turn: Turn::new(config, view, time),
            catalogue: Catalogue {
                topics,
                groups,
                tables: Tables::default(),
                creations: Creations::default(),
                tombstones: NewTombstones::default(),
            },
            clients: Clients::default(),
            pops: Pops::new(loaded.order_info.clone()),
            consumption: Consumption { offsets, modes, ..Consumption::default() },
            schedule: Schedule::new(delays),
            leadership,
            answers,
            transactions: Transactions::default(),
            lite: Lite::default(),
            stats: Stats::default(),
            topics_seen: None,
            early: Early::default(),
            unique_ids,
            queue_turn: 0,
            config_version: DataVersion::new(now),
            failed: None,
            housekept: time.steady,
        })
    }

    /// Applies one event.
    pub fn handle(&mut self, now: Now, event: Event, actions: &mut Vec<Action>) {
        let now = self.elapse(now);
        let before = actions.len();
        match event {
            Event::Request { id, client, command } => self.request(now, id, &client, command, actions),
            Event::Closed(connection) => self.connection_closed(connection, actions),
            Event::Relieved(connection) => self.pops.relieved(connection),
            Event::Pulled(pulled) => self.pulled(&pulled),
            Event::Pop(scanned) => pop::handler::scanned(self, scanned, actions),
            Event::NothingPulled { pull, read } => nothing_pulled(
                &mut self.consumption,
                &self.leadership,
                &mut self.stats,
                &self.turn,
                pull,
                &read,
                actions,
            ),
            Event::RecordRead { then, record } => self.record_read(then, record, actions),
            Event::TransactionsRead(found) => transactions::handler::found(self, *found, actions),
            Event::RecallLookedUp { recall, fate } => recall::looked_up(self, recall, fate, actions),
            Event::LiteRead(found) => lite::handler::found(self, *found, actions),
            Event::ReplyPushed { reply, answer } => {
                reply_pushed(&self.leadership, &mut self.stats, &self.turn, reply, answer, actions)
            }
            Event::DelayedRead { level, from, units } => self.delayed_read(level, from, units, actions),
            Event::OffsetsFound { search, offsets } => self.offsets_found(now, &search, offsets, actions),
            Event::Flushed(flushed) => self.flushed(flushed, actions),
            Event::Arrived(arrivals) => self.arrived(now, arrivals, actions),
            Event::Changed(records) => self.changes_dispatched(now, &records, actions),
            Event::Persisted { file, result } => {
                self.catalogue.tables.saved(file, result.is_ok());
                self.answers.files.persisted(self.turn.time.steady, file, result, actions);
            }
            Event::ConfigWritten { result } => self.answers.config_file.written(result, actions),
            Event::Replication(incoming) => self.replication(now, incoming, actions),
            Event::EpochsSaved { result } => self.epochs_saved(result),
            Event::SlavesSaved { result } => self.leadership.part.slaves.written(self.turn.time.steady, result.is_ok()),
            Event::ReplicaFileSaved { file, result } => self.replica_file_saved(file, result, actions),
            Event::Raft(event) => self.raft_event(now, event, actions),
            Event::StoreFailed { reason } => self.store_failed(now, &reason, actions),
            Event::Fetched(fetched) => self.adopt(now, fetched, actions),
            Event::Original(original) => self.leadership.original_heard(original),
            Event::Members(members) => members_named(
                &mut self.consumption,
                &mut self.schedule,
                &mut self.leadership,
                &self.turn,
                members,
                actions,
            ),
            Event::Called { then, answer } => self.called(now, then, answer, actions),
            Event::Escaped { then, result } => {
                escaped(&mut self.transactions, &mut self.schedule, &mut self.stats, &self.turn, then, result, actions)
            }
            Event::Stopping => self.stopping(now, actions),
        }
        write_changes(&mut self.catalogue, &self.leadership, &self.turn, now, before, actions);
        record_creation_latency(&mut self.catalogue.creations, self.turn.time.steady, &actions[before..]);
    }

    /// The result of an append; `took` is how long the write of its batch lasted.
    pub fn appended(
        &mut self,
        now: Now,
        took: Duration,
        then: AfterAppend,
        result: Result<Appended, AppendError>,
        actions: &mut Vec<Action>,
    ) {
        let now = self.elapse(now);
        let before = actions.len();
        let result = match then {
            AfterAppend::Marker { .. } => result.map_err(Error::Append),
            _ => self.leadership.as_led(&self.turn, result),
        };
        match then {
            AfterAppend::Marker { term } if self.leadership.replica().is_some() => self.replica_marked(term, actions),
            AfterAppend::Marker { term } => self.marked(now, term, result, actions),
            AfterAppend::Table { number, answers } => self.change_appended(now, number, answers, result, actions),
            AfterAppend::Pop(written) => pop::handler::appended(self, written, result, actions),
            AfterAppend::LiteJournal => lite::handler::journal_appended(&self.turn, result),
            AfterAppend::Offsets { table } => {
                if result.is_err() {
                    log_offsets_again(&mut self.consumption, &mut self.leadership, &self.turn, &table);
                }
            }
            AfterAppend::Send(sent) => self.sent(took, sent, result, actions),
            AfterAppend::Transaction(written) => transactions::handler::written(self, *written, result, actions),
            AfterAppend::Reply { reply, taken, goal } => {
                self.reply_stored(took, (&reply, taken, goal), result, actions);
            }
            AfterAppend::SendBack { to, group, topic, dead, goal } => match result {
                Ok(appended) => {
                    self.stats.given_back(self.turn.time.steady, &topic, &group, dead);
                    let after = match goal.is_reached_at_once() {
                        true => After::Nothing,
                        false => After::Stored { goal, end: appended.end },
                    };
                    if after == After::Nothing {
                        self.stats.put_took(took);
                    }
                    self.answer(to, Answer { response: ok(), after }, actions);
                }
                Err(error) => {
                    if dead {
                        warn_of_dead_letter(&self.turn, &topic, &group, &error);
                    }
                    actions.push(Action::Reply { to, response: error.to_response() });
                }
            },
            AfterAppend::Timer { topic } => {
                timer_appended(&mut self.schedule, &mut self.stats, &self.turn, &topic, result)
            }
            AfterAppend::Tombstone { to, topic } => {
                let answer = tombstone::appended(&mut self.catalogue, &self.turn, topic, result);
                if let Some(to) = to {
                    self.answer(to, answer, actions);
                }
            }
            AfterAppend::Recall { recall, goal } => recall::appended(self, &recall, goal, result, actions),
            AfterAppend::Delayed { level, offset, topic } => match result {
                Ok(appended) => {
                    self.stats.put_took(took);
                    count_delivery(&self.catalogue, &self.schedule, &mut self.stats, &self.turn, &topic, &appended);
                    self.schedule.delays.delivered(self.turn.time, level, offset, appended.end);
                }
                Err(error) => {
                    tracing::warn!(broker = %self.turn.identity, level, %offset, %error, "delayed message not delivered yet");
                    self.schedule.delays.failed(self.turn.time, level, offset);
                }
            },
        }
        write_changes(&mut self.catalogue, &self.leadership, &self.turn, now, before, actions);
    }

    /// Runs after every batch of events: what time has brought, what must be saved or announced. `day` is the number of
    /// the local day.
    pub fn upkeep(&mut self, now: Now, day: i64, actions: &mut Vec<Action>) {
        let now = self.elapse(now);
        let steady = self.turn.time.steady;
        self.answer_late(actions);
        let expired = self.consumption.pending_pulls.expired(steady);
        read_again(expired, actions);
        join(&mut self.schedule, &mut self.leadership, &self.turn, actions);
        self.stand_back(actions);
        self.keep_member(now, actions);
        self.keep_replica(actions);
        self.answer_early(now, actions);
        transactions::handler::upkeep(self, actions);
        pop::handler::upkeep(self, actions);
        lite::handler::upkeep(self, actions);
        self.leadership.ends.ask_for_ends(&self.turn, actions);
        keep_timers(&self.catalogue, &mut self.schedule, &self.leadership, &self.turn, actions);
        if self.leadership.begins_deliveries(&self.turn) {
            self.schedule.delays.wake_for_retention(self.turn.time, self.turn.view.expiring());
            let polls = self.schedule.delays.poll(self.turn.time);
            actions.extend(polls.into_iter().map(|(level, from)| Action::ReadDelayed { level, from }));
        }
        let (topics, offsets) = (&self.catalogue.topics, &self.consumption.offsets);
        self.stats.upkeep(steady, day, |topic, pair| {
            topics.get(topic).is_some() && pair.is_none_or(|pair| offsets.has(pair))
        });
        if steady.since(self.housekept) >= HOUSEKEEPING_MILLIS {
            self.housekept = steady;
            self.housekeeping(actions);
        }
        self.save(actions);
        self.tell_copies(actions);
        if let Some(content) = self.leadership.log.epoch_log.take_unsaved(steady) {
            actions.push(Action::SaveEpochs { content });
        }
        if let Some(content) = self.leadership.part.slaves.take_unsaved(steady) {
            actions.push(Action::SaveSlaves { content });
        }
        if self.catalogue.topics.take_unannounced() {
            actions.push(Action::Announce);
        }
    }

    /// When [`Core::upkeep`] has something to do next, without any event.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        let deadlines = [
            Some(self.housekept.plus(HOUSEKEEPING_MILLIS)),
            Some(self.stats.next_deadline()),
            self.consumption.pending_pulls.next_deadline(),
            self.pops.next_deadline(),
            self.answers_deadline(),
            self.leadership.log.epoch_log.next_deadline(),
            self.leadership.part.slaves.next_deadline(),
            self.answers.files.next_deadline(
                self.consumption.offsets.is_dirty(),
                self.schedule.delays.is_dirty(),
                &self.turn.config,
            ),
            self.schedule.delays.next_deadline().filter(|_| self.leadership.begins_deliveries(&self.turn)),
            self.schedule.timers.next_deadline(),
            self.leadership.join_deadline(),
            self.transactions.next_deadline(&self.turn),
            self.lite.next_deadline(),
            self.leadership.replica().and_then(|replica| replica.next_deadline(self.turn.view.log_range().1)),
            early_deadline(&self.leadership, &self.early, &self.turn),
            self.leadership.ends.ends_deadline(),
            self.leadership.replicas.leaves_at,
        ];
        deadlines.into_iter().flatten().min().unwrap_or(self.housekept)
    }

    /// What NameServers are to know of the topics.
    #[must_use]
    pub fn announcement(&self) -> super::action::Announcement {
        let permission = i32::from(self.turn.config.requests.permission);
        super::action::Announcement {
            identity: self.turn.identity.clone(),
            role: self.turn.role,
            config: Arc::clone(&self.turn.config),
            topics: Arc::new(self.catalogue.topics.announcement(permission)),
        }
    }

    fn connection_closed(&mut self, connection: ConnectionId, actions: &mut Vec<Action>) {
        self.clients.producers.closed(connection);
        lite::handler::closed(self, Some(connection), actions);
        let changed = self.clients.consumers.closed(connection);
        notify(&self.catalogue, &self.turn, &changed, actions);
        self.pops.closed(connection, &self.turn, actions);
        for pull in self.consumption.pending_pulls.forget(connection) {
            // Nobody reads this; it gives the reply slot back.
            actions.push(Action::Reply { to: pull.to, response: ok() });
        }
    }

    fn pulled(&mut self, pulled: &Pulled) {
        let now = self.turn.time.steady;
        let messages = pulled.messages as u64;
        self.stats.handed_out(now, &pulled.topic, &pulled.group, messages, pulled.bytes as u64);
        self.stats.got.add(now, messages);
        self.stats.found.add(now, 1);
        self.consumption.offsets.pulled(&pulled.topic, &pulled.group, pulled.queue, pulled.next);
    }

    fn record_read(
        &mut self,
        then: AfterRecord,
        record: Result<Option<bytes::Bytes>, String>,
        actions: &mut Vec<Action>,
    ) {
        let (to, outcome) = match then {
            AfterRecord::SendBack(send_back) => {
                let outcome = record.map_err(|reason| Error::Read { reason }).and_then(|record| {
                    send_back_found(
                        &mut self.catalogue,
                        &self.schedule,
                        &self.leadership,
                        &self.turn,
                        &send_back,
                        record,
                        actions,
                    )
                });
                (send_back.to(), outcome)
            }
            AfterRecord::ConsumeDirectly { to, client, command } => {
                (to, consume_directly_found(to, client, *command, record, actions))
            }
        };
        if let Err(error) = outcome {
            actions.push(Action::Reply { to, response: error.to_response() });
        }
    }

    /// Another member has answered.
    fn called(&mut self, now: Millis, then: AfterCall, answer: Result<Command, String>, actions: &mut Vec<Action>) {
        match then {
            AfterCall::Joining { question } => self.joining_answered(now, question, answer, actions),
            AfterCall::Lock { to } => lock::voted(&mut self.clients, &self.leadership, &self.turn, to, answer, actions),
            AfterCall::QueueEnds => self.leadership.ends.ends_answered(&self.turn, answer, actions),
            AfterCall::Controlled(question) => self.replica_answered((question, answer), actions),
            AfterCall::Timers => answer.iter().for_each(|answer| timers_told(&mut self.schedule, answer)),
            AfterCall::Nothing => {}
        }
    }

    fn flushed(&mut self, flushed: PhysicalOffset, actions: &mut Vec<Action>) {
        self.log_is_safer(Safer::Flushed(flushed), actions);
        if !self.turn.config.is_elected() {
            self.schedule.delays.flushed(flushed);
        }
    }

    fn arrived(&mut self, now: Millis, arrivals: Vec<Arrival>, actions: &mut Vec<Action>) {
        for arrival in arrivals {
            if lite::handler::is_lite_or_journal(&arrival.topic) {
                lite::handler::arrived(self, &arrival);
                continue;
            }
            if inherits_topics(&self.catalogue) {
                inherit_topic(&mut self.catalogue, &self.turn, now, &arrival.topic, arrival.queue);
            }
            if arrival.topic == self.schedule.topic {
                self.schedule.delays.arrived(
                    self.turn.time,
                    arrival.queue,
                    arrival.queue_offset,
                    Millis(arrival.tags_code),
                );
            }
            self.pops.arrived(&arrival);
            if !self.consumption.pending_pulls.is_empty() {
                let woken = self.consumption.pending_pulls.wake(
                    &arrival.topic,
                    arrival.queue,
                    arrival.queue_offset,
                    arrival.tags_code,
                );
                read_again(woken, actions);
            }
        }
        open_topics(&mut self.catalogue, &self.turn);
    }

    fn epochs_saved(&mut self, result: Result<(), String>) {
        if let Err(reason) = &result {
            tracing::error!(broker = %self.turn.identity, reason, "epochs not written, will be tried again");
        }
        self.leadership.log.epoch_log.written(self.turn.time.steady, result.is_ok());
    }

    /// Nobody is left waiting for a flush that will not come.
    fn store_failed(&mut self, now: Millis, reason: &str, actions: &mut Vec<Action>) {
        self.failed = Some(reason.to_owned());
        self.raft_event(now, raft::Event::Broken { reason: reason.to_owned() }, actions);
        self.refuse_waiting(&Error::Append(AppendError::Poisoned(reason.to_owned())), actions);
        self.replica_ends(actions);
    }

    fn stopping(&mut self, now: Millis, actions: &mut Vec<Action>) {
        self.raft_event(now, raft::Event::Broken { reason: "the broker stops".to_owned() }, actions);
        self.replica_ends(actions);
        self.pops.stopping(&self.turn, actions);
        lite::handler::closed(self, None, actions);
        self.release_waiting(actions);
    }

    fn housekeeping(&mut self, actions: &mut Vec<Action>) {
        let now = self.turn.time.steady;
        let mut silent = self.clients.producers.expire(now);
        let (changed, consumers) = self.clients.consumers.expire(now);
        notify(&self.catalogue, &self.turn, &changed, actions);
        silent.extend(consumers);
        silent.sort();
        silent.dedup();
        let reason = "no heartbeat for 120 s";
        actions.extend(silent.into_iter().map(|connection| Action::Disconnect { connection, reason }));
        self.lite.housekeeping(&self.turn);
        self.clients.locks.expire(now);
        self.pops.housekeeping();
    }
}

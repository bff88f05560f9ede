//! The decisions of a broker, pure: (state, now, event) in, actions out.
//!
//! The only thing the core reads besides its own tables is the store's view, and of it only what is in memory (ends of
//! queues). Everything that may wait is an action whose result comes back as an event.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::config::Broker;
use crate::ordered::Sorting;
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

use super::action::{Action, AfterAppend, AfterCall, AfterRecord, ConfigFile};
use super::answering::Safer;
use super::answers::config_file::ConfigFileWrites;
use super::answers::copies::Copies;
use super::answers::persist::Persistence;
use super::answers::waiters::Waiters;
use super::answers::{After, Answer, Answers};
use super::catalogue::Catalogue;
use super::catalogue::creations::Creations;
use super::catalogue::groups::Groups;
use super::catalogue::topics::Topics;
use super::catalogue::uncommitted::Tables;
use super::catch_up::CatchUp;
use super::clients::Clients;
use super::consumption::Consumption;
use super::consumption::modes::RequestModes;
use super::consumption::offsets::ConsumerOffsets;
use super::error::Error;
use super::event::{Event, Pulled};
use super::leadership::Leadership;
use super::lite::{self, Lite};
use super::pop::{self, Pops};
use super::queue_ends::Ends;
use super::replicas::Replicas;
use super::requests::client::notify;
use super::requests::early::Early;
use super::requests::{self, lock};
use super::role::Part;
use super::role::slaves::Slaves;
use super::schedule::Schedule;
use super::schedule::delay::Delays;
use super::stats::{MessageKind, Stats};
use super::transactions::Transactions;
use super::turn::Turn;
use super::unique_ids::UniqueIds;

/// Silent clients and expired locks are looked for this often (Java: `ClientHousekeepingService`).
const HOUSEKEEPING_MILLIS: i64 = 10_000;

/// Who sent a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// The connection.
    pub connection: ConnectionId,
    /// The other end, as messages store it (`bornHost`).
    pub remote: SocketAddr,
}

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
    pub(super) turn: Turn,
    pub(super) catalogue: Catalogue,
    pub(super) clients: Clients,
    pub(super) transactions: Transactions,
    pub(super) lite: Lite,
    pub(super) consumption: Consumption,
    pub(super) pops: Pops,
    pub(super) schedule: Schedule,
    pub(super) leadership: Leadership,
    pub(super) answers: Answers,
    pub(super) stats: Stats,
    /// The changes of the topics when the metrics last looked for new ones.
    pub(super) topics_seen: Option<u64>,
    pub(super) early: Early,
    pub(super) unique_ids: UniqueIds,
    /// Turns of queues for producers that leave the choice to the broker.
    pub(super) queue_turn: i32,
    /// The end of the log at the start.
    pub(super) initial_end: PhysicalOffset,
    /// Counts the changes of the configuration.
    pub(super) config_version: DataVersion,
    /// Why the store takes no more messages.
    pub(super) failed: Option<String>,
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
        let leadership = Leadership {
            part: Part::new(&config, initial_end, (&loaded.slaves, loaded.awaited.as_ref())),
            log: ReplicatedLog::new(EpochLog::new(loaded.epochs.clone(), Birth::new(now, seed))),
            replica: None,
            replicas: Replicas::default(),
            catch_up: CatchUp::default(),
            ends: Ends::default(),
            offsets_at: time.steady,
            leaving: None,
        };
        let answers = Answers {
            waiters: Waiters::default(),
            copies: Copies::default(),
            files: Persistence::new(time.steady),
            config_file: ConfigFileWrites::default(),
        };
        Ok(Core {
            turn: Turn::new(config, view, time),
            catalogue: Catalogue { topics, groups, tables: Tables::default(), creations: Creations::default() },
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
            initial_end,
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
            Event::Congested(connection) => self.pops.set_congested(connection, true),
            Event::Relieved(connection) => self.pops.set_congested(connection, false),
            Event::Pulled(pulled) => self.pulled(&pulled),
            Event::Pop(scanned) => pop::scanned(self, scanned, actions),
            Event::NothingPulled { pull, read } => self.nothing_pulled(pull, &read, actions),
            Event::RecordRead { then, record } => self.record_read(then, record, actions),
            Event::TransactionsRead(found) => requests::transaction::found(self, *found, actions),
            Event::LiteRead(found) => lite::found(self, *found, actions),
            Event::ReplyPushed { reply, answer } => self.reply_pushed(reply, answer, actions),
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
            Event::Original(original) => self.original_heard(original),
            Event::Members(members) => self.members_named(members, actions),
            Event::Called { then, answer } => self.called(now, then, answer, actions),
            Event::Escaped { then, result } => self.escaped(then, result, actions),
            Event::Stopping => self.stopping(now, actions),
        }
        self.write_changes(now, before, actions);
        self.catalogue.creations.answered(self.turn.time.steady, &actions[before..]);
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
            _ => self.as_led(result),
        };
        match then {
            AfterAppend::Marker { term } if self.replica().is_some() => self.replica_marked(term, actions),
            AfterAppend::Marker { term } => self.marked(now, term, result, actions),
            AfterAppend::Table { number, answers } => self.change_appended(now, number, answers, result, actions),
            AfterAppend::Pop(written) => pop::appended(self, written, result, actions),
            AfterAppend::Offsets { table } => {
                if result.is_err() {
                    self.log_offsets_again(&table);
                }
            }
            AfterAppend::Send(sent) => self.sent(took, sent, result, actions),
            AfterAppend::Transaction(written) => requests::transaction::written(self, *written, result, actions),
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
                    self.answer(to, Answer { response: requests::ok(), after }, actions);
                }
                Err(error) => actions.push(Action::Reply { to, response: error.to_response() }),
            },
            AfterAppend::Timer { topic } => self.timer_appended(&topic, result),
            AfterAppend::Recall(recall) => self.answer(recall.to, recall.answer(&self.turn, result), actions),
            AfterAppend::Delayed { level, offset, topic } => match result {
                Ok(appended) => {
                    self.stats.put_took(took);
                    self.count_delivery(&topic, &appended);
                    self.schedule.delays.delivered(self.turn.time, level, offset, appended.end);
                }
                Err(error) => {
                    tracing::warn!(broker = %self.turn.identity, level, %offset, %error, "delayed message not delivered yet");
                    self.schedule.delays.failed(self.turn.time, level, offset);
                }
            },
        }
        self.write_changes(now, before, actions);
    }

    /// Runs after every batch of events: what time has brought, what must be saved or announced. `day` is the number of
    /// the local day.
    pub fn upkeep(&mut self, now: Now, day: i64, actions: &mut Vec<Action>) {
        let now = self.elapse(now);
        let steady = self.turn.time.steady;
        self.answer_late(actions);
        let expired = self.consumption.pending_pulls.expired(steady);
        self.read_again(expired, actions);
        self.join(actions);
        self.stand_back(actions);
        self.keep_member(now, actions);
        self.keep_replica(actions);
        self.answer_early(now, actions);
        requests::transaction::upkeep(self, actions);
        pop::upkeep(self, actions);
        lite::upkeep(self, actions);
        self.ask_for_ends(actions);
        self.keep_timers(actions);
        if self.begins_deliveries() {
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
            self.schedule.delays.next_deadline().filter(|_| self.begins_deliveries()),
            self.schedule.timers.next_deadline(),
            self.join_deadline(),
            self.transactions.next_deadline(&self.turn),
            self.lite.next_deadline(),
            self.replica().and_then(|replica| replica.next_deadline(self.turn.view.log_range().1)),
            self.early_deadline(),
            self.ends_deadline(),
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

    /// Counts a put of one or more messages of a topic; without a kind it is left out of the metrics by message type.
    pub(super) fn count_put(&mut self, topic: &Arc<str>, kind: Option<MessageKind>, appended: &Appended) {
        self.stats.put(self.turn.time.steady, topic, kind, appended.physical.len() as u64, appended.bytes());
    }

    /// `waitTimeMillsInSendQueue`.
    pub(super) fn send_wait(&self) -> Duration {
        self.turn.config.requests.send_wait
    }

    /// `osPageCacheBusyTimeOutMills`.
    pub(super) fn busy_after(&self) -> Duration {
        self.turn.config.requests.page_cache_busy
    }

    fn connection_closed(&mut self, connection: ConnectionId, actions: &mut Vec<Action>) {
        self.clients.producers.closed(connection);
        lite::closed(self, Some(connection), actions);
        let changed = self.clients.consumers.closed(connection);
        notify(&self.catalogue, &self.turn, &changed, actions);
        self.pops.closed(connection, &self.turn, actions);
        for pull in self.consumption.pending_pulls.forget(connection) {
            // Nobody reads this; it gives the reply slot back.
            actions.push(Action::Reply { to: pull.to, response: requests::ok() });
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
                let outcome = record
                    .map_err(|reason| Error::Read { reason })
                    .and_then(|record| self.send_back_found(&send_back, record, actions));
                (send_back.to(), outcome)
            }
            AfterRecord::ConsumeDirectly { to, client, command } => {
                (to, self.consume_directly_found(to, client, *command, record, actions))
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
            AfterCall::QueueEnds => self.ends_answered(answer, actions),
            AfterCall::Controlled(question) => self.replica_answered((question, answer), actions),
            AfterCall::Timers => answer.iter().for_each(|answer| self.timers_told(answer)),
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
            if crate::protocol::lite::split(&arrival.topic).is_some() {
                lite::arrived(self, &arrival);
                continue;
            }
            if self.inherits_topics() {
                self.inherit_topic(now, &arrival.topic, arrival.queue);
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
                self.read_again(woken, actions);
            }
        }
        self.open_topics();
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
        lite::closed(self, None, actions);
        self.release_waiting(actions);
    }

    fn housekeeping(&mut self, actions: &mut Vec<Action>) {
        let now = self.turn.time.steady;
        let mut silent = self.clients.producers.expire(now);
        let (changed, consumers) = self.clients.consumers.expire(now);
        notify(&self.catalogue, &self.turn, &changed, actions);
        silent.extend(consumers);
        silent.order();
        silent.dedup();
        let reason = "no heartbeat for 120 s";
        actions.extend(silent.into_iter().map(|connection| Action::Disconnect { connection, reason }));
        lite::housekeeping(self, actions);
        self.clients.locks.expire(now);
        self.pops.housekeeping();
    }
}

//! The core: a broker's state and decision logic, without I/O. It takes the time and an event, and produces actions.
//!
//! Besides its own tables, the core reads only the in-memory part of the store's view, such as queue offset ranges.
//! Anything that may block is an action whose result returns as an event. A feature is one area of the broker, such as
//! POP or transactions. A turn is the handling of one batch of events.
//!
//! `Now` holds both the wall clock time (`wall`) and the monotonic time (`steady`). A value named `then` was attached
//! to an action and has returned with its result. It says what the core does with that result.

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
use crate::replication::epochs::Epochs;
use crate::store::{AppendError, Appended, Arrival, View};

use super::action::{Action, AfterAppend, AfterCall};
use super::consumption::ConsumerState;
use super::context::BrokerContext;
use super::event::{Event, PullCompleted};
use super::housekeeping::HOUSEKEEPING_INTERVAL_MILLIS;
use super::turn_budget::TurnBudget;
use crate::broker::clients::Clients;
use crate::broker::clients::handler::lock;
use crate::broker::clients::handler::{heartbeat, notify_changed_groups};
use crate::broker::engine::request::ok;
use crate::broker::error::Error;
use crate::broker::ha::HaState;
use crate::broker::ha::acting_master::GroupState;
use crate::broker::ha::acting_master::handler::{advance_pre_online, on_live_members_reported};
use crate::broker::ha::acting_master::known_slaves::SlavesFile;
use crate::broker::ha::dledger::deferred_queries::DeferredQueries;
use crate::broker::ha::dledger::handler::deferred_offset_queries::deferred_queries_deadline;
use crate::broker::ha::dledger::handler::metadata::{
    append_metadata_changes, finish_dispatched_deletions, is_recreating_topics, recreate_topic,
};
use crate::broker::ha::dledger::handler::offsets::retry_offsets_append;
use crate::broker::ha::replication::catch_up::CatchUp;
use crate::broker::ha::replication::handler::new_divergence_detector;
use crate::broker::ha::replication::links::ReplicationLinks;
use crate::broker::ha::replication::queue_ends::QueueEndsFetcher;
use crate::broker::ha::replication::slaves_ahead::SlavesAhead;
use crate::broker::lite::Lite;
use crate::broker::metadata::Metadata;
use crate::broker::metadata::broker_config_file::BrokerConfWrites;
use crate::broker::metadata::groups::Groups;
use crate::broker::metadata::handler::{record_creation_latency, tombstone};
use crate::broker::metadata::persistence::{MetadataFile, MetadataWrites};
use crate::broker::metadata::request_modes::RequestModes;
use crate::broker::metadata::topics::Topics;
use crate::broker::metrics::stats::Stats;
use crate::broker::offsets::ConsumerOffsets;
use crate::broker::offsets::handler::added_queues;
use crate::broker::pop;
use crate::broker::pop::PopState;
use crate::broker::pull::handler::{on_empty_pull, read_again};
use crate::broker::responses::PendingResponses;
use crate::broker::responses::handler::DurabilityAdvanced;
use crate::broker::responses::slave_sync_waiters::SlaveSyncWaiters;
use crate::broker::responses::waiters::DurabilityWaiters;
use crate::broker::retention;
use crate::broker::retry::handler::send_back::{stored_response, warn_dead_letter_failed};
use crate::broker::scheduled::ScheduledMessages;
use crate::broker::scheduled::delay::handler::{count_delivery, on_escaped};
use crate::broker::scheduled::delay::levels::Delays;
use crate::broker::scheduled::delay::reader::DelayLevelScan;
use crate::broker::scheduled::timer::handler::dequeue::{maintain_timers, on_checkpoint_response, on_timer_appended};
use crate::broker::scheduled::timer::handler::recall;
use crate::broker::send::handler::reply::on_reply_pushed;
use crate::broker::send::light_queues::LmqReservations;
use crate::broker::send::unique_ids::UniqueKeyGenerator;
use crate::broker::transactions::Transactions;
use crate::broker::{lite, transactions};

pub use super::request::Client;

/// The contents of a broker's metadata files at startup (see [`MetadataFile`]).
#[derive(Debug, Default)]
pub struct LoadedMetadata {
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
    /// The epochs from the epoch file, which record which master wrote each part of the commit log.
    pub epochs: Epochs,
    /// The slaves known to this master before it restarted.
    pub slaves: SlavesFile,
    /// The slaves that this master must wait for before it accepts writes, for example after a crash, or `None` if it
    /// need not wait.
    pub awaited_slaves: Option<SlavesFile>,
}

/// A broker's state: the independent states of its features, and the context that they share.
pub struct Core {
    /// The context that all features share: time, configuration, store view and role.
    pub context: BrokerContext,
    pub(crate) metadata: Metadata,
    pub(crate) clients: Clients,
    pub(crate) transactions: Transactions,
    pub(crate) lite: Lite,
    pub(crate) retention_sweeps: retention::Sweeps,
    pub(crate) lmq_reservations: LmqReservations,
    pub(crate) consumer_state: ConsumerState,
    pub(crate) pop: PopState,
    /// The delayed and timer messages.
    pub(crate) schedule: ScheduledMessages,
    /// High-availability state: how the role is decided, and the progress of the group's other replicas.
    pub ha: HaState,
    pub(crate) responses: PendingResponses,
    pub(crate) stats: Stats,
    /// Counts the bytes of JSON that the current turn has processed, so that the actor yields before it delays other
    /// tasks.
    pub(crate) turn_budget: TurnBudget,
    /// The topic table's change count when the metrics last checked for new topics.
    pub(crate) metrics_topic_revision: Option<u64>,
    /// The offset queries and offset resets that must wait until the max offsets of the queues are up to date.
    pub(crate) deferred_queries: DeferredQueries,
    pub(crate) unique_ids: UniqueKeyGenerator,
    /// The round-robin counter for sends that let the broker choose the queue.
    pub(crate) next_queue_index: i32,
    /// The version of the configuration, which advances with each runtime change.
    pub(crate) config_version: DataVersion,
    /// The reason why the store has failed, if it has.
    pub(crate) store_failure: Option<String>,
    last_housekeeping: Moment,
}

impl Core {
    /// Creates the core of a broker whose store is open. The random `seed` makes the message ids that the broker
    /// generates differ from those of its last run.
    ///
    /// # Errors
    /// Fails if a metadata file is not JSON in the Java broker's format.
    pub fn new(
        config: Arc<Broker>,
        view: View,
        loaded: &LoadedMetadata,
        time: Now,
        seed: u64,
    ) -> Result<Core, (MetadataFile, json::JsonError)> {
        let now = time.wall;
        let error_in_file = |file: MetadataFile| move |error| (file, error);
        let topics =
            Topics::load(loaded.topics.as_deref(), &config, now).map_err(error_in_file(MetadataFile::Topics))?;
        let modes = loaded.request_modes.as_deref().map(RequestModes::from_java_table).transpose();
        let modes = modes.map_err(error_in_file(MetadataFile::RequestModes))?.unwrap_or_default();
        let groups = Groups::load(loaded.groups.as_deref(), modes, now).map_err(error_in_file(MetadataFile::Groups))?;
        let offsets = loaded.consumer_offsets.as_deref().map(ConsumerOffsets::from_json).transpose();
        let mut offsets = offsets.map_err(error_in_file(MetadataFile::offsets(&config.store)))?.unwrap_or_default();
        offsets.set_separate_lmq_table(config.store.lmq);
        if config.dledger.is_none() {
            // Only a DLedger member saves its consumer offsets together with the commit log position up to which they
            // are current. The file may still hold such a position if the store once belonged to a DLedger member.
            offsets.set_log_position(None);
        }
        let level_delays_millis: Vec<i64> =
            config.delay_levels.0.iter().map(|delay| i64::try_from(delay.as_millis()).unwrap_or(i64::MAX)).collect();
        let mut delays = Delays::new(time, &level_delays_millis);
        let queue_offset_range = |queue| {
            let range = view.queue_range(topic_name::SCHEDULE, queue);
            (range.min, range.max)
        };
        delays
            .load(time, loaded.delay_offsets.as_deref(), queue_offset_range)
            .map_err(error_in_file(MetadataFile::DelayOffsets))?;
        let unique_ids = UniqueKeyGenerator::new(config.addresses.client, seed);
        let log_end_at_startup = view.log_range().1;
        let group_state = GroupState::new(&config, (&loaded.slaves, loaded.awaited_slaves.as_ref()));
        let ha = HaState {
            divergence: new_divergence_detector(&config, &group_state, log_end_at_startup),
            slaves_ahead: SlavesAhead::default(),
            group: group_state,
            log: ReplicatedLog::new(EpochLog::new(loaded.epochs.clone(), loaded.slaves.epoch_seed(now, seed))),
            controller_replica: None,
            links: ReplicationLinks::default(),
            catch_up: CatchUp::default(),
            queue_ends_fetcher: QueueEndsFetcher::default(),
            next_offsets_record_at: time.steady,
            pending_shutdown: None,
            log_end_at_startup,
        };
        let responses = PendingResponses {
            waiters: DurabilityWaiters::default(),
            slave_sync: SlaveSyncWaiters::default(),
            metadata_writes: MetadataWrites::new(time.steady),
            config_file: BrokerConfWrites::default(),
        };
        Ok(Core {
            context: BrokerContext::new(config, view, time),
            metadata: Metadata::new(topics, groups),
            clients: Clients::default(),
            pop: PopState::new(loaded.order_info.clone()),
            consumer_state: ConsumerState { offsets, ..ConsumerState::default() },
            schedule: ScheduledMessages::new(delays),
            ha,
            responses,
            transactions: Transactions::default(),
            lite: Lite::default(),
            retention_sweeps: retention::Sweeps::default(),
            lmq_reservations: LmqReservations::default(),
            stats: Stats::default(),
            turn_budget: TurnBudget::default(),
            metrics_topic_revision: None,
            deferred_queries: DeferredQueries::default(),
            unique_ids,
            next_queue_index: 0,
            config_version: DataVersion::new(now),
            store_failure: None,
            last_housekeeping: time.steady,
        })
    }

    /// Applies one event.
    pub fn handle(&mut self, now: Now, event: Event, actions: &mut Vec<Action>) {
        let now = self.set_time(now);
        let first_new_action = actions.len();
        match event {
            Event::Request { id, client, command } => self.handle_request(now, id, &client, command, actions),
            Event::HeartbeatDecoded(decoded) => heartbeat::on_decoded(self, *decoded, actions),
            Event::ConnectionClosed(connection) => self.on_connection_closed(connection, actions),
            Event::CongestionCleared(connection) => self.pop.on_congestion_cleared(connection),
            Event::PullCompleted(pull) => self.on_pull_completed(&pull),
            Event::PopScanned(scanned) => pop::handler::on_scan_result(self, scanned, actions),
            Event::PullEmpty { pull, read } => {
                on_empty_pull(&mut self.consumer_state, &self.ha, &mut self.stats, &self.context, pull, &read, actions)
            }
            Event::SendBackRead { send_back, lookup } => self.on_send_back_read(&send_back, lookup, actions),
            Event::DirectMessageRead { consumption, record } => consumption.forward(record, actions),
            Event::TransactionsRead(read_result) => transactions::handler::on_read_done(self, *read_result, actions),
            Event::RecallLookedUp { recall, status } => recall::on_lookup_done(self, recall, status, actions),
            Event::TraceScanned(result) => actions.push(self.on_trace_scanned(*result)),
            Event::LiteRead(read_result) => lite::handler::on_read_result(self, *read_result, actions),
            Event::FloorSearched(searched) => retention::handler::on_searched(self, *searched, actions),
            Event::ReplyPushed { reply, response } => {
                on_reply_pushed(&self.ha, &mut self.stats, &self.context, reply, response, actions)
            }
            Event::DelayQueueRead { level, from, entries } => self.on_delay_level_read(level, from, entries, actions),
            Event::OffsetsFound { lookup, offsets } => self.on_reset_offsets_found(now, &lookup, offsets, actions),
            Event::ConsumersFound(results) => added_queues::on_consumers_found(self, &results),
            Event::Flushed(flushed) => self.on_flushed(flushed, actions),
            Event::MessagesArrived(arrivals) => self.on_messages_arrived(now, arrivals, actions),
            Event::MetadataRecordsDispatched(records) => self.on_metadata_changes_dispatched(now, &records, actions),
            Event::MetadataFileSaved { file, result } => self.on_persisted(file, result, actions),
            Event::ConfigWritten { result } => self.responses.config_file.on_written(result, actions),
            Event::Replication(link_event) => self.on_replication(now, link_event, actions),
            Event::EpochsSaved { result } => self.on_epochs_saved(result),
            Event::SlaveListSaved { result } => {
                self.ha.group.slaves.on_written(self.context.time.steady, result.is_ok())
            }
            Event::ReplicaFileSaved { file, result } => self.on_controller_mode_file_saved(file, result, actions),
            Event::Raft(event) => self.handle_raft_event(now, event, actions),
            Event::StoreFailed { reason } => self.on_store_failed(now, &reason, actions),
            Event::MetadataFetched(fetched) => self.adopt_table(now, fetched, None, actions),
            Event::MetadataCompared(fetched, diff) => self.adopt_table(now, fetched, Some(diff), actions),
            Event::MasterLogStart(start) => self.ha.on_master_log_start(&self.context, start),
            Event::MasterStatus(upstream_status) => self.ha.on_upstream_status(upstream_status),
            Event::MembersUpdated(members) => on_live_members_reported(
                &mut self.consumer_state,
                &mut self.schedule,
                &mut self.ha,
                &self.context,
                members,
                actions,
            ),
            Event::CallCompleted { then, response } => self.on_call_completed(now, then, response, actions),
            Event::Escaped { then, result } => on_escaped(
                &mut self.transactions,
                &mut self.schedule,
                &mut self.stats,
                &self.context,
                then,
                result,
                actions,
            ),
            Event::AwaitingStop => self.release_long_polls(actions),
            Event::Stopping => self.on_stopping(now, actions),
        }
        append_metadata_changes(&mut self.metadata, &self.ha, &self.context, now, first_new_action, actions);
        record_creation_latency(
            &mut self.metadata.creation_latency,
            self.context.time.steady,
            &actions[first_new_action..],
        );
    }

    /// Handles the result of an append. `elapsed` is how long it took to write the batch that contained the append.
    pub fn on_appended(
        &mut self,
        now: Now,
        elapsed: Duration,
        then: AfterAppend,
        result: Result<Appended, AppendError>,
        actions: &mut Vec<Action>,
    ) {
        let now = self.set_time(now);
        let first_new_action = actions.len();
        // The term marker is the first record of a newly elected leader. The broker counts as the leader only after
        // this append, so the marker skips the leadership check.
        let result = match then {
            AfterAppend::TermMarker { .. } => result.map_err(Error::Append),
            _ => self.ha.check_still_leader(&self.context, result),
        };
        match then {
            AfterAppend::TermMarker { term } if self.ha.controller_replica().is_some() => {
                self.on_epoch_marker_appended(term, actions)
            }
            AfterAppend::TermMarker { term } => self.on_term_marker_appended(now, term, result, actions),
            AfterAppend::MetadataChange { sequence, responses } => {
                self.on_metadata_change_appended(now, sequence, responses, result, actions)
            }
            AfterAppend::Pop(tag) => pop::handler::on_appended(self, tag, result, actions),
            AfterAppend::LiteJournal => lite::handler::on_journal_appended(&self.context, result),
            AfterAppend::Floor(purge) => retention::handler::on_appended(self, purge, result, actions),
            AfterAppend::Offsets { table } => match result {
                Ok(_) => self.consumer_state.offsets.on_offset_record_appended(),
                Err(_) => retry_offsets_append(&mut self.consumer_state, &mut self.ha, &self.context, &table),
            },
            AfterAppend::Send(pending_send) => self.on_send_appended(elapsed, pending_send, result, actions),
            AfterAppend::Transaction(write) => transactions::handler::on_write_done(self, *write, result, actions),
            AfterAppend::ReplyMessage { reply, push_result, durability } => {
                self.on_reply_stored(elapsed, (&reply, push_result, durability), result, actions);
            }
            AfterAppend::SendBack { to, group, topic, is_dead_letter, durability } => match result {
                Ok(appended) => {
                    self.stats.record_send_back(self.context.time.steady, &topic, &group, is_dead_letter);
                    if durability.is_immediate() {
                        self.stats.record_put_latency(elapsed);
                    }
                    self.respond(to, stored_response(&appended, durability), actions);
                }
                Err(error) => {
                    if is_dead_letter {
                        warn_dead_letter_failed(&self.context, &topic, &group, &error);
                    }
                    actions.push(Action::Reply { to, response: error.to_response() });
                }
            },
            AfterAppend::Timer { topic } => {
                on_timer_appended(&mut self.schedule, &mut self.stats, &self.context, &topic, result)
            }
            AfterAppend::Tombstones { to, topics } => {
                let response = tombstone::on_appended(&mut self.metadata, &self.context, &topics, result);
                if let Some(to) = to {
                    self.respond(to, response, actions);
                }
            }
            AfterAppend::Recall { recall, durability } => {
                recall::on_appended(self, &recall, durability, result, actions)
            }
            AfterAppend::Delayed { level, offset, topic } => match result {
                Ok(appended) => {
                    self.stats.record_put_latency(elapsed);
                    count_delivery(&self.metadata, &self.schedule, &mut self.stats, &self.context, &topic, &appended);
                    self.schedule.delays.on_delivered(self.context.time, level, offset, appended.end);
                }
                Err(error) => {
                    tracing::warn!(broker = %self.context.label, level, %offset, %error, "delayed message not delivered yet; it will be retried");
                    self.schedule.delays.on_delivery_failed(self.context.time, level, offset);
                }
            },
        }
        append_metadata_changes(&mut self.metadata, &self.ha, &self.context, now, first_new_action, actions);
    }

    /// Runs after every batch of events: handles timeouts and due work, and saves or announces changes. `day` is the
    /// number of the current day in local time; daily statistics roll over when it changes.
    pub fn run_maintenance(&mut self, now: Now, day: i64, actions: &mut Vec<Action>) {
        let now = self.set_time(now);
        let steady = self.context.time.steady;
        self.respond_to_timed_out(actions);
        let due_pulls = self.consumer_state.pending_pulls.release_due(steady);
        read_again(due_pulls, actions);
        advance_pre_online(&mut self.schedule, &mut self.ha, &self.context, actions);
        self.pause_while_stepped_down(actions);
        self.tick_dledger_member(now, actions);
        self.tick_controller_replica(actions);
        self.process_deferred_queries(now, actions);
        added_queues::start_groups(self, actions);
        transactions::handler::maintain(self, actions);
        pop::handler::run_maintenance(self, actions);
        lite::handler::tick(self, actions);
        retention::handler::tick(self, actions);
        self.ha.queue_ends_fetcher.query_if_due(&self.context, actions);
        maintain_timers(&self.metadata, &mut self.schedule, &self.ha, &self.context, actions);
        if self.ha.may_start_deliveries(&self.context) {
            self.schedule.delays.wake_for_retention(self.context.time, self.context.view.pending_deletion_end());
            let reads = self.schedule.delays.start_due_reads(self.context.time);
            actions
                .extend(reads.into_iter().map(|(level, from)| Action::Scan(Arc::new(DelayLevelScan { level, from }))));
        }
        let (topics, offsets) = (&self.metadata.topics, &self.consumer_state.offsets);
        // The closure tells the statistics whether a topic, or a pair of topic and group, still exists. The name
        // `%LMQ%` stands for the total of all light message queues.
        self.stats.run_maintenance(steady, day, |topic, pair| {
            let is_lmq_total = *topic == *topic_name::LMQ_PREFIX;
            is_lmq_total || topics.get(topic).is_some() && pair.is_none_or(|pair| offsets.contains(pair))
        });
        if steady.since(self.last_housekeeping) >= HOUSEKEEPING_INTERVAL_MILLIS {
            self.last_housekeeping = steady;
            self.run_housekeeping(actions);
        }
        notify_changed_groups(&self.metadata, &mut self.clients, &self.context, actions);
        self.persist_due_files(actions);
        self.notify_table_watchers(actions);
        self.offer_lost_entries(actions);
        if let Some(content) = self.ha.log.epoch_log.begin_write(steady) {
            actions.push(Action::SaveEpochs { content });
        }
        if let Some(content) = self.ha.group.slaves.begin_write(steady) {
            actions.push(Action::SaveSlaves { content });
        }
        if self.metadata.topics.take_needs_registration() {
            actions.push(Action::PublishRegistration);
        }
    }

    /// Returns the next time at which [`Core::run_maintenance`] has work to do even if no event arrives.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        let deadlines = [
            Some(self.last_housekeeping.plus(HOUSEKEEPING_INTERVAL_MILLIS)),
            Some(self.stats.next_deadline()),
            self.consumer_state.pending_pulls.next_deadline(),
            self.clients.notifier.next_deadline(),
            self.pop.next_deadline(),
            self.next_response_deadline(),
            self.metadata.next_offer_at,
            self.ha.log.epoch_log.next_deadline(),
            self.ha.group.slaves.next_deadline(),
            self.responses.metadata_writes.next_deadline(
                self.consumer_state.offsets.is_dirty(),
                self.schedule.delays.is_dirty(),
                &self.context.config,
            ),
            self.schedule.delays.next_deadline().filter(|_| self.ha.may_start_deliveries(&self.context)),
            self.schedule.timers.next_deadline(),
            self.ha.pre_online_deadline(),
            self.transactions.next_deadline(&self.context),
            self.lite.next_deadline(),
            self.retention_sweeps.next_deadline(&self.metadata, &self.context),
            self.ha.controller_replica().and_then(|replica| replica.next_deadline(self.context.view.log_range().1)),
            deferred_queries_deadline(&self.ha, &self.deferred_queries, &self.context),
            self.ha.queue_ends_fetcher.next_deadline(),
            self.ha.links.shutdown_deadline,
        ];
        deadlines.into_iter().flatten().min().unwrap_or(self.last_housekeeping)
    }

    /// Returns the identity, configuration and topics to register with the NameServers.
    #[must_use]
    pub fn registration_info(&self) -> super::action::RegistrationInfo {
        let permission = i32::from(self.context.config.requests.permission);
        super::action::RegistrationInfo {
            identity: self.context.identity.clone(),
            role: self.context.role,
            config: Arc::clone(&self.context.config),
            topics: self.metadata.topics.registration(permission),
        }
    }

    fn on_connection_closed(&mut self, connection: ConnectionId, actions: &mut Vec<Action>) {
        self.clients.on_connection_closed(connection, self.context.time.steady);
        lite::handler::on_connection_closed(self, Some(connection), actions);
        self.pop.on_connection_closed(connection, &self.context, actions);
        self.consumer_state.broadcast_resets.on_connection_closed(connection);
        for pull in self.consumer_state.pending_pulls.release_connection(connection) {
            // The connection is closed, so this response is never delivered. It only makes the actor drop its entry for
            // the request.
            actions.push(Action::Reply { to: pull.request_id, response: ok() });
        }
    }

    fn on_pull_completed(&mut self, pull: &PullCompleted) {
        let now = self.context.time.steady;
        let messages = pull.messages as u64;
        self.stats.record_delivery(now, &pull.topic, &pull.group, messages, pull.bytes as u64);
        self.stats.delivered.add(now, messages);
        self.stats.pulls_found.add(now, 1);
        self.consumer_state.offsets.record_pull_offset(&pull.topic, &pull.group, pull.queue, pull.next);
    }

    /// Handles the result of a request to another broker.
    fn on_call_completed(
        &mut self,
        now: Millis,
        then: AfterCall,
        response: Result<Command, String>,
        actions: &mut Vec<Action>,
    ) {
        match then {
            AfterCall::PreOnline { request } => self.on_pre_online_response(now, request, response, actions),
            AfterCall::LockVote { respond_to } => {
                lock::on_vote_response(&mut self.clients, &self.ha, &self.context, respond_to, response, actions)
            }
            AfterCall::SlaveLog { slave } => self.ha.on_slave_log_response(&self.context, slave, response),
            AfterCall::QueueEnds => self.ha.queue_ends_fetcher.on_response(&self.context, response, actions),
            AfterCall::ControllerMode(request) => self.on_controller_mode_response((request, response), actions),
            AfterCall::TimerProgress => {
                response.iter().for_each(|response| on_checkpoint_response(&mut self.schedule, response))
            }
            AfterCall::Ignore => {}
        }
    }

    fn on_flushed(&mut self, flushed: PhysicalOffset, actions: &mut Vec<Action>) {
        self.on_durability_advanced(DurabilityAdvanced::Flushed(flushed), actions);
        // In DLedger and Controller mode, the delivery of a delayed message is durable only once the group has
        // committed it. In those modes, `on_committed` notifies the delay levels instead.
        if !self.context.config.uses_elections() {
            self.schedule.delays.on_flushed(flushed);
        }
    }

    fn on_messages_arrived(&mut self, now: Millis, arrivals: Vec<Arrival>, actions: &mut Vec<Action>) {
        for arrival in arrivals {
            if lite::handler::is_lite_or_journal(&arrival.topic) {
                lite::handler::on_arrival(self, &arrival);
                continue;
            }
            // A store that was converted from master-slave mode to DLedger may hold messages of topics that are missing
            // from its topic table.
            if is_recreating_topics(&self.metadata) {
                recreate_topic(&mut self.metadata, &self.context, now, &arrival.topic, arrival.queue);
            }
            if arrival.topic == self.schedule.topic {
                self.schedule.delays.on_arrival(
                    self.context.time,
                    arrival.queue,
                    arrival.queue_offset,
                    Millis(arrival.tags_code),
                );
            }
            self.pop.on_arrival(&arrival);
            if !self.consumer_state.pending_pulls.is_empty() {
                let woken_pulls = self.consumer_state.pending_pulls.release_matching(
                    &arrival.topic,
                    arrival.queue,
                    arrival.queue_offset,
                    arrival.tags_code,
                );
                read_again(woken_pulls, actions);
            }
        }
        finish_dispatched_deletions(&mut self.metadata, &self.context);
    }

    fn on_epochs_saved(&mut self, result: Result<(), String>) {
        if let Err(reason) = &result {
            tracing::error!(broker = %self.context.label, reason, "cannot write the epoch file; the write will be retried");
        }
        self.ha.log.epoch_log.on_write_finished(self.context.time.steady, result.is_ok());
    }

    /// Records the store failure, and fails all responses that wait for durability, because the log will never be
    /// flushed again.
    fn on_store_failed(&mut self, now: Millis, reason: &str, actions: &mut Vec<Action>) {
        self.store_failure = Some(reason.to_owned());
        self.handle_raft_event(now, raft::Event::DiskFailed { reason: reason.to_owned() }, actions);
        self.fail_durability_waiters(&Error::Append(AppendError::StoreFailed(reason.to_owned())), actions);
        self.stop_controller_replica(actions);
    }

    fn on_stopping(&mut self, now: Millis, actions: &mut Vec<Action>) {
        // Raft has no event for a shutdown. A disk failure has the desired effect: a leader gives up its role.
        self.handle_raft_event(now, raft::Event::DiskFailed { reason: "the broker stops".to_owned() }, actions);
        self.stop_controller_replica(actions);
        self.pop.begin_shutdown(&self.context, actions);
        self.release_watches_and_pulls(actions);
        self.release_long_polls(actions);
    }

    fn release_long_polls(&mut self, actions: &mut Vec<Action>) {
        self.pop.cancel_polls(&self.context, actions);
        // `None` stands for all connections.
        lite::handler::on_connection_closed(self, None, actions);
        self.release_pulls(actions);
    }
}

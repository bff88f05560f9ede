//! The POP service: its state and the order of its work in a turn. A `PopService` lasts for one *run*, a period in
//! which the broker serves POP consumers without interruption.
//!
//! A *lease* is the state of one in-flight message. The *write buffer* collects a turn's changes to leases and writes
//! them to the revive topic as checkpoints and acks. A *scan* is a store read outside the turn. A *commit round* notes
//! how far each group has popped, waits until the checkpoints of those messages are durable, and then commits the
//! consumer offsets. To *revive* a message is to make it available again after its invisible time has ended.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, QueueOffset};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::Arrival;

use super::inflight::offset_commit::{self, OffsetCommits};
use super::inflight::{CheckpointKey, LeaseTable};
use super::long_poll::Polls;
use super::reader::ReadResult;
use super::requests::empty_response;
use super::retry_transfer::RetryTransfers;
use super::revive::ReviveState;
use super::revive_log_reader::ReviveLogReader;
use super::revive_log_writer::ReviveWriteBuffer;
use super::timer_records::TimerCheckpointFilter;
use super::{AdminChange, BrokerProgress, Context, DeferredRequest, PopEffect, PopState, ScanOutput};
use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;
use crate::basics::error::Error;
use crate::tables::clients::subscriptions::FilterChange;
use crate::tables::offsets::TopicGroup;

/// The interval between offset commit rounds.
const COMMIT_INTERVAL_MILLIS: i64 = 100;

/// The delay before a failed read or write is retried.
pub(crate) const RETRY_MILLIS: i64 = 1_000;

#[derive(Debug)]
pub(crate) struct PopService {
    /// The number of this run. Reads and appends carry it, so that the results of an earlier run can be recognized.
    pub id: u64,
    /// Whether the service can append to the commit log. False at a slave that acts as master.
    pub can_write: bool,
    /// The start time of this run. Receipt handles from before this time may have been issued by a Java broker.
    pub started_at: Millis,
    /// The lower bound of new pop times. A receipt handle contains its pop time, so this bound keeps a handle from
    /// before an offset reset or a deletion from matching a later delivery.
    pub earliest_pop_time: Millis,
    /// Whether the initial replay of the revive topic is complete.
    pub is_replay_complete: bool,
    pub is_stopping: bool,
    /// Acks for messages whose checkpoints the master wrote. An acting master cannot write to the revive topic, so it
    /// keeps these acks and passes them to the master when the master returns.
    pub acks_for_master: Vec<(CheckpointKey, QueueOffset)>,
    /// Whether this acting master has passed its POP checkpoints and acks, which it could not write itself, to the
    /// returning master.
    pub is_handed_over: bool,
    pub leases: LeaseTable,
    pub polls: Polls,
    /// Connections that are not reading their responses, each with the groups and topics whose polls were skipped
    /// because of that.
    pub congested_connections: BTreeMap<ConnectionId, BTreeSet<TopicGroup>>,
    /// The groups whose pops have found no offset in a topic during this turn.
    pub unstarted: BTreeSet<TopicGroup>,
    pub revive_log: ReviveLogReader,
    pub write_buffer: ReviveWriteBuffer,
    pub offset_commits: OffsetCommits,
    pub revive_state: ReviveState,
    pub retry_transfers: RetryTransfers,
    /// The state for checkpoints and acks that reach the revive topic as timer messages. An *early ack* is one that
    /// arrived before its checkpoint.
    pub timer_records: TimerCheckpointFilter,
    /// The earliest time for the next warning about a request whose `pollTime` had already run out when it arrived.
    /// This limits the rate of those warnings.
    pub next_late_poll_warning_at: Moment,
    read_results: Vec<ReadResult>,
    next_commit_round: Moment,
}

impl PopService {
    pub(crate) fn start(id: u64, cx: &Context<'_>) -> PopService {
        PopService {
            id,
            can_write: !cx.broker.is_slave(),
            started_at: cx.broker.time.wall,
            earliest_pop_time: Millis(0),
            is_replay_complete: false,
            is_stopping: false,
            acks_for_master: Vec::new(),
            is_handed_over: false,
            leases: LeaseTable::default(),
            polls: Polls::default(),
            congested_connections: BTreeMap::new(),
            unstarted: BTreeSet::new(),
            revive_log: ReviveLogReader::new(cx.broker),
            write_buffer: ReviveWriteBuffer::default(),
            offset_commits: OffsetCommits::default(),
            revive_state: ReviveState::default(),
            retry_transfers: RetryTransfers::new(cx.broker.time.steady),
            timer_records: TimerCheckpointFilter::default(),
            next_late_poll_warning_at: cx.broker.time.steady,
            read_results: Vec::new(),
            next_commit_round: cx.broker.time.steady,
        }
    }

    pub(crate) fn on_arrival(&mut self, arrival: &Arrival) {
        self.revive_log.on_arrival(arrival);
        self.polls.on_arrival(arrival);
    }

    /// Handles the result of a scan. The messages that it read are not delivered until `finish_turn`, so that the
    /// acks of this turn are applied first.
    pub(crate) fn on_scan_result(&mut self, output: ScanOutput, cx: &mut Context<'_>) {
        match output {
            ScanOutput::ReviveRecords(batch) => self.replay(batch, cx),
            ScanOutput::Messages(read_result) => self.read_results.push(read_result),
            // Treat the scan as an empty read, and remember which connections are congested.
            ScanOutput::Congested(topic_group, connections) => {
                for connection in connections {
                    self.congested_connections.entry(connection).or_default();
                }
                self.read_results.push(ReadResult { topic_group, batches: Ok(Vec::new()), obstacles: Vec::new() });
            }
            ScanOutput::Fetched(result) => self.polls.on_fetched(cx.broker.time.steady, *result),
            ScanOutput::MessagesToCopy(to_copy) => self.revive_state.on_read(to_copy, cx.broker),
            ScanOutput::Retries(batch) => self.retry_transfers.on_read(batch, cx.broker),
        }
    }

    /// Does the service's work for a turn, after the turn's events: applies admin changes, delivers the messages that
    /// were read, expires leases, serves waiting polls, commits offsets, appends the buffered records and revives
    /// messages.
    pub(crate) fn finish_turn(
        &mut self,
        admin_changes: &mut Vec<AdminChange>,
        progress: BrokerProgress,
        cx: &mut Context<'_>,
    ) {
        for change in admin_changes.drain(..) {
            self.apply_admin_change(&change, cx);
            self.retry_transfers.on_admin_change(&change);
        }
        self.retry_transfers.commit(self.durable_end(progress, cx.broker), cx);
        self.finish_commit_round(progress, cx);
        // The write buffer counts the bytes of the responses that wait for a flush or for replicas, so tell it which
        // have been sent. If the broker holds no response back, all have been sent. Otherwise, only those whose records
        // end at or before `respondable_end` have.
        self.write_buffer.on_responses_sent(if progress.has_waiters {
            progress.respondable_end
        } else {
            self.write_buffer.end
        });
        for read_result in std::mem::take(&mut self.read_results) {
            self.deliver(read_result, cx);
        }
        self.expire(progress, cx);
        self.serve_polls(cx);
        self.begin_commit_round(progress, cx);
        self.append_buffered_records(cx);
        // This must follow `append_buffered_records`. Reviving a message appends an ack for it. If the write buffer
        // wrote the message's checkpoint after that ack, a replay of the revive topic would consider the message in
        // flight again.
        self.revive(cx);
    }

    /// Returns whether there is no POP activity, so that a turn can skip the service's maintenance.
    pub(crate) fn is_idle(&self) -> bool {
        self.leases.cursors().is_empty()
            && self.read_results.is_empty()
            && self.write_buffer.responses.is_empty()
            && self.write_buffer.waiting_bytes == 0
            && self.next_deadline().is_none()
    }

    /// Returns when the service next has work to do. `Moment(0)` is always in the past, and so means at once.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        if !self.is_replay_complete {
            return self.revive_log.next_deadline();
        }
        let can_serve_polls = self.polls.has_woken_queues() && self.may_read();
        let deadlines = [
            (can_serve_polls || !self.write_buffer.is_empty()).then_some(Moment(0)),
            (self.offset_commits.is_round_in_progress() || self.needs_commit_round()).then_some(self.next_commit_round),
            self.retry_transfers.is_ready().then_some(Moment(0)),
            self.retry_transfers.has_uncommitted().then_some(self.next_commit_round),
            self.revive_log.next_deadline(),
            self.polls.next_deadline(),
            self.leases.next_to_expire().map(|(until, _)| until),
            self.revive_state.next_deadline(&self.leases),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn needs_commit_round(&self) -> bool {
        self.offset_commits.has_changes() || self.revive_log.needs_commit || self.timer_records.has_early_acks()
    }

    fn begin_commit_round(&mut self, progress: BrokerProgress, cx: &Context<'_>) {
        let is_due = cx.broker.time.steady >= self.next_commit_round;
        if is_due {
            self.next_commit_round = cx.broker.time.steady.plus(COMMIT_INTERVAL_MILLIS);
        }
        if self.needs_commit_round() && (self.is_stopping || is_due && !self.offset_commits.is_round_in_progress()) {
            self.rewrite_old_checkpoints();
            self.prune_early_acks(progress);
            // The round also commits the positions from which a restart replays the revive topic.
            let mut replay_starts = self.revive_log.begin_commit(&self.leases);
            self.timer_records.lower_replay_starts(&mut replay_starts);
            self.offset_commits.begin_round(&self.leases, replay_starts);
        }
    }

    /// During a shutdown, everything dispatched counts as durable, because the broker flushes it before it stops.
    fn durable_end(&self, progress: BrokerProgress, context: &BrokerContext) -> PhysicalOffset {
        if self.is_stopping { context.view.dispatched() } else { progress.durable_end }
    }

    fn finish_commit_round(&mut self, progress: BrokerProgress, cx: &mut Context<'_>) {
        if !self.offset_commits.is_round_in_progress() {
            return;
        }
        let durable_end = self.durable_end(progress, cx.broker);
        let Some(round) = self.offset_commits.finish_if_durable(cx.broker.view.log_range().1, durable_end) else {
            return;
        };
        for (queue, offset) in round.offsets {
            let cursor = self.leases.cursor_mut(&queue);
            if !offset_commit::commit(cx.broker.time.wall, &queue, offset, cursor, cx.offsets) {
                // Something other than POP has changed the consumer offset, so continue from that offset.
                self.reset_to_committed(&queue, cx);
            }
        }
        self.revive_log.commit(&round.replay_starts, cx);
    }
}

/// Returns the error for a request that needs the service while the service is stopped or still replays the revive
/// topic.
pub(crate) fn not_loaded_error() -> Error {
    Error::Busy { reason: "this broker does not know yet which messages are in flight, try again".to_owned() }
}

impl PopState {
    /// Notifies the waiting polls and the reader of the revive topic that a message has become readable.
    pub(crate) fn on_arrival(&mut self, arrival: &Arrival) {
        if let Some(service) = &mut self.service {
            service.on_arrival(arrival);
        }
    }

    /// Returns whether a read has ended whose messages the next maintenance will deliver.
    #[must_use]
    pub(crate) fn has_undelivered_reads(&self) -> bool {
        self.service.as_ref().is_some_and(|service| service.is_replay_complete && !service.read_results.is_empty())
    }

    /// Returns whether stopping the service now would fail a request other than a waiting poll.
    pub(crate) fn has_unfinished_requests(&self) -> bool {
        !self.deferred_requests.is_empty()
            || !self.admin_changes.is_empty()
            || self.service.as_ref().is_some_and(|service| !service.write_buffer.responses.is_empty())
    }

    /// Cancels the polls of a connection for one group or, with `None`, for all, so that they take no more messages.
    pub(crate) fn cancel_polls_of(
        &mut self,
        connection: ConnectionId,
        group: Option<&str>,
        context: &BrokerContext,
        effects: &mut dyn Effects<PopEffect>,
    ) {
        if let Some(service) = &mut self.service {
            let polls = service.polls.take_for_connection(connection, group);
            effects.extend(polls.iter().map(|poll| empty_response(poll, context)));
        }
    }

    /// Cancels the polls that still have a consumer's previous filter.
    pub(crate) fn on_filter_changed(
        &mut self,
        change: &FilterChange,
        context: &BrokerContext,
        effects: &mut dyn Effects<PopEffect>,
    ) {
        if let Some(service) = &mut self.service {
            effects.extend(service.polls.take_outdated(change).iter().map(|poll| empty_response(poll, context)));
        }
    }

    /// Resumes the polls of a congested connection that has buffer space again.
    pub(crate) fn on_congestion_cleared(&mut self, connection: ConnectionId) {
        let Some(PopService { congested_connections, polls, .. }) = self.service.as_deref_mut() else { return };
        if let Some(skipped_topic_groups) = congested_connections.remove(&connection) {
            skipped_topic_groups.iter().for_each(|topic_group| polls.wake(topic_group));
        }
    }

    /// Returns the groups whose pops have found no offset in a topic.
    pub(crate) fn take_unstarted(&mut self) -> BTreeSet<TopicGroup> {
        self.service.as_mut().map(|service| std::mem::take(&mut service.unstarted)).unwrap_or_default()
    }

    /// Resumes the polls that wait for the credit or the first offsets of their group.
    pub(crate) fn wake_polls(&mut self, topic_group: &TopicGroup) {
        if let Some(service) = &mut self.service {
            service.polls.wake(topic_group);
        }
    }

    /// Forgets groups that have stopped polling.
    pub(crate) fn remove_idle_poll_queues(&mut self) {
        if let Some(service) = &mut self.service {
            service.polls.remove_idle();
        }
    }

    /// Begins a shutdown: waiting polls get empty responses, and offsets are committed without delay.
    pub(crate) fn begin_shutdown(&mut self, context: &BrokerContext, effects: &mut dyn Effects<PopEffect>) {
        if let Some(service) = &mut self.service {
            service.is_stopping = true;
        }
        self.cancel_polls(context, effects);
    }

    /// Sends an empty response to every waiting poll.
    pub(crate) fn cancel_polls(&mut self, context: &BrokerContext, effects: &mut dyn Effects<PopEffect>) {
        if let Some(service) = &mut self.service {
            effects.extend(service.polls.take_all().iter().map(|poll| empty_response(poll, context)));
        }
    }

    /// Stops the service and discards its in-memory state. Requests whose records were not written get an error.
    pub(crate) fn stop_service(&mut self, context: &BrokerContext, effects: &mut dyn Effects<PopEffect>) {
        self.begin_shutdown(context, effects);
        let has_unsaved_state = |service: &PopService| !service.can_write && !service.is_handed_over;
        if self
            .service
            .as_deref()
            .is_some_and(|service| has_unsaved_state(service) && !service.leases.checkpoints().is_empty())
        {
            tracing::warn!(broker = %context.label,
                "stopped acting as master with POP messages in flight; some acknowledged messages may be redelivered");
        }
        let unsent_responses = self.service.take().into_iter().flat_map(|service| service.write_buffer.responses);
        effects.extend(
            unsent_responses.map(|(to, _)| PopEffect::Reply { to, response: not_loaded_error().to_response() }),
        );
    }

    /// Returns the next time at which POP has work to do even if no event occurs.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let service = self.service.as_ref().and_then(|service| service.next_deadline());
        let deferred = self.deferred_requests.front().map(|deferred| deferred.deadline);
        // Admin changes are due at once if the service has replayed the revive topic.
        let admin_changes = (self.leases().is_some() && !self.admin_changes.is_empty()).then_some(Moment(0));
        [service, self.paused_until, deferred, admin_changes, self.admin_responses.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(crate) fn service_by_id(&mut self, id: u64) -> Option<&mut PopService> {
        self.service.as_deref_mut().filter(|service| service.id == id)
    }

    /// Starts, stops or restarts the service to match the broker's role. `serves_consumers` says whether the broker
    /// delivers messages now, as a master or an acting master.
    pub(crate) fn apply_role(&mut self, serves_consumers: bool, cx: &mut Context<'_>) {
        let can_write = !cx.broker.is_slave();
        if self.service.as_ref().is_some_and(|service| !serves_consumers || service.can_write != can_write) {
            self.stop_service(cx.broker, cx.effects);
        }
        self.paused_until.take_if(|until| *until <= cx.broker.time.steady);
        if !serves_consumers {
            self.admin_changes.clear();
        } else if self.service.is_none() && self.paused_until.is_none() {
            self.runs_started += 1;
            self.service = Some(Box::new(PopService::start(self.runs_started, cx)));
        }
    }

    /// Handles the requests that waited for the replay of the revive topic, or fails them once their deadline has
    /// passed.
    pub(crate) fn serve_deferred(&mut self, cx: &mut Context<'_>) {
        let mut service = self.service.as_mut().filter(|service| service.is_replay_complete);
        let (is_replay_complete, now) = (service.is_some(), cx.broker.time.steady);
        while let Some(DeferredRequest { request_id: to, client, command, .. }) =
            self.deferred_requests.pop_front_if(|deferred| is_replay_complete || deferred.deadline <= now)
        {
            let result = service
                .as_mut()
                .ok_or_else(not_loaded_error)
                .and_then(|service| service.handle_request(to, &client, &command, cx));
            cx.effects.extend(result.err().map(|error| PopEffect::Reply { to, response: error.to_response() }));
        }
    }
}

//! The interface between POP and the rest of the broker. The broker's role decides whether the POP service runs, and
//! POP responses wait for durability like other responses.
//!
//! A *scan* is a store read that runs outside the broker's actor. The service's `write_buffer` collects a turn's
//! responses and revive records (checkpoints and acks). Each start of the service is a new *run* with its own id, and
//! the service is *loaded* once it has replayed the revive topic. A *lease* is the state of one in-flight message.

pub(crate) mod admin;
pub(crate) mod assignment;
mod retry_transfer;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::{Appended, PinSearch};

use crate::basics::context::BrokerContext;
use crate::basics::durability::Durability;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};
use crate::features::ha::HaState;
use crate::features::pop::retry_transfer::Stage;
use crate::features::pop::revive::needed_log_start;
use crate::features::pop::revive_log_reader::ReviveLogReader;
use crate::features::pop::service::{RETRY_MILLIS, not_loaded_error};
use crate::features::pop::{
    AppendPurpose, BrokerProgress, Context, DeferredRequest, PopAppendTag, PopEffect, PopScanResult, PopState,
    replica_pin,
};
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::responses::{GatedBatch, PendingResponses, ResponseGate};
use crate::messages::action::{Action, AfterAppend};
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;
use crate::tables::metrics::stats::Stats;
use crate::tables::offsets::ConsumerOffsets;

/// How long a request waits for the revive topic to be replayed. This is shorter than the clients' request timeout.
const DEFERRED_TIMEOUT_MILLIS: i64 = 1_500;

/// Maximum number of requests that wait for the revive topic to be replayed.
const DEFERRED_REQUESTS_MAX: usize = 10_000;

/// The POP state, and the other parts of the broker that POP uses.
pub(crate) struct PopHandler<'a> {
    pub pop: &'a mut PopState,
    pub metadata: &'a mut Metadata,
    pub consumer_state: &'a mut ConsumerState,
    pub clients: &'a Clients,
    pub stats: &'a mut Stats,
    pub responses: &'a PendingResponses,
    pub ha: &'a HaState,
    pub context: &'a BrokerContext,
}

impl PopHandler<'_> {
    /// Returns the POP state and, separately, the context that its methods take.
    fn split<'a>(&'a mut self, actions: &'a mut Vec<Action>) -> (&'a mut PopState, Context<'a>) {
        let PopHandler { pop, metadata, consumer_state, clients, stats, context, .. } = self;
        let ConsumerState { offsets, filters, group_filters, throttles, .. } = consumer_state;
        (
            pop,
            Context {
                broker: context,
                metadata,
                clients,
                offsets,
                filters,
                group_filters,
                throttles,
                stats,
                effects: actions,
            },
        )
    }

    /// Accepts a POP request. Its response is produced by `run_maintenance`, in this turn or a later one.
    pub(crate) fn handle_request(
        &mut self,
        request_id: RequestId,
        client: &Client,
        command: &mut Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        if !self.ha.may_start_deliveries(self.context) {
            return Err(Error::PopOnSlave { broker: self.context.identity.name.clone() });
        }
        let (pop, mut cx) = self.split(actions);
        match &mut pop.service {
            Some(service) if service.is_replay_complete => {
                // An acting master may already have handed its POP state over to the returning master. This request may
                // change that state, so the handover no longer counts as complete.
                service.is_handed_over = false;
                service.handle_request(request_id, client, command, &mut cx)
            }
            _ if pop.deferred_requests.len() >= DEFERRED_REQUESTS_MAX => Err(not_loaded_error()),
            _ => {
                let deadline = cx.broker.time.steady.plus(DEFERRED_TIMEOUT_MILLIS);
                pop.deferred_requests.push_back(DeferredRequest {
                    request_id,
                    client: client.clone(),
                    command: std::mem::take(command),
                    deadline,
                });
                Ok(())
            }
        }
    }

    /// Passes the result of a store scan to the run of the POP service that started it.
    pub(crate) fn on_scan_result(&mut self, result: PopScanResult, actions: &mut Vec<Action>) {
        let (pop, mut cx) = self.split(actions);
        if let Some(service) = pop.service_by_id(result.run_id) {
            service.on_scan_result(result.output, &mut cx);
        }
    }

    /// Applies the effects of this turn's requests and scans, and handles deadlines that have passed. Returns the
    /// responses of the turn, or `None` if the service had no turn to finish.
    pub(crate) fn run_maintenance(&mut self, actions: &mut Vec<Action>) -> Option<GatedBatch> {
        let serves_consumers = self.ha.performs_master_duties(self.context);
        let (pop, mut cx) = self.split(actions);
        pop.apply_role(serves_consumers, &mut cx);
        if let Some(service) = &mut pop.service {
            service.read_revive_log(&mut cx);
            // The order info is the state of ordered pops in Java's format (`consumerOrderInfo.json`).
            if let Some(content) = pop.order_info_to_import.take_if(|_| service.is_replay_complete) {
                service.import_order_info(&content, &cx);
            }
            service.retry_transfers.start_search_if_due(cx.broker.time.steady);
            // Apply the POP records that acting masters have handed over to this master.
            if service.is_replay_complete && !pop.handovers.is_empty() {
                std::mem::take(&mut pop.handovers)
                    .into_values()
                    .flatten()
                    .for_each(|record| service.apply_handover_record(record, &mut cx));
            }
        }
        pop.serve_deferred(&mut cx);
        if pop
            .service
            .as_ref()
            .is_none_or(|service| !service.is_replay_complete || service.is_idle() && pop.admin_changes.is_empty())
        {
            return None;
        }
        let broker_progress = self.broker_progress();
        let (PopState { service: Some(service), admin_changes, .. }, mut cx) = self.split(actions) else {
            return None;
        };
        service.finish_turn(admin_changes, broker_progress, &mut cx);
        // Even responses without a record of their own wait until the earlier POP records are durable. For example, a
        // duplicate ack writes no record, but must not succeed before the record of the first ack is durable.
        let (responses, is_already_durable) = (
            std::mem::take(&mut service.write_buffer.responses),
            service.write_buffer.end <= broker_progress.respondable_end,
        );
        // The responses are held until the commit log is durable up to `end`, so 0 releases them at once.
        let end = if is_already_durable { PhysicalOffset(0) } else { self.context.view.log_range().1 };
        self.transfer_retries(actions);
        Some(after_durable(self.ha, self.context, responses, end))
    }

    fn transfer_retries(&mut self, actions: &mut Vec<Action>) {
        let PopHandler { pop, metadata, consumer_state, clients, stats, ha, context, .. } = self;
        let Some(service) = pop.service.as_deref_mut().filter(|service| service.retry_transfers.is_ready()) else {
            return;
        };
        if !service.can_write || service.is_stopping || !ha.may_deliver_delayed(context) {
            service.retry_transfers.stage = Stage::Idle;
            return;
        }
        let ConsumerState { offsets, filters, group_filters, throttles, pending_pulls, .. } = consumer_state;
        let cx = Context {
            broker: context,
            metadata,
            clients,
            offsets,
            filters,
            group_filters,
            throttles,
            stats,
            effects: actions,
        };
        retry_transfer::Transfer { service, consumers: &clients.consumers, pending_pulls, cx }.advance();
    }

    /// Handles the result of an append that the POP service requested. Returns the responses that waited for it, unless
    /// it failed.
    pub(crate) fn on_appended(
        &mut self,
        tag: PopAppendTag,
        result: Result<Appended, Error>,
        actions: &mut Vec<Action>,
    ) -> Option<GatedBatch> {
        let (pop, mut cx) = self.split(actions);
        match (tag.purpose, pop.service_by_id(tag.run_id), result) {
            (AppendPurpose::ReviveRecord { queue, responses }, Some(service), Ok(appended)) => {
                if let Some(queue) = queue {
                    service.revive_log.on_appended(queue, appended.queue_offset);
                }
                service.write_buffer.on_appended(appended.end, &responses);
                return Some(after_durable(self.ha, self.context, responses, appended.end));
            }
            (AppendPurpose::ReviveRecord { responses, .. }, service, result) => {
                // The append failed, or the run of the service that requested it has ended.
                let error = result.err().unwrap_or_else(not_loaded_error);
                if service.is_some() {
                    tracing::warn!(broker = %cx.broker.label, %error, "cannot write POP checkpoints and acks; restarting the POP service from the state in the commit \
                         log");
                    pop.stop_service(cx.broker, cx.effects);
                    pop.paused_until = Some(cx.broker.time.steady.plus(RETRY_MILLIS));
                }
                actions
                    .extend(responses.into_iter().map(|(to, _)| Action::Reply { to, response: error.to_response() }));
            }
            (AppendPurpose::RetryCopy { id, lease, topic }, Some(service), result) => {
                service.on_retry_appended(id, lease, &topic, result, &mut cx)
            }
            // An in-flight message was copied because retention is about to delete its commit log file.
            (AppendPurpose::RetentionCopy { id, lease }, Some(service), result) => {
                service.on_retention_copy_appended(id, lease, result, &cx)
            }
            (AppendPurpose::RetryTransfer { offsets }, Some(service), result) => {
                let result = result.map(|appended| appended.end).map_err(|error| error.to_string());
                service.retry_transfers.on_copied(offsets, result, cx.broker);
            }
            (_, None, _) => {}
        }
        None
    }

    fn broker_progress(&self) -> BrokerProgress {
        let view = &self.context.view;
        let respondable_end = durable_offset_for(self.ha, self.context, response_durability(self.ha, self.context));
        BrokerProgress {
            // On a slave that acts as master, commits of POP offsets do not wait for the commit log to become durable.
            durable_end: if self.context.is_slave() {
                PhysicalOffset(i64::MAX)
            } else {
                self.ha.durable_end_offset(self.context).min(respondable_end)
            },
            respondable_end,
            has_waiters: !self.responses.waiters.is_empty(),
            timers_fired_until: view.timers_delivered_until().min(self.context.time.wall),
        }
    }
}

/// Returns the lowest commit log offset that retention must keep for in-flight messages.
pub(crate) fn retention_pin(
    pop: &PopState,
    offsets: &ConsumerOffsets,
    ha: &HaState,
    context: &BrokerContext,
) -> Option<PhysicalOffset> {
    let Some(service) = pop.service.as_ref().filter(|service| service.is_replay_complete) else {
        // A broker that is still loading the service does not know which messages are in flight, so it keeps the whole
        // log. Any other broker relies on `retention_pin_search`.
        let is_loading = ha.performs_master_duties(context);
        let has_unfinished_revive_records =
            || ReviveLogReader::new(context).has_unfinished_records(&context.view, offsets);
        return (is_loading && has_unfinished_revive_records()).then_some(PhysicalOffset(0));
    };
    let checkpoints = service.leases.checkpoints().values();
    let in_flight = checkpoints.filter_map(|checkpoint| needed_log_start(checkpoint, &context.view));
    in_flight.chain(service.offset_commits.retention_pin()).min()
}

/// Returns the search for in-flight messages that retention must run before it deletes files, if this broker does not
/// track those messages itself.
pub(crate) fn retention_pin_search(
    offsets: &ConsumerOffsets,
    ha: &HaState,
    context: &BrokerContext,
) -> Option<PinSearch> {
    if ha.performs_master_duties(context) {
        return None;
    }
    replica_pin::search(context, offsets)
}

/// Makes responses wait until the commit log is durable up to the offset `end`.
fn after_durable(
    ha: &HaState,
    context: &BrokerContext,
    responses: Vec<(RequestId, Command)>,
    end: PhysicalOffset,
) -> GatedBatch {
    let gate = if responses.is_empty() {
        ResponseGate::Immediate
    } else {
        best_effort_gate(ha, context, response_durability(ha, context), end)
    };
    GatedBatch { responses, gate }
}

/// Returns the gate that opens once the commit log has reached `durability` up to the offset `end`.
fn best_effort_gate(
    ha: &HaState,
    context: &BrokerContext,
    durability: Durability,
    end: PhysicalOffset,
) -> ResponseGate {
    if durable_offset_for(ha, context, durability) >= end {
        ResponseGate::Immediate
    } else {
        ResponseGate::BestEffort { durability, end }
    }
}

/// Returns the durability that responses to consumers wait for. It is the same as for a send, except that replication
/// is not awaited while the slaves are offline or far behind, so that consumers can continue.
pub(crate) fn response_durability(ha: &HaState, context: &BrokerContext) -> Durability {
    let local_only = Durability { flush: context.waits_for_flush(), ..Durability::default() };
    let gap_max = context.config.replication.max_gap_not_in_sync;
    let is_within_gap =
        |replicated_end: PhysicalOffset| replicated_end.0 > 0 && context.view.log_range().1 - replicated_end < gap_max;
    ha.required_durability(context)
        .ok()
        .filter(|durability| is_within_gap(ha.replicated_offset(durability.replicas)))
        .unwrap_or(local_only)
}

/// Returns the offset up to which the commit log is as flushed, replicated and committed as `durability` requires.
fn durable_offset_for(ha: &HaState, context: &BrokerContext, durability: Durability) -> PhysicalOffset {
    let view = &context.view;
    let replicated_end = ha.replicated_offset(durability.replicas);
    [durability.flush.then(|| view.flushed()), durability.commit.then(|| view.dispatched())]
        .into_iter()
        .flatten()
        .fold(replicated_end, Ord::min)
}

impl From<PopEffect> for Action {
    fn from(effect: PopEffect) -> Action {
        match effect {
            PopEffect::Reply { to, response } => Action::Reply { to, response },
            PopEffect::ReadQueues(scan) => Action::Scan(scan),
            PopEffect::Fetch(scan) => Action::Scan(scan),
            PopEffect::ReadMessagesToCopy(scan) => Action::Scan(scan),
            PopEffect::ReadRetries(scan) => Action::Scan(scan),
            PopEffect::ReadReviveLog(scan) => Action::Scan(scan),
            PopEffect::Append { messages, tag } => Action::Append { messages, then: AfterAppend::Pop(tag) },
        }
    }
}

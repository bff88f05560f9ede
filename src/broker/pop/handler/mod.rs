//! The interface between POP and the rest of the broker. The broker's role decides whether the POP service runs, and
//! POP responses wait for durability like other responses.
//!
//! A *scan* is a store read that runs outside the broker's actor. The service's `write_buffer` collects a turn's
//! responses and revive records (checkpoints and acks). Each start of the service is a new *run* with its own id, and
//! the service is *loaded* once it has replayed the revive topic. A *lease* is the state of one in-flight message.

pub(crate) mod admin;
pub mod assignment;

use super::PopEffect;
use super::replica_pin;
use super::revive::needed_log_start;
use super::revive_log_reader::ReviveLogReader;
use super::service::RETRY_MILLIS;
use super::service::not_loaded_error;
use super::{AppendPurpose, BrokerProgress, Context, DeferredRequest, PopAppendTag, PopScanResult, PopState};
use crate::broker::engine::action::{Action, AfterAppend};
use crate::broker::engine::consumption::ConsumerState;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::{Client, RequestId};
use crate::broker::error::Error;
use crate::broker::ha::dledger::handler::metadata::append_metadata_changes;
use crate::broker::responses::waiters::Durability;
use crate::broker::responses::{GatedResponse, ResponseGate};
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;
use crate::store::{Appended, PinSearch};

/// How long a request waits for the revive topic to be replayed. This is shorter than the clients' request timeout.
const DEFERRED_TIMEOUT_MILLIS: i64 = 1_500;

/// Maximum number of requests that wait for the revive topic to be replayed.
const DEFERRED_REQUESTS_MAX: usize = 10_000;

/// Borrows the POP state and, separately, the other parts of the broker that it needs.
fn split_core<'a>(core: &'a mut Core, actions: &'a mut Vec<Action>) -> (&'a mut PopState, Context<'a>) {
    let Core { pop, context, metadata, consumer_state: ConsumerState { offsets, filters, .. }, stats, .. } = core;
    (pop, Context { broker: context, metadata, offsets, filters, stats, effects: actions })
}

/// Accepts a POP request. Its response is produced by `run_maintenance`, in this turn or a later one.
pub fn handle_request(
    core: &mut Core,
    request_id: RequestId,
    client: &Client,
    command: &mut Command,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    if !core.ha.may_start_deliveries(&core.context) {
        return Err(Error::PopOnSlave { broker: core.context.identity.name.clone() });
    }
    let (pop, mut cx) = split_core(core, actions);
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
pub fn on_scan_result(core: &mut Core, result: PopScanResult, actions: &mut Vec<Action>) {
    let (pop, mut cx) = split_core(core, actions);
    if let Some(service) = pop.service_by_id(result.run_id) {
        service.on_scan_result(result.output, &mut cx);
    }
}

/// Applies the effects of this turn's requests and scans, and handles deadlines that have passed.
pub fn run_maintenance(core: &mut Core, actions: &mut Vec<Action>) {
    let (serves_consumers, first_new_action) = (core.ha.performs_master_duties(&core.context), actions.len());
    let (pop, mut cx) = split_core(core, actions);
    pop.apply_role(serves_consumers, &mut cx);
    if let Some(service) = &mut pop.service {
        service.read_revive_log(&mut cx);
        // The order info is the state of ordered pops in Java's format (`consumerOrderInfo.json`).
        if let Some(content) = pop.order_info_to_import.take_if(|_| service.is_replay_complete) {
            service.import_order_info(&content, &cx);
        }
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
        return;
    }
    let broker_progress = broker_progress(core);
    let (PopState { service: Some(service), admin_changes, .. }, mut cx) = split_core(core, actions) else {
        return;
    };
    service.finish_turn(admin_changes, broker_progress, &mut cx);
    // Even responses without a record of their own wait until the earlier POP records are durable. For example, a
    // duplicate ack writes no record, but must not succeed before the record of the first ack is durable.
    let (responses, is_already_durable) = (
        std::mem::take(&mut service.write_buffer.responses),
        service.write_buffer.end <= broker_progress.respondable_end,
    );
    // The responses are held until the commit log is durable up to `end`, so 0 releases them at once.
    let end = if is_already_durable { PhysicalOffset(0) } else { core.context.view.log_range().1 };
    respond_after_durable(core, responses, end, actions);
    // POP may have created groups or retry topics, which a DLedger leader must append to its log.
    append_metadata_changes(
        &mut core.metadata,
        &core.ha,
        &core.context,
        core.context.time.wall,
        first_new_action,
        actions,
    );
}

/// Handles the result of an append that the POP service requested.
pub fn on_appended(core: &mut Core, tag: PopAppendTag, result: Result<Appended, Error>, actions: &mut Vec<Action>) {
    let (pop, mut cx) = split_core(core, actions);
    match (tag.purpose, pop.service_by_id(tag.run_id), result) {
        (AppendPurpose::ReviveRecord { queue, responses }, Some(service), Ok(appended)) => {
            if let Some(queue) = queue {
                service.revive_log.on_appended(queue, appended.queue_offset);
            }
            service.write_buffer.on_appended(appended.end, &responses);
            respond_after_durable(core, responses, appended.end, actions);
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
            actions.extend(responses.into_iter().map(|(to, _)| Action::Reply { to, response: error.to_response() }));
        }
        (AppendPurpose::RetryCopy { id, lease, topic }, Some(service), result) => {
            service.on_retry_appended(id, lease, &topic, result, &mut cx)
        }
        // An in-flight message was copied because retention is about to delete its commit log file.
        (AppendPurpose::RetentionCopy { id, lease }, Some(service), result) => {
            service.on_retention_copy_appended(id, lease, result, &cx)
        }
        (AppendPurpose::RetryCopy { .. } | AppendPurpose::RetentionCopy { .. }, None, _) => {}
    }
}

/// Returns the lowest commit log offset that retention must keep for in-flight messages.
pub fn retention_pin(core: &Core) -> Option<PhysicalOffset> {
    let Some(service) = core.pop.service.as_ref().filter(|service| service.is_replay_complete) else {
        // A broker that is still loading the service does not know which messages are in flight, so it keeps the whole
        // log. Any other broker relies on `retention_pin_search`.
        let is_loading = core.ha.performs_master_duties(&core.context);
        let has_unfinished_revive_records = || {
            ReviveLogReader::new(&core.context).has_unfinished_records(&core.context.view, &core.consumer_state.offsets)
        };
        return (is_loading && has_unfinished_revive_records()).then_some(PhysicalOffset(0));
    };
    let checkpoints = service.leases.checkpoints().values();
    let in_flight = checkpoints.filter_map(|checkpoint| needed_log_start(checkpoint, &core.context.view));
    in_flight.chain(service.offset_commits.retention_pin()).min()
}

/// Returns the search for in-flight messages that retention must run before it deletes files, if this broker does not
/// track those messages itself.
pub fn retention_pin_search(core: &Core) -> Option<PinSearch> {
    if core.ha.performs_master_duties(&core.context) {
        return None;
    }
    replica_pin::search(&core.context, &core.consumer_state.offsets)
}

fn respond_after_durable(
    core: &mut Core,
    responses: Vec<(RequestId, Command)>,
    end: PhysicalOffset,
    actions: &mut Vec<Action>,
) {
    if !responses.is_empty() {
        let durability = response_durability(core);
        respond_with_durability(core, responses, (durability, end), actions);
    }
}

/// Sends the responses once the commit log has reached `durability` up to the offset `end`.
fn respond_with_durability(
    core: &mut Core,
    responses: Vec<(RequestId, Command)>,
    (durability, end): (Durability, PhysicalOffset),
    actions: &mut Vec<Action>,
) {
    let gate = if durable_offset_for(core, durability) >= end {
        ResponseGate::Immediate
    } else {
        ResponseGate::BestEffort { durability, end }
    };
    for (to, response) in responses {
        if matches!(gate, ResponseGate::BestEffort { .. }) && !response.body.is_empty() {
            // Count the waiting response towards its connection's limit of outbound bytes.
            actions.push(Action::ChargeResponse { to, bytes: response.body.len() });
        }
        core.respond(to, GatedResponse { response, gate }, actions);
    }
}

/// Returns the durability that POP responses wait for. It is the same as for a send, except that replication is not
/// awaited while the slaves are offline or far behind, so that consumers can continue.
fn response_durability(core: &Core) -> Durability {
    let local_only = Durability { flush: core.context.waits_for_flush(), ..Durability::default() };
    let gap_max = core.context.config.replication.max_gap_not_in_sync;
    let is_within_gap = |replicated_end: PhysicalOffset| {
        replicated_end.0 > 0 && core.context.view.log_range().1 - replicated_end < gap_max
    };
    let wait_store_ok = true;
    core.ha
        .required_durability(&core.context, wait_store_ok)
        .ok()
        .filter(|durability| is_within_gap(core.ha.replicated_offset(durability.replicas)))
        .unwrap_or(local_only)
}

/// Returns the offset up to which the commit log is as flushed, replicated and committed as `durability` requires.
fn durable_offset_for(core: &Core, durability: Durability) -> PhysicalOffset {
    let view = &core.context.view;
    let replicated_end = core.ha.replicated_offset(durability.replicas);
    [durability.flush.then(|| view.flushed()), durability.commit.then(|| view.dispatched())]
        .into_iter()
        .flatten()
        .fold(replicated_end, Ord::min)
}

fn broker_progress(core: &Core) -> BrokerProgress {
    let (view, respondable_end) = (&core.context.view, durable_offset_for(core, response_durability(core)));
    BrokerProgress {
        // On a slave that acts as master, commits of POP offsets do not wait for the commit log to become durable.
        durable_end: if core.context.is_slave() {
            PhysicalOffset(i64::MAX)
        } else {
            core.ha.durable_end_offset(&core.context).min(respondable_end)
        },
        respondable_end,
        has_waiters: !core.responses.waiters.is_empty(),
        timers_fired_until: view.timers_delivered_until().min(core.context.time.wall),
    }
}

impl From<PopEffect> for Action {
    fn from(effect: PopEffect) -> Action {
        match effect {
            PopEffect::Reply { to, response } => Action::Reply { to, response },
            PopEffect::Scan(scan) => Action::Scan(scan),
            PopEffect::Append { messages, tag } => Action::Append { messages, then: AfterAppend::Pop(tag) },
        }
    }
}

//! Holds the response to an offset reset, or to the deletion of a topic or group, until the operation's effects on POP
//! consumers are durable in the commit log.
//!
//! The POP service tracks in-flight messages, and gets a new id each time it starts. Success is reported only if the
//! service that applied the operation is still running, because a stopped service may not have written its records.
//! The service's *write buffer* writes its checkpoints and acks to the revive topic.

use super::durable_offset_for;
use super::respond_with_durability;
use super::response_durability;
use crate::broker::engine::action::Action;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::RequestId;
use crate::broker::error::Error;
use crate::broker::metadata::persistence::MetadataFile;
use crate::broker::pop::admin_responses::{HeldResponse, PendingAdminRequest};
use crate::broker::pop::revive_log_reader::ReviveLogReader;
use crate::broker::responses::{GatedResponse, ResponseGate};
use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;

/// How long a response waits for the operation's records to be appended. Admin tools time out after 5 s.
const APPEND_TIMEOUT_MILLIS: i64 = 1_500;

/// Registers a request whose response must pass through [`hold_response`].
///
/// # Errors
/// [`Error::Busy`] if there may be popped, unacknowledged messages whose redelivery this master cannot cancel
/// now. That is the case while the master is pre-online, or while Controller mode forbids it to write (it is fenced).
pub fn register_for_held_response(core: &mut Core, request_id: RequestId) -> Result<(), Error> {
    if !core.ha.performs_master_duties(&core.context) {
        if !core.context.is_slave()
            && ReviveLogReader::new(&core.context)
                .has_unfinished_records(&core.context.view, &core.consumer_state.offsets)
        {
            let reason = "this broker does not serve consumers now, and messages may be in flight; try again";
            return Err(Error::Busy { reason: reason.to_owned() });
        }
        return Ok(());
    }
    // The id of the running POP service or, if none is running, of the service that starts next.
    let run_id = core.pop.runs_started + u64::from(core.pop.service.is_none());
    // The files that must be saved before the response. A DLedger group records these changes in its log instead.
    let unsaved_files = match core.ha.dledger_member() {
        Some(_) => Vec::new(),
        None => vec![MetadataFile::offsets(&core.context.config.store), MetadataFile::Groups, MetadataFile::Topics],
    };
    core.pop.admin_responses.add_pending(request_id, PendingAdminRequest { run_id, unsaved_files });
    // Save the offsets now, so that they are written together with the other tables.
    core.responses.metadata_writes.make_offsets_due(core.context.time.steady, &core.context.config);
    Ok(())
}

/// Holds the response to a request that `register_for_held_response` registered, instead of letting the broker send it
/// now. Returns the response if it should be sent at once, because it is an error or the request was not registered.
pub fn hold_response(core: &mut Core, request_id: RequestId, response: Command) -> Option<Command> {
    let pending = core.pop.admin_responses.take_pending(request_id).filter(|_| response.code == response::SUCCESS);
    let Some(PendingAdminRequest { run_id, mut unsaved_files }) = pending else { return Some(response) };
    // Wait for one unsaved file at a time. After that file is written, the response passes through this function again.
    while let Some(file) = unsaved_files.pop() {
        if !core.is_saved(file) {
            core.responses.metadata_writes.respond_after_next_write(file, request_id, response);
            core.pop.admin_responses.add_pending(request_id, PendingAdminRequest { run_id, unsaved_files });
            return None;
        }
    }
    let now = core.context.time.steady;
    // Make a DLedger leader append the changed consumer offsets to its log at once.
    core.ha.next_offsets_record_at = now;
    core.pop.admin_responses.hold(HeldResponse {
        request_id,
        response,
        run_id,
        held_since: now,
        offsets_mark: core.consumer_state.offsets.mark_current_changes(),
        recheck_at: now,
    });
    None
}

/// Releases the held responses whose records are in the commit log, and replaces the others with a busy error once they
/// have waited for `APPEND_TIMEOUT_MILLIS`. Runs at the end of a turn (one batch of events in the broker's actor),
/// after its last append.
pub fn release_responses(core: &mut Core, actions: &mut Vec<Action>) {
    for held in core.pop.admin_responses.take_held() {
        let are_offsets_logged = core.consumer_state.offsets.is_logged(held.offsets_mark);
        let service =
            core.pop.service.as_ref().filter(|service| service.id == held.run_id && service.is_replay_complete);
        // The operation's records are in the log once the service has applied all queued admin changes and the changed
        // consumer offsets are logged.
        let service_if_applied = service.filter(|_| core.pop.admin_changes.is_empty() && are_offsets_logged);
        let deadline = held.held_since.plus(APPEND_TIMEOUT_MILLIS);
        match service_if_applied.map(|service| service.write_buffer.end) {
            Some(pop_records_end) => respond_when_durable(core, held, pop_records_end, actions),
            None if core.context.time.steady < deadline => {
                core.pop.admin_responses.hold(HeldResponse { recheck_at: deadline, ..held })
            }
            None => {
                let reason = "the change may not apply to messages in flight yet, repeat the request".to_owned();
                actions.push(Action::Reply { to: held.request_id, response: Error::Busy { reason }.to_response() });
            }
        }
    }
}

/// Sends a held response once its records are durable. The POP records end at `pop_records_end`. A DLedger member does
/// not track where its consumer offset records end, so it waits for the whole log.
fn respond_when_durable(
    core: &mut Core,
    held: HeldResponse,
    pop_records_end: PhysicalOffset,
    actions: &mut Vec<Action>,
) {
    let (mut durability, log_end) = (response_durability(core), core.context.view.log_range().1);
    // Unlike a POP request, the operation fails if its records do not reach the slaves that a message needs.
    let wait_store_ok = true;
    let required = core.ha.required_durability(&core.context, wait_store_ok).ok();
    let required_slaves =
        required.filter(|_| !core.is_new_master_without_slaves()).map_or(0, |required| required.replicas);
    let operation_end = pop_records_end.max(core.metadata.pending_tombstones.latest_end().min(log_end));
    let required_end = if core.ha.dledger_member().is_some() { log_end } else { operation_end };
    // Flush even with ASYNC_FLUSH. The changed tables are already on disk, and a crash that lost only the log records
    // would bring back the old checkpoints and undo the operation.
    if !durability.commit && core.context.view.flushed() < required_end {
        durability.flush = true;
        actions.push(Action::FlushLog);
    }
    if required_slaves > 0 && core.ha.replicated_offset(required_slaves) < log_end {
        durability.replicas = required_slaves;
        durability.flush &= core.context.view.flushed() < log_end;
        let gate = ResponseGate::Stored { durability, end: log_end };
        return core.respond(held.request_id, GatedResponse { response: held.response, gate }, actions);
    }
    // Offset 0 means that the response need not wait. Otherwise it waits for `log_end` rather than `required_end`,
    // because the queue of waiting responses must stay sorted by offset.
    let awaited_offset = if durable_offset_for(core, durability) >= required_end { PhysicalOffset(0) } else { log_end };
    respond_with_durability(core, vec![(held.request_id, held.response)], (durability, awaited_offset), actions);
}

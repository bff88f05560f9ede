//! Holds the response to an offset reset, or to the deletion of a topic or group, until the operation's effects on POP
//! consumers are durable in the commit log.
//!
//! The POP service tracks in-flight messages, and gets a new id each time it starts. Success is reported only if the
//! service that applied the operation is still running, because a stopped service may not have written its records.
//! The service's *write buffer* writes its checkpoints and acks to the revive topic.

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::{best_effort_gate, durable_offset_for, response_durability};
use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::RequestId;
use crate::features::ha::HaState;
use crate::features::pop::PopState;
use crate::features::pop::admin_responses::{HeldResponse, PendingAdminRequest};
use crate::features::pop::revive_log_reader::ReviveLogReader;
use crate::features::responses::{GatedReply, GatedResponse, ResponseGate};
use crate::handlers::responses::TableStatus;
use crate::messages::action::Action;
use crate::tables::metadata::persistence::{MetadataFile, MetadataWrites};

/// How long a response waits for the operation's records to be appended. Admin tools time out after 5 s.
const APPEND_TIMEOUT_MILLIS: i64 = 1_500;

/// The state that decides when the response to a reset or deletion may be sent.
pub(crate) struct HeldAdminResponses<'a> {
    pub pop: &'a mut PopState,
    pub metadata_writes: &'a mut MetadataWrites,
    pub ha: &'a mut HaState,
    pub context: &'a BrokerContext,
    pub tables: TableStatus<'a>,
}

impl HeldAdminResponses<'_> {
    /// Registers a request whose response must pass through `hold`.
    ///
    /// # Errors
    /// [`Error::Busy`] if there may be popped, unacknowledged messages whose redelivery this master cannot cancel
    /// now. That is the case while the master is pre-online, or while Controller mode forbids it to write (it is
    /// fenced).
    pub(crate) fn register(&mut self, request_id: RequestId) -> Result<(), Error> {
        if !self.ha.performs_master_duties(self.context) {
            if !self.context.is_slave()
                && ReviveLogReader::new(self.context)
                    .has_unfinished_records(&self.context.view, &self.tables.consumer_state.offsets)
            {
                let reason = "this broker does not serve consumers now, and messages may be in flight; try again";
                return Err(Error::Busy { reason: reason.to_owned() });
            }
            return Ok(());
        }
        // The id of the running POP service or, if none is running, of the service that starts next.
        let run_id = self.pop.runs_started + u64::from(self.pop.service.is_none());
        // The files that must be saved before the response. A DLedger group records these changes in its log instead.
        let unsaved_files = match self.ha.dledger_member() {
            Some(_) => Vec::new(),
            None => vec![MetadataFile::offsets(&self.context.config.store), MetadataFile::Groups, MetadataFile::Topics],
        };
        self.pop.admin_responses.add_pending(request_id, PendingAdminRequest { run_id, unsaved_files });
        // Save the offsets now, so that they are written together with the other tables.
        self.metadata_writes.make_offsets_due(self.context.time.steady, &self.context.config);
        Ok(())
    }

    /// Holds the response to a registered request, instead of letting the broker send it now. Returns the response if
    /// it should be sent at once, because it is an error or the request was not registered.
    pub(crate) fn hold(&mut self, request_id: RequestId, response: Command) -> Option<Command> {
        let pending = self.pop.admin_responses.take_pending(request_id).filter(|_| response.code == response::SUCCESS);
        let Some(PendingAdminRequest { run_id, mut unsaved_files }) = pending else { return Some(response) };
        // Wait for one unsaved file at a time. After that file is written, the response passes through this function
        // again.
        while let Some(file) = unsaved_files.pop() {
            if !self.tables.is_saved(self.metadata_writes, file) {
                self.metadata_writes.respond_after_next_write(file, request_id, response);
                self.pop.admin_responses.add_pending(request_id, PendingAdminRequest { run_id, unsaved_files });
                return None;
            }
        }
        let now = self.context.time.steady;
        // Make a DLedger leader append the changed consumer offsets to its log at once.
        self.ha.next_offsets_record_at = now;
        self.pop.admin_responses.hold(HeldResponse {
            request_id,
            response,
            run_id,
            held_since: now,
            offsets_mark: self.tables.consumer_state.offsets.mark_current_changes(),
            recheck_at: now,
        });
        None
    }

    /// Removes and returns the held responses, each of which must be passed to `release`. This happens at the end of a
    /// turn (one batch of events in the broker's actor), after its last append.
    pub(crate) fn take_held(&mut self) -> Vec<HeldResponse> {
        self.pop.admin_responses.take_held()
    }

    /// Returns a held response if its records are in the commit log, or a busy error once it has waited for
    /// `APPEND_TIMEOUT_MILLIS`. Otherwise holds it again.
    pub(crate) fn release(&mut self, held: HeldResponse, actions: &mut Vec<Action>) -> Option<GatedReply> {
        let are_offsets_logged = self.tables.consumer_state.offsets.is_logged(held.offsets_mark);
        let service =
            self.pop.service.as_ref().filter(|service| service.id == held.run_id && service.is_replay_complete);
        // The operation's records are in the log once the service has applied all queued admin changes and the changed
        // consumer offsets are logged.
        let service_if_applied = service.filter(|_| self.pop.admin_changes.is_empty() && are_offsets_logged);
        let deadline = held.held_since.plus(APPEND_TIMEOUT_MILLIS);
        let response = match service_if_applied.map(|service| service.write_buffer.end) {
            Some(pop_records_end) => {
                GatedResponse { response: held.response, gate: self.durability_gate(pop_records_end, actions) }
            }
            None if self.context.time.steady < deadline => {
                self.pop.admin_responses.hold(HeldResponse { recheck_at: deadline, ..held });
                return None;
            }
            None => {
                let reason = "the change may not apply to messages in flight yet, repeat the request".to_owned();
                Error::Busy { reason }.to_response().into()
            }
        };
        Some(GatedReply { to: held.request_id, response })
    }

    /// Returns the gate that opens once the records of an operation are durable. The POP records end at
    /// `pop_records_end`. A DLedger member does not track where its consumer offset records end, so it waits for the
    /// whole log.
    fn durability_gate(&self, pop_records_end: PhysicalOffset, actions: &mut Vec<Action>) -> ResponseGate {
        let mut durability = response_durability(self.ha, self.context);
        let log_end = self.context.view.log_range().1;
        // Unlike a POP request, the operation fails if its records do not reach the slaves that a message needs.
        let required = self.ha.required_durability(self.context).ok();
        let required_slaves = required
            .filter(|_| !self.ha.is_new_master_without_slaves(self.context))
            .map_or(0, |required| required.replicas);
        let operation_end = pop_records_end.max(self.tables.metadata.pending_tombstones.latest_end().min(log_end));
        let required_end = if self.ha.dledger_member().is_some() { log_end } else { operation_end };
        // Flush even with ASYNC_FLUSH. The changed tables are already on disk, and a crash that lost only the log
        // records would bring back the old checkpoints and undo the operation.
        if !durability.commit && self.context.view.flushed() < required_end {
            durability.flush = true;
            actions.push(Action::FlushLog);
        }
        if required_slaves > 0 && self.ha.replicated_offset(required_slaves) < log_end {
            durability.replicas = required_slaves;
            durability.flush &= self.context.view.flushed() < log_end;
            return ResponseGate::Stored { durability, end: log_end };
        }
        // Offset 0 means that the response need not wait. Otherwise it waits for `log_end` rather than `required_end`,
        // because the queue of waiting responses must stay sorted by offset.
        let is_durable = durable_offset_for(self.ha, self.context, durability) >= required_end;
        let awaited_offset = if is_durable { PhysicalOffset(0) } else { log_end };
        best_effort_gate(self.ha, self.context, durability, awaited_offset)
    }
}

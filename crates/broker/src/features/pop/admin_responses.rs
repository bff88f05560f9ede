//! Responses to deletions and offset resets, held until their effects on POP consumers are durable in the commit log. A
//! response is sent after these steps:
//!
//! 1. The changed topic or group table is durable. The code in `broker/features/responses/` waits for this step.
//! 2. The consumer offsets and the topic table are in their files, or in the log of a DLedger group. The topic table
//!    matters because it records which retry messages the operation has discarded (`Discard` in
//!    `tables/filter/retry.rs`).
//! 3. The broker appends acks for the affected in-flight messages to the commit log, so that they are not redelivered.
//! 4. The commit log is flushed and replicated.
//!
//! Otherwise a crash or a failover right after the response would bring back old POP checkpoints or offsets and undo
//! the operation.

use std::collections::BTreeMap;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Moment;

use crate::basics::request::RequestId;
use crate::tables::metadata::persistence::MetadataFile;

/// Admin requests that have no response yet. The broker's limit on open requests bounds their number.
#[derive(Debug, Default)]
pub(crate) struct AdminResponses {
    /// Requests that are still in step 1 or 2.
    pending: BTreeMap<RequestId, PendingAdminRequest>,
    /// Responses that wait for step 3.
    held: Vec<HeldResponse>,
}

/// The state of a request that is in step 1 or 2.
#[derive(Debug)]
pub(crate) struct PendingAdminRequest {
    /// Identifies the run of the POP service (from one start until it stops) that applies the operation. If that run
    /// ends early, the acks of step 3 may be missing from the commit log.
    pub(crate) run_id: u64,
    /// The files that must still be saved before the response is sent. The request waits for one file at a time,
    /// starting with the last in the list.
    pub(crate) unsaved_files: Vec<MetadataFile>,
}

/// The response to a request that has passed steps 1 and 2, and waits for step 3.
#[derive(Debug)]
pub(crate) struct HeldResponse {
    pub(crate) request_id: RequestId,
    pub(crate) response: Command,
    /// See `PendingAdminRequest::run_id`.
    pub(crate) run_id: u64,
    pub(crate) held_since: Moment,
    /// A token for `ConsumerOffsets::is_logged` that stands for all consumer offset changes made up to `held_since`. A
    /// DLedger leader responds only after it has appended those changes to its log.
    pub(crate) offsets_mark: u64,
    /// The time at which the response must be checked again even if no event occurs.
    pub(crate) recheck_at: Moment,
}

impl AdminResponses {
    pub(crate) fn add_pending(&mut self, request_id: RequestId, pending: PendingAdminRequest) {
        self.pending.insert(request_id, pending);
    }

    pub(crate) fn take_pending(&mut self, request_id: RequestId) -> Option<PendingAdminRequest> {
        self.pending.remove(&request_id)
    }

    pub(crate) fn hold(&mut self, held: HeldResponse) {
        self.held.push(held);
    }

    pub(crate) fn take_held(&mut self) -> Vec<HeldResponse> {
        std::mem::take(&mut self.held)
    }

    pub(crate) fn is_pending(&self, request_id: RequestId) -> bool {
        !self.pending.is_empty() && self.pending.contains_key(&request_id)
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.held.iter().map(|held| held.recheck_at).min()
    }
}

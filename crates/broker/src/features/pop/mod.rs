//! POP consumption: the broker tracks each message that it delivers to a group, and redelivers it unless it is
//! acknowledged in time (Java: `PopMessageProcessor`, `AckMessageProcessor`, `PopReviveService`).
//!
//! 1. A pop waits in `long_poll.rs`. `read_plan.rs` chooses its queues, and `reader.rs` reads them. `obstacles.rs`
//!    keeps what cannot be read from delaying the rest. `credit.rs` applies the group's rate limit, and
//!    `stops.rs` leaves a message to the members that subscribe to it.
//! 2. `delivery.rs` records each delivered message as a *lease* in `inflight/`. `ack.rs` ends or extends leases.
//! 3. `revive_log_writer.rs` writes these changes to the revive topic. The responses are sent after that write.
//! 4. `revive.rs` copies a message whose invisible time has ended to the retry topic.
//! 5. At startup, `revive_log_reader.rs` rebuilds the leases from the revive topic.
//!
//! Handling a request changes only in-memory state. The resulting records are appended in one write per *turn* (one
//! batch of events in the broker's actor), in the order given by `service.rs`. A *scan* is a store read that runs
//! outside the turn.
//!
//! `ordered_ack.rs` applies the acks of ordered pops in queue order. `timer_records.rs` matches the checkpoints and
//! acks that reach the revive topic as timer messages, which is how a Java broker writes them. `replica_pin.rs` finds
//! the messages in flight on a replica that does not run the service, so that retention keeps them.
//!
//! Invariants:
//! - All state belongs to one *run* of the POP service, which starts by reading the revive topic. A restart, a failover
//!   and a failed write all start a new run.
//! - A response waits for its records to be durable, as the response to a send does.
//! - At most one store read is in progress for each group and topic, and it serves all their waiting polls.
//! - An acting master writes nothing, and commits no offset past a delivered message that is not acknowledged. When the
//!   master returns, the acting master hands its checkpoints and acks over, and the master writes them (`handover.rs`).

mod ack;
pub(crate) mod admin_responses;
pub(crate) mod assignment;
mod credit;
mod cursors;
mod delivery;
mod handover;
pub(crate) mod inflight;
mod long_poll;
mod metrics;
mod obstacles;
mod ordered_ack;
mod read_plan;
mod reader;
pub(crate) mod replica_pin;
mod requests;
pub(crate) mod retry_transfer;
pub(crate) mod revive;
pub(crate) mod revive_log_reader;
mod revive_log_writer;
pub(crate) mod service;
mod stops;
#[cfg(test)]
mod tests;
mod timer_records;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::Append;

use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;
use crate::basics::request::{Client, RequestId};
use crate::tables::clients::Clients;
use crate::tables::filter::groups::GroupFilters;
use crate::tables::filter::sql::FilterCache;
use crate::tables::metadata::Metadata;
use crate::tables::metrics::stats::Stats;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};
use crate::tables::rate::Throttles;
use inflight::{CheckpointId, GroupQueue, Lease, LeaseTable, order_info};
use service::PopService;

/// The POP state of one broker.
#[derive(Debug, Default)]
pub(crate) struct PopState {
    /// The running POP service, or `None` while another broker serves the consumers.
    pub(crate) service: Option<Box<PopService>>,
    /// The number of times that the POP service has started. It is also the id of the latest run.
    pub(crate) runs_started: u64,
    /// After a failed write, the earliest time at which the service restarts.
    pub(crate) paused_until: Option<Moment>,
    /// Requests that wait until the revive topic is replayed, oldest first.
    pub(crate) deferred_requests: VecDeque<DeferredRequest>,
    /// Admin operations that the service has not applied yet.
    pub(crate) admin_changes: Vec<AdminChange>,
    /// Responses to admin operations, held until their effects are in the commit log.
    pub(crate) admin_responses: admin_responses::AdminResponses,
    /// The content of `consumerOrderInfo.json`, until the service has imported it.
    pub(crate) order_info_to_import: Option<Vec<u8>>,
    /// The checkpoints and acks that former acting masters have handed over, keyed by their address. They are kept
    /// until the service has applied them.
    pub(crate) handovers: BTreeMap<String, Vec<handover::HandoverRecord>>,
}

impl PopState {
    /// Creates the state of a starting broker from the content of its `consumerOrderInfo.json`, if any.
    #[must_use]
    pub(crate) fn new(order_info_to_import: Option<Vec<u8>>) -> PopState {
        PopState { order_info_to_import, ..PopState::default() }
    }

    /// Returns the content to write to `consumerOrderInfo.json` at shutdown, or `None` if no group has popped.
    #[must_use]
    pub(crate) fn export_order_info(&self, now: Millis) -> Option<Vec<u8>> {
        self.leases().filter(|leases| !leases.cursors().is_empty()).map(|leases| order_info::write(leases, now))
    }

    /// Returns the in-flight messages, if this broker serves consumers and has replayed the revive topic.
    #[must_use]
    pub(crate) fn leases(&self) -> Option<&LeaseTable> {
        self.service.as_ref().filter(|service| service.is_replay_complete).map(|service| &service.leases)
    }

    /// Notes that an operator has reset a group's offset, possibly to the same value. In-flight messages before
    /// `keep_before` stay in flight.
    pub(crate) fn on_offset_reset(
        &mut self,
        topic: &Arc<str>,
        group: &Arc<str>,
        id: QueueId,
        keep_before: QueueOffset,
    ) {
        let topic_group = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(group) };
        self.queue_admin_change(AdminChange::Reset { queue: GroupQueue { topic_group, id }, keep_before });
    }

    /// Notes that a topic was deleted. In a DLedger group, `record_offset` is the commit log offset of the deletion.
    pub(crate) fn on_topic_deleted(&mut self, topic: &Arc<str>, record_offset: Option<PhysicalOffset>) {
        self.queue_admin_change(AdminChange::TopicDeleted { topic: Arc::clone(topic), record_offset });
    }

    /// Notes that a group was deleted. `keeps_offsets` is whether its consumer offsets were left in place.
    pub(crate) fn on_group_deleted(&mut self, group: &Arc<str>, keeps_offsets: bool) {
        self.queue_admin_change(AdminChange::GroupDeleted { group: Arc::clone(group), keeps_offsets });
    }

    /// Notes that a group's offsets in one topic were deleted.
    pub(crate) fn on_offsets_deleted(&mut self, pair: &TopicGroup) {
        self.queue_admin_change(AdminChange::OffsetsDeleted(pair.clone()));
    }

    /// Returns whether `request_id` is an admin request whose response must wait until its effects on POP consumers are
    /// durable.
    #[must_use]
    pub(crate) fn must_hold_admin_response(&self, request_id: RequestId) -> bool {
        self.admin_responses.is_pending(request_id)
    }

    /// Notes that a group's offsets were overwritten with those of another group (CLONE_GROUP_OFFSET).
    pub(crate) fn on_offsets_replaced(&mut self) {
        self.queue_admin_change(AdminChange::OffsetsReplaced);
    }

    /// Queues a change even if no service is running, because the next `handler::run_maintenance` may start one. If
    /// this broker does not serve consumers, that call drops the queued changes.
    fn queue_admin_change(&mut self, change: AdminChange) {
        self.admin_changes.push(change);
    }
}

#[derive(Debug)]
pub(crate) struct DeferredRequest {
    pub(crate) request_id: RequestId,
    pub(crate) client: Client,
    pub(crate) command: Command,
    pub(crate) deadline: Moment,
}

/// An admin operation that affects POP consumers.
#[derive(Debug)]
pub(crate) enum AdminChange {
    Reset { queue: GroupQueue, keep_before: QueueOffset },
    TopicDeleted { topic: Arc<str>, record_offset: Option<PhysicalOffset> },
    GroupDeleted { group: Arc<str>, keeps_offsets: bool },
    OffsetsDeleted(TopicGroup),
    OffsetsReplaced,
}

/// The parts of the broker that POP borrows for a call.
pub(crate) struct Context<'a> {
    pub(crate) broker: &'a BrokerContext,
    pub(crate) metadata: &'a mut Metadata,
    pub(crate) clients: &'a Clients,
    pub(crate) offsets: &'a mut ConsumerOffsets,
    pub(crate) filters: &'a mut FilterCache,
    pub(crate) group_filters: &'a mut GroupFilters,
    pub(crate) throttles: &'a mut Throttles,
    pub(crate) stats: &'a mut Stats,
    pub(crate) effects: &'a mut dyn Effects<PopEffect>,
}

/// The progress of the broker's flushing, replication and timers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BrokerProgress {
    /// The commit log before this offset survives any crash or failover.
    pub(crate) durable_end: PhysicalOffset,
    /// A response whose records end at or before this offset can be sent without waiting for a flush or for replicas.
    pub(crate) respondable_end: PhysicalOffset,
    /// Whether any response is waiting for durability. A response whose wait has timed out does not count.
    pub(crate) has_waiters: bool,
    /// All timer messages that were due by this time have been delivered to their topics.
    pub(crate) timers_fired_until: Millis,
}

/// The result of a store scan that the POP service started.
#[derive(Debug)]
pub struct PopScanResult {
    /// The run of the POP service that started the scan.
    pub(crate) run_id: u64,
    pub(crate) output: ScanOutput,
}

impl PopScanResult {
    /// The bytes of messages that were read for the polls of a connection.
    #[must_use]
    pub(crate) fn response_bytes_for(&self, connection: ConnectionId) -> usize {
        if let ScanOutput::Messages(read_result) = &self.output {
            read_result.response_bytes_for(connection)
        } else {
            0
        }
    }
}

#[derive(Debug)]
pub(crate) enum ScanOutput {
    /// Records read from the revive topic.
    ReviveRecords(revive_log_reader::ReviveBatch),
    /// Messages read for waiting polls.
    Messages(reader::ReadResult),
    /// The result of repeating a read at an obstacle.
    Fetched(Box<reader::FetchResult>),
    /// Nothing was read for this topic and group, because these connections have no buffer space for responses.
    Congested(TopicGroup, Vec<ConnectionId>),
    /// In-flight messages that were read in order to append copies of them, or the reason why the read failed.
    MessagesToCopy(Result<Vec<revive::MessageToCopy>, String>),
    /// Retries that were read in order to transfer them, or the reason why the read failed.
    Retries(Result<retry_transfer::RetryBatch, String>),
}

/// Identifies the run of the POP service that requested an append, and the append's purpose.
#[derive(Debug)]
pub struct PopAppendTag {
    pub(crate) run_id: u64,
    pub(crate) purpose: AppendPurpose,
}

#[derive(Debug)]
pub(crate) enum AppendPurpose {
    /// A checkpoint, ack or offset reset record. `queue` is its queue in the revive topic, or `None` if the record is
    /// written as a timer message. The responses that wait for a turn's records are all attached to the last record, in
    /// `responses`.
    ReviveRecord { queue: Option<QueueId>, responses: Vec<(RequestId, Command)> },
    /// The copy of a message in its retry topic. It is appended between two records of the revive topic: a marker that
    /// announces the copy, and the ack that ends the lease.
    RetryCopy { id: CheckpointId, lease: Lease, topic: Arc<str> },
    /// The copy of an in-flight message whose commit log file is about to be deleted by retention.
    RetentionCopy { id: CheckpointId, lease: Lease },
    /// The copies of the retries at these offsets, for a group that has changed its kind of consumer.
    RetryTransfer { offsets: Range<QueueOffset> },
}

impl PopAppendTag {
    /// Returns whether the append is stored even while the disk is too full for sends, so that consumers can continue.
    /// The only exception is a copy to a retry topic: if that is rejected, the message stays in its queue.
    #[must_use]
    pub(crate) fn is_allowed_on_full_disk(&self) -> bool {
        !matches!(self.purpose, AppendPurpose::RetryCopy { .. } | AppendPurpose::RetryTransfer { .. })
    }
}

/// An action that the POP state asks the broker to perform.
#[derive(Debug)]
pub(crate) enum PopEffect {
    /// Respond to a request.
    Reply {
        /// The request.
        to: RequestId,
        /// Its response.
        response: Command,
    },
    /// Read messages for polls.
    ReadQueues(Arc<reader::PopRead>),
    /// Repeat a read at an obstacle, waiting for the archive if necessary.
    Fetch(Arc<reader::Fetch>),
    /// Read popped messages in order to copy them.
    ReadMessagesToCopy(Arc<revive::ReadMessagesToCopy>),
    /// Read retries in order to transfer them.
    ReadRetries(Arc<retry_transfer::ReadRetries>),
    /// Read a batch of the revive log.
    ReadReviveLog(Arc<revive_log_reader::ReviveBatchScan>),
    /// Append checkpoints, acks or the copy of a popped message to the commit log.
    Append {
        /// The records.
        messages: Append,
        /// The purpose of the records, which is returned with the result of the append.
        tag: PopAppendTag,
    },
}

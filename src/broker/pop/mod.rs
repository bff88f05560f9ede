//! POP consumption: the broker tracks each message that it delivers to a group, and redelivers it unless it is
//! acknowledged in time (Java: `PopMessageProcessor`, `AckMessageProcessor`, `PopReviveService`).
//!
//! ```text
//! pop --> long_poll.rs --> read_plan.rs --> reader.rs --> delivery.rs --> inflight/ --> revive_log_writer.rs
//! ack, change of invisible time --> ack.rs --------------------------------^ |  ^             | revive topic, response
//!                               retry topic <-- revive.rs <-- timed out -----'  '-- revive_log_reader.rs (at start)
//! ```
//!
//! The state borrows topics, offsets and the log as a `Context`. Requests only change memory. Their consequences are
//! applied once per turn with one write, in the order given by `service.rs`.
//!
//! `ordered_ack.rs` applies the acks of ordered pops in queue order. `timer_records.rs` matches the checkpoints and
//! acks that arrive through timers.
//!
//! Invariants:
//! - All state belongs to one run of the POP service, which starts by reading the log. A restart, a new leader and a
//!   failed write are therefore the same case.
//! - A response waits for its records to be durable, as a producer's does.
//! - One read at a time serves all polls of a group and topic.
//! - An acting master writes nothing, and commits no offset past a delivered message that is not acknowledged. Its
//!   master writes the missing records when it returns (`handover.rs`).

mod ack;
mod admin_responses;
mod cursors;
mod delivery;
pub(crate) mod handler;
mod handover;
pub mod inflight;
mod long_poll;
mod metrics;
mod ordered_ack;
mod read_plan;
mod reader;
pub mod request_modes;
mod requests;
mod revive;
mod revive_log_reader;
mod revive_log_writer;
mod service;
#[cfg(test)]
mod tests;
mod timer_records;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::engine::context::Turn;
use super::engine::scan::Scan;
use super::filter::sql::FilterCache;
use super::metadata::Catalogue;
use super::metrics::stats::Stats;
use super::offsets::ConsumerOffsets;
use super::offsets::TopicGroup;
use crate::broker::engine::effects::Effects;
use crate::broker::engine::request::{Client, RequestId};
use crate::protocol::command::Command;
use crate::protocol::ids::{Millis, Moment, PhysicalOffset, QueueId, QueueOffset};
use crate::remoting::ConnectionId;
use crate::store::Append;
use inflight::{CheckpointId, GroupQueue, Lease, LeaseTable, order_info};

pub use super::metrics::snapshot::PopMetrics;
use service::PopService;

/// POP at one broker.
#[derive(Debug, Default)]
pub struct PopState {
    /// None while another broker serves the consumers.
    service: Option<Box<PopService>>,
    /// Tenures so far.
    services_started: u64,
    /// After a failed write the next one begins no sooner.
    paused_until: Option<Moment>,
    /// Requests that wait until the log is read, oldest first.
    deferred_requests: VecDeque<DeferredRequest>,
    /// What operators have done since the last upkeep of a tenure.
    admin_changes: Vec<AdminChange>,
    /// The responses to those operations, until the log has their effects.
    admin_responses: admin_responses::AdminResponses,
    /// `consumerOrderInfo.json`, until a tenure has taken it over.
    order_file: Option<Vec<u8>>,
    /// What slaves have handed over, by their addresses, for as long.
    handovers: BTreeMap<String, Vec<handover::HandoverRecord>>,
}

impl PopState {
    /// Of a broker that starts with this `consumerOrderInfo.json`.
    #[must_use]
    pub fn new(order_file: Option<Vec<u8>>) -> PopState {
        PopState { order_file, ..PopState::default() }
    }

    /// What that file is to hold when the broker stops; none where nobody has popped.
    #[must_use]
    pub fn order_file(&self, now: Millis) -> Option<Vec<u8>> {
        self.leases().filter(|leases| !leases.cursors().is_empty()).map(|leases| order_info::write(leases, now))
    }

    /// The messages in flight, where consumers are served.
    #[must_use]
    pub fn leases(&self) -> Option<&LeaseTable> {
        self.service.as_ref().filter(|service| service.is_loaded).map(|service| &service.leases)
    }

    /// An operator has moved a group, maybe to where it was. Its messages in flight before `keep_before` stay in flight.
    pub fn on_offset_reset(&mut self, topic: &Arc<str>, group: &Arc<str>, id: QueueId, keep_before: QueueOffset) {
        let topic_group = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(group) };
        self.queue_admin_change(AdminChange::Reset { queue: GroupQueue { topic_group, id }, keep_before });
    }

    /// A topic was deleted.
    pub fn on_topic_deleted(&mut self, topic: &Arc<str>) {
        self.queue_admin_change(AdminChange::TopicDeleted(Arc::clone(topic)));
    }

    /// A group was deleted, with or without its offsets.
    pub fn on_group_deleted(&mut self, group: &Arc<str>, keeps_offsets: bool) {
        self.queue_admin_change(AdminChange::GroupDeleted { group: Arc::clone(group), keeps_offsets });
    }

    /// Whether the response to a request has to wait for the effects of an admin operation.
    #[must_use]
    pub fn expects_admin_response(&self, to: RequestId) -> bool {
        self.admin_responses.is_expected(to)
    }

    /// The offsets of some group are deleted or overwritten in this turn.
    pub fn on_offsets_replaced(&mut self) {
        self.queue_admin_change(AdminChange::OffsetsReplaced);
    }

    /// The tenure may begin only with the next upkeep, which drops all notices if there is to be none.
    fn queue_admin_change(&mut self, change: AdminChange) {
        self.admin_changes.push(change);
    }
}

#[derive(Debug)]
struct DeferredRequest {
    to: RequestId,
    client: Client,
    command: Command,
    deadline: Moment,
}

/// What an operator has done.
#[derive(Debug)]
enum AdminChange {
    Reset { queue: GroupQueue, keep_before: QueueOffset },
    TopicDeleted(Arc<str>),
    GroupDeleted { group: Arc<str>, keeps_offsets: bool },
    OffsetsReplaced,
}

/// What POP borrows of its broker.
struct Context<'a> {
    turn: &'a Turn,
    catalogue: &'a mut Catalogue,
    offsets: &'a mut ConsumerOffsets,
    filters: &'a mut FilterCache,
    stats: &'a mut Stats,
    effects: &'a mut dyn Effects<PopEffect>,
}

/// How far the rest of the broker has come.
#[derive(Clone, Copy, Debug)]
struct BrokerProgress {
    /// No crash and no change of leader takes the log before this.
    durable_end: PhysicalOffset,
    /// Answers wait for nothing before this.
    acknowledged_end: PhysicalOffset,
    /// Whether any answer waits; the late ones do not any more.
    has_waiters: bool,
    /// Timers that were due by then are in their topics.
    timers_fired_until: Millis,
}

/// What a scan has found.
#[derive(Debug)]
pub struct PopScanResult {
    service_id: u64,
    output: ScanOutput,
}

impl PopScanResult {
    /// The bytes of messages that were read for the polls of a connection.
    #[must_use]
    pub fn bytes_for(&self, connection: ConnectionId) -> usize {
        if let ScanOutput::Messages(read_result) = &self.output { read_result.bytes_for(connection) } else { 0 }
    }
}

#[derive(Debug)]
enum ScanOutput {
    ReviveRecords(revive_log_reader::ReviveBatch),
    Messages(reader::ReadResult),
    /// Nothing was read for this group, because these peers have no room.
    Congested(TopicGroup, Vec<ConnectionId>),
    MessagesToCopy(Result<Vec<revive::MessageToCopy>, String>),
}

/// What an append was for.
#[derive(Debug)]
pub struct PopAppendTag {
    service_id: u64,
    purpose: AppendPurpose,
}

#[derive(Debug)]
enum AppendPurpose {
    /// A record of the journal, for a queue of the revive topic or for a timer. The last one of a turn has the answers.
    Record { queue: Option<QueueId>, responses: Vec<(RequestId, Command)> },
    /// The copy of a message in its retry topic, between its announcement and the ack of its lease.
    RetryCopy { id: CheckpointId, lease: Lease, topic: Arc<str> },
    /// The copy of a message whose file retention wants.
    KeptCopy { id: CheckpointId, lease: Lease },
}

impl PopAppendTag {
    /// Whether it is stored also while the disk refuses sends: consumers go on then. A retry is given out from its place instead.
    #[must_use]
    pub fn is_essential(&self) -> bool {
        !matches!(self.purpose, AppendPurpose::RetryCopy { .. })
    }
}

/// What the POP state asks the broker to do.
#[derive(Debug)]
pub enum PopEffect {
    /// Respond to a request.
    Reply {
        /// The request.
        to: RequestId,
        /// Its response.
        response: Command,
    },
    /// Read the store outside the turn.
    Scan(Arc<dyn Scan>),
    /// Append checkpoints, acks or the copy of a popped message to the commit log.
    Append {
        /// The records.
        messages: Append,
        /// What they are for.
        tag: PopAppendTag,
    },
}

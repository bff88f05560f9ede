//! Holds each response until the condition for sending it, its `ResponseGate`, is met.
//!
//! - `Immediate`: the response is sent at once.
//! - `MetadataChanged`: it waits until enough slaves have the changed topics, groups or offsets, and then until the
//!   metadata file is saved. It fails if the slaves that a message needs do not confirm the change in time.
//! - `Stored`: it waits until the commit log is flushed, replicated or committed, and then until the topic table is on
//!   the slaves and on disk.
//! - `BestEffort`: it waits for the commit log only, and a flush or replication timeout does not make it fail.
//!
//! In a DLedger group, a topic or group change is itself a log record, and only its commit is awaited.
//!
//! A send waits for the topic table because it may have created its topic. A promoted slave, or this broker after a
//! crash, could not deliver a message without its topic. Java's `createTopicInSendMessageMethod` also saves the topic
//! before the message is stored. A producer's send waits only for the last change of its own topic, not for later
//! changes of other topics, because saving or replicating a large table is slow.
//!
//! In this file, `to` identifies the request to respond to.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_config::Role;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_remoting::LazyResponse;
use mqcontainer_replication::progress::FollowerIdentity;

use crate::basics::context::BrokerContext;
use crate::basics::durability::Durability;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok};
use crate::features::ha::HaState;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::responses::slave_sync_waiters::{AdminQuorum, Revisions};
use crate::features::responses::waiters::{Deadlines, DurabilityTimeout};
use crate::features::responses::{self, AwaitingDurability, ChangeKind, GatedResponse, PendingResponses, ResponseGate};
use crate::features::scheduled::delay::levels::Delays;
use crate::handlers::ha::controller_mode::controller_mode_required_slaves;
use crate::messages::action::Action;
use crate::tables::metadata::Metadata;
use crate::tables::metadata::persistence::{MetadataFile, MetadataWrites};
use crate::tables::metadata::table::Table as _;
use crate::tables::metrics::stats::Stats;

/// How long a producer waits for its message to be committed by a DLedger group (Java: `maxWaitAckTimeMs`).
const COMMIT_TIMEOUT_MILLIS: i64 = 2_500;

/// The longest that an admin change waits for slaves. Admin tools time out after 5 s (Java: `DefaultMQAdminExt`).
const METADATA_SYNC_TIMEOUT_MILLIS_MAX: i64 = 3_000;

/// An advance in the durability of the commit log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DurabilityAdvanced {
    /// The log is flushed up to this offset.
    Flushed(PhysicalOffset),
    /// The DLedger group has committed the log up to this offset.
    Committed(PhysicalOffset),
    /// Followers have acknowledged more of the log.
    Replicated,
    /// The log is dispatched up to this offset.
    Dispatched(PhysicalOffset),
}

/// The response to a request whose records have been appended.
pub(crate) struct StoredResponse {
    pub to: RequestId,
    pub response: Command,
    pub durability: Durability,
    /// The commit log offset at which the records end.
    pub end: PhysicalOffset,
    /// The topic table's change count at the last change of the message's topic. With `None`, the response waits for
    /// all topic changes so far.
    pub topic_revision: Option<u64>,
}

/// Like [`StoredResponse`], for a response that is not built yet.
pub(crate) struct StoredLazyResponse {
    pub to: RequestId,
    pub response: Box<dyn LazyResponse>,
    pub topic: Arc<str>,
    pub durability: Durability,
    pub end: PhysicalOffset,
}

/// The waiting responses, and the tables and replicas whose progress they wait for.
pub(crate) struct Responder<'a> {
    pub responses: &'a mut PendingResponses,
    pub metadata: &'a mut Metadata,
    pub stats: &'a mut Stats,
    pub consumer_state: &'a ConsumerState,
    pub delays: &'a Delays,
    pub ha: &'a HaState,
    pub context: &'a BrokerContext,
}

impl Responder<'_> {
    /// Sends a response as soon as its gate is satisfied.
    pub(crate) fn respond(&mut self, to: RequestId, gated: GatedResponse, actions: &mut Vec<Action>) {
        let (GatedResponse { response, gate }, now) = (gated, self.context.time.steady);
        match gate {
            ResponseGate::Immediate => actions.push(Action::Reply { to, response }),
            ResponseGate::Stored { durability, end } => {
                let stored = StoredResponse { to, response, durability, end, topic_revision: None };
                self.respond_when_stored(stored, actions)
            }
            ResponseGate::BestEffort { durability, end } => {
                if !response.body.is_empty() {
                    // Count the waiting response towards its connection's limit of outbound bytes.
                    actions.push(Action::ChargeResponse { to, bytes: response.body.len() });
                }
                let waiting =
                    AwaitingDurability { to, response, appended_at: now, is_best_effort: true, topic_revision: None };
                self.wait_for_log(durability, end, waiting)
            }
            ResponseGate::MetadataChanged(file) => {
                self.respond_when_slaves_synced(ChangeKind::Metadata(file), to, response, actions)
            }
        }
    }

    /// Like `respond`, for a send whose response is not built yet. If there is nothing to wait for, the connection's
    /// task builds it, which takes that work off the actor.
    pub(crate) fn respond_to_send(&mut self, send: StoredLazyResponse, actions: &mut Vec<Action>) {
        let StoredLazyResponse { to, response, topic, durability, end } = send;
        let topics = &self.metadata.topics;
        let is_topic_saved = || topics.revision_of(&topic).is_some_and(|revision| topics.is_revision_saved(revision));
        if durability.is_immediate()
            && required_slaves(self.ha, self.context, ChangeKind::TopicOfSend(None)) == 0
            && (self.is_saved(MetadataFile::Topics) || is_topic_saved())
        {
            return actions.push(Action::RespondLazily { to, lazy_response: response });
        }
        let topic_revision = topics.revision_of(&topic);
        let stored = StoredResponse { to, response: response.build(), durability, end, topic_revision };
        self.respond_when_stored(stored, actions);
    }

    /// Responds once the appended records and the topic table are durable.
    pub(crate) fn respond_when_stored(&mut self, stored: StoredResponse, actions: &mut Vec<Action>) {
        let StoredResponse { to, response, durability, end, topic_revision } = stored;
        if durability.is_immediate() {
            return self.respond_when_slaves_synced(ChangeKind::TopicOfSend(topic_revision), to, response, actions);
        }
        let appended_at = self.context.time.steady;
        let waiting = AwaitingDurability { to, response, appended_at, is_best_effort: false, topic_revision };
        self.wait_for_log(durability, end, waiting);
    }

    fn wait_for_log(&mut self, durability: Durability, end: PhysicalOffset, waiting: AwaitingDurability) {
        let replicated = self.ha.replicated_offset(durability.replicas);
        let slave_timeout =
            i64::try_from(self.context.config.replication.slave_timeout.as_millis()).unwrap_or(i64::MAX);
        let appended_at = waiting.appended_at;
        let deadlines = Deadlines {
            flush: appended_at.plus(self.context.sync_flush_timeout_millis()),
            replicas: appended_at.plus(slave_timeout),
            commit: appended_at.plus(COMMIT_TIMEOUT_MILLIS),
        };
        self.responses.waiters.push(durability, end, deadlines, replicated, waiting);
    }

    /// Releases the responses whose required durability has now been reached.
    pub(crate) fn on_durability_advanced(&mut self, advance: DurabilityAdvanced, actions: &mut Vec<Action>) {
        let waiters = &mut self.responses.waiters;
        let released = match advance {
            DurabilityAdvanced::Flushed(end) => waiters.on_flushed(end),
            DurabilityAdvanced::Committed(end) => waiters.on_committed(end),
            DurabilityAdvanced::Dispatched(end) => waiters.on_dispatched(end),
            DurabilityAdvanced::Replicated if waiters.is_empty() => return,
            DurabilityAdvanced::Replicated => waiters.on_replicated(|replicas| self.ha.replicated_offset(replicas)),
        };
        for AwaitingDurability { to, response, appended_at, is_best_effort, topic_revision } in released {
            if is_best_effort {
                actions.push(Action::Reply { to, response });
                continue;
            }
            self.stats.record_put_latency_millis(self.context.time.steady.since(appended_at));
            self.respond_when_slaves_synced(ChangeKind::TopicOfSend(topic_revision), to, response, actions);
        }
    }

    /// Responds to the requests whose records did not become durable in time.
    pub(crate) fn respond_to_timed_out(&mut self, actions: &mut Vec<Action>) {
        let now = self.context.time.steady;
        for (timeout, AwaitingDurability { to, response, appended_at, is_best_effort, .. }) in
            self.responses.waiters.take_expired(now)
        {
            self.stats.record_put_latency_millis(now.since(appended_at));
            let response = match timeout {
                DurabilityTimeout::Flush | DurabilityTimeout::Replicas if is_best_effort => response,
                DurabilityTimeout::Flush => responses::flush_timeout_response(response),
                DurabilityTimeout::Replicas => responses::replication_timeout_response(response),
                DurabilityTimeout::Commit => responses::commit_timeout_response(response),
                DurabilityTimeout::Dispatch => undispatched_change_error().to_response(),
            };
            actions.push(Action::Reply { to, response });
        }
    }

    /// Fails every response that is waiting for commit log durability.
    pub(crate) fn fail_durability_waiters(&mut self, error: &Error, actions: &mut Vec<Action>) {
        for AwaitingDurability { to, appended_at, .. } in self.responses.waiters.drain() {
            self.stats.record_put_latency_millis(self.context.time.steady.since(appended_at));
            actions.push(Action::Reply { to, response: error.to_response() });
        }
    }

    /// Called when the broker stops or steps down. Responds to the slaves' metadata watches (long polls for table
    /// changes). Responses that were waiting for slaves to confirm metadata are treated as timed out.
    pub(crate) fn release_watches(&mut self, actions: &mut Vec<Action>) {
        let watches = self.responses.slave_sync.take_all_watches();
        actions.extend(watches.into_iter().map(|watcher| Action::Reply { to: watcher.request_id, response: ok() }));
        self.end_slave_waits(true, actions);
    }

    /// Responds once enough slaves have the current metadata (see `required_slaves`).
    fn respond_when_slaves_synced(
        &mut self,
        change: ChangeKind,
        to: RequestId,
        response: Command,
        actions: &mut Vec<Action>,
    ) {
        let is_dledger_member = self.ha.log.raft_member.is_some();
        if is_dledger_member {
            return match change {
                ChangeKind::TopicOfSend(_) => actions.push(Action::Reply { to, response }),
                ChangeKind::Metadata(MetadataFile::Topics | MetadataFile::Groups) => {
                    self.metadata.uncommitted.defer_response(to, response)
                }
                ChangeKind::Metadata(_) => self.respond_when_persisted(change, to, response, actions),
            };
        }
        let options = &self.context.config.replication;
        let slaves = required_slaves(self.ha, self.context, change);
        let revisions = match change {
            ChangeKind::TopicOfSend(Some(revision)) => Revisions { topics: revision, ..Revisions::default() },
            ChangeKind::TopicOfSend(None) => Revisions { offset_resets: 0, ..self.tables().revisions(self.ha) },
            ChangeKind::Metadata(_) => self.tables().revisions(self.ha),
        };
        let needs_quorum = matches!(change, ChangeKind::Metadata(_));
        let waiters = &self.responses.slave_sync;
        if waiters.is_synced(self.context.time.steady, slaves, revisions)
            && (!needs_quorum || waiters.has_quorum(&self.admin_quorum(), revisions))
        {
            return self.respond_when_persisted(change, to, response, actions);
        }
        let timeout = i64::try_from(options.slave_timeout.as_millis()).unwrap_or(i64::MAX);
        let timeout = if matches!(change, ChangeKind::TopicOfSend(_)) {
            timeout
        } else {
            timeout.min(METADATA_SYNC_TIMEOUT_MILLIS_MAX)
        };
        self.responses.slave_sync.add_waiter(
            slaves,
            needs_quorum,
            revisions,
            self.context.time.steady.plus(timeout),
            (to, change, response),
        );
    }

    /// Returns the slaves that must confirm an admin change now. Java slaves cannot confirm one, so a connected Java
    /// slave counts as if it had.
    fn admin_quorum(&self) -> AdminQuorum {
        let links = || self.ha.log.progress.sessions().map(|(_, session)| session);
        let unreachable = AdminQuorum::Count(usize::MAX);
        if self.ha.controller_replica().is_some() {
            if self.context.may_acknowledge_alone_under_controller() {
                return AdminQuorum::Count(0);
            }
            // The Controller may elect any of these slaves, whichever of them has acknowledged the last message.
            let Some(slaves) = self.ha.electable_slaves() else { return unreachable };
            let now = self.context.time.steady;
            let is_java = |slave| {
                links().any(|link| {
                    link.replica == FollowerIdentity::Broker(slave)
                        && self.responses.slave_sync.never_watches(now, slave, link.opened_at)
                })
            };
            return AdminQuorum::Each(slaves.filter(|slave| !is_java(*slave)).collect());
        }
        if self.ha.is_new_master_without_slaves(self.context) {
            return AdminQuorum::Count(0);
        }
        let Ok(durability) = self.ha.required_durability(self.context) else { return unreachable };
        let java_slaves: BTreeSet<_> =
            links().map(|link| link.replica).filter(|replica| matches!(replica, FollowerIdentity::Host(_))).collect();
        AdminQuorum::Count(durability.replicas.saturating_sub(java_slaves.len()))
    }

    /// Releases the responses whose metadata has reached enough slaves, or whose wait has timed out.
    pub(crate) fn release_synced_responses(&mut self, actions: &mut Vec<Action>) {
        self.end_slave_waits(false, actions);
    }

    fn end_slave_waits(&mut self, ends_all: bool, actions: &mut Vec<Action>) {
        if !self.responses.slave_sync.has_waiters() {
            return;
        }
        let quorum = self.admin_quorum();
        let completed = self.responses.slave_sync.take_completed(self.context.time.steady, &quorum, ends_all);
        for (confirmation, (to, change, response)) in completed {
            let response = match change {
                ChangeKind::TopicOfSend(_) if !confirmation.is_synced => topic_sync_timeout_response(response),
                ChangeKind::Metadata(_) if !confirmation.has_quorum => unconfirmed_change_error().to_response(),
                // This master may acknowledge messages without the missing slaves, so the change succeeds too.
                ChangeKind::Metadata(file) if !confirmation.is_synced => {
                    if self.responses.slave_sync.allow_timeout_warning(self.context.time.steady) {
                        let (broker, file) = (&self.context.identity, file.file_name());
                        tracing::warn!(%broker, file, "metadata changed on this broker, but too few slaves confirmed \
                            it in time; they will sync it later (logged at most once a minute)");
                    }
                    response
                }
                ChangeKind::TopicOfSend(_) | ChangeKind::Metadata(_) => response,
            };
            self.respond_when_persisted(change, to, response, actions);
        }
    }

    /// Responds once the relevant metadata file is saved. A metadata change gets an error response if the write fails.
    fn respond_when_persisted(
        &mut self,
        change: ChangeKind,
        to: RequestId,
        response: Command,
        actions: &mut Vec<Action>,
    ) {
        let ready = match change {
            ChangeKind::TopicOfSend(Some(revision)) if self.metadata.topics.is_revision_saved(revision) => {
                Some(response)
            }
            ChangeKind::TopicOfSend(revision) => {
                let topics = &self.metadata.topics;
                let is_dirty = !topics.has_begun_saving(revision.unwrap_or(topics.change_count()));
                self.responses.metadata_writes.respond_when_saved(MetadataFile::Topics, is_dirty, to, response)
            }
            ChangeKind::Metadata(file) if !self.is_saved(file) => {
                self.responses.metadata_writes.respond_after_next_write(file, to, response);
                None
            }
            ChangeKind::Metadata(_) => Some(response),
        };
        actions.extend(ready.map(|response| Action::Reply { to, response }));
    }

    fn is_saved(&self, file: MetadataFile) -> bool {
        self.tables().is_saved(&self.responses.metadata_writes, file)
    }

    fn tables(&self) -> TableStatus<'_> {
        TableStatus { metadata: self.metadata, consumer_state: self.consumer_state, delays: self.delays }
    }
}

/// A read-only view of the tables that are saved in files and copied to slaves.
#[derive(Clone, Copy)]
pub(crate) struct TableStatus<'a> {
    pub metadata: &'a Metadata,
    pub consumer_state: &'a ConsumerState,
    pub delays: &'a Delays,
}

impl TableStatus<'_> {
    /// Returns whether all changes to this metadata file are on disk.
    pub(crate) fn is_saved(&self, metadata_writes: &MetadataWrites, file: MetadataFile) -> bool {
        !self.is_dirty(file) && !metadata_writes.has_unfinished_write(file)
    }

    fn is_dirty(&self, file: MetadataFile) -> bool {
        match file {
            MetadataFile::Topics => self.metadata.topics.is_dirty(),
            MetadataFile::Groups => self.metadata.groups.is_dirty(),
            MetadataFile::ConsumerOffsets | MetadataFile::LmqConsumerOffsets => self.consumer_state.offsets.is_dirty(),
            MetadataFile::DelayOffsets => self.delays.is_dirty(),
            MetadataFile::RequestModes => self.metadata.groups.is_modes_file_due(),
            MetadataFile::OrderInfo => false,
        }
    }

    /// Returns the revision of each metadata table: the number of times that it has changed.
    pub(crate) fn revisions(&self, ha: &HaState) -> Revisions {
        // Members of a DLedger group get all admin changes from the commit log, so those counts stay 0.
        let uses_slave_sync = ha.log.raft_member.is_none();
        // Slaves confirm resets, but not ordinary commits. An announced stop therefore counts as a reset, once the
        // delay offsets are final.
        let is_final = ha.links.has_announced_stop && !self.delays.has_unflushed_deliveries();
        let offset_resets = self.consumer_state.recent_changes.count() + u64::from(is_final);
        Revisions {
            topics: if uses_slave_sync { self.metadata.topics.change_count() } else { 0 },
            groups: if uses_slave_sync { self.metadata.groups.change_count() } else { 0 },
            consumer_offsets: self.consumer_state.offsets.change_count(),
            delay_offsets: self.delays.change_count(),
            offset_resets: if uses_slave_sync { offset_resets } else { 0 },
        }
    }
}

impl HaState {
    /// Returns whether this is a configured master that started with an empty log and has never had a slave. No broker
    /// can take over from it, so it may be set up before its slaves start.
    pub(crate) fn is_new_master_without_slaves(&self, context: &BrokerContext) -> bool {
        !context.config.uses_elections()
            && self.log_end_at_startup == PhysicalOffset(0)
            && self.group.slaves.ids().next().is_none()
            && self.links.disconnected.is_empty()
            && self.log.progress.sessions().next().is_none()
    }
}

/// Returns the response to a duplicate request, whose record is already in the commit log. That record may not be
/// durable yet, so the response waits until the log is durable up to its current end.
pub(crate) fn duplicate_response(
    responses: &PendingResponses,
    ha: &HaState,
    context: &BrokerContext,
    response: Command,
) -> GatedResponse {
    let end = context.view.log_range().1;
    let durability = match ha.required_durability(context) {
        Ok(durability) => durability,
        Err(error) => return error.to_response().into(),
    };
    let is_durable = unmet_requirement(responses, ha, context, durability, end).is_none();
    let gate = if is_durable { ResponseGate::Immediate } else { ResponseGate::Stored { durability, end } };
    GatedResponse { response, gate }
}

/// Returns why sends time out, if they do. The log becomes durable in order, so no send can be acknowledged while a
/// record that has already timed out is not durable. That holds whatever the links and leases suggest.
pub(crate) fn send_stall(responses: &PendingResponses, ha: &HaState, context: &BrokerContext) -> Option<&'static str> {
    let end = responses.waiters.timed_out_end()?;
    unmet_requirement(responses, ha, context, ha.required_durability(context).ok()?, end)
}

/// Describes what keeps the log from having this durability up to `end`.
fn unmet_requirement(
    responses: &PendingResponses,
    ha: &HaState,
    context: &BrokerContext,
    durability: Durability,
    end: PhysicalOffset,
) -> Option<&'static str> {
    if durability.flush && end > context.view.flushed() {
        Some("its disk does not complete writes in time")
    } else if durability.replicas > 0 && end > ha.replicated_offset(durability.replicas)
        || durability.commit && !responses.waiters.is_committed(end)
    {
        Some("too few replicas confirm them in time")
    } else {
        None
    }
}

/// Returns how many slaves must have the metadata before this kind of change is acknowledged.
fn required_slaves(ha: &HaState, context: &BrokerContext, change: ChangeKind) -> usize {
    let slaves = match context.role {
        // `in_sync` includes the master.
        Role::SyncMaster => (context.config.replication.in_sync as usize).saturating_sub(1),
        Role::AsyncMaster | Role::Slave | Role::Dledger => 0,
    };
    // With `enableAutoInSyncReplicas`, a change does not wait for slaves that a message no longer needs.
    if context.config.replication.auto_in_sync && !context.config.uses_elections() {
        return ha.required_durability(context).map_or(slaves, |needed| needed.replicas.min(slaves));
    }
    // Controller mode may have its own requirement, which takes precedence.
    controller_mode_required_slaves(context, matches!(change, ChangeKind::TopicOfSend(_))).unwrap_or(slaves)
}

/// Returns the error for an admin change that the slaves have not confirmed.
fn unconfirmed_change_error() -> Error {
    let reason = "the change is in effect on this broker, but too few slaves have confirmed it, so a failover may lose \
                  it; repeat it when they are back";
    Error::Failed { reason: reason.to_owned() }
}

/// Returns the error for an admin change whose record was not dispatched in time.
fn undispatched_change_error() -> Error {
    let reason = "the change is not in effect yet, because the disk or a replica is slow; repeat the request";
    Error::Busy { reason: reason.to_owned() }
}

/// Turns a successful send into FLUSH_SLAVE_TIMEOUT: the message is stored, but too few slaves confirmed its topic.
fn topic_sync_timeout_response(command: Command) -> Command {
    if command.code != response::SUCCESS {
        return command;
    }
    let remark =
        "stored, but too few slaves have confirmed the message's topic within slaveTimeout: they will sync it later";
    Command { code: response::FLUSH_SLAVE_TIMEOUT, remark: Some(remark.to_owned()), ..command }
}

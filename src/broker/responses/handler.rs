//! The one place where answers wait until what they promise is safe.
//!
//! ```text
//! After::Stored    place in the log: synced, held by slaves, committed --.
//! After::Changed   a topic, a group, offsets -----------------------------+--> slaves have the tables --> the files have them --> Reply
//! After::Nothing -----------------------------------------------------------------------------------------------------------------^
//! ```
//!
//! In a DLedger group a change of topics or groups is a place in the log too (`raft/tables.rs`), and nothing else is waited for.
//!
//! A message waits for the tables because it may have made its topic: a slave that is promoted, or this broker after a crash, could not give out a message
//! without its topic (Java: `createTopicInSendMessageMethod` persists before it stores).

use crate::config::Role;
use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::remoting::LazyResponse;

use super::slave_sync_waiters::Revisions;
use super::waiters::{Deadlines, Durability, DurabilityTimeout};
use super::{AwaitingDurability, ChangeKind, GatedResponse, ResponseGate};
use crate::broker::engine::action::Action;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::{RequestId, ok};
use crate::broker::error::Error;
use crate::broker::ha::controller_mode::handler::slaves_required_for_metadata;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::metadata::table::Table as _;
use crate::broker::pull::handler::not_found_response;
use crate::broker::responses;

/// How long a producer waits for its message to be committed by a DLedger group (Java: `maxWaitAckTimeMs`).
const COMMIT_TIMEOUT_MILLIS: i64 = 2_500;

/// Slaves are waited for no longer when an operator changes a table: tools give up after 5 s (Java: `DefaultMQAdminExt`).
const METADATA_SYNC_TIMEOUT_MILLIS_MAX: i64 = 3_000;

/// The log is safer than it was.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DurabilityAdvanced {
    /// It is synced up to there.
    Flushed(PhysicalOffset),
    /// The DLedger group has committed it up to there.
    Committed(PhysicalOffset),
    /// Followers have more of it.
    Replicated,
}

impl Core {
    /// Answers as soon as what the answer promises is safe.
    pub(crate) fn respond(&mut self, to: RequestId, gated: GatedResponse, actions: &mut Vec<Action>) {
        let (GatedResponse { response, gate: after }, since) = (gated, self.turn.time.steady);
        match after {
            ResponseGate::Immediate => actions.push(Action::Reply { to, response }),
            ResponseGate::Stored { durability, .. } if durability.is_immediate() => {
                self.respond_when_slaves_synced(ChangeKind::Message, to, response, actions);
            }
            ResponseGate::Stored { durability, end } => self.wait_for_log(
                durability,
                end,
                AwaitingDurability { to, response, appended_at: since, is_best_effort: false },
            ),
            ResponseGate::BestEffort { durability, end } => self.wait_for_log(
                durability,
                end,
                AwaitingDurability { to, response, appended_at: since, is_best_effort: true },
            ),
            ResponseGate::MetadataChanged(file) => {
                self.respond_when_slaves_synced(ChangeKind::Metadata(file), to, response, actions)
            }
        }
    }

    /// The same for stored messages whose answer is not built yet. It stays so if there is nothing to wait for.
    pub(crate) fn respond_to_send(
        &mut self,
        to: RequestId,
        response: Box<dyn LazyResponse>,
        (durability, end): (Durability, PhysicalOffset),
        actions: &mut Vec<Action>,
    ) {
        if durability.is_immediate()
            && required_slaves(&self.turn, ChangeKind::Message) == 0
            && self.is_saved(ConfigFile::Topics)
        {
            return actions.push(Action::RespondLazily { to, lazy_response: response });
        }
        self.respond(
            to,
            GatedResponse { response: response.build(), gate: ResponseGate::Stored { durability, end } },
            actions,
        );
    }

    fn wait_for_log(&mut self, durability: Durability, end: PhysicalOffset, waiting: AwaitingDurability) {
        let replicated = self.ha.replicated_offset(durability.replicas);
        let slave_timeout = i64::try_from(self.turn.config.replication.slave_timeout.as_millis()).unwrap_or(i64::MAX);
        let since = waiting.appended_at;
        let deadlines = Deadlines {
            flush: since.plus(self.turn.sync_flush_timeout_millis()),
            replicas: since.plus(slave_timeout),
            commit: since.plus(COMMIT_TIMEOUT_MILLIS),
        };
        self.responses.waiters.push(durability, end, deadlines, replicated, waiting);
    }

    /// Whoever has waited for that is answered.
    pub(crate) fn on_durability_advanced(&mut self, advance: DurabilityAdvanced, actions: &mut Vec<Action>) {
        let waiters = &mut self.responses.waiters;
        let reached = match advance {
            DurabilityAdvanced::Flushed(end) => waiters.flushed(end),
            DurabilityAdvanced::Committed(end) => waiters.committed(end),
            DurabilityAdvanced::Replicated if waiters.is_empty() => return,
            DurabilityAdvanced::Replicated => waiters.on_replicated(|replicas| self.ha.replicated_offset(replicas)),
        };
        for AwaitingDurability { to, response, appended_at: since, is_best_effort: is_note } in reached {
            if is_note {
                actions.push(Action::Reply { to, response });
                continue;
            }
            self.stats.record_put_latency_millis(self.turn.time.steady.since(since));
            self.respond_when_slaves_synced(ChangeKind::Message, to, response, actions);
        }
    }

    /// Those whose log place was not safe in time are told so.
    pub(crate) fn respond_to_timed_out(&mut self, actions: &mut Vec<Action>) {
        let steady = self.turn.time.steady;
        for (timeout, AwaitingDurability { to, response, appended_at: since, is_best_effort: is_note }) in
            self.responses.waiters.expired(steady)
        {
            self.stats.record_put_latency_millis(steady.since(since));
            let response = match timeout {
                DurabilityTimeout::Flush | DurabilityTimeout::Replicas if is_note => response,
                DurabilityTimeout::Flush => responses::flush_timed_out(response),
                DurabilityTimeout::Replicas => responses::replicas_timed_out(response),
                DurabilityTimeout::Commit => responses::commit_timed_out(response),
            };
            actions.push(Action::Reply { to, response });
        }
    }

    /// Nobody is left waiting for a flush that will not come.
    pub(crate) fn fail_waiters(&mut self, error: &Error, actions: &mut Vec<Action>) {
        for AwaitingDurability { to, appended_at: since, .. } in self.responses.waiters.drain() {
            self.stats.record_put_latency_millis(self.turn.time.steady.since(since));
            actions.push(Action::Reply { to, response: error.to_response() });
        }
    }

    /// Answers those who wait for slaves, for tables and for messages.
    pub(crate) fn release_waiters(&mut self, actions: &mut Vec<Action>) {
        let (watches, unconfirmed) = self.responses.slave_sync.drain();
        actions.extend(watches.into_iter().map(|to| Action::Reply { to, response: ok() }));
        for (to, change, response) in unconfirmed {
            self.respond_when_persisted(change, to, response, actions);
        }
        for pull in self.consumption.pending_pulls.release_all(None) {
            actions.push(Action::Reply { to: pull.to, response: not_found_response(&self.turn, &pull) });
        }
    }

    /// Answers when as many slaves as a message waits for have the tables of now.
    fn respond_when_slaves_synced(
        &mut self,
        change: ChangeKind,
        to: RequestId,
        response: Command,
        actions: &mut Vec<Action>,
    ) {
        if self.ha.log.member.is_some() {
            return match change {
                ChangeKind::Message => actions.push(Action::Reply { to, response }),
                ChangeKind::Metadata(ConfigFile::Topics | ConfigFile::Groups) => {
                    self.metadata.uncommitted.defer_response(to, response)
                }
                ChangeKind::Metadata(_) => self.respond_when_persisted(change, to, response, actions),
            };
        }
        let options = &self.turn.config.replication;
        let slaves = required_slaves(&self.turn, change);
        let current = self.revisions();
        if self.responses.slave_sync.is_synced(self.turn.time.steady, slaves, current) {
            return self.respond_when_persisted(change, to, response, actions);
        }
        let timeout = i64::try_from(options.slave_timeout.as_millis()).unwrap_or(i64::MAX);
        let timeout =
            if change == ChangeKind::Message { timeout } else { timeout.min(METADATA_SYNC_TIMEOUT_MILLIS_MAX) };
        self.responses.slave_sync.wait(slaves, current, self.turn.time.steady.plus(timeout), (to, change, response));
    }

    /// Slaves have more of the tables, or were waited for long enough.
    pub(crate) fn release_synced_responses(&mut self, actions: &mut Vec<Action>) {
        for (is_synced, (to, change, response)) in self.responses.slave_sync.take_completed(self.turn.time.steady) {
            let response = match change {
                ChangeKind::Message if !is_synced => topic_sync_timed_out(response),
                // It is done, and tools take any other answer for a failure.
                ChangeKind::Metadata(file) if !is_synced => {
                    let (broker, file) = (&self.turn.identity, file.file_name());
                    tracing::warn!(%broker, file, "changed here, but too few slaves have confirmed it in time: they copy it when they can");
                    response
                }
                ChangeKind::Message | ChangeKind::Metadata(_) => response,
            };
            self.respond_when_persisted(change, to, response, actions);
        }
    }

    /// Answers when the tables are in their files: a change when it is on disk, or with the reason why it is not.
    fn respond_when_persisted(
        &mut self,
        change: ChangeKind,
        to: RequestId,
        response: Command,
        actions: &mut Vec<Action>,
    ) {
        let ready = match change {
            ChangeKind::Message => {
                let is_dirty = self.metadata.topics.is_dirty();
                self.responses.files.respond_when_saved(ConfigFile::Topics, is_dirty, to, response)
            }
            ChangeKind::Metadata(file) if !self.is_saved(file) => {
                self.responses.files.respond_after_next_write(file, to, response);
                None
            }
            ChangeKind::Metadata(_) => Some(response),
        };
        actions.extend(ready.map(|response| Action::Reply { to, response }));
    }

    pub(crate) fn is_saved(&self, file: ConfigFile) -> bool {
        !self.is_dirty(file) && !self.responses.files.is_writing(file)
    }

    fn is_dirty(&self, file: ConfigFile) -> bool {
        match file {
            ConfigFile::Topics => self.metadata.topics.is_dirty(),
            ConfigFile::Groups => self.metadata.groups.is_dirty(),
            ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets => self.consumption.offsets.is_dirty(),
            ConfigFile::DelayOffsets => self.schedule.delays.is_dirty(),
            ConfigFile::RequestModes => self.consumption.request_modes.is_dirty(),
            ConfigFile::OrderInfo => false,
        }
    }

    /// How often each table has changed.
    pub(crate) fn revisions(&self) -> Revisions {
        // Members of a DLedger group have topics and groups from the log.
        let uses_slave_sync = self.ha.log.member.is_none();
        Revisions {
            topics: if uses_slave_sync { self.metadata.topics.change_count() } else { 0 },
            groups: if uses_slave_sync { self.metadata.groups.change_count() } else { 0 },
            consumer_offsets: self.consumption.offsets.changes(),
            delay_offsets: self.schedule.delays.changes(),
        }
    }

    /// When somebody has waited long enough.
    pub(crate) fn next_response_deadline(&self) -> Option<Moment> {
        let (log, tables) =
            (self.responses.waiters.next_deadline(), self.responses.slave_sync.next_deadline(self.revisions()));
        log.into_iter().chain(tables).min()
    }
}

/// Responds to a request that repeats one whose record is in the log, without an append. That record may not be safe yet, so the response waits until
/// the whole log is.
pub(crate) fn respond_to_duplicate(core: &mut Core, to: RequestId, response: Command, actions: &mut Vec<Action>) {
    let (turn, leadership) = (&core.turn, &core.ha);
    let end = turn.view.log_range().1;
    let gated = match leadership.durability_goal(turn, true) {
        Ok(durability) => {
            let is_durable = (!durability.flush || end <= turn.view.flushed())
                && (durability.replicas == 0 || end <= leadership.replicated_offset(durability.replicas))
                && (!durability.commit || core.responses.waiters.is_committed(end));
            GatedResponse {
                response,
                gate: if is_durable { ResponseGate::Immediate } else { ResponseGate::Stored { durability, end } },
            }
        }
        Err(error) => error.to_response().into(),
    };
    core.respond(to, gated, actions);
}

/// How many slaves are to have the tables before such a change is answered.
fn required_slaves(turn: &Turn, change: ChangeKind) -> usize {
    let slaves = match turn.role {
        Role::SyncMaster => (turn.config.replication.in_sync as usize).saturating_sub(1),
        Role::AsyncMaster | Role::Slave | Role::Dledger => 0,
    };
    slaves_required_for_metadata(turn, change == ChangeKind::Message).unwrap_or(slaves)
}

/// The message is stored; the slaves have not said that they have its topic.
fn topic_sync_timed_out(command: Command) -> Command {
    if command.code != response::SUCCESS {
        return command;
    }
    let remark =
        "stored, but too few slaves have confirmed the message's topic within slaveTimeout: they copy it when they can";
    Command { code: response::FLUSH_SLAVE_TIMEOUT, remark: Some(remark.to_owned()), ..command }
}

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
use crate::remoting::Unbuilt;

use super::slave_sync_waiters::Revisions;
use super::waiters::{Deadlines, Goal, Late};
use super::{After, Answer, Change, Stored};
use crate::broker::engine::action::Action;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::{RequestId, ok};
use crate::broker::error::Error;
use crate::broker::ha::controller_mode::handler::slaves_for_tables;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::metadata::table::Table as _;
use crate::broker::pull::handler::nothing_new;
use crate::broker::responses;

/// How long a producer waits for its message to be committed by a DLedger group (Java: `maxWaitAckTimeMs`).
const COMMIT_MILLIS: i64 = 2_500;

/// Slaves are waited for no longer when an operator changes a table: tools give up after 5 s (Java: `DefaultMQAdminExt`).
const TABLE_MILLIS_MAX: i64 = 3_000;

/// The log is safer than it was.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Safer {
    /// It is synced up to there.
    Flushed(PhysicalOffset),
    /// The DLedger group has committed it up to there.
    Committed(PhysicalOffset),
    /// Followers have more of it.
    Held,
}

impl Core {
    /// Answers as soon as what the answer promises is safe.
    pub(crate) fn answer(&mut self, to: RequestId, answer: Answer, actions: &mut Vec<Action>) {
        let (Answer { response, after }, since) = (answer, self.turn.time.steady);
        match after {
            After::Nothing => actions.push(Action::Reply { to, response }),
            After::Stored { goal, .. } if goal.is_reached_at_once() => {
                self.answer_when_copied(Change::Message, to, response, actions);
            }
            After::Stored { goal, end } => self.wait_for_log(goal, end, Stored { to, response, since, is_note: false }),
            After::Noted { goal, end } => self.wait_for_log(goal, end, Stored { to, response, since, is_note: true }),
            After::Changed(file) => self.answer_when_copied(Change::Table(file), to, response, actions),
        }
    }

    /// The same for stored messages whose answer is not built yet. It stays so if there is nothing to wait for.
    pub(crate) fn acknowledge(
        &mut self,
        to: RequestId,
        answer: Box<dyn Unbuilt>,
        (goal, end): (Goal, PhysicalOffset),
        actions: &mut Vec<Action>,
    ) {
        if goal.is_reached_at_once()
            && slaves_for(&self.turn, Change::Message) == 0
            && self.is_saved(ConfigFile::Topics)
        {
            return actions.push(Action::Acknowledge { to, answer });
        }
        self.answer(to, Answer { response: answer.build(), after: After::Stored { goal, end } }, actions);
    }

    fn wait_for_log(&mut self, goal: Goal, end: PhysicalOffset, waiting: Stored) {
        let held = self.leadership.held_by(goal.replicas);
        let slaves = i64::try_from(self.turn.config.replication.slave_timeout.as_millis()).unwrap_or(i64::MAX);
        let since = waiting.since;
        let deadlines = Deadlines {
            flush: since.plus(self.turn.sync_flush_timeout_millis()),
            replicas: since.plus(slaves),
            commit: since.plus(COMMIT_MILLIS),
        };
        self.answers.waiters.push(goal, end, deadlines, held, waiting);
    }

    /// Whoever has waited for that is answered.
    pub(crate) fn log_is_safer(&mut self, safer: Safer, actions: &mut Vec<Action>) {
        let waiters = &mut self.answers.waiters;
        let reached = match safer {
            Safer::Flushed(end) => waiters.flushed(end),
            Safer::Committed(end) => waiters.committed(end),
            Safer::Held if waiters.is_empty() => return,
            Safer::Held => waiters.held(|replicas| self.leadership.held_by(replicas)),
        };
        for Stored { to, response, since, is_note } in reached {
            if is_note {
                actions.push(Action::Reply { to, response });
                continue;
            }
            self.stats.put_lasted(self.turn.time.steady.since(since));
            self.answer_when_copied(Change::Message, to, response, actions);
        }
    }

    /// Those whose log place was not safe in time are told so.
    pub(crate) fn answer_late(&mut self, actions: &mut Vec<Action>) {
        let steady = self.turn.time.steady;
        for (late, Stored { to, response, since, is_note }) in self.answers.waiters.expired(steady) {
            self.stats.put_lasted(steady.since(since));
            let response = match late {
                Late::Flush | Late::Replicas if is_note => response,
                Late::Flush => responses::flush_timed_out(response),
                Late::Replicas => responses::replicas_timed_out(response),
                Late::Commit => responses::commit_timed_out(response),
            };
            actions.push(Action::Reply { to, response });
        }
    }

    /// Nobody is left waiting for a flush that will not come.
    pub(crate) fn refuse_waiting(&mut self, error: &Error, actions: &mut Vec<Action>) {
        for Stored { to, since, .. } in self.answers.waiters.drain() {
            self.stats.put_lasted(self.turn.time.steady.since(since));
            actions.push(Action::Reply { to, response: error.to_response() });
        }
    }

    /// Answers those who wait for slaves, for tables and for messages.
    pub(crate) fn release_waiting(&mut self, actions: &mut Vec<Action>) {
        let (watches, unconfirmed) = self.answers.copies.drain();
        actions.extend(watches.into_iter().map(|to| Action::Reply { to, response: ok() }));
        for (to, change, response) in unconfirmed {
            self.answer_when_safe(change, to, response, actions);
        }
        for pull in self.consumption.pending_pulls.release_all(None) {
            actions.push(Action::Reply { to: pull.to, response: nothing_new(&self.turn, &pull) });
        }
    }

    /// Answers when as many slaves as a message waits for have the tables of now.
    fn answer_when_copied(&mut self, change: Change, to: RequestId, response: Command, actions: &mut Vec<Action>) {
        if self.leadership.log.member.is_some() {
            return match change {
                Change::Message => actions.push(Action::Reply { to, response }),
                Change::Table(ConfigFile::Topics | ConfigFile::Groups) => self.catalogue.tables.answer(to, response),
                Change::Table(_) => self.answer_when_safe(change, to, response, actions),
            };
        }
        let options = &self.turn.config.replication;
        let slaves = slaves_for(&self.turn, change);
        let current = self.revisions();
        if self.answers.copies.are_made(self.turn.time.steady, slaves, current) {
            return self.answer_when_safe(change, to, response, actions);
        }
        let patience = i64::try_from(options.slave_timeout.as_millis()).unwrap_or(i64::MAX);
        let patience = if change == Change::Message { patience } else { patience.min(TABLE_MILLIS_MAX) };
        self.answers.copies.wait(slaves, current, self.turn.time.steady.plus(patience), (to, change, response));
    }

    /// Slaves have more of the tables, or were waited for long enough.
    pub(crate) fn tables_are_copied(&mut self, actions: &mut Vec<Action>) {
        for (is_made, (to, change, answer)) in self.answers.copies.made(self.turn.time.steady) {
            let answer = match change {
                Change::Message if !is_made => unconfirmed(answer),
                // It is done, and tools take any other answer for a failure.
                Change::Table(file) if !is_made => {
                    let (broker, file) = (&self.turn.identity, file.file_name());
                    tracing::warn!(%broker, file, "changed here, but too few slaves have confirmed it in time: they copy it when they can");
                    answer
                }
                Change::Message | Change::Table(_) => answer,
            };
            self.answer_when_safe(change, to, answer, actions);
        }
    }

    /// Answers when the tables are in their files: a change when it is on disk, or with the reason why it is not.
    fn answer_when_safe(&mut self, change: Change, to: RequestId, response: Command, actions: &mut Vec<Action>) {
        let answer = match change {
            Change::Message => {
                let is_dirty = self.catalogue.topics.is_dirty();
                self.answers.files.answer_when_saved(ConfigFile::Topics, is_dirty, to, response)
            }
            Change::Table(file) if !self.is_saved(file) => {
                self.answers.files.answer_after(file, to, response);
                None
            }
            Change::Table(_) => Some(response),
        };
        actions.extend(answer.map(|response| Action::Reply { to, response }));
    }

    pub(crate) fn is_saved(&self, file: ConfigFile) -> bool {
        !self.is_dirty(file) && !self.answers.files.is_writing(file)
    }

    fn is_dirty(&self, file: ConfigFile) -> bool {
        match file {
            ConfigFile::Topics => self.catalogue.topics.is_dirty(),
            ConfigFile::Groups => self.catalogue.groups.is_dirty(),
            ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets => self.consumption.offsets.is_dirty(),
            ConfigFile::DelayOffsets => self.schedule.delays.is_dirty(),
            ConfigFile::RequestModes => self.consumption.modes.is_dirty(),
            ConfigFile::OrderInfo => false,
        }
    }

    /// How often each table has changed.
    pub(crate) fn revisions(&self) -> Revisions {
        // Members of a DLedger group have topics and groups from the log.
        let is_copied = self.leadership.log.member.is_none();
        Revisions {
            topics: if is_copied { self.catalogue.topics.changes() } else { 0 },
            groups: if is_copied { self.catalogue.groups.changes() } else { 0 },
            consumer_offsets: self.consumption.offsets.changes(),
            delay_offsets: self.schedule.delays.changes(),
        }
    }

    /// When somebody has waited long enough.
    pub(crate) fn answers_deadline(&self) -> Option<Moment> {
        let (log, tables) = (self.answers.waiters.next_deadline(), self.answers.copies.next_deadline(self.revisions()));
        log.into_iter().chain(tables).min()
    }
}

/// Responds to a request that repeats one whose record is in the log, without an append. That record may not be safe yet, so the response waits until
/// the whole log is.
pub(crate) fn answer_repetition(core: &mut Core, to: RequestId, response: Command, actions: &mut Vec<Action>) {
    let (turn, leadership) = (&core.turn, &core.leadership);
    let end = turn.view.log_range().1;
    let answer = match leadership.goal(turn, true) {
        Ok(goal) => {
            let is_safe = (!goal.flush || end <= turn.view.flushed())
                && (goal.replicas == 0 || end <= leadership.held_by(goal.replicas))
                && (!goal.commit || core.answers.waiters.is_committed(end));
            Answer { response, after: if is_safe { After::Nothing } else { After::Stored { goal, end } } }
        }
        Err(error) => error.to_response().into(),
    };
    core.answer(to, answer, actions);
}

/// How many slaves are to have the tables before such a change is answered.
fn slaves_for(turn: &Turn, change: Change) -> usize {
    let slaves = match turn.role {
        Role::SyncMaster => (turn.config.replication.in_sync as usize).saturating_sub(1),
        Role::AsyncMaster | Role::Slave | Role::Dledger => 0,
    };
    slaves_for_tables(turn, change == Change::Message).unwrap_or(slaves)
}

/// The message is stored; the slaves have not said that they have its topic.
fn unconfirmed(answer: Command) -> Command {
    if answer.code != response::SUCCESS {
        return answer;
    }
    let remark =
        "stored, but too few slaves have confirmed the message's topic within slaveTimeout: they copy it when they can";
    Command { code: response::FLUSH_SLAVE_TIMEOUT, remark: Some(remark.to_owned()), ..answer }
}

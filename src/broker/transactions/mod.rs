//! Transactional messages (Java: `TransactionalMessageServiceImpl`, `EndTransactionProcessor`). A half message is
//! stored invisibly and becomes readable when its producer commits it.
//!
//! ```text
//! send ---> half message --commit (end_transaction.rs)--> the message in its topic      + op record
//!             |     ^    --rollback--------------------->                                 op record
//!  check-back |     |
//! (checker.rs)+-----+ a copy is appended, and the producer group is asked               + op record
//!             +-----> checked too often: TRANS_CHECK_MAX_TIME_TOPIC, until request 323  + op record
//!             +-----> its topic was deleted:                                              op record
//!             '-----> on an acting master: another master takes it over
//! ```
//!
//! An op record marks a half message as finished. Records have Java's format (`records.rs`). The commit log is the
//! source of truth: a new leader replays it from the oldest half message that may be open (`replay.rs`). Two consumer
//! offsets store that position (`checkpoint.rs`).
//!
//! Invariants:
//! - A transaction has one open half message, whichever of its copies a producer names.
//! - The replacement of a half message is written before its op record, in the same append.
//! - A committed message counts as the op record.
//! - The checkpoint offsets never pass a transaction whose end could still be lost.
//!
//! The state knows nothing about topics, clients or how the broker's role is decided.

mod checker;
mod checkpoint;
mod end_transaction;
pub(crate) mod handler;
mod reader;
mod recently_ended;
mod records;
mod replay;
mod table;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use crate::broker::engine::context::Turn;
use crate::broker::engine::effects::Effects;
use crate::broker::engine::request::RequestId;
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::protocol::command::Command;
use crate::protocol::ids::{Millis, Moment, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::properties::key;
use crate::store::{Append, Appended, NewMessage};

pub use super::metrics::transactions::{Counts, FINISH_MILLIS_BOUNDS};
use checker::Rounds;
use checkpoint::Checkpoints;
pub use checkpoint::{GROUP, Positions};
pub use end_transaction::{Decision, End, Request};
pub use reader::Found;
use recently_ended::{Ended, RecentEnds};
use records::{Fingerprint, Forms, Pending};
use replay::Replay;
use table::{Half, Table};

/// Transactions that may be open; more are refused.
const OPEN_MAX: usize = 1_000_000;

/// What a broker does about the transactions in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Duty {
    /// Nothing: they are another one's.
    #[default]
    None,
    /// It ends them, and asks producers.
    Leads,
    /// It acts for its master and cannot write: it hands them to another master.
    Acts,
}

/// The open transactions of a broker.
#[derive(Default)]
pub struct Transactions {
    duty: Duty,
    /// Counts changes of the duty: what was read for an earlier one says nothing.
    generation: u64,
    /// Until the table has what was in the log when the duty began.
    replay: Option<Replay>,
    table: Table,
    rounds: Rounds,
    checkpoints: Checkpoints,
    forms: Forms,
    /// Requests that wait until the table is complete.
    parked: Vec<Request>,
    recent: RecentEnds,
    /// Half messages whose copy is with the store.
    copying: usize,
}

/// An append of this part.
#[derive(Debug)]
pub struct Written {
    /// Who waits for it.
    pub to: Option<RequestId>,
    /// Whether somebody reads the answer, so that it must be safe.
    pub is_awaited: bool,
    /// The half message that it ends, out of the table meanwhile.
    ends: Option<Half>,
    step: Step,
}

#[derive(Debug)]
enum Step {
    Commit {
        topic: Arc<str>,
        born: Millis,
        ended: Ended,
    },
    Rollback {
        topic: Arc<str>,
        ended: Ended,
    },
    Copy {
        copy: Box<NewMessage>,
        fingerprint: Fingerprint,
        asks: bool,
    },
    GiveUp(Ended),
    /// Operations alone, for what has ended before.
    Mark,
}

impl Step {
    fn ended(&self) -> Option<Ended> {
        match self {
            Step::Commit { ended, .. } | Step::Rollback { ended, .. } | Step::GiveUp(ended) => Some(*ended),
            Step::Copy { .. } | Step::Mark => None,
        }
    }
}

impl Written {
    fn of_broker(ends: Option<Half>, step: Step) -> Written {
        Written { to: None, is_awaited: false, ends, step }
    }

    /// The topic in which a message becomes readable.
    #[must_use]
    pub fn commits(&self) -> Option<&Arc<str>> {
        if let Step::Commit { topic, .. } = &self.step { Some(topic) } else { None }
    }

    /// Whether it only moves a half message to the end of the log.
    #[must_use]
    pub fn copies_forward(&self) -> bool {
        self.to.is_none() && matches!(self.step, Step::Copy { asks: false, .. })
    }

    /// Whether a transaction is given up.
    #[must_use]
    pub fn gives_up(&self) -> bool {
        matches!(self.step, Step::GiveUp(_))
    }
}

/// A half message on its way into the log.
#[derive(Debug)]
pub struct Prepared {
    topic: Arc<str>,
    quiet_millis: i64,
    kept: Option<Box<Pending>>,
}

impl Transactions {
    /// Makes a half message of what a producer of `group` has sent.
    ///
    /// # Errors
    /// When transactions are switched off, or too many are open.
    pub fn prepare(&self, turn: &Turn, group: &str, message: &mut NewMessage) -> Result<Prepared, Error> {
        if turn.config.requests.reject_transaction {
            return Err(Error::TransactionRejected { broker: turn.config.addresses.client.to_string() });
        }
        if self.table.len() >= OPEN_MAX {
            return Err(Error::Busy {
                reason: format!("{OPEN_MAX} transactions are open, their producers must end them"),
            });
        }
        let topic = Arc::clone(&message.topic);
        let pending = self.forms.make_half(message, group)?;
        let quiet_millis = quiet_millis(turn, pending.immunity_millis);
        Ok(Prepared { topic, quiet_millis, kept: self.table.to_keep(pending) })
    }

    /// The half message is in the log.
    pub fn prepared(&mut self, turn: &Turn, prepared: Prepared, appended: &Appended) {
        // A duty that begins later in this turn finds it there.
        if self.duty == Duty::Leads {
            let half = self.new_half(prepared.topic, appended, turn.time.steady.plus(prepared.quiet_millis));
            self.table.insert(Half { kept: prepared.kept, ..half });
        }
    }

    fn new_half(&mut self, topic: Arc<str>, appended: &Appended, due: Moment) -> Half {
        self.checkpoints.saw(appended.queue_offset);
        let physical = appended.physical.first().copied().unwrap_or(PhysicalOffset(0));
        Half::new(topic, (appended.queue_offset, physical), self.checkpoints.operations(), due)
    }

    /// Appends a message, if there is one, and behind it the operation of the half message that it ends.
    fn write(
        &mut self,
        turn: &Turn,
        message: Option<NewMessage>,
        written: Written,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        let open = written.ends.as_ref().map(|half| half.offset);
        let operation = match written.step {
            // The transaction may have been given up, now or earlier. Only the rollback keeps a late commit or a resume from reviving it.
            Step::Rollback { ended: Ended { half, fingerprint: Some(fingerprint), .. }, .. } => {
                Some(records::as_rollback(self.forms.operation(turn, &[open.unwrap_or(half)]), fingerprint))
            }
            _ => open.map(|offset| self.forms.operation(turn, &[offset])),
        };
        if let Some(ended) = written.step.ended() {
            self.recent.begin(ended);
        }
        self.copying += usize::from(matches!(written.step, Step::Copy { .. }));
        let messages = match (message, operation) {
            (Some(message), Some(operation)) => vec![message, operation].into(),
            (message, operation) => message.or(operation).into_iter().collect(),
        };
        let messages = Append { messages };
        effects.push(TransactionEffect::Append { messages, written: Box::new(written) });
    }

    /// An append has ended; without a place it has failed, and its transaction is open as before.
    pub fn written(&mut self, turn: &Turn, written: Written, appended: Option<&Appended>) {
        self.copying -= usize::from(matches!(written.step, Step::Copy { .. }));
        if let Some(ended) = written.step.ended() {
            self.recent.finish(ended, appended.is_some());
        }
        let Some(appended) = appended else {
            return written.ends.into_iter().for_each(|half| self.table.insert(half));
        };
        self.checkpoints.changed();
        match (written.step, written.ends) {
            (Step::Commit { topic, born, .. }, _) => self.table.counts.of(&topic).commit(turn.time.wall.since(born)),
            (Step::Rollback { topic, .. }, _) => self.table.counts.of(&topic).rollbacks += 1,
            (Step::GiveUp(_), Some(half)) => self.table.counts.of(&half.topic).given_up += 1,
            (Step::Copy { copy, fingerprint, asks }, ends) => {
                let topic = ends.map_or_else(|| records::property(&copy, key::REAL_TOPIC).into(), |half| half.topic);
                let half = self.new_half(topic, appended, turn.time.steady);
                self.table.insert(Half { fingerprint: Some(fingerprint), is_copy: true, ..half });
                if asks {
                    self.rounds.ask_when_shown(*copy, appended);
                }
            }
            (Step::GiveUp(_) | Step::Mark, _) => {}
        }
    }

    /// What time and a change of the duty bring. `saved` gives the offsets of [`GROUP`].
    pub fn upkeep(
        &mut self,
        turn: &Turn,
        duty: Duty,
        saved: impl FnOnce() -> Positions,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        if duty != self.duty {
            self.take_up(turn, duty);
        }
        if self.replay.is_some() {
            self.go_on_replaying(turn, saved, effects);
        }
        if self.replay.is_none() {
            self.release_parked(turn, effects);
            self.go_round(turn, effects);
        }
    }

    fn take_up(&mut self, turn: &Turn, duty: Duty) {
        self.duty = duty;
        self.generation += 1;
        self.table.clear();
        self.recent.clear();
        self.rounds = Rounds::new(turn);
        self.checkpoints = Checkpoints::default();
        self.replay = match duty {
            Duty::None => None,
            Duty::Leads => Some(Replay::up_to(turn.view.log_range().1)),
            Duty::Acts => Some(Replay::up_to(turn.view.dispatched())),
        };
    }

    /// A read has ended. Returns a request that repeats an earlier decision: it succeeds once the log is safe up to its present end.
    pub fn found(
        &mut self,
        turn: &Turn,
        found: Found,
        destination: Destination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Option<Request> {
        let is_current = found.generation == self.generation;
        match found.what {
            reader::What::Named(request, _) if !is_current || !self.is_complete() => self.park(*request, effects),
            reader::What::Named(request, half) => return self.named_read(turn, *request, half, destination, effects),
            _ if !is_current => {}
            reader::What::Log(piece) => self.replayed(turn, piece, effects),
            reader::What::Due(halves) => self.due_read(turn, halves, destination, effects),
        }
        None
    }

    /// Whether what is not in the table is not open.
    fn is_complete(&self) -> bool {
        self.duty == Duty::Leads && self.replay.is_none() && self.copying == 0
    }

    /// When [`Transactions::upkeep`] has something to do.
    #[must_use]
    pub fn next_deadline(&self, turn: &Turn) -> Option<Moment> {
        if let Some(replay) = &self.replay {
            return replay.next_deadline(turn);
        }
        let round = self.rounds.next_deadline().filter(|_| !self.table.is_empty());
        [round, self.rounds.checks_deadline(turn), self.checkpoints.next_deadline()].into_iter().flatten().min()
    }

    /// What has become of transactions, by topic; without a name, of all topics that have no counts of their own.
    #[must_use]
    pub fn counts(&self) -> Vec<(Option<Arc<str>>, Counts)> {
        self.table.counts.all()
    }

    /// Restarts the counters of a deleted topic.
    pub fn reset_counts(&mut self, topic: &str) {
        self.table.counts.reset(topic);
    }
}

/// Given a topic, a queue and the position of a half message: the queue for its commit, none if the topic was deleted since, or an error while that is
/// not known.
pub type Destination<'a> = &'a dyn Fn(&str, QueueId, PhysicalOffset) -> Result<Option<QueueId>, Error>;

/// How long rounds leave a new half message alone. A longer immunity only keeps them from asking.
fn quiet_millis(turn: &Turn, immunity: Option<i64>) -> i64 {
    turn.config.transactions.timeout_millis.min(immunity.unwrap_or(i64::MAX))
}

/// What the transaction state asks the broker to do.
#[derive(Debug)]
pub enum TransactionEffect {
    /// Respond to a request.
    Reply {
        /// The request.
        to: RequestId,
        /// Its response.
        response: Command,
    },
    /// Read the store outside the turn.
    Scan(Arc<dyn Scan>),
    /// Append records to the commit log. The result goes to [`Transactions::written`].
    Append {
        /// The records.
        messages: Append,
        /// What they are for.
        written: Box<Written>,
    },
    /// Hand an open transaction to another master.
    Escape {
        /// The half message.
        message: Box<NewMessage>,
        /// The generation of the transaction state, so that a late result can be ignored.
        generation: u64,
        /// The queue offset of the half message.
        offset: QueueOffset,
    },
}

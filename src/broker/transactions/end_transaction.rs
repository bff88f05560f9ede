//! What producers and operators say about one transaction (Java: `EndTransactionProcessor`, `resumeCheckHalfMessage`).

use std::sync::Arc;

use super::TransactionEffect;
use super::reader::{Fate, Place, Stored, Wanted};
use super::recently_ended::Ended;
use super::records::{Fingerprint, Given, Pending};
use super::table::Half;
use super::{Destination, Duty, Step, Transactions, Written};
use crate::broker::engine::context::Turn;
use crate::broker::engine::effects::Effects;
use crate::broker::engine::request::RequestId;
use crate::broker::error::Error;
use crate::protocol::ids::{PhysicalOffset, QueueOffset};
use crate::protocol::short_text::ShortText;
use crate::protocol::topic_name;

/// Requests that may wait while the log is read.
const PARKED_MAX: usize = 512;

const TOPIC_DELETED: Error = Error::TransactionClosed { why: "its topic was deleted" };

/// What a producer wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Consumers get the message.
    Commit,
    /// Nobody does.
    Rollback,
}

/// A producer's word on a half message.
#[derive(Clone, Debug)]
pub struct End {
    /// What is to become of it.
    pub decision: Decision,
    /// Its place in the queue.
    pub offset: QueueOffset,
    /// The producer's group.
    pub group: ShortText,
    /// `transactionId` and `msgId`: one of them is its `UNIQ_KEY`, unless the first is empty.
    pub ids: [ShortText; 2],
    /// Whether the producer was asked.
    pub answers_check: bool,
}

/// A request about one half message.
#[derive(Clone, Debug)]
pub struct Request {
    /// Who waits.
    pub to: RequestId,
    /// Whether the answer is read.
    pub is_awaited: bool,
    /// Where the half message lies.
    pub physical: PhysicalOffset,
    /// How it ends; none when an operator wants it to be checked again.
    pub end: Option<End>,
}

/// What a request that is not refused comes to.
enum Effect {
    /// The response follows an append.
    Appends,
    /// The transaction has ended that way before.
    Repeats,
}

impl Request {
    fn written(&self, ends: Option<Half>, step: Step) -> Written {
        Written { to: Some(self.to), is_awaited: self.is_awaited, ends, step }
    }
}

impl Transactions {
    /// Handles a request; the answer follows an append or a read.
    ///
    /// # Errors
    /// When it does not fit the half message that it names.
    pub fn request(
        &mut self,
        turn: &Turn,
        request: Request,
        destination: Destination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<(), Error> {
        let open = request.end.as_ref().and_then(|end| self.open_at(end.offset, request.physical));
        let kept = open.and_then(|offset| self.table.take_kept(offset));
        if let (Some(end), Some(half)) = (&request.end, kept) {
            check_end(turn, end, &half)?;
            self.end(turn, (&request, end), *half, (open, None), destination, effects)?;
        } else {
            effects.push(self.read_named(request));
        }
        Ok(())
    }

    fn open_at(&self, offset: QueueOffset, physical: PhysicalOffset) -> Option<QueueOffset> {
        self.table.get(offset).filter(|half| half.physical == physical).map(|half| half.offset)
    }

    fn read_named(&self, request: Request) -> TransactionEffect {
        let open = request.end.as_ref().and_then(|end| self.table.get(end.offset));
        let place =
            Place { physical: request.physical, with_fate: open.is_none_or(|half| half.is_inherited && half.is_copy) };
        self.read(Wanted::Named(Box::new(request), place))
    }

    pub(super) fn park(&mut self, request: Request, effects: &mut dyn Effects<TransactionEffect>) {
        if self.parked.len() < PARKED_MAX {
            return self.parked.push(request);
        }
        let reason = "the broker still reads its open transactions, and will ask the producer group".to_owned();
        effects.push(TransactionEffect::Reply { to: request.to, response: Error::Busy { reason }.to_response() });
    }

    pub(super) fn release_parked(&mut self, turn: &Turn, effects: &mut dyn Effects<TransactionEffect>) {
        for request in std::mem::take(&mut self.parked) {
            effects.push(if self.duty == Duty::Leads {
                self.read_named(request)
            } else {
                let error = Error::SlaveDoesNotSettle { broker: turn.identity.name.clone() };
                TransactionEffect::Reply { to: request.to, response: error.to_response() }
            });
        }
    }

    /// The half message of a request was read. Returns the request if it repeats a decision that is in the log.
    pub(super) fn named_read(
        &mut self,
        turn: &Turn,
        request: Request,
        stored: Result<Option<Box<Stored>>, String>,
        destination: Destination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Option<Request> {
        let outcome = match stored {
            Ok(Some(stored)) => self.decide(turn, &request, *stored, destination, effects),
            Ok(None) => {
                Err(wrong(&format!("Find prepared transaction message failed, none is at {}", request.physical)))
            }
            Err(reason) => Err(Error::Read { reason }),
        };
        match outcome {
            Ok(Effect::Appends) => {}
            Ok(Effect::Repeats) if self.recent.are_written() => return Some(request),
            // The append of the first decision may still fail.
            Ok(Effect::Repeats) => self.park(request, effects),
            Err(error) => {
                tracing::debug!(broker = %turn.identity, at = %request.physical, %error, "word on a transaction refused");
                effects.push(TransactionEffect::Reply { to: request.to, response: error.to_response() });
            }
        }
        None
    }

    fn decide(
        &mut self,
        turn: &Turn,
        request: &Request,
        stored: Stored,
        destination: Destination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<Effect, Error> {
        let Stored { offset, message, fingerprint, fate } = stored;
        let named = (*message.topic == *topic_name::TRANSACTION_HALF).then_some(offset);
        let open = self.open_at(offset, request.physical).or_else(|| Some(self.table.copy_of(fingerprint)?.offset));
        let fate = match (open, named) {
            // Java may have copied it after its commit.
            (Some(_), _) if fate == Fate::Committed => fate,
            (Some(_), _) => Fate::Unknown,
            (None, Some(_)) => fate.max(self.recent.fate(named, fingerprint)),
            (None, None) => fate.max(self.recent.fate(named, fingerprint)).max(Fate::GivenUp),
        };
        let is_undecided = fate == Fate::GivenUp || fate == Fate::Unknown && open.is_some();
        let Some(end) = &request.end else {
            if !is_undecided {
                return Err(closed(fate));
            }
            let given = Given::of(&message.properties);
            destination(given.topic, given.queue(), request.physical)?.ok_or(TOPIC_DELETED)?;
            let copy = self.forms.copy(turn, message, 0);
            let step = Step::Copy { copy: Box::new(copy.clone()), fingerprint, asks: false };
            let ends = open.and_then(|offset| self.table.remove(offset));
            self.write(turn, Some(copy), request.written(ends, step), effects);
            return Ok(Effect::Appends);
        };
        if named != Some(end.offset) {
            return Err(wrong("The transaction state table offset wrong"));
        }
        let half = Pending::of(turn, message);
        check_end(turn, end, &half)?;
        if is_undecided {
            self.end(turn, (request, end), half, (open, Some(fingerprint)), destination, effects)?;
            return Ok(Effect::Appends);
        }
        let agrees = (end.decision == Decision::Commit) == (fate == Fate::Committed);
        if agrees { Ok(Effect::Repeats) } else { Err(closed(fate)) }
    }

    /// Ends a transaction that is `open` there, or was given up.
    fn end(
        &mut self,
        turn: &Turn,
        (request, end): (&Request, &End),
        mut half: Pending,
        (open, fingerprint): (Option<QueueOffset>, Option<Fingerprint>),
        destination: Destination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<(), Error> {
        if end.decision == Decision::Commit {
            let message = &mut half.message;
            message.queue = destination(&message.topic, message.queue, request.physical)?.ok_or(TOPIC_DELETED)?;
        }
        let ends = open.and_then(|offset| self.table.remove(offset));
        let (topic, ended) = (Arc::clone(&half.message.topic), |fate| Ended { half: end.offset, fingerprint, fate });
        let (message, step) = match end.decision {
            Decision::Rollback => (None, Step::Rollback { topic, ended: ended(Fate::RolledBack) }),
            Decision::Commit => {
                let step = Step::Commit { topic, born: half.message.born, ended: ended(Fate::Committed) };
                (Some(half.committed(request.physical)), step)
            }
        };
        self.write(turn, message, request.written(ends, step), effects);
        Ok(())
    }
}

/// Whether the word fits the half message.
fn check_end(turn: &Turn, end: &End, half: &Pending) -> Result<(), Error> {
    if half.group != end.group {
        return Err(wrong("The producer group wrong"));
    }
    // After a log has lost its end, another transaction may lie at the same place.
    if !end.ids.contains(&half.id) && !end.ids[0].is_empty() {
        return Err(wrong(&format!("The transaction id wrong, the half message there is {}", &*half.id)));
    }
    let is_over =
        |immunity: i64| turn.time.wall.since(half.message.born) > immunity.max(turn.config.transactions.timeout_millis);
    if !end.answers_check && half.immunity_millis.is_some_and(is_over) {
        return Err(Error::TransactionClosed { why: "its immunity is over, the answer to a check decides" });
    }
    Ok(())
}

/// The refusal to change a transaction that has ended.
fn closed(fate: Fate) -> Error {
    let why = match fate {
        Fate::Committed => "it is committed",
        Fate::RolledBack => "it is rolled back",
        Fate::GivenUp | Fate::Unknown => "it has ended, or another broker has taken it over",
    };
    Error::TransactionClosed { why }
}

fn wrong(reason: &str) -> Error {
    Error::Failed { reason: reason.to_owned() }
}

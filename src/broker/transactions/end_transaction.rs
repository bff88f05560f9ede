//! What producers and operators say about one transaction (Java: `EndTransactionProcessor`, `resumeCheckHalfMessage`).

use std::sync::Arc;

use super::TransactionEffect;
use super::reader::{HalfLookup, ReadTarget, StoredHalf, TransactionOutcome};
use super::recently_ended::EndedTransaction;
use super::records::{Fingerprint, PendingMessage, TransactionProperties};
use super::table::OpenHalf;
use super::{ResolveDestination, TransactionRole, TransactionWrite, Transactions, WriteKind};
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
pub struct EndRequest {
    /// What is to become of it.
    pub decision: Decision,
    /// Its place in the queue.
    pub offset: QueueOffset,
    /// The producer's group.
    pub group: ShortText,
    /// `transactionId` and `msgId`: one of them is its `UNIQ_KEY`, unless the first is empty.
    pub ids: [ShortText; 2],
    /// Whether the producer was asked.
    pub is_check_response: bool,
}

/// A request about one half message.
#[derive(Clone, Debug)]
pub struct Request {
    /// Who waits.
    pub to: RequestId,
    /// Whether the answer is read.
    pub expects_response: bool,
    /// Where the half message lies.
    pub physical: PhysicalOffset,
    /// How it ends; none when an operator wants it to be checked again.
    pub end: Option<EndRequest>,
}

/// What a request that is not refused comes to.
enum Disposition {
    /// The response follows an append.
    Appending,
    /// The transaction has ended that way before.
    Duplicate,
}

impl Request {
    fn pending_write(&self, closed_half: Option<OpenHalf>, step: WriteKind) -> TransactionWrite {
        TransactionWrite { to: Some(self.to), expects_response: self.expects_response, closed_half, kind: step }
    }
}

impl Transactions {
    /// Handles a request; the answer follows an append or a read.
    ///
    /// # Errors
    /// When it does not fit the half message that it names.
    pub fn handle_request(
        &mut self,
        turn: &Turn,
        request: Request,
        destination: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<(), Error> {
        let open = request.end.as_ref().and_then(|end| self.open_at(end.offset, request.physical));
        let cached = open.and_then(|offset| self.table.take_cached(offset));
        if let (Some(end), Some(half)) = (&request.end, cached) {
            validate_end(turn, end, &half)?;
            self.end_transaction(turn, (&request, end), *half, (open, None), destination, effects)?;
        } else {
            effects.push(self.read_requested_half(request));
        }
        Ok(())
    }

    fn open_at(&self, offset: QueueOffset, physical: PhysicalOffset) -> Option<QueueOffset> {
        self.table.get(offset).filter(|half| half.physical == physical).map(|half| half.offset)
    }

    fn read_requested_half(&self, request: Request) -> TransactionEffect {
        let open = request.end.as_ref().and_then(|end| self.table.get(end.offset));
        let lookup = HalfLookup {
            physical: request.physical,
            needs_outcome: open.is_none_or(|half| half.is_inherited && half.is_copy),
        };
        self.read(ReadTarget::Requested(Box::new(request), lookup))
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
            effects.push(if self.role == TransactionRole::Leader {
                self.read_requested_half(request)
            } else {
                let error = Error::MasterOnlyOperation { broker: turn.identity.name.clone() };
                TransactionEffect::Reply { to: request.to, response: error.to_response() }
            });
        }
    }

    /// The half message of a request was read. Returns the request if it repeats a decision that is in the log.
    pub(super) fn on_requested_half_read(
        &mut self,
        turn: &Turn,
        request: Request,
        stored: Result<Option<Box<StoredHalf>>, String>,
        destination: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Option<Request> {
        let result = match stored {
            Ok(Some(stored)) => self.decide(turn, &request, *stored, destination, effects),
            Ok(None) => Err(invalid_request(&format!(
                "Find prepared transaction message failed, none is at {}",
                request.physical
            ))),
            Err(reason) => Err(Error::Read { reason }),
        };
        match result {
            Ok(Disposition::Appending) => {}
            Ok(Disposition::Duplicate) if self.recently_ended.are_all_written() => return Some(request),
            // The append of the first decision may still fail.
            Ok(Disposition::Duplicate) => self.park(request, effects),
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
        stored: StoredHalf,
        destination: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<Disposition, Error> {
        let StoredHalf { offset, message, fingerprint, outcome } = stored;
        let half_offset = (*message.topic == *topic_name::TRANSACTION_HALF).then_some(offset);
        let open = self.open_at(offset, request.physical).or_else(|| Some(self.table.copy_of(fingerprint)?.offset));
        let outcome = match (open, half_offset) {
            // Java may have copied it after its commit.
            (Some(_), _) if outcome == TransactionOutcome::Committed => outcome,
            (Some(_), _) => TransactionOutcome::Unknown,
            (None, Some(_)) => outcome.max(self.recently_ended.outcome(half_offset, fingerprint)),
            (None, None) => {
                outcome.max(self.recently_ended.outcome(half_offset, fingerprint)).max(TransactionOutcome::GivenUp)
            }
        };
        let is_undecided =
            outcome == TransactionOutcome::GivenUp || outcome == TransactionOutcome::Unknown && open.is_some();
        let Some(end) = &request.end else {
            if !is_undecided {
                return Err(already_ended_error(outcome));
            }
            let props = TransactionProperties::parse(&message.properties);
            destination(props.topic, props.queue(), request.physical)?.ok_or(TOPIC_DELETED)?;
            let copy = self.record_builder.copy_half(turn, message, 0);
            let step = WriteKind::Copy { copy: Box::new(copy.clone()), fingerprint, sends_check: false };
            let closed_half = open.and_then(|offset| self.table.remove(offset));
            self.write(turn, Some(copy), request.pending_write(closed_half, step), effects);
            return Ok(Disposition::Appending);
        };
        if half_offset != Some(end.offset) {
            return Err(invalid_request("The transaction state table offset wrong"));
        }
        let half = PendingMessage::from_half(turn, message);
        validate_end(turn, end, &half)?;
        if is_undecided {
            self.end_transaction(turn, (request, end), half, (open, Some(fingerprint)), destination, effects)?;
            return Ok(Disposition::Appending);
        }
        let agrees = (end.decision == Decision::Commit) == (outcome == TransactionOutcome::Committed);
        if agrees { Ok(Disposition::Duplicate) } else { Err(already_ended_error(outcome)) }
    }

    /// Ends a transaction that is `open` there, or was given up.
    fn end_transaction(
        &mut self,
        turn: &Turn,
        (request, end): (&Request, &EndRequest),
        mut half: PendingMessage,
        (open, fingerprint): (Option<QueueOffset>, Option<Fingerprint>),
        destination: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<(), Error> {
        if end.decision == Decision::Commit {
            let message = &mut half.message;
            message.queue = destination(&message.topic, message.queue, request.physical)?.ok_or(TOPIC_DELETED)?;
        }
        let closed_half = open.and_then(|offset| self.table.remove(offset));
        let (topic, ended) = (Arc::clone(&half.message.topic), |outcome| EndedTransaction {
            half_offset: end.offset,
            fingerprint,
            outcome,
        });
        let (message, step) = match end.decision {
            Decision::Rollback => (None, WriteKind::Rollback { topic, ended: ended(TransactionOutcome::RolledBack) }),
            Decision::Commit => {
                let step =
                    WriteKind::Commit { topic, born: half.message.born, ended: ended(TransactionOutcome::Committed) };
                (Some(half.into_committed(request.physical)), step)
            }
        };
        self.write(turn, message, request.pending_write(closed_half, step), effects);
        Ok(())
    }
}

/// Whether the word fits the half message.
fn validate_end(turn: &Turn, end: &EndRequest, half: &PendingMessage) -> Result<(), Error> {
    if half.group != end.group {
        return Err(invalid_request("The producer group wrong"));
    }
    // After a log has lost its end, another transaction may lie at the same place.
    if !end.ids.contains(&half.id) && !end.ids[0].is_empty() {
        return Err(invalid_request(&format!("The transaction id wrong, the half message there is {}", &*half.id)));
    }
    let has_expired =
        |immunity: i64| turn.time.wall.since(half.message.born) > immunity.max(turn.config.transactions.timeout_millis);
    if !end.is_check_response && half.immunity_millis.is_some_and(has_expired) {
        return Err(Error::TransactionClosed { why: "its immunity is over, the answer to a check decides" });
    }
    Ok(())
}

/// The refusal to change a transaction that has ended.
fn already_ended_error(outcome: TransactionOutcome) -> Error {
    let why = match outcome {
        TransactionOutcome::Committed => "it is committed",
        TransactionOutcome::RolledBack => "it is rolled back",
        TransactionOutcome::GivenUp | TransactionOutcome::Unknown => {
            "it has ended, or another broker has taken it over"
        }
    };
    Error::TransactionClosed { why }
}

fn invalid_request(reason: &str) -> Error {
    Error::Failed { reason: reason.to_owned() }
}

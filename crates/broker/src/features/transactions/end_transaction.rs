//! Commit, rollback and resume requests for a single transaction (Java: `EndTransactionProcessor`,
//! `resumeCheckHalfMessage`).
//!
//! A transaction is *given up* after too many check-backs; an operator can *resume* its checks. Each check-back copies
//! the half message, and a *fingerprint* is a hash that all those copies share.
//!
//! A request is *parked* (queued for later) in two cases: the table of open transactions is incomplete (after a role
//! change, or while a copy of a half message is being appended), or the request repeats an earlier commit or rollback
//! whose record may not be in the commit log yet.

use std::sync::Arc;

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::short_text::ShortText;
use mqcontainer_protocol::topic_name;
use mqcontainer_store::NewMessage;

use super::reader::{HalfLookup, ReadTarget, StoredHalf, TransactionOutcome};
use super::recently_ended::EndedTransaction;
use super::records::{Fingerprint, ParsedHalf, TransactionProperties};
use super::table::OpenHalf;
use super::{ResolveDestination, TransactionEffect, TransactionRole, TransactionWrite, Transactions, WriteKind};
use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;
use crate::basics::error::Error;
use crate::basics::request::RequestId;

/// The maximum number of requests that may be parked.
const PARKED_MAX: usize = 512;

const TOPIC_DELETED: Error = Error::TransactionClosed { why: "its topic was deleted" };

/// A producer's decision on a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Consumers get the message.
    Commit,
    /// The message is discarded.
    Rollback,
}

/// A producer's request to end a transaction.
#[derive(Clone, Debug)]
pub(crate) struct EndRequest {
    /// Whether to commit or roll back.
    pub(crate) decision: Decision,
    /// The queue offset of the half message.
    pub(crate) half_queue_offset: QueueOffset,
    /// The producer's group.
    pub(crate) group: ShortText,
    /// `transactionId` and `msgId`. One of them must equal the half message's `UNIQ_KEY`, unless `transactionId` is
    /// empty.
    pub(crate) ids: [ShortText; 2],
    /// Whether the producer is responding to a check-back.
    pub(crate) is_check_response: bool,
    /// Whether access control requires the producer to prove that it knows the transaction's id. One of `ids` must then
    /// match even if `transactionId` is empty, and error messages do not reveal the correct id.
    pub(crate) requires_matching_id: bool,
}

/// A request about one half message.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// The request to respond to.
    pub(crate) request_id: RequestId,
    /// Whether the client reads the response, that is, the request is not one-way.
    pub(crate) expects_response: bool,
    /// The commit log offset of the half message.
    pub(crate) physical_offset: PhysicalOffset,
    /// The producer's decision, or `None` if an operator wants checks to resume.
    pub(crate) end_request: Option<EndRequest>,
    /// The topics in which access control lets the caller end transactions or resume checks.
    pub(crate) scope: RecordScope,
}

/// The result of an accepted request.
enum Disposition {
    /// A record is being appended, and the response is sent afterwards.
    Appending,
    /// The transaction has already ended with the same decision.
    Duplicate,
}

impl Request {
    /// Returns the state that is needed to finish this request once its record is appended. `closed_half` is the entry
    /// that the request has removed from the table of open transactions.
    fn pending_write(&self, closed_half: Option<OpenHalf>, write_kind: WriteKind) -> TransactionWrite {
        TransactionWrite {
            request_id: Some(self.request_id),
            expects_response: self.expects_response,
            closed_half,
            kind: write_kind,
        }
    }
}

impl Transactions {
    /// Handles a request. The response is sent after an append or a read completes. `resolve_queue` returns the queue
    /// in which to store a committed message, or `None` if its topic was deleted.
    ///
    /// # Errors
    /// Fails if the request does not match the half message that it refers to.
    pub(crate) fn handle_request(
        &mut self,
        context: &BrokerContext,
        request: Request,
        resolve_queue: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<(), Error> {
        let open_offset = request
            .end_request
            .as_ref()
            .and_then(|end_request| self.open_half_at(end_request.half_queue_offset, request.physical_offset));
        let cached = open_offset.and_then(|offset| self.table.take_cached(offset));
        let cached = cached.filter(|half| request.scope.contains_topic(&half.message.topic));
        if let (Some(end_request), Some(half)) = (&request.end_request, cached) {
            validate_end(context, end_request, &half)?;
            let found = UndecidedHalf { half: *half, open_offset, fingerprint: None };
            self.end_transaction(context, &request, end_request, found, resolve_queue, effects)?;
        } else {
            effects.push(self.read_requested_half(request));
        }
        Ok(())
    }

    /// Returns `offset` if an open half message has this queue offset and the commit log offset `physical`.
    fn open_half_at(&self, offset: QueueOffset, physical: PhysicalOffset) -> Option<QueueOffset> {
        self.table.get(offset).filter(|half| half.physical == physical).map(|half| half.offset)
    }

    fn read_requested_half(&mut self, request: Request) -> TransactionEffect {
        self.requests_being_read += 1;
        let open_half =
            request.end_request.as_ref().and_then(|end_request| self.table.get(end_request.half_queue_offset));
        let lookup = HalfLookup {
            physical_offset: request.physical_offset,
            // The reader looks up whether the transaction has already ended, unless the table proves that it is open. A
            // check-back copy stored before this broker became the master is no proof, because the previous master may
            // have written it after the transaction was committed.
            needs_outcome: open_half.is_none_or(|half| half.is_replayed && half.is_copy),
        };
        self.read_effect(ReadTarget::RequestedHalf(Box::new(request), lookup))
    }

    pub(super) fn park(&mut self, request: Request, effects: &mut dyn Effects<TransactionEffect>) {
        if self.parked.len() < PARKED_MAX {
            return self.parked.push(request);
        }
        let reason = format!(
            "{PARKED_MAX} transaction requests are already waiting; if this transaction is still open, the broker \
             will check back with the producer group"
        );
        effects
            .push(TransactionEffect::Reply { to: request.request_id, response: Error::Busy { reason }.to_response() });
    }

    pub(super) fn release_parked(&mut self, context: &BrokerContext, effects: &mut dyn Effects<TransactionEffect>) {
        for request in std::mem::take(&mut self.parked) {
            effects.push(if self.role == TransactionRole::Master {
                self.read_requested_half(request)
            } else {
                let error = Error::MasterOnlyOperation { broker: context.identity.name.clone() };
                TransactionEffect::Reply { to: request.request_id, response: error.to_response() }
            });
        }
    }

    /// Continues a request after its half message was read. Returns the request if it repeats a decision that is
    /// already in the commit log, so that the caller can respond with success.
    pub(super) fn on_requested_half_read(
        &mut self,
        context: &BrokerContext,
        request: Request,
        stored: Result<Option<Box<StoredHalf>>, String>,
        resolve_queue: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Option<Request> {
        let is_in_scope = |message: &NewMessage| {
            let real_topic = TransactionProperties::parse(&message.properties).topic;
            request.scope.contains_topic(real_topic) || request.scope.contains_topic(&message.topic)
        };
        let not_found = || {
            invalid_request(&format!(
                "Find prepared transaction message failed, none is at {}",
                request.physical_offset
            ))
        };
        let result = match stored {
            Ok(Some(stored)) if is_in_scope(&stored.message) => {
                self.apply_request(context, &request, *stored, resolve_queue, effects)
            }
            Ok(Some(_)) => Err(not_found().concealing_message()),
            Ok(None) => Err(not_found()),
            Err(reason) => Err(Error::Read { reason }),
        };
        match result {
            Ok(Disposition::Appending) => {}
            Ok(Disposition::Duplicate) if self.recently_ended.are_all_written() => return Some(request),
            // Park the duplicate and check it again later, because the append of the first decision may still fail.
            Ok(Disposition::Duplicate) => self.park(request, effects),
            Err(error) => {
                tracing::debug!(broker = %context.label, at = %request.physical_offset, %error, "transaction request rejected");
                effects.push(TransactionEffect::Reply { to: request.request_id, response: error.to_response() });
            }
        }
        None
    }

    /// Applies a commit, rollback or resume to a half message that was read from the store, unless its transaction has
    /// already ended.
    fn apply_request(
        &mut self,
        context: &BrokerContext,
        request: &Request,
        stored: StoredHalf,
        resolve_queue: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<Disposition, Error> {
        let StoredHalf { offset, message, fingerprint, outcome } = stored;
        // This is `None` for a given-up message, which is stored in another topic.
        let half_offset = (*message.topic == *topic_name::TRANSACTION_HALF).then_some(offset);
        let open_offset = self
            .open_half_at(offset, request.physical_offset)
            .or_else(|| Some(self.table.open_copy_of(fingerprint)?.offset));
        // Outcomes are ordered `Unknown < GivenUp < RolledBack < Committed`, so `max` prefers a decision.
        let outcome = match (open_offset, half_offset) {
            // A commit that was found in the store's key index overrides the table of open transactions. A Java broker
            // may have copied the half message after its commit, so that the transaction only appears open.
            (Some(_), _) if outcome == TransactionOutcome::Committed => outcome,
            (Some(_), _) => TransactionOutcome::Unknown,
            (None, Some(_)) => outcome.max(self.recently_ended.outcome(half_offset, fingerprint)),
            (None, None) => {
                outcome.max(self.recently_ended.outcome(half_offset, fingerprint)).max(TransactionOutcome::GivenUp)
            }
        };
        let is_undecided =
            outcome == TransactionOutcome::GivenUp || outcome == TransactionOutcome::Unknown && open_offset.is_some();
        let Some(end_request) = &request.end_request else {
            // This is a resume request: store a new copy of the half message, with its check count reset to 0.
            if !is_undecided {
                return Err(already_ended_error(outcome));
            }
            let props = TransactionProperties::parse(&message.properties);
            // The queue is not needed here. The call only checks that the message still has a destination.
            resolve_queue(props.topic, props.queue(), request.physical_offset)?.ok_or(TOPIC_DELETED)?;
            let copy = self.record_builder.copy_half(context, message, 0);
            let write_kind = WriteKind::Copy { copy: Box::new(copy.clone()), fingerprint, sends_check: false };
            let closed_half = open_offset.and_then(|offset| self.table.remove(offset));
            self.write(context, Some(copy), request.pending_write(closed_half, write_kind), effects);
            return Ok(Disposition::Appending);
        };
        if half_offset != Some(end_request.half_queue_offset) {
            return Err(invalid_request("The transaction state table offset wrong"));
        }
        let half = ParsedHalf::from_half(context, message);
        validate_end(context, end_request, &half)?;
        if is_undecided {
            let found = UndecidedHalf { half, open_offset, fingerprint: Some(fingerprint) };
            self.end_transaction(context, request, end_request, found, resolve_queue, effects)?;
            return Ok(Disposition::Appending);
        }
        // An ended transaction whose outcome is unknown counts as rolled back.
        let is_same_decision = (end_request.decision == Decision::Commit) == (outcome == TransactionOutcome::Committed);
        if is_same_decision { Ok(Disposition::Duplicate) } else { Err(already_ended_error(outcome)) }
    }

    /// Commits or rolls back a transaction.
    fn end_transaction(
        &mut self,
        context: &BrokerContext,
        request: &Request,
        end_request: &EndRequest,
        found: UndecidedHalf,
        resolve_queue: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) -> Result<(), Error> {
        let UndecidedHalf { mut half, open_offset, fingerprint } = found;
        if end_request.decision == Decision::Commit {
            let message = &mut half.message;
            message.queue =
                resolve_queue(&message.topic, message.queue, request.physical_offset)?.ok_or(TOPIC_DELETED)?;
        }
        let closed_half = open_offset.and_then(|offset| self.table.remove(offset));
        let topic = Arc::clone(&half.message.topic);
        let ended_with =
            |outcome| EndedTransaction { half_offset: end_request.half_queue_offset, fingerprint, outcome };
        let (message, write_kind) = match end_request.decision {
            Decision::Rollback => {
                (None, WriteKind::Rollback { topic, ended: ended_with(TransactionOutcome::RolledBack) })
            }
            Decision::Commit => {
                let write_kind = WriteKind::Commit {
                    topic,
                    born: half.message.born,
                    ended: ended_with(TransactionOutcome::Committed),
                };
                (Some(half.into_committed(request.physical_offset)), write_kind)
            }
        };
        self.write(context, message, request.pending_write(closed_half, write_kind), effects);
        Ok(())
    }
}

/// The half message of a transaction that is about to end.
struct UndecidedHalf {
    half: ParsedHalf,
    /// The queue offset of the open half message, or `None` if the transaction was given up.
    open_offset: Option<QueueOffset>,
    /// `None` if the half message came from the table's cache instead of the store.
    fingerprint: Option<Fingerprint>,
}

/// Checks that an end request matches the half message and is not too late.
fn validate_end(context: &BrokerContext, end_request: &EndRequest, half: &ParsedHalf) -> Result<(), Error> {
    if half.group != end_request.group {
        return Err(invalid_request("The producer group wrong"));
    }
    if end_request.requires_matching_id && !end_request.ids.contains(&half.id) {
        return Err(invalid_request("The transaction id wrong"));
    }
    // Compare the ids too, because after a crash or failover has truncated the commit log, another transaction may
    // reuse the same offsets. The check is skipped if the producer sent no `transactionId` (`ids[0]`).
    if !end_request.ids.contains(&half.id) && !end_request.ids[0].is_empty() {
        return Err(invalid_request(&format!("The transaction id wrong, the half message there is {}", &*half.id)));
    }
    let has_expired = |immunity: i64| {
        context.time.wall.since(half.message.born) > immunity.max(context.config.transactions.timeout_millis)
    };
    if !end_request.is_check_response && half.immunity_millis.is_some_and(has_expired) {
        return Err(Error::TransactionClosed {
            why: "its check immunity time has expired, so only the response to a check-back can end it",
        });
    }
    Ok(())
}

/// Returns the error for an attempt to change a transaction that has ended.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::action::Action;
    use crate::testing::TestBroker;

    #[test]
    fn rejection_by_a_full_parked_list_names_the_limit() {
        let mut broker = TestBroker::new();
        let request = Request {
            request_id: RequestId(0),
            expects_response: true,
            physical_offset: PhysicalOffset(0),
            end_request: None,
            scope: RecordScope::default(),
        };
        let mut actions: Vec<Action> = Vec::new();
        for _ in 0..=PARKED_MAX {
            broker.machine.core.transactions.park(request.clone(), &mut actions);
        }
        let [Action::Reply { response, .. }] = &actions[..] else { panic!("{actions:?}") };
        let remark = response.remark.as_deref().unwrap();
        assert!(remark.contains("512 transaction requests are already waiting"), "{remark}");
    }
}

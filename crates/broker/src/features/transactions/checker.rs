//! Transaction check-backs (Java: `TransactionalMessageServiceImpl.check`).
//!
//! Every `transactionCheckInterval`, a *check round* takes each open half message whose check is due, copies it to the
//! end of the commit log and asks its producer group for the outcome. The copy carries the check count and replaces the
//! original, so the transaction no longer needs the commit log file that holds the original. While the disk is too full
//! for sends, producers are asked without a copy, and those checks are not counted.
//!
//! A *rescue round* only copies the half messages that retention is about to delete, without asking producers. A slave
//! acting as master cannot write, so it forwards each half message to another master (an *escape*).
//!
//! A half message (a *half* in names) is *inherited* (`is_replayed`) if it was stored before this broker took on its
//! current role. A *turn* is one batch of events processed by the broker's actor. A record is *dispatched* once it is
//! in its consume queue.

use std::collections::VecDeque;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record;
use mqcontainer_store::{Appended, NewMessage};

use super::reader::{DueHalves, HalfLookup, ReadTarget, StoredHalf, TransactionOutcome};
use super::recently_ended::EndedTransaction;
use super::records::{self, ParsedHalf, TransactionProperties};
use super::table::OpenHalf;
use super::{ResolveDestination, TransactionEffect, TransactionRole, TransactionWrite, Transactions, WriteKind};
use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;

/// The maximum number of half messages in one step of a round.
const HALVES_PER_STEP_MAX: usize = 64;
/// The pause between two steps of a round. A Java producer drops check requests when 2,000 are waiting.
const STEP_PAUSE_MILLIS: i64 = 10;
/// The minimum interval between the starts of two rescue rounds. Another round is needed if the previous one did not
/// copy all expiring half messages.
const RESCUE_INTERVAL_MILLIS: i64 = 1_000;

#[derive(Default)]
pub(super) struct Checker {
    /// When the next check round begins.
    next_check_round: Moment,
    /// The earliest time for the next rescue round.
    next_rescue: Moment,
    running: Option<Round>,
    /// The number of reads and escapes in progress.
    in_flight: usize,
    /// The checks to send, each with its half message (normally a new copy) and that message's location in the store. A
    /// check is sent once its message is dispatched.
    pending_checks: VecDeque<(NewMessage, Appended)>,
    /// The number of finished check rounds, by which `next_check` rotates through a group's producers.
    finished_rounds: usize,
}

/// A check round or a rescue round. It proceeds in steps, each of which reads and handles a batch of half messages.
#[derive(Clone, Copy)]
struct Round {
    /// The round covers the half messages below this commit log offset.
    end: PhysicalOffset,
    /// The queue offset of the last half message that the round has visited.
    last_visited: Option<QueueOffset>,
    next_step: Moment,
    /// Whether the round only copies half messages that retention is about to delete.
    is_rescue: bool,
}

impl Checker {
    /// Schedules the first round a full interval ahead, to give producers time to find a broker that has just taken
    /// over.
    pub(super) fn new(context: &BrokerContext) -> Checker {
        Checker {
            next_check_round: context.time.steady.plus(context.config.transactions.check_interval_millis),
            ..Checker::default()
        }
    }

    /// Returns when the next round or step is due, or `None` while reads, escapes or checks are outstanding.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (self.in_flight == 0 && self.pending_checks.is_empty())
            .then(|| self.running.map_or(self.next_check_round, |round| round.next_step))
    }

    /// Returns when to retry sending pending checks. They remain pending if their copy was dispatched late in a turn,
    /// or while a DLedger leader cannot be sure that it is still the leader.
    pub(super) fn pending_checks_retry_at(&self, context: &BrokerContext) -> Option<Moment> {
        self.pending_checks
            .front()
            .filter(|(_, location)| location.end <= context.view.dispatched())
            .map(|_| context.time.steady.plus(STEP_PAUSE_MILLIS))
    }

    pub(super) fn queue_check(&mut self, copy: NewMessage, appended: &Appended) {
        self.pending_checks.push_back((copy, appended.clone()));
    }

    /// Brings the next check round forward. A round that is running finishes first, and then the usual interval applies.
    pub(super) fn begin_round_at(&mut self, due: Moment) {
        self.next_check_round = self.next_check_round.min(due);
    }

    fn finish_round(&mut self, context: &BrokerContext) {
        if self.running.take().is_some_and(|round| !round.is_rescue) {
            self.finished_rounds += 1;
            self.next_check_round = context.time.steady.plus(context.config.transactions.check_interval_millis);
        }
    }
}

impl Transactions {
    /// Starts a round or its next step if one is due, by requesting a read of the next batch of half messages.
    pub(super) fn advance_check_round(
        &mut self,
        context: &BrokerContext,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        if self.table.is_empty() {
            return;
        }
        let now = context.time.steady;
        // Bring the next round forward if `transactionCheckInterval` was shortened at run time.
        self.checker.next_check_round =
            self.checker.next_check_round.min(now.plus(context.config.transactions.check_interval_millis));
        self.begin_rescue_if_needed(context);
        if self.checker.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        let round = *self.checker.running.get_or_insert(Round {
            end: context.view.dispatched(),
            last_visited: None,
            next_step: now,
            is_rescue: false,
        });
        // An acting master reports its progress to the real master as a single offset, below which all half messages
        // count as forwarded. It must therefore forward them one at a time and skip none.
        let is_acting_master = self.role == TransactionRole::ActingMaster;
        if !is_acting_master && !round.is_rescue && context.view.bytes_available_for_pending_work() == 0 {
            // The disk is too full to store the producers' decisions.
            return self.checker.finish_round(context);
        }
        let is_due = |half: &&OpenHalf| round.is_rescue || half.check_back_due <= now;
        let due_halves = self
            .table
            .iter_after(round.last_visited)
            .take_while(|half| half.physical < round.end && (!is_acting_master || is_due(half)))
            .filter(is_due);
        // A broker that takes over finds the open transactions by replaying only part of its commit log, so an
        // inherited half message may look open although it was committed. Look up its outcome in the key index if the
        // replay may have missed the commit:
        // - The half message is a copy. A Java broker may make a copy after the commit, so the commit may precede the
        //   replayed part.
        // - This broker is an acting master. The commit may then also follow the replayed part.
        let lookups: Vec<_> = due_halves
            .take(if is_acting_master { 1 } else { HALVES_PER_STEP_MAX })
            .map(|half| {
                let needs_outcome = half.is_replayed && (half.is_copy || is_acting_master);
                (half.offset, HalfLookup { physical_offset: half.physical, needs_outcome })
            })
            .collect();
        if lookups.is_empty() {
            return self.checker.finish_round(context);
        }
        self.checker.in_flight += 1;
        effects.push(self.read_effect(ReadTarget::DueHalves(lookups)));
    }

    /// Stops the current round and schedules the next one a full interval from now.
    pub(crate) fn cancel_check_round(&mut self, context: &BrokerContext) {
        self.checker.running = None;
        self.checker.next_check_round = context.time.steady.plus(context.config.transactions.check_interval_millis);
        self.checker.next_rescue = self.checker.next_check_round;
    }

    /// Returns whether no half message is being read or forwarded to another master, and the transaction checkpoint has
    /// advanced past all forwarded ones. That checkpoint is the offset at which the next replay of the commit log would
    /// begin. The condition on the checkpoint does not apply while a replay is running.
    #[must_use]
    pub(crate) fn is_checker_idle(&self) -> bool {
        self.checker.in_flight == 0 && (self.replay.is_some() || self.checkpoints.next_deadline().is_none())
    }

    fn begin_rescue_if_needed(&mut self, context: &BrokerContext) {
        let (checker, now) = (&mut self.checker, context.time.steady);
        if let Some(end) = context.view.pending_deletion_end()
            && checker.running.is_none()
            && checker.next_rescue <= now
            && self.table.iter_after(None).next().is_some_and(|oldest| oldest.physical < end)
        {
            checker.next_rescue = now.plus(RESCUE_INTERVAL_MILLIS);
            checker.running = Some(Round { end, last_visited: None, next_step: now, is_rescue: true });
        }
    }

    /// Continues a round with the half messages that were read. `resolve_destination` returns the queue in which a
    /// message would be stored, `None` if its topic was deleted, or an error while that deletion is pending.
    pub(super) fn on_due_halves_read(
        &mut self,
        context: &BrokerContext,
        halves: Result<DueHalves, String>,
        resolve_destination: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        self.checker.in_flight -= 1;
        let halves = match halves {
            Ok(halves) => halves,
            Err(reason) => {
                tracing::warn!(broker = %context.label, reason, "cannot read half messages; the next check round will retry");
                return self.checker.finish_round(context);
            }
        };
        if let Some(round) = &mut self.checker.running {
            round.last_visited = halves.last().map(|(offset, _)| *offset);
            round.next_step =
                context.time.steady.plus(if halves.len() < HALVES_PER_STEP_MAX { 0 } else { STEP_PAUSE_MILLIS });
        }
        let is_rescue = self.checker.running.is_some_and(|round| round.is_rescue);
        // The disk space that remains for copies of half messages.
        let mut free_bytes = context.view.bytes_available_for_sends();
        for (offset, stored_half) in halves {
            let bytes = stored_half.as_ref().map_or(0, |stored_half| record::size_of(&stored_half.message.as_record()));
            free_bytes = free_bytes.saturating_sub(bytes as u64);
            if stored_half.is_none() && self.table.get(offset).is_some() {
                tracing::error!(broker = %context.label, %offset, "the half message of an open transaction is gone");
            }
            let stored_half = stored_half.filter(|stored_half| stored_half.outcome != TransactionOutcome::Committed);
            let destination = stored_half.as_ref().zip(self.table.get(offset)).map(|(stored_half, half)| {
                resolve_destination(
                    &half.topic,
                    TransactionProperties::parse(&stored_half.message.properties).queue(),
                    half.physical,
                )
            });
            let stored_half = match destination {
                Some(Ok(Some(_))) => stored_half,
                Some(Ok(None)) | None => None,
                // Skip the half message, because its topic is being deleted. A copy would come after the deletion's
                // position in the commit log, and so would survive the deletion.
                Some(Err(_)) if self.role == TransactionRole::Master => continue,
                Some(Err(_)) => return self.checker.finish_round(context),
            };
            let is_repeated =
                !is_rescue && stored_half.as_ref().is_some_and(|half| self.note_unanswered_check(context, half));
            let is_given_up = self.table.get(offset).is_some_and(OpenHalf::is_given_up);
            match (self.role, stored_half) {
                (TransactionRole::ActingMaster, Some(stored_half)) => self.escape_half(context, stored_half, effects),
                (TransactionRole::ActingMaster, None) => self.remove_open_half(offset),
                (_, Some(stored_half)) if !is_rescue && !is_given_up && (is_repeated || free_bytes == 0) => {
                    self.check_without_copy(context, stored_half)
                }
                (_, stored_half) => self.copy_forward_or_give_up(context, offset, stored_half, effects),
            }
        }
    }

    /// Queues a check without copying the half message: to repeat one that has reached nobody, or to leave the remaining
    /// disk space for the producers' decisions.
    fn check_without_copy(&mut self, context: &BrokerContext, StoredHalf { offset, message, .. }: StoredHalf) {
        if let Some(half) = self.table.get(offset).filter(|_| !is_immune(context, &message)) {
            let (physical, store_time) = (half.physical, context.time.wall);
            let location =
                Appended { queue_offset: offset, physical_offsets: [physical].into(), end: physical, store_time };
            self.checker.queue_check(message, &location);
        }
    }

    /// Copies a half message to the end of the commit log, or gives up on its transaction after too many checks or at an
    /// operator's request.
    /// `stored_half` is `None` if the half message is gone or already committed, or its topic was deleted. In that
    /// case, only the op record that ends the transaction is written.
    fn copy_forward_or_give_up(
        &mut self,
        context: &BrokerContext,
        offset: QueueOffset,
        stored_half: Option<StoredHalf>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        // The transaction may have ended during the read.
        let removed_half @ Some(_) = self.table.remove(offset) else { return };
        let Some(StoredHalf { message, fingerprint, .. }) = stored_half else {
            return self.write(
                context,
                None,
                TransactionWrite::internal(removed_half, WriteKind::OpRecordOnly),
                effects,
            );
        };
        let sent_checks: i32 = records::property(&message, key::TRANSACTION_CHECK_TIMES).parse().unwrap_or(0);
        let unanswered = removed_half.as_ref().is_some_and(|half| half.has_unanswered_check);
        let checks = sent_checks.saturating_sub(i32::from(unanswered)).max(0);
        let sends_check = !self.checker.running.is_some_and(|round| round.is_rescue) && !is_immune(context, &message);
        let is_ordered = removed_half.as_ref().is_some_and(OpenHalf::is_given_up);
        if is_ordered || sends_check && checks >= context.config.transactions.checks_max {
            let TransactionProperties { topic, id, group, .. } = TransactionProperties::parse(&message.properties);
            let cause = if is_ordered { "at an operator's request" } else { "after too many checks" };
            tracing::warn!(broker = %context.label, topic, id, group, checks, "transaction given up {cause}; its message is moved to TRANS_CHECK_MAX_TIME_TOPIC");
            return self.write(
                context,
                Some(records::to_given_up(context, message)),
                TransactionWrite::internal(
                    removed_half,
                    WriteKind::GiveUp(EndedTransaction {
                        half_offset: offset,
                        fingerprint: Some(fingerprint),
                        outcome: TransactionOutcome::GivenUp,
                    }),
                ),
                effects,
            );
        }
        let copy = self.record_builder.copy_half(context, message, checks + i32::from(sends_check));
        self.write(
            context,
            Some(copy.clone()),
            TransactionWrite::internal(
                removed_half,
                WriteKind::Copy { copy: Box::new(copy), fingerprint, sends_check },
            ),
            effects,
        );
    }

    /// Returns the next check to send: the producer group, a number that selects one of its members, and the request.
    pub(crate) fn next_check(&mut self, context: &BrokerContext) -> Option<(String, usize, Command)> {
        loop {
            let (copy, location) =
                self.checker.pending_checks.pop_front_if(|(_, location)| location.end <= context.view.dispatched())?;
            if self.table.get(location.queue_offset).is_some()
                && let Some(command) = records::check_request(context, &copy, &location)
            {
                // Each check of a transaction goes to the next producer of the group, because perhaps only one producer
                // knows the outcome.
                let member_index = usize::try_from(copy.born.0).unwrap_or(0).wrapping_add(self.checker.finished_rounds);
                return Some((records::property(&copy, key::PRODUCER_GROUP).to_owned(), member_index, command));
            }
        }
    }

    /// Forwards a half message to another master, which stores it as a new transaction and checks it.
    fn escape_half(
        &mut self,
        context: &BrokerContext,
        stored_half: StoredHalf,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        if self.table.get(stored_half.offset).is_none() {
            return;
        }
        let message = Box::new(ParsedHalf::from_half(context, stored_half.message).message);
        self.checker.in_flight += 1;
        effects.push(TransactionEffect::Escape { message, generation: self.generation, offset: stored_half.offset });
    }

    /// Handles the result of forwarding a half message. After a failure, the transaction stays open for the next round.
    /// A result from before the last role change has an outdated `generation` and is ignored.
    pub(crate) fn on_escaped(
        &mut self,
        context: &BrokerContext,
        (generation, offset): (u64, QueueOffset),
        result: Result<(), String>,
    ) {
        if generation != self.generation {
            return;
        }
        self.checker.in_flight -= 1;
        match result {
            Ok(()) => self.remove_open_half(offset),
            Err(reason) if self.checker.running.is_some() => {
                tracing::warn!(broker = %context.label, %offset, reason, "cannot hand open transactions over to another master; the next check round will retry");
                self.checker.finish_round(context);
            }
            Err(_) => {}
        }
    }

    fn remove_open_half(&mut self, offset: QueueOffset) {
        self.table.remove(offset);
        self.checkpoints.mark_changed();
    }
}

/// Returns whether a half message is still within its check immunity time. The immunity time is capped at the retention
/// time. The message's age is measured from its born timestamp, as an absolute value because the producer's clock may
/// be ahead.
fn is_immune(context: &BrokerContext, half: &NewMessage) -> bool {
    let age = context.time.wall.since(half.born).saturating_abs();
    let retention_millis = i64::try_from(context.config.store.retention.file_reserved.as_millis()).unwrap_or(i64::MAX);
    TransactionProperties::parse(&half.properties)
        .immunity_millis()
        .is_some_and(|immunity| age <= immunity.min(retention_millis))
}

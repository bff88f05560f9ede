//! Every `transactionCheckInterval` each open half message is copied to the end of the log, and its producer group is asked (Java:
//! `TransactionalMessageServiceImpl.check`). The copy carries the count of checks, and leaves nothing that is needed in old files.
//! While the disk is too full for sends, producers are asked without a copy, and those checks are not counted.

use std::collections::VecDeque;

use super::TransactionEffect;
use super::reader::{DueHalves, HalfLookup, ReadTarget, StoredHalf, TransactionOutcome};
use super::recently_ended::EndedTransaction;
use super::records;
use super::records::{PendingMessage, TransactionProperties};
use super::table::OpenHalf;
use super::{ResolveDestination, TransactionRole, TransactionWrite, Transactions, WriteKind};
use crate::broker::engine::context::Turn;
use crate::broker::engine::effects::Effects;
use crate::protocol::command::Command;
use crate::protocol::ids::{Moment, PhysicalOffset, QueueOffset};
use crate::protocol::properties::key;
use crate::protocol::record;
use crate::store::{Appended, NewMessage};

/// Half messages in one step of a round.
const HALVES_PER_STEP_MAX: usize = 64;
/// Between two steps: a Java producer drops checks when 2,000 wait.
const STEP_MILLIS: i64 = 10;
/// Between two rounds for retention, should the first have left something.
const RESCUE_INTERVAL_MILLIS: i64 = 1_000;

#[derive(Default)]
pub(super) struct Checker {
    /// When the next round begins.
    next_round: Moment,
    /// No round for retention begins before.
    next_rescue: Moment,
    running: Option<CheckRound>,
    /// Reads and escapes that are under way.
    in_flight: usize,
    /// Copies about which a producer is asked when they can be read.
    pending_checks: VecDeque<(NewMessage, Appended)>,
    /// Rounds that have asked without a copy. Such checks are not counted in the half messages.
    uncounted_rounds: usize,
    has_checked_in_place: bool,
}

#[derive(Clone, Copy)]
struct CheckRound {
    /// It is about the half messages before.
    end: PhysicalOffset,
    /// The last one that it has looked at.
    last_visited: Option<QueueOffset>,
    next_step: Moment,
    /// It only copies what retention is about to take.
    is_rescue: bool,
}

impl Checker {
    /// The first round leaves producers time to find a broker that has just begun.
    pub(super) fn new(turn: &Turn) -> Checker {
        Checker {
            next_round: turn.time.steady.plus(turn.config.transactions.check_interval_millis),
            ..Checker::default()
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (self.in_flight == 0 && self.pending_checks.is_empty())
            .then(|| self.running.map_or(self.next_round, |round| round.next_step))
    }

    /// A copy may become readable late in a turn, and a leader that is not sure of itself holds its questions back.
    pub(super) fn checks_deadline(&self, turn: &Turn) -> Option<Moment> {
        self.pending_checks
            .front()
            .filter(|(_, stored)| stored.end <= turn.view.dispatched())
            .map(|_| turn.time.steady.plus(STEP_MILLIS))
    }

    pub(super) fn queue_check(&mut self, copy: NewMessage, appended: &Appended) {
        self.pending_checks.push_back((copy, appended.clone()));
    }

    fn finish_round(&mut self, turn: &Turn) {
        if self.running.take().is_some_and(|round| !round.is_rescue) {
            self.uncounted_rounds += usize::from(std::mem::take(&mut self.has_checked_in_place));
            self.next_round = turn.time.steady.plus(turn.config.transactions.check_interval_millis);
        }
    }
}

impl Transactions {
    pub(super) fn run_check_round(&mut self, turn: &Turn, effects: &mut dyn Effects<TransactionEffect>) {
        if self.table.is_empty() {
            return;
        }
        let now = turn.time.steady;
        // The interval may have been shortened.
        self.checker.next_round = self.checker.next_round.min(now.plus(turn.config.transactions.check_interval_millis));
        self.begin_rescue(turn);
        if self.checker.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        let round = *self.checker.running.get_or_insert(CheckRound {
            end: turn.view.dispatched(),
            last_visited: None,
            next_step: now,
            is_rescue: false,
        });
        // All that a slave can tell its master is one offset, so it hands over one at a time, and passes none.
        let is_acting = self.role == TransactionRole::ActingMaster;
        if !is_acting && !round.is_rescue && turn.view.bytes_available_for_pending() == 0 {
            // The producers' answers could not be stored.
            return self.checker.finish_round(turn);
        }
        let is_due = |half: &&OpenHalf| round.is_rescue || half.due <= now;
        let due = self
            .table
            .iter_after(round.last_visited)
            .take_while(|half| half.physical < round.end && (!is_acting || is_due(half)))
            .filter(is_due);
        // A commit may lie before where the log was read, if Java copied the half message after it; at a slave also behind.
        let lookups: Vec<_> = due
            .take(if is_acting { 1 } else { HALVES_PER_STEP_MAX })
            .map(|half| {
                let needs_outcome = half.is_inherited && (half.is_copy || is_acting);
                (half.offset, HalfLookup { physical: half.physical, needs_outcome })
            })
            .collect();
        if lookups.is_empty() {
            return self.checker.finish_round(turn);
        }
        self.checker.in_flight += 1;
        effects.push(self.read(ReadTarget::Due(lookups)));
    }

    /// The round takes no further step, and the next one is a whole interval away.
    pub fn end_round(&mut self, turn: &Turn) {
        self.checker.running = None;
        self.checker.next_round = turn.time.steady.plus(turn.config.transactions.check_interval_millis);
        self.checker.next_rescue = self.checker.next_round;
    }

    /// Whether nothing is being handed over, and the offsets say all that was.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.checker.in_flight == 0 && (self.replay.is_some() || self.checkpoints.next_deadline().is_none())
    }

    fn begin_rescue(&mut self, turn: &Turn) {
        let (checker, now) = (&mut self.checker, turn.time.steady);
        if let Some(end) = turn.view.expiring_before()
            && checker.running.is_none()
            && checker.next_rescue <= now
            && self.table.iter_after(None).next().is_some_and(|oldest| oldest.physical < end)
        {
            checker.next_rescue = now.plus(RESCUE_INTERVAL_MILLIS);
            checker.running = Some(CheckRound { end, last_visited: None, next_step: now, is_rescue: true });
        }
    }

    pub(super) fn on_due_halves_read(
        &mut self,
        turn: &Turn,
        halves: Result<DueHalves, String>,
        destination: ResolveDestination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        self.checker.in_flight -= 1;
        let halves = match halves {
            Ok(halves) => halves,
            Err(reason) => {
                tracing::warn!(broker = %turn.identity, reason, "half messages not read, will be tried again");
                return self.checker.finish_round(turn);
            }
        };
        if let Some(round) = &mut self.checker.running {
            round.last_visited = halves.last().map(|(offset, _)| *offset);
            round.next_step = turn.time.steady.plus(if halves.len() < HALVES_PER_STEP_MAX { 0 } else { STEP_MILLIS });
        }
        let is_rescue = self.checker.running.is_some_and(|round| round.is_rescue);
        let mut free_bytes = turn.view.bytes_available_for_sends();
        for (offset, stored) in halves {
            let bytes = stored.as_ref().map_or(0, |stored| record::size_of(&stored.message.as_record()));
            free_bytes = free_bytes.saturating_sub(bytes as u64);
            if stored.is_none() && self.table.get(offset).is_some() {
                tracing::error!(broker = %turn.identity, %offset, "the half message of an open transaction is gone");
            }
            let stored = stored.filter(|stored| stored.outcome != TransactionOutcome::Committed);
            let queue = stored.as_ref().zip(self.table.get(offset)).map(|(stored, half)| {
                destination(
                    &half.topic,
                    TransactionProperties::parse(&stored.message.properties).queue(),
                    half.physical,
                )
            });
            let stored = match queue {
                Some(Ok(Some(_))) => stored,
                Some(Ok(None)) | None => None,
                // A copy would stand after the tombstone of its topic, and escape the deletion.
                Some(Err(_)) if self.role == TransactionRole::Leader => continue,
                Some(Err(_)) => return self.checker.finish_round(turn),
            };
            match (self.role, stored) {
                (TransactionRole::ActingMaster, Some(stored)) => self.escape_half(turn, stored, effects),
                (TransactionRole::ActingMaster, None) => self.forget(offset),
                (_, Some(stored)) if !is_rescue && free_bytes == 0 => self.check_in_place(turn, stored),
                (_, stored) => self.renew_or_give_up(turn, offset, stored, effects),
            }
        }
    }

    /// Asks about a half message where it lies, so that the remaining space is left to the answers.
    fn check_in_place(&mut self, turn: &Turn, StoredHalf { offset, message, .. }: StoredHalf) {
        if let Some(half) = self.table.get(offset).filter(|_| !is_immune(turn, &message)) {
            let (physical, store_time) = (half.physical, turn.time.wall);
            let position = Appended { queue_offset: offset, physical: [physical].into(), end: physical, store_time };
            self.checker.queue_check(message, &position);
            self.checker.has_checked_in_place = true;
        }
    }

    /// Copies a half message or gives it up; of one that is not `stored` only the operation is left to write.
    fn renew_or_give_up(
        &mut self,
        turn: &Turn,
        offset: QueueOffset,
        stored: Option<StoredHalf>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        // It may have ended while it was read.
        let closed_half @ Some(_) = self.table.remove(offset) else { return };
        let Some(StoredHalf { message, fingerprint, .. }) = stored else {
            return self.write(turn, None, TransactionWrite::internal(closed_half, WriteKind::OpRecordOnly), effects);
        };
        let checks: i32 = records::property(&message, key::TRANSACTION_CHECK_TIMES).parse().unwrap_or(0);
        let sends_check = !self.checker.running.is_some_and(|round| round.is_rescue) && !is_immune(turn, &message);
        if sends_check && checks >= turn.config.transactions.checks_max {
            let TransactionProperties { topic, id, group, .. } = TransactionProperties::parse(&message.properties);
            tracing::warn!(broker = %turn.identity, topic, id, group, checks, "transaction given up, it is in TRANS_CHECK_MAX_TIME_TOPIC");
            return self.write(
                turn,
                Some(records::to_given_up(turn, message)),
                TransactionWrite::internal(
                    closed_half,
                    WriteKind::GiveUp(EndedTransaction {
                        half_offset: offset,
                        fingerprint: Some(fingerprint),
                        outcome: TransactionOutcome::GivenUp,
                    }),
                ),
                effects,
            );
        }
        let copy = self.record_builder.copy_half(turn, message, checks + i32::from(sends_check));
        self.write(
            turn,
            Some(copy.clone()),
            TransactionWrite::internal(closed_half, WriteKind::Copy { copy: Box::new(copy), fingerprint, sends_check }),
            effects,
        );
    }

    /// The next question that may go out: the producer group, a number that picks one of its members, and the request.
    pub fn next_check(&mut self, turn: &Turn) -> Option<(String, usize, Command)> {
        loop {
            let (copy, stored) =
                self.checker.pending_checks.pop_front_if(|(_, stored)| stored.end <= turn.view.dispatched())?;
            if self.table.get(stored.queue_offset).is_some()
                && let Some(command) = records::check_request(turn, &copy, &stored)
            {
                // Each check of a transaction goes to the next member, for perhaps only one of them knows.
                let checks: usize = records::property(&copy, key::TRANSACTION_CHECK_TIMES).parse().unwrap_or(0);
                let member_index = usize::try_from(copy.born.0)
                    .unwrap_or(0)
                    .wrapping_add(checks)
                    .wrapping_add(self.checker.uncounted_rounds);
                return Some((records::property(&copy, key::PRODUCER_GROUP).to_owned(), member_index, command));
            }
        }
    }

    /// Another master stores it as a new transaction, and asks.
    fn escape_half(&mut self, turn: &Turn, stored: StoredHalf, effects: &mut dyn Effects<TransactionEffect>) {
        if self.table.get(stored.offset).is_none() {
            return;
        }
        let message = Box::new(PendingMessage::from_half(turn, stored.message).message);
        self.checker.in_flight += 1;
        effects.push(TransactionEffect::Escape { message, generation: self.generation, offset: stored.offset });
    }

    /// Another master has a half message, or it stays for the next round.
    pub fn on_escaped(&mut self, turn: &Turn, (generation, offset): (u64, QueueOffset), result: Result<(), String>) {
        if generation != self.generation {
            return;
        }
        self.checker.in_flight -= 1;
        match result {
            Ok(()) => self.forget(offset),
            Err(reason) if self.checker.running.is_some() => {
                tracing::warn!(broker = %turn.identity, %offset, reason, "open transactions not handed over yet");
                self.checker.finish_round(turn);
            }
            Err(_) => {}
        }
    }

    fn forget(&mut self, offset: QueueOffset) {
        self.table.remove(offset);
        self.checkpoints.mark_changed();
    }
}

/// Immunity counts from the producer's clock, which may be ahead, and lasts no longer than messages are kept.
fn is_immune(turn: &Turn, half: &NewMessage) -> bool {
    let age = turn.time.wall.since(half.born).saturating_abs();
    let reserved = i64::try_from(turn.config.store.retention.file_reserved.as_millis()).unwrap_or(i64::MAX);
    TransactionProperties::parse(&half.properties)
        .immunity_millis()
        .is_some_and(|immunity| age <= immunity.min(reserved))
}

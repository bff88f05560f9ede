//! Every `transactionCheckInterval` each open half message is copied to the end of the log, and its producer group is asked (Java:
//! `TransactionalMessageServiceImpl.check`). The copy carries the count of checks, and leaves nothing that is needed in old files.
//! While the disk is too full for sends, producers are asked without a copy, and those checks are not counted.

use std::collections::VecDeque;

use super::TransactionEffect;
use super::reader::{DueHalves, Fate, Place, Stored, Wanted};
use super::recently_ended::Ended;
use super::records;
use super::records::{Given, Pending};
use super::table::Half;
use super::{Destination, Duty, Step, Transactions, Written};
use crate::broker::engine::context::Turn;
use crate::broker::engine::effects::Effects;
use crate::protocol::command::Command;
use crate::protocol::ids::{Moment, PhysicalOffset, QueueOffset};
use crate::protocol::properties::key;
use crate::protocol::record;
use crate::store::{Appended, NewMessage};

/// Half messages in one step of a round.
const STEP_MAX: usize = 64;
/// Between two steps: a Java producer drops checks when 2,000 wait.
const STEP_MILLIS: i64 = 10;
/// Between two rounds for retention, should the first have left something.
const RESCUE_MILLIS: i64 = 1_000;

#[derive(Default)]
pub(super) struct Rounds {
    /// When the next round begins.
    next: Moment,
    /// No round for retention begins before.
    next_rescue: Moment,
    running: Option<Round>,
    /// Reads and escapes that are under way.
    awaited: usize,
    /// Copies about which a producer is asked when they can be read.
    checks: VecDeque<(NewMessage, Appended)>,
    /// Rounds that have asked without a copy. Such checks are not counted in the half messages.
    uncounted: usize,
    has_asked_in_place: bool,
}

#[derive(Clone, Copy)]
struct Round {
    /// It is about the half messages before.
    end: PhysicalOffset,
    /// The last one that it has looked at.
    after: Option<QueueOffset>,
    next_step: Moment,
    /// It only copies what retention is about to take.
    is_rescue: bool,
}

impl Rounds {
    /// The first round leaves producers time to find a broker that has just begun.
    pub(super) fn new(turn: &Turn) -> Rounds {
        Rounds { next: turn.time.steady.plus(turn.config.transactions.check_interval_millis), ..Rounds::default() }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (self.awaited == 0 && self.checks.is_empty()).then(|| self.running.map_or(self.next, |round| round.next_step))
    }

    /// A copy may become readable late in a turn, and a leader that is not sure of itself holds its questions back.
    pub(super) fn checks_deadline(&self, turn: &Turn) -> Option<Moment> {
        self.checks
            .front()
            .filter(|(_, stored)| stored.end <= turn.view.dispatched())
            .map(|_| turn.time.steady.plus(STEP_MILLIS))
    }

    pub(super) fn ask_when_shown(&mut self, copy: NewMessage, appended: &Appended) {
        self.checks.push_back((copy, appended.clone()));
    }

    fn finish(&mut self, turn: &Turn) {
        if self.running.take().is_some_and(|round| !round.is_rescue) {
            self.uncounted += usize::from(std::mem::take(&mut self.has_asked_in_place));
            self.next = turn.time.steady.plus(turn.config.transactions.check_interval_millis);
        }
    }
}

impl Transactions {
    pub(super) fn go_round(&mut self, turn: &Turn, effects: &mut dyn Effects<TransactionEffect>) {
        if self.table.is_empty() {
            return;
        }
        let now = turn.time.steady;
        // The interval may have been shortened.
        self.rounds.next = self.rounds.next.min(now.plus(turn.config.transactions.check_interval_millis));
        self.begin_rescue(turn);
        if self.rounds.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        let round = *self.rounds.running.get_or_insert(Round {
            end: turn.view.dispatched(),
            after: None,
            next_step: now,
            is_rescue: false,
        });
        // All that a slave can tell its master is one offset, so it hands over one at a time, and passes none.
        let acts = self.duty == Duty::Acts;
        if !acts && !round.is_rescue && turn.view.room_for_pending() == 0 {
            // The producers' answers could not be stored.
            return self.rounds.finish(turn);
        }
        let is_due = |half: &&Half| round.is_rescue || half.due <= now;
        let due = self
            .table
            .after(round.after)
            .take_while(|half| half.physical < round.end && (!acts || is_due(half)))
            .filter(is_due);
        // A commit may lie before where the log was read, if Java copied the half message after it; at a slave also behind.
        let places: Vec<_> = due
            .take(if acts { 1 } else { STEP_MAX })
            .map(|half| {
                let with_fate = half.is_inherited && (half.is_copy || acts);
                (half.offset, Place { physical: half.physical, with_fate })
            })
            .collect();
        if places.is_empty() {
            return self.rounds.finish(turn);
        }
        self.rounds.awaited += 1;
        effects.push(self.read(Wanted::Due(places)));
    }

    /// The round takes no further step, and the next one is a whole interval away.
    pub fn end_round(&mut self, turn: &Turn) {
        self.rounds.running = None;
        self.rounds.next = turn.time.steady.plus(turn.config.transactions.check_interval_millis);
        self.rounds.next_rescue = self.rounds.next;
    }

    /// Whether nothing is being handed over, and the offsets say all that was.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.rounds.awaited == 0 && (self.replay.is_some() || self.checkpoints.next_deadline().is_none())
    }

    fn begin_rescue(&mut self, turn: &Turn) {
        let (rounds, now) = (&mut self.rounds, turn.time.steady);
        if let Some(end) = turn.view.expiring()
            && rounds.running.is_none()
            && rounds.next_rescue <= now
            && self.table.after(None).next().is_some_and(|oldest| oldest.physical < end)
        {
            rounds.next_rescue = now.plus(RESCUE_MILLIS);
            rounds.running = Some(Round { end, after: None, next_step: now, is_rescue: true });
        }
    }

    pub(super) fn due_read(
        &mut self,
        turn: &Turn,
        halves: Result<DueHalves, String>,
        destination: Destination<'_>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        self.rounds.awaited -= 1;
        let halves = match halves {
            Ok(halves) => halves,
            Err(reason) => {
                tracing::warn!(broker = %turn.identity, reason, "half messages not read, will be tried again");
                return self.rounds.finish(turn);
            }
        };
        if let Some(round) = &mut self.rounds.running {
            round.after = halves.last().map(|(offset, _)| *offset);
            round.next_step = turn.time.steady.plus(if halves.len() < STEP_MAX { 0 } else { STEP_MILLIS });
        }
        let is_rescue = self.rounds.running.is_some_and(|round| round.is_rescue);
        let mut room = turn.view.room_for_sends();
        for (offset, stored) in halves {
            let bytes = stored.as_ref().map_or(0, |stored| record::size_of(&stored.message.as_record()));
            room = room.saturating_sub(bytes as u64);
            if stored.is_none() && self.table.get(offset).is_some() {
                tracing::error!(broker = %turn.identity, %offset, "the half message of an open transaction is gone");
            }
            let stored = stored.filter(|stored| stored.fate != Fate::Committed);
            let queue = stored.as_ref().zip(self.table.get(offset)).map(|(stored, half)| {
                destination(&half.topic, Given::of(&stored.message.properties).queue(), half.physical)
            });
            let stored = match queue {
                Some(Ok(Some(_))) => stored,
                Some(Ok(None)) | None => None,
                // A copy would stand after the tombstone of its topic, and escape the deletion.
                Some(Err(_)) if self.duty == Duty::Leads => continue,
                Some(Err(_)) => return self.rounds.finish(turn),
            };
            match (self.duty, stored) {
                (Duty::Acts, Some(stored)) => self.hand_over(turn, stored, effects),
                (Duty::Acts, None) => self.forget(offset),
                (_, Some(stored)) if !is_rescue && room == 0 => self.ask_in_place(turn, stored),
                (_, stored) => self.renew(turn, offset, stored, effects),
            }
        }
    }

    /// Asks about a half message where it lies, so that the remaining space is left to the answers.
    fn ask_in_place(&mut self, turn: &Turn, Stored { offset, message, .. }: Stored) {
        if let Some(half) = self.table.get(offset).filter(|_| !is_immune(turn, &message)) {
            let (physical, store_time) = (half.physical, turn.time.wall);
            let place = Appended { queue_offset: offset, physical: [physical].into(), end: physical, store_time };
            self.rounds.ask_when_shown(message, &place);
            self.rounds.has_asked_in_place = true;
        }
    }

    /// Copies a half message or gives it up; of one that is not `stored` only the operation is left to write.
    fn renew(
        &mut self,
        turn: &Turn,
        offset: QueueOffset,
        stored: Option<Stored>,
        effects: &mut dyn Effects<TransactionEffect>,
    ) {
        // It may have ended while it was read.
        let ends @ Some(_) = self.table.remove(offset) else { return };
        let Some(Stored { message, fingerprint, .. }) = stored else {
            return self.write(turn, None, Written::of_broker(ends, Step::Mark), effects);
        };
        let checks: i32 = records::property(&message, key::TRANSACTION_CHECK_TIMES).parse().unwrap_or(0);
        let asks = !self.rounds.running.is_some_and(|round| round.is_rescue) && !is_immune(turn, &message);
        if asks && checks >= turn.config.transactions.checks_max {
            let Given { topic, id, group, .. } = Given::of(&message.properties);
            tracing::warn!(broker = %turn.identity, topic, id, group, checks, "transaction given up, it is in TRANS_CHECK_MAX_TIME_TOPIC");
            return self.write(
                turn,
                Some(records::given_up(turn, message)),
                Written::of_broker(
                    ends,
                    Step::GiveUp(Ended { half: offset, fingerprint: Some(fingerprint), fate: Fate::GivenUp }),
                ),
                effects,
            );
        }
        let copy = self.forms.copy(turn, message, checks + i32::from(asks));
        self.write(
            turn,
            Some(copy.clone()),
            Written::of_broker(ends, Step::Copy { copy: Box::new(copy), fingerprint, asks }),
            effects,
        );
    }

    /// The next question that may go out: the producer group, a number that picks one of its members, and the request.
    pub fn next_check(&mut self, turn: &Turn) -> Option<(String, usize, Command)> {
        loop {
            let (copy, stored) = self.rounds.checks.pop_front_if(|(_, stored)| stored.end <= turn.view.dispatched())?;
            if self.table.get(stored.queue_offset).is_some()
                && let Some(command) = records::check(turn, &copy, &stored)
            {
                // Each check of a transaction goes to the next member, for perhaps only one of them knows.
                let checks: usize = records::property(&copy, key::TRANSACTION_CHECK_TIMES).parse().unwrap_or(0);
                let pick =
                    usize::try_from(copy.born.0).unwrap_or(0).wrapping_add(checks).wrapping_add(self.rounds.uncounted);
                return Some((records::property(&copy, key::PRODUCER_GROUP).to_owned(), pick, command));
            }
        }
    }

    /// Another master stores it as a new transaction, and asks.
    fn hand_over(&mut self, turn: &Turn, stored: Stored, effects: &mut dyn Effects<TransactionEffect>) {
        if self.table.get(stored.offset).is_none() {
            return;
        }
        let message = Box::new(Pending::of(turn, stored.message).message);
        self.rounds.awaited += 1;
        effects.push(TransactionEffect::Escape { message, generation: self.generation, offset: stored.offset });
    }

    /// Another master has a half message, or it stays for the next round.
    pub fn handed_over(&mut self, turn: &Turn, (generation, offset): (u64, QueueOffset), result: Result<(), String>) {
        if generation != self.generation {
            return;
        }
        self.rounds.awaited -= 1;
        match result {
            Ok(()) => self.forget(offset),
            Err(reason) if self.rounds.running.is_some() => {
                tracing::warn!(broker = %turn.identity, %offset, reason, "open transactions not handed over yet");
                self.rounds.finish(turn);
            }
            Err(_) => {}
        }
    }

    fn forget(&mut self, offset: QueueOffset) {
        self.table.remove(offset);
        self.checkpoints.changed();
    }
}

/// Immunity counts from the producer's clock, which may be ahead, and lasts no longer than messages are kept.
fn is_immune(turn: &Turn, half: &NewMessage) -> bool {
    let age = turn.time.wall.since(half.born).saturating_abs();
    let reserved = i64::try_from(turn.config.store.retention.file_reserved.as_millis()).unwrap_or(i64::MAX);
    Given::of(&half.properties).immunity_millis().is_some_and(|immunity| age <= immunity.min(reserved))
}

//! The time during which one broker serves those who pop, and the order of what it does in a turn.

use std::collections::{BTreeMap, BTreeSet};

use super::PopEffect;
use super::long_poll::Polls;
use super::reader::Harvest;
use super::revive::Revival;
use super::revive_log_reader::ReviveLog;
use super::revive_log_writer::Journal;
use super::timer_records::Timed;
use super::{Context, Early, Found, Notice, Pops, Progress};
use crate::broker::engine::context::Turn;
use crate::broker::engine::effects::Effects;
use crate::broker::error::Error;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::inflight::offset_commit;
use crate::broker::pop::inflight::offset_commit::Commits;
use crate::broker::pop::inflight::{Leases, Stamp};
use crate::broker::pop::requests::nothing;
use crate::protocol::ids::{Millis, Moment, QueueOffset};
use crate::remoting::ConnectionId;
use crate::store::Arrival;

/// From one round of commits to the next.
const ROUND_MILLIS: i64 = 100;

/// After a read or a write has failed.
pub(super) const RETRY_MILLIS: i64 = 1_000;

#[derive(Debug)]
pub(super) struct Tenure {
    pub number: u64,
    /// Whether the log takes its records: not at a slave that acts for its master.
    pub writes: bool,
    /// Handles that are no newer may be a Java broker's.
    pub began: Millis,
    /// No pop is dated earlier, so that a handle from before a reset or a deletion fits no later delivery.
    pub earliest_pop_time: Millis,
    /// The table has all that the log said when it began.
    pub is_loaded: bool,
    pub is_stopping: bool,
    /// Of a slave: acks for messages that the log has in flight, and whether its master has got all that it would have written.
    pub acks_for_master: Vec<(Stamp, QueueOffset)>,
    pub is_handed_over: bool,
    pub leases: Leases,
    pub polls: Polls,
    /// Peers that do not take their answers now, each with the groups and topics whose messages it was passed over for.
    pub congested: BTreeMap<ConnectionId, BTreeSet<TopicGroup>>,
    pub log: ReviveLog,
    pub journal: Journal,
    pub commits: Commits,
    pub revival: Revival,
    pub timed: Timed,
    /// When the log may next warn of a poll that came too late.
    pub next_late_warning: Moment,
    harvests: Vec<Harvest>,
    next_round: Moment,
}

impl Tenure {
    pub fn begin(number: u64, cx: &Context<'_>) -> Tenure {
        Tenure {
            number,
            writes: !cx.turn.is_slave(),
            began: cx.turn.time.wall,
            earliest_pop_time: Millis(0),
            is_loaded: false,
            is_stopping: false,
            acks_for_master: Vec::new(),
            is_handed_over: false,
            leases: Leases::default(),
            polls: Polls::default(),
            congested: BTreeMap::new(),
            log: ReviveLog::new(cx.turn),
            journal: Journal::default(),
            commits: Commits::default(),
            revival: Revival::default(),
            timed: Timed::default(),
            next_late_warning: cx.turn.time.steady,
            harvests: Vec::new(),
            next_round: cx.turn.time.steady,
        }
    }

    pub fn arrived(&mut self, arrival: &Arrival) {
        self.log.arrived(arrival);
        self.polls.arrived(arrival);
    }

    /// Messages are kept for the upkeep, so that the acks of this turn come first.
    pub fn scanned(&mut self, found: Found, cx: &mut Context<'_>) {
        match found {
            Found::Records(page) => self.replay(page, cx),
            Found::Messages(harvest) => self.harvests.push(harvest),
            Found::Congested(pair, connections) => {
                for connection in connections {
                    self.congested.entry(connection).or_default();
                }
                self.harvests.push(Harvest { pair, starts: Vec::new(), batches: Ok(Vec::new()) });
            }
            Found::Originals(originals) => self.revival.found(originals, cx.turn),
        }
    }

    pub fn upkeep(&mut self, notices: &mut Vec<Notice>, progress: Progress, cx: &mut Context<'_>) {
        for notice in notices.drain(..) {
            self.heed(&notice, cx);
        }
        self.finish_round(progress, cx);
        self.journal.answered(if progress.has_waiters { progress.reached } else { self.journal.end });
        for harvest in std::mem::take(&mut self.harvests) {
            self.grant(harvest, cx);
        }
        self.expire(progress, cx);
        self.serve_polls(cx);
        self.begin_round(progress, cx);
        self.write_journal(cx);
        // Behind the journal: a checkpoint that was written after the ack of its revival would live again.
        self.revive(cx);
    }

    /// Whether nobody pops, so that a turn has nothing to do here.
    pub fn is_idle(&self) -> bool {
        self.leases.cursors().is_empty()
            && self.harvests.is_empty()
            && self.journal.answers.is_empty()
            && self.journal.waiting_bytes == 0
            && self.next_deadline().is_none()
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        if !self.is_loaded {
            return self.log.next_deadline();
        }
        let has_polls = self.polls.has_woken() && self.may_read();
        let deadlines = [
            (has_polls || !self.journal.is_empty()).then_some(Moment(0)),
            (self.commits.is_under_way() || self.wants_round()).then_some(self.next_round),
            self.log.next_deadline(),
            self.polls.next_deadline(),
            self.leases.first_hidden().map(|(until, _)| until),
            self.revival.next_deadline(&self.leases),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn wants_round(&self) -> bool {
        self.commits.has_news() || self.log.has_moved || self.timed.has_early_acks()
    }

    fn begin_round(&mut self, progress: Progress, cx: &Context<'_>) {
        let is_time = cx.turn.time.steady >= self.next_round;
        if is_time {
            self.next_round = cx.turn.time.steady.plus(ROUND_MILLIS);
        }
        if self.wants_round() && (self.is_stopping || is_time && !self.commits.is_under_way()) {
            self.rewrite_old_checkpoints();
            self.forget_early_acks(progress);
            let mut floors = self.log.floors(&self.leases);
            self.timed.hold_back(&mut floors);
            self.commits.begin(&self.leases, floors);
        }
    }

    fn finish_round(&mut self, progress: Progress, cx: &mut Context<'_>) {
        if !self.commits.is_under_way() {
            return;
        }
        // A broker that stops syncs all that it has written.
        let safe = if self.is_stopping { cx.turn.view.dispatched() } else { progress.safe };
        let Some(round) = self.commits.finish(cx.turn.view.log_range().1, safe) else { return };
        for (queue, position) in round.positions {
            let cursor = self.leases.cursor_mut(&queue);
            if !offset_commit::commit(cx.turn.time.wall, &queue, position, cursor, cx.offsets) {
                self.follow_offset(&queue, cx);
            }
        }
        self.log.commit(&round.floors, cx);
    }
}

pub(super) fn not_loaded() -> Error {
    Error::Busy { reason: "this broker does not know yet which messages are in flight, try again".to_owned() }
}

impl Pops {
    /// A message can be read.
    pub fn arrived(&mut self, arrival: &Arrival) {
        if let Some(tenure) = &mut self.tenure {
            tenure.arrived(arrival);
        }
    }

    /// The polls of a connection that has ended take no more messages.
    pub fn closed(&mut self, connection: ConnectionId, turn: &Turn, effects: &mut dyn Effects<PopEffect>) {
        if let Some(tenure) = &mut self.tenure {
            let polls = tenure.polls.take_all(&|poll| poll.connection == connection);
            effects.extend(polls.iter().map(|poll| nothing(poll, turn)));
        }
    }

    /// A congested peer has room again, so its polls are served again.
    pub fn relieved(&mut self, connection: ConnectionId) {
        let Some(Tenure { congested, polls, .. }) = self.tenure.as_deref_mut() else { return };
        if let Some(passed_over) = congested.remove(&connection) {
            passed_over.iter().for_each(|pair| polls.wake(pair));
        }
    }

    /// Forgets groups that have stopped polling.
    pub fn housekeeping(&mut self) {
        if let Some(tenure) = &mut self.tenure {
            tenure.polls.forget_idle();
        }
    }

    /// The broker stops: polls are answered, and offsets committed without delay.
    pub fn stopping(&mut self, turn: &Turn, effects: &mut dyn Effects<PopEffect>) {
        if let Some(tenure) = &mut self.tenure {
            tenure.is_stopping = true;
        }
        self.dismiss_polls(turn, effects);
    }

    /// Whoever waits gets nothing.
    pub fn dismiss_polls(&mut self, turn: &Turn, effects: &mut dyn Effects<PopEffect>) {
        if let Some(tenure) = &mut self.tenure {
            effects.extend(tenure.polls.take_all(&|_| true).iter().map(|poll| nothing(poll, turn)));
        }
    }

    /// What is in memory does not count any more.
    pub fn end_tenure(&mut self, turn: &Turn, effects: &mut dyn Effects<PopEffect>) {
        self.stopping(turn, effects);
        let is_forgotten = |tenure: &Tenure| !tenure.writes && !tenure.is_handed_over;
        if self.tenure.as_deref().is_some_and(|tenure| is_forgotten(tenure) && !tenure.leases.checkpoints().is_empty())
        {
            tracing::warn!(broker = %turn.identity,
                "acts no more while popped messages are in flight: later ones that were acknowledged here may come again");
        }
        let unwritten = self.tenure.take().into_iter().flat_map(|tenure| tenure.journal.answers);
        effects.extend(unwritten.map(|(to, _)| PopEffect::Reply { to, response: not_loaded().to_response() }));
    }

    /// When there is something to do without any event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let tenure = self.tenure.as_ref().and_then(|tenure| tenure.next_deadline());
        let early = self.early.front().map(|early| early.until);
        let notices = (self.leases().is_some() && !self.notices.is_empty()).then_some(Moment(0));
        [tenure, self.paused_until, early, notices, self.admin_answers.next_deadline()].into_iter().flatten().min()
    }

    pub(super) fn tenure_numbered(&mut self, number: u64) -> Option<&mut Tenure> {
        self.tenure.as_deref_mut().filter(|tenure| tenure.number == number)
    }

    pub(super) fn follow_role(&mut self, delivers: bool, cx: &mut Context<'_>) {
        if self.tenure.as_ref().is_some_and(|tenure| !delivers || tenure.writes == cx.turn.is_slave()) {
            self.end_tenure(cx.turn, cx.effects);
        }
        self.paused_until.take_if(|until| *until <= cx.turn.time.steady);
        if !delivers {
            self.notices.clear();
        } else if self.tenure.is_none() && self.paused_until.is_none() {
            self.tenures += 1;
            self.tenure = Some(Box::new(Tenure::begin(self.tenures, cx)));
        }
    }

    pub(super) fn serve_early(&mut self, cx: &mut Context<'_>) {
        let mut tenure = self.tenure.as_mut().filter(|tenure| tenure.is_loaded);
        let (is_loaded, now) = (tenure.is_some(), cx.turn.time.steady);
        while let Some(Early { to, client, command, .. }) =
            self.early.pop_front_if(|early| is_loaded || early.until <= now)
        {
            let taken =
                tenure.as_mut().ok_or_else(not_loaded).and_then(|tenure| tenure.request(to, &client, &command, cx));
            cx.effects.extend(taken.err().map(|error| PopEffect::Reply { to, response: error.to_response() }));
        }
    }
}

//! Where the core meets POP: its role decides whether there is a tenure, and its answers wait where all others do.

pub mod assignment;

use super::requests::nothing;
use super::revive_log_reader::ReviveLog;
use super::service::{RETRY_MILLIS, Tenure};
use super::{Context, Early, Pops, Progress, Scanned, What, Written};
use crate::broker::engine::action::Action;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::{Client, RequestId};
use crate::broker::error::Error;
use crate::broker::ha::dledger::handler::metadata::write_changes;
use crate::broker::responses::waiters::Goal;
use crate::broker::responses::{After, Answer};
use crate::protocol::command::Command;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::remoting::ConnectionId;
use crate::store::{Appended, Arrival};

/// A request waits so long for the log to be read, less than clients wait for the answer.
const EARLY_MILLIS: i64 = 1_500;

/// Requests that may wait for that.
const EARLY_MAX: usize = 10_000;

fn split<'a>(core: &'a mut Core, actions: &'a mut Vec<Action>) -> (&'a mut Pops, Context<'a>) {
    let Core { pops, turn, catalogue, consumption, stats, .. } = core;
    (pops, Context { turn, catalogue, consumption, stats, actions })
}

/// Takes a request of POP; its answer comes with the upkeep, or later.
pub fn request(
    core: &mut Core,
    to: RequestId,
    client: &Client,
    command: &mut Command,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    if !core.leadership.begins_deliveries(&core.turn) {
        return Err(Error::SlaveDoesNotPop { broker: core.turn.identity.name.clone() });
    }
    let (pops, mut cx) = split(core, actions);
    match &mut pops.tenure {
        Some(tenure) if tenure.is_loaded => {
            tenure.is_handed_over = false;
            tenure.request(to, client, command, &mut cx)
        }
        _ if pops.early.len() >= EARLY_MAX => Err(not_loaded()),
        _ => {
            let until = cx.turn.time.steady.plus(EARLY_MILLIS);
            pops.early.push_back(Early { to, client: client.clone(), command: std::mem::take(command), until });
            Ok(())
        }
    }
}

/// A scan has ended.
pub fn scanned(core: &mut Core, scanned: Scanned, actions: &mut Vec<Action>) {
    let (pops, mut cx) = split(core, actions);
    if let Some(tenure) = pops.tenure_numbered(scanned.tenure) {
        tenure.scanned(scanned.found, &mut cx);
    }
}

/// Does what follows from the requests and scans of a turn, and from the time.
pub fn upkeep(core: &mut Core, actions: &mut Vec<Action>) {
    let (delivers, before) = (core.leadership.delivers(&core.turn), actions.len());
    let (pops, mut cx) = split(core, actions);
    pops.follow_role(delivers, &mut cx);
    if let Some(tenure) = &mut pops.tenure {
        tenure.read_log(&mut cx);
        if let Some(content) = pops.order_file.take_if(|_| tenure.is_loaded) {
            tenure.take_over_ordered(&content, &cx);
        }
        if tenure.is_loaded && !pops.handed.is_empty() {
            std::mem::take(&mut pops.handed).into_values().flatten().for_each(|record| tenure.inherit(record, &mut cx));
        }
    }
    pops.serve_early(&mut cx);
    if pops.tenure.as_ref().is_none_or(|tenure| !tenure.is_loaded || tenure.is_idle() && pops.notices.is_empty()) {
        return;
    }
    let progress = progress(core);
    let (Pops { tenure: Some(tenure), notices, .. }, mut cx) = split(core, actions) else { return };
    tenure.upkeep(notices, progress, &mut cx);
    // An ack that comes twice writes nothing, and promises as much as the first one.
    let (answers, is_safe) = (std::mem::take(&mut tenure.journal.answers), tenure.journal.end <= progress.reached);
    let end = if is_safe { PhysicalOffset(0) } else { core.turn.view.log_range().1 };
    answer(core, answers, end, actions);
    write_changes(&mut core.catalogue, &core.leadership, &core.turn, core.turn.time.wall, before, actions);
}

/// An append has ended.
pub fn appended(core: &mut Core, written: Written, result: Result<Appended, Error>, actions: &mut Vec<Action>) {
    let (pops, mut cx) = split(core, actions);
    match (written.what, pops.tenure_numbered(written.tenure), result) {
        (What::Record { queue, answers }, Some(tenure), Ok(appended)) => {
            if let Some(queue) = queue {
                tenure.log.appended(queue, appended.queue_offset);
            }
            tenure.journal.appended(appended.end, &answers);
            answer(core, answers, appended.end, actions);
        }
        (What::Record { answers, .. }, tenure, result) => {
            let error = result.err().unwrap_or_else(not_loaded);
            if tenure.is_some() {
                tracing::warn!(broker = %cx.turn.identity, %error, "pops and acks not written; goes on with what the log has");
                pops.end_tenure(cx.turn, cx.actions);
                pops.paused_until = Some(cx.turn.time.steady.plus(RETRY_MILLIS));
            }
            actions.extend(answers.into_iter().map(|(to, _)| Action::Reply { to, response: error.to_response() }));
        }
        (What::Retry { id, lease, topic }, Some(tenure), result) => tenure.retried(id, lease, &topic, result, &mut cx),
        (What::Kept { id, lease }, Some(tenure), result) => tenure.kept(id, lease, result, &cx),
        (What::Retry { .. } | What::Kept { .. }, None, _) => {}
    }
}

/// The oldest place of the log that messages in flight need.
pub fn needed_from(core: &Core) -> Option<PhysicalOffset> {
    let Some(tenure) = core.pops.tenure.as_ref().filter(|tenure| tenure.is_loaded) else {
        // A master copies forward for those who follow it. Anybody else may be the next to serve, and does not know yet what it needs.
        let may_serve = core.leadership.delivers(&core.turn) || core.leadership.replicas.following.is_none();
        let has_unread = || ReviveLog::new(&core.turn).has_unfinished(&core.turn.view, &core.consumption.offsets);
        return (may_serve && has_unread()).then_some(PhysicalOffset(0));
    };
    let in_flight = tenure.leases.checkpoints().values().map(|checkpoint| checkpoint.physical());
    in_flight.chain(tenure.commits.needed_from()).min()
}

fn answer(core: &mut Core, answers: Vec<(RequestId, Command)>, end: PhysicalOffset, actions: &mut Vec<Action>) {
    if !answers.is_empty() {
        let goal = goal(core);
        answer_when(core, answers, (goal, end), actions);
    }
}

/// Answers when the log has reached `goal` up to `end`.
pub(super) fn answer_when(
    core: &mut Core,
    answers: Vec<(RequestId, Command)>,
    (goal, end): (Goal, PhysicalOffset),
    actions: &mut Vec<Action>,
) {
    let after = if reached(core, goal) >= end { After::Nothing } else { After::Noted { goal, end } };
    for (to, response) in answers {
        if matches!(after, After::Noted { .. }) && !response.body.is_empty() {
            actions.push(Action::ChargeResponse { to, bytes: response.body.len() });
        }
        core.answer(to, Answer { response, after }, actions);
    }
}

/// What a producer waits for. But consumers go on while slaves are away or far behind.
pub(super) fn goal(core: &Core) -> Goal {
    let alone = Goal { flush: core.turn.waits_for_flush(), ..Goal::default() };
    let gap_max = core.turn.config.replication.max_gap_not_in_sync;
    let is_near = |held: PhysicalOffset| held.0 > 0 && core.turn.view.log_range().1 - held < gap_max;
    core.leadership
        .goal(&core.turn, true)
        .ok()
        .filter(|goal| is_near(core.leadership.held_by(goal.replicas)))
        .unwrap_or(alone)
}

/// Up to where the log is as safe as that.
pub(super) fn reached(core: &Core, goal: Goal) -> PhysicalOffset {
    let view = &core.turn.view;
    let held = core.leadership.held_by(goal.replicas);
    [goal.flush.then(|| view.flushed()), goal.commit.then(|| view.dispatched())]
        .into_iter()
        .flatten()
        .fold(held, Ord::min)
}

fn progress(core: &Core) -> Progress {
    let (view, reached) = (&core.turn.view, reached(core, goal(core)));
    Progress {
        safe: if core.turn.is_slave() {
            PhysicalOffset(i64::MAX)
        } else {
            core.leadership.safe_end(&core.turn).min(reached)
        },
        reached,
        has_waiters: !core.answers.waiters.is_empty(),
        timers_fired: view.timers_delivered_until().min(core.turn.time.wall),
    }
}

fn not_loaded() -> Error {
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
    pub fn closed(&mut self, connection: ConnectionId, turn: &Turn, actions: &mut Vec<Action>) {
        if let Some(tenure) = &mut self.tenure {
            let polls = tenure.polls.take_all(&|poll| poll.connection == connection);
            actions.extend(polls.iter().map(|poll| nothing(poll, turn)));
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
    pub fn stopping(&mut self, turn: &Turn, actions: &mut Vec<Action>) {
        if let Some(tenure) = &mut self.tenure {
            tenure.is_stopping = true;
        }
        self.dismiss_polls(turn, actions);
    }

    /// Whoever waits gets nothing.
    pub fn dismiss_polls(&mut self, turn: &Turn, actions: &mut Vec<Action>) {
        if let Some(tenure) = &mut self.tenure {
            actions.extend(tenure.polls.take_all(&|_| true).iter().map(|poll| nothing(poll, turn)));
        }
    }

    /// What is in memory does not count any more.
    pub fn end_tenure(&mut self, turn: &Turn, actions: &mut Vec<Action>) {
        self.stopping(turn, actions);
        let is_forgotten = |tenure: &Tenure| !tenure.writes && !tenure.is_handed_over;
        if self.tenure.as_deref().is_some_and(|tenure| is_forgotten(tenure) && !tenure.leases.checkpoints().is_empty())
        {
            tracing::warn!(broker = %turn.identity,
                "acts no more while popped messages are in flight: later ones that were acknowledged here may come again");
        }
        let unwritten = self.tenure.take().into_iter().flat_map(|tenure| tenure.journal.answers);
        actions.extend(unwritten.map(|(to, _)| Action::Reply { to, response: not_loaded().to_response() }));
    }

    /// When there is something to do without any event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let tenure = self.tenure.as_ref().and_then(|tenure| tenure.next_deadline());
        let early = self.early.front().map(|early| early.until);
        let notices = (self.leases().is_some() && !self.notices.is_empty()).then_some(Moment(0));
        [tenure, self.paused_until, early, notices, self.admin_answers.next_deadline()].into_iter().flatten().min()
    }

    fn tenure_numbered(&mut self, number: u64) -> Option<&mut Tenure> {
        self.tenure.as_deref_mut().filter(|tenure| tenure.number == number)
    }

    fn follow_role(&mut self, delivers: bool, cx: &mut Context<'_>) {
        if self.tenure.as_ref().is_some_and(|tenure| !delivers || tenure.writes == cx.turn.is_slave()) {
            self.end_tenure(cx.turn, cx.actions);
        }
        self.paused_until.take_if(|until| *until <= cx.turn.time.steady);
        if !delivers {
            self.notices.clear();
        } else if self.tenure.is_none() && self.paused_until.is_none() {
            self.tenures += 1;
            self.tenure = Some(Box::new(Tenure::begin(self.tenures, cx)));
        }
    }

    fn serve_early(&mut self, cx: &mut Context<'_>) {
        let mut tenure = self.tenure.as_mut().filter(|tenure| tenure.is_loaded);
        let (is_loaded, now) = (tenure.is_some(), cx.turn.time.steady);
        while let Some(Early { to, client, command, .. }) =
            self.early.pop_front_if(|early| is_loaded || early.until <= now)
        {
            let taken =
                tenure.as_mut().ok_or_else(not_loaded).and_then(|tenure| tenure.request(to, &client, &command, cx));
            cx.actions.extend(taken.err().map(|error| Action::Reply { to, response: error.to_response() }));
        }
    }
}

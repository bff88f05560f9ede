//! Connects POP to the broker: the role decides whether the POP service runs, and its responses wait for durability
//! like all others.

pub(crate) mod admin;
pub mod assignment;

use super::PopEffect;
use super::revive_log_reader::ReviveLog;
use super::service::RETRY_MILLIS;
use super::service::not_loaded;
use super::{Context, Early, Pops, Progress, Scanned, What, Written};
use crate::broker::engine::action::{Action, AfterAppend};
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::{Client, RequestId};
use crate::broker::error::Error;
use crate::broker::ha::dledger::handler::metadata::write_changes;
use crate::broker::responses::waiters::Goal;
use crate::broker::responses::{After, Answer};
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;
use crate::store::Appended;

/// A request waits so long for the log to be read, less than clients wait for the answer.
const EARLY_MILLIS: i64 = 1_500;

/// Requests that may wait for that.
const EARLY_MAX: usize = 10_000;

fn split<'a>(core: &'a mut Core, actions: &'a mut Vec<Action>) -> (&'a mut Pops, Context<'a>) {
    let Core { pops, turn, catalogue, consumption: Consumption { offsets, filters, .. }, stats, .. } = core;
    (pops, Context { turn, catalogue, offsets, filters, stats, effects: actions })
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
                pops.end_tenure(cx.turn, cx.effects);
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
fn answer_when(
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
fn goal(core: &Core) -> Goal {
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
fn reached(core: &Core, goal: Goal) -> PhysicalOffset {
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

impl From<PopEffect> for Action {
    fn from(effect: PopEffect) -> Action {
        match effect {
            PopEffect::Reply { to, response } => Action::Reply { to, response },
            PopEffect::Scan(scan) => Action::Scan(scan),
            PopEffect::Append { messages, written } => Action::Append { messages, then: AfterAppend::Pop(written) },
        }
    }
}

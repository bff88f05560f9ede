//! Questions about the ends of queues that come before a member of a DLedger group can answer them.
//!
//! Right after a start it has not shown all that its group has committed: its queues end where it began, and a new group would begin there.
//! NameServers may still name it as the leader it was. So these questions wait until it has shown what was committed before the present term.

use std::collections::VecDeque;

use crate::broker::engine::action::Action;
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::{Client, RequestId};
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::protocol::command::Command;
use crate::protocol::headers::offset::QueryConsumerOffsetRequest;
use crate::protocol::ids::{Millis, Moment};
use crate::protocol::requests::Needs;

/// A question waits this long, less than the 3 s that clients wait for the answer. Then they ask again.
const WAIT_MILLIS: i64 = 2_000;
/// Questions that may wait.
const WAITING_MAX: usize = 10_000;

/// Questions that wait, oldest first.
#[derive(Debug, Default)]
pub struct Early(VecDeque<Question>);

#[derive(Debug)]
struct Question {
    to: RequestId,
    client: Client,
    command: Command,
    asked: Moment,
}

impl Core {
    /// Answers questions that have waited, all of them or those that have waited too long.
    pub(in crate::broker) fn answer_early(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.early.0.is_empty() {
            return;
        }
        if self.leadership.knows_ends(&self.turn) {
            for Question { to, client, command, .. } in std::mem::take(&mut self.early.0) {
                self.request(now, to, &client, command, actions);
            }
        }
        let steady = self.turn.time.steady;
        let is_over = |question: &mut Question| steady.since(question.asked) >= WAIT_MILLIS;
        while let Some(Question { to, .. }) = self.early.0.pop_front_if(is_over) {
            actions.push(Action::Reply { to, response: not_known().to_response() });
        }
    }
}

impl Leadership {
    /// Whether the first record of the present term is shown, and with it all that was committed before.
    fn knows_ends(&self, turn: &Turn) -> bool {
        if let Some(replica) = self.replica() {
            return !replica.leads() || replica.shows_all(turn.view.dispatched());
        }
        let Some(member) = &self.log.member else { return true };
        let (term, leader) = (member.raft_status().term, member.raft_status().leader);
        let is_in_touch = if leader == Some(member.me()) { member.is_sure_to_lead() } else { leader.is_some() };
        let epoch = self.log.epoch_log.epochs().newest().filter(|epoch| epoch.number == term.0);
        is_in_touch && epoch.is_some_and(|epoch| turn.view.dispatched() > epoch.start)
    }
}

/// Whether the question is about the end of a queue that may be another one here than in the group.
pub(crate) fn is_early(
    consumption: &Consumption,
    leadership: &Leadership,
    turn: &Turn,
    needs: Needs,
    command: &Command,
) -> bool {
    if !turn.config.is_elected() {
        return false;
    }
    let is_about_ends = match needs {
        Needs::Ends => true,
        Needs::Position => QueryConsumerOffsetRequest::decode(&command.ext).is_ok_and(|header| {
            consumption.offsets.get(header.topic, header.consumer_group, header.queue_id).is_none()
        }),
        _ => false,
    };
    is_about_ends && !leadership.knows_ends(turn)
}

/// Has a question wait.
pub(crate) fn ask_later(
    early: &mut Early,
    turn: &Turn,
    to: RequestId,
    client: &Client,
    command: &mut Command,
) -> Result<(), Error> {
    if early.0.len() >= WAITING_MAX {
        return Err(not_known());
    }
    let (client, command) = (client.clone(), std::mem::take(command));
    early.0.push_back(Question { to, client, command, asked: turn.time.steady });
    Ok(())
}

/// When [`Core::answer_early`] has something to do.
pub(in crate::broker) fn early_deadline(leadership: &Leadership, early: &Early, turn: &Turn) -> Option<Moment> {
    let oldest = early.0.front()?;
    Some(if leadership.knows_ends(turn) { Moment(0) } else { oldest.asked.plus(WAIT_MILLIS) })
}

fn not_known() -> Error {
    let reason = "this broker does not know yet what its group has committed, try again";
    Error::Busy { reason: reason.to_owned() }
}

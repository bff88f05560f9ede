//! Questions about the ends of queues that come before a member of a DLedger group can answer them.
//!
//! Right after a start it has not shown all that its group has committed: its queues end where it began, and a new group would begin there.
//! NameServers may still name it as the leader it was. So these questions wait until it has shown what was committed before the present term.

use crate::broker::engine::action::Action;
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::ha::Leadership;
use crate::broker::ha::dledger::deferred_queries::{Early, Question, not_known};
use crate::protocol::command::Command;
use crate::protocol::headers::offset::QueryConsumerOffsetRequest;
use crate::protocol::ids::{Millis, Moment};
use crate::protocol::requests::Needs;

impl Core {
    /// Answers questions that have waited, all of them or those that have waited too long.
    pub(in crate::broker) fn answer_early(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.early.is_empty() {
            return;
        }
        if self.leadership.knows_ends(&self.turn) {
            for Question { to, client, command, .. } in self.early.take_all() {
                self.request(now, to, &client, command, actions);
            }
        }
        while let Some(Question { to, .. }) = self.early.pop_expired(self.turn.time.steady) {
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

/// When [`Core::answer_early`] has something to do.
pub(in crate::broker) fn early_deadline(leadership: &Leadership, early: &Early, turn: &Turn) -> Option<Moment> {
    let deadline = early.next_deadline()?;
    Some(if leadership.knows_ends(turn) { Moment(0) } else { deadline })
}

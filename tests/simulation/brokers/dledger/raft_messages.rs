//! Simulated transport for Raft messages. It checks each message against the sender's saved hard state (its term and
//! vote on disk), and may then drop, duplicate or delay it.

use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::protocol::raft::{Content, Gossip, Message};
use mqcontainer::raft;

use super::copies::member_id;
use super::{SimEvent, World};
use crate::brokers::invariants::durable_hard_state;

impl World {
    pub(super) fn send_raft_message(
        &mut self,
        from: usize,
        to: usize,
        message: Message,
        gossip: Option<Gossip>,
    ) -> Result<(), String> {
        durable_hard_state::check(member_id(from), member_id(to), &message, &self.nodes[from].saved_state)?;
        // The term and candidate that the sender votes for, if any. A candidate that requests votes has voted for
        // itself.
        let vote = match &message {
            Message::Vote { term, .. } => Some((term.0, from)),
            Message::VoteAnswer { term, granted: true } => Some((term.0, to)),
            _ => None,
        };
        if let Some((term, candidate)) = vote {
            let is_new = self.votes.record(from, term, candidate)?;
            self.coverage.record(if is_new { "votes given" } else { "votes repeated" });
            if is_new
                && candidate != from
                && self.is_fault_phase
                && self.io_rng.percent(self.scenario.voter_kill_percent)
            {
                // Kill the voter to check that it still honors the vote after its restart.
                let latency = self.io_rng.signed_below(20);
                self.coverage.record("voters killed after a vote");
                self.schedule(latency, SimEvent::Kill { member: from });
            }
        }
        if to >= self.nodes.len() || self.partitioned.contains(&(from, to)) || self.raft_blocked.contains(&(from, to)) {
            self.coverage.record("Raft messages lost");
            return Ok(());
        }
        let copies = match self.is_fault_phase {
            true if self.io_rng.percent(self.scenario.lost_percent) => 0,
            true if self.io_rng.percent(self.scenario.duplicated_percent) => 2,
            _ => 1,
        };
        match copies {
            0 => self.coverage.record("Raft messages lost"),
            2 => self.coverage.record("Raft messages duplicated"),
            _ => {}
        }
        for _ in 0..copies {
            let is_late = self.is_fault_phase && self.io_rng.percent(self.scenario.late_percent);
            if is_late {
                self.coverage.record("Raft messages delayed");
            }
            let latency = 1 + self.io_rng.signed_below(if is_late { 700 } else { 15 });
            let content = Content::Message { message: message.clone(), gossip: gossip.clone() };
            self.schedule(latency, SimEvent::RaftMessage { from, to, content });
        }
        Ok(())
    }

    pub(super) fn deliver_raft_message(&mut self, from: usize, to: usize, mut content: Content) {
        // The other members' marks would also reveal the loss.
        if let (Some(super::Bug::VoteDespiteLogLoss), Content::Message { gossip: Some(gossip), .. }) =
            (self.bug, &mut content)
        {
            gossip.marks.clear();
        }
        for event in raft::Event::received(member_id(from), content) {
            self.push_input(to, Input::Event(Event::Raft(event)));
        }
    }
}

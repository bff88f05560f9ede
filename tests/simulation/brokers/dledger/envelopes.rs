//! Envelopes of members: what they say is on their disk; then they are lost, doubled or late.

use mqcontainer::protocol::raft::{MemberId, Message};

use super::{Happening, World};
use crate::brokers::invariants::promised;

impl World {
    pub(super) fn post(&mut self, from: usize, to: usize, message: Message) -> Result<(), String> {
        let id = |member: usize| MemberId(u32::try_from(member).unwrap());
        promised::check(id(from), id(to), &message, &self.nodes[from].promised)?;
        let given = match &message {
            Message::Vote { term, .. } => Some((term.0, from)),
            Message::VoteAnswer { term, granted: true } => Some((term.0, to)),
            _ => None,
        };
        if let Some((term, candidate)) = given {
            let is_new = self.votes.give(from, term, candidate)?;
            self.coverage.met(if is_new { "votes given" } else { "votes repeated" });
            if is_new && candidate != from && self.faulty && self.chance.percent(self.draws.voters_killed) {
                // What it has promised must bind its next life.
                let takes = self.below(20);
                self.coverage.met("voters killed after a vote");
                self.happens(takes, Happening::Kill { member: from });
            }
        }
        if to >= self.nodes.len() || self.cut.contains(&(from, to)) || self.mute.contains(&(from, to)) {
            self.coverage.met("envelopes lost");
            return Ok(());
        }
        let copies = match self.faulty {
            true if self.chance.percent(self.draws.lost) => 0,
            true if self.chance.percent(self.draws.doubled) => 2,
            _ => 1,
        };
        match copies {
            0 => self.coverage.met("envelopes lost"),
            2 => self.coverage.met("envelopes doubled"),
            _ => {}
        }
        for _ in 0..copies {
            let is_late = self.faulty && self.chance.percent(self.draws.late);
            if is_late {
                self.coverage.met("envelopes late");
            }
            let takes = 1 + self.below(if is_late { 700 } else { 15 });
            self.happens(takes, Happening::Envelope { from, to, message: message.clone() });
        }
        Ok(())
    }
}

//! Raft's transport and disk. Each message is checked against the sender's saved hard state (its term, vote and
//! membership on disk), and may then be dropped, duplicated or delayed.

use mqcontainer_broker::messages::event::Event;
use mqcontainer_protocol::raft::{Content, Gossip, Message};
use mqcontainer_raft::{self as raft, HardState};

use super::copies::member_id;
use super::member::save_hard_state;
use super::{Bug, World};
use crate::brokers::cluster::Kind;
use crate::brokers::invariants::durable_hard_state;
use crate::disk::Crash;

impl World {
    pub(super) fn send_raft_message(
        &mut self,
        from: usize,
        to: usize,
        message: Message,
        gossip: Option<Gossip>,
    ) -> Result<(), String> {
        durable_hard_state::check(member_id(from), member_id(to), &message, &self.members[from].state.saved_state)?;
        // The term and candidate that the sender votes for, if any. A candidate that requests votes has voted for
        // itself.
        let vote = match &message {
            Message::Vote { term, .. } => Some((term.0, from)),
            Message::VoteAnswer { term, granted: true } => Some((term.0, to)),
            _ => None,
        };
        if let Some((term, candidate)) = vote {
            let is_new = self.mode.votes.record(from, term, candidate)?;
            self.coverage.record(if is_new { "votes given" } else { "votes repeated" });
            if is_new && candidate != from && self.strikes(self.mode.scenario.voter_kill_percent) {
                // Kill the voter to check that it still honors the vote after its restart.
                let latency = self.io_rng.signed_below(20);
                self.coverage.record("voters killed after a vote");
                self.schedule(latency, move |world| world.crash(from, Crash::Process));
            }
        }
        if to >= self.members.len() || !self.carries(from, to) || self.mode.raft_blocked.contains(&(from, to)) {
            self.coverage.record("Raft messages lost");
            return Ok(());
        }
        let copies = match self.is_fault_phase {
            true if self.io_rng.percent(self.mode.scenario.lost_percent) => 0,
            true if self.io_rng.percent(self.mode.scenario.duplicated_percent) => 2,
            _ => 1,
        };
        match copies {
            0 => self.coverage.record("Raft messages lost"),
            2 => self.coverage.record("Raft messages duplicated"),
            _ => {}
        }
        for _ in 0..copies {
            let is_late = self.strikes(self.mode.scenario.late_percent);
            if is_late {
                self.coverage.record("Raft messages delayed");
            }
            let latency = 1 + self.io_rng.signed_below(if is_late { 700 } else { 15 });
            let content = Content::Message { message: message.clone(), gossip: gossip.clone() };
            // The message may reach a later incarnation.
            self.schedule(latency, move |world| {
                world.run_in(world.process_ref(to), Kind::Other, move |world| {
                    world.deliver_raft_message(from, to, content)
                });
            });
        }
        Ok(())
    }

    pub(super) fn drops_raft_messages(&self, from: usize, to: usize) -> bool {
        self.is_blocked(from, to) || self.mode.raft_blocked.contains(&(from, to))
    }

    fn deliver_raft_message(&mut self, from: usize, to: usize, content: Content) {
        raft::Event::received(member_id(from), content).for_each(|event| self.push_event(to, Event::Raft(event)));
    }

    pub(super) fn schedule_save(&mut self, member: usize, hard_state: HardState) {
        self.members[member].state.is_saving = true;
        if self.bug == Some(Bug::VoteBeforeSave) {
            self.push_event(member, Event::Raft(raft::Event::Saved { hard_state: hard_state.clone() }));
        }
        let latency = self.draw(self.conditions.file_write);
        self.schedule_in(member, latency, move |world| world.save(member, hard_state));
    }

    /// Writes the hard state. The write may report a failure before or after its data has reached the disk.
    fn save(&mut self, member: usize, hard_state: HardState) -> Result<(), String> {
        let fails = self.strikes(self.mode.scenario.save_failure_percent);
        let is_attempted = !fails || self.io_rng.percent(50);
        let node = &mut self.members[member];
        let is_written = is_attempted && save_hard_state(&node.config, &node.disk, &hard_state).is_ok();
        if is_written {
            let previous = std::mem::replace(&mut node.state.saved_state, hard_state.clone());
            durable_hard_state::check_monotone(&previous, &hard_state)?;
            let has_recovered = previous.suspected_log_loss.is_some() && hard_state.suspected_log_loss.is_none();
            self.coverage.record_times("recoveries from suspected log loss", has_recovered.into());
        }
        self.coverage.record_times("Raft state saves failed", (!is_written).into());
        self.coverage.record_times("Raft state saved but reported as failed", (is_written && fails).into());
        // With the injected bug, the success has been reported already.
        let event = match is_written && !fails && self.bug != Some(Bug::VoteBeforeSave) {
            true => raft::Event::Saved { hard_state },
            false => raft::Event::SaveFailed { reason: "the write has failed".to_owned() },
        };
        let latency = self.io_rng.signed_below(3);
        self.schedule_in(member, latency, move |world| {
            world.members[member].state.is_saving = false;
            world.push_event(member, Event::Raft(event));
        });
        Ok(())
    }
}

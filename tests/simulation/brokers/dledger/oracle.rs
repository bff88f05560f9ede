//! The invariants of a DLedger group. They are checked after every turn, and at the end of a run:
//!
//! - Each term has one leader, in one incarnation, and only one member at a time accepts writes.
//! - Votes and terms are saved to disk before they are sent, and never regress (`raft_messages.rs`).
//! - Committed data is identical on all members, never changes, and is on disk on a majority of the voters.
//! - Uncommitted data is not visible to consumers.
//! - A member never diverges, and fails only because of its own disk.
//!
//! Each workload, such as `clients.rs` or `delayed.rs`, checks the responses that it gets.
//!
//! A flipped bit may cost its message, or move a queue's max offset, on that member only. If it hits the change of a
//! topic or group, that member may lead without the change: until it hands over, or for good if no checksum covers the
//! bit.

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;
use mqcontainer_raft::{self as raft, SuspectedLogLoss};
use mqcontainer_store::ReadMode;

use super::RunningBroker;
use super::World;
use super::clients::TOPIC;
use crate::brokers::damage::Reference;
use crate::brokers::invariants::{lease, quorum};
use crate::brokers::turn_effects::TurnEffects;

impl World {
    /// Checks the records that a member has appended itself in a turn.
    pub(super) fn check_appended(&mut self, member: usize, effects: &TurnEffects) -> Result<(), String> {
        let mut has_accepted_message = false;
        effects.for_each_appended(|record| {
            has_accepted_message |= match record.topic {
                topic_name::SCHEDULE => true,
                // The broker writes these later than it accepts their requests, or without any.
                super::delayed::TOPIC | super::transactions::TOPIC | topic_name::DLEDGER_TABLES => false,
                topic => !topic_name::is_retry(topic) && !topic_name::is_system(topic),
            };
            self.track_delayed(member, record)
        })?;
        let others = (0..self.members.len()).filter(|other| has_accepted_message && *other != member);
        lease::check(member, &Vec::from_iter(others.filter(|other| self.may_write(*other))))
    }

    /// A member diverges if it would have to truncate committed data. It also reports that while a disk error prevents
    /// the quarantine of an uncommitted tail, but then keeps the tail and tries again.
    pub(super) fn check_not_diverged(&mut self, member: usize) -> Result<(), String> {
        let reason = self.running_broker(member).machine.core.ha.divergence_reason();
        reason
            .filter(|it| !it.contains("cannot quarantine"))
            .map_or(Ok(()), |it| Err(format!("n{member} diverged: {it}")))
    }

    /// A fatal failure is a violation unless the disk had an error, or the member discards its log to resync.
    pub(super) fn check_failure(&mut self, member: usize, reason: &str) -> Result<(), String> {
        let is_damaged = self.reference.as_ref().is_some_and(|reference| reference.explains_exit(reason));
        let situation = match &self.members[member] {
            failed if failed.state.saved_state.suspected_log_loss == Some(SuspectedLogLoss::DiscardPending) => {
                "logs discarded for a resync"
            }
            failed if !failed.has_disk_failed() && !is_damaged => {
                return Err(format!("n{member} failed, and its disk had no error: {reason}"));
            }
            failed if failed.running.as_ref().is_some_and(|it| it.state.was_leader) => {
                "leader exits caused by disk errors"
            }
            _ => "non-leader exits caused by disk errors",
        };
        self.coverage.record(situation);
        Ok(())
    }

    /// Checks the invariants that a turn of this member could have violated.
    pub(super) fn check_invariants(&mut self, member: usize) -> Result<(), String> {
        self.check_role(member)?;
        self.check_commits(member)?;
        self.check_queues(member)?;
        if let Some(running) = &mut self.members[member].running {
            (running.state.voters, running.state.was_leader) = (voters_of(running), running.is_leader());
        }
        Ok(())
    }

    /// Checks that each term has one leader, and updates the coverage counters that concern leaders.
    fn check_role(&mut self, member: usize) -> Result<(), String> {
        let Some(running) = &self.members[member].running else { return Ok(()) };
        let Some(group) = running.machine.core.ha.dledger_member() else {
            return Err("the broker is not a DLedger member".to_owned());
        };
        if group.raft().role() != raft::Role::Leader {
            return Ok(());
        }
        let (term, incarnation) = (group.raft().term().0, self.processes[member].incarnation);
        if self.mode.leaders.record_leader(term, member, incarnation)? {
            self.coverage.record("leaders");
            let leads = |other: &usize| self.members[*other].running.as_ref().is_some_and(RunningBroker::is_leader);
            if (0..self.members.len()).any(|other| other != member && leads(&other)) {
                self.coverage.record("two leaders at one time");
            }
            self.trace(|| format!("n{member} leads term {term}"));
        }
        let Some(running) = &mut self.members[member].running else { return Ok(()) };
        let Some(group) = running.machine.core.ha.dledger_member() else { return Ok(()) };
        if group.raft().membership().id != running.state.membership_id {
            running.state.membership_id = group.raft().membership().id;
            self.coverage.record("memberships");
        }
        let successor = group.raft().transfer_target();
        let was_transferring = std::mem::replace(&mut running.state.is_transferring_leadership, successor.is_some());
        if let Some(successor) = successor.filter(|_| !was_transferring) {
            self.coverage.record("leadership transfers");
            // A leader that was removed cannot wait for a reachable successor.
            if group.raft().is_voter() {
                self.check_successor_was_reached(member, successor)?;
            }
        }
        Ok(())
    }

    /// Checks that the member's committed data matches that of all other members. For a leader, also checks that a
    /// majority has the data.
    fn check_commits(&mut self, member: usize) -> Result<(), String> {
        let is_sync_flush = self.mode.scenario.is_sync_flush;
        let node = &mut self.members[member];
        let Some(running) = &node.running else { return Ok(()) };
        node.state.durable_end =
            if is_sync_flush { running.machine.store.flushed() } else { running.machine.store.written() };
        // `confirmed` is the offset up to which the store lets consumers read.
        let (committed, confirmed) = (running.machine.store.committed(), running.machine.store.confirmed());
        if committed < node.state.committed {
            return Err(format!("n{member} had committed {} and has {committed} now", node.state.committed));
        }
        // Data before the start of the log has expired, so it counts as committed.
        if confirmed > committed.max(running.machine.store.view().log_range().0) {
            return Err(format!("n{member} exposes data up to {confirmed}, but only {committed} is committed"));
        }
        let view = running.machine.store.view();
        // Skip data before the start of the log: retention deletes old files, and a replica may start at a nonzero
        // offset.
        let mut at = node.state.committed.max(view.log_range().0);
        let has_grown = at < committed;
        while at < committed {
            let length = usize::try_from(committed - at).unwrap();
            let bytes = view.read_log_bytes(at, length, ReadMode::Blocking).map_err(|error| format!("{error:?}"))?;
            let bytes = bytes.ok_or(format!("n{member} cannot read {at} below {committed}"))?;
            let from = usize::try_from(at.0).unwrap();
            let bytes = Reference::undo_damage(self.reference.as_ref(), at, bytes);
            let bytes = self.mode.corruption.mask_corruption(&mut self.mode.committed_log, from, bytes);
            self.mode.committed_log.commit(member, from, &bytes)?;
            at = at + i64::try_from(bytes.len()).unwrap();
        }
        self.mode.delayed_messages.scan_committed(&self.mode.committed_log.bytes);
        self.mode.timers.scan_committed(&self.mode.committed_log.bytes)?;
        self.mode.transactions.scan_committed(&self.mode.committed_log.bytes)?;
        node.state.committed = committed;
        let leads = running.is_leader();
        if has_grown && leads { self.check_quorum(member, committed) } else { Ok(()) }
    }

    /// Checks that a majority of the voters has the committed data. If the turn changed the voters, a majority of the
    /// previous voters is also sufficient.
    fn check_quorum(&mut self, leader: usize, committed: PhysicalOffset) -> Result<(), String> {
        let Some(running) = &self.members[leader].running else { return Ok(()) };
        let check = |voters: &[usize]| {
            let log_ends: Vec<i64> = voters.iter().map(|voter| self.matching_log_end(*voter, committed)).collect();
            quorum::check(committed.0, &log_ends)
        };
        check(&voters_of(running))
            .or_else(|error| if running.state.voters.is_empty() { Err(error) } else { check(&running.state.voters) })
    }

    /// Returns the durable end of a member's log, or 0 if its bytes just before `end` differ from the committed log.
    fn matching_log_end(&self, member: usize, end: PhysicalOffset) -> i64 {
        let node = &self.members[member];
        // A member that is down or has lost data counts with what it had acknowledged, because its leader cannot know
        // about the loss yet.
        let Some(running) = &node.running else {
            return node.state.durable_end.0.max(node.state.acknowledged_before_loss.0);
        };
        let has_lost_data =
            node.state.saved_state.suspected_log_loss.is_some() || node.lacks_data_after_restore(member);
        if has_lost_data && node.state.acknowledged_before_loss >= end {
            return node.state.acknowledged_before_loss.0;
        }
        if node.state.durable_end < end {
            return node.state.durable_end.0;
        }
        // Compare only the last 64 bytes before `end`.
        let length = end.0.min(64);
        let from = PhysicalOffset(end.0 - length);
        let at = usize::try_from(from.0).unwrap();
        let length = usize::try_from(length).unwrap();
        let bytes = running
            .machine
            .store
            .view()
            .read_log_bytes(from, length, ReadMode::Blocking)
            .ok()
            .flatten()
            .unwrap_or_default();
        if self.mode.corruption.overlaps(&(at..at + length)) {
            return node.state.durable_end.0;
        }
        let bytes = Reference::undo_damage(self.reference.as_ref(), from, bytes);
        let committed_bytes = &self.mode.committed_log.bytes[at..];
        if committed_bytes[..bytes.len().min(committed_bytes.len())] == bytes[..] {
            node.state.durable_end.0
        } else {
            0
        }
    }

    /// Checks that the member's queues expose only committed messages and that their max offsets never decrease.
    fn check_queues(&mut self, member: usize) -> Result<(), String> {
        let node = &mut self.members[member];
        let Some(running) = &node.running else { return Ok(()) };
        let view = running.machine.store.view().with_archive_reads();
        for (queue, previous_range) in (0..).zip(&mut node.state.ranges) {
            let range = view.queue_range(TOPIC, QueueId(queue));
            // Skip a queue that is unchanged or reports the max offset 0. Such a 0 is not a decrease: a replica whose
            // log starts at a nonzero offset has fetched the max offsets of the queues that have no message in its log,
            // but exposes them only while it is leader.
            if range.max.0 == 0 || std::mem::replace(previous_range, range) == range {
                continue;
            }
            let last = view.queue_entry(TOPIC, QueueId(queue), QueueOffset(range.max.0 - 1), ReadMode::Blocking);
            let last = match last {
                Err(error) if error.is_awaiting_repair() => continue,
                Err(_) if view.archive_status().is_some_and(|status| status.is_impaired()) => continue,
                result => result.map_err(|error| format!("{error:?}"))?,
            };
            if last.is_none() && range.min < range.max && !self.mode.corruption.has_occurred() {
                return Err(format!(
                    "n{member} has no consume queue entry before offset {} of queue {queue}",
                    range.max
                ));
            }
            // If the last entry is missing, it has expired. Use the physical offset 0 for it, which always counts as
            // committed.
            let last = last.map_or(0, |unit| unit.physical_offset.0);
            // An archived message is committed, even if a new member has not learned the commit offset yet.
            let committed = node.state.committed.max(view.log_range().0).0.max(1);
            node.state
                .visible_ends
                .observe(queue, range.max.0, last, committed)
                .map_err(|error| format!("n{member}: {error}"))?;
        }
        Ok(())
    }

    /// Returns whether there is a leader, all members have its log end, commit offset and membership, and no request is
    /// pending.
    pub(super) fn is_converged(&self) -> bool {
        let Some(leader) = (0..self.members.len()).find(|member| self.may_write(*member)) else { return false };
        let state = |member: usize| {
            let running = self.members[member].running.as_ref()?;
            let membership = running.machine.core.ha.dledger_member()?.raft().membership().clone();
            Some((running.machine.store.written(), running.machine.store.committed(), membership))
        };
        // A state consists of the log end, the commit offset and the membership.
        let Some(leader_state) = state(leader) else { return false };
        leader_state.0 == leader_state.1
            && self.pending_request_count() == 0
            && leader_state.2.members().all(|member| state(member.0 as usize).as_ref() == Some(&leader_state))
    }

    /// Describes the state of all members for a failure message.
    pub(super) fn describe_members(&self) -> String {
        let describe = |(member, node): (usize, &super::Member)| {
            let Some(running) = &node.running else { return format!("n{member} is down") };
            let group = running
                .machine
                .core
                .ha
                .dledger_member()
                .map(|group| (group.raft_status(), group.raft().membership().clone()));
            let (written, committed) = (running.machine.store.written(), running.machine.store.committed());
            format!("n{member} written {written} committed {committed} {group:?}")
        };
        let descriptions: Vec<String> = self.members.iter().enumerate().map(describe).collect();
        format!("{}; {} requests pending", descriptions.join("; "), self.pending_request_count())
    }
}

fn voters_of(running: &RunningBroker) -> Vec<usize> {
    let group = running.machine.core.ha.dledger_member();
    group
        .map(|group| group.raft().membership().voters.iter().map(|voter| voter.0 as usize).collect())
        .unwrap_or_default()
}

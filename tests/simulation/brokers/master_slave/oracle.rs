//! The invariants of a master and its slaves:
//!
//! - An acknowledged message is on the master's disk and on enough slaves, as far as the flush mode promises.
//! - A master that begins to lead has a new epoch, and all acknowledged messages that a listed member holds.
//! - Replicated bytes equal the leader's, and a follower calls a log unrelated only if it differs.
//! - After the faults, all logs and queue offsets are equal, and the master has every acknowledged message.
//!
//! The files of the faults check what concerns only them, such as the quarantine in `divergence.rs`.
//!
//! Two exceptions are allowed. Where no checksum covers a record's topic and queue, a flipped bit can move the message,
//! and its offset may be reused if it was the queue's newest. If the master's disk is lost, a delayed message that it
//! had delivered counts as delivered even if no slave has that copy.

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::record::{BLANK_SIZE, RecordHeader};
use mqcontainer_replication::LinkEvent;

use super::*;
use crate::brokers::invariants::{converged, epochs, follower_admission, master_completeness, prefix, replicated};
use crate::light_queues;

/// Number of bytes to read from a record in order to parse its header, which has its length.
const HEADER_BYTES: usize = 128;

/// A range of a leader's log that a follower has received.
pub(super) struct ReplicatedRange {
    leader: ProcessRef,
    at: PhysicalOffset,
    end: PhysicalOffset,
}

impl World {
    /// Checks an event that a link passes to its broker.
    pub(super) fn check_link_event(&mut self, member: usize, event: &LinkEvent) -> Result<(), String> {
        let running = self.running_broker(member);
        match *event {
            LinkEvent::SlaveHandshake { .. } if member == LEADER && running.log.accepts_followers => {
                return follower_admission::check(running.state.has_led);
            }
            LinkEvent::Truncate { to, .. } if member != LEADER => return self.on_truncation_request(member, to),
            LinkEvent::UnrelatedLog { .. } => return self.check_logs_differ(member),
            LinkEvent::Received { at, ref bytes, .. } => {
                let end = at + i64::try_from(bytes.len()).unwrap();
                running.state.unverified_ranges.push(ReplicatedRange { leader: running.links.leader, at, end });
                self.coverage.record_times("frames fetched by a master", u64::from(member == LEADER));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the leader of the member's latest link, unless that incarnation has ended.
    pub(super) fn linked_leader(&self, member: usize) -> Option<usize> {
        let leader = self.members[member].running.as_ref()?.links.leader;
        self.is_alive(leader).then_some(leader.0)
    }

    fn check_logs_differ(&self, member: usize) -> Result<(), String> {
        let Some(leader) = self.linked_leader(member) else { return Ok(()) };
        let (start, end) = (self.log_start(member).max(self.log_start(leader)), self.store(member).written());
        let is_contained = start < end.0 && end <= self.store(leader).written();
        match is_contained && self.compare_logs(leader, member, PhysicalOffset(start), end).is_ok() {
            true => Err(format!("{member} calls the log of {leader} unrelated, although it has the same records")),
            false => Ok(()),
        }
    }

    /// Checks the invariants that a turn of this member could have violated.
    pub(super) fn check_turn(&mut self, member: usize, effects: &TurnEffects) -> Result<(), String> {
        let durable_end = self.running_broker(member).machine.log_state().acknowledgeable_end.0;
        self.mode.durable_ends[member] = self.mode.durable_ends[member].max(durable_end);
        self.check_new_leader(member)?;
        self.check_quarantine(member)?;
        self.check_readiness(member)?;
        for ReplicatedRange { leader, at, end } in
            std::mem::take(&mut self.running_broker(member).state.unverified_ranges)
        {
            let outcome = self.compare_logs(leader.0, member, at, end);
            // A frame may arrive after its leader has restarted and written other data there.
            match self.process_ref(leader.0) == leader {
                true => outcome?,
                false => self.coverage.record_times("outdated frames", u64::from(outcome.is_err())),
            }
        }
        self.scan_for_deliveries(member, effects)
    }

    /// Compares the range `at..end` of a follower's log with its leader's log, as far as both still have it.
    fn compare_logs(
        &self,
        leader: usize,
        member: usize,
        mut at: PhysicalOffset,
        end: PhysicalOffset,
    ) -> Result<(), String> {
        let segment = SEGMENT_BYTES.cast_signed();
        while at < end {
            let part_end = PhysicalOffset(at.0 - at.0 % segment + segment).min(end);
            let read = |member| self.read_log(member, at, usize::try_from(part_end - at).unwrap());
            if let [Some(leaders), Some(own)] = [leader, member].map(read) {
                let mask = |bytes| self.mode.corruption.mask_corruption(at, bytes);
                // A follower that has cut its log after a filler writes a blank of its own into the leader's padding.
                let is_padded = part_end.0 % segment == 0 && leaders.ends_with(&[0; BLANK_SIZE]);
                let len = leaders.len() - if is_padded { BLANK_SIZE } else { 0 };
                prefix::check(at.0, &mask(leaders)[..len], &mask(own))?;
            }
            at = part_end;
        }
        Ok(())
    }

    /// Reads a member's log as it will be once the damage of `damage.rs` is repaired.
    fn read_log(&self, member: usize, at: PhysicalOffset, len: usize) -> Option<Bytes> {
        let bytes = self.view(member)?.read_log_bytes(at, len, ReadMode::Blocking).ok().flatten()?;
        Some(Reference::undo_damage(self.reference.as_ref(), at, bytes))
    }

    pub(super) fn on_send_response(&mut self, request: u64, response: &Command) -> Result<(), String> {
        let Some(message) = self.mode.load.on_response(self.now, request, response)? else { return Ok(()) };
        // Read the commit log directly, because the message may not be dispatched to its consume queue yet.
        let record = self.read_log(LEADER, PhysicalOffset(message.physical_offset), HEADER_BYTES);
        let header = record.and_then(|record| RecordHeader::parse(&record).ok());
        let header = header.ok_or(format!("no record at {}", message.physical_offset))?;
        let end = message.physical_offset + i64::try_from(header.total_size).unwrap();
        if self.members[LEADER].config.store.flush.disk == FlushDiskType::Sync {
            acknowledged::check(self.store(LEADER).flushed().0, end)?;
        }
        replicated::check(end, self.mode.required_followers, &self.mode.durable_ends[1..])?;
        self.mode.required_end = self.mode.required_end.max(end);
        self.coverage.record("messages acknowledged");
        Ok(())
    }

    /// Checks a master when it first accepts followers, which begins a new epoch. After a pre-online phase, it must
    /// have every acknowledged message that a running member on the NameServer's list holds. Acknowledged messages
    /// beyond the end of its log are then forgotten, because it was allowed to lose them.
    fn check_new_leader(&mut self, member: usize) -> Result<(), String> {
        let Some(running) = self.members[member].running.as_mut().filter(|_| member == LEADER) else { return Ok(()) };
        if running.state.has_led || !running.machine.log_state().accepts_followers {
            return Ok(());
        }
        running.state.has_led = true;
        let (end, epoch) =
            (running.machine.store.written(), running.log.epochs.newest().map_or(0, |epoch| epoch.number));
        let listed_members = running.state.members_at_promotion.take().unwrap_or_default();
        self.trace(|| format!("{member} leads from {end} in epoch {epoch}, listed members: {listed_members:?}"));
        if self.mode.uses_pre_online {
            self.coverage.record("promotions");
            let others = listed_members
                .0
                .keys()
                .filter(|id| **id != BrokerId::MASTER)
                .filter_map(|id| usize::try_from(id.0).ok());
            let held: Vec<_> = others.map(|other| (other, self.acknowledged_held_by(other, end.0))).collect();
            master_completeness::check(end.0, &held)?;
        }
        if let Some(reference) = &self.reference {
            acknowledged::check(end.0, self.mode.required_end.max(reference.end().0))?;
        }
        self.mode.load.truncate(end.0);
        self.rebase_acknowledged()?;
        if self.mode.uses_pre_online {
            // The master now has all remaining acknowledged messages, whether or not it fetched them from a slave. It
            // must keep them unless it loses its page cache.
            let last = self.mode.load.acknowledged.iter().map(|message| message.physical_offset + 1).max();
            self.mode.required_end = self.mode.required_end.max(last.unwrap_or_default());
        }
        self.mode.epochs.push(epoch);
        epochs::check(&self.mode.epochs)
    }

    /// Returns the physical offsets of the acknowledged messages at or after `from` that a running member holds.
    pub(super) fn acknowledged_held_by(&self, member: usize, from: i64) -> Vec<i64> {
        let Some(running) = &self.members[member].running else { return Vec::new() };
        let view = running.machine.store.view();
        let holds = |message: &&AcknowledgedMessage| {
            let record = view.record_at(PhysicalOffset(message.physical_offset), ReadMode::Blocking).ok().flatten();
            record.is_some_and(|record| divergence::contains_body(&record, &message.body))
        };
        self.mode.load.acknowledged_from(from).filter(holds).map(|message| message.physical_offset).collect()
    }

    pub(super) fn check_final_state(&self) -> Result<(), String> {
        self.mode.load.pending.check_none_pending()?;
        let ends: Option<Vec<i64>> =
            (0..self.members.len()).map(|member| Some(self.view(member)?.log_range().1.0)).collect();
        let ends = ends.ok_or("a broker is not running")?;
        converged::check(ends[LEADER], &ends[1..])?;
        let running = self.members.iter().flat_map(|member| &member.running);
        converged::check_none_pre_online(running.filter(|running| running.is_pre_online()).count())?;
        for member in 1..self.members.len() {
            self.compare_logs(LEADER, member, PhysicalOffset(0), PhysicalOffset(ends[LEADER]))?;
        }
        self.check_delayed()?;
        self.check_queue_offsets()?;
        if self.uses_light_queues && !self.mode.corruption.has_occurred() {
            let running = self.members.iter().flat_map(|member| &member.running);
            light_queues::check_replicas(running.map(|running| running.machine.store.view()))?;
        }
        let log_start = self.log_start(LEADER);
        let must_exist = |message: &&AcknowledgedMessage| {
            message.physical_offset >= log_start && !self.mode.corruption.is_corrupt_at(message.physical_offset)
        };
        for message in self.mode.load.acknowledged.iter().filter(must_exist) {
            let record =
                self.store(LEADER).view().record_at(PhysicalOffset(message.physical_offset), ReadMode::Blocking);
            let record = record.ok().flatten().ok_or(format!("the message at {} is gone", message.physical_offset))?;
            if !record.windows(message.body.len()).any(|window| window == message.body) {
                return Err(format!("the message at {} has a different body", message.physical_offset));
            }
        }
        Ok(())
    }

    /// Checks that every member has the correct max offsets, so that any future leader continues each queue where it
    /// left off.
    fn check_queue_offsets(&self) -> Result<(), String> {
        let ends =
            |member: usize| crate::brokers::load::without_corrupt_queues(self.store(member).view().queue_ends().ends);
        let leader = ends(LEADER);
        for (queue, newest) in self.mode.load.offsets.highest_offsets() {
            let (topic, queue) = crate::brokers::load::topic_and_queue(queue);
            let next = leader.get(topic).and_then(|queues| queues.get(&queue)).copied().unwrap_or(0);
            offset_continuity::check_next(queue, next, newest)?;
        }
        let leader = self.mode.corruption.comparable_ends(leader);
        let ends = |member| self.mode.corruption.comparable_ends(ends(member));
        (1..self.members.len()).try_for_each(|member| offset_continuity::check_follower(member, &leader, &ends(member)))
    }
}

//! Faults with copies of a member's store: the member is restored from an earlier copy, or a second process is started
//! from a copy while the member runs. A copy is a snapshot of the volume, so only the group can recognize it.

use std::sync::Arc;

use mqcontainer_broker::engine::machine::Input;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_raft::{self as raft, HardState, HighWaterMark, MemberId};

use super::member::save_hard_state;
use super::{Member, RunningBroker, World};
use crate::disk::{Crash, FileSnapshot, SimDisk};

/// Interval at which the operator checks whether the copy may be restored.
const CHECK_INTERVAL_MILLIS: i64 = 100;
/// Minimum downtime of a member that is restored.
const RESTORE_MILLIS: i64 = 1_000;

/// A snapshot of one member's store.
struct StoreCopy {
    member: usize,
    files: FileSnapshot,
    hard_state: HardState,
    log_end: PhysicalOffset,
}

pub(super) fn member_id(member: usize) -> MemberId {
    MemberId(u32::try_from(member).unwrap())
}

fn mark_of(hard_state: &HardState, member: usize) -> HighWaterMark {
    hard_state.marks.get(&member_id(member)).copied().unwrap_or_default()
}

impl Member {
    /// Returns whether this node, which hosts `member`, was restored and has not counted a start since.
    pub(super) fn lacks_data_after_restore(&self, member: usize) -> bool {
        self.state.starts_before_restore.is_some_and(|starts| mark_of(&self.state.saved_state, member).starts <= starts)
    }
}

impl World {
    /// Takes a snapshot of a running member, to be restored later.
    pub(super) fn back_up(&mut self, member: usize) -> Result<(), String> {
        if let Some(copy) = self.copy_store(member)? {
            self.schedule(CHECK_INTERVAL_MILLIS, |world| world.restore(copy));
        }
        Ok(())
    }

    /// Returns a copy of the store of a running member. As with lost disks, the membership must be fixed and known.
    fn copy_store(&self, member: usize) -> Result<Option<StoreCopy>, String> {
        let node = &self.members[member];
        let has_stable_membership = self.mode.scenario.reconfiguration_pause.is_none()
            && self.members[..self.mode.scenario.voters]
                .iter()
                .all(|node| node.state.saved_state.membership.id.term.0 > 0);
        let Some(running) =
            node.running.as_ref().filter(|_| has_stable_membership && member < self.mode.scenario.voters)
        else {
            return Ok(None);
        };
        Ok(node.read_hard_state()?.map(|hard_state| StoreCopy {
            member,
            files: node.disk.snapshot(&node.config.store.root),
            hard_state,
            log_end: running.machine.store.written(),
        }))
    }

    /// Restores a copy as soon as the group can survive the loss and can know about it: the copy suspects log loss
    /// itself, or every other voter has saved a mark that is above the copy.
    fn restore(&mut self, copy: StoreCopy) {
        if !self.is_fault_phase {
            return;
        }
        let member = copy.member;
        let state_of_copy = HighWaterMark { held: copy.log_end, ..mark_of(&copy.hard_state, member) };
        let mut others = (0..self.mode.scenario.voters).filter(|other| *other != member);
        let is_detectable = copy.hard_state.suspected_log_loss == Some(raft::SuspectedLogLoss::AnyData)
            || others.all(|other| mark_of(&self.members[other].state.saved_state, member) > state_of_copy);
        if !is_detectable || !self.may_lose_data(member) || self.members[member].running.is_none() {
            return self.schedule(CHECK_INTERVAL_MILLIS, |world| world.restore(copy));
        }
        self.crash(member, Crash::Process);
        self.repair_disk(member);
        self.mode.votes.forget(member);
        let known_starts = self.members.iter().map(|node| mark_of(&node.state.saved_state, member).starts).max();
        let node = &mut self.members[member];
        node.disk.mount(&node.config.store.root, copy.files);
        node.state.acknowledged_before_loss = node.state.acknowledged_before_loss.max(node.state.durable_end);
        node.state.saved_state = copy.hard_state;
        node.state.starts_before_restore = known_starts;
        self.processes[member].down_until = self.now + RESTORE_MILLIS;
        self.trace(|| format!("n{member} is restored to {state_of_copy:?}"));
        self.coverage.record("members restored from a copy");
    }

    /// Starts a second process from a copy of `member`. The transport is not simulated, so this plays its part: the
    /// members that know the original refuse the copy, and `other`, which has met the copy first, refuses the
    /// original. The copy later takes the original's place.
    pub(super) fn start_copy(&mut self, member: usize, other: usize) -> Result<(), String> {
        let Some(copy) = self.copy_store(member)?.filter(|_| member != other && other < self.mode.scenario.voters)
        else {
            return Ok(());
        };
        let refusal = || Input::Event(Event::Raft(raft::Event::Refused { by: member_id(other) }));
        let config = Arc::clone(&self.members[member].config);
        let disk = SimDisk::new(self.mode.loss_rng.next());
        disk.mount(&config.store.root, copy.files);
        let now = self.clock(member);
        let mut second = RunningBroker::open(&config, &disk, now, self.mode.loss_rng.next(), None)?;
        second.inputs.push(refusal());
        let mut hard_state = second.machine.core.ha.dledger_member().unwrap().raft().saved_hard_state().clone();
        let effects = second.turn(now);
        effects.files.into_iter().for_each(|write| drop(write.run_without_failure(&disk)));
        for saved in effects.hard_states {
            save_hard_state(&config, &disk, &saved)?;
            hard_state = saved;
        }
        let is_reported = second.machine.core.ha.raft_status().is_some_and(|status| status.is_duplicate);
        if !is_reported || matches!(hard_state.suspected_log_loss, None | Some(raft::SuspectedLogLoss::Tail)) {
            return Err(format!("a refused copy of n{member} still trusts its vote or does not report the refusal"));
        }
        self.coverage.record("copies of members refused");
        self.mode.raft_blocked.extend([(member, other), (other, member)]);
        if self.may_lose_data(member) {
            self.push_input(member, refusal());
        }
        let files = disk.snapshot(&config.store.root);
        let copy = StoreCopy { member, files, hard_state, log_end: second.machine.store.written() };
        let delay = self.fault_rng.signed_below(3_000);
        self.schedule(delay, |world| world.restore(copy));
        Ok(())
    }
}

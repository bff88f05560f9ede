//! Faults that make a member of a DLedger group lose acknowledged data: a power failure with ASYNC_FLUSH, or a disk
//! replaced by an empty one.
//!
//! Only a minority is affected at a time, because data that a majority has lost cannot be recovered.

use std::path::Path;
use std::sync::Arc;

use super::{World, new_world};
use crate::disk::Crash;

/// File in which the kernel publishes the ID of the current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

impl World {
    /// Boots the member's machine, which gives it a new boot ID. A broker detects a power failure by this change.
    pub(super) fn boot(&mut self, member: usize) {
        let boot_id = self.mode.loss_rng.next().to_string().into_bytes();
        // Mount the file separately, because a full or broken disk does not affect `/proc`.
        self.members[member].disk.mount(Path::new(BOOT_ID), vec![(BOOT_ID.into(), Arc::new(boot_id))]);
    }

    /// Cuts the power of the member's machine, and sometimes also replaces its disk. If the group could not survive the
    /// loss of this member's data, only the process crashes.
    pub(super) fn lose_power(&mut self, member: usize) {
        // A disk is replaced only in scenarios without membership changes, and only after every member has saved a
        // membership (the list of voters and learners) from a leader.
        let replaces_disk = self.mode.loss_rng.percent(25)
            && self.mode.scenario.reconfiguration_pause.is_none()
            && self.all_know_membership();
        if !self.processes[member].is_up {
            return self.boot(member);
        }
        if self.mode.scenario.is_sync_flush && !replaces_disk {
            self.crash(member, Crash::Power);
            return self.boot(member);
        }
        if !self.may_lose_data(member) {
            return self.crash(member, Crash::Process);
        }
        self.crash(member, Crash::Power);
        if replaces_disk {
            self.coverage.record("disks replaced by empty ones");
            return self.install_empty_disk(member);
        }
        let node = &mut self.members[member];
        // Remember how much the member had acknowledged, because its leader may still count on that data.
        node.state.acknowledged_before_loss = node.state.acknowledged_before_loss.max(node.state.durable_end);
        self.coverage.record("power failures that may lose acknowledged data");
        self.boot(member);
    }

    /// Returns whether `candidate` may lose data: in every membership that some member has saved, a majority of the
    /// voters must still have all data afterwards.
    pub(super) fn may_lose_data(&self, candidate: usize) -> bool {
        // Allow no loss once a record has been corrupted on one member, nor in a scenario in which an operator replaces
        // all disks one after another.
        if self.mode.corruption.has_occurred() || self.mode.scenario.replaces_disks {
            return false;
        }
        let roles = self.reference.as_ref().map(|reference| reference.roles);
        if roles.is_some_and(|roles| roles.keeper == candidate) {
            return false;
        }
        let lacks_data = |member: usize| {
            let node = &self.members[member];
            member == candidate
                || roles.is_some_and(|roles| roles.victim == member)
                || node.state.saved_state.suspected_log_loss.is_some()
                || node.running.is_none()
                || node.lacks_data_after_restore(member)
        };
        self.members.iter().all(|node| {
            let voters = &node.state.saved_state.membership.voters;
            voters.iter().filter(|voter| lacks_data(voter.0 as usize)).count() * 2 < voters.len().max(1)
        })
    }
}

#[test]
fn a_reboot_changes_the_boot_id_even_on_a_full_or_broken_disk() {
    let mut world = new_world(0, None);
    let boot_id = |world: &World| world.members[0].disk.content(Path::new(BOOT_ID));
    world.boot(0);
    let before = boot_id(&world);
    world.members[0].disk.limit_space(Some(0));
    world.members[0].disk.fail_writes(usize::MAX);
    world.boot(0);
    assert!(before.is_some() && boot_id(&world) != before);
}

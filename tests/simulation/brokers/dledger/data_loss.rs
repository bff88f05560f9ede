//! Members that lose what they have acknowledged: a loss of power with ASYNC_FLUSH, a disk that is replaced by an empty one. Of a minority at a time: what a
//! majority has lost nobody can bring back.

use std::path::Path;
use std::sync::Arc;

use super::{World, new_world};
use crate::disk::Crash;

/// Where the kernel says since when it runs.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

impl World {
    /// The machine is started.
    pub(super) fn boot(&mut self, member: usize) {
        let boot = self.loss_rng.next().to_string().into_bytes();
        // The kernel's own file system: a full or broken disk changes nothing there.
        self.nodes[member].disk.mount(Path::new(BOOT_ID), vec![(BOOT_ID.into(), Arc::new(boot))]);
    }

    pub(super) fn lose_power(&mut self, member: usize) {
        // Whoever replaces disks does not change the members meanwhile.
        let replaces_disk =
            self.loss_rng.percent(25) && self.scenario.reconfiguration_pause.is_none() && self.all_know_membership();
        if self.nodes[member].running.is_none() || self.scenario.is_sync_flush && !replaces_disk {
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
        let node = &mut self.nodes[member];
        node.acknowledged_before_loss = node.acknowledged_before_loss.max(node.durable_end);
        self.coverage.record("acknowledged bytes lost with the power");
        self.boot(member);
    }

    /// Whether a majority of every membership that somebody has would still lack nothing.
    pub(super) fn may_lose_data(&self, candidate: usize) -> bool {
        // Of what is damaged at one member nobody else may lose its copy, nor while an operator replaces all of them.
        if self.corruption.has_occurred() || self.scenario.replaces_disks {
            return false;
        }
        let lacks_data = |member: usize| {
            let node = &self.nodes[member];
            member == candidate || node.saved_state.suspected_log_loss.is_some() || node.running.is_none()
        };
        self.nodes.iter().all(|node| {
            let voters = &node.saved_state.membership.voters;
            voters.iter().filter(|voter| lacks_data(voter.0 as usize)).count() * 2 < voters.len().max(1)
        })
    }
}

#[test]
fn a_reboot_changes_the_boot_id_even_on_a_full_or_broken_disk() {
    let mut world = new_world(0, None);
    let boot_id = |world: &World| world.nodes[0].disk.content(Path::new(BOOT_ID));
    world.boot(0);
    let before = boot_id(&world);
    world.nodes[0].disk.limit_space(Some(0));
    world.nodes[0].disk.fail_writes(usize::MAX);
    world.boot(0);
    assert!(before.is_some() && boot_id(&world) != before);
}

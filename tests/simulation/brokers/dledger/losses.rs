//! Members that lose what they have acknowledged: a loss of power with ASYNC_FLUSH, a disk that is replaced by an empty one. Of a minority at a time: what a
//! majority has lost nobody can bring back.

use std::path::Path;
use std::sync::Arc;

use super::{World, world};
use crate::disk::Crash;

/// Where the kernel says since when it runs.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

impl World {
    /// The machine is started.
    pub(super) fn boot(&mut self, member: usize) {
        let boot = self.losses.next().to_string().into_bytes();
        // The kernel's own file system: a full or broken disk changes nothing there.
        self.nodes[member].disk.mount(Path::new(BOOT_ID), vec![(BOOT_ID.into(), Arc::new(boot))]);
    }

    pub(super) fn lose_power(&mut self, member: usize) {
        // Whoever replaces disks does not change the members meanwhile.
        let empties = self.losses.percent(25) && self.draws.operate_pause.is_none() && self.all_know_members();
        if self.nodes[member].life.is_none() || self.draws.is_sync && !empties {
            self.crash(member, Crash::Power);
            return self.boot(member);
        }
        if !self.may_lose(member) {
            return self.crash(member, Crash::Process);
        }
        self.crash(member, Crash::Power);
        if empties {
            self.coverage.met("disks replaced by empty ones");
            return self.empty_disk(member);
        }
        let node = &mut self.nodes[member];
        node.had = node.had.max(node.held);
        self.coverage.met("acknowledged bytes lost with the power");
        self.boot(member);
    }

    /// Whether a majority of every membership that somebody has would still lack nothing.
    pub(super) fn may_lose(&self, one: usize) -> bool {
        // Of what is damaged at one member nobody else may lose its copy, nor while an operator replaces all of them.
        if self.damage.is_there() || self.draws.replaces {
            return false;
        }
        let lacks = |member: usize| {
            let node = &self.nodes[member];
            member == one || node.promised.doubt.is_some() || node.life.is_none()
        };
        self.nodes.iter().all(|node| {
            let voters = &node.promised.membership.voters;
            voters.iter().filter(|voter| lacks(voter.0 as usize)).count() * 2 < voters.len().max(1)
        })
    }
}

#[test]
fn a_machine_that_boots_is_another_one_whatever_its_disk_does() {
    let mut world = world(0, None);
    let boot_id = |world: &World| world.nodes[0].disk.content(Path::new(BOOT_ID));
    world.boot(0);
    let before = boot_id(&world);
    world.nodes[0].disk.limit_space(Some(0));
    world.nodes[0].disk.fail_writes(usize::MAX);
    world.boot(0);
    assert!(before.is_some() && boot_id(&world) != before);
}

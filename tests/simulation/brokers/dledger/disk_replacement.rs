//! Operators who replace one disk after the other, each after the member before was ready, and one who gives a member the folder of another.

use mqcontainer::protocol::ids::PhysicalOffset;
use mqcontainer::raft::HardState;

use super::bugs::Bug;
use super::member::RunningBroker;
use super::{SimEvent, World};
use crate::disk::{Crash, SimDisk};

/// So often the operator looks whether the next disk may go.
const CHECK_INTERVAL_MILLIS: i64 = 100;
/// What it takes to replace one, at least.
const REPLACEMENT_MILLIS: i64 = 1_000;

/// How far the operator is.
#[derive(Default)]
pub struct DiskReplacement {
    /// Members whose disk is a new one.
    replaced: usize,
    /// When the last of them went.
    pub last_at: i64,
}

impl World {
    /// Whether the operator has more to do, or waits for the last member.
    pub(super) fn is_replacing_disks(&self) -> bool {
        self.scenario.replaces_disks
            && (self.disk_replacement.replaced < self.scenario.voters || !self.is_last_replaced_ready())
    }

    /// Whether the member that got a disk last has said that the next one may go.
    fn is_last_replaced_ready(&self) -> bool {
        let Some(last) = self.disk_replacement.replaced.checked_sub(1) else { return true };
        let is_back = |running: &RunningBroker| self.bug == Some(Bug::ReadyAtOnce) || running.is_ready();
        self.nodes[last].running.as_ref().is_some_and(is_back)
    }

    pub(super) fn replace_disk(&mut self) {
        if !self.is_replacing_disks() {
            return;
        }
        self.schedule(CHECK_INTERVAL_MILLIS, SimEvent::ReplaceDisk);
        let member = self.disk_replacement.replaced;
        if member == self.scenario.voters || !self.all_know_membership() || !self.is_last_replaced_ready() {
            return;
        }
        self.disk_replacement.replaced += 1;
        self.disk_replacement.last_at = self.now;
        self.crash(member, Crash::Power);
        self.install_empty_disk(member);
        self.coverage.record("disks replaced in turn");
        self.nodes[member].down_until = self.now + REPLACEMENT_MILLIS + self.random_below(1_000);
    }

    /// One that never heard of the group's leader cannot tell an emptied member from a new one.
    pub(super) fn all_know_membership(&self) -> bool {
        self.nodes.iter().all(|node| node.saved_state.membership.id.term.0 > 0)
    }

    /// A member that is down gets a disk without a file.
    pub(super) fn install_empty_disk(&mut self, member: usize) {
        let node = &mut self.nodes[member];
        node.acknowledged_before_loss = node.acknowledged_before_loss.max(node.durable_end);
        (node.disk, node.saved_state) = (SimDisk::new(self.loss_rng.next()), HardState::default());
        (node.durable_end, node.errors_before) = (PhysicalOffset(0), 0);
        self.votes.forget(member);
        self.trace(|| format!("n{member} has an empty disk"));
        self.boot(member);
    }

    /// A wrong path: the start refuses the folder, and leaves it as it is. Then the path is mended.
    pub(super) fn swap_store_dir(&mut self, member: usize, other: usize) -> Result<(), String> {
        if member == other || self.nodes[member].running.is_none() {
            return Ok(());
        }
        self.crash(member, Crash::Process);
        let (now, seed) = (self.clocks(member), self.loss_rng.next());
        let (own_node, other_node) = (&self.nodes[member], &self.nodes[other]);
        let (root, other_root) = (&own_node.config.store.root, &other_node.config.store.root);
        let own_files = own_node.disk.snapshot(root);
        let relocate =
            |path: std::path::PathBuf| path.strip_prefix(other_root).map(|path| root.join(path)).unwrap_or(path);
        let foreign_files: Vec<_> =
            other_node.disk.snapshot(other_root).into_iter().map(|(path, content)| (relocate(path), content)).collect();
        if !foreign_files.iter().any(|(path, _)| path.starts_with(root.join("owner"))) {
            return Ok(());
        }
        own_node.disk.mount(root, foreign_files.clone());
        let refused = RunningBroker::open(&own_node.config, &own_node.disk, (0, None), now, seed).err();
        let is_untouched = own_node.disk.snapshot(root) == foreign_files;
        own_node.disk.crash(Crash::Process);
        own_node.disk.mount(root, own_files);
        match refused {
            Some(reason) if reason.contains("is the store of member") && is_untouched => {}
            refused => {
                return Err(format!(
                    "n{member} starts in the folder of n{other}: {refused:?}, untouched: {is_untouched}"
                ));
            }
        }
        self.coverage.record("folders of other members refused");
        Ok(())
    }
}

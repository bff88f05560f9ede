//! Operator actions on disks: replacing the disks of a DLedger group's members one after another, each when the
//! previous member is ready, and starting a member with another member's store directory by mistake.

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_raft::HardState;

use super::RunningBroker;
use super::World;
use crate::brokers::bugs::Bug;
use crate::disk::{Crash, SimDisk};

/// Interval at which the operator checks whether the next disk may be replaced.
const CHECK_INTERVAL_MILLIS: i64 = 100;
/// Minimum downtime of a member whose disk is replaced.
const REPLACEMENT_MILLIS: i64 = 1_000;

/// Progress of the rolling disk replacement.
#[derive(Default)]
pub struct DiskReplacement {
    /// Number of members whose disk has been replaced.
    replaced: usize,
    /// Time of the latest replacement.
    pub last_at: i64,
}

impl World {
    /// Returns whether disks remain to be replaced or the last replaced member is not ready yet.
    pub(super) fn is_replacing_disks(&self) -> bool {
        self.mode.scenario.replaces_disks
            && (self.mode.disk_replacement.replaced < self.mode.scenario.voters || !self.is_last_replaced_ready())
    }

    /// Returns whether the member whose disk was replaced last reports ready, so that the next disk may be replaced.
    fn is_last_replaced_ready(&self) -> bool {
        let Some(last) = self.mode.disk_replacement.replaced.checked_sub(1) else { return true };
        let is_ready = |running: &RunningBroker| self.bug == Some(Bug::ReadyAtOnce) || running.is_ready();
        self.members[last].running.as_ref().is_some_and(is_ready)
    }

    /// Replaces the next member's disk if that is safe now, and schedules the next attempt.
    pub(super) fn replace_disk(&mut self) {
        if !self.is_replacing_disks() {
            return;
        }
        self.schedule(CHECK_INTERVAL_MILLIS, World::replace_disk);
        let member = self.mode.disk_replacement.replaced;
        if member == self.mode.scenario.voters || !self.all_know_membership() || !self.is_last_replaced_ready() {
            return;
        }
        self.mode.disk_replacement.replaced += 1;
        self.mode.disk_replacement.last_at = self.now;
        self.crash(member, Crash::Power);
        self.install_empty_disk(member);
        self.coverage.record("disks replaced in turn");
        self.processes[member].down_until = self.now + REPLACEMENT_MILLIS + self.fault_rng.signed_below(1_000);
    }

    /// Returns whether every member has saved a membership (the list of voters and learners) from a leader. The
    /// simulation replaces no disk before then, because a member that has never had contact with a leader cannot
    /// distinguish a wiped member from a new one.
    pub(super) fn all_know_membership(&self) -> bool {
        self.members.iter().all(|node| node.state.saved_state.membership.id.term.0 > 0)
    }

    /// Gives a stopped member an empty disk.
    pub(super) fn install_empty_disk(&mut self, member: usize) {
        let node = &mut self.members[member];
        node.state.acknowledged_before_loss = node.state.acknowledged_before_loss.max(node.state.durable_end);
        (node.disk, node.state.saved_state) = (SimDisk::new(self.mode.loss_rng.next()), HardState::default());
        node.state.durable_end = PhysicalOffset(0);
        self.mode.votes.forget(member);
        self.trace(|| format!("n{member} has an empty disk"));
        self.boot(member);
    }

    /// Starts `member` with the store directory of `other` and checks that the start fails without modifying the
    /// directory. Then restores the member's own directory.
    pub(super) fn swap_store_dir(&mut self, member: usize, other: usize) -> Result<(), String> {
        if member == other || self.members[member].running.is_none() {
            return Ok(());
        }
        self.crash(member, Crash::Process);
        let (now, seed) = (self.clock(member), self.mode.loss_rng.next());
        let (own_node, other_node) = (&self.members[member], &self.members[other]);
        let (root, other_root) = (&own_node.config.store.root, &other_node.config.store.root);
        let own_files = own_node.disk.snapshot(root);
        let relocate =
            |path: std::path::PathBuf| path.strip_prefix(other_root).map(|path| root.join(path)).unwrap_or(path);
        let foreign_files: Vec<_> =
            other_node.disk.snapshot(other_root).into_iter().map(|(path, content)| (relocate(path), content)).collect();
        // A store can be recognized as another member's only once it has the `owner` marker.
        if !foreign_files.iter().any(|(path, _)| path.starts_with(root.join("owner"))) {
            return Ok(());
        }
        own_node.disk.mount(root, foreign_files.clone());
        let refused = RunningBroker::open(&own_node.config, &own_node.disk, now, seed, None).err();
        let is_untouched = own_node.disk.snapshot(root) == foreign_files;
        own_node.disk.crash(Crash::Process);
        own_node.disk.mount(root, own_files);
        match refused {
            Some(reason) if reason.contains("is the store of member") && is_untouched => {}
            refused => {
                return Err(format!(
                    "n{member} did not cleanly refuse the store directory of n{other}: {refused:?}, untouched: \
                     {is_untouched}"
                ));
            }
        }
        self.coverage.record("store directories of other members refused");
        Ok(())
    }
}

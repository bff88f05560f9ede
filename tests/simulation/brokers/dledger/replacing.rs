//! Operators who replace one disk after the other, each after the member before was ready, and one who gives a member the folder of another.

use mqcontainer::protocol::ids::PhysicalOffset;
use mqcontainer::raft::HardState;

use super::bugs::Bug;
use super::member::Life;
use super::{Happening, World};
use crate::disk::{Crash, SimDisk};

/// So often the operator looks whether the next disk may go.
const LOOKED_EVERY: i64 = 100;
/// What it takes to replace one, at least.
const REPLACING_MILLIS: i64 = 1_000;

/// How far the operator is.
#[derive(Default)]
pub struct Replacing {
    /// Members whose disk is a new one.
    done: usize,
    /// When the last of them went.
    pub last_at: i64,
}

impl World {
    /// Whether the operator has more to do, or waits for the last member.
    pub(super) fn is_replacing(&self) -> bool {
        self.draws.replaces && (self.replacing.done < self.draws.voters || !self.is_ready_after_disk())
    }

    /// Whether the member that got a disk last has said that the next one may go.
    fn is_ready_after_disk(&self) -> bool {
        let Some(last) = self.replacing.done.checked_sub(1) else { return true };
        let is_back = |living: &Life| self.bug == Some(Bug::ReadyAtOnce) || living.is_ready();
        self.nodes[last].life.as_ref().is_some_and(is_back)
    }

    pub(super) fn replace_disk(&mut self) {
        if !self.is_replacing() {
            return;
        }
        self.happens(LOOKED_EVERY, Happening::Replace);
        let member = self.replacing.done;
        if member == self.draws.voters || !self.all_know_members() || !self.is_ready_after_disk() {
            return;
        }
        self.replacing.done += 1;
        self.replacing.last_at = self.now;
        self.crash(member, Crash::Power);
        self.empty_disk(member);
        self.coverage.met("disks replaced in turn");
        self.nodes[member].away_until = self.now + REPLACING_MILLIS + self.below(1_000);
    }

    /// One that never heard of the group's leader cannot tell an emptied member from a new one.
    pub(super) fn all_know_members(&self) -> bool {
        self.nodes.iter().all(|node| node.promised.membership.id.term.0 > 0)
    }

    /// A member that is down gets a disk without a file.
    pub(super) fn empty_disk(&mut self, member: usize) {
        let node = &mut self.nodes[member];
        node.had = node.had.max(node.held);
        (node.disk, node.promised) = (SimDisk::new(self.losses.next()), HardState::default());
        (node.held, node.errors_before) = (PhysicalOffset(0), 0);
        self.votes.forget(member);
        self.tell(|| format!("n{member} has an empty disk"));
        self.boot(member);
    }

    /// A wrong path: the start refuses the folder, and leaves it as it is. Then the path is mended.
    pub(super) fn swap_folder(&mut self, member: usize, other: usize) -> Result<(), String> {
        if member == other || self.nodes[member].life.is_none() {
            return Ok(());
        }
        self.crash(member, Crash::Process);
        let (now, seed) = (self.both(member), self.losses.next());
        let (own, others) = (&self.nodes[member], &self.nodes[other]);
        let (root, its_root) = (&own.config.store.root, &others.config.store.root);
        let right = own.disk.copy_of(root);
        let there = |path: std::path::PathBuf| path.strip_prefix(its_root).map(|path| root.join(path)).unwrap_or(path);
        let wrong: Vec<_> =
            others.disk.copy_of(its_root).into_iter().map(|(path, content)| (there(path), content)).collect();
        if !wrong.iter().any(|(path, _)| path.starts_with(root.join("owner"))) {
            return Ok(());
        }
        own.disk.mount(root, wrong.clone());
        let refused = Life::open(&own.config, &own.disk, (0, None), now, seed).err();
        let is_untouched = own.disk.copy_of(root) == wrong;
        own.disk.crash(Crash::Process);
        own.disk.mount(root, right);
        match refused {
            Some(reason) if reason.contains("is the store of member") && is_untouched => {}
            refused => {
                return Err(format!(
                    "n{member} starts in the folder of n{other}: {refused:?}, untouched: {is_untouched}"
                ));
            }
        }
        self.coverage.met("folders of other members refused");
        Ok(())
    }
}

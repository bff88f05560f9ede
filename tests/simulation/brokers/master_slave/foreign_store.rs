//! Foreign store fault: an operator puts another broker's store in the store directory of a group member, and corrects
//! the mistake later.

use mqcontainer_broker::messages::action::RequestId;
use mqcontainer_protocol::ids::{Moment, Now};

use super::*;
use crate::disk::FileSnapshot;

/// The store swap currently in effect, if any.
#[derive(Default)]
pub(super) struct ForeignStore {
    swap: Option<StoreSwap>,
}

struct StoreSwap {
    member: usize,
    /// The member's own store.
    own_files: FileSnapshot,
    /// The other broker's store, which has replaced it.
    foreign_files: FileSnapshot,
}

impl ForeignStore {
    /// Returns whether the member currently has another broker's store.
    pub(super) fn is_mounted_at(&self, member: usize) -> bool {
        self.swap.as_ref().is_some_and(|swap| swap.member == member)
    }
}

impl World {
    /// Restarts the member with the store of an unrelated broker, named `b`, in its store directory.
    pub(super) fn mount_foreign_store(&mut self, member: usize) {
        if self.mode.foreign_store.swap.is_some() || member == LEADER && self.mode.divergence.is_leader_disk_changing()
        {
            return;
        }
        self.exit(member, Crash::Process);
        let (disk, root) = (self.members[member].disk.clone(), self.members[member].config.store.root.clone());
        let foreign_files = foreign_store_files(&root);
        let own_files = disk.snapshot(&root);
        disk.mount(&root, foreign_files.clone());
        self.trace(|| format!("{member} finds the store of another broker"));
        self.mode.foreign_store.swap = Some(StoreSwap { member, own_files, foreign_files });
        self.start_after(member, 100);
    }

    /// Checks that the member neither opened nor modified the foreign store, then restores its own store and restarts
    /// it.
    pub(super) fn restore_own_store(&mut self) -> Result<(), String> {
        let Some(StoreSwap { member, own_files, foreign_files }) = self.mode.foreign_store.swap.take() else {
            return Ok(());
        };
        let (disk, root) = (self.members[member].disk.clone(), self.members[member].config.store.root.clone());
        store_ownership::check(member, self.members[member].running.is_some(), disk.snapshot(&root) == foreign_files)?;
        self.trace(|| format!("{member} has its own store again"));
        self.coverage.record("foreign stores refused");
        disk.mount(&root, own_files);
        self.start_after(member, 100);
        Ok(())
    }

    /// Injects `Bug::OpenForeignStore` by deleting the store's owner marker, so that any broker can open it.
    pub(super) fn delete_owner_marker(&self, member: usize, disk: &SimDisk) {
        let owner = self.members[member].config.store.root.join("owner");
        if self.bug == Some(Bug::OpenForeignStore) && self.mode.foreign_store.is_mounted_at(member) {
            disk.paths().iter().filter(|path| path.starts_with(&owner)).for_each(|path| disk.delete_durably(path));
        }
    }
}

/// Creates a store of broker `b` with some messages and returns its files, relocated to `root`.
fn foreign_store_files(root: &Path) -> FileSnapshot {
    let disk = SimDisk::new(0);
    let config = Arc::new(config("b", 0, "brokerRole = \"ASYNC_MASTER\""));
    let now = Now { wall: Millis(START_MILLIS), steady: Moment(0) };
    let mut broker = RunningBroker::open(&config, &disk, now, 0, None).unwrap();
    let (mut load, mut rng) = (Load::default(), SeededRng::new(0));
    for id in (0..20).map(RequestId) {
        broker.push_request(id, load.next_message(START_MILLIS, false, &mut rng).command);
    }
    assert_eq!(broker.turn(now).appended.len(), 1, "the messages of one turn are one write");
    relocate(disk.snapshot(&config.store.root), &config.store.root, root)
}

/// Moves the paths of a snapshot from the directory `from` to the directory `to`.
pub(super) fn relocate(files: FileSnapshot, from: &Path, to: &Path) -> FileSnapshot {
    files.into_iter().map(|(path, content)| (to.join(path.strip_prefix(from).unwrap()), content)).collect()
}

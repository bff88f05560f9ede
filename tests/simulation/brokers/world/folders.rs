//! A wrong folder: an operator puts the store of another broker in the place of a member's, and puts it right later.

use super::*;
use crate::brokers::invariants::owned;
use crate::brokers::member::config_of;
use crate::disk::Files;

/// What lies where it does not belong.
pub(super) struct Folders {
    wrong: Option<Wrong>,
}

struct Wrong {
    member: usize,
    /// The member's own store.
    own: Files,
    /// What is there instead.
    other: Files,
}

impl Folders {
    pub(super) fn new() -> Folders {
        Folders { wrong: None }
    }

    /// Whether a member has the folder of another broker.
    pub(super) fn is_wrong(&self, member: usize) -> bool {
        self.wrong.as_ref().is_some_and(|wrong| wrong.member == member)
    }
}

impl World {
    /// The broker comes back, and finds the store of broker `b`.
    pub(super) fn mix_folders_up(&mut self, member: usize) {
        if self.folders.wrong.is_some() || member == LEADER && self.copies.is_changing() {
            return;
        }
        self.die(member);
        let (disk, root) =
            (self.disks[self.members[member].node].clone(), self.members[member].config.store.root.clone());
        let other = store_of_another(&root);
        let own = disk.copy_of(&root);
        disk.mount(&root, other.clone());
        self.tell(|| format!("{member} finds the store of another broker"));
        self.folders.wrong = Some(Wrong { member, own, other });
        self.happens(100, Happening::Start { member });
    }

    /// An operator looks at a broker that does not start.
    pub(super) fn put_folder_right(&mut self) -> Result<(), String> {
        let Some(Wrong { member, own, other }) = self.folders.wrong.take() else { return Ok(()) };
        let (disk, root) =
            (self.disks[self.members[member].node].clone(), self.members[member].config.store.root.clone());
        owned::check(member, self.members[member].life.is_some(), disk.copy_of(&root) == other)?;
        self.tell(|| format!("{member} has its own folder again"));
        self.coverage.folders_mixed_up += 1;
        disk.mount(&root, own);
        self.happens(100, Happening::Start { member });
        Ok(())
    }

    /// The mark in the folder is lost, so that anybody may open it.
    pub(super) fn forget_owner(&self, member: usize, disk: &SimDisk) {
        let owner = self.members[member].config.store.root.join("owner");
        if self.bug == Some(Bug::OpenForeign) && self.folders.is_wrong(member) {
            disk.paths().iter().filter(|path| path.starts_with(&owner)).for_each(|path| disk.lose(path));
        }
    }
}

/// The store of broker `b`, with some messages, as it would be in the folder of a member.
fn store_of_another(root: &Path) -> Files {
    let disk = SimDisk::new(0);
    let config = config_of("b", 0, "brokerRole = \"ASYNC_MASTER\"");
    let mut other = Member { config, node: 0, life: None, lives: 0, wakes: None };
    let now = Now { wall: Millis(BEGIN), steady: Moment(BEGIN) };
    other.start(&disk, now, 0, None).unwrap();
    let (mut load, mut chance) = (Load::default(), Chance::new(0));
    let living = other.life.as_mut().unwrap();
    for _ in 0..20 {
        living.request(load.message(BEGIN, &mut chance).command);
    }
    assert_eq!(living.turn(now).appended.len(), 1, "the messages of one turn are one write");
    moved(disk.copy_of(&other.config.store.root), &other.config.store.root, root)
}

/// The files of a folder as they are in another one.
pub(super) fn moved(files: Files, from: &Path, to: &Path) -> Files {
    files.into_iter().map(|(path, content)| (to.join(path.strip_prefix(from).unwrap()), content)).collect()
}

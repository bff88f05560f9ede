//! What followers give up of their logs, and the operator who says which copy counts when they do not know.

use super::folders::moved;
use super::*;
use crate::brokers::load::Acknowledged;
use crate::disk::Files;

/// So often an operator looks whether a follower stands apart from its leader.
const LOOKED_EVERY: i64 = 2_000;

/// What is looked for until it is found again.
pub(super) struct Copies {
    chance: Chance,
    /// What each member held when it began to give something up.
    given_up: Vec<Vec<Acknowledged>>,
    /// The leader's files at some moment.
    older: Files,
    /// Its files, while it runs with a wrong path.
    right: Option<Files>,
    /// It has another log than before, and does not lead yet.
    is_elsewhere: bool,
    /// How often the operator has looked since everything is whole.
    pub(super) looks: u32,
}

impl Copies {
    pub(super) fn new(members: usize, chance: Chance) -> Copies {
        let given_up = vec![Vec::new(); members];
        Copies { chance, given_up, older: Vec::new(), right: None, is_elsewhere: false, looks: 0 }
    }

    /// Whether the leader has another disk than before, or is to have.
    pub(super) fn is_changing(&self) -> bool {
        self.right.is_some() || self.is_elsewhere
    }

    /// Whether something is still looked for.
    pub(super) fn are_looked_at(&self) -> bool {
        self.given_up.iter().any(|given_up| !given_up.is_empty())
    }
}

impl World {
    /// A follower is to cut its log back.
    pub(super) fn cut_follower(&mut self, member: usize, life: u64, to: PhysicalOffset) -> Result<(), String> {
        let held = self.confirmed_by(member, to.0);
        let Some(living) = self.living(member, life) else { return Ok(()) };
        living.cut(to);
        self.turn(member)?;
        // Unless its log has refused.
        if self.living(member, life).is_some_and(|living| living.is_cutting()) {
            self.coverage.cuts_of_logs += 1;
            self.held[member] = self.held[member].min(to.0);
            self.copies.given_up[member] = held;
        }
        Ok(())
    }

    /// The acknowledged messages from `from` on that a living member holds, also those that its leader was allowed to lose.
    fn confirmed_by(&self, member: usize, from: i64) -> Vec<Acknowledged> {
        let Some(living) = &self.members[member].life else { return Vec::new() };
        let view = living.machine.store.view();
        let holds = |message: &&Acknowledged| {
            let record = view.record_at(PhysicalOffset(message.physical), Patience::MayBlock).ok().flatten();
            record.is_some_and(|record| contains(&record, &message.body))
        };
        self.load.confirmed.iter().filter(|message| message.physical >= from).filter(holds).cloned().collect()
    }

    /// When a follower has given something up, all of it is in its log still, or was set aside.
    pub(super) fn look_aside(&mut self, member: usize) -> Result<(), String> {
        let is_cutting = self.members[member].life.as_ref().is_none_or(Life::is_cutting);
        if is_cutting || self.copies.given_up[member].is_empty() {
            return Ok(());
        }
        let given_up = std::mem::take(&mut self.copies.given_up[member]);
        let disk = &self.disks[self.members[member].node];
        let store = &self.members[member].config.store;
        let logs: Vec<_> =
            disk.paths().into_iter().filter(|path| path.starts_with(store.root.join("set-aside"))).collect();
        let segment = i64::try_from(store.commit_log_file_bytes).unwrap();
        let is_aside = |message: &Acknowledged| {
            let (name, within) =
                (format!("{:020}", message.physical - message.physical % segment), message.physical % segment);
            logs.iter().filter(|path| path.ends_with(Path::new("commitlog").join(&name))).any(|path| {
                let content = disk.content(path).unwrap_or_default();
                let end = content.len().min(usize::try_from(within).unwrap() + message.body.len() + 400);
                contains(&content[usize::try_from(within).unwrap().min(end)..end], &message.body)
            })
        };
        let here = self.confirmed_by(member, 0);
        let is_here = |message: &Acknowledged| {
            here.iter().any(|other| other.physical == message.physical && other.body == message.body)
        };
        let was_hit = |message: &Acknowledged| self.damage.has_hit(message.physical);
        let gone = given_up.iter().filter(|message| !is_here(message) && !is_aside(message) && !was_hit(message));
        kept::check(member, &gone.map(|message| message.physical).collect::<Vec<_>>())
    }

    /// The leader's machine comes back with another disk: an empty one, an older copy, a follower's folder, or for a while one from a wrong path.
    pub(super) fn change_disk(&mut self) {
        if self.copies.right.is_some() || self.folders.is_wrong(LEADER) {
            return;
        }
        let root = self.members[LEADER].config.store.root.clone();
        let disk = self.disks[self.members[LEADER].node].clone();
        self.die(LEADER);
        let (files, what) = match self.copies.chance.below(4) {
            0 => (Vec::new(), "an empty disk"),
            1 => (self.copies.older.clone(), "an older copy"),
            2 if !self.folders.is_wrong(1) => {
                self.copies.right = Some(disk.copy_of(&root)).filter(|_| self.copies.chance.percent(50));
                (self.folder_of_follower(&root), "the folder of a follower")
            }
            _ => {
                self.copies.right = Some(disk.copy_of(&root));
                (Vec::new(), "a wrong path")
            }
        };
        self.copies.given_up[LEADER].clear();
        self.tell(|| format!("the leader comes back with {what}"));
        disk.mount(&root, files);
        self.begin_elsewhere();
    }

    /// The files of a follower as they would be in the leader's folder: it is of the same broker, so it is opened.
    fn folder_of_follower(&self, root: &Path) -> Files {
        let Member { config, node, .. } = &self.members[1];
        moved(self.disks[*node].copy_of(&config.store.root), &config.store.root, root)
    }

    /// The leader starts with a log that need not have anything of the one before.
    pub(super) fn begin_elsewhere(&mut self) {
        self.coverage.disks_changed += 1;
        self.copies.is_elsewhere = true;
        self.load.acknowledged.clear();
        self.delays.disk_changed();
        self.promised = 0;
        // Nobody changes a disk within a second; epochs are numbered by them.
        let pause = 1_000 + i64::try_from(self.copies.chance.below(1_500)).unwrap();
        self.starts_after(LEADER, pause);
    }

    /// A leader leads: after a change of its disk only what it has counts as acknowledged there.
    pub(super) fn count_anew(&mut self) -> Result<(), String> {
        if !std::mem::take(&mut self.copies.is_elsewhere) {
            return Ok(());
        }
        self.load.numbers.lost(0);
        self.load.acknowledged = self.confirmed_by(LEADER, 0);
        self.look_what_came_back()
    }

    /// An operator looks at the group: mends a wrong path, and says which copy counts when a follower stands apart.
    pub(super) fn operate(&mut self) -> Result<(), String> {
        self.happens(LOOKED_EVERY, Happening::Operate);
        let disk = self.disks[self.members[LEADER].node].clone();
        let root = self.members[LEADER].config.store.root.clone();
        if self.copies.chance.percent(30) && self.members[LEADER].life.is_some() {
            self.copies.older = disk.copy_of(&root);
        }
        if !self.healing && self.copies.chance.percent(50) {
            return Ok(());
        }
        self.copies.looks += u32::from(self.healing);
        self.put_folder_right()?;
        self.replace_disk();
        if self.copies.chance.percent(25) {
            let member = usize::try_from(self.copies.chance.below(self.members.len() as u64)).unwrap();
            self.clean(member)?;
        }
        if let Some(right) = self.copies.right.take() {
            self.copies.given_up[LEADER].clear();
            self.tell(|| "the leader's path is mended".to_owned());
            self.die(LEADER);
            disk.mount(&root, right);
            self.begin_elsewhere();
            return Ok(());
        }
        let stands_apart = |member: &usize| {
            let living = self.members[*member].life.as_ref();
            living.is_some_and(|living| living.machine.core.leadership.stands_apart().is_some())
        };
        let Some(follower) = (1..self.members.len()).find(stands_apart) else {
            self.empty_outrun();
            return Ok(());
        };
        if self.copies.is_elsewhere {
            // Who has told the leader to give way does not tell the one it is to copy the same.
            return Ok(());
        }
        if self.healing && self.copies.looks < 3 {
            // What was cut off has to look at its leader again.
            return Ok(());
        }
        self.coverage.apart += 1;
        // In the end one of them has to give way for good.
        let leader_gives = self.copies.looks < 6 && self.copies.chance.percent(50);
        match leader_gives && self.members[LEADER].life.is_some() {
            true => {
                self.give_way(LEADER);
                self.begin_elsewhere();
            }
            false => {
                self.held[follower] = 0;
                self.give_way(follower);
                self.happens(0, Happening::Start { member: follower });
            }
        }
        Ok(())
    }

    /// A follower that needs what its leader has deleted is told to begin anew, as its log advises.
    fn empty_outrun(&mut self) {
        let range =
            |member: usize| self.members[member].life.as_ref().map(|living| living.machine.store.view().log_range());
        let Some((first, _)) = range(LEADER) else { return };
        let is_outrun = |member: &usize| range(*member).is_some_and(|(_, end)| end.0 > 0 && end < first);
        if let Some(follower) = (1..self.members.len()).find(is_outrun) {
            self.held[follower] = 0;
            self.give_way(follower);
            self.happens(0, Happening::Start { member: follower });
        }
    }

    /// Power is lost: what a member held may be gone before it could set anything aside.
    pub(super) fn forget_given_up(&mut self, member: usize) {
        self.copies.given_up[member].clear();
    }

    /// Another copy counts than this member's. When its disk fails just now, the operator comes again.
    fn give_way(&mut self, member: usize) {
        self.tell(|| format!("{member} is to give way"));
        self.copies.given_up[member] = self.confirmed_by(member, 0);
        self.die(member);
        let mark = self.members[member].config.store.give_way();
        let _may_fail = self.disks[self.members[member].node].replace(&mark, b"", None);
    }
}

/// With its length before it, as one body may be part of another.
pub(super) fn contains(record: &[u8], body: &[u8]) -> bool {
    let framed = [&u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat();
    record.windows(framed.len()).any(|window| window == framed)
}

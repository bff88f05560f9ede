//! What followers give up of their logs, and the operator who says which copy counts when they do not know.

use super::foreign_store::relocate;
use super::*;
use crate::brokers::load::AcknowledgedMessage;
use crate::disk::FileSnapshot;

/// So often an operator looks whether a follower stands apart from its leader.
const CHECK_INTERVAL_MILLIS: i64 = 2_000;

/// What is looked for until it is found again.
pub(super) struct Divergence {
    rng: SimRng,
    /// What each member held when it began to give something up.
    discarded: Vec<Vec<AcknowledgedMessage>>,
    /// The leader's files at some moment.
    older_snapshot: FileSnapshot,
    /// Its files, while it runs with a wrong path.
    original_files: Option<FileSnapshot>,
    /// It has another log than before, and does not lead yet.
    has_different_log: bool,
    /// How often the operator has looked since everything is whole.
    pub(super) operator_checks: u32,
}

impl Divergence {
    pub(super) fn new(members: usize, rng: SimRng) -> Divergence {
        let discarded = vec![Vec::new(); members];
        Divergence {
            rng,
            discarded,
            older_snapshot: Vec::new(),
            original_files: None,
            has_different_log: false,
            operator_checks: 0,
        }
    }

    /// Whether the leader has another disk than before, or is to have.
    pub(super) fn is_leader_disk_changing(&self) -> bool {
        self.original_files.is_some() || self.has_different_log
    }

    /// Whether something is still looked for.
    pub(super) fn has_unverified_discards(&self) -> bool {
        self.discarded.iter().any(|discarded| !discarded.is_empty())
    }
}

impl World {
    /// A follower is to cut its log back.
    pub(super) fn truncate_follower(
        &mut self,
        member: usize,
        incarnation: u64,
        to: PhysicalOffset,
    ) -> Result<(), String> {
        let held = self.ever_acknowledged_held_by(member, to.0);
        let Some(running) = self.running_broker(member, incarnation) else { return Ok(()) };
        running.truncate(to);
        self.turn(member)?;
        // Unless its log has refused.
        if self.running_broker(member, incarnation).is_some_and(|running| running.is_truncating()) {
            self.coverage.truncations += 1;
            self.durable_ends[member] = self.durable_ends[member].min(to.0);
            self.divergence.discarded[member] = held;
        }
        Ok(())
    }

    /// The acknowledged messages from `from` on that a living member holds, also those that its leader was allowed to lose.
    fn ever_acknowledged_held_by(&self, member: usize, from: i64) -> Vec<AcknowledgedMessage> {
        let Some(running) = &self.members[member].running else { return Vec::new() };
        let view = running.machine.store.view();
        let holds = |message: &&AcknowledgedMessage| {
            let record = view.record_at(PhysicalOffset(message.physical_offset), ReadMode::Blocking).ok().flatten();
            record.is_some_and(|record| contains_body(&record, &message.body))
        };
        self.load
            .ever_acknowledged
            .iter()
            .filter(|message| message.physical_offset >= from)
            .filter(holds)
            .cloned()
            .collect()
    }

    /// When a follower has given something up, all of it is in its log still, or was set aside.
    pub(super) fn check_quarantine(&mut self, member: usize) -> Result<(), String> {
        let is_truncating = self.members[member].running.as_ref().is_none_or(RunningBroker::is_truncating);
        if is_truncating || self.divergence.discarded[member].is_empty() {
            return Ok(());
        }
        let discarded = std::mem::take(&mut self.divergence.discarded[member]);
        let disk = &self.disks[self.members[member].node];
        let store = &self.members[member].config.store;
        let logs: Vec<_> =
            disk.paths().into_iter().filter(|path| path.starts_with(store.root.join("set-aside"))).collect();
        let segment = i64::try_from(store.commit_log_file_bytes).unwrap();
        let is_quarantined = |message: &AcknowledgedMessage| {
            let (name, offset_in_file) = (
                format!("{:020}", message.physical_offset - message.physical_offset % segment),
                message.physical_offset % segment,
            );
            logs.iter().filter(|path| path.ends_with(Path::new("commitlog").join(&name))).any(|path| {
                let content = disk.content(path).unwrap_or_default();
                let end = content.len().min(usize::try_from(offset_in_file).unwrap() + message.body.len() + 400);
                contains_body(&content[usize::try_from(offset_in_file).unwrap().min(end)..end], &message.body)
            })
        };
        let present = self.ever_acknowledged_held_by(member, 0);
        let is_present = |message: &AcknowledgedMessage| {
            present.iter().any(|other| other.physical_offset == message.physical_offset && other.body == message.body)
        };
        let is_corrupt = |message: &AcknowledgedMessage| self.corruption.is_corrupt_at(message.physical_offset);
        let lost =
            discarded.iter().filter(|message| !is_present(message) && !is_quarantined(message) && !is_corrupt(message));
        safe_truncation::check(member, &lost.map(|message| message.physical_offset).collect::<Vec<_>>())
    }

    /// The leader's machine comes back with another disk: an empty one, an older copy, a follower's folder, or for a while one from a wrong path.
    pub(super) fn change_leader_disk(&mut self) {
        if self.divergence.original_files.is_some() || self.foreign_store.is_mounted_at(LEADER) {
            return;
        }
        let root = self.members[LEADER].config.store.root.clone();
        let disk = self.disks[self.members[LEADER].node].clone();
        self.kill_broker(LEADER);
        let (files, description) = match self.divergence.rng.below(4) {
            0 => (Vec::new(), "an empty disk"),
            1 => (self.divergence.older_snapshot.clone(), "an older copy"),
            2 if !self.foreign_store.is_mounted_at(1) => {
                self.divergence.original_files = Some(disk.snapshot(&root)).filter(|_| self.divergence.rng.percent(50));
                (self.follower_store_files(&root), "the folder of a follower")
            }
            _ => {
                self.divergence.original_files = Some(disk.snapshot(&root));
                (Vec::new(), "a wrong path")
            }
        };
        self.divergence.discarded[LEADER].clear();
        self.trace(|| format!("the leader comes back with {description}"));
        disk.mount(&root, files);
        self.restart_leader_with_different_log();
    }

    /// The files of a follower as they would be in the leader's folder: it is of the same broker, so it is opened.
    fn follower_store_files(&self, root: &Path) -> FileSnapshot {
        let Member { config, node, .. } = &self.members[1];
        relocate(self.disks[*node].snapshot(&config.store.root), &config.store.root, root)
    }

    /// The leader starts with a log that need not have anything of the one before.
    pub(super) fn restart_leader_with_different_log(&mut self) {
        self.coverage.disks_changed += 1;
        self.divergence.has_different_log = true;
        self.load.acknowledged.clear();
        self.delayed_messages.on_leader_disk_change();
        self.required_end = 0;
        // Nobody changes a disk within a second; epochs are numbered by them.
        let pause = 1_000 + i64::try_from(self.divergence.rng.below(1_500)).unwrap();
        self.restart_after(LEADER, pause);
    }

    /// A leader leads: after a change of its disk only what it has counts as acknowledged there.
    pub(super) fn rebase_acknowledged(&mut self) -> Result<(), String> {
        if !std::mem::take(&mut self.divergence.has_different_log) {
            return Ok(());
        }
        self.load.offsets.truncate(0);
        self.load.acknowledged = self.ever_acknowledged_held_by(LEADER, 0);
        self.check_leader_restored()
    }

    /// An operator looks at the group: mends a wrong path, and says which copy counts when a follower stands apart.
    pub(super) fn run_operator(&mut self) -> Result<(), String> {
        self.schedule(CHECK_INTERVAL_MILLIS, SimEvent::RunOperator);
        let disk = self.disks[self.members[LEADER].node].clone();
        let root = self.members[LEADER].config.store.root.clone();
        if self.divergence.rng.percent(30) && self.members[LEADER].running.is_some() {
            self.divergence.older_snapshot = disk.snapshot(&root);
        }
        if !self.is_healing && self.divergence.rng.percent(50) {
            return Ok(());
        }
        self.divergence.operator_checks += u32::from(self.is_healing);
        self.restore_own_store()?;
        self.replace_disk();
        if self.divergence.rng.percent(25) {
            let member = usize::try_from(self.divergence.rng.below(self.members.len() as u64)).unwrap();
            self.run_retention(member)?;
        }
        if let Some(original_files) = self.divergence.original_files.take() {
            self.divergence.discarded[LEADER].clear();
            self.trace(|| "the leader's path is mended".to_owned());
            self.kill_broker(LEADER);
            disk.mount(&root, original_files);
            self.restart_leader_with_different_log();
            return Ok(());
        }
        let has_diverged = |member: &usize| {
            let running = self.members[*member].running.as_ref();
            running.is_some_and(|running| running.machine.core.ha.divergence_reason().is_some())
        };
        let Some(follower) = (1..self.members.len()).find(has_diverged) else {
            self.resync_outrun_follower();
            return Ok(());
        };
        if self.divergence.has_different_log {
            // Who has told the leader to give way does not tell the one it is to copy the same.
            return Ok(());
        }
        if self.is_healing && self.divergence.operator_checks < 3 {
            // What was cut off has to look at its leader again.
            return Ok(());
        }
        self.coverage.divergences += 1;
        // In the end one of them has to give way for good.
        let resyncs_leader = self.divergence.operator_checks < 6 && self.divergence.rng.percent(50);
        match resyncs_leader && self.members[LEADER].running.is_some() {
            true => {
                self.request_resync(LEADER);
                self.restart_leader_with_different_log();
            }
            false => {
                self.durable_ends[follower] = 0;
                self.request_resync(follower);
                self.schedule(0, SimEvent::Start { member: follower });
            }
        }
        Ok(())
    }

    /// A follower that needs what its leader has deleted is told to begin anew, as its log advises.
    fn resync_outrun_follower(&mut self) {
        let range = |member: usize| {
            self.members[member].running.as_ref().map(|running| running.machine.store.view().log_range())
        };
        let Some((log_start, _)) = range(LEADER) else { return };
        let is_outrun = |member: &usize| range(*member).is_some_and(|(_, end)| end.0 > 0 && end < log_start);
        if let Some(follower) = (1..self.members.len()).find(is_outrun) {
            self.durable_ends[follower] = 0;
            self.request_resync(follower);
            self.schedule(0, SimEvent::Start { member: follower });
        }
    }

    /// Power is lost: what a member held may be gone before it could set anything aside.
    pub(super) fn forget_discarded(&mut self, member: usize) {
        self.divergence.discarded[member].clear();
    }

    /// Another copy counts than this member's. When its disk fails just now, the operator comes again.
    fn request_resync(&mut self, member: usize) {
        self.trace(|| format!("{member} is to give way"));
        self.divergence.discarded[member] = self.ever_acknowledged_held_by(member, 0);
        self.kill_broker(member);
        let marker = self.members[member].config.store.resync_marker();
        let _may_fail = self.disks[self.members[member].node].replace(&marker, b"", None);
    }
}

/// With its length before it, as one body may be part of another.
pub(super) fn contains_body(record: &[u8], body: &[u8]) -> bool {
    let on_frame = [&u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat();
    record.windows(on_frame.len()).any(|window| window == on_frame)
}

//! An operator's ordinary mistakes, none of which may cost the group a message, and the check of the grace period.

use std::sync::Arc;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::topic_name::TOPIC_TOMBSTONES;
use mqcontainer_store::{ARCHIVE_DIR, ARCHIVE_MARKER_FILE, Append, ArchiveRole, NewMessage, Progress, Store};

use super::bugs::Bug;
use super::healing::ForeignObjects;
use super::member::{Member, Process, ROUNDS_MAX, Step};
use super::network::Connection;
use super::world::{EXPIRING_DISK_USAGE, TOPICS, World};
use crate::disk::{Crash, SimDisk};
use crate::store::world::{message, path};

pub const YEAR_MILLIS: i64 = 366 * 86_400_000;

/// A copy of a store that runs as a master of its own, with the group's bucket.
pub struct StoreCopy {
    pub member: Member,
}

/// Makes a store look as it does after `cp` or `mqcontainer restore`. The simulated disk has no inode numbers.
pub fn mark_as_copied(disk: &SimDisk) {
    let marker = path("owner/broker.json");
    let mut content: serde_json::Value = serde_json::from_slice(&disk.read(&marker).unwrap()).unwrap();
    content["lock"] = 1.into();
    disk.replace(&marker, content.to_string().as_bytes(), None).unwrap();
}

impl StoreCopy {
    pub fn append(&mut self, message: NewMessage, now: i64) {
        let store = self.member.store();
        let end = store.append(&[Append { messages: vec![message].into() }], Millis(now)).remove(0).unwrap().end;
        store.commit(end);
        store.request_flush();
    }

    pub fn delete_topics(&mut self, now: i64) {
        TOPICS.into_iter().for_each(|topic| self.append(message(TOPIC_TOMBSTONES, 0, topic.as_bytes(), ""), now));
    }
}

impl World {
    pub fn make_mistake(&mut self, index: usize) {
        let member = &self.members[index];
        if member.process.is_none() || member.is_in_step() {
            return;
        }
        match self.rng.below(8) {
            _ if member.unmounted_archive.is_some() => self.mount_archive(index),
            0..2 => {
                let error = if member.clock_error == 0 { YEAR_MILLIS } else { 0 };
                self.restart_with_clock_error(index, error);
            }
            2 => self.move_store(index),
            _ if self.uses_bucket && self.scenario.starts_with_bucket && self.copy.is_none() => self.start_copy(index),
            _ if !self.uses_bucket => self.start_without_archive_disk(index),
            _ => {}
        }
    }

    pub fn restart_with_clock_error(&mut self, index: usize, error: i64) {
        self.trace(|| format!("the clock of n{index} is off by {error}"));
        self.stop_gracefully(index);
        self.members[index].clock_error = error;
        self.members[index].has_had_wrong_clock |= error != 0;
        self.start(index);
        if self.has_bug(Bug::WaitByWallClock) {
            let now = self.clocks();
            self.members[index].finish_jobs(now);
            self.run_waiting_step(index);
            self.members[index].steady_error += error;
        }
        self.coverage.record_if(error != 0, "restarts with a wrong clock");
    }

    /// Moves a replica to another disk. It is a copy until it has rejoined its group.
    pub fn move_store(&mut self, index: usize) {
        self.trace(|| format!("n{index} is moved"));
        self.stop_gracefully(index);
        mark_as_copied(&self.members[index].disk);
        self.members[index].disk_id = self.rng.next();
        self.start(index);
        self.coverage.record("stores moved");
    }

    pub fn start_without_archive_disk(&mut self, index: usize) {
        self.trace(|| format!("n{index} loses the disk of its archive"));
        self.stop_gracefully(index);
        let disk = self.members[index].disk.clone();
        let files = disk.snapshot(&path(ARCHIVE_DIR));
        let has_history = files.iter().any(|(name, _)| name.starts_with(path("archive/manifests")));
        if has_history {
            disk.mount(&path(ARCHIVE_DIR), Default::default());
        }
        if has_history && self.has_bug(Bug::ForgetArchive) {
            disk.delete_durably(&path(ARCHIVE_MARKER_FILE));
        }
        self.start(index);
        let is_missing = self.members[index].view().archive_status().is_some_and(|status| status.is_missing);
        self.members[index].unmounted_archive = is_missing.then_some(files);
        self.coverage.record_if(is_missing, "starts without the archive's disk");
    }

    pub fn mount_archive(&mut self, index: usize) {
        let Some(files) = self.members[index].unmounted_archive.take() else { return };
        self.trace(|| format!("n{index} gets the disk of its archive back"));
        if self.members[index].process.is_some() {
            self.stop_gracefully(index);
        }
        self.members[index].disk.mount(&path(ARCHIVE_DIR), files);
        self.start(index);
    }

    pub fn stop_gracefully(&mut self, index: usize) {
        let now = self.clocks();
        self.members[index].stop(now);
        self.crash(index, Crash::Process);
    }

    /// Runs a step while the world stands still.
    fn run_waiting_step(&mut self, index: usize) {
        if let Some(step) = self.advance_step(index) {
            self.members[index].process().step = Step::Done(step.job.run(&step.disk));
        }
    }

    /// Starts a copy of a member's store, on which the operator then deletes all topics.
    pub fn start_copy(&mut self, index: usize) {
        self.trace(|| format!("a copy of n{index} starts"));
        let mut member = Member::new(self.rng.next());
        member.disk.mount(&path(""), self.members[index].disk.snapshot(&path("")));
        member.disk.set_now(self.now);
        member.disk.set_used_ratio(Some(EXPIRING_DISK_USAGE));
        if !self.has_bug(Bug::CopyKeepsId) {
            mark_as_copied(&member.disk);
        }
        let connection = Connection::new(&self.network, self.members.len(), member.disk_id);
        let options = self.options(&connection);
        let mut store =
            Store::open(options, Arc::new(member.disk.clone()), self.clocks(), &Progress::default()).unwrap();
        store.follow_master();
        store.set_archive_policy(Arc::new(self.policy.clone()));
        store.try_promote();
        let end = store.written();
        store.commit(end);
        store.request_flush();
        member.process = Some(Process { store, connection, has_bucket: true, jobs: Vec::new(), step: Step::None });
        member.finish_jobs(self.clocks());
        member.store().set_archive_role(ArchiveRole::Master);
        self.copy = Some(StoreCopy { member });
        self.coverage.record("copies on the same bucket");
    }

    /// Lets the copy, if there is one, get some messages or lose all topics, and finish its work.
    pub fn run_copy(&mut self) {
        let Some(copy) = &mut self.copy else { return };
        if self.rng.percent(20) {
            copy.delete_topics(self.now);
        } else if self.rng.percent(50) {
            copy.append(message(TOPICS[0], 0, &[b'c'; 3_000], ""), self.now);
        }
        self.finish_work_of_copy();
    }

    pub fn finish_work_of_copy(&mut self) {
        let now = self.clocks();
        let Some(StoreCopy { member }) = &mut self.copy else { return };
        for _ in 0..ROUNDS_MAX {
            member.finish_jobs(now);
            let Step::Waiting(job) = std::mem::take(&mut member.process().step) else { return self.check_deletions() };
            member.complete(job.run(&member.disk.clone()), now);
        }
        panic!("the steps of the copy never end");
    }

    /// Stops the copy, and returns the objects that it has left in the bucket.
    pub fn stop_copy(&mut self) -> ForeignObjects {
        let Some(copy) = self.copy.take() else { return ForeignObjects::new() };
        let network = self.network.state();
        let own = network.objects.iter().filter(|(_, object)| object.writer == copy.member.disk_id);
        own.map(|(name, object)| (name.clone(), object.content.clone())).collect()
    }

    /// Checks that the group has deleted only messages that were hidden for long enough, and the copy none of the group's
    /// objects.
    pub fn check_deletions(&mut self) {
        let deletions = std::mem::take(&mut self.network.state().deletions);
        for deletion in deletions {
            let name = &deletion.name;
            if self.copy.as_ref().is_some_and(|copy| copy.member.disk_id == deletion.deleter) {
                let writer = name.split('-').nth(1).unwrap();
                let marker = self.copy.as_ref().unwrap().member.disk.content(&path("owner/broker.json")).unwrap();
                let is_own = String::from_utf8_lossy(&marker).contains(writer);
                assert!(is_own, "the copy deletes {name}");
                continue;
            }
            let content = String::from_utf8_lossy(&deletion.content);
            for message in self.history.messages.iter().filter(|it| content.contains(&format!("{}\u{2}", it.key))) {
                let hidden_for = self.history.hidden_at(message).map(|at| self.now - at);
                let is_due = hidden_for >= Some(self.scenario.delete_after_millis);
                assert!(is_due, "{name} is deleted, although {} is hidden for {hidden_for:?} ms", message.position);
                self.coverage.record_if(self.scenario.delete_after_millis > 0, "deletions after a grace period");
            }
        }
    }
}

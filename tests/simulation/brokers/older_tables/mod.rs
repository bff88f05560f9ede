//! The fault "a member returns with older tables", with an operator who changes topics and groups and an oracle that
//! notices lost changes. Each world with replicas runs it on top of its own load and faults.
//!
//! The fault stops a member and puts back an earlier copy of its `topics.json` and `subscriptionGroup.json`. Replicas
//! fetch their master's tables with the product's `SyncPlan`.

mod oracle;
mod table_sync;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use super::cluster::{AnyCluster, ResponseSlot};
use crate::disk::{FileSnapshot, SimDisk};
use crate::runner;
use crate::support::rng::SeededRng;
pub use oracle::Winner;
use oracle::{Oracle, Tables};
use table_sync::TableSync;

/// The interval between two steps. It exceeds the time for which any world lets an input wait for its turn.
pub const STEP_MILLIS: i64 = 40;
/// The time after which a request counts as lost.
pub const CALL_TIMEOUT_MILLIS: i64 = 4_000;
const TABLE_FILES: [&str; 2] = ["topics.json", "subscriptionGroup.json"];

/// A member's disk and `config` directory.
pub struct ConfigDir {
    pub disk: SimDisk,
    pub path: PathBuf,
}

/// A replica group in one of the HA modes. Members are numbered from 0.
pub trait ReplicaGroup: AnyCluster {
    fn member_count(&self) -> usize;
    /// Returns the master whose log the member is replicating.
    fn master_of(&self, member: usize) -> Option<usize>;
    /// Returns a member that considers itself master.
    fn any_master(&self) -> Option<usize>;
    /// Returns the members that must have every acknowledged change on disk, unless a member has lost its files.
    fn members_with_all_changes(&self) -> Vec<usize>;
    /// Kills a member, which restarts later.
    fn kill(&mut self, member: usize);

    fn has_own_store(&self, _member: usize) -> bool {
        true
    }

    /// Returns `None` while the member's own store is not mounted.
    fn config_dir(&self, member: usize) -> Option<ConfigDir> {
        let dir = self.has_own_store(member).then(|| self.store_dir(member))?;
        Some(ConfigDir { disk: dir.disk, path: dir.options.config_dir() })
    }
}

/// An admin request that awaits its response.
struct PendingChange {
    name: String,
    deadline: i64,
    slot: ResponseSlot,
}

pub struct OlderTables {
    rng: SeededRng,
    pub winner: Winner,
    oracle: Oracle,
    pending: Option<PendingChange>,
    syncs: BTreeMap<usize, TableSync>,
    backups: BTreeMap<usize, FileSnapshot>,
    /// The content of each member's marker file, which shows whether another fault has replaced its store.
    markers: BTreeMap<usize, Vec<u8>>,
    /// The members that have discarded their log, and with it the proof that their entries are newer than the leader's.
    without_history: BTreeSet<usize>,
    /// The number of times that a member has returned without an acknowledged change.
    losses: u64,
}

impl OlderTables {
    pub fn new(seed: u64) -> OlderTables {
        OlderTables {
            rng: SeededRng::new(seed ^ 0x01D_7AB1E5),
            winner: Winner::Newest,
            oracle: Oracle::default(),
            pending: None,
            syncs: BTreeMap::new(),
            backups: BTreeMap::new(),
            markers: BTreeMap::new(),
            without_history: BTreeSet::new(),
            losses: 0,
        }
    }

    /// Runs every `STEP_MILLIS`.
    pub fn step(&mut self, group: &mut impl ReplicaGroup, is_fault_phase: bool) -> Result<(), String> {
        for member in 0..group.member_count() {
            self.notice_replaced_store(group, member);
            self.syncs.entry(member).or_default().step(group, member);
        }
        self.collect_response(group.now());
        if !is_fault_phase {
            return Ok(());
        }
        if self.rng.percent(20) {
            for member in group.members_with_all_changes() {
                self.oracle.check_unless_files_were_lost(member, &read_tables(group, member))?;
            }
        }
        if self.rng.percent(30) {
            self.request_change(group);
        }
        let any_member = usize::try_from(self.rng.below(group.member_count() as u64)).unwrap();
        let member = group.any_master().filter(|_| self.rng.percent(60)).unwrap_or(any_member);
        if !self.backups.contains_key(&member) && self.rng.percent(10) {
            self.back_up(group, member);
        } else if self.rng.percent(1) {
            self.restore_backup(group, member);
        }
        Ok(())
    }

    /// Checks that every member has every acknowledged change. Returns how often a member had lost one.
    pub fn check_converged(&self, group: &impl ReplicaGroup) -> Result<u64, String> {
        let tables: Vec<Tables> = (0..group.member_count()).map(|member| read_tables(group, member)).collect();
        self.oracle.check_converged(&tables).map(|()| self.losses)
    }

    fn request_change(&mut self, group: &mut impl ReplicaGroup) {
        let Some(master) = group.any_master().filter(|_| self.pending.is_none()) else { return };
        let (name, queues) = self.oracle.next_change(&mut self.rng);
        let slot = ResponseSlot::default();
        group.call_member(master, master, change_command(&name, queues), Rc::clone(&slot));
        self.pending = Some(PendingChange { name, deadline: group.now() + CALL_TIMEOUT_MILLIS, slot });
    }

    fn collect_response(&mut self, now: i64) {
        let is_over = |pending: &mut PendingChange| pending.slot.borrow().is_some() || now >= pending.deadline;
        if let Some(pending) = self.pending.take_if(is_over) {
            self.oracle.on_response(&pending.name, pending.slot.take().map(|response| response.code));
        }
    }

    fn back_up(&mut self, group: &impl ReplicaGroup, member: usize) {
        let Some(dir) = group.config_dir(member) else { return };
        let files: FileSnapshot = TABLE_FILES.iter().flat_map(|name| dir.disk.snapshot(&dir.path.join(name))).collect();
        if files.len() == TABLE_FILES.len() {
            self.backups.insert(member, files);
        }
    }

    fn restore_backup(&mut self, group: &mut impl ReplicaGroup, member: usize) {
        let Some(dir) = group.config_dir(member).filter(|_| group.running(member).is_some()) else { return };
        let Some(files) = self.backups.remove(&member) else { return };
        group.kill(member);
        for (path, content) in files {
            dir.disk.mount(&path, vec![(path.clone(), content)]);
        }
        self.on_files_lost(group);
        self.losses += u64::from(self.oracle.find_missing_change(&read_tables(group, member)).is_some());
    }

    fn notice_replaced_store(&mut self, group: &impl ReplicaGroup, member: usize) {
        let Some(dir) = group.config_dir(member) else { return };
        let path = dir.path.join("marker");
        if self.markers.get(&member).is_some_and(|marker| dir.disk.content(&path).as_ref() != Some(marker)) {
            self.markers.remove(&member);
            self.backups.remove(&member);
            self.on_files_lost(group);
        }
        let marker = self.oracle.request_count().to_string().into_bytes();
        if group.running(member).is_some() && self.markers.get(&member) != Some(&marker) {
            dir.disk.mount(&path, vec![(path.clone(), marker.clone().into())]);
            self.markers.insert(member, marker);
        }
    }

    /// Must be called when a member returns with older files, or a member that may lack changes becomes master.
    pub fn on_files_lost(&mut self, group: &impl ReplicaGroup) {
        self.pending = None;
        let members = (0..group.member_count()).filter(|member| !self.without_history.contains(member));
        let tables: Vec<Tables> = members.map(|member| read_tables(group, member)).collect();
        self.oracle.on_files_lost(&tables, self.winner);
    }

    /// Must be called when a DLedger member discards its log. That excuses a loss only together with older files.
    pub fn on_log_discarded(&mut self, group: &impl ReplicaGroup, member: usize) {
        if self.without_history.insert(member) && self.oracle.were_files_lost {
            self.on_files_lost(group);
        }
    }
}

fn read_tables(group: &impl ReplicaGroup, member: usize) -> Tables {
    let read = |name| group.config_dir(member).and_then(|dir| dir.disk.content(&dir.path.join(name)));
    let [topics, groups] = TABLE_FILES.map(read);
    oracle::parse_tables(topics.as_deref(), groups.as_deref())
}

/// Builds the request that gives a topic or group this number of queues, or deletes it if `queues` is `None`.
fn change_command(name: &str, queues: Option<i32>) -> Command {
    let (code, body) = match (oracle::is_topic(name), queues) {
        (true, Some(queues)) => {
            let topic = format!(r#"{{"topicName":"{name}","readQueueNums":{queues},"writeQueueNums":{queues}}}"#);
            (request::UPDATE_AND_CREATE_TOPIC_LIST, format!(r#"{{"topicConfigList":[{topic}]}}"#))
        }
        (false, Some(queues)) => (
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            format!(r#"{{"groupName":"{name}","retryQueueNums":{queues}}}"#),
        ),
        (true, None) => (request::DELETE_TOPIC_IN_BROKER, String::new()),
        (false, None) => (request::DELETE_SUBSCRIPTIONGROUP, String::new()),
    };
    let mut command = Command { code, body: body.into_bytes().into(), ..Command::default() };
    command.ext.set(if oracle::is_topic(name) { "topic" } else { "groupName" }, name);
    command
}

/// Runs the selected seeds, and checks that a full set had the situations of interest. `run` returns how often a
/// member has returned without an acknowledged change.
pub fn run_seeds(full_count: u64, run: fn(u64) -> Result<u64, String>) {
    let mut losses = 0;
    let count = runner::run_seeds(full_count, |seed| run(seed).map(|count| losses += count));
    println!("members returned {losses} times without an acknowledged change");
    assert!(losses > 0 || count < full_count, "no seed had the fault");
}

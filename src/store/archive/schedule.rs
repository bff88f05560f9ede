//! The store's side of the archive: when a step runs, and which commit log files retention may delete.
//!
//! A step follows each disk usage check, and another follows at once while there is more to do. A truncation does not
//! wait for a step, because a bucket that hangs would then delay a failover.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::open::INCOMPLETE_FILE;
use super::work::{PeersToAsk, Release, Step, StepResult};
use super::{ARCHIVE_DIR, ArchivePeers, ArchivePolicy};
use crate::env::ObjectStore;
use crate::protocol::ids::{Moment, Now, PhysicalOffset};
use crate::store::shared::Shared;
use crate::store::{Error, Store};

/// The pause before a replica that knows of no archive repeats a failed query for one.
const UNUSED_RETRY_MILLIS: i64 = 60_000;

/// Returns the settings of a topic, which are saved for a broker that is restored from the archive alone.
pub type TopicDefinitions = Arc<dyn Fn(&str) -> Option<serde_json::Value> + Send + Sync>;

/// The broker's role, as far as the archive depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ArchiveRole {
    /// The broker is the master.
    Master,
    /// The broker replicates a log that matches its own.
    Following,
    /// Neither is certain.
    #[default]
    Undecided,
}

#[derive(Default)]
pub(in crate::store) struct ArchiveSchedule {
    /// Counts the changes of the policy. A release holds only for the policy that it was decided with.
    policy_version: u64,
    definitions: Option<TopicDefinitions>,
    peers: Option<Arc<dyn ArchivePeers>>,
    role: ArchiveRole,
    is_due: bool,
    pub(in crate::store) is_running: bool,
    /// When to compare the archive with that of another replica, if that is needed.
    peer_sync_at: Option<Moment>,
    /// Whether a step has asked another replica since the store was opened or its log started anew.
    has_asked: bool,
    /// The end of the files that retention wants to delete.
    wanted_end: PhysicalOffset,
    pressure: Pressure,
    release: Release,
    /// See [`StepResult::checked_truncations`].
    checked_truncations: Option<u64>,
}

/// How urgently retention needs the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store) enum Pressure {
    #[default]
    None,
    /// The disk is above `diskSpaceCleanForciblyRatio`.
    Low,
    /// The disk is so full that sends are refused.
    Full,
}

impl Store {
    /// Replaces the policy. The owner must set one before the first disk usage check ends, and after each change.
    pub fn set_archive_policy(&mut self, policy: Arc<dyn ArchivePolicy>) {
        let archives_any = policy.archives_any();
        self.shared.archive.knowledge().policy = Some(policy);
        self.archive.policy_version += 1;
        if archives_any && !self.shared.archive.is_used.swap(true, Ordering::AcqRel) {
            self.archive.peer_sync_at = Some(Moment(0));
            self.archive.is_due = true;
        }
    }

    /// Replaces the source of the topics' settings.
    pub fn set_archived_topic_definitions(&mut self, definitions: TopicDefinitions) {
        self.archive.definitions = Some(definitions);
    }

    /// Lets the archive reach the other replicas.
    pub fn set_archive_peers(&mut self, peers: Arc<dyn ArchivePeers>) {
        self.archive.peers = Some(peers);
    }

    /// Sets the role. Only a master writes to a bucket.
    pub fn set_archive_role(&mut self, role: ArchiveRole) {
        if std::mem::replace(&mut self.archive.role, role) != role {
            self.shared.archive.is_master.store(role == ArchiveRole::Master, Ordering::Release);
            self.archive.peer_sync_at = Some(Moment(0));
            self.archive.is_due = true;
        }
    }

    /// Makes the running step and all reads from the archive end soon. The store must be about to stop.
    pub fn cancel_archive_work(&self) {
        self.shared.archive.backend.cancel();
        self.archive.peers.iter().for_each(|peers| peers.cancel());
    }

    /// Returns whether the empty log must wait for a step before it moves its start, and if so requests that step.
    ///
    /// Uploads from before the start of the log cannot be compared with the log. A directory archive must therefore
    /// exclude the uploads of truncated records first. A bucket need not wait, because its master publishes the exclusions.
    pub(in crate::store) fn must_check_archive_before_new_start(&mut self) -> bool {
        let Shared { archive, log, .. } = &*self.shared;
        let had_records = log.truncations() > 0 || log.start().0 > 0;
        let is_checked = self.archive.checked_truncations == Some(log.truncations());
        let must_check = archive.is_used() && !archive.backend.has_bucket() && had_records && !is_checked;
        self.archive.is_due |= must_check;
        must_check
    }

    /// Notes that the empty log of this replica is about to start at `start`, so that it lacks what its group has archived
    /// before. That is saved first, even if the replica knows of no archive yet. Blocks on disk I/O.
    pub(in crate::store) fn await_history_before(&mut self, start: PhysicalOffset) -> Result<(), Error> {
        let archive = &self.shared.archive;
        let path = self.shared.options.store.root.join(ARCHIVE_DIR).join(INCOMPLETE_FILE);
        let mut file_exists = archive.incomplete_file();
        *file_exists = true;
        archive.backend.directory.put(INCOMPLETE_FILE, start.to_string().into()).map_err(Error::io("write", &path))?;
        let mut knowledge = archive.knowledge();
        knowledge.awaited_end = Some(start);
        knowledge.is_asking_master = true;
        self.archive.has_asked = false;
        self.archive.peer_sync_at = Some(Moment(0));
        self.archive.is_due = true;
        Ok(())
    }

    /// Removes from `to_delete` the files that no step has released, and asks for their release. Returns whether there
    /// were any.
    pub(in crate::store) fn exclude_unarchived(&mut self, to_delete: &mut Vec<i64>, pressure: Pressure) -> bool {
        self.archive.is_due = true;
        if !self.shared.archive.is_used() {
            return false;
        }
        if self.shared.archive.backend.has_bucket() {
            // Only flushed messages are uploaded, and a small write can otherwise wait for longer than `upload_within`.
            self.flush.request_sync();
        }
        self.archive.wanted_end =
            PhysicalOffset(to_delete.last().map_or(0, |base| base + self.shared.log.segment_bytes()));
        self.archive.pressure = pressure;
        let Release { end, policy_version, truncations } = self.archive.release;
        let is_valid = policy_version == self.archive.policy_version && truncations == self.shared.log.truncations();
        let count = to_delete.len();
        to_delete.retain(|base| is_valid && *base < end.0);
        if !to_delete.is_empty() {
            // The master may have archived a topic in these files whose new retention this replica had not learned.
            self.archive.peer_sync_at = Some(Moment(0));
        }
        to_delete.len() < count
    }

    pub(in crate::store) fn start_archive_step_if_due(&mut self, now: Now) -> Option<Box<Step>> {
        if !self.archive.is_due || self.archive.is_running || self.stopping {
            return None;
        }
        let peers = self.peers_to_ask(now.steady);
        let mut knowledge = self.shared.archive.knowledge();
        let is_unanswered = knowledge.awaited_end.is_some() && !self.archive.has_asked;
        knowledge.is_asking_master = is_unanswered && peers.is_some();
        drop(knowledge);
        if peers.is_none() && !self.shared.archive.is_used() {
            // A new replica asks as soon as it knows its master's address.
            self.archive.is_due = is_unanswered && self.archive.role == ArchiveRole::Following;
            return None;
        }
        self.archive.is_due = false;
        self.archive.is_running = true;
        if peers.is_some() {
            self.archive.peer_sync_at = None;
            self.archive.has_asked = true;
        }
        let log = &self.shared.log;
        let confirmed_end = self.flushed().min(self.reput.dispatched());
        let closed_end = PhysicalOffset(log.file_start(confirmed_end));
        Some(Box::new(Step {
            now: now.steady,
            wall_time: now.wall,
            role: self.archive.role,
            peers,
            definitions: self.archive.definitions.clone(),
            confirmed_end,
            closed_end,
            wanted_end: self.archive.wanted_end.min(closed_end),
            pressure: self.archive.pressure,
            policy_version: self.archive.policy_version,
            truncations: log.truncations(),
        }))
    }

    /// A follower asks its master, whose log is known to match. A master asks the others only for the history that it
    /// was still waiting for when it was promoted.
    fn peers_to_ask(&self, now: Moment) -> Option<PeersToAsk> {
        let is_due = self.archive.peer_sync_at.is_some_and(|at| at <= now);
        let peers = self.archive.peers.as_ref().filter(|_| is_due)?;
        match self.archive.role {
            ArchiveRole::Following if self.shared.archive.is_used() || self.shared.log.start().0 > 0 => {
                peers.upstream().map(PeersToAsk::Upstream)
            }
            ArchiveRole::Master if self.shared.archive.knowledge().awaited_end.is_some() => {
                Some(PeersToAsk::Others(Arc::clone(peers)))
            }
            _ => None,
        }
    }

    pub(in crate::store) fn on_archive_step_done(&mut self, result: StepResult) {
        self.archive.is_running = false;
        self.shared.archive.knowledge().is_asking_master &= !self.archive.has_asked;
        self.archive.is_due |= result.has_more;
        self.archive.checked_truncations = result.checked_truncations;
        if let Some(asked_at) = result.peer_sync_unfinished_since {
            let pause = if self.shared.archive.is_used() { 0 } else { UNUSED_RETRY_MILLIS };
            self.archive.peer_sync_at.get_or_insert(asked_at.plus(pause));
        }
        let previous = std::mem::replace(&mut self.archive.release, result.release);
        if result.release != previous && result.release.end > self.shared.log.start() {
            self.request_disk_check();
        }
    }
}

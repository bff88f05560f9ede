//! The store's side of the archive: when a step runs, and which commit log files retention may delete.
//!
//! A step follows each disk usage check, and another follows at once while there is more to do. A truncation does not
//! wait for a step, because a bucket that hangs would then delay a failover.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::{Moment, Now, PhysicalOffset};

use super::open::INCOMPLETE_FILE;
use super::peer::ArchivePeers;
use super::work::{PeersToAsk, Release, Step, StepResult};
use super::{ARCHIVE_DIR, Archive, ArchivePolicy, ArchiveRole, Pressure, TopicDefinitions};
use crate::commit_log::segments::CommitLog;
use crate::error::Error;

/// The pause before a replica that knows of no archive repeats a failed query for one.
const UNUSED_RETRY_MILLIS: i64 = 60_000;

#[derive(Default)]
pub(crate) struct ArchiveSchedule {
    /// Counts the changes of the policy. A release holds only for the policy that it was decided with.
    policy_version: u64,
    definitions: Option<TopicDefinitions>,
    peers: Option<Arc<dyn ArchivePeers>>,
    role: ArchiveRole,
    is_due: bool,
    pub(crate) is_running: bool,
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

impl ArchiveSchedule {
    pub(crate) fn set_policy(&mut self, archive: &Archive, policy: Arc<dyn ArchivePolicy>) {
        let archives_any = policy.archives_any();
        archive.knowledge.lock().policy = Some(policy);
        self.policy_version += 1;
        if archives_any && !archive.is_used.swap(true, Ordering::AcqRel) {
            self.peer_sync_at = Some(Moment(0));
            self.is_due = true;
        }
    }

    pub(crate) fn set_definitions(&mut self, definitions: TopicDefinitions) {
        self.definitions = Some(definitions);
    }

    pub(crate) fn set_peers(&mut self, peers: Arc<dyn ArchivePeers>) {
        self.peers = Some(peers);
    }

    pub(crate) fn set_role(&mut self, archive: &Archive, role: ArchiveRole) {
        if std::mem::replace(&mut self.role, role) != role {
            archive.is_master.store(role == ArchiveRole::Master, Ordering::Release);
            self.peer_sync_at = Some(Moment(0));
            self.is_due = true;
        }
    }

    pub(crate) fn cancel(&self, archive: &Archive) {
        archive.backend.cancel();
        self.peers.iter().for_each(|peers| peers.cancel());
    }

    /// Returns whether the empty log must wait for a step before it moves its start, and if so requests that step.
    ///
    /// Uploads from before the start of the log cannot be compared with the log. A directory archive must therefore
    /// exclude the uploads of truncated records first. A bucket need not wait, because its master publishes the exclusions.
    pub(crate) fn must_check_before_new_start(&mut self, archive: &Archive, log: &CommitLog) -> bool {
        let had_records = log.truncations() > 0 || log.start().0 > 0;
        let is_checked = self.checked_truncations == Some(log.truncations());
        let must_check = archive.is_used() && !archive.backend.has_bucket() && had_records && !is_checked;
        self.is_due |= must_check;
        must_check
    }

    /// Notes that the empty log of this replica is about to start at `start`, so that it lacks what its group has archived
    /// before. That is saved first, even if the replica knows of no archive yet. Blocks on disk I/O.
    pub(crate) fn await_history_before(
        &mut self,
        archive: &Archive,
        root: &Path,
        start: PhysicalOffset,
    ) -> Result<(), Error> {
        let path = root.join(ARCHIVE_DIR).join(INCOMPLETE_FILE);
        let mut file_exists = archive.incomplete_file.lock();
        *file_exists = true;
        archive.backend.directory.put(INCOMPLETE_FILE, start.to_string().into()).map_err(Error::io("write", &path))?;
        let mut knowledge = archive.knowledge.lock();
        knowledge.awaited_end = Some(start);
        knowledge.is_asking_master = true;
        self.has_asked = false;
        self.peer_sync_at = Some(Moment(0));
        self.is_due = true;
        Ok(())
    }

    /// Removes from `to_delete` the files that no step has released, and asks for their release. Returns whether there
    /// were any.
    pub(crate) fn exclude_unarchived(
        &mut self,
        archive: &Archive,
        log: &CommitLog,
        to_delete: &mut Vec<i64>,
        pressure: Pressure,
    ) -> bool {
        self.is_due = true;
        if !archive.is_used() {
            return false;
        }
        self.wanted_end = PhysicalOffset(to_delete.last().map_or(0, |base| base + log.segment_bytes()));
        self.pressure = pressure;
        let Release { end, policy_version, truncations } = self.release;
        let is_valid = policy_version == self.policy_version && truncations == log.truncations();
        let count = to_delete.len();
        to_delete.retain(|base| is_valid && *base < end.0);
        if !to_delete.is_empty() {
            // The master may have archived a topic in these files whose new retention this replica had not learned.
            self.peer_sync_at = Some(Moment(0));
        }
        to_delete.len() < count
    }

    /// `confirmed_end` is the end of the records that are flushed and dispatched.
    pub(crate) fn start_step_if_due(
        &mut self,
        archive: &Archive,
        log: &CommitLog,
        confirmed_end: PhysicalOffset,
        now: Now,
    ) -> Option<Box<Step>> {
        if !self.is_due || self.is_running {
            return None;
        }
        let peers = self.peers_to_ask(archive, log, now.steady);
        let mut knowledge = archive.knowledge.lock();
        let is_unanswered = knowledge.awaited_end.is_some() && !self.has_asked;
        knowledge.is_asking_master = is_unanswered && peers.is_some();
        drop(knowledge);
        if peers.is_none() && !archive.is_used() {
            // A new replica asks as soon as it knows its master's address.
            self.is_due = is_unanswered && self.role == ArchiveRole::Following;
            return None;
        }
        self.is_due = false;
        self.is_running = true;
        if peers.is_some() {
            self.peer_sync_at = None;
            self.has_asked = true;
        }
        let closed_end = PhysicalOffset(log.file_start(confirmed_end));
        Some(Box::new(Step {
            now: now.steady,
            wall_time: now.wall,
            role: self.role,
            peers,
            definitions: self.definitions.clone(),
            confirmed_end,
            closed_end,
            wanted_end: self.wanted_end.min(closed_end),
            pressure: self.pressure,
            policy_version: self.policy_version,
            truncations: log.truncations(),
        }))
    }

    /// A follower asks its master, whose log is known to match. A master asks the others only for the history that it
    /// was still waiting for when it was promoted.
    fn peers_to_ask(&self, archive: &Archive, log: &CommitLog, now: Moment) -> Option<PeersToAsk> {
        let is_due = self.peer_sync_at.is_some_and(|at| at <= now);
        let peers = self.peers.as_ref().filter(|_| is_due)?;
        match self.role {
            ArchiveRole::Following if archive.is_used() || log.start().0 > 0 => {
                peers.upstream().map(PeersToAsk::Upstream)
            }
            ArchiveRole::Master if archive.knowledge.lock().awaited_end.is_some() => {
                Some(PeersToAsk::Others(Arc::clone(peers)))
            }
            _ => None,
        }
    }

    /// Returns whether the step has released further files, so that retention should run again.
    pub(crate) fn on_step_done(&mut self, archive: &Archive, log: &CommitLog, result: StepResult) -> bool {
        self.is_running = false;
        archive.knowledge.lock().is_asking_master &= !self.has_asked;
        self.is_due |= result.has_more;
        self.checked_truncations = result.checked_truncations;
        if let Some(asked_at) = result.peer_sync_unfinished_since {
            let pause = if archive.is_used() { 0 } else { UNUSED_RETRY_MILLIS };
            self.peer_sync_at.get_or_insert(asked_at.plus(pause));
        }
        let previous = std::mem::replace(&mut self.release, result.release);
        result.release != previous && result.release.end > log.start()
    }
}

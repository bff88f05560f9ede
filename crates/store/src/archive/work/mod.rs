//! The step: one bounded piece of the archive's background work, which blocks on the backend.
//!
//! 1. `copy` gets the id and older uploads from another replica.
//! 2. `reconcile` compares the catalog with a listing of the backend, and `objects` checks the files that matter now.
//! 3. `backlog` finds the first commit log file that the catalog does not cover, and `release` decides which files
//!    the store may delete.
//! 4. `floors` saves and publishes the floors, and `owners` sends a sign of life.
//! 5. `delete` removes the objects that `expiry` gives up.
//! 6. The writer uploads that first file (`upload`), when `plan` says so.
//! 7. `audit` checks some more pages of a listing of all objects.
//!
//! After a failure or a crash, a listing shows what has happened. `local_files` saves the rest.
//!
//! A copy of a store takes a new id as soon as it is master, without asking whether its group still exists. A follower
//! with the old id later proves that it does, but waiting for that proof would stop the uploads of a lone broker.

mod audit;
mod backlog;
mod copy;
mod delete;
mod expiry;
mod floors;
mod local_files;
mod objects;
mod owners;
mod pace;
mod plan;
mod reconcile;
mod release;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, millis};
use parking_lot::Mutex;

use super::catalog::Catalog;
use super::format::manifest::Manifest;
use super::format::names::{ArchiveId, Part, UploadName};
use super::format::waits::Waits;
use super::open::{WorkerStart, has_anchor};
use super::read::ArchiveReader;
use super::{Archive, ArchivePeer, ArchivePeers, ArchiveRole, Pressure, TopicDefinitions};
use crate::commit_log::segments::CommitLog;
use crate::options::{LiveSettings, Options};
use crate::read::LogReader;
use backlog::Backlog;
use plan::{MissingUpload, UploadTime};
use release::Decision;

/// The number of cleaning intervals between audits, which list every object: an hour by default.
const AUDIT_INTERVALS: i64 = 360;
/// The same while objects are damaged or unknown, so that a repair is noticed sooner.
const TROUBLED_AUDIT_INTERVALS: i64 = 30;

/// The input of a step.
pub(crate) struct Step {
    pub(super) now: Moment,
    pub(super) wall_time: Millis,
    pub(super) role: ArchiveRole,
    /// The replicas to compare the archive with, until one comparison succeeds.
    pub(super) peers: Option<PeersToAsk>,
    pub(super) definitions: Option<TopicDefinitions>,
    /// The end of the records that are flushed and dispatched.
    pub(super) confirmed_end: PhysicalOffset,
    /// The end of the files that are full, flushed and dispatched.
    pub(super) closed_end: PhysicalOffset,
    /// The end of the files that retention wants to delete.
    pub(super) wanted_end: PhysicalOffset,
    pub(super) pressure: Pressure,
    pub(super) policy_version: u64,
    pub(super) truncations: u64,
}

pub(super) enum PeersToAsk {
    Upstream(Arc<dyn ArchivePeer>),
    /// The step looks them up, because that blocks.
    Others(Arc<dyn ArchivePeers>),
}

/// Permits the deletion of the files before `end`, unless the policy changes or the log is truncated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) end: PhysicalOffset,
    pub(super) policy_version: u64,
    pub(super) truncations: u64,
}

#[derive(Default)]
pub(crate) struct StepResult {
    pub(super) release: Release,
    /// Whether the next step should start at once.
    pub(super) has_more: bool,
    /// The time of the step, if the comparison with another replica must be repeated.
    pub(super) peer_sync_unfinished_since: Option<Moment>,
    /// The log's truncation count, once the step has excluded the uploads of truncated records and saved that.
    pub(super) checked_truncations: Option<u64>,
}

/// What one step passes on to the next.
#[derive(Default)]
pub(crate) struct Worker {
    /// See [`UploadName::writer`].
    copy_id: u64,
    last_random: u64,
    saved: local_files::Saved,
    audit: audit::AuditState,
    upload: upload::UploadState,
    ownership: owners::Ownership,
    /// The current waits. Those in the replica's state are saved only now and then.
    waits: Waits,
    last_step_at: Option<Moment>,
    /// Uploads of files in the log whose anchor the log lacks.
    mismatched: BTreeSet<UploadName>,
    /// Uploads of other replicas that add nothing to this replica's directory.
    redundant: BTreeSet<UploadName>,
    /// The objects of the catalog that have expired and are deleted. A follower assumes that the master deletes them.
    deleted: BTreeSet<(UploadName, Part)>,
    /// The log's count of repairs at the last step.
    repairs: u64,
    last_release: Release,
    dropped_end: PhysicalOffset,
}

impl Worker {
    pub(crate) fn new(WorkerStart { copy_id, seed, marker, waits, has_local_data }: WorkerStart) -> Worker {
        let mut worker = Worker { copy_id, last_random: seed, waits, ..Worker::default() };
        worker.audit.has_local_data = has_local_data;
        worker.saved.marker = marker;
        worker
    }

    /// Returns a number that no other run of any replica uses, because each run starts from a random seed.
    fn next_random(&mut self) -> u64 {
        self.last_random = self.last_random.wrapping_add(1);
        self.last_random
    }
}

/// A step while it runs.
struct Work<'a> {
    step: &'a Step,
    options: &'a Options,
    settings: &'a LiveSettings,
    log: &'a CommitLog,
    log_reader: LogReader<'a>,
    archive_reader: ArchiveReader<'a>,
    archive: &'a Archive,
    disk: &'a dyn Disk,
    worker: &'a mut Worker,
    /// The start of the log when the step began.
    log_start: PhysicalOffset,
    /// The first file that had a record awaiting repair when the step began. Its queue entries may be incomplete, so it
    /// is neither uploaded nor released.
    first_damaged_file: Option<PhysicalOffset>,
    /// The master uploads no file before this offset any more. It is 0 unless this step has asked the master.
    master_log_start: PhysicalOffset,
    /// The installation of which another replica is a copy, if it has archived everything before this replica's log.
    original_of_peer: Option<ArchiveId>,
    /// Whether the step has moved an upload from the directory to the bucket. It moves only one.
    has_moved_upload: bool,
    result: StepResult,
}

impl Step {
    pub(crate) fn run(
        &self,
        worker: &Mutex<Worker>,
        options: &Options,
        settings: &LiveSettings,
        log_reader: LogReader<'_>,
        archive_reader: ArchiveReader<'_>,
        disk: &dyn Disk,
    ) -> StepResult {
        let archive = archive_reader.archive;
        if archive.backend.check_not_cancelled().is_err() {
            return StepResult::default();
        }
        archive.measure_directory_disk(disk, &options.store.root.join(super::ARCHIVE_DIR));
        let mut work = Work {
            step: self,
            options,
            settings,
            log: log_reader.log,
            log_reader,
            archive_reader,
            archive,
            disk,
            worker: &mut worker.lock(),
            log_start: log_reader.log.start(),
            first_damaged_file: log_reader
                .log
                .damage
                .first_awaiting_repair()
                .map(|position| PhysicalOffset(log_reader.log.file_start(position))),
            master_log_start: PhysicalOffset(0),
            original_of_peer: None,
            has_moved_upload: false,
            result: StepResult::default(),
        };
        let outcome = work.check_directory().and_then(|()| {
            // Another replica that cannot be reached must not stop this one from archiving.
            let copied = work.sync_with_peers();
            let maintained = if archive.is_used() { work.maintain() } else { work.remove_incomplete_file() };
            work.result.has_more &= maintained.is_ok();
            if maintained.is_ok() {
                archive_reader.repeat_failed_reads(self.now, settings.get().retention.clean_interval);
            }
            maintained.and(copied)
        });
        if archive.is_used() {
            archive.cache.free_if_idle(self.now, settings.get().retention.clean_interval);
            work.report(outcome);
        }
        work.result
    }
}

impl Work<'_> {
    fn is_writer(&self) -> bool {
        !self.archive.backend.has_bucket() || self.step.role == ArchiveRole::Master
    }

    /// A bucket gets each message soon, so that it survives the site. A directory gets it only before its file is deleted,
    /// so that the disk does not hold it twice.
    fn due_end(&self) -> PhysicalOffset {
        if self.archive.backend.has_bucket() { self.step.confirmed_end } else { self.step.wanted_end }
    }

    fn maintain(&mut self) -> io::Result<()> {
        self.revalidate_after_truncation()?;
        self.revalidate_after_repair();
        self.advance_waits();
        self.save_state()?;
        self.result.checked_truncations = Some(self.step.truncations);

        let backlog = self.find_backlog()?;
        self.give_up_interrupted_upload_unless_for(backlog.as_ref());
        let due_file = backlog.as_ref().filter(|backlog| backlog.is_due).map(Backlog::file);
        let reconciled = self.reconcile_if_needed(due_file.is_some());
        if let (Ok(()), Some(file)) = (&reconciled, due_file) {
            self.stop_waiting_for_files_that_master_deleted(file);
        }
        let backlog = self.update_backlog(backlog)?;

        // The release needs no backend, so it happens during an outage too.
        let is_archive_failing = reconciled.is_err() || self.archive.knowledge.lock().status.failure.is_some();
        let has_released_more = self.release(backlog.as_ref(), is_archive_failing)?;
        reconciled?;

        if self.worker.audit.is_requested {
            // The catalog is still being loaded.
            self.result.has_more = true;
            return Ok(());
        }
        if self.is_writer() && self.is_copy_on_bucket() {
            return self.start_installation();
        }
        // A write that keeps failing must not stop the audit, which removes the leftovers from a full disk.
        let changed = self.change_backend(backlog.filter(|backlog| backlog.is_due), has_released_more);
        changed.and(self.continue_audit())
    }

    fn stop_waiting_for_files_that_master_deleted(&mut self, due_file: PhysicalOffset) {
        let missing = MissingUpload {
            file: due_file,
            master_log_start: self.master_log_start,
            older_master_end: PhysicalOffset(self.archive.knowledge.lock().state.older_master_end),
            closed_end: self.step.closed_end,
        };
        if let Some(end) = missing.stop_waiting_before() {
            self.worker.upload.covered.end = self.worker.upload.covered.end.max(end);
        }
    }

    /// Returns and publishes the backlog that remains after the listing, which may have added or removed uploads.
    fn update_backlog(&mut self, before: Option<Backlog>) -> io::Result<Option<Backlog>> {
        let was_due = before.as_ref().is_some_and(|backlog| backlog.is_due);
        let covered_end_before = before.as_ref().map_or(self.due_end(), Backlog::oldest_position);
        let has_lost_uploads = self.worker.upload.covered.end < covered_end_before;
        let backlog = if was_due || has_lost_uploads { self.find_backlog()? } else { before };
        self.publish_backlog(backlog.as_ref());
        if !self.is_writer() && backlog.as_ref().is_some_and(|backlog| backlog.file() < self.step.wanted_end) {
            // The master may have deleted the file before the topic was archived, so the next step asks it.
            self.result.peer_sync_unfinished_since = Some(self.step.now);
        }
        Ok(backlog)
    }

    fn change_backend(&mut self, backlog: Option<Backlog>, has_released_more: bool) -> io::Result<()> {
        self.apply_floors();
        self.publish_state(backlog.is_some())?;
        self.send_sign_of_life()?;
        self.delete_expired()?;
        let Some(backlog) = backlog.filter(|_| self.is_writer()) else { return Ok(()) };
        self.result.has_more |= match plan::upload_time(backlog.file(), self.result.release.end, has_released_more) {
            UploadTime::Now => self.upload(&backlog)?,
            UploadTime::NextStep => true,
            UploadTime::Never => false,
        };
        Ok(())
    }

    /// Drops what a truncation has made wrong. Reads are unaffected meanwhile, because they use only files that have left
    /// the log.
    fn revalidate_after_truncation(&mut self) -> io::Result<()> {
        if self.worker.upload.covered.truncations == self.step.truncations {
            return Ok(());
        }
        let mut stale = Vec::new();
        for manifest in self.archive.catalog().uploads_from(self.log_start.0) {
            if !has_anchor(self.log, manifest)? {
                stale.push(manifest.name);
            }
        }
        self.drop_diverged(stale);
        let mut knowledge = self.archive.knowledge.lock();
        knowledge.state.floors.values_mut().for_each(|floor| *floor = self.log_start.0.min(*floor));
        self.worker.mismatched.clear();
        self.worker.waits.forget_floors();
        self.worker.upload.interrupted = None;
        self.worker.audit.restart_if_running();
        self.worker.dropped_end = PhysicalOffset(0);
        self.worker.upload.covered = Release { truncations: self.step.truncations, ..Release::default() };
        Ok(())
    }

    /// A repair may have added queue entries to the part of the log that was covered, or restored an upload's anchor.
    fn revalidate_after_repair(&mut self) {
        let repairs = self.log.damage.repair_count();
        if std::mem::replace(&mut self.worker.repairs, repairs) != repairs {
            self.worker.upload.covered.end = PhysicalOffset(0);
            self.worker.mismatched.clear();
        }
    }

    fn reconcile_if_needed(&mut self, has_backlog: bool) -> io::Result<()> {
        let is_writer = self.is_writer();
        if self.worker.ownership.note_role(is_writer) {
            self.worker.audit.is_requested = true;
            // A writer also refuses corrupt manifests, but a follower must keep their files.
            self.worker.mismatched.clear();
            // The previous master may have stopped before the deletions that this replica left to it.
            self.worker.deleted.clear();
        }
        let knowledge = self.archive.knowledge.lock();
        let is_troubled = knowledge.status.unknown_objects > 0
            || !knowledge.damaged_objects.is_empty()
            || knowledge.corrupt_manifests > 0;
        let is_audit_needed =
            self.worker.audit.is_requested || knowledge.awaits_listing(self.archive.backend.has_bucket());
        let is_failing = knowledge.status.failure.is_some();
        let has_leftovers = !knowledge.state.unfinished.is_empty() || !self.worker.upload.unlisted.is_empty();
        drop(knowledge);

        let intervals = if is_troubled { TROUBLED_AUDIT_INTERVALS } else { AUDIT_INTERVALS };
        let interval = millis(self.settings.get().retention.clean_interval).saturating_mul(intervals);
        if is_audit_needed || self.worker.audit.is_due(self.step.now, interval) {
            self.worker.audit.is_requested = true;
            self.start_audit()
        } else if has_backlog || is_failing || has_leftovers || self.step.wanted_end > self.log_start {
            self.refresh()
        } else {
            Ok(())
        }
    }

    /// Releases the files that [`release::decide`] gives up. Returns whether that is more than the last step released.
    fn release(&mut self, backlog: Option<&Backlog>, is_archive_failing: bool) -> io::Result<bool> {
        let facts = release::Facts {
            log_start: self.log_start,
            wanted_end: self.step.wanted_end,
            first_unarchived_file: backlog.map(Backlog::file).into_iter().chain(self.first_damaged_file).min(),
            first_unverified_file: self.first_unverified_file(),
            pressure: self.step.pressure,
            is_archive_failing,
            may_drop: self.options.drops_unarchived_on_full_disk,
        };
        let end = match release::decide(&facts) {
            Decision::KeepAll => {
                self.worker.last_release = Release::default();
                return Ok(false);
            }
            Decision::Release { end } => end,
            Decision::Drop { safe_end, end } => {
                self.note_dropped_files(safe_end);
                end
            }
        };
        let mut knowledge = self.archive.knowledge.lock();
        knowledge.state.released_end = knowledge.state.released_end.max(Some(end.0));
        drop(knowledge);
        self.save_floors(end)?;
        let release = Release { end, policy_version: self.step.policy_version, truncations: self.step.truncations };
        self.result.release = release;
        Ok(std::mem::replace(&mut self.worker.last_release, release) != release)
    }

    /// Returns the first file whose visible messages are in an upload that the backend is not known to have. Other files
    /// need no backend, so that a lower retention frees the disk during an outage too.
    fn first_unverified_file(&self) -> Option<PhysicalOffset> {
        let is_audited = self.worker.audit.adopted_at.is_some();
        let knowledge = self.archive.knowledge.lock();
        // A copy adopts its original's uploads up to the start of its log, which must not pass the point of the copy.
        let needs_anchors =
            knowledge.is_incomplete() && (!is_audited || knowledge.is_copy && self.archive.backend.has_bucket());
        drop(knowledge);
        if needs_anchors && !self.is_idle() {
            return Some(self.log_start);
        }
        let catalog = self.archive.catalog();
        let mut unverified = catalog
            .uploads_from(self.log_start.0)
            .filter(|it| !is_audited || self.worker.upload.unlisted.contains(&it.name));
        let first = unverified.find(|it| !it.live_parts(|topic| self.archive_reader.floor(topic)).is_empty());
        first.map(|manifest| PhysicalOffset(manifest.name.base))
    }

    /// Notes that the catalog has the history from before the log, unless the log has started only during this step.
    fn stop_awaiting_history(&self) {
        self.archive.knowledge.lock().awaited_end.take_if(|end| *end <= self.log_start);
    }

    /// Returns whether the archive is empty and will stay so.
    fn is_idle(&self) -> bool {
        let knowledge = self.archive.knowledge.lock();
        knowledge.catalog.uploads.is_empty() && knowledge.policy.as_ref().is_some_and(|policy| !policy.archives_any())
    }

    fn note_dropped_files(&mut self, from: PhysicalOffset) {
        let from = from.max(self.worker.dropped_end).max(self.log_start);
        let to = self.step.wanted_end;
        if from < to {
            tracing::error!(%from, %to, "the disk is full and the archive is behind, so commit log files are deleted \
                with messages that may not be archived, as on_full_disk = \"drop\" permits");
            self.archive.knowledge.lock().status.dropped_files +=
                ((to - from) / self.log.segment_bytes()).unsigned_abs();
            self.worker.dropped_end = to;
        }
    }

    fn change_catalog(&mut self, added: Vec<Arc<Manifest>>, removed: &[UploadName]) {
        if added.is_empty() && removed.is_empty() {
            return;
        }
        let mut uploads: BTreeMap<_, _> = self.archive.catalog().uploads.clone();
        uploads.extend(added.into_iter().map(|manifest| (manifest.name, manifest)));
        for name in removed {
            uploads.remove(name);
            if name.base >= self.log_start.0 {
                self.worker.upload.covered.end = PhysicalOffset(0);
            }
        }
        self.worker.deleted.retain(|(name, _)| uploads.contains_key(name));
        self.worker.upload.unlisted.retain(|name| uploads.contains_key(name));
        let catalog = Arc::new(Catalog::new(uploads));
        self.archive.hidden_counts.retain_topics_of(&catalog);
        let mut knowledge = self.archive.knowledge.lock();
        knowledge.state.excluded.retain(|name| !catalog.uploads.contains_key(name));
        // The old catalog is freed after the lock, which readers need.
        let _old = std::mem::replace(&mut knowledge.catalog, catalog);
        drop(knowledge);
    }

    fn report(&self, outcome: io::Result<()>) {
        let floors = self.hiding_floors();
        let mut objects = 0;
        let mut bytes = 0;
        let mut hidden_bytes = 0;
        for manifest in self.archive.catalog().uploads.values() {
            let live = expiry::live_parts(manifest, &floors);
            for part in manifest.parts().into_iter().filter(|it| !self.worker.deleted.contains(&(manifest.name, *it))) {
                let len = manifest.summary_of(part).map_or(0, |summary| u64::from(summary.len));
                objects += 1;
                bytes += len;
                hidden_bytes += if live.binary_search(&part).is_ok() { 0 } else { len };
            }
        }
        let failure = outcome.err().filter(|_| self.archive.backend.check_not_cancelled().is_ok());
        let failure = failure.map(|error| error.to_string());

        let mut knowledge = self.archive.knowledge.lock();
        knowledge.status.objects = objects;
        knowledge.status.bytes = bytes;
        knowledge.status.hidden_bytes = hidden_bytes;
        let had_failed = std::mem::replace(&mut knowledge.status.failure, failure.clone()).is_some();
        drop(knowledge);
        let store = self.options.store.root.display();
        match failure {
            Some(error) if !had_failed => tracing::error!(%store, error, "the archive is failing; commit log files \
                with unarchived messages are kept until it works again, which is retried in each cleaning interval"),
            None if had_failed => tracing::info!(%store, "the archive works again"),
            _ => {}
        }
    }
}

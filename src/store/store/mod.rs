//! The `Store` type, through which the owning task writes. The store does the non-blocking work itself and schedules
//! the rest as jobs.
//!
//! Three offsets of the commit log recur here:
//! - `written` is the end of the log.
//! - Records below `confirmed` are flushed or committed as far as the configuration requires.
//! - Records below `dispatched` are in their consume queues and can be read.
//!
//! A queue's *tail* is its newest entries (units), which are still in memory. A store *leads* if its broker is a
//! master, and *follows* otherwise. A *segment* is one commit log file, and its `base` is the offset at which it
//! starts. The *wheel* is the timer wheel, which holds the timer messages that are not due yet.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::archive::schedule::ArchiveSchedule;
use super::commit_log::append::Writer;
use super::commit_log::flush::FlushState;
use super::dispatch::dispatcher::Arrival;
use super::dispatch::reput::{Reput, ReputError, ReputOutput};
use super::error::{AppendError, Error};
use super::job::{Job, JobDone, StopWork, Work, WorkResult, WriteTails};
use super::message::{Append, AppendItem, Appended};
use super::read::view::View;
use super::recovery::RecoveredStore;
use super::replica::truncate::Truncation;
use super::retention::admission::AppendLimits;
use super::retention::disk_limits::Priority;
use super::retention::maintenance::{Maintenance, TAIL_UNITS_MAX};
use super::role::Role;
use super::shared::Shared;
use super::timers::{self, DueBatch};
use crate::config::StoreOptions;
use crate::env::{DeviceId, Disk, LockGuard};
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset};

/// A notification from the store to the broker.
#[derive(Debug)]
pub enum Event {
    /// The log is durable up to here.
    Flushed(PhysicalOffset),
    /// An I/O error occurred. The store rejects all further writes but still serves reads.
    Failed(Error),
    /// The disk became too full for writes (`true`) or has space again (`false`).
    DiskFull(bool),
    /// Retention deleted files.
    SegmentsDeleted {
        /// Number of commit log files deleted.
        segments: usize,
        /// The offset at which the log now starts.
        log_start: PhysicalOffset,
    },
    /// The log was truncated to this offset ([`Store::truncate`]).
    Truncated(PhysicalOffset),
    /// The end of the log could not be copied to quarantine ([`Store::quarantine_and_truncate`]), so the log was not
    /// truncated.
    QuarantineFailed(Error),
    /// The store now assigns offsets and accepts messages ([`Store::try_promote`]).
    Promoted,
    /// A batch of timer messages is due, and the broker must deliver it ([`Store::set_timer_delivery`]).
    TimersDue(DueBatch),
    /// The last job has finished. The store must not be used any more.
    Stopped,
}

/// One broker's messages on disk. Owned by one task, which is its only writer.
pub struct Store {
    pub(super) shared: Arc<Shared>,
    /// The storage device that holds the commit log.
    device: DeviceId,
    pub(super) writer: Writer,
    pub(super) role: Role,
    pub(super) truncation: Option<Truncation>,
    pub(super) flush: FlushState,
    /// The state of dispatch (Java: `ReputMessageService`).
    pub(super) reput: Reput,
    pub(super) maintenance: Maintenance,
    pub(super) timers: timers::TimerScheduler,
    pub(super) archive: ArchiveSchedule,
    /// DLedger metadata change records that were dispatched but not yet taken by the owner.
    metadata_changes: Vec<(PhysicalOffset, Bytes)>,
    /// Metadata change records that were still undispatched when this store became leader.
    pub(super) undispatched_metadata_changes: Vec<(PhysicalOffset, Bytes)>,
    /// Retention keeps the log files from this offset on, regardless of their age.
    pub(super) retained_from: Option<PhysicalOffset>,
    /// The failure that made the store reject writes. It persists until the store is reopened.
    poisoned: Option<String>,
    /// Whether the log was shorter than its group's commit offset when the store was opened.
    has_lost_committed_data: bool,
    /// The disk space and inode limits for appends.
    pub(super) admission: AppendLimits,
    /// Whether appends are rejected because their epoch (the number of this broker's period as master) is not yet on
    /// disk.
    awaits_epoch: bool,
    pub(super) stopping: bool,
    /// The lock that keeps other processes from opening the store. The final job takes and releases it.
    lock: Option<Box<dyn LockGuard>>,
    first_lost_position: Option<PhysicalOffset>,
    has_lost_messages: bool,
    has_lost_power: bool,
    /// The commit log offset at which another broker reported the max offsets ("ends") of its queues, or `None`
    /// until this store has saved such a report. A replica needs the report for queues whose messages all expired
    /// before replication began (`end_offsets.rs`).
    pub(super) reported_ends_position: Option<PhysicalOffset>,
}

impl Store {
    pub(super) fn new(recovered: RecoveredStore, device: DeviceId, lock: Box<dyn LockGuard>, now: Moment) -> Store {
        let RecoveredStore {
            shared,
            end,
            dispatched,
            committed,
            newest_time,
            checkpoint,
            first_lost_position,
            has_lost_messages,
            ..
        } = recovered;
        let (unsynced_files, unsynced_index_files) = (recovered.unsynced_files, recovered.unsynced_index_files);
        shared.newest_time.store(newest_time.0, Ordering::Relaxed);
        shared.deleted_topics.truncate(end);
        // The log up to `end` is inherited from an earlier leader, and may hold topic deletions (tombstones) that are
        // not dispatched yet.
        shared.tombstones.set_previous_leader_log_end(end);
        // The file `queueEnds` saves the max offsets of queues whose messages have all expired. Some queues may be
        // missing from the file, because Java does not write it or an earlier save hit a full disk, so schedule a save
        // of their offsets.
        shared.queues.ends_file.mark_expired_for_save(&shared.queues.all());
        // A store opens as a leader, so queues without local messages continue at their saved max offsets.
        let is_leader = true;
        shared.queues.apply_or_revert_reported_ends(is_leader);
        let mut flush = FlushState::new(shared.options.store.flush.clone(), end, now);
        if let Some(committed) = committed {
            flush.enable_commit_tracking(committed, dispatched);
        }
        Store {
            writer: Writer::new(Arc::clone(&shared), end),
            role: Role::Leading { from: end },
            truncation: None,
            flush,
            reput: Reput::new(dispatched, newest_time),
            maintenance: Maintenance::new(&shared, checkpoint, dispatched, now, unsynced_files, unsynced_index_files),
            timers: timers::TimerScheduler::new(&shared),
            archive: ArchiveSchedule::default(),
            metadata_changes: Vec::new(),
            undispatched_metadata_changes: Vec::new(),
            retained_from: None,
            device,
            shared,
            poisoned: None,
            has_lost_committed_data: committed.is_some_and(|committed| committed > end),
            admission: AppendLimits::default(),
            awaits_epoch: false,
            stopping: false,
            lock: Some(lock),
            first_lost_position,
            has_lost_messages,
            has_lost_power: recovered.has_lost_power,
            reported_ends_position: None,
        }
    }

    /// Returns whether this replica has lost messages to corruption, in this run or an earlier one. Other replicas may
    /// still have them.
    #[must_use]
    pub fn has_lost_messages(&self) -> bool {
        self.has_lost_messages
    }

    /// Returns whether the previous run ended with a machine crash or power loss, in which case the log may have lost
    /// the data that was not yet fsynced.
    #[must_use]
    pub fn has_lost_power(&self) -> bool {
        self.has_lost_power
    }

    /// Returns the position of the first message lost to corruption that was found when the store was opened.
    #[must_use]
    pub fn first_lost_position(&self) -> Option<PhysicalOffset> {
        self.first_lost_position
    }

    /// Rejects all appends until `Store::on_epoch_saved`. Used by a master that started without disk space to save its
    /// new epoch, the number of its period as master.
    pub fn reject_appends_until_epoch_saved(&mut self) {
        self.awaits_epoch = true;
    }

    /// Returns whether appends are rejected because the epoch is not saved yet.
    #[must_use]
    pub fn awaits_epoch(&self) -> bool {
        self.awaits_epoch
    }

    /// Accepts appends again, now that the owner has saved its epoch.
    pub fn on_epoch_saved(&mut self) {
        self.awaits_epoch = false;
    }

    /// Returns a handle through which other tasks read the store.
    #[must_use]
    pub fn view(&self) -> View {
        View::new(Arc::clone(&self.shared))
    }

    /// Assigns offsets to messages and writes them to the page cache, with one write per log file.
    ///
    /// Returns one result per [`Append`], in order. With `SYNC_FLUSH`, a producer is acknowledged once
    /// [`Event::Flushed`] reaches [`Appended::end`].
    pub fn append(&mut self, batch: &[Append], now: Millis) -> Vec<Result<Appended, AppendError>> {
        self.append_entries(batch.len(), &|index| AppendItem::Messages(&batch[index]), &|_| Priority::Send, now)
    }

    /// Like `append`, but for `count` entries (messages or batches) of any kind. `entry` and `priority` map an index to
    /// the entry and to its priority, which determines how full the disk may be for it.
    pub fn append_entries<'a>(
        &mut self,
        count: usize,
        entry: &dyn Fn(usize) -> AppendItem<'a>,
        priority: &dyn Fn(usize) -> Priority,
        now: Millis,
    ) -> Vec<Result<Appended, AppendError>> {
        if self.awaits_epoch {
            return vec![
                Err(AppendError::DiskFull("the broker has not been able to save its epoch".to_owned()));
                count
            ];
        }
        let not_leading_error = (!self.is_leading()).then_some(AppendError::NotLeading);
        if let Some(rejection) = self.write_rejection().or(not_leading_error) {
            return vec![Err(rejection); count];
        }
        let outcome = self.writer.append(count, entry, (&self.admission, priority), now);
        let has_written = !outcome.chunks.is_empty();
        for chunk in outcome.chunks {
            self.reput.buffer_chunk(chunk);
        }
        self.flush.on_appended(self.writer.end());
        // A record whose topic or properties are all zeros within a disk sector looks like a torn write. The fsync that
        // covers it must therefore also save the flushed offset, so that recovery keeps the record.
        self.flush.note_zero_sector(outcome.zero_sector_end);
        match outcome.failure {
            Some(failure) => drop(self.on_write_failed(&failure)),
            None if has_written => self.on_write_succeeded(),
            None => {}
        }
        if has_written {
            self.update_newest_time(now);
            self.enforce_disk_limits();
        }
        outcome.results
    }

    pub(super) fn update_newest_time(&self, now: Millis) {
        self.shared.newest_time.fetch_max(now.0, Ordering::Relaxed);
    }

    /// Handles a failed write to the log. Any error other than a full disk stops all further writes.
    pub(super) fn on_write_failed(&mut self, failure: &Error) -> AppendError {
        let reason = failure.to_string();
        if failure.is_disk_full() {
            self.shared.is_disk_full.store(true, Ordering::Relaxed);
            return AppendError::DiskFull(reason);
        }
        self.poison(&reason);
        AppendError::StoreFailed(reason)
    }

    /// Clears the full-disk flag after a successful write, unless disk usage is still above the limit.
    pub(super) fn on_write_succeeded(&self) {
        self.shared.is_disk_full.store(self.admission.disk_full_reason.is_some(), Ordering::Relaxed);
    }

    /// Returns the error for any write if the store has failed or is stopping.
    pub(super) fn write_rejection(&self) -> Option<AppendError> {
        if let Some(reason) = &self.poisoned {
            return Some(AppendError::StoreFailed(reason.clone()));
        }
        self.stopping.then_some(AppendError::Stopping)
    }

    /// Marks the store as failed, so that it rejects all further writes. Only the first reason is kept.
    fn poison(&mut self, reason: &str) {
        if self.poisoned.is_none() {
            tracing::error!(
                reason,
                "the store has failed and rejects all writes; fix the cause and restart the broker"
            );
            self.poisoned = Some(reason.to_owned());
        }
    }

    /// Dispatches messages up to [`Store::confirmed`], which makes them readable (Java: `doReput`). Stops early at the
    /// limit on in-memory queue entries.
    pub fn reput(&mut self, arrivals: &mut Vec<Arrival>) {
        if self.is_truncating() {
            return;
        }
        // After a failure, dispatch only fsynced data, because the rest may be lost.
        let confirmed = match self.poisoned.is_some() {
            true => self.flush.flushed().min(self.flush.confirmed()),
            false => self.flush.confirmed(),
        };
        let records_max = TAIL_UNITS_MAX.saturating_sub(self.maintenance.tail_units);
        let (origin, metadata_changes) = (self.offset_source_by_position(), &mut self.metadata_changes);
        let mut output = ReputOutput {
            arrivals,
            tail_growth: 0,
            reset_queues: Vec::new(),
            metadata_changes,
            deleted_topics: Vec::new(),
        };
        let result = self.reput.advance(&self.shared, confirmed, records_max, origin, &mut output);
        self.maintenance.tail_units = self.maintenance.tail_units.saturating_add_signed(output.tail_growth);
        // The `reset_queues` have dropped their entries because their queue offsets jumped, as when a topic is deleted
        // and recreated. Trimming erases those entries from the queue files.
        self.maintenance.queues_to_trim.append(&mut output.reset_queues);
        if !output.deleted_topics.is_empty() {
            self.maintenance.unsynced_files.retain(|_, file| !file.queue.is_deleted());
            self.maintenance.topics_to_delete.append(&mut output.deleted_topics);
        }
        self.on_timer_arrivals(arrivals);
        self.shared.dispatched.store(self.reput.dispatched().0, Ordering::Release);
        assert!(self.reput.dispatched() <= self.flush.confirmed(), "nothing is dispatched above confirmed");
        match result {
            Ok(()) => {}
            Err(ReputError::Corrupt { position, reason }) => {
                self.poison(&format!("the log cannot be read back at {position}: {reason}"));
            }
            Err(ReputError::Gap(gap)) => self.poison(&format!(
                "queue {} of {} should continue at offset {}, but the commit log has offset {}",
                gap.queue, gap.topic, gap.expected, gap.found
            )),
        }
    }

    /// Takes the DLedger metadata change records that [`Store::reput`] has dispatched since the last call, in log order
    /// and with their positions. The queues of any topic that they delete are already removed.
    pub fn take_metadata_changes(&mut self) -> Vec<(PhysicalOffset, Bytes)> {
        std::mem::take(&mut self.metadata_changes)
    }

    /// Takes the metadata change records that were still undispatched when [`Store::try_promote`] scanned the log.
    pub fn take_undispatched_metadata_changes(&mut self) -> Vec<(PhysicalOffset, Bytes)> {
        std::mem::take(&mut self.undispatched_metadata_changes)
    }

    /// Makes retention keep the file that contains `position` and all later ones, because they hold metadata changes
    /// that are not yet saved in the metadata files. `None` lifts the restriction.
    pub fn retain_from(&mut self, position: Option<PhysicalOffset>) {
        self.retained_from = position;
    }

    /// Returns the jobs to start now and marks them as running. Run each once and pass its result to
    /// [`Store::complete`].
    pub fn take_due_jobs(&mut self, now: Now) -> Vec<Job> {
        let steady = now.steady;
        let mut jobs = Vec::new();
        // `lock` is `None` once `create_final_job` has taken it, and no job may follow the final one.
        if self.poisoned.is_some() || self.stopping && self.lock.is_none() {
            return jobs;
        }
        if self.is_truncating() {
            jobs.extend(self.start_truncation_work().map(|work| self.job(work)));
            return jobs;
        }
        jobs.extend(self.start_offset_scan().map(|work| self.job(work)));
        self.restart_idle_intervals(steady);
        self.plan_checkpoint(steady);
        if let Some((from, to)) = self.flush.due_range(steady) {
            let saves_durable_offset = self.flush.on_sync_started(to, steady);
            jobs.push(self.job(Work::SyncLog { from, to, saves_durable_offset }));
        }
        if self.maintenance.creating_segment.is_none()
            && !self.stopping
            && let Some(base) = self.file_to_preallocate()
            && self.maintenance.last_preallocated_segment != Some(base)
        {
            self.maintenance.creating_segment = Some(base);
            self.maintenance.last_preallocated_segment = Some(base);
            jobs.push(self.job(Work::CreateSegment { base }));
        }
        // If the next records to dispatch are not in memory, read them back from the log files.
        if let Some((from, len)) = self.reput.start_read_back() {
            let to = self.flush.confirmed();
            jobs.push(self.job(Work::ReadBack { from, to, len }));
        }
        let has_clock_stepped = self.observe_clock(now);
        if self.is_disk_check_due(steady) {
            let input = self.begin_disk_check(steady);
            jobs.push(self.job(Work::CheckDisk(input)));
        } else if has_clock_stepped {
            self.request_disk_check();
        }
        if !self.stopping
            && let Some(step) = self.start_wheel_step_if_due(now)
        {
            jobs.push(self.job(Work::TimerStep(step)));
        }
        if let Some(work) = self.take_maintenance_work(now) {
            self.maintenance.is_job_running = true;
            jobs.push(self.job(work));
        }
        jobs.extend(self.start_archive_step_if_due(now).map(|step| self.job(Work::Archive(step))));
        jobs
    }

    /// Returns the start offset of the commit log file to create in advance. An empty follower creates none, because
    /// its master determines where the log starts.
    fn file_to_preallocate(&self) -> Option<i64> {
        let is_empty_follower = !self.is_leading() && self.written() == self.shared.log.start();
        if is_empty_follower { None } else { self.writer.file_to_preallocate() }
    }

    fn job(&self, work: Work) -> Job {
        // A job that only fsyncs the log carries its device id, so that the I/O pool can combine the fsyncs of several
        // brokers on that device into one `syncfs`.
        let log_sync_device = matches!(work, Work::SyncLog { saves_durable_offset: false, .. }).then_some(self.device);
        Job { shared: Arc::clone(&self.shared), log_sync_device, work }
    }

    /// Returns when [`Store::take_due_jobs`] must next be called if nothing else happens first.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        if self.poisoned.is_some() || self.stopping {
            return None;
        }
        if self.is_truncating() {
            return self.is_idle().then_some(Moment(0));
        }
        [self.flush.deadline(), self.disk_check_deadline(), self.maintenance_deadline(), self.wheel_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Applies the result of a job and returns the resulting events.
    pub fn complete(&mut self, job: JobDone, now: Millis) -> Vec<Event> {
        let mut events = Vec::new();
        match job.result {
            WorkResult::SyncLog(Ok(())) => {
                let flushed = self.flush.on_synced();
                self.shared.flushed.store(flushed.0, Ordering::Release);
                events.push(Event::Flushed(flushed));
            }
            WorkResult::SyncLog(Err(error)) => {
                self.flush.on_sync_failed();
                self.fail(error, &mut events);
            }
            WorkResult::CreateSegment(result) => {
                self.maintenance.creating_segment = None;
                match result {
                    Ok(base) => self.writer.on_file_created(base),
                    // The append that needs the file retries and reports the error to its producer.
                    Err(error) => {
                        tracing::warn!(%error, "cannot create the next commit log file in advance; the append that needs it will retry")
                    }
                }
            }
            WorkResult::ReadBack(Ok(chunk)) => self.reput.finish_read_back(chunk),
            WorkResult::ReadBack(Err(error)) => {
                self.reput.finish_read_back(None);
                self.fail(error, &mut events);
            }
            WorkResult::WriteTails(written) => self.on_tails_written(written, &mut events),
            WorkResult::CheckDisk(result) => {
                self.maintenance.is_checking_disk = false;
                match result {
                    Ok(report) => self.on_disk_checked(&report, now, &mut events),
                    // A failed check is not fatal. If the disk is really gone, writes will fail.
                    Err(error) => tracing::warn!(%error, "cannot check disk usage; the next check will retry"),
                }
            }
            WorkResult::DeleteSegments { deleted, result } => {
                (self.maintenance.is_job_running, self.maintenance.is_deleting_segments) = (false, false);
                self.forget_deleted_files();
                events.push(Event::SegmentsDeleted { segments: deleted, log_start: self.shared.log.start() });
                if let Err(error) = result {
                    self.fail(error, &mut events);
                }
            }
            WorkResult::CleanQueues(result) => {
                self.maintenance.is_job_running = false;
                self.forget_deleted_files();
                if let Err(error) = result {
                    tracing::warn!(%error, "cannot delete the files of expired queues");
                }
            }
            WorkResult::ApplyFloors => self.maintenance.is_job_running = false,
            WorkResult::DeleteTopics(result) => self.on_topics_deleted(result),
            WorkResult::SaveQueueEnds(result) => self.on_ends_saved(result),
            WorkResult::ScanNextOffsets(Ok(next_offsets)) => self.on_offsets_scanned(next_offsets, &mut events),
            WorkResult::ScanNextOffsets(Err(error)) => {
                self.maintenance.is_scanning_offsets = false;
                self.fail(error, &mut events);
            }
            WorkResult::Quarantine(result) => self.on_quarantined(result, &mut events),
            WorkResult::Truncate(Ok(done)) => self.on_truncated(&done, &mut events),
            WorkResult::Truncate(Err(error)) => {
                self.truncation = None;
                self.fail(error, &mut events);
            }
            WorkResult::TimerStep(step_result) => self.on_wheel_step_done(*step_result, &mut events),
            WorkResult::Archive(result) => self.on_archive_step_done(result),
            WorkResult::Stop(Ok(())) => events.push(Event::Stopped),
            WorkResult::Stop(Err(error)) => {
                self.fail(error, &mut events);
                events.push(Event::Stopped);
            }
        }
        events
    }

    pub(super) fn fail(&mut self, error: Error, events: &mut Vec<Event>) {
        self.poison(&error.to_string());
        events.push(Event::Failed(error));
    }

    pub(super) fn set_disk_full(&mut self, reason: Option<String>, events: &mut Vec<Event>) {
        if self.admission.disk_full_reason.is_some() != reason.is_some() {
            events.push(Event::DiskFull(reason.is_some()));
            match &reason {
                Some(reason) => tracing::warn!(reason, "disk full: writes are rejected until space is freed"),
                None => tracing::info!("disk has space again: writes are accepted"),
            }
        }
        self.shared.is_disk_full.store(reason.is_some(), Ordering::Relaxed);
        self.admission.disk_full_reason = reason;
    }

    /// Applies the options that may change while the store is open: limits, intervals and retention. Paths and file
    /// sizes keep their startup values.
    pub fn reconfigure(&mut self, settings: &StoreOptions) {
        self.shared.set_settings(settings.clone());
        self.flush.reconfigure(settings.flush.clone());
    }

    /// Removes a topic's queues. Its records stay in the log until retention deletes them. The deletion is guaranteed
    /// to survive a crash only after the function that [`Store::deletion_persister`] returns has run.
    pub fn delete_topic(&mut self, topic: &str) {
        if super::files::layout::check_topic(topic).is_err() {
            return;
        }
        self.reput.mark_topic_deleted(topic, self.flush.written());
        let newest = Millis(self.shared.newest_time.load(Ordering::Relaxed));
        self.shared.deleted_topics.add(topic, self.flush.written(), newest);
        let removed = self.shared.queues.remove(topic);
        for queue in &removed {
            // `tail_units` counts the in-memory entries of all queues, and `delete` returns how many this queue still
            // had. Entries that a running job has already moved to a file are subtracted when that job completes.
            self.maintenance.tail_units -= queue.delete();
        }
        self.maintenance.unsynced_files.retain(|_, file| !file.queue.is_deleted());
        self.maintenance.topics_to_delete.push(topic.to_owned());
    }

    /// Returns a function that makes all topic deletions so far durable. Run it where blocking is allowed.
    pub fn deletion_persister(&self) -> impl FnOnce(&dyn Disk) -> Result<(), Error> + Send + 'static {
        let shared = Arc::clone(&self.shared);
        move |disk| shared.persist_deletions(disk)
    }

    /// Returns whether everything appended is durable, everything confirmed is dispatched and no job is running. A
    /// failed store counts as drained as soon as no job is running.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        let is_caught_up =
            self.flush.flushed() == self.flush.written() && self.reput.dispatched() == self.flush.confirmed();
        // A failed store never starts a requested truncation, so do not wait for one.
        let is_truncating = self
            .truncation
            .as_ref()
            .is_some_and(|truncation| !matches!(truncation, Truncation::Requested { .. }) || self.poisoned.is_none());
        let is_caught_up = is_caught_up && self.maintenance.topics_to_delete.is_empty();
        self.is_idle() && !self.archive.is_running && !is_truncating && (is_caught_up || self.poisoned.is_some())
    }

    /// Returns whether no job is running, not counting a truncation or a step of the archive.
    pub(super) fn is_idle(&self) -> bool {
        let is_maintenance_running = self.maintenance.is_job_running
            || self.maintenance.is_checking_disk
            || self.maintenance.creating_segment.is_some();
        !self.flush.is_sync_running()
            && !self.reput.is_reading_back()
            && !self.maintenance.is_scanning_offsets
            && !is_maintenance_running
            && !self.timers.is_running
    }

    /// Stops accepting writes and requests an immediate fsync. Keep running [`Store::take_due_jobs`] until
    /// [`Store::is_drained`].
    pub fn begin_drain(&mut self) {
        self.stopping = true;
        self.cancel_archive_work();
        self.flush.request_sync();
    }

    /// Creates the last job, which writes and fsyncs everything, saves the checkpoint and releases the lock. It removes
    /// the `abort` file, whose presence signals a crash to the next start, only if nothing failed and all confirmed
    /// messages are in their queues. No other job may be running.
    pub fn create_final_job(&mut self, now: Now) -> Job {
        self.stopping = true;
        let is_healthy = self.poisoned.is_none();
        let is_clean = is_healthy && self.reput.dispatched() == self.flush.confirmed();
        let tails = if is_healthy {
            self.plan_tail_write(now, is_clean)
        } else {
            WriteTails { queues: None, new_index_file_name: None, checkpoint_work: None }
        };
        let sync_range = if is_healthy { (self.flush.flushed(), self.flush.written()) } else { Default::default() };
        let final_timer_step = self.take_wheel_step(now, None).filter(|_| is_healthy);
        let stop = StopWork { sync_range, tails, final_timer_step, is_clean, lock: self.lock.take() };
        self.job(Work::Stop(stop))
    }

    /// End of the log.
    #[must_use]
    pub fn written(&self) -> PhysicalOffset {
        self.flush.written()
    }

    /// Returns the offset up to which the log is durable, which is at most [`Store::written`].
    #[must_use]
    pub fn flushed(&self) -> PhysicalOffset {
        self.flush.flushed()
    }

    /// Returns the offset up to which messages may become readable: the flushed offset with `SYNC_FLUSH`, the written
    /// offset with `ASYNC_FLUSH`. In a replication group it is also capped at [`Store::committed`], except that records
    /// which were already dispatched when the store was opened stay confirmed.
    #[must_use]
    pub fn confirmed(&self) -> PhysicalOffset {
        self.flush.confirmed()
    }

    /// Records that the replication group has committed everything below `to`. Those records may then be dispatched and
    /// are never truncated. `to` is capped at the local end of the log. Does nothing without a group
    /// ([`super::Options::commit_offset_source`]).
    pub fn commit(&mut self, to: PhysicalOffset) {
        self.flush.commit(to);
    }

    /// Returns whether, when the store was opened, the log ended before the replication group's commit offset. This
    /// replica then lacks data that the other members rely on.
    #[must_use]
    pub fn has_lost_committed_data(&self) -> bool {
        self.has_lost_committed_data
    }

    /// Returns the group's commit offset as known locally, or 0 for a log outside a group.
    #[must_use]
    pub fn committed(&self) -> PhysicalOffset {
        self.flush.committed()
    }

    /// Returns the failure that made the store reject writes, if any.
    #[must_use]
    pub fn write_failure(&self) -> Option<&str> {
        self.poisoned.as_deref()
    }
}

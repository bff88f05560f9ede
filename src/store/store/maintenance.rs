//! Background maintenance: writes buffered queue entries and index keys, fsyncs them and deletes old files. One such
//! job runs at a time.
//!
//! With the default settings:
//!
//! - Every second, the queues with many buffered entries are written to their files.
//! - Every 5 s, or once there are 256 Ki of them, the buffered index keys are written.
//! - Every 60 s, or after 1 GiB of log, everything buffered is written and fsynced, and a checkpoint is saved.
//! - Every 10 s, disk usage is checked, and the retention policy chooses the files to delete.
//!
//! Each store shortens the intervals of 5 s and 60 s by up to a quarter ([`crate::store::Options::jitter`]).
//!
//! Terms:
//!
//! - A queue's *tail* is its buffered entries (units).
//! - A *segment* is one commit log file, and its *base* is the position at which it starts.
//! - The *checkpoint* records the log position up to which the queues and the index are durable.
//! - *Pending work* is work that the broker has accepted but not finished, such as a timer message or an open
//!   transaction. It *pins* its log file, so that retention does not delete the file.
//! - The broker releases a pin by *copying the work forward*: it appends the record again at the end of the log. The
//!   *headroom* is the disk space that is kept free for such copies.
//! - *Forced cleaning* deletes unexpired log files, because disk usage is above `diskSpaceCleanForciblyRatio`.
//! - A *leader* is the store of a master or DLedger leader, and a *follower* is the store of any other replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::admission::{LOG_DISK_DESCRIPTION, usage_limit_reason};
use super::clock::Expiring;
use super::disk_limits::{LogDisk, PendingWorkPolicy};
use super::disk_usage::{DiskCheckInput, DiskReport, OldestPendingMessages, PinSearch};
use super::pins::{DiskPressure, RetentionPins};
use super::policy;
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset, millis};
use crate::store::archive::schedule::Pressure;
use crate::store::consume_queue::queue::{Queue, TailSelection};
use crate::store::consume_queue::table::QueueFile;
use crate::store::error::Error;
use crate::store::files::open_files::FileId;
use crate::store::index;
use crate::store::job::{CheckpointWork, TailsWritten, Work, WriteTails};
use crate::store::recovery::checkpoint::{Checkpoint, CheckpointExtension};
use crate::store::replica::truncate::TruncationResult;
use crate::store::shared::{Shared, index_file_name};
use crate::store::store::{Event, Store};

/// Maximum number of buffered queue entries, at 24 bytes each, before dispatch waits for them to be written. Once half
/// this number is buffered, all tails are written regardless of length. Even with 40,000 busy queues, each write then
/// covers about 50 entries.
pub(crate) const TAIL_UNITS_MAX: usize = 4 * 1024 * 1024;
/// Interval at which long tails, those with at least `LONG_TAIL_ENTRIES` entries, are written.
const TAIL_INTERVAL_MILLIS: i64 = 1_000;
/// Interval at which index keys are written. It is longer than for queue entries because an index file's hash slots are
/// spread over 20 MB, and in a larger batch more keys share a page.
const INDEX_INTERVAL_MILLIS: i64 = 5_000;
/// Log growth after which a checkpoint is due. It bounds how much recovery has to replay.
const CHECKPOINT_BYTES_MIN: i64 = 1 << 30;
/// With many modified queues, a checkpoint is due only after this much log growth per modified queue, because each of
/// them costs the checkpoint a write of at least one disk page.
const CHECKPOINT_BYTES_PER_QUEUE: i64 = 64 << 10;
/// Log growth after which a checkpoint is due regardless of the number of queues.
const CHECKPOINT_BYTES_MAX: i64 = 4 << 30;
/// Number of disk usage checks that ignore `deleteWhen` after an operator has requested deletion (Java:
/// `MAX_MANUAL_DELETE_FILE_TIMES`).
const MANUAL_DELETE_CHECKS: u32 = 20;
/// Interval of disk usage checks while the disk is full, or while a file waits for its pending work to be copied
/// forward.
const URGENT_INTERVAL_MILLIS: i64 = 1_000;
/// After the pending work of all files has been copied forward once, copying pauses for this many disk usage check
/// intervals.
const COPY_PAUSE_CHECKS: i64 = 60;

/// Tracks data that is buffered, written but not yet fsynced, or waiting to be deleted.
pub(crate) struct Maintenance {
    /// Whether a job from `Store::take_maintenance_work` is running. Such a job writes or deletes files.
    pub(crate) is_job_running: bool,
    pub(crate) is_checking_disk: bool,
    /// Whether log files are chosen for deletion but still exist. No disk usage check runs meanwhile, because it would
    /// count their space as used and delete more.
    pub(crate) is_deleting_segments: bool,
    /// Number of consume queue entries buffered in memory.
    pub(crate) tail_units: usize,
    last_tail_write: Moment,
    last_index_write: Moment,
    last_checkpoint: Moment,
    pub(super) last_disk_check: Option<Moment>,
    /// Decides which pinned log files are kept, and tracks the copying of their pending work.
    pins: RetentionPins,
    /// Position of the oldest record that the broker or the timer wheel needs, apart from the half and delayed messages
    /// in `oldest_pending`.
    pinned_from: Option<PhysicalOffset>,
    /// The queue offsets of the oldest half and delayed messages that retention must keep.
    oldest_pending: OldestPendingMessages,
    /// The search that must run before any file is deleted.
    pin_search: Option<PinSearch>,
    /// Whether the next disk usage check runs `pin_search`.
    is_pin_search_due: bool,
    /// How many of the queues loaded or created since the store was opened have files on disk. The rest of them get
    /// their files at the next checkpoint.
    queues_with_files: u64,
    /// The value that `queues_with_files` gets once the running checkpoint is done.
    next_queues_with_files: u64,
    /// Whether the warning that the disk is too small for the log file size has been logged.
    has_warned_disk_too_small: bool,
    /// Number of remaining disk usage checks that delete expired files regardless of the hour.
    manual_checks_left: u32,
    /// Whether an operator has requested removal of queue files that point only to deleted log files.
    is_queue_cleanup_requested: bool,
    /// The checkpoint that is on disk.
    checkpoint: Checkpoint,
    pub(super) is_checkpoint_requested: bool,
    /// Whether to check disk usage as soon as the next checkpoint is saved.
    check_disk_after_checkpoint: bool,
    /// Whether writing the queues or the checkpoint failed because the disk is full.
    is_out_of_space: bool,
    /// The planned checkpoint. It is written once the log is durable up to its position.
    checkpoint_target: Option<CheckpointTarget>,
    /// Queue files that need an fsync, by the queue's serial (its unique number) and the file's first queue offset.
    pub(crate) unsynced_files: BTreeMap<(u64, i64), QueueFile>,
    /// Names of the index files that need an fsync.
    unsynced_index_files: BTreeSet<u64>,
    /// Queues whose files hold stale entries, because the queue was truncated or restarted at a new offset. The entries
    /// must be erased (trimmed) before a checkpoint covers the commit log record that made them stale.
    pub(crate) queues_to_trim: Vec<Arc<Queue>>,
    /// Queues whose stale entries a job is erasing. They stay here until the job has succeeded.
    queues_being_trimmed: Vec<Arc<Queue>>,
    pub(crate) topics_to_delete: Vec<String>,
    /// Set when another broker has reported the max offsets of its queues and they are not saved yet. The value is that
    /// broker's log position at the time of the report.
    pub(crate) unsaved_queue_ends_position: Option<PhysicalOffset>,
    segments_to_delete: Vec<i64>,
    /// Start position of the log file that a job is creating ahead of time.
    pub(crate) creating_segment: Option<i64>,
    /// Whether a job is scanning the undispatched records for each queue's next offset, before a promotion to leader.
    pub(crate) is_scanning_offsets: bool,
    /// Start position of the last log file that a job was asked to create ahead of time. There is no second attempt: if
    /// the job failed, the append that needs the file creates it.
    pub(crate) last_preallocated_segment: Option<i64>,
}

/// A log position for a checkpoint, with the sum of all queues' max offsets when the log was dispatched up to it. The
/// checkpoint stores the sum, so that recovery can notice missing queue files.
#[derive(Clone, Copy, Debug)]
struct CheckpointTarget {
    position: PhysicalOffset,
    max_offset_sum: i64,
    /// Number of topic removals at that time. A later removal invalidates `max_offset_sum`.
    removal_count: u64,
}

impl Maintenance {
    /// Creates the state after recovery has dispatched the log up to `end`, taking over the files that recovery wrote
    /// but did not fsync.
    pub(crate) fn new(
        shared: &Shared,
        checkpoint: Checkpoint,
        end: PhysicalOffset,
        now: Moment,
        unsynced_files: Vec<QueueFile>,
        unsynced_index_files: Vec<u64>,
    ) -> Maintenance {
        let tail_units = shared.queues.entries_in_memory();
        let has_rebuilt_queues = tail_units > 0 || !unsynced_files.is_empty();
        let mut maintenance = Maintenance {
            is_job_running: false,
            is_checking_disk: false,
            is_deleting_segments: false,
            tail_units,
            last_tail_write: now,
            last_index_write: now,
            last_checkpoint: now,
            last_disk_check: None,
            pins: RetentionPins::default(),
            pinned_from: None,
            oldest_pending: OldestPendingMessages::default(),
            pin_search: None,
            is_pin_search_due: false,
            queues_with_files: shared
                .queues
                .created_count()
                .saturating_sub(shared.queues.dirty_queues_upper_bound().unsigned_abs()),
            next_queues_with_files: 0,
            has_warned_disk_too_small: false,
            manual_checks_left: 0,
            is_queue_cleanup_requested: false,
            checkpoint,
            // Checkpoint soon, so that the next recovery does not replay the same data. `has_rebuilt_queues` covers the
            // case that the queue files were deleted: recovery then replayed data that the checkpoint marks as durable.
            is_checkpoint_requested: checkpoint.queues_flushed_up_to < end || has_rebuilt_queues,
            check_disk_after_checkpoint: false,
            is_out_of_space: false,
            checkpoint_target: None,
            unsynced_files: BTreeMap::new(),
            unsynced_index_files: unsynced_index_files.into_iter().collect(),
            queues_to_trim: Vec::new(),
            queues_being_trimmed: Vec::new(),
            topics_to_delete: Vec::new(),
            unsaved_queue_ends_position: None,
            segments_to_delete: Vec::new(),
            creating_segment: None,
            is_scanning_offsets: false,
            last_preallocated_segment: None,
        };
        maintenance.track_unsynced(unsynced_files.into_iter());
        maintenance
    }

    /// Requests a checkpoint, followed by a disk usage check.
    pub(super) fn request_checkpoint_and_disk_check(&mut self) {
        (self.is_checkpoint_requested, self.check_disk_after_checkpoint) = (true, true);
    }

    /// Moves `queues_to_trim` to `queues_being_trimmed`, and returns all queues whose stale entries the next job must
    /// erase.
    fn start_trimming(&mut self) -> Vec<Arc<Queue>> {
        self.queues_being_trimmed.append(&mut self.queues_to_trim);
        self.queues_being_trimmed.sort_by_key(|queue| queue.serial);
        self.queues_being_trimmed.dedup_by_key(|queue| queue.serial);
        self.queues_being_trimmed.retain(|queue| !queue.is_deleted());
        self.queues_being_trimmed.clone()
    }

    /// Updates the state after the log was truncated, possibly below checkpointed or written data.
    pub(crate) fn truncate(&mut self, result: &TruncationResult) {
        self.checkpoint = result.checkpoint;
        self.tail_units -= result.dropped_queue_entries;
        self.checkpoint_target = None;
        self.is_checkpoint_requested = true;
        self.unsynced_files.retain(|(_, file_start), file| file.queue.uses_file(*file_start));
        self.unsynced_index_files.retain(|name| !result.deleted_index_files.contains(name));
        self.unsynced_index_files.extend(result.truncated_index_files.iter());
        self.last_preallocated_segment = None;
    }

    /// The checkpoint that is on disk.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    /// Records written files that need an fsync. A file stays marked as new until its directory has been fsynced.
    fn track_unsynced(&mut self, files: impl Iterator<Item = QueueFile>) {
        for written in files {
            let entry = self.unsynced_files.entry((written.queue.serial, written.file.file_start));
            let file = entry.or_insert_with(|| written.clone());
            file.file.is_new |= written.file.is_new;
        }
    }
}

impl Store {
    /// Deletes expired log files now and during the next disk usage checks, regardless of the hour (request code 329).
    /// As with normal retention, unexpired files are kept.
    pub fn request_expired_deletion(&mut self) {
        self.maintenance.manual_checks_left = MANUAL_DELETE_CHECKS;
        self.request_disk_check();
    }

    pub(in crate::store) fn request_disk_check(&mut self) {
        self.maintenance.last_disk_check = None;
    }

    /// Sets the position of the oldest record that the broker still needs. Retention keeps that record until it is
    /// copied forward ([`crate::store::View::pending_deletion_end`]).
    pub fn pin_pending_work_from(&mut self, position: Option<PhysicalOffset>) {
        self.maintenance.pinned_from = position.into_iter().chain(self.timer_retention_pin()).min();
    }

    /// Sets the search for further pending work that must run before any file is deleted.
    pub fn set_pin_search(&mut self, search: Option<PinSearch>) {
        self.maintenance.pin_search = search;
    }

    /// Returns whether the next [`Store::take_due_jobs`] call starts a disk usage check. If so, call
    /// [`Store::pin_pending_messages`] first.
    #[must_use]
    pub fn is_disk_check_due(&self, now: Moment) -> bool {
        !self.stopping && self.disk_check_deadline().is_some_and(|deadline| now >= deadline)
    }

    /// Sets the oldest half and delayed messages that retention must keep, like [`Store::pin_pending_work_from`] but by
    /// queue offset.
    pub fn pin_pending_messages(&mut self, oldest_pending: OldestPendingMessages) {
        self.maintenance.oldest_pending = oldest_pending;
    }

    pub(crate) fn begin_disk_check(&mut self, now: Moment) -> DiskCheckInput {
        (self.maintenance.is_checking_disk, self.maintenance.last_disk_check) = (true, Some(now));
        // A check is also due once the log reaches `disk_check_offset`. Disable that trigger, so that a failed check is
        // retried only after the normal interval.
        self.admission.byte_limits.disk_check_offset = PhysicalOffset(i64::MAX);
        let (queues_with_files, oldest_pending) =
            (self.maintenance.queues_with_files, self.maintenance.oldest_pending.clone());
        let is_search_due = std::mem::take(&mut self.maintenance.is_pin_search_due);
        let pin_search = self.maintenance.pin_search.take_if(|_| is_search_due);
        DiskCheckInput { started_at: now, written: self.written(), queues_with_files, oldest_pending, pin_search }
    }

    /// Deletes the queue and index files whose entries all point to deleted log files (request code 306). Without this
    /// request, such files are deleted only when retention deletes log files. Unlike in Java, the newest file of a
    /// queue is kept, because the queue would otherwise restart at offset 0, below its consumer offsets.
    pub fn request_queue_cleanup(&mut self) {
        self.maintenance.is_queue_cleanup_requested = true;
    }

    /// Takes the next maintenance job that is due. Deletions come before writes, so that the files of a recreated topic
    /// are not deleted.
    pub(in crate::store) fn take_maintenance_work(&mut self, now: Now) -> Option<Work> {
        if self.maintenance.is_job_running {
            return None;
        }
        if !self.maintenance.topics_to_delete.is_empty() {
            let topics = std::mem::take(&mut self.maintenance.topics_to_delete);
            return Some(Work::DeleteTopics { topics, checkpoint: self.maintenance.checkpoint });
        }
        if let Some(work) = self.take_save_queue_ends_work() {
            return Some(work);
        }
        let log_start = self.shared.log.start();
        // Appends do not wait for the job that creates a file ahead of time, so the log may already be past that file.
        // If retention deleted the file before the job ends, the job would recreate it and leave a gap in the file
        // sequence.
        let is_creating_obsolete_segment = self.maintenance.creating_segment.is_some_and(|base| base < log_start.0);
        if !self.maintenance.segments_to_delete.is_empty() && !is_creating_obsolete_segment {
            let segments = std::mem::take(&mut self.maintenance.segments_to_delete);
            return Some(Work::DeleteSegments { segments, log_start });
        }
        if std::mem::take(&mut self.maintenance.is_queue_cleanup_requested) {
            return Some(Work::CleanQueues { log_start });
        }
        let with_checkpoint =
            self.maintenance.checkpoint_target.is_some_and(|target| self.flush.flushed() >= target.position);
        if with_checkpoint || self.is_tail_write_due(now.steady) {
            self.maintenance.last_tail_write = now.steady;
            return Some(Work::WriteTails(self.plan_tail_write(now, with_checkpoint)));
        }
        self.shared.floors.has_unapplied().then_some(Work::ApplyFloors)
    }

    fn is_tail_write_due(&self, now: Moment) -> bool {
        let is_interval_over = has_elapsed(now, self.maintenance.last_tail_write, TAIL_INTERVAL_MILLIS);
        is_interval_over && self.shared.queues.has_long_tails()
            || self.is_tail_memory_high()
            || self.is_index_write_due(now)
    }

    fn is_tail_memory_high(&self) -> bool {
        self.maintenance.tail_units >= TAIL_UNITS_MAX / 2
    }

    fn is_index_write_due(&self, now: Moment) -> bool {
        let key_count = self.shared.index.pending_count();
        let is_half_full = key_count >= index::PENDING_KEYS_MAX / 2;
        key_count > 0 && (is_half_full || now >= self.index_write_deadline())
    }

    fn index_write_deadline(&self) -> Moment {
        self.maintenance.last_index_write.plus(self.shared.options.with_jitter(INDEX_INTERVAL_MILLIS))
    }

    fn checkpoint_deadline(&self) -> Moment {
        // `flushConsumeQueueThoroughInterval` serves as the checkpoint interval.
        let interval = millis(self.shared.settings().flush.consume_queue_thorough_interval);
        self.maintenance.last_checkpoint.plus(self.shared.options.with_jitter(interval))
    }

    fn is_checkpoint_due(&self, now: Moment) -> bool {
        let uncheckpointed_bytes = self.reput.dispatched() - self.maintenance.checkpoint.queues_flushed_up_to;
        let is_due_by_size_or_time =
            self.exceeds_checkpoint_bytes(uncheckpointed_bytes) || now >= self.checkpoint_deadline();
        self.maintenance.is_checkpoint_requested || uncheckpointed_bytes > 0 && is_due_by_size_or_time
    }

    fn exceeds_checkpoint_bytes(&self, uncheckpointed_bytes: i64) -> bool {
        let bytes_for_dirty_queues =
            || self.shared.queues.dirty_queues_upper_bound().saturating_mul(CHECKPOINT_BYTES_PER_QUEUE);
        uncheckpointed_bytes >= CHECKPOINT_BYTES_MAX
            || uncheckpointed_bytes >= CHECKPOINT_BYTES_MIN && uncheckpointed_bytes >= bytes_for_dirty_queues()
    }

    /// Restarts the intervals of work that has nothing to do. After a pause, the first message would otherwise start that
    /// work at once, and a producer that sends to all brokers would start it in all of them together.
    pub(crate) fn restart_idle_intervals(&mut self, now: Moment) {
        if self.shared.index.pending_count() == 0 {
            self.maintenance.last_index_write = now;
        }
        if self.written() <= self.maintenance.checkpoint.queues_flushed_up_to {
            self.maintenance.last_checkpoint = now;
        }
    }

    /// Chooses the position of the next checkpoint and requests a log flush up to it, since a checkpoint may cover only
    /// durable data. Records dispatched during that flush are left out, or a busy store would never reach a checkpoint.
    pub(crate) fn plan_checkpoint(&mut self, now: Moment) {
        if self.maintenance.checkpoint_target.is_none() && self.is_checkpoint_due(now) {
            self.maintenance.checkpoint_target = Some(self.target_at_dispatched_position());
        }
        if self.maintenance.checkpoint_target.is_some_and(|target| self.flush.flushed() < target.position) {
            self.flush.request_sync();
        }
    }

    /// Returns when `Store::take_maintenance_work` next has time-triggered work.
    pub(crate) fn maintenance_deadline(&self) -> Option<Moment> {
        if self.maintenance.is_job_running {
            return None;
        }
        let tails =
            self.shared.queues.has_long_tails().then(|| self.maintenance.last_tail_write.plus(TAIL_INTERVAL_MILLIS));
        let has_pending_keys = self.shared.index.pending_count() > 0;
        let index = has_pending_keys.then(|| self.index_write_deadline());
        let has_uncheckpointed_data = self.reput.dispatched() > self.maintenance.checkpoint.queues_flushed_up_to;
        let checkpoint = has_uncheckpointed_data.then(|| self.checkpoint_deadline());
        [tails, index, checkpoint].into_iter().flatten().min()
    }

    /// Plans a job that writes the buffered entries and keys. If `with_checkpoint` is set, the job also fsyncs all
    /// written files and saves a checkpoint.
    pub(in crate::store) fn plan_tail_write(&mut self, now: Now, with_checkpoint: bool) -> WriteTails {
        let writes_all_tails = with_checkpoint || self.is_tail_memory_high();
        let queues = Some(if writes_all_tails { TailSelection::All } else { TailSelection::Long });
        // Index keys are written only if `new_index_file_name` is set; the name is used if a new file is needed. A
        // checkpoint always writes them, because recovery does not rebuild the keys of records that it covers.
        let new_index_file_name =
            (with_checkpoint || self.is_index_write_due(now.steady)).then(|| index_file_name(now.wall));
        if new_index_file_name.is_some() {
            self.maintenance.last_index_write = now.steady;
        }
        let checkpoint_work = with_checkpoint.then(|| {
            self.maintenance.last_checkpoint = now.steady;
            self.maintenance.is_checkpoint_requested = false;
            self.maintenance.next_queues_with_files = self.shared.queues.created_count();
            let planned = self.maintenance.checkpoint_target.take();
            CheckpointWork {
                // Clone the lists, because all these files still need an fsync if the job fails.
                queue_files: self.maintenance.unsynced_files.values().cloned().collect(),
                index_files: self.maintenance.unsynced_index_files.iter().copied().collect(),
                queues_to_trim: self.maintenance.start_trimming(),
                checkpoint: self.next_checkpoint(planned),
            }
        });
        WriteTails { queues, new_index_file_name, checkpoint_work }
    }

    fn target_at_dispatched_position(&self) -> CheckpointTarget {
        let queues = &self.shared.queues;
        CheckpointTarget {
            position: self.reput.dispatched(),
            max_offset_sum: queues.max_offset_sum(),
            removal_count: queues.removal_count(),
        }
    }

    /// Returns the checkpoint to save once everything dispatched so far is durable.
    fn next_checkpoint(&self, planned: Option<CheckpointTarget>) -> Checkpoint {
        // Recovery needs the sum of the queues' max offsets at the checkpoint's position to notice missing queue files.
        // The checkpoint takes the first of these positions that is usable, all of which are record boundaries:
        // 1. The dispatched position with the current sum, if everything dispatched is durable. In a busy store with
        //    ASYNC_FLUSH it is not, because dispatch is ahead of the flush.
        // 2. The planned position with its sum, if that position is durable and no topic was removed since.
        // 3. The flushed position without a sum.
        let flushed = self.flush.flushed();
        let is_valid = |target: &CheckpointTarget| {
            target.position <= flushed && target.removal_count == self.shared.queues.removal_count()
        };
        let target = if self.reput.dispatched() <= flushed {
            Some(self.target_at_dispatched_position())
        } else {
            planned.filter(is_valid)
        };
        let position = target.map_or(flushed, |target| target.position);
        // If the store does not track a committed position, for example because it has left a DLedger group, the
        // checkpoint keeps the old one. The log still holds the data that was committed.
        let confirm_offset = match self.shared.options.commit_offset_source {
            Some(_) => self.flush.committed().min(self.flush.flushed()).0,
            None => self.maintenance.checkpoint.confirm_offset,
        };
        Checkpoint {
            confirm_offset,
            log_time: self.reput.newest_time(),
            queues_flushed_time: self.reput.newest_time(),
            queues_flushed_up_to: position,
            extension: Some(CheckpointExtension { max_offset_sum: target.map(|target| target.max_offset_sum) }),
            ..self.maintenance.checkpoint
        }
    }

    /// Returns when the next disk usage check is due, or `None` while a check or a deletion of log files is running.
    /// `Moment(0)` means that the check is due at once.
    pub(crate) fn disk_check_deadline(&self) -> Option<Moment> {
        if self.maintenance.is_checking_disk || self.maintenance.is_deleting_segments {
            return None;
        }
        if self.written() >= self.admission.byte_limits.disk_check_offset {
            return Some(Moment(0));
        }
        let interval = millis(self.shared.settings().retention.clean_interval);
        let is_urgent = self.shared.pending_deletion_end().is_some()
            || self.written() >= self.admission.byte_limits.send_limit_offset;
        let interval = if is_urgent { interval.min(URGENT_INTERVAL_MILLIS) } else { interval };
        Some(self.maintenance.last_disk_check.map_or(Moment(0), |last| last.plus(interval)))
    }

    pub(in crate::store) fn on_tails_written(&mut self, written: TailsWritten, events: &mut Vec<Event>) {
        self.maintenance.is_job_running = false;
        self.maintenance.tail_units -= written.unit_count;
        self.maintenance.track_unsynced(written.files.into_iter().filter(|file| !file.queue.is_deleted()));
        if let Some(index) = written.index {
            self.maintenance.unsynced_index_files.extend(index.written_files.iter());
            self.shared.index.complete_write(index);
        }
        if let Some(checkpoint) = written.saved_checkpoint {
            self.maintenance.is_out_of_space = false;
            self.maintenance.queues_with_files = self.maintenance.next_queues_with_files;
            if std::mem::take(&mut self.maintenance.check_disk_after_checkpoint) {
                self.maintenance.last_disk_check = None;
            }
            self.maintenance.checkpoint = checkpoint;
            self.maintenance.unsynced_files.clear();
            self.maintenance.unsynced_index_files.clear();
            self.maintenance.queues_being_trimmed.clear();
        }
        match written.failure {
            None => {}
            // The entries stay in memory and are written when there is space again.
            Some(error) if error.is_disk_full() => {
                self.maintenance.is_out_of_space = true;
                self.set_disk_full(Some(error.to_string()), events);
            }
            Some(error) => self.fail(error, events),
        }
    }

    /// Applies the result of a disk usage check: chooses the log files to delete, asks the broker to copy the pending
    /// work of pinned files forward, and updates the limits for appends.
    pub(crate) fn on_disk_checked(&mut self, report: &DiskReport, now: Millis, events: &mut Vec<Event>) {
        self.shared.set_disks(report.disks);
        self.shared.block_cache.clear_if_idle();
        let settings = self.shared.settings();
        let retention = &settings.retention;
        let retained_from = self.flush.flushed().min(self.reput.dispatched());
        // Also keep the records of metadata changes that are not yet saved in the metadata files.
        let retained_from = self.retained_from.map_or(retained_from, |position| position.min(retained_from));
        let first_retained_base = self.shared.log.file_start(retained_from);
        let is_manual = self.maintenance.manual_checks_left > 0;
        // A replica's log start may have moved since the check ran.
        let log_start = self.shared.log.start();
        let segments: Vec<_> = report.segments.iter().copied().filter(|segment| segment.base >= log_start.0).collect();
        let cutoff = self.shared.clock.get().cutoff(Expiring::Files, millis(retention.file_reserved));
        let mut decision =
            policy::decide(retention, &segments, first_retained_base, report.disks, (now, &cutoff), is_manual);
        self.shared.clock.set_holds_back_files(decision.is_expiry_held_back);
        if !decision.to_delete.is_empty() && self.maintenance.pin_search.is_some() && report.searched_pin.is_none() {
            // The files may hold pending work, so repeat the check with the search.
            self.maintenance.is_pin_search_due = true;
            return self.request_disk_check();
        }
        let disk = self.commit_log_disk(report.disks.log, report.input.written);
        let first_pinned_file_end = self.exclude_pinned(report, &disk, &mut decision);
        let is_copying = self.advance_copy_pass(first_pinned_file_end, &disk, report.input.started_at);
        // On an almost full disk, the copies from the next pinned file may fit only after the files in `to_delete` are
        // gone, so copying waits for their deletion.
        let has_space_for_copies = !disk.has_only_headroom_left() || decision.to_delete.is_empty();
        // Ask the broker to copy the pending work below this position forward.
        let copy_forward_before = first_pinned_file_end.filter(|_| is_copying && has_space_for_copies);
        self.shared.pending_deletion_end.store(copy_forward_before.unwrap_or_default().0, Ordering::Relaxed);
        // Decide whether pending messages are still delivered on a disk that is too full for sends. A delivery appends
        // a record, so it helps only if retention can then delete the old record:
        // - `Proceeds`: a pinned file awaits deletion, or forced cleaning can delete the old records.
        // - `MustProceed`: a file is still pinned after all pending work was copied forward. Deliveries may then also
        //   use the space that is reserved for such copies.
        // - `Waits`: deliveries would free no space.
        let can_reclaim_old_records = disk.is_leader && retention.clean_forcibly && !decision.is_queue_disk_full();
        self.set_disk_space_limits(disk.limits(match first_pinned_file_end {
            Some(_) if disk.is_leader && !is_copying => PendingWorkPolicy::MustProceed,
            None if !can_reclaim_old_records => PendingWorkPolicy::Waits,
            _ => PendingWorkPolicy::Proceeds,
        }));
        self.update_queue_limits(report.inodes, report.input.queues_with_files);
        // The log may have grown during the check.
        let full_disk = decision
            .full_disk
            .or((self.written() >= self.admission.byte_limits.send_limit_offset).then_some(LOG_DISK_DESCRIPTION));
        self.maintenance.is_out_of_space &= full_disk.is_some();
        self.set_disk_full(full_disk.map(|disk| usage_limit_reason(&self.shared, disk)), events);
        let pressure = match decision.full_disk {
            Some(_) => Pressure::Full,
            None if decision.is_forced => Pressure::Low,
            None => Pressure::None,
        };
        let awaits_archive = self.exclude_unarchived(&mut decision.to_delete, pressure);
        if !is_copying && !awaits_archive {
            self.maintenance.manual_checks_left = self.maintenance.manual_checks_left.saturating_sub(1);
        }
        self.schedule_segment_deletion(decision.to_delete);
    }

    /// Removes the first file with pending work, and all later files, from `decision.to_delete`. Returns the end of
    /// that first file, or `None` if no file is held back.
    fn exclude_pinned(
        &mut self,
        report: &DiskReport,
        disk: &LogDisk,
        decision: &mut policy::RetentionDecision,
    ) -> Option<PhysicalOffset> {
        // Delay levels must be shorter than the retention time (docs/operations/retention.md). Delayed messages
        // therefore need protection only from forced cleaning, which deletes unexpired files.
        let delayed = report.oldest_delayed_position.filter(|_| decision.is_forced);
        let oldest_pinned = [self.maintenance.pinned_from, report.searched_pin, report.oldest_half_position, delayed]
            .into_iter()
            .flatten()
            .min();
        if oldest_pinned.is_some()
            && disk.is_too_small()
            && !std::mem::replace(&mut self.maintenance.has_warned_disk_too_small, true)
        {
            tracing::warn!(
                disk_bytes = disk.space.total,
                file_bytes = disk.file_bytes,
                "the space above diskSpaceWarningLevelRatio holds fewer than two commit log files, so pending messages \
                 may not be copied forward when the disk fills up; lower that ratio or use a larger disk"
            );
        }
        let is_low_on_space = decision.full_disk.is_some() || decision.is_forced;
        let pressure = match disk.is_leader {
            true if decision.full_disk.is_some() => DiskPressure::Full,
            false if is_low_on_space && (disk.has_only_headroom_left() || decision.is_queue_disk_full()) => {
                DiskPressure::FollowerExhausted
            }
            false if is_low_on_space => DiskPressure::FollowerLow,
            _ => DiskPressure::None,
        };
        self.maintenance.pins.set_oldest_pinned(oldest_pinned);
        self.maintenance.pins.exclude_pinned(
            &mut decision.to_delete,
            self.shared.log.segment_bytes(),
            pressure,
            report.input.started_at,
        )
    }

    /// A copy pass copies the pending work of each pinned file forward, one file at a time. This method starts,
    /// continues or ends the pass, and returns whether a leader should now copy the work below `first_pinned_file_end`,
    /// the end of the first pinned file.
    fn advance_copy_pass(
        &mut self,
        first_pinned_file_end: Option<PhysicalOffset>,
        disk: &LogDisk,
        now: Moment,
    ) -> bool {
        let interval = millis(self.shared.settings().retention.clean_interval);
        // Pause only briefly when there is no space to deliver pending messages, because then only the next copy pass
        // can free space.
        let pause_millis = COPY_PAUSE_CHECKS
            * if disk.has_only_headroom_left() { interval.min(URGENT_INTERVAL_MILLIS) } else { interval };
        let pinned_file_end = first_pinned_file_end.filter(|_| disk.is_leader);
        let (end, file_bytes) = (self.written(), self.shared.log.segment_bytes());
        self.maintenance.pins.advance_copy_pass(pinned_file_end, end, file_bytes, (now, pause_millis))
    }

    /// Schedules the deletion of those candidate log files that the checkpoint covers, and requests a checkpoint for
    /// the rest.
    fn schedule_segment_deletion(&mut self, candidates: Vec<i64>) {
        let checkpointed_base = self.shared.log.file_start(self.maintenance.checkpoint.queues_flushed_up_to);
        let candidate_count = candidates.len();
        let segments = policy::limit_to_checkpointed(candidates, checkpointed_base, self.maintenance.is_out_of_space);
        if segments.len() < candidate_count {
            self.maintenance.request_checkpoint_and_disk_check();
        }
        let Some(last) = segments.last() else { return };
        let log_start = PhysicalOffset(last + self.shared.log.segment_bytes());
        // Move the log start first, so that readers stop using the files before they are deleted.
        self.shared.log.set_start(log_start);
        self.shared.files.close(|id| matches!(id, FileId::Segment(base) if base < log_start.0));
        (self.maintenance.segments_to_delete, self.maintenance.is_deleting_segments) = (segments, true);
    }

    /// Handles the end of a job that deletes the queues of topics. The job returns the `checkpoint` that is now on
    /// disk, whether or not the deletion succeeded.
    pub(crate) fn on_topics_deleted(&mut self, (checkpoint, result): (Checkpoint, Result<(), Error>)) {
        self.maintenance.is_job_running = false;
        self.maintenance.is_checkpoint_requested = true;
        self.maintenance.checkpoint = checkpoint;
        if let Err(error) = result {
            tracing::warn!(%error, "cannot delete the queues of a topic");
        }
    }

    /// Removes deleted queue files from the set of files to fsync.
    pub(crate) fn forget_deleted_files(&mut self) {
        self.maintenance
            .unsynced_files
            .retain(|(_, file_start), file| file.queue.first_file_start().is_none_or(|first| first <= *file_start));
    }
}

/// Returns whether at least `interval_millis` lie between `since` and `now`.
fn has_elapsed(now: Moment, since: Moment, interval_millis: i64) -> bool {
    now.since(since) >= interval_millis
}

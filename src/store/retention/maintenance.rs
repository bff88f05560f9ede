//! Work behind the log: memory into files, files made durable, old files deleted. One such job runs at a time.
//!
//! ```text
//!  units in memory --1 s if a queue has many--> files, page cache --60 s or 1 GiB of log--> synced, checkpoint ("settle")
//!  keys in memory --5 s or 256 Ki keys--------->
//!  survey of the disk --10 s--> retention decides --> delete
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::admission::{LOG_DISK, above_level};
use super::disk_limits::{LogDisk, PendingWork};
use super::disk_usage::{Backlog, Survey, SurveyStart};
use super::pins::{Needed, Pressure};
use super::policy;
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset, millis};
use crate::store::consume_queue::queue::{Queue, TailsDue};
use crate::store::consume_queue::table::QueueFile;
use crate::store::error::Error;
use crate::store::files::open_files::FileId;
use crate::store::index;
use crate::store::job::{Settle, TailsWritten, Work, WriteTails};
use crate::store::recovery::checkpoint::{Checkpoint, Ours};
use crate::store::replica::truncate::CutDone;
use crate::store::shared::{Shared, index_file_name};
use crate::store::store::{Event, Store};

/// Units in memory before dispatch waits for them to be written: 24 bytes each. From half of that on all tails are written,
/// long or not; forty thousand busy queues then have fifty units each.
pub(crate) const TAIL_UNITS_MAX: usize = 4 * 1024 * 1024;
/// So often the tails that are worth a write are written.
const TAIL_INTERVAL_MILLIS: i64 = 1_000;
/// Keys stay longer: their slots lie all over 20 MB of a file, and the more of them are written at a time, the more
/// share a page.
const INDEX_INTERVAL_MILLIS: i64 = 5_000;
/// The queues are made durable after so many bytes of log, because recovery reads them all again ...
const SETTLE_BYTES_MIN: i64 = 1 << 30;
/// ... but of many queues only when there are so many bytes for each, because each is a write and a page for the disk ...
const SETTLE_BYTES_PER_QUEUE: i64 = 64 << 10;
/// ... and at the latest then.
const SETTLE_BYTES_MAX: i64 = 4 << 30;
/// Looks at the disk that need no hour of `deleteWhen` after an operator has asked (Java: `MAX_MANUAL_DELETE_FILE_TIMES`).
const SURVEYS_BY_HAND: u32 = 20;
/// So often the disk is surveyed while it is full, or while a file waits for its pending work to be copied forward.
const URGENT_INTERVAL_MILLIS: i64 = 1_000;
/// After all files were copied forward once, copying rests for this many survey intervals.
const REST_SURVEYS: i64 = 60;

/// What is in memory, written but not durable, or to be deleted.
pub(crate) struct Upkeep {
    /// A job that writes or deletes queue and index files runs.
    pub(crate) running: bool,
    pub(crate) surveying: bool,
    /// Log files are chosen for deletion and not gone yet. A survey would count their space as used and delete more.
    pub(crate) is_deleting: bool,
    /// Units in memory.
    pub(crate) tail_units: usize,
    last_tails: Moment,
    last_index: Moment,
    last_settle: Moment,
    pub(super) last_survey: Option<Moment>,
    pub(crate) steps: policy::Steps,
    needed: Needed,
    /// The oldest record that the owner or the timer wheel needs, beside those of `backlog`.
    needed_from: Option<PhysicalOffset>,
    backlog: Backlog,
    /// How many of the queues created so far have their files, and how many will when the running settle is done.
    queues_on_disk: u64,
    queues_settling: u64,
    /// The log has said that the disk is too small for its files.
    has_warned_of_size: bool,
    /// Surveys left in which expired files go at any hour.
    surveys_by_hand: u32,
    /// An operator wants the queues freed of what points to deleted log files.
    queues_to_clean: bool,
    /// The checkpoint that is on disk.
    checkpoint: Checkpoint,
    pub(super) settle_wanted: bool,
    /// The disk is surveyed as soon as the queues are settled.
    survey_waits: bool,
    /// They could not be settled, for want of space.
    is_crammed: bool,
    /// The queues are settled once the log is durable up to here.
    settle_at: Option<Tally>,
    pub(crate) unsynced_files: BTreeMap<(u64, i64), QueueFile>,
    unsynced_index: BTreeSet<u64>,
    /// Queues whose files hold units that are gone; these must be erased before the checkpoint passes the record that made
    /// them go.
    pub(crate) shortened: Vec<Arc<Queue>>,
    /// Those that a job erases; kept until it has succeeded.
    shortening: Vec<Arc<Queue>>,
    pub(crate) topics_to_delete: Vec<String>,
    /// Ends of queues were told, by a broker whose log had gone so far.
    pub(crate) ends_to_keep: Option<PhysicalOffset>,
    segments_to_delete: Vec<i64>,
    /// A job makes this log file before it is needed.
    pub(crate) creating_segment: Option<i64>,
    /// A job looks through records for the numbers of their queues.
    pub(crate) counting: bool,
    /// A log file that could not be made ahead: left to the append that needs it.
    pub(crate) segment_failed: Option<i64>,
}

/// What all queues held when the log was dispatched up to a position.
#[derive(Clone, Copy, Debug)]
struct Tally {
    position: PhysicalOffset,
    messages: i64,
    /// Topics that had been removed by then: after another one the sum is wrong.
    removals: u64,
}

impl Upkeep {
    /// After recovery up to `end`, which wrote some files and did not sync them.
    pub(crate) fn new(
        shared: &Shared,
        checkpoint: Checkpoint,
        end: PhysicalOffset,
        now: Moment,
        unsynced_files: Vec<QueueFile>,
        unsynced_index: Vec<u64>,
    ) -> Upkeep {
        let tail_units = shared.queues.units_in_memory();
        let rebuilt = tail_units > 0 || !unsynced_files.is_empty();
        let mut upkeep = Upkeep {
            running: false,
            surveying: false,
            is_deleting: false,
            tail_units,
            last_tails: now,
            last_index: now,
            last_settle: now,
            last_survey: None,
            steps: policy::Steps::default(),
            needed: Needed::default(),
            needed_from: None,
            backlog: Backlog::default(),
            queues_on_disk: shared.queues.created().saturating_sub(shared.queues.dirty_max().unsigned_abs()),
            queues_settling: 0,
            has_warned_of_size: false,
            surveys_by_hand: 0,
            queues_to_clean: false,
            checkpoint,
            // What recovery read again should not be read a second time; queues that somebody deleted are read again although the
            // checkpoint says that they are durable.
            settle_wanted: checkpoint.queues_position < end || rebuilt,
            survey_waits: false,
            is_crammed: false,
            settle_at: None,
            unsynced_files: BTreeMap::new(),
            unsynced_index: unsynced_index.into_iter().collect(),
            shortened: Vec::new(),
            shortening: Vec::new(),
            topics_to_delete: Vec::new(),
            ends_to_keep: None,
            segments_to_delete: Vec::new(),
            creating_segment: None,
            counting: false,
            segment_failed: None,
        };
        upkeep.note_unsynced(unsynced_files.into_iter());
        upkeep
    }

    /// Has the queues settled, and the disk surveyed afterwards.
    pub(super) fn settle_and_survey(&mut self) {
        (self.settle_wanted, self.survey_waits) = (true, true);
    }

    fn shortening(&mut self) -> Vec<Arc<Queue>> {
        self.shortening.append(&mut self.shortened);
        self.shortening.sort_by_key(|queue| queue.serial);
        self.shortening.dedup_by_key(|queue| queue.serial);
        self.shortening.retain(|queue| !queue.is_deleted());
        self.shortening.clone()
    }

    /// The log ends before what was settled or written.
    pub(crate) fn cut_back(&mut self, done: &CutDone) {
        self.checkpoint = done.checkpoint;
        self.tail_units -= done.units;
        self.settle_at = None;
        self.settle_wanted = true;
        self.unsynced_files.retain(|(_, unit), file| file.queue.uses_file(*unit));
        self.unsynced_index.retain(|name| !done.index_deleted.contains(name));
        self.unsynced_index.extend(done.index_changed.iter());
        self.segment_failed = None;
    }

    /// The checkpoint that is on disk.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    /// Files that were written; whether one of them is new must not be forgotten before its folder is synced.
    fn note_unsynced(&mut self, files: impl Iterator<Item = QueueFile>) {
        for written in files {
            let known = self.unsynced_files.entry((written.queue.serial, written.file.unit));
            let file = known.or_insert_with(|| written.clone());
            file.file.is_new |= written.file.is_new;
        }
    }
}

impl Store {
    /// Deletes expired log files now and during the next looks at the disk, whatever the hour (code 329). What is not expired
    /// stays, as with retention itself.
    pub fn delete_expired(&mut self) {
        self.upkeep.surveys_by_hand = SURVEYS_BY_HAND;
        self.upkeep.last_survey = None;
    }

    /// The oldest record that the owner still needs: retention waits until it is copied forward ([`crate::store::View::expiring`]).
    pub fn need_from(&mut self, position: Option<PhysicalOffset>) {
        self.upkeep.needed_from = position.into_iter().chain(self.timers_need()).min();
    }

    /// Whether the next [`Store::jobs`] begins a survey, which wants [`Store::set_backlog`] first.
    #[must_use]
    pub fn is_survey_due(&self, now: Moment) -> bool {
        !self.stopping && self.survey_deadline().is_some_and(|at| now >= at)
    }

    /// Retention waits for this pending work as for [`Store::need_from`].
    pub fn set_backlog(&mut self, backlog: Backlog) {
        self.upkeep.backlog = backlog;
    }

    pub(crate) fn begin_survey(&mut self, now: Now) -> SurveyStart {
        (self.upkeep.surveying, self.upkeep.last_survey) = (true, Some(now.steady));
        // Should the survey fail, the next one waits for its interval.
        self.admission.bytes.survey_at = PhysicalOffset(i64::MAX);
        self.upkeep.steps.see(now, millis(self.shared.settings().retention.file_reserved));
        let (queues_on_disk, backlog) = (self.upkeep.queues_on_disk, self.upkeep.backlog.clone());
        SurveyStart { at: now.steady, written: self.written(), queues_on_disk, backlog }
    }

    /// Deletes the queue and index files all of whose entries point to deleted log files (code 306); retention does so only
    /// when it deletes log files itself. Unlike Java's, the newest file of a queue stays: without it the queue would count from
    /// 0 again, below the offsets of its consumers.
    pub fn clean_queues(&mut self) {
        self.upkeep.queues_to_clean = true;
    }

    /// The one job of upkeep that is due: deletions before writes, so that a topic made anew is not deleted again.
    pub(in crate::store) fn upkeep_work(&mut self, now: Now) -> Option<Work> {
        if self.upkeep.running {
            return None;
        }
        if !self.upkeep.topics_to_delete.is_empty() {
            let topics = std::mem::take(&mut self.upkeep.topics_to_delete);
            return Some(Work::DeleteTopics { topics, checkpoint: self.upkeep.checkpoint });
        }
        if let Some(work) = self.keep_ends() {
            return Some(work);
        }
        let first = self.shared.log.first();
        // The log does not wait for a file that is being made, but goes on in it and in later ones. Deleted before that job ends, it would come
        // back and stand alone before a hole.
        let is_being_made = self.upkeep.creating_segment.is_some_and(|base| base < first.0);
        if !self.upkeep.segments_to_delete.is_empty() && !is_being_made {
            let segments = std::mem::take(&mut self.upkeep.segments_to_delete);
            return Some(Work::Delete { segments, first });
        }
        if std::mem::take(&mut self.upkeep.queues_to_clean) {
            return Some(Work::CleanQueues { first });
        }
        let settle = self.upkeep.settle_at.is_some_and(|target| self.flush.flushed() >= target.position);
        if settle || self.tails_due(now.steady) {
            self.upkeep.last_tails = now.steady;
            return Some(Work::WriteTails(self.tails(now, settle)));
        }
        None
    }

    fn tails_due(&self, now: Moment) -> bool {
        let waited = is_over(now, self.upkeep.last_tails, TAIL_INTERVAL_MILLIS);
        waited && self.shared.queues.has_long() || self.is_crowded() || self.index_due(now)
    }

    fn is_crowded(&self) -> bool {
        self.upkeep.tail_units >= TAIL_UNITS_MAX / 2
    }

    fn index_due(&self, now: Moment) -> bool {
        let keys = self.shared.index.pending();
        let crowded = keys >= index::PENDING_KEYS_MAX / 2;
        keys > 0 && (crowded || is_over(now, self.upkeep.last_index, INDEX_INTERVAL_MILLIS))
    }

    fn settle_due(&self, now: Moment) -> bool {
        let unsettled = self.follow.dispatched() - self.upkeep.checkpoint.queues_position;
        let interval = millis(self.shared.settings().flush.consume_queue_thorough_interval);
        let due = self.is_much(unsettled) || is_over(now, self.upkeep.last_settle, interval);
        self.upkeep.settle_wanted || unsettled > 0 && due
    }

    fn is_much(&self, unsettled: i64) -> bool {
        let by_queues = || self.shared.queues.dirty_max().saturating_mul(SETTLE_BYTES_PER_QUEUE);
        unsettled >= SETTLE_BYTES_MAX || unsettled >= SETTLE_BYTES_MIN && unsettled >= by_queues()
    }

    /// The log must be durable as far as it is dispatched now before the checkpoint may say so. What is dispatched while that
    /// sync runs does not count, or a busy store would never come to it.
    pub(crate) fn plan_settle(&mut self, now: Moment) {
        if self.upkeep.settle_at.is_none() && self.settle_due(now) {
            self.upkeep.settle_at = Some(self.tally());
        }
        if self.upkeep.settle_at.is_some_and(|target| self.flush.flushed() < target.position) {
            self.flush.want();
        }
    }

    /// When [`Store::upkeep_work`] has something to do, as far as time decides.
    pub(crate) fn upkeep_deadline(&self) -> Option<Moment> {
        if self.upkeep.running {
            return None;
        }
        let tails = self.shared.queues.has_long().then(|| self.upkeep.last_tails.plus(TAIL_INTERVAL_MILLIS));
        let keys = self.shared.index.pending() > 0;
        let index = keys.then(|| self.upkeep.last_index.plus(INDEX_INTERVAL_MILLIS));
        let unsettled = self.follow.dispatched() > self.upkeep.checkpoint.queues_position;
        let interval = millis(self.shared.settings().flush.consume_queue_thorough_interval);
        let settle = unsettled.then(|| self.upkeep.last_settle.plus(interval));
        [tails, index, settle].into_iter().flatten().min()
    }

    /// Takes what is in memory, and with `settle` all that is to be synced.
    pub(in crate::store) fn tails(&mut self, now: Now, settle: bool) -> WriteTails {
        let all = settle || self.is_crowded();
        let queues = Some(if all { TailsDue::All } else { TailsDue::Long });
        // A checkpoint that leaves keys out would lose them in a crash.
        let index_name = (settle || self.index_due(now.steady)).then(|| index_file_name(now.wall));
        if index_name.is_some() {
            self.upkeep.last_index = now.steady;
        }
        let settle = settle.then(|| {
            self.upkeep.last_settle = now.steady;
            self.upkeep.settle_wanted = false;
            self.upkeep.queues_settling = self.shared.queues.created();
            let planned = self.upkeep.settle_at.take();
            Settle {
                // Copies: should the job fail, all of them are still to be synced.
                queue_files: self.upkeep.unsynced_files.values().cloned().collect(),
                index_files: self.upkeep.unsynced_index.iter().copied().collect(),
                shortened: self.upkeep.shortening(),
                checkpoint: self.checkpoint(planned),
            }
        });
        WriteTails { queues, index_name, settle }
    }

    fn tally(&self) -> Tally {
        let queues = &self.shared.queues;
        Tally { position: self.follow.dispatched(), messages: queues.messages(), removals: queues.removals() }
    }

    /// The checkpoint that holds once everything dispatched so far is durable.
    fn checkpoint(&self, planned: Option<Tally>) -> Checkpoint {
        // With ASYNC_FLUSH messages are dispatched before they are durable, so a busy store knows its sum only for where it had planned to settle.
        // Without a sum recovery would not notice a queue whose files are gone. All these positions are starts of records.
        let flushed = self.flush.flushed();
        let holds = |tally: &Tally| tally.position <= flushed && tally.removals == self.shared.queues.removals();
        let tally = if self.follow.dispatched() <= flushed { Some(self.tally()) } else { planned.filter(holds) };
        let position = tally.map_or(flushed, |tally| tally.position);
        // Of a log that was a group's and is none's now the old word stays: it has not lost what it had then.
        let confirmed = match self.shared.options.commits {
            Some(_) => self.flush.committed().min(self.flush.flushed()).0,
            None => self.upkeep.checkpoint.confirmed,
        };
        Checkpoint {
            confirmed,
            log_time: self.follow.newest_time(),
            queues_time: self.follow.newest_time(),
            queues_position: position,
            ours: Some(Ours { messages: tally.map(|tally| tally.messages) }),
            ..self.upkeep.checkpoint
        }
    }

    pub(crate) fn survey_deadline(&self) -> Option<Moment> {
        if self.upkeep.surveying || self.upkeep.is_deleting {
            return None;
        }
        if self.written() >= self.admission.bytes.survey_at {
            return Some(Moment(0));
        }
        let interval = millis(self.shared.settings().retention.clean_interval);
        let is_urgent = self.shared.expiring().is_some() || self.written() >= self.admission.bytes.sends_until;
        let interval = if is_urgent { interval.min(URGENT_INTERVAL_MILLIS) } else { interval };
        Some(self.upkeep.last_survey.map_or(Moment(0), |last| last.plus(interval)))
    }

    pub(in crate::store) fn tails_written(&mut self, written: TailsWritten, events: &mut Vec<Event>) {
        self.upkeep.running = false;
        self.upkeep.tail_units -= written.units;
        self.upkeep.note_unsynced(written.files.into_iter().filter(|file| !file.queue.is_deleted()));
        if let Some(index) = written.index {
            self.upkeep.unsynced_index.extend(index.touched.iter());
            self.shared.index.complete(index);
        }
        if let Some(checkpoint) = written.settled {
            self.upkeep.is_crammed = false;
            self.upkeep.queues_on_disk = self.upkeep.queues_settling;
            if std::mem::take(&mut self.upkeep.survey_waits) {
                self.upkeep.last_survey = None;
            }
            self.upkeep.checkpoint = checkpoint;
            self.upkeep.unsynced_files.clear();
            self.upkeep.unsynced_index.clear();
            self.upkeep.shortening.clear();
        }
        match written.failure {
            None => {}
            // The units stay in memory and are written when there is space again.
            Some(error) if error.is_disk_full() => {
                self.upkeep.is_crammed = true;
                self.set_disk_full(Some(error.to_string()), events);
            }
            Some(error) => self.fail(error, events),
        }
    }

    pub(crate) fn surveyed(&mut self, survey: &Survey, now: Millis, events: &mut Vec<Event>) {
        self.shared.set_disks(survey.disks);
        self.shared.blocks.rest();
        let settings = self.shared.settings();
        let retention = &settings.retention;
        let needed = self.flush.flushed().min(self.follow.dispatched());
        let needed = self.kept_from.map_or(needed, |kept| kept.min(needed));
        let written = self.shared.log.base_of(needed);
        let by_hand = self.upkeep.surveys_by_hand > 0;
        // A copy may have begun elsewhere since the look.
        let first = self.shared.log.first();
        let segments: Vec<_> = survey.segments.iter().copied().filter(|segment| segment.base >= first.0).collect();
        let now = (self.upkeep.steps.known(now), &self.upkeep.steps);
        let mut decision = policy::decide(retention, &segments, written, survey.disks, now, by_hand);
        let disk = self.log_disk(survey.disks.log, survey.start.written);
        let blocked_until = self.spare_needed(survey, &disk, &mut decision);
        let is_copying = self.is_worth_copying(blocked_until, &disk, survey.start.at);
        // The headroom may not hold the copies of another file before the emptied ones are gone.
        let has_room = !disk.is_exhausted() || decision.delete.is_empty();
        let expiring = blocked_until.filter(|_| is_copying && has_room);
        self.shared.expiring.store(expiring.unwrap_or_default().0, Ordering::Relaxed);
        // Finished work makes its old records deletable, which forced cleaning turns into free space.
        let frees_space = disk.is_leader && retention.clean_forcibly && !decision.are_queues_full();
        self.limit_bytes(disk.limits(match blocked_until {
            Some(_) if disk.is_leader && !is_copying => PendingWork::MustProceed,
            None if !frees_space => PendingWork::Waits,
            _ => PendingWork::Proceeds,
        }));
        self.limit_queues(survey.inodes, survey.start.queues_on_disk);
        // The log may have grown during the survey.
        let full = decision.full.or((self.written() >= self.admission.bytes.sends_until).then_some(LOG_DISK));
        self.upkeep.is_crammed &= full.is_some();
        self.set_disk_full(full.map(|disk| above_level(&self.shared, disk)), events);
        if !is_copying {
            self.upkeep.surveys_by_hand = self.upkeep.surveys_by_hand.saturating_sub(1);
        }
        self.delete_segments(decision.delete);
    }

    /// Takes the files with pending work out of the decision. Returns the end of the first of them.
    fn spare_needed(
        &mut self,
        survey: &Survey,
        disk: &LogDisk,
        decision: &mut policy::Decision,
    ) -> Option<PhysicalOffset> {
        // Delay levels have to be shorter than retention (docs/operations/retention.md), so only forced cleaning waits for them.
        let delayed = survey.delayed.filter(|_| decision.is_forced);
        let from = [self.upkeep.needed_from, survey.half_message, delayed].into_iter().flatten().min();
        if from.is_some() && disk.is_too_small() && !std::mem::replace(&mut self.upkeep.has_warned_of_size, true) {
            tracing::warn!(
                disk_bytes = disk.space.total,
                file_bytes = disk.file_bytes,
                "the space above diskSpaceWarningLevelRatio holds fewer than two commit log files, so pending messages \
                 may not be copied forward when the disk fills up; lower that ratio or use a larger disk"
            );
        }
        let is_short = decision.full.is_some() || decision.is_forced;
        let pressure = match disk.is_leader {
            true if decision.full.is_some() => Pressure::Full,
            false if is_short && (disk.is_exhausted() || decision.are_queues_full()) => Pressure::Exhausted,
            false if is_short => Pressure::Following,
            _ => Pressure::None,
        };
        self.upkeep.needed.set(from);
        self.upkeep.needed.spare(&mut decision.delete, self.shared.log.segment_bytes(), pressure, survey.start.at)
    }

    /// Whether a leader's owner is to copy the pending work below `blocked_until` forward.
    fn is_worth_copying(&mut self, blocked_until: Option<PhysicalOffset>, disk: &LogDisk, now: Moment) -> bool {
        let interval = millis(self.shared.settings().retention.clean_interval);
        // Without room for deliveries, only the next lap can free what the last ones have left behind.
        let rest = REST_SURVEYS * if disk.is_exhausted() { interval.min(URGENT_INTERVAL_MILLIS) } else { interval };
        let expiring = blocked_until.filter(|_| disk.is_leader);
        let (end, file_bytes) = (self.written(), self.shared.log.segment_bytes());
        self.upkeep.needed.is_worth_copying(expiring, end, file_bytes, (now, rest))
    }

    /// Deletes files of the log, as soon as nothing is lost with them.
    fn delete_segments(&mut self, wanted: Vec<i64>) {
        let settled = self.shared.log.base_of(self.upkeep.checkpoint.queues_position);
        let count = wanted.len();
        let segments = policy::spare(wanted, settled, self.upkeep.is_crammed);
        if segments.len() < count {
            self.upkeep.settle_and_survey();
        }
        let Some(last) = segments.last() else { return };
        let first = PhysicalOffset(last + self.shared.log.segment_bytes());
        // Readers stop at the new beginning before the first file goes.
        self.shared.log.set_first(first);
        self.shared.files.close(|id| matches!(id, FileId::Segment(base) if base < first.0));
        (self.upkeep.segments_to_delete, self.upkeep.is_deleting) = (segments, true);
    }

    /// Queues of deleted topics are gone from the disk, or not: the checkpoint that is there now, either way.
    pub(crate) fn topics_deleted(&mut self, (checkpoint, result): (Checkpoint, Result<(), Error>)) {
        self.upkeep.running = false;
        self.upkeep.settle_wanted = true;
        self.upkeep.checkpoint = checkpoint;
        if let Err(error) = result {
            tracing::warn!(%error, "cannot delete the queues of a topic");
        }
    }

    /// Files that are gone need no sync.
    pub(crate) fn forget_deleted_files(&mut self) {
        self.upkeep.unsynced_files.retain(|(_, unit), file| file.queue.first_file().is_none_or(|first| first <= *unit));
    }
}

/// Whether an interval has passed.
fn is_over(now: Moment, since: Moment, interval: i64) -> bool {
    now.since(since) >= interval
}

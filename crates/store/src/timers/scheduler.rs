//! Scheduling of the timer wheel's steps. A step is one job that adds a bounded number of new timer records to the
//! wheel (indexes them) and selects the timers that are due. The wheel is moved into each job, so it needs no locks.
//! The store keeps the status from the last step.
//!
//! A *progress record* is a commit log record that says which timers have been delivered. A Java broker, or a slave
//! that acts as master, delivers timers without writing one. *External progress* describes those deliveries.

use std::sync::Arc;

use mqcontainer_config::{StoreOptions, Timers};
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId};
use mqcontainer_protocol::topic_name::{TIMER_PROGRESS, WHEEL_TIMER};

use super::checkpoint::ExternalProgress;
use super::metrics::PublishedTimerState;
use super::wheel::dequeue::{DeliveryMode, DueBatch};
use super::wheel::{TimerRetentionPin, Wheel};
use crate::consume_queue::table::QueueTable;
use crate::disk_space::DiskStatus;
use crate::dispatch::dispatcher::Arrival;
use crate::error::Error;
use crate::files::open_files::OpenFiles;
use crate::options::Options;
use crate::read::LogReader;

/// New records trigger a step no sooner than this long after the previous step began, so that they are indexed in
/// batches.
const INDEXING_DELAY_MILLIS: i64 = 50;
/// The pause after a step that found the disk full.
const DISK_FULL_RETRY_MILLIS: i64 = 1_000;

/// The pause after a step that stopped at a record that awaits repair.
const REPAIR_RETRY_MILLIS: i64 = 200;

/// The store's view of the timer wheel between steps.
#[derive(Default)]
pub(crate) struct TimerScheduler {
    /// Whether timers are enabled and the commit log has had timer or progress records since the store was opened. No
    /// steps run until then.
    is_active: bool,
    /// Whether a step is running. The step holds the wheel meanwhile.
    pub(crate) is_running: bool,
    wheel: Option<Box<Wheel>>,
    status: WheelStatus,
    /// Whether timer or progress records have arrived since the last step began.
    has_new_records: bool,
    /// Whether the wheel's files are corrupt, so that the next step must rebuild them from the commit log.
    is_corrupt: bool,
    /// External progress that the next step must apply.
    external_progress: Option<ExternalProgress>,
    /// Whether the running step is applying external progress.
    is_applying_external_progress: bool,
    /// How the broker can deliver timers now. `None` while delivery is paused.
    delivery: Option<DeliveryMode>,
    /// The wall and monotonic time of the last `start_step_if_due` call.
    now: Now,
    step_started_at: Moment,
    /// No step starts before this time, which is set after a step found the disk full or a record that awaits repair.
    retry_at: Moment,
}

/// The wheel's state after its last step: when it next has work, and which part of the commit log it still needs.
#[derive(Clone, Copy, Default)]
struct WheelStatus {
    /// When the wheel next has work other than delivery, such as saving its state.
    next_maintenance: Option<Moment>,
    /// When the next timer may be due for delivery.
    next_due: Option<Millis>,
    /// Whether the wheel knows of deliveries that no progress record covers yet.
    has_unlogged_progress: bool,
    /// See [`Wheel::next_record_to_copy`].
    next_record_to_copy: Option<PhysicalOffset>,
    retention_pin: TimerRetentionPin,
}

impl TimerScheduler {
    pub(crate) fn new(options: &Options, queues: &QueueTable, published: &PublishedTimerState) -> TimerScheduler {
        let range = queues.get(WHEEL_TIMER, QueueId(0)).map(|queue| queue.range()).unwrap_or_default();
        let is_active = options.timers.is_some() && range.min < range.max;
        // Without timer records, no timer is pending at any time. With them, the first step sets the real value.
        published.set_delivered_until(Millis(if is_active { 0 } else { i64::MAX }));
        TimerScheduler { is_active, has_new_records: is_active, ..TimerScheduler::default() }
    }

    pub(crate) fn set_delivery(&mut self, delivery: Option<DeliveryMode>) {
        self.delivery = delivery;
    }

    pub(crate) fn add_external_progress(&mut self, external_progress: &ExternalProgress) {
        if self.is_active {
            self.external_progress.get_or_insert_default().merge(external_progress);
        }
    }

    pub(crate) fn has_unsaved_progress(&self) -> bool {
        self.external_progress.is_some() || self.is_applying_external_progress
    }

    pub(crate) fn on_arrivals(&mut self, options: &Options, arrivals: &[Arrival]) {
        let is_timer = |arrival: &Arrival| matches!(&*arrival.topic, WHEEL_TIMER | TIMER_PROGRESS);
        if arrivals.iter().any(is_timer) && options.timers.is_some() {
            (self.is_active, self.has_new_records) = (true, true);
        }
    }

    /// Returns the commit log offset from which retention must keep the log for the wheel. Returns `None` if the wheel
    /// needed no record at its last step and the timer topic has not grown since.
    pub(crate) fn retention_pin(&self, reader: LogReader<'_>) -> Option<PhysicalOffset> {
        let TimerRetentionPin { from: keep_from, max_offset_when_idle } = self.status.retention_pin;
        (self.is_active && max_offset_when_idle != Some(reader.queue_range(WHEEL_TIMER, QueueId(0)).max))
            .then_some(keep_from)
    }

    /// Returns when the next step must start, or `None` if a step is running or there is no work.
    pub(crate) fn deadline(&self, disk_status: &DiskStatus) -> Option<Moment> {
        let TimerScheduler { is_active: true, is_running: false, status, now, delivery, .. } = *self else {
            return None;
        };
        // Timers in a log file that retention wants to delete must be copied to the end of the log.
        let has_timers_in_expiring_file = status
            .next_record_to_copy
            .zip(disk_status.pending_deletion_end())
            .is_some_and(|(oldest, deletion_end)| oldest < deletion_end);
        let has_to_append =
            delivery == Some(DeliveryMode::Append) && (has_timers_in_expiring_file || status.has_unlogged_progress);
        let deadlines = [
            status.next_maintenance,
            self.has_new_records.then(|| self.step_started_at.plus(INDEXING_DELAY_MILLIS)),
            delivery.and(status.next_due).map(|due| now.steady.plus(due.since(now.wall).max(0))),
            (has_to_append || self.external_progress.is_some()).then_some(now.steady),
        ];
        deadlines.into_iter().flatten().min().map(|at| at.max(self.retry_at))
    }

    /// Starts the next wheel step if one is due, and returns it for a job to run.
    pub(crate) fn start_step_if_due(
        &mut self,
        options: &Options,
        disk_status: &DiskStatus,
        now: Now,
    ) -> Option<Box<TimerStep>> {
        self.now = now;
        self.deadline(disk_status).filter(|at| *at <= now.steady)?;
        (self.is_running, self.has_new_records, self.step_started_at) = (true, false, now.steady);
        self.take_step(options, now, self.delivery)
    }

    /// Builds a step and moves the wheel into it. Returns `None` if timers are disabled or the log has none.
    pub(crate) fn take_step(
        &mut self,
        options: &Options,
        now: Now,
        delivery: Option<DeliveryMode>,
    ) -> Option<Box<TimerStep>> {
        let options = options.timers.clone().filter(|_| self.is_active)?;
        let (wheel, external_progress, is_corrupt) =
            (self.wheel.take(), self.external_progress.take(), self.is_corrupt);
        self.is_applying_external_progress = external_progress.is_some();
        Some(Box::new(TimerStep { options, now, wheel, is_corrupt, external_progress, delivery }))
    }

    /// Takes the wheel back, and returns the timers that the broker must deliver. An error is one that stops the store.
    pub(crate) fn on_step_done(
        &mut self,
        reader: LogReader<'_>,
        TimerStepResult { step, result }: TimerStepResult,
    ) -> Result<Option<DueBatch>, Error> {
        // If the step failed before it applied the external progress, keep that progress for the next step.
        if let Some(external_progress) = &step.external_progress {
            self.add_external_progress(external_progress);
        }
        // If the step has opened the wheel, it has also replaced any corrupt files.
        self.is_corrupt &= step.wheel.is_none();
        (self.is_running, self.is_applying_external_progress, self.wheel) = (false, false, step.wheel);
        match result {
            Ok((status, due_batch)) => {
                self.status = status;
                if self.wheel.as_ref().is_some_and(|wheel| wheel.awaits_repair) {
                    self.has_new_records = true;
                    self.retry_at = self.now.steady.plus(REPAIR_RETRY_MILLIS);
                }
                // Discard a stale batch: another broker may have delivered its timers while the job ran.
                let progress_topic_end = reader.queue_range(TIMER_PROGRESS, QueueId(0)).max;
                let is_current = |due: &DueBatch| {
                    due.progress_topic_end == progress_topic_end
                        && self.external_progress.is_none()
                        && self.delivery == Some(due.delivery_mode)
                };
                Ok(due_batch.filter(is_current))
            }
            Err(error @ Error::TimerLogCorrupt { .. }) => {
                tracing::warn!(%error, "rebuilding the timer wheel from the commit log");
                reader.log.faults().count_rebuild();
                (self.wheel, self.is_corrupt, self.has_new_records) = (None, true, true);
                Ok(None)
            }
            Err(error) if error.is_disk_full() => {
                tracing::warn!(%error, "the disk is full; timer messages are delayed until space is freed");
                (self.has_new_records, self.retry_at) = (true, self.now.steady.plus(DISK_FULL_RETRY_MILLIS));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// What a step uses besides the wheel. The topics of the timers are never archived, so it reads only the log.
#[derive(Clone, Copy)]
pub(crate) struct WheelParts<'a> {
    pub(crate) store: &'a StoreOptions,
    pub(crate) files: &'a Arc<OpenFiles>,
    pub(crate) reader: LogReader<'a>,
    pub(crate) disk_status: &'a DiskStatus,
    pub(crate) published: &'a PublishedTimerState,
}

/// A job that runs one step of the timer wheel.
pub(crate) struct TimerStep {
    options: Timers,
    now: Now,
    wheel: Option<Box<Wheel>>,
    is_corrupt: bool,
    external_progress: Option<ExternalProgress>,
    delivery: Option<DeliveryMode>,
}

/// The result of a `TimerStep`, which also hands the wheel back.
pub(crate) struct TimerStepResult {
    step: TimerStep,
    result: Result<(WheelStatus, Option<DueBatch>), Error>,
}

impl TimerStep {
    pub(crate) fn run(mut self, parts: WheelParts<'_>, disk: &dyn Disk) -> TimerStepResult {
        TimerStepResult { result: self.try_run(parts, disk), step: self }
    }

    fn try_run(&mut self, parts: WheelParts<'_>, disk: &dyn Disk) -> Result<(WheelStatus, Option<DueBatch>), Error> {
        let WheelParts { store, files, reader, published, .. } = parts;
        if let Some(wheel) = self.wheel.take_if(|wheel| wheel.lacks_repaired_timer(reader)) {
            tracing::info!("rebuilding the timer wheel from the commit log, because a skipped timer has been repaired");
            self.is_corrupt = true;
            self.external_progress
                .get_or_insert_default()
                .merge(&ExternalProgress { escaped: wheel.escaped, ..ExternalProgress::default() });
        }
        let wheel = match &mut self.wheel {
            Some(wheel) => wheel,
            empty_slot => empty_slot.insert(Box::new(Wheel::open(
                store,
                files,
                reader.queues,
                disk,
                self.options.clone(),
                self.is_corrupt,
            )?)),
        };
        if let Some(external_progress) = self.external_progress.take() {
            wheel.apply_external_progress(reader, external_progress);
        }
        let has_more_work = wheel.advance(reader, self.now.wall)?;
        // As a slave, this broker may have skipped timers that only a master can deliver. `DeliveryMode::Append` means
        // that it is now the master, so it reopens the wheel to deliver them. The new wheel inherits `escaped`, the set
        // of timers that were already forwarded to other masters, so that those are not delivered twice.
        if self.delivery == Some(DeliveryMode::Append) && wheel.reclaim_timers_left_to_master(reader, disk)? {
            self.external_progress = self
                .wheel
                .take()
                .map(|wheel| ExternalProgress { escaped: wheel.escaped, ..ExternalProgress::default() });
            return self.try_run(parts, disk);
        }
        published.set_delivered_until(wheel.delivered_until());
        let due_batch = match select_due_timers(wheel, parts, self.now.wall, self.delivery) {
            // Timers are delivered in order, so the later ones wait too. The wheel is still saved.
            Err(error) if error.is_awaiting_repair() => {
                wheel.awaits_repair = true;
                None
            }
            due_batch => due_batch?,
        };
        wheel.save_and_publish_if_due(reader, published, disk, self.now)?;
        // Newly due timers cannot be delivered while timer records wait to be flushed or committed. In that case,
        // postpone `next_due` briefly, because the next step would otherwise start at once and find nothing to do.
        let next_due_min = if wheel.awaits_confirmation(reader) {
            self.now.wall.plus(INDEXING_DELAY_MILLIS)
        } else {
            Millis(i64::MIN)
        };
        let status = WheelStatus {
            next_maintenance: if has_more_work { Some(self.now.steady) } else { wheel.next_maintenance(self.now) },
            next_due: wheel.next_due().map(|due| due.max(next_due_min)),
            has_unlogged_progress: wheel.has_unlogged_progress(),
            next_record_to_copy: wheel.next_record_to_copy(reader),
            retention_pin: wheel.retention_pin,
        };
        Ok((status, due_batch))
    }

    /// Runs the final step at shutdown. If it fails, the next start catches up from the log.
    pub(crate) fn close(mut self, parts: WheelParts<'_>, disk: &dyn Disk) {
        let step_result = self.try_run(parts, disk);
        let closed = step_result
            .and_then(|_| self.wheel.map_or(Ok(()), |mut wheel| wheel.close(parts.reader, disk, self.now.wall)));
        if let Err(error) = closed {
            tracing::warn!(%error, "cannot save the timer wheel; the next start restores it from the commit log");
        }
    }
}

fn select_due_timers(
    wheel: &mut Wheel,
    parts: WheelParts<'_>,
    now: Millis,
    delivery: Option<DeliveryMode>,
) -> Result<Option<DueBatch>, Error> {
    if delivery.is_some() {
        wheel.recover_partial_batch(parts.reader)?;
    }
    wheel.drop_finished_scans();
    delivery.map_or(Ok(None), |delivery| wheel.next_due_batch(parts.reader, parts.disk_status, now, delivery))
}

//! The steps of a follower's truncation: the request, the optional quarantine, and the job (`replica/truncate.rs`).

use std::path::PathBuf;

use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

use super::{Event, Store};
use crate::append::writer::Writer;
use crate::error::{AppendError, Error};
use crate::job::Work;
use crate::replica::quarantine::{self, Quarantine, QuarantineKind};
use crate::replica::truncate::TruncationResult;
use crate::timers::TimerScheduler;

/// The state of an unfinished truncation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Truncation {
    /// Waiting for running jobs to finish. If `quarantine` is set, the discarded records are copied first.
    Requested { to: PhysicalOffset, quarantine: Option<Quarantine> },
    /// The records to discard are being copied.
    Quarantining { to: PhysicalOffset },
    /// The job that truncates the files is running.
    Running,
}

impl Store {
    /// Durably truncates a replica's log to `to`, or to the start of the record that contains `to`, together with the
    /// consume queues and the index. The work runs as a job once the running jobs have finished, and
    /// [`Event::Truncated`] reports the new end. Until then, appends are rejected and no records are added to the
    /// consume queues.
    ///
    /// # Errors
    /// The store is not following a master or has failed; another truncation is in progress; `to` is outside the log;
    /// or the truncation would remove committed records, which only Controller mode allows (`may_truncate_committed`).
    pub fn truncate(&mut self, to: PhysicalOffset) -> Result<(), AppendError> {
        self.request_truncation(to, None)
    }

    /// Like [`Store::truncate`], but first copies the discarded records to a quarantine directory, whose path is
    /// returned. If the copy fails, [`Event::QuarantineFailed`] is emitted and the log is unchanged.
    ///
    /// # Errors
    /// The same as for [`Store::truncate`].
    pub fn quarantine_and_truncate(
        &mut self,
        to: PhysicalOffset,
        kind: QuarantineKind,
        now: Millis,
    ) -> Result<PathBuf, AppendError> {
        let dir = quarantine::quarantine_dir(&self.shared.options.store.root, to, kind, now);
        self.request_truncation(to, Some(Quarantine { dir: dir.clone(), kind }))?;
        Ok(dir)
    }

    /// Creates the resync marker, so that the next start quarantines the whole store. Blocks on disk I/O.
    ///
    /// # Errors
    /// The marker cannot be written.
    pub fn request_resync(&self) -> Result<(), Error> {
        let marker = self.shared.options.store.resync_marker();
        self.shared.files.disk().replace(&marker, b"", None).map_err(Error::io("write", &marker))
    }

    fn request_truncation(&mut self, to: PhysicalOffset, quarantine: Option<Quarantine>) -> Result<(), AppendError> {
        if let Some(reason) = self.write_failure() {
            return Err(AppendError::StoreFailed(reason.to_owned()));
        }
        if self.is_leading() {
            return Err(AppendError::NotFollowing);
        }
        if self.is_truncating() {
            return Err(AppendError::Busy);
        }
        let committed = self.committed();
        if (0..committed.0).contains(&to.0) && !self.shared.options.may_truncate_committed {
            // A restart takes the commit offset from the checkpoint, and must refuse this truncation too.
            if self.maintenance.checkpoint().confirm_offset < committed.0 {
                self.maintenance.request_new_checkpoint();
            }
            return Err(AppendError::TruncateBelowCommitted { to, committed });
        }
        let (first, end) = (self.shared.log.start(), self.written());
        if to < first || to > end {
            return Err(AppendError::TruncateOutOfRange { to, first, end });
        }
        self.reset_replication_stream();
        self.truncation = Some(Truncation::Requested { to, quarantine });
        Ok(())
    }

    pub(super) fn is_truncating(&self) -> bool {
        self.truncation.is_some()
    }

    /// Returns the next job of a requested truncation (the quarantine copy or the truncation itself) and marks it as
    /// running. Returns `None` while another job is running. No other job starts until the truncation is done.
    pub(super) fn start_truncation_work(&mut self) -> Option<Work> {
        if !self.is_idle() {
            return None;
        }
        let Some(Truncation::Requested { to, quarantine }) = &mut self.truncation else { return None };
        let to = *to;
        if let Some(quarantine) = quarantine.take() {
            self.truncation = Some(Truncation::Quarantining { to });
            return Some(Work::Quarantine { from: to, quarantine });
        }
        self.truncation = Some(Truncation::Running);
        Some(Work::Truncate { to, checkpoint: self.maintenance.checkpoint() })
    }

    /// Handles the result of the quarantine copy. If it failed, the truncation is cancelled.
    pub(super) fn on_quarantined(&mut self, result: Result<(), Error>, events: &mut Vec<Event>) {
        let Some(Truncation::Quarantining { to }) = self.truncation else { return };
        self.truncation = result.is_ok().then_some(Truncation::Requested { to, quarantine: None });
        events.extend(result.err().map(Event::QuarantineFailed));
    }

    /// Returns the store times of the first record at or after `from` and of the newest record, or `None` if there is
    /// no such record. Callers use this to judge the age of the data that a truncation at `from` would discard. To be
    /// safe, an unreadable first record gets time 0 and so counts as old. Blocks on disk I/O.
    #[must_use]
    pub fn store_time_range_from(&self, from: PhysicalOffset) -> Option<(Millis, Millis)> {
        let first = self.shared.log.first_store_time(from, self.written())?;
        Some((first, self.reput.newest_time().max(first)))
    }

    /// Updates the store's in-memory positions after a truncation has finished.
    pub(super) fn on_truncated(&mut self, result: &TruncationResult, events: &mut Vec<Event>) {
        // The queue max offsets that the master reported earlier are now outdated. Clearing `reported_ends_position`
        // makes the broker fetch them again.
        (self.truncation, self.reported_ends_position) = (None, None);
        // Records that were already dispatched are gone, so the timer state may refer to them and must be reset.
        if result.end < self.reput.dispatched() {
            self.timers = TimerScheduler::new(&self.shared.options, &self.shared.queues, &self.shared.timers);
        }
        self.writer = Writer::new(&self.shared.log, result.end);
        // In Controller mode, even committed records may have been removed.
        if self.shared.options.may_truncate_committed {
            self.flush.lower_commit_offset(result.end);
        }
        self.flush.truncate(result.end);
        self.reput.truncate(result.end);
        self.maintenance.truncate(result);
        self.reset_replication_stream();
        events.push(Event::Truncated(result.end));
    }
}

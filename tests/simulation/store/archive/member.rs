//! One replica: its disk, and while it runs, its store and the store's jobs.

use std::sync::Arc;

use mqcontainer_env::{ObjectDirectory, ObjectStore};
use mqcontainer_protocol::ids::{Now, PhysicalOffset};
use mqcontainer_store::{ARCHIVE_DIR, Event, Job, JobDone, Store, View};

use super::network::Connection;
use crate::disk::{FileSnapshot, SimDisk};
use crate::store::world::path;

/// The number of rounds of jobs after which a store is assumed to be in an endless loop.
pub const ROUNDS_MAX: usize = 200;

pub struct Member {
    pub disk: SimDisk,
    pub disk_id: u64,
    pub process: Option<Process>,
    /// Where the log may start to differ from the leader's.
    pub diverges_at: Option<PhysicalOffset>,
    /// The start of the log when the member last ran, or `None` if the log was empty.
    pub log_start: Option<PhysicalOffset>,
    pub was_wiped: bool,
    /// Whether a truncation or a power failure may have taken the last message of a queue out of the log.
    pub has_lost_records: bool,
    pub has_died_in_step: bool,
    /// The wall clock time before which the member does not restart.
    pub down_until: i64,
    /// The time before which the member replicates nothing.
    pub lags_until: i64,
    /// The time before which the member's step neither starts nor reports its result.
    pub step_waits_until: i64,
    /// By how much the member's wall clock is wrong.
    pub clock_error: i64,
    pub has_had_wrong_clock: bool,
    /// By how much its monotonic clock has jumped, which only a bug lets it do.
    pub steady_error: i64,
    /// The contents of the archive's disk while that is not mounted.
    pub unmounted_archive: Option<FileSnapshot>,
}

pub struct Process {
    pub store: Store,
    pub connection: Connection,
    pub has_bucket: bool,
    /// The jobs other than the archive's step.
    pub jobs: Vec<Job>,
    pub step: Step,
}

/// The progress of the archive's step.
#[derive(Default)]
pub enum Step {
    #[default]
    None,
    Waiting(Job),
    Running,
    Done(JobDone),
}

impl Member {
    pub fn new(disk_id: u64) -> Member {
        Member {
            disk: SimDisk::new(disk_id),
            disk_id,
            process: None,
            diverges_at: None,
            log_start: None,
            was_wiped: false,
            has_lost_records: false,
            has_died_in_step: false,
            down_until: 0,
            lags_until: 0,
            step_waits_until: 0,
            clock_error: 0,
            has_had_wrong_clock: false,
            steady_error: 0,
            unmounted_archive: None,
        }
    }

    pub fn local_time(&self, now: Now) -> Now {
        Now { wall: now.wall.plus(self.clock_error), steady: now.steady.plus(self.steady_error) }
    }

    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().unwrap()
    }

    pub fn store(&mut self) -> &mut Store {
        &mut self.process().store
    }

    pub fn view(&self) -> View {
        self.process.as_ref().unwrap().store.view().with_archive_reads()
    }

    pub fn archive_directory(&self) -> ObjectDirectory {
        ObjectDirectory::new(Arc::new(self.disk.clone()), path(ARCHIVE_DIR))
    }

    pub fn has_local_data(&self) -> bool {
        !self.archive_directory().list("data").unwrap().is_empty()
    }

    pub fn is_in_step(&self) -> bool {
        self.process.as_ref().is_some_and(|process| matches!(process.step, Step::Running))
    }

    /// Returns whether the member runs and its log is a prefix of the history.
    pub fn has_matching_log(&self) -> bool {
        self.process.is_some() && self.diverges_at.is_none()
    }

    pub fn is_incomplete(&self) -> bool {
        self.view().archive_status().is_some_and(|status| status.is_incomplete)
    }

    /// Dispatches, and collects the jobs that are due.
    pub fn poll(&mut self, now: Now) {
        self.disk.set_now(now.wall.0);
        let now = self.local_time(now);
        let diverges_at = self.diverges_at;
        let process = self.process();
        // A replica that has deleted the point of divergence must be wiped, which the simulation does separately.
        process.store.retain_from(diverges_at);
        process.store.reput(&mut Vec::new());
        for job in process.store.take_due_jobs(now) {
            if job.is_archive_step() {
                assert!(matches!(process.step, Step::None), "a store has started two steps");
                process.step = Step::Waiting(job);
            } else {
                process.jobs.push(job);
            }
        }
    }

    pub fn run_job(&mut self, index: usize, now: Now) {
        let job = self.process().jobs.remove(index);
        let done = job.run(&self.disk);
        self.complete(done, now);
    }

    pub fn complete(&mut self, done: JobDone, now: Now) {
        let diverges_at = self.diverges_at;
        self.store().retain_from(diverges_at);
        let now = self.local_time(now);
        for event in self.store().complete(done, now.wall) {
            if let Event::Truncated(end) = event {
                self.diverges_at.take_if(|position| end <= *position);
            }
        }
        assert_eq!(self.store().write_failure(), None);
        self.note_log_start();
    }

    pub fn note_log_start(&mut self) {
        let (start, end) = self.view().log_range();
        self.log_start = (end.0 > 0).then_some(start);
    }

    /// Runs jobs until none is due. The archive's step is left alone.
    pub fn finish_jobs(&mut self, now: Now) {
        for _ in 0..ROUNDS_MAX {
            self.poll(now);
            if self.process().jobs.is_empty() {
                return;
            }
            while !self.process().jobs.is_empty() {
                self.run_job(0, now);
            }
        }
        panic!("the store never becomes idle");
    }

    pub fn stop(&mut self, now: Now) {
        self.store().begin_drain();
        match std::mem::take(&mut self.process().step) {
            Step::Waiting(job) => self.complete(job.run(&self.disk.clone()), now),
            Step::Done(done) => self.complete(done, now),
            Step::None | Step::Running => {}
        }
        self.finish_jobs(now);
        assert!(self.store().is_drained(), "the store must drain");
        let local_time = self.local_time(now);
        let job = self.store().create_final_job(local_time);
        self.complete(job.run(&self.disk.clone()), now);
    }
}

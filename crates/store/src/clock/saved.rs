//! The store's [`Clock`], and the file `trustedTime` that carries it over a restart.
//!
//! The file may be missing or outdated. Without it, the newest record shows when the store was last open, and an outdated
//! one only makes the downtime seem longer.

use std::io::ErrorKind;
use std::path::Path;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, Now, PhysicalOffset};
use parking_lot::Mutex;

use super::Clock;
use crate::files::file_names;

/// The name of the file in the store's root. It holds JSON followed by its CRC-32.
const TRUSTED_TIME_FILE: &str = file_names::TRUSTED_TIME;
/// How far the wall clock moves before the file is written again.
const SAVE_INTERVAL_MILLIS: i64 = 3_600_000;
/// The same while running time is counted, of which a restart loses at most this much.
const COUNTING_SAVE_INTERVAL_MILLIS: i64 = 60_000;

#[derive(Default)]
pub(crate) struct SavedClock(Mutex<State>);

#[derive(Default)]
struct State {
    clock: Clock,
    /// The time that the next start would find.
    saved_wall: Millis,
    /// The date of the newest dispatched record at the last observation.
    newest_record: Millis,
    /// Whether the last disk usage check has kept a file only because of the clock's doubt.
    holds_back_files: bool,
}

impl SavedClock {
    /// Returns the clock as of its last observation.
    pub(crate) fn get(&self) -> Clock {
        self.0.lock().clock.clone()
    }

    /// Returns the clock as of `now`, including a step that the store has not observed yet.
    pub(crate) fn as_of(&self, now: Now, log_end: PhysicalOffset) -> Clock {
        let mut clock = self.get();
        clock.observe(now, log_end);
        clock
    }

    /// Compares the clock with the time at which the store was last open. `newest_record` is the date of the last
    /// record before `dispatched`. Blocks on I/O.
    pub(crate) fn start(
        &self,
        disk: &dyn Disk,
        root: &Path,
        now: Now,
        newest_record: Millis,
        dispatched: PhysicalOffset,
        log_end: PhysicalOffset,
    ) {
        let has_dated_record = newest_record.0 > 0;
        let known = read(disk, root).or_else(|| has_dated_record.then(|| Clock::at(newest_record)));
        // The store that `archive restore` creates has a history, but nothing that dates it.
        let is_undated = known.is_none() && dispatched.0 > 0;
        let mut clock = known.unwrap_or_else(|| Clock::at(now.wall));
        let saved_wall = if is_undated { Millis(0) } else { clock.wall() };
        let step_millis = clock.start(now, log_end);
        if is_undated {
            clock.observe_master(Millis(0));
        }
        step_millis.into_iter().for_each(|millis| report_step(&clock, millis));
        *self.0.lock() = State { clock, saved_wall, newest_record, holds_back_files: false };
        // The first new record would replace the evidence of the step.
        if step_millis.is_some() || is_undated {
            self.save_if_due(disk, root);
        }
    }

    /// Notes a step of the clock, and the date of the newest record from the master. Returns whether the clock has
    /// stepped so far that the file must be saved soon.
    pub(crate) fn observe(&self, now: Now, log_end: PhysicalOffset, newest_record: Millis, is_following: bool) -> bool {
        let mut state = self.0.lock();
        let step_millis = state.clock.observe(now, log_end);
        step_millis.into_iter().for_each(|millis| report_step(&state.clock, millis));
        if std::mem::replace(&mut state.newest_record, newest_record) != newest_record && is_following {
            state.clock.observe_master(newest_record);
        }
        step_millis.is_some()
    }

    /// Writes the file if the wall clock has moved far enough, which includes every large step. Blocks on I/O.
    pub(crate) fn save_if_due(&self, disk: &dyn Disk, root: &Path) {
        let clock = {
            let mut state = self.0.lock();
            let interval = if state.clock.is_counting() { COUNTING_SAVE_INTERVAL_MILLIS } else { SAVE_INTERVAL_MILLIS };
            if state.clock.wall().since(state.saved_wall).abs() < interval {
                return;
            }
            state.saved_wall = state.clock.wall();
            state.clock.clone()
        };
        let written = serde_json::to_vec(&clock).map_err(std::io::Error::from).and_then(|mut content| {
            content.extend(crc32fast::hash(&content).to_be_bytes());
            disk.replace(&root.join(TRUSTED_TIME_FILE), &content, None)
        });
        if let Err(error) = written {
            tracing::warn!(%error, "cannot write the file {TRUSTED_TIME_FILE}; after a restart, messages may expire a day late");
        }
    }

    pub(crate) fn truncate(&self, end: PhysicalOffset) {
        self.0.lock().clock.truncate(end);
    }

    pub(crate) fn holds_back_files(&self) -> bool {
        self.0.lock().holds_back_files
    }

    pub(crate) fn set_holds_back_files(&self, holds_back_files: bool) {
        self.0.lock().holds_back_files = holds_back_files;
    }
}

fn read(disk: &dyn Disk, root: &Path) -> Option<Clock> {
    let content = match disk.read(&root.join(TRUSTED_TIME_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        result => result.unwrap_or_default(),
    };
    let checked =
        content.split_last_chunk().filter(|(json, checksum)| crc32fast::hash(json).to_be_bytes() == **checksum);
    let clock = checked.and_then(|(json, _)| serde_json::from_slice(json).ok());
    if clock.is_none() {
        tracing::warn!(
            "cannot read the file {TRUSTED_TIME_FILE}; the clock is compared with the newest message instead"
        );
    }
    clock
}

fn report_step(clock: &Clock, millis: i64) {
    let hours = millis / 3_600_000;
    if millis > 0 && clock.doubt().is_some() {
        tracing::warn!(
            hours,
            "the clock is far ahead of the last time that the store knows, so that gap does not count towards the age \
             of messages for at least a day; correct the clock unless the broker was really stopped for that long"
        );
    } else {
        tracing::warn!(
            hours,
            "the clock has moved by more than a day, which expires no message early; check that it is right now"
        );
    }
}

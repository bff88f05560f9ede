//! `config/timercheck`, and what brokers tell each other of it (code 60).
//!
//! Both begin with Java's seven numbers, and Java reads no further. In the file a checksum covers those too, so a start sees whether Java has had
//! the store since.

use std::path::PathBuf;

use bytes::{Buf, BufMut};

use super::delivery_gaps::Remarks;
use super::progress::{Progress, Tick};
use super::timer_log;
use super::unit::{Place, Unit};
use crate::env::Disk;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::body::timer::TimerCheckpoint;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::topic_name::WHEEL_TIMER;
use crate::store::error::Error;
use crate::store::shared::Shared;

/// Java's length of the file.
const FILE_BYTES: usize = 4096;

/// Timers that were delivered without a record of it in this log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// By Java, or by this slave.
    pub(super) progress: Progress,
    /// By another slave of ours.
    pub(super) escaped: Escaped,
    /// Java's count of changes; none of what this broker has delivered itself.
    pub(super) version: Option<DataVersion>,
    /// Java has delivered the slots before.
    pub(super) last_read: Millis,
}

/// How far a slave of ours has come that acted for its master. It has left some timers out, so the master goes through all of them again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Escaped {
    progress: Progress,
    /// Its copy of the timer topic begins here.
    first: QueueOffset,
}

impl Escaped {
    /// Of this broker's own time as a slave.
    pub(super) fn own(progress: Progress) -> Escaped {
        Escaped { progress, first: QueueOffset(0) }
    }

    pub(super) fn covers(&self, unit: &Unit) -> bool {
        unit.offset >= self.first && self.progress.covers(unit.tick, unit.offset)
    }

    /// Adds what another slave says of the timers below `end`.
    pub(super) fn merge(&mut self, other: &Escaped, end: QueueOffset) {
        if !self.progress.includes(&other.progress) {
            self.progress.merge(&other.progress);
            self.progress.limit(end);
            self.first = self.first.max(other.first);
        }
    }
}

impl From<Progress> for Heard {
    /// Other masters have stored these for this slave.
    fn from(progress: Progress) -> Heard {
        Heard { progress, ..Heard::default() }
    }
}

impl Heard {
    /// Of another broker's answer to code 60; none when it is no checkpoint.
    #[must_use]
    pub fn decode(body: &[u8]) -> Option<Heard> {
        let (java, mut ours) = TimerCheckpoint::decode(body)?;
        let mut heard = Heard { version: Some(java.version), ..Heard::default() };
        match ours.try_get_i64() {
            Ok(first) => heard.escaped = Escaped { progress: Progress::decode(ours)?, first: QueueOffset(first) },
            Err(_) => (heard.progress, heard.last_read) = (progress_of(&java), java.last_read),
        }
        Some(heard)
    }

    pub(super) fn merge(&mut self, other: &Heard) {
        self.progress.merge(&other.progress);
        self.escaped.merge(&other.escaped, QueueOffset(i64::MAX));
        self.version = self.version.max(other.version);
        self.last_read = self.last_read.max(other.last_read);
    }
}

/// Java has delivered the slots before its time, as far as it had indexed the timer topic.
fn progress_of(java: &TimerCheckpoint) -> Progress {
    let mut progress = Progress::default();
    progress.raise(Tick::ALL.start..Tick::new(java.last_read, false), QueueOffset(java.master_queue_offset));
    progress
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Checkpoint {
    pub(super) java: TimerCheckpoint,
    /// The timer log is made of the records that begin below this.
    pub(super) position: PhysicalOffset,
    /// The oldest unit that is not done with.
    pub(super) oldest: Place,
    /// `mappedFileSizeTimerLog` and `timerPrecisionMs` of the timer log; zeros when that is not to be used.
    pub(super) form: [i64; 2],
    pub(super) heard: Progress,
    /// The checksum of the snapshot that belongs to this timer log.
    pub(super) snapshot: u32,
    pub(super) remarks: Remarks,
}

impl Checkpoint {
    pub(super) fn load(shared: &Shared, disk: &dyn Disk) -> Result<Checkpoint, Error> {
        let path = path(shared);
        let bytes = if disk.exists(&path) { disk.read(&path).map_err(Error::io("read", &path))? } else { Vec::new() };
        Ok(Checkpoint::decode(&bytes).unwrap_or_else(|| {
            let java = TimerCheckpoint::decode(&bytes).unwrap_or_default().0;
            Checkpoint { java, heard: progress_of(&java), ..Checkpoint::default() }.without_log(shared)
        }))
    }

    fn decode(bytes: &[u8]) -> Option<Checkpoint> {
        let (java, mut ours) = TimerCheckpoint::decode(bytes)?;
        let mut number = || ours.try_get_i64().ok();
        let (position, oldest, form, len) =
            (PhysicalOffset(number()?), Place(number()?), [number()?, number()?], number()?);
        let (heard, mut rest) = ours.split_at_checked(usize::try_from(len).ok()?)?;
        let is_ours = crc32fast::hash(&bytes[..bytes.len() - rest.len()]) == rest.try_get_u32().ok()?;
        let snapshot = rest.try_get_u32().unwrap_or_default();
        let remarks = Remarks::decode(rest).unwrap_or_default();
        is_ours.then_some(Checkpoint {
            java,
            position,
            oldest,
            form,
            heard: Progress::decode(heard)?,
            snapshot,
            remarks,
        })
    }

    pub(super) fn save(&self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        let (mut bytes, heard) = (self.java.encode(), self.heard.encode());
        let numbers = [self.position.0, self.oldest.0, self.form[0], self.form[1], heard.len() as i64];
        bytes.extend(numbers.into_iter().flat_map(i64::to_be_bytes).chain(heard));
        bytes.put_u32(crc32fast::hash(&bytes));
        bytes.put_u32(self.snapshot);
        bytes.extend(self.remarks.encode());
        bytes.resize(bytes.len().max(FILE_BYTES), 0);
        let (path, dir) = (path(shared), shared.options.store.config_dir());
        disk.create_dir(&dir).and_then(|()| disk.replace(&path, &bytes, None)).map_err(Error::io("write", &path))
    }

    /// What holds when the timer log is to be made anew.
    pub(super) fn without_log(mut self, shared: &Shared) -> Checkpoint {
        let end = shared.queues.get(WHEEL_TIMER, QueueId(0)).map(|queue| queue.range().max).unwrap_or_default();
        self.heard.limit(end);
        self.remarks.escaped.limit(end);
        let java = TimerCheckpoint { log_flushed: 0, queue_offset: 0, master_queue_offset: 0, ..self.java };
        Checkpoint { java, heard: self.heard, remarks: self.remarks, ..Checkpoint::default() }
    }

    /// The answer to code 60 of a broker whose timer topic begins with `first`. Brokers of ours learn the rest from the log, and only
    /// together with the messages.
    pub(super) fn answer(&self, first: QueueOffset) -> Vec<u8> {
        let mut java = self.java;
        // A Java master knows no exceptions. With a version below its own it goes on where it was.
        if self.remarks.has_gaps() {
            java.version.state_version = -1;
        }
        [java.encode(), first.0.to_be_bytes().into(), self.heard.encode()].concat()
    }
}

/// The commit log ends at `end`, after a cut or a recovery: a timer log that is made of more is given up.
pub(in crate::store) fn cut_back(shared: &Shared, disk: &dyn Disk, end: PhysicalOffset) -> Result<(), Error> {
    let checkpoint = Checkpoint::load(shared, disk)?;
    // An import brings Java's checkpoint without the timer log, and Java must not believe it then.
    let is_imported =
        checkpoint.heard != Progress::default() && !disk.exists(&shared.options.store.root.join(timer_log::FOLDER));
    if checkpoint.position > end || is_imported { checkpoint.without_log(shared).save(shared, disk) } else { Ok(()) }
}

fn path(shared: &Shared) -> PathBuf {
    shared.options.store.config_dir().join("timercheck")
}

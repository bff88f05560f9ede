//! `config/timercheck`, and what brokers tell each other of it (code 60).
//!
//! Both begin with Java's seven numbers, and Java reads no further. In the file a checksum covers those too, so a start sees whether Java has had
//! the store since.

use std::path::PathBuf;

use bytes::{Buf, BufMut};

use super::delivery_gaps::ProgressExceptions;
use super::progress::{Tick, TimerProgress};
use super::timer_log;
use super::unit::{TimerLogOffset, TimerUnit};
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
pub struct ExternalProgress {
    /// By Java, or by this slave.
    pub(super) progress: TimerProgress,
    /// By another slave of ours.
    pub(super) escaped: EscapedProgress,
    /// Java's count of changes; none of what this broker has delivered itself.
    pub(super) version: Option<DataVersion>,
    /// Java has delivered the slots before.
    pub(super) last_read: Millis,
}

/// How far a slave of ours has come that acted for its master. It has left some timers out, so the master goes through all of them again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EscapedProgress {
    progress: TimerProgress,
    /// Its copy of the timer topic begins here.
    min_offset: QueueOffset,
}

impl EscapedProgress {
    /// Of this broker's own time as a slave.
    pub(super) fn local(progress: TimerProgress) -> EscapedProgress {
        EscapedProgress { progress, min_offset: QueueOffset(0) }
    }

    pub(super) fn covers(&self, unit: &TimerUnit) -> bool {
        unit.offset >= self.min_offset && self.progress.covers(unit.tick, unit.offset)
    }

    /// Adds what another slave says of the timers below `end`.
    pub(super) fn merge(&mut self, other: &EscapedProgress, end: QueueOffset) {
        if !self.progress.includes(&other.progress) {
            self.progress.merge(&other.progress);
            self.progress.limit(end);
            self.min_offset = self.min_offset.max(other.min_offset);
        }
    }
}

impl From<TimerProgress> for ExternalProgress {
    /// Other masters have stored these for this slave.
    fn from(progress: TimerProgress) -> ExternalProgress {
        ExternalProgress { progress, ..ExternalProgress::default() }
    }
}

impl ExternalProgress {
    /// Of another broker's answer to code 60; none when it is no checkpoint.
    #[must_use]
    pub fn decode(body: &[u8]) -> Option<ExternalProgress> {
        let (java, mut extension) = TimerCheckpoint::decode(body)?;
        let mut external = ExternalProgress { version: Some(java.version), ..ExternalProgress::default() };
        match extension.try_get_i64() {
            Ok(first) => {
                external.escaped =
                    EscapedProgress { progress: TimerProgress::decode(extension)?, min_offset: QueueOffset(first) }
            }
            Err(_) => (external.progress, external.last_read) = (java_progress(&java), java.last_read),
        }
        Some(external)
    }

    pub(super) fn merge(&mut self, other: &ExternalProgress) {
        self.progress.merge(&other.progress);
        self.escaped.merge(&other.escaped, QueueOffset(i64::MAX));
        self.version = self.version.max(other.version);
        self.last_read = self.last_read.max(other.last_read);
    }
}

/// Java has delivered the slots before its time, as far as it had indexed the timer topic.
fn java_progress(java: &TimerCheckpoint) -> TimerProgress {
    let mut progress = TimerProgress::default();
    progress.raise(Tick::ALL.start..Tick::new(java.last_read, false), QueueOffset(java.master_queue_offset));
    progress
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TimerCheckpointFile {
    pub(super) java: TimerCheckpoint,
    /// The timer log is made of the records that begin below this.
    pub(super) position: PhysicalOffset,
    /// The oldest unit that is not done with.
    pub(super) oldest: TimerLogOffset,
    /// `mappedFileSizeTimerLog` and `timerPrecisionMs` of the timer log; zeros when that is not to be used.
    pub(super) format: [i64; 2],
    pub(super) external: TimerProgress,
    /// The checksum of the snapshot that belongs to this timer log.
    pub(super) snapshot_checksum: u32,
    pub(super) exceptions: ProgressExceptions,
}

impl TimerCheckpointFile {
    pub(super) fn load(shared: &Shared, disk: &dyn Disk) -> Result<TimerCheckpointFile, Error> {
        let path = path(shared);
        let bytes = if disk.exists(&path) { disk.read(&path).map_err(Error::io("read", &path))? } else { Vec::new() };
        Ok(TimerCheckpointFile::decode(&bytes).unwrap_or_else(|| {
            let java = TimerCheckpoint::decode(&bytes).unwrap_or_default().0;
            TimerCheckpointFile { java, external: java_progress(&java), ..TimerCheckpointFile::default() }
                .without_log(shared)
        }))
    }

    fn decode(bytes: &[u8]) -> Option<TimerCheckpointFile> {
        let (java, mut extension) = TimerCheckpoint::decode(bytes)?;
        let mut next_i64 = || extension.try_get_i64().ok();
        let (position, oldest, format, len) =
            (PhysicalOffset(next_i64()?), TimerLogOffset(next_i64()?), [next_i64()?, next_i64()?], next_i64()?);
        let (external, mut rest) = extension.split_at_checked(usize::try_from(len).ok()?)?;
        let is_valid = crc32fast::hash(&bytes[..bytes.len() - rest.len()]) == rest.try_get_u32().ok()?;
        let snapshot = rest.try_get_u32().unwrap_or_default();
        let exceptions = ProgressExceptions::decode(rest).unwrap_or_default();
        is_valid.then_some(TimerCheckpointFile {
            java,
            position,
            oldest,
            format,
            external: TimerProgress::decode(external)?,
            snapshot_checksum: snapshot,
            exceptions,
        })
    }

    pub(super) fn save(&self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        let (mut bytes, external) = (self.java.encode(), self.external.encode());
        let fields = [self.position.0, self.oldest.0, self.format[0], self.format[1], external.len() as i64];
        bytes.extend(fields.into_iter().flat_map(i64::to_be_bytes).chain(external));
        bytes.put_u32(crc32fast::hash(&bytes));
        bytes.put_u32(self.snapshot_checksum);
        bytes.extend(self.exceptions.encode());
        bytes.resize(bytes.len().max(FILE_BYTES), 0);
        let (path, dir) = (path(shared), shared.options.store.config_dir());
        disk.create_dir(&dir).and_then(|()| disk.replace(&path, &bytes, None)).map_err(Error::io("write", &path))
    }

    /// What holds when the timer log is to be made anew.
    pub(super) fn without_log(mut self, shared: &Shared) -> TimerCheckpointFile {
        let end = shared.queues.get(WHEEL_TIMER, QueueId(0)).map(|queue| queue.range().max).unwrap_or_default();
        self.external.limit(end);
        self.exceptions.escaped.limit(end);
        let java = TimerCheckpoint { log_flushed: 0, queue_offset: 0, master_queue_offset: 0, ..self.java };
        TimerCheckpointFile {
            java,
            external: self.external,
            exceptions: self.exceptions,
            ..TimerCheckpointFile::default()
        }
    }

    /// The answer to code 60 of a broker whose timer topic begins with `first`. Brokers of ours learn the rest from the log, and only
    /// together with the messages.
    pub(super) fn encode_response(&self, min_offset: QueueOffset) -> Vec<u8> {
        let mut java = self.java;
        // A Java master knows no exceptions. With a version below its own it goes on where it was.
        if self.exceptions.has_gaps() {
            java.version.state_version = -1;
        }
        [java.encode(), min_offset.0.to_be_bytes().into(), self.external.encode()].concat()
    }
}

/// The commit log ends at `end`, after a cut or a recovery: a timer log that is made of more is given up.
pub(in crate::store) fn truncate(shared: &Shared, disk: &dyn Disk, end: PhysicalOffset) -> Result<(), Error> {
    let checkpoint = TimerCheckpointFile::load(shared, disk)?;
    // An import brings Java's checkpoint without the timer log, and Java must not believe it then.
    let is_imported = checkpoint.external != TimerProgress::default()
        && !disk.exists(&shared.options.store.root.join(timer_log::DIR_NAME));
    if checkpoint.position > end || is_imported { checkpoint.without_log(shared).save(shared, disk) } else { Ok(()) }
}

fn path(shared: &Shared) -> PathBuf {
    shared.options.store.config_dir().join("timercheck")
}

//! The timer checkpoint: the file `config/timercheck`, and the form that brokers exchange (`GET_TIMER_CHECK_POINT`,
//! request code 60).
//!
//! Both begin with Java's seven fields, and Java reads no further. In the file, mqcontainer adds a checksum that also
//! covers those fields, so that the store detects at startup whether a Java broker has rewritten them since mqcontainer
//! saved the file.
//!
//! This file uses the following terms:
//!
//! - *Progress* is the set of timers that need no further delivery. *External progress* covers the timers whose
//!   delivery is not recorded in this commit log.
//! - A slave that is acting master *escapes* due timers, which means that it sends them to other masters.
//! - The timer topic holds the timer messages, and the timer log indexes them with one entry (a *unit*) each.
//! - A *slot* groups the timers that are due in the same interval, and a *tick* is one half of a slot.

use std::path::PathBuf;

use bytes::{Buf, BufMut};
use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::body::data_version::DataVersion;
use mqcontainer_protocol::body::timer::TimerCheckpoint;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::WHEEL_TIMER;

use super::delivery_gaps::InexactProgressRanges;
use super::progress::{Tick, TimerProgress};
use super::timer_log;
use super::unit::{TimerLogOffset, TimerUnit};
use crate::consume_queue::table::QueueTable;
use crate::error::Error;
use crate::files::faults::read_if_exists;

/// Length of the file as Java creates it.
const FILE_BYTES: usize = 4096;

/// Timers whose delivery is not recorded in this broker's commit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExternalProgress {
    /// Timers delivered by a Java broker, or by this broker as a slave.
    pub(super) progress: TimerProgress,
    /// Timers that another mqcontainer slave delivered or skipped while it was acting master.
    pub(super) escaped: EscapedProgress,
    /// The data version in the other broker's checkpoint; `None` for timers that this broker delivered itself.
    pub(super) version: Option<DataVersion>,
    /// The time before which a Java broker has delivered all slots.
    pub(super) java_delivered_until: Millis,
}

/// Delivery progress of an mqcontainer slave that was acting master. Such a slave skips the timers that only its master
/// can deliver, namely those that POP consumption uses internally, but still counts them as done. The master therefore
/// rescans all timers that this progress covers, and delivers the skipped ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EscapedProgress {
    progress: TimerProgress,
    /// The min offset of the timer topic on that slave.
    min_offset: QueueOffset,
}

impl EscapedProgress {
    /// Wraps the progress that this broker made while it was a slave.
    pub(super) fn local(progress: TimerProgress) -> EscapedProgress {
        EscapedProgress { progress, min_offset: QueueOffset(0) }
    }

    /// Returns whether the slave has processed this timer.
    pub(super) fn covers(&self, unit: &TimerUnit) -> bool {
        unit.queue_offset >= self.min_offset && self.progress.is_done(unit.tick, unit.queue_offset)
    }

    /// Merges another slave's progress, limited to queue offsets below `end`.
    pub(super) fn merge(&mut self, other: &EscapedProgress, end: QueueOffset) {
        if !self.progress.includes(&other.progress) {
            self.progress.merge(&other.progress);
            self.progress.cap_offsets_at(end);
            self.min_offset = self.min_offset.max(other.min_offset);
        }
    }
}

impl From<TimerProgress> for ExternalProgress {
    /// Wraps the progress of timers that this slave has escaped to other masters.
    fn from(progress: TimerProgress) -> ExternalProgress {
        ExternalProgress { progress, ..ExternalProgress::default() }
    }
}

impl ExternalProgress {
    /// Parses another broker's response to GET_TIMER_CHECK_POINT. Returns `None` if it is not a checkpoint.
    #[must_use]
    pub fn decode(body: &[u8]) -> Option<ExternalProgress> {
        let (java, mut extension) = TimerCheckpoint::decode(body)?;
        let mut external = ExternalProgress { version: Some(java.version), ..ExternalProgress::default() };
        // Only an mqcontainer broker sends more bytes after Java's fields.
        match extension.try_get_i64() {
            Ok(min_offset) => {
                external.escaped =
                    EscapedProgress { progress: TimerProgress::decode(extension)?, min_offset: QueueOffset(min_offset) }
            }
            Err(_) => (external.progress, external.java_delivered_until) = (java_progress(&java), java.last_read),
        }
        Some(external)
    }

    pub(super) fn merge(&mut self, other: &ExternalProgress) {
        self.progress.merge(&other.progress);
        self.escaped.merge(&other.escaped, QueueOffset(i64::MAX));
        self.version = self.version.max(other.version);
        self.java_delivered_until = self.java_delivered_until.max(other.java_delivered_until);
    }
}

/// Converts a Java checkpoint to progress: Java has delivered the slots before the time `last_read`, but only those
/// timers that it had read from the timer topic (up to `master_queue_offset`).
fn java_progress(java: &TimerCheckpoint) -> TimerProgress {
    let mut progress = TimerProgress::default();
    let is_second_half = false;
    let first_undelivered_tick = Tick::new(java.last_read, is_second_half);
    progress.mark_done_below(Tick::ALL.start..first_undelivered_tick, QueueOffset(java.master_queue_offset));
    progress
}

/// The content of `config/timercheck`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TimerCheckpointFile {
    /// The fields that Java reads and writes.
    pub(super) java: TimerCheckpoint,
    /// The timer log was built from records that start below this commit log position.
    pub(super) commit_log_end: PhysicalOffset,
    /// Position of the oldest timer log unit whose timer is still pending.
    pub(super) oldest_pending: TimerLogOffset,
    /// `mappedFileSizeTimerLog` and `timerPrecisionMs` of the timer log; zeros if the timer log must be rebuilt.
    pub(super) timer_log_format: [i64; 2],
    /// The timers whose delivery is not recorded in the commit log.
    pub(super) external_progress: TimerProgress,
    /// The checksum of the snapshot of the wheel's slots (`config/timerslots`) that belongs to this timer log.
    pub(super) snapshot_checksum: u32,
    /// The time ranges in which the progress is inaccurate, for example because it counts skipped timers as delivered.
    pub(super) inexact_ranges: InexactProgressRanges,
}

impl TimerCheckpointFile {
    /// Loads the file. If it is missing, corrupt or was last written by Java, the progress is taken from Java's fields
    /// and the timer log must be rebuilt.
    pub(super) fn load(
        store: &StoreOptions,
        queues: &QueueTable,
        disk: &dyn Disk,
    ) -> Result<TimerCheckpointFile, Error> {
        let path = path(store);
        let bytes = read_if_exists(disk, &path)?.unwrap_or_default();
        Ok(TimerCheckpointFile::decode(&bytes).unwrap_or_else(|| {
            let java = TimerCheckpoint::decode(&bytes).unwrap_or_default().0;
            TimerCheckpointFile { java, external_progress: java_progress(&java), ..TimerCheckpointFile::default() }
                .without_timer_log(queues)
        }))
    }

    fn decode(bytes: &[u8]) -> Option<TimerCheckpointFile> {
        let (java, mut extension) = TimerCheckpoint::decode(bytes)?;
        let mut next_i64 = || extension.try_get_i64().ok();
        let (commit_log_end, oldest_pending, timer_log_format, len) =
            (PhysicalOffset(next_i64()?), TimerLogOffset(next_i64()?), [next_i64()?, next_i64()?], next_i64()?);
        let (external_progress, mut rest) = extension.split_at_checked(usize::try_from(len).ok()?)?;
        let is_valid = crc32fast::hash(&bytes[..bytes.len() - rest.len()]) == rest.try_get_u32().ok()?;
        let snapshot_checksum = rest.try_get_u32().unwrap_or_default();
        let inexact_ranges = InexactProgressRanges::decode(rest).unwrap_or_default();
        is_valid.then_some(TimerCheckpointFile {
            java,
            commit_log_end,
            oldest_pending,
            timer_log_format,
            external_progress: TimerProgress::decode(external_progress)?,
            snapshot_checksum,
            inexact_ranges,
        })
    }

    pub(super) fn save(&self, store: &StoreOptions, disk: &dyn Disk) -> Result<(), Error> {
        let (mut bytes, external_progress) = (self.java.encode(), self.external_progress.encode());
        let fields = [
            self.commit_log_end.0,
            self.oldest_pending.0,
            self.timer_log_format[0],
            self.timer_log_format[1],
            external_progress.len() as i64,
        ];
        bytes.extend(fields.into_iter().flat_map(i64::to_be_bytes).chain(external_progress));
        bytes.put_u32(crc32fast::hash(&bytes));
        bytes.put_u32(self.snapshot_checksum);
        bytes.extend(self.inexact_ranges.encode());
        bytes.resize(bytes.len().max(FILE_BYTES), 0);
        let (path, dir) = (path(store), store.config_dir());
        disk.create_dir(&dir).and_then(|()| disk.replace(&path, &bytes, None)).map_err(Error::io("write", &path))
    }

    /// Returns the checkpoint to use when the timer log has to be rebuilt.
    pub(super) fn without_timer_log(mut self, queues: &QueueTable) -> TimerCheckpointFile {
        let end = queue_end(queues);
        self.external_progress.cap_offsets_at(end);
        self.inexact_ranges.processed_as_acting_master.cap_offsets_at(end);
        let java = TimerCheckpoint { log_flushed: 0, queue_offset: 0, master_queue_offset: 0, ..self.java };
        TimerCheckpointFile {
            java,
            external_progress: self.external_progress,
            inexact_ranges: self.inexact_ranges,
            ..TimerCheckpointFile::default()
        }
    }

    /// Encodes the response to GET_TIMER_CHECK_POINT for a broker whose timer topic starts at `min_offset`. It carries
    /// only external progress: mqcontainer brokers learn of all other deliveries by replicating the commit log.
    pub(super) fn encode_response(&self, min_offset: QueueOffset) -> Vec<u8> {
        let mut java = self.java;
        // A Java master cannot represent delivery gaps, the time ranges in which this slave has not delivered every
        // timer. If there are gaps, send a data version below the master's own, so that the master ignores this
        // checkpoint and continues from its own progress.
        if self.inexact_ranges.has_gaps() {
            java.version.state_version = -1;
        }
        [java.encode(), min_offset.0.to_be_bytes().into(), self.external_progress.encode()].concat()
    }
}

/// Invalidates the timer log if it was built from records beyond `end`, the end of the commit log after a truncation or
/// recovery. Also resets a checkpoint that was imported or restored without its timer log.
pub(crate) fn invalidate_timer_log_if_stale(
    store: &StoreOptions,
    queues: &QueueTable,
    disk: &dyn Disk,
    end: PhysicalOffset,
) -> Result<(), Error> {
    let checkpoint = TimerCheckpointFile::load(store, queues, disk)?;
    // `import` and `restore` copy the timer checkpoint but not the timer log. Reset such a checkpoint, so that neither
    // the wheel nor a Java broker that later opens this store relies on positions in the missing timer log.
    let is_used = checkpoint.external_progress != TimerProgress::default() || checkpoint.java.log_flushed > 0;
    let lacks_timer_log = is_used && !disk.exists(&store.root.join(timer_log::DIR_NAME));
    if checkpoint.commit_log_end > end || lacks_timer_log || is_java_checkpoint_beyond_queue(store, queues, disk)? {
        checkpoint.without_timer_log(queues).save(store, disk)
    } else {
        Ok(())
    }
}

/// Loading limits such a checkpoint only in memory, which no longer works once new timers have arrived.
fn is_java_checkpoint_beyond_queue(store: &StoreOptions, queues: &QueueTable, disk: &dyn Disk) -> Result<bool, Error> {
    let bytes = read_if_exists(disk, &path(store))?.unwrap_or_default();
    let is_beyond =
        TimerCheckpoint::decode(&bytes).is_some_and(|(java, _)| java.master_queue_offset > queue_end(queues).0);
    Ok(is_beyond && TimerCheckpointFile::decode(&bytes).is_none())
}

fn queue_end(queues: &QueueTable) -> QueueOffset {
    queues.get(WHEEL_TIMER, QueueId(0)).map(|queue| queue.range().max).unwrap_or_default()
}

fn path(store: &StoreOptions) -> PathBuf {
    store.config_dir().join("timercheck")
}

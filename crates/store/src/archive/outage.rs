//! The reads that have failed. Each is reported until it succeeds, or until its object is no longer needed. The step
//! repeats them, so that a report ends even if no consumer tries again.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::ops::Range;

use bytes::Bytes;
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::ids::Moment;
use parking_lot::Mutex;

use super::format::is_damage;
use super::format::names::{Part, UploadName};

/// The number of failed reads that are remembered. A further one replaces the oldest.
const FAILED_READS_MAX: usize = 256;

/// The number of objects in a row that must go unanswered before the backend, and not an object, gets the blame.
const UNANSWERED_OBJECTS_MIN: usize = 2;

/// A range of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) upload: UploadName,
    pub(super) part: Part,
    pub(super) bytes: Range<u64>,
}

impl Extent {
    pub(super) fn object(&self) -> String {
        self.upload.path_of(self.part)
    }
}

#[derive(Clone)]
struct FailedRead {
    extent: Extent,
    cause: Cause,
}

#[derive(Clone)]
enum Cause {
    /// The backend has failed with this message.
    Error(String),
    /// The backend has returned corrupt bytes, which had this checksum. An audit does not see that.
    Corrupt { checksum: u32 },
}

impl FailedRead {
    fn error(&self) -> Option<&String> {
        match &self.cause {
            Cause::Error(message) => Some(message),
            Cause::Corrupt { .. } => None,
        }
    }
}

/// The failed reads of one archive. It lets only one of them be retried at a time, and while the backend is unreachable
/// also only one other read. The rest fail at once. A bucket that hangs therefore holds two threads, and not the
/// response memory of the connections that also read from the log.
#[derive(Default)]
pub(super) struct Outage {
    state: Mutex<State>,
    retry_permit: Mutex<()>,
    probe_permit: Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The one that has failed last is at the back.
    reads: VecDeque<FailedRead>,
    /// The number of objects that have begun to go unanswered since the backend last returned data.
    unanswered_objects: usize,
    repeated_at: Option<Moment>,
}

impl State {
    fn reason(&self) -> Option<String> {
        self.reads.iter().rev().find_map(FailedRead::error).cloned()
    }

    fn is_unreachable(&self) -> bool {
        self.unanswered_objects >= UNANSWERED_OBJECTS_MIN
    }

    fn add(&mut self, extent: Extent, cause: Cause) {
        self.reads.retain(|read| read.extent != extent);
        if self.reads.len() == FAILED_READS_MAX {
            self.reads.pop_front();
        }
        self.reads.push_back(FailedRead { extent, cause });
    }

    /// Notes the result of a read. Damage ends an error, because the archive reports it separately.
    fn note(&mut self, extent: &Extent, result: &io::Result<Bytes>) {
        let Some(error) = result.as_ref().err().filter(|error| !is_damage(error)) else {
            self.unanswered_objects = 0;
            self.reads.retain(|read| read.extent != *extent || read.error().is_none());
            return;
        };
        let is_known = self.reads.iter().any(|it| it.extent.upload == extent.upload && it.extent.part == extent.part);
        if !is_known && matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::NotConnected) {
            self.unanswered_objects += 1;
        }
        self.add(extent.clone(), Cause::Error(format!("cannot read {error}")));
    }
}

impl Outage {
    /// Returns the latest error of the reads that still fail.
    pub(super) fn reason(&self) -> Option<String> {
        self.state.lock().reason()
    }

    /// Returns whether further reads would probably also wait for their time limits.
    pub(super) fn is_unreachable(&self) -> bool {
        self.state.lock().is_unreachable()
    }

    /// Returns the objects in which reads have found corruption that is still there.
    pub(super) fn corrupt_objects(&self) -> BTreeSet<String> {
        self.state.lock().reads.iter().filter(|read| read.error().is_none()).map(|read| read.extent.object()).collect()
    }

    pub(super) fn note_corruption(&self, extent: Extent, bytes: &[u8]) {
        let checksum = crc32fast::hash(bytes);
        self.state.lock().add(extent, Cause::Corrupt { checksum });
    }

    /// Runs `read`, which reads `extent`, unless it would probably fail and another such read is running.
    pub(super) fn attempt(&self, extent: &Extent, read: impl FnOnce() -> io::Result<Bytes>) -> io::Result<Bytes> {
        let state = self.state.lock();
        let own_error = state.reads.iter().filter(|read| read.extent == *extent).find_map(FailedRead::error);
        let _permit = if let Some(error) = own_error {
            Some(self.retry_permit.try_lock().ok_or_else(|| io::Error::other(error.clone()))?)
        } else if let Some(reason) = state.reason().filter(|_| state.is_unreachable()) {
            Some(self.probe_permit.try_lock().ok_or_else(|| io::Error::other(reason))?)
        } else {
            None
        };
        drop(state);
        let result = read();
        let mut state = self.state.lock();
        let had_failed = state.reason().is_some();
        state.note(extent, &result);
        let new_reason = state.reason().filter(|_| !had_failed);
        drop(state);
        if let Some(error) = new_reason.filter(|_| result.as_ref().is_err_and(|it| it.kind() != ErrorKind::Interrupted))
        {
            tracing::error!(
                error,
                "a read from the archive has failed, so its consumers wait; {} reports this until the read \
                 works again",
                Advice::status()
            );
        }
        result
    }

    /// Returns whether the last repetition is at least `pause_millis` ago, and if so notes that the next one starts now.
    pub(super) fn start_repeat_if_due(&self, now: Moment, pause_millis: i64) -> bool {
        let mut state = self.state.lock();
        let is_due = state.repeated_at.is_none_or(|at| now.since(at) >= pause_millis);
        if is_due {
            state.repeated_at = Some(now);
        }
        is_due
    }

    /// Forgets the reads that are not needed or now succeed. It stops at the first that fails again, because each could
    /// take its whole time limit. That one becomes the last in line.
    pub(super) fn repeat(&self, is_needed: impl Fn(&Extent) -> bool, read: impl Fn(&Extent) -> io::Result<Bytes>) {
        let reads = self.state.lock().reads.clone();
        let (needed, needless): (Vec<_>, Vec<_>) = reads.into_iter().partition(|failed| is_needed(&failed.extent));
        self.state.lock().reads.retain(|failed| needless.iter().all(|other| other.extent != failed.extent));
        for FailedRead { extent, cause } in needed {
            let result = read(&extent);
            let mut state = self.state.lock();
            match (&cause, &result) {
                (Cause::Corrupt { checksum }, Ok(bytes)) if crc32fast::hash(bytes) == *checksum => {}
                (Cause::Corrupt { .. }, Err(_)) => {}
                (Cause::Error(_), Err(error)) if !is_damage(error) => return state.note(&extent, &result),
                _ => {
                    state.note(&extent, &result);
                    state.reads.retain(|failed| failed.extent != extent);
                    continue;
                }
            }
            return state.add(extent, cause);
        }
        self.state.lock().unanswered_objects = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(object: u32) -> Extent {
        Extent { upload: UploadName::first_of(0), part: Part::Data(object), bytes: 0..1 }
    }

    fn succeed() -> io::Result<Bytes> {
        Ok(Bytes::from_static(b"x"))
    }

    fn time_out() -> io::Result<Bytes> {
        Err(ErrorKind::TimedOut.into())
    }

    /// Returns whether `inner` can be read while a read of `outer` hangs.
    fn is_read_during(outage: &Outage, outer: u32, inner: u32) -> bool {
        let mut is_read = false;
        let hang = || {
            is_read = outage.attempt(&extent(inner), succeed).is_ok();
            time_out()
        };
        outage.attempt(&extent(outer), hang).unwrap_err();
        is_read
    }

    #[test]
    fn one_object_that_hangs_holds_one_thread_and_stops_no_other_read() {
        let outage = Outage::default();
        for _ in 0..3 {
            outage.attempt(&extent(0), time_out).unwrap_err();
        }
        assert!(!outage.is_unreachable());
        assert!(!is_read_during(&outage, 0, 0));
        assert!(is_read_during(&outage, 0, 1));
        assert!(outage.reason().is_some());
        outage.attempt(&extent(0), succeed).unwrap();
        assert_eq!(outage.reason(), None);
    }

    #[test]
    fn a_backend_that_hangs_gets_one_new_read_at_a_time_until_it_answers() {
        let outage = Outage::default();
        (0..2).for_each(|object| drop(outage.attempt(&extent(object), time_out)));
        assert!(!is_read_during(&outage, 2, 3));
        assert!(is_read_during(&outage, 0, 3));
        assert!(is_read_during(&outage, 4, 5));
    }

    #[test]
    fn a_read_that_keeps_failing_does_not_keep_the_others_reported() {
        let outage = Outage::default();
        (0..3).for_each(|object| drop(outage.attempt(&extent(object), time_out)));
        for _ in 0..2 {
            outage.repeat(|it| *it != extent(2), |it| if *it == extent(1) { succeed() } else { time_out() });
        }
        assert_eq!(outage.state.lock().reads.iter().map(|read| read.extent.clone()).collect::<Vec<_>>(), [extent(0)]);
    }

    #[test]
    fn corruption_is_reported_until_the_bytes_change() {
        let outage = Outage::default();
        outage.note_corruption(extent(0), b"x");
        outage.attempt(&extent(0), succeed).unwrap();
        outage.repeat(|_| true, |_| succeed());
        outage.repeat(|_| true, |_| time_out());
        assert_eq!(outage.corrupt_objects(), [extent(0).object()].into());
        outage.repeat(|_| true, |_| Ok(Bytes::from_static(b"y")));
        assert!(outage.corrupt_objects().is_empty());
    }

    #[test]
    fn the_number_of_remembered_reads_is_limited() {
        let outage = Outage::default();
        (0..2 * FAILED_READS_MAX as u32).for_each(|object| drop(outage.attempt(&extent(object), time_out)));
        assert_eq!(outage.state.lock().reads.len(), FAILED_READS_MAX);
    }
}

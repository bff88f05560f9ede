//! Tracking of whether a changing value is saved in its file. Allows one write at a time and retries failed writes.

use mqcontainer_protocol::ids::Moment;

/// Delay before a failed write is retried.
const RETRY_MILLIS: i64 = 1_000;

/// The save state of one value.
#[derive(Clone, Debug)]
pub struct SaveTracker<T> {
    /// The content of the file, or `None` if it is unknown. It is unknown during a write, and after a failed write
    /// because that may still have replaced the file.
    saved: Option<T>,
    /// The value that is being written, if a write is in progress.
    writing: Option<T>,
    retry_at: Option<Moment>,
}

impl<T: Clone + Default + PartialEq> Default for SaveTracker<T> {
    fn default() -> SaveTracker<T> {
        SaveTracker::new(T::default())
    }
}

impl<T: Clone + PartialEq> SaveTracker<T> {
    /// Creates a tracker for a file that currently holds `saved`.
    pub fn new(saved: T) -> SaveTracker<T> {
        SaveTracker { saved: Some(saved), writing: None, retry_at: None }
    }

    /// Returns whether the file is known to hold `value`.
    pub(crate) fn is_saved(&self, value: &T) -> bool {
        self.saved.as_ref() == Some(value)
    }

    /// Returns whether `value` should be written now. If so, the write counts as in progress, and the caller must
    /// perform it and then call [`SaveTracker::on_write_finished`].
    pub fn begin_write(&mut self, now: Moment, value: &T) -> bool {
        let should_write = self.writing.is_none() && !self.is_saved(value) && self.retry_at.is_none_or(|at| at <= now);
        if should_write {
            (self.saved, self.writing, self.retry_at) = (None, Some(value.clone()), None);
        }
        should_write
    }

    /// Records the result of the write.
    pub fn on_write_finished(&mut self, now: Moment, succeeded: bool) {
        if let Some(written) = self.writing.take().filter(|_| succeeded) {
            self.saved = Some(written);
        }
        self.retry_at = (!succeeded).then(|| now.plus(RETRY_MILLIS));
    }

    /// Returns the time at which a failed write is retried.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.retry_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_failed_write_even_the_previously_saved_value_counts_as_unsaved() {
        let (start, mut tracker) = (Moment(0), SaveTracker::new("old"));
        assert!(tracker.begin_write(start, &"new"));
        assert!(!tracker.is_saved(&"old"));
        tracker.on_write_finished(start, false);

        let retry = start.plus(RETRY_MILLIS);
        assert_eq!(tracker.next_deadline(), Some(retry));
        assert!(tracker.begin_write(retry, &"old"));
        tracker.on_write_finished(retry, true);
        assert!(tracker.is_saved(&"old"));
        assert_eq!(tracker.next_deadline(), None);
    }
}

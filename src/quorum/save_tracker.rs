//! What a small file holds, beside a value that changes: one write at a time, and another after one that has failed.

use crate::protocol::ids::Moment;

/// A write that failed is tried again after this long.
const RETRY_MILLIS: i64 = 1_000;

/// The file of a value.
#[derive(Clone, Debug, Default)]
pub struct SaveTracker<T> {
    saved: T,
    writing: Option<T>,
    retry_at: Option<Moment>,
}

impl<T: Clone + PartialEq> SaveTracker<T> {
    /// Of a file that holds this.
    pub fn new(saved: T) -> SaveTracker<T> {
        SaveTracker { saved, writing: None, retry_at: None }
    }

    /// Whether the file holds it.
    pub fn is_saved(&self, value: &T) -> bool {
        self.saved == *value
    }

    /// Whether it is to be written now; [`SaveTracker::on_write_finished`] follows.
    pub fn begin_write(&mut self, now: Moment, value: &T) -> bool {
        let should_write = self.writing.is_none() && !self.is_saved(value) && self.retry_at.is_none_or(|at| at <= now);
        if should_write {
            (self.writing, self.retry_at) = (Some(value.clone()), None);
        }
        should_write
    }

    /// The write has ended.
    pub fn on_write_finished(&mut self, now: Moment, ok: bool) {
        if let Some(written) = self.writing.take().filter(|_| ok) {
            self.saved = written;
        }
        self.retry_at = (!ok).then(|| now.plus(RETRY_MILLIS));
    }

    /// When a write that failed is tried again.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.retry_at
    }
}

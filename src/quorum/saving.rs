//! What a small file holds, beside a value that changes: one write at a time, and another after one that has failed.

use crate::protocol::ids::Moment;

/// A write that failed is tried again after this long.
const RETRY_MILLIS: i64 = 1_000;

/// The file of a value.
#[derive(Clone, Debug, Default)]
pub struct Saving<T> {
    saved: T,
    writing: Option<T>,
    retry: Option<Moment>,
}

impl<T: Clone + PartialEq> Saving<T> {
    /// Of a file that holds this.
    pub fn new(saved: T) -> Saving<T> {
        Saving { saved, writing: None, retry: None }
    }

    /// Whether the file holds it.
    pub fn has(&self, value: &T) -> bool {
        self.saved == *value
    }

    /// Whether it is to be written now; [`Saving::written`] follows.
    pub fn begin(&mut self, now: Moment, value: &T) -> bool {
        let begins = self.writing.is_none() && !self.has(value) && self.retry.is_none_or(|at| at <= now);
        if begins {
            (self.writing, self.retry) = (Some(value.clone()), None);
        }
        begins
    }

    /// The write has ended.
    pub fn written(&mut self, now: Moment, ok: bool) {
        if let Some(written) = self.writing.take().filter(|_| ok) {
            self.saved = written;
        }
        self.retry = (!ok).then(|| now.plus(RETRY_MILLIS));
    }

    /// When a write that failed is tried again.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.retry
    }
}

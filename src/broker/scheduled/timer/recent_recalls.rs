//! The latest recalls, by their key. The index has a recall only after dispatch, and a lookup that began earlier does not know of it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Recalls that are remembered, and the longest key: its parts come from a client.
const RECALLS_MAX: usize = 4_096;
const KEY_BYTES_MAX: usize = 512;

/// How far a recall has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecallState {
    /// It is with the store.
    Unwritten,
    /// It is in the log.
    Written,
}

/// The recalls.
#[derive(Debug, Default)]
pub struct RecentRecalls {
    by_key: BTreeMap<Arc<str>, RecallState>,
    oldest_first: VecDeque<Arc<str>>,
}

impl RecentRecalls {
    /// The one with this key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<RecallState> {
        self.by_key.get(key).copied()
    }

    /// A recall is about to be appended.
    pub fn begin(&mut self, key: &str) {
        if key.len() > KEY_BYTES_MAX {
            return;
        }
        if self.oldest_first.len() >= RECALLS_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.by_key.remove(&oldest);
        }
        let key: Arc<str> = key.into();
        self.by_key.insert(Arc::clone(&key), RecallState::Unwritten);
        self.oldest_first.push_back(key);
    }

    /// Its append has succeeded or failed.
    pub fn finish(&mut self, key: &str, is_stored: bool) {
        if !is_stored {
            self.by_key.remove(key);
        } else if let Some(state) = self.by_key.get_mut(key) {
            *state = RecallState::Written;
        }
    }
}

//! Cache of recent recalls (cancellations) of timer messages, used to detect repeated recalls. The store adds a record
//! to its key index some time after the append, so an index lookup alone could miss a recent recall.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of remembered recalls.
const RECALLS_MAX: usize = 4_096;
/// A recall with a longer key is not remembered. Clients supply the key's parts: the topic and the message id.
const KEY_BYTES_MAX: usize = 512;

/// The progress of a recall's append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecallState {
    /// The append is in progress.
    Unwritten,
    /// The recall is in the commit log.
    Written,
}

/// The most recent recalls and the state of their appends.
#[derive(Debug, Default)]
pub(crate) struct RecentRecalls {
    by_key: BTreeMap<Arc<str>, RecallState>,
    oldest_first: VecDeque<Arc<str>>,
}

impl RecentRecalls {
    /// Returns the state of the recall with this key.
    #[must_use]
    pub(crate) fn get(&self, key: &str) -> Option<RecallState> {
        self.by_key.get(key).copied()
    }

    /// Records a recall that is about to be appended.
    pub(crate) fn on_append_started(&mut self, key: &str) {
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

    /// Records whether the append of a recall succeeded. A failed recall is forgotten.
    pub(crate) fn on_append_finished(&mut self, key: &str, is_stored: bool) {
        if !is_stored {
            self.by_key.remove(key);
            self.oldest_first.retain(|other| **other != *key);
        } else if let Some(state) = self.by_key.get_mut(key) {
            *state = RecallState::Written;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_recall_does_not_cause_the_early_eviction_of_its_retry() {
        let mut recalls = RecentRecalls::default();
        recalls.on_append_started("retried");
        let is_stored = false;
        recalls.on_append_finished("retried", is_stored);
        (2..RECALLS_MAX).for_each(|number| recalls.on_append_started(&number.to_string()));
        recalls.on_append_started("retried");
        recalls.on_append_started("next");
        assert_eq!(recalls.get("retried"), Some(RecallState::Unwritten));
    }
}

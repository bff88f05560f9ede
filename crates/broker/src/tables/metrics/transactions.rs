//! Transaction counters per topic since the broker started (Java: `TransactionMetrics`).

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_observe::histogram::Histogram;

/// Maximum number of topics with their own counters, first come, first served. All other topics share one set.
const TOPICS_MAX: usize = 1_000;

/// Upper bounds in milliseconds of the histogram buckets for the time until a transaction is committed. As in Java,
/// they range from 5 s to a day.
pub const COMMIT_MILLIS_BOUNDS: [u64; 6] = [5_000, 60_000, 600_000, 3_600_000, 43_200_000, 86_400_000];

/// Transactions of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    /// Transactions that are currently open.
    pub open: u64,
    /// The committed transactions by their duration in milliseconds.
    pub commits: Histogram<{ COMMIT_MILLIS_BOUNDS.len() + 1 }>,
    /// Transactions that were rolled back.
    pub rollbacks: u64,
    /// Transactions discarded after too many check-backs.
    pub discarded: u64,
}

impl TransactionCounts {
    pub(crate) fn record_commit(&mut self, elapsed_millis: i64) {
        self.commits.record(&COMMIT_MILLIS_BOUNDS, u64::try_from(elapsed_millis).unwrap_or(0));
    }
}

#[derive(Default)]
pub(crate) struct TransactionMetrics {
    topics: BTreeMap<Arc<str>, TransactionCounts>,
    /// The counters that all topics beyond `TOPICS_MAX` share, or `None` until one of them is counted.
    other_topics: Option<TransactionCounts>,
}

impl TransactionMetrics {
    pub(crate) fn counts_mut(&mut self, topic: &Arc<str>) -> &mut TransactionCounts {
        match self.topics.len() < TOPICS_MAX || self.topics.contains_key(topic) {
            true => self.topics.entry(Arc::clone(topic)).or_default(),
            false => self.other_topics.get_or_insert_default(),
        }
    }

    /// Resets the counters of a deleted topic. Its half messages still count as open until the broker stops tracking
    /// them.
    pub(crate) fn reset(&mut self, topic: &str) {
        if let Some(counts) = self.topics.get_mut(topic) {
            *counts = TransactionCounts { open: counts.open, ..TransactionCounts::default() };
        }
    }

    /// Returns the open transactions of a topic, or `None` if they may be among those of the topics without counters.
    pub(crate) fn open_count(&self, topic: &str) -> Option<usize> {
        match self.topics.get(topic) {
            Some(counts) => counts.open.try_into().ok(),
            None => self.other_topics.is_none_or(|counts| counts.open == 0).then_some(0),
        }
    }

    pub(crate) fn clear_open_counts(&mut self) {
        self.topics.values_mut().chain(&mut self.other_topics).for_each(|counts| counts.open = 0);
    }

    /// Returns the counters of each topic. The topic `None` stands for all topics without their own counters.
    pub(crate) fn all(&self) -> Vec<(Option<Arc<str>>, TransactionCounts)> {
        let named = self.topics.iter().map(|(topic, counts)| (Some(Arc::clone(topic)), *counts));
        named.chain(self.other_topics.map(|counts| (None, counts))).collect()
    }
}

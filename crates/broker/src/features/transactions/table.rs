//! The table of open half messages, that is, those whose transaction has not ended. Each check-back (a query to the
//! producer for the transaction's state) replaces a half message with a copy at the end of the commit log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, QueueOffset};

use super::records::{Fingerprint, ParsedHalf};
use crate::tables::metrics::transactions::TransactionMetrics;

/// The cache size for new half messages. Most are committed within milliseconds, and caching saves reading them back.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// The size limit for a cached message. Larger ones are always read from the store.
const CACHED_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The half message of a transaction that has not ended.
#[derive(Debug)]
pub(super) struct OpenHalf {
    /// The topic to which the message goes on commit (its `REAL_TOPIC` property).
    pub(super) topic: Arc<str>,
    /// The half message's queue offset.
    pub(super) offset: QueueOffset,
    /// The half message's commit log offset.
    pub(super) physical: PhysicalOffset,
    /// The offset in the op queue (RMQ_SYS_TRANS_OP_HALF_TOPIC) at which to start searching for the op record that
    /// marks this half message as finished. No op record below this offset refers to this half message or a later one.
    pub(super) op_search_start: QueueOffset,
    /// The earliest time for a check-back. The periodic transaction check skips the half message until then.
    pub(super) check_back_due: Moment,
    /// The hash that all copies of the half message share. It is set for a copy and for a half message that was
    /// recovered from the commit log, and may be `None` for one that a producer has just sent.
    pub(super) fingerprint: Option<Fingerprint>,
    /// Whether the broker wrote this half message as a copy of an earlier one.
    pub(super) is_copy: bool,
    /// Whether the half message was recovered from the commit log when this broker started or changed its role.
    pub(super) is_replayed: bool,
    /// Whether the check count of this half message includes a check-back that is not known to have reached a producer.
    pub(super) has_unanswered_check: bool,
    /// Set once a round has found the previous check-back unanswered.
    pub(super) wait: Option<Wait>,
    /// The message to store on commit, if it is still in memory.
    pub(super) cached: Option<Box<ParsedHalf>>,
}

/// A transaction's wait for a producer. It passes to each copy of the half message.
#[derive(Clone, Debug)]
pub(super) struct Wait {
    group: Arc<str>,
    /// Whether an operator has given the transaction up, which the next round carries out.
    is_given_up: bool,
}

impl OpenHalf {
    pub(super) fn new(
        topic: Arc<str>,
        (offset, physical): (QueueOffset, PhysicalOffset),
        op_search_start: QueueOffset,
        check_back_due: Moment,
    ) -> OpenHalf {
        OpenHalf {
            topic,
            offset,
            physical,
            op_search_start,
            check_back_due,
            fingerprint: None,
            is_copy: false,
            is_replayed: false,
            has_unanswered_check: false,
            wait: None,
            cached: None,
        }
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.wait.as_ref().is_some_and(|wait| wait.is_given_up)
    }

    fn cached_bytes(&self) -> usize {
        self.cached.as_deref().map_or(0, memory_size)
    }
}

#[derive(Default)]
pub(super) struct OpenHalfTable {
    open: BTreeMap<QueueOffset, OpenHalf>,
    by_fingerprint: BTreeSet<(Fingerprint, QueueOffset)>,
    cached_bytes: usize,
    /// The number of half messages that wait for each producer group.
    awaited_groups: BTreeMap<Arc<str>, u64>,
    pub(super) metrics: TransactionMetrics,
}

impl OpenHalfTable {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn get(&self, offset: QueueOffset) -> Option<&OpenHalf> {
        self.open.get(&offset)
    }

    /// Iterates over the half messages after `offset`, oldest first.
    pub(super) fn iter_after(&self, offset: Option<QueueOffset>) -> impl Iterator<Item = &OpenHalf> {
        self.open.range((offset.map_or(Unbounded, Excluded), Unbounded)).map(|(_, half)| half)
    }

    /// Iterates over the half messages with this fingerprint, oldest first. There is at most one, unless a producer
    /// sent an identical message twice within a millisecond.
    pub(super) fn with_fingerprint(&self, fingerprint: Fingerprint) -> impl Iterator<Item = &OpenHalf> {
        let keys = self.by_fingerprint.range((fingerprint, QueueOffset(0))..);
        keys.take_while(move |(other, _)| *other == fingerprint).filter_map(|(_, offset)| self.get(*offset))
    }

    /// Returns the open half message with this fingerprint that is a broker's copy, not the producer's original.
    pub(super) fn open_copy_of(&self, fingerprint: Fingerprint) -> Option<&OpenHalf> {
        self.with_fingerprint(fingerprint).find(|half| half.is_copy)
    }

    /// Prepares a message for caching, or returns `None` if it is too large or the cache is full. The body is copied,
    /// because a request body keeps its whole network read buffer alive.
    pub(super) fn prepare_for_cache(&self, mut parsed: Box<ParsedHalf>) -> Option<Box<ParsedHalf>> {
        let fits = memory_size(&parsed) <= CACHED_MESSAGE_BYTES_MAX && self.cached_bytes < CACHE_BYTES_MAX;
        fits.then(|| {
            parsed.message.body = Bytes::copy_from_slice(&parsed.message.body);
            parsed
        })
    }

    /// Removes and returns the cached message. Later requests must read it from the store.
    pub(super) fn take_cached(&mut self, offset: QueueOffset) -> Option<Box<ParsedHalf>> {
        let cached = self.open.get_mut(&offset)?.cached.take()?;
        self.cached_bytes -= memory_size(&cached);
        Some(cached)
    }

    pub(super) fn awaited_groups(&self) -> impl Iterator<Item = (&str, u64)> {
        self.awaited_groups.iter().map(|(group, count)| (&**group, *count))
    }

    /// Records that a half message waits for `group`. Returns whether it is the first one to do so.
    pub(super) fn begin_wait(&mut self, offset: QueueOffset, group: &str) -> bool {
        let Some(half) = self.open.get_mut(&offset).filter(|half| half.wait.is_none()) else { return false };
        let group = self.awaited_groups.get_key_value(group).map_or_else(|| group.into(), |(name, _)| Arc::clone(name));
        half.wait = Some(Wait { group: Arc::clone(&group), is_given_up: false });
        let count = self.awaited_groups.entry(group).or_default();
        *count += 1;
        *count == 1
    }

    /// Records that the latest check-back of a half message has reached a producer.
    pub(super) fn on_check_answered(&mut self, offset: QueueOffset) {
        let Some(half) = self.open.get_mut(&offset) else { return };
        half.has_unanswered_check = false;
        if let Some(wait) = half.wait.take() {
            self.uncount_wait(&wait);
        }
    }

    /// Marks the half messages that wait for `group` as given up, and returns their number.
    pub(super) fn give_up_group(&mut self, group: &str) -> u64 {
        let waits = self.open.values_mut().filter_map(|half| half.wait.as_mut());
        waits.filter(|wait| *wait.group == *group).for_each(|wait| wait.is_given_up = true);
        self.awaited_groups.get(group).copied().unwrap_or(0)
    }

    fn uncount_wait(&mut self, wait: &Wait) {
        match self.awaited_groups.get_mut(&wait.group) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.awaited_groups.remove(&wait.group)),
        }
    }

    /// Adds a half message. Its cached message is dropped if the cache is full.
    pub(super) fn insert(&mut self, mut half: OpenHalf) {
        half.cached.take_if(|_| self.cached_bytes >= CACHE_BYTES_MAX);
        self.cached_bytes += half.cached_bytes();
        self.metrics.counts_mut(&half.topic).open += 1;
        if let Some(fingerprint) = half.fingerprint {
            self.by_fingerprint.insert((fingerprint, half.offset));
        }
        if let Some(wait) = &half.wait {
            *self.awaited_groups.entry(Arc::clone(&wait.group)).or_default() += 1;
        }
        self.open.insert(half.offset, half);
    }

    pub(super) fn remove(&mut self, offset: QueueOffset) -> Option<OpenHalf> {
        let half = self.open.remove(&offset)?;
        self.cached_bytes -= half.cached_bytes();
        self.metrics.counts_mut(&half.topic).open -= 1;
        if let Some(fingerprint) = half.fingerprint {
            self.by_fingerprint.remove(&(fingerprint, offset));
        }
        if let Some(wait) = &half.wait {
            self.uncount_wait(wait);
        }
        Some(half)
    }

    /// Removes all open half messages but keeps the cumulative counters in `metrics`.
    pub(super) fn clear(&mut self) {
        self.metrics.clear_open_counts();
        *self = OpenHalfTable { metrics: std::mem::take(&mut self.metrics), ..OpenHalfTable::default() };
    }
}

fn memory_size(ParsedHalf { message, .. }: &ParsedHalf) -> usize {
    size_of::<ParsedHalf>() + message.body.len() + message.properties.len()
}

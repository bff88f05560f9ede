//! The half messages that are open.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;

use super::records::{Fingerprint, PendingMessage};
use crate::broker::metrics::transactions::TransactionMetrics;
use crate::protocol::ids::{Moment, PhysicalOffset, QueueOffset};

/// Bytes of new half messages that stay in memory: most are committed within milliseconds, and need not be read for it.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// A longer one is always read.
const CACHED_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// An open transaction.
#[derive(Debug)]
pub(super) struct OpenHalf {
    /// Where its message is to go.
    pub(super) topic: Arc<str>,
    pub(super) offset: QueueOffset,
    pub(super) physical: PhysicalOffset,
    /// No operation before this one is about it, or about a later half message.
    pub(super) op_offset: QueueOffset,
    /// Rounds leave it alone until then.
    pub(super) due: Moment,
    /// Known of all that was read from the log.
    pub(super) fingerprint: Option<Fingerprint>,
    pub(super) is_copy: bool,
    /// It was in the log when the duty began.
    pub(super) is_inherited: bool,
    pub(super) cached: Option<Box<PendingMessage>>,
}

impl OpenHalf {
    pub(super) fn new(
        topic: Arc<str>,
        (offset, physical): (QueueOffset, PhysicalOffset),
        op_offset: QueueOffset,
        due: Moment,
    ) -> OpenHalf {
        OpenHalf {
            topic,
            offset,
            physical,
            op_offset,
            due,
            fingerprint: None,
            is_copy: false,
            is_inherited: false,
            cached: None,
        }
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
    pub(super) counts: TransactionMetrics,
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

    /// Those behind one, oldest first.
    pub(super) fn iter_after(&self, offset: Option<QueueOffset>) -> impl Iterator<Item = &OpenHalf> {
        self.open.range((offset.map_or(Unbounded, Excluded), Unbounded)).map(|(_, half)| half)
    }

    /// Those with a fingerprint, oldest first: one, unless a producer has sent the very same twice in a millisecond.
    pub(super) fn with_fingerprint(&self, fingerprint: Fingerprint) -> impl Iterator<Item = &OpenHalf> {
        let keys = self.by_fingerprint.range((fingerprint, QueueOffset(0))..);
        keys.take_while(move |(other, _)| *other == fingerprint).filter_map(|(_, offset)| self.get(*offset))
    }

    /// The open copy of a half message.
    pub(super) fn copy_of(&self, fingerprint: Fingerprint) -> Option<&OpenHalf> {
        self.with_fingerprint(fingerprint).find(|half| half.is_copy)
    }

    /// The message with a body of its own, if there is room: a request's body holds on to all that was read with it.
    pub(super) fn to_cached(&self, mut pending: Box<PendingMessage>) -> Option<Box<PendingMessage>> {
        let fits = memory_size(&pending) <= CACHED_MESSAGE_BYTES_MAX && self.cached_bytes < CACHE_BYTES_MAX;
        fits.then(|| {
            pending.message.body = Bytes::copy_from_slice(&pending.message.body);
            pending
        })
    }

    /// The message that was kept; from now on it has to be read.
    pub(super) fn take_cached(&mut self, offset: QueueOffset) -> Option<Box<PendingMessage>> {
        let cached = self.open.get_mut(&offset)?.cached.take()?;
        self.cached_bytes -= memory_size(&cached);
        Some(cached)
    }

    pub(super) fn insert(&mut self, mut half: OpenHalf) {
        half.cached.take_if(|_| self.cached_bytes >= CACHE_BYTES_MAX);
        self.cached_bytes += half.cached_bytes();
        self.counts.counts_mut(&half.topic).open += 1;
        if let Some(fingerprint) = half.fingerprint {
            self.by_fingerprint.insert((fingerprint, half.offset));
        }
        self.open.insert(half.offset, half);
    }

    pub(super) fn remove(&mut self, offset: QueueOffset) -> Option<OpenHalf> {
        let half = self.open.remove(&offset)?;
        self.cached_bytes -= half.cached_bytes();
        self.counts.counts_mut(&half.topic).open -= 1;
        if let Some(fingerprint) = half.fingerprint {
            self.by_fingerprint.remove(&(fingerprint, offset));
        }
        Some(half)
    }

    /// Nothing is open here; the totals stay.
    pub(super) fn clear(&mut self) {
        self.counts.clear_open_counts();
        *self = OpenHalfTable { counts: std::mem::take(&mut self.counts), ..OpenHalfTable::default() };
    }
}

fn memory_size(PendingMessage { message, .. }: &PendingMessage) -> usize {
    size_of::<PendingMessage>() + message.body.len() + message.properties.len()
}

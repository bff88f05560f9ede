//! The half messages that are open.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;

use super::records::{Fingerprint, Pending};
use crate::broker::metrics::transactions::TopicCounts;
use crate::protocol::ids::{Moment, PhysicalOffset, QueueOffset};

/// Bytes of new half messages that stay in memory: most are committed within milliseconds, and need not be read for it.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// A longer one is always read.
const KEPT_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// An open transaction.
#[derive(Debug)]
pub(super) struct Half {
    /// Where its message is to go.
    pub(super) topic: Arc<str>,
    pub(super) offset: QueueOffset,
    pub(super) physical: PhysicalOffset,
    /// No operation before this one is about it, or about a later half message.
    pub(super) operations: QueueOffset,
    /// Rounds leave it alone until then.
    pub(super) due: Moment,
    /// Known of all that was read from the log.
    pub(super) fingerprint: Option<Fingerprint>,
    pub(super) is_copy: bool,
    /// It was in the log when the duty began.
    pub(super) is_inherited: bool,
    pub(super) kept: Option<Box<Pending>>,
}

impl Half {
    pub(super) fn new(
        topic: Arc<str>,
        (offset, physical): (QueueOffset, PhysicalOffset),
        operations: QueueOffset,
        due: Moment,
    ) -> Half {
        Half {
            topic,
            offset,
            physical,
            operations,
            due,
            fingerprint: None,
            is_copy: false,
            is_inherited: false,
            kept: None,
        }
    }

    fn kept_bytes(&self) -> usize {
        self.kept.as_deref().map_or(0, bytes_of)
    }
}

#[derive(Default)]
pub(super) struct Table {
    open: BTreeMap<QueueOffset, Half>,
    by_fingerprint: BTreeSet<(Fingerprint, QueueOffset)>,
    kept_bytes: usize,
    pub(super) counts: TopicCounts,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn get(&self, offset: QueueOffset) -> Option<&Half> {
        self.open.get(&offset)
    }

    /// Those behind one, oldest first.
    pub(super) fn after(&self, offset: Option<QueueOffset>) -> impl Iterator<Item = &Half> {
        self.open.range((offset.map_or(Unbounded, Excluded), Unbounded)).map(|(_, half)| half)
    }

    /// Those with a fingerprint, oldest first: one, unless a producer has sent the very same twice in a millisecond.
    pub(super) fn alike(&self, fingerprint: Fingerprint) -> impl Iterator<Item = &Half> {
        let keys = self.by_fingerprint.range((fingerprint, QueueOffset(0))..);
        keys.take_while(move |(other, _)| *other == fingerprint).filter_map(|(_, offset)| self.get(*offset))
    }

    /// The open copy of a half message.
    pub(super) fn copy_of(&self, fingerprint: Fingerprint) -> Option<&Half> {
        self.alike(fingerprint).find(|half| half.is_copy)
    }

    /// The message with a body of its own, if there is room: a request's body holds on to all that was read with it.
    pub(super) fn to_keep(&self, mut pending: Box<Pending>) -> Option<Box<Pending>> {
        let fits = bytes_of(&pending) <= KEPT_MESSAGE_BYTES_MAX && self.kept_bytes < KEPT_BYTES_MAX;
        fits.then(|| {
            pending.message.body = Bytes::copy_from_slice(&pending.message.body);
            pending
        })
    }

    /// The message that was kept; from now on it has to be read.
    pub(super) fn take_kept(&mut self, offset: QueueOffset) -> Option<Box<Pending>> {
        let kept = self.open.get_mut(&offset)?.kept.take()?;
        self.kept_bytes -= bytes_of(&kept);
        Some(kept)
    }

    pub(super) fn insert(&mut self, mut half: Half) {
        half.kept.take_if(|_| self.kept_bytes >= KEPT_BYTES_MAX);
        self.kept_bytes += half.kept_bytes();
        self.counts.of(&half.topic).open += 1;
        if let Some(fingerprint) = half.fingerprint {
            self.by_fingerprint.insert((fingerprint, half.offset));
        }
        self.open.insert(half.offset, half);
    }

    pub(super) fn remove(&mut self, offset: QueueOffset) -> Option<Half> {
        let half = self.open.remove(&offset)?;
        self.kept_bytes -= half.kept_bytes();
        self.counts.of(&half.topic).open -= 1;
        if let Some(fingerprint) = half.fingerprint {
            self.by_fingerprint.remove(&(fingerprint, offset));
        }
        Some(half)
    }

    /// Nothing is open here; the totals stay.
    pub(super) fn clear(&mut self) {
        self.counts.close_all();
        *self = Table { counts: std::mem::take(&mut self.counts), ..Table::default() };
    }
}

fn bytes_of(Pending { message, .. }: &Pending) -> usize {
    size_of::<Pending>() + message.body.len() + message.properties.len()
}

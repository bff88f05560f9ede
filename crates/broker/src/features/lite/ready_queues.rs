//! Ready queues: the lite topic queues that may have messages for a client, or for all clients of a wildcard group (a
//! group that receives every lite topic of its parent topic). A ready queue may turn out to be empty.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqcontainer_protocol::lite;
use mqcontainer_store::{ReadError, ReadMode, View};

use super::ReadOutcome;
use super::subscriptions::QueueNames;
use crate::basics::scan::Scan;
use crate::tables::offsets::TopicGroup;

#[derive(Debug, Default)]
pub(super) struct ReadyQueues {
    queues: QueueNames,
    /// The queue that was taken last, so that queues are taken round-robin.
    last_taken: Option<Arc<str>>,
    /// Queues that could not be served, for example because the consumer offset table was full. They become ready again
    /// at the broker's next periodic housekeeping.
    deferred: QueueNames,
}

impl ReadyQueues {
    /// Adds a queue. Returns `true` if the set was empty before, so that the waiting consumers must be woken. Otherwise
    /// an earlier addition has already woken them.
    pub(super) fn add(&mut self, queue: &Arc<str>) -> bool {
        self.queues.insert(Arc::clone(queue)) && self.queues.len() == 1
    }

    /// Adds all `queues`, in time proportional to the smaller of the two sets.
    pub(super) fn add_all(&mut self, mut queues: QueueNames) {
        if queues.len() > self.queues.len() {
            std::mem::swap(&mut queues, &mut self.queues);
        }
        self.queues.extend(queues);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn peek_next(&self) -> Option<Arc<str>> {
        let later = (self.last_taken.as_deref().map_or(Unbounded, Excluded), Unbounded);
        self.queues.range::<str, _>(later).next().or_else(|| self.queues.first()).cloned()
    }

    pub(super) fn take_next(&mut self) -> Option<Arc<str>> {
        let queue = self.peek_next()?;
        self.queues.remove(&queue);
        self.last_taken = Some(Arc::clone(&queue));
        Some(queue)
    }

    pub(super) fn remove(&mut self, queue: &str) {
        self.queues.remove(queue);
        self.deferred.remove(queue);
    }

    pub(super) fn defer(&mut self, queue: Arc<str>) {
        self.deferred.insert(queue);
    }

    /// Makes the deferred queues ready again, and returns whether there were any.
    pub(super) fn restore_deferred(&mut self) -> bool {
        let deferred = std::mem::take(&mut self.deferred);
        let has_any = !deferred.is_empty();
        self.add_all(deferred);
        has_any
    }
}

/// Lists the lite topics of a parent topic for a wildcard group. There may be a million, so this runs outside the
/// broker's actor. `generation` is the value of `Lite::generation` when the listing started, so that a result from
/// before a role change can be ignored.
#[derive(Debug)]
pub(crate) struct WildcardListing {
    pub(crate) generation: u64,
    /// The wildcard group. Its `topic` field holds the name prefix that all lite topic queues of the parent topic
    /// share.
    pub(super) wildcard: TopicGroup,
}

impl<E: From<ReadOutcome>> Scan<E> for WildcardListing {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            // Make the caller repeat this read on the I/O pool.
            return Err(ReadError::WouldBlock);
        }
        let queues = view.lite_queues(lite::parent_of_prefix(&self.wildcard.topic)).into_iter().collect();
        Ok(ReadOutcome::WildcardQueues(self.generation, self.wildcard.clone(), queues).into())
    }

    fn failure_event(&self, reason: String) -> E {
        tracing::error!(reason, group = %self.wildcard.group, "cannot list lite topics for a wildcard group; run mqadmin triggerLiteDispatch to deliver their older \
             messages");
        ReadOutcome::WildcardQueues(self.generation, self.wildcard.clone(), QueueNames::new()).into()
    }
}

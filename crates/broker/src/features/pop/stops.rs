//! Where polls have stopped, because the next message is only for members with another filter
//! (`tables/filter/groups.rs`).
//!
//! The members of a group pop from the same queues, so the message stays in place until one of its subscribers takes
//! it. Meanwhile, a poll with the filter that has stopped waits without reading that queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::{Moment, QueueOffset};

use super::inflight::GroupQueue;
use super::long_poll::Poll;
use super::reader::QueueBacklog;
use crate::tables::filter::groups::RECHECK_MILLIS;
use crate::tables::filter::selector::Selector;

/// The stops of one group in one topic and its retry topics.
#[derive(Debug, Default)]
pub(crate) struct Stops {
    /// The filters that get no further, by queue and by the head of its backlog.
    stopped: BTreeMap<(GroupQueue, QueueOffset), Vec<Arc<Selector>>>,
    /// When all stops are forgotten.
    until: Moment,
}

impl Stops {
    /// Records a stop, and returns when the polls must be checked again.
    pub(crate) fn insert(&mut self, now: Moment, queue: &GroupQueue, head: QueueOffset, poll: &Poll) -> Moment {
        if self.stopped.is_empty() {
            self.until = now.plus(RECHECK_MILLIS);
        }
        self.stopped.entry((queue.clone(), head)).or_default().extend(poll.selector.clone());
        self.until
    }

    pub(crate) fn expire(&mut self, now: Moment) {
        if now >= self.until {
            self.stopped.clear();
        }
    }

    pub(crate) fn holds(&self, backlog: &QueueBacklog, poll: &Poll) -> bool {
        let Some(selector) = poll.selector.as_ref().filter(|_| !self.stopped.is_empty()) else { return false };
        self.stopped.get(&(backlog.queue.clone(), backlog.head())).is_some_and(|stopped| stopped.contains(selector))
    }
}

//! Ordering of offset resets. The module performs no I/O.
//!
//! A reset first looks up its target offsets in the store, which can be slow. Meanwhile, the operator may give up and
//! reset again, clone offsets, or delete the group or topic. The slow reset must not take effect after such a later
//! change.

use std::collections::VecDeque;
use std::sync::Arc;

use mqcontainer_protocol::ids::QueueId;

use super::reset_lookup::ResetLookup;
use crate::basics::error::Error;
use crate::basics::request::RequestId;

/// Number of changes that are remembered.
const RECENT_CHANGES_MAX: usize = 1_000;

/// The latest changes of consumer offsets by administrators, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RecentOffsetChanges {
    changes: VecDeque<OffsetChange>,
    count: u64,
    /// The newest reset whose lookup has started.
    last_started: Option<RequestId>,
    /// This reset and all earlier ones may no longer take effect.
    last_cancelled: Option<RequestId>,
}

/// The offsets that one request has changed. `None` stands for all groups, topics or queues.
#[derive(Debug)]
struct OffsetChange {
    /// Ids increase in the order in which requests arrive.
    request: RequestId,
    group: Option<Arc<str>>,
    topic: Option<Arc<str>>,
    queues: Option<Vec<QueueId>>,
}

impl RecentOffsetChanges {
    pub(crate) fn on_lookup_started(&mut self, reset: &ResetLookup) {
        self.last_started = self.last_started.max(Some(reset.request_id));
    }

    /// Cancels the resets that are still being looked up, because this broker does not see what another master changes.
    pub(crate) fn cancel_running_resets(&mut self) {
        self.last_cancelled = self.last_started;
    }

    /// Remembers that `reset` has taken effect.
    pub(crate) fn record_reset(&mut self, reset: &ResetLookup) {
        let ResetLookup { request_id: request, group, topic, queues, .. } = reset.clone();
        self.push(OffsetChange { request, group: Some(group), topic: Some(topic), queues: Some(queues) });
    }

    /// Remembers that `request` has replaced or deleted the offsets of `group` in `topic`. `None` stands for all groups
    /// or all topics.
    pub(crate) fn record_offsets_replaced_or_deleted(
        &mut self,
        request: RequestId,
        group: Option<&str>,
        topic: Option<&str>,
    ) {
        self.push(OffsetChange { request, group: group.map(Arc::from), topic: topic.map(Arc::from), queues: None });
    }

    fn push(&mut self, change: OffsetChange) {
        if self.changes.len() == RECENT_CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(change);
        self.count += 1;
    }

    /// Returns the number of changes since the broker started.
    #[must_use]
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Checks that `reset` may still take effect.
    ///
    /// # Errors
    /// A request that arrived later has already changed the group's offset in one of the same queues, or the
    /// reset was cancelled.
    pub(crate) fn check_not_superseded(&self, reset: &ResetLookup) -> Result<(), Error> {
        if Some(reset.request_id) <= self.last_cancelled {
            return Err(Error::Busy { reason: "the broker's role has changed, try again".to_owned() });
        }
        let supersedes = |change: &OffsetChange| {
            change.request > reset.request_id
                && change.group.as_ref().is_none_or(|group| *group == reset.group)
                && change.topic.as_ref().is_none_or(|topic| *topic == reset.topic)
                && change.queues.as_ref().is_none_or(|queues| queues.iter().any(|queue| reset.queues.contains(queue)))
        };
        if self.changes.iter().any(supersedes) {
            let reason = "a later offset reset, clone or deletion has replaced this reset".to_owned();
            return Err(Error::Failed { reason });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reset(request: u64, group: &str, queue: i32) -> ResetLookup {
        let queues = vec![QueueId(queue)];
        ResetLookup { request_id: RequestId(request), group: group.into(), topic: "t".into(), queues, time: None }
    }

    #[test]
    fn a_reset_from_an_earlier_term_is_refused() {
        let mut changes = RecentOffsetChanges::default();
        changes.on_lookup_started(&reset(1, "g", 0));
        changes.cancel_running_resets();
        changes.on_lookup_started(&reset(2, "g", 0));
        assert_eq!([1, 2].map(|id| changes.check_not_superseded(&reset(id, "g", 0)).is_ok()), [false, true]);
    }

    #[test]
    fn only_an_earlier_reset_of_the_same_group_and_queue_is_refused() {
        let mut applied = RecentOffsetChanges::default();
        applied.record_reset(&reset(2, "g", 0));
        let resets = [reset(1, "g", 0), reset(3, "g", 0), reset(1, "other", 0), reset(1, "g", 1)];
        assert_eq!(resets.map(|reset| applied.check_not_superseded(&reset).is_ok()), [false, true, true, true]);
    }
}

//! The new queues for which the broker still has to find the groups that consume their topic on other brokers.
//!
//! Such a group must receive every message of a new queue, however long its consumers stay away. It therefore gets a
//! consumer offset there, which is saved and replicated like any other. The search runs in the background, and is
//! forgotten at a restart. Until it has succeeded, the group relies on the offer of `start.rs`.
//!
//! A creation time for the queue would instead need a replicated record of when each group began each topic, and the
//! clocks of two brokers. Offsets in a topic's other queues prove nothing, because a new group gets those one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use mqcontainer_protocol::ids::QueueId;

/// The number of topics in one search. Only one search runs at a time.
const TOPICS_PER_SEARCH_MAX: usize = 64;

/// After a failure, a topic waits for one more housekeeping interval than after the last, up to this many.
const PAUSE_INTERVALS_MAX: u32 = 60;

/// A topic is given up after this many failed searches. That takes about a week, as long as a NameServer misses a broker.
const FAILURES_MAX: u32 = 1_040;

/// What the other brokers have reported about a topic.
#[derive(Debug)]
pub struct ConsumersElsewhere {
    /// The topic.
    pub topic: Arc<str>,
    /// The groups that have offsets in it.
    pub groups: BTreeSet<String>,
    /// Whether a NameServer and every broker of the topic, even one that is missing now, have responded.
    pub is_complete: bool,
}

#[derive(Debug)]
struct Wanted {
    queue_ids: Range<i32>,
    failures: u32,
    /// The number of housekeeping intervals until the next search.
    pause: u32,
}

/// The topics whose search has not succeeded yet. The topic table limits their number.
#[derive(Debug, Default)]
pub(crate) struct AddedQueues {
    wanted: BTreeMap<Arc<str>, Wanted>,
    /// The topics of `wanted` that the next searches cover.
    due: BTreeSet<Arc<str>>,
    is_searching: bool,
}

impl AddedQueues {
    pub(crate) fn add(&mut self, topic: Arc<str>, queue_ids: Range<i32>) {
        let earlier = self.wanted.get(&topic).map_or(queue_ids.clone(), |wanted| wanted.queue_ids.clone());
        let queue_ids = earlier.start.min(queue_ids.start)..earlier.end.max(queue_ids.end);
        self.wanted.insert(Arc::clone(&topic), Wanted { queue_ids, failures: 0, pause: 0 });
        self.due.insert(topic);
    }

    /// Returns whether a queue is new, and a group of another broker may still lack its offset there.
    pub(crate) fn awaits_groups(&self, topic: &str, queue: QueueId) -> bool {
        self.wanted.get(topic).is_some_and(|wanted| wanted.queue_ids.contains(&queue.0))
    }

    /// Returns the new queues of each topic whose search has not succeeded yet.
    pub(crate) fn save(&self) -> BTreeMap<String, Range<i32>> {
        self.wanted.iter().map(|(topic, wanted)| (topic.to_string(), wanted.queue_ids.clone())).collect()
    }

    /// Forgets all topics. A running search still ends in `on_searched`.
    pub(crate) fn clear(&mut self) {
        self.wanted.clear();
        self.due.clear();
    }

    /// Returns the topics of the next search, if one should start now.
    pub(crate) fn begin_search(&mut self) -> Option<Vec<Arc<str>>> {
        if self.is_searching || self.due.is_empty() {
            return None;
        }
        self.is_searching = true;
        Some(std::iter::from_fn(|| self.due.pop_first()).take(TOPICS_PER_SEARCH_MAX).collect())
    }

    /// Notes a topic's result, and returns the ids of its new queues.
    pub(crate) fn on_searched(&mut self, found: &ConsumersElsewhere) -> Range<i32> {
        self.is_searching = false;
        let Some(wanted) = self.wanted.get_mut(&found.topic) else { return 0..0 };
        let queue_ids = wanted.queue_ids.clone();
        wanted.failures += u32::from(!found.is_complete);
        wanted.pause = wanted.failures.min(PAUSE_INTERVALS_MAX);
        if found.is_complete || wanted.failures >= FAILURES_MAX {
            self.wanted.remove(&found.topic);
            self.due.remove(&found.topic);
        }
        queue_ids
    }

    /// Makes the failed searches due whose pause has ended, and drops those of the topics that no longer exist.
    pub(crate) fn repeat_failed(&mut self, exists: impl Fn(&str) -> bool) {
        self.wanted.retain(|topic, _| exists(topic));
        for (topic, wanted) in self.wanted.iter_mut().filter(|(_, wanted)| wanted.pause > 0) {
            wanted.pause -= 1;
            if wanted.pause == 0 {
                self.due.insert(Arc::clone(topic));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_search_is_repeated_until_it_succeeds_or_is_given_up() {
        let result =
            |topic: &str, is_complete| ConsumersElsewhere { topic: topic.into(), groups: [].into(), is_complete };
        let mut added = AddedQueues::default();
        added.add("a".into(), 0..2);
        assert_eq!(added.begin_search().unwrap(), ["a".into()]);
        added.add("a".into(), 2..4);
        added.add("b".into(), 0..1);
        assert_eq!(added.begin_search(), None);
        assert_eq!(added.on_searched(&result("a", true)), 0..4);
        for failures in 1..=FAILURES_MAX {
            assert_eq!(added.begin_search().unwrap(), ["b".into()]);
            added.on_searched(&result("b", false));
            for _ in 0..failures.min(PAUSE_INTERVALS_MAX) {
                assert_eq!(added.begin_search(), None);
                added.repeat_failed(|_| true);
            }
        }
        assert_eq!(added.begin_search(), None);
    }
}

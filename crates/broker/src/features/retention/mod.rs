//! Retention per topic, and purges. Both raise a topic's floor (`store/floors`), and only a master decides on them.
//!
//! In every cleaning interval, a *sweep* searches the floor of each topic that has a limit or archived messages.
//! A purge is one such search with the limits of its request. The handler appends what a search has found, and tells the
//! store which topics to archive (`rules.rs`). `unread.rs` decides what forced cleaning must keep.
//!
//! Invariants:
//! - A sweep's result is dropped if the topic's limits were changed while it ran.
//! - No result is used after a truncation, because its position may then lie beyond newer messages.
//! - A purge is acknowledged only when its record is dispatched, on disk and on the replicas that a message needs.

pub(crate) mod pending;
pub(crate) mod rules;
#[cfg(test)]
mod tests;
pub(crate) mod unread;

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_protocol::retention::TopicRetention;
use mqcontainer_store::{Cutoff, Expiring, FloorLimits, FoundFloor, ReadError, ReadMode, View};

use crate::basics::context::BrokerContext;
use crate::basics::request::RequestId;
use crate::basics::scan::Scan;
use crate::tables::metadata::Metadata;
use rules::RetentionRules;

/// The schedule of the sweeps. A sweep searches one topic at a time, in name order.
#[derive(Default)]
pub(crate) struct Sweeps {
    pub(crate) next_sweep_at: Moment,
    /// The topic that the current sweep has searched last, or `None` between sweeps.
    last_topic: Option<Arc<str>>,
    pub(crate) is_searching: bool,
    /// Whether the current sweep has found messages that stay only because the store doubts its clock.
    pub(crate) has_held_back: bool,
    /// The same for the previous sweep.
    had_held_back: bool,
    /// The rules that the store has as its archive policy.
    pub(crate) rules_in_store: Option<RetentionRules>,
}

impl Sweeps {
    /// Returns when the next sweep starts, or `None` while one is running or no topic needs one.
    pub(crate) fn next_deadline(&self, metadata: &Metadata, context: &BrokerContext) -> Option<Moment> {
        (has_topics(metadata, context) && !self.is_searching).then_some(self.next_sweep_at)
    }

    /// Returns whether messages stay only because the store doubts its clock.
    pub(crate) fn holds_back_expiry(&self, metadata: &Metadata, context: &BrokerContext) -> bool {
        has_topics(metadata, context) && (self.has_held_back || self.had_held_back)
    }

    /// Returns the next search, if one is due. A slave searches nothing.
    pub(crate) fn next_search(
        &mut self,
        metadata: &Metadata,
        context: &BrokerContext,
        is_master: impl FnOnce() -> bool,
    ) -> Option<FloorSearch> {
        let now = context.time;
        let deadline = self.next_deadline(metadata, context)?;
        if self.last_topic.is_none() {
            if now.steady < deadline {
                return None;
            }
            let interval = context.config.store.retention.clean_interval;
            self.next_sweep_at = now.steady.plus(i64::try_from(interval.as_millis()).unwrap_or(i64::MAX).max(1));
        }
        let last_topic = self.last_topic.take();
        let Some(topic) = next_topic(metadata, &context.view, last_topic.as_deref()).filter(|_| is_master()) else {
            self.had_held_back = std::mem::take(&mut self.has_held_back);
            return None;
        };
        let retention = enforced_limits(metadata, context, &topic);
        self.last_topic = Some(Arc::clone(&topic));
        self.is_searching = true;
        let cutoff = retention.millis.map(|age| context.view.clock(now).cutoff(Expiring::Messages, age));
        Some(FloorSearch {
            purpose: Purpose::Sweep(retention),
            topic,
            limits: Limits::Retention { cutoff, bytes_to_keep: retention.bytes },
            log_end: context.view.dispatched(),
            truncations: context.view.truncations(),
        })
    }
}

fn has_topics(metadata: &Metadata, context: &BrokerContext) -> bool {
    !metadata.topics.with_retention().is_empty() || context.view.uses_archive()
}

/// Returns the next topic that has a limit of its own or archived messages.
fn next_topic(metadata: &Metadata, view: &View, after: Option<&str>) -> Option<Arc<str>> {
    let after = after.map_or(Unbounded, Excluded);
    let mut with_attributes = metadata.topics.with_retention().range::<str, _>((after, Unbounded));
    let limited = with_attributes.find(|(_, attributes)| attributes.limits.is_limited());
    limited.map(|(topic, _)| Arc::clone(topic)).into_iter().chain(view.next_archived_topic(after)).min()
}

pub(crate) fn enforced_limits(metadata: &Metadata, context: &BrokerContext, topic: &str) -> TopicRetention {
    RetentionRules::new(metadata, &context.config).enforced_limits(topic, context.view.archived_retention(topic))
}

#[derive(Clone, Debug)]
pub(crate) enum Limits {
    Retention { cutoff: Option<Cutoff>, bytes_to_keep: Option<i64> },
    Purge(FloorLimits),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// A step of a sweep, with the topic's limits at its start.
    Sweep(TopicRetention),
    Purge(RequestId),
    Preview(RequestId),
}

#[derive(Clone, Debug)]
pub(crate) struct FloorSearch {
    pub(crate) purpose: Purpose,
    pub(crate) topic: Arc<str>,
    pub(crate) limits: Limits,
    /// Messages from this offset on are kept, however long the search takes.
    pub(crate) log_end: PhysicalOffset,
    pub(crate) truncations: u64,
}

/// A finished search for a topic's floor.
#[derive(Debug)]
pub struct FloorSearched {
    pub(crate) search: FloorSearch,
    /// See [`View::find_floor`].
    pub(crate) result: Result<Option<FoundFloor>, String>,
    /// Whether further messages would expire if the store did not doubt its clock.
    pub(crate) is_held_back: bool,
}

impl FloorSearch {
    fn is_held_back(&self, view: &View, found: FoundFloor) -> bool {
        let Limits::Retention { cutoff: Some(cutoff), .. } = &self.limits else { return false };
        // A failure here costs only a warning, so it must not fail the search.
        let without_doubt = |cutoff| view.find_floor_by_cutoff(&self.topic, Some(&cutoff), None, self.log_end).ok()?;
        cutoff.without_doubt().and_then(without_doubt).is_some_and(|floor| floor.messages > found.messages)
    }
}

impl<E: From<FloorSearched>> Scan<E> for FloorSearch {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        if view.dispatched() < self.log_end {
            return Ok(self.failure_event("this broker's queues are behind its log; try again".to_owned()));
        }
        let floor = match &self.limits {
            Limits::Retention { cutoff, bytes_to_keep } => {
                view.find_floor_by_cutoff(&self.topic, cutoff.as_ref(), *bytes_to_keep, self.log_end)?
            }
            Limits::Purge(limits) => view.find_floor(&self.topic, *limits, self.log_end)?,
        };
        let is_held_back = floor.is_some_and(|floor| self.is_held_back(view, floor));
        Ok(E::from(FloorSearched { search: self.clone(), result: Ok(floor), is_held_back }))
    }

    fn message_to_await(&self) -> Option<PhysicalOffset> {
        Some(self.log_end + -1)
    }

    fn failure_event(&self, reason: String) -> E {
        E::from(FloorSearched { search: self.clone(), result: Err(reason), is_held_back: false })
    }
}

/// A purge whose record is being appended.
#[derive(Debug)]
pub struct PendingPurge {
    pub(crate) request_id: RequestId,
    pub(crate) topic: Arc<str>,
    pub(crate) messages: i64,
}

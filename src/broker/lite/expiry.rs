//! Lite topics that nobody sends to go, consumed or not, and so do silent clients (Java: `LiteLifecycleManager`).
//!
//! Each copy of a log decides by itself. A queue that is made again counts from 0, which a follower that still has the old one takes as it
//! does for any topic.

use std::sync::Arc;

use super::subscriptions::Queues;
use super::{Lite, Parts, What, settings};
use crate::broker::action::Action;
use crate::broker::consumption::offsets::TopicGroup;
use crate::broker::event::Event;
use crate::broker::scan::Scan;
use crate::protocol::ids::{Millis, QueueOffset};
use crate::store::{LITE_QUEUE, Patience, ReadError, View};

/// Queues that go at a time; the next ones follow with the next housekeeping.
const EXPIRED_MAX: usize = 1_000;

/// A queue, and where it ended when it was found to be old.
pub(super) type Expired = (Arc<str>, QueueOffset);

/// Parents, and before when the last message of a lite topic of theirs is too old.
#[derive(Debug)]
struct Sweep(Vec<(Arc<str>, Millis)>);

impl Scan for Sweep {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        // Too long for a thread that serves sockets.
        if patience == Patience::CachedOnly {
            return Err(ReadError::WouldBlock);
        }
        let mut expired = Vec::new();
        for (parent, before) in &self.0 {
            for queue in view.lite_queues(Some(parent)) {
                let end = view.queue_range(&queue, LITE_QUEUE).max;
                if expired.len() < EXPIRED_MAX
                    && view.store_time(&queue, LITE_QUEUE, end + -1, patience)? < Some(*before)
                {
                    expired.push((queue, end));
                }
            }
        }
        Ok(What::Expired(expired).into())
    }

    fn failed(&self, reason: String) -> Event {
        tracing::warn!(reason, "lite topics not looked at for their age, will be tried again");
        What::Expired(Vec::new()).into()
    }
}

impl Lite {
    pub(super) fn sweep(&mut self, parts: &mut Parts<'_>) {
        let (now, options) = (parts.turn.time, &parts.turn.config.lite);
        let is_young = now.steady.since(parts.turn.started.steady) < options.life_millis_min;
        if is_young || now.steady < self.next_sweep {
            return;
        }
        self.next_sweep = now.steady.plus(options.sweep_millis);
        let parents = parts.catalogue.topics.iter().filter(|(_, config)| settings::is_parent(config));
        let lives = parents.map(|(name, config)| (name, settings::expiration_minutes(config).saturating_mul(60_000)));
        let mortal = lives.filter(|(_, life)| *life > 0);
        let sweep = Sweep(
            mortal.map(|(name, life)| (Arc::clone(name), now.wall.plus(-life.max(options.life_millis_min)))).collect(),
        );
        if !sweep.0.is_empty() {
            parts.actions.push(Action::Scan(Arc::new(sweep)));
        }
    }

    /// Deletes those that have got no message since. Subscriptions stay, for the next message makes the queue again.
    pub(super) fn delete(&mut self, parts: &mut Parts<'_>, expired: Vec<Expired>) {
        if expired.len() == EXPIRED_MAX {
            self.next_sweep = parts.turn.time.steady;
        }
        let unchanged = expired.into_iter().filter(|(queue, end)| parts.turn.view.lite_assigned(queue) == Some(*end));
        let gone: Queues = unchanged.map(|(queue, _)| queue).collect();
        if gone.is_empty() {
            return;
        }
        tracing::info!(broker = %parts.turn.identity, count = gone.len(), "lite topics have expired");
        parts.offsets.retain(parts.turn.time.wall, |pair| !gone.contains(&pair.topic));
        self.forget_leases(|_, pair| gone.contains(&pair.topic));
        parts.actions.extend(gone.into_iter().map(|topic| Action::DeleteTopic { topic }));
    }

    /// The leases of a topic that is deleted go with it.
    pub(in crate::broker) fn forget_topic(&mut self, topic: &str) {
        self.forget_leases(|_, pair| crate::protocol::lite::topic_of(&pair.topic) == topic);
    }

    pub(super) fn forget_silent(&mut self, parts: &Parts<'_>) {
        let (now, limit) = (parts.turn.time.steady, parts.turn.config.lite.silence_millis);
        let silent =
            self.subscriptions.subscribers.iter().filter(|(_, subscriber)| now.since(subscriber.heard.steady) > limit);
        for consumer in silent.map(|(consumer, _)| consumer.clone()).collect::<Vec<_>>() {
            self.subscriptions.remove_all(&consumer);
        }
        self.forget_leases(|lite, pair| {
            !lite.leases.blocks(pair, now) && lite.subscriptions.consumers_of(&pair.topic, Some(&pair.group)).is_empty()
        });
    }

    fn forget_leases(&mut self, goes: impl Fn(&Lite, &TopicGroup) -> bool) {
        for pair in self.leases.pairs().filter(|pair| goes(self, pair)).cloned().collect::<Vec<_>>() {
            self.leases.remove(&pair);
        }
    }
}

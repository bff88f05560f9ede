//! Expiry of lite topics that no longer receive messages, even if they hold unconsumed ones (Java:
//! `LiteLifecycleManager`).
//!
//! Only the master looks for expired lite topics, in a periodic *sweep*. It does not delete them directly. It writes
//! the decision to the journal (an internal topic, see `journal.rs`), and every replica applies it from there
//! (`store/consume_queue/lite_deletions.rs`).
//!
//! Each lite topic is stored as one queue. A `Scan` is a store read that runs outside the broker's actor.

use std::sync::Arc;

use mqcontainer_env::INLINE_ITEMS_MAX;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::ids::{Moment, QueueOffset};
use mqcontainer_store::{
    Clock, Cutoff, Expiring, LITE_DELETIONS_QUEUE, LMQ_QUEUE_ID, LiteDeletion, ReadError, ReadMode, View,
};

use super::{Lite, LiteContext, LiteEffect, ReadOutcome, attributes, journal};
use crate::basics::scan::Scan;
use crate::tables::metadata::snapshot::TableSnapshot;

/// The maximum number of queues that one sweep deletes.
const EXPIRED_PER_SWEEP_MAX: usize = 1_000;
/// If a sweep has reached `EXPIRED_PER_SWEEP_MAX`, the next sweep starts after at most this pause.
const BACKLOG_PAUSE_MILLIS: i64 = 10_000;

/// The schedule of the master's sweeps for expired lite topics.
#[derive(Debug, Default)]
pub(super) struct SweepSchedule {
    next_due: Moment,
    is_running: bool,
    /// See [`SweepResult::is_held_back`].
    is_held_back: bool,
}

/// What a sweep has found.
#[derive(Debug, Default)]
pub(crate) struct SweepResult {
    expired: Vec<ExpiredQueue>,
    /// Whether a lite topic stays only because the store doubts its clock.
    is_held_back: bool,
}

/// A queue that a sweep found to be expired.
#[derive(Debug)]
struct ExpiredQueue {
    queue: Arc<str>,
    /// The queue's incarnation number at the time of the sweep. It changes if the queue is recreated.
    incarnation: u64,
    /// The queue's max offset at the time of the sweep. It changes if the queue receives a message.
    max_offset: QueueOffset,
}

/// One search for expired lite topics, which runs as a `Scan`.
#[derive(Debug)]
pub(crate) struct ExpirySweep {
    /// Increases whenever the broker starts or stops serving consumers. The result of a sweep from an earlier
    /// generation is ignored.
    generation: u64,
    topics: TableSnapshot<TopicConfig>,
    clock: Clock,
    /// `minLiteTTl`, the minimum time to live of a lite topic.
    min_ttl_millis: i64,
}

impl ExpirySweep {
    /// Iterates over the parent topics whose lite topics expire, each with the cutoff for the last message of a
    /// lite topic.
    fn parents_with_cutoffs(&self) -> impl Iterator<Item = (&Arc<str>, Cutoff)> {
        let parents = self.topics.iter().filter(|(_, config)| attributes::is_parent_topic(config));
        let ttls = parents.map(|(name, config)| (name, attributes::expiration_minutes(config).saturating_mul(60_000)));
        ttls.filter(|(_, ttl)| *ttl > 0)
            .map(|(name, ttl)| (name, self.clock.cutoff(Expiring::LiteTopics, ttl.max(self.min_ttl_millis))))
    }
}

impl<E: From<ReadOutcome>> Scan<E> for ExpirySweep {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        // A cache-only read runs on the shared tokio runtime, and a sweep takes too long for that. This error makes the
        // caller repeat the read on the I/O pool.
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let mut expired = Vec::new();
        let mut is_held_back = false;
        for (parent, cutoff) in self.parents_with_cutoffs() {
            let without_doubt = cutoff.without_doubt();
            for queue in view.lite_queues(Some(parent)) {
                let Some(incarnation) =
                    view.lite_queue_incarnation(&queue).filter(|_| expired.len() < EXPIRED_PER_SWEEP_MAX)
                else {
                    continue;
                };
                let end = view.queue_range(&queue, LMQ_QUEUE_ID).max;
                if view.has_expired(&queue, LMQ_QUEUE_ID, end + -1, &cutoff)? {
                    expired.push(ExpiredQueue { queue, incarnation, max_offset: end });
                } else if !is_held_back && let Some(cutoff) = &without_doubt {
                    is_held_back = view.has_expired(&queue, LMQ_QUEUE_ID, end + -1, cutoff)?;
                }
            }
        }
        Ok(ReadOutcome::ExpiredQueues(self.generation, SweepResult { expired, is_held_back }).into())
    }

    fn failure_event(&self, reason: String) -> E {
        tracing::warn!(reason, "the age of lite topics cannot be read; the next check tries again");
        ReadOutcome::ExpiredQueues(self.generation, SweepResult::default()).into()
    }
}

impl Lite {
    /// Starts a sweep if one is due.
    pub(crate) fn start_sweep_if_due(&mut self, context: &mut LiteContext<'_>) {
        let (now, options, view) = (context.broker.time, &context.broker.config.lite, &context.broker.view);
        // `life_millis_min` is `minLiteTTl`, the minimum time to live of a lite topic. No sweep starts until the broker
        // itself has been running for that long.
        let started_recently = now.steady.since(context.broker.started.steady) < options.life_millis_min;
        if started_recently || now.steady < self.sweeps.next_due || self.sweeps.is_running || context.broker.is_slave()
        {
            return;
        }
        // Wait until the store has dispatched the records of earlier masters and all deletion records. Those records
        // may delete and recreate a queue. A sweep that still saw the old queue would then cause the new one to be
        // deleted.
        if !self.journal.has_dispatched_earlier_records(view)
            || journal::has_undispatched_records(view, LITE_DELETIONS_QUEUE)
        {
            return;
        }
        let sweep_interval_millis = options.sweep_millis;
        self.sweeps.next_due = now.steady.plus(sweep_interval_millis);
        let (topics, min_ttl_millis) = (context.metadata.topics.snapshot(), options.life_millis_min);
        let sweep = ExpirySweep { generation: self.generation, topics, clock: view.clock(now), min_ttl_millis };
        // Skip the sweep if no parent topic has an expiry time. With a large topic table, that check would block the
        // actor for too long, so the sweep is always started.
        if sweep.topics.entry_count() > INLINE_ITEMS_MAX || sweep.parents_with_cutoffs().next().is_some() {
            self.sweeps.is_running = true;
            context.effects.push(LiteEffect::FindExpiredQueues(Arc::new(sweep)));
        } else {
            self.sweeps.is_held_back = false;
        }
    }

    /// Returns whether the last sweep has kept a lite topic only because the store doubts its clock.
    pub(crate) fn holds_back_expiry(&self) -> bool {
        self.sweeps.is_held_back
    }

    /// Journals the expiry of the queues that have received no message since the sweep. Subscriptions are kept, because
    /// the next message recreates the queue.
    pub(crate) fn append_expiries_to_journal(&mut self, context: &mut LiteContext<'_>, result: SweepResult) {
        let SweepResult { mut expired, is_held_back } = result;
        self.sweeps.is_held_back = is_held_back;
        let broker = context.broker;
        self.sweeps.is_running = false;
        if expired.len() == EXPIRED_PER_SWEEP_MAX {
            self.sweeps.next_due = self.sweeps.next_due.min(broker.time.steady.plus(BACKLOG_PAUSE_MILLIS));
        }
        expired.retain(|ExpiredQueue { queue, incarnation, max_offset: end }| {
            broker.view.lite_queue_incarnation(queue) == Some(*incarnation)
                && broker.view.next_queue_offset(queue, LMQ_QUEUE_ID) == *end
        });
        if !expired.is_empty() {
            tracing::info!(broker = %broker.label, count = expired.len(), "lite topics have expired");
            let lines = expired
                .iter()
                .map(|entry| LiteDeletion::Expired { queue: &entry.queue, end: entry.max_offset }.to_string());
            journal::write(context, LITE_DELETIONS_QUEUE, lines);
        }
    }
}

//! Lite topics that nobody sends to expire, consumed or not (Java: `LiteLifecycleManager`).
//!
//! Only the leader decides, and it deletes nothing itself: it writes the decision to the journal, from which every
//! replica carries it out (`store/consume_queue/lite_deletions.rs`).

use std::sync::Arc;

use super::LiteEffect;
use super::{Lite, Parts, What, attributes, journal};
use crate::broker::engine::event::Event;
use crate::broker::engine::scan::Scan;
use crate::protocol::ids::{Millis, Moment, QueueOffset};
use crate::store::{LITE_DELETIONS, LITE_QUEUE, LiteDeletion, Patience, ReadError, View};

/// Queues that one sweep deletes.
const EXPIRED_MAX: usize = 1_000;
/// The longest pause after a sweep that has found so many.
const BACKLOG_PAUSE_MILLIS: i64 = 10_000;

/// When the leader looks at the age of its lite topics.
#[derive(Debug, Default)]
pub(super) struct Sweeps {
    next: Moment,
    is_running: bool,
}

/// A queue that was found to be old.
#[derive(Debug)]
pub(super) struct Expired {
    queue: Arc<str>,
    serial: u64,
    end: QueueOffset,
}

#[derive(Debug)]
struct Sweep {
    term: u64,
    /// Parent topics, and before when the last message of a lite topic of theirs is too old.
    parents: Vec<(Arc<str>, Millis)>,
}

impl Scan for Sweep {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        // Too long for a thread that serves sockets.
        if patience == Patience::CachedOnly {
            return Err(ReadError::WouldBlock);
        }
        let mut expired = Vec::new();
        for (parent, before) in &self.parents {
            for queue in view.lite_queues(Some(parent)) {
                let Some(serial) = view.lite_serial(&queue).filter(|_| expired.len() < EXPIRED_MAX) else { continue };
                let end = view.queue_range(&queue, LITE_QUEUE).max;
                if view.store_time(&queue, LITE_QUEUE, end + -1, patience)? < Some(*before) {
                    expired.push(Expired { queue, serial, end });
                }
            }
        }
        Ok(What::Expired(self.term, expired).into())
    }

    fn failed(&self, reason: String) -> Event {
        tracing::warn!(reason, "the age of lite topics cannot be read; the next check tries again");
        What::Expired(self.term, Vec::new()).into()
    }
}

impl Lite {
    /// Starts a sweep if one is due.
    pub(super) fn sweep(&mut self, parts: &mut Parts<'_>) {
        let (now, options, view) = (parts.turn.time, &parts.turn.config.lite, &parts.turn.view);
        let is_young = now.steady.since(parts.turn.started.steady) < options.life_millis_min;
        if is_young || now.steady < self.sweeps.next || self.sweeps.is_running || parts.turn.is_slave() {
            return;
        }
        // Behind a deletion that is not dispatched yet, a name may already stand for another queue.
        if !self.journal.has_inherited(view) || journal::is_pending(view, LITE_DELETIONS) {
            return;
        }
        self.sweeps.next = now.steady.plus(options.sweep_millis);
        let parents = parts.catalogue.topics.iter().filter(|(_, config)| attributes::is_parent(config));
        let lives = parents.map(|(name, config)| (name, attributes::expiration_minutes(config).saturating_mul(60_000)));
        let mortal = lives.filter(|(_, life)| *life > 0);
        let parents: Vec<_> =
            mortal.map(|(name, life)| (Arc::clone(name), now.wall.plus(-life.max(options.life_millis_min)))).collect();
        if !parents.is_empty() {
            self.sweeps.is_running = true;
            parts.effects.push(LiteEffect::Scan(Arc::new(Sweep { term: self.term, parents })));
        }
    }

    /// Records the expiry of those that have got no message since. Subscriptions stay, for the next message makes the
    /// queue again.
    pub(super) fn expire(&mut self, parts: &mut Parts<'_>, mut expired: Vec<Expired>) {
        let turn = parts.turn;
        self.sweeps.is_running = false;
        if expired.len() == EXPIRED_MAX {
            self.sweeps.next = self.sweeps.next.min(turn.time.steady.plus(BACKLOG_PAUSE_MILLIS));
        }
        expired.retain(|Expired { queue, serial, end }| {
            turn.view.lite_serial(queue) == Some(*serial) && turn.view.next_number(queue, LITE_QUEUE) == *end
        });
        if !expired.is_empty() {
            tracing::info!(broker = %turn.identity, count = expired.len(), "lite topics have expired");
            let lines = expired.iter().map(|old| LiteDeletion::Expired { queue: &old.queue, end: old.end }.to_string());
            journal::write(parts, LITE_DELETIONS, lines);
        }
    }
}

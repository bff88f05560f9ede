//! Lite topics: very many small queues below one topic, made by their first message. Each client subscribes to its own few, and gets the
//! messages of each in order.
//!
//! ```text
//! send with __LITE_TOPIC --> store/lite.rs: a second queue --arrival--.
//! subscriptions.rs  who wants which queue ----------------------------+--> hints: queues to look at, for each client
//! leases.rs         what is handed out; it ends by acks or by time ---'      |
//! popping.rs        a poll of that client --> lease --> read --> answer <----'
//! ```
//!
//! As in Java, subscriptions and leases are in memory only: clients repeat the first every 30 s, and after a restart or at another leader a
//! group goes on from its consumer offset. `expiry.rs` deletes queues that nobody sends to; `info.rs` answers mqadmin.
//!
//! Invariants: a group has at most one lease of a queue, and gets nothing behind it while it lasts; its offset passes only what was acknowledged or is
//! gone; whatever lets a queue give messages again leaves a hint.

mod entry;
mod expiry;
mod info;
mod leases;
mod popping;
mod settings;
mod subscribing;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::action::{Action, RequestId};
use super::catalogue::Catalogue;
use super::consumption::leases::InFlight;
use super::consumption::offsets::{ConsumerOffsets, TopicGroup};
use super::event::Event;
use super::stats::Stats;
use super::turn::Turn;
use crate::protocol::command::Command;
use crate::protocol::ids::{Moment, QueueId};
use crate::store::LITE_QUEUE;

pub(super) use entry::{arrived, closed, found, housekeeping, is_meant, request, upkeep};
pub(super) use settings::route;

/// What a broker knows of the consumers of lite topics.
#[derive(Default)]
pub struct Lite {
    subscriptions: subscriptions::Subscriptions,
    leases: leases::Leases,
    polls: popping::Polls,
    /// When queues are looked at for their age.
    next_sweep: Moment,
}

impl Lite {
    /// What a group holds of a lite topic.
    pub(super) fn in_flight(&self, pair: &TopicGroup) -> Option<BTreeMap<QueueId, InFlight>> {
        let lease = self.leases.get(pair)?;
        let held = InFlight { oldest: lease.position(), messages: lease.held.len() as i64, next: lease.end };
        Some([(LITE_QUEUE, held)].into())
    }

    /// When a poll or a lease is over; at once after a hint that came late in a turn.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        if !self.subscriptions.roused.is_empty() {
            return Some(Moment(0));
        }
        self.polls.next_deadline().into_iter().chain(self.leases.next_deadline()).min()
    }
}

/// The other parts that lite topics need.
struct Parts<'a> {
    turn: &'a Turn,
    catalogue: &'a Catalogue,
    offsets: &'a mut ConsumerOffsets,
    stats: &'a mut Stats,
    actions: &'a mut Vec<Action>,
}

/// The end of a read.
#[derive(Debug)]
pub struct Found(What);

impl Found {
    /// The bytes of messages that were read for a poll.
    #[must_use]
    pub fn bytes(&self) -> usize {
        if let What::Popped(popped) = &self.0 { popped.bytes() } else { 0 }
    }
}

#[derive(Debug)]
enum What {
    Popped(popping::Popped),
    Expired(Vec<expiry::Expired>),
    Answer(RequestId, Box<Command>),
}

impl From<What> for Event {
    fn from(what: What) -> Event {
        Event::LiteRead(Box::new(Found(what)))
    }
}

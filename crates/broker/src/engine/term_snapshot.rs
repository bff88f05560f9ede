//! The content of a snapshot of the term state, which is JSON. Unknown fields are ignored and missing ones are empty, so
//! that releases can differ.
//!
//! POP, timers and transactions need no entry, because a master rebuilds their state from their own records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use mqcontainer_protocol::ids::{Millis, Now};
use serde::{Deserialize, Serialize};

use super::core::Core;
use crate::features::ha::term_state::records::SNAPSHOT_BYTES_MAX;
use crate::features::lite::snapshot::LiteSnapshot;
use crate::handlers::ha::acting_master::resume_delays;
use crate::tables::clients::locks::SavedLock;
use crate::tables::offsets::term_state::SavedReset;

/// The wall clock to which the times in a snapshot refer.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Origin {
    broker: SocketAddr,
    taken_at: Millis,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct TermSnapshot {
    origin: Option<Origin>,
    locks: Vec<SavedLock>,
    resets: Vec<SavedReset>,
    /// By client id, because the consumers have other connections to the successor.
    broadcast_resets: BTreeMap<String, BTreeSet<SavedReset>>,
    /// By topic, the new queues for which the groups of other brokers have yet to be found.
    added_queues: BTreeMap<String, std::ops::Range<i32>>,
    /// By delay level, the offset of the first message whose copy does not precede the snapshot in the log.
    delay_offsets: BTreeMap<usize, i64>,
    lite: LiteSnapshot,
}

impl Core {
    /// Returns the encoded term state, or `None` if there is nothing to pass on.
    pub(super) fn encode_term_snapshot(&self) -> Option<Vec<u8>> {
        let mut snapshot = TermSnapshot {
            locks: self.clients.locks.save(self.context.time),
            resets: self.consumer_state.offsets.save_pending_resets(),
            lite: self.lite.snapshot(self.context.time),
            ..TermSnapshot::default()
        };
        // A configured master keeps its own delay offsets, and has no connections after its restart. Its search for
        // groups alone is no reason to extend a log that a slave may lack.
        if self.context.config.uses_elections() {
            snapshot.delay_offsets = self.schedule.delays.delivered_offsets();
            snapshot.broadcast_resets = self.save_broadcast_resets();
            snapshot.added_queues = self.consumer_state.added_queues.save();
        }
        if snapshot == TermSnapshot::default() {
            return None;
        }
        snapshot.origin = Some(Origin { broker: self.context.store_host(), taken_at: self.context.time.wall });
        let encode =
            |snapshot: &TermSnapshot| serde_json::to_vec(snapshot).ok().filter(|it| it.len() <= SNAPSHOT_BYTES_MAX);
        encode(&snapshot).or_else(|| {
            let TermSnapshot { origin, locks, delay_offsets, .. } = snapshot;
            let reduced = encode(&TermSnapshot { origin, locks, delay_offsets, ..TermSnapshot::default() });
            tracing::warn!(broker = %self.context.label, limit = SNAPSHOT_BYTES_MAX, keeps_locks = reduced.is_some(),
                "the consumers' state is too large to pass on in full; the next master may repeat messages, as after a crash");
            reduced
        })
    }

    pub(super) fn restore_term_snapshot(&mut self, snapshot: TermSnapshot) {
        let TermSnapshot { origin, locks, resets, broadcast_resets, added_queues, delay_offsets, mut lite } = snapshot;
        // Clocks may differ, so the age of another broker's snapshot is unknown. It counts as new, so that no lock or
        // lease ends early.
        let now = self.context.time;
        let other_origin = origin.filter(|origin| origin.broker != self.context.store_host());
        let time_at_origin = other_origin.map_or(now.wall, |origin| origin.taken_at);
        self.clients.locks.restore(Now { wall: time_at_origin, ..now }, locks);
        lite.shift_times(now.wall.since(time_at_origin));
        self.consumer_state.offsets.restore_pending_resets(&resets);
        for (client, resets) in &broadcast_resets {
            resets.iter().for_each(|reset| self.restore_broadcast_reset(client, reset));
        }
        for (topic, queue_ids) in added_queues {
            self.consumer_state.added_queues.add(topic.into(), queue_ids);
        }
        self.schedule.delays.skip_delivered(&delay_offsets);
        resume_delays(&mut self.schedule, &self.ha, &self.context);
        self.lite.snapshot_to_restore = Some(lite);
    }

    fn save_broadcast_resets(&self) -> BTreeMap<String, BTreeSet<SavedReset>> {
        let mut by_client: BTreeMap<String, BTreeSet<SavedReset>> = BTreeMap::new();
        for (connection, pairs) in self.consumer_state.broadcast_resets.by_connection() {
            for (pair, offsets) in pairs {
                if let Some(member) = self.clients.consumers.get(&pair.group).and_then(|it| it.members.get(connection))
                {
                    by_client
                        .entry(member.client_id.to_string())
                        .or_default()
                        .extend(SavedReset::all_of(pair, offsets));
                }
            }
        }
        by_client
    }

    fn restore_broadcast_reset(&mut self, client: &str, reset: &SavedReset) {
        let pair = reset.pair();
        let members = self.clients.consumers.get(&pair.group).into_iter().flat_map(|group| group.members.iter());
        let connections: Vec<_> =
            members.filter(|(_, member)| *member.client_id == *client).map(|(id, _)| *id).collect();
        let offsets = [(reset.queue(), reset.offset())];
        if let Err(error) = self.consumer_state.broadcast_resets.add(&pair, &connections, &offsets) {
            tracing::warn!(broker = %self.context.label, %pair, client, %error, "cannot take over an offset reset from the previous master");
        }
    }
}

//! Queue locks of ordered consumers (Java: `RebalanceLockManager`).
//!
//! A lock belongs to a client id and expires 60 s after its last renewal. A master that leaves on purpose passes its
//! locks on. After a crash, clients acquire them again, as they always do in Java.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::ids::{Millis, Moment, Now};
use serde::{Deserialize, Serialize};

/// How long a lock lasts without renewal (Java: `rocketmq.broker.rebalance.lockMaxLiveTime`).
pub(crate) const LOCK_LIFETIME_MILLIS: i64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Lock {
    client_id: String,
    renewed_at: Moment,
}

impl Lock {
    fn is_expired(&self, now: Moment) -> bool {
        now.since(self.renewed_at) > LOCK_LIFETIME_MILLIS
    }
}

/// A lock as a master passes it to its successor.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SavedLock {
    group: String,
    queue: MessageQueue,
    client_id: String,
    renewed_at: Millis,
}

/// All locks of a broker.
#[derive(Debug, Default)]
pub(crate) struct Locks {
    groups: BTreeMap<String, BTreeMap<MessageQueue, Lock>>,
}

impl Locks {
    /// Locks each queue that is free, has an expired lock or is already held by this client. Returns the queues
    /// granted.
    pub(crate) fn lock(
        &mut self,
        now: Moment,
        group: &str,
        client: &str,
        queues: &BTreeSet<MessageQueue>,
    ) -> BTreeSet<MessageQueue> {
        let group_locks = self.groups.entry(group.to_owned()).or_default();
        let mut granted = BTreeSet::new();
        for queue in queues {
            let is_available =
                group_locks.get(queue).is_none_or(|lock| lock.client_id == client || lock.is_expired(now));
            if is_available {
                group_locks.insert(queue.clone(), Lock { client_id: client.to_owned(), renewed_at: now });
                granted.insert(queue.clone());
            }
        }
        granted
    }

    /// Releases the client's locks on `queues`. Locks held by other clients are unaffected.
    pub(crate) fn unlock(&mut self, group: &str, client: &str, queues: &BTreeSet<MessageQueue>) {
        let Some(group_locks) = self.groups.get_mut(group) else { return };
        for queue in queues {
            if group_locks.get(queue).is_some_and(|lock| lock.client_id == client) {
                group_locks.remove(queue);
            }
        }
        if group_locks.is_empty() {
            self.groups.remove(group);
        }
    }

    /// Returns whether the group holds an unexpired lock on any queue, which shows that it has ordered consumers.
    #[must_use]
    pub(crate) fn has_active_lock(&self, now: Moment, group: &str) -> bool {
        self.groups.get(group).is_some_and(|group_locks| group_locks.values().any(|lock| !lock.is_expired(now)))
    }

    /// Returns the unexpired locks.
    pub(crate) fn save(&self, now: Now) -> Vec<SavedLock> {
        let mut saved = Vec::new();
        for (group, locks) in &self.groups {
            saved.extend(locks.iter().filter(|(_, lock)| !lock.is_expired(now.steady)).map(|(queue, lock)| {
                SavedLock {
                    group: group.clone(),
                    queue: queue.clone(),
                    client_id: lock.client_id.clone(),
                    renewed_at: now.wall.plus(lock.renewed_at.since(now.steady)),
                }
            }));
        }
        saved
    }

    /// Takes over the previous master's locks. `now.wall` is by that master's clock. None lasts longer than a new one.
    pub(crate) fn restore(&mut self, now: Now, locks: Vec<SavedLock>) {
        for SavedLock { group, queue, client_id, renewed_at } in locks {
            let renewed_at = now.steady.plus(renewed_at.since(now.wall).min(0));
            self.groups.entry(group).or_default().insert(queue, Lock { client_id, renewed_at });
        }
    }

    /// Drops all locks. Used when another broker takes over granting them.
    pub(crate) fn clear(&mut self) {
        self.groups.clear();
    }

    /// Removes expired locks, so that groups that no longer exist do not leak memory.
    pub(crate) fn expire(&mut self, now: Moment) {
        self.groups.retain(|_, group_locks| {
            group_locks.retain(|_, lock| !lock.is_expired(now));
            !group_locks.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(id: i32) -> MessageQueue {
        MessageQueue { topic: "t".into(), broker_name: "b".into(), queue_id: id }
    }

    /// Runs lock requests, each given as (time in milliseconds, client id, queue ids), and asserts the queue ids
    /// granted to each.
    fn assert_grants(requests: &[(i64, &str, &[i32])], granted: &[&[i32]]) {
        let mut locks = Locks::default();
        let actual: Vec<Vec<i32>> = requests
            .iter()
            .map(|(now, client, ids)| {
                let queues: BTreeSet<_> = ids.iter().map(|id| queue(*id)).collect();
                locks.lock(Moment(*now), "g", client, &queues).iter().map(|queue| queue.queue_id).collect()
            })
            .collect();
        assert_eq!(actual, granted.iter().map(|ids| ids.to_vec()).collect::<Vec<_>>());
    }

    #[test]
    fn a_lock_stays_with_its_holder_until_it_expires() {
        assert_grants(
            &[
                (0, "a", &[0, 1]),
                (1, "b", &[0, 1, 2]),
                (60_000, "b", &[0]),
                (60_001, "b", &[0]),
                (60_002, "a", &[0, 1]),
            ],
            &[&[0, 1], &[2], &[], &[0], &[1]],
        );
    }

    #[test]
    fn renewal_extends_the_lock() {
        assert_grants(&[(0, "a", &[0]), (50_000, "a", &[0]), (100_000, "b", &[0])], &[&[0], &[0], &[]]);
    }

    #[test]
    fn only_the_holder_unlocks_and_expired_locks_are_removed() {
        let mut locks = Locks::default();
        locks.lock(Moment(0), "g", "a", &BTreeSet::from([queue(0)]));
        locks.unlock("g", "b", &BTreeSet::from([queue(0)]));
        assert!(locks.has_active_lock(Moment(1), "g"));
        locks.unlock("g", "a", &BTreeSet::from([queue(0)]));
        assert!(!locks.has_active_lock(Moment(1), "g"));
        locks.lock(Moment(0), "g", "a", &BTreeSet::from([queue(0)]));
        locks.expire(Moment(60_001));
        assert!(locks.groups.is_empty());
    }
}

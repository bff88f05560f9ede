//! Tracking of the slaves' progress in syncing the metadata tables that are not in the commit log.
//!
//! A table's revision counts its changes. A slave sends a watch: a long poll that names the revisions that it has, and
//! completes when a table changes. For example, the slave watches with topic revision 7. Creating a topic raises the
//! revision to 8 and completes the watch. The slave fetches the table and watches again with revision 8. Only then does
//! a SYNC_MASTER acknowledge the creation.
//!
//! Java slaves do not watch, so no response waits for them. They poll once a minute, and promoting one loses the
//! changes since its last poll. DLedger members get topics and groups from their commit log and watch only for offsets.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::{BrokerId, Moment};

use crate::basics::request::RequestId;

/// The maximum number of pending watches. Any further watch completes at once. The same limit applies to the slaves
/// whose progress is tracked.
const WATCHES_MAX: usize = 64;
/// The minimum interval between notifications of offset changes to a slave, since offsets change constantly.
const OFFSET_NOTIFY_INTERVAL_MILLIS: i64 = 100;
/// Responses stop waiting for a slave that has been silent this long. A live slave renews its watch at least every 10
/// seconds.
const SLAVE_EXPIRY_MILLIS: i64 = 15_000;
/// The minimum interval between warnings about waits that timed out.
const WARNING_INTERVAL_MILLIS: i64 = 60_000;

/// The revision of each table: the number of times that it has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revisions {
    /// `topics.json`.
    pub(crate) topics: u64,
    /// `subscriptionGroup.json`.
    pub(crate) groups: u64,
    /// `consumerOffset.json`.
    pub(crate) consumer_offsets: u64,
    /// `delayOffset.json`.
    pub(crate) delay_offsets: u64,
    /// The number of resets, clones and deletions of consumer offsets by operators.
    pub(crate) offset_resets: u64,
}

impl Revisions {
    /// Returns whether these revisions include the topics, groups and offset resets of `other`.
    fn has_admin_changes_of(self, other: Revisions) -> bool {
        self.topics >= other.topics && self.groups >= other.groups && self.offset_resets >= other.offset_resets
    }

    fn differs_in_admin_changes(self, other: Revisions) -> bool {
        !self.has_admin_changes_of(other) || !other.has_admin_changes_of(self)
    }
}

/// The slaves that must confirm an admin change, so that it survives every failover that a message survives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AdminQuorum {
    /// This number of slaves.
    Count(usize),
    /// Each of these slaves.
    Each(Vec<BrokerId>),
}

/// How far the slaves have confirmed the change that a response has waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Confirmation {
    /// See `SlaveSyncWaiters::is_synced`.
    pub(crate) is_synced: bool,
    /// Whether the [`AdminQuorum`] has confirmed it.
    pub(crate) has_quorum: bool,
}

/// The request of a watch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableWatcher {
    pub(crate) request_id: RequestId,
    /// The slave's revision of the consumer offsets, if it wants newer ones in the response.
    pub(crate) wants_offsets_after: Option<u64>,
}

#[derive(Debug)]
struct Watch<K> {
    /// Identifies the slave's request, to which the caller responds when the watch is due.
    key: K,
    slave: BrokerId,
    slave_revisions: Revisions,
    deadline: Moment,
}

#[derive(Debug)]
struct SlaveProgress {
    revisions: Revisions,
    last_contact: Moment,
    /// The time at which the slave was last notified of a change.
    last_notified: Moment,
}

#[derive(Debug)]
struct SyncWaiter<T> {
    revisions: Revisions,
    required_slaves: usize,
    /// Whether the response also waits for the [`AdminQuorum`].
    needs_quorum: bool,
    deadline: Moment,
    response: T,
}

/// The slaves' watches and the responses that wait for slaves to sync. `K` identifies a watch, and `T` is a waiting
/// response.
#[derive(Debug)]
pub(crate) struct SlaveSyncWaiters<K, T> {
    watches: Vec<Watch<K>>,
    slaves: BTreeMap<BrokerId, SlaveProgress>,
    waiters: Vec<SyncWaiter<T>>,
    /// In Controller mode, the slaves that may be elected master. Responses wait only for these.
    eligible_slaves: Option<Vec<BrokerId>>,
    next_warning_at: Moment,
}

impl<K, T> Default for SlaveSyncWaiters<K, T> {
    fn default() -> Self {
        SlaveSyncWaiters {
            watches: Vec::new(),
            slaves: BTreeMap::new(),
            waiters: Vec::new(),
            eligible_slaves: None,
            next_warning_at: Moment(i64::MIN),
        }
    }
}

impl<K: Copy, T> SlaveSyncWaiters<K, T> {
    /// Records a slave's revisions and registers its watch. Returns `false` if there are too many watches or slaves,
    /// in which case the caller responds at once.
    pub(crate) fn add_watch(
        &mut self,
        now: Moment,
        key: K,
        slave: BrokerId,
        revisions: Revisions,
        deadline: Moment,
    ) -> bool {
        if !self.make_room_for(now, slave) {
            return false;
        }
        let progress = self.slaves.entry(slave).or_insert(SlaveProgress {
            revisions,
            last_contact: now,
            last_notified: Moment(i64::MIN),
        });
        (progress.revisions, progress.last_contact) = (revisions, now);
        if self.watches.len() >= WATCHES_MAX {
            return false;
        }
        self.watches.push(Watch { key, slave, slave_revisions: revisions, deadline });
        true
    }

    /// Returns whether `slave` can be tracked. If the table is full, expired slaves are removed first.
    fn make_room_for(&mut self, now: Moment, slave: BrokerId) -> bool {
        if self.slaves.len() < WATCHES_MAX || self.slaves.contains_key(&slave) {
            return true;
        }
        // Keep an expired slave that still has a pending watch. Otherwise `take_due_watches` would drop that watch
        // without a response.
        let watches = &self.watches;
        self.slaves.retain(|id, progress| {
            now.since(progress.last_contact) < SLAVE_EXPIRY_MILLIS || watches.iter().any(|watch| watch.slave == *id)
        });
        self.slaves.len() < WATCHES_MAX
    }

    /// Removes and returns the watches that are due because a table changed or their deadline passed.
    pub(crate) fn take_due_watches(&mut self, now: Moment, current: Revisions) -> Vec<K> {
        let mut due = Vec::new();
        let slaves = &mut self.slaves;
        self.watches.retain(|watch| {
            let Some(slave) = slaves.get_mut(&watch.slave) else { return false };
            let has_admin_change = watch.slave_revisions.differs_in_admin_changes(current);
            let is_change_notification_due =
                watch.slave_revisions != current && now >= slave.last_notified.plus(OFFSET_NOTIFY_INTERVAL_MILLIS);
            if has_admin_change || is_change_notification_due {
                slave.last_notified = now;
            }
            let is_due = has_admin_change || is_change_notification_due || now >= watch.deadline;
            if is_due {
                due.push(watch.key);
            }
            !is_due
        });
        due
    }

    /// Returns whether `required_slaves` slaves have these topic and group revisions. If fewer slaves are active, it is
    /// enough that all active ones have the revisions.
    #[must_use]
    pub(crate) fn is_synced(&self, now: Moment, required_slaves: usize, revisions: Revisions) -> bool {
        if required_slaves == 0 {
            return true;
        }

        let (mut active, mut synced) = (0, 0);
        for slave in self.active_slaves(now) {
            active += 1;
            synced += usize::from(slave.revisions.has_admin_changes_of(revisions));
        }
        synced >= required_slaves.min(active)
    }

    /// Returns whether the quorum has confirmed the admin changes in `revisions`. A silent slave confirms nothing.
    #[must_use]
    pub(crate) fn has_quorum(&self, quorum: &AdminQuorum, revisions: Revisions) -> bool {
        let has_confirmed = |slave: &SlaveProgress| slave.revisions.has_admin_changes_of(revisions);
        match quorum {
            AdminQuorum::Count(count) => self.slaves.values().filter(|slave| has_confirmed(slave)).count() >= *count,
            AdminQuorum::Each(ids) => ids.iter().all(|id| self.slaves.get(id).is_some_and(has_confirmed)),
        }
    }

    /// Returns whether a slave whose replication link opened at `linked_at` sends no watches, as a Java slave does.
    #[must_use]
    pub(crate) fn never_watches(&self, now: Moment, slave: BrokerId, linked_at: Moment) -> bool {
        // The id may have belonged to an mqcontainer broker before.
        let is_from_earlier_link =
            |slave: &SlaveProgress| slave.last_contact < linked_at && now.since(linked_at) >= SLAVE_EXPIRY_MILLIS;
        self.slaves.get(&slave).is_none_or(is_from_earlier_link)
    }

    /// Returns whether any response waits for slaves.
    #[must_use]
    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// Returns the eligible slaves that have been in contact within `SLAVE_EXPIRY_MILLIS`.
    fn active_slaves(&self, now: Moment) -> impl Iterator<Item = &SlaveProgress> {
        let eligible_slaves =
            self.slaves.iter().filter(|(id, _)| self.eligible_slaves.as_ref().is_none_or(|ids| ids.contains(id)));
        eligible_slaves.map(|(_, slave)| slave).filter(move |slave| now.since(slave.last_contact) < SLAVE_EXPIRY_MILLIS)
    }

    /// Makes responses wait only for the given slaves.
    pub(crate) fn set_eligible_slaves(&mut self, slaves: impl Iterator<Item = BrokerId>) {
        let eligible_slaves = self.eligible_slaves.get_or_insert_default();
        eligible_slaves.clear();
        eligible_slaves.extend(slaves);
    }

    /// Registers an mqcontainer slave that is expected to send its first watch soon, so that responses already wait for
    /// it. Until that watch arrives, the slave counts as having no metadata.
    pub(crate) fn expect_watch(&mut self, now: Moment, slave: BrokerId) {
        if self.make_room_for(now, slave) {
            self.slaves
                .entry(slave)
                .or_insert(SlaveProgress {
                    revisions: Revisions::default(),
                    last_contact: now,
                    last_notified: Moment(i64::MIN),
                })
                .last_contact = now;
        }
    }

    /// Returns whether `slave`, eligible or not, has been in contact within `SLAVE_EXPIRY_MILLIS`, and its topic or
    /// group revision is older than that in `revisions`.
    #[must_use]
    pub(crate) fn is_behind(&self, now: Moment, slave: BrokerId, revisions: Revisions) -> bool {
        self.slaves.get(&slave).is_some_and(|slave| {
            now.since(slave.last_contact) < SLAVE_EXPIRY_MILLIS && !slave.revisions.has_admin_changes_of(revisions)
        })
    }

    /// Removes and returns all waiting responses when this broker stops being the master. No slave is eligible
    /// afterwards, until `set_eligible_slaves` is called again.
    pub(crate) fn take_waiters_on_step_down(&mut self) -> Vec<T> {
        self.eligible_slaves = Some(Vec::new());
        std::mem::take(&mut self.waiters).into_iter().map(|waiter| waiter.response).collect()
    }

    /// Holds a response until `required_slaves` slaves have these revisions and, with `needs_quorum`, until the
    /// [`AdminQuorum`] has them too.
    pub(crate) fn add_waiter(
        &mut self,
        required_slaves: usize,
        needs_quorum: bool,
        revisions: Revisions,
        deadline: Moment,
        response: T,
    ) {
        self.waiters.push(SyncWaiter { revisions, required_slaves, needs_quorum, deadline, response });
    }

    /// Removes and returns the responses whose waits have succeeded or timed out. With `ends_all`, every wait ends.
    pub(crate) fn take_completed(
        &mut self,
        now: Moment,
        quorum: &AdminQuorum,
        ends_all: bool,
    ) -> Vec<(Confirmation, T)> {
        let (mut completed, mut remaining) = (Vec::new(), Vec::new());
        for waiter in std::mem::take(&mut self.waiters) {
            let is_synced = self.is_synced(now, waiter.required_slaves, waiter.revisions);
            let has_quorum = self.has_quorum(quorum, waiter.revisions);
            if is_synced && (has_quorum || !waiter.needs_quorum) || now >= waiter.deadline || ends_all {
                completed.push((Confirmation { is_synced, has_quorum }, waiter.response));
            } else {
                remaining.push(waiter);
            }
        }
        self.waiters = remaining;
        completed
    }

    /// Returns whether a timeout may be logged now. If so, further warnings are suppressed for an interval.
    pub(crate) fn allow_timeout_warning(&mut self, now: Moment) -> bool {
        let is_due = now >= self.next_warning_at;
        if is_due {
            self.next_warning_at = now.plus(WARNING_INTERVAL_MILLIS);
        }
        is_due
    }

    /// Removes and returns all watches, for shutdown.
    pub(crate) fn take_all_watches(&mut self) -> Vec<K> {
        std::mem::take(&mut self.watches).into_iter().map(|watch| watch.key).collect()
    }

    /// Returns the next time at which a watch or a waiting response is due.
    #[must_use]
    pub(crate) fn next_deadline(&self, current: Revisions) -> Option<Moment> {
        let due_time = |watch: &Watch<K>| match self.slaves.get(&watch.slave) {
            Some(slave) if watch.slave_revisions != current => {
                slave.last_notified.plus(OFFSET_NOTIFY_INTERVAL_MILLIS).min(watch.deadline)
            }
            _ => watch.deadline,
        };
        let watches = self.watches.iter().map(due_time);
        watches.chain(self.waiters.iter().map(|waiter| waiter.deadline)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns revisions in which only the topic table and the consumer offsets have changed.
    fn revisions_at(topics: u64, consumer_offsets: u64) -> Revisions {
        Revisions { topics, consumer_offsets, ..Revisions::default() }
    }

    #[test]
    fn topic_changes_notify_immediately_and_offset_changes_are_throttled() {
        let mut waiters: SlaveSyncWaiters<u32, ()> = SlaveSyncWaiters::default();
        let mut now = Moment(0);
        let mut assert_due_watches =
            |waiters: &mut SlaveSyncWaiters<u32, ()>, at: i64, current: Revisions, expected: &[u32]| {
                now = Moment(at);
                assert_eq!(waiters.take_due_watches(now, current), expected);
            };
        assert!(waiters.add_watch(Moment(0), 1, BrokerId(1), revisions_at(1, 1), Moment(10_000)));
        assert_due_watches(&mut waiters, 5, revisions_at(1, 1), &[]);
        assert_due_watches(&mut waiters, 6, revisions_at(1, 2), &[1]);
        waiters.add_watch(Moment(7), 2, BrokerId(1), revisions_at(1, 2), Moment(10_007));
        assert_due_watches(&mut waiters, 8, revisions_at(1, 3), &[]);
        assert_eq!(waiters.next_deadline(revisions_at(1, 3)), Some(Moment(106)));
        assert_due_watches(&mut waiters, 106, revisions_at(1, 3), &[2]);
        waiters.add_watch(Moment(107), 3, BrokerId(1), revisions_at(1, 3), Moment(10_107));
        assert_due_watches(&mut waiters, 108, revisions_at(2, 3), &[3]);
        waiters.add_watch(Moment(109), 4, BrokerId(1), revisions_at(2, 3), Moment(10_109));
        assert_due_watches(&mut waiters, 10_109, revisions_at(2, 3), &[4]);
    }

    #[test]
    fn tracked_slaves_are_limited_and_expired_ones_make_room() {
        let mut waiters: SlaveSyncWaiters<u32, ()> = SlaveSyncWaiters::default();
        let (revisions, deadline) = (Revisions::default(), Moment(30_000));
        for id in 1..=100 {
            waiters.add_watch(Moment(0), 0, BrokerId(id), revisions, Moment(0));
        }
        assert_eq!(waiters.slaves.len(), WATCHES_MAX);
        assert_eq!(waiters.take_due_watches(Moment(0), revisions).len(), WATCHES_MAX);
        assert!(waiters.add_watch(Moment(0), 1, BrokerId(1), revisions, deadline));
        assert!(!waiters.add_watch(Moment(0), 2, BrokerId(100), revisions, deadline));
        assert!(waiters.add_watch(Moment(SLAVE_EXPIRY_MILLIS), 3, BrokerId(100), revisions, deadline));
        assert_eq!(waiters.take_due_watches(deadline, revisions), [1, 3]);
    }

    #[test]
    fn timeouts_are_logged_at_most_once_a_minute() {
        let mut waiters: SlaveSyncWaiters<u32, ()> = SlaveSyncWaiters::default();
        let allowed = [0, 0, 59_999, 60_000, 60_001].map(|now| waiters.allow_timeout_warning(Moment(now)));
        assert_eq!(allowed, [true, false, false, true, false]);
    }

    fn completed_at(waiters: &mut SlaveSyncWaiters<u32, char>, now: i64) -> Vec<(bool, char)> {
        let completed = waiters.take_completed(Moment(now), &AdminQuorum::Count(0), false);
        completed.into_iter().map(|(confirmation, response)| (confirmation.is_synced, response)).collect()
    }

    #[test]
    fn a_send_waits_only_for_active_slaves() {
        let mut waiters: SlaveSyncWaiters<u32, char> = SlaveSyncWaiters::default();
        assert!(waiters.is_synced(Moment(0), 1, revisions_at(5, 0)), "there is no slave to wait for");
        waiters.add_watch(Moment(0), 1, BrokerId(1), revisions_at(4, 0), Moment(10_000));
        waiters.add_watch(Moment(0), 2, BrokerId(2), revisions_at(4, 0), Moment(10_000));
        assert!(!waiters.is_synced(Moment(0), 1, revisions_at(5, 0)));
        for (slaves, response) in [(1, 'a'), (2, 'b')] {
            waiters.add_waiter(slaves, false, revisions_at(5, 0), Moment(3_000), response);
        }
        assert_eq!(completed_at(&mut waiters, 1), []);
        waiters.add_watch(Moment(2), 3, BrokerId(2), revisions_at(5, 0), Moment(10_002));
        assert_eq!(completed_at(&mut waiters, 2), [(true, 'a')]);
        assert_eq!(completed_at(&mut waiters, 3_000), [(false, 'b')]);
        // Slave 1 expires after 15 s of silence.
        assert!(!waiters.is_synced(Moment(14_999), 2, revisions_at(5, 0)));
        assert!(waiters.is_synced(Moment(15_000), 2, revisions_at(5, 0)));
    }
}

//! How far slaves have copied the tables that are not in the log.
//!
//! ```text
//! slave: "I have topics 7, groups 3, ..; tell me when that is no more all" --watch--> answered when a table has changed
//! master: topic created -> topics 8 -> the watch is answered -> the slave fetches, and watches with topics 8
//!                                       SYNC_MASTER: whoever created the topic is answered only now
//! ```
//!
//! Java's slaves ask once a minute; what changed since is lost when such a slave is promoted. A slave that does not watch (one
//! of Java's) is waited for by nobody. Members of a DLedger group have topics and groups from their log and watch for offsets only.

use std::collections::BTreeMap;

use crate::protocol::ids::{BrokerId, Moment};

/// Watches that may wait; a further one is answered at once.
const WATCHES_MAX: usize = 64;
/// Offsets change all the time: a slave is told of them at most this often.
const OFFSETS_EVERY_MILLIS: i64 = 100;
/// A slave that was not heard of for this long is waited for no more; it asks again every 10 s at the latest.
const ATTACHED_MILLIS: i64 = 15_000;

/// How often each table has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    /// `topics.json`.
    pub topics: u64,
    /// `subscriptionGroup.json`.
    pub groups: u64,
    /// `consumerOffset.json`.
    pub consumer_offsets: u64,
    /// `delayOffset.json`.
    pub delay_offsets: u64,
}

impl Revisions {
    /// Whether topics and groups are those of `other`, or later ones.
    fn covers(self, other: Revisions) -> bool {
        self.topics >= other.topics && self.groups >= other.groups
    }
}

#[derive(Debug)]
struct Watch<K> {
    key: K,
    slave: BrokerId,
    seen: Revisions,
    until: Moment,
}

#[derive(Debug)]
struct Slave {
    has: Revisions,
    heard: Moment,
    /// When it was last told of a change.
    told: Moment,
}

#[derive(Debug)]
struct Waiting<T> {
    revisions: Revisions,
    slaves: usize,
    until: Moment,
    waiting: T,
}

/// The watches of slaves, and whoever waits for what they copy. `K` names a watch, `T` is an answer that waits.
#[derive(Debug)]
pub struct Copies<K, T> {
    watches: Vec<Watch<K>>,
    slaves: BTreeMap<BrokerId, Slave>,
    waiting: Vec<Waiting<T>>,
    /// Under a Controller: the slaves that may be elected. No others are waited for.
    counted: Option<Vec<BrokerId>>,
}

impl<K, T> Default for Copies<K, T> {
    fn default() -> Self {
        Copies { watches: Vec::new(), slaves: BTreeMap::new(), waiting: Vec::new(), counted: None }
    }
}

impl<K: Copy, T> Copies<K, T> {
    /// A slave has these tables and wants to know when there are others; `false` when it is to be answered at once.
    pub fn watch(&mut self, now: Moment, key: K, slave: BrokerId, has: Revisions, until: Moment) -> bool {
        let known = self.slaves.entry(slave).or_insert(Slave { has, heard: now, told: Moment(i64::MIN) });
        (known.has, known.heard) = (has, now);
        if self.watches.len() >= WATCHES_MAX {
            return false;
        }
        self.watches.push(Watch { key, slave, seen: has, until });
        true
    }

    /// The watches to answer, because of a change or because they have waited long enough.
    pub fn due(&mut self, now: Moment, current: Revisions) -> Vec<K> {
        let mut due = Vec::new();
        let slaves = &mut self.slaves;
        self.watches.retain(|watch| {
            let Some(slave) = slaves.get_mut(&watch.slave) else { return false };
            let urgent = (watch.seen.topics, watch.seen.groups) != (current.topics, current.groups);
            let changed = watch.seen != current && now >= slave.told.plus(OFFSETS_EVERY_MILLIS);
            if urgent || changed {
                slave.told = now;
            }
            let answered = urgent || changed || now >= watch.until;
            if answered {
                due.push(watch.key);
            }
            !answered
        });
        due
    }

    /// Whether so many slaves have these topics and groups; slaves that are not there are not counted on.
    #[must_use]
    pub fn are_made(&self, now: Moment, slaves: usize, revisions: Revisions) -> bool {
        if slaves == 0 {
            return true;
        }

        let (mut count, mut have) = (0, 0);
        for slave in self.attached(now) {
            count += 1;
            have += usize::from(slave.has.covers(revisions));
        }
        have >= slaves.min(count)
    }

    fn attached(&self, now: Moment) -> impl Iterator<Item = &Slave> {
        let counted = self.slaves.iter().filter(|(id, _)| self.counted.as_ref().is_none_or(|ids| ids.contains(id)));
        counted.map(|(_, slave)| slave).filter(move |slave| now.since(slave.heard) < ATTACHED_MILLIS)
    }

    /// From now on only these slaves are waited for.
    pub fn count_only(&mut self, slaves: impl Iterator<Item = BrokerId>) {
        let counted = self.counted.get_or_insert_default();
        counted.clear();
        counted.extend(slaves);
    }

    /// A slave of ours is about to watch: until then it counts as one that has nothing.
    pub fn expect_watch(&mut self, now: Moment, slave: BrokerId) {
        if self.slaves.len() < WATCHES_MAX {
            self.slaves
                .entry(slave)
                .or_insert(Slave { has: Revisions::default(), heard: now, told: Moment(i64::MIN) })
                .heard = now;
        }
    }

    /// Whether a slave is known not to have these topics and groups.
    #[must_use]
    pub fn lacks(&self, now: Moment, slave: BrokerId, revisions: Revisions) -> bool {
        self.slaves
            .get(&slave)
            .is_some_and(|slave| now.since(slave.heard) < ATTACHED_MILLIS && !slave.has.covers(revisions))
    }

    /// The master is none any more: the answers that have waited in vain.
    pub fn abandon(&mut self) -> Vec<T> {
        self.counted = Some(Vec::new());
        std::mem::take(&mut self.waiting).into_iter().map(|waiting| waiting.waiting).collect()
    }

    /// An answer that waits until so many slaves have these topics and groups.
    pub fn wait(&mut self, slaves: usize, revisions: Revisions, until: Moment, waiting: T) {
        self.waiting.push(Waiting { revisions, slaves, until, waiting });
    }

    /// The answers that have waited enough, each with whether the slaves have what it waited for.
    pub fn made(&mut self, now: Moment) -> Vec<(bool, T)> {
        let (mut made, mut left) = (Vec::new(), Vec::new());
        for waiting in std::mem::take(&mut self.waiting) {
            let is_made = self.are_made(now, waiting.slaves, waiting.revisions);
            if is_made || now >= waiting.until {
                made.push((is_made, waiting.waiting));
            } else {
                left.push(waiting);
            }
        }
        self.waiting = left;
        made
    }

    /// All that wait, when the broker stops: watches and answers.
    pub fn drain(&mut self) -> (Vec<K>, Vec<T>) {
        let watches = std::mem::take(&mut self.watches).into_iter().map(|watch| watch.key).collect();
        (watches, std::mem::take(&mut self.waiting).into_iter().map(|waiting| waiting.waiting).collect())
    }

    /// When there is something to do without any event.
    #[must_use]
    pub fn next_deadline(&self, current: Revisions) -> Option<Moment> {
        let watch = |watch: &Watch<K>| match self.slaves.get(&watch.slave) {
            Some(slave) if watch.seen != current => slave.told.plus(OFFSETS_EVERY_MILLIS).min(watch.until),
            _ => watch.until,
        };
        let watches = self.watches.iter().map(watch);
        watches.chain(self.waiting.iter().map(|waiting| waiting.until)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(topics: u64, consumer_offsets: u64) -> Revisions {
        Revisions { topics, consumer_offsets, ..Revisions::default() }
    }

    #[test]
    fn topics_are_told_at_once_and_offsets_not_too_often() {
        let mut copies: Copies<u32, ()> = Copies::default();
        let mut now = Moment(0);
        let mut check = |copies: &mut Copies<u32, ()>, at: i64, current: Revisions, expected: &[u32]| {
            now = Moment(at);
            assert_eq!(copies.due(now, current), expected);
        };
        assert!(copies.watch(Moment(0), 1, BrokerId(1), has(1, 1), Moment(10_000)));
        check(&mut copies, 5, has(1, 1), &[]);
        check(&mut copies, 6, has(1, 2), &[1]);
        copies.watch(Moment(7), 2, BrokerId(1), has(1, 2), Moment(10_007));
        check(&mut copies, 8, has(1, 3), &[]);
        assert_eq!(copies.next_deadline(has(1, 3)), Some(Moment(106)));
        check(&mut copies, 106, has(1, 3), &[2]);
        copies.watch(Moment(107), 3, BrokerId(1), has(1, 3), Moment(10_107));
        check(&mut copies, 108, has(2, 3), &[3]);
        copies.watch(Moment(109), 4, BrokerId(1), has(2, 3), Moment(10_109));
        check(&mut copies, 10_109, has(2, 3), &[4]);
    }

    #[test]
    fn whoever_creates_a_topic_waits_for_the_slaves_that_are_there() {
        let mut copies: Copies<u32, char> = Copies::default();
        assert!(copies.are_made(Moment(0), 1, has(5, 0)), "nobody is there");
        copies.watch(Moment(0), 1, BrokerId(1), has(4, 0), Moment(10_000));
        copies.watch(Moment(0), 2, BrokerId(2), has(4, 0), Moment(10_000));
        assert!(!copies.are_made(Moment(0), 1, has(5, 0)));
        for (slaves, waiting) in [(1, 'a'), (2, 'b')] {
            copies.wait(slaves, has(5, 0), Moment(3_000), waiting);
        }
        assert_eq!(copies.made(Moment(1)), []);
        copies.watch(Moment(2), 3, BrokerId(2), has(5, 0), Moment(10_002));
        assert_eq!(copies.made(Moment(2)), [(true, 'a')]);
        assert_eq!(copies.made(Moment(3_000)), [(false, 'b')]);
        // The other one is away for too long.
        assert!(!copies.are_made(Moment(14_999), 2, has(5, 0)));
        assert!(copies.are_made(Moment(15_000), 2, has(5, 0)));
    }
}

//! The queues over which the keys of a topic are hashed. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::protocol::ids::{Millis, QueueId};
use crate::protocol::java_hash::string_hash;

/// The brokers of a topic, including those that are away. The NameServers store it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Layout {
    /// Of two layouts, the one with the higher version is the newer.
    pub version: i64,
    /// By name, which is the order of Java's Proxy.
    pub brokers: BTreeMap<String, Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Member {
    queues: u16,
    /// When a Proxy first found it without a writable master, in milliseconds of the wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    away_since: Option<i64>,
}

impl Layout {
    /// Whether the brokers that are not away are exactly these, given by name and in order, with their writable queues.
    pub fn matches<'a>(&'a self, writable: impl Iterator<Item = (&'a str, u16)>) -> bool {
        let present = self.brokers.iter().filter(|(_, member)| member.away_since.is_none());
        present.map(|(name, member)| (name.as_str(), member.queues)).eq(writable)
    }

    /// The layout when only these brokers are writable. Any other keeps its queues until it has been away for
    /// `timeout` milliseconds.
    pub fn updated<'a>(&self, writable: impl Iterator<Item = (&'a str, u16)>, now: Millis, timeout: i64) -> Layout {
        let kept = self.brokers.iter().filter_map(|(name, member)| {
            // A time in the future comes from a clock that was ahead, and must not prolong the timeout.
            let since = member.away_since.map_or(now.0, |since| since.min(now.0));
            (now.0.saturating_sub(since) < timeout)
                .then(|| (name.clone(), Member { away_since: Some(since), ..*member }))
        });
        let mut brokers: BTreeMap<_, _> = kept.collect();
        brokers.extend(writable.map(|(name, queues)| (name.to_owned(), Member { queues, away_since: None })));
        self.followed_by(brokers, now)
    }

    /// The layout without these brokers.
    pub fn without(&self, names: &[String], now: Millis) -> Layout {
        let mut brokers = self.brokers.clone();
        brokers.retain(|name, _| !names.contains(name));
        self.followed_by(brokers, now)
    }

    pub fn away(&self) -> impl Iterator<Item = &str> {
        self.brokers.iter().filter(|(_, member)| member.away_since.is_some()).map(|(name, _)| name.as_str())
    }

    /// The broker and queue of a key: those that Java's Proxy takes, so that both can serve one topic.
    pub fn queue_of(&self, key: &str) -> Option<(&str, QueueId)> {
        let total = self.brokers.values().map(|member| usize::from(member.queues)).sum();
        let queues = self.brokers.iter().flat_map(|(name, member)| (0..member.queues).map(move |id| (name, id)));
        queues
            .map(|(name, id)| (name.as_str(), QueueId(id.into())))
            .nth(consistent_hash(string_hash(key).into(), total))
    }

    fn followed_by(&self, brokers: BTreeMap<String, Member>, now: Millis) -> Layout {
        let version = if brokers == self.brokers { self.version } else { now.0.max(self.version.saturating_add(1)) };
        Layout { version, brokers }
    }
}

/// Lamping and Veach's jump hash, in the arithmetic of Guava's `Hashing.consistentHash`.
fn consistent_hash(key: i64, buckets: usize) -> usize {
    let (mut state, mut bucket) = (key.cast_unsigned(), 0);
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let chance = f64::from(((state >> 33) as i32).wrapping_add(1)) / f64::from(1_u32 << 31);
        match usize::try_from(((bucket + 1) as f64 / chance) as i32) {
            Ok(next) if next < buckets => bucket = next,
            _ => return bucket,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: [(&str, u16); 2] = [("a", 2), ("b", 2)];
    const ONE: [(&str, u16); 1] = [("b", 2)];

    fn at(layout: &Layout, writable: &[(&str, u16)], now: i64) -> Layout {
        layout.updated(writable.iter().copied(), Millis(now), 100)
    }

    fn places(layout: &Layout) -> Vec<(&str, QueueId)> {
        (0..32).map(|key| layout.queue_of(&key.to_string()).unwrap()).collect()
    }

    #[test]
    fn no_key_moves_until_a_broker_has_been_away_for_the_timeout() {
        let whole = at(&Layout::default(), &BOTH, 0);
        let waiting = at(&whole, &ONE, 5_000);
        assert!(waiting.matches(ONE.into_iter()) && !whole.matches(ONE.into_iter()));
        assert_eq!((places(&waiting), waiting.away().collect()), (places(&whole), vec!["a"]));
        assert_eq!(at(&waiting, &ONE, 5_099), waiting);
        let reduced = at(&waiting, &ONE, 5_100);
        assert!(places(&reduced).iter().all(|(broker, _)| *broker == "b") && reduced.version > waiting.version);
    }

    #[test]
    fn each_absence_has_the_whole_timeout() {
        let back = at(&at(&at(&Layout::default(), &BOTH, 0), &ONE, 10), &BOTH, 20);
        assert_eq!(at(&at(&back, &ONE, 100), &ONE, 199).away().count(), 1);
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_prolong_the_timeout() {
        let waiting = at(&at(&Layout::default(), &BOTH, 9_000), &ONE, 9_000);
        let reduced = at(&at(&waiting, &ONE, 0), &ONE, 100);
        assert!(reduced.away().next().is_none() && reduced.version > waiting.version);
    }
}

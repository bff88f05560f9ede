//! A topic's queue layout: the set of queues over which its ordering keys (message groups and lite topics) are hashed.
//! A broker is called absent while it has no writable master.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{Millis, QueueId};
use crate::java_hash::{consistent_hash, string_hash};

/// How long a Proxy uses a cached route or layout before it asks the NameServers again.
pub const PROXY_CACHE_MAX_AGE: Duration = Duration::from_secs(5);

/// The brokers and queue counts of a topic, including brokers that are temporarily absent. The NameServers store it as
/// JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueLayout {
    /// Of two layouts, the one with the higher version is the newer.
    pub version: i64,
    /// The brokers, sorted by name as in the Java Proxy.
    pub brokers: BTreeMap<String, BrokerEntry>,
}

/// One broker of a layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerEntry {
    /// The number of writable queues.
    queues: u16,
    /// When a Proxy first found this broker without a writable master, in wall-clock milliseconds. `None` while the
    /// broker is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    away_since: Option<i64>,
}

impl QueueLayout {
    /// Returns whether the layout's present brokers are exactly those in `writable`. That iterator yields each broker's
    /// name and number of writable queues, sorted by name.
    pub fn matches<'a>(&'a self, writable: impl Iterator<Item = (&'a str, u16)>) -> bool {
        let present = self.brokers.iter().filter(|(_, entry)| entry.away_since.is_none());
        present.map(|(name, entry)| (name.as_str(), entry.queues)).eq(writable)
    }

    /// Returns the new layout, given that only the brokers in `writable` accept writes. Any other broker keeps its
    /// queues until it has been absent for `timeout_millis`, so that a brief outage moves no key to another queue.
    #[must_use]
    pub fn updated<'a>(
        &self,
        writable: impl Iterator<Item = (&'a str, u16)>,
        now: Millis,
        timeout_millis: i64,
    ) -> QueueLayout {
        let retained_brokers = self.brokers.iter().filter_map(|(name, entry)| {
            // An `away_since` in the future comes from a clock that was ahead, and must not prolong the timeout.
            let since = entry.away_since.map_or(now.0, |since| since.min(now.0));
            (now.0.saturating_sub(since) < timeout_millis)
                .then(|| (name.clone(), BrokerEntry { away_since: Some(since), ..*entry }))
        });
        let mut brokers: BTreeMap<_, _> = retained_brokers.collect();
        brokers.extend(writable.map(|(name, queues)| (name.to_owned(), BrokerEntry { queues, away_since: None })));
        self.with_brokers(brokers, now)
    }

    /// Returns the layout without the named brokers.
    #[must_use]
    pub fn without(&self, names: &[String], now: Millis) -> QueueLayout {
        let mut brokers = self.brokers.clone();
        brokers.retain(|name, _| !names.contains(name));
        self.with_brokers(brokers, now)
    }

    /// Returns the brokers that keep their keys although they accept no writes.
    pub fn absent_brokers(&self) -> impl Iterator<Item = &str> {
        self.brokers.iter().filter(|(_, entry)| entry.away_since.is_some()).map(|(name, _)| name.as_str())
    }

    /// Returns the broker and queue for `key`. While no broker is absent, the Java Proxy makes the same choice, so both
    /// kinds of Proxy can serve one topic.
    pub fn queue_of(&self, key: &str) -> Option<(&str, QueueId)> {
        let total = self.brokers.values().map(|entry| usize::from(entry.queues)).sum();
        let queues = self.brokers.iter().flat_map(|(name, entry)| (0..entry.queues).map(move |id| (name, id)));
        queues
            .map(|(name, id)| (name.as_str(), QueueId(id.into())))
            .nth(consistent_hash(string_hash(key).into(), total))
    }

    /// Returns a layout with `brokers`. Its version is higher only if the brokers have changed. The new version is the
    /// current time, or the old version plus 1 if that is higher.
    fn with_brokers(&self, brokers: BTreeMap<String, BrokerEntry>, now: Millis) -> QueueLayout {
        let version = if brokers == self.brokers { self.version } else { now.0.max(self.version.saturating_add(1)) };
        QueueLayout { version, brokers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The writable brokers, each with its name and number of queues.
    const BOTH_BROKERS: [(&str, u16); 2] = [("a", 2), ("b", 2)];
    const ONLY_BROKER_B: [(&str, u16); 1] = [("b", 2)];

    /// Updates the layout at time `now` (in milliseconds), with an absence timeout of 100 ms.
    fn updated_at(layout: &QueueLayout, writable: &[(&str, u16)], now: i64) -> QueueLayout {
        layout.updated(writable.iter().copied(), Millis(now), 100)
    }

    fn key_assignments(layout: &QueueLayout) -> Vec<(&str, QueueId)> {
        (0..32).map(|key| layout.queue_of(&key.to_string()).unwrap()).collect()
    }

    #[test]
    fn no_key_moves_until_a_broker_has_been_absent_for_the_timeout() {
        let with_both = updated_at(&QueueLayout::default(), &BOTH_BROKERS, 0);
        let with_a_absent = updated_at(&with_both, &ONLY_BROKER_B, 5_000);
        assert!(with_a_absent.matches(ONLY_BROKER_B.into_iter()) && !with_both.matches(ONLY_BROKER_B.into_iter()));
        assert_eq!(
            (key_assignments(&with_a_absent), with_a_absent.absent_brokers().collect()),
            (key_assignments(&with_both), vec!["a"])
        );
        assert_eq!(updated_at(&with_a_absent, &ONLY_BROKER_B, 5_099), with_a_absent);
        let without_a = updated_at(&with_a_absent, &ONLY_BROKER_B, 5_100);
        assert!(
            key_assignments(&without_a).iter().all(|(broker, _)| *broker == "b")
                && without_a.version > with_a_absent.version
        );
    }

    #[test]
    fn each_absence_restarts_the_timeout() {
        let after_a_returned = updated_at(
            &updated_at(&updated_at(&QueueLayout::default(), &BOTH_BROKERS, 0), &ONLY_BROKER_B, 10),
            &BOTH_BROKERS,
            20,
        );
        assert_eq!(
            updated_at(&updated_at(&after_a_returned, &ONLY_BROKER_B, 100), &ONLY_BROKER_B, 199)
                .absent_brokers()
                .count(),
            1
        );
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_prolong_the_timeout() {
        let with_a_absent =
            updated_at(&updated_at(&QueueLayout::default(), &BOTH_BROKERS, 9_000), &ONLY_BROKER_B, 9_000);
        let without_a = updated_at(&updated_at(&with_a_absent, &ONLY_BROKER_B, 0), &ONLY_BROKER_B, 100);
        assert!(without_a.absent_brokers().next().is_none() && without_a.version > with_a_absent.version);
    }
}

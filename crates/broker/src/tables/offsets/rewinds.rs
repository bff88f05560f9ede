//! Times at which the consumer offsets of topic-group pairs were last rewound (moved back) or deleted. The module
//! performs no I/O.
//!
//! When two offset tables are merged, the higher offset normally counts as newer. Without these records, a table that
//! missed a rewind or deletion would restore the old offset.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::Millis;

use super::TopicGroup;

/// The number of newest rewinds that trimming keeps. `Rewinds` is trimmed when it exceeds twice this size. If a broker
/// misses more than this many rewinds while it is offline, merging its offset table may undo one that was trimmed.
const REWINDS_RETAINED: usize = 500;

/// The time of the last rewind or deletion of each topic-group pair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rewinds(BTreeMap<TopicGroup, Millis>);

impl Rewinds {
    /// Converts from the file format `{"topic@group":time}`.
    #[must_use]
    pub(crate) fn from_file(table: BTreeMap<String, i64>) -> Rewinds {
        Rewinds(
            table
                .into_iter()
                .filter_map(|(key, rewound_at)| Some((TopicGroup::parse_key(&key)?, Millis(rewound_at))))
                .collect(),
        )
    }

    /// Converts to the file format `{"topic@group":time}`.
    #[must_use]
    pub(crate) fn to_file(&self) -> BTreeMap<String, i64> {
        self.0.iter().map(|(key, rewound_at)| (key.to_string(), rewound_at.0)).collect()
    }

    /// Records a rewind or deletion of `keys` at `now`. A pair's timestamp still increases if the clock has gone
    /// backwards.
    pub(crate) fn record(&mut self, now: Millis, keys: impl IntoIterator<Item = TopicGroup>) {
        for key in keys {
            let last_rewind = self.0.entry(key).or_default();
            *last_rewind = if now < *last_rewind { Millis(last_rewind.0 + 1) } else { now };
        }
        self.trim();
    }

    /// Merges another table's rewinds, keeping the later time for each pair.
    pub(crate) fn merge(&mut self, other: Rewinds) {
        for (key, rewound_at) in other.0 {
            let last_rewind = self.0.entry(key).or_default();
            *last_rewind = rewound_at.max(*last_rewind);
        }
        self.trim();
    }

    /// Returns when a pair's offsets were last rewound or deleted, or 0 if that is unknown.
    #[must_use]
    pub(crate) fn last_rewind(&self, key: &TopicGroup) -> Millis {
        self.0.get(key).copied().unwrap_or_default()
    }

    /// Returns whether no rewinds are recorded.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the pairs whose latest rewind is missing from `other`.
    pub(crate) fn missing_from<'a>(&'a self, other: &'a Rewinds) -> impl Iterator<Item = &'a TopicGroup> {
        self.0.iter().filter(|(key, rewound_at)| other.last_rewind(key) < **rewound_at).map(|(key, _)| key)
    }

    fn trim(&mut self) {
        if self.0.len() <= 2 * REWINDS_RETAINED {
            return;
        }
        let mut newest: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
        newest.sort_by_key(|(_, rewound_at)| std::cmp::Reverse(*rewound_at));
        newest.truncate(REWINDS_RETAINED);
        self.0 = newest.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(number: usize) -> TopicGroup {
        TopicGroup { topic: "t".into(), group: number.to_string().into() }
    }

    #[test]
    fn the_newest_rewinds_are_retained_with_increasing_timestamps() {
        let mut rewinds = Rewinds::default();
        for number in 0..=2 * REWINDS_RETAINED {
            rewinds.record(Millis(i64::try_from(number).unwrap()), [pair(number)]);
        }
        assert_eq!(
            (
                rewinds.0.len(),
                rewinds.last_rewind(&pair(REWINDS_RETAINED)),
                rewinds.last_rewind(&pair(REWINDS_RETAINED + 1)).0
            ),
            (REWINDS_RETAINED, Millis(0), 501)
        );
        let before = rewinds.clone();
        rewinds.record(Millis(1), [pair(2 * REWINDS_RETAINED)]);
        assert_eq!(rewinds.missing_from(&before).collect::<Vec<_>>(), [&pair(2 * REWINDS_RETAINED)]);
        assert_eq!(Rewinds::from_file(rewinds.to_file()), rewinds);
    }
}

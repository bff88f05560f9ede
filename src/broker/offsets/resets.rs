//! Pairs of topic and group whose positions were moved back or deleted. Pure.
//!
//! Of two positions the further one is the newer one, but for these: a copy of the table that does not know of it would bring the old position again.

use std::collections::BTreeMap;

use super::TopicGroup;
use crate::protocol::ids::Millis;

/// So many of the newest are kept, and up to twice as many. A copy that was away for longer than these may undo one.
const REWINDS_RETAINED: usize = 500;

/// When each of them was, last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewinds(BTreeMap<TopicGroup, Millis>);

impl Rewinds {
    /// From `{"topic@group":time}`.
    #[must_use]
    pub fn from_file(table: BTreeMap<String, i64>) -> Rewinds {
        Rewinds(table.into_iter().filter_map(|(key, at)| Some((TopicGroup::from_file(&key)?, Millis(at)))).collect())
    }

    /// To that.
    #[must_use]
    pub fn to_file(&self) -> BTreeMap<String, i64> {
        self.0.iter().map(|(key, at)| (key.to_string(), at.0)).collect()
    }

    /// It happened now, though the clock may have gone back since the last time.
    pub fn record(&mut self, now: Millis, keys: impl IntoIterator<Item = TopicGroup>) {
        for key in keys {
            let last = self.0.entry(key).or_default();
            *last = if now < *last { Millis(last.0 + 1) } else { now };
        }
        self.trim();
    }

    /// What another table knows is known here, too.
    pub fn merge(&mut self, other: Rewinds) {
        for (key, at) in other.0 {
            let last = self.0.entry(key).or_default();
            *last = at.max(*last);
        }
        self.trim();
    }

    /// When the positions of a pair were moved back or deleted last; 0 when that is not known.
    #[must_use]
    pub fn last_rewind(&self, key: &TopicGroup) -> Millis {
        self.0.get(key).copied().unwrap_or_default()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The pairs whose last time another table does not know.
    pub fn unknown_to<'a>(&'a self, other: &'a Rewinds) -> impl Iterator<Item = &'a TopicGroup> {
        self.0.iter().filter(|(key, at)| other.last_rewind(key) < **at).map(|(key, _)| key)
    }

    fn trim(&mut self) {
        if self.0.len() <= 2 * REWINDS_RETAINED {
            return;
        }
        let mut newest: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
        newest.sort_by_key(|(_, at)| std::cmp::Reverse(*at));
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
        assert_eq!(rewinds.unknown_to(&before).collect::<Vec<_>>(), [&pair(2 * REWINDS_RETAINED)]);
        assert_eq!(Rewinds::from_file(rewinds.to_file()), rewinds);
    }
}

//! Invariant: every later leader has the acknowledged settings of a topic or consumer group, until they are changed or
//! deleted. A change that was requested but not acknowledged may or may not have taken effect, in request order. No
//! other change takes effect.

use std::collections::BTreeSet;

/// A requested change to a topic or consumer group. An integer stands for its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataChange {
    /// Replaces any existing settings.
    Set(i64),
    /// Creates the settings unless some exist, as a send does when it auto-creates its topic.
    CreateIfAbsent(i64),
    /// Deletes the topic or group.
    Delete,
}

/// The history of requested changes for one topic or group name.
#[derive(Clone, Debug)]
pub struct ChangeHistory {
    /// The values that are possible after the last acknowledged change. `None` means that the name does not exist.
    acknowledged_values: BTreeSet<Option<i64>>,
    /// Changes that are not acknowledged yet, with their request numbers, in request order.
    unacknowledged: Vec<(u64, MetadataChange)>,
}

impl Default for ChangeHistory {
    fn default() -> Self {
        ChangeHistory { acknowledged_values: BTreeSet::from([None]), unacknowledged: Vec::new() }
    }
}

fn apply_change(before: &BTreeSet<Option<i64>>, change: MetadataChange) -> BTreeSet<Option<i64>> {
    match change {
        MetadataChange::Set(settings) => BTreeSet::from([Some(settings)]),
        MetadataChange::Delete => BTreeSet::from([None]),
        MetadataChange::CreateIfAbsent(settings) => before.iter().map(|existing| existing.or(Some(settings))).collect(),
    }
}

impl ChangeHistory {
    /// Records a requested change. Request numbers must increase.
    pub fn request(&mut self, number: u64, change: MetadataChange) {
        self.unacknowledged.push((number, change));
    }

    /// Records that a change was acknowledged, which also settles all changes requested before it.
    pub fn acknowledge(&mut self, number: u64) {
        let Some(index) = self.unacknowledged.iter().position(|(pending_number, _)| *pending_number == number) else {
            return;
        };
        let (_, change) = self.unacknowledged[index];
        self.acknowledged_values = apply_change(&self.possible_values(index), change);
        self.unacknowledged.drain(..=index);
    }

    /// Returns the values that are possible if any subset of the first `count` unacknowledged changes took effect.
    fn possible_values(&self, count: usize) -> BTreeSet<Option<i64>> {
        self.unacknowledged[..count].iter().fold(self.acknowledged_values.clone(), |mut values, (_, change)| {
            let values_after_change = apply_change(&values, *change);
            values.extend(values_after_change);
            values
        })
    }

    /// Returns whether the name is known not to exist and no change has been requested since.
    pub fn is_deleted(&self) -> bool {
        self.unacknowledged.is_empty() && self.acknowledged_values == BTreeSet::from([None])
    }

    /// Checks that the settings `found` at a leader (`None` if absent) are among the possible values.
    pub fn check(&self, name: &str, leader: usize, found: Option<i64>) -> Result<(), String> {
        let allowed_values = self.possible_values(self.unacknowledged.len());
        if allowed_values.contains(&found) {
            return Ok(());
        }
        Err(format!("leader n{leader} has {found:?} for {name}, but only {allowed_values:?} are possible"))
    }
}

#[test]
fn acknowledged_metadata_persists_until_another_change_is_requested() {
    let check = |history: &ChangeHistory, allowed: &[Option<i64>]| {
        for found in [None, Some(1), Some(2), Some(3)] {
            assert_eq!(history.check("t", 0, found).is_ok(), allowed.contains(&found), "{found:?} {history:?}");
        }
    };
    let mut history = ChangeHistory::default();
    check(&history, &[None]);
    history.request(1, MetadataChange::Set(1));
    check(&history, &[None, Some(1)]);
    history.acknowledge(1);
    // A leader without the topic, or with other settings, has lost the acknowledged change.
    check(&history, &[Some(1)]);
    history.request(2, MetadataChange::Set(2));
    history.request(3, MetadataChange::CreateIfAbsent(3));
    check(&history, &[Some(1), Some(2)]);
    history.acknowledge(3);
    check(&history, &[Some(1), Some(2)]);
    history.request(4, MetadataChange::Delete);
    history.request(5, MetadataChange::CreateIfAbsent(3));
    check(&history, &[None, Some(1), Some(2), Some(3)]);
    history.acknowledge(4);
    check(&history, &[None, Some(3)]);
    history.acknowledge(5);
    check(&history, &[Some(3)]);
}

//! Invariant: every later leader has the acknowledged settings of a topic or consumer group, until they are changed or
//! deleted. A change that was requested but not acknowledged may or may not have taken effect, in request order. No
//! other change takes effect.
//!
//! A send is the exception to that order. A new leader holds admin requests until it has the state of its term, but
//! accepts sends, so a send can overtake an admin request that has no response yet.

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
    /// Changes that are not settled yet, in request order.
    unacknowledged: Vec<Request>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    number: u64,
    change: MetadataChange,
    /// Whether a leader may still be holding the request.
    may_be_held: bool,
    /// Whether a later send has been acknowledged, so that the order of the two is unknown.
    is_overtaken: bool,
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
        let may_be_held = !matches!(change, MetadataChange::CreateIfAbsent(_));
        self.unacknowledged.push(Request { number, change, may_be_held, is_overtaken: false });
    }

    /// Records that a change got an error. It may still have taken effect.
    pub fn fail(&mut self, number: u64) {
        self.unacknowledged.iter_mut().for_each(|request| request.may_be_held &= request.number != number);
    }

    /// Records that a change was acknowledged, which also settles the earlier changes that it cannot have overtaken.
    pub fn acknowledge(&mut self, number: u64) {
        let Some(index) = self.unacknowledged.iter().position(|request| request.number == number) else { return };
        let Request { change, is_overtaken, .. } = self.unacknowledged[index];
        if is_overtaken {
            self.unacknowledged[index].may_be_held = false;
            return;
        }
        self.acknowledged_values = apply_change(&self.possible_values(index), change);
        let is_send = matches!(change, MetadataChange::CreateIfAbsent(_));
        self.unacknowledged[..index].iter_mut().for_each(|request| request.is_overtaken = true);
        self.unacknowledged.retain(|request| request.number > number || is_send && request.may_be_held);
    }

    /// Returns the values that are possible if any subset of the first `count` unacknowledged changes took effect.
    fn possible_values(&self, count: usize) -> BTreeSet<Option<i64>> {
        self.unacknowledged[..count].iter().fold(self.acknowledged_values.clone(), |mut values, request| {
            let values_after_change = apply_change(&values, request.change);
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

    // A send can overtake a deletion that a leader holds, but not one that has a response.
    for is_rejected in [false, true] {
        let mut history = history.clone();
        history.request(6, MetadataChange::Delete);
        history.request(7, MetadataChange::CreateIfAbsent(1));
        if is_rejected {
            history.fail(6);
        }
        history.acknowledge(7);
        history.acknowledge(6);
        check(&history, if is_rejected { &[Some(1), Some(3)] } else { &[None, Some(1), Some(3)] });
        history.request(8, MetadataChange::Set(2));
        history.acknowledge(8);
        check(&history, &[Some(2)]);
    }
}

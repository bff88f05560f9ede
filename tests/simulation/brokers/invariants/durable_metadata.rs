//! Settings of a topic or group that were acknowledged are there at every later leader, until they are changed or deleted. What was asked for
//! and not acknowledged may have happened, in the order in which it was asked for, or not; nothing else has.

use std::collections::BTreeSet;

/// What somebody asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataChange {
    /// These settings, whatever was before.
    Set(i64),
    /// These, unless there are others: what a message does to its topic.
    CreateIfAbsent(i64),
    /// Nothing of that name.
    Delete,
}

/// All that was asked for under one name.
#[derive(Clone, Debug)]
pub struct ChangeHistory {
    /// What may be, of what was decided; none where there is nothing.
    base: BTreeSet<Option<i64>>,
    /// Not acknowledged, in the order in which they were asked for.
    unacknowledged: Vec<(u64, MetadataChange)>,
}

impl Default for ChangeHistory {
    fn default() -> Self {
        ChangeHistory { base: BTreeSet::from([None]), unacknowledged: Vec::new() }
    }
}

fn apply_change(before: &BTreeSet<Option<i64>>, change: MetadataChange) -> BTreeSet<Option<i64>> {
    match change {
        MetadataChange::Set(settings) => BTreeSet::from([Some(settings)]),
        MetadataChange::Delete => BTreeSet::from([None]),
        MetadataChange::CreateIfAbsent(settings) => before.iter().map(|known| known.or(Some(settings))).collect(),
    }
}

impl ChangeHistory {
    /// It is asked for now; numbers grow.
    pub fn request(&mut self, number: u64, change: MetadataChange) {
        self.unacknowledged.push((number, change));
    }

    /// It is acknowledged, and with it decided what was asked for before.
    pub fn acknowledge(&mut self, number: u64) {
        let Some(index) = self.unacknowledged.iter().position(|(open, _)| *open == number) else { return };
        let (_, change) = self.unacknowledged[index];
        self.base = apply_change(&self.possible_values(index), change);
        self.unacknowledged.drain(..=index);
    }

    /// What may be after the first so many that are open.
    fn possible_values(&self, count: usize) -> BTreeSet<Option<i64>> {
        self.unacknowledged[..count].iter().fold(self.base.clone(), |mut reached, (_, change)| {
            let more = apply_change(&reached, *change);
            reached.extend(more);
            reached
        })
    }

    /// Whether it was deleted at the last that is known, and nobody has asked for it since.
    pub fn is_deleted(&self) -> bool {
        self.unacknowledged.is_empty() && self.base == BTreeSet::from([None])
    }

    /// A leader has these settings, or none.
    pub fn check(&self, name: &str, leader: usize, found: Option<i64>) -> Result<(), String> {
        let allowed_values = self.possible_values(self.unacknowledged.len());
        if allowed_values.contains(&found) {
            return Ok(());
        }
        Err(format!("n{leader} leads and has {found:?} for {name}, where only {allowed_values:?} may be"))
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
    // A leader without the topic, or with other settings, has lost it.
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

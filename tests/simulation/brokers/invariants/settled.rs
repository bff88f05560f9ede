//! Settings of a topic or group that were acknowledged are there at every later leader, until they are changed or deleted. What was asked for
//! and not acknowledged may have happened, in the order in which it was asked for, or not; nothing else has.

use std::collections::BTreeSet;

/// What somebody asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// These settings, whatever was before.
    Set(i64),
    /// These, unless there are others: what a message does to its topic.
    Need(i64),
    /// Nothing of that name.
    Delete,
}

/// All that was asked for under one name.
#[derive(Clone, Debug)]
pub struct History {
    /// What may be, of what was decided; none where there is nothing.
    base: BTreeSet<Option<i64>>,
    /// Not acknowledged, in the order in which they were asked for.
    open: Vec<(u64, Wish)>,
}

impl Default for History {
    fn default() -> Self {
        History { base: BTreeSet::from([None]), open: Vec::new() }
    }
}

fn after(before: &BTreeSet<Option<i64>>, wish: Wish) -> BTreeSet<Option<i64>> {
    match wish {
        Wish::Set(settings) => BTreeSet::from([Some(settings)]),
        Wish::Delete => BTreeSet::from([None]),
        Wish::Need(settings) => before.iter().map(|known| known.or(Some(settings))).collect(),
    }
}

impl History {
    /// It is asked for now; numbers grow.
    pub fn ask(&mut self, number: u64, wish: Wish) {
        self.open.push((number, wish));
    }

    /// It is acknowledged, and with it decided what was asked for before.
    pub fn acknowledge(&mut self, number: u64) {
        let Some(index) = self.open.iter().position(|(open, _)| *open == number) else { return };
        let (_, wish) = self.open[index];
        self.base = after(&self.reach(index), wish);
        self.open.drain(..=index);
    }

    /// What may be after the first so many that are open.
    fn reach(&self, count: usize) -> BTreeSet<Option<i64>> {
        self.open[..count].iter().fold(self.base.clone(), |mut reached, (_, wish)| {
            let more = after(&reached, *wish);
            reached.extend(more);
            reached
        })
    }

    /// Whether it was deleted at the last that is known, and nobody has asked for it since.
    pub fn is_gone(&self) -> bool {
        self.open.is_empty() && self.base == BTreeSet::from([None])
    }

    /// A leader has these settings, or none.
    pub fn check(&self, name: &str, leader: usize, found: Option<i64>) -> Result<(), String> {
        let may_be = self.reach(self.open.len());
        if may_be.contains(&found) {
            return Ok(());
        }
        Err(format!("n{leader} leads and has {found:?} for {name}, where only {may_be:?} may be"))
    }
}

#[test]
fn what_was_acknowledged_is_there_until_something_else_was_asked_for() {
    let check = |history: &History, allowed: &[Option<i64>]| {
        for found in [None, Some(1), Some(2), Some(3)] {
            assert_eq!(history.check("t", 0, found).is_ok(), allowed.contains(&found), "{found:?} {history:?}");
        }
    };
    let mut history = History::default();
    check(&history, &[None]);
    history.ask(1, Wish::Set(1));
    check(&history, &[None, Some(1)]);
    history.acknowledge(1);
    // A leader without the topic, or with other settings, has lost it.
    check(&history, &[Some(1)]);
    history.ask(2, Wish::Set(2));
    history.ask(3, Wish::Need(3));
    check(&history, &[Some(1), Some(2)]);
    history.acknowledge(3);
    check(&history, &[Some(1), Some(2)]);
    history.ask(4, Wish::Delete);
    history.ask(5, Wish::Need(3));
    check(&history, &[None, Some(1), Some(2), Some(3)]);
    history.acknowledge(4);
    check(&history, &[None, Some(3)]);
    history.acknowledge(5);
    check(&history, &[Some(3)]);
}

//! Which slaves a master has (`<storePathRootDir>/slaves`): it asks them first when its last life did not end in order.
//!
//! One id a line; a line `*` in front says that this copy of the log does not count, and that it has not all of one that does yet; `*1`, that
//! it has begun to copy broker 1.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::protocol::ids::{BrokerId, Moment};
use crate::quorum::saving::Saving;

/// The line for a copy that does not count.
const ANY: &str = "*";

/// What the file says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slaves {
    /// Those that have followed.
    pub ids: BTreeSet<BrokerId>,
    /// The log is to be that of one of them.
    pub gives_way: bool,
    /// The one, when the log has something of it.
    pub source: Option<BrokerId>,
}

impl Slaves {
    /// From the file; what is no id is left out, because nothing is lost by waiting for nobody.
    #[must_use]
    pub fn from_file(content: &[u8]) -> Slaves {
        let text = String::from_utf8_lossy(content);
        let ids = text.lines().filter_map(|line| line.trim().parse().ok().map(BrokerId)).collect();
        let gives_way = text.lines().any(|line| line == ANY);
        let source = text.lines().find_map(|line| line.strip_prefix(ANY)?.parse().ok().map(BrokerId));
        Slaves { ids, gives_way, source: source.filter(|_| gives_way) }
    }

    /// The file.
    #[must_use]
    pub fn to_file(&self) -> String {
        let mut text = if self.gives_way { format!("{ANY}\n") } else { String::new() };
        if let Some(source) = self.source {
            text += &format!("{ANY}{source}\n");
        }
        for id in &self.ids {
            // Writing to a string does not fail.
            let _infallible = writeln!(text, "{id}");
        }
        text
    }
}

/// The slaves of a master, and whether the file has them.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    now: Slaves,
    file: Saving<Slaves>,
}

impl Memory {
    pub(crate) fn new(saved: Slaves) -> Memory {
        Memory { now: saved.clone(), file: Saving::new(saved) }
    }

    /// Those that have followed.
    pub(in crate::broker) fn ids(&self) -> impl Iterator<Item = BrokerId> {
        self.now.ids.iter().copied()
    }

    /// A slave follows.
    pub(in crate::broker) fn follows(&mut self, slave: BrokerId) {
        self.now.ids.insert(slave);
    }

    /// The master leads: those that did not come before have nothing any more that it could fetch.
    pub(in crate::broker) fn leads(&mut self, came: &BTreeSet<BrokerId>) {
        self.now = Slaves { ids: came.clone(), ..Slaves::default() };
    }

    /// A master that gives way has something of this slave's log: it needs all of that, also when it is started again before it has.
    pub(crate) fn copies(&mut self, source: BrokerId) {
        self.now.source = Some(source);
    }

    /// What to write now; one write at a time.
    pub(in crate::broker) fn take_unsaved(&mut self, now: Moment) -> Option<String> {
        self.file.begin(now, &self.now).then(|| self.now.to_file())
    }

    /// The write has ended.
    pub(in crate::broker) fn written(&mut self, now: Moment, ok: bool) {
        self.file.written(now, ok);
    }

    pub(in crate::broker) fn next_deadline(&self) -> Option<Moment> {
        self.file.next_deadline()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_comes_back_and_other_lines_are_nobody() {
        let ids = |ids: &[i64]| ids.iter().copied().map(BrokerId).collect::<BTreeSet<_>>();
        let check = |slaves: Slaves, file: &str| {
            assert_eq!(slaves.to_file(), file);
            assert_eq!(Slaves::from_file(file.as_bytes()), slaves);
        };
        check(Slaves { ids: ids(&[1, 12]), gives_way: true, source: None }, "*\n1\n12\n");
        check(Slaves { ids: ids(&[1, 12]), gives_way: true, source: Some(BrokerId(12)) }, "*\n*12\n1\n12\n");
        assert_eq!(Slaves::from_file(b"x\n 2 \n\n"), Slaves { ids: ids(&[2]), ..Slaves::default() });
    }

    #[test]
    fn only_changes_are_written_and_failures_again() {
        let mut memory = Memory::new(Slaves::from_file(b"1\n"));
        memory.follows(BrokerId(1));
        assert_eq!(memory.take_unsaved(Moment(0)), None);
        memory.follows(BrokerId(2));
        assert_eq!(memory.take_unsaved(Moment(0)).as_deref(), Some("1\n2\n"));
        memory.written(Moment(0), false);
        assert_eq!((memory.take_unsaved(Moment(999)), memory.next_deadline()), (None, Some(Moment(1_000))));
        assert_eq!(memory.take_unsaved(Moment(1_000)).as_deref(), Some("1\n2\n"));
        memory.written(Moment(1_000), true);
        memory.leads(&BTreeSet::from([BrokerId(2)]));
        assert_eq!(memory.take_unsaved(Moment(1_000)).as_deref(), Some("2\n"));
    }
}

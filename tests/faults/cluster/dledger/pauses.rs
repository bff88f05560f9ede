//! For how long a history has no accepted send: after a fault began, and after it was undone.

use std::collections::BTreeMap;
use std::fmt::{Display, Formatter, Result};

use super::history::{Answer, Line};

/// Longest times without an accepted send, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    /// Since the fault began; where it stops all sends, that is the time to the next accepted one.
    pub during: i64,
    /// From its end to the begin of the next one: whoever comes back must not disturb.
    pub after: i64,
}

/// The pauses of each kind of fault.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Pauses(BTreeMap<String, Vec<Pause>>);

/// A fault that is being read.
struct Open {
    name: String,
    begun: i64,
    ended: Option<i64>,
    pause: Pause,
}

impl Open {
    /// Nothing was accepted between these two times. A pause that began while the fault was there is its own.
    fn nothing(&mut self, from: i64, to: i64) {
        let from = from.max(self.begun);
        let longest = match self.ended {
            Some(ended) if ended <= from => &mut self.pause.after,
            _ => &mut self.pause.during,
        };
        *longest = (*longest).max(to - from);
    }
}

impl Pauses {
    /// Reads a history from its begin to its end.
    pub fn of<'a>(lines: impl Iterator<Item = Line<'a>>) -> Pauses {
        let (mut pauses, mut open, mut last) = (Pauses::default(), None::<Open>, 0);
        for line in lines {
            match line {
                Line::Sent { answer: Answer::Success, at, .. } => {
                    if let Some(open) = &mut open {
                        open.nothing(last, at);
                    }
                    last = at;
                }
                Line::Fault { name, begins: true, at } => {
                    pauses.close(open.take());
                    open = Some(Open { name: name.to_owned(), begun: at, ended: None, pause: Pause::default() });
                }
                Line::Fault { begins: false, at, .. } => {
                    if let Some(open) = &mut open {
                        open.ended = Some(at);
                    }
                }
                Line::Asked { .. } | Line::Sent { .. } | Line::Received { .. } => {}
            }
        }
        pauses.close(open);
        pauses
    }

    fn close(&mut self, open: Option<Open>) {
        if let Some(Open { name, pause, .. }) = open {
            self.0.entry(name).or_default().push(pause);
        }
    }
}

/// Milliseconds of a block of the drawing.
const BLOCK: i64 = 250;
const BLOCKS: usize = 16;

/// A table in Markdown. The drawing has a block for each quarter of a second up to four; the last one has everything above, too.
impl Display for Pauses {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> Result {
        writeln!(formatter, "| fault | faults | p50 | p90 | p99 | longest | 0 to 4 s | longest after it |")?;
        writeln!(formatter, "|---|---|---|---|---|---|---|---|")?;
        for (name, pauses) in &self.0 {
            let mut during: Vec<i64> = pauses.iter().map(|pause| pause.during).collect();
            during.sort_unstable();
            let after = pauses.iter().map(|pause| pause.after).max().unwrap_or_default();
            let [p50, p90, p99, longest] = [50, 90, 99, 100].map(|part| percentile(&during, part));
            let (count, drawing) = (during.len(), drawing(&during));
            writeln!(formatter, "| {name} | {count} | {p50} | {p90} | {p99} | {longest} | `{drawing}` | {after} |")?;
        }
        Ok(())
    }
}

/// The nearest rank: of fifty values the 99th percentile is the greatest.
fn percentile(sorted: &[i64], part: usize) -> i64 {
    let rank = (sorted.len() * part).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or_default()
}

fn drawing(values: &[i64]) -> String {
    let mut counts = [0; BLOCKS];
    for value in values {
        counts[usize::try_from(value / BLOCK).unwrap_or_default().min(BLOCKS - 1)] += 1;
    }
    let most = counts.iter().copied().max().unwrap_or_default().max(1);
    let block = |count: usize| ['.', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'][(count * 8).div_ceil(most)];
    counts.into_iter().map(block).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted(at: i64) -> Line<'static> {
        Line::Sent { value: "1", key: "k", answer: Answer::Success, at }
    }

    fn fault(begins: bool, at: i64) -> Line<'static> {
        Line::Fault { name: "leader-kill", begins, at }
    }

    #[test]
    fn a_pause_belongs_to_the_fault_in_which_it_began() {
        let check = |lines: &[Line<'static>], during: i64, after: i64| {
            let pauses = Pauses::of(lines.iter().copied());
            assert_eq!(pauses.0["leader-kill"], [Pause { during, after }], "{lines:?}");
        };
        let (begin, end) = (fault(true, 1_000), fault(false, 3_000));
        check(&[accepted(900), begin, accepted(1_800), end, accepted(3_010)], 1_210, 0);
        check(&[accepted(900), begin, accepted(1_700), accepted(2_990), end, accepted(3_010)], 1_290, 0);
        check(
            &[accepted(900), begin, accepted(1_001), accepted(1_500), end, accepted(3_000), accepted(3_400)],
            1_500,
            400,
        );
        let refused = Line::Sent { value: "1", key: "k", answer: Answer::Unknown, at: 1_100 };
        check(&[begin, refused, accepted(1_300)], 300, 0);
    }

    #[test]
    fn the_table_shows_ranks() {
        let pause = |during| Pause { during, after: during / 10 };
        let pauses =
            Pauses(BTreeMap::from([("leader-kill".to_owned(), (1..=100).rev().map(|at| pause(at * 10)).collect())]));
        let table = pauses.to_string();
        let row = "| leader-kill | 100 | 500 | 900 | 990 | 1000 | `████▁...........` | 100 |";
        assert_eq!(table.lines().last(), Some(row), "{table}");
        assert_eq!(percentile(&[5], 50), 5);
    }
}

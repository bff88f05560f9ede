//! Files that retention wants, and that hold something which is still needed. Pure.
//!
//! ```text
//! survey: these files go --some are needed--> View::expiring --> the owner appends copies --> needs less --> next survey: they go
//! ```
//!
//! Nothing pins a file against a disk that fills up: a follower, which cannot append, waits for its leader's copies only until cleaning is
//! forced, and a leader whose disk is full only while the copying gets on.

use crate::protocol::ids::PhysicalOffset;

/// So many surveys of a full disk in a row may find the same record needed.
const STALLS_MAX: u32 = 10;
/// Surveys for which copies are left alone that retention wants again, unless the log grows by a file.
const REST_SURVEYS: u32 = 60;

/// How urgent it is that files go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pressure {
    /// They can wait.
    None,
    /// Writes are refused until they are gone.
    Full,
    /// Space is short, and nothing can be copied here.
    Helpless,
}

/// What the owner needs, and how that went.
#[derive(Debug, Default)]
pub(super) struct Needed {
    /// The oldest record that is needed.
    from: Option<PhysicalOffset>,
    stalls: u32,
    lap: Option<Lap>,
}

/// One way through all files, while a disk stays short. When what is needed fills them, the next one would free nothing.
#[derive(Clone, Copy, Debug)]
enum Lap {
    Running { until: PhysicalOffset },
    Over { at: PhysicalOffset, surveys: u32 },
}

impl Needed {
    pub(super) fn set(&mut self, from: Option<PhysicalOffset>) {
        if from != self.from {
            (self.from, self.stalls) = (from, 0);
        }
    }

    /// Whether the file that [`Needed::spare`] has named is to be copied now, in a log that ends at `end`.
    pub(super) fn is_worth_copying(
        &mut self,
        expiring: Option<PhysicalOffset>,
        end: PhysicalOffset,
        file_bytes: i64,
    ) -> bool {
        self.lap = expiring.map(|expiring| match self.lap {
            Some(Lap::Running { until }) if expiring <= until => Lap::Running { until },
            Some(Lap::Running { .. }) => Lap::Over { at: end, surveys: 0 },
            Some(Lap::Over { at, surveys }) if surveys < REST_SURVEYS && end - at < file_bytes => {
                Lap::Over { at, surveys: surveys + 1 }
            }
            _ => Lap::Running { until: end },
        });
        if matches!(self.lap, Some(Lap::Over { .. })) {
            self.stalls = 0;
        }
        matches!(self.lap, Some(Lap::Running { .. }))
    }

    /// Takes the files that are needed out of those to delete. Returns the end of the first of them: one file is emptied at a time, so that
    /// the copies need no more space than that.
    pub(super) fn spare(
        &mut self,
        delete: &mut Vec<i64>,
        file_bytes: i64,
        pressure: Pressure,
    ) -> Option<PhysicalOffset> {
        let from = self.from?;
        let free = delete.iter().position(|base| from.0 < base + file_bytes)?;
        self.stalls = if pressure == Pressure::Full { self.stalls.saturating_add(1) } else { 0 };
        if pressure == Pressure::Helpless || self.stalls > STALLS_MAX {
            tracing::error!(%from, "short of disk space: files go with messages that still wait, which could not be copied forward");
            return None;
        }
        let end = PhysicalOffset(delete[free] + file_bytes);
        delete.truncate(free);
        Some(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(needed: &mut Needed, from: i64, pressure: Pressure) -> (usize, Option<i64>) {
        let mut delete = vec![0, 100, 200];
        needed.set(Some(PhysicalOffset(from)));
        let expiring = needed.spare(&mut delete, 100, pressure);
        (delete.len(), expiring.map(|end| end.0))
    }

    #[test]
    fn a_file_stays_while_it_is_needed_and_the_disk_allows() {
        let needed = &mut Needed::default();
        assert_eq!(survey(needed, 99, Pressure::None), (0, Some(100)));
        assert_eq!(survey(needed, 100, Pressure::None), (1, Some(200)));
        assert_eq!(survey(needed, 300, Pressure::None), (3, None));
        assert_eq!(survey(needed, 0, Pressure::Helpless), (3, None));
        for from in [1, 2] {
            (0..STALLS_MAX).for_each(|_| assert_eq!(survey(needed, from, Pressure::Full), (0, Some(100))));
        }
        assert_eq!(survey(needed, 2, Pressure::Full), (3, None));
    }
}

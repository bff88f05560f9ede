//! Whether a copy has what the broker has that it copies: only then that one may be stopped, or its disk replaced. Pure.
//!
//! ```text
//!  a slave    asks its master every second how long its log is (asking.rs) --\
//!  a member   hears from its leader what the group has committed -------------+--> CatchUp --> Copying --> /readyz, /brokers
//!                                                     its own end, its link --/
//! ```
//!
//! It has caught up as soon as it had all that the other one had when that was last known, with SYNC_FLUSH on its disk, and until it is
//! too far behind (`haMaxGapNotInSync`) or does not follow one that lives. A new life has to catch up anew.

use crate::protocol::ids::PhysicalOffset;

pub(crate) use super::catch_up_task::Asking;

/// The broker that is copied, as far as known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Original {
    /// It was not asked yet, or has not said yet how much there is.
    #[default]
    Unheard,
    /// It does not answer.
    Away,
    /// It lives, and what is to be copied ends there.
    Ends(PhysicalOffset),
}

/// How far a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copying {
    /// The end of what it has.
    pub end: PhysicalOffset,
    /// What there is to have.
    pub original: Original,
    /// Whether bytes can come.
    pub is_linked: bool,
    /// Whether it has caught up.
    pub has_caught_up: bool,
}

impl Copying {
    /// Bytes that it lacks, as far as known.
    #[must_use]
    pub fn behind(&self) -> Option<i64> {
        match self.original {
            Original::Ends(end) => Some((end - self.end).max(0)),
            Original::Unheard | Original::Away => None,
        }
    }

    /// Whether it is to be waited for: the other one lives and has what this one lacks.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.original != Original::Away && !self.has_caught_up
    }
}

/// What a copy knows of itself and of whom it copies.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    original: Original,
    has_caught_up: bool,
}

impl CatchUp {
    pub(crate) fn original(&self) -> Original {
        self.original
    }

    /// News of the other one. One that lives and is not followed may have what never comes here.
    pub(crate) fn heard(&mut self, original: Original, is_linked: bool) {
        self.original = original;
        if matches!(original, Original::Ends(_)) && !is_linked {
            self.has_caught_up = false;
        }
    }

    /// How far it is now; `gap_max` is how far behind one that has caught up may fall.
    pub(crate) fn look(&mut self, end: PhysicalOffset, is_linked: bool, gap_max: i64) -> Copying {
        if let Original::Ends(original) = self.original
            && is_linked
        {
            let behind = original - end;
            self.has_caught_up = behind <= 0 || self.has_caught_up && behind <= gap_max;
        }
        Copying { end, original: self.original, is_linked, has_caught_up: self.has_caught_up }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether it is waited for, after each step: what was heard if anything, the own end, and whether the link stands.
    fn check(steps: &[(Option<Original>, i64, bool, bool)]) {
        let mut copy = CatchUp::default();
        for (number, &(heard, end, is_linked, awaited)) in steps.iter().enumerate() {
            if let Some(original) = heard {
                copy.heard(original, is_linked);
            }
            let copying = copy.look(PhysicalOffset(end), is_linked, 100);
            assert_eq!(copying.is_awaited(), awaited, "step {number}: {copying:?}");
        }
    }

    fn ends(end: i64) -> Option<Original> {
        Some(Original::Ends(PhysicalOffset(end)))
    }

    #[test]
    fn a_copy_is_waited_for_until_it_has_everything_and_again_when_it_falls_behind() {
        check(&[
            (None, 0, false, true),
            (ends(50), 0, true, true),
            (None, 49, true, true),
            (None, 50, true, false),
            (ends(150), 50, true, false),
            (ends(151), 50, true, true),
            (None, 150, true, true),
            (None, 151, true, false),
        ]);
    }

    #[test]
    fn nobody_waits_for_the_copy_of_one_that_is_away() {
        check(&[(Some(Original::Away), 0, false, false), (ends(50), 0, false, true), (ends(50), 50, true, false)]);
        // It went: nothing changes. It is back and not followed, even with nothing: what is here may be the only copy.
        check(&[
            (ends(50), 50, true, false),
            (None, 50, false, false),
            (Some(Original::Away), 50, false, false),
            (ends(0), 50, false, true),
        ]);
    }
}

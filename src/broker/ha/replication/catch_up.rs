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

pub(crate) use super::catch_up_task::MasterOffsetPoller;

/// The broker that is copied, as far as known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpstreamStatus {
    /// It was not asked yet, or has not said yet how much there is.
    #[default]
    Unknown,
    /// It does not answer.
    Unreachable,
    /// It lives, and what is to be copied ends there.
    EndsAt(PhysicalOffset),
}

/// How far a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUpStatus {
    /// The end of what it has.
    pub end: PhysicalOffset,
    /// What there is to have.
    pub upstream: UpstreamStatus,
    /// Whether bytes can come.
    pub is_linked: bool,
    /// Whether it has caught up.
    pub has_caught_up: bool,
}

impl CatchUpStatus {
    /// Bytes that it lacks, as far as known.
    #[must_use]
    pub fn lag_bytes(&self) -> Option<i64> {
        match self.upstream {
            UpstreamStatus::EndsAt(end) => Some((end - self.end).max(0)),
            UpstreamStatus::Unknown | UpstreamStatus::Unreachable => None,
        }
    }

    /// Whether it is to be waited for: the other one lives and has what this one lacks.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.upstream != UpstreamStatus::Unreachable && !self.has_caught_up
    }
}

/// What a copy knows of itself and of whom it copies.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    upstream: UpstreamStatus,
    has_caught_up: bool,
}

impl CatchUp {
    pub(crate) fn upstream(&self) -> UpstreamStatus {
        self.upstream
    }

    /// News of the other one. One that lives and is not followed may have what never comes here.
    pub(crate) fn on_upstream_status(&mut self, upstream: UpstreamStatus, is_linked: bool) {
        self.upstream = upstream;
        if matches!(upstream, UpstreamStatus::EndsAt(_)) && !is_linked {
            self.has_caught_up = false;
        }
    }

    /// How far it is now; `gap_max` is how far behind one that has caught up may fall.
    pub(crate) fn update(&mut self, end: PhysicalOffset, is_linked: bool, max_gap: i64) -> CatchUpStatus {
        if let UpstreamStatus::EndsAt(upstream_end) = self.upstream
            && is_linked
        {
            let lag = upstream_end - end;
            self.has_caught_up = lag <= 0 || self.has_caught_up && lag <= max_gap;
        }
        CatchUpStatus { end, upstream: self.upstream, is_linked, has_caught_up: self.has_caught_up }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether it is waited for, after each step: what was heard if anything, the own end, and whether the link stands.
    fn check(steps: &[(Option<UpstreamStatus>, i64, bool, bool)]) {
        let mut catch_up = CatchUp::default();
        for (number, &(reported, end, is_linked, is_catching_up)) in steps.iter().enumerate() {
            if let Some(upstream) = reported {
                catch_up.on_upstream_status(upstream, is_linked);
            }
            let status = catch_up.update(PhysicalOffset(end), is_linked, 100);
            assert_eq!(status.is_catching_up(), is_catching_up, "step {number}: {status:?}");
        }
    }

    fn ends_at(end: i64) -> Option<UpstreamStatus> {
        Some(UpstreamStatus::EndsAt(PhysicalOffset(end)))
    }

    #[test]
    fn a_replica_is_catching_up_until_it_has_everything_and_again_when_it_falls_behind() {
        check(&[
            (None, 0, false, true),
            (ends_at(50), 0, true, true),
            (None, 49, true, true),
            (None, 50, true, false),
            (ends_at(150), 50, true, false),
            (ends_at(151), 50, true, true),
            (None, 150, true, true),
            (None, 151, true, false),
        ]);
    }

    #[test]
    fn a_replica_of_an_unreachable_master_is_not_catching_up() {
        check(&[
            (Some(UpstreamStatus::Unreachable), 0, false, false),
            (ends_at(50), 0, false, true),
            (ends_at(50), 50, true, false),
        ]);
        // It went: nothing changes. It is back and not followed, even with nothing: what is here may be the only copy.
        check(&[
            (ends_at(50), 50, true, false),
            (None, 50, false, false),
            (Some(UpstreamStatus::Unreachable), 50, false, false),
            (ends_at(0), 50, false, true),
        ]);
    }
}

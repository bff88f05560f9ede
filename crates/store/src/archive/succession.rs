//! Which of several related archives in one place is in use. This decides only what the commands choose by default and how
//! they list an archive, never what is deleted, so it can rely on wall clocks. This module does no I/O.

use std::collections::BTreeSet;

use super::format::names::ArchiveId;
use super::format::state::Origin;
use super::format::waits::INHERITANCE_SILENCE_MILLIS;

/// What the bucket shows about one installation.
#[derive(Clone, Debug)]
pub(super) struct Life {
    pub(super) id: ArchiveId,
    pub(super) aliases: BTreeSet<ArchiveId>,
    pub(super) origin: Origin,
    /// The time of its newest sign of life or message.
    pub(super) last_seen_at: i64,
    /// The time between its signs of life, or 0 if it sends none.
    pub(super) sign_interval_millis: i64,
}

impl Life {
    /// Returns whether this installation has outlived a related one and is clearly the one to continue. If a copy ran
    /// beside its original and outlived it, only the operator knows which of the two matters, at least for a week.
    pub(super) fn supersedes(&self, other: &Life) -> bool {
        let ids = |life: &Life| life.origin.ancestors.iter().copied().chain([life.id]).collect::<BTreeSet<_>>();
        let outlived_millis = self.last_seen_at.saturating_sub(other.last_seen_at);
        if self.aliases.contains(&other.id) {
            return outlived_millis > 0;
        }
        let is_abandoned_copy = other.origin.ancestors.contains(&self.id);
        let had_ended_before = other.last_seen_at <= self.origin.started_at;
        !ids(self).is_disjoint(&ids(other))
            && outlived_millis > other.sign_interval_millis.saturating_mul(2)
            && (is_abandoned_copy || had_ended_before || outlived_millis >= INHERITANCE_SILENCE_MILLIS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times are in minutes, and each installation sends a sign every minute.
    fn life(id: u64, ancestors: &[u64], minutes: std::ops::Range<i64>) -> Life {
        let ancestors = ancestors.iter().copied().map(ArchiveId).collect();
        Life {
            id: ArchiveId(id),
            aliases: BTreeSet::new(),
            origin: Origin { ancestors, started_at: minutes.start * 60_000 },
            last_seen_at: minutes.end * 60_000,
            sign_interval_millis: 60_000,
        }
    }

    #[test]
    fn an_archive_is_superseded_only_by_a_relative_that_clearly_continues_it() {
        let original = life(1, &[], 0..100);
        let rejoined = Life { aliases: [original.id].into(), ..life(2, &[1], 100..101) };
        for (what, newer, older, expected) in [
            ("a recovery", &life(2, &[1], 110..120), &original, true),
            ("a drill between two signs of the original", &life(2, &[1], 101..102), &original, false),
            ("a drill that has ended", &original, &life(2, &[1], 50..60), true),
            ("a drill that still runs", &original, &life(2, &[1], 50..99), false),
            ("a drill that outlived the original", &life(2, &[1], 50..200), &original, false),
            ("a copy that took over long ago", &life(2, &[1], 50..20_000), &original, true),
            ("a recovery after a drill", &life(3, &[1], 110..120), &life(2, &[1], 50..60), true),
            ("an unrelated log", &life(2, &[], 110..20_000), &original, false),
            ("a restored master that has rejoined its group", &rejoined, &original, true),
        ] {
            assert_eq!(newer.supersedes(older), expected, "{what}");
            assert!(!older.supersedes(newer), "{what}");
        }
    }
}

//! How long a stop waits for its brokers: pure.
//!
//! Whoever stops a process kills it when it does not end in time: `docker stop` after 10 s, kubernetes after 30 s, systemd after 90 s, if nobody has
//! said otherwise. So a stop goes on while it gets somewhere, but not until it is killed, as nobody would hear what was not saved. One that gets nowhere ends
//! in time for kubernetes. For `docker stop` there is a line in the log before.

use std::time::Duration;

/// Nothing has moved for so long: the disk hangs. What comes after the brokers takes some seconds more.
pub(super) const STILL: Duration = Duration::from_secs(20);

/// However much moves.
pub(super) const WHOLE: Duration = Duration::from_secs(75);

/// A broker that only opens its store has nothing to save, and may need hours.
const OPENING: Duration = Duration::from_secs(10);

/// The log says what is waited for.
const TOLD_AFTER: Duration = Duration::from_secs(7);

/// A stop, and when it last got somewhere. Times are monotonic.
#[derive(Debug)]
pub(crate) struct Patience {
    began: Duration,
    moved: Duration,
    moves: u64,
    is_told: bool,
}

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Look again.
    Wait,
    /// Say who is waited for, and look again.
    Tell,
    /// End without them.
    GiveUp,
}

impl Patience {
    /// Begins; `moves` is a count that grows with whatever gets done.
    pub(crate) fn begin(now: Duration, moves: u64) -> Patience {
        Patience { began: now, moved: now, moves, is_told: false }
    }

    /// Looks at the count; `saves` tells whether any of the brokers left has something to save.
    pub(crate) fn look(&mut self, now: Duration, moves: u64, saves: bool) -> Action {
        if moves != self.moves {
            (self.moves, self.moved) = (moves, now);
        }
        let since = |then: Duration| now.saturating_sub(then);
        let limit = if saves { WHOLE } else { OPENING };
        if since(self.began) >= limit || since(self.moved) >= STILL {
            return Action::GiveUp;
        }
        if saves && since(self.began) >= TOLD_AFTER && !std::mem::replace(&mut self.is_told, true) {
            return Action::Tell;
        }
        Action::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks at these seconds, with these counts, and says when it gave up.
    fn gives_up(moves: impl Fn(u64) -> u64, saves: bool) -> u64 {
        let mut patience = Patience::begin(Duration::from_secs(100), moves(0));
        let mut look = |second: u64| patience.look(Duration::from_secs(100 + second), moves(second), saves);
        (1..1_000).find(|second| look(*second) == Action::GiveUp).unwrap()
    }

    #[test]
    fn a_stop_that_gets_somewhere_goes_on_until_it_would_be_killed() {
        assert_eq!(gives_up(|_| 0, true), 20, "nothing moves");
        assert_eq!(gives_up(|second| second.min(30), true), 50, "a disk hangs after a while");
        assert_eq!(gives_up(|second| second / 19, true), 75, "a disk that is slow");
        assert_eq!(gives_up(|second| second, false), 10, "a recovery");
    }

    #[test]
    fn the_log_says_once_what_is_waited_for() {
        let mut patience = Patience::begin(Duration::ZERO, 0);
        let told = (1..20).filter(|second| patience.look(Duration::from_secs(*second), 0, true) == Action::Tell);
        assert_eq!(told.collect::<Vec<_>>(), [7]);
    }
}

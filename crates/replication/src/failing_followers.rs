//! Limits what a leader logs about followers that keep connecting without replicating. A diverged slave does so until
//! an operator acts, which may take days.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::Moment;

use super::progress::FollowerIdentity;

/// A follower's failed links are logged at most this often.
const LOG_INTERVAL_MILLIS: i64 = 60_000;

/// The number of followers that are remembered.
const FOLLOWERS_MAX: usize = 64;

/// The followers whose last link closed before they had acknowledged anything.
#[derive(Debug, Default)]
pub(super) struct FailingFollowers(BTreeMap<FollowerIdentity, LoggedFailure>);

#[derive(Clone, Copy, Debug)]
struct LoggedFailure {
    at: Moment,
    is_warning: bool,
}

impl FailingFollowers {
    pub(super) fn contains(&self, follower: FollowerIdentity) -> bool {
        self.0.contains_key(&follower)
    }

    /// Forgets a follower that replicates again. Returns whether it was failing.
    pub(super) fn remove(&mut self, follower: FollowerIdentity) -> bool {
        self.0.remove(&follower).is_some()
    }

    /// Records a failed link, and returns whether to log it. A warning is not held back by a milder line.
    pub(super) fn on_failure(&mut self, now: Moment, follower: FollowerIdentity, is_warning: bool) -> bool {
        let is_repetition =
            |last: &LoggedFailure| now.since(last.at) < LOG_INTERVAL_MILLIS && (last.is_warning || !is_warning);
        if self.0.get(&follower).is_some_and(is_repetition) {
            return false;
        }
        if self.0.len() >= FOLLOWERS_MAX {
            self.0.pop_first();
        }
        self.0.insert(follower, LoggedFailure { at: now, is_warning });
        true
    }
}

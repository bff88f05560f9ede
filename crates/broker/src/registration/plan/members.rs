//! Polling of the NameServers for the members of a broker group (the brokers that share a broker name).
//! Times are `Duration`s on the monotonic clock.

use std::time::Duration;

use super::next_round;
use crate::Members;

/// State of the periodic member query for one group on one NameServer (Java: `syncBrokerMemberGroup`).
#[derive(Debug)]
pub(super) struct MemberPoll {
    /// When to send the next query.
    due_at: Duration,
    in_flight: bool,
    /// Whether the latest query failed.
    is_failing: bool,
    /// Whether at least one query has succeeded or failed.
    has_completed_once: bool,
    /// The latest response; `None` if the latest query failed.
    response: Option<Members>,
}

impl MemberPoll {
    pub fn new(now: Duration) -> MemberPoll {
        MemberPoll { due_at: now, in_flight: false, is_failing: false, has_completed_once: false, response: None }
    }

    /// Returns when the next query is due, or `None` while one is in flight.
    pub fn next_due(&self) -> Option<Duration> {
        (!self.in_flight).then_some(self.due_at)
    }

    /// Returns whether a query is due, and if so marks it as in flight.
    pub fn take_due(&mut self, period: Duration, now: Duration) -> bool {
        let is_due = !self.in_flight && self.due_at <= now;
        if is_due {
            self.in_flight = true;
            self.due_at = next_round(now, period);
        }
        is_due
    }

    /// Makes a query due now. If a query is in flight, its response may already be stale, so another query is sent when
    /// it completes.
    pub fn schedule_now(&mut self, now: Duration) {
        self.due_at = now;
    }

    /// Records a response, or a failure as `None`. Returns true for a failure that does not follow another failure, so
    /// that the caller logs it once.
    pub fn complete(&mut self, response: Option<Members>) -> bool {
        let first_failure = response.is_none() && !self.is_failing;
        self.in_flight = false;
        self.is_failing = response.is_none();
        self.has_completed_once = true;
        self.response = response;
        first_failure
    }

    /// Whether at least one query has succeeded or failed.
    pub fn has_completed_once(&self) -> bool {
        self.has_completed_once
    }

    pub fn response(&self) -> Option<&Members> {
        self.response.as_ref()
    }
}

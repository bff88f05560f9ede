//! Who is in a group: what each NameServer said last, and what they say together.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::broker::Members;

/// One NameServer asked for one group again and again (Java: `syncBrokerMemberGroup`).
#[derive(Debug)]
pub(super) struct MemberPoll {
    due: Duration,
    in_flight: bool,
    failing: bool,
    /// It has answered once, or failed.
    has_completed: bool,
    /// The newest answer; a NameServer that fails has none.
    response: Option<Members>,
}

impl MemberPoll {
    pub fn new(now: Duration) -> MemberPoll {
        MemberPoll { due: now, in_flight: false, failing: false, has_completed: false, response: None }
    }

    /// When to ask next; none while an answer is awaited.
    pub fn next_due(&self) -> Option<Duration> {
        (!self.in_flight).then_some(self.due)
    }

    /// Whether to ask now; an answer is awaited from then on.
    pub fn take_due(&mut self, period: Duration, now: Duration) -> bool {
        let is_due = !self.in_flight && self.due <= now;
        if is_due {
            self.in_flight = true;
            self.due = now + period;
        }
        is_due
    }

    /// Something has changed: asks without waiting for the period, once more when an answer that may be older is awaited.
    pub fn schedule_now(&mut self, now: Duration) {
        self.due = now;
    }

    /// An answer, or none. Returns whether this is the first failure after a success, or at all.
    pub fn complete(&mut self, response: Option<Members>) -> bool {
        let first_failure = response.is_none() && !self.failing;
        self.in_flight = false;
        self.failing = response.is_none();
        self.has_completed = true;
        self.response = response;
        first_failure
    }

    /// Whether it has answered once, or failed.
    pub fn has_completed(&self) -> bool {
        self.has_completed
    }

    pub fn response(&self) -> Option<&Members> {
        self.response.as_ref()
    }
}

/// The union, so that a member is gone only when every NameServer that answers has dropped it; `None` without any answer. Where two
/// NameServers know one id under two addresses the first counts, until both have heard of the newer one.
pub(super) fn union<'a>(responses: impl Iterator<Item = &'a Members>) -> Option<Members> {
    responses.fold(None, |union: Option<Members>, Members(members)| {
        let mut merged: BTreeMap<_, _> = union.map(|Members(known)| known).unwrap_or_default();
        for (id, address) in members {
            merged.entry(*id).or_insert_with(|| address.clone());
        }
        Some(Members(merged))
    })
}

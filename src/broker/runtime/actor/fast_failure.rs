//! Sends that have waited behind a log that stood still (Java: `BrokerFastFailure`).
//!
//! Their producers may have given up and sent elsewhere. Java refuses whatever has waited for `waitTimeMillsInSendQueue`, for whatever reason;
//! here only the time counts in which the log took nothing, so that a busy machine refuses nobody whose turn comes late. What comes
//! while one write has lasted for `osPageCacheBusyTimeOutMills` is refused at once (stages.rs, handle.rs).

use std::collections::VecDeque;
use std::time::Duration;

use super::Shell;
use crate::broker::error::Error;
use crate::protocol::command::Command;
use crate::protocol::requests::{Needs, Port};
use crate::remoting::Request;

/// Writes that are remembered.
const WRITES_MAX: usize = 64;

/// A write that takes less than this part of the limit is ordinary work.
const ORDINARY: u32 = 10;

/// The latest writes during which the log stood still: from when to when.
#[derive(Debug, Default)]
pub(super) struct Standstills(VecDeque<(Duration, Duration)>);

impl Standstills {
    /// A write has ended.
    pub(super) fn wrote(&mut self, began: Duration, took: Duration, limit: Duration) {
        if took * ORDINARY < limit {
            return;
        }
        if self.0.len() == WRITES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((began, began + took));
    }

    /// For how long the log has stood still since then.
    pub(super) fn since(&mut self, entered: Duration) -> Duration {
        if self.0.back().is_none_or(|(_, ended)| *ended <= entered) {
            // Requests come in their order: nobody who follows has waited longer.
            self.0.clear();
        }
        self.0.iter().map(|(began, ended)| ended.saturating_sub(entered.max(*began))).sum()
    }
}

/// What Java handles in its pool for sends.
pub(in crate::broker) fn is_send(code: i32) -> bool {
    Port::Broker.terms(code).is_some_and(|terms| matches!(terms.needs, Needs::Write | Needs::GiveBack))
}

impl Shell {
    /// The answer to a send that comes too late; none to any other request.
    pub(super) fn too_late(&mut self, request: &Request, send_wait: Duration) -> Option<Command> {
        if self.standstills.0.is_empty() || !is_send(request.command.code) {
            return None;
        }
        let waited = self.standstills.since(request.reply.entered()?);
        if waited.is_zero() || waited < send_wait {
            return None;
        }
        let waiting = self.parts.mailbox.len();
        let reason = format!(
            "[TIMEOUT_CLEAN_QUEUE]broker busy, start flow control for a while, period in queue: {}ms, size of queue: {waiting}",
            waited.as_millis()
        );
        Some(Error::Late { reason }.to_response())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_counts_in_which_the_log_stood_still() {
        let millis = Duration::from_millis;
        let mut standstills = Standstills::default();
        for (began, took) in [(100, 19), (200, 150), (400, 20)] {
            standstills.wrote(millis(began), millis(took), millis(200));
        }
        let mut check = |entered: u64, expected: u64| {
            assert_eq!(standstills.since(millis(entered)), millis(expected), "{entered}");
        };
        check(0, 170);
        check(300, 70);
        check(360, 20);
        check(420, 0);
        // All who were there before have had their turn.
        check(0, 0);
    }
}

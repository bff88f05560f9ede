//! Sends that have waited behind a log that stood still (Java: `BrokerFastFailure`).
//!
//! Their producers may have given up and sent elsewhere. Java refuses whatever has waited for `waitTimeMillsInSendQueue`, for whatever reason;
//! here only the time counts in which the log took nothing, so that a busy machine refuses nobody whose turn comes late. What comes
//! while one write has lasted for `osPageCacheBusyTimeOutMills` is refused at once (stages.rs, handle.rs).

use std::collections::VecDeque;
use std::time::Duration;

use super::ActorHost;
use crate::broker::error::Error;
use crate::protocol::command::Command;
use crate::protocol::requests::{Port, Requirement};
use crate::remoting::Request;

/// Writes that are remembered.
const WRITES_MAX: usize = 64;

/// A write that takes less than this part of the limit is ordinary work.
const STALL_THRESHOLD_DIVISOR: u32 = 10;

/// The latest writes during which the log stood still: from when to when.
#[derive(Debug, Default)]
pub(super) struct WriteStalls(VecDeque<(Duration, Duration)>);

impl WriteStalls {
    /// A write has ended.
    pub(super) fn record_write(&mut self, started_at: Duration, elapsed: Duration, limit: Duration) {
        if elapsed * STALL_THRESHOLD_DIVISOR < limit {
            return;
        }
        if self.0.len() == WRITES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((started_at, started_at + elapsed));
    }

    /// For how long the log has stood still since then.
    pub(super) fn stalled_since(&mut self, received_at: Duration) -> Duration {
        if self.0.back().is_none_or(|(_, ended)| *ended <= received_at) {
            // Requests come in their order: nobody who follows has waited longer.
            self.0.clear();
        }
        self.0.iter().map(|(started_at, ended)| ended.saturating_sub(received_at.max(*started_at))).sum()
    }
}

/// What Java handles in its pool for sends.
pub(in crate::broker) fn is_send(code: i32) -> bool {
    Port::Broker.policy(code).is_some_and(|terms| matches!(terms.needs, Requirement::Write | Requirement::GiveBack))
}

impl ActorHost {
    /// The answer to a send that comes too late; none to any other request.
    pub(super) fn fast_failure_response(&mut self, request: &Request, send_wait: Duration) -> Option<Command> {
        if self.write_stalls.0.is_empty() || !is_send(request.command.code) {
            return None;
        }
        let waited = self.write_stalls.stalled_since(request.reply.entered()?);
        if waited.is_zero() || waited < send_wait {
            return None;
        }
        let waiting = self.resources.mailbox.len();
        let reason = format!(
            "[TIMEOUT_CLEAN_QUEUE]broker busy, start flow control for a while, period in queue: {}ms, size of queue: {waiting}",
            waited.as_millis()
        );
        Some(Error::FastFailure { reason }.to_response())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_time_spent_in_write_stalls_counts() {
        let millis = Duration::from_millis;
        let mut stalls = WriteStalls::default();
        for (started_at, elapsed) in [(100, 19), (200, 150), (400, 20)] {
            stalls.record_write(millis(started_at), millis(elapsed), millis(200));
        }
        let mut check = |received_at: u64, expected: u64| {
            assert_eq!(stalls.stalled_since(millis(received_at)), millis(expected), "{received_at}");
        };
        check(0, 170);
        check(300, 70);
        check(360, 20);
        check(420, 0);
        // All who were there before have had their turn.
        check(0, 0);
    }
}

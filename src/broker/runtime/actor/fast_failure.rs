//! Fast failure of sends that were queued behind a stalled commit log write (Java: `BrokerFastFailure`).
//!
//! Such sends are rejected, because their producers may already have timed out and retried on another broker. Java
//! rejects any send that has waited for `waitTimeMillsInSendQueue`, whatever the cause. Here only time spent in write
//! stalls counts, so that a busy CPU alone rejects nothing. A send that arrives when the current write has already
//! lasted `osPageCacheBusyTimeOutMills` is rejected at once (`metrics/stages.rs`, `runtime/handle.rs`).

use std::collections::VecDeque;
use std::time::Duration;

use super::ActorHost;
use crate::broker::error::Error;
use crate::protocol::command::Command;
use crate::protocol::requests::{Port, Requirement};
use crate::remoting::Request;

/// The maximum number of stalls remembered.
const STALLS_MAX: usize = 64;

/// A write counts as a stall if it takes at least the send wait limit (`waitTimeMillsInSendQueue`) divided by this.
const STALL_THRESHOLD_DIVISOR: u32 = 10;

/// The start and end times of recent stalled writes, on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct WriteStalls(VecDeque<(Duration, Duration)>);

impl WriteStalls {
    /// Records a finished write if it was slow enough to count as a stall.
    pub(super) fn record_write(&mut self, started_at: Duration, elapsed: Duration, send_wait_limit: Duration) {
        if elapsed * STALL_THRESHOLD_DIVISOR < send_wait_limit {
            return;
        }
        if self.0.len() == STALLS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((started_at, started_at + elapsed));
    }

    /// Returns the total time spent in stalls since `received_at`. Forgets the stalls if all of them ended before that
    /// time.
    pub(super) fn prune_and_sum_since(&mut self, received_at: Duration) -> Duration {
        if self.0.back().is_none_or(|(_, ended)| *ended <= received_at) {
            // Requests are handled in arrival order, so these stalls cannot affect any later request.
            self.0.clear();
        }
        self.0.iter().map(|(started_at, ended)| ended.saturating_sub(received_at.max(*started_at))).sum()
    }
}

/// Returns whether the Java broker handles this request code in its send thread pool. `Requirement::GiveBack` marks a
/// consumer's send-back, and `Requirement::Write` the other requests that append messages.
pub(in crate::broker) fn is_send(code: i32) -> bool {
    Port::Broker.policy(code).is_some_and(|policy| matches!(policy.needs, Requirement::Write | Requirement::GiveBack))
}

impl ActorHost {
    /// Returns the rejection for a send that has waited too long, or `None` for any other request.
    pub(super) fn fast_failure_response(&mut self, request: &Request, send_wait_limit: Duration) -> Option<Command> {
        if self.write_stalls.0.is_empty() || !is_send(request.command.code) {
            return None;
        }
        // `entered()` is the time at which the request was received and admitted.
        let waited = self.write_stalls.prune_and_sum_since(request.reply.entered()?);
        if waited.is_zero() || waited < send_wait_limit {
            return None;
        }
        let waiting = self.resources.mailbox.len();
        let reason = format!(
            "[TIMEOUT_CLEAN_QUEUE]broker busy, start flow control for a while, period in queue: {}ms, size of \
             queue: {waiting}",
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
            assert_eq!(stalls.prune_and_sum_since(millis(received_at)), millis(expected), "{received_at}");
        };
        check(0, 170);
        check(300, 70);
        check(360, 20);
        check(420, 0);
        // The previous call cleared the stalls, since all earlier requests had been handled.
        check(0, 0);
    }
}

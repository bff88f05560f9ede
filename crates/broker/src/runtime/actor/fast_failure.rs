//! Fast failure of sends that were queued behind a stalled commit log write (Java: `BrokerFastFailure`).
//!
//! Such sends are rejected, because their producers may already have timed out and retried on another broker. Java
//! rejects any send that has waited for `waitTimeMillsInSendQueue`, whatever the cause. Here only time spent in write
//! stalls counts, so that a busy CPU alone rejects nothing. A separate check rejects a send on arrival if the current
//! write has already lasted `osPageCacheBusyTimeOutMills` (`tables/metrics/stages.rs`, `runtime/handle.rs`).

use std::collections::VecDeque;
use std::time::Duration;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::requests::{Port, Requirement};
use mqcontainer_remoting::{LARGE_REQUEST_BYTES, Request};

use super::ActorHost;
use crate::basics::error::Error;

/// The maximum number of stalls remembered.
const STALLS_MAX: usize = 64;

/// A write counts as a stall if it takes at least a tenth of the send wait limit (`waitTimeMillsInSendQueue`).
const STALL_THRESHOLD_DIVISOR: u32 = 10;

/// The time per byte that the write of a large message may take without counting as a stall. It corresponds to 10 MB/s.
const WRITE_NANOS_PER_BYTE: u64 = 100;

/// The start and end times of recent stalled writes, on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct WriteStalls {
    stalls: VecDeque<(Duration, Duration)>,
    /// The part of the next write's duration that does not count as a stall. It is proportional to the size of the
    /// largest request in that write.
    size_allowance: Duration,
}

impl WriteStalls {
    /// Notes that the next write includes a request of `bytes` bytes.
    fn note_request_size(&mut self, bytes: usize) {
        if bytes >= LARGE_REQUEST_BYTES {
            self.size_allowance = self.size_allowance.max(Duration::from_nanos(bytes as u64 * WRITE_NANOS_PER_BYTE));
        }
    }

    /// Records a finished write if it was slow enough to count as a stall.
    pub(super) fn record_write(&mut self, started_at: Duration, elapsed: Duration, send_wait_limit: Duration) {
        let allowance = std::mem::take(&mut self.size_allowance);
        let (started_at, elapsed) = (started_at + allowance, elapsed.saturating_sub(allowance));
        if elapsed * STALL_THRESHOLD_DIVISOR < send_wait_limit {
            return;
        }
        if self.stalls.len() == STALLS_MAX {
            self.stalls.pop_front();
        }
        self.stalls.push_back((started_at, started_at + elapsed));
    }

    /// Returns the total time spent in stalls since `received_at`. Forgets the stalls if all of them ended before that
    /// time.
    pub(super) fn prune_and_sum_since(&mut self, received_at: Duration) -> Duration {
        if self.stalls.back().is_none_or(|(_, ended_at)| *ended_at <= received_at) {
            // Requests are handled in arrival order, so these stalls cannot affect any later request.
            self.stalls.clear();
        }
        self.stalls.iter().map(|(started_at, ended_at)| ended_at.saturating_sub(received_at.max(*started_at))).sum()
    }
}

/// Returns whether the Java broker handles this request code in its send thread pool. `Requirement::GiveBack` marks a
/// consumer's send-back, and `Requirement::Write` the other requests that append messages.
pub(crate) fn is_send(code: i32) -> bool {
    Port::Broker.policy(code).is_some_and(|policy| matches!(policy.needs, Requirement::Write | Requirement::GiveBack))
}

impl ActorHost {
    /// Returns the rejection for a send that has waited too long, or `None` for any other request. Also notes the size
    /// of the request for the next write.
    pub(super) fn stalled_send_rejection(&mut self, request: &Request, send_wait_limit: Duration) -> Option<Command> {
        self.write_stalls.note_request_size(request.reply.request_bytes());
        if self.write_stalls.stalls.is_empty() || !is_send(request.command.code) {
            return None;
        }
        let stalled_time = self.write_stalls.prune_and_sum_since(request.reply.admitted_at()?);
        if stalled_time.is_zero() || stalled_time < send_wait_limit {
            return None;
        }
        let mailbox_len = self.resources.mailbox.len();
        let reason = format!(
            "[TIMEOUT_CLEAN_QUEUE]broker busy, start flow control for a while, period in queue: {}ms, size of \
             queue: {mailbox_len}; the limit is {}ms (waitTimeMillsInSendQueue)",
            stalled_time.as_millis(),
            send_wait_limit.as_millis()
        );
        Some(Error::FastFailure { reason }.to_response())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_message_may_take_longer_to_write() {
        let millis = Duration::from_millis;
        let send_wait_limit = millis(200);
        let mut stalls = WriteStalls::default();
        for (started_at, elapsed, bytes) in [(0, 400, 4_000_000), (1_000, 500, 4_000_000), (2_000, 30, 1_000)] {
            stalls.note_request_size(bytes);
            stalls.record_write(millis(started_at), millis(elapsed), send_wait_limit);
        }
        // A 4 MB request is allowed 400 ms, so the three writes count as stalls of 0, 100 and 30 ms.
        assert_eq!(stalls.prune_and_sum_since(Duration::ZERO), millis(100 + 30));
    }

    #[test]
    fn only_time_spent_in_write_stalls_counts() {
        let millis = Duration::from_millis;
        let send_wait_limit = millis(200);
        let mut stalls = WriteStalls::default();
        // The first write is no stall, because it takes less than a tenth of the limit.
        for (started_at, elapsed) in [(100, 19), (200, 150), (400, 20)] {
            stalls.record_write(millis(started_at), millis(elapsed), send_wait_limit);
        }
        let mut check_stalled_since = |received_at: u64, expected: u64| {
            assert_eq!(stalls.prune_and_sum_since(millis(received_at)), millis(expected), "{received_at}");
        };
        check_stalled_since(0, 170);
        check_stalled_since(300, 70);
        check_stalled_since(360, 20);
        check_stalled_since(420, 0);
        // The previous call forgot all stalls, because they had all ended by 420 ms.
        check_stalled_since(0, 0);
    }
}

//! Backpressure that limits store reads to the rate at which the peer receives the responses.
//!
//! The size of a pull response is known only after its messages have been read, and a consumer pulls all its queues at
//! once. A store read therefore waits here until the peer has received most of its earlier responses. While a request
//! waits, no memory is used for its response. "The budget" in this file is the process-wide limit on response bytes
//! that are not yet written to a socket.
//!
//! Peers that have stopped reading can use up the budget until they are disconnected. So that they do not stop everyone
//! else, a peer for which nothing is held may overdraw the budget for one small response. If the response turns out to
//! be large, it is discarded and read again when the budget has room ([`ReadThrottle::admit`]). Large
//! responses may overdraw it too, but only one at a time for each port, and not at a port whose peers have used it up.

use std::collections::VecDeque;

use mqcontainer_env::mailbox::oneshot;

use super::budget::{Budget, PortBudget};

/// Minimum estimate of a response's size. It bounds the number of concurrent store reads for one peer.
const RESPONSE_ESTIMATE_MIN: usize = 64 * 1024;

/// The largest response with which any peer may overdraw the budget. By default, a pull returns at most 256 KiB unless
/// it returns a single message.
const SMALL_RESPONSE_BYTES_MAX: usize = 512 * 1024;

/// Throttles the store reads for one peer.
#[derive(Debug)]
pub(super) struct ReadThrottle {
    /// The number of reads in progress.
    in_flight: usize,
    /// Bytes reserved from the budget for the reads in progress.
    reserved: usize,
    /// Bytes charged to the budget for responses that were read but are not yet in the connection's outbox (its queue
    /// of commands to write).
    charged_bytes: usize,
    /// The estimated size of the next response, taken from the previous one.
    response_bytes_estimate: usize,
    /// Waiting reads, in order of arrival.
    waiters: VecDeque<oneshot::Sender<()>>,
}

/// The limits on the response bytes held for a peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadLimits<'b> {
    /// No further reads start while this many bytes are held for the peer: queued, reserved or charged.
    pub(super) per_peer_bytes: usize,
    /// The budget that all peers share. A peer must wait if the bytes held for it exceed the budget's free bytes. This
    /// leaves room for the other peers.
    pub(super) shared: PortBudget<'b>,
}

/// Whether a read may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadPermission {
    Granted,
    /// The peer must first receive its queued responses.
    WaitForPeer,
    /// Other peers must first release bytes of the shared budget.
    WaitForOthers,
}

impl Default for ReadThrottle {
    fn default() -> Self {
        ReadThrottle {
            in_flight: 0,
            reserved: 0,
            charged_bytes: 0,
            response_bytes_estimate: RESPONSE_ESTIMATE_MIN,
            waiters: VecDeque::new(),
        }
    }
}

impl ReadThrottle {
    /// Returns whether a read may begin for a peer that has `queued_bytes` waiting to be written.
    pub(super) fn permission(&self, queued_bytes: usize, limits: ReadLimits<'_>) -> ReadPermission {
        let (held, available) = (queued_bytes + self.reserved + self.charged_bytes, limits.shared.budget.available());
        if held >= limits.per_peer_bytes {
            ReadPermission::WaitForPeer
        } else if held == 0 && self.may_overdraw(limits.shared) {
            ReadPermission::Granted
        } else if available == 0 || held > available {
            ReadPermission::WaitForOthers
        } else {
            ReadPermission::Granted
        }
    }

    fn may_overdraw(&self, shared: PortBudget<'_>) -> bool {
        match self.response_bytes_estimate {
            ..=SMALL_RESPONSE_BYTES_MAX => !shared.budget.is_overdrawn(),
            bytes => shared.may_overdraw(bytes),
        }
    }

    /// Begins a read if it need not wait. Returns whether it did.
    pub(super) fn try_begin(&mut self, queued_bytes: usize, limits: ReadLimits<'_>) -> bool {
        let is_granted = self.waiters.is_empty() && self.permission(queued_bytes, limits) == ReadPermission::Granted;
        if is_granted {
            self.reserve(limits);
        }
        is_granted
    }

    /// Begins a read and returns `None`, or queues it and returns a receiver that fires when it may begin.
    pub(super) fn begin(&mut self, queued_bytes: usize, limits: ReadLimits<'_>) -> Option<oneshot::Receiver<()>> {
        if self.try_begin(queued_bytes, limits) {
            return None;
        }
        let (grant, receiver) = oneshot::channel();
        self.waiters.push_back(grant);
        Some(receiver)
    }

    /// Begins the waiting reads that may now proceed and returns their senders, which the caller must notify.
    pub(super) fn grant_waiting(&mut self, queued_bytes: usize, limits: ReadLimits<'_>) -> Vec<oneshot::Sender<()>> {
        let mut granted = Vec::new();
        while !self.waiters.is_empty() && self.permission(queued_bytes, limits) == ReadPermission::Granted {
            self.reserve(limits);
            granted.extend(self.waiters.pop_front());
        }
        granted
    }

    fn reserve(&mut self, limits: ReadLimits<'_>) {
        self.in_flight += 1;
        self.reserved += self.response_bytes_estimate;
        limits.shared.acquire(self.response_bytes_estimate);
    }

    /// Ends a read and releases its reservation. Reservations are not tracked per read, so the amount released is the
    /// average over all reads in progress. `bytes_read` is the size of the response, if any. It only updates the
    /// estimate for the next read; this method does not charge it to the budget.
    pub(super) fn end(&mut self, bytes_read: Option<usize>, shared: PortBudget<'_>) {
        let reserved = self.reserved / self.in_flight;
        self.in_flight -= 1;
        self.reserved -= reserved;
        shared.release(reserved);
        if let Some(bytes) = bytes_read {
            self.response_bytes_estimate = bytes.max(RESPONSE_ESTIMATE_MIN);
        }
    }

    /// Returns whether a read in progress may keep the `bytes` that it has read. It may not if they are a large response
    /// for which too little was reserved, and others have used up the budget. The next read then reserves enough.
    pub(super) fn admit(&mut self, bytes: usize, shared: &Budget) -> bool {
        let is_admitted = bytes <= SMALL_RESPONSE_BYTES_MAX.max(self.reserved / self.in_flight.max(1))
            || shared.used().saturating_sub(self.reserved) < shared.limit();
        if !is_admitted {
            self.response_bytes_estimate = bytes;
        }
        is_admitted
    }

    /// Charges the budget for a response that has been read but is not in the outbox yet. `refund` reverses this.
    pub(super) fn charge(&mut self, bytes: usize, shared: PortBudget<'_>) {
        self.charged_bytes += bytes;
        shared.acquire(bytes);
    }

    pub(super) fn refund(&mut self, bytes: usize, shared: PortBudget<'_>) {
        self.charged_bytes -= bytes;
        shared.release(bytes);
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// Cancels all waiting reads after the peer has disconnected.
    pub(super) fn close(&mut self) {
        self.waiters = VecDeque::new();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Simulates a peer that requests 40 responses at once and receives them one by one. Returns the peak of queued
    /// bytes.
    fn peak_queued_bytes(response_bytes: usize, budget_bytes: usize) -> usize {
        let budget = Budget::new(budget_bytes);
        let shared = PortBudget { budget: &budget, port_used: &AtomicUsize::new(0) };
        let limits = ReadLimits { per_peer_bytes: MIB, shared };
        let (mut throttle, mut queued_bytes, mut peak) = (ReadThrottle::default(), 0, 0);
        let mut grants: Vec<_> = (0..40).map(|_| throttle.begin(queued_bytes, limits)).collect();
        for _ in 0..40 {
            // All granted reads complete, and then the peer receives one response.
            grants.retain_mut(|grant| {
                let is_granted = grant.as_mut().is_none_or(|grant| grant.try_recv().is_ok());
                if is_granted {
                    throttle.end(Some(response_bytes), shared);
                    shared.acquire(response_bytes);
                    queued_bytes += response_bytes;
                }
                !is_granted
            });
            peak = peak.max(queued_bytes);
            assert!(queued_bytes > 0, "deadlock: no read is granted and no response is queued");
            queued_bytes -= response_bytes;
            shared.release(response_bytes);
            throttle.grant_waiting(queued_bytes, limits).into_iter().for_each(|grant| grant.send(()).unwrap());
        }
        assert_eq!(budget.used(), 0);
        peak
    }

    #[test]
    fn each_port_without_stalled_peers_overdraws_the_budget_for_one_large_response() {
        let budget = Budget::new(32 * MIB).with_overdraft(16 * MIB);
        let ports = [(); 3].map(|()| AtomicUsize::new(0));
        let [stalled, first, second] = ports.each_ref().map(|port_used| PortBudget { budget: &budget, port_used });
        let begins = |shared, response_bytes_estimate| {
            let mut throttle = ReadThrottle { response_bytes_estimate, ..ReadThrottle::default() };
            throttle.try_begin(0, ReadLimits { per_peer_bytes: MIB, shared })
        };
        stalled.acquire(34 * MIB);
        assert!(!begins(stalled, 4 * MIB));
        assert!(begins(first, 4 * MIB));
        assert!(!begins(first, 4 * MIB));
        assert!(!begins(second, 7 * MIB), "room must be left for small responses");
        assert!(begins(second, 6 * MIB));
        assert!(begins(stalled, SMALL_RESPONSE_BYTES_MAX));
    }

    #[test]
    fn reads_are_throttled_to_the_speed_of_the_peer() {
        assert_eq!(peak_queued_bytes(64 << 10, 64 * MIB), MIB);
        // The first sixteen reads start before the response size is known.
        assert_eq!(peak_queued_bytes(4 * MIB, 64 * MIB), 16 * 4 * MIB);
        // With a small budget, reads stop once the peer's responses take more than half of it.
        assert_eq!(peak_queued_bytes(64 << 10, 256 << 10), 3 * (64 << 10));
    }
}

//! Answers that are read from the store no faster than their peer takes them.
//!
//! How long the answer to a pull will be is known only when its messages have been read, and a consumer asks for all its queues at once. So whoever
//! reads waits here until the peer has taken most of what it got before; requests that wait hold no more than their own bytes.

use std::collections::VecDeque;

use super::budget::Budget;
use crate::env::mailbox::oneshot;

/// What an answer brings at least, as far as it is not known better: so many reads of one peer may wait for the disk at a time.
const RESPONSE_ESTIMATE_MIN: usize = 64 * 1024;

/// The reads for one peer.
#[derive(Debug)]
pub(super) struct ReadThrottle {
    /// Begun, with an answer that is not there yet.
    in_flight: usize,
    /// Taken from the budget for their answers.
    reserved: usize,
    /// Taken from the budget for responses that were read and are not in the outbox yet.
    charged: usize,
    /// What the next one probably brings: as much as the last one did.
    expected: usize,
    /// In the order in which they came.
    waiters: VecDeque<oneshot::Sender<()>>,
}

/// What a peer may hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadLimits<'b> {
    /// Bytes above which nothing more is read for it.
    pub(super) per_peer: usize,
    /// Of all peers together. Each may have as much as it leaves to others.
    pub(super) shared: &'b Budget,
}

/// Whether a read may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadPermission {
    Granted,
    /// The peer has to read first.
    WaitForPeer,
    /// Other peers have to.
    WaitForOthers,
}

impl Default for ReadThrottle {
    fn default() -> Self {
        ReadThrottle {
            in_flight: 0,
            reserved: 0,
            charged: 0,
            expected: RESPONSE_ESTIMATE_MIN,
            waiters: VecDeque::new(),
        }
    }
}

impl ReadThrottle {
    /// Decides for a peer for which `queued` bytes wait to be written.
    pub(super) fn permission(&self, queued: usize, limits: ReadLimits<'_>) -> ReadPermission {
        let (held, available) = (queued + self.reserved + self.charged, limits.shared.available());
        if held >= limits.per_peer {
            ReadPermission::WaitForPeer
        } else if available == 0 || held > available {
            ReadPermission::WaitForOthers
        } else {
            ReadPermission::Granted
        }
    }

    /// Begins a read if it need not wait for its turn.
    pub(super) fn try_begin(&mut self, queued: usize, limits: ReadLimits<'_>) -> bool {
        let is_granted = self.waiters.is_empty() && self.permission(queued, limits) == ReadPermission::Granted;
        if is_granted {
            self.reserve(limits);
        }
        is_granted
    }

    /// Begins a read, or has it wait for its turn.
    pub(super) fn begin(&mut self, queued: usize, limits: ReadLimits<'_>) -> Option<oneshot::Receiver<()>> {
        if self.try_begin(queued, limits) {
            return None;
        }
        let (grant, receiver) = oneshot::channel();
        self.waiters.push_back(grant);
        Some(receiver)
    }

    /// The reads whose turn it is now; they are to be told.
    pub(super) fn grant_waiting(&mut self, queued: usize, limits: ReadLimits<'_>) -> Vec<oneshot::Sender<()>> {
        let mut granted = Vec::new();
        while !self.waiters.is_empty() && self.permission(queued, limits) == ReadPermission::Granted {
            self.reserve(limits);
            granted.extend(self.waiters.pop_front());
        }
        granted
    }

    fn reserve(&mut self, limits: ReadLimits<'_>) {
        self.in_flight += 1;
        self.reserved += self.expected;
        limits.shared.acquire(self.expected);
    }

    /// A read has ended, with an answer of so many bytes if it brought one, which takes its own bytes.
    pub(super) fn end(&mut self, bytes_read: Option<usize>, shared: &Budget) {
        let reserved = self.reserved / self.in_flight;
        self.in_flight -= 1;
        self.reserved -= reserved;
        shared.release(reserved);
        if let Some(bytes) = bytes_read {
            self.expected = bytes.max(RESPONSE_ESTIMATE_MIN);
        }
    }

    pub(super) fn reserved(&self) -> usize {
        self.reserved
    }

    pub(super) fn charge(&mut self, bytes: usize, shared: &Budget) {
        self.charged += bytes;
        shared.acquire(bytes);
    }

    pub(super) fn refund(&mut self, bytes: usize, shared: &Budget) {
        self.charged -= bytes;
        shared.release(bytes);
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// The peer has gone, and with it whoever waits.
    pub(super) fn close(&mut self) {
        self.waiters = VecDeque::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// A peer asks for 40 answers at once and takes one after the other; returns the most bytes that waited for it.
    fn check(response_bytes: usize, limit: usize) -> usize {
        let budget = Budget::new(limit);
        let limits = ReadLimits { per_peer: MIB, shared: &budget };
        let (mut throttle, mut queued, mut peak) = (ReadThrottle::default(), 0, 0);
        let mut grants: Vec<_> = (0..40).map(|_| throttle.begin(queued, limits)).collect();
        for _ in 0..40 {
            // All reads that may, bring their answers; then the peer takes one.
            grants.retain_mut(|grant| {
                let is_granted = grant.as_mut().is_none_or(|grant| grant.try_recv().is_ok());
                if is_granted {
                    throttle.end(Some(response_bytes), &budget);
                    budget.acquire(response_bytes);
                    queued += response_bytes;
                }
                !is_granted
            });
            peak = peak.max(queued);
            assert!(queued > 0, "nobody may read, and nothing is there to take");
            queued -= response_bytes;
            budget.release(response_bytes);
            throttle.grant_waiting(queued, limits).into_iter().for_each(|grant| grant.send(()).unwrap());
        }
        assert_eq!(budget.used(), 0);
        peak
    }

    #[test]
    fn reads_are_throttled_to_the_speed_of_the_peer() {
        assert_eq!(check(64 << 10, 64 * MIB), MIB);
        // Nobody knew how long they are when the first sixteen were read.
        assert_eq!(check(4 * MIB, 64 * MIB), 16 * 4 * MIB);
        assert_eq!(check(64 << 10, 256 << 10), 3 * (64 << 10));
    }
}

//! Answers that are read from the store no faster than their peer takes them.
//!
//! How long the answer to a pull will be is known only when its messages have been read, and a consumer asks for all its queues at once. So whoever
//! reads waits here until the peer has taken most of what it got before; requests that wait hold no more than their own bytes.

use std::collections::VecDeque;

use super::budget::Budget;
use crate::env::mailbox::oneshot;

/// What an answer brings at least, as far as it is not known better: so many reads of one peer may wait for the disk at a time.
const BYTES_MIN: usize = 64 * 1024;

/// The reads for one peer.
#[derive(Debug)]
pub(super) struct Pace {
    /// Begun, with an answer that is not there yet.
    under_way: usize,
    /// Taken from the budget for their answers.
    reserved: usize,
    /// Taken from the budget for responses that were read and are not in the outbox yet.
    charged: usize,
    /// What the next one probably brings: as much as the last one did.
    expected: usize,
    /// In the order in which they came.
    waiting: VecDeque<oneshot::Sender<()>>,
}

/// What a peer may hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room<'b> {
    /// Bytes above which nothing more is read for it.
    pub(super) own: usize,
    /// Of all peers together. Each may have as much as it leaves to others.
    pub(super) shared: &'b Budget,
}

/// Whether a read may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum May {
    Begin,
    /// The peer has to read first.
    WaitForPeer,
    /// Other peers have to.
    WaitForOthers,
}

impl Default for Pace {
    fn default() -> Self {
        Pace { under_way: 0, reserved: 0, charged: 0, expected: BYTES_MIN, waiting: VecDeque::new() }
    }
}

impl Pace {
    /// Decides for a peer for which `queued` bytes wait to be written.
    pub(super) fn may_read(&self, queued: usize, room: Room<'_>) -> May {
        let (holds, left) = (queued + self.reserved + self.charged, room.shared.left());
        if holds >= room.own {
            May::WaitForPeer
        } else if left == 0 || holds > left {
            May::WaitForOthers
        } else {
            May::Begin
        }
    }

    /// Begins a read if it need not wait for its turn.
    pub(super) fn begin_now(&mut self, queued: usize, room: Room<'_>) -> bool {
        let may = self.waiting.is_empty() && self.may_read(queued, room) == May::Begin;
        if may {
            self.reserve(room);
        }
        may
    }

    /// Begins a read, or has it wait for its turn.
    pub(super) fn begin(&mut self, queued: usize, room: Room<'_>) -> Option<oneshot::Receiver<()>> {
        if self.begin_now(queued, room) {
            return None;
        }
        let (turn, comes) = oneshot::channel();
        self.waiting.push_back(turn);
        Some(comes)
    }

    /// The reads whose turn it is now; they are to be told.
    pub(super) fn next(&mut self, queued: usize, room: Room<'_>) -> Vec<oneshot::Sender<()>> {
        let mut next = Vec::new();
        while !self.waiting.is_empty() && self.may_read(queued, room) == May::Begin {
            self.reserve(room);
            next.extend(self.waiting.pop_front());
        }
        next
    }

    fn reserve(&mut self, room: Room<'_>) {
        self.under_way += 1;
        self.reserved += self.expected;
        room.shared.take(self.expected);
    }

    /// A read has ended, with an answer of so many bytes if it brought one, which takes its own bytes.
    pub(super) fn end(&mut self, brought: Option<usize>, shared: &Budget) {
        let reserved = self.reserved / self.under_way;
        self.under_way -= 1;
        self.reserved -= reserved;
        shared.give_back(reserved);
        if let Some(bytes) = brought {
            self.expected = bytes.max(BYTES_MIN);
        }
    }

    pub(super) fn reserved(&self) -> usize {
        self.reserved
    }

    pub(super) fn charge(&mut self, bytes: usize, shared: &Budget) {
        self.charged += bytes;
        shared.take(bytes);
    }

    pub(super) fn refund(&mut self, bytes: usize, shared: &Budget) {
        self.charged -= bytes;
        shared.give_back(bytes);
    }

    pub(super) fn somebody_waits(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The peer has gone, and with it whoever waits.
    pub(super) fn close(&mut self) {
        self.waiting = VecDeque::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// A peer asks for 40 answers at once and takes one after the other; returns the most bytes that waited for it.
    fn check(answer: usize, limit: usize) -> usize {
        let budget = Budget::new(limit);
        let room = Room { own: MIB, shared: &budget };
        let (mut pace, mut queued, mut most) = (Pace::default(), 0, 0);
        let mut turns: Vec<_> = (0..40).map(|_| pace.begin(queued, room)).collect();
        for _ in 0..40 {
            // All reads that may, bring their answers; then the peer takes one.
            turns.retain_mut(|turn| {
                let may = turn.as_mut().is_none_or(|turn| turn.try_recv().is_ok());
                if may {
                    pace.end(Some(answer), &budget);
                    budget.take(answer);
                    queued += answer;
                }
                !may
            });
            most = most.max(queued);
            assert!(queued > 0, "nobody may read, and nothing is there to take");
            queued -= answer;
            budget.give_back(answer);
            pace.next(queued, room).into_iter().for_each(|turn| turn.send(()).unwrap());
        }
        assert_eq!(budget.used(), 0);
        most
    }

    #[test]
    fn a_peer_that_asks_for_much_gets_it_bit_by_bit() {
        assert_eq!(check(64 << 10, 64 * MIB), MIB);
        // Nobody knew how long they are when the first sixteen were read.
        assert_eq!(check(4 * MIB, 64 * MIB), 16 * 4 * MIB);
        assert_eq!(check(64 << 10, 256 << 10), 3 * (64 << 10));
    }
}

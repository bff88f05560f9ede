//! Responses that wait until their messages are flushed (SYNC_FLUSH), replicated (SYNC_MASTER), both, or committed by a
//! DLedger group. There is one wait list for each durability requirement. Each waiter is a response together with the
//! commit log offset at which its message ends.
//!
//! ```text
//! list {flush, 0 replicas}   waiters end at 10, 20, 30     flushed to 25: 10 and 20 are released
//! list {flush, 1 replica}    waiters end at 12, 22         also replicated to 15: 12 is released
//! ```
//!
//! Appends arrive in log order, so each list is sorted by end offset. A waiter is released exactly once: when its
//! requirement is met, with a timeout at its deadline (the message then stays stored, as in Java), or by `drain`. The
//! lists are independent: unlike in Java's `GroupTransferService`, a waiter whose requirement is met is not delayed by
//! an earlier waiter in another list.

use std::collections::{BTreeMap, VecDeque};

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use crate::basics::durability::Durability;

/// The deadline for each part of a durability requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadlines {
    /// The deadline for the flush, from `syncFlushTimeout`.
    pub(crate) flush: Moment,
    /// The deadline for replication, from `slaveTimeout`.
    pub(crate) replicas: Moment,
    /// The deadline for the DLedger commit and for the dispatch.
    pub(crate) commit: Moment,
}

/// The part of a durability requirement that timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DurabilityTimeout {
    /// The flush timed out.
    Flush,
    /// Replication timed out. As in Java, this takes precedence if the flush has also timed out.
    Replicas,
    /// The DLedger commit timed out. The message may still be committed later.
    Commit,
    /// The dispatch timed out. The record may still take effect later.
    Dispatch,
}

#[derive(Debug)]
struct Waiter<T> {
    end: PhysicalOffset,
    deadlines: Deadlines,
    response: T,
}

#[derive(Debug)]
struct WaitList<T> {
    queue: VecDeque<Waiter<T>>,
    /// The offset up to which the required number of followers have the log, or `i64::MAX` if none are required.
    replicated: PhysicalOffset,
}

/// The responses that wait for their messages to become durable.
#[derive(Debug)]
pub(crate) struct DurabilityWaiters<T> {
    wait_lists: BTreeMap<Durability, WaitList<T>>,
    flushed: PhysicalOffset,
    committed: PhysicalOffset,
    dispatched: PhysicalOffset,
    /// The highest end offset of a waiter that has timed out since the last `drain`.
    timed_out_end: Option<PhysicalOffset>,
}

impl<T> Default for DurabilityWaiters<T> {
    fn default() -> Self {
        DurabilityWaiters {
            wait_lists: BTreeMap::new(),
            flushed: PhysicalOffset(0),
            committed: PhysicalOffset(0),
            dispatched: PhysicalOffset(0),
            timed_out_end: None,
        }
    }
}

impl<T> DurabilityWaiters<T> {
    /// Holds a response until the log is durable up to `end`. `replicated` is the offset up to which the required
    /// number of followers have the log now.
    pub(crate) fn push(
        &mut self,
        durability: Durability,
        end: PhysicalOffset,
        deadlines: Deadlines,
        replicated: PhysicalOffset,
        response: T,
    ) {
        assert!(!durability.is_immediate(), "a response that requires no durability must not be queued");
        let list = self.wait_lists.entry(durability).or_insert_with(|| WaitList { queue: VecDeque::new(), replicated });
        list.replicated = replicated;
        assert!(list.queue.back().is_none_or(|last| last.end <= end), "appends come in log order");
        list.queue.push_back(Waiter { end, deadlines, response });
    }

    /// Records the flushed offset and returns the responses that this releases.
    pub(crate) fn on_flushed(&mut self, flushed: PhysicalOffset) -> Vec<T> {
        self.flushed = flushed;
        self.take_satisfied()
    }

    /// Records the DLedger commit offset and returns the responses that this releases.
    pub(crate) fn on_committed(&mut self, committed: PhysicalOffset) -> Vec<T> {
        self.committed = committed;
        self.take_satisfied()
    }

    /// Records the dispatched offset and returns the responses that this releases.
    pub(crate) fn on_dispatched(&mut self, dispatched: PhysicalOffset) -> Vec<T> {
        self.dispatched = dispatched;
        if self.wait_lists.keys().any(|durability| durability.dispatch) { self.take_satisfied() } else { Vec::new() }
    }

    /// Whether the DLedger group has committed everything below `end`.
    #[must_use]
    pub(crate) fn is_committed(&self, end: PhysicalOffset) -> bool {
        end <= self.committed
    }

    /// Updates the replicated offsets, which may also decrease, and returns the responses that this releases.
    /// `replicated_offset(n)` is the offset up to which `n` followers have the log.
    pub(crate) fn on_replicated(&mut self, replicated_offset: impl Fn(usize) -> PhysicalOffset) -> Vec<T> {
        for (durability, list) in &mut self.wait_lists {
            list.replicated = replicated_offset(durability.replicas);
        }
        self.take_satisfied()
    }

    fn take_satisfied(&mut self) -> Vec<T> {
        let mut satisfied = Vec::new();
        for (durability, list) in &mut self.wait_lists {
            let mut durable_end = list.replicated;
            if durability.flush {
                durable_end = durable_end.min(self.flushed);
            }
            if durability.commit {
                durable_end = durable_end.min(self.committed);
            }
            if durability.dispatch {
                durable_end = durable_end.min(self.dispatched);
            }
            let satisfied_count = list.queue.partition_point(|waiter| waiter.end <= durable_end);
            satisfied.extend(list.queue.drain(..satisfied_count).map(|waiter| waiter.response));
        }
        satisfied
    }

    /// Removes and returns the waiters whose deadline has passed, each with the kind of timeout.
    ///
    /// Deadlines are normally in queue order. If they are not, for example after a timeout was shortened at run time, a
    /// waiter times out late but is not lost.
    pub(crate) fn take_expired(&mut self, now: Moment) -> Vec<(DurabilityTimeout, T)> {
        let mut timed_out = Vec::new();
        if self.next_deadline().is_none_or(|deadline| now < deadline) {
            return timed_out;
        }
        let (flushed, committed) = (self.flushed, self.committed);
        for (durability, list) in &mut self.wait_lists {
            let replicated = list.replicated;
            let timeout_of = |waiter: &Waiter<T>| {
                if durability.commit && waiter.end > committed && now >= waiter.deadlines.commit {
                    Some(DurabilityTimeout::Commit)
                } else if durability.replicas > 0 && waiter.end > replicated && now >= waiter.deadlines.replicas {
                    Some(DurabilityTimeout::Replicas)
                } else if durability.flush && waiter.end > flushed && now >= waiter.deadlines.flush {
                    Some(DurabilityTimeout::Flush)
                } else if durability.dispatch && waiter.end > self.dispatched && now >= waiter.deadlines.commit {
                    Some(DurabilityTimeout::Dispatch)
                } else {
                    None
                }
            };
            for waiter in std::mem::take(&mut list.queue) {
                match timeout_of(&waiter) {
                    Some(timeout) => {
                        self.timed_out_end = self.timed_out_end.max(Some(waiter.end));
                        timed_out.push((timeout, waiter.response));
                    }
                    None => list.queue.push_back(waiter),
                }
            }
        }
        timed_out
    }

    /// Returns the end of the newest record whose wait has timed out.
    pub(crate) fn timed_out_end(&self) -> Option<PhysicalOffset> {
        self.timed_out_end
    }

    /// Removes and returns all responses, when the store has failed or the broker stops or steps down.
    pub(crate) fn drain(&mut self) -> Vec<T> {
        self.timed_out_end = None;
        let wait_lists = std::mem::take(&mut self.wait_lists);
        wait_lists.into_values().flat_map(|list| list.queue).map(|waiter| waiter.response).collect()
    }

    /// Returns the time of the next timeout.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let deadlines = self.wait_lists.iter().flat_map(|(durability, list)| {
            let first_above = |offset| list.queue.get(list.queue.partition_point(|waiter| waiter.end <= offset));
            let flush = if durability.flush { first_above(self.flushed) } else { None };
            let replicas = if durability.replicas > 0 { first_above(list.replicated) } else { None };
            let commit = if durability.commit { first_above(self.committed) } else { None };
            let dispatch = if durability.dispatch { first_above(self.dispatched) } else { None };
            [
                flush.map(|waiter| waiter.deadlines.flush),
                replicas.map(|waiter| waiter.deadlines.replicas),
                commit.map(|waiter| waiter.deadlines.commit),
                dispatch.map(|waiter| waiter.deadlines.commit),
            ]
        });
        deadlines.flatten().min()
    }

    /// Returns the number of waiting responses.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.wait_lists.values().map(|list| list.queue.len()).sum()
    }

    /// Returns whether no response is waiting.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLUSH: Durability = Durability { flush: true, replicas: 0, commit: false, dispatch: false };
    const ONE_REPLICA: Durability = Durability { flush: false, replicas: 1, commit: false, dispatch: false };
    const FLUSH_AND_REPLICA: Durability = Durability { flush: true, replicas: 1, commit: false, dispatch: false };
    const DLEDGER_COMMIT: Durability = Durability { flush: false, replicas: 0, commit: true, dispatch: false };
    const ALL_REPLICATED: PhysicalOffset = PhysicalOffset(i64::MAX);
    const NONE_REPLICATED: PhysicalOffset = PhysicalOffset(0);

    /// Returns these flush and replication deadlines. The commit deadline is always at time 4.
    fn deadlines(flush: i64, replicas: i64) -> Deadlines {
        Deadlines { flush: Moment(flush), replicas: Moment(replicas), commit: Moment(4) }
    }

    /// Returns waiters `a`, `b` and `c`, whose messages end at offsets 10, 20 and 30 and whose flushes time out at 5, 6
    /// and 7.
    fn three_flush_waiters() -> DurabilityWaiters<char> {
        let mut waiters = DurabilityWaiters::default();
        for (end, deadline, name) in [(10, 5, 'a'), (20, 6, 'b'), (30, 7, 'c')] {
            waiters.push(FLUSH, PhysicalOffset(end), deadlines(deadline, 3), ALL_REPLICATED, name);
        }
        waiters
    }

    #[test]
    fn flush_releases_each_covered_waiter_once() {
        let mut waiters = three_flush_waiters();
        assert!(waiters.on_flushed(PhysicalOffset(9)).is_empty());
        assert_eq!(waiters.on_flushed(PhysicalOffset(20)), vec!['a', 'b']);
        assert!(waiters.on_flushed(PhysicalOffset(20)).is_empty());
        assert_eq!(waiters.on_flushed(PhysicalOffset(99)), vec!['c']);
    }

    #[test]
    fn a_committed_record_can_wait_for_its_dispatch() {
        let mut waiters = DurabilityWaiters::default();
        let durability = Durability { dispatch: true, ..DLEDGER_COMMIT };
        waiters.push(durability, PhysicalOffset(10), deadlines(9, 9), ALL_REPLICATED, 'a');
        waiters.push(durability, PhysicalOffset(20), deadlines(9, 9), ALL_REPLICATED, 'b');
        assert!(waiters.on_committed(PhysicalOffset(20)).is_empty());
        assert_eq!(waiters.on_dispatched(PhysicalOffset(10)), vec!['a']);
        assert_eq!(waiters.next_deadline(), Some(Moment(4)));
        assert_eq!(waiters.take_expired(Moment(4)), vec![(DurabilityTimeout::Dispatch, 'b')]);
    }

    #[test]
    fn oldest_waiters_time_out_first() {
        let mut waiters = three_flush_waiters();
        assert_eq!(waiters.next_deadline(), Some(Moment(5)));
        assert_eq!(
            waiters.take_expired(Moment(6)),
            vec![(DurabilityTimeout::Flush, 'a'), (DurabilityTimeout::Flush, 'b')]
        );
        assert!(waiters.on_flushed(PhysicalOffset(20)).is_empty());
        assert_eq!(waiters.take_expired(Moment(7)), vec![(DurabilityTimeout::Flush, 'c')]);
        assert_eq!(waiters.next_deadline(), None);
    }

    #[test]
    fn flush_and_replication_are_both_required_and_wait_lists_are_independent() {
        let mut waiters = DurabilityWaiters::default();
        waiters.push(FLUSH_AND_REPLICA, PhysicalOffset(10), deadlines(9, 5), NONE_REPLICATED, 'a');
        waiters.push(ONE_REPLICA, PhysicalOffset(20), deadlines(9, 5), NONE_REPLICATED, 'b');
        waiters.push(FLUSH, PhysicalOffset(30), deadlines(9, 5), ALL_REPLICATED, 'c');
        waiters.push(FLUSH_AND_REPLICA, PhysicalOffset(40), deadlines(9, 5), NONE_REPLICATED, 'd');
        let replicated = |offset| move |replicas| if replicas == 0 { ALL_REPLICATED } else { PhysicalOffset(offset) };
        assert_eq!(waiters.on_replicated(replicated(20)), vec!['b']);
        assert_eq!(waiters.on_flushed(PhysicalOffset(15)), vec!['a']);
        assert!(waiters.on_replicated(replicated(40)).is_empty());
        assert_eq!(waiters.on_flushed(PhysicalOffset(40)), vec!['c', 'd']);
        assert!(waiters.is_empty());
    }

    #[test]
    fn timed_out_waiter_blocks_no_others_and_replica_timeout_takes_precedence() {
        let mut waiters = DurabilityWaiters::default();
        for (end, name) in [(10, 'a'), (20, 'b'), (30, 'c')] {
            waiters.push(FLUSH_AND_REPLICA, PhysicalOffset(end), deadlines(9, 5), NONE_REPLICATED, name);
        }
        assert!(waiters.on_replicated(|_| PhysicalOffset(10)).is_empty());
        assert_eq!(waiters.next_deadline(), Some(Moment(5)));
        assert_eq!(
            waiters.take_expired(Moment(5)),
            vec![(DurabilityTimeout::Replicas, 'b'), (DurabilityTimeout::Replicas, 'c')]
        );
        assert_eq!(waiters.next_deadline(), Some(Moment(9)));
        waiters.push(FLUSH_AND_REPLICA, PhysicalOffset(40), deadlines(19, 15), PhysicalOffset(10), 'd');
        assert_eq!(waiters.take_expired(Moment(9)), vec![(DurabilityTimeout::Flush, 'a')]);
        assert!(waiters.on_replicated(|_| PhysicalOffset(40)).is_empty());
        assert_eq!(waiters.on_flushed(PhysicalOffset(40)), vec!['d']);
    }

    #[test]
    fn dledger_commit_releases_waiters() {
        let mut waiters = DurabilityWaiters::default();
        for (end, name) in [(10, 'a'), (20, 'b'), (30, 'c')] {
            waiters.push(DLEDGER_COMMIT, PhysicalOffset(end), deadlines(9, 9), ALL_REPLICATED, name);
        }
        assert!(waiters.on_flushed(PhysicalOffset(99)).is_empty());
        assert_eq!(waiters.on_committed(PhysicalOffset(10)), vec!['a']);
        assert_eq!(waiters.next_deadline(), Some(Moment(4)));
        assert!(waiters.take_expired(Moment(3)).is_empty());
        assert_eq!(
            waiters.take_expired(Moment(4)),
            vec![(DurabilityTimeout::Commit, 'b'), (DurabilityTimeout::Commit, 'c')]
        );
        assert!(waiters.is_empty());
    }
}

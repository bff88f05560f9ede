//! Majority votes on queue locks within a broker group (Java: `lockInStrictMode`, `AdminBrokerProcessor.lockBatchMQ`).
//!
//! ```text
//! a client requests queues {0, 1}; this broker grants {0, 1}, the second grants {0}, the third does not respond
//!   queue 0: 2 of 3 votes -> locked
//!   queue 1: 1 of 3 votes -> refused, and released on every broker that granted it
//! ```
//!
//! Java instead keeps the locks of a failed vote until they expire.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::lock::LockRequest;

/// Votes in progress. The key `K` identifies the client's request that waits for the outcome.
#[derive(Debug)]
pub(crate) struct LockVotes<K> {
    pending: BTreeMap<K, LockVote>,
}

#[derive(Debug)]
struct LockVote {
    request: LockRequest,
    votes_by_queue: BTreeMap<MessageQueue, usize>,
    responses_pending: usize,
    quorum: usize,
    is_cancelled: bool,
}

/// The outcome of a completed vote.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct VoteOutcome {
    /// The client's lock request.
    pub(crate) request: LockRequest,
    /// The queues that a quorum granted.
    pub(crate) locked: BTreeSet<MessageQueue>,
    /// The queues without a quorum. Some brokers, including this one, may still have granted them.
    pub(crate) refused: BTreeSet<MessageQueue>,
}

impl<K> Default for LockVotes<K> {
    fn default() -> Self {
        LockVotes { pending: BTreeMap::new() }
    }
}

impl<K: Ord + Copy> LockVotes<K> {
    /// Starts a vote with this broker's own grants and expects a response from each of `peer_count` other brokers.
    /// Returns the outcome immediately if there are no other brokers. A queue is locked if it gets `quorum` votes.
    pub(crate) fn begin(
        &mut self,
        key: K,
        request: LockRequest,
        local_grants: BTreeSet<MessageQueue>,
        peer_count: usize,
        quorum: usize,
    ) -> Option<VoteOutcome> {
        let votes_by_queue = local_grants.into_iter().map(|queue| (queue, 1)).collect();
        let vote = LockVote { request, votes_by_queue, responses_pending: peer_count, quorum, is_cancelled: false };
        if peer_count == 0 {
            return Some(vote.into_outcome());
        }
        self.pending.insert(key, vote);
        None
    }

    /// Makes the votes in progress fail, because this broker has dropped the locks that it granted in them.
    pub(crate) fn cancel_all(&mut self) {
        self.pending.values_mut().for_each(|vote| vote.is_cancelled = true);
    }

    /// Records the queues that another broker granted (none if it did not respond). Returns the outcome after the last
    /// response.
    pub(crate) fn record_response(&mut self, key: K, granted: BTreeSet<MessageQueue>) -> Option<VoteOutcome> {
        let vote = self.pending.get_mut(&key)?;
        for queue in granted.into_iter().filter(|queue| vote.request.mq_set.contains(queue)) {
            *vote.votes_by_queue.entry(queue).or_default() += 1;
        }
        vote.responses_pending -= 1;
        if vote.responses_pending > 0 {
            return None;
        }
        self.pending.remove(&key).map(LockVote::into_outcome)
    }
}

impl LockVote {
    fn into_outcome(self) -> VoteOutcome {
        let has_quorum = |queue: &MessageQueue| {
            !self.is_cancelled && self.votes_by_queue.get(queue).is_some_and(|votes| *votes >= self.quorum)
        };
        let (locked, refused) = self.request.mq_set.iter().cloned().partition(has_quorum);
        VoteOutcome { request: self.request, locked, refused }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(ids: &[i32]) -> BTreeSet<MessageQueue> {
        let queue = |id: &i32| MessageQueue { topic: "t".into(), broker_name: "b".into(), queue_id: *id };
        ids.iter().map(queue).collect()
    }

    /// Runs a vote on queues 0, 1 and 2 with a quorum of 2, given the grants of this broker and of each other broker,
    /// and asserts which queues are locked.
    fn assert_locked(local_grants: &[i32], peer_grants: &[&[i32]], locked: &[i32]) {
        let request = LockRequest { mq_set: queues(&[0, 1, 2]), ..LockRequest::default() };
        let mut votes = LockVotes::default();
        let mut outcome = votes.begin(7, request.clone(), queues(local_grants), peer_grants.len(), 2);
        for granted in peer_grants {
            assert_eq!(outcome, None);
            outcome = votes.record_response(7, queues(granted));
        }
        let refused = queues(&[0, 1, 2]).difference(&queues(locked)).cloned().collect();
        assert_eq!(outcome, Some(VoteOutcome { request, locked: queues(locked), refused }));
        assert!(votes.pending.is_empty());
    }

    #[test]
    fn a_queue_is_locked_only_if_a_majority_grants_it() {
        assert_locked(&[0, 1, 2], &[&[0], &[]], &[0]);
        assert_locked(&[0, 1], &[&[0, 2], &[2, 9]], &[0, 2]);
        assert_locked(&[0, 1, 2], &[], &[]);
    }
}

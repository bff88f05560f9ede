//! Detection of two processes that have the id of one Controller, as when a machine or a directory was cloned.
//!
//! Controllers send their messages to the configured addresses, so only the process at a member's address receives
//! anything. It proves that with every message except a request for votes, which is all that the other process can
//! send. The other process is refused once the first has outlived its arrival, which rules out a restart.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::Moment;

/// The process at a member's address must have been heard this long after the other process appeared, and no longer
/// ago than this.
const PROOF_MILLIS: i64 = 1_000;

/// How many other processes are remembered for one member. A further one replaces the oldest.
const RIVALS_MAX: usize = 16;

/// The process that receives the messages for another Controller.
#[derive(Clone, Debug)]
pub(super) struct PeerProcess {
    id: u64,
    heard_at: Moment,
    /// When each other process first sent a message in this member's name.
    rivals: BTreeMap<u64, Moment>,
}

impl PeerProcess {
    pub(super) fn new(id: u64, now: Moment) -> PeerProcess {
        PeerProcess { id, heard_at: now, rivals: BTreeMap::new() }
    }

    /// Records a message that the process `sender` has sent in this member's name, and returns whether to accept it.
    pub(super) fn admit(&mut self, now: Moment, sender: u64, is_vote_request: bool) -> bool {
        if sender == self.id {
            self.heard_at = now;
        } else if is_vote_request {
            let rival_since = *self.rivals.entry(sender).or_insert(now);
            if self.rivals.len() > RIVALS_MAX
                && let Some((&oldest, _)) = self.rivals.iter().min_by_key(|(_, since)| **since)
            {
                self.rivals.remove(&oldest);
            }
            return self.heard_at.since(rival_since) < PROOF_MILLIS || now.since(self.heard_at) > PROOF_MILLIS;
        } else {
            *self = PeerProcess::new(sender, now);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_not_taken_for_the_copy_that_was_refused_before() {
        let [original, copy, restarted] = [1, 2, 3];
        let mut process = PeerProcess::new(original, Moment(0));
        assert!(process.admit(Moment(0), copy, true));
        assert!(process.admit(Moment(PROOF_MILLIS), original, false));
        assert!(!process.admit(Moment(PROOF_MILLIS + 1), copy, true));
        assert!(process.admit(Moment(PROOF_MILLIS + 2), restarted, true));
    }
}

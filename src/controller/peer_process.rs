//! Detection of two processes that have the id of one Controller, as when a machine or a directory was cloned.
//!
//! Controllers send their messages to the configured addresses, so only the process at a member's address receives
//! anything. It proves that with every message except a request for votes, which is all that the other process can
//! send. The other process is refused once the first has outlived its arrival, which rules out a restart.

use crate::protocol::ids::Moment;

/// The process at a member's address must have been heard this long after the other process appeared, and no longer
/// ago than this.
const PROOF_MILLIS: i64 = 1_000;

/// The process that receives the messages for another Controller.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerProcess {
    id: u64,
    heard_at: Moment,
    /// When another process first sent a message in this member's name.
    rival_since: Option<Moment>,
}

impl PeerProcess {
    pub(super) fn new(id: u64, now: Moment) -> PeerProcess {
        PeerProcess { id, heard_at: now, rival_since: None }
    }

    /// Records a message that the process `sender` has sent in this member's name, and returns whether to accept it.
    pub(super) fn admit(&mut self, now: Moment, sender: u64, is_vote_request: bool) -> bool {
        if sender == self.id {
            self.heard_at = now;
        } else if is_vote_request {
            let rival_since = *self.rival_since.get_or_insert(now);
            return self.heard_at.since(rival_since) < PROOF_MILLIS || now.since(self.heard_at) > PROOF_MILLIS;
        } else {
            *self = PeerProcess::new(sender, now);
        }
        true
    }
}

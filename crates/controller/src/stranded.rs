//! A master is *stranded* if its heartbeats arrive, but it has lost its slaves and cannot write alone: its sends need a
//! slave, or its leases do not reach it. It would stay the master and refuse every send, although a slave could continue.
//!
//! The pings between the replicas reveal this before the master removes the slaves from the SyncStateSet, after which none
//! of them could be elected.

use super::election::Election;
use super::groups::Master;
use super::liveness::Heartbeat;

/// How long the master must have been stranded. The replicas need up to a second to ping a new incarnation.
const STRANDED_MILLIS: i64 = 2_000;

impl Election<'_> {
    /// Records whether the master is stranded, and returns its successor once that has lasted.
    pub(super) fn track_stranded_master(&mut self, master: Master) -> Option<i64> {
        let (now, previous) = (self.context.now, self.liveness.master_state.stranded_since.take());
        let successor = self.successor_of_stranded(master)?;
        let since = *self.liveness.master_state.stranded_since.insert(previous.unwrap_or(now));
        (now.since(since) >= STRANDED_MILLIS).then_some(successor)
    }

    fn successor_of_stranded(&self, master: Master) -> Option<i64> {
        let own = self.liveness.live_heartbeat(master.id, self.context.now)?;
        let slaves = || self.candidates().filter(|(id, _)| *id != master.id);
        // Without `needs_slave`, the master may be acknowledging messages that no slave has. One that hears no Controller
        // sends no pings, so its results are old.
        let may_write = !own.is_unanswered && (!own.needs_slave || slaves().any(|(_, slave)| may_reach(own, slave)));
        if may_write || slaves().any(|(_, slave)| may_reach(slave, own)) {
            return None;
        }
        let could_write = |id: i64, it: &Heartbeat| {
            !it.needs_slave || slaves().any(|(other, slave)| other != id && may_reach(slave, it))
        };
        let successors =
            self.in_sync_candidates().filter(|(id, it)| *id != master.id && !it.is_unfit() && could_write(*id, it));
        successors.max_by_key(|candidate| self.rank(candidate)).map(|(id, _)| id)
    }
}

/// Java brokers neither ping nor are pinged.
fn may_reach(from: &Heartbeat, to: &Heartbeat) -> bool {
    to.incarnation().is_none_or(|incarnation| from.may_have_reached(incarnation))
}

//! Detection of two slaves with the same `brokerId` on a master whose roles come from the configuration. This module
//! does no I/O.
//!
//! A slave that restarts at a new address also has two sessions for a while, but its old one stays silent. A session is
//! therefore refused only when an older one with the same id has reported after it was opened. The refusal ends when
//! that older session closes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use mqcontainer_protocol::ids::{BrokerId, Moment};

use super::progress::SessionId;
use super::sender::LinkCloseReason;

/// A report proves that a slave has outlived another's arrival only this long after it, as reports may be delayed.
const PROOF_MILLIS: i64 = 1_000;

/// Maximum number of refused addresses that are remembered for one session. Further slaves are not refused.
const REFUSED_ADDRESSES_MAX: usize = 64;

/// The id that a slave states in its hello, and the address at which it serves requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlaveIdentity {
    pub(super) id: BrokerId,
    pub(super) address: SocketAddr,
}

#[derive(Debug)]
struct SlaveSession {
    slave: SlaveIdentity,
    opened_at: Moment,
    /// The addresses of later slaves with the same id.
    refused: BTreeSet<SocketAddr>,
}

/// The open sessions of the slaves that state an id.
#[derive(Debug, Default)]
pub(super) struct SlaveIds(BTreeMap<SessionId, SlaveSession>);

impl SlaveIds {
    /// Refuses a slave that is known to be a duplicate.
    pub(super) fn check(&self, slave: SlaveIdentity) -> Result<(), LinkCloseReason> {
        match self.0.values().find(|first| first.slave.id == slave.id && first.refused.contains(&slave.address)) {
            Some(first) => Err(LinkCloseReason::DuplicateId { id: slave.id, first: first.slave.address }),
            None => Ok(()),
        }
    }

    pub(super) fn on_opened(&mut self, session: SessionId, slave: SlaveIdentity, now: Moment) {
        self.0.insert(session, SlaveSession { slave, opened_at: now, refused: BTreeSet::new() });
    }

    pub(super) fn on_closed(&mut self, session: SessionId) {
        self.0.remove(&session);
    }

    /// Handles a report on `session`, which proves that its slave is alive. Fails if that slave is a duplicate.
    pub(super) fn on_report(&mut self, session: SessionId, now: Moment) -> Result<(), LinkCloseReason> {
        let Some(slave) = self.0.get(&session).map(|reporting| reporting.slave) else { return Ok(()) };
        self.check(slave)?;
        let mut sessions = self.0.range_mut(session..).map(|(_, open)| open);
        let Some(first) = sessions.next() else { return Ok(()) };
        for later in sessions.filter(|later| later.slave.id == slave.id && later.slave.address != slave.address) {
            if now.since(later.opened_at) >= PROOF_MILLIS && first.refused.len() < REFUSED_ADDRESSES_MAX {
                first.refused.insert(later.slave.address);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slave_is_refused_only_while_an_earlier_one_with_its_id_is_alive() {
        let slave = |id, port| SlaveIdentity { id: BrokerId(id), address: ([127, 0, 0, 1], port).into() };
        let mut ids = SlaveIds::default();
        for (session, slave) in (0..).map(SessionId).zip([slave(1, 10), slave(1, 20), slave(2, 30)]) {
            ids.on_opened(session, slave, Moment(0));
        }
        assert_eq!(ids.on_report(SessionId(0), Moment(999)), Ok(()));
        assert_eq!(ids.on_report(SessionId(1), Moment(5_000)), Ok(()), "the slave may have moved");
        assert_eq!(ids.on_report(SessionId(0), Moment(5_001)), Ok(()));
        let refusal = Err(LinkCloseReason::DuplicateId { id: BrokerId(1), first: slave(1, 10).address });
        assert_eq!(ids.on_report(SessionId(1), Moment(5_002)), refusal);
        assert_eq!(ids.on_report(SessionId(2), Moment(5_002)), Ok(()));
        ids.on_closed(SessionId(1));
        assert_eq!(ids.check(slave(1, 20)), refusal);
        ids.on_closed(SessionId(0));
        assert_eq!(ids.check(slave(1, 20)), Ok(()));
    }
}

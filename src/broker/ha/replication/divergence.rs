//! Whether a slave has a copy of the log that this master has not: then it is not ready, and nobody replaces the slave's disk next.
//!
//! ```text
//! a slave greets again and again and does not follow --------------------------> stands apart, until it follows
//! the log began with nothing, and NameServers name others of this name --------> held back until each of them has come, or is gone
//! ```
//!
//! A master that began with nothing and of whose name there is nobody else is ready at once; no start waits for an answer of a slave. So is one whose only
//! NameServer is its own and begins with it: whether that has heard of a slave yet is chance.

use std::collections::BTreeMap;

use crate::broker::ha::member_group::Members;
use crate::protocol::ids::{BrokerId, PhysicalOffset};
use crate::replication::progress::{Progress, Replica};

/// A slave that has greeted so often and does not follow will not.
const HANDSHAKES_MAX: u32 = 3;

/// The copies that others of a master's name may have.
#[derive(Debug, Default)]
pub struct DivergenceDetector {
    /// Those that have greeted since they last followed.
    handshakes: BTreeMap<BrokerId, Handshakes>,
    /// Of a master that began with nothing: those that NameServers name and that have not come yet. None when that is settled.
    awaited: Option<BTreeMap<BrokerId, String>>,
}

#[derive(Debug, Default)]
struct Handshakes {
    count: u32,
    /// Nobody has to wait for what it has: it is nothing more, or it is known that it does not follow.
    is_resolved: bool,
    /// What to say of one that has another log, or more of it.
    divergence_reason: Option<String>,
}

/// Whether a link is that of the member at this address. A Java slave does not say who it is, only where.
pub(crate) fn is_link_of(replica: Replica, member: BrokerId, address: &str) -> bool {
    match replica {
        Replica::Broker(id) | Replica::Learner(id) => id == member,
        Replica::Host(host) => address.rsplit_once(':').is_some_and(|(at, _)| at == host.to_string()),
    }
}

impl DivergenceDetector {
    pub(crate) fn new(started_empty: bool) -> DivergenceDetector {
        DivergenceDetector { handshakes: BTreeMap::new(), awaited: started_empty.then(BTreeMap::new) }
    }

    /// Why this master is held back.
    pub(super) fn waiting_reason(&self) -> Option<String> {
        let (id, address) = self.awaited.iter().flatten().next()?;
        Some(format!(
            "began with nothing, and broker {id} at {address}, which the NameServers name, may have an older copy: it has not come yet"
        ))
    }

    /// A slave that follows has nothing that is not here.
    pub(super) fn on_following(&mut self, replica: Replica) {
        if let Replica::Broker(slave) = replica {
            self.handshakes.remove(&slave);
        }
        self.stop_awaiting(|slave, address| is_link_of(replica, slave, address));
    }

    fn stop_awaiting(&mut self, is_match: impl Fn(BrokerId, &str) -> bool) {
        if let Some(awaited) = self.awaited.as_mut().filter(|awaited| !awaited.is_empty()) {
            awaited.retain(|slave, address| !is_match(*slave, address));
            if awaited.is_empty() {
                self.awaited = None;
            }
        }
    }

    /// Whether this master started empty and still waits for the other brokers of its name.
    pub(super) fn expects_others(&self) -> bool {
        self.awaited.is_some()
    }

    /// Why a slave's commit log has diverged from this master's, if one has.
    pub(super) fn divergence_reason(&self) -> Option<String> {
        self.handshakes.values().find_map(|handshakes| handshakes.divergence_reason.clone())
    }

    /// Records a handshake of a slave whose commit log ends at `end`. The local one ends at `own`.
    pub(super) fn on_handshake(&mut self, slave: BrokerId, end: PhysicalOffset, local_end: PhysicalOffset) {
        let handshakes = self.handshakes.entry(slave).or_default();
        handshakes.count += 1;
        handshakes.is_resolved = end <= local_end || handshakes.count >= HANDSHAKES_MAX;
        if handshakes.divergence_reason.is_none() && handshakes.count >= HANDSHAKES_MAX {
            handshakes.divergence_reason = Some(format!(
                "broker {slave} copies nothing of this master, whose log goes on to {local_end}: it has another log, or more of it. Its own log says \
                 what is missing here. To settle which copy counts, touch give-way in the storePathRootDir of the other one and restart that \
                 broker. If broker {slave} is gone for good, restart this master"
            ));
        }
        if handshakes.is_resolved {
            self.stop_awaiting(|other, _| other == slave);
        }
    }

    /// Waits for those of the members reported by the NameServers that have not connected yet.
    pub(super) fn on_members(&mut self, own_id: BrokerId, Members(members): &Members, progress: &Progress) {
        let has_connected = |id: BrokerId, address: &str| {
            self.handshakes.get(&id).is_some_and(|handshakes| handshakes.is_resolved)
                || progress.sessions().any(|(_, session)| is_link_of(session.replica, id, address))
        };
        let others = members.iter().filter(|(id, address)| **id != own_id && !has_connected(**id, address));
        let awaited: BTreeMap<_, _> = others.map(|(id, address)| (*id, address.clone())).collect();
        self.awaited = Some(awaited).filter(|awaited| !awaited.is_empty());
    }
}

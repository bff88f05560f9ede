//! The state of the replication links of a broker, both to its slaves and to its master.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::protocol::ids::{Millis, Moment, PhysicalOffset};
use crate::replication::leader_task::Traffic;
use crate::replication::progress::{Progress, Replica, Session, SessionId};
use crate::replication::rate::Rate;

/// The other members of a broker's group.
#[derive(Debug, Default)]
pub struct ReplicationLinks {
    /// What followers had whose links are gone.
    pub disconnected: BTreeMap<Replica, PhysicalOffset>,
    /// What their links carry.
    pub traffic: BTreeMap<SessionId, Arc<Traffic>>,
    /// The leader this broker follows now.
    pub following: Option<String>,
    /// When the leader last sent something, and when the link was last made.
    pub last_contact: Millis,
    /// Counts what was heard of leaders, so that it can be told whether anything came since.
    pub contact_count: u64,
    /// Whether the leader's log and this one are known to be one.
    pub logs_match: bool,
    /// Why nothing is copied of the master, or by a slave of this one.
    pub divergence_reason: Option<String>,
    /// What `mqadmin resetMasterFlushOffset` has set.
    pub master_flushed: PhysicalOffset,
    /// What the leader sends.
    pub rate: Rate,
    /// The broker is to stop, and waits for followers no longer than that.
    pub shutdown_deadline: Option<Moment>,
}

impl ReplicationLinks {
    /// A link is gone.
    pub(super) fn on_closed(&mut self, session: SessionId, progress: &mut Progress) {
        self.traffic.remove(&session);
        if let Some(Session { replica, acknowledged, .. }) = progress.on_closed(session) {
            self.disconnected.insert(replica, acknowledged);
        }
    }

    /// A follower is there. A Java slave is known by its host only: one that comes from another host takes the place of one that is gone.
    pub(crate) fn on_opened(&mut self, replica: Replica) {
        if self.disconnected.remove(&replica).is_none()
            && let Replica::Host(_) = replica
            && let Some(gone) = self.disconnected.keys().copied().find(|known| matches!(known, Replica::Host(_)))
        {
            self.disconnected.remove(&gone);
        }
    }
}

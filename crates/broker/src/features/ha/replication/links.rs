//! The state of the replication links of a broker, both to its slaves and to its master. "Leader" means a master or a
//! DLedger leader, and "follower" means any broker that replicates from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::body::resync::SURVEY_INTERVAL;
use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, millis};
use mqcontainer_replication::leader_task::Traffic;
use mqcontainer_replication::progress::{FollowerIdentity, Progress, Session, SessionId};
use mqcontainer_replication::rate::Rate;

/// The number of diverged replicas without a registration that a broker reports.
const UNLISTED_REPLICAS_MAX: usize = 16;

/// Such a replica is forgotten after it has been silent for this many of its intervals.
const UNLISTED_REPLICA_INTERVALS: i64 = 3;

/// The state of the replication links to the other members of a broker's group.
#[derive(Debug, Default)]
pub struct ReplicationLinks {
    /// The last acknowledged offset of each follower whose link has closed.
    pub disconnected: BTreeMap<FollowerIdentity, PhysicalOffset>,
    /// The traffic statistics of each follower's link.
    pub traffic: BTreeMap<SessionId, Arc<Traffic>>,
    /// The address of the leader from which this broker currently replicates.
    pub leader_address: Option<String>,
    /// When the leader last sent something or the link was last established.
    pub last_contact: Millis,
    /// Incremented whenever `last_contact` is set. Comparing two readings shows whether a leader was heard from in
    /// between.
    pub contact_count: u64,
    /// Whether the local log is known to match the leader's.
    pub logs_match: bool,
    /// If replication has stopped because the logs of master and slave have diverged, the explanation for the operator.
    /// This broker may be either of the two.
    pub divergence_reason: Option<String>,
    /// Whether the master has deleted the part of the log that this slave needs next. The handshake still succeeds, so
    /// only data from a master ends this state.
    pub is_behind_retention: bool,
    /// Why this slave keeps failing to fetch a table from its master.
    pub table_sync_failure: Option<String>,
    /// The offset set by `mqadmin resetMasterFlushOffset`. The broker only reports it in its HA status.
    pub master_flush_offset: PhysicalOffset,
    /// The rate of bytes received from the leader.
    pub receive_rate: Rate,
    /// Whether this configured master is about to stop, and has asked its slaves to fetch its tables a last time.
    pub has_announced_stop: bool,
    /// The time until which a broker that is shutting down waits for its followers.
    pub shutdown_deadline: Option<Moment>,
    /// The addresses of diverged replicas that no NameServer lists, and until when each is reported.
    unlisted_replicas: BTreeMap<String, Moment>,
}

impl ReplicationLinks {
    /// Records a diverged replica that no NameServer lists, because the Controller gives it no role.
    pub(crate) fn on_unlisted_replica(&mut self, now: Moment, address: String) {
        self.unlisted_replicas.retain(|known, until| now < *until && *known != address);
        if self.unlisted_replicas.len() < UNLISTED_REPLICAS_MAX {
            self.unlisted_replicas.insert(address, now.plus(UNLISTED_REPLICA_INTERVALS * millis(SURVEY_INTERVAL)));
        }
    }

    pub(crate) fn unlisted_replicas(&self, now: Moment) -> impl Iterator<Item = &str> {
        self.unlisted_replicas.iter().filter(move |(_, until)| now < **until).map(|(address, _)| address.as_str())
    }

    /// Records that a follower's link has closed.
    pub(crate) fn on_closed(&mut self, session: SessionId, progress: &mut Progress) {
        self.traffic.remove(&session);
        if let Some(Session { replica, acknowledged, .. }) = progress.on_closed(session) {
            self.disconnected.insert(replica, acknowledged);
        }
    }

    /// Records that a follower has connected, by removing it from `disconnected`. A Java slave is identified only by
    /// its IP address (`FollowerIdentity::Host`), which may change when it restarts. If it is not listed, this method
    /// assumes such a change and removes one of the disconnected Java slaves instead.
    pub(crate) fn on_opened(&mut self, replica: FollowerIdentity) {
        if self.disconnected.remove(&replica).is_none()
            && let FollowerIdentity::Host(_) = replica
            && let Some(previous_host) =
                self.disconnected.keys().copied().find(|known| matches!(known, FollowerIdentity::Host(_)))
        {
            self.disconnected.remove(&previous_host);
        }
    }
}

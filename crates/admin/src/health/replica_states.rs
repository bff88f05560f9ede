//! The state of one broker name's replicas, against which a container judges a change.

use mqcontainer_protocol::body::condition::{Condition, Participation};

use super::Report;
use crate::{AdminClient, Broker, Error, RuntimeInfo};

/// What a registered replica has reported.
#[derive(Clone, Debug)]
pub struct ReplicaState {
    /// The replica that was queried.
    pub broker: Broker,
    /// Whether a process has responded at the address, even if with a denial.
    pub is_running: bool,
    /// The incarnation of that process.
    pub container: Option<i64>,
    /// What the replica reports, or `None` if it has not responded.
    pub condition: Option<Condition>,
    /// The fewest replicas with which it would acknowledge a send as master.
    pub replicas_needed: Option<usize>,
    /// The member numbers in its `dLegerPeers`.
    pub peers: Vec<u32>,
}

impl AdminClient {
    /// Queries the registered replicas of a broker name, and returns the master first.
    ///
    /// # Errors
    /// No NameServer responds.
    #[doc(hidden)]
    pub async fn replica_states(&self, name: &str) -> Result<Vec<ReplicaState>, Error> {
        let reports = self.fetch_settled_reports(|other| other == name).await?;
        let links =
            reports.iter().filter_map(|report| report.replication.as_ref()).flat_map(|it| &it.ha_connection_info);
        let are_all_slaves_in_sync = links.filter(|link| link.in_sync).count() + 1 >= reports.len();
        Ok(reports.iter().map(|report| replica_state(report, are_all_slaves_in_sync)).collect())
    }
}

fn replica_state(report: &Report, are_all_slaves_in_sync: bool) -> ReplicaState {
    let mut condition = report.condition();
    // A Java slave does not say whether it has caught up, and its master does not say which link is whose.
    if let Some(slave) = condition.as_mut().filter(|it| it.participation == Participation::InSync)
        && !are_all_slaves_in_sync
        && !report.runtime.as_ref().is_ok_and(RuntimeInfo::has_own_keys)
    {
        slave.participation = Participation::CatchingUp;
    }
    ReplicaState {
        broker: report.broker.clone(),
        is_running: report.runtime.as_ref().err().is_none_or(Error::is_denial),
        container: report.container.incarnation,
        condition,
        replicas_needed: report.replica_fields().replicas_needed.and_then(|needed| needed.try_into().ok()),
        peers: report.peers().unwrap_or_default(),
    }
}

//! `/api/v1/replication`: the master or leader of each broker group, as far as this container's brokers and Controller
//! know. In the JSON, `leader` stands for either, and `term` is the Raft term or the master epoch.
//!
//! A `MetricsSample` holds the cached metrics snapshots of all brokers.

use std::collections::BTreeMap;

use mqcontainer_admin::natural_order;
use mqcontainer_broker::Snapshot;
use mqcontainer_config::{Peer, Role, parse_member_number};
use mqcontainer_controller::GroupStatus;
use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::ids::BrokerId;
use serde::Serialize;

use super::Components;
use super::list::{Row, SortOrder};
use super::sample::MetricsSample;
use crate::container::supervisor::status::{BrokerStatus, State};

/// Maximum number of replicas that are listed for one group.
const REPLICAS_MAX: usize = 16;

#[derive(Default, Serialize)]
pub(super) struct ReplicationRow {
    cluster: String,
    name: String,
    mode: &'static str,
    leader: Option<String>,
    leader_host: Option<String>,
    leader_address: Option<String>,
    leader_is_local: bool,
    term: Option<i64>,
    replicas_in_sync: Option<usize>,
    replicas_expected: Option<usize>,
    replicas: Vec<ReplicaLag>,
}

#[derive(Serialize)]
struct ReplicaLag {
    id: String,
    host: Option<String>,
    lag_bytes: Option<i64>,
}

impl ReplicationRow {
    /// Names the hosts of the leader and of the replicas whose addresses are among the DLedger `peers`.
    fn with_hosts(mut self, hosts: &[ListedHost], peers: &[Peer]) -> ReplicationRow {
        let host_at = |address: &str| {
            hosts.iter().find(|host| host.address == HostPort::split(address).host_text).map(|host| host.name.clone())
        };
        let host_of_member = |member: u32| host_at(&peers.iter().find(|peer| peer.member == member)?.address);
        self.leader_host = match &self.leader_address {
            Some(address) => host_at(address),
            None => self.leader.as_deref().and_then(parse_member_number).and_then(host_of_member),
        };
        for replica in &mut self.replicas {
            replica.host = replica.id.parse().ok().and_then(host_of_member);
        }
        self
    }
}

impl Row for ReplicationRow {
    // Groups without a leader (score 2) come first, then those with too few replicas in sync (score 1).
    const SORT_ORDERS: &'static [SortOrder<ReplicationRow>] = &[("health", |group| match group.leader {
        None => 2.0,
        Some(_) => f64::from(u8::from(group.replicas_in_sync < group.replicas_expected)),
    })];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.name, &*self.cluster, self.mode].into_iter()
    }
}

/// Returns one row for each group that the Controller or a broker of this container knows.
pub(super) fn rows(components: &Components, sample: &MetricsSample) -> Vec<ReplicationRow> {
    let now = components.env.clock.monotonic();
    let hosts = components.process_status.listed_hosts();
    let mut rows = BTreeMap::new();
    if let Some(controller) = &components.controller {
        for group in controller.handle.status().groups.iter() {
            rows.insert(
                (group.cluster.clone(), group.name.clone()),
                row_from_controller(group).with_hosts(&hosts, &[]),
            );
        }
    }
    let brokers = components.supervisor.brokers();
    let is_same_group = |one: &BrokerStatus, other: &BrokerStatus| {
        (&one.identity.cluster, &one.identity.name) == (&other.identity.cluster, &other.identity.name)
    };
    for members in brokers.chunk_by(is_same_group) {
        let views = members.iter().map(|member| {
            let config = components.supervisor.initial_config(&member.identity);
            let is_controller_mode = config.is_some_and(|config| config.controller_mode.is_some());
            let current = components.supervisor.last_config(&member.identity);
            let peers =
                current.as_ref().and_then(|config| config.dledger.as_ref()).map_or(&[][..], |group| &group.peers);
            row_from_broker(member, is_controller_mode, sample.snapshot_of(member, now)).with_hosts(&hosts, peers)
        });
        // Use the view of the member with the newest term. Within a term, prefer the leader's, because only the leader
        // knows all replicas.
        let Some(row) = views.max_by_key(|row| (row.term, row.leader_is_local, row.leader.is_some())) else { continue };
        let key = (row.cluster.clone(), row.name.clone());
        // The broker's row replaces the Controller's unless its term is older.
        if rows.get(&key).is_none_or(|existing: &ReplicationRow| row.term >= existing.term) {
            rows.insert(key, row);
        }
    }
    let mut rows: Vec<ReplicationRow> = rows.into_values().collect();
    rows.sort_by(|a, b| natural_order(&a.name, &b.name));
    rows
}

fn row_from_controller(group: &GroupStatus) -> ReplicationRow {
    ReplicationRow {
        cluster: group.cluster.clone(),
        name: group.name.clone(),
        mode: "controller",
        leader: group.master.map(|id| id.to_string()),
        leader_address: group.master_address.clone(),
        term: Some(group.master_epoch.into()),
        ..ReplicationRow::default()
    }
}

/// Returns one broker's view of its group.
fn row_from_broker(broker: &BrokerStatus, is_controller_mode: bool, snapshot: Option<&Snapshot>) -> ReplicationRow {
    let mut row = ReplicationRow {
        cluster: broker.identity.cluster.clone(),
        name: broker.identity.name.clone(),
        ..ReplicationRow::default()
    };
    let mut own_id = broker.id_for_clients().to_string();
    let is_dledger = broker.group.is_some();
    if is_dledger {
        let (raft_status, member_id) = (broker.standing, broker.member);
        let leader = raft_status.and_then(|raft| raft.leader);
        (row.mode, row.leader) = ("dledger", leader.map(|leader| leader.to_string()));
        row.term = raft_status.map(|raft| raft.term.0.into());
        row.leader_is_local = leader.is_some() && leader == member_id;
        own_id = member_id.map_or(own_id, |member| member.0.to_string());
    } else if is_controller_mode {
        row.mode = "controller";
        if let Some(replica) = broker.controller_mode_status() {
            row.term = Some(replica.epoch.0.into());
            row.leader_is_local = replica.master.as_ref().is_some_and(|(id, _)| Some(*id) == replica.id);
            (row.leader, row.leader_address) =
                replica.master.map(|(id, address)| (id.to_string(), address.to_string())).unzip();
        }
    } else {
        row.mode = "master-slave";
        row.leader_is_local = broker.role != Role::Slave && matches!(broker.state, State::Serving(_));
        if row.leader_is_local || broker.replication_progress().is_some_and(|progress| progress.is_linked) {
            (row.leader, row.leader_address) = (Some(BrokerId::MASTER.to_string()), broker.replication_source());
        }
    }
    if !row.leader_is_local {
        let own_lag = broker.replication_progress().map(|progress| ReplicaLag {
            id: own_id,
            host: None,
            lag_bytes: progress.lag_bytes(),
        });
        row.replicas.extend(own_lag);
        return row;
    }
    row.leader_address = Some(broker.endpoint.clone());
    if let Some(snapshot) = snapshot {
        (row.replicas_in_sync, row.replicas_expected) =
            (Some(snapshot.replicas_in_sync), Some(snapshot.replicas_expected));
        let lags = snapshot.replica_lags.iter().take(REPLICAS_MAX);
        row.replicas = lags.map(|(id, lag)| ReplicaLag { id: id.clone(), host: None, lag_bytes: Some(*lag) }).collect();
    }
    row
}

//! Bodies in which a Controller describes a replica group.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::route::BrokerMemberGroup;

/// The replicas that may be elected master (the body of 1001 CONTROLLER_ALTER_SYNC_STATE_SET, 1003
/// CONTROLLER_REGISTER_BROKER, 1004 CONTROLLER_GET_REPLICA_INFO, 1008 NOTIFY_BROKER_ROLE_CHANGED). Java:
/// `SyncStateSet`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncStateSet {
    /// The broker ids in the set, including the master's.
    pub sync_state_set: Vec<i64>,
    /// The epoch of the set, which increases with every change.
    pub sync_state_set_epoch: i32,
}

/// Response to 1002 CONTROLLER_ELECT_MASTER. Java: `ElectMasterResponseBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ElectMasterBody {
    /// All replicas of the group; absent if the master did not change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_member_group: Option<BrokerMemberGroup>,
    /// The broker ids in the SyncStateSet.
    pub sync_state_set: Vec<i64>,
}

/// Response to 1006 CONTROLLER_GET_SYNC_STATE_DATA. The request's body lists the broker names to describe. Java:
/// `BrokerReplicasInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerReplicasInfo {
    /// The replica groups by broker name.
    pub replicas_info_table: BTreeMap<String, ReplicasInfo>,
}

/// The state of one replica group. Java: `BrokerReplicasInfo.ReplicasInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicasInfo {
    /// The SyncStateSet.
    pub in_sync_replicas: Vec<ReplicaIdentity>,
    /// The master's address for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_address: Option<String>,
    /// The master's broker id; absent while there is no master.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_broker_id: Option<i64>,
    /// Epoch of the master.
    pub master_epoch: i32,
    /// The replicas that are not in the SyncStateSet.
    pub not_in_sync_replicas: Vec<ReplicaIdentity>,
    /// Epoch of the SyncStateSet.
    pub sync_state_set_epoch: i32,
}

/// One replica. Java: `BrokerReplicasInfo.ReplicaIdentity`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicaIdentity {
    /// Whether the Controller is receiving the replica's heartbeats.
    pub alive: bool,
    /// The remoting address, to which clients connect.
    pub broker_address: String,
    /// The broker id that the Controller assigned to the replica.
    pub broker_id: i64,
    /// The broker name of the replica's group.
    pub broker_name: String,
}

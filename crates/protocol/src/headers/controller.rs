//! Headers of requests to a Controller (codes 1001 to 1013), and of its role change notification to brokers (1008). A
//! broker's heartbeat (904) uses `BrokerHeartbeatRequest` in `namesrv.rs`.

use super::header;
use crate::ids::{BrokerId, PhysicalOffset};

header! {
    /// A master's request to change the SyncStateSet (1001 CONTROLLER_ALTER_SYNC_STATE_SET). The body is the new set,
    /// with the epoch of the set that it replaces.
    AlterSyncStateSetRequest<'a> = "AlterSyncStateSetRequestHeader" {
        /// The broker name, which identifies the replica group.
        broker_name: &'a str => "brokerName",
        /// The broker id of the requesting master.
        master_id: BrokerId => "masterBrokerId",
        /// The master epoch of the requesting master.
        master_epoch: i32 => "masterEpoch",
    }
}

header! {
    /// Response to 1001 CONTROLLER_ALTER_SYNC_STATE_SET; the body is the new SyncStateSet.
    AlterSyncStateSetResponse = "AlterSyncStateSetResponseHeader" {
        /// The epoch of the new SyncStateSet.
        sync_state_set_epoch: i32 => "newSyncStateSetEpoch" or 0,
    }
}

header! {
    /// Requests a master election (1002 CONTROLLER_ELECT_MASTER), from a replica or an operator. The response has
    /// [`MasterInfo`] and an `ElectMasterBody`.
    ElectMasterRequest<'a> = "ElectMasterRequestHeader" {
        /// The cluster name.
        cluster_name: Option<&'a str> => "clusterName",
        /// The broker name, which identifies the replica group.
        broker_name: &'a str => "brokerName" or "",
        /// The replica to elect if `designate` is set, otherwise the requesting replica.
        broker_id: Option<BrokerId> => "brokerId",
        /// Whether `broker_id` names the replica to elect, even if the current master is alive.
        designate: bool => "designateElect" or false,
    }
}

header! {
    /// Registers a replica's address (1003 CONTROLLER_REGISTER_BROKER). The response has [`MasterInfo`] and the
    /// SyncStateSet.
    RegisterReplicaRequest<'a> = "RegisterBrokerToControllerRequestHeader" {
        /// The cluster name.
        cluster_name: &'a str => "clusterName" or "",
        /// The broker name, which identifies the replica group.
        broker_name: &'a str => "brokerName",
        /// The broker id that the replica obtained with request 1013 CONTROLLER_APPLY_BROKER_ID.
        broker_id: BrokerId => "brokerId",
        /// The remoting address, to which clients connect.
        broker_address: &'a str => "brokerAddress",
    }
}

header! {
    /// Queries the master of a group (1004 CONTROLLER_GET_REPLICA_INFO). The response has [`MasterInfo`] and the
    /// SyncStateSet.
    ReplicaInfoRequest<'a> = "GetReplicaInfoRequestHeader" {
        /// The broker name, which identifies the replica group.
        broker_name: &'a str => "brokerName",
    }
}

header! {
    /// The current master, as reported in the responses to an election (1002), a registration (1003) and a replica
    /// query (1004), and in the role change notification (1008). Java omits unknown values.
    MasterInfo<'a> = "ElectMasterResponseHeader, NotifyBrokerRoleChangedRequestHeader" {
        /// The master's broker id; absent while there is no master.
        master_id: Option<BrokerId> => "masterBrokerId",
        /// The master's address for clients.
        master_address: Option<&'a str> => "masterAddress",
        /// The master epoch, which increases with every election and when the group loses its master.
        master_epoch: Option<i32> => "masterEpoch",
        /// The epoch of the SyncStateSet, which increases with every change.
        sync_state_set_epoch: Option<i32> => "syncStateSetEpoch",
    }
}

header! {
    /// Response to 1005 CONTROLLER_GET_METADATA_INFO, which lists the Controllers and their leader. The request has no
    /// fields.
    ControllerMetadata<'a> = "GetMetaDataResponseHeader" {
        /// Name of the Controllers' group.
        group: Option<&'a str> => "group",
        /// The leader's id; absent while there is no leader.
        leader_id: Option<&'a str> => "controllerLeaderId",
        /// The leader's address.
        leader_address: Option<&'a str> => "controllerLeaderAddress",
        /// Whether the responding Controller is the leader.
        is_leader: bool => "isLeader" or false,
        /// All Controllers, each in the form `id:host:port;`.
        peers: Option<&'a str> => "peers",
    }
}

header! {
    /// Deletes the metadata of some replicas or of a whole group (1011 CLEAN_BROKER_DATA).
    CleanBrokerDataRequest<'a> = "CleanControllerBrokerDataRequestHeader" {
        /// The cluster name.
        cluster_name: Option<&'a str> => "clusterName",
        /// The broker name, which identifies the replica group.
        broker_name: &'a str => "brokerName",
        /// The ids of the replicas to delete, such as `1;2`; absent for the whole group.
        broker_ids: Option<&'a str> => "brokerControllerIdsToClean",
        /// Whether to also delete replicas that are alive, that is, still sending heartbeats.
        clean_living: bool => "isCleanLivingBroker" or false,
    }
}

header! {
    /// Identifies a replica group. It is the header of the request for the next free broker id (1012), and part of the
    /// responses to that request, to a registration (1003) and to an application for an id (1013).
    GroupName<'a> = "GetNextBrokerIdRequestHeader, ApplyBrokerIdResponseHeader" {
        /// The cluster name.
        cluster_name: &'a str => "clusterName" or "",
        /// The broker name, which identifies the replica group.
        broker_name: &'a str => "brokerName",
    }
}

header! {
    /// Response to 1012 CONTROLLER_GET_NEXT_BROKER_ID.
    NextBrokerIdResponse = "GetNextBrokerIdResponseHeader" {
        /// The id to apply for.
        next_broker_id: BrokerId => "nextBrokerId",
    }
}

header! {
    /// A new replica applies for an id (1013 CONTROLLER_APPLY_BROKER_ID).
    ApplyBrokerIdRequest<'a> = "ApplyBrokerIdRequestHeader" {
        /// The cluster name.
        cluster_name: &'a str => "clusterName" or "",
        /// The broker name, which identifies the replica group.
        broker_name: &'a str => "brokerName",
        /// The broker id that the replica applies for.
        broker_id: BrokerId => "appliedBrokerId",
        /// A token that identifies the applicant, in the form `address;millis`. A replica that applies again with the
        /// same token gets the same id.
        check_code: &'a str => "registerCheckCode",
    }
}

header! {
    /// The header of every request between mqcontainer Controllers. Besides addressing the message, it reports how far
    /// the sender's Raft state has progressed.
    PeerHeader<'a> = "ControllerPeerHeader" {
        /// The name of the Controllers' Raft group (`controllerDLegerGroup`).
        group: &'a str => "group",
        /// The sender's member id.
        from: i64 => "from",
        /// The recipient's member id.
        to: i64 => "to",
        /// The type of the body.
        kind: &'a str => "kind",
        /// The term of the latest Raft log entry that the sender has persisted.
        term: i32 => "term",
        /// The Raft index of that entry. It has the type of a commit log offset because the Raft code is shared with
        /// DLedger groups.
        index: PhysicalOffset => "index",
        /// Milliseconds since the sender last had contact with a leader or was leader itself.
        leaderless_millis: i64 => "leaderlessMillis",
    }
}

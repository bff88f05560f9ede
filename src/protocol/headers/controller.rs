//! Requests to a Controller (1001 to 1013), and its notice to brokers (1008). Heartbeats (904) have the header of `namesrv.rs`.

use super::header;
use crate::protocol::ids::{BrokerId, PhysicalOffset};

header! {
    /// A master asks for another SyncStateSet (1001); the body is that set, with the epoch of the one that it replaces.
    AlterSyncStateSetRequest<'a> = "AlterSyncStateSetRequestHeader" {
        /// Name of the group.
        broker_name: &'a str => "brokerName",
        /// Who asks.
        master_id: BrokerId => "masterBrokerId",
        /// The epoch in which it is master.
        master_epoch: i32 => "masterEpoch",
    }
}

header! {
    /// Answer to 1001; the body is the new set.
    AlterSyncStateSetResponse = "AlterSyncStateSetResponseHeader" {
        /// Its epoch.
        sync_state_set_epoch: i32 => "newSyncStateSetEpoch",
    }
}

header! {
    /// A replica or an operator asks for an election (1002). Answered with [`MasterInfo`] and an `ElectMasterBody`.
    ElectMasterRequest<'a> = "ElectMasterRequestHeader" {
        /// Cluster.
        cluster_name: Option<&'a str> => "clusterName",
        /// Name of the group.
        broker_name: &'a str => "brokerName",
        /// Who asks, or who is to be elected.
        broker_id: Option<BrokerId> => "brokerId",
        /// That replica and no other, also when the master lives.
        designate: bool => "designateElect" or false,
    }
}

header! {
    /// A replica says its address (1003). Answered with [`MasterInfo`] and the SyncStateSet.
    RegisterReplicaRequest<'a> = "RegisterBrokerToControllerRequestHeader" {
        /// Cluster.
        cluster_name: &'a str => "clusterName",
        /// Name of the group.
        broker_name: &'a str => "brokerName",
        /// The id that it has applied for.
        broker_id: BrokerId => "brokerId",
        /// Address for clients.
        broker_address: &'a str => "brokerAddress",
    }
}

header! {
    /// Who is master of a group (1004)? Answered with [`MasterInfo`] and the SyncStateSet.
    ReplicaInfoRequest<'a> = "GetReplicaInfoRequestHeader" {
        /// Name of the group.
        broker_name: &'a str => "brokerName",
    }
}

header! {
    /// Who is master: in the answers to 1002, 1003 and 1004, and in the notice to brokers (1008). Java leaves out what it does not know.
    MasterInfo<'a> = "ElectMasterResponseHeader, NotifyBrokerRoleChangedRequestHeader" {
        /// Absent while there is none.
        master_id: Option<BrokerId> => "masterBrokerId",
        /// Its address for clients.
        master_address: Option<&'a str> => "masterAddress",
        /// Rises with every election, and when the group loses its master.
        master_epoch: Option<i32> => "masterEpoch",
        /// Rises with every change of the set.
        sync_state_set_epoch: Option<i32> => "syncStateSetEpoch",
    }
}

header! {
    /// Answer to 1005, which has no fields: the Controllers and their leader.
    ControllerMetadata<'a> = "GetMetaDataResponseHeader" {
        /// Name of the Controllers' group.
        group: Option<&'a str> => "group",
        /// Absent while there is none.
        leader_id: Option<&'a str> => "controllerLeaderId",
        /// Where the leader answers.
        leader_address: Option<&'a str> => "controllerLeaderAddress",
        /// Whether it is the one that answers.
        is_leader: bool => "isLeader" or false,
        /// `id:host:port;` for each Controller.
        peers: Option<&'a str> => "peers",
    }
}

header! {
    /// Forget replicas, or a whole group (1011).
    CleanBrokerDataRequest<'a> = "CleanControllerBrokerDataRequestHeader" {
        /// Cluster.
        cluster_name: Option<&'a str> => "clusterName",
        /// Name of the group.
        broker_name: &'a str => "brokerName",
        /// Such as `1;2`; absent for the whole group.
        broker_ids: Option<&'a str> => "brokerControllerIdsToClean",
        /// Also those that send heartbeats.
        clean_living: bool => "isCleanLivingBroker" or false,
    }
}

header! {
    /// A group: the request for its next free id (1012), and part of the answers to 1003, 1012 and 1013.
    GroupName<'a> = "GetNextBrokerIdRequestHeader, ApplyBrokerIdResponseHeader" {
        /// Cluster.
        cluster_name: &'a str => "clusterName",
        /// Name of the group.
        broker_name: &'a str => "brokerName",
    }
}

header! {
    /// Answer to 1012.
    NextBrokerIdResponse = "GetNextBrokerIdResponseHeader" {
        /// The id to apply for.
        next_broker_id: BrokerId => "nextBrokerId",
    }
}

header! {
    /// A new replica applies for an id (1013).
    ApplyBrokerIdRequest<'a> = "ApplyBrokerIdRequestHeader" {
        /// Cluster.
        cluster_name: &'a str => "clusterName",
        /// Name of the group.
        broker_name: &'a str => "brokerName",
        /// The id.
        broker_id: BrokerId => "appliedBrokerId",
        /// `address;millis`: who applies again with the same code gets the id again.
        check_code: &'a str => "registerCheckCode",
    }
}

header! {
    /// Of every request between Controllers of ours.
    PeerHeader<'a> = "ControllerPeerHeader" {
        /// `controllerDLegerGroup`.
        group: &'a str => "group",
        /// Who speaks.
        from: i64 => "from",
        /// Who is meant.
        to: i64 => "to",
        /// What the body is.
        kind: &'a str => "kind",
        /// Term of the entry on the sender's disk.
        term: i32 => "term",
        /// Its index.
        index: PhysicalOffset => "index",
        /// Since the sender last heard a leader, or was one.
        leaderless_millis: i64 => "leaderlessMillis",
    }
}

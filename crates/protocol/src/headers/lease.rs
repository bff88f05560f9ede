//! Extra header fields that mqcontainer brokers and Controllers add to Java's requests to implement master leases. A
//! master lease is a period during which the Controller elects no other master, so that the master can accept writes
//! without risking split-brain. Java ignores these fields. docs/deployment/controller-mode.md describes the rules.

use super::header;
use crate::ids::BrokerId;

header! {
    /// The replica's state, added to a heartbeat (904 BROKER_HEARTBEAT). A heartbeat with these fields expects a
    /// response.
    ReplicaReport = "ReplicaReport" {
        /// The replica's incarnation, a number that it chooses at random at each start.
        life: i64 => "life",
        /// The newest master epoch that the replica has accepted.
        known_epoch: i32 => "knownEpoch",
        /// The newest master epoch in which the replica has given up the right to be master. It will never again write
        /// as master in this epoch or an earlier one.
        spent_epoch: i32 => "spentEpoch",
        /// Whether the replica suspects log loss (is "in doubt"): it may have lost data that it has acknowledged.
        in_doubt: bool => "inDoubt" or false,
        /// Whether the replica is unfit to be master because its disk is full or stalled.
        unfit: bool => "unfit" or false,
        /// Whether the replica is shutting down.
        stopping: bool => "stopping" or false,
        /// Whether the replica is a learner, which must never be elected.
        learner: bool => "asyncLearner" or false,
    }
}

header! {
    /// The Controller leader's response to a heartbeat that carries a `ReplicaReport`. It names the master and, if the
    /// recipient is the master, renews its lease. The body is the SyncStateSet.
    LeaseResponse<'a> = "LeaseResponse" {
        /// The master epoch, which increases with every election and when the group loses its master.
        master_epoch: i32 => "masterEpoch",
        /// The master's broker id; absent while there is no master.
        master_id: Option<BrokerId> => "masterBrokerId",
        /// The master's address for clients.
        master_address: Option<&'a str> => "masterAddress",
        /// The master's incarnation at its election, which no longer matches once it has restarted. Absent for a Java
        /// master.
        master_life: Option<i64> => "masterLife",
        /// The lease duration, during which no other replica is elected; 0 unless the recipient is the master.
        lease_millis: i64 => "leaseMillis",
        /// Whether the master must hand its role over to another replica.
        hand_over: bool => "handOver" or false,
        /// The Controller's `enableElectUncleanMaster`: whether it may elect a replica outside the SyncStateSet.
        elects_unclean: bool => "electsUnclean" or false,
        /// The ids of the replicas whose heartbeats are arriving, such as `1;2`.
        alive_ids: Option<&'a str> => "aliveBrokerIds",
    }
}

header! {
    /// Extra field of a request to alter the SyncStateSet (CONTROLLER_ALTER_SYNC_STATE_SET). It asks the Controller to
    /// fence off the master's earlier requests, so that a delayed one cannot alter the set afterwards.
    ///
    /// On CONTROLLER_APPLY_BROKER_ID the same field has another meaning: the replica applies for the id that it already
    /// had. A Controller that has lost its files then accepts that id.
    FencingFlag = "AlterFence" {
        /// Whether the Controller must raise the SyncStateSet epoch even if the set is unchanged. Requests that are
        /// still in flight carry the old epoch and are then rejected. An mqcontainer master always sets this flag when
        /// it alters the set.
        fences: bool => "fences" or false,
    }
}

header! {
    /// Extra fields of request 906 EXCHANGE_BROKER_HA_INFO and its response, with which two mqcontainer replicas
    /// identify themselves to each other. A master also sends them repeatedly to obtain a peer's promise not to become
    /// master.
    ReplicaExchangeFields<'a> = "ReplicaGreeting" {
        /// The sender's broker id.
        broker_id: BrokerId => "brokerId",
        /// The newest master epoch that the sender has accepted.
        master_epoch: i32 => "masterEpoch",
        /// The sender's remoting address.
        address: Option<&'a str> => "brokerAddr",
        /// In a request, the master asks the peer not to become master for a short time. In a response, the peer
        /// promises this.
        promise: bool => "promise" or false,
        /// Whether the master releases the peer from all of its earlier promises not to become master.
        releases: bool => "releases" or false,
    }
}

header! {
    /// What a request tells a Controller about its link to a replica. Every heartbeat has the address. So has the query
    /// for the leader of a replica that is not registered, if its last request got no response.
    ContactFields<'a> = "ContactFields" {
        /// The replica's address for clients.
        broker_address: &'a str => "brokerAddr",
        /// The replica's heartbeat timeout.
        timeout_millis: Option<i64> => "heartbeatTimeoutMills",
    }
}

header! {
    /// Added to a heartbeat for one Controller.
    UnansweredFlag = "UnansweredFlag" {
        /// Whether that Controller's response to the previous heartbeat did not arrive.
        is_unanswered: bool => "unanswered" or false,
    }
}

header! {
    /// Added to a heartbeat.
    NeedsSlaveFlag = "NeedsSlaveFlag" {
        /// Whether the replica, as master, acknowledges only what the whole SyncStateSet has, and nothing without a slave.
        needs_slave: bool => "needsSlave" or false,
    }
}

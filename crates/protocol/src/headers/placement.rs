//! Headers with which mqcontainer moves masters and takes a container out of service.

use super::header;

header! {
    /// Hand over the leadership of a DLedger group (990465 TRANSFER_LEADERSHIP).
    TransferLeadershipRequest = "TransferLeadershipRequest" {
        /// The number in the successor's `dLegerSelfId`.
        member: i64 => "member",
    }
}

header! {
    /// Whether a container is in maintenance. This is the header of 990467 SET_MAINTENANCE, and is added to the response
    /// to GET_PROCESS_STATUS, to heartbeats for the Controller and to a Controller's metadata.
    MaintenanceFields = "MaintenanceFields" {
        /// Whether the container's replicas lead only if no other can.
        is_on: bool => "maintenance",
        /// Whether that ends with the process.
        ends_at_restart: bool => "untilRestart" or false,
    }
}

header! {
    /// Added to a replica's heartbeat for the Controller.
    LackFlag = "LackFlag" {
        /// Whether the replica lacks old messages, tables or intact records that another one has.
        lacks_data: bool => "lacksData" or false,
    }
}

header! {
    /// Added to the Controller leader's response to a heartbeat.
    SteadyFlag = "SteadyFlag" {
        /// Whether nothing suggests that the group's master is about to move, so that its replicas may send less.
        is_steady: bool => "steady" or false,
    }
}

header! {
    /// Spread the masters evenly (990469 REBALANCE_MASTERS).
    RebalanceRequest = "RebalanceRequest" {
        /// Whether to return only the moves that would follow the end of this container's maintenance.
        is_dry_run: bool => "dryRun" or false,
    }
}

header! {
    /// A replica's part in its group. The fields are added to the table of 28 GET_BROKER_RUNTIME_INFO.
    ReplicaFields = "ReplicaFields" {
        /// The id with which a handover names this replica. It is absent if the replica takes part in none.
        id: Option<i64> => "replicaId",
        /// Whether the replica would give up the master role, because of its store or because of maintenance.
        is_unfit: bool => "unfitToLead" or false,
        /// The fewest replicas with which this one would acknowledge a send as master.
        replicas_needed: Option<i64> => "replicasNeeded",
        /// The time since an election last made this replica the master.
        millis_since_promotion: Option<i64> => "millisSincePromotion",
    }
}

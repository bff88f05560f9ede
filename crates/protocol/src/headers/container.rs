//! Headers of the requests that add a broker to a container, remove one, or reload the container's file. They are sent
//! to the container's own port.

use super::header;
use crate::ids::BrokerId;

header! {
    /// Start a broker (902 ADD_BROKER).
    AddBrokerRequest<'a> = "AddBrokerRequestHeader" {
        /// A properties file on the container's host.
        config_path: Option<&'a str> => "configPath",
    }
}

header! {
    /// Stop a broker (903 REMOVE_BROKER).
    RemoveBrokerRequest<'a> = "RemoveBrokerRequestHeader" {
        /// The broker name.
        broker_name: &'a str => "brokerName",
        /// The cluster name.
        broker_cluster_name: &'a str => "brokerClusterName",
        /// The broker id.
        broker_id: BrokerId => "brokerId",
    }
}

header! {
    /// Carry out a plan (990451 START_RELOAD, 990455 RESTART_CONTAINER).
    StartReloadRequest<'a> = "StartReloadRequest" {
        /// The id from the response to PLAN_RELOAD. The container refuses the request if its plan is another one now.
        plan_id: &'a str => "planId",
        /// Whether the operator accepts the risks of the plan.
        is_confirmed: bool => "confirmed" or false,
    }
}

header! {
    /// Query the progress of a reload (990452 GET_RELOAD).
    GetReloadRequest = "GetReloadRequest" {
        /// The number from the response to START_RELOAD.
        number: i64 => "number",
    }
}

/// In the response to GET_PROCESS_STATUS, says what the last reload has left pending. It is absent if that is nothing.
pub const PENDING_CHANGES_FIELD: &str = "pendingChanges";

/// In the response to GET_PROCESS_STATUS, present if the container rebalances its masters automatically, since 0.1.5.
pub const REBALANCES_FIELD: &str = "rebalances";

/// In the response to GET_PROCESS_STATUS, the container's name in its cluster file. It is absent for other files.
pub const CLUSTER_HOST_FIELD: &str = "clusterHost";

/// Accompanies [`CLUSTER_HOST_FIELD`] with the digest of the file that the container last started or reloaded with.
pub const CLUSTER_FILE_FIELD: &str = "clusterFile";

/// In the remark of an mqcontainer container's response to ADD_BROKER, precedes each warning about the file.
pub const WARNING_SEPARATOR: &str = "; warning: ";

/// A GET_BROKER_CONFIG with the fields of a [`RemoveBrokerRequest`] asks an mqcontainer container which broker that
/// request would stop. The response has the id under which clients see the broker in this field. A container that does
/// not know the question ignores the fields, whereas it would carry out a REMOVE_BROKER that is marked as a dry run.
pub const ID_FOR_CLIENTS_FIELD: &str = "brokerIdForClients";

/// In the same response, the broker's advertised `host:port`, since 0.1.5.
pub const BROKER_ADDRESS_FIELD: &str = "brokerAddr";

/// In the same response, says what the removal would mean for clients. It is absent if they would not notice.
pub const RISKS_FIELD: &str = "risks";

/// In ADD_BROKER, asks an mqcontainer container to refuse a risky addition. Without this field, as from `mqadmin`, which
/// cannot confirm anything, the risk is a warning.
pub const REFUSE_RISKS_FIELD: &str = "refuseRisks";

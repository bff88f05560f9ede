//! Headers of the requests that add a broker to a container or remove one. They are sent to the container's own port.

use super::header;
use crate::protocol::ids::BrokerId;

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

/// In the remark of an mqcontainer container's response to ADD_BROKER, precedes each warning about the file.
pub(crate) const WARNING_SEPARATOR: &str = "; warning: ";

/// A GET_BROKER_CONFIG with the fields of a [`RemoveBrokerRequest`] asks an mqcontainer container which broker that
/// request would stop. The response has the id under which clients see the broker in this field. A container that does
/// not know the question ignores the fields, whereas it would carry out a REMOVE_BROKER that is marked as a dry run.
pub(crate) const ID_FOR_CLIENTS_FIELD: &str = "brokerIdForClients";

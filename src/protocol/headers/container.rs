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

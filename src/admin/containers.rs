//! Adding brokers to a running container, and removing them.

use super::client::command;
use super::{AdminClient, Error};
use crate::protocol::codes::request;
use crate::protocol::headers::container::{AddBrokerRequest, RemoveBrokerRequest};
use crate::protocol::ids::BrokerId;

impl AdminClient {
    /// Starts a broker in the container whose admin port is at `container`. `config_path` names the broker's `.conf`
    /// file on the container's host. Returns the container's remark, such as whether the broker survives a restart.
    ///
    /// # Errors
    /// The container does not respond, or it cannot start the broker.
    pub async fn add_broker(&self, container: &str, config_path: &str) -> Result<Option<String>, Error> {
        let header = AddBrokerRequest { config_path: Some(config_path) };
        let add = command(request::ADD_BROKER, |ext| header.encode(ext));
        Ok(self.call_server("container", container, add).await?.remark)
    }

    /// Stops a broker of the container at `container`, and keeps its store. `id` is the configured `brokerId`, or a
    /// DLedger member's number. Returns the container's remark.
    ///
    /// # Errors
    /// The container does not respond, or it has no such broker.
    pub async fn remove_broker(
        &self,
        container: &str,
        cluster: &str,
        name: &str,
        id: i64,
    ) -> Result<Option<String>, Error> {
        let header = RemoveBrokerRequest { broker_name: name, broker_cluster_name: cluster, broker_id: BrokerId(id) };
        let remove = command(request::REMOVE_BROKER, |ext| header.encode(ext));
        Ok(self.call_server("container", container, remove).await?.remark)
    }
}

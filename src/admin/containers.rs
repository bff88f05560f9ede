//! Adding brokers to a running container, and removing them.

use super::client::command;
use super::error::none_if_rejected_with;
use super::{AdminClient, Error};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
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
        self.call_container(container, add).await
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
        self.call_container(container, remove).await
    }

    async fn call_container(&self, address: &str, command: Command) -> Result<Option<String>, Error> {
        let result = self.call_server("container", address, command).await;
        let wrong_port =
            || Error::Invalid(format!("{address} is not the admin port of a container, which is 10811 by default"));
        Ok(none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, result)?.ok_or_else(wrong_port)?.remark)
    }
}

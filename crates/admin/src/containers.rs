//! Adding brokers to a running container, removing them, reloading the container's file, and its maintenance.

use mqcontainer_protocol::body::maintenance::{Assessment, Duties, MasterMove};
use mqcontainer_protocol::body::reload::Reload;
use mqcontainer_protocol::body::restart::{HostState, PeerAccess, RestartCheck};
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::container::{
    AddBrokerRequest, BROKER_ADDRESS_FIELD, CLUSTER_HOST_FIELD, GetReloadRequest, ID_FOR_CLIENTS_FIELD,
    REFUSE_RISKS_FIELD, RISKS_FIELD, RemoveBrokerRequest, StartReloadRequest,
};
use mqcontainer_protocol::headers::placement::{MaintenanceFields, RebalanceRequest};
use mqcontainer_protocol::ids::BrokerId;

use super::client::{command, decode_body, malformed_response_error};
use super::error::none_if_rejected_with;
use super::placement::absence::allow_stop_of_needed_slaves;
use super::{AdminClient, Error};

/// What a container says about the removal of a broker.
pub struct Removal {
    /// The id under which clients see the broker, or `None` if the container runs Java.
    pub id_for_clients: Option<BrokerId>,
    /// The broker's address, or `None` if the container runs Java or a release before 0.1.5.
    pub address: Option<String>,
    pub risks: Option<String>,
}

impl AdminClient {
    /// Starts a broker in the container whose admin port is at `container`. `config_path` names the broker's `.conf`
    /// file on the container's host. Returns the container's remark, such as whether the broker survives a restart, and
    /// its warnings about the file.
    ///
    /// # Errors
    /// The container does not respond, or it cannot start the broker.
    pub async fn add_broker(&self, container: &str, config_path: &str) -> Result<Option<String>, Error> {
        let header = AddBrokerRequest { config_path: Some(config_path) };
        let add = command(request::ADD_BROKER, |ext| header.encode(ext));
        Ok(self.call_container(container, add).await?.remark)
    }

    /// Like [`AdminClient::add_broker`], but fails if the broker may displace another replica.
    #[doc(hidden)]
    pub async fn add_broker_unless_risky(&self, container: &str, config_path: &str) -> Result<Option<String>, Error> {
        let header = AddBrokerRequest { config_path: Some(config_path) };
        let mut add = command(request::ADD_BROKER, |ext| header.encode(ext));
        add.ext.set(REFUSE_RISKS_FIELD, true);
        Ok(self.call_container(container, add).await?.remark)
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
        Ok(self.call_container(container, remove).await?.remark)
    }

    /// Describes what [`AdminClient::remove_broker`] would do.
    ///
    /// # Errors
    /// The container does not respond, or it has no such broker.
    #[doc(hidden)]
    pub async fn broker_to_remove(
        &self,
        container: &str,
        cluster: &str,
        name: &str,
        id: i64,
    ) -> Result<Removal, Error> {
        let header = RemoveBrokerRequest { broker_name: name, broker_cluster_name: cluster, broker_id: BrokerId(id) };
        match self.call_container(container, command(request::GET_BROKER_CONFIG, |ext| header.encode(ext))).await {
            Ok(found) => Ok(Removal {
                id_for_clients: found.ext.get(ID_FOR_CLIENTS_FIELD).and_then(|id| id.parse().ok()).map(BrokerId),
                address: found.ext.get(BROKER_ADDRESS_FIELD).map(str::to_owned),
                risks: found.ext.get(RISKS_FIELD).map(str::to_owned),
            }),
            Err(Error::Rejected { code: response::BROKER_NOT_EXIST, remark, .. }) => {
                Err(Error::Invalid(format!("container {container} has no replica {id} of {name}: {remark}")))
            }
            Err(error) => Err(error),
        }
    }

    /// Fails if the container at `container` is a host other than `name`. One that runs an ordinary file reports no name,
    /// and passes.
    #[doc(hidden)]
    pub async fn expect_host(&self, container: &str, name: &str) -> Result<(), Error> {
        let response = self.call_container(container, command(request::GET_BROKER_CONFIG, |_| ())).await?;
        match response.ext.get(CLUSTER_HOST_FIELD) {
            Some(actual) if actual != name => Err(Error::Invalid(format!(
                "the container at {container} is host {actual}, not host {name}, so it was not changed; check the \
                 address in [hosts], and name the host with --host"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns what a reload of the container at `container` would do.
    #[doc(hidden)]
    pub async fn plan_reload(&self, container: &str) -> Result<Reload, Error> {
        self.call_for_reload(container, command(own::PLAN_RELOAD, |_| ())).await
    }

    /// Starts the reload with this plan. `is_confirmed` says whether the operator accepts its risks.
    #[doc(hidden)]
    pub async fn start_reload(&self, container: &str, plan_id: &str, is_confirmed: bool) -> Result<Reload, Error> {
        let header = StartReloadRequest { plan_id, is_confirmed };
        self.call_for_reload(container, command(own::START_RELOAD, |ext| header.encode(ext))).await
    }

    /// Returns the progress of the reload with this number.
    #[doc(hidden)]
    pub async fn reload_progress(&self, container: &str, number: i64) -> Result<Reload, Error> {
        let header = GetReloadRequest { number };
        self.call_for_reload(container, command(own::GET_RELOAD, |ext| header.encode(ext))).await
    }

    /// Returns what the container is doing.
    #[doc(hidden)]
    pub async fn host_state(&self, container: &str) -> Result<HostState, Error> {
        let response = self.call_for_restart(container, command(own::GET_HOST_STATE, |_| ())).await?;
        // The parser for Java's JSON cannot read an enum with data.
        serde_json::from_slice(&response.body.to_bytes()).map_err(|error| malformed_response_error(&container, error))
    }

    /// Fails unless the container would accept a restart.
    #[doc(hidden)]
    pub async fn check_restart(&self, container: &str) -> Result<RestartCheck, Error> {
        decode_body(&container, &self.call_for_restart(container, command(own::CHECK_RESTART, |_| ())).await?)
    }

    /// Makes the container restart if it still has this plan, whose risks the operator has accepted.
    #[doc(hidden)]
    pub async fn restart_container(&self, container: &str, plan_id: &str) -> Result<(), Error> {
        let header = StartReloadRequest { plan_id, is_confirmed: true };
        self.call_for_restart(container, command(own::RESTART_CONTAINER, |ext| header.encode(ext))).await.map(drop)
    }

    /// Returns how the container would treat a peer that has this client's credentials.
    #[doc(hidden)]
    pub async fn peer_access(&self, container: &str) -> Result<PeerAccess, Error> {
        decode_body(&container, &self.call_for_restart(container, command(own::CHECK_PEER_ACCESS, |_| ())).await?)
    }

    /// Returns what stopping the container at `container` would mean for its cluster.
    #[doc(hidden)]
    pub async fn check_maintenance(&self, container: &str) -> Result<Assessment, Error> {
        let response = self.call_for_maintenance(container, command(own::CHECK_MAINTENANCE, |_| ())).await?;
        let mut assessment: Assessment = decode_body(&container, &response)?;
        let is_named = |name: &str| assessment.obstacles.iter().any(|obstacle| obstacle.starts_with(name));
        if !assessment.obstacles.is_empty() {
            // If the survey fails, the obstacles remain.
            let groups = self.survey(is_named).await.unwrap_or_default();
            allow_stop_of_needed_slaves(&groups, &mut assessment);
        }
        Ok(assessment)
    }

    #[doc(hidden)]
    pub async fn set_maintenance(&self, container: &str, state: &MaintenanceFields) -> Result<(), Error> {
        self.call_for_maintenance(container, command(own::SET_MAINTENANCE, |ext| state.encode(ext))).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn duties_of(&self, container: &str) -> Result<Duties, Error> {
        decode_body(&container, &self.call_for_maintenance(container, command(own::GET_MAINTENANCE, |_| ())).await?)
    }

    /// Makes a container rebalance the masters of the cluster that it belongs to, and returns the moves.
    #[doc(hidden)]
    pub async fn rebalance_through(&self, container: &str, is_dry_run: bool) -> Result<Vec<MasterMove>, Error> {
        let request = command(own::REBALANCE_MASTERS, |ext| RebalanceRequest { is_dry_run }.encode(ext));
        decode_body(&container, &self.call_for_maintenance(container, request).await?)
    }

    async fn call_for_maintenance(&self, address: &str, command: Command) -> Result<Command, Error> {
        let result = self.call_server("container", address, command).await;
        none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, result)?
            .ok_or_else(|| Error::Invalid(format!("{address} is not a container's admin port, or runs Java")))
    }

    async fn call_for_restart(&self, address: &str, command: Command) -> Result<Command, Error> {
        let result = self.call_server("container", address, command).await;
        none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, result)?
            .ok_or_else(|| Error::Invalid(format!("{address} is not the admin port of an mqcontainer 0.1.5 or later")))
    }

    async fn call_for_reload(&self, address: &str, command: Command) -> Result<Reload, Error> {
        let result = self.call_server("container", address, command).await;
        let Some(response) = none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, result)? else {
            return Err(Error::Invalid(format!(
                "{address} cannot reload: it is not a container's admin port, or runs Java"
            )));
        };
        decode_body(&address, &response)
    }

    async fn call_container(&self, address: &str, command: Command) -> Result<Command, Error> {
        let result = self.call_server("container", address, command).await;
        let wrong_port =
            || Error::Invalid(format!("{address} is not the admin port of a container, which is 10811 by default"));
        none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, result)?.ok_or_else(wrong_port)
    }
}

//! Requests to the Controllers: the replicas that they know, elections, and the removal of lost replicas.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::controller::{BrokerReplicasInfo, ElectMasterBody, ReplicasInfo};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::{
    CleanBrokerDataRequest, ControllerMetadata, ElectMasterRequest, MasterInfo,
};
use mqcontainer_protocol::headers::placement::MaintenanceFields;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::{json, properties_text};

use super::client::{command, concurrently, decode_body, malformed_response_error, parse_addresses};
use super::{AdminClient, Error, ReplicaGroup};

const CONTROLLER_PORT: u16 = 9878;

/// The leader of a group of Controllers, found by [`AdminClient::controller`].
#[derive(Clone)]
pub struct Controller {
    admin: AdminClient,
    address: String,
}

/// The result of an election.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Election {
    /// The address of the new master.
    pub master_address: String,
    /// The epoch of the new master.
    pub master_epoch: i32,
    /// The epoch of the SyncStateSet.
    pub sync_state_set_epoch: i32,
    /// The address of each replica, by its id.
    pub replicas: BTreeMap<i64, String>,
}

/// Returns the Controllers that a broker's configuration names. The list is empty outside Controller mode.
pub(super) fn configured_controllers(config: &BTreeMap<String, String>) -> Vec<String> {
    let is_enabled = config.get("enableControllerMode").is_some_and(|value| value == "true");
    let list = config.get("controllerAddr").filter(|_| is_enabled);
    list.map(|list| parse_addresses(list, CONTROLLER_PORT)).unwrap_or_default()
}

impl AdminClient {
    /// Finds the leader of the Controllers. `addresses` names one or more of them, separated by `;` or `,`.
    ///
    /// # Errors
    /// No Controller responds, or they have no leader.
    pub async fn controller(&self, addresses: &str) -> Result<Controller, Error> {
        let addresses = parse_addresses(addresses, CONTROLLER_PORT);
        let views = concurrently(addresses.iter().map(|address| self.leader_known_to(address)).collect()).await;
        self.choose_leader(&addresses, views)
    }

    /// Like [`AdminClient::controller`], for the Controllers that a registered replica of `group` uses.
    ///
    /// # Errors
    /// No replica responds, the group is not in Controller mode, or the Controllers have no reachable leader.
    pub async fn controller_of(&self, group: &ReplicaGroup) -> Result<Controller, Error> {
        let mut config = self.broker_config(&group.primary).await;
        for slave in &group.others {
            if config.is_err() {
                config = self.broker_config(slave).await;
            }
        }
        match configured_controllers(&config?).join(";").as_str() {
            "" => Err(Error::NoController { broker: group.primary.name.clone() }),
            addresses => self.controller(addresses).await,
        }
    }

    /// Returns how many of the Controllers at `addresses` respond and are not in maintenance.
    #[doc(hidden)]
    pub async fn count_working_controllers(&self, addresses: &[String]) -> usize {
        let query = command(request::CONTROLLER_GET_METADATA_INFO, |_| ());
        let calls = Vec::from_iter(addresses.iter().map(|it| self.call_server("Controller", it, query.clone())));
        let responses = concurrently(calls).await;
        responses.iter().flatten().filter(|it| !MaintenanceFields::decode(&it.ext).unwrap_or_default().is_on).count()
    }

    /// Asks one Controller who leads.
    pub(super) async fn leader_known_to(&self, address: &str) -> Result<LeaderView, Error> {
        let query = command(request::CONTROLLER_GET_METADATA_INFO, |_| ());
        let response = self.call_server("Controller", address, query).await?;
        let metadata =
            ControllerMetadata::decode(&response.ext).map_err(|error| malformed_response_error(&address, error))?;
        Ok(match metadata.leader_address {
            _ if metadata.is_leader => LeaderView::Itself,
            Some(leader) => LeaderView::Other(leader.to_owned()),
            None => LeaderView::None,
        })
    }

    /// Selects the leader from the `views` of the Controllers at `addresses`. An address under which the leader has
    /// responded is preferred, because the one that the others report may not be reachable from here.
    pub(super) fn choose_leader(
        &self,
        addresses: &[String],
        views: Vec<Result<LeaderView, Error>>,
    ) -> Result<Controller, Error> {
        let responding_leader = addresses.iter().zip(&views).find(|(_, view)| **view == Ok(LeaderView::Itself));
        let reported_leader = views.iter().find_map(|view| match view {
            Ok(LeaderView::Other(address)) => Some(address),
            _ => None,
        });
        if let Some(address) = responding_leader.map(|(address, _)| address).or(reported_leader) {
            return Ok(Controller { admin: self.clone(), address: address.clone() });
        }
        if views.iter().any(Result::is_ok) {
            return Err(Error::Unavailable(
                "the Controllers have no leader; a majority of them must run, reach each other and have spare CPU"
                    .to_owned(),
            ));
        }
        // A refusal says more than a failed connection.
        let error = views.into_iter().filter_map(Result::err).max_by_key(Error::response_code);
        Err(error.unwrap_or_else(|| Error::invalid("no address of a Controller was given")))
    }
}

/// Whom a Controller regards as the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LeaderView {
    Itself,
    Other(String),
    None,
}

impl Controller {
    async fn call(&self, command: Command) -> Result<Command, Error> {
        self.admin.call_server("Controller", &self.address, command).await
    }

    /// Returns the replicas, the master and the SyncStateSet of each of the broker names that the Controller knows.
    /// If `names` is empty, an mqcontainer Controller returns all that it knows, and a Java Controller none.
    ///
    /// # Errors
    /// The request fails.
    pub async fn replicas(&self, names: &[&str]) -> Result<BTreeMap<String, ReplicasInfo>, Error> {
        let body = json::to_java(&names).into();
        let response = self.call(Command { body, ..command(request::CONTROLLER_GET_SYNC_STATE_DATA, |_| ()) }).await?;
        Ok(decode_body::<BrokerReplicasInfo>(&self.address, &response)?.replicas_info_table)
    }

    /// Returns whether the Controller says that it has an `election.rebalance_delay`.
    #[doc(hidden)]
    pub async fn rebalances(&self) -> bool {
        let Ok(response) = self.call(command(request::GET_CONTROLLER_CONFIG, |_| ())).await else { return false };
        let config = properties_text::parse(&String::from_utf8_lossy(&response.body.to_bytes())).unwrap_or_default();
        config.iter().any(|(key, millis)| key == "election.rebalance_delay" && millis != "0")
    }

    /// Makes the replica `id` the master of the broker name `name`.
    ///
    /// # Errors
    /// The request fails, the replica cannot be elected, or it is the master already
    /// (`CONTROLLER_MASTER_STILL_EXIST`).
    pub async fn elect(&self, cluster: &str, name: &str, id: i64) -> Result<Election, Error> {
        let header = ElectMasterRequest {
            cluster_name: Some(cluster),
            broker_name: name,
            broker_id: Some(BrokerId(id)),
            designate: true,
        };
        let response = self.call(command(request::CONTROLLER_ELECT_MASTER, |ext| header.encode(ext))).await?;
        let master =
            MasterInfo::decode(&response.ext).map_err(|error| malformed_response_error(&self.address, error))?;
        let body: ElectMasterBody = decode_body(&self.address, &response)?;
        Ok(Election {
            master_address: master.master_address.unwrap_or_default().to_owned(),
            master_epoch: master.master_epoch.unwrap_or(0),
            sync_state_set_epoch: master.sync_state_set_epoch.unwrap_or(0),
            replicas: body.broker_member_group.map(|group| group.broker_addrs).unwrap_or_default(),
        })
    }

    /// Removes the replicas `ids` from the broker name `name`, or the whole name if `ids` is empty. Replicas that are
    /// alive are removed only with `includes_living`, with which a Java Controller removes the whole name in any case.
    ///
    /// # Errors
    /// The request fails, or one of the replicas is alive.
    pub async fn forget(&self, cluster: &str, name: &str, ids: &[i64], includes_living: bool) -> Result<(), Error> {
        let ids = ids.iter().map(i64::to_string).collect::<Vec<_>>().join(";");
        let header = CleanBrokerDataRequest {
            cluster_name: Some(cluster),
            broker_name: name,
            broker_ids: (!ids.is_empty()).then_some(&ids),
            clean_living: includes_living,
        };
        self.call(command(request::CLEAN_BROKER_DATA, |ext| header.encode(ext))).await.map(drop)
    }
}

//! `mqcontainer broker start-afresh`, which makes the NameServers and Controllers forget that a name has held data.
//!
//! It changes no store, so a running replica with data still wins against empty ones.

use clap::Args;
use futures_util::future::join_all;
use mqcontainer_admin::{AdminClient, Broker, Controller, ReplicaGroup};
use serde_json::json;

use super::Confirmation;
use super::replicas::DEFAULT_CLUSTER;
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct StartAfresh {
    /// The broker name
    pub(super) name: String,
    /// Any of the Controllers [default: those that a running replica uses]
    #[arg(long, value_name = "HOST:PORT")]
    controller: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn start_afresh(
    arguments: StartAfresh,
    cluster: Option<&str>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let StartAfresh { name, controller, confirmation } = arguments;
    if let Ok(group) = admin.replica_group(&name).await
        && let Ok(master) = group.master()
    {
        return Err(Error::Failed(format!("{name} has a master at {}; nothing was changed", master.address)));
    }
    let group = admin.known_groups().await?.into_iter().find(|group| group.primary.name == name);
    let replicas = Vec::from_iter(group.iter().flat_map(ReplicaGroup::members).cloned());
    let controller = match controller {
        Some(address) => Some(admin.controller(&address).await?),
        None => find_controller(&replicas, admin).await?,
    };
    let controlled = match &controller {
        Some(controller) => controller.replicas(&[&name]).await?.remove(&name),
        None => None,
    };
    if replicas.is_empty() && controlled.is_none() {
        return Err(Error::Failed(format!("no NameServer remembers {name}; in Controller mode, name a --controller")));
    }
    let action = format!("give up the messages, topics and offsets of {name} that no running replica has");
    if !confirmation.allows(&action, out)? {
        return Ok(());
    }
    let known = controlled.iter().flat_map(|group| group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas));
    let lost_ids = Vec::from_iter(known.filter(|replica| !replica.alive).map(|replica| replica.broker_id));
    // An empty list would stand for all replicas.
    if let Some(controller) = controller.filter(|_| !lost_ids.is_empty()) {
        let cluster = replicas.first().map_or(cluster.unwrap_or(DEFAULT_CLUSTER), |replica| replica.cluster.as_str());
        let includes_living = false;
        controller.forget(cluster, &name, &lost_ids, includes_living).await?;
    }
    let mut errors = admin.clear_data_holder(&name).await;
    if errors.len() == admin.namesrvs().len()
        && let Some(error) = errors.pop()
    {
        return Err(error.into());
    }
    for error in errors {
        out.warn_incomplete(format_args!("a NameServer may still remember the data of {name}: {error}"));
    }
    out.show(&json!({ "name": name, "ids": lost_ids }), |out| {
        out.line(format!("The replicas of {name} no longer wait for its lost data."))
    })
}

/// Returns the Controller of any replica that runs in Controller mode.
async fn find_controller(replicas: &[Broker], admin: &AdminClient) -> Result<Option<Controller>, Error> {
    let configs = join_all(Vec::from_iter(replicas.iter().map(|replica| admin.broker_config(replica)))).await;
    for config in configs.into_iter().flatten() {
        if config.get("enableControllerMode").is_some_and(|value| value == "true")
            && let Some(addresses) = config.get("controllerAddr")
        {
            return Ok(Some(admin.controller(addresses).await?));
        }
    }
    Ok(None)
}

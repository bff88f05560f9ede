//! `mqadmin getSyncStateSet`, `mqadmin electMaster` and `mqadmin cleanBrokerMetadata`.

use std::time::Duration;

use clap::{Args, value_parser};
use mqcontainer_admin::{AdminClient, Scope};
use mqcontainer_protocol::body::controller::ReplicasInfo;

use crate::commands::{Error, Output};

#[derive(Args)]
struct ControllerOption {
    /// The address of any Controller
    #[arg(short = 'a', long = "controllerAddress", value_name = "HOST:PORT")]
    address: String,
}

#[derive(Args)]
pub(super) struct SyncStateSetArguments {
    #[command(flatten)]
    controller: ControllerOption,
    /// The broker name; it takes precedence over -c
    #[arg(short = 'b', long = "brokerName", required_unless_present = "cluster")]
    name: Option<String>,
    /// Show all broker names of this cluster
    #[arg(short, long = "clusterName")]
    cluster: Option<String>,
    /// Repeat at this interval
    #[arg(short, long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..))]
    interval: Option<u64>,
}

#[derive(Args)]
pub(super) struct ElectArguments {
    #[command(flatten)]
    controller: ControllerOption,
    /// The id of the replica to elect
    #[arg(short = 'b', long = "brokerId", value_parser = value_parser!(i64).range(0..))]
    id: i64,
    /// The broker name (-bn)
    #[arg(long = "brokerName", alias = "bn")]
    name: String,
    /// The cluster
    #[arg(short, long = "clusterName")]
    cluster: String,
}

#[derive(Args)]
pub(super) struct CleanArguments {
    #[command(flatten)]
    controller: ControllerOption,
    /// The ids of the replicas, separated by ";" [default: all]
    #[arg(short = 'b', long = "brokerControllerIdsToClean", value_delimiter = ';')]
    ids: Vec<i64>,
    /// The broker name (-bn)
    #[arg(long = "brokerName", alias = "bn")]
    name: String,
    /// The cluster
    #[arg(short, long = "clusterName", required_unless_present = "includes_living")]
    cluster: Option<String>,
    /// Also remove replicas that are alive
    #[arg(short = 'l', long = "cleanLivingBroker")]
    includes_living: bool,
}

pub(super) async fn sync_state_set(
    arguments: SyncStateSetArguments,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let scope = Scope { cluster: arguments.cluster, brokers: Vec::new() };
    loop {
        let names = match &arguments.name {
            Some(name) => vec![name.clone()],
            None => admin.replica_groups_in(&scope).await?.into_iter().map(|group| group.primary.name).collect(),
        };
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let groups = admin.controller(&arguments.controller.address).await?.replicas(&names).await?;
        if groups.is_empty() {
            return Err(Error::Failed(format!("the Controller does not know {}", names.join(" or "))));
        }
        groups.iter().try_for_each(|(name, info)| print_replicas(name, info, out))?;
        let Some(seconds) = arguments.interval else { return Ok(()) };
        out.flush()?;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
}

fn print_replicas(name: &str, info: &ReplicasInfo, out: &mut Output) -> Result<(), Error> {
    let master_id = info.master_broker_id.map_or("null".to_owned(), |id| id.to_string());
    out.line("")?;
    out.tab_separated(&[&"#brokerName", &name])?;
    out.tab_separated(&[&"#MasterBrokerId", &master_id])?;
    out.tab_separated(&[&"#MasterAddr", &info.master_address.as_deref().unwrap_or("null")])?;
    out.tab_separated(&[&"#MasterEpoch", &info.master_epoch])?;
    out.tab_separated(&[&"#SyncStateSetEpoch", &info.sync_state_set_epoch])?;
    out.tab_separated(&[&"#SyncStateSetNums", &info.in_sync_replicas.len()])?;
    for (label, replicas) in
        [("InSyncReplica:", &info.in_sync_replicas), ("NotInSyncReplica:", &info.not_in_sync_replicas)]
    {
        for replica in replicas {
            let identity = format!(
                "ReplicaIdentity{{brokerName='{}', brokerId={}, brokerAddress='{}', alive={}}}",
                replica.broker_name, replica.broker_id, replica.broker_address, replica.alive
            );
            out.line("")?;
            out.tab_separated(&[&label, &identity])?;
        }
    }
    Ok(())
}

pub(super) async fn elect(arguments: ElectArguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let ElectArguments { controller, id, name, cluster } = arguments;
    let election = admin.controller(&controller.address).await?.elect(&cluster, &name, id).await?;
    out.line("")?;
    out.tab_separated(&[&"#ClusterName", &cluster])?;
    out.tab_separated(&[&"#BrokerName", &name])?;
    out.tab_separated(&[&"#BrokerMasterAddr", &election.master_address])?;
    out.tab_separated(&[&"#MasterEpoch", &election.master_epoch])?;
    out.tab_separated(&[&"#SyncStateSetEpoch", &election.sync_state_set_epoch])?;
    election.replicas.iter().try_for_each(|(id, address)| out.tab_separated(&[&"", &"#Broker", id, address]))
}

pub(super) async fn clean(arguments: CleanArguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let CleanArguments { controller, ids, name, cluster, includes_living } = arguments;
    let controller = admin.controller(&controller.address).await?;
    controller.forget(&cluster.unwrap_or_default(), &name, &ids, includes_living).await?;
    out.line(format!("clear broker {name} metadata from controller success! "))
}

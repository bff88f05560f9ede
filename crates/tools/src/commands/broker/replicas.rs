//! `mqcontainer broker elect` and `mqcontainer broker forget`, which ask the Controller. `forget` also makes the
//! NameServers forget a missing broker name, and a master forget a slave.

use std::cmp::Reverse;

use clap::{Args, value_parser};
use futures_util::future::join_all;
use mqcontainer_admin::internal::NamedReplica;
use mqcontainer_admin::placement::Mode;
use mqcontainer_admin::{AdminClient, Broker, Controller, LogEnd, ReplicaGroup};
use mqcontainer_protocol::body::controller::ReplicaIdentity;
use mqcontainer_protocol::codes::response;
use serde::Serialize;
use serde_json::json;

use super::candidate::Candidate;
use super::{Confirmation, masters};
use crate::commands::output::Table;
use crate::commands::{Error, Output, key_moves};

/// The cluster of a broker that has no `brokerClusterName`.
pub(super) const DEFAULT_CLUSTER: &str = "DefaultCluster";

// A broker name and the way to its Controller.
#[derive(Args)]
pub(super) struct Target {
    /// The broker name
    pub(super) name: String,
    /// Any of the Controllers [default: those that a registered replica uses]
    #[arg(long, value_name = "HOST:PORT")]
    controller: Option<String>,
}

#[derive(Args)]
// The default would list the group of arguments before the name.
#[command(override_usage = "mqcontainer broker elect [OPTIONS] <NAME> <REPLICA|--id <ID>>")]
pub(super) struct Elect {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(flatten)]
    candidate: Candidate,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Args)]
pub(super) struct Forget {
    #[command(flatten)]
    pub(super) target: Target,
    /// Forget only these replicas: each by its name under REPLICA in "broker list", its address or its host
    #[arg(value_name = "REPLICA", conflicts_with_all = ["ids", "all"])]
    replicas: Vec<String>,
    /// Instead of REPLICA, a slave's brokerId or the CONTROLLER ID that "broker show" lists; can be repeated
    #[arg(long = "id", value_name = "ID", value_parser = value_parser!(i64).range(0..))]
    ids: Vec<i64>,
    /// Remove the whole broker name from the Controller too
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// A replica as the Controller knows it.
#[derive(Clone, Serialize)]
pub(super) struct Replica {
    id: i64,
    address: String,
    is_master: bool,
    is_in_sync: bool,
    is_alive: bool,
}

/// Returns the replicas of a broker name, sorted by id.
pub(super) async fn known_to(controller: &Controller, name: &str) -> Result<Vec<Replica>, mqcontainer_admin::Error> {
    let Some(info) = controller.replicas(&[name]).await?.remove(name) else {
        return Err(mqcontainer_admin::Error::Invalid(format!("the Controller does not know a broker named {name}")));
    };
    let replica = |known: &ReplicaIdentity| Replica {
        id: known.broker_id,
        address: known.broker_address.clone(),
        is_master: info.master_broker_id == Some(known.broker_id),
        is_in_sync: info.in_sync_replicas.contains(known),
        is_alive: known.alive,
    };
    let mut replicas: Vec<Replica> =
        info.in_sync_replicas.iter().chain(&info.not_in_sync_replicas).map(replica).collect();
    replicas.sort_by_key(|replica| replica.id);
    Ok(replicas)
}

/// Returns the replicas of a broker name that the NameServers know, including those that are not registered now.
pub(super) async fn known_group(name: &str, admin: &AdminClient) -> Option<ReplicaGroup> {
    admin.known_groups().await.ok()?.into_iter().find(|group| group.primary.name == name)
}

/// Returns where the logs of the running replicas end, the most recent first.
pub(super) async fn log_ends(name: &str, controlled: &[Replica], admin: &AdminClient, out: &mut Output) -> Vec<LogEnd> {
    let group = known_group(name, admin).await;
    let mut addresses = Vec::from_iter(controlled.iter().map(|replica| replica.address.as_str()));
    addresses.extend(group.iter().flat_map(ReplicaGroup::members).map(|replica| replica.address.as_str()));
    addresses.sort_unstable();
    addresses.dedup();
    let mut ends = Vec::new();
    for result in admin.log_ends(name, &addresses).await {
        match result {
            Ok(end) => ends.push(end),
            Err(error) => out.warn_incomplete(format_args!("one log cannot be compared: {error}")),
        }
    }
    ends.sort_by_key(|end| Reverse((end.epoch, end.offset)));
    ends
}

pub(super) fn log_table(ends: &[LogEnd]) -> Table {
    let mut table = Table::new(&["ADDRESS", ">EPOCH", ">LOG END"]);
    for LogEnd { address, epoch, offset } in ends {
        table.row(&[address, &epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string()), offset]);
    }
    table
}

/// Explains that the Controllers cannot be found through a replica.
pub(super) fn unregistered(error: &mqcontainer_admin::Error) -> Error {
    Error::Failed(format!("{error}; if it has no master in Controller mode, name a --controller"))
}

pub(super) fn table(replicas: &[Replica]) -> Table {
    let yes_or_no = |value| if value { "yes" } else { "no" };
    let mut table = Table::new(&["ADDRESS", "ROLE", ">CONTROLLER ID", "IN SYNC", "ALIVE"]);
    for replica in replicas {
        let role = if replica.is_master { "master" } else { "slave" };
        table.row(&[
            &replica.address,
            &role,
            &replica.id,
            &yes_or_no(replica.is_in_sync),
            &yes_or_no(replica.is_alive),
        ]);
    }
    table
}

/// A broker name with its Controller and its replicas.
struct ControlledGroup {
    name: String,
    cluster: String,
    controller: Controller,
    replicas: Vec<Replica>,
}

impl ControlledGroup {
    /// Only a Java Controller needs `cluster`, and only for a name that is not registered.
    async fn find(
        Target { name, controller }: Target,
        cluster: Option<&str>,
        admin: &AdminClient,
    ) -> Result<ControlledGroup, Error> {
        let registered = admin.replica_group(&name).await;
        let controller = match (controller, &registered) {
            (Some(address), _) => admin.controller(&address).await?,
            (None, Ok(group)) => admin.controller_of(group).await?,
            (None, Err(error)) => {
                let group = known_group(&name, admin).await.ok_or_else(|| unregistered(error))?;
                admin.controller_of(&group).await.map_err(|cause| match cause {
                    mqcontainer_admin::Error::Unreachable { .. } => unregistered(error),
                    cause => cause.into(),
                })?
            }
        };
        let cluster = cluster.map(str::to_owned).or(registered.ok().map(|group| group.primary.cluster));
        let replicas = known_to(&controller, &name).await?;
        Ok(ControlledGroup {
            name,
            cluster: cluster.unwrap_or_else(|| DEFAULT_CLUSTER.to_owned()),
            controller,
            replicas,
        })
    }

    /// Returns the replicas that `is_wanted` selects, under the Controller's ids.
    fn brokers(&self, is_wanted: impl Fn(&Replica) -> bool) -> Vec<Broker> {
        let broker = |it: &Replica| Broker::new(self.cluster.clone(), self.name.clone(), it.id, it.address.clone());
        self.replicas.iter().filter(|replica| is_wanted(replica)).map(broker).collect()
    }

    fn replica(&self, id: i64) -> Result<&Replica, Error> {
        self.replicas.iter().find(|replica| replica.id == id).ok_or_else(|| {
            let known: Vec<_> = self.replicas.iter().map(|it| format!("{} ({})", it.id, it.address)).collect();
            Error::Failed(format!("{} has no replica {id}; the Controller's ids are {}", self.name, known.join(", ")))
        })
    }
}

pub(super) async fn elect(
    Elect { target, candidate, confirmation }: Elect,
    cluster: Option<&str>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    if target.controller.is_none()
        && let Ok(group) = admin.replica_group(&target.name).await
        && matches!(admin.controller_of(&group).await, Err(mqcontainer_admin::Error::NoController { .. }))
    {
        return masters::elect_member(&target.name, &candidate, &confirmation, admin, out).await;
    }
    let group = ControlledGroup::find(target, cluster, admin).await?;
    let name = &group.name;
    let id = candidate.id(name, &group.brokers(|replica| replica.is_alive), admin).await?;
    let replica = group.replica(id)?;
    let address = &replica.address;
    let has_master = group.replicas.iter().any(|replica| replica.is_master);
    if !replica.is_alive || has_master && !replica.is_in_sync {
        return Err(Error::Failed(format!("{name} ({address}) cannot be elected until it runs and is in sync")));
    }
    if !replica.is_master {
        let consequence = match has_master {
            true => "which pauses its sends briefly",
            false => "which gives up any messages that only the other replicas have",
        };
        if admin.container_rebalances(&Broker::from_address(address)).await {
            masters::note_automatic_rebalance("masters.rebalance_delay", "brokerElectionPriority", out);
        } else if group.controller.rebalances().await {
            masters::note_automatic_rebalance("election.rebalance_delay", "brokerElectionPriority", out);
        }
        let action = format!("make the replica at {address} the master of {name}, {consequence}");
        if !confirmation.allows(&action, out)? {
            return Ok(());
        }
        group.controller.elect(&group.cluster, name, id).await?;
        admin.await_registrations(name, address).await;
    }
    let master = Replica { is_master: true, ..replica.clone() };
    out.show(&master, |out| out.line(format!("The replica at {address} is the master of {name}.")))
}

pub(super) async fn forget(
    arguments: Forget,
    cluster: Option<&str>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let Forget { target, replicas, ids, all, confirmation } = arguments;
    let registered = admin.replica_group(&target.name).await;
    let is_missing = matches!(registered, Err(mqcontainer_admin::Error::BrokerMissing { .. }));
    if replicas.is_empty() && ids.is_empty() && !all {
        return match registered {
            _ if target.controller.is_some() => {
                Err(Error::Failed("--controller needs a replica, --id or --all".to_owned()))
            }
            Ok(group) => Err(Error::Failed(format!(
                "{} is still registered; stop it first, or name a lost replica",
                group.primary
            ))),
            Err(_) if is_missing => forget_missing(&target.name, &confirmation, admin, out).await,
            Err(error @ mqcontainer_admin::Error::NotFound { .. }) => {
                forget_removed(&target.name, error, &confirmation, admin, out).await
            }
            Err(error) => Err(error.into()),
        };
    }
    if all && is_missing && !is_known_to_controller(&target, admin).await? {
        return forget_missing(&target.name, &confirmation, admin, out).await;
    }
    if !all
        && target.controller.is_none()
        && let Some(known) = known_group(&target.name, admin).await
        && matches!(admin.controller_of(&known).await, Err(mqcontainer_admin::Error::NoController { .. }))
    {
        return forget_slaves(&known, registered.as_ref().ok(), &replicas, ids, &confirmation, admin, out).await;
    }
    let group = ControlledGroup::find(target, cluster, admin).await?;
    let name = &group.name;
    let ids = match replicas.is_empty() {
        true => ids,
        false => ids_of(&replicas, &admin.name_replicas(&group.brokers(|_| true)).await, name)?,
    };
    let selected: Vec<&Replica> = match all {
        true => group.replicas.iter().collect(),
        false => ids.iter().map(|id| group.replica(*id)).collect::<Result<_, _>>()?,
    };
    if let Some(alive) = selected.iter().find(|replica| replica.is_alive) {
        return Err(still_running(name, &alive.address));
    }
    let list =
        Vec::from_iter(selected.iter().map(|replica| format!("the replica at {}", replica.address))).join(" and ");
    let mut action = format!("make the Controller of {name} forget {list}");
    if selected.iter().any(|replica| replica.is_in_sync) {
        action += ", and give up the acknowledged messages that no other replica has";
    }
    let forgets_name = is_missing && selected.len() == group.replicas.len();
    if forgets_name {
        action += &describe_key_release(name, admin).await;
    }
    if !confirmation.allows(&action, out)? {
        return Ok(());
    }
    // The master comes first, because the command cannot be repeated once the Controller has forgotten the replicas.
    if let Some(master) = registered.as_ref().ok().and_then(|group| group.master().ok()) {
        for id in &ids {
            match admin.forget_slave(master, *id).await {
                Ok(()) | Err(mqcontainer_admin::Error::Rejected { code: response::REQUEST_CODE_NOT_SUPPORTED, .. }) => {
                }
                Err(error) => {
                    out.note(format_args!("The master's metrics may still list the Controller's id {id}: {error}"))
                }
            }
        }
    }
    let includes_living = false;
    group.controller.forget(&group.cluster, name, &ids, includes_living).await?;
    if forgets_name {
        forget_at_namesrvs(name, admin, out).await?;
    } else {
        let replicas = Vec::from_iter(selected.iter().map(|replica| (name.as_str(), replica.address.as_str())));
        forget_replicas_at_namesrvs(&replicas, admin, out).await;
    }
    out.show(&selected, |out| out.line(format!("The Controller of {name} has forgotten {list}.")))
}

/// Returns the id of each of the `wanted` replicas of the broker `name`.
fn ids_of(wanted: &[String], known: &[NamedReplica], name: &str) -> Result<Vec<i64>, Error> {
    wanted.iter().map(|wanted| Ok(NamedReplica::select(known, wanted, name, "replica")?.broker.id)).collect()
}

fn still_running(name: &str, address: &str) -> Error {
    Error::Failed(format!("{name} is still running at {address}; stop it first"))
}

/// Makes the master of a broker name without a Controller stop expecting the slaves `replicas`, or else `ids`. `group`
/// includes the replicas that are not `registered`, such as a master that waits for these slaves.
async fn forget_slaves(
    group: &ReplicaGroup,
    registered: Option<&ReplicaGroup>,
    replicas: &[String],
    ids: Vec<i64>,
    confirmation: &Confirmation,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let master = group.members().find(|member| member.is_master()).map_or_else(|| group.master(), Ok)?;
    let name = &master.name;
    let known = admin.name_replicas(group.members()).await;
    if known.iter().any(|replica| replica.mode == Some(Mode::Dledger)) {
        return Err(Error::Failed(format!("{name} forgets a member when you remove it from dLegerPeers")));
    }
    let ids = if replicas.is_empty() { ids } else { ids_of(replicas, &known, name)? };
    if let Some(running) = registered.and_then(|group| group.members().find(|member| ids.contains(&member.id))) {
        return Err(still_running(name, &running.address));
    }
    let describe = |id: &i64| match known.iter().find(|replica| replica.broker.id == *id) {
        Some(replica) => format!("slave {id} ({})", replica.broker.address),
        None => format!("slave {id}"),
    };
    let list = Vec::from_iter(ids.iter().map(describe)).join(" and ");
    let mut action = format!("make the master of {name} stop expecting {list}");
    if registered.is_none_or(|group| group.master().is_err()) {
        action += ", and give up the acknowledged messages that no other replica has";
    }
    if !confirmation.allows(&action, out)? {
        return Ok(());
    }
    for id in &ids {
        admin.forget_slave(master, *id).await?;
    }
    let slaves = known.iter().filter(|replica| ids.contains(&replica.broker.id));
    let slaves = Vec::from_iter(slaves.map(|replica| (name.as_str(), replica.broker.address.as_str())));
    forget_replicas_at_namesrvs(&slaves, admin, out).await;
    out.show(&json!({ "name": name, "ids": ids }), |out| {
        out.line(format!("The master of {name} no longer expects {list}."))
    })
}

/// Returns whether `target` names a Controller that knows the broker name.
async fn is_known_to_controller(target: &Target, admin: &AdminClient) -> Result<bool, mqcontainer_admin::Error> {
    let Some(address) = &target.controller else { return Ok(false) };
    Ok(admin.controller(address).await?.replicas(&[&target.name]).await?.contains_key(&target.name))
}

/// Forgets a broker name that has no registered replica, without asking a Controller.
async fn forget_missing(
    name: &str,
    confirmation: &Confirmation,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let release = describe_key_release(name, admin).await;
    if !confirmation
        .allows(&format!("forget {name}, so that no command reports it as missing any more{release}"), out)?
    {
        return Ok(());
    }
    forget_at_namesrvs(name, admin, out).await?;
    out.show(&json!({ "name": name }), |out| out.line(format!("The NameServers have forgotten {name}.")))
}

/// Forgets a broker name that only the Proxies still wait for, as after its removal from a running container. Fails
/// with `not_found` if they do not.
async fn forget_removed(
    name: &str,
    not_found: mqcontainer_admin::Error,
    confirmation: &Confirmation,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let release = describe_key_release(name, admin).await;
    if release.is_empty() {
        return Err(not_found.into());
    }
    if !confirmation.allows(&format!("forget {name}{release}"), out)? {
        return Ok(());
    }
    admin.release_keys_of(name).await?;
    out.show(&json!({ "name": name }), |out| out.line(format!("The Proxies no longer wait for {name}.")))
}

/// Returns a clause about the topics whose keys still wait for the broker name, or nothing if there are none.
async fn describe_key_release(name: &str, admin: &AdminClient) -> String {
    match Vec::from_iter(admin.layouts_with(name).await.value.into_keys()).join(", ").as_str() {
        "" => String::new(),
        topics => format!(
            ", and move the message groups of {topics} to other queues, where new messages can overtake unconsumed ones"
        ),
    }
}

/// Keeps `replicas`, each a broker name and an address, out of the report of a later outage. A failure is only noted,
/// because a lost host's own NameServer never responds.
pub(super) async fn forget_replicas_at_namesrvs(replicas: &[(&str, &str)], admin: &AdminClient, out: &mut Output) {
    let requests = Vec::from_iter(replicas.iter().map(|(name, address)| admin.forget_missing_replica(name, address)));
    if let Some(error) = join_all(requests).await.into_iter().flatten().next() {
        out.note(format_args!("A NameServer may remember the forgotten replicas for up to a week: {error}"));
    }
}

/// Warns about each NameServer that may still remember the broker name, and fails if all may.
async fn forget_at_namesrvs(name: &str, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let mut errors = admin.forget_missing_broker(name).await;
    let failure = if errors.len() == admin.namesrvs().len() { errors.pop() } else { None };
    for error in errors {
        out.warn_incomplete(format_args!("a NameServer may still miss {name}; repeat the command later: {error}"));
    }
    if let Some(error) = failure {
        return Err(error.into());
    }
    key_moves::release(name, admin, out).await;
    Ok(())
}

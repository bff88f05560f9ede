//! `mqcontainer broker add` and `mqcontainer broker remove`.

use clap::Args;
use mqcontainer_admin::internal::NamedReplica;
use mqcontainer_admin::placement::Mode;
use mqcontainer_admin::{AdminClient, Broker, ReplicaGroup};
use mqcontainer_protocol::ids::BrokerId;
use serde_json::json;

use super::{Confirmation, REPLICA_HELP, drain};
use crate::commands::{Error, Output, key_moves};

#[derive(Args)]
pub(super) struct Add {
    /// The broker's .conf file on the container's host
    file: String,
    /// The admin port of the container, such as 127.0.0.1:10811
    #[arg(long, value_name = "HOST:PORT")]
    container: String,
    /// Start the broker even if it may displace a replica that cannot be checked
    #[arg(short, long)]
    yes: bool,
}

#[derive(Args)]
pub(super) struct Remove {
    /// The broker name
    pub(super) name: String,
    #[arg(help = REPLICA_HELP, conflicts_with = "id")]
    replica: Option<String>,
    /// The admin port of the container, such as 127.0.0.1:10811 [default: that of REPLICA]
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "replica")]
    container: Option<String>,
    /// Instead of REPLICA, the configured brokerId, or the number in a DLedger member's name
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    id: i64,
    #[command(flatten)]
    confirmation: Confirmation,
}

const SELECT_BY_ID: &str = "instead of the replica, give its --container and --id";

/// The broker to remove, in the terms of its container.
struct Selection {
    container: String,
    id: i64,
    /// The replica that the operator has named. Another container could have a different one under the same id.
    expected: Option<Broker>,
}

impl Selection {
    async fn by_name(
        wanted: &str,
        group: &ReplicaGroup,
        container: Option<String>,
        admin: &AdminClient,
    ) -> Result<Selection, Error> {
        let replicas = admin.name_replicas(group.members()).await;
        let replica = NamedReplica::select(&replicas, wanted, &group.primary.name, "registered replica");
        let replica = replica.map_err(|error| match wanted.parse::<u32>() {
            // A number may also be a registered id, which means another member, so it is not taken for one.
            Ok(id) => Error::Failed(format!("{error}; if {id} is the label broker_id, give --id {id} and --container")),
            Err(_) => Error::from(error),
        })?;
        match container.or_else(|| replica.container.clone()).zip(replica.configured_id) {
            Some((container, id)) => Ok(Selection { container, id, expected: Some(replica.broker.clone()) }),
            None => {
                Err(Error::Failed(format!("{} does not report its container and id; {SELECT_BY_ID}", replica.broker)))
            }
        }
    }
}

pub(super) async fn add(Add { file, container, yes }: Add, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let remark = if yes {
        admin.add_broker(&container, &file).await?
    } else {
        admin.add_broker_unless_risky(&container, &file).await?
    };
    out.note_remark(remark);
    out.show(&json!({ "container": container, "file": file }), |out| {
        out.line(format!("Started the broker of {file} in {container}."))
    })
}

pub(super) async fn remove(
    arguments: Remove,
    cluster: Option<&str>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let Remove { name, replica, container, id, confirmation } = arguments;
    let group = admin.replica_group(&name).await;
    let Selection { container, id, expected } = match replica {
        Some(wanted) => Selection::by_name(&wanted, group.as_ref().map_err(Clone::clone)?, container, admin).await?,
        None => Selection { container: container.unwrap_or_default(), id, expected: None },
    };
    let cluster = match (cluster, &group) {
        (Some(cluster), _) => cluster.to_owned(),
        (None, Ok(group)) => group.primary.cluster.clone(),
        (None, Err(error)) => {
            return Err(Error::Failed(format!(
                "{error}; to remove a broker that is not registered, name its --cluster"
            )));
        }
    };
    let removal = admin.broker_to_remove(&container, &cluster, &name, id).await?;
    let mut registered = group.iter().flat_map(ReplicaGroup::members);
    let registered = registered.find(|member| Some(BrokerId(member.id)) == removal.id_for_clients);
    let address = removal.address.as_ref().or(registered.map(|member| &member.address));
    if let Some(expected) = expected.filter(|expected| address != Some(&expected.address)) {
        return Err(Error::Failed(format!("cannot confirm that {expected} runs in {container}; {SELECT_BY_ID}")));
    }
    let member = group.iter().flat_map(ReplicaGroup::members).find(|member| Some(&member.address) == address);
    let subject = match (admin.name_replicas(member).await.first(), address) {
        (Some(replica), _) => describe_replica(replica),
        (None, Some(address)) => format!("the replica of {name} at {address}"),
        (None, None) => format!("replica {id} of {name}"),
    };
    let mut action = format!("stop {subject} in {container}");
    if removal.id_for_clients.is_none() {
        action += " if it runs there";
    }
    if let Ok(group) = &group {
        action += &describe_loss(group, removal.id_for_clients, admin).await;
        if group.others.is_empty() {
            // The command asks anyway, and `describe_loss` reports a broker that does not respond.
            let is_writable = false;
            let moves = admin.key_moves_of_broker(&group.primary, is_writable).await.unwrap_or_default();
            key_moves::announce(&moves, out);
            action.extend(key_moves::risky_action(&moves).map(|action| format!(", and {action}")));
        }
    }
    if let Some(risks) = &removal.risks {
        action += &format!(" [risk: {risks}]");
    }
    if !confirmation.allows(&action, out)? {
        return Ok(());
    }
    let remark = admin.remove_broker(&container, &cluster, &name, id).await?;
    out.note_remark(remark);
    out.show(
        &json!({ "container": container, "cluster": cluster, "name": name, "id": id, "address": address }),
        |out| out.line(format!("Stopped {subject}. Its store is kept.")),
    )
}

fn describe_replica(NamedReplica { broker, mode, name, host_name, .. }: &NamedReplica) -> String {
    // In Controller mode, the name is that of the host.
    let name = name.as_ref().filter(|_| *mode != Some(Mode::Controller));
    let replica = name.map_or_else(|| "the replica".to_owned(), |name| format!("replica {name}"));
    let host = host_name.as_ref().map(|host| format!(" on host {host}")).unwrap_or_default();
    format!("{replica} of {}{host} at {}", broker.name, broker.address)
}

/// Returns a clause about what remains on a broker name whose master or last replica stops. A master counts even if it
/// has slaves, because they may never deliver its timers, and cannot tell what remains once it is gone.
async fn describe_loss(group: &ReplicaGroup, id_for_clients: Option<BrokerId>, admin: &AdminClient) -> String {
    let role = match id_for_clients {
        _ if group.others.is_empty() => "the last of its name",
        Some(BrokerId::MASTER) => "the master",
        Some(_) => return String::new(),
        None => "possibly the master",
    };
    match admin.remaining_on(&group.primary).await {
        Ok(remaining) => format!(", {role}, with {}", drain::summary(&remaining)),
        Err(error) => format!(", {role}, without knowing what remains on it ({error})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_described_by_its_name_host_and_address() {
        let describe = |mode, name: Option<&str>, host_name: Option<&str>| {
            describe_replica(&NamedReplica {
                broker: Broker::new("c".to_owned(), "d".to_owned(), 2, "h:1".to_owned()),
                mode: Some(mode),
                name: name.map(str::to_owned),
                host_name: host_name.map(str::to_owned),
                container: None,
                configured_id: None,
            })
        };
        assert_eq!(describe(Mode::Dledger, Some("n1"), Some("b")), "replica n1 of d on host b at h:1");
        assert_eq!(describe(Mode::Controller, Some("b"), Some("b")), "the replica of d on host b at h:1");
        assert_eq!(describe(Mode::Controller, None, None), "the replica of d at h:1");
    }
}

//! `mqcontainer broker add` and `mqcontainer broker remove`.

use clap::Args;
use mqcontainer_admin::{AdminClient, ReplicaGroup};
use mqcontainer_protocol::ids::BrokerId;
use serde_json::json;

use super::{Confirmation, drain};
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
    name: String,
    /// The admin port of the container, such as 127.0.0.1:10811
    #[arg(long, value_name = "HOST:PORT")]
    container: String,
    /// The configured brokerId, or the number in a DLedger member's name
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    id: i64,
    /// The broker's cluster [default: the one in which it is registered]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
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

pub(super) async fn remove(arguments: Remove, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Remove { name, container, id, cluster, confirmation } = arguments;
    let group = admin.replica_group(&name).await;
    let cluster = match (cluster, &group) {
        (Some(cluster), _) => cluster,
        (None, Ok(group)) => group.primary.cluster.clone(),
        (None, Err(error)) => {
            return Err(Error::Failed(format!(
                "{error}; to remove a broker that is not registered, name its --cluster"
            )));
        }
    };
    let removal = admin.broker_to_remove(&container, &cluster, &name, id).await?;
    let mut action = format!("stop replica {id} of {name} in {container}");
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
    out.show(&json!({ "container": container, "cluster": cluster, "name": name, "id": id }), |out| {
        out.line(format!("Stopped replica {id} of {name}. Its store is kept."))
    })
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

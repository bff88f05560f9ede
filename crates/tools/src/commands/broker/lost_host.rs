//! `mqcontainer broker forget-host`, which makes the Controllers forget the replicas of a lost host.

use clap::Args;
use mqcontainer_admin::{AdminClient, Broker, Controller, ReplicaGroup};
use mqcontainer_protocol::body::controller::ReplicaIdentity;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::host_port::HostPort;
use serde_json::json;

use super::Confirmation;
use crate::commands::{Error, Output, format};

#[derive(Args)]
pub(super) struct ForgetHost {
    /// The brokerIP1 that the host had
    address: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The replicas of one broker name that can be forgotten without losing a message.
struct LostReplicas {
    master: Broker,
    controller: Controller,
    ids: Vec<i64>,
}

pub(super) async fn forget(arguments: ForgetHost, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let ForgetHost { address, confirmation } = arguments;
    let membership = admin.membership(None).await?;
    for error in membership.errors() {
        out.warn_incomplete(error);
    }
    let mut lost = Vec::new();
    for group in &membership.groups {
        match find(group, &address, admin).await {
            Ok(replicas) if !replicas.ids.is_empty() => lost.push(replicas),
            Ok(_) | Err(mqcontainer_admin::Error::NoController { .. }) => {}
            Err(error) => out.warn_incomplete(format_args!("skipped {}: {error}", group.primary.name)),
        }
    }
    let total: usize = lost.iter().map(|replicas| replicas.ids.len()).sum();
    let count = format::count(total, "stopped replica");
    if total > 0 && !confirmation.allows(&format!("forget {count} on {address}"), out)? {
        return Ok(());
    }
    for LostReplicas { master, controller, ids } in &lost {
        // The master comes first, because a repeated command does not find what the Controller has forgotten.
        for id in ids {
            match admin.forget_slave(master, *id).await {
                Ok(()) | Err(mqcontainer_admin::Error::Rejected { code: response::REQUEST_CODE_NOT_SUPPORTED, .. }) => {
                }
                Err(error) => return Err(error.into()),
            }
        }
        let includes_living = false;
        controller.forget(&master.cluster, &master.name, ids, includes_living).await?;
    }
    let forgotten = Vec::from_iter(lost.iter().map(|it| json!({ "name": it.master.name, "ids": it.ids })));
    out.show(&forgotten, |out| out.line(format!("Forgot {count} on {address}.")))
}

async fn find(group: &ReplicaGroup, host: &str, admin: &AdminClient) -> Result<LostReplicas, mqcontainer_admin::Error> {
    let controller = admin.controller_of(group).await?;
    let master = group.master()?.clone();
    let known = controller.replicas(&[&master.name]).await?.remove(&master.name);
    let is_lost = |replica: &ReplicaIdentity| !replica.alive && HostPort::split(&replica.broker_address).host() == host;
    if known.iter().flat_map(|it| &it.in_sync_replicas).any(is_lost) {
        let reason = "its replica is still in the SyncStateSet; try again when the replacement has caught up";
        return Err(mqcontainer_admin::Error::Unavailable(reason.to_owned()));
    }
    let replicas = known.iter().flat_map(|it| &it.not_in_sync_replicas);
    let ids = replicas.filter(|replica| is_lost(replica)).map(|replica| replica.broker_id).collect();
    Ok(LostReplicas { master, controller, ids })
}

//! Tells the cluster that a broker was removed on purpose, so that nothing reports it as missing.

use std::time::Duration;

use mqcontainer_admin::AdminClient;
use mqcontainer_config::advice::Advice;
use mqcontainer_config::{Broker, Peer, Role};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::raft::MemberId;

use crate::container::shared::Shared;

/// How long the Controller may take to notice that a replica has stopped, and its master to shrink the SyncStateSet.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a master may take to notice that the link of a stopped slave has closed.
const LINK_CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// `replica_id` is the id that a Controller has assigned to the removed `broker`.
///
/// # Errors
/// What the operator still has to do.
pub(super) async fn announce(shared: &Shared, broker: &Broker, replica_id: Option<BrokerId>) -> Result<(), String> {
    let name = &broker.identity.name;
    let Some(mode) = &broker.controller_mode else {
        if broker.role != Role::Slave || broker.uses_elections() {
            return Ok(());
        }
        let id = broker.identity.id;
        return tell_master(shared, broker, id).await.map_err(|reason| {
            format!("the master may still expect this slave ({reason}); run {}", Advice::forget_replica(name, id))
        });
    };
    let Some(id) = replica_id else {
        return Err(format!("if the Controller knows this replica, run {}", Advice::forget_replica(name, "ID")));
    };
    let admin = shared.admin_client(broker);
    let clock = &shared.env.clock;
    let deadline = clock.monotonic() + DEPARTURE_TIMEOUT;
    loop {
        let reason = match forget_replica(&admin, &mode.controllers.join(";"), broker, id).await {
            Ok(()) => {
                let told = tell_master(shared, broker, id).await;
                return told.map_err(|reason| format!("the master's metrics may still list this replica ({reason})"));
            }
            Err(reason) => reason,
        };
        if clock.monotonic() >= deadline || shared.lifecycle_tasks.is_cancelled() {
            return Err(format!(
                "the Controller still knows this replica ({reason}); if {name} has no master, restore this broker \
                 in the file and reload, and otherwise run {}",
                Advice::forget_replica(name, id)
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks that the group no longer lists a DLedger member that is about to be removed. It asks the leader or, if the
/// routes still name this member as the leader, a follower. Without a response, `status` reports a missing member.
///
/// # Errors
/// What the operator still has to do.
pub(super) async fn check_membership(shared: &Shared, broker: &Broker) -> Result<(), String> {
    let Some(group) = &broker.dledger else { return Ok(()) };
    let admin = shared.admin_client(broker);
    let is_listed = async {
        let replicas = admin.replica_group(&broker.identity.name).await.ok()?;
        let own_address = broker.client_endpoint();
        let other = replicas.members().find(|member| member.address != own_address)?;
        let settings = admin.broker_config(other).await.ok()?;
        Some(settings.get("dLegerPeers")?.split(';').filter_map(Peer::parse).any(|peer| peer.member == group.me))
    };
    if is_listed.await == Some(true) {
        return Err(format!(
            "the DLedger group still expects {}; if it will not return, remove it from dLegerPeers of the other \
             members, and reload them",
            MemberId(group.me)
        ));
    }
    Ok(())
}

/// Makes the master of `broker`, if one is registered, stop expecting the slave `id`.
async fn tell_master(shared: &Shared, broker: &Broker, id: BrokerId) -> Result<(), mqcontainer_admin::Error> {
    let admin = shared.admin_client(broker);
    let groups = admin.replica_groups().await?;
    let mut primaries = groups.iter().map(|group| &group.primary);
    let Some(master) = primaries.find(|it| it.name == broker.identity.name && it.is_master()) else { return Ok(()) };
    let clock = &shared.env.clock;
    let deadline = clock.monotonic() + LINK_CLOSE_TIMEOUT;
    loop {
        match admin.forget_slave(master, id.0).await {
            Err(mqcontainer_admin::Error::Rejected { code: response::REQUEST_CODE_NOT_SUPPORTED, .. }) => return Ok(()),
            Err(mqcontainer_admin::Error::Rejected { code: response::SYSTEM_ERROR, .. })
                if clock.monotonic() < deadline => {}
            result => return result,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Makes the Controller forget a stopped replica, unless that could let it elect one that lacks messages.
async fn forget_replica(
    admin: &AdminClient,
    addresses: &str,
    broker: &Broker,
    id: BrokerId,
) -> Result<(), mqcontainer_admin::Error> {
    let identity = &broker.identity;
    let controller = admin.controller(addresses).await?;
    let Some(group) = controller.replicas(&[&identity.name]).await?.remove(&identity.name) else { return Ok(()) };
    let is_in_sync = group.in_sync_replicas.iter().any(|replica| replica.broker_id == id.0);
    let is_last = group.in_sync_replicas.len() + group.not_in_sync_replicas.len() == 1;
    if is_in_sync && !is_last {
        return Err(mqcontainer_admin::Error::Invalid("it is in the SyncStateSet".to_owned()));
    }
    let ids = if is_in_sync { Vec::new() } else { vec![id.0] };
    let includes_living = false;
    controller.forget(&identity.cluster, &identity.name, &ids, includes_living).await
}

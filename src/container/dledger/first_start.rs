//! Keeps new members from founding a second group beside the running one.
//!
//! A member without Raft state takes the voters from its file. If those that the running group does not know are a
//! majority, they elect their own leader, which acknowledges messages that the running group never gets.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_admin::AdminClient;
use mqcontainer_config::{Broker, Peer};
use mqcontainer_quorum::could_found_group;
use mqcontainer_store::file_names::RAFT_STATE;

use crate::container::shared::Shared;
use crate::container::supervisor::display_name::display_name;

/// How long a NameServer or member may take to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Compares a member that has never run with the registered members of its broker name. Servers that do not respond
/// cannot prevent the start, because a new cluster starts in any order.
///
/// # Errors
/// The reason why the member must not start yet.
pub(crate) async fn check(shared: &Shared, broker: &Broker) -> Result<(), String> {
    let Some(dledger) = &broker.dledger else { return Ok(()) };
    let (disk, state) = (Arc::clone(&shared.env.disk), broker.store.root.join(RAFT_STATE));
    if shared.env.pool.create_share(1, 1).run(move || disk.read(&state).is_ok()).await.unwrap_or(false) {
        return Ok(());
    }
    let groups = match shared.admin_client(broker).with_timeout(QUERY_TIMEOUT).replica_groups().await {
        Ok(groups) => groups,
        Err(error) => {
            tracing::warn!(
                broker = display_name(broker),
                %error,
                "the NameServers could not be queried, so this new member starts without checking for a running \
                 group; unless the group is new, make sure that its members have the same dLegerPeers"
            );
            return Ok(());
        }
    };
    let Some(group) = groups.iter().find(|group| group.primary.name == broker.identity.name) else { return Ok(()) };
    let admin = AdminClient::over(shared.broker_client(broker), Vec::new(), Arc::clone(&shared.env.clock))
        .with_timeout(QUERY_TIMEOUT);
    let queries = Vec::from_iter(group.members().map(|member| admin.broker_config(member)));
    let configs = join_all(queries).await;
    let voters = Vec::from_iter(dledger.voters());
    for (member, config) in group.members().zip(configs) {
        let config = config.inspect_err(|error| {
            tracing::warn!(
                broker = display_name(broker),
                %error,
                "a registered member could not be queried, so this new member skips the comparison with it; make \
                 sure that both have the same dLegerPeers"
            );
        });
        let peers = config.ok().and_then(|mut config| config.remove("dLegerPeers")).unwrap_or_default();
        let known = Vec::from_iter(peers.split(';').filter_map(Peer::parse).map(|peer| peer.member));
        if could_found_group(dledger.me, &voters, &known) {
            return Err(format!(
                "the running member at {} does not know most voters in dLegerPeers, so they would form a second \
                 group; reload the running members with the new list first",
                member.address
            ));
        }
    }
    Ok(())
}

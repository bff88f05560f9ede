//! Finds the other replicas of a broker, from which it fetches archived or damaged records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_protocol::body::route::BrokerMemberGroupBody;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::BrokerMemberGroupRequest;
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_protocol::json;
use mqcontainer_remoting::Client;

const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the request addresses of the other replicas that any NameServer lists. The NameServers must be asked, because
/// only a broker with `enableSlaveActingMaster` keeps a list of its group.
pub(super) async fn registered_replicas(
    client: &Client,
    name_servers: &[String],
    identity: &BrokerIdentity,
    own_address: &str,
) -> BTreeSet<String> {
    let groups = join_all(name_servers.iter().map(|name_server| members_at(client, name_server, identity))).await;
    groups.into_iter().flatten().flat_map(BTreeMap::into_values).filter(|address| address != own_address).collect()
}

async fn members_at(client: &Client, name_server: &str, identity: &BrokerIdentity) -> Option<BTreeMap<i64, String>> {
    let mut command = Command { code: request::GET_BROKER_MEMBER_GROUP, ..Command::default() };
    BrokerMemberGroupRequest { cluster_name: &identity.cluster, broker_name: &identity.name }.encode(&mut command.ext);
    let reply = client.call(name_server, command, NAME_SERVER_TIMEOUT).await.ok()?;
    Some(json::from_java::<BrokerMemberGroupBody>(&reply.body.to_bytes()).ok()?.broker_member_group.broker_addrs)
}

//! Finds the other replicas of a broker, from which it fetches archived or damaged records.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_remoting::Client;
use mqcontainer_remoting::lookup::{Lookup, ReplicaAddresses};

const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the request addresses of the other replicas that any NameServer lists. The NameServers must be asked, because
/// only a broker with `enableSlaveActingMaster` keeps a list of its group.
pub(super) async fn registered_replicas(
    client: &Client,
    name_servers: &[String],
    identity: &BrokerIdentity,
    own_address: &str,
) -> BTreeSet<String> {
    let answers =
        Lookup::new(client, name_servers, NAME_SERVER_TIMEOUT).replicas(&identity.cluster, &identity.name).await;
    let ReplicaAddresses(mut addresses) = answers.value.unwrap_or_default();
    addresses.remove(own_address);
    addresses
}

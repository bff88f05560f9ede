//! Finds and calls the other replicas of a broker, from which it fetches tables and archived or damaged records.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_remoting::lookup::{Lookup, ReplicaAddresses};
use mqcontainer_remoting::{CallError, Client};

use crate::features::ha::generation::{check_response, stamp_request};

const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// A client for the other replicas, which takes nothing from those of another generation.
#[derive(Clone)]
pub(crate) struct ReplicaClient {
    pub(crate) client: Client,
    pub(crate) generation: Generation,
}

impl ReplicaClient {
    pub(crate) async fn call(
        &self,
        address: &str,
        mut command: Command,
        timeout: Duration,
    ) -> Result<Command, CallError> {
        let code = command.code;
        stamp_request(self.generation, &mut command);
        Ok(check_response(self.generation, code, self.client.call(address, command, timeout).await?))
    }
}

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

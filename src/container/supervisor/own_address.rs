//! Detects that a broker advertises the address of a running replica, as after a `--host` or a file that was copied from
//! another machine. Its registration would replace that replica's, and so remove a healthy master from the routes.
//!
//! Only a response proves the mistake. An address that does not lead to this machine is normal behind a NAT.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_admin::AdminClient;
use mqcontainer_config::{Broker, Role};
use mqcontainer_env::Stream;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::operations::ContainerFields;

use crate::container::shared::Shared;

/// How long a start waits for a connection to its own address. Without a firewall, the refusal is immediate.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the process at the address may take to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between the checks of a running broker whose address has not responded yet.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Who responds at a broker's advertised address.
#[derive(PartialEq)]
enum Occupant {
    ThisProcess,
    /// Another process runs this broker, and advertises the same address.
    Original,
    Unknown,
}

/// Checks a broker that has not opened its ports yet.
///
/// # Errors
/// The reason why the broker must not start.
pub(super) async fn check(shared: &Shared, broker: &Broker) -> Result<(), String> {
    let address = broker.client_endpoint();
    if !needs_check(shared, broker)
        || !matches!(tokio::time::timeout(CONNECT_TIMEOUT, Stream::connect(&address)).await, Ok(Ok(_)))
    {
        return Ok(());
    }
    let occupant = find_occupant(shared, broker).await;
    // From now on, callers in this process must reach the broker itself under this address.
    shared.client.forget(&address, "the check of the broker's address has ended");
    if occupant == Occupant::Original { Err(describe_conflict(shared, broker)) } else { Ok(()) }
}

/// Completes, with the reason to stop, if the original turns up after `broker` has started.
pub(super) async fn conflict(shared: Arc<Shared>, broker: Arc<Broker>) -> String {
    while needs_check(&shared, &broker) {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        match find_occupant(&shared, &broker).await {
            Occupant::ThisProcess => break,
            Occupant::Original => return describe_conflict(&shared, &broker),
            Occupant::Unknown => {}
        }
    }
    std::future::pending().await
}

/// Binding the advertised address already proves the claim. The address of a lone broker may be meant only for outside
/// clients, so it is not contacted.
fn needs_check(shared: &Shared, broker: &Broker) -> bool {
    let ip = broker.addresses.client;
    let binds_address = ip == shared.bind || ip.is_loopback() && shared.bind.is_unspecified();
    let has_replicas = broker.uses_elections() || broker.role == Role::Slave || broker.replication.total > 1;
    !binds_address && (has_replicas || shared.process_status.host_name().is_some())
}

async fn find_occupant(shared: &Shared, broker: &Broker) -> Occupant {
    let admin = AdminClient::over(shared.broker_client(broker), Vec::new(), Arc::clone(&shared.env.clock))
        .with_timeout(QUERY_TIMEOUT);
    let target = mqcontainer_admin::Broker::from_address(&broker.client_endpoint());
    let status = admin.call(&target, Command { code: own::GET_PROCESS_STATUS, ..Command::default() }).await;
    match status.map(|status| ContainerFields::decode(&status.ext).unwrap_or_default().incarnation) {
        Ok(Some(incarnation)) if incarnation == shared.process_status.incarnation() => return Occupant::ThisProcess,
        Ok(Some(_)) => {}
        Ok(None) | Err(_) => return Occupant::Unknown,
    }
    // An outdated DNS record can lead to a replica that has another address of its own.
    let config = admin.broker_config(&target).await.unwrap_or_default();
    let [host_name, _] = broker.host_names();
    let host = host_name.map_or_else(|| broker.addresses.client.to_string(), str::to_owned);
    if config.get("brokerName") == Some(&broker.identity.name) && config.get("brokerIP1") == Some(&host) {
        Occupant::Original
    } else {
        Occupant::Unknown
    }
}

fn describe_conflict(shared: &Shared, broker: &Broker) -> String {
    let remedy = match shared.process_status.host_name() {
        Some(host) => format!("host {host} is already running, so give --host or MQCONTAINER_HOST this machine's name"),
        None => "correct brokerIP1 or listenPort".to_owned(),
    };
    format!(
        "another process serves {} at {}, and this broker would remove it from the routes; {remedy}",
        broker.identity.name,
        broker.client_endpoint()
    )
}

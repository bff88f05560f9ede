//! Startup of one broker: resolves its host names, checks its directories, recovers its store and starts its services.
//!
//! `brokerIP1` and `brokerIP2` may be host names. Clients and slaves are given the names. The IP address, which is
//! stored in every message, is resolved again at each start because the address behind a name can change.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::net::lookup_host;

use crate::broker::{self, PeerChannels, StartedBroker};
use crate::config::{self, Addresses};
use crate::env::{Env, TaskKind};
use crate::store::Progress;

use super::store_dirs::check_empty_store;

/// Starts the broker in a separate task, so that a panic during startup fails the broker and not the task that
/// supervises and restarts it. `owner` is the broker's name in logs, and `other_roots` are the store directories of the
/// container's other brokers.
pub(super) async fn start_broker(
    env: &Env,
    owner: &Arc<str>,
    (config, other_roots): (&Arc<config::Broker>, &Arc<[PathBuf]>),
    progress: &Arc<Progress>,
    links: PeerChannels,
) -> Result<StartedBroker, String> {
    let (config, other_roots, progress, task_env) =
        (Arc::clone(config), Arc::clone(other_roots), Arc::clone(progress), env.clone());
    let task = async move {
        let (checked_config, disk) = (Arc::clone(&config), Arc::clone(&task_env.disk));
        let share = task_env.pool.share(1, 1);
        let checked = share.run(move || check_empty_store(&*disk, &checked_config, &other_roots)).await;
        checked.map_err(|full| full.to_string())?.map_err(|error| error.to_string())?;
        broker::start(config, &task_env, progress, links).await.map_err(|error| error.to_string())
    };
    match env.tasks.spawn(TaskKind::BrokerStart, owner, task).await {
        Ok(Ok(started)) => started,
        Ok(Err(panicked)) => Err(panicked.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the broker's configuration with its host names resolved to their current addresses.
///
/// # Errors
/// Returns a message with the name that could not be resolved. The broker is retried later, as after any failure.
pub(super) async fn resolve_hosts(broker: &Arc<config::Broker>) -> Result<Arc<config::Broker>, String> {
    let Addresses { client, ha } = broker.addresses;
    let [client_name, ha_name] = broker.host_names();
    if client_name.is_none() && ha_name.is_none() {
        return Ok(Arc::clone(broker));
    }
    let client = resolve("brokerIP1", client_name, client).await?;
    let ha = resolve("brokerIP2", ha_name, ha).await?;
    tracing::info!(broker = %broker.identity, %client, %ha, "host names looked up");
    Ok(Arc::new(broker.with_addresses(Addresses { client, ha })))
}

/// Resolves `name`, or returns `configured` if there is none. `key` is the configuration key for error messages.
/// Prefers IPv4, because older clients do not support IPv6.
async fn resolve(key: &str, name: Option<&str>, configured: IpAddr) -> Result<IpAddr, String> {
    let Some(name) = name else { return Ok(configured) };
    let found = lookup_host((name, 0)).await.map_err(|error| format!("{key} = {name} has no address: {error}"))?;
    let addresses = found.map(|address| address.ip());
    addresses.min_by_key(IpAddr::is_ipv6).ok_or_else(|| format!("{key} = {name} has no address"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::Config;

    async fn check(lines: &str, endpoints: [&str; 2], addresses: Result<[&str; 2], &str>) {
        let text = format!("[[broker]]\nbrokerName = \"b\"\nlistenPort = 7000\n{lines}\n");
        let (config, _) =
            Config::load(Path::new("container.toml"), text.as_bytes(), &crate::container::outside()).unwrap();
        let broker = Arc::new(config.brokers[0].clone());
        assert_eq!([broker.client_endpoint(), broker.ha_endpoint()], endpoints);
        match (resolve_hosts(&broker).await, addresses) {
            (Ok(broker), Ok(expected)) => {
                assert_eq!([broker.addresses.client, broker.addresses.ha].map(|ip| ip.to_string()), expected);
                assert_eq!(
                    [broker.client_endpoint(), broker.ha_endpoint()],
                    endpoints,
                    "endpoints keep the host names"
                );
            }
            (Err(error), Err(expected)) => assert!(error.starts_with(expected), "{error}"),
            (found, _) => panic!("{:?}", found.map(|broker| broker.addresses)),
        }
    }

    #[tokio::test]
    async fn endpoints_keep_host_names_and_messages_get_resolved_addresses() {
        check("brokerIP1 = \"10.0.0.1\"", ["10.0.0.1:7000", "10.0.0.1:7001"], Ok(["10.0.0.1"; 2])).await;
        check("brokerIP1 = \"localhost\"", ["localhost:7000", "localhost:7001"], Ok(["127.0.0.1"; 2])).await;
        let two = "brokerIP1 = \"localhost\"\nbrokerIP2 = \"10.0.0.2\"";
        check(two, ["localhost:7000", "10.0.0.2:7001"], Ok(["127.0.0.1", "10.0.0.2"])).await;
        let nowhere = "brokerIP1 = \"nowhere.invalid\"";
        let endpoints = ["nowhere.invalid:7000", "nowhere.invalid:7001"];
        check(nowhere, endpoints, Err("brokerIP1 = nowhere.invalid has no address")).await;
    }
}

//! Startup of one broker: resolves its host names, checks its directories, recovers its store and starts its services.
//!
//! `brokerIP1` and `brokerIP2` may be host names. Clients and slaves are given the names. The IP address, which is
//! stored in every message, is resolved again at each start because the address behind a name can change.

use std::net::IpAddr;
use std::sync::Arc;

use mqcontainer_broker::{PeerChannels, StartedBroker};
use mqcontainer_config::Addresses;
use mqcontainer_env::{Env, Resolver, TaskKind, local_address, with_write_access_hint};
use mqcontainer_store::Progress;

use super::store_dirs::{StoreRoots, check_for_overlooked_store};
use crate::container::process::preflight::file_system_warning;

// A blocking job reaches the I/O pool through a share, which has a scheduling weight and a limit on its jobs. Each job
// in this module gets a share of its own.
const POOL_SHARE_WEIGHT: usize = 1;
const POOL_SHARE_JOBS_MAX: usize = 1;

/// Starts the broker in a separate task, so that a panic during startup fails the broker and not the task that
/// supervises and restarts it. `owner` is the broker's name in logs. `progress` receives the progress of the store's
/// recovery.
pub(super) async fn start_broker(
    env: &Env,
    owner: &Arc<str>,
    (config, roots): (&Arc<mqcontainer_config::Broker>, &Arc<StoreRoots>),
    progress: &Arc<Progress>,
    peer_channels: PeerChannels,
) -> Result<StartedBroker, String> {
    let (config, roots, progress, task_env) =
        (Arc::clone(config), Arc::clone(roots), Arc::clone(progress), env.clone());
    let task = async move {
        let (job_config, disk, now) = (Arc::clone(&config), Arc::clone(&task_env.disk), task_env.clock.monotonic());
        // Check that the broker's messages are not in some unused directory, which suggests a wrong store path.
        let pool_share = task_env.pool.create_share(POOL_SHARE_WEIGHT, POOL_SHARE_JOBS_MAX);
        let check_result = pool_share.run(move || check_for_overlooked_store(&*disk, &job_config, &roots, now)).await;
        check_result.map_err(|pool_full| pool_full.to_string())?.map_err(|error| error.to_string())?;
        warn_about_file_system(&task_env, Arc::clone(&config)).await;
        let started = mqcontainer_broker::start(Arc::clone(&config), &task_env, progress, peer_channels).await;
        match started.map_err(|error| error.to_string()) {
            Ok(started) => Ok(started),
            Err(error) => Err(explain_failure(&task_env, &config, error).await),
        }
    };
    match env.tasks.spawn(TaskKind::BrokerStart, owner, task).await {
        Ok(Ok(started)) => started,
        Ok(Err(panicked)) => Err(panicked.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

async fn warn_about_file_system(env: &Env, config: Arc<mqcontainer_config::Broker>) {
    let pool_share = env.pool.create_share(POOL_SHARE_WEIGHT, POOL_SHARE_JOBS_MAX);
    if let Ok(Some(warning)) = pool_share.run(move || file_system_warning(&config)).await {
        tracing::warn!("{warning}");
    }
}

/// If the store's directories are not writable, appends advice on how to fix that to the startup error.
async fn explain_failure(env: &Env, config: &Arc<mqcontainer_config::Broker>, error: String) -> String {
    let (config, reason) = (Arc::clone(config), error.clone());
    let explain = move || with_write_access_hint(reason, &[&config.store.root, &config.store.commit_log]);
    env.pool.create_share(POOL_SHARE_WEIGHT, POOL_SHARE_JOBS_MAX).run(explain).await.unwrap_or(error)
}

/// Returns the broker's configuration with its host names resolved to their current addresses. `bind` is the address
/// on which the broker listens.
///
/// A name that does not resolve does not prevent the start. A pod's name may resolve only once the pod is ready, and a
/// name for outside clients may never resolve on this machine.
pub(super) async fn resolve_hosts(
    broker: &Arc<mqcontainer_config::Broker>,
    bind: IpAddr,
) -> Arc<mqcontainer_config::Broker> {
    let Addresses { client, ha } = broker.addresses;
    let [client_name, ha_name] = broker.host_names();
    if client_name.is_none() && ha_name.is_none() {
        return Arc::clone(broker);
    }
    let client = resolve("brokerIP1", client_name, [client, bind]).await;
    let ha = if ha_name.is_some() && ha_name == client_name {
        client
    } else {
        resolve("brokerIP2", ha_name, [ha, bind]).await
    };
    tracing::info!(broker = %broker.identity, %client, %ha, "host names looked up");
    Arc::new(broker.with_addresses(Addresses { client, ha }))
}

/// Resolves the host `name`, which is the value of the configuration key `key`. It prefers IPv4, because older clients
/// do not support IPv6. If there is no name or it does not resolve, returns the first of `fallbacks` that is not a
/// wildcard, or else the machine's own address.
async fn resolve(key: &str, name: Option<&str>, fallbacks: [IpAddr; 2]) -> IpAddr {
    let fallback = || fallbacks.into_iter().find(|ip| !ip.is_unspecified()).unwrap_or_else(local_address);
    let Some(name) = name else { return fallback() };
    let addresses =
        Resolver::system().resolve(&format!("{name}:0")).await.into_iter().flatten().map(|address| address.ip());
    addresses.min_by_key(IpAddr::is_ipv6).unwrap_or_else(|| {
        let ip = fallback();
        tracing::warn!(
            "{key} = {name} has no address here yet; the name is advertised anyway and {ip} is used internally. If \
             clients cannot connect, check the name"
        );
        ip
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use mqcontainer_config::Config;

    /// Loads a broker with these TOML `lines` and the bind address 10.0.0.9, and resolves its host names. `endpoints`
    /// and `addresses` are the expected results, each for clients and for slaves.
    async fn check(lines: &str, endpoints: [&str; 2], addresses: [&str; 2]) {
        let text = format!("[[broker]]\nbrokerName = \"b\"\nlistenPort = 7000\n{lines}\n");
        let (config, _) =
            Config::load(Path::new("container.toml"), text.as_bytes(), &crate::container::host_env()).unwrap();
        let broker = resolve_hosts(&Arc::new(config.brokers[0].clone()), [10, 0, 0, 9].into()).await;
        assert_eq!([broker.addresses.client, broker.addresses.ha].map(|ip| ip.to_string()), addresses);
        assert_eq!([broker.client_endpoint(), broker.ha_endpoint()], endpoints, "endpoints keep the host names");
    }

    #[tokio::test]
    async fn endpoints_keep_host_names_and_messages_get_resolved_addresses() {
        check("brokerIP1 = \"10.0.0.1\"", ["10.0.0.1:7000", "10.0.0.1:7001"], ["10.0.0.1"; 2]).await;
        check("brokerIP1 = \"localhost\"", ["localhost:7000", "localhost:7001"], ["127.0.0.1"; 2]).await;
        let name_and_ip = "brokerIP1 = \"localhost\"\nbrokerIP2 = \"10.0.0.2\"";
        check(name_and_ip, ["localhost:7000", "10.0.0.2:7001"], ["127.0.0.1", "10.0.0.2"]).await;
        let unresolvable = "brokerIP1 = \"nowhere.invalid\"";
        check(unresolvable, ["nowhere.invalid:7000", "nowhere.invalid:7001"], ["10.0.0.9"; 2]).await;
    }
}

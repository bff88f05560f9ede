//! Offers the local address of the HA port to slaves, and asks a master for its own (`replication/link/fallback.rs`).

use std::time::Duration;

use futures_util::FutureExt;
use mqcontainer_config::Broker;
use mqcontainer_env::{Env, local_address};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::broker_admin::EpochCacheResponse;
use mqcontainer_protocol::headers::ha_fallback::HaFallbackFields;
use mqcontainer_remoting::Client;
use mqcontainer_replication::link::fallback::{Fallback, FallbackQuery};
use mqcontainer_replication::link::tcp::Listener;
use tokio::sync::watch;

use crate::features::ha::upstream::MasterAddresses;

/// The timeout is short, because the query delays the next attempt to reach a master that is down.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the local address of the HA port, unless it is the advertised one or the operator has chosen another.
pub(super) fn offer(config: &Broker, listener: &Listener, env: &Env) -> Option<Fallback> {
    let Listener::Port(port) = listener else { return None };
    let mut address = port.local_addr().ok().filter(|_| !config.has_explicit_ha_host())?;
    if address.ip().is_unspecified() {
        address.set_ip(local_address());
    }
    (address.to_string() != config.ha_endpoint()).then(|| Fallback { address, listener_id: env.entropy.next_u64() })
}

/// Returns the query that asks the current `upstream` for its offer.
pub(super) fn query(client: Client, upstream: watch::Receiver<MasterAddresses>) -> FallbackQuery {
    Box::new(move |ha_address| {
        let master = upstream.borrow().address.clone();
        fetch(client.clone(), master, ha_address).boxed()
    })
}

async fn fetch(client: Client, master: Option<String>, ha_address: String) -> Option<Fallback> {
    let command = Command { code: request::GET_BROKER_EPOCH_CACHE, ..Command::default() };
    let response = client.call(&master?, command, QUERY_TIMEOUT).await.ok()?;
    // The master may have changed, or `haMasterAddress` may prescribe another way to it.
    if EpochCacheResponse::decode(&response.ext).ok()?.ha_server_address != Some(ha_address.as_str()) {
        return None;
    }
    let offer = HaFallbackFields::decode(&response.ext).ok()?;
    Some(Fallback { address: offer.address.parse().ok()?, listener_id: offer.listener_id.cast_unsigned() })
}

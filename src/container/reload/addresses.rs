//! Finds the changes that replace an address that accepts connections with one that does not.

use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_config::{Broker, KeyChange, Peer};
use mqcontainer_env::Stream;
use mqcontainer_protocol::host_port::HostPort;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Addresses that a key loses, and those that it gets instead.
struct Replacement {
    key: &'static str,
    old: Vec<String>,
    new: Vec<String>,
}

/// Returns the risks of `changes`. `running` is the broker that they apply to, if there is one.
pub(super) async fn risks(changes: &[KeyChange], running: Option<&Broker>) -> Vec<String> {
    let replacements = Vec::from_iter(changes.iter().flat_map(|change| replacements(change, running)));
    join_all(replacements.iter().map(risk)).await.into_iter().flatten().collect()
}

/// A broker does not listen on a new port yet, so a new host of its own is tried with the old port.
fn replacements(change: &KeyChange, running: Option<&Broker>) -> Vec<Replacement> {
    let key = change.key;
    let single = |old: String, new: String| Replacement { key, old: vec![old], new: vec![new] };
    let own = |old: String, host: &str| {
        let port = HostPort::split(&old).port_text.unwrap_or_default();
        let host = HostPort::without_port(host).host();
        let new = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        single(old, new)
    };
    match (key, running) {
        ("namesrvAddr" | "controllerAddr" | "haMasterAddress", _) => {
            vec![Replacement { key, old: only_in(&change.from, &change.to), new: only_in(&change.to, &change.from) }]
        }
        ("brokerIP1", Some(broker)) => vec![own(broker.client_endpoint(), &change.to)],
        ("brokerIP2", Some(broker)) => vec![own(broker.ha_endpoint(), &change.to)],
        ("dLegerPeers" | "controllerDLegerPeers", _) => {
            let me = running.and_then(|broker| broker.dledger.as_ref()).map(|group| group.me);
            let moved = |new: Peer| {
                let old = change.from.split(';').filter_map(Peer::parse).find(|old| old.member == new.member)?;
                let host = HostPort::split(&new.address).host_text;
                Some(if Some(new.member) == me {
                    own(old.address, host)
                } else {
                    single(old.address, new.address.clone())
                })
            };
            change.to.split(';').filter_map(Peer::parse).filter_map(moved).collect()
        }
        _ => Vec::new(),
    }
}

fn only_in(list: &str, other: &str) -> Vec<String> {
    let items = list.split(';').filter(|item| !item.is_empty() && other.split(';').all(|it| it != *item));
    items.map(str::to_owned).collect()
}

async fn risk(replacement: &Replacement) -> Option<String> {
    let Replacement { key, old, new } = replacement;
    if old == new || old.is_empty() || new.is_empty() {
        return None;
    }
    let (old_results, new_results) = tokio::join!(try_each(old), try_each(new));
    let working = &old[old_results.iter().position(|works| *works)?];
    let failing = &new[new_results.iter().position(|works| !works)?];
    Some(format!("{key} replaces {working}, which works, with {failing}, to which connections fail"))
}

/// Returns whether each address accepts connections.
pub(super) async fn try_each(addresses: &[String]) -> Vec<bool> {
    let attempts = Vec::from_iter(addresses.iter().map(|address| accepts_connections(address)));
    join_all(attempts).await
}

async fn accepts_connections(address: &str) -> bool {
    matches!(tokio::time::timeout(CONNECT_TIMEOUT, Stream::connect(address)).await, Ok(Ok(_)))
}

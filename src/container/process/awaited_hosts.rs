//! Names the hosts that a starting container waits for. The brokers and the Controller know only that they lack a
//! leader or a master, so this tries the addresses of their peers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_config::{Config, Role};
use mqcontainer_env::{Stream, TaskKind};
use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_store::Phase;
use tokio::sync::watch;

use crate::container::controller::Controller;
use crate::container::{CONTAINER_OWNER, Container, State, Supervisor};

/// The pause before each round of connection attempts. Hosts that start together are up before the first.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a channel with a line about the awaited hosts, if there are any. It is updated until the start is complete.
pub(super) fn watch(container: &Container, config: &Config) -> watch::Receiver<Option<String>> {
    let (sender, receiver) = watch::channel(None);
    let start = Start {
        supervisor: container.supervisor.clone(),
        controller: container.controller.as_ref().map(|(controller, _)| controller.clone()),
        controller_peers: config.controller.iter().flat_map(|it| &it.peers).map(|it| it.address.clone()).collect(),
    };
    let (tasks, hosts) = (container.tasks.clone(), config.listed_hosts.clone());
    drop(container.tasks.spawn(TaskKind::Outgoing, &CONTAINER_OWNER.into(), async move {
        let rounds = async {
            loop {
                tokio::time::sleep(PROBE_INTERVAL).await;
                let Some(mut peers) = start.awaited_peers() else { break };
                let standbys = Vec::from_iter(hosts.iter().filter(|host| host.is_standby).map(|host| &*host.address));
                peers.retain(|peer| !standbys.contains(&HostPort::split(peer).host_text));
                let unreachable = join_all(peers.into_iter().map(if_unreachable)).await;
                sender.send_replace(describe(unreachable.iter().flatten(), &hosts));
            }
        };
        tokio::select! {
            () = tasks.cancelled() => {}
            () = rounds => {}
        }
        sender.send_replace(None);
    }));
    receiver
}

struct Start {
    supervisor: Supervisor,
    controller: Option<Controller>,
    controller_peers: Vec<String>,
}

impl Start {
    /// Returns the addresses of the peers of all waiting servers, or `None` if the start is complete.
    fn awaited_peers(&self) -> Option<BTreeSet<String>> {
        let brokers = self.supervisor.brokers();
        let has_waiting_founder = self.supervisor.has_waiting_founder();
        let mut peers = BTreeSet::new();
        for broker in &brokers {
            let Some(config) = self.supervisor.last_config(&broker.identity) else { continue };
            // A configured master with a new store asks its slaves before it opens the store.
            let is_configured_master = !config.uses_elections() && config.role != Role::Slave;
            let is_waiting = match &broker.state {
                State::Starting { progress } => is_configured_master && matches!(progress.phase(), Phase::Waiting),
                State::Failed { .. } => is_configured_master && has_waiting_founder,
                state => state.is_joining(),
            };
            if is_waiting {
                peers.extend(config.named_servers());
                peers.extend(config.listed_replicas.iter().cloned());
            }
        }
        if self.controller.as_ref().is_some_and(|controller| controller.handle.status().raft.leader.is_none()) {
            peers.extend(self.controller_peers.iter().cloned());
        }
        let is_complete = peers.is_empty() && brokers.iter().all(|broker| broker.state.is_settled());
        (!is_complete).then_some(peers)
    }
}

/// This avoids the container's client, whose backoff after a failure would delay the brokers' own requests.
async fn if_unreachable(address: String) -> Option<String> {
    let result = tokio::time::timeout(CONNECT_TIMEOUT, Stream::connect(address.clone())).await;
    (!matches!(result, Ok(Ok(_)))).then_some(address)
}

/// Names each host once, with one of its `unreachable` addresses. Without a cluster file, hosts have only addresses.
fn describe<'a>(unreachable: impl Iterator<Item = &'a String>, hosts: &[ListedHost]) -> Option<String> {
    let mut labels = BTreeMap::new();
    for address in unreachable {
        let machine = HostPort::split(address).host_text;
        labels.entry(machine).or_insert_with(|| match hosts.iter().find(|host| host.address == machine) {
            Some(host) => format!("host {} ({address})", host.name),
            None => address.clone(),
        });
    }
    let labels = Vec::from_iter(labels.into_values());
    (!labels.is_empty()).then(|| format!("waiting for {}, which cannot be reached", labels.join(", ")))
}

//! The task that probes the other servers, and passes each verdict on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use mqcontainer_broker::ReplicaRole;
use mqcontainer_config::{Broker, Config, Role};
use mqcontainer_env::TaskKind;
use mqcontainer_observe::catalogue as series;
use mqcontainer_observe::exposition::to_sample;
use mqcontainer_observe::recorder::ProcessMetrics;
use mqcontainer_protocol::body::route::ExtendedClusterInfo;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_proxy::{Proxy, ProxyReachability};
use mqcontainer_remoting::Client;
use mqcontainer_remoting::lookup::Answer;
use tokio::time::MissedTickBehavior;

use super::observations::{Listing, Observations, Outcome, ServerKind, ThisHost};
use super::verdict::{Standing, Verdict};
use crate::container::shared::Shared;
use crate::container::supervisor::status::State;
use crate::container::{BrokerStatus, CONTAINER_OWNER, Supervisor};

const ROUND: Duration = Duration::from_secs(1);

/// A probe may outlast its round, so that a slow server is not taken for a silent one.
const PROBE_TIMEOUT: Duration = Duration::from_millis(2_750);

/// The pause before a refused attempt is repeated. It is short, so that no report outlasts a server's restart.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Starts the probes, if the container is one of several hosts. They run until it stops.
pub(crate) fn start(
    shared: &Arc<Shared>,
    supervisor: &Supervisor,
    config: &Arc<Config>,
    proxy: Option<&Proxy>,
    metrics: &ProcessMetrics,
) {
    if !is_monitored(config) {
        return;
    }
    *shared.process_status.reachability.verdict.lock() = Arc::new(Verdict { is_undecided: true, ..Verdict::default() });
    let (env, security) = (&shared.env, &config.security);
    let owner: Arc<str> = CONTAINER_OWNER.into();
    // The probes have their own connections, because they close those that fail.
    let client = Client::new(&owner, shared.port_table.transport(), Arc::clone(&env.clock), &env.tasks, None);
    let access = config.brokers.first().map(|it| &it.access).or(config.proxy.as_ref().map(|it| &it.access));
    let (for_brokers, for_name_servers) = match access {
        Some(access) => {
            (security.credentials_for_brokers(access), security.credentials_for_namesrv_and_controller(access))
        }
        None => (security.credentials.clone(), security.credentials.clone()),
    };
    let monitor = Monitor {
        shared: Arc::clone(shared),
        supervisor: supervisor.clone(),
        config: Arc::clone(config),
        broker_client: client.with_credentials(for_brokers),
        name_server_client: client.with_credentials(for_name_servers),
        proxy: proxy.map(Proxy::reachability),
        metrics: metrics.clone(),
    };
    drop(env.tasks.spawn(TaskKind::Outgoing, &owner, async move {
        tokio::select! {
            () = monitor.shared.env.tasks.cancelled() => {}
            () = monitor.run() => {}
        }
    }));
}

/// Without a cluster file, only the layout that one would describe counts, as the Helm chart writes it. Other containers
/// may have no peer that could take their clients.
pub(super) fn is_monitored(config: &Config) -> bool {
    let name_server_hosts = config.container.namesrv_addrs.iter().map(|address| HostPort::split(address).host_text);
    // A standby has no clients to turn away.
    config.cluster_host.is_some() && !config.is_standby_host()
        || (config.proxy.is_some() || config.namesrv.is_some())
            && config.brokers.iter().any(Broker::uses_elections)
            && BTreeSet::from_iter(name_server_hosts).len() > 1
}

struct Monitor {
    shared: Arc<Shared>,
    supervisor: Supervisor,
    config: Arc<Config>,
    broker_client: Client,
    name_server_client: Client,
    proxy: Option<ProxyReachability>,
    metrics: ProcessMetrics,
}

impl Monitor {
    async fn run(&self) {
        let mut observations = Observations::default();
        let mut probes = FuturesUnordered::new();
        let mut rounds = tokio::time::interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let completed: Option<(String, Outcome)> = tokio::select! {
                biased;
                Some(completed) = probes.next() => Some(completed),
                _ = rounds.tick() => None,
            };
            if let Some((address, outcome)) = completed {
                if !observations.record(&address, outcome) {
                    continue;
                }
            } else {
                for (address, kind) in observations.begin_round(self.this_host()) {
                    probes.push(self.probe(address, kind));
                }
            }
            self.publish(observations.verdict());
        }
    }

    fn this_host(&self) -> ThisHost {
        let Shared { process_status, registrar, security, .. } = &*self.shared;
        let of_proxy = self.config.proxy.as_ref().map(|proxy| &proxy.namesrv_addrs);
        let mut this_host = ThisHost {
            name: process_status.host_name(),
            listing: Listing::new(process_status.listed_hosts()),
            name_servers: of_proxy.filter(|list| !list.is_empty()).cloned().unwrap_or_else(|| registrar.addresses()),
            name_server_port: self.config.namesrv.as_ref().map(|namesrv| namesrv.port),
            has_proxy: self.proxy.is_some(),
            // Anybody can register an address at an open NameServer, and could then reuse the probe's signature.
            trusts_routes: security.namesrv.requires_credentials || self.broker_client.access_key().is_none(),
            ..ThisHost::default()
        };
        let brokers = self.supervisor.brokers();
        this_host.awaits_operator = !brokers.is_empty()
            && brokers.iter().all(|broker| matches!(broker.state, State::Failed { restart_at: None, .. }))
            && self.config.brokers.iter().all(Broker::uses_elections);
        for broker in brokers {
            if let Some(config) = self.supervisor.last_config(&broker.identity).filter(|_| broker.state.is_ready()) {
                let is_configured_slave = config.role == Role::Slave && !config.uses_elections();
                this_host.has_working_master |=
                    is_working_master(&broker) || is_configured_slave && config.group.acting_master;
                this_host.has_readable_slave |= is_configured_slave && config.requests.slave_read;
            }
            this_host.has_readable_replica |=
                self.supervisor.last_config(&broker.identity).is_some_and(|config| config.requests.slave_read);
            this_host.brokers.insert(broker.endpoint);
        }
        this_host
    }

    /// Both requests change nothing, are left out of audit logs, and are known to Java.
    async fn probe(&self, address: String, kind: ServerKind) -> (String, Outcome) {
        let (client, code) = match kind {
            ServerKind::NameServer => (&self.name_server_client, request::GET_BROKER_CLUSTER_INFO),
            ServerKind::Broker => (&self.broker_client, request::EXCHANGE_BROKER_HA_INFO),
        };
        let clock = &self.shared.env.clock;
        let started_at = clock.monotonic();
        let outcome = loop {
            let attempted_at = clock.monotonic();
            let result = client.call(&address, Command { code, ..Command::default() }, PROBE_TIMEOUT).await;
            if let Ok(response) = result {
                break outcome_of(kind, response);
            }
            // The next attempt must wait neither for the client's backoff nor for TCP's.
            client.forget(&address, "the server does not respond");
            if clock.monotonic() >= attempted_at + ROUND {
                break Outcome::TimedOut;
            }
            if clock.monotonic() >= started_at + ROUND {
                break Outcome::Refused;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        (address, outcome)
    }

    fn publish(&self, verdict: Verdict) {
        let report = &verdict.report;
        for (family, count) in [
            (&series::HOST_CUT_OFF, usize::from(report.is_cut_off)),
            (&series::UNREACHABLE_HOSTS, report.unreachable_hosts.len()),
            (&series::UNREACHABLE_MASTERS, report.unreachable_masters.len()),
            (&series::UNLISTED_MASTERS, report.unlisted_masters.len()),
        ] {
            self.metrics.gauge(family, &[]).set(to_sample(count as u64));
        }
        // The probe for load balancers changes last, so that it never invites clients that would be turned away.
        if let Some(proxy) = &self.proxy {
            proxy.set_silent_brokers(&verdict.silent_brokers);
            proxy.set_slow_brokers(&verdict.slow_brokers);
            proxy.set_cut_off(verdict.standing != Standing::Serving || verdict.has_nothing_to_serve);
        }
        let reachability = &self.shared.process_status.reachability;
        reachability
            .route_clients
            .lock()
            .set_turned_away(verdict.turns_route_clients_away, self.shared.env.clock.monotonic());
        reachability.is_name_server_closed.send_replace(verdict.closes_name_server);
        log_changes(&reachability.verdict(), &verdict);
        *reachability.verdict.lock() = Arc::new(verdict);
    }
}

/// A DLedger leader without a majority steps down, and a master in Controller mode is fenced when its lease expires.
fn is_working_master(broker: &BrokerStatus) -> bool {
    broker.id_for_clients() == BrokerId::MASTER
        && broker.controller_mode_status().is_none_or(|replica| replica.role == ReplicaRole::Master)
}

pub(super) fn outcome_of(kind: ServerKind, reply: Command) -> Outcome {
    match (reply.code, kind) {
        (response::SUCCESS, ServerKind::NameServer) => Outcome::Responded(ExtendedClusterInfo::decode(reply).ok()),
        _ => Outcome::Responded(None),
    }
}

fn log_changes(before: &Verdict, after: &Verdict) {
    match (before.standing == Standing::CutOff, after.standing == Standing::CutOff) {
        (false, true) => tracing::warn!(
            "this host is cut off: it reaches no other host and no master, so it turns clients away; start the \
             other hosts, or check the network"
        ),
        (true, false) => tracing::info!("this host is no longer cut off, and serves clients again"),
        _ => {}
    }
    if after.closes_name_server && !before.closes_name_server {
        tracing::warn!("the NameServer refuses other machines until another host responds; run commands on this host");
    }
    for (broker, address) in &after.report.unreachable_masters {
        if before.report.unreachable_masters.get(broker) != Some(address) {
            tracing::warn!(%broker, %address, "the Proxy cannot reach this master; check its host and the network");
        }
    }
    for (broker, address) in &after.report.unlisted_masters {
        if before.report.unlisted_masters.get(broker) != Some(address) {
            tracing::warn!(%broker, %address, "only other NameServers list this master; check the network from its host");
        }
    }
}

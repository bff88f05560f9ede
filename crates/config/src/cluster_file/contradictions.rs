//! Values that suit each host alone, but not the hosts together. They typically remain when the file of one container
//! becomes a cluster file. All are warnings, because port forwarding can make almost any address work.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mqcontainer_protocol::host_port::HostPort;

use super::ClusterFile;
use super::hosts::{self, Host};
use crate::checked::{Broker, Config, Peer};
use crate::controller::PEERS_KEY;
use crate::error::{Error, SourceLocation};
use crate::host_env::HostEnv;
use crate::main_file::MainFile;
use crate::reachability::may_listen_on;
use crate::rules::first_shared_port;
use crate::values::{Value, Values};
use crate::variables;

const BIND_KEY: &str = "bindAddress";
const ADVERTISED_KEYS: [&str; 2] = ["brokerIP1", "brokerIP2"];
/// Keys with the addresses of servers that all hosts must reach.
const SERVER_KEYS: [&str; 5] = ["namesrvAddr", "controllerAddr", "haMasterAddress", "dLegerPeers", PEERS_KEY];
/// Keys on which the replicas of a broker must agree.
const GROUP_KEYS: [&str; 4] = ["brokerClusterName", "dLegerGroup", "dLegerPeers", "mappedFileSizeCommitLog"];
const PATH_KEYS: [&str; 4] = ["storePathRootDir", "storePathCommitLog", "controllerStorePath", "kvConfigPath"];

const PER_HOST: &str = "remove the key, or set it for each host with on.HOST";

#[derive(Clone, Copy)]
struct LoadedHost<'a> {
    host: &'a Host,
    config: &'a Config,
}

impl<'a> LoadedHost<'a> {
    /// Returns the tables of the servers that the others reach at the host's address.
    fn servers(self) -> impl Iterator<Item = &'a Values> {
        let Config { container, namesrv, controller, .. } = self.config;
        let optional = namesrv.iter().map(|it| &it.values).chain(controller.iter().map(|it| &it.values));
        optional.chain([&container.values])
    }

    /// Returns the values of those `keys` that are written in the file or derived from it.
    fn settings(self, keys: &'a [&'static str]) -> impl Iterator<Item = Setting<'a>> {
        let Config { proxy, http, brokers, .. } = self.config;
        let others = proxy.iter().map(|it| &it.values).chain(http.iter().map(|it| &it.values));
        let tables = self.servers().chain(others).chain(brokers.iter().map(|it| &it.values));
        tables.flat_map(move |table| {
            keys.iter().filter_map(move |key| {
                let entry = table.entries.get(key)?;
                Some(Setting { key, value: &entry.value, location: entry.location.as_ref()? })
            })
        })
    }
}

struct Setting<'a> {
    key: &'static str,
    value: &'a Value,
    location: &'a SourceLocation,
}

impl Setting<'_> {
    /// Returns the names or IP addresses in the value, without ports and member ids.
    fn machines(&self) -> Vec<String> {
        let machine = |item: &str| match self.key {
            "dLegerPeers" | PEERS_KEY => Some(HostPort::split(&Peer::parse(item)?.address).host().to_owned()),
            _ if item.parse::<IpAddr>().is_ok() => Some(item.to_owned()),
            _ => Some(HostPort::split(item).host().to_owned()),
        };
        self.value.to_string().split(';').filter_map(machine).collect()
    }
}

fn is_loopback(machine: &str) -> bool {
    machine.parse().map_or(machine == "localhost", |ip: IpAddr| ip.is_loopback())
}

struct Review<'a> {
    hosts: &'a [Host],
    main_file: &'a MainFile,
    host_env: &'a HostEnv,
    /// One line usually affects many hosts and brokers, so only its first warning is kept.
    warnings: BTreeMap<SourceLocation, String>,
}

impl ClusterFile {
    /// Returns warnings about values that contradict other hosts. `configs` are those of the hosts that were loaded.
    pub fn contradictions(&self, configs: &[Config], main_file: &MainFile, host_env: &HostEnv) -> Vec<String> {
        let loaded = Vec::from_iter(configs.iter().filter_map(|config| {
            Some(LoadedHost { host: hosts::find(&self.hosts, &config.cluster_host.as_ref()?.name).ok()?, config })
        }));
        let mut review = Review { hosts: &self.hosts, main_file, host_env, warnings: BTreeMap::new() };
        for (index, one) in loaded.iter().copied().enumerate() {
            review.check_loopback(one);
            review.check_own_addresses(one);
            for earlier in loaded[..index].iter().copied() {
                review.check_brokers(earlier, one);
                if earlier.host.is_loopback() && one.host.is_loopback() {
                    review.check_shared_machine(earlier, one);
                }
            }
        }
        loaded.iter().for_each(|one| review.check_namesrvs(*one, self.namesrvs.len()));
        review.warnings.iter().map(|(location, text)| format!("{location}: {text}")).collect()
    }
}

impl Review<'_> {
    /// Skips a value from the environment, because each host has its own.
    fn warn(&mut self, location: &SourceLocation, text: String) {
        if !self.warnings.contains_key(location) && !variables::is_used_at(location, self.main_file, self.host_env) {
            self.warnings.insert(location.clone(), text);
        }
    }

    fn check_loopback(&mut self, one: LoadedHost<'_>) {
        let is_remote = |host: &&Host| !is_loopback(&host.address);
        let Some(remote) = self.hosts.iter().filter(is_remote).find(|host| *host != one.host) else { return };
        let Host { name, address, location, .. } = one.host;
        if is_loopback(address) {
            let remote = &remote.name;
            return self
                .warn(location, format!("host {remote} cannot reach host {name} at {address}; list its real address"));
        }
        // An address that was derived from another host has its warning there.
        let hosts = self.hosts;
        let is_wrong = |machine: &String| is_loopback(machine) && hosts.iter().all(|host| host.address != *machine);
        for setting in one.settings(&ADVERTISED_KEYS).chain(one.settings(&SERVER_KEYS)) {
            if let Some(machine) = setting.machines().into_iter().find(is_wrong) {
                let key = setting.key;
                let text = format!("{key}: {machine} leads each host to itself; remove the key, or use a real address");
                self.warn(setting.location, text);
            }
        }
    }

    fn check_own_addresses(&mut self, one: LoadedHost<'_>) {
        let Host { name, address, .. } = one.host;
        // Hosts that share a machine can listen on each other's addresses.
        let bind_keys: &[&str] = if is_loopback(address) { &[] } else { &[BIND_KEY, "listen"] };
        for setting in one.settings(&ADVERTISED_KEYS).chain(one.settings(bind_keys)) {
            let machines = setting.machines();
            if let Some(owner) = self.hosts.iter().find(|host| *host != one.host && machines.contains(&host.address)) {
                let text = format!("{}: host {name} uses the address of host {}; {PER_HOST}", setting.key, owner.name);
                self.warn(setting.location, text);
            }
        }
        for table in one.servers().filter(|table| table.is_set(BIND_KEY)) {
            let bind = table.ip(BIND_KEY);
            if one.host.ip().is_some_and(|ip| !may_listen_on(bind, ip)) {
                let text =
                    format!("{BIND_KEY}: host {name} is listed at {address}, but listens only on {bind}; {PER_HOST}");
                self.warn(&table.location(BIND_KEY), text);
            }
        }
    }

    fn check_namesrvs(&mut self, one: LoadedHost<'_>, placed: usize) {
        let container = &one.config.container;
        let listed = container.namesrv_addrs.len();
        // A DNS name may stand for several NameServers.
        let has_only_ips = container.namesrv_addrs.iter().all(|address| HostPort::split(address).ip().is_some());
        if listed < placed && has_only_ips && !one.config.brokers.is_empty() {
            let text = format!(
                "namesrvAddr: host {} registers with {listed} of the {placed} NameServers, so clients of the others \
                 miss its brokers; remove the key",
                one.host.name
            );
            self.warn(&container.values.location("namesrvAddr"), text);
        }
    }

    fn check_brokers(&mut self, one: LoadedHost<'_>, other: LoadedHost<'_>) {
        let both = format!("the hosts {} and {}", one.host.name, other.host.name);
        // Only brokers with the same name or endpoint can contradict each other.
        let marks = |broker: &Broker| [broker.identity.name.clone(), broker.client_endpoint(), broker.ha_endpoint()];
        let mut indexes_by_mark: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, broker) in other.config.brokers.iter().enumerate() {
            for mark in marks(broker) {
                indexes_by_mark.entry(mark).or_default().push(index);
            }
        }
        for first in &one.config.brokers {
            let related: BTreeSet<usize> =
                marks(first).iter().filter_map(|mark| indexes_by_mark.get(mark)).flatten().copied().collect();
            for second in related.into_iter().map(|index| &other.config.brokers[index]) {
                for (key, endpoint) in ADVERTISED_KEYS.into_iter().zip([Broker::client_endpoint, Broker::ha_endpoint]) {
                    if second.values.is_set(key) && endpoint(first) == endpoint(second) {
                        let text = format!("{key}: {both} both advertise {}; {PER_HOST}", endpoint(first));
                        self.warn(&second.values.location(key), text);
                    }
                }
                let name = &first.identity.name;
                for key in
                    GROUP_KEYS.into_iter().filter(|key| *name == second.identity.name && differ(first, second, key))
                {
                    let text = format!("{key}: {both} have different values for {name}; give all replicas the same");
                    self.warn(&first.values.location(key).max(second.values.location(key)), text);
                }
            }
        }
    }

    fn check_shared_machine(&mut self, one: LoadedHost<'_>, other: LoadedHost<'_>) {
        let both = format!("the hosts {} and {} share a machine", one.host.name, other.host.name);
        let used_paths = BTreeSet::from_iter(one.settings(&PATH_KEYS).filter_map(|setting| match setting.value {
            Value::Path(path) => Some(path),
            _ => None,
        }));
        for Setting { key, value, location } in other.settings(&PATH_KEYS) {
            // Each host may have a working directory of its own.
            if matches!(value, Value::Path(path) if path.is_absolute() && used_paths.contains(path)) {
                self.warn(location, format!("{key}: {both}, and both use {value}; put ${{host}} into the path"));
            }
        }
        if let Some(Error::PortCollision { place, port, owner, .. }) = first_shared_port(one.config, other.config)
            && !other
                .settings(&[BIND_KEY])
                .any(|bind| variables::is_used_at(bind.location, self.main_file, self.host_env))
        {
            self.warn(&place, format!("{owner}: {both}, and both open port {port}; give each its own address or port"));
        }
    }
}

/// Compares a key of two brokers, regardless of the order of a list.
fn differ(one: &Broker, other: &Broker, key: &str) -> bool {
    match [one, other].map(|broker| broker.values.entries.get(key).map(|entry| &entry.value)) {
        [Some(Value::List(one, _)), Some(Value::List(other, _))] => {
            one.len() != other.len() || one.iter().any(|item| !other.contains(item))
        }
        [one, other] => one != other,
    }
}

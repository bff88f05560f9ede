//! Run-time changes of the addresses that a broker advertises and of the NameServers with which it registers.
//!
//! As in Java, a new `brokerIP1` or `listenPort` changes only what the broker registers. Its sockets stay open. A
//! broker is *standalone* if the process was started with that broker's own `.conf` file.

use std::collections::BTreeMap;
use std::path::Path;

use super::checked::{Broker, Config};
use super::error::{Error, Errors};
use super::properties::read_properties;
use super::rules::{normalize_path, process_port_numbers};
use super::update::Change;

/// The configuration keys that set an address or port for requests or replication.
pub(super) const ADDRESS_KEYS: [&str; 9] = [
    "brokerIP1",
    "brokerIP2",
    "listenPort",
    "haListenPort",
    "networks.addresses",
    "namesrvAddr",
    "controllerAddr",
    "haMasterAddress",
    "dLegerPeers",
];

/// Returns whether `text`, the properties of a configuration update request, sets one of the `ADDRESS_KEYS`. A key
/// counts even if it repeats the current value, because another request may change that value before this request is
/// applied.
pub fn contains_address_key(text: &str) -> bool {
    let request = read_properties(&Path::new("request").into(), text).entries;
    request.iter().any(|entry| ADDRESS_KEYS.contains(&&*entry.key))
}

/// What a broker must know about the other components of its process to validate a configuration update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UpdateConstraints {
    /// The ports of the components that are not brokers.
    ports: Vec<u16>,
    /// Whether a Proxy has its own list of NameServers, and so would ignore a change of the broker's `namesrvAddr`.
    proxy_has_own_name_servers: bool,
    /// Whether another broker includes the same `.conf` file.
    pub shares_file: bool,
}

impl Config {
    /// Gives each broker its [`UpdateConstraints`].
    pub(super) fn record_update_constraints(&mut self) {
        let ports = process_port_numbers(self);
        let proxy_has_own_name_servers = self.proxy.as_ref().is_some_and(|proxy| !proxy.namesrv_addrs.is_empty());
        // `origin` is the path of the broker's `.conf` file.
        let file_of = |broker: &Broker| Some(normalize_path(&self.current_dir.join(broker.origin.as_ref()?)));
        let files: Vec<_> = self.brokers.iter().map(file_of).collect();
        let mut broker_counts = BTreeMap::<_, usize>::new();
        for file in files.iter().flatten() {
            *broker_counts.entry(file).or_default() += 1;
        }
        for (broker, file) in self.brokers.iter_mut().zip(&files) {
            let shares_file = file.as_ref().is_some_and(|file| broker_counts[&file] > 1);
            broker.update_constraints =
                UpdateConstraints { ports: ports.clone(), proxy_has_own_name_servers, shares_file };
        }
    }
}

impl Broker {
    /// Checks that the ports saved for the next start do not collide. Only a standalone broker saves port changes.
    pub(super) fn check_saved_ports(&self, errors: &mut Errors) {
        if !self.is_standalone {
            return;
        }
        let mut next_start_values = self.values.clone();
        next_start_values.entries.extend(self.values.saved_for_restart.clone());
        let listen_port: i64 = next_start_values.number("listenPort");
        let is_ha_port_set =
            self.values.is_set("haListenPort") || self.values.saved_for_restart.contains_key("haListenPort");
        let ha_port = match &self.dledger {
            Some(_) => ("the port in dLegerPeers", i64::from(self.ports.ha)),
            None => (
                "haListenPort",
                if is_ha_port_set { next_start_values.number("haListenPort") } else { listen_port + 1 },
            ),
        };
        let other_ports =
            self.update_constraints.ports.iter().map(|port| ("another port of this process", i64::from(*port)));
        let mut taken_ports: Vec<_> = other_ports.collect();
        for (owner, port) in [("listenPort", listen_port), ("the VIP port (listenPort - 2)", listen_port - 2), ha_port]
        {
            if let Some((other, _)) = taken_ports.iter().find(|(_, taken_port)| *taken_port == port) {
                let what = format!("the broker could not start again: port {port} would be both {owner} and {other}");
                errors.push(Error::Contradiction { place: self.values.location("listenPort"), what });
            }
            taken_ports.push((owner, port));
        }
    }

    /// Returns the broker's own `namesrvAddr`, which is empty if the key is not set.
    pub fn name_servers(&self) -> Vec<String> {
        if self.values.entries.contains_key("namesrvAddr") { self.values.list("namesrvAddr") } else { Vec::new() }
    }

    /// Returns `networks.zone`, unless it is blank.
    pub fn zone(&self) -> Option<&str> {
        Some(self.values.text("networks.zone").trim()).filter(|zone| !zone.is_empty())
    }

    /// Copies the ports on which the `running` broker listens into `self`, the updated options, so that a new
    /// `listenPort` is only advertised. Also reports invalid address changes in `errors`. For a change that must not be
    /// saved, this method clears `Change::file`, the file to which the change would be written.
    pub(super) fn keep_ports_and_check_addresses(
        &mut self,
        running: &Broker,
        changes: &mut [Change],
        errors: &mut Errors,
    ) {
        let listen_port: u16 = self.values.number("listenPort");
        self.advertised_port = (listen_port != running.ports.main).then_some(listen_port);
        // `fast` is the VIP port.
        (self.ports.main, self.ports.fast) = (running.ports.main, running.ports.fast);
        (self.is_standalone, self.is_only_broker) = (running.is_standalone, running.is_only_broker);
        self.update_constraints.clone_from(&running.update_constraints);
        self.listed_replicas.clone_from(&running.listed_replicas);
        self.listed_learners.clone_from(&running.listed_learners);
        self.has_implied_mode = running.has_implied_mode;
        self.inherit_peer_history(running);
        for change in changes {
            let problem = match change.key {
                // Do not save the change. A saved port that collides with another broker's would prevent the next start
                // of the whole container.
                "listenPort" if !self.is_standalone => {
                    change.file = None;
                    continue;
                }
                "namesrvAddr" if !self.is_only_broker => {
                    "namesrvAddr applies to all brokers of a container: send the request to the container's admin port"
                }
                "namesrvAddr" if self.is_standalone && self.update_constraints.proxy_has_own_name_servers => {
                    "the Proxy in this process would keep its NameServers: restart the process with the new namesrvAddr"
                }
                "namesrvAddr" if self.name_servers().is_empty() => {
                    "namesrvAddr is empty: clients find brokers only through a NameServer, so name at least one"
                }
                // Do not save the change, because the container's own setting would override a saved value.
                "namesrvAddr" if !self.is_standalone => {
                    change.file = None;
                    continue;
                }
                _ => continue,
            };
            errors.push(Error::Contradiction { place: self.values.location(change.key), what: problem.to_owned() });
        }
    }
}

//! Checks that a file which serves other machines says who may connect. Without that, its server would start and then
//! refuse its clients.

use std::net::IpAddr;

use mqcontainer_auth::AddressList;
use mqcontainer_protocol::host_port::HostPort;

use super::checked::{Config, PortAccess};
use super::error::{Error, Errors, SourceLocation, Warnings};
use super::resolve::equals_keyword;
use super::security::TRUSTED_NETWORKS_VARIABLE;
use super::values::{Value, Values};
use crate::advice::Advice;

/// The keys of any table that name a server, or an address of this one.
const HOST_KEYS: [&str; 11] = [
    "brokerIP1",
    "brokerIP2",
    "networks.addresses",
    "bindAddress",
    "namesrvAddr",
    "controllerAddr",
    "haMasterAddress",
    "dLegerPeers",
    "controllerDLegerPeers",
    "remotingAccessAddr",
    "grpc.advertised_address",
];

const SIDE_DOORS_WARNING: &str = "not set although access control is on, so the trusted networks can bypass it on these \
                                  ports; set it";

const UNNAMED_SERVERS_WARNING: &str = "not set, so these ports refuse the slaves, brokers and tools on machines that this \
                                       file does not name; set it, or list them in trusted_networks";

/// Returns the two ways to let a refused client in.
pub fn access_remedies() -> String {
    format!(
        "list the clients' networks in the server's trusted_networks of [security] or {TRUSTED_NETWORKS_VARIABLE}, or \
         require credentials with {}",
        Advice::secure()
    )
}

impl Config {
    /// Fails if the file evidently serves other machines, but would refuse their clients.
    pub fn check_exposure(&self) -> Result<(), Errors> {
        let is_undecided = self.trusted_networks.is_none() && self.serves_clients_without_credentials();
        let Some((place, host)) = self.first_remote_host().filter(|_| is_undecided) else { return Ok(()) };
        let what = format!(
            "this server is meant for other machines, because it names {host}, but it would refuse their clients: {}",
            access_remedies()
        );
        Err(Errors(vec![Error::Contradiction { place, what }]))
    }

    /// Adds a warning if the brokers or the Proxy have users, but other ports require no credentials.
    pub fn warn_unauthenticated_ports(&self, warnings: &mut Warnings) {
        let has_users = self.has_broker_users() || self.proxy.as_ref().is_some_and(|proxy| proxy.access.is_enabled());
        let ports = self.server_ports_without_credentials();
        if !has_users || ports.is_empty() {
            return;
        }
        let warning = match self.trusted_networks.as_ref().map(AddressList::is_empty) {
            Some(false) => SIDE_DOORS_WARNING,
            None if self.cluster_host.is_none() && self.first_remote_host().is_some() => UNNAMED_SERVERS_WARNING,
            _ => return,
        };
        let key = format!("require_credentials of [security] ({})", ports.join(", "));
        warnings.push(&self.container.values.location("bindAddress"), &key, warning);
    }

    /// Returns whether a broker has users. `[defaults]` counts too, because it speaks for the brokers of other hosts.
    pub fn has_broker_users(&self) -> bool {
        let is_default = |key: &str| {
            let entry = self.defaults.iter().rfind(|entry| entry.key == key);
            entry.is_some_and(|entry| equals_keyword(&entry.value, "true"))
        };
        self.brokers.iter().any(|broker| broker.access.is_enabled())
            || self.brokers.is_empty() && (is_default("authenticationEnabled") || is_default("aclEnable"))
    }

    /// Returns whether a port on which this process expects its clients listens beyond loopback, and lets no one in by
    /// credentials.
    fn serves_clients_without_credentials(&self) -> bool {
        if self.brokers.is_empty() && self.proxy.is_none() {
            let ports = self.server_ports_without_credentials();
            return !self.has_broker_users() && ports.iter().any(|port| ["namesrv", "controller"].contains(port));
        }
        is_exposed(self.container.bind) && self.brokers.iter().any(|broker| !broker.access.is_enabled())
            || self.proxy.as_ref().is_some_and(|proxy| is_exposed(proxy.bind) && !proxy.access.is_enabled())
    }

    /// Returns the first host other than loopback that the file names or advertises, and the place that does so.
    fn first_remote_host(&self) -> Option<(SourceLocation, String)> {
        let servers = [
            Some(&self.container.values),
            self.namesrv.as_ref().map(|it| &it.values),
            self.controller.as_ref().map(|it| &it.values),
            self.proxy.as_ref().map(|it| &it.values),
        ];
        let mut tables = self.brokers.iter().map(|broker| &broker.values).chain(servers.into_iter().flatten());
        // Servers also come from `[hosts]` and the environment. A sole Controller's address may be a detected one.
        let named_elsewhere = || {
            let mut servers = self.named_servers();
            if let Some([sole]) = self.controller.as_ref().map(|controller| controller.peers.as_slice()) {
                servers.remove(&sole.address);
            }
            let host = servers.iter().find_map(|address| remote_host(address))?;
            Some((self.container.values.location("namesrvAddr"), host))
        };
        tables.find_map(written_remote_host).or_else(named_elsewhere)
    }

    /// Returns the names in `[security]` of the ports that listen beyond loopback and require no credentials.
    fn server_ports_without_credentials(&self) -> Vec<&'static str> {
        let (container, security) = (&self.container, &self.security);
        let on_container = |is_used: bool| is_used && is_exposed(container.bind);
        let has_dledger_port = self.brokers.iter().any(|broker| broker.dledger.is_some());
        let has_controller = self.controller.as_ref().is_some_and(|controller| is_exposed(controller.bind));
        let has_metrics_port =
            self.brokers.iter().any(|broker| self.metrics_address(broker).is_some_and(|it| !it.is_loopback()));
        let has_http = self.http.as_ref().is_some_and(|http| is_exposed(http.listen.ip()));
        let ports: [(&str, &PortAccess, bool); 6] = [
            ("namesrv", &security.namesrv, self.namesrv.as_ref().is_some_and(|namesrv| is_exposed(namesrv.bind))),
            ("controller", &security.controller, has_controller),
            ("admin", &security.admin, on_container(container.ports.are_enabled())),
            ("ha", &security.ha, on_container(self.brokers.iter().any(|broker| broker.dledger.is_none()))),
            ("raft", &security.raft, on_container(has_dledger_port) || has_controller),
            ("http", &security.http, has_http || has_metrics_port),
        ];
        let ports = ports.into_iter().filter(|(_, access, is_listening)| *is_listening && !access.requires_credentials);
        ports.map(|(name, ..)| name).collect()
    }
}

/// Returns the first host other than loopback in a key that `table` sets. A detected `brokerIP1` shows no intent.
fn written_remote_host(table: &Values) -> Option<(SourceLocation, String)> {
    HOST_KEYS.into_iter().filter(|key| table.is_set(key)).find_map(|key| {
        // An item may begin with the name of a network or of a Raft member.
        let separator = if key.ends_with("LegerPeers") { '-' } else { '=' };
        let host_of = |item: &String| remote_host(item.split_once(separator).map_or(item, |(_, address)| address));
        let host = match &table.entries.get(key)?.value {
            Value::List(items, _) => items.iter().find_map(host_of),
            other => remote_host(&other.to_string()),
        };
        Some((table.location(key), host?))
    })
}

/// Returns the host of `host` or `host:port`, unless it is empty, loopback or a wildcard. Names are not resolved.
fn remote_host(address: &str) -> Option<String> {
    let whole = HostPort::without_port(address);
    // Java writes an IPv6 address with a port without brackets, so the text may have both readings.
    let readings = [whole, HostPort::split(address)];
    let is_local = readings.iter().any(|it| match it.ip() {
        Some(ip) => !is_exposed(ip) || ip.is_unspecified(),
        None => it.host().is_empty() || it.host().eq_ignore_ascii_case("localhost"),
    });
    let host = if whole.ip().is_some() { whole } else { HostPort::split(address) };
    (!is_local).then(|| host.host().to_owned())
}

fn is_exposed(bind: IpAddr) -> bool {
    !bind.to_canonical().is_loopback()
}

//! The choice of a process's NameServers among the keys and variables that can name them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::address_server::{self, PROXY_DOMAIN};
use super::checked::{Broker, Config, Container, Namesrv, Proxy};
use super::error::{Error, Errors, Warnings};
use super::host_env::HostEnv;
use super::keys::Kind;
use super::proxy::is_proxy_only;
use super::raw::{Document, RawValue};
use super::resolve::Diagnostics;
use super::values::{Entry, Value, Values};

/// The key that lists the NameServers, both in `[container]` and in a broker's own file.
const NAMESRV_ADDR: &str = "namesrvAddr";

impl Config {
    /// Adds a warning if the brokers have no NameServer to register with, or if the environment diverts them from the
    /// embedded one. A broker for a test or a recovery could then displace its namesake in production.
    pub fn warn_unregistered(&self, warnings: &mut Warnings) {
        const NONE: &str =
            "no NameServer is set here or in the NAMESRV_ADDR environment variable, so clients cannot find the brokers";
        const DIVERTED: &str = "not set, so the brokers register with the NameServers in the NAMESRV_ADDR environment \
                                variable instead of the one in [namesrv]; set it in [container] to choose";
        if self.brokers.is_empty() || self.container.address_server.is_some() {
            return;
        }
        let addresses = &self.container.namesrv_addrs;
        let has_port = |port: u16| addresses.iter().any(|address| address.ends_with(&format!(":{port}")));
        let omits_embedded = self.namesrv.as_ref().is_some_and(|embedded| !has_port(embedded.port));
        let location = self.container.values.location(NAMESRV_ADDR);
        if addresses.is_empty() {
            warnings.push(&location, NAMESRV_ADDR, NONE);
        } else if omits_embedded && !self.container.values.is_set(NAMESRV_ADDR) {
            warnings.push(&location, NAMESRV_ADDR, DIVERTED);
        }
    }
}

/// Builds `[container]`. If it sets no NameServers, they come from the first of these: the `namesrvAddr` in the brokers'
/// own files, the NAMESRV_ADDR environment variable, the embedded NameServer, and an address server. With an embedded
/// NameServer, the brokers' files are not consulted. Returns `None` if the variable is invalid.
pub(super) fn container_with_name_servers(
    mut values: Values,
    embedded: Option<&Namesrv>,
    brokers: &[Broker],
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) -> Option<Container> {
    let brokers = if embedded.is_none() { brokers } else { &[] };
    if !values.entries.contains_key(NAMESRV_ADDR) {
        let value = match of_brokers(brokers, &mut diagnostics.errors) {
            Some(value) => Some(value),
            None => of_environment(host_env).map_err(|error| diagnostics.errors.push(*error)).ok()?,
        };
        let value = value.unwrap_or_else(|| Value::List(embedded.map(local_address).into_iter().collect(), ';'));
        values.entries.insert(NAMESRV_ADDR, Entry { value, location: None });
    }
    let has_name_servers = !values.list(NAMESRV_ADDR).is_empty();
    let address_server = address_server::of_brokers(&values, brokers, has_name_servers, host_env, diagnostics);
    Some(Container { address_server, ..Container::from_values(values) })
}

/// Applies the Proxy's address server, and checks that the Proxy has NameServers. A process asks only one address
/// server, so the Proxy's becomes the container's unless that has another one for its brokers.
pub(super) fn proxy_with_name_servers(
    proxy: Proxy,
    container: &mut Container,
    document: &Document,
    diagnostics: &mut Diagnostics,
) -> Proxy {
    let has_name_servers = !proxy.namesrv_addrs.is_empty() || !container.namesrv_addrs.is_empty();
    if let Some(server) = address_server::of_proxy(&container.values, &proxy.values, has_name_servers, diagnostics) {
        let is_free = container.address_server.as_ref().is_none_or(|chosen| *chosen == server);
        if is_free || (is_proxy_only(document) && document.standalone_broker.is_none()) {
            container.address_server = Some(server);
        } else {
            const WARNING: &str = "ignored: the Proxy uses the address server of the brokers in this process";
            diagnostics.warnings.push(&proxy.values.location(PROXY_DOMAIN), PROXY_DOMAIN, WARNING);
        }
    }
    if !has_name_servers && container.address_server.is_none() {
        let what = "the Proxy has no NameServer: name one in namesrvAddr or in NAMESRV_ADDR of the environment".into();
        diagnostics.errors.push(Error::Contradiction { place: proxy.values.location.clone(), what });
    }
    proxy
}

/// Returns the `namesrvAddr` of the brokers' own files, and reports those that disagree.
fn of_brokers(brokers: &[Broker], errors: &mut Errors) -> Option<Value> {
    let mut brokers_with_addr =
        brokers.iter().filter_map(|broker| Some((broker, broker.values.entries.get(NAMESRV_ADDR)?)));
    let (first, entry) = brokers_with_addr.next()?;
    for (other, _) in brokers_with_addr.filter(|(_, other)| other.value != entry.value) {
        let what = format!(
            "namesrvAddr of {} differs from that of {}: all brokers of a process use the same NameServers, so set \
             them in [container]",
            other.display_name(),
            first.display_name()
        );
        errors.push(Error::Contradiction { place: other.values.location(NAMESRV_ADDR), what });
    }
    Some(entry.value.clone())
}

fn of_environment(host_env: &HostEnv) -> Result<Option<Value>, Box<Error>> {
    const VARIABLE: &str = "NAMESRV_ADDR";
    let Some(text) = (host_env.var)(VARIABLE).filter(|text| !text.trim().is_empty()) else { return Ok(None) };
    let value = Kind::Addresses.read(&RawValue::Text(text.clone())).ok_or_else(|| Error::BadValue {
        place: None,
        key: format!("environment variable {VARIABLE}"),
        value: text,
        expected: Kind::Addresses.describe(),
    })?;
    Ok(Some(value))
}

/// Returns the address at which this process reaches its embedded NameServer.
fn local_address(namesrv: &Namesrv) -> String {
    let ip = match namesrv.bind {
        ip if !ip.is_unspecified() => ip,
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(ip, namesrv.port).to_string()
}

/// Warns about brokers whose own `namesrvAddr` is overridden by the container's.
pub(super) fn warn_overridden_name_servers(container: &Container, brokers: &[Broker], warnings: &mut Warnings) {
    const WARNING: &str = "ignored: the container's NameServers apply to all its brokers";
    for broker in brokers.iter().filter(|broker| broker.values.is_set(NAMESRV_ADDR)) {
        if broker.values.list(NAMESRV_ADDR) != container.namesrv_addrs {
            warnings.push(&broker.values.location(NAMESRV_ADDR), NAMESRV_ADDR, WARNING);
        }
    }
}

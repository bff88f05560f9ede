//! The choice of the address server from which a process gets its NameServers, if it has none configured.

use std::time::Duration;

use mqcontainer_protocol::host_port::HostPort;

use super::checked::Broker;
use super::error::Error;
use super::host_env::HostEnv;
use super::resolve::Diagnostics;
use super::values::{Value, Values};

/// The switch, in `[container]` and in a broker's file.
const SWITCH: &str = "fetchNamesrvAddrByAddressServer";
const DOMAIN: &str = "rmqAddressServerDomain";
const SUBGROUP: &str = "rmqAddressServerSubGroup";
pub(super) const KEYS: [&str; 3] = [SWITCH, DOMAIN, SUBGROUP];
/// The Proxy's keys. Its domain is also its switch.
pub(super) const PROXY_DOMAIN: &str = "namesrvDomain";
const PROXY_SUBGROUP: &str = "namesrvDomainSubgroup";

/// The `-D` options that are the defaults of `DOMAIN` and `SUBGROUP`.
pub(super) const PROPERTIES: [&str; 2] = [DOMAIN_PROPERTY, SUBGROUP_PROPERTY];
const DOMAIN_PROPERTY: &str = "rocketmq.namesrv.domain";
const SUBGROUP_PROPERTY: &str = "rocketmq.namesrv.domain.subgroup";

/// Java's defaults. Installations point this domain at their own server in `/etc/hosts`.
const DEFAULT_DOMAIN: &str = "jmenv.tbsite.net";
const DEFAULT_SUBGROUP: &str = "nsaddr";
const DEFAULT_PORT: u16 = 8080;

const OVERRIDDEN: &str = "ignored, because namesrvAddr, NAMESRV_ADDR or [namesrv] provides the NameServers";

/// The address server of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressServer {
    /// Where the list of NameServer addresses is fetched.
    pub url: String,
    /// `fetchNamesrvAddrInterval`.
    pub interval: Duration,
}

/// Returns the URL that Java's clients and tools ask, if `-Drocketmq.namesrv.domain` is set.
pub fn address_server_of_tools(host_env: &HostEnv) -> Option<String> {
    Some(url(&host_env.system_property(DOMAIN_PROPERTY)?, &default_subgroup(host_env)))
}

/// Returns the computed default of an address server's key.
pub(super) fn computed_default(key: &str, host_env: &HostEnv) -> Option<Value> {
    match key {
        DOMAIN => Some(Value::Text(host_env.system_property(DOMAIN_PROPERTY).unwrap_or_else(|| DEFAULT_DOMAIN.into()))),
        SUBGROUP => Some(Value::Text(default_subgroup(host_env))),
        _ => None,
    }
}

fn default_subgroup(host_env: &HostEnv) -> String {
    host_env.system_property(SUBGROUP_PROPERTY).unwrap_or_else(|| DEFAULT_SUBGROUP.into())
}

/// Java: `MixAll.getWSAddr`.
fn url(domain: &str, subgroup: &str) -> String {
    let has_port = HostPort::split(domain).port_text.is_some();
    if has_port {
        format!("http://{domain}/rocketmq/{subgroup}")
    } else {
        format!("http://{domain}:{DEFAULT_PORT}/rocketmq/{subgroup}")
    }
}

/// Returns the address server that `[container]` or else one of the `brokers` asks for. As in Java, it applies only if
/// no NameServer is configured.
pub(super) fn of_brokers(
    container: &Values,
    brokers: &[Broker],
    has_name_servers: bool,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) -> Option<AddressServer> {
    let tables = || std::iter::once(container).chain(brokers.iter().map(|broker| &broker.values));
    let table_with = |key| tables().find(|table| table.is_set(key)).unwrap_or(container);
    let with_domain = table_with(DOMAIN);
    let is_named = with_domain.is_set(DOMAIN) || host_env.system_property(DOMAIN_PROPERTY).is_some();
    let Some(asking) = tables().find(|table| table.bool(SWITCH)) else {
        if is_named && !has_name_servers && !brokers.is_empty() {
            const WARNING: &str = "not set, so the address server is not asked, as in Java; set it to true";
            diagnostics.warnings.push(&container.location(SWITCH), SWITCH, WARNING);
        }
        return None;
    };
    if has_name_servers {
        diagnostics.warnings.push(&asking.location(SWITCH), SWITCH, OVERRIDDEN);
        return None;
    }
    if !is_named {
        const WARNING: &str = "not set, so whoever answers at Java's default domain chooses the NameServers; name your \
                               own address server";
        diagnostics.warnings.push(&asking.location(SWITCH), DOMAIN, WARNING);
    }
    for key in [DOMAIN, SUBGROUP] {
        for other in tables().filter(|table| table.is_set(key) && table.text(key) != table_with(key).text(key)) {
            const WARNING: &str = "ignored: all brokers of a process use the address server that is configured first";
            diagnostics.warnings.push(&other.location(key), key, WARNING);
        }
    }
    checked(container, with_domain, DOMAIN, table_with(SUBGROUP).text(SUBGROUP), diagnostics)
}

/// Returns the address server that the Proxy asks for. Unlike in Java, it applies only if no NameServer is configured,
/// because an old file may name an address server that no longer exists.
pub(super) fn of_proxy(
    container: &Values,
    proxy: &Values,
    has_name_servers: bool,
    diagnostics: &mut Diagnostics,
) -> Option<AddressServer> {
    if proxy.text(PROXY_DOMAIN).is_empty() {
        return None;
    }
    if has_name_servers {
        diagnostics.warnings.push(&proxy.location(PROXY_DOMAIN), PROXY_DOMAIN, OVERRIDDEN);
        return None;
    }
    let subgroup = Some(proxy.text(PROXY_SUBGROUP)).filter(|subgroup| !subgroup.is_empty());
    checked(container, proxy, PROXY_DOMAIN, subgroup.unwrap_or(DEFAULT_SUBGROUP), diagnostics)
}

/// Builds the address server whose domain is in `table`, and reports it if the result is no URL.
fn checked(
    container: &Values,
    table: &Values,
    domain_key: &str,
    subgroup: &str,
    diagnostics: &mut Diagnostics,
) -> Option<AddressServer> {
    let domain = table.text(domain_key);
    let url = url(domain, subgroup);
    let has_host_and_port = |uri: http::Uri| uri.port().is_some() && uri.host().is_some_and(|host| !host.is_empty());
    if domain.contains(['/', '@']) || !url.parse().is_ok_and(has_host_and_port) {
        let what =
            format!("{domain_key} and its subgroup form no valid URL ({url}); write the domain as host or host:port");
        diagnostics.errors.push(Error::Contradiction { place: table.location(domain_key), what });
        return None;
    }
    Some(AddressServer { url, interval: container.duration("fetchNamesrvAddrInterval") })
}

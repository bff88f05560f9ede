//! The names under which the status page and its API respond.
//!
//! This guards against DNS rebinding, in which a foreign web page points its own name at the port to read the responses.
//! The browser then sends that name in the `Host` header.

use std::collections::BTreeSet;

use hyper::http::uri::Authority;
use mqcontainer_config::Config;
use mqcontainer_protocol::host_port::HostPort;

pub(super) const REFUSAL: &str = "this host name is not known here: use the IP address, or add the name to host_names \
                                  in [http] (MQCONTAINER_HTTP_HOST_NAMES for Java's start commands) and restart";

pub(super) struct HostNames(BTreeSet<String>);

impl HostNames {
    /// Collects `host_names`, and the names at which `config` says that this container or its cluster is reached.
    /// `machine` is the host name of this machine.
    pub(super) fn new(config: &Config, machine: &str) -> HostNames {
        let mut addresses = vec!["localhost".to_owned(), machine.to_owned()];
        addresses.extend(config.http.iter().flat_map(|http| http.host_names.clone()));
        addresses.extend(config.listed_hosts.iter().map(|host| host.address.clone()));
        addresses.extend(config.container.namesrv_addrs.clone());
        addresses.extend(config.controller.iter().flat_map(|it| &it.peers).map(|peer| peer.address.clone()));
        addresses.extend(config.proxy.iter().flat_map(|it| [it.remoting_access.clone(), it.advertised.clone()]));
        for broker in &config.brokers {
            addresses.extend([broker.client_endpoint(), broker.ha_endpoint()]);
            let networks = broker.network_addresses();
            addresses.extend(networks.names().filter_map(|name| networks.get(name)).map(str::to_owned));
        }
        let names = addresses.iter().map(|address| normalize(HostPort::split(address).host()));
        HostNames(names.filter(|name| !name.is_empty()).collect())
    }

    /// Returns whether a `Host` header has one of these names or an IP address.
    pub(super) fn contains(&self, header: &str) -> bool {
        let Ok(authority) = header.parse::<Authority>() else { return false };
        HostPort::without_port(authority.host()).ip().is_some() || self.0.contains(&normalize(authority.host()))
    }
}

fn normalize(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn only_addresses_and_the_names_of_the_file_are_known() {
        let text = "[container]\nnamesrvAddr = 'names.example:9876'\nbindAddress = '127.0.0.1'\n\
                    [http]\nhost_names = ['Ingress.example', 'with-port.example:443']\n\
                    [proxy]\nremotingAccessAddr = 'proxy.example'\n\
                    [[broker]]\nbrokerName = 'a'\nbrokerIP1 = 'a.example'\nnetworks.addresses = ['out=nat.example']";
        let config = Config::load(Path::new("container.toml"), text.as_bytes(), &crate::container::host_env());
        let names = HostNames::new(&config.unwrap().0, "machine");
        for host in ["localhost", "127.0.0.1:1", "[::1]:5557", "machine:5557", "ingress.EXAMPLE.:443"] {
            assert!(names.contains(host), "{host}");
        }
        for name in ["with-port", "names", "proxy", "a", "nat"] {
            assert!(names.contains(&format!("{name}.example:5557")), "{name}");
        }
        for host in ["", ".", "other.example", "localhost.example", "127.0.0.1.example:1", "x.ingress.example"] {
            assert!(!names.contains(host), "{host}");
        }
    }
}

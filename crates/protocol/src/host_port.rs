//! Addresses of the form `host:port`, whose host is a name or an IP address.
//!
//! An IPv6 address may be in brackets (`[::1]:9876`) or, as Java writes it, without them (`0:0:0:0:0:0:0:1:9876`). The
//! last colon therefore always starts the port, unless the text ends with a bracket.

use std::net::IpAddr;

/// The parts of a `host:port`. Neither part has been validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostPort<'a> {
    /// The host as it was written, including any brackets.
    pub host_text: &'a str,
    /// The port as it was written, or `None` if the address is only a host.
    pub port_text: Option<&'a str>,
}

impl<'a> HostPort<'a> {
    /// Splits `host:port` or `host`.
    #[must_use]
    pub fn split(address: &'a str) -> HostPort<'a> {
        match address.rsplit_once(':') {
            Some((host_text, port)) if !address.ends_with(']') => HostPort { host_text, port_text: Some(port) },
            _ => HostPort::without_port(address),
        }
    }

    /// Takes all of `host_text` as the host, even if it contains colons.
    #[must_use]
    pub fn without_port(host_text: &'a str) -> HostPort<'a> {
        HostPort { host_text, port_text: None }
    }

    /// Returns the host without its brackets.
    #[must_use]
    pub fn host(self) -> &'a str {
        self.host_text.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(self.host_text)
    }

    /// Returns the host if it is an IP address.
    #[must_use]
    pub fn ip(self) -> Option<IpAddr> {
        self.host().parse().ok()
    }

    /// Returns the port, or `None` if it is missing or malformed.
    #[must_use]
    pub fn port(self) -> Option<u16> {
        self.port_text?.parse().ok()
    }

    /// Returns whether the address has a host without whitespace and a port other than 0.
    #[must_use]
    pub fn is_complete(self) -> bool {
        let has_host = !self.host_text.is_empty() && !self.host_text.contains(char::is_whitespace);
        has_host && self.port().is_some_and(|port| port > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv6Addr, SocketAddr};

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_port_is_optional() {
        for (text, host, port) in [("a:1", "a", Some(1)), ("a", "a", None), ("[::1]", "::1", None)] {
            let address = HostPort::split(text);
            assert_eq!((address.host(), address.port()), (host, port), "{text}");
        }
    }

    #[test]
    fn a_complete_address_has_a_host_and_a_usable_port() {
        for text in ["my-host:1", "10.0.0.1:65535", "[::1]:1", "::1:1"] {
            assert!(HostPort::split(text).is_complete(), "{text}");
        }
        for text in ["", "a", "a:", ":1", "a:0", "a:65536", "a:x", "a b:1", "[::1]"] {
            assert!(!HostPort::split(text).is_complete(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn socket_addresses_round_trip_with_and_without_brackets(ip: IpAddr, port: u16) {
            for text in [SocketAddr::new(ip, port).to_string(), format!("{ip}:{port}")] {
                let address = HostPort::split(&text);
                prop_assert_eq!((address.ip(), address.port()), (Some(ip), Some(port)));
            }
        }

        #[test]
        fn ipv6_addresses_round_trip_in_java_notation(ip: Ipv6Addr, port: u16) {
            let host = ip.segments().map(|segment| format!("{segment:x}")).join(":");
            let text = format!("{host}:{port}");
            let address = HostPort::split(&text);
            prop_assert_eq!((address.ip(), address.port()), (Some(IpAddr::V6(ip)), Some(port)));
        }

        #[test]
        fn splitting_loses_no_text(text in r"[\[\]a1:. é]{0,8}") {
            let HostPort { host_text, port_text } = HostPort::split(&text);
            let joined = port_text.map_or_else(|| host_text.to_owned(), |port| format!("{host_text}:{port}"));
            prop_assert_eq!(joined, text);
        }
    }
}

//! The addresses at which clients of other networks reach a broker. Only mqcontainer supports them: a broker sends them
//! with its registration, as `name=host:port;name=host:port`, and the NameServer picks one for each client.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use super::host_port::HostPort;

/// Maximum number of networks for which one broker advertises an address.
pub const NETWORKS_MAX: usize = 16;
/// Maximum length of a network's name.
const NAME_BYTES_MAX: usize = 64;
/// Maximum length of a host name, as in DNS.
const HOST_BYTES_MAX: usize = 253;

/// A broker's `host:port` by network name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkAddresses(BTreeMap<String, String>);

/// The reason why a list of network addresses is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// An entry is malformed. The value holds its first 80 characters.
    #[error("{0:?} is not a network name and an address that clients can connect to, such as outside=mq.example:10911")]
    BadEntry(String),
    /// A network has two addresses.
    #[error("the network {0} has more than one address")]
    Repeated(String),
    /// There are too many entries.
    #[error("a broker has addresses for at most {NETWORKS_MAX} networks")]
    TooMany,
}

impl NetworkAddresses {
    /// Parses entries of the form `name=host:port`. With a `default_port`, an entry may omit its port.
    ///
    /// # Errors
    /// See [`NetworkError`].
    pub fn parse(
        entries: impl IntoIterator<Item = impl AsRef<str>>,
        default_port: Option<u16>,
    ) -> Result<NetworkAddresses, NetworkError> {
        let mut addresses = BTreeMap::new();
        for entry in entries {
            let entry = entry.as_ref();
            let parsed = split_entry(entry).and_then(|(name, text)| Some((name, parse_address(text, default_port)?)));
            let (name, address) = parsed.ok_or_else(|| NetworkError::BadEntry(entry.chars().take(80).collect()))?;
            if addresses.insert(name.to_owned(), address).is_some() {
                return Err(NetworkError::Repeated(name.to_owned()));
            }
            if addresses.len() > NETWORKS_MAX {
                return Err(NetworkError::TooMany);
            }
        }
        Ok(NetworkAddresses(addresses))
    }

    /// Parses the addresses in the header of a registration. `Display` writes the same format.
    ///
    /// # Errors
    /// See [`NetworkError`].
    pub fn from_header(text: &str) -> Result<NetworkAddresses, NetworkError> {
        NetworkAddresses::parse(text.split_terminator(';'), None)
    }

    /// Returns the address for a network.
    #[must_use]
    pub fn get(&self, network: &str) -> Option<&str> {
        self.0.get(network).map(String::as_str)
    }

    /// Returns the names of the networks.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns whether there are no addresses.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for NetworkAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<String> = self.0.iter().map(|(name, address)| format!("{name}={address}")).collect();
        f.write_str(&entries.join(";"))
    }
}

/// Splits `name=value`. Returns `None` unless the name consists of letters, digits, `_` and `-`.
#[must_use]
pub fn split_entry(entry: &str) -> Option<(&str, &str)> {
    let (name, value) = entry.split_once('=')?;
    let name = name.trim();
    let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_word_character);
    is_name.then_some((name, value.trim()))
}

fn is_word_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '-'
}

/// Returns `text` as `host:port`, with an IPv6 address in brackets.
fn parse_address(text: &str, default_port: Option<u16>) -> Option<String> {
    // The port is optional here, so the last group of an IPv6 address must not be taken for it.
    let whole = HostPort::without_port(text);
    let address = if whole.ip().is_some() { whole } else { HostPort::split(text) };
    let port = if address.port_text.is_some() { address.port()? } else { default_port? };
    let host = address.host_text;
    let is_host_name =
        (1..=HOST_BYTES_MAX).contains(&host.len()) && host.chars().all(|c| is_word_character(c) || c == '.');
    match address.ip() {
        _ if port == 0 => None,
        Some(ip) => (!ip.is_unspecified()).then(|| SocketAddr::new(ip, port).to_string()),
        // Reject a host name that is just a number: it is most likely a port whose host was left out.
        None => (is_host_name && host.parse::<u64>().is_err()).then(|| format!("{host}:{port}")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Result<String, NetworkError> {
        NetworkAddresses::parse(text.split(';'), Some(7)).map(|addresses| addresses.to_string())
    }

    #[test]
    fn entries_are_completed_with_the_default_port() {
        assert_eq!(parse("b=host;a = 10.0.0.1:9").as_deref(), Ok("a=10.0.0.1:9;b=host:7"));
        assert_eq!(parse("a=fd00::1;b=[fd00::1];c=[::1]:9").as_deref(), Ok("a=[fd00::1]:7;b=[fd00::1]:7;c=[::1]:9"));
    }

    #[test]
    fn unusable_entries_are_rejected() {
        for entry in ["host:1", "=host:1", "a b=host", "a=", "a=:1", "a=h:0", "a=h:65536", "a=0.0.0.0", "a=9", "a=h/x"]
        {
            assert_eq!(parse(entry), Err(NetworkError::BadEntry(entry.to_owned())));
        }
        assert_eq!(parse("a=x;a=y"), Err(NetworkError::Repeated("a".to_owned())));
        let many: Vec<String> = (0..=NETWORKS_MAX).map(|number| format!("n{number}=h")).collect();
        assert_eq!(parse(&many.join(";")), Err(NetworkError::TooMany));
        assert!(NetworkAddresses::from_header("a=host").is_err(), "a registration has no default port");
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn accepted_entries_round_trip_through_the_header(entries in prop::collection::vec("[ab]=[]\\[a1:.;é]{1,6}", 0..3)) {
            if let Ok(addresses) = NetworkAddresses::parse(&entries, Some(7)) {
                prop_assert_eq!(NetworkAddresses::from_header(&addresses.to_string()), Ok(addresses));
            }
        }
    }
}

//! The networks into which a NameServer sorts its clients. A client receives the broker addresses for its network.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use mqcontainer_auth::AddressList;
use mqcontainer_protocol::networks::split_entry;

/// `[namesrv.networks]`: the rules that assign a client to a named network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientNetworks {
    /// `networks.ports`: further ports of the NameServer, each with the network of its clients.
    ports: Vec<(Arc<str>, u16)>,
    /// `networks.clients`: ranges of client addresses, each with its network. The first match counts.
    clients: Vec<(Arc<str>, AddressList)>,
}

impl ClientNetworks {
    /// Returns the network of a client at `client` that connected to `port`, or `None` if no rule matches. A rule for
    /// the port takes precedence over a rule for the client's address.
    #[must_use]
    pub fn network_of(&self, port: u16, client: IpAddr) -> Option<&Arc<str>> {
        let by_port = self.ports.iter().find(|(_, listed)| *listed == port).map(|(name, _)| name);
        by_port.or_else(|| self.clients.iter().find(|(_, range)| range.contains(client)).map(|(name, _)| name))
    }

    /// Returns the ports on which the NameServer listens besides `listenPort`, each with its network.
    pub fn ports(&self) -> impl Iterator<Item = (&str, u16)> {
        self.ports.iter().map(|(name, port)| (&**name, *port))
    }

    /// Returns the names of all networks.
    #[must_use]
    pub fn names(&self) -> BTreeSet<&str> {
        self.ports().map(|(name, _)| name).chain(self.clients.iter().map(|(name, _)| &**name)).collect()
    }

    /// Parses the entries of `networks.ports` and `networks.clients`. If an entry is malformed, fails with its
    /// configuration key and an error message.
    pub(crate) fn parse(ports: &[String], clients: &[String]) -> Result<ClientNetworks, (&'static str, String)> {
        let parse_port = |text: &str| text.parse().ok().filter(|port| *port > 0);
        let parse_range = |text: &str| AddressList::parse([text]).ok();
        Ok(ClientNetworks {
            ports: parse_list(ports, "networks.ports", "a port, such as outside=19876", parse_port)?,
            clients: parse_list(
                clients,
                "networks.clients",
                "an address range, such as office=10.1.0.0/16",
                parse_range,
            )?,
        })
    }
}

/// The key that has an invalid entry, and the error message.
type InvalidEntry = (&'static str, String);

/// Parses the `name=value` entries of `key`. `description` describes a value for the error message.
fn parse_list<T>(
    entries: &[String],
    key: &'static str,
    description: &str,
    parse_value: impl Fn(&str) -> Option<T>,
) -> Result<Vec<(Arc<str>, T)>, InvalidEntry> {
    let parse_entry = |entry: &String| {
        let parsed = split_entry(entry).and_then(|(name, value)| Some((name.into(), parse_value(value)?)));
        parsed.ok_or_else(|| (key, format!("{key}: {entry:?} is not a network name and {description}")))
    };
    entries.iter().map(parse_entry).collect()
}

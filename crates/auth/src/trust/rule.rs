//! The one decision whether a peer may use a port without credentials.

use std::net::IpAddr;

use crate::AddressList;

/// The peers that need no credentials on a port that requires none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownPeers {
    /// The addresses of this machine's interfaces. Loopback need not be listed.
    pub this_machine: AddressList,
    /// The addresses of the servers that the configuration names.
    pub named_servers: AddressList,
    /// `trusted_networks` of `[security]`.
    pub trusted_networks: AddressList,
}

/// What the configuration says about one port.
#[derive(Clone, Debug, Default)]
pub struct PortRule {
    /// Whether even the [`KnownPeers`] need credentials.
    pub requires_credentials: bool,
    /// The peers that never need credentials on this port.
    pub unsigned_addresses: AddressList,
}

/// Returns whether `peer` may use the port without credentials.
pub(super) fn admits(port: &PortRule, known: &KnownPeers, peer: IpAddr) -> bool {
    let KnownPeers { this_machine, named_servers, trusted_networks } = known;
    let is_known = || {
        peer.to_canonical().is_loopback()
            || [this_machine, named_servers, trusted_networks].iter().any(|list| list.contains(peer))
    };
    port.unsigned_addresses.contains(peer) || !port.requires_credentials && is_known()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> AddressList {
        text.parse().unwrap()
    }

    #[test]
    fn only_known_and_listed_peers_need_no_credentials() {
        let known = KnownPeers {
            this_machine: list("192.0.2.1,2001:db8::1"),
            named_servers: AddressList::from_iter(["::ffff:192.0.2.2", "2001:db8::2"].map(|ip| ip.parse().unwrap())),
            trusted_networks: list("10.1.0.0/16,fd00::/8"),
        };
        // The peer, and whether a port admits it without and with `require_credentials`.
        let table = [
            ("127.0.0.1", true, false),
            ("127.8.9.10", true, false),
            ("::1", true, false),
            ("::ffff:127.0.0.1", true, false),
            ("192.0.2.1", true, false),
            ("::ffff:192.0.2.1", true, false),
            ("2001:db8::1", true, false),
            ("192.0.2.2", true, false),
            ("::ffff:192.0.2.2", true, false),
            ("2001:db8::2", true, false),
            ("10.1.0.0", true, false),
            ("10.1.255.255", true, false),
            ("::ffff:10.1.2.3", true, false),
            ("fd12::7", true, false),
            ("198.51.100.7", true, true),
            ("::ffff:198.51.100.7", true, true),
            ("192.0.2.3", false, false),
            ("10.0.255.255", false, false),
            ("10.2.0.0", false, false),
            ("::ffff:10.2.0.0", false, false),
            ("2001:db8::3", false, false),
            ("fe80::1", false, false),
            ("0.0.0.0", false, false),
            ("::", false, false),
            // These contain an IPv4 address, but are not mapped.
            ("::127.0.0.1", false, false),
            ("64:ff9b::10.1.2.3", false, false),
        ];
        for (peer, on_ordinary_port, on_closed_port) in table {
            let verdicts = [false, true].map(|requires_credentials| {
                let port = PortRule { requires_credentials, unsigned_addresses: list("198.51.100.7") };
                admits(&port, &known, peer.parse().unwrap())
            });
            assert_eq!(verdicts, [on_ordinary_port, on_closed_port], "{peer}");
        }
    }

    #[test]
    fn each_address_family_is_opened_separately() {
        let table = [
            ("", [false, false, false]),
            ("0.0.0.0/0", [true, true, false]),
            ("::/0", [false, false, true]),
            ("0.0.0.0/0,::/0", [true, true, true]),
        ];
        for (networks, expected) in table {
            let known = KnownPeers { trusted_networks: list(networks), ..KnownPeers::default() };
            let verdicts = ["192.0.2.9", "::ffff:192.0.2.9", "2001:db8::9"]
                .map(|peer| admits(&PortRule::default(), &known, peer.parse().unwrap()));
            assert_eq!(verdicts, expected, "{networks}");
        }
    }
}

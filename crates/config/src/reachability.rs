//! Warnings about advertised addresses at which a broker cannot be reached.

use std::net::IpAddr;

use super::checked::{Broker, Container};
use super::error::Warnings;

const NOT_BOUND_WARNING: &str = "this address is advertised, but nothing listens on it; correct it, or set bindAddress \
                                 of [container] to it, or to :: for all IPv4 and IPv6 addresses";

/// Returns whether a port that is bound to `bind` may get connections for `advertised`. A NAT can forward from any
/// other address of the same family, unless one of the two is loopback.
pub(crate) fn may_listen_on(bind: IpAddr, advertised: IpAddr) -> bool {
    let (bind, advertised) = (bind.to_canonical(), advertised.to_canonical());
    if bind.is_unspecified() {
        return bind.is_ipv6() || advertised.is_ipv4();
    }
    bind == advertised || bind.is_ipv4() == advertised.is_ipv4() && !bind.is_loopback() && !advertised.is_loopback()
}

/// Warns about brokers that remote clients cannot reach. Either the container does not listen on the advertised
/// address, or the broker advertises loopback because the host has no other address.
pub(crate) fn warn_unreachable_brokers(container: &Container, brokers: &[Broker], warnings: &mut Warnings) {
    const WARNING: &str = "this address is advertised to remote clients, but bindAddress of [container] is loopback";
    const ONLY_LOOPBACK_WARNING: &str = "this host has no address other than loopback, so only local clients can connect; set this \
                              key, or start the broker after the network is up";
    for broker in brokers {
        let advertises_loopback = broker
            .values
            .host("brokerIP1")
            .map_or_else(|name| name == "localhost", |ip| ip.is_loopback() || ip.is_unspecified());
        if container.bind.is_loopback() && !advertises_loopback {
            warnings.push(&broker.values.location("brokerIP1"), "brokerIP1", WARNING);
        } else if advertises_loopback && !container.bind.is_loopback() && !broker.values.is_set("brokerIP1") {
            warnings.push(&broker.values.location("brokerIP1"), "brokerIP1", ONLY_LOOPBACK_WARNING);
        } else if let Some(key) =
            ["brokerIP1", "brokerIP2"].into_iter().find(|key| is_unbound(broker, key, container.bind))
        {
            warnings.push(&broker.values.location(key), key, NOT_BOUND_WARNING);
        }
    }
}

fn is_unbound(broker: &Broker, key: &str, bind: IpAddr) -> bool {
    // A wildcard has an error or a warning of its own.
    broker.values.host(key).is_ok_and(|ip| !ip.is_unspecified() && !may_listen_on(bind, ip))
}

//! Detection of the address at which other machines reach this one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// Destinations with which to look up the default route. They are reserved for documentation (RFC 5737 and RFC 3849),
/// so no more specific route covers them.
const ROUTE_PROBE_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const ROUTE_PROBE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

/// Returns this machine's address, or 127.0.0.1 if it has no other. IPv4 is preferred, because older clients do not
/// support IPv6. Within an address family, the source address of the default route is preferred.
#[must_use]
pub fn local_address() -> IpAddr {
    let route_sources = [
        source_address(Ipv4Addr::UNSPECIFIED.into(), ROUTE_PROBE_V4.into()),
        source_address(Ipv6Addr::UNSPECIFIED.into(), ROUTE_PROBE_V6.into()),
    ];
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let interface_ips = interfaces.iter().filter(|interface| interface.is_oper_up()).map(if_addrs::Interface::ip);
    let candidates = route_sources.into_iter().flatten().chain(interface_ips.filter(|ip| !is_link_local(*ip)));
    // An IPv6 link-local address is unusable without an interface name, so exclude it even if it is the source address
    // of the default route.
    let usable =
        candidates.filter(|ip| !(ip.is_loopback() || ip.is_unspecified() || ip.is_ipv6() && is_link_local(*ip)));
    usable.min_by_key(IpAddr::is_ipv6).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// Returns the addresses of all interfaces, or none if the kernel does not list them.
#[must_use]
pub fn interface_addresses() -> Vec<IpAddr> {
    if_addrs::get_if_addrs().unwrap_or_default().iter().map(if_addrs::Interface::ip).collect()
}

/// Returns the source address of the route to `destination`. Connecting a UDP socket sends no packet, so the port
/// (9, the discard service) does not matter.
fn source_address(wildcard: IpAddr, destination: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((wildcard, 0)).ok()?;
    socket.connect((destination, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

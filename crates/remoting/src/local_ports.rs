//! Registry of this process's listening ports, for in-process connections.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use parking_lot::Mutex;

use super::listener::Port;
use super::transport::Transport;

/// The open ports by the address that they listen on.
#[derive(Default)]
pub(super) struct LocalPorts {
    open: Mutex<HashMap<SocketAddr, Port>>,
    /// Maps the local address of an open port to the `host:port` that is advertised for it (see `PortAlias`).
    aliases: Mutex<HashMap<SocketAddr, String>>,
}

/// While this value exists, the process can reach one of its own ports under that port's advertised address. This
/// matters if the advertised address works only from outside, for example through a port mapping.
pub struct PortAlias {
    transport: Arc<Transport>,
    /// The address at which this process reaches the port.
    target: SocketAddr,
}

impl PortAlias {
    /// Prepares an alias for the port that listens on `bound`. It has no effect before [`PortAlias::set`].
    pub fn new(transport: &Arc<Transport>, bound: SocketAddr) -> PortAlias {
        let ip = match bound.ip() {
            ip if !ip.is_unspecified() => ip,
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        PortAlias { transport: Arc::clone(transport), target: SocketAddr::new(ip, bound.port()) }
    }

    /// Sets the port's alias to `advertised` (`host:port`), replacing any earlier one.
    pub fn set(&self, advertised: String) {
        self.transport.local_ports.aliases.lock().insert(self.target, advertised);
    }
}

impl Drop for PortAlias {
    fn drop(&mut self) {
        self.transport.local_ports.aliases.lock().remove(&self.target);
    }
}

/// Keeps a port in the registry until it is dropped.
pub(super) struct PortRegistration {
    transport: Arc<Transport>,
    address: SocketAddr,
}

impl PortRegistration {
    pub(super) fn new(port: &Port) -> PortRegistration {
        let registration = PortRegistration { transport: Arc::clone(&port.transport), address: port.local };
        registration.transport.local_ports.open.lock().insert(port.local, port.clone());
        registration
    }
}

impl Drop for PortRegistration {
    fn drop(&mut self) {
        let port = self.transport.local_ports.open.lock().remove(&self.address);
        // Drop the port after unlocking, because dropping it may drop its service, which may use the registry.
        drop(port);
    }
}

impl LocalPorts {
    /// Calls `connect` with the port that a socket would reach at `address`, if it belongs to this process. The port
    /// cannot close during the call.
    pub(super) fn with_port<T>(&self, address: SocketAddr, connect: impl FnOnce(&Port) -> T) -> Option<T> {
        let open = self.open.lock();
        let wildcard_port = || {
            let port = open.get(&SocketAddr::new(wildcard_address(address.ip()), address.port()));
            port.filter(|_| is_local_address(address.ip()))
        };
        open.get(&address).or_else(wildcard_port).map(connect)
    }

    /// Returns the address of the port whose [`PortAlias`] is `advertised`.
    pub(super) fn resolve_alias(&self, advertised: &str) -> Option<SocketAddr> {
        self.aliases.lock().iter().find(|(_, alias)| *alias == advertised).map(|(target, _)| *target)
    }
}

impl fmt::Debug for LocalPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.open.lock().keys()).finish()
    }
}

/// Returns the wildcard address of the same address family.
fn wildcard_address(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Returns whether `ip` belongs to this machine. It connects a UDP socket to `ip`, which sends nothing, and checks
/// whether the kernel has chosen `ip` as the source address too. If the kernel prefers another source address, the
/// result is `false` and the caller uses a real socket.
fn is_local_address(ip: IpAddr) -> bool {
    let source_ip = || {
        let socket = UdpSocket::bind((wildcard_address(ip), 0))?;
        // Any port would do. 9 is that of the discard service.
        socket.connect((ip, 9))?;
        Ok::<IpAddr, io::Error>(socket.local_addr()?.ip())
    };
    ip.is_loopback() || source_ip().is_ok_and(|source_ip| source_ip == ip)
}

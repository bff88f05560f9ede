//! The ports of this process, for who calls one of them from within.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::listener::Port;
use super::transport::Transport;

/// The open ports by the address that they listen on.
#[derive(Default)]
pub(super) struct LocalPorts {
    open: Mutex<HashMap<SocketAddr, Port>>,
}

/// A port that can be found until this is dropped.
pub(super) struct PortRegistration {
    transport: Arc<Transport>,
    address: SocketAddr,
}

impl PortRegistration {
    pub(super) fn new(port: &Port) -> PortRegistration {
        let registration = PortRegistration { transport: Arc::clone(&port.transport), address: port.local };
        registration.transport.local_ports.open().insert(port.local, port.clone());
        registration
    }
}

impl Drop for PortRegistration {
    fn drop(&mut self) {
        let port = self.transport.local_ports.open().remove(&self.address);
        // Whoever answered there may go with it, and is not to find the table locked.
        drop(port);
    }
}

impl LocalPorts {
    /// Hands `connect` the port that a socket would reach at `address`, if it is one of this process. The port closes after that, not meanwhile.
    pub(super) fn with_port<T>(&self, address: SocketAddr, connect: impl FnOnce(&Port) -> T) -> Option<T> {
        let open = self.open();
        let wildcard_port = || {
            let port = open.get(&SocketAddr::new(unspecified(address.ip()), address.port()));
            port.filter(|_| is_local_address(address.ip()))
        };
        open.get(&address).or_else(wildcard_port).map(connect)
    }

    fn open(&self) -> MutexGuard<'_, HashMap<SocketAddr, Port>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for LocalPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.open().keys()).finish()
    }
}

/// All addresses of the machine, of the same kind.
fn unspecified(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Whether the kernel would bring what is sent there back to this machine: then the sender has the same address. Connecting a UDP socket sends
/// nothing. Where the kernel prefers another sender's address, the answer is no, and a socket is used.
fn is_local_address(ip: IpAddr) -> bool {
    let source_ip = || {
        let socket = UdpSocket::bind((unspecified(ip), 0))?;
        socket.connect((ip, 9))?;
        Ok::<IpAddr, io::Error>(socket.local_addr()?.ip())
    };
    ip.is_loopback() || source_ip().is_ok_and(|source_ip| source_ip == ip)
}

//! The listening socket of a port.

use std::io;
use std::net::{Shutdown, SocketAddr};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::interface_addresses;

const LOOPBACK_DEVICE: &[u8] = b"lo";

/// Binds a port; port 0 selects a free one. The kernel keeps up to `backlog` connections until they are accepted. Must
/// be called inside the runtime.
///
/// # Errors
/// The port is in use, the address is not local, or permission is denied.
pub fn listen(address: SocketAddr, backlog: i32) -> io::Result<ListeningSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // As in Java, allow binding while connections of the previous listener are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    TcpListener::from_std(socket.into()).map(ListeningSocket)
}

/// Connects to a port of this machine that refuses other machines ([`ListeningSocket::set_local_only`]). The kernel
/// attributes an ordinary connection to the device that has the address, so such a port refuses that too.
pub(crate) async fn connect_to_local_only(address: SocketAddr) -> Option<TcpStream> {
    let ip = address.ip();
    if ip.is_ipv6() || ip.is_loopback() || !interface_addresses().contains(&ip) {
        return None;
    }
    let socket = TcpSocket::new_v4().ok()?;
    socket.bind_device(Some(LOOPBACK_DEVICE)).ok()?;
    socket.bind(SocketAddr::new(ip, 0)).ok()?;
    socket.connect(address).await.ok()
}

/// A listening TCP socket. Its port can be bound again as soon as it is dropped.
#[derive(Debug)]
pub struct ListeningSocket(pub(super) TcpListener);

impl ListeningSocket {
    /// Returns the bound address.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Sets whether the kernel refuses new connections from other machines, as if nothing listened. A socket at one IPv6
    /// address stays open, because this machine could not connect to it either.
    pub(super) fn set_local_only(&mut self, is_on: bool, backlog: i32) -> io::Result<()> {
        let (address, socket) = (self.local_addr()?, SockRef::from(&self.0));
        if socket.device()?.is_some() == is_on || address.is_ipv6() && !address.ip().is_unspecified() {
            return Ok(());
        }
        if is_on {
            return socket.bind_device(Some(LOOPBACK_DEVICE));
        }
        // Only a privileged process can release a socket from its device, so a new one takes its place.
        let _shutdown_result = socket.shutdown(Shutdown::Read);
        let replacement = listen(address, backlog).inspect_err(|_| drop(socket.listen(backlog)))?;
        *self = replacement;
        Ok(())
    }

    pub(super) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0.accept().await
    }
}

impl Drop for ListeningSocket {
    /// Stops listening explicitly. Closing is not enough, because a child process that another thread is spawning shares
    /// the socket until its `exec`.
    fn drop(&mut self) {
        let _shutdown_result = SockRef::from(&self.0).shutdown(Shutdown::Read);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim_port;

    #[tokio::test]
    async fn a_dropped_socket_frees_its_port_although_a_child_still_shares_it() {
        let address = SocketAddr::from(([127, 0, 0, 1], claim_port(&[0]).unwrap()));
        let socket = listen(address, 1).unwrap();
        let _copy_in_child = SockRef::from(&socket.0).try_clone().unwrap();
        assert_eq!(listen(address, 1).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(socket);
        listen(address, 1).unwrap();
    }
}

//! The listening socket of a port.

use std::io;
use std::net::{Shutdown, SocketAddr};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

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

//! Connection setup, called "greeting" here, on a port that serves several protocols. It consists of reading the PROXY
//! protocol header that a load balancer may send, the TLS handshake, and the detection of other protocols.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use mqcontainer_env::{AcceptedConnection, Stream, TlsMode, TlsServer};

use super::Transport;
use super::proxy_header::{self, HeaderDetection};

/// Inspects each new connection of a port before remoting handles it, for example to perform the TLS handshake or to
/// pass the connection to another protocol's server.
pub trait Greeter: Send + Sync {
    /// Returns the connection if it carries remoting frames, or `None` after closing it or passing it on. The future is
    /// dropped when the port closes.
    fn greet(
        &self,
        connection: AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = Option<AcceptedConnection>> + Send + '_>>;

    /// Runs when the port has stopped accepting connections. The open ones are served until the future completes, so
    /// their clients can be sent elsewhere.
    fn dismiss_clients(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {})
    }
}

impl fmt::Debug for dyn Greeter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Greeter")
    }
}

/// Consumes the PROXY header of a new connection, if it has one and `Limits::proxy_protocol` allows it. Then performs
/// the TLS handshake, if the connection uses TLS. Returns `None` on failure or timeout.
pub async fn handshake(
    mut stream: Stream,
    (mode, tls): (TlsMode, &TlsServer),
    transport: &Transport,
) -> Option<Stream> {
    let (remote, limits) = (stream.remote(), transport.limits());
    let steps = async {
        if limits.proxy_protocol {
            tokio::time::timeout(limits.idle, take_proxy_header(&mut stream, transport)).await??;
        }
        // Wait for the first byte, which shows whether the peer uses TLS. `look_ahead` does not consume it.
        tokio::time::timeout(limits.idle, stream.look_ahead(1)).await??;
        tls.negotiate(mode, stream).await
    };
    steps.await.inspect_err(|error| log_failed_handshake(transport, remote, error)).ok()
}

pub(super) fn log_failed_handshake(transport: &Transport, remote: SocketAddr, error: &io::Error) {
    // Health probes connect and disconnect, which deserves no warning.
    if error.kind() == io::ErrorKind::InvalidData && transport.log_limiter.allow() {
        tracing::warn!(%remote, %error, "closing connection, its handshake failed");
    } else {
        tracing::debug!(%remote, %error, "connection closed before its handshake completed");
    }
}

/// Consumes the PROXY header, if there is one. Its source address becomes the stream's remote address, provided that
/// the transport accepts PROXY headers from this peer.
async fn take_proxy_header(stream: &mut Stream, transport: &Transport) -> io::Result<()> {
    let mut inspected_bytes = 0;
    loop {
        let bytes = stream.look_ahead(inspected_bytes + 1).await?;
        match proxy_header::detect(bytes) {
            HeaderDetection::Absent => return Ok(()),
            HeaderDetection::Incomplete => inspected_bytes = bytes.len(),
            HeaderDetection::Invalid(reason) => return Err(io::Error::new(io::ErrorKind::InvalidData, reason)),
            HeaderDetection::Header { length, source } => {
                stream.skip(length);
                match source {
                    Some(source) if transport.accepts_proxy_header(stream.remote()) => stream.set_remote(source),
                    Some(source) => stream.set_claimed_client(source.ip()),
                    None => {}
                }
                return Ok(());
            }
        }
    }
}

//! Connection setup on a port with TLS, called "greeting" here: the PROXY protocol header, the TLS handshake and the
//! detection of other protocols.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use super::Transport;
use super::proxy_header::{self, Detected};
use crate::env::{AcceptedConnection, Stream, Tls};

/// Timeout of a TLS handshake, measured from its first byte.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(30);

/// Inspects each new connection of a port before remoting handles it, for example to perform the TLS handshake or to
/// pass the connection to another protocol's server.
pub trait Greeter: Send + Sync {
    /// Returns the connection if it carries remoting frames, or `None` after closing it or passing it on. The future is
    /// dropped when the port closes.
    fn greet(
        &self,
        arrival: AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = Option<AcceptedConnection>> + Send + '_>>;
}

impl fmt::Debug for dyn Greeter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Greeter")
    }
}

/// Consumes the PROXY header and performs the TLS handshake of a new connection, where present. Returns `None` on
/// failure or timeout.
pub async fn handshake(mut stream: Stream, tls: &Tls, transport: &Transport) -> Option<Stream> {
    let (remote, limits) = (stream.remote(), transport.limits());
    let steps = async {
        if limits.proxy_protocol {
            tokio::time::timeout(limits.idle, take_proxy_header(&mut stream)).await??;
        }
        tokio::time::timeout(limits.idle, stream.look_ahead(1)).await??;
        tokio::time::timeout(HANDSHAKE_TIME_MAX, tls.accept(stream)).await?
    };
    let error = match steps.await {
        Ok(stream) => return Some(stream),
        Err(error) => error,
    };
    // Health probes connect and disconnect, which deserves no warning.
    if error.kind() == io::ErrorKind::InvalidData && transport.log_limiter.allow() {
        tracing::warn!(%remote, %error, "closing connection, its handshake failed");
    } else {
        tracing::debug!(%remote, %error, "connection closed before its handshake completed");
    }
    None
}

async fn take_proxy_header(stream: &mut Stream) -> io::Result<()> {
    let mut seen = 0;
    loop {
        let bytes = stream.look_ahead(seen + 1).await?;
        match proxy_header::detect(bytes) {
            Detected::Absent => return Ok(()),
            Detected::Incomplete => seen = bytes.len(),
            Detected::Invalid(reason) => return Err(io::Error::new(io::ErrorKind::InvalidData, reason)),
            Detected::Header { length, source } => {
                stream.skip(length);
                stream.set_remote(source.unwrap_or(stream.remote()));
                return Ok(());
            }
        }
    }
}

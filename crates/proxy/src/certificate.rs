//! The TLS configuration of the Proxy's gRPC port and remoting port.

use std::sync::Arc;

use mqcontainer_env::{Disk, HandshakeLimiter, TlsFiles, TlsServer};

use super::Error;

/// The TLS servers of the two ports. They share their certificate files, but may differ in whether they ask for client
/// certificates.
#[derive(Debug)]
pub struct ProxyTls {
    pub(crate) grpc: TlsServer,
    pub(crate) remoting: TlsServer,
}

impl ProxyTls {
    /// Returns the certificate and key files in use, without duplicates.
    pub(super) fn files(&self) -> Vec<Arc<TlsFiles>> {
        let mut files = vec![Arc::clone(self.grpc.files()), Arc::clone(self.remoting.files())];
        files.dedup_by(|a, b| Arc::ptr_eq(a, b));
        files
    }
}

/// Reads and validates the configured certificate and key files. `handshakes` limits concurrent TLS handshakes.
pub fn load(
    options: &mqcontainer_config::Proxy,
    disk: &dyn Disk,
    handshakes: &Arc<HandshakeLimiter>,
) -> Result<ProxyTls, Error> {
    let load =
        |options| TlsServer::load(options, disk, handshakes).map_err(|error| Error::Certificate(error.to_string()));
    let grpc = load(&options.grpc_tls)?;
    let remoting = if options.remoting_tls == options.grpc_tls { grpc.clone() } else { load(&options.remoting_tls)? };
    Ok(ProxyTls { grpc, remoting })
}

//! The TLS types of release ae101f9, which its callers pass to `remoting::handshake`.
#![expect(deprecated, reason = "these types refer to each other")]

use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};

use parking_lot::Mutex;

use super::files::TlsFileContents;
use super::{HandshakeLimiter, TlsError, TlsIdentity, TlsMode, TlsServer, TlsServerOptions};
use crate::{Stream, SystemDisk};

/// Former name of [`TlsError`].
#[deprecated(note = "use `TlsError`")]
pub type CertificateError = TlsError;

/// A certificate chain with its private key.
#[deprecated(note = "use `TlsServer`")]
#[derive(Clone, Debug)]
pub struct Certificate(TlsServer);

impl Certificate {
    /// Returns a self-signed certificate for `localhost`.
    ///
    /// # Errors
    /// TLS cannot be set up.
    pub fn self_signed() -> Result<Certificate, TlsError> {
        let options = TlsServerOptions { offers_http2: true, ..TlsServerOptions::default() };
        TlsServer::load(&options, &SystemDisk, &HandshakeLimiter::for_tls()).map(Certificate)
    }

    /// Parses a certificate chain and its unencrypted key.
    ///
    /// # Errors
    /// One of them is invalid, or they do not belong together.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Certificate, TlsError> {
        let identity = TlsIdentity { certificate: "the chain".into(), key: "the key".into(), password: None };
        let contents = [(identity.certificate.clone(), chain.to_vec()), (identity.key.clone(), key.to_vec())];
        let options = TlsServerOptions { identity: Some(identity), offers_http2: true, ..TlsServerOptions::default() };
        let certificate = Certificate::self_signed()?;
        *certificate.0.config.lock() = Some(super::server::build_config(&options, &TlsFileContents(contents.into()))?);
        Ok(certificate)
    }
}

/// The TLS mode and the current certificate of a port.
#[deprecated(note = "use `(TlsMode, &TlsServer)`")]
#[derive(Debug)]
pub struct Tls {
    mode: TlsMode,
    certificate: Mutex<Certificate>,
}

// Released versions have these traits, which the locks of parking_lot do not pass on.
impl UnwindSafe for Tls {}
impl RefUnwindSafe for Tls {}

impl Tls {
    /// Presents `certificate` to the clients that `mode` admits.
    #[must_use]
    pub fn new(mode: TlsMode, certificate: Certificate) -> Tls {
        Tls { mode, certificate: Mutex::new(certificate) }
    }

    /// Replaces the certificate for new connections.
    pub fn replace(&self, certificate: Certificate) {
        *self.certificate.lock() = certificate;
    }

    /// See [`TlsServer::negotiate`].
    ///
    /// # Errors
    /// The mode refuses the peer, or the handshake fails.
    pub async fn accept(&self, stream: Stream) -> io::Result<Stream> {
        let (mode, server) = self.mode_and_server();
        server.negotiate(mode, stream).await
    }

    /// Returns the TLS mode and a server with the certificate that is currently loaded.
    pub fn mode_and_server(&self) -> (TlsMode, TlsServer) {
        (self.mode, self.certificate.lock().0.clone())
    }
}

//! The server's side of TLS, on ports that may take plaintext too.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use super::Stream;

/// The type of the record with which every TLS client begins. No plaintext protocol of ours begins so.
const HANDSHAKE_RECORD_TYPE: u8 = 0x16;

/// Whom a port takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// Clients in plaintext.
    Disabled,
    /// Both kinds, told apart by their first byte.
    Permissive,
    /// Clients with TLS.
    Enforcing,
}

/// Why there is no [`Certificate`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateError {
    /// The chain cannot be read.
    #[error("there is no certificate in PEM form ({0})")]
    Chain(pem::Error),
    /// The key cannot be read.
    #[error("there is no unencrypted private key in PEM form ({0}); `openssl pkey` takes a password off")]
    Key(pem::Error),
    /// Both were read, but are of no use.
    #[error("certificate and key do not belong together, or are of an unknown kind ({0})")]
    Unusable(#[from] rustls::Error),
    /// None could be made.
    #[error("cannot make a certificate: {0}")]
    Generation(#[from] rcgen::Error),
}

/// A chain of certificates with its private key.
#[derive(Clone, Debug)]
pub struct Certificate(Arc<ServerConfig>);

impl Certificate {
    /// A new one for `localhost`, signed by itself: it encrypts, and proves nothing.
    ///
    /// # Errors
    /// When the operating system gives no random bytes.
    pub fn self_signed() -> Result<Certificate, CertificateError> {
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        Certificate::new(
            vec![generated.cert.into()],
            PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into()),
        )
    }

    /// Reads a chain, the server's own certificate first, and its key (PKCS #8, PKCS #1 or SEC 1).
    ///
    /// # Errors
    /// See [`CertificateError`].
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Certificate, CertificateError> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
        let chain = chain.map_err(CertificateError::Chain)?;
        if chain.is_empty() {
            return Err(CertificateError::Chain(pem::Error::NoItemsFound));
        }
        Certificate::new(chain, PrivateKeyDer::from_pem_slice(key).map_err(CertificateError::Key)?)
    }

    #[expect(deprecated, reason = "ring has no post-quantum key exchange; aws-lc has, and takes minutes to build")]
    fn new(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Result<Certificate, CertificateError> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        // gRPC clients insist on it; who names no protocol is served too.
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Certificate(Arc::new(config)))
    }
}

/// TLS of one or more ports.
#[derive(Debug)]
pub struct Tls {
    mode: TlsMode,
    certificate: RwLock<Certificate>,
}

impl Tls {
    /// Shows `certificate` to the clients that `mode` takes.
    #[must_use]
    pub fn new(mode: TlsMode, certificate: Certificate) -> Tls {
        Tls { mode, certificate: RwLock::new(certificate) }
    }

    /// New connections see this one; open ones go on.
    pub fn replace(&self, certificate: Certificate) {
        *self.certificate.write().unwrap_or_else(PoisonError::into_inner) = certificate;
    }

    /// Shakes hands if the peer begins with TLS. Waits as long as the peer takes.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] when the mode does not take this peer or the handshake fails; else the socket's.
    pub async fn accept(&self, mut stream: Stream) -> io::Result<Stream> {
        let refused = |why| Err(io::Error::new(io::ErrorKind::InvalidData, why));
        match (stream.look_ahead(1).await?.starts_with(&[HANDSHAKE_RECORD_TYPE]), self.mode) {
            (true, TlsMode::Disabled) => refused("the client uses TLS, which is disabled on this port"),
            (false, TlsMode::Enforcing) => refused("the client does not use TLS, which is enforced on this port"),
            (false, _) => Ok(stream),
            (true, _) => {
                let Certificate(config) = self.certificate.read().unwrap_or_else(PoisonError::into_inner).clone();
                // Boxed, or every connection's task would have room for a handshake all its life.
                Box::pin(TlsAcceptor::from(config).accept(stream)).await.map(Stream::encrypted)
            }
        }
    }
}

//! The accepting side of TLS.

use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::LazyConfigAcceptor;

use super::files::TlsFileContents;
use super::verifier::Verifier;
use super::{ClientAuth, HandshakeLimiter, TLS_FIRST_BYTE, TlsError, TlsFiles, TlsMode, TlsServerOptions, pem};
use crate::{Disk, Stream};

/// Accepts TLS with the current certificate. Cloning is cheap; clones share the certificate.
#[derive(Clone)]
pub struct TlsServer {
    options: Arc<TlsServerOptions>,
    /// The configuration for new connections. If no TLS files or algorithms are configured, it is `None` until the
    /// first TLS client arrives, so that a process without such clients generates no self-signed certificate.
    pub(super) config: Arc<Mutex<Option<Arc<ServerConfig>>>>,
    files: Arc<TlsFiles>,
    handshakes: Arc<HandshakeLimiter>,
}

impl TlsServer {
    /// Reads and validates the files that `options` names. `handshakes` limits the number, duration and CPU time of
    /// handshakes, and all client ports should share the same limiter.
    ///
    /// # Errors
    /// A file cannot be read or used, or the options allow no protocol version or cipher suite.
    pub fn load(
        options: &TlsServerOptions,
        disk: &dyn Disk,
        handshakes: &Arc<HandshakeLimiter>,
    ) -> Result<TlsServer, TlsError> {
        let (shared_options, config) = (Arc::new(options.clone()), Arc::new(Mutex::new(None)));
        // Runs now and whenever the files are reloaded. `identity` names the server's certificate and key, and
        // `trusted` is the file with the issuers of client certificates.
        let rebuild_config = {
            let (options, config) = (Arc::clone(&shared_options), Arc::clone(&config));
            move |contents: &TlsFileContents| {
                if options.identity.is_some() || options.trusted.is_some() || options.algorithms != Default::default() {
                    let built = build_config(&options, contents)?;
                    *config.lock() = Some(built);
                }
                Ok(())
            }
        };
        let files =
            TlsFiles::load((options.identity.as_ref(), options.trusted.as_ref()), disk, Box::new(rebuild_config))?;
        Ok(TlsServer { options: shared_options, config, files, handshakes: Arc::clone(handshakes) })
    }

    /// Returns a server that shares this server's certificate, but uses `handshakes` as its handshake limiter.
    #[must_use]
    pub fn with_handshakes(&self, handshakes: Arc<HandshakeLimiter>) -> TlsServer {
        TlsServer { handshakes, ..self.clone() }
    }

    /// Returns the certificate, key and trust files, for reloading and metrics.
    #[must_use]
    pub fn files(&self) -> &Arc<TlsFiles> {
        &self.files
    }

    /// Returns the limiter of this server's handshakes.
    #[must_use]
    pub fn handshakes(&self) -> &Arc<HandshakeLimiter> {
        &self.handshakes
    }

    /// Waits for the peer's first byte, without a timeout, and performs the TLS handshake if the peer starts one.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if `mode` refuses the peer; otherwise see [`TlsServer::accept`].
    pub async fn negotiate(&self, mode: TlsMode, mut stream: Stream) -> io::Result<Stream> {
        let uses_tls = stream.first_byte().await? == TLS_FIRST_BYTE;
        mode.admit(uses_tls)?;
        // Boxed, because otherwise the task of every connection would reserve memory for a handshake.
        if uses_tls { Box::pin(self.accept(stream)).await } else { Ok(stream) }
    }

    /// Performs the TLS handshake within the limits of [`HandshakeLimiter`].
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the handshake fails, [`io::ErrorKind::TimedOut`] if it exceeds a limit,
    /// otherwise the socket's error.
    pub async fn accept(&self, stream: Stream) -> io::Result<Stream> {
        let peer_ip = stream.remote().ip();
        let handshake = async {
            let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
            // The response to the ClientHello contains the key exchange and the signature, which are the expensive
            // part.
            let respond = || self.config().map(|config| hello.into_stream(config));
            let rest_of_handshake = self.handshakes.run_cpu_limited(respond).await.map_err(io::Error::other)?;
            Ok(Stream::encrypted(rest_of_handshake.await?.into()))
        };
        self.handshakes.run(peer_ip, handshake).await
    }

    /// Returns the current configuration, building it on first use.
    fn config(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let mut config = self.config.lock();
        match &*config {
            Some(config) => Ok(Arc::clone(config)),
            None => Ok(Arc::clone(config.insert(build_config(&self.options, &TlsFileContents::default())?))),
        }
    }
}

impl fmt::Debug for TlsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsServer").field(&self.options).finish()
    }
}

/// Builds the rustls configuration from the `contents` of the certificate, key and trust files.
pub(super) fn build_config(
    options: &TlsServerOptions,
    contents: &TlsFileContents,
) -> Result<Arc<ServerConfig>, TlsError> {
    let provider = options.algorithms.provider()?;
    let key = match &options.identity {
        Some(identity) => pem::certified_key(identity, contents, &provider)?,
        None => generate_self_signed_key(&provider)?,
    };
    let mut verifier = Verifier::load(options.trusted.as_deref(), contents, &provider)?;
    verifier.requires_certificate = options.client_auth == ClientAuth::Require;
    let builder =
        ServerConfig::builder_with_provider(provider).with_protocol_versions(&options.algorithms.versions()?)?;
    let builder = match options.client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        ClientAuth::Optional | ClientAuth::Require => builder.with_client_cert_verifier(Arc::new(verifier)),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    // Disable session resumption. It gains little for long-lived connections, and it would let a client reconnect with
    // a certificate that has since expired.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    if options.offers_http2 {
        // Clients that offer no ALPN protocol are also served.
        config.alpn_protocols = vec![b"h2".to_vec()];
    }
    Ok(Arc::new(config))
}

/// Generates a certificate for `localhost`. It provides encryption but no authentication.
fn generate_self_signed_key(provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()])
        .map_err(|error| TlsError::Options(format!("cannot generate a self-signed certificate: {error}")))?;
    let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
    Ok(CertifiedKey::from_der(vec![generated.cert.into()], key, provider)?)
}

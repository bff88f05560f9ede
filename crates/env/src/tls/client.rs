//! The connecting side of TLS.

use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use super::files::TlsFileContents;
use super::verifier::Verifier;
use super::{TlsClientOptions, TlsError, TlsFiles, pem};
use crate::{Disk, Stream, SystemDisk};

/// What to do about a server that the system's root certificates do not vouch for.
const UNTRUSTED_ADVICE: &str = "; name its issuer with --tls-ca, or accept any server with --tls-accept-any-server. A \
                                configuration takes tls.client.trustCertPath or tls.client.authServer=false instead, \
                                and mqadmin takes those in JAVA_OPT, each after -D";

/// Encrypts outgoing connections. Cloning is cheap; clones share the certificates.
#[derive(Clone)]
pub struct TlsClient {
    /// The configuration for new connections. It is set when the files are loaded, and replaced at each reload.
    config: Arc<Mutex<Option<Arc<ClientConfig>>>>,
    files: Arc<TlsFiles>,
    uses_system_roots: bool,
}

impl TlsClient {
    /// Reads and validates the files that `options` names.
    ///
    /// # Errors
    /// A file cannot be read or used, or the options contradict each other.
    pub fn new(options: &TlsClientOptions) -> Result<TlsClient, TlsError> {
        TlsClient::load(options, &SystemDisk)
    }

    /// Like `new`, but reads the files from `disk`.
    #[doc(hidden)]
    pub fn load(options: &TlsClientOptions, disk: &dyn Disk) -> Result<TlsClient, TlsError> {
        if options.accepts_any_server && (options.trusted.is_some() || options.verifies_host_name) {
            const PROBLEM: &str = "accepting any server contradicts trusted certificates and the verification of host \
                                   names; remove one of these settings";
            return Err(TlsError::Options(PROBLEM.to_owned()));
        }
        let config = Arc::new(Mutex::new(None));
        let rebuild_config = {
            let (options, config) = (options.clone(), Arc::clone(&config));
            move |contents: &TlsFileContents| build_config(&options, contents).map(|built| *config.lock() = Some(built))
        };
        let files =
            TlsFiles::load((options.identity.as_ref(), options.trusted.as_ref()), disk, Box::new(rebuild_config))?;
        Ok(TlsClient { config, files, uses_system_roots: uses_system_roots(options) })
    }

    #[doc(hidden)]
    pub fn files(&self) -> &Arc<TlsFiles> {
        &self.files
    }

    /// Performs the handshake on a `stream` to `host`, a name or an IP address without brackets. Has no timeout.
    #[doc(hidden)]
    pub async fn connect(&self, host: &str, stream: Stream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).unwrap_or_else(|_| stream.remote().ip().into());
        let config = self.config.lock().clone().ok_or_else(|| io::Error::other("TLS is not configured"))?;
        match Box::pin(TlsConnector::from(config).connect(name, stream)).await {
            Ok(session) => Ok(Stream::encrypted(session.into())),
            Err(error) => {
                let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
                let is_untrusted = matches!(cause, Some(rustls::Error::InvalidCertificate(_)));
                let advice = if is_untrusted && self.uses_system_roots { UNTRUSTED_ADVICE } else { "" };
                Err(io::Error::new(error.kind(), format!("the TLS handshake failed: {error}{advice}")))
            }
        }
    }
}

impl fmt::Debug for TlsClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsClient").field(&self.files).finish()
    }
}

/// Builds the rustls configuration from the `contents` of the certificate, key and trust files.
fn build_config(options: &TlsClientOptions, contents: &TlsFileContents) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = options.algorithms.provider()?;
    let key =
        options.identity.as_ref().map(|identity| pem::certified_key(identity, contents, &provider)).transpose()?;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&options.algorithms.versions()?)?;
    let builder = if uses_system_roots(options) {
        // Anyone can get a certificate from a public issuer, so this verifier always checks the host name.
        builder.with_root_certificates(system_roots())
    } else {
        let mut verifier = Verifier::load(options.trusted.as_deref(), contents, &provider)?;
        verifier.verifies_host_name = options.verifies_host_name;
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    };
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    // Session resumption gains little for long-lived connections, and would skip the certificate check.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

fn uses_system_roots(options: &TlsClientOptions) -> bool {
    options.trusted.is_none() && !options.accepts_any_server
}

/// Returns the usable root certificates of the system. If there are none, every server is refused.
fn system_roots() -> RootCertStore {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "cannot read some of the system's root certificates");
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    roots
}

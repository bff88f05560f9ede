//! The settings of a TLS server and of a TLS client.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::TlsError;

/// The kinds of clients that a port accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// Plaintext clients only.
    Disabled,
    /// Both plaintext and TLS clients, distinguished by their first byte.
    Permissive,
    /// TLS clients only.
    Enforcing,
}

impl TlsMode {
    /// Checks whether a port in this mode accepts a client that does or does not use TLS.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::InvalidData`] with the reason for the refusal.
    pub fn admit(self, uses_tls: bool) -> io::Result<()> {
        let reason = match (self, uses_tls) {
            (TlsMode::Disabled, true) => "the client uses TLS, which is disabled on this port",
            (TlsMode::Enforcing, false) => "the client does not use TLS, which is enforced on this port",
            _ => return Ok(()),
        };
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }
}

/// Whether a server asks its clients for a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientAuth {
    /// The server does not ask.
    #[default]
    None,
    /// A client need not present a certificate, but one that it does present must be valid.
    Optional,
    /// Every TLS client must present a certificate.
    Require,
}

/// The password of an encrypted private key. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPassword(pub(super) String);

impl From<&str> for KeyPassword {
    fn from(password: &str) -> KeyPassword {
        KeyPassword(password.to_owned())
    }
}

impl fmt::Debug for KeyPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyPassword(..)")
    }
}

/// The files with which one side of a connection proves who it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsIdentity {
    /// A PEM file with the certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// A PEM file with the private key: PKCS #8 (optionally encrypted), PKCS #1 or SEC 1.
    pub key: PathBuf,
    /// The password, if the key is encrypted.
    pub password: Option<KeyPassword>,
}

/// The settings for accepting TLS. By default, the server uses a self-signed certificate and asks for no client
/// certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsServerOptions {
    /// The server's certificate. Without one, the server generates a self-signed certificate.
    pub identity: Option<TlsIdentity>,
    /// Whether clients must present a certificate.
    pub client_auth: ClientAuth,
    /// A PEM file with the issuers of client certificates. Without one, any client certificate is accepted.
    pub trusted: Option<PathBuf>,
    /// The allowed protocol versions and cipher suites.
    pub algorithms: TlsAlgorithms,
    /// Whether the server negotiates HTTP/2, which gRPC clients require.
    pub offers_http2: bool,
}

/// The settings for outgoing TLS. By default, a server's certificate must come from one of the system's root
/// certificates and name the host that was dialed, and the client presents no certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsClientOptions {
    /// The certificate to present to servers that ask for one.
    pub identity: Option<TlsIdentity>,
    /// A PEM file with the issuers of server certificates, which replace the system's root certificates.
    pub trusted: Option<PathBuf>,
    /// Whether the server's certificate must name the host that was dialed even with `trusted`.
    pub verifies_host_name: bool,
    /// Whether any server is accepted, such as one with a self-signed certificate. The connection is then encrypted,
    /// but an impostor can read it. This contradicts `trusted` and `verifies_host_name`.
    pub accepts_any_server: bool,
    /// The allowed protocol versions and cipher suites.
    pub algorithms: TlsAlgorithms,
}

/// Restrictions of protocol versions and cipher suites. An empty list allows all that are supported. Names that are not
/// supported are skipped, because lists written for Java often include obsolete ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsAlgorithms {
    /// The allowed protocol versions. `TLSv1.2` and `TLSv1.3` are supported.
    pub protocols: Vec<String>,
    /// IANA or OpenSSL names of cipher suites.
    pub ciphers: Vec<String>,
}

impl TlsAlgorithms {
    pub(super) fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
        let supported = [("TLSv1.3", &rustls::version::TLS13), ("TLSv1.2", &rustls::version::TLS12)];
        let is_allowed = |name: &str| {
            self.protocols.is_empty() || self.protocols.iter().any(|allowed| allowed.trim().eq_ignore_ascii_case(name))
        };
        let versions: Vec<_> = supported.into_iter().filter(|(name, _)| is_allowed(name)).map(|pair| pair.1).collect();
        if versions.is_empty() {
            return Err(TlsError::Options("tls.protocols must include TLSv1.2 or TLSv1.3".to_owned()));
        }
        Ok(versions)
    }

    /// Returns rustls's cryptography provider, restricted to the allowed cipher suites.
    pub(super) fn provider(&self) -> Result<Arc<CryptoProvider>, TlsError> {
        let mut provider = aws_lc_rs::default_provider();
        if !self.ciphers.is_empty() {
            let supported: Vec<_> = provider.cipher_suites.iter().map(iana_name).collect();
            let allowed: Vec<_> = self.ciphers.iter().map(|name| normalize_suite_name(name)).collect();
            provider.cipher_suites.retain(|suite| allowed.contains(&normalize_suite_name(&iana_name(suite))));
            if provider.cipher_suites.is_empty() {
                return Err(TlsError::Options(format!("tls.ciphers must include one of {}", supported.join(", "))));
            }
        }
        Ok(Arc::new(provider))
    }
}

fn iana_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// Removes what differs between the IANA and the OpenSSL name of a cipher suite.
fn normalize_suite_name(name: &str) -> String {
    let name = name.trim().to_ascii_uppercase().replace(['_', '-'], "").replace("WITH", "");
    name.trim_start_matches("TLS").replace("POLY1305SHA256", "POLY1305")
}

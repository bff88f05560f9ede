//! A self-signed certificate for a Proxy under test, and TLS clients.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use mqcontainer_protocol::codes::request;
use mqcontainer_remoting::{Limits, TlsClient, TlsClientOptions, Transport};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::TestClient;

/// The host name for which the certificate is issued.
const NAME: &str = "proxy.test";

pub struct TestCertificate {
    /// The lines for the `[proxy]` table that point to the certificate and key files.
    pub config_lines: String,
    connector: TlsConnector,
}

impl TestCertificate {
    /// Generates a certificate and writes `proxy.crt` and `proxy.key` into `dir`.
    pub fn new(dir: &Path) -> Result<TestCertificate, Box<dyn std::error::Error>> {
        let generated = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
        let (chain, key) = (dir.join("proxy.crt"), dir.join("proxy.key"));
        fs::write(&chain, pem("CERTIFICATE", generated.cert.der()))?;
        fs::write(&key, pem("PRIVATE KEY", &generated.signing_key.serialize_der()))?;
        let mut roots = RootCertStore::empty();
        roots.add(generated.cert.into())?;
        #[expect(deprecated, reason = "uses the ring crypto provider, as the server does")]
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let config_lines = format!("tlsTestModeEnable = false\ntlsCertPath = {chain:?}\ntlsKeyPath = {key:?}\n");
        Ok(TestCertificate { config_lines, connector: Arc::new(config).into() })
    }

    /// Performs the TLS handshake, which fails unless the server presents this certificate.
    pub async fn handshake(&self, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.connector.connect(ServerName::try_from(NAME).map_err(io::Error::other)?, socket).await
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    let base64 = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n")
}

/// Returns the options of a client that accepts a container's self-signed certificate.
pub fn any_server() -> TlsClientOptions {
    let mut options = TlsClientOptions::default();
    options.accepts_any_server = true;
    options
}

/// Returns a client that uses TLS with `options`, or plaintext without them.
pub fn test_client(options: Option<&TlsClientOptions>) -> TestClient {
    TestClient::over(&Transport::with_tls(Limits::default(), options.map(|options| TlsClient::new(options).unwrap())))
}

/// Returns whether a new connection to the remoting port at `address` gets a response.
pub async fn responds(address: &str, options: Option<&TlsClientOptions>) -> bool {
    let query = mqcontainer_protocol::command::Command { code: request::GET_BROKER_CONFIG, ..Default::default() };
    test_client(options).call_any_code(address, query).await.is_ok()
}

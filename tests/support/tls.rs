//! A certificate in files for a Proxy, and a client that trusts only that one.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const NAME: &str = "proxy.test";

pub struct TestCertificate {
    /// The lines of `[proxy]` that name the files.
    pub config_lines: String,
    connector: TlsConnector,
}

impl TestCertificate {
    /// Writes `proxy.crt` and `proxy.key` into the folder.
    pub fn new(dir: &Path) -> Result<TestCertificate, Box<dyn std::error::Error>> {
        let generated = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
        let (chain, key) = (dir.join("proxy.crt"), dir.join("proxy.key"));
        fs::write(&chain, pem("CERTIFICATE", generated.cert.der()))?;
        fs::write(&key, pem("PRIVATE KEY", &generated.signing_key.serialize_der()))?;
        let mut roots = RootCertStore::empty();
        roots.add(generated.cert.into())?;
        #[expect(deprecated, reason = "ring, as the server has it")]
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let config_lines = format!("tlsTestModeEnable = false\ntlsCertPath = {chain:?}\ntlsKeyPath = {key:?}\n");
        Ok(TestCertificate { config_lines, connector: Arc::new(config).into() })
    }

    /// Fails unless the server shows this certificate.
    pub async fn handshake(&self, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.connector.connect(ServerName::try_from(NAME).map_err(io::Error::other)?, socket).await
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    let base64 = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n")
}

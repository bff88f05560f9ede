//! Client certificates on the gRPC, HTTP and HA ports. `tls.rs` covers the remoting ports.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::certificates::{Certificates, P256};
use crate::support::{DEADLINE, TestContainer, TestResult, broker_table, free_port};

/// Returns a TLS client that trusts the authority `ca` and presents the certificate `presented`.
fn connector(files: &Certificates, presented: Option<&str>) -> TestResult<TlsConnector> {
    let certificate = |name: &str| CertificateDer::from_pem_file(files.path(&format!("{name}.crt")));
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca")?)?;
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots);
    let config = match presented {
        Some(name) => {
            let key = PrivateKeyDer::from_pem_file(files.path(&format!("{name}.key")))?;
            builder.with_client_auth_cert(vec![certificate(name)?], key)?
        }
        None => builder.with_no_client_auth(),
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Returns whether `request` gets a response. In TLS 1.3, a client learns of a refusal only after its handshake.
async fn is_served(connector: &TlsConnector, port: u16, request: &[u8]) -> TestResult<bool> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let socket = TcpStream::connect(address).await?;
    let exchange = async {
        let mut stream = connector.connect(address.ip().into(), socket).await?;
        stream.write_all(request).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    Ok(tokio::time::timeout(DEADLINE, exchange).await?.is_ok())
}

#[apply(simulated_test!)]
async fn each_client_auth_setting_requires_a_trusted_certificate_only_on_its_own_port() -> TestResult<()> {
    let files = Certificates::new();
    files.authority("other");
    files.issue("trusted", "ca", P256);
    files.issue("untrusted", "other", P256);
    for required in ["grpc", "http", "server"] {
        let (broker, grpc) = (free_port(), free_port());
        let running = TestContainer::start(&format!(
            "{}haSendHeartbeatInterval = 100\n[proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = 0\n\
             [tls]\n{required}.need.client.auth = \"require\"\n{}{}",
            broker_table("a", broker),
            files.keys("server", "trusted"),
            files.trust("server", "ca")
        ))
        .await?;
        let http = running.container.http_address().ok_or("no HTTP port")?.port();
        let ports: [(&str, u16, &[u8]); 3] = [
            ("grpc", grpc, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
            ("http", http, b"GET /livez HTTP/1.0\r\n\r\n"),
            // The `server` setting covers the HA port. There a slave reports offset 0, and gets a heartbeat.
            ("server", broker + 1, &[0; 8]),
        ];
        for (key, port, request) in ports {
            for presented in [Some("trusted"), Some("untrusted"), None] {
                assert_eq!(
                    is_served(&connector(&files, presented)?, port, request).await?,
                    key != required || presented == Some("trusted"),
                    "{presented:?} on the {key} port with {required}.need.client.auth"
                );
            }
        }
        running.stop().await;
    }
    Ok(())
}

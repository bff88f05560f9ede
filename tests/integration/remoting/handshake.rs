//! Tests of `remoting::handshake` with the arguments that each release took.

use mqcontainer::env::{HandshakeLimiter, Stream, SystemDisk, TlsMode, TlsServer, TlsServerOptions};
use mqcontainer::remoting::{Limits, Transport, handshake};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::support::TestResult;
use crate::support::tls::TestCertificate;

/// Returns both ends of a loopback connection.
async fn connection() -> TestResult<(Stream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let stream = Stream::connect(listener.local_addr()?).await?;
    Ok((stream, listener.accept().await?.0))
}

#[tokio::test]
#[expect(deprecated, reason = "these are the types of ae101f9")]
async fn the_argument_of_ae101f9_presents_its_certificate() -> TestResult<()> {
    use mqcontainer::env::{Certificate, Tls};

    let dir = tempfile::tempdir()?;
    let expected = TestCertificate::new(dir.path())?;
    let chain = std::fs::read(dir.path().join("proxy.crt"))?;
    let key = std::fs::read(dir.path().join("proxy.key"))?;
    let tls = Tls::new(TlsMode::Enforcing, Certificate::from_pem(&chain, &key)?);
    let transport = Transport::new(Limits::default());
    let (stream, peer) = connection().await?;
    let (accepted, connected) = tokio::join!(handshake(stream, &tls, &transport), expected.handshake(peer));
    connected?;
    assert!(accepted.is_some());
    Ok(())
}

#[tokio::test]
async fn the_argument_of_bf0b6357_applies_its_mode() -> TestResult<()> {
    let server = TlsServer::load(&TlsServerOptions::default(), &SystemDisk, &HandshakeLimiter::for_tls())?;
    let transport = Transport::new(Limits::default());
    for mode in [TlsMode::Permissive, TlsMode::Enforcing] {
        let (stream, mut peer) = connection().await?;
        peer.write_all(b"a request in plaintext").await?;
        let accepted = handshake(stream, (mode, &server), &transport).await;
        assert_eq!(accepted.is_some(), mode == TlsMode::Permissive, "{mode:?}");
    }
    Ok(())
}

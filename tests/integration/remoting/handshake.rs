//! Tests of `remoting::handshake`.

use mqcontainer_env::{HandshakeLimiter, Stream, SystemDisk, TlsMode, TlsServer, TlsServerOptions};
use mqcontainer_remoting::{Limits, Transport, handshake};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::support::TestResult;

/// Returns both ends of a loopback connection.
async fn connection() -> TestResult<(Stream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let stream = Stream::connect(listener.local_addr()?).await?;
    Ok((stream, listener.accept().await?.0))
}

#[tokio::test]
async fn only_a_permissive_port_accepts_plaintext() -> TestResult<()> {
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

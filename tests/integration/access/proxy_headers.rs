//! Tests of which peers may report a client's address in a PROXY protocol (HAProxy) header.

use bytes::Bytes;
use mqcontainer::protocol::frame;
use mqcontainer::protocol::ids::QueueOffset;
use mqcontainer::protocol::record::{BodyCrc, records};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpSocket;

use crate::support::tls::TestCertificate;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, pull_command, send_command,
    until,
};

const CLAIMED_ADDRESS: &str = "127.0.0.77";
const LOAD_BALANCER_ADDRESS: &str = "127.0.0.5";

async fn send(mut socket: impl AsyncRead + AsyncWrite + Unpin) -> TestResult<()> {
    socket.write_all(&frame::encode_to_bytes(&send_command("t", None, Bytes::from("m")))).await?;
    socket.flush().await?;
    socket.read_u32().await?;
    Ok(())
}

#[apply(simulated_test!)]
async fn with_access_control_only_trusted_peers_can_claim_an_address() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let certificate = TestCertificate::new(dir.path())?;
    let [chain, key] = ["proxy.crt", "proxy.key"].map(|file| dir.path().join(file));
    let with_credentials = "access_key = \"cluster\"\nsecret_key = \"secret\"\nha.require_credentials = true\n";
    // Each case gives the `[security]` settings, and whether the load balancer and another peer are trusted.
    for (security, trusted) in [
        (String::new(), [true, true]),
        (with_credentials.to_owned(), [false, false]),
        (format!("{with_credentials}trusted_proxies = \"{LOAD_BALANCER_ADDRESS}\""), [true, false]),
    ] {
        let ([broker, grpc, proxy], peer) = ([(); 3].map(|()| free_port()), TestClient::new());
        let running = TestContainer::start(&format!(
            "{}[proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {proxy}\n\
             [tls]\nserver.certPath = {chain:?}\nserver.keyPath = {key:?}\n[security]\n{security}",
            broker_table("a", broker)
        ))
        .await?;
        let address = format!("127.0.0.1:{broker}");
        peer.call(&address, create_topic_command("t", "NORMAL", 1)).await?;
        until("the topic has a route", || async { peer.route(&running.namesrv, "t").await.is_ok() }).await;
        let mut expected = Vec::new();
        for (source, is_trusted) in [LOAD_BALANCER_ADDRESS, "127.0.0.6"].into_iter().zip(trusted) {
            for (port, uses_tls) in [(broker, false), (broker, true), (proxy, false), (proxy, true)] {
                let socket = TcpSocket::new_v4()?;
                socket.bind(format!("{source}:0").parse()?)?;
                let mut socket = socket.connect(format!("127.0.0.1:{port}").parse()?).await?;
                socket.write_all(format!("PROXY TCP4 {CLAIMED_ADDRESS} 127.0.0.1 4711 {port}\r\n").as_bytes()).await?;
                if uses_tls {
                    send(certificate.handshake(socket).await?).await?
                } else {
                    send(socket).await?
                }
                expected.push(if is_trusted { CLAIMED_ADDRESS } else { source });
            }
        }
        peer.pull_all(&address, "t", expected.len()).await?;
        let stored = peer.call(&address, pull_command("t", QueueOffset(0))).await?.body.to_bytes();
        let hosts: Vec<_> =
            records(&stored, BodyCrc::Check).map(|record| record.unwrap().born_host.to_string()).collect();
        let hosts: Vec<_> = hosts.iter().filter_map(|host| host.split(':').next()).collect();
        assert_eq!(hosts, expected, "{security}");
        running.stop().await;
    }
    Ok(())
}

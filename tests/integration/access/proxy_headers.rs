//! Tests of which peers may report a client's address in a PROXY protocol (HAProxy) header.

use bytes::Bytes;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::{forwarded, frame};
use mqcontainer_proxy::api::Code;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpSocket;

use crate::support::raw_connection::RawConnection;
use crate::support::tls::TestCertificate;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, grpc, pull_command,
    send_command, until,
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
async fn only_listed_balancers_can_claim_an_address() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let certificate = TestCertificate::new(dir.path())?;
    let [chain, key] = ["proxy.crt", "proxy.key"].map(|file| dir.path().join(file));
    let with_credentials = "access_key = \"cluster\"\nsecret_key = \"secret\"\nha.require_credentials = true\n";
    // Each case gives the `[security]` settings, and whether the load balancer and another peer are trusted.
    for (security, trusted) in [
        (String::new(), [false, false]),
        (format!("trusted_proxies = \"{LOAD_BALANCER_ADDRESS}\""), [true, false]),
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

#[apply(simulated_test!)]
async fn a_balancer_or_replica_does_not_lend_its_standing() -> TestResult<()> {
    for balancers in ["", "127.0.0.1"] {
        let [broker, grpc_port, proxy] = [(); 3].map(|()| free_port());
        let running = TestContainer::start(&format!(
            "{}[proxy]\ngrpcServerPort = {grpc_port}\nremotingListenPort = {proxy}\n\
             [security]\ntrusted_networks = '192.0.2.0/24'\ntrusted_proxies = '{balancers}'",
            broker_table("a", broker)
        ))
        .await?;
        for (client, is_refused) in [("192.0.2.1", false), ("198.51.100.1", true)] {
            for port in [broker, proxy] {
                let mut connection = RawConnection::connect(&format!("127.0.0.1:{port}")).await?;
                connection
                    .stream
                    .write_all(format!("PROXY TCP4 {client} 127.0.0.1 4711 {port}\r\n").as_bytes())
                    .await?;
                let remark = connection.call(&pull_command("t", QueueOffset(0))).await?.remark.unwrap_or_default();
                assert_eq!(
                    remark.starts_with(&format!("{client} may not")),
                    is_refused,
                    "{balancers} {port}: {remark}"
                );
            }
            let mut through_gateway = grpc::Client::connect(&running.container, "c").await;
            through_gateway.headers.push(("rpc-remote-address", client.to_owned()));
            let code = through_gateway.call_for_code("QueryRoute", &grpc::route_request("t")).await;
            assert_eq!(code == Code::Forbidden, is_refused, "{balancers} {client}: {code:?}");

            let mut creation = create_topic_command("t", "NORMAL", 1);
            forwarded::mark(&mut creation, client.parse()?);
            let code = RawConnection::connect(&format!("127.0.0.1:{broker}")).await?.call(&creation).await?.code;
            assert_eq!(code, if is_refused { response::NO_PERMISSION } else { response::SUCCESS });
        }
        running.stop().await;
    }
    Ok(())
}

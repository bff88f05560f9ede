//! A broker that listens on an IPv6 socket, which not every machine provides.

use std::net::{Ipv4Addr, SocketAddr};

use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use tokio::io::AsyncWriteExt;

use crate::support::raw_connection::RawConnection;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, free_port, pull_command, send_command, skip,
};

#[tokio::test]
async fn an_ipv4_client_is_stored_with_an_ipv4_born_host() -> TestResult<()> {
    if std::net::TcpListener::bind("[::ffff:127.0.0.1]:0").is_err() {
        skip("this machine has no IPv6 sockets");
        return Ok(());
    }
    // This makes the broker listen on an IPv6 socket that only local IPv4 clients can reach.
    let (dir, [admin, namesrv, port]) = (tempfile::tempdir()?, [(); 3].map(|()| free_port()));
    let text = configuration(dir.path(), admin, namesrv, &broker_table("a", port));
    let text = text.replace("bindAddress = \"127.0.0.1", "bindAddress = \"::ffff:127.0.0.1");
    let text = text + "[security]\ntrusted_proxies = '127.0.0.1'\ntrusted_networks = '192.0.2.1'";
    let running = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    running.container.ready().await?;
    let (peer, broker) = (TestClient::new(), format!("127.0.0.1:{port}"));
    let send = send_command("t", None, "body".into());
    let mut direct = RawConnection::connect(&broker).await?;
    let mut balanced = RawConnection::connect(&broker).await?;
    direct.call(&send).await?;
    balanced.stream.write_all(b"PROXY TCP6 ::ffff:192.0.2.1 ::1 4000 10911\r\n").await?;
    balanced.call(&send).await?;
    peer.pull_all(&broker, "t", 2).await?;
    for (expected, offset) in
        [direct.stream.local_addr()?, SocketAddr::from((Ipv4Addr::new(192, 0, 2, 1), 4000))].into_iter().zip(0..)
    {
        let pulled = peer.call(&broker, pull_command("t", QueueOffset(offset))).await?.body.to_bytes();
        assert_eq!(RecordView::parse(&pulled, BodyCrc::Check)?.born_host, expected);
    }
    running.stop().await;
    Ok(())
}

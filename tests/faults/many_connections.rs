//! Servers with more connections than the common limit of 1,024 open files allows.

use std::sync::atomic::Ordering;

use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::Limits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use crate::support::remoting::*;
use crate::support::tls::{any_server, responds, test_client};
use crate::support::{self, TestContainer, TestResult, has_open_files};

/// Enough for all these tests at once. Both ends of every connection are in this process.
const OPEN_FILES: u64 = 8_000;

/// The start of a ClientHello whose remainder never arrives.
const PARTIAL_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01";

#[tokio::test]
async fn two_thousand_idle_connections_do_not_affect_other_clients() {
    if !has_open_files(OPEN_FILES) {
        return;
    }
    let server = Server::start(Limits::default());
    let mut idle = Vec::new();
    for n in 0..2000 {
        let mut peer = server.peer().await;
        if n % 2 == 0 {
            peer.send(&request(ECHO, n, &[0; 1000])).await;
            peer.expect_echo(n, &[0; 1000]).await;
        }
        idle.push(peer);
    }
    until("all connections are accepted", || server.count(|c| &c.active) == 2000).await;
    server.assert_serves_new_client().await;
    assert_eq!(server.transport.partial_bytes(), 0);
    drop(idle);
    until("all connections are closed", || server.transport.open_connections() == 0).await;
    assert_eq!(server.service.closed.load(Ordering::SeqCst), 2001);
}

/// The received parts of many incomplete small frames and one large frame together exceed the limit for partial frames.
#[tokio::test]
async fn many_incomplete_small_frames_do_not_block_a_large_frame() {
    const PEERS: usize = 400;
    const LIMIT: usize = 32 << 20;
    if !has_open_files(OPEN_FILES) {
        return;
    }
    let server = Server::start(Limits { partial_bytes: LIMIT, slow_frame: DEADLINE, ..Limits::default() });
    let frame = encode_frames(&[Command { body: vec![0; 60_000].into(), ..oneway(ECHO, 0) }]);
    let (start, end) = frame.split_at(59_000);
    let mut peers = Vec::new();
    for _ in 0..PEERS {
        let mut peer = server.peer().await;
        peer.send_bytes(start).await;
        peers.push(peer);
    }
    until("the frames are being received", || server.transport.partial_bytes() >= PEERS * 59_000).await;
    // This frame fits only because the incomplete small frames count against a separate budget.
    let mut large = server.peer().await;
    large.send(&Command { body: vec![0; 15 << 20].into(), ..oneway(ECHO, 0) }).await;
    until("the large frame has arrived", || server.service.oneways.load(Ordering::SeqCst) == 1).await;
    for peer in &mut peers {
        peer.send_bytes(end).await;
    }
    until("all frames have arrived", || server.service.oneways.load(Ordering::SeqCst) == PEERS + 1).await;
    until("their memory is released", || server.transport.partial_bytes() == 0).await;
}

#[tokio::test]
async fn stalled_handshakes_are_evicted_and_delay_neither_clients_nor_the_shutdown() -> TestResult<()> {
    const HANDSHAKES_MAX: usize = 1024;
    if !has_open_files(OPEN_FILES) {
        return Ok(());
    }
    let running = TestContainer::start("").await?;
    let (options, mut stalled) = (any_server(), Vec::new());
    let established = test_client(Some(&options));
    established.call_any_code(&running.namesrv, Default::default()).await?;
    for _ in 0..HANDSHAKES_MAX + 50 {
        let socket = TcpSocket::new_v4()?;
        socket.bind("127.0.0.2:0".parse()?)?;
        let mut socket = socket.connect(running.namesrv.parse()?).await?;
        socket.write_all(PARTIAL_HELLO).await?;
        stalled.push(socket);
    }
    let aborted_handshakes = || async {
        let (_, metrics) = running.http_get("/metrics").await.unwrap();
        let count = |outcome: &str| {
            let series = format!("mqcontainer_tls_handshakes_total{{outcome=\"{outcome}\"");
            let line = metrics.lines().find(|line| line.starts_with(&series)).unwrap();
            line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()
        };
        count("evicted") + count("timeout")
    };
    support::until("the excess is closed", || async { aborted_handshakes().await >= 50.0 }).await;
    assert!(responds(&running.namesrv, Some(&options)).await && responds(&running.namesrv, None).await);
    established.call_any_code(&running.namesrv, Default::default()).await?;
    assert_eq!(tokio::time::timeout(DEADLINE, stalled[0].read(&mut [0])).await?.unwrap_or(0), 0);
    tokio::time::timeout(DEADLINE, running.stop()).await?;
    Ok(())
}

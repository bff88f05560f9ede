//! A master whose advertised host forwards its client port, but not its HA port.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::nodes::{controller, prepare_nodes, write_replica};
use super::witness::BYTES_PER_SECOND;
use super::{LOOPBACK, slave};
use crate::support::cluster::Cluster;
use crate::support::{DEADLINE, TestResult};

const OUTSIDE: &str = "127.0.0.2";

/// Starts the master, and returns the listener at its advertised address.
async fn start_master(cluster: &mut Cluster, settings: &str) -> TestResult<TcpListener> {
    let outside = TcpListener::bind(cluster.hosts[0].broker("a").replace(LOOPBACK, OUTSIDE)).await?;
    write_replica(&cluster.hosts[0], &format!("brokerIP1 = {OUTSIDE:?}\n{settings}"));
    cluster.start();
    Ok(outside)
}

async fn check_replication(mut cluster: Cluster, master: &str, slave: &str) -> TestResult<()> {
    let outside = start_master(&mut cluster, master).await?;
    let inside: Arc<str> = cluster.hosts[0].broker("a").into();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = outside.accept().await {
            let inside = Arc::clone(&inside);
            tokio::spawn(
                async move { copy_bidirectional(&mut client, &mut TcpStream::connect(&*inside).await?).await },
            );
        }
    });
    cluster.await_health(1);
    cluster.shell().ok("send t hello");
    write_replica(&cluster.hosts[1], slave);
    cluster.hosts[1].kill_and_restart();
    // The cluster is healthy only once the slave has the master's whole log.
    cluster.await_health(2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_replicates_from_the_local_address() -> TestResult<()> {
    check_replication(prepare_nodes(&[LOOPBACK; 2], BYTES_PER_SECOND), "", &slave(1)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_in_controller_mode_replicates_from_the_local_address() -> TestResult<()> {
    let cluster = prepare_nodes(&[LOOPBACK; 2], BYTES_PER_SECOND);
    let settings = format!("enableControllerMode = true\ncontrollerAddr = {:?}\n", controller(&cluster));
    check_replication(cluster, &settings, &settings).await
}

/// Forwards the connections of `outside` to `inside`, and replaces `from` with `to` in each response.
async fn forward_and_rewrite(outside: TcpListener, inside: String, from: String, to: String) {
    while let Ok((client, _)) = outside.accept().await {
        let (mut requests, mut client) = client.into_split();
        let (mut responses, mut server) = TcpStream::connect(&inside).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut requests, &mut server).await });
        let from = from.clone();
        let to = to.clone();
        tokio::spawn(async move {
            while let Ok(length) = responses.read_u32().await {
                let mut frame = vec![0; length as usize];
                responses.read_exact(&mut frame).await?;
                if let Some(at) = frame.windows(from.len()).position(|bytes| bytes == from.as_bytes()) {
                    frame[at..at + from.len()].copy_from_slice(to.as_bytes());
                }
                client.write_u32(length).await?;
                client.write_all(&frame).await?;
            }
            std::io::Result::Ok(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_sends_no_hello_to_another_server_at_the_local_address() -> TestResult<()> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], BYTES_PER_SECOND);
    let outside = start_master(&mut cluster, "").await?;
    // On another network, the master's local address would lead to the other server without this rewriting.
    let local = format!("{LOOPBACK}:{}", outside.local_addr()?.port() + 1);
    let other = local.replace(LOOPBACK, "127.0.0.3");
    let other_server = TcpListener::bind(&other).await?;
    tokio::spawn(forward_and_rewrite(outside, cluster.hosts[0].broker("a"), local, other));
    write_replica(&cluster.hosts[1], &slave(1));
    cluster.hosts[1].kill_and_restart();
    let deadline = tokio::time::Instant::now() + DEADLINE;
    // Attempts that the slave has made during its start may have timed out, but it would not repeat a successful one.
    let mut answered_count = 0;
    while answered_count < 4 {
        let (mut link, _) = tokio::time::timeout_at(deadline, other_server.accept()).await??;
        let Ok(question) = link.read_u8().await else { continue };
        answered_count += 1;
        link.write_all(&[question; 9]).await?;
        assert!(tokio::time::timeout(DEADLINE, link.read_u8()).await?.is_err(), "the slave must close the link");
    }
    Ok(())
}

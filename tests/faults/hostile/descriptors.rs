//! Connections that take all file descriptors take none from the stores.

use tokio::net::TcpStream;

use crate::hostile::setup::SmallContainer;
use crate::support::process::Process;
use crate::support::{Outcome, Peer, get, until};

/// Files the program may open.
const FD_LIMIT: usize = 300;
/// Topics that need files of their own, in each broker.
const TOPICS: usize = 100;

#[tokio::test]
async fn connections_cannot_exhaust_descriptors_of_stores() -> Outcome<()> {
    // So that files are opened all the time.
    let setup = SmallContainer::new("", "mappedFileSizeConsumeQueue = 20000\n")?;
    let log = std::fs::File::create(setup.file("log"))?;
    let process = Process::start(setup.command(&format!("ulimit -n {FD_LIMIT}; "), "info").stderr(log))?;
    let peers = [Peer::new(), Peer::new()];
    for (peer, broker) in peers.iter().zip(&setup.brokers) {
        peer.send(broker, "T", "connected before").await?;
    }
    let mut idle = Vec::new();
    for _ in 0..2 * FD_LIMIT {
        idle.push(TcpStream::connect(&setup.namesrv).await?);
    }
    let body = "x".repeat(9_000);
    for number in 0..TOPICS {
        for (peer, broker) in peers.iter().zip(&setup.brokers) {
            peer.send(broker, &format!("T{number}"), &body).await?;
        }
    }
    drop(idle);
    for broker in &setup.brokers {
        until("a new client is served", || async { Peer::new().send(broker, "T", "after").await.is_ok() }).await;
    }
    let (_, brokers) = get(setup.http, "/brokers").await?;
    assert_eq!(brokers.matches("\"restarts\": 0").count(), 2, "{brokers}");
    let warnings = setup.read("log")?.matches("connections are refused").count();
    assert_eq!(warnings, 1, "one line says it");
    process.stop()
}

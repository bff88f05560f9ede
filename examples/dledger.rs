//! Example of DLedger failover. Three members elect a leader, which is removed while a producer is sending. Another
//! member becomes leader, and no acknowledged message is lost.
//!
//! ```text
//! container: NameServer, broker-d n0, broker-d n1, broker-d n2      one of them is the leader, and is removed
//! ```
//!
//! `cargo run --example dledger`
#![allow(clippy::disallowed_methods, reason = "an example reads the clock")]

mod support;

use std::time::Instant;

use support::{ExampleResult, RunningContainer, TestClient, free_port, member_tables, wait_until};

const TOPIC: &str = "Elected";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    let tables = member_tables("broker-d", &ports, dir.path()).concat();
    let running = RunningContainer::start_in(dir, &tables).await?;
    let client = TestClient::new();

    let first_leader = wait_for_leader(&running, &client).await?;
    println!("the leader is {first_leader}");
    for number in 1..=3 {
        client.send(&first_leader, TOPIC, &number.to_string()).await?;
    }
    println!("SEND_OK: two of three members have the message");
    // `/readyz` returns 503 until the group can tolerate the loss of any one member.
    wait_until("the group can tolerate the loss of one member", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;

    let member = ports.iter().position(|port| first_leader.ends_with(&format!(":{port}"))).ok_or("not a member")?;
    let removed_at = Instant::now();
    let response = client.remove_broker_id(&running.admin, "broker-d", i64::try_from(member)?).await?;
    println!("REMOVE_BROKER DefaultCluster:broker-d:{member}: code {}", response.code);
    let next_leader = wait_for_other_leader(&running, &client, &first_leader).await?;
    wait_until("the next leader accepts messages", || async { client.send(&next_leader, TOPIC, "4").await.is_ok() })
        .await;
    println!("producers continue on {next_leader} after {} ms", removed_at.elapsed().as_millis());
    println!("the new leader has {:?}", client.pull_all(&next_leader, TOPIC, 4).await?);

    let (_, ready) = running.http_get("/readyz").await?;
    print!("{ready}");
    running.stop().await;
    Ok(())
}

/// Returns the leader's address. The leader is the member that is registered under broker id 0.
async fn wait_for_leader(running: &RunningContainer, client: &TestClient) -> ExampleResult<String> {
    wait_for_other_leader(running, client, "").await
}

/// Waits for a leader whose address is not `previous`. Every broker has the topic TBW102, so its route lists the
/// leader.
async fn wait_for_other_leader(
    running: &RunningContainer,
    client: &TestClient,
    previous: &str,
) -> ExampleResult<String> {
    let find_leader = || async {
        let route = client.route(&running.namesrv, "TBW102").await.unwrap_or_default();
        route.into_iter().find(|(name, address)| name == "broker-d" && address != previous).map(|(_, address)| address)
    };
    wait_until("a leader is registered", || async { find_leader().await.is_some() }).await;
    Ok(find_leader().await.ok_or("the leader is no longer registered")?)
}

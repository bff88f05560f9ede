//! A planned handover to a replica that still runs the older release.

use std::path::Path;
use std::process;

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;

use super::newer_program;
use crate::support::cluster::{Cluster, Mode};
use crate::support::{TestClient, TestResult, last_release, send_command, until};

/// The revision of 0.1.2, the last release that accepts no relayed requests.
const WITHOUT_RELAY: &str = "a0e417b3";

async fn move_leader(cluster: &Cluster, client: &TestClient, number: usize) -> TestResult<()> {
    cluster.await_ready(cluster.hosts.len());
    for host in cluster.hosts.iter().cycle().skip(number).take(cluster.hosts.len()) {
        let body = format!("preferredLeaderId=n{number}").into_bytes().into();
        client
            .call(&host.broker("a"), Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() })
            .await?;
    }
    let leader = &cluster.hosts[number].broker("a");
    until("the member accepts sends", || async { client.send(leader, "t", "probe").await.is_ok() }).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_former_leader_relays_to_a_successor_of_the_last_release() -> TestResult<()> {
    check_handover_to(last_release::program()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_former_leader_responds_like_a_follower_if_its_successor_has_no_relay() -> TestResult<()> {
    check_handover_to(&last_release::build(WITHOUT_RELAY)).await
}

async fn check_handover_to(older: &Path) -> TestResult<()> {
    // The relay and this command appeared in the same release.
    let has_relay = process::Command::new(older).args(["maintenance", "on", "--help"]).output()?.status.success();
    let mut cluster = Cluster::builder(Mode::Dledger).release(older).ordinary_files().start();
    cluster.hosts[0].stop();
    cluster.hosts[0].start_release(&newer_program());
    let client = TestClient::new();
    move_leader(&cluster, &client, 0).await?;
    move_leader(&cluster, &client, 1).await?;

    let members = Vec::from_iter(cluster.hosts.iter().map(|host| host.broker("a")));
    let send = |number: usize| client.call_any_code(&members[number], send_command("t", None, "m".into()));
    let refusal = send(2).await?.code;
    assert_ne!(refusal, response::SUCCESS);
    assert_eq!(send(0).await?.code, if has_relay { response::SUCCESS } else { refusal });
    let has_warned = || cluster.hosts[0].log().contains("refuses relayed requests");
    until("the former leader logs the cause", || async { has_relay || has_warned() }).await;
    Ok(())
}

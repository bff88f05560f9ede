//! A planned handover to a replica that still runs the older release.

use std::process;

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;

use super::cluster::{Cluster, Mode, Release};
use super::newer_program;
use crate::support::{TestClient, TestResult, last_release, send_command, until};

async fn move_leader(cluster: &Cluster, client: &TestClient, number: usize) -> TestResult<()> {
    cluster.await_health();
    for node in cluster.nodes.iter().cycle().skip(number).take(cluster.nodes.len()) {
        let body = format!("preferredLeaderId=n{number}").into_bytes().into();
        client.call(&node.broker, Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await?;
    }
    let leader = &cluster.nodes[number].broker;
    until("the member accepts sends", || async { client.send(leader, "t", "probe").await.is_ok() }).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_responds_like_a_follower_if_its_successor_has_no_relay() -> TestResult<()> {
    let older = last_release::program();
    // The relay and this command appeared in the same release.
    let has_relay = process::Command::new(older).args(["maintenance", "on", "--help"]).output()?.status.success();
    let mut cluster = Cluster::start(Mode::Dledger, Release { program: older, archive: "" });
    cluster.nodes[0].stop();
    cluster.nodes[0].start(Release { program: &newer_program(), archive: "" });
    let client = TestClient::new();
    move_leader(&cluster, &client, 0).await?;
    move_leader(&cluster, &client, 1).await?;

    let send = |number: usize| client.call_any_code(&cluster.nodes[number].broker, send_command("t", None, "m".into()));
    let refusal = send(2).await?.code;
    assert_ne!(refusal, response::SUCCESS);
    assert_eq!(send(0).await?.code, if has_relay { response::SUCCESS } else { refusal });
    let has_warned = || cluster.nodes[0].logs().contains("refuses relayed requests");
    until("the former leader logs the cause", || async { has_relay || has_warned() }).await;
    Ok(())
}

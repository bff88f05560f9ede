//! A planned handover to a replica that still runs the last release.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;

use super::newer_program;
use crate::support::cluster::{Cluster, Mode};
use crate::support::{TestClient, TestResult, last_release, send_command, until};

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
    let mut cluster = Cluster::builder(Mode::Dledger).release(last_release::program()).ordinary_files().start();
    cluster.hosts[0].stop();
    cluster.hosts[0].start_release(&newer_program());
    let client = TestClient::new();
    move_leader(&cluster, &client, 0).await?;
    move_leader(&cluster, &client, 1).await?;

    let members = Vec::from_iter(cluster.hosts.iter().map(|host| host.broker("a")));
    let send = |number: usize| client.call_any_code(&members[number], send_command("t", None, "m".into()));
    assert_ne!(send(2).await?.code, response::SUCCESS);
    assert_eq!(send(0).await?.code, response::SUCCESS);
    Ok(())
}

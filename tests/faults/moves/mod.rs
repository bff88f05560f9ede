//! The procedures of `docs/operations/move-replicas.md`, with a process for each container and under load. Each
//! container has its own file. Every `reload` runs twice, and the new container is killed after it has begun to copy,
//! to show that an interrupted procedure can be repeated.

mod diagnosis;
mod full_disk;
mod nodes;
mod port_mapping;
mod witness;

use std::sync::Arc;

use mqcontainer::admin::AdminClient;

use self::nodes::{assert_replicas_on, controller, peer, prepare_nodes, run_once, run_twice, write_replica};
use self::witness::{BYTES_PER_SECOND, Watch, Witness};
use crate::support::cluster::{Cluster, Host, LONG_ELECTION_TIMEOUT};
use crate::support::{DEADLINE, TestResult};

/// The exit code of a command that has left something to the operator.
const INCOMPLETE: i32 = 4;
const LOOPBACK: &str = "127.0.0.1";
const MASTER: &str = "brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 2\ninSyncReplicas = 2\n";

fn slave(id: u32) -> String {
    format!("brokerRole = \"SLAVE\"\nbrokerId = {id}\ntotalReplicas = 2\ninSyncReplicas = 2\n")
}

/// Starts a master in container 0 and its slave in container 1, and adds slave 2 to container 2.
async fn pair_with_new_slave() -> TestResult<(Cluster, Witness)> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 3], BYTES_PER_SECOND);
    write_replica(&cluster.hosts[0], MASTER);
    write_replica(&cluster.hosts[1], &slave(1));
    let witness = Witness::start(&mut cluster, 2).await?;
    add_replica(&mut cluster, 2, &slave(2));
    cluster.await_health(3);
    witness.send_near_timer(&cluster).await?;
    Ok((cluster, witness))
}

fn add_replica(cluster: &mut Cluster, node: usize, settings: &str) {
    write_replica(&cluster.hosts[node], settings);
    run_twice(&cluster.hosts[node], "reload");
    cluster.hosts[node].kill_and_restart();
    run_twice(&cluster.hosts[node], "reload");
}

fn remove_replica(node: &Host) {
    node.file.remove("broker");
    run_twice(node, "reload --yes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_moves() -> TestResult<()> {
    let (cluster, witness) = pair_with_new_slave().await?;
    remove_replica(&cluster.hosts[1]);
    assert_replicas_on(&cluster, &[0, 2]);
    witness.assert_nothing_lost(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_master_moves_with_a_pause_of_sends() -> TestResult<()> {
    let (cluster, witness) = pair_with_new_slave().await?;
    // Step 1 of "Swap the roles".
    write_replica(&cluster.hosts[0], &slave(3));
    run_twice(&cluster.hosts[0], "reload --yes");
    // Step 2.
    let brokers = cluster.shell().json_when("broker list", |brokers| brokers[2]["id"] == 3);
    assert_eq!(brokers[1]["container"], cluster.hosts[2].container());
    assert_eq!(brokers[1]["replication_lag_bytes"], 0);
    // Steps 3 and 4.
    write_replica(&cluster.hosts[2], MASTER);
    run_twice(&cluster.hosts[2], "reload --yes");
    cluster.await_health(3);
    remove_replica(&cluster.hosts[0]);
    assert_replicas_on(&cluster, &[1, 2]);
    assert_eq!(cluster.master(), 2);
    witness.assert_nothing_lost(&cluster).await
}

/// Which replica of a group with elections is moved.
#[derive(Clone, Copy, PartialEq)]
enum Moved {
    Master,
    Slave,
}

impl Moved {
    /// Returns the container of that replica, out of the first `count`.
    fn node(self, cluster: &Cluster, count: usize) -> usize {
        if self == Moved::Master { cluster.master() } else { (cluster.master() + 1) % count }
    }
}

async fn watch_sync_state_set(cluster: &Cluster) -> TestResult<Watch> {
    let admin = AdminClient::new(&cluster.namesrvs()).with_timeout(DEADLINE);
    let controller = Arc::new(admin.controller(&controller(cluster)).await?);
    Ok(Watch::start(move || {
        let controller = Arc::clone(&controller);
        async move { controller.replicas(&["a"]).await.unwrap()["a"].in_sync_replicas.len() }
    }))
}

async fn move_in_controller_mode(moved: Moved) -> TestResult<()> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 3], BYTES_PER_SECOND);
    let settings = format!(
        "enableControllerMode = true\ncontrollerAddr = {:?}\nallAckInSyncStateSet = true\n",
        controller(&cluster)
    );
    cluster.hosts[..2].iter().for_each(|node| write_replica(node, &settings));
    let witness = Witness::start(&mut cluster, 2).await?;
    let sync_state_set = watch_sync_state_set(&cluster).await?;
    let old = moved.node(&cluster, 2);
    add_replica(&mut cluster, 2, &settings);
    cluster.await_health(3);
    witness.send_near_timer(&cluster).await?;
    remove_replica(&cluster.hosts[old]);
    assert_replicas_on(&cluster, &[1 - old, 2]);
    sync_state_set.assert_never_below(2).await?;
    witness.assert_nothing_lost(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_master_moves_in_controller_mode() -> TestResult<()> {
    move_in_controller_mode(Moved::Master).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_slave_moves_in_controller_mode() -> TestResult<()> {
    move_in_controller_mode(Moved::Slave).await
}

const ALL_MEMBERS: [usize; 4] = [0, 1, 2, 3];

/// Returns the settings of the DLedger member in container `node`, whose list of peers has `members`.
fn member(cluster: &Cluster, node: usize, members: &[usize]) -> String {
    let peers = Vec::from_iter(members.iter().map(|member| peer(&cluster.hosts[*member]))).join(";");
    format!(
        "enableDLegerCommitLog = true\ndLegerSelfId = \"n{node}\"\ndLegerPeers = {peers:?}\n{LONG_ELECTION_TIMEOUT}"
    )
}

/// Gives the members in the containers `nodes` a list of peers and further `settings`. Only a list that drops a member
/// needs a confirmation.
fn reload_members(cluster: &Cluster, nodes: &[usize], members: &[usize], settings: &str) {
    let command = if members.len() < ALL_MEMBERS.len() { "reload --yes" } else { "reload" };
    for node in nodes {
        write_replica(&cluster.hosts[*node], &(member(cluster, *node, members) + settings));
        run_twice(&cluster.hosts[*node], command);
    }
}

/// Starts a group of three, and makes `n3` its fourth voter.
async fn group_with_new_voter() -> TestResult<(Cluster, Witness)> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 4], BYTES_PER_SECOND);
    for node in 0..3 {
        write_replica(&cluster.hosts[node], &member(&cluster, node, &[0, 1, 2]));
    }
    let witness = Witness::start(&mut cluster, 3).await?;
    reload_members(&cluster, &[0, 1, 2], &ALL_MEMBERS, "");
    let settings = member(&cluster, 3, &ALL_MEMBERS);
    add_replica(&mut cluster, 3, &settings);
    cluster.await_health(4);
    witness.send_near_timer(&cluster).await?;
    Ok((cluster, witness))
}

fn hand_over_to_new_voter(cluster: &Cluster, leader: usize) {
    reload_members(cluster, &[leader], &ALL_MEMBERS, "preferredLeaderId = \"n3\"\n");
    cluster.shell().json_when("broker list", |brokers| {
        brokers[0]["id"] == 0 && brokers[0]["container"] == cluster.hosts[3].container()
    });
}

fn members_without(old: usize) -> Vec<usize> {
    ALL_MEMBERS.into_iter().filter(|member| *member != old).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dledger_leader_moves() -> TestResult<()> {
    let (cluster, witness) = group_with_new_voter().await?;
    let old = cluster.master();
    let remaining = members_without(old);
    // The others drop the member while it still leads.
    reload_members(&cluster, &remaining, &remaining, "");
    remove_replica(&cluster.hosts[old]);
    assert_replicas_on(&cluster, &remaining);
    witness.assert_nothing_lost(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_dledger_group_is_healthy_while_a_dropped_follower_still_runs() -> TestResult<()> {
    let (cluster, witness) = group_with_new_voter().await?;
    let old = Moved::Slave.node(&cluster, 3);
    let remaining = members_without(old);
    reload_members(&cluster, &remaining, &remaining, "");
    cluster.await_health(4);
    remove_replica(&cluster.hosts[old]);
    assert_replicas_on(&cluster, &remaining);
    witness.assert_nothing_lost(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_dledger_move_completes_although_every_member_got_the_list_as_a_follower() -> TestResult<()> {
    let (cluster, witness) = group_with_new_voter().await?;
    let leader = cluster.master();
    let old = Moved::Slave.node(&cluster, 3);
    let remaining = members_without(old);
    cluster.hosts[old].file.remove("broker");
    run_once(&cluster.hosts[old], "reload --yes").expect(INCOMPLETE, "the DLedger group still expects");
    // Each member gets the new list while it is a follower.
    let followers = Vec::from_iter(remaining.iter().copied().filter(|member| *member != leader));
    reload_members(&cluster, &followers, &remaining, "");
    hand_over_to_new_voter(&cluster, leader);
    reload_members(&cluster, &[leader], &remaining, "");
    assert_replicas_on(&cluster, &remaining);
    witness.assert_nothing_lost(&cluster).await
}

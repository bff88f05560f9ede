//! Hosts that have all the addresses and names of a cluster, but another `cluster.id`.

use std::fs;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::{TestClient, TestResult, get, until};

const PROD: &str = "container.cluster.id = 'prod'";
const STAGING: &str = "container.cluster.id = 'staging'";
const RESTART: &str = "reload --all --restart --yes";
const FAILED: i32 = 2;

async fn await_refusal(host: &Host) {
    let is_refusal = |line: &str| {
        ["refused a connection with another cluster", "prod", "staging"].iter().all(|part| line.contains(part))
    };
    until(&format!("{} refuses a connection", host.name), || async { host.log().lines().any(is_refusal) }).await;
}

async fn refusals(host: &Host) -> TestResult<u64> {
    let (_, metrics) = get(host.http().parse()?, "/metrics").await?;
    let sample = metrics.lines().find(|line| line.starts_with("mqcontainer_cluster_id_refusals_total"));
    Ok(sample.and_then(|line| line.rsplit(' ').next()).ok_or("the metric is missing")?.parse()?)
}

/// Waits until `host` has had many more opportunities to join.
async fn await_further_refusals(host: &Host) -> TestResult<()> {
    let before = refusals(host).await?;
    until("further connections are refused", || async { refusals(host).await.is_ok_and(|now| now >= before + 10) })
        .await;
    Ok(())
}

fn has_stored(host: &Host, text: &str) -> bool {
    let log = fs::read(host.store("a").join("commitlog/00000000000000000000")).unwrap_or_default();
    log.windows(text.len()).any(|window| window == text.as_bytes())
}

async fn a_host_of_another_cluster_stays_out(mode: Mode) -> TestResult<()> {
    let mut cluster = Cluster::builder(mode).settings(PROD).start();
    cluster.shell().ok("topic create orders");
    let (master, client) = (cluster.master(), TestClient::new());
    let stranger = (master + 1) % 3;
    let master_address = cluster.hosts[master].broker("a");
    let (ip, port) = master_address.rsplit_once(':').unwrap();
    cluster.hosts[stranger].stop();
    cluster.hosts[stranger].file.edit(STAGING);
    if mode == Mode::MasterSlave {
        // This slave needs no NameServer to find the master, so only the replication handshake can stop it.
        let (name, ha_port) = (&cluster.hosts[stranger].name, port.parse::<u16>()? + 1);
        cluster.hosts[stranger].file.edit(&format!("defaults.on.{name}.haMasterAddress = '{ip}:{ha_port}'"));
    }
    cluster.hosts[stranger].start();
    await_refusal(&cluster.hosts[stranger]).await;
    await_refusal(&cluster.hosts[master]).await;

    until("a send is acknowledged", || async { client.send(&master_address, "orders", "only for prod").await.is_ok() })
        .await;
    await_further_refusals(&cluster.hosts[stranger]).await?;
    assert!(!has_stored(&cluster.hosts[stranger], "only for prod"));
    for (asked, other) in [(master, stranger), (stranger, master)] {
        let route = client.route_data(&cluster.hosts[asked].namesrv(), "orders").await;
        let groups = route.map(|route| route.broker_datas).unwrap_or_default();
        let other = cluster.hosts[other].broker("a");
        assert!(groups.iter().flat_map(|group| group.broker_addrs.values()).all(|address| *address != other));
    }

    // A host without an id is accepted, as Java and older releases are.
    cluster.hosts[stranger].stop();
    cluster.hosts[stranger].file.remove("container.cluster");
    cluster.hosts[stranger].start();
    cluster.await_ready(3);
    until("the message is copied", || async { has_stored(&cluster.hosts[stranger], "only for prod") }).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_of_another_cluster_stays_out() -> TestResult<()> {
    a_host_of_another_cluster_stays_out(Mode::MasterSlave).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_and_a_controller_of_another_cluster_stay_out() -> TestResult<()> {
    a_host_of_another_cluster_stays_out(Mode::Controller).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dledger_member_of_another_cluster_stays_out() -> TestResult<()> {
    a_host_of_another_cluster_stays_out(Mode::Dledger).await
}

#[test]
fn a_rolling_restart_adds_and_removes_the_id_but_does_not_replace_it() {
    let cluster = Cluster::builder(Mode::Dledger).installed().settings("container.masters.route_wait = 0").start();
    let restarts = || Vec::from_iter(cluster.hosts.iter().map(Host::restarts));
    cluster.edit(PROD);
    cluster.shell().ok(RESTART);
    assert_eq!(restarts(), [1, 1, 1]);

    cluster.edit(STAGING);
    cluster.shell().run(RESTART).expect(FAILED, "first remove the id");
    assert_eq!(restarts(), [1, 1, 1]);

    cluster.remove("container.cluster");
    cluster.shell().ok(RESTART);
    assert_eq!(restarts(), [2, 2, 2]);
    cluster.await_health(3);
    assert!(cluster.hosts.iter().all(|host| !host.log().contains("another cluster")));
}

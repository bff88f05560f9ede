//! What a host does, and reports, when it loses some or all of the others. The stock clients' side is in
//! `tests/interop/moving_masters/partitions.rs`.

use std::io::ErrorKind;

use mqcontainer_protocol::codes::{language, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::topic_name::SELF_TEST;
use serde_json::Value;
use tokio::time::error::Elapsed;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::namespaces::run_isolated;
use crate::support::network::{self, LinkCondition, Network};
use crate::support::raw_connection::RawConnection;
use crate::support::shell::Exited;
use crate::support::{DEADLINE, TestResult, free_port, get, grpc, send_command, until};

const FOR_KUBERNETES: &str = "/servingz?replicas=ready";

async fn http_get(host: &Host, path: &str) -> (u16, String) {
    get(host.http().parse().unwrap(), path).await.unwrap()
}

async fn until_status(host: &Host, path: &str, status: u16) {
    until(&format!("{path} of {} is {status}", host.name), async || http_get(host, path).await.0 == status).await;
}

fn query_in(language: u8) -> Command {
    Command { language, ..route_query(SELF_TEST) }
}

/// Returns a connection on which a Java client has received a route.
async fn connect_with_route(address: &str) -> TestResult<RawConnection> {
    let mut connection = RawConnection::connect(address).await?;
    assert_eq!(connection.call(&query_in(language::JAVA)).await?.code, response::SUCCESS);
    Ok(connection)
}

#[track_caller]
fn assert_closed(result: TestResult<Command>) {
    assert!(result.as_ref().is_err_and(|error| !error.is::<Elapsed>()), "{result:?}");
}

fn broker_on(name: &str, hosts: &[&str]) -> String {
    format!("[[broker]]\nbrokerName = '{name}'\nlistenPort = {}\nhosts = {hosts:?}\n", free_port())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_without_its_peers_turns_clients_away_until_they_return() -> TestResult<()> {
    let mut cluster = Cluster::builder(Mode::Dledger).proxies().start();
    let (namesrv, proxy) = (cluster.host("c").namesrv(), cluster.host("c").address("proxy.remotingListenPort"));
    let (mut at_namesrv, mut at_proxy) = (connect_with_route(&namesrv).await?, connect_with_route(&proxy).await?);
    let mut grpc_client = grpc::Client::connect_to(proxy.parse()?, "idle").await;
    assert_eq!(http_get(cluster.host("c"), "/servingz").await, (200, "serving\n".to_owned()));

    cluster.host_mut("a").kill();
    cluster.host_mut("b").kill();
    let survivor = cluster.host("c");
    until_status(survivor, "/servingz", 503).await;
    assert_eq!(http_get(survivor, "/livez").await.0, 200);
    assert!(http_get(survivor, "/metrics").await.1.contains("\nmqcontainer_host_cut_off 1"));
    assert_closed(at_namesrv.next_response().await);
    assert_closed(at_proxy.next_response().await);
    let _how_it_ended = tokio::time::timeout(DEADLINE, &mut grpc_client.connection).await?;
    assert_closed(RawConnection::connect(&proxy).await?.call(&query_in(language::JAVA)).await);

    let mut java = RawConnection::connect(&namesrv).await?;
    assert_eq!(java.call(&query_in(language::JAVA)).await?.code, response::SYSTEM_BUSY);
    assert_closed(java.next_response().await);
    assert_closed(RawConnection::connect(&namesrv).await?.call(&query_in(language::GO)).await);
    let mut own_tool = RawConnection::connect(&namesrv).await?;
    assert_eq!(own_tool.call(&query_in(language::RUST)).await?.code, response::SUCCESS);

    cluster.start();
    cluster.await_ready(3);
    until_status(cluster.host("c"), "/servingz", 200).await;
    connect_with_route(&namesrv).await?;
    connect_with_route(&proxy).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_without_a_master_takes_no_running_host_out_of_rotation() {
    let brokers = broker_on("all", &["a", "b", "c"]) + &broker_on("pair", &["a", "b"]);
    let mut cluster = Cluster::builder(Mode::Dledger).settings(&brokers).build();
    cluster.start();
    cluster.await_ready(5);
    until_status(cluster.host("a"), FOR_KUBERNETES, 200).await;
    assert_eq!(http_get(cluster.host("a"), "/servingz?replicas=all").await.0, 400);

    cluster.host_mut("b").kill();
    until_status(cluster.host("a"), "/readyz?broker=pair", 503).await;
    until_status(cluster.host("a"), FOR_KUBERNETES, 200).await;
    assert_eq!(http_get(cluster.host("a"), "/readyz").await.0, 503);
    assert_eq!(http_get(cluster.host("a"), "/servingz").await.0, 200);

    // A new process gets no exception, so that a rollout stops here.
    cluster.host_mut("a").kill_and_restart();
    until_status(cluster.host("a"), "/readyz?broker=all", 200).await;
    until_status(cluster.host("a"), "/servingz", 200).await;
    assert_eq!(http_get(cluster.host("a"), FOR_KUBERNETES).await.0, 503);
}

#[test]
fn a_name_server_that_hears_no_other_host_refuses_other_machines_and_serves_its_own() -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(deafen_host()))
}

async fn deafen_host() -> TestResult<()> {
    let (network, [a, b, c]) = (Network::create(0, 3)?, [1, 2, 3].map(network::Host));
    let mut cluster = Cluster::builder(Mode::Dledger).build();
    cluster.move_into(&network);
    cluster.start();
    cluster.await_ready(3);
    let namesrv = cluster.host("c").namesrv();

    network.set_link(a, c, LinkCondition::BLOCKED);
    network.set_link(b, c, LinkCondition::BLOCKED);
    let is_refused =
        || std::net::TcpStream::connect(&namesrv).is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused);
    until("clients find the port closed", async || is_refused()).await;
    let brokers = Exited::run(cluster.host("c").local_command().args(["broker", "list"]), b"");
    assert!(brokers.stdout.contains(&cluster.host("c").broker("a")), "{brokers:?}");
    assert!(is_refused());

    network.heal();
    until_status(cluster.host("c"), "/servingz", 200).await;
    until("clients get routes again", async || {
        let Ok(mut connection) = RawConnection::connect(&namesrv).await else { return false };
        connection.call(&query_in(language::JAVA)).await.is_ok_and(|route| route.code == response::SUCCESS)
    })
    .await;
    Ok(())
}

#[test]
fn a_rebalance_names_the_failed_link_instead_of_waiting_for_it() -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(rebalance_over_failed_link()))
}

async fn rebalance_over_failed_link() -> TestResult<()> {
    let (network, [b, c]) = (Network::create(0, 3)?, [2, 3].map(network::Host));
    let mut cluster = Cluster::builder(Mode::Dledger).brokers(&["x", "y"]).build();
    cluster.edit("container.masters.rebalance_delay = 0");
    cluster.move_into(&network);
    cluster.start();
    cluster.await_health(6);
    let shell = cluster.shell();
    for name in ["x", "y"] {
        shell.json_when(&format!("broker elect {name} {} --yes", cluster.host("a").broker(name)), |_| true);
    }

    network.set_link(b, c, LinkCondition::BLOCKED);
    // The first command starts before the hosts have noticed the cut.
    for line in ["broker rebalance", "broker rebalance", "broker rebalance --dry-run"] {
        let result = shell.run(line);
        assert!(result.code != 0 && result.stderr.contains("cannot reach host"), "{line}: {result:#?}");
    }

    network.heal();
    until("a master moves", async || shell.run("broker rebalance").code == 0).await;
    Ok(())
}

#[test]
fn a_failed_link_is_reported_and_avoided() -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(cut_links()))
}

/// The hosts `a` and `b` each have one broker without replicas, and `c` has only the Proxy.
async fn cut_links() -> TestResult<()> {
    let (network, [a, b, c]) = (Network::create(0, 3)?, [1, 2, 3].map(network::Host));
    let brokers = broker_on("x", &["a"]) + &broker_on("y", &["b"]);
    let mut cluster = Cluster::builder(Mode::MasterSlave).proxies().settings(&brokers).build();
    for key in ["master", "brokerRole", "inSyncReplicas", "slaveTimeout"] {
        cluster.remove(&format!("defaults.{key}"));
    }
    cluster.edit("namesrv.hosts = ['a', 'b']\nproxy.hosts = ['c']");
    cluster.move_into(&network);
    cluster.start();
    cluster.await_ready(2);
    let shell = cluster.shell();
    shell.ok(&format!("topic create {} --queues 1", grpc::TOPIC));

    network.set_link(b, c, LinkCondition::BLOCKED);
    let expected = "Clients of the Proxy on host c cannot use the broker y.\n";
    until("status names the clients", async || shell.run("status").stdout.starts_with(expected)).await;
    assert_ne!(shell.run("status").code, 0);
    assert!(http_get(cluster.host("c"), "/metrics").await.1.contains("\nmqcontainer_unreachable_masters 1"));
    assert_eq!(http_get(cluster.host("c"), "/servingz").await.0, 200);
    // The Proxy fails requests at once only when the whole host is silent, which can take one more round.
    let metrics = async || http_get(cluster.host("c"), "/metrics").await.1;
    until("c has lost the host b", async || metrics().await.contains("\nmqcontainer_unreachable_hosts 1")).await;

    let proxy = cluster.host("c").address("proxy.remotingListenPort");
    let producer = grpc::Client::connect_to(proxy.parse()?, "producer").await;
    for number in 0..4 {
        producer.send(grpc::message(&number.to_string())).await;
    }
    let mut send_to_y = send_command(grpc::TOPIC, None, "m".into());
    send_to_y.ext.set("n", "y");
    let mut remoting = RawConnection::connect(&proxy).await?;
    let remark = remoting.call(&send_to_y).await?.remark.unwrap_or_default();
    assert!(remark.starts_with("this Proxy cannot reach the master of y"), "{remark}");

    network.set_link(a, b, LinkCondition::BLOCKED);
    until("the page of a shows both hosts", async || {
        let body = http_get(cluster.host("a"), "/api/v1/cluster/hosts").await.1;
        let hosts: Value = serde_json::from_str(&body).unwrap();
        hosts["items"][0]["state"] == "up" && hosts["items"][1]["state"] == "down"
    })
    .await;

    network.heal();
    cluster.await_health(2);
    assert_eq!(remoting.call(&send_to_y).await?.code, response::SUCCESS);
    Ok(())
}

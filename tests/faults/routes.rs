//! The routes that stock clients and tools get while NameServers restart and masters are elected.

use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::{language, version};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::json;

use crate::support::cluster::{Cluster, Mode};
use crate::support::raw_connection::RawConnection;
use crate::support::{TestClient, TestResult, until};

async fn route_for_java(namesrv: &str) -> TestResult<TopicRouteData> {
    let query = Command { language: language::JAVA, version: version::CURRENT, ..route_query("t") };
    let response = RawConnection::connect(namesrv).await?.call(&query).await?;
    assert_eq!(response.remark, None);
    Ok(json::from_java(&response.body.to_bytes())?)
}

async fn route_with_masters(namesrv: &str, count: usize) -> TestResult<TopicRouteData> {
    let client = TestClient::new();
    until("every master has registered the topic", || async {
        client.route(namesrv, "t").await.is_ok_and(|masters| masters.len() == count)
    })
    .await;
    route_for_java(namesrv).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_answers_of_a_restarted_name_server_are_complete() -> TestResult<()> {
    // The host c has no broker, whose start would give the others time to register.
    let mut cluster = Cluster::builder(Mode::MasterSlave)
        .brokers(&["x", "y"])
        .settings("defaults.hosts = ['a', 'b']\ndefaults.totalReplicas = 2")
        .build();
    cluster.start();
    cluster.await_ready(4);
    cluster.shell().ok("topic create t");
    let host = cluster.host_mut("c");
    let before = route_with_masters(&host.namesrv(), 2).await?;
    for is_killed in [false, true] {
        if is_killed {
            host.kill()
        } else {
            host.stop()
        }
        host.start();
        host.await_ready();
        assert_eq!(route_for_java(&host.namesrv()).await?, before, "killed: {is_killed}");
    }
    Ok(())
}

async fn check_routes_during_an_election(mode: Mode) -> TestResult<()> {
    // The fourth host has no vote. Without it, the survivor would be cut off and turn its clients away.
    let mut cluster = Cluster::builder(mode).hosts(4).proxies().build();
    cluster.edit("defaults.hosts = ['a', 'b', 'c']");
    if mode == Mode::Controller {
        cluster.edit("controller.hosts = ['a', 'b', 'c']");
    }
    cluster.start();
    cluster.await_ready(3);
    cluster.shell().ok("topic create t");
    let master = cluster.master();
    let survivor = &cluster.hosts[(master + 1) % 3];
    let (namesrv, proxy) = (survivor.namesrv(), survivor.address("proxy.remotingListenPort"));
    let before = route_with_masters(&namesrv, 1).await?;
    // Without a majority, the election does not end.
    cluster.hosts[(master + 2) % 3].kill();
    cluster.hosts[master].kill();

    let client = TestClient::new();
    until("mqcontainer's client sees no master", || async { client.route(&namesrv, "t").await.unwrap().is_empty() })
        .await;
    for address in [&namesrv, &proxy] {
        let route = route_for_java(address).await?;
        assert!(route.broker_datas[0].broker_addrs.contains_key(&0), "{route:?}");
        assert_eq!(route.queue_datas, before.queue_datas);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stock_clients_keep_their_queues_during_an_election_in_dledger_mode() -> TestResult<()> {
    check_routes_during_an_election(Mode::Dledger).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stock_clients_keep_their_queues_during_an_election_in_controller_mode() -> TestResult<()> {
    check_routes_during_an_election(Mode::Controller).await
}

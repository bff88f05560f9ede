//! Consumers whose broker name has only a slave that acts as master.

use mqcontainer_proxy::api::Code;
use mqcontainer_proxy::api::health::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus};

use super::client::*;
use super::*;
use crate::support::configuration;
use crate::support::slave_table;

#[apply(simulated_test!)]
async fn an_acting_master_serves_the_consumers_of_both_ports() {
    let dir = tempfile::tempdir().unwrap();
    let [admin, namesrv, master, slave, remoting] = [(); 5].map(|()| free_port());
    let tables = format!(
        "enableSlaveActingMaster = true\ncompatibleWithOldNameSrv = false\nslaveReadEnable = true\ntotalReplicas = 2\n{}{}{}",
        broker_table("a", master),
        slave_table("a", 1, slave, dir.path()),
        proxy_table(NO_MINIMUM_TIMEOUTS).replace("remotingListenPort = 0", &format!("remotingListenPort = {remoting}"))
    );
    let text = configuration(dir.path(), admin, namesrv, &tables)
        .replace("[namesrv]", "[namesrv]\nsupportActingMaster = true");
    let running = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await.unwrap();
    let [master, slave] = [master, slave].map(|port| format!("127.0.0.1:{port}"));
    let peer = TestClient::new();
    until("the master accepts a message", || async { peer.send(&master, TOPIC, "m").await.is_ok() }).await;
    let has_route = async || {
        peer.route_data(&running.namesrv, TOPIC).await.is_ok_and(|route| route.broker_datas[0].broker_addrs.len() == 2)
    };
    until("both replicas are in the route", has_route).await;
    until("the slave has the topic and its message", || async { peer.pull_all(&slave, TOPIC, 1).await.is_ok() }).await;
    let body = serde_json::json!({ "groupName": GROUP }).to_string().into_bytes().into();
    let create_group = Command { code: request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, body, ..Command::default() };
    peer.call(&master, create_group).await.unwrap();
    until("the slave has the group", || async {
        let query = Command { code: request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, ..Command::default() };
        String::from_utf8_lossy(&peer.call(&slave, query).await.unwrap().body.to_bytes()).contains(GROUP)
    })
    .await;

    peer.remove_broker(&running.admin, "a").await.unwrap();
    until("the slave acts as master", || async {
        let (_, metrics) = running.http_get("/metrics").await.unwrap();
        metrics.lines().any(|line| line.starts_with("mqcontainer_acting{") && line.ends_with(" 1"))
    })
    .await;
    let client = Client::connect(&running.container, "c").await;
    let message = client.next_message(&simple_poll(60_000)).await;
    assert_eq!(client.ack(&message).await, Code::Ok);
    let health: HealthCheckResponse = client.call("grpc.health.v1.Health/Check", &HealthCheckRequest::default()).await;
    assert_eq!(health.status(), ServingStatus::Serving);
    assert_eq!(peer.pull_all(&format!("127.0.0.1:{remoting}"), TOPIC, 1).await.unwrap(), ["m"]);
    running.stop().await;
}

//! The metrics ports that Java's keys give to single brokers.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use mqcontainer::internal::host_env;
use mqcontainer_config::Config;

use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, get, java_conf, until};

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn exporting_broker(name: &str, port: u16) -> String {
    broker_table(name, free_port()) + &format!("metricsExporterType = \"PROM\"\nmetricsPromExporterPort = {port}\n")
}

/// Waits until `port` serves the metrics of exactly these brokers.
async fn until_serves(port: u16, brokers: &[&str]) {
    until(&format!("port {port} serves {brokers:?}"), || async {
        let Ok((200, metrics)) = get(local(port), "/metrics").await else { return false };
        assert!(!metrics.contains("process_start_time_seconds"), "{metrics}");
        let series = metrics.lines().filter(|line| line.starts_with("rocketmq_topic_number{"));
        series.filter_map(|line| line.split_once("node_id=\"")?.1.split('"').next()).collect::<Vec<_>>() == brokers
    })
    .await;
}

#[apply(simulated_test!)]
async fn each_port_serves_its_own_brokers_while_they_are_in_the_container() -> TestResult<()> {
    let [shared, blocked, added] = [(); 3].map(|()| free_port());
    let obstacle = TcpListener::bind(local(blocked))?;
    let tables = exporting_broker("a", shared) + &exporting_broker("b", shared) + &exporting_broker("c", blocked);
    let running = TestContainer::start(&tables).await?;
    until_serves(shared, &["a", "b"]).await;
    assert_eq!(get(local(shared), "/api/v1/config").await?.0, 404);
    assert_eq!(running.http_get("/readyz?broker=c").await?.0, 200);
    drop(obstacle);

    let conf = running.file("d.conf");
    let keys =
        format!("metricsExporterType=PROM\nmetricsPromExporterHost=localhost\nmetricsPromExporterPort={added}\n");
    std::fs::write(&conf, java_conf("d", free_port(), &running.file("d")) + &keys)?;
    let client = TestClient::new();
    assert_eq!(client.add_broker(&running.admin, &conf).await?.code, 0);
    until_serves(added, &["d"]).await;
    until_serves(blocked, &["c"]).await;
    assert_eq!(client.remove_broker(&running.admin, "d").await?.code, 0);
    until("the removed broker's port closes", || async { get(local(added), "/metrics").await.is_err() }).await;
    running.stop().await;
    assert!(get(local(shared), "/metrics").await.is_err());
    Ok(())
}

#[apply(simulated_test!)]
async fn a_metrics_port_requires_the_credentials_of_the_http_port() -> TestResult<()> {
    let port = free_port();
    let security =
        "[security]\naccess_key = \"servers\"\nsecret_key = \"secret-of-servers\"\nhttp.require_credentials = true\n";
    let running = TestContainer::start(&(exporting_broker("a", port) + security)).await?;
    until("the port opens", || async { get(local(port), "/metrics").await.is_ok() }).await;
    assert_eq!(get(local(port), "/metrics").await?.0, 401);
    running.stop().await;
    Ok(())
}

#[test]
fn exporter_keys_that_cannot_apply_get_a_warning_instead_of_an_error() {
    let warnings = |text: &str| {
        let (_, warnings) = Config::load(Path::new("x.conf"), text.as_bytes(), &host_env()).unwrap();
        format!("{warnings:?}")
    };
    assert!(!warnings("brokerName=a\nmetricsExporterType=PROM\nmetricsPromExporterHost=").contains("Exporter"));
    assert!(warnings("brokerName=a\nmetricsExporterType=OTLP_GRPC").contains("add [http]"));
    assert!(warnings("controllerDLegerPeers=n0-127.0.0.1:9878\nmetricsExporterType=PROM").contains("add [http]"));
}

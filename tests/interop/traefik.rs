//! A push consumer behind Traefik, with the configuration from the manual. The tests of nginx and HAProxy are in the
//! target `program`, but this one has to outlast a timeout of a minute.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use mqcontainer::{Configuration, Container};
use mqcontainer_proxy::api::{ClientType, Code, Message, telemetry_command};

use crate::run::KillOnDrop;
use crate::server::skip_with_java_peer;
use crate::support::grpc::{Client, GROUP, TOPIC, consumer_settings, heartbeat, message, push_poll};
use crate::support::shell::Shell;
use crate::support::{TestContainer, TestResult, broker_table, free_port, get, until};
use crate::toolchain::is_installed;

const MANUAL: &str = include_str!("../../docs/deployment/load-balancers.md");

/// This exceeds Traefik's default read timeout and the Proxy's default invisible time, which are both a minute.
const PROCESSING_TIME: Duration = Duration::from_secs(65);

/// Writes the manual's file `name` into `dir`, and replaces the examples in it.
fn write_documented_file(dir: &Path, name: &str, replacements: &[(&str, &str)]) {
    let (_, rest) = MANUAL.split_once(&format!("```yaml\n# /etc/traefik/{name}\n")).unwrap();
    let mut text = rest.split_once("```").unwrap().0.to_owned();
    for (example, real) in replacements {
        assert_eq!(text.matches(example).count(), 1, "{example} in {name}");
        text = text.replace(example, real);
    }
    fs::write(dir.join(name), text).unwrap();
}

async fn start_traefik(dir: &Path, address: SocketAddr, proxies: &[Container; 2]) -> KillOnDrop {
    for setting in ["checkNewVersion: false", "sendAnonymousUsage: false"] {
        assert!(MANUAL.contains(setting), "without {setting}, Traefik may contact its makers");
    }
    let listen = address.to_string();
    write_documented_file(dir, "traefik.yml", &[("0.0.0.0:8081", &listen), ("/etc/traefik", dir.to_str().unwrap())]);
    let [first, second] = proxies.each_ref().map(|proxy| proxy.addresses().grpc.unwrap().to_string());
    write_documented_file(dir, "routes.yml", &[("10.0.0.1:8081", &first), ("10.0.0.2:8081", &second)]);
    let traefik = KillOnDrop(Command::new("traefik").arg("--configFile").arg(dir.join("traefik.yml")).spawn().unwrap());
    // Traefik listens before it has loaded its routes, and responds with its own error page until then.
    until("Traefik forwards requests", || async {
        get(address, "/").await.is_ok_and(|(_, body)| !body.contains("404 page not found"))
    })
    .await;
    traefik
}

async fn start_proxy(namesrv: &str) -> Container {
    let config = format!(
        "[proxy]\nnamesrvAddr = {namesrv:?}\nbindAddress = \"127.0.0.1\"\ngrpcServerPort = {}\nremotingListenPort = 0\n",
        free_port()
    );
    Container::launch(Configuration::from_text(&config).unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_consumer_keeps_its_stream_and_its_message_for_more_than_a_minute() -> TestResult<()> {
    if skip_with_java_peer() || !is_installed("traefik", "version") {
        return Ok(());
    }
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("status --wait 60s");
    shell.ok(&format!("topic create {TOPIC} --queues 1"));
    shell.ok(&format!("group create {GROUP}"));
    let proxies = [start_proxy(&running.namesrv).await, start_proxy(&running.namesrv).await];
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let _traefik = start_traefik(running.dir.path(), address, &proxies).await;

    let worker = Client::connect_to(address, "worker").await;
    let competitor = Client::connect_to(address, "rival").await;
    let settings = consumer_settings(ClientType::PushConsumer);
    let (mut telemetry, response) = worker.open_telemetry(settings.clone()).await;
    assert!(response.is_some());
    worker.send(Message { body: vec![7; 2 << 20].into(), ..message("large") }).await;
    let received = worker.next_message(&push_poll()).await;
    assert_eq!(received.body.len(), 2 << 20);

    let started = Instant::now();
    while started.elapsed() < PROCESSING_TIME {
        assert_eq!(worker.call_for_code("Heartbeat", &heartbeat()).await, Code::Ok);
        assert!(competitor.finds_nothing(5_000).await, "a message was redelivered although its consumer is alive");
    }
    telemetry.send_command(telemetry_command::Command::Settings(settings));
    assert!(telemetry.next_command().await.is_some(), "the telemetry stream has ended");
    assert_eq!(worker.ack(&received).await, Code::Ok);
    Ok(())
}

//! Push consumers whose calls are spread over several connections and Proxies, including by nginx and HAProxy with the
//! configurations from the manual.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Program};

use mqcontainer_protocol::codes::request;
use mqcontainer_proxy::api::*;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::support::grpc::*;
use crate::support::proxy_cluster::Cluster;
use crate::support::{free_port, skip, until};

const MANUAL: &str = include_str!("../../docs/deployment/load-balancers.md");

/// Proxy settings under which a message is invisible for 4 s at a time and a client expires after 3 s without a call.
const SHORT_TIMEOUTS: &str = "defaultInvisibleTimeMills = \"4s\"\nchannelExpiredTimeout = \"3s\"\n";

/// The simulated processing time. It exceeds both timeouts in `SHORT_TIMEOUTS`, so a Proxy that wrongly let either one
/// expire would redeliver the message.
const PROCESSING_MILLIS: i64 = 8_000;

/// A load balancer process. Dropping this value stops it.
struct Balancer {
    process: Child,
    address: SocketAddr,
    _dir: TempDir,
}

/// The change that a test makes to the manual's configuration, apart from addresses and paths.
#[derive(Clone, Copy, PartialEq)]
enum Variant {
    AsInTheManual,
    /// Omits the lines that pin a client to one Proxy and that reuse connections.
    RoundRobin,
}

impl Balancer {
    /// Starts the load balancer `name` in front of `proxies`. Returns `None` if the program is not installed.
    async fn start(name: &str, variant: Variant, proxies: [SocketAddr; 2]) -> Option<Balancer> {
        let program = find_program(name)?;
        let (dir, address) = (tempfile::tempdir().unwrap(), SocketAddr::from(([127, 0, 0, 1], free_port())));
        let file = dir.path().join("balancer.conf");
        let mut text = documented_config(name, variant);
        for (example, real) in [("0.0.0.0:8081", address), ("10.0.0.1:8081", proxies[0]), ("10.0.0.2:8081", proxies[1])]
        {
            assert_eq!(text.matches(example).count(), 1, "{example} in the configuration of {name}");
            text = text.replace(example, &real.to_string());
        }
        let mut command = Program::new(program);
        if name == "nginx" {
            // Debian's build puts these temporary paths under `/var`, where only root may write.
            let paths =
                ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
            text = text.replace("http {", &format!("http {{ access_log off; {}", paths.concat()));
            command.args(["-e", "stderr", "-g", "daemon off; master_process off; pid nginx.pid;", "-p"]);
            command.arg(dir.path()).arg("-c");
        } else {
            command.args(["-db", "-f"]);
        }
        std::fs::write(&file, text).unwrap();
        let balancer = Balancer { process: command.arg(&file).spawn().unwrap(), address, _dir: dir };
        until("the balancer listens", || async { tokio::net::TcpStream::connect(address).await.is_ok() }).await;
        Some(balancer)
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _already_ended = kill_process(Pid::from_child(&self.process), Signal::TERM);
        let _status = self.process.wait();
    }
}

fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let search_dirs = std::env::split_paths(&path).chain([Path::new("/usr/sbin").to_owned()]);
    let program = search_dirs.map(|dir| dir.join(name)).find(|program| program.is_file());
    if program.is_none() {
        skip(&format!("{name} is not installed"));
    }
    program
}

/// Returns the configuration of the program `name` from its code block in the manual, adapted to `variant`.
fn documented_config(name: &str, variant: Variant) -> String {
    let (_, rest) = MANUAL.split_once(&format!("```{name}\n")).unwrap();
    let is_affinity = |line: &str| ["hash", "balance ", "keepalive "].iter().any(|word| line.trim().starts_with(word));
    let lines = rest.lines().take_while(|line| *line != "```");
    lines.filter(|line| variant == Variant::AsInTheManual || !is_affinity(line)).flat_map(|line| [line, "\n"]).collect()
}

/// Sends heartbeats through `worker` for [`PROCESSING_MILLIS`] and asserts that `competitor` receives no message
/// meanwhile.
async fn simulate_processing(worker: &Client, competitor: &Client) {
    let heartbeats = async {
        loop {
            assert_eq!(worker.call_for_code("Heartbeat", &heartbeat()).await, Code::Ok);
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        is_hidden = competitor.finds_nothing(PROCESSING_MILLIS) => assert!(is_hidden, "a message was redelivered although its consumer is alive"),
        () = heartbeats => {}
    }
}

/// Consumes through the load balancer `name`. The messages must stay invisible while their consumer is alive, and the
/// unacknowledged one must be redelivered after the consumer has left.
async fn consume_behind(name: &str, variant: Variant) {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let proxies = [cluster.start_proxy(SHORT_TIMEOUTS).await, cluster.start_proxy(SHORT_TIMEOUTS).await];
    let addresses = proxies.each_ref().map(|proxy| proxy.addresses().grpc.unwrap());
    let Some(balancer) = Balancer::start(name, variant, addresses).await else { return };
    let (worker, competitor) = (Client::connect_to(balancer.address, "worker").await, cluster.client("rival").await);
    let (telemetry, settings) = worker.open_telemetry(consumer_settings(ClientType::PushConsumer)).await;
    assert!(settings.is_some());
    cluster.until_routed(&format!("%RETRY%{GROUP}")).await;
    // This body exceeds nginx's default limit for a request.
    worker.send(Message { body: vec![7; 2 << 20].into(), ..message("finished") }).await;
    let finished = worker.next_message(&push_poll()).await;
    assert_eq!(finished.body.len(), 2 << 20);
    worker.send(message("unfinished")).await;
    worker.next_message(&push_poll()).await;
    simulate_processing(&worker, &competitor).await;
    assert_eq!(worker.ack(&finished).await, Code::Ok);

    drop((telemetry, worker));
    let redelivered = competitor.next_message(&push_poll()).await;
    assert_eq!(
        (&*system_properties(&redelivered).message_id, system_properties(&redelivered).delivery_attempt()),
        ("unfinished", 2)
    );
}

#[tokio::test]
async fn a_live_consumer_keeps_its_messages_behind_nginx() {
    tokio::join!(consume_behind("nginx", Variant::AsInTheManual), consume_behind("nginx", Variant::RoundRobin));
}

#[tokio::test]
async fn a_live_consumer_keeps_its_messages_behind_haproxy() {
    tokio::join!(consume_behind("haproxy", Variant::AsInTheManual), consume_behind("haproxy", Variant::RoundRobin));
}

/// This is the worst case behind a load balancer: one Proxy receives a single poll on a short-lived connection, and
/// another Proxy receives only the heartbeats.
#[tokio::test]
async fn heartbeats_at_another_proxy_keep_a_message_invisible_until_they_stop() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let (first, second) = (cluster.start_proxy(SHORT_TIMEOUTS).await, cluster.start_proxy(SHORT_TIMEOUTS).await);
    let competitor = cluster.client("rival").await;
    // The second Proxy finds the group's brokers through the route of its retry topic. The timeouts are too short to
    // wait for that route later, so the topic is created first.
    let _telemetry = competitor.open_telemetry(consumer_settings(ClientType::PushConsumer)).await;
    cluster.until_routed(&format!("%RETRY%{GROUP}")).await;
    competitor.send(message("slow")).await;
    Client::connect(&first, "worker").await.next_message(&push_poll()).await;
    simulate_processing(&Client::connect(&second, "worker").await, &competitor).await;
    let members = cluster.query_first_broker(request::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", GROUP)]).await;
    assert!(members.contains("worker") && members.contains(TOPIC), "{members}");
    assert_eq!(system_properties(&competitor.next_message(&push_poll()).await).delivery_attempt(), 2);
}

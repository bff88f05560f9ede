//! Stock Java producers with their default timeouts, which send through each of the chart's three addresses.

use std::collections::BTreeSet;
use std::fs;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use super::cluster::{Cluster, NAMESRV, PROXY_GRPC, PROXY_REMOTING};
use crate::deploy::clients::{ClientSettings, RemotingClient, RouteRefresh, start_grpc_program};
use crate::grpc::client::DEADLINE;

/// The pause between two sends, as in `RemotingClient.java`.
const SEND_INTERVAL: Duration = Duration::from_millis(20);

struct Acknowledgement {
    body: String,
    at: Instant,
}

pub struct Load {
    direct: RemotingClient,
    proxied: RemotingClient,
    /// The gRPC producer stops when this is dropped.
    grpc_acknowledgements: Receiver<Acknowledgement>,
    grpc_bodies: Vec<String>,
}

impl Load {
    /// Starts to send to the topic `orders`.
    pub fn start(cluster: &Cluster) -> Load {
        let [direct, proxied] = [NAMESRV, PROXY_REMOTING].map(|address| {
            let settings = ClientSettings { route_refresh: RouteRefresh::Default, ..ClientSettings::on_host(address) };
            RemotingClient::start(&cluster.host, settings, "orders")
        });
        let program = start_grpc_program(&cluster.host, ClientSettings::on_host(PROXY_GRPC));
        let (sender, grpc_acknowledgements) = mpsc::channel();
        thread::spawn(move || {
            let producer = program.client("producer", "orders", &[("timeout", "default")]);
            for body in (0_u64..).map(|number| format!("grpc-{number}")) {
                let is_acknowledged = producer.try_run("send", &[("body", &body)]).is_ok();
                if is_acknowledged && sender.send(Acknowledgement { body, at: Instant::now() }).is_err() {
                    break;
                }
                thread::sleep(SEND_INTERVAL);
            }
        });
        Load { direct, proxied, grpc_acknowledgements, grpc_bodies: Vec::new() }
    }

    /// Runs `disruption`, waits until all producers have recovered, and prints the longest time between two
    /// acknowledgements of each.
    pub fn measure(&mut self, name: &str, disruption: impl FnOnce()) {
        self.await_recovery();
        let started_at = Instant::now();
        disruption();
        let duration = started_at.elapsed();
        let [direct, proxied, grpc] = self.await_recovery();
        println!(
            "FIGURES {name}: took {duration:.0?}; longest pause: remoting {direct:.1?}, remoting through the Proxy \
             {proxied:.1?}, gRPC {grpc:.1?}; load average {}",
            fs::read_to_string("/proc/loadavg").unwrap().split(' ').take(2).collect::<Vec<_>>().join(" ")
        );
    }

    /// Waits for new acknowledgements, and returns each producer's longest pause since the previous call.
    fn await_recovery(&mut self) -> [Duration; 3] {
        [self.direct.await_acknowledgements(3), self.proxied.await_acknowledgements(3), self.await_grpc_recovery()]
    }

    fn await_grpc_recovery(&mut self) -> Duration {
        let mut received: Vec<_> = self.grpc_acknowledgements.try_iter().collect();
        received.push(self.grpc_acknowledgements.recv_timeout(DEADLINE).expect("a send of the gRPC producer"));
        let longest_pause = received.windows(2).map(|pair| pair[1].at - pair[0].at).max();
        self.grpc_bodies.extend(received.into_iter().map(|acknowledgement| acknowledgement.body));
        longest_pause.unwrap_or_default()
    }

    pub fn assert_nothing_is_lost(mut self, cluster: &Cluster) {
        self.await_grpc_recovery();
        drop(self.grpc_acknowledgements);
        self.direct.assert_nothing_is_lost();
        self.proxied.assert_nothing_is_lost();
        let output = cluster.mqcontainer("read orders").ok();
        let stored: BTreeSet<&str> = output.lines().collect();
        let lost: Vec<_> = self.grpc_bodies.iter().filter(|body| !stored.contains(body.as_str())).collect();
        assert!(lost.is_empty(), "{lost:?}");
    }
}

//! The stock Java clients, for remoting and for gRPC. Each runs either on the host or in the network of a container.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use super::host::Host;
use super::repository_path;
use crate::grpc::client::ClientProcess;
use crate::grpc::deployment::eventually;
use crate::grpc::language::Language;
use crate::run::{KillOnDrop, jvm, tail};
use crate::toolchain;

/// Downloads and builds the clients. Returns false if Java or Maven is missing.
pub fn build() -> bool {
    toolchain::java().is_some() && Language::Java.command().is_some()
}

/// How often a remoting producer fetches its routes.
#[derive(Clone, Copy)]
pub enum RouteRefresh {
    /// Every second, and the JVM caches DNS answers no longer. This only shortens the wait after a failover.
    Fast,
    /// Every 30 seconds.
    Default,
    Never,
}

/// How a client connects.
#[derive(Clone, Copy)]
pub struct ClientSettings<'a> {
    /// The host's id of the process whose network and DNS the client uses.
    pub network_of: u32,
    /// The NameServers for a remoting client, or the Proxy for a gRPC client.
    pub address: &'a str,
    /// The user and password. A remoting client that has them also uses TLS, as a gRPC client always does.
    pub credentials: Option<(&'a str, &'a str)>,
    pub route_refresh: RouteRefresh,
}

impl<'a> ClientSettings<'a> {
    pub fn on_host(address: &'a str) -> ClientSettings<'a> {
        ClientSettings::beside(1, address)
    }

    pub fn beside(pid: u32, address: &'a str) -> ClientSettings<'a> {
        ClientSettings { network_of: pid, address, credentials: None, route_refresh: RouteRefresh::Fast }
    }
}

pub fn start_grpc_program(host: &Host, settings: ClientSettings) -> ClientProcess {
    let command = host.client(settings.network_of, &Language::Java.command().unwrap());
    let home = host.new_directory("grpc-client");
    let mut program = ClientProcess::start_in(&home, Language::Java, command, settings.address.to_owned());
    if let Some((user, password)) = settings.credentials {
        program = program.with_defaults(&[("user", user), ("secret", password)]);
    }
    program
}

/// Sends a message with the gRPC client, and asserts that a consumer of `group` receives it.
pub fn assert_grpc_round_trip(host: &Host, settings: ClientSettings, topic: &str, group: &str) {
    let program = start_grpc_program(host, settings);
    let consumer = program.client("simple", topic, &[("group", group)]);
    let producer = program.client("producer", topic, &[]);
    // Every call is repeated as an application would, because a master that briefly loses its lease rejects calls.
    let sent = eventually("the gRPC client's send", || producer.try_run("send", &[("body", "hello")]).ok()).fields;
    eventually("the gRPC client to receive and acknowledge its message", || {
        let received = consumer.try_run("receive", &[("invisible", "30")]).ok()?.messages;
        let mut acknowledged: Vec<_> = received.try_iter().collect();
        acknowledged.retain(|message| consumer.try_run("ack", &[("id", &message["id"])]).is_ok());
        acknowledged.into_iter().find(|message| message["id"] == sent["id"])
    });
}

/// Sends messages with the remoting client, and asserts that it can consume them.
pub fn assert_remoting_round_trip(host: &Host, settings: ClientSettings, topic: &str) {
    let mut client = RemotingClient::start(host, settings, topic);
    client.await_acknowledgements(1);
    client.assert_nothing_is_lost();
}

/// The program `RemotingClient.java`, which sends messages continuously until its stdin is closed.
pub struct RemotingClient {
    process: KillOnDrop,
    log_file: PathBuf,
}

impl RemotingClient {
    pub fn start(host: &Host, settings: ClientSettings, topic: &str) -> RemotingClient {
        let home = host.new_directory("remoting-client");
        let mut java = jvm(&toolchain::java().unwrap().client_5_5_0);
        java.arg(format!("-Duser.home={}", home.display()));
        java.arg(format!("-Dtls.enable={}", settings.credentials.is_some()));
        match settings.route_refresh {
            RouteRefresh::Fast => java.args(["-DrouteRefreshMillis=1000", "-Dsun.net.inetaddr.ttl=1"]),
            RouteRefresh::Default => &mut java,
            RouteRefresh::Never => java.arg(format!("-DrouteRefreshMillis={}", i32::MAX)),
        };
        java.arg(repository_path("tests/interop/deploy/RemotingClient.java")).args([settings.address, topic]);
        java.args(settings.credentials.into_iter().flat_map(|(user, password)| [user, password]));
        let log_file = home.join("output");
        let log = File::create(&log_file).unwrap();
        let mut command = host.client(settings.network_of, &java);
        command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        RemotingClient { process: KillOnDrop(command.spawn().unwrap()), log_file }
    }

    /// Waits until `broker_count` different broker names have each acknowledged a new message. Returns the longest
    /// time between two acknowledgements since the previous call.
    #[track_caller]
    pub fn await_acknowledgements(&mut self, broker_count: usize) -> Duration {
        let earlier = self.reported_pauses().len();
        writeln!(self.process.0.stdin.as_ref().unwrap(), "{broker_count}").unwrap();
        eventually(&format!("acknowledgements of {broker_count} brokers"), || {
            assert_eq!(self.process.0.try_wait().unwrap(), None, "the remoting client has exited");
            self.reported_pauses().get(earlier).copied()
        })
    }

    fn reported_pauses(&self) -> Vec<Duration> {
        let parse = |line: &str| line.strip_prefix("acknowledged; longest pause ")?.strip_suffix(" ms")?.parse().ok();
        self.log().lines().filter_map(parse).map(Duration::from_millis).collect()
    }

    /// Stops sending, and waits until a new consumer group has received every acknowledged message.
    #[track_caller]
    pub fn assert_nothing_is_lost(mut self) {
        drop(self.process.0.stdin.take());
        let status = eventually("every acknowledged message", || self.process.0.try_wait().unwrap());
        assert!(status.success() && self.log().contains("consumed all"), "{status}");
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap()
    }
}

impl Drop for RemotingClient {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("--- log of the remoting client\n{}", tail(&self.log()));
        }
    }
}

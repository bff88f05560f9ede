//! The stock Java clients, for remoting and for gRPC. Each runs either on the host or in a container of its own.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::host::Host;
use super::repository_path;
use super::sandbox::Sandbox;
use crate::grpc::client::ClientProcess;
use crate::grpc::deployment::eventually;
use crate::grpc::language::Language;
use crate::run::{KillOnDrop, jvm, tail};
use crate::toolchain;

/// Downloads and builds the clients. Returns false if Java or Maven is missing.
pub fn build() -> bool {
    toolchain::java().is_some() && Language::Java.command().is_some()
}

/// Where a client runs.
#[derive(Clone, Copy)]
pub enum Location {
    /// On the host, where it uses published ports.
    Host,
    /// In another container of the same network.
    Container,
    /// In the network of a container or pod, which is given by the host's id of one of its processes.
    Beside(u32),
}

/// How a client connects.
#[derive(Clone, Copy)]
pub struct ClientSettings<'a> {
    pub location: Location,
    /// The NameServers for a remoting client, or the Proxy for a gRPC client.
    pub address: &'a str,
    /// The user and password. A remoting client that has them also uses TLS, as a gRPC client always does.
    pub credentials: Option<(&'a str, &'a str)>,
}

impl<'a> ClientSettings<'a> {
    pub fn on_host(address: &'a str) -> ClientSettings<'a> {
        ClientSettings { location: Location::Host, address, credentials: None }
    }

    pub fn in_container(address: &'a str) -> ClientSettings<'a> {
        ClientSettings { location: Location::Container, address, credentials: None }
    }

    pub fn beside(pid: u32, address: &'a str) -> ClientSettings<'a> {
        ClientSettings { location: Location::Beside(pid), address, credentials: None }
    }
}

/// A real or simulated host on which clients can run.
pub trait ClientHost {
    fn new_directory(&self, purpose: &str) -> PathBuf;

    /// Returns a command that runs `java` at `location`.
    fn command(&self, location: Location, java: Command) -> Command;
}

impl ClientHost for Host {
    fn new_directory(&self, purpose: &str) -> PathBuf {
        Host::new_directory(self, purpose)
    }

    fn command(&self, location: Location, java: Command) -> Command {
        match location {
            Location::Host => self.client(1, &java),
            Location::Beside(pid) => self.client(pid, &java),
            Location::Container => panic!("a real host has no simulated network"),
        }
    }
}

impl ClientHost for Sandbox {
    fn new_directory(&self, purpose: &str) -> PathBuf {
        Sandbox::new_directory(self, purpose)
    }

    fn command(&self, location: Location, java: Command) -> Command {
        if matches!(location, Location::Host) {
            return java;
        }
        let mut command = self.network.connect("client").command(java.get_program());
        command.args(java.get_args());
        command
    }
}

/// Sends a message with the gRPC client, and asserts that a consumer of `group` receives it.
pub fn assert_grpc_round_trip(host: &impl ClientHost, settings: ClientSettings, topic: &str, group: &str) {
    let command = host.command(settings.location, Language::Java.command().unwrap());
    let home = host.new_directory("grpc-client");
    let mut program = ClientProcess::start_in(&home, Language::Java, command, settings.address.to_owned());
    if let Some((user, password)) = settings.credentials {
        program = program.with_defaults(&[("user", user), ("secret", password)]);
    }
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
pub fn assert_remoting_round_trip(host: &impl ClientHost, settings: ClientSettings, topic: &str) {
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
    pub fn start(host: &impl ClientHost, settings: ClientSettings, topic: &str) -> RemotingClient {
        let home = host.new_directory("remoting-client");
        let mut java = jvm(&toolchain::java().unwrap().client_5_5_0);
        java.arg(format!("-Duser.home={}", home.display()));
        java.arg(format!("-Dtls.enable={}", settings.credentials.is_some()));
        // Shorten the DNS cache time, because the JVM would otherwise keep the address of a replaced container for 30
        // seconds.
        java.arg("-Dsun.net.inetaddr.ttl=1");
        java.arg(repository_path("tests/interop/deploy/RemotingClient.java")).args([settings.address, topic]);
        java.args(settings.credentials.into_iter().flat_map(|(user, password)| [user, password]));
        let log_file = home.join("output");
        let log = File::create(&log_file).unwrap();
        let mut command = host.command(settings.location, java);
        command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        RemotingClient { process: KillOnDrop(command.spawn().unwrap()), log_file }
    }

    /// Waits until `broker_count` different broker names have each acknowledged a new message.
    #[track_caller]
    pub fn await_acknowledgements(&mut self, broker_count: usize) {
        let confirmations = |log: String| log.lines().filter(|line| *line == "acknowledged").count();
        let earlier = confirmations(self.log());
        writeln!(self.process.0.stdin.as_ref().unwrap(), "{broker_count}").unwrap();
        eventually(&format!("acknowledgements of {broker_count} brokers"), || {
            assert_eq!(self.process.0.try_wait().unwrap(), None, "the remoting client has exited");
            (confirmations(self.log()) > earlier).then_some(())
        });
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

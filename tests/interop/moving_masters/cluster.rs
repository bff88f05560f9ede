//! Three containers, each with a NameServer, a Proxy, a replica of every broker name and, in that mode, a Controller.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::server::Server;
use crate::support::process::isolated;
use crate::support::shell::{Exited, run_with_config};
use crate::support::{broker_table, configuration, free_port, member_tables};

pub const HOSTS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mode {
    Controller,
    Dledger,
}

/// What differs between the clusters of the tests. The keys and tables are TOML lines.
pub struct Settings<'a> {
    pub mode: Mode,
    pub broker_names: &'a [&'a str],
    pub broker_keys: &'a str,
    pub proxy_keys: &'a str,
    pub tables: &'a str,
}

pub struct Host {
    pub http_port: u16,
    pub grpc_port: u16,
    pub remoting_port: u16,
    /// The port of each broker name's replica.
    pub broker_ports: Vec<u16>,
    pub server: Option<Server>,
    namesrv_port: u16,
    controller_port: u16,
    dir: PathBuf,
    config: String,
}

impl Host {
    fn new(dir: PathBuf, settings: &Settings<'_>) -> Host {
        fs::create_dir(&dir).unwrap();
        Host {
            http_port: free_port(),
            grpc_port: free_port(),
            remoting_port: free_port(),
            broker_ports: settings.broker_names.iter().map(|_| free_port()).collect(),
            server: None,
            namesrv_port: free_port(),
            controller_port: free_port(),
            dir,
            config: String::new(),
        }
    }

    /// Starts the container, and waits until it is ready.
    pub fn start(&mut self) {
        let program = Path::new(env!("CARGO_BIN_EXE_mqcontainer"));
        self.server = Some(Server::container(program, &self.dir, &self.config, self.http_port, ("", Vec::new())));
    }

    /// Runs a command with this container's file. It must succeed, and its output is returned.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        run_with_config(&self.dir.join("container.toml"), line).ok()
    }
}

pub struct Cluster {
    pub hosts: [Host; HOSTS],
    /// Has the addresses of the NameServers and the directory for client programs, but no process.
    pub clients: Server,
    /// Declared last, so that the processes end before their files are removed.
    _dir: TempDir,
}

impl Cluster {
    pub fn start(settings: &Settings<'_>) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let hosts = std::array::from_fn(|number| Host::new(dir.path().join(format!("host{number}")), settings));
        let clients = Server::empty(dir.path(), addresses(&hosts, |host| host.namesrv_port), Vec::new());
        let mut cluster = Cluster { hosts, clients, _dir: dir };
        for number in 0..HOSTS {
            cluster.hosts[number].config = cluster.config(number, settings);
        }
        // No container becomes ready before it has found the others.
        std::thread::scope(|scope| {
            for host in &mut cluster.hosts {
                scope.spawn(move || host.start());
            }
        });
        cluster.await_health();
        cluster
    }

    fn config(&self, number: usize, settings: &Settings<'_>) -> String {
        let Settings { mode, broker_names, broker_keys, proxy_keys, tables } = *settings;
        let Host { http_port, grpc_port, remoting_port, namesrv_port, dir, .. } = &self.hosts[number];
        let controllers = addresses(&self.hosts, |host| host.controller_port);
        let mut text = broker_keys.to_owned();
        for (index, name) in broker_names.iter().enumerate() {
            let ports = self.hosts.each_ref().map(|host| host.broker_ports[index]);
            text += &match mode {
                Mode::Dledger => member_tables(name, &ports, dir).remove(number),
                Mode::Controller => format!(
                    "{}enableControllerMode = true\ncontrollerAddr = {controllers:?}\nallAckInSyncStateSet = true\n",
                    broker_table(name, ports[number])
                ),
            };
        }
        if mode == Mode::Controller {
            let peers = Vec::from_iter(controllers.split(';').enumerate().map(|(id, peer)| format!("n{id}-{peer}")));
            text = format!(
                "{text}[controller]\ncontrollerDLegerPeers = {:?}\ncontrollerDLegerSelfId = \"n{number}\"\n\
                 controllerStorePath = \"controller\"\n",
                peers.join(";")
            );
        }
        let text = format!(
            "{text}[proxy]\nbindAddress = \"127.0.0.1\"\ngrpcServerPort = {grpc_port}\n\
             remotingListenPort = {remoting_port}\n{proxy_keys}{tables}"
        );
        configuration(dir, free_port(), *namesrv_port, &text)
            .replace("[container]", &format!("[container]\nnamesrvAddr = {:?}", self.clients.namesrv))
            .replace("\"127.0.0.1:0\"", &format!("\"127.0.0.1:{http_port}\""))
    }

    /// Runs a command that concerns the whole cluster.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let mut command = isolated(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["-c", "container.toml"]).args(line.split(' ')).arg("--timeout=60s");
        Exited::run(command.current_dir(&self.hosts[0].dir), b"").ok()
    }

    #[track_caller]
    pub fn await_health(&self) {
        self.run(&format!("status --wait 120s --brokers {}", HOSTS * self.hosts[0].broker_ports.len()));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for server in self.hosts.iter().filter_map(|host| host.server.as_ref()) {
                eprintln!("{}", server.logs());
            }
        }
    }
}

/// Returns one address of each host, separated by semicolons.
pub fn addresses(hosts: &[Host; HOSTS], port: fn(&Host) -> u16) -> String {
    hosts.each_ref().map(|host| format!("127.0.0.1:{}", port(host))).join(";")
}

//! A container for each replica of the broker name `a`. Each also runs a NameServer, and in Controller mode a Controller.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::server::Server;
use crate::support::archive::EXPIRING_LOG;
use crate::support::shell::Shell;
use crate::support::{broker_table, configuration, free_port, member_tables};

/// The roles of a master and its slave.
const PAIR: [&str; 2] = [
    "brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 2\ninSyncReplicas = 2\nslaveTimeout = 20000\n",
    "brokerRole = \"SLAVE\"\nbrokerId = 1\n",
];

#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    OneMaster,
    MasterAndSlave,
    Dledger,
    Controller,
}

impl Mode {
    pub fn has_elections(self) -> bool {
        matches!(self, Mode::Dledger | Mode::Controller)
    }

    fn replica_count(self) -> usize {
        match self {
            Mode::OneMaster => 1,
            Mode::MasterAndSlave => 2,
            Mode::Dledger | Mode::Controller => 3,
        }
    }
}

/// What a container runs.
#[derive(Clone, Copy)]
pub struct Release<'a> {
    pub program: &'a Path,
    /// The table `[archive]`.
    pub archive: &'a str,
}

pub struct Node {
    pub broker: String,
    pub namesrv: String,
    pub store: PathBuf,
    dir: PathBuf,
    http_port: u16,
    /// The configuration without `[archive]`.
    config: String,
    server: Option<Server>,
}

impl Node {
    /// Starts the container, and waits until it is ready.
    pub fn start(&mut self, release: Release<'_>) {
        let config = format!("{}{}", self.config, release.archive);
        let cluster = (self.namesrv.as_str(), Vec::new());
        self.server = Some(Server::container(release.program, &self.dir, &config, self.http_port, cluster));
    }

    pub fn logs(&self) -> String {
        self.server.as_ref().unwrap().logs()
    }

    pub fn stop(&mut self) {
        self.server.take().unwrap().stop();
    }
}

pub struct Cluster {
    pub shell: Shell,
    /// A configured master is the first.
    pub nodes: Vec<Node>,
    /// Declared last, so that the processes end before their files are removed.
    _dir: TempDir,
}

impl Cluster {
    pub fn start(mode: Mode, release: Release<'_>) -> Cluster {
        let root = tempfile::tempdir().unwrap();
        let ports = || Vec::from_iter((0..mode.replica_count()).map(|_| free_port()));
        let [broker_ports, namesrv_ports, controller_ports] = [(); 3].map(|()| ports());
        let namesrvs = addresses(&namesrv_ports);
        let container = format!("[container]\nnamesrvAddr = {:?}", namesrvs.join(";"));
        let mut nodes = Vec::new();
        for (number, broker) in addresses(&broker_ports).into_iter().enumerate() {
            let dir = root.path().join(format!("node{number}"));
            fs::create_dir(&dir).unwrap();
            let table = broker_table("a", broker_ports[number]);
            let tables = match mode {
                Mode::OneMaster => table,
                Mode::MasterAndSlave => table + PAIR[number],
                // With the default timeout, a busy machine causes elections.
                Mode::Dledger => {
                    member_tables("a", &broker_ports, &dir).remove(number)
                        + "raft.election_timeout_millis = \"3000;4000\"\n"
                }
                Mode::Controller => with_controller(&table, number, &addresses(&controller_ports), &dir),
            };
            // A transaction must stay open however long the test takes.
            let tables = format!("{tables}{EXPIRING_LOG}transactionCheckMax = 1000\n");
            let http_port = free_port();
            let config = configuration(&dir, free_port(), namesrv_ports[number], &tables)
                .replace("[container]", &container)
                .replace("\"127.0.0.1:0\"", &format!("\"127.0.0.1:{http_port}\""));
            let store = dir.join(if mode == Mode::Dledger { format!("a-{number}") } else { "a".to_owned() });
            nodes.push(Node { broker, namesrv: namesrvs[number].clone(), store, dir, http_port, config, server: None });
        }
        let mut cluster = Cluster { shell: Shell::new(&namesrvs.join(";")), nodes, _dir: root };
        // No container becomes ready before it has found the others.
        std::thread::scope(|scope| {
            for node in &mut cluster.nodes {
                scope.spawn(move || node.start(release));
            }
        });
        cluster.await_health();
        cluster
    }

    #[track_caller]
    pub fn await_health(&self) {
        for node in &self.nodes {
            node.server.as_ref().unwrap().await_http_ok("/readyz");
        }
        self.shell.ok(&format!("status --wait 90s --brokers {}", self.nodes.len()));
    }

    pub fn stores(&self) -> Vec<PathBuf> {
        self.nodes.iter().map(|node| node.store.clone()).collect()
    }

    /// Returns the index of the container that has the master, once there is one.
    #[track_caller]
    pub fn master(&self) -> usize {
        let brokers = self.shell.json_when("broker list", |brokers| brokers[0]["id"] == 0);
        self.nodes.iter().position(|node| brokers[0]["address"] == node.broker).unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for server in self.nodes.iter().filter_map(|node| node.server.as_ref()) {
                eprintln!("{}", server.logs());
            }
        }
    }
}

fn addresses(ports: &[u16]) -> Vec<String> {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
}

/// Returns the table of the Controller `number`, followed by the broker's `table` with the keys of Controller mode.
fn with_controller(table: &str, number: usize, controllers: &[String], dir: &Path) -> String {
    let peers = Vec::from_iter(controllers.iter().enumerate().map(|(id, address)| format!("n{id}-{address}")));
    format!(
        "[controller]\ncontrollerDLegerPeers = {:?}\ncontrollerDLegerSelfId = \"n{number}\"\ncontrollerStorePath = {:?}\n\
         {table}enableControllerMode = true\ncontrollerAddr = {:?}\nallAckInSyncStateSet = true\n",
        peers.join(";"),
        dir.join("controller"),
        controllers.join(";")
    )
}

//! Rolling upgrade of three containers while an application sends and consumes with the stock Java clients. Each
//! container runs a master, the slave of the next container's master, a DLedger member and a NameServer.
//!
//! `UPGRADE_FROM` names the older program, in place of a build of the last release. `UPGRADE_TO` names the newer one, in
//! place of the program under test.

mod cluster;
mod handover;
mod round_trip;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::group_limits::is_pause_saved;
use crate::grpc::deployment::eventually;
use crate::run::ClientProgram;
use crate::server::{Broker, Server, free_ports, skip_with_java_peer};
use crate::support::last_release;
use crate::support::shell::Shell;
use crate::toolchain;

const CONTAINER_COUNT: usize = 3;

const BROKER_NAMES: [&str; CONTAINER_COUNT] = ["broker-a", "broker-b", "broker-c"];

/// The ports of one container.
struct Ports {
    container: u16,
    http: u16,
    namesrv: u16,
    master: u16,
    slave: u16,
    /// The client port of the DLedger member. Its Raft port is one higher.
    member: u16,
}

impl Ports {
    /// Reserves the ports. The offset -2 also reserves the VIP channel port, and 1 the HA or Raft port.
    fn claim() -> Ports {
        Ports {
            container: free_ports(&[-2, 0]),
            http: free_ports(&[0]),
            namesrv: free_ports(&[0]),
            master: free_ports(&[-2, 0, 1]),
            slave: free_ports(&[-2, 0, 1]),
            member: free_ports(&[-2, 0, 1]),
        }
    }
}

/// Formats one entry for each container from its number and ports, and joins the entries with semicolons.
fn join_entries(all_ports: &[Ports], entry: impl Fn(usize, &Ports) -> String) -> String {
    all_ports.iter().enumerate().map(|(number, ports)| entry(number, ports)).collect::<Vec<_>>().join(";")
}

fn namesrv_addr(all_ports: &[Ports]) -> String {
    join_entries(all_ports, |_, ports| format!("127.0.0.1:{}", ports.namesrv))
}

/// Returns the `container.toml` of container `number`.
fn container_config(number: usize, all_ports: &[Ports], dir: &Path) -> String {
    let Ports { container, http, namesrv, master, slave, member } = all_ports[number];
    let (master_name, slave_name) = (BROKER_NAMES[number], BROKER_NAMES[(number + 1) % CONTAINER_COUNT]);
    let peers = join_entries(all_ports, |number, ports| format!("n{number}-127.0.0.1:{}", ports.member + 1));
    let dir = dir.display();
    format!(
        "[container]\nlistenPort = {container}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"{}\"\n\
         [http]\nlisten = \"127.0.0.1:{http}\"\n\
         [namesrv]\nlistenPort = {namesrv}\nkvConfigPath = \"{dir}/kvConfig.json\"\n\
         [defaults]\nbrokerIP1 = \"127.0.0.1\"\nmappedFileSizeCommitLog = \"16MiB\"\n\
         storePathRootDir = \"{dir}/${{brokerName}}-${{brokerId}}\"\n\
         [[broker]]\nbrokerName = \"{master_name}\"\nlistenPort = {master}\nbrokerRole = \"SYNC_MASTER\"\n\
         [[broker]]\nbrokerName = \"{slave_name}\"\nbrokerId = 1\nlistenPort = {slave}\nbrokerRole = \"SLAVE\"\n\
         [[broker]]\nbrokerName = \"broker-d\"\nlistenPort = {member}\nenableDLegerCommitLog = true\n\
         dLegerPeers = \"{peers}\"\ndLegerSelfId = \"n{number}\"\n",
        namesrv_addr(all_ports)
    )
}

fn newer_program() -> PathBuf {
    std::env::var_os("UPGRADE_TO").map_or(env!("CARGO_BIN_EXE_mqcontainer").into(), PathBuf::from)
}

/// The ports and files of the three containers.
struct Cluster {
    all_ports: Vec<Ports>,
    directory: tempfile::TempDir,
}

impl Cluster {
    fn new() -> Cluster {
        let all_ports = (0..CONTAINER_COUNT).map(|_| Ports::claim()).collect();
        Cluster { all_ports, directory: tempfile::tempdir().unwrap() }
    }

    fn container_dir(&self, number: usize) -> PathBuf {
        self.directory.path().join(format!("container-{number}"))
    }

    fn start(&self, program: &Path, number: usize) -> Server {
        let dir = self.container_dir(number);
        std::fs::create_dir_all(&dir).unwrap();
        let masters = BROKER_NAMES.iter().chain(&["broker-d"]).map(|name| Broker::new(name, &dir)).collect();
        let config = container_config(number, &self.all_ports, &dir);
        Server::container(
            program,
            &dir,
            &config,
            self.all_ports[number].http,
            (&namesrv_addr(&self.all_ports), masters),
        )
    }

    /// Starts all containers concurrently, because none becomes ready until the DLedger group has a leader.
    fn start_all(&self, programs: [&PathBuf; CONTAINER_COUNT]) -> Vec<Option<Server>> {
        std::thread::scope(|scope| {
            let start = |number: usize| scope.spawn(move || self.start(programs[number], number));
            let starting: Vec<_> = (0..CONTAINER_COUNT).map(start).collect();
            starting.into_iter().map(|starting| starting.join().ok()).collect()
        })
    }
}

#[test]
fn an_application_loses_nothing_while_three_containers_are_upgraded() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let cluster = Cluster::new();
    let older = last_release::program().to_owned();
    let newer = newer_program();
    let mut servers = cluster.start_all([&older; CONTAINER_COUNT]);
    let mut application = ClientProgram::java(java, servers[0].as_ref().unwrap(), "Upgrade", &[]);
    // The application requests the upgrade of each container, and waits until the test reports that upgrade as done.
    for number in 0..CONTAINER_COUNT {
        application.await_step(&format!("container {number}"), &servers.iter().flatten().collect::<Vec<_>>());
        for server in servers.iter().flatten() {
            server.await_http_ok("/readyz");
        }
        servers[number].take().unwrap().stop();
        servers[number] = Some(cluster.start(&newer, number));
        application.confirm_step();
    }
    let output = application.expect_success(&servers.iter().flatten().collect::<Vec<_>>());
    assert!(output.lines().any(|line| line == "PASS upgrade"), "{output}");
    // The `FIGURES` line has the application's statistics of the upgrade.
    println!("{}", output.lines().find(|line| line.starts_with("FIGURES")).unwrap_or_default());
}

#[test]
fn an_older_release_replicates_and_keeps_the_pause_of_a_group() {
    let cluster = Cluster::new();
    let older = last_release::program().to_owned();
    let newer = newer_program();
    let can_pause = Command::new(&older).args(["group", "pause", "--help"]).output().unwrap().status.success();
    let mut servers = cluster.start_all([&newer, &newer, &older]);
    let shell = Shell::new(&namesrv_addr(&cluster.all_ports));
    let mut restart_as_older = |number: usize| {
        servers[number].take().unwrap().stop();
        servers[number] = Some(cluster.start(&older, number));
        shell.ok("status --wait 4m --brokers 9");
    };
    // Afterwards, the DLedger leader is in one of the other containers.
    restart_as_older(2);
    shell.ok("group create held");

    let paused = shell.run("group pause held");
    for broker in ["broker-c", "broker-a/1"] {
        assert_eq!(paused.stderr.contains(&format!("{broker} cannot slow or pause")), !can_pause, "{}", paused.stderr);
    }
    // The older container has the slave of broker-a, and a member of broker-d.
    for store in ["broker-a-1", "broker-d-2"] {
        eventually(store, || is_pause_saved(&cluster.container_dir(2).join(store)).then_some(()));
    }

    restart_as_older(0);
    shell.ok("group update held --max-retries 3");
    let exported = shell.json("definitions export");
    let is_paused_on = |broker: &str| {
        let names = |group: &Value| group["brokers"].as_array().is_none_or(|names| names.contains(&broker.into()));
        let group = exported["group"].as_array().unwrap().iter().find(|group| names(group)).unwrap();
        assert_eq!(group["max_retries"], 3);
        group["paused"] == true
    };
    assert_eq!(["broker-a", "broker-b", "broker-c", "broker-d"].map(is_paused_on), [true, true, can_pause, true]);
}

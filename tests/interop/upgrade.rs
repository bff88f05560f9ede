//! Rolling upgrade of three containers while an application sends and consumes with the stock Java clients. Each
//! container runs a master, the slave of the next container's master, a DLedger member and a NameServer.
//!
//! `UPGRADE_FROM=/path/to/older/mqcontainer` selects the initial binary and `UPGRADE_TO` the new one. Both default to
//! the binary under test.

use std::path::{Path, PathBuf};

use crate::run::ClientProgram;
use crate::server::{Broker, Server, free_ports, skip_with_java_peer};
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

#[test]
fn an_application_loses_nothing_while_three_containers_are_upgraded() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let program = |name| std::env::var_os(name).map_or(env!("CARGO_BIN_EXE_mqcontainer").into(), PathBuf::from);
    let (older, newer) = (program("UPGRADE_FROM"), program("UPGRADE_TO"));
    let all_ports: Vec<Ports> = (0..CONTAINER_COUNT).map(|_| Ports::claim()).collect();
    let start_container = |program: &Path, number: usize| {
        let dir = directory.path().join(format!("container-{number}"));
        std::fs::create_dir_all(&dir).unwrap();
        let masters = BROKER_NAMES.iter().chain(&["broker-d"]).map(|name| Broker::new(name, &dir)).collect();
        let config = container_config(number, &all_ports, &dir);
        Server::container(program, &dir, &config, all_ports[number].http, (&namesrv_addr(&all_ports), masters))
    };
    // Start all containers concurrently, because none becomes ready until the DLedger group has a leader.
    let mut servers: Vec<Option<Server>> = std::thread::scope(|scope| {
        let starting: Vec<_> = (0..CONTAINER_COUNT)
            .map(|number| {
                scope.spawn({
                    let (start_container, older) = (&start_container, &older);
                    move || start_container(older, number)
                })
            })
            .collect();
        starting.into_iter().map(|starting| starting.join().ok()).collect()
    });
    let mut application = ClientProgram::java(java, servers[0].as_ref().unwrap(), "Upgrade", &[]);
    // The application requests the upgrade of each container, and waits until the test reports that upgrade as done.
    for number in 0..CONTAINER_COUNT {
        application.await_step(&format!("container {number}"), &servers.iter().flatten().collect::<Vec<_>>());
        for server in servers.iter().flatten() {
            server.await_http_ok("/readyz");
        }
        servers[number].take().unwrap().stop();
        servers[number] = Some(start_container(&newer, number));
        application.confirm_step();
    }
    let output = application.expect_success(&servers.iter().flatten().collect::<Vec<_>>());
    assert!(output.lines().any(|line| line == "PASS upgrade"), "{output}");
    // The `FIGURES` line has the application's statistics of the upgrade.
    println!("{}", output.lines().find(|line| line.starts_with("FIGURES")).unwrap_or_default());
}

//! Example of Controller failover. Three containers each run a Controller and one replica of broker-a. The master's
//! container is killed, a slave takes over, and the old master returns as a slave.
//!
//! ```text
//! container 0: NameServer, Controller n0, broker-a
//! container 1: NameServer, Controller n1, broker-a     the Controllers elect the master; its container gets kill -9
//! container 2: NameServer, Controller n2, broker-a
//! ```
//!
//! `cargo run --example controller`
#![allow(clippy::disallowed_methods, reason = "an example writes its own files")]

mod support;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use support::process::{Process, run_container};
use support::{ExampleResult, TestClient, broker_table, free_port, get, wait_until};

const TOPIC: &str = "Switched";

/// Runs the demonstration, which starts this binary again for each container. Given a configuration file, the binary
/// behaves like `mqcontainer -c FILE`.
fn main() -> ExampleResult<()> {
    match std::env::args_os().nth(1) {
        Some(file) => run_container(Path::new(&file)),
        None => tokio::runtime::Runtime::new()?.block_on(demonstrate()),
    }
}

async fn demonstrate() -> ExampleResult<()> {
    let (dir, client) = (tempfile::tempdir()?, TestClient::new());
    let nodes = [0, 1, 2].map(|number| Node::new(dir.path(), number));
    println!(
        "configuration of container 0 (the others differ in ports and paths):\n{}",
        nodes[0].configuration(&nodes)
    );
    let mut processes = nodes.iter().map(|node| node.start(&nodes)).collect::<ExampleResult<Vec<Process>>>()?;
    let status_lines = wait_until_ready(&nodes).await?;
    let old_master = status_lines.iter().position(|role| role.contains("is master")).ok_or("no master")?;
    let namesrv = local_address(nodes[(old_master + 1) % 3].namesrv);
    send(&client, &namesrv, "1").await;
    println!("SEND_OK: the whole SyncStateSet has the message");

    processes.remove(old_master).kill()?;
    let killed_at = Instant::now();
    println!("container {old_master} is killed, with the master and a Controller");
    send(&client, &namesrv, "2").await;
    println!("a slave has taken over: SEND_OK after {} ms", killed_at.elapsed().as_millis());

    processes.push(nodes[old_master].start(&nodes)?);
    let role = wait_until_ready(&nodes).await?.swap_remove(old_master);
    let role = if role.contains("is slave") { "a slave" } else { "the master" };
    println!(
        "the old master is back as {role}, and has {:?}",
        client.pull_all(&local_address(nodes[old_master].broker), TOPIC, 2).await?
    );
    processes.into_iter().try_for_each(Process::stop)
}

/// Sends as a producer does: looks up the master at the NameServer and retries on failure. Every broker has the topic
/// TBW102, so the route of that topic leads to the master.
async fn send(client: &TestClient, namesrv: &str, body: &str) {
    wait_until("a master accepts the message", || async {
        let Some((_, master)) = client.route(namesrv, "TBW102").await.unwrap_or_default().pop() else { return false };
        client.send(&master, TOPIC, body).await.is_ok()
    })
    .await;
}

/// Waits until `/readyz` of every container returns 200, then prints and returns each one's status line for broker-a.
async fn wait_until_ready(nodes: &[Node]) -> ExampleResult<Vec<String>> {
    let http_get = |node: &Node| get(([127, 0, 0, 1], node.http).into(), "/readyz");
    for node in nodes {
        wait_until("the container is ready", || async { http_get(node).await.is_ok_and(|(status, _)| status == 200) })
            .await;
    }
    let mut lines = Vec::new();
    for node in nodes {
        let (_, text) = http_get(node).await?;
        let line = text.lines().find(|line| line.contains("broker-a")).unwrap_or_default();
        println!("container {}: {line}", node.number);
        lines.push(line.to_owned());
    }
    Ok(lines)
}

fn local_address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Directory and ports of one container.
struct Node {
    number: usize,
    dir: PathBuf,
    admin: u16,
    http: u16,
    namesrv: u16,
    controller: u16,
    broker: u16,
}

impl Node {
    fn new(dir: &Path, number: usize) -> Node {
        let [admin, http, namesrv, controller, broker] = [(); 5].map(|()| free_port());
        Node { number, dir: dir.join(number.to_string()), admin, http, namesrv, controller, broker }
    }

    fn configuration(&self, nodes: &[Node]) -> String {
        let join_all = |entry: fn(&Node) -> String| nodes.iter().map(entry).collect::<Vec<_>>().join(";");
        let Node { number, admin, http, namesrv, .. } = self;
        format!(
            "[container]\nlistenPort = {admin}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"{names}\"\n\
             [http]\nlisten = \"127.0.0.1:{http}\"\n\
             [namesrv]\nlistenPort = {namesrv}\nkvConfigPath = \"{dir}/kvConfig.json\"\n\
             [controller]\ncontrollerDLegerPeers = \"{peers}\"\ncontrollerDLegerSelfId = \"n{number}\"\n\
             controllerStorePath = \"{dir}/controller\"\n\
             {broker}brokerIP1 = \"127.0.0.1\"\nstorePathRootDir = \"{dir}/store\"\nmappedFileSizeCommitLog = \"16MiB\"\n\
             enableControllerMode = true\ncontrollerAddr = \"{controllers}\"\nallAckInSyncStateSet = true\nslaveReadEnable = true\n",
            names = join_all(|node| local_address(node.namesrv)),
            peers = join_all(|node| format!("n{}-{}", node.number, local_address(node.controller))),
            controllers = join_all(|node| local_address(node.controller)),
            broker = broker_table("broker-a", self.broker),
            dir = self.dir.display(),
        )
    }

    fn start(&self, nodes: &[Node]) -> ExampleResult<Process> {
        let file = self.dir.with_extension("toml");
        std::fs::write(&file, self.configuration(nodes))?;
        Ok(Process::start_until_summary(Command::new(std::env::current_exe()?).arg(file))?.0)
    }
}

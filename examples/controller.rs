//! Example of Controller failover. Three containers each run a Controller and one replica of broker-a. The master's
//! container is killed, a slave takes over, and the old master returns as a slave.
//!
//! ```text
//! container 0: NameServer, Controller n0, broker-a
//! container 1: NameServer, Controller n1, broker-a     the Controllers elect the master; its container gets kill -9
//! container 2: NameServer, Controller n2, broker-a
//! ```
//!
//! `cargo run --example controller [FIRST_PORT]`
#![allow(clippy::disallowed_methods, reason = "an example writes its own files")]

mod support;

use std::path::{Path, PathBuf};
use std::time::Instant;

use mqcontainer::admin::{AdminClient, Scope};
use support::process::{Process, run_container_or};
use support::{
    ExampleResult, Ports, broker_table, create_topic, local_address, read, retry, send, wait_until_replicated,
};

const TOPIC: &str = "Switched";
const BROKER: &str = "broker-a";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    run_container_or(demonstrate()).await
}

async fn demonstrate() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let mut ports = Ports::from_arguments()?;
    let nodes = [0, 1, 2].map(|number| Node::new(dir.path(), number, &mut ports));
    println!("configuration of container 0 (the others differ in ports and paths):");
    println!("{}", nodes[0].configuration(&nodes));
    let mut processes = nodes.iter().map(|node| node.start(&nodes)).collect::<ExampleResult<Vec<Process>>>()?;
    let admin = AdminClient::new(&nodes.each_ref().map(|node| local_address(node.namesrv)).join(";"));
    wait_until_replicated(&admin, 3).await?;
    let old_master = wait_for_full_sync_state_set(&admin, &nodes).await?;
    create_topic(&admin, TOPIC).await?;
    send(&admin, TOPIC, BROKER, "1").await?;
    println!("SEND_OK: the whole SyncStateSet has the message");

    processes.remove(old_master).kill()?;
    let killed_at = Instant::now();
    println!("container {old_master} is killed, with the master and a Controller");
    retry(async || send(&admin, TOPIC, BROKER, "2").await).await?;
    println!("a slave has taken over: SEND_OK after {} ms", killed_at.elapsed().as_millis());

    processes.push(nodes[old_master].start(&nodes)?);
    let master = wait_for_full_sync_state_set(&admin, &nodes).await?;
    wait_until_replicated(&admin, 3).await?;
    let role = if master == old_master { "the master" } else { "a slave" };
    println!("the old master is back as {role}, and has {:?}", read(&admin, TOPIC, BROKER, 2).await?);
    processes.into_iter().try_for_each(Process::stop)
}

/// Waits until both slaves are in the SyncStateSet, from which alone a successor is elected. Returns the number of the
/// master's container.
async fn wait_for_full_sync_state_set(admin: &AdminClient, nodes: &[Node]) -> ExampleResult<usize> {
    retry(async || {
        let masters = admin.masters(&Scope::default()).await?.into_complete()?;
        let master = masters.first().ok_or("no master is registered")?;
        if admin.ha_status(master).await?.in_sync_slave_nums < 2 {
            return Err("a slave is not in sync".into());
        }
        Ok(nodes.iter().position(|node| local_address(node.broker) == master.address).ok_or("an unknown master")?)
    })
    .await
}

/// Directory and ports of one container.
struct Node {
    number: usize,
    dir: PathBuf,
    admin: u16,
    namesrv: u16,
    controller: u16,
    broker: u16,
}

impl Node {
    fn new(dir: &Path, number: usize, ports: &mut Ports) -> Node {
        let [admin, namesrv, controller, broker] = [(); 4].map(|()| ports.take());
        Node { number, dir: dir.join(number.to_string()), admin, namesrv, controller, broker }
    }

    fn configuration(&self, nodes: &[Node]) -> String {
        let join_all = |entry: fn(&Node) -> String| nodes.iter().map(entry).collect::<Vec<_>>().join(";");
        let Node { number, admin, namesrv, .. } = self;
        format!(
            "[container]\nlistenPort = {admin}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"{names}\"\n\
             [namesrv]\nlistenPort = {namesrv}\nkvConfigPath = \"{dir}/kvConfig.json\"\n\
             [controller]\ncontrollerDLegerPeers = \"{peers}\"\ncontrollerDLegerSelfId = \"n{number}\"\n\
             controllerStorePath = \"{dir}/controller\"\n\
             {broker}brokerIP1 = \"127.0.0.1\"\nstorePathRootDir = \"{dir}/store\"\nmappedFileSizeCommitLog = \"16MiB\"\n\
             enableControllerMode = true\ncontrollerAddr = \"{controllers}\"\nslaveReadEnable = true\n",
            names = join_all(|node| local_address(node.namesrv)),
            peers = join_all(|node| format!("n{}-{}", node.number, local_address(node.controller))),
            controllers = join_all(|node| local_address(node.controller)),
            broker = broker_table(BROKER, self.broker),
            dir = self.dir.display(),
        )
    }

    fn start(&self, nodes: &[Node]) -> ExampleResult<Process> {
        let file = self.dir.with_extension("toml");
        std::fs::write(&file, self.configuration(nodes))?;
        Process::start(&file)
    }
}

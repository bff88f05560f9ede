//! Example of a crossed deployment (Java: `conf/container/2container-2m-2s`). Each of two containers runs a master and
//! the other master's slave. One container is killed and restarted. While it is down, broker-b has no master, so its
//! slave serves as acting master.
//!
//! ```text
//! container 1: NameServer, broker-a master, broker-b slave
//! container 2:             broker-b master, broker-a slave     <- kill -9
//! ```
//!
//! `cargo run --example crossed`
#![allow(clippy::disallowed_methods, reason = "an example writes its own files")]

mod support;

use std::path::{Path, PathBuf};
use std::process::Command;

use mqcontainer::protocol::ids::QueueOffset;
use support::process::{Process, run_container};
use support::{ExampleResult, TestClient, broker_table, free_port, wait_until};

const TOPIC: &str = "Crossed";

/// Runs the demonstration, which starts this binary again for each container. Given a configuration file, the binary
/// behaves like `mqcontainer -c FILE`.
fn main() -> ExampleResult<()> {
    match std::env::args_os().nth(1) {
        Some(file) => run_container(Path::new(&file)),
        None => tokio::runtime::Runtime::new()?.block_on(demonstrate()),
    }
}

fn start(file: &Path) -> ExampleResult<Process> {
    Ok(Process::start_until_summary(Command::new(std::env::current_exe()?).arg(file))?.0)
}

async fn demonstrate() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let deployment = Deployment::write(dir.path())?;
    let client = TestClient::new();
    let first = start(&deployment.files[0])?;
    let second = start(&deployment.files[1])?;
    deployment.wait_until_caught_up(&client).await;
    for number in 1..=2 {
        deployment.send_both(&client, number).await?;
    }
    // A master waits for its slave only once it has learned of that slave from the NameServer, so these first sends may
    // have succeeded without the slaves. Check again that both slaves have caught up.
    deployment.wait_until_caught_up(&client).await;
    println!("SEND_OK: broker-a and broker-b replicated the messages to their slaves");
    // Topic configuration is not part of the commit log. Slaves receive it separately from their master, which takes a
    // moment.
    wait_until("the slaves know the topic", || async {
        client.pull(&deployment.slave_a, TOPIC, QueueOffset(0)).await.is_ok()
            && client.pull(&deployment.slave_b, TOPIC, QueueOffset(0)).await.is_ok()
    })
    .await;

    second.kill()?;
    println!("container 2 is killed");
    wait_until("the slave of broker-b is the acting master", || async {
        let masters = client.route(&deployment.namesrv, TOPIC).await.unwrap_or_default();
        masters.contains(&("broker-b".to_owned(), deployment.slave_b.clone()))
    })
    .await;
    println!("route for clients: {:?}", client.route(&deployment.namesrv, TOPIC).await?);
    println!(
        "consumers of broker-b continue on its slave: {:?}",
        client.pull_all(&deployment.slave_b, TOPIC, 2).await?
    );
    wait_until("broker-a notices that its slave has disconnected", || async {
        client.ha_status(&deployment.master_a).await.is_ok_and(|status| status.ha_connection_info.is_empty())
    })
    .await;
    // With enableAutoInSyncReplicas and only one live replica, the master requires just minInSyncReplicas
    // acknowledgements.
    wait_until("broker-a accepts messages without its slave", || async {
        client.send(&deployment.master_a, TOPIC, "3 to broker-a").await.is_ok()
    })
    .await;
    println!("producers of broker-a continue, SEND_OK: {:?}", client.pull_all(&deployment.master_a, TOPIC, 3).await?);

    let second = start(&deployment.files[1])?;
    deployment.wait_until_caught_up(&client).await;
    println!("container 2 is back: broker-a's slave is 0 bytes behind, broker-b's slave is 0 bytes behind");
    deployment.send_both(&client, 4).await?;
    println!("sends to broker-a and broker-b after the restart: code 0");
    println!("broker-a's slave has {:?}", client.pull_all(&deployment.slave_a, TOPIC, 4).await?);
    println!("broker-b's slave has {:?}", client.pull_all(&deployment.slave_b, TOPIC, 3).await?);
    second.stop()?;
    first.stop()
}

/// Configuration files and addresses of the deployment.
struct Deployment {
    files: [PathBuf; 2],
    namesrv: String,
    master_a: String,
    slave_a: String,
    master_b: String,
    slave_b: String,
}

impl Deployment {
    /// Writes the configuration files of both containers.
    fn write(dir: &Path) -> ExampleResult<Deployment> {
        let namesrv = free_port();
        let [master_a, slave_b, master_b, slave_a] = [(); 4].map(|()| free_port());
        let kv_config = dir.join("kvConfig.json");
        let namesrv_config = format!(
            "[namesrv]\nlistenPort = {namesrv}\nsupportActingMaster = true\nkvConfigPath = \"{}\"\n",
            kv_config.display()
        );
        let containers = [
            common_config(dir, namesrv)
                + &namesrv_config
                + &master_table("broker-a", master_a)
                + &slave_table("broker-b", slave_b),
            common_config(dir, namesrv) + &master_table("broker-b", master_b) + &slave_table("broker-a", slave_a),
        ];
        let files = [dir.join("container-1.toml"), dir.join("container-2.toml")];
        for (file, text) in files.iter().zip(&containers) {
            std::fs::write(file, text)?;
            println!("{}:\n{text}", file.display());
        }
        let [namesrv, master_a, slave_a, master_b, slave_b] =
            [namesrv, master_a, slave_a, master_b, slave_b].map(|port| format!("127.0.0.1:{port}"));
        Ok(Deployment { files, namesrv, master_a, slave_a, master_b, slave_b })
    }

    /// Waits until all four brokers are registered and each slave has replicated its master's whole commit log.
    async fn wait_until_caught_up(&self, client: &TestClient) {
        wait_until("all four are registered", || async {
            let Ok(route) = client.route_data(&self.namesrv, "TBW102").await else { return false };
            route.broker_datas.iter().map(|broker| broker.broker_addrs.len()).eq([2, 2])
        })
        .await;
        for master in [&self.master_a, &self.master_b] {
            wait_until("a slave that is 0 bytes behind", || async {
                let Ok(status) = client.ha_status(master).await else { return false };
                matches!(&status.ha_connection_info[..], [slave] if slave.diff == 0)
            })
            .await;
        }
    }

    /// Sends a message to each master. Fails unless both return SEND_OK, which a master that knows its slave does only
    /// once the slave has the message.
    async fn send_both(&self, client: &TestClient, number: usize) -> ExampleResult<()> {
        client.send(&self.master_a, TOPIC, &format!("{number} to broker-a")).await?;
        client.send(&self.master_b, TOPIC, &format!("{number} to broker-b")).await?;
        Ok(())
    }
}

/// Returns the configuration that both containers share.
fn common_config(dir: &Path, namesrv: u16) -> String {
    format!(
        "[container]\nlistenPort = {}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"127.0.0.1:{namesrv}\"\n\
         [defaults]\nbrokerIP1 = \"127.0.0.1\"\nmappedFileSizeCommitLog = \"16MiB\"\n\
         storePathRootDir = \"{}/${{brokerName}}-${{brokerId}}\"\ntotalReplicas = 2\ninSyncReplicas = 2\n\
         minInSyncReplicas = 1\nenableAutoInSyncReplicas = true\nenableSlaveActingMaster = true\n",
        free_port(),
        dir.display()
    )
}

fn master_table(name: &str, port: u16) -> String {
    broker_table(name, port) + "brokerRole = \"SYNC_MASTER\"\n"
}

fn slave_table(name: &str, port: u16) -> String {
    broker_table(name, port) + "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n"
}

//! Example of a crossed deployment (Java: `conf/container/2container-2m-2s`). Each of two containers runs a master and
//! the other master's slave. One container is killed and restarted. While it is down, broker-b has no master, so its
//! slave serves as acting master.
//!
//! ```text
//! container 1: NameServer, broker-a master, broker-b slave
//! container 2:             broker-b master, broker-a slave     <- kill -9
//! ```
//!
//! `cargo run --example crossed [FIRST_PORT]`
#![allow(clippy::disallowed_methods, reason = "an example writes its own files")]

mod support;

use std::path::{Path, PathBuf};

use mqcontainer::admin::{AdminClient, Scope};
use support::process::{Process, run_container_or};
use support::{
    ExampleResult, Ports, broker_table, create_topic, local_address, read, retry, send, wait_until_replicated,
};

const TOPIC: &str = "Crossed";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    run_container_or(demonstrate()).await
}

async fn demonstrate() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let mut ports = Ports::from_arguments()?;
    let namesrv = ports.take();
    let files = write_configurations(dir.path(), namesrv, &mut ports)?;
    let first = Process::start(&files[0])?;
    let second = Process::start(&files[1])?;
    let admin = AdminClient::new(&local_address(namesrv));
    wait_until_replicated(&admin, 4).await?;
    create_topic(&admin, TOPIC).await?;
    for number in 1..=2 {
        send_to_both(&admin, number).await?;
    }
    // A master waits for its slave only once it has learned of that slave from the NameServer, so the topic and these
    // first messages may have been acknowledged without the slaves.
    wait_until_replicated(&admin, 4).await?;
    for group in admin.replica_groups().await? {
        retry(async || Ok(admin.topic_stats(&group.others[0], TOPIC).await?)).await?;
    }
    println!("SEND_OK: broker-a and broker-b replicated the messages to their slaves");

    second.kill()?;
    println!("container 2 is killed");
    let missing_master =
        retry(async || Ok(admin.masters(&Scope::default()).await?.errors.pop().ok_or("all are there")?)).await?;
    println!("{missing_master}");
    println!("consumers of broker-b continue on its slave: {:?}", read(&admin, TOPIC, "broker-b", 2).await?);
    // With enableAutoInSyncReplicas, a master requires just minInSyncReplicas acknowledgements once it has noticed that
    // its slave is gone.
    let master_a = admin.masters(&Scope::default()).await?.value.pop().ok_or("broker-a has no master")?;
    retry(async || {
        let has_slave = !admin.ha_status(&master_a).await?.ha_connection_info.is_empty();
        if has_slave { Err("broker-a's slave is still connected".into()) } else { Ok(()) }
    })
    .await?;
    retry(async || send(&admin, TOPIC, "broker-a", "3 to broker-a").await).await?;
    println!("producers of broker-a continue, SEND_OK: {:?}", read(&admin, TOPIC, "broker-a", 3).await?);

    let second = Process::start(&files[1])?;
    wait_until_replicated(&admin, 4).await?;
    println!("container 2 is back: broker-a's slave is 0 bytes behind, broker-b's slave is 0 bytes behind");
    send_to_both(&admin, 4).await?;
    println!("sends to broker-a and broker-b after the restart: SEND_OK");
    second.stop()?;
    first.stop()
}

async fn send_to_both(admin: &AdminClient, number: usize) -> ExampleResult<()> {
    for broker in ["broker-a", "broker-b"] {
        send(admin, TOPIC, broker, &format!("{number} to {broker}")).await?;
    }
    Ok(())
}

/// Writes the configuration files of both containers.
fn write_configurations(dir: &Path, namesrv: u16, ports: &mut Ports) -> ExampleResult<[PathBuf; 2]> {
    let namesrv_table = format!(
        "[namesrv]\nlistenPort = {namesrv}\nsupportActingMaster = true\nkvConfigPath = \"{}/kvConfig.json\"\n",
        dir.display()
    );
    let texts = [
        configuration(dir, namesrv, ports, "broker-a", "broker-b") + &namesrv_table,
        configuration(dir, namesrv, ports, "broker-b", "broker-a"),
    ];
    let files = [dir.join("container-1.toml"), dir.join("container-2.toml")];
    for (file, text) in files.iter().zip(&texts) {
        std::fs::write(file, text)?;
        println!("{}:\n{text}", file.display());
    }
    Ok(files)
}

/// Returns the configuration of a container with the master of one broker name and the slave of another.
fn configuration(dir: &Path, namesrv: u16, ports: &mut Ports, master: &str, slave: &str) -> String {
    format!(
        "[container]\nlistenPort = {port}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"127.0.0.1:{namesrv}\"\n\
         [defaults]\nbrokerIP1 = \"127.0.0.1\"\nmappedFileSizeCommitLog = \"16MiB\"\n\
         storePathRootDir = \"{dir}/${{brokerName}}-${{brokerId}}\"\ntotalReplicas = 2\n\
         enableAutoInSyncReplicas = true\nenableSlaveActingMaster = true\n\
         {master}brokerRole = \"SYNC_MASTER\"\n\
         {slave}brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n",
        port = ports.take(),
        dir = dir.display(),
        master = broker_table(master, ports.take()),
        slave = broker_table(slave, ports.take()),
    )
}

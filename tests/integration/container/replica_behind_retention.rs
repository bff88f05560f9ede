//! A slave that returns after its master has deleted the part of the log that it needs next.

use std::fs::{self, File};
use std::process::Command;

use crate::container::pending_work_on_replicas::{Group, Mode};
use crate::support::process::Process;
use crate::support::shell::Shell;
use crate::support::{TestResult, configuration, free_port, until};

async fn check_slave_names_the_cause_and_waits_quietly(mode: Mode) -> TestResult<()> {
    let group = Group::start(mode).await?;
    group.until_replicated().await?;
    assert_eq!(group.peer.remove_broker_id(&group.running.admin, "g", group.slaves[0].id).await?.code, 0);
    group.fill_file().await;
    group.master.expire_files(0)?;
    until("the master has deleted its first file", || async { group.master.files()[0] > 0 }).await;
    let dir = group.running.stop().await;

    let namesrv = free_port();
    let config_file = dir.path().join("container.toml");
    fs::write(&config_file, configuration(dir.path(), free_port(), namesrv, &group.tables))?;
    let log_file = dir.path().join("log");
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command.args(["--log", "debug", "-c"]).arg(&config_file).stderr(File::create(&log_file)?);
    let process = Process::start(&mut command)?;
    let shell = Shell::new(&format!("127.0.0.1:{namesrv}"));
    until("status names the cause and the remedy", || async {
        let status = shell.run("status").stdout;
        status.contains("diverged: the master's commit log starts at") && status.contains("give-way")
    })
    .await;
    let logged_bytes = fs::read(&log_file)?.len();
    let later_log = || String::from_utf8_lossy(&fs::read(&log_file).unwrap()[logged_bytes..]).into_owned();
    until("the slave has tried again three times", || async { later_log().matches("a slave's hello").count() > 3 })
        .await;
    process.kill()?;
    let log = later_log();
    let repeated = log.lines().filter(|line| {
        !line.contains("DEBUG") && ["replicat", "diverged", "slave rejected"].iter().any(|text| line.contains(text))
    });
    assert_eq!(Vec::from_iter(repeated), [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_names_the_cause_and_waits_quietly() -> TestResult<()> {
    check_slave_names_the_cause_and_waits_quietly(Mode::MasterSlave).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_that_may_act_as_master_names_the_cause_and_waits_quietly() -> TestResult<()> {
    check_slave_names_the_cause_and_waits_quietly(Mode::ActingMaster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_in_controller_mode_names_the_cause_and_waits_quietly() -> TestResult<()> {
    check_slave_names_the_cause_and_waits_quietly(Mode::Controller).await
}

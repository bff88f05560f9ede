//! Shutdown tests. On every shutdown signal, the server must save all state that it can and report what it could not
//! save.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use rustix::process::Signal;

use crate::hostile::setup::SmallContainer;
use crate::support::process::Process;
use crate::support::{TestClient, TestResult};

/// Makes the periodic flush so rare that only a graceful shutdown saves the consumer offsets.
const RARE_OFFSET_FLUSH: &str = "flushConsumerOffsetInterval = \"1h\"\n";

/// Sends one message and commits a consumer offset past it.
async fn send_and_commit(peer: &TestClient, broker: &str) -> TestResult<()> {
    peer.send(broker, "T", "x").await?;
    let mut commit = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
    for (field, value) in [("consumerGroup", "readers"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "1")] {
        commit.ext.set(field, value);
    }
    peer.call(broker, commit).await?;
    Ok(())
}

fn start(setup: &SmallContainer, shell_prefix: &str) -> TestResult<Process> {
    let log = std::fs::File::create(setup.file("log"))?;
    Process::start(setup.command(shell_prefix, "info").stderr(log))
}

#[tokio::test]
async fn sighup_causes_graceful_shutdown() -> TestResult<()> {
    let setup = SmallContainer::new("", RARE_OFFSET_FLUSH)?;
    let process = start(&setup, "")?;
    send_and_commit(&TestClient::new(), &setup.brokers[0]).await?;
    process.signal(Signal::HUP)?;
    assert!(process.wait_for_exit()?.success());
    assert!(setup.read("first/config/consumerOffset.json")?.contains("T@readers"));
    // The broker "first" removes its `abort` file only in a graceful shutdown.
    assert!(!setup.file("first/abort").exists());
    Ok(())
}

/// `nohup` starts a program with SIGHUP ignored, and operators who are used to a JVM send SIGQUIT to get a thread dump.
#[tokio::test]
async fn ignored_sighup_and_sigquit_do_not_stop_the_process() -> TestResult<()> {
    let setup = SmallContainer::new("", "")?;
    let process = start(&setup, "trap '' HUP; ")?;
    for signal in [Signal::HUP, Signal::QUIT] {
        process.signal(signal)?;
        TestClient::new().send(&setup.brokers[0], "T", "x").await?;
    }
    process.stop()
}

#[tokio::test]
async fn failure_to_save_one_file_does_not_prevent_saving_the_others() -> TestResult<()> {
    let setup = SmallContainer::new("", RARE_OFFSET_FLUSH)?;
    let process = start(&setup, "")?;
    send_and_commit(&TestClient::new(), &setup.brokers[0]).await?;
    // The broker first writes `topics.json.new`, so a directory with that name makes saving fail.
    std::fs::create_dir(setup.file("first/config/topics.json.new"))?;
    process.signal(Signal::TERM)?;
    // Exit code 3 reports that some state was not saved.
    assert_eq!(process.wait_for_exit()?.code(), Some(3));
    let log = setup.read("log")?;
    assert!(log.contains("not saved: DefaultCluster_first_0: topics.json: "), "{log}");
    assert!(setup.read("first/config/consumerOffset.json")?.contains("T@readers"));
    assert!(!setup.file("first/abort").exists(), "the commit log was not closed cleanly");
    Ok(())
}

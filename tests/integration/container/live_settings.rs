//! Settings that `UPDATE_BROKER_CONFIG` (25) changes on a running broker, or saves for its next start.

use std::fs;
use std::sync::Arc;

use mqcontainer_env::Env;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;

use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, java_conf, send_command};

/// Updates the broker's configuration with the properties in `text`, and returns the response's remark.
async fn update(peer: &TestClient, broker: &str, text: &str) -> TestResult<Option<String>> {
    let body = text.as_bytes().to_vec().into();
    Ok(peer.call(broker, Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await?.remark)
}

/// Sends a message and returns the response code.
async fn send_code(peer: &TestClient, broker: &str) -> TestResult<i32> {
    Ok(peer.call_any_code(broker, send_command("t", None, "text".into())).await?.code)
}

#[apply(simulated_test!)]
async fn sends_wait_for_the_fsync_as_soon_as_sync_flush_is_set() -> TestResult<()> {
    let (dir, port, faults) = (tempfile::tempdir()?, free_port(), Arc::new(Faults::default()));
    let disk = FaultyDisk { dir: dir.path().join("a/commitlog"), faults: Arc::clone(&faults) };
    let tables = format!("{}syncFlushTimeout = \"1h\"\n", broker_table("a", port));
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    let (peer, broker) = (TestClient::new(), format!("127.0.0.1:{port}"));
    for (round, flush_type) in ["SYNC_FLUSH", "ASYNC_FLUSH", "SYNC_FLUSH"].into_iter().enumerate() {
        peer.send(&broker, "t", "text").await?;
        peer.pull_all(&broker, "t", round + 1).await?;
        assert_eq!(update(&peer, &broker, &format!("flushDiskType={flush_type}")).await?, None);
    }
    assert_eq!(send_code(&peer, &broker).await?, response::SUCCESS);
    faults.syncs_fail.store(true, std::sync::atomic::Ordering::SeqCst);
    assert_ne!(send_code(&peer, &broker).await.ok(), Some(response::SUCCESS), "a failed fsync must fail the send");
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_master_without_its_slave_accepts_sends_after_in_sync_replicas_is_lowered() -> TestResult<()> {
    let port = free_port();
    let keys = "brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 2\ninSyncReplicas = 2\nslaveTimeout = 10\n";
    let running = TestContainer::start(&format!("{}{keys}", broker_table("a", port))).await?;
    let (peer, broker) = (TestClient::new(), format!("127.0.0.1:{port}"));
    assert_ne!(send_code(&peer, &broker).await?, response::SUCCESS);
    update(&peer, &broker, "inSyncReplicas=1").await?;
    assert_eq!(send_code(&peer, &broker).await?, response::SUCCESS);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_key_that_needs_a_restart_is_saved_and_takes_effect_then() -> TestResult<()> {
    const TABLE: &str = "[[broker]]\ninclude = \"a.conf\"\n";
    let (dir, port) = (tempfile::tempdir()?, free_port());
    fs::write(dir.path().join("a.conf"), java_conf("a", port, &dir.path().join("a")))?;
    let running = TestContainer::start_in(dir, TABLE, |env| env).await?;
    let (peer, broker) = (TestClient::new(), format!("127.0.0.1:{port}"));
    let remark = update(&peer, &broker, "traceTopicEnable=true").await?;
    assert_eq!(remark.as_deref(), Some("saved, but in effect only after a restart: traceTopicEnable"));
    assert!(peer.route(&running.namesrv, "RMQ_SYS_TRACE_TOPIC").await.is_err());
    let running = TestContainer::start_in(running.stop().await, TABLE, |env| env).await?;
    running.container.ready().await?;
    assert_eq!(peer.route(&running.namesrv, "RMQ_SYS_TRACE_TOPIC").await?, [("a".to_owned(), broker)]);
    running.stop().await;
    Ok(())
}

//! Fault isolation: a failure of one broker affects neither the other brokers nor the process.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mqcontainer_env::{Disk, Env, SystemDisk};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use crate::support::child::Child;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::shell::Shell;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, configuration, free_port, java_conf, until};

/// Returns the status code of `/readyz` and its line for the broker `name`.
async fn ready_line(running: &TestContainer, name: &str) -> TestResult<(u16, String)> {
    let (status, body) = running.http_get("/readyz").await?;
    let line = body.lines().find(|line| line.starts_with(&format!("DefaultCluster_{name}_0 ")));
    Ok((status, line.unwrap_or_default().to_owned()))
}

/// Waits until the container is not ready and the `/readyz` line of the broker `name` contains all `expected_parts`.
async fn until_unready(running: &TestContainer, name: &str, expected_parts: &[&str]) {
    until(&format!("{name} shows {expected_parts:?}"), || async {
        let line = ready_line(running, name).await;
        line.is_ok_and(|(status, line)| status == 503 && expected_parts.iter().all(|part| line.contains(*part)))
    })
    .await;
}

async fn until_serving(running: &TestContainer, name: &str) {
    until("the broker serves", || async {
        ready_line(running, name).await.is_ok_and(|(_, line)| line.ends_with(" serving"))
    })
    .await;
}

#[apply(simulated_test!)]
async fn a_port_in_use_or_a_locked_store_does_not_affect_other_brokers() -> TestResult<()> {
    let (a, b, c) = (free_port(), free_port(), free_port());
    // Broker b finds its VIP channel port (`listenPort` - 2) in use, and broker c finds its store locked.
    let occupied_port = TcpListener::bind(("127.0.0.1", b - 2))?;
    let dir = tempfile::tempdir()?;
    std::fs::create_dir_all(dir.path().join("c"))?;
    let held_lock = SystemDisk.lock(&dir.path().join("c/lock"))?;

    let tables = broker_table("a", a) + &broker_table("b", b) + &broker_table("c", c);
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let peer = TestClient::new();
    peer.send(&format!("127.0.0.1:{a}"), "T", "served").await?;
    // Failed brokers are restarted repeatedly, so a single check might catch one in the starting state.
    until_unready(&running, "b", &[" failed: ", &(b - 2).to_string(), "next start in"]).await;
    until_unready(&running, "c", &[" failed: ", "lock"]).await;
    assert_eq!(running.http_get("/livez").await?.0, 200);
    // Only brokers that serve are registered.
    assert_eq!(peer.route(&running.namesrv, "TBW102").await?.len(), 1);

    // Once the external causes are gone, the brokers recover without intervention.
    drop((occupied_port, held_lock));
    until_serving(&running, "b").await;
    until_serving(&running, "c").await;
    peer.send(&format!("127.0.0.1:{b}"), "T", "late").await?;
    assert_eq!(ready_line(&running, "a").await?.0, 200);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_failed_fsync_restarts_only_the_affected_broker() -> TestResult<()> {
    let (a, b) = (free_port(), free_port());
    let sync_flush_settings = "flushDiskType = \"SYNC_FLUSH\"\nsyncFlushTimeout = 60000\n";
    let tables = broker_table("a", a) + sync_flush_settings + &broker_table("b", b) + sync_flush_settings;
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    let peer = TestClient::new();
    let (a, b) = (format!("127.0.0.1:{a}"), format!("127.0.0.1:{b}"));
    peer.send(&a, "T", "before").await?;
    let config_command =
        |code: i32, body: &str| Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() };
    peer.call(&a, config_command(request::UPDATE_BROKER_CONFIG, "fileReservedTime=71")).await?;

    faults.syncs_fail.store(true, Ordering::SeqCst);
    assert!(peer.send(&a, "T", "lost or not, but not acknowledged").await.is_err());
    until("/readyz reports the failure", || async {
        ready_line(&running, "a")
            .await
            .is_ok_and(|(status, line)| status == 503 && line.contains("injected by the test"))
    })
    .await;
    until("the failed broker is unregistered", || async {
        peer.route(&running.namesrv, "TBW102").await.is_ok_and(|masters| masters.len() == 1)
    })
    .await;
    peer.send(&b, "T", "the neighbour serves on").await?;

    faults.syncs_fail.store(false, Ordering::SeqCst);
    until_serving(&running, "a").await;
    peer.send(&a, "T", "after").await?;
    let stored = peer.pull_all(&a, "T", 2).await?;
    assert_eq!(stored.first().map(String::as_str), Some("before"));
    let config = peer.call(&a, config_command(request::GET_BROKER_CONFIG, "")).await?;
    let config = String::from_utf8(config.body.to_bytes().to_vec())?;
    assert!(
        config.contains("\nfileReservedTime=71\n"),
        "a runtime configuration change must survive the restart: {config}"
    );
    until("the broker is registered again", || async {
        peer.route(&running.namesrv, "TBW102").await.is_ok_and(|masters| masters.len() == 2)
    })
    .await;
    let (_, metrics) = running.http_get("/metrics").await?;
    let restarts = |name: &str| {
        metrics
            .lines()
            .find(|line| {
                line.starts_with("mqcontainer_broker_restarts_total") && line.contains(&format!("node_id=\"{name}\""))
            })
            .and_then(|line| line.rsplit(' ').next())
            .and_then(|count| count.parse::<u64>().ok())
    };
    assert!(restarts("a") >= Some(1), "{:?}", restarts("a"));
    assert_eq!(restarts("b"), Some(0));
    running.stop().await;
    Ok(())
}

/// Injects a write fault into one broker. Asserts that only this broker fails and that it restarts once the fault is
/// cleared.
async fn assert_broker_restarts_after(fault: fn(&Faults) -> &AtomicBool, expected_text: &str) -> TestResult<()> {
    let (a, b) = (free_port(), free_port());
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let tables = broker_table("a", a) + &broker_table("b", b);
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    let peer = TestClient::new();
    let (a, b) = (format!("127.0.0.1:{a}"), format!("127.0.0.1:{b}"));
    peer.send(&a, "T", "before").await?;

    fault(&faults).store(true, Ordering::SeqCst);
    assert!(peer.send(&a, "T", "lost").await.is_err());
    until("/readyz reports the fault", || async {
        ready_line(&running, "a").await.is_ok_and(|(status, line)| status == 503 && line.contains(expected_text))
    })
    .await;
    peer.send(&b, "T", "the neighbour serves on").await?;

    fault(&faults).store(false, Ordering::SeqCst);
    until_serving(&running, "a").await;
    assert_eq!(peer.pull_all(&a, "T", 1).await?, ["before"]);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_panic_restarts_only_the_affected_broker() -> TestResult<()> {
    assert_broker_restarts_after(|faults| &faults.writes_panic, "injected panic").await
}

/// Here the failing write happens in the broker's own task (its actor), whereas a failed fsync is reported by a
/// background job.
#[apply(simulated_test!)]
async fn a_failed_write_restarts_only_the_affected_broker() -> TestResult<()> {
    assert_broker_restarts_after(|faults| &faults.writes_fail, "injected by the test").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_says_that_a_recovering_broker_is_starting() -> TestResult<()> {
    let first = TestContainer::start(&broker_table("c", free_port())).await?;
    let shell = Shell::new(&first.namesrv);
    let tables = broker_table("a", free_port()) + &broker_table("b", free_port());
    let running = first.start_peer(&tables, |env| env).await?;
    shell.ok("status --wait 60s --brokers 3");
    let dir = running.stop().await;
    let faults = Arc::new(Faults::default());
    faults.set_stuck(true);
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let (admin, namesrv) = (free_port(), free_port());
    let text = configuration(dir.path(), admin, namesrv, &tables)
        .replace("[container]\n", &format!("[container]\nnamesrvAddr = \"{}\"\n", first.namesrv));
    let running =
        TestContainer::from_text(dir, &text, (admin, namesrv), |env| Env { disk: Arc::new(disk), ..env }).await?;
    until_serving(&running, "b").await;
    until("the recovery of broker a is blocked on the disk", || async { faults.blocked_calls() > 0 }).await;

    let status = shell.run("status").stdout;
    faults.set_stuck(false);
    assert!(status.contains("is starting") && !status.contains("removed or has failed"), "{status}");
    running.stop().await;
    first.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_recovery_is_reported_and_does_not_block_other_brokers() -> TestResult<()> {
    let (a, b, c) = (free_port(), free_port(), free_port());
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    faults.set_stuck(true);
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let tables = broker_table("a", a) + &broker_table("b", b);
    let running = TestContainer::start_without_waiting(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    let peer = TestClient::new();
    until_serving(&running, "b").await;
    until("the recovery of broker a is blocked on the disk", || async { faults.blocked_calls() > 0 }).await;
    let (status, line) = ready_line(&running, "a").await?;
    assert_eq!((status, line.as_str()), (503, "DefaultCluster_a_0 starting: loading queues and index"));
    assert_eq!(running.http_get("/livez").await?.0, 200);

    // A client that still has the broker's address gets an error saying that the broker is starting.
    let refused = peer.send(&format!("127.0.0.1:{a}"), "T", "too early").await.unwrap_err().to_string();
    assert!(refused.starts_with("code 2: broker DefaultCluster_a_0 is starting"), "{refused}");
    // The slow recovery delays neither other brokers nor admin requests.
    peer.send(&format!("127.0.0.1:{b}"), "T", "served").await?;
    let conf = running.file("c.conf");
    std::fs::write(&conf, java_conf("c", c, &running.file("store-c")))?;
    assert_eq!(peer.add_broker(&running.admin, &conf).await?.code, 0);

    faults.set_stuck(false);
    until_serving(&running, "a").await;
    peer.send(&format!("127.0.0.1:{a}"), "T", "in time").await?;
    running.stop().await;
    Ok(())
}

/// Three brokers block in a write, enough to occupy all three worker threads. The runtime keeps one of these threads as
/// a spare, which takes over the other tasks when a write hangs. Without the spare, the whole process would stop
/// responding.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_hung_disk_does_not_block_brokers_on_other_disks() -> TestResult<()> {
    let (ports, dir) = ([(); 4].map(|()| free_port()), tempfile::tempdir()?);
    let hung_dir = dir.path().join("hung");
    let table_on_hung_disk = |(name, port): (&str, u16)| {
        let store = hung_dir.join(name);
        format!("{}storePathRootDir = {store:?}\nsyncFlushTimeout = 60000\n", broker_table(name, port))
    };
    let tables: String = ["a", "b", "c"].into_iter().zip(ports).map(table_on_hung_disk).collect();
    let faults = Arc::new(Faults::default());
    let disk = FaultyDisk { dir: hung_dir.clone(), faults: Arc::clone(&faults) };
    let tables = tables + &broker_table("d", ports[3]);
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    let peer = TestClient::new();
    let brokers = ports.map(|port| format!("127.0.0.1:{port}"));
    for broker in &brokers {
        peer.send(broker, "T", "before").await?;
    }

    running.env.tasks.start_spare_worker();
    faults.set_stuck(true);
    let [a, b, c, d] = &brokers;
    let healthy_broker_checks = async {
        until("all three brokers are blocked on the disk", || async { faults.blocked_calls() >= 3 }).await;
        peer.send(d, "T", "served").await?;
        assert_eq!(peer.route(&running.namesrv, "TBW102").await?.len(), 4);
        until("/readyz reports the hung disk", || async {
            let line = ready_line(&running, "a").await;
            line.is_ok_and(|(status, line)| status == 503 && line.contains("disk is probably hung"))
        })
        .await;
        assert_eq!(ready_line(&running, "d").await?.1, "DefaultCluster_d_0 serving");
        faults.set_stuck(false);
        TestResult::Ok(())
    };
    let blocked_send = |broker| peer.send(broker, "T", "late");
    let (first, second, third, healthy_broker_checks) =
        tokio::join!(blocked_send(a), blocked_send(b), blocked_send(c), healthy_broker_checks);
    healthy_broker_checks?;
    assert_eq!([first?, second?, third?], [QueueOffset(1); 3]);
    running.stop().await;
    Ok(())
}

#[test]
fn exit_codes_distinguish_success_startup_failure_and_bad_config() -> TestResult<()> {
    let mut healthy = Child::start(1)?;
    assert!(healthy.wait_until_ready()?.contains("1 of 1 brokers serve"));
    assert_eq!(healthy.stop()?.code(), Some(0));

    // If no broker starts, the process exits, because a process that kept running without brokers would go unnoticed.
    let port = free_port();
    let occupied_port = TcpListener::bind(("127.0.0.1", port))?;
    let mut failing = Child::start_with(&broker_table("a", port))?;
    assert!(failing.wait_until_ready()?.contains("DefaultCluster_a_0 failed: "));
    assert_eq!(failing.wait_for_exit()?.code(), Some(2));
    drop(occupied_port);

    let misconfigured = Child::start_with("[[broker]]\nbrokerNam = \"a\"\n")?;
    assert_eq!(misconfigured.wait_for_exit()?.code(), Some(1));
    Ok(())
}

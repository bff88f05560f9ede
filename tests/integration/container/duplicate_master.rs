//! Duplicate masters: a broker was moved to another container, but the old container's configuration still lists it.
//! When the stale copy starts again, it must not take over the broker name.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer::State;
use mqcontainer_env::{Clock, Env};
use mqcontainer_protocol::ids::QueueOffset;
use tempfile::TempDir;

use crate::support::clock::SkippingClock;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, clock, configuration, free_port, until};

/// Starts a container with broker `a` on `port`. The broker registers with another container's NameServer.
async fn start_master(port: u16, namesrv: &str) -> TestResult<TestContainer> {
    start_master_in(tempfile::tempdir()?, port, namesrv).await
}

async fn start_master_in(dir: TempDir, port: u16, namesrv: &str) -> TestResult<TestContainer> {
    start_master_with_clock(dir, port, namesrv, clock::current()).await
}

async fn start_master_with_clock(
    dir: TempDir,
    port: u16,
    namesrv: &str,
    clock: Arc<dyn Clock>,
) -> TestResult<TestContainer> {
    let admin_and_namesrv_ports = (free_port(), free_port());
    let text =
        configuration(dir.path(), admin_and_namesrv_ports.0, admin_and_namesrv_ports.1, &broker_table("a", port));
    let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{namesrv}\""), 1);
    let running = TestContainer::from_text(dir, &text, admin_and_namesrv_ports, |env| Env { clock, ..env }).await?;
    running.container.settled().await;
    Ok(running)
}

/// Copies the current store of broker `a` in `dir` to a new temporary directory.
async fn copy_store(dir: &Path) -> TestResult<TempDir> {
    let copy = tempfile::tempdir()?;
    let [from, to] = [dir, copy.path()].map(|dir| dir.join("a"));
    // The copy is retried, because a running broker may rename a file that `cp` has just listed.
    until("the store is copied", || async {
        let _absent = std::fs::remove_dir_all(&to);
        Command::new("cp").arg("-a").args([&from, &to]).status().unwrap().success()
    })
    .await;
    Ok(copy)
}

/// Returns two free ports, sorted as strings. If two masters have equal commit logs and the same uptime in seconds, the
/// NameServer keeps the master with the lower address.
fn ascending_ports() -> [u16; 2] {
    let mut ports = [free_port(), free_port()];
    ports.sort_by_key(u16::to_string);
    ports
}

async fn readyz(running: &TestContainer) -> (u16, String) {
    running.http_get("/readyz").await.unwrap_or_default()
}

/// Returns whether the NameServer routes clients to the master at `address`.
async fn is_routed_to(peer: &TestClient, namesrv: &str, address: &str) -> bool {
    peer.route(namesrv, "TBW102").await.is_ok_and(|masters| masters == [("a".to_owned(), address.to_owned())])
}

#[apply(simulated_test!)]
async fn a_duplicate_master_is_rejected_until_the_live_master_stops() -> TestResult<()> {
    let (peer, namesrv_container) = (TestClient::new(), TestContainer::start("").await?);
    let [first_port, second_port] = ascending_ports();
    let [first_address, second_address] = [first_port, second_port].map(|port| format!("127.0.0.1:{port}"));
    let live_master = start_master(first_port, &namesrv_container.namesrv).await?;
    peer.send(&first_address, "T", "acknowledged").await?;

    let stale_master =
        start_master_in(copy_store(live_master.dir.path()).await?, second_port, &namesrv_container.namesrv).await?;
    let (status, body) = readyz(&stale_master).await;
    assert!(status == 503 && body.contains("a_0 failed") && body.contains(&first_address), "{body}");
    assert!(body.contains("remove it from its container's configuration file"), "{body}");
    assert!(is_routed_to(&peer, &namesrv_container.namesrv, &first_address).await);
    assert!(peer.send(&second_address, "T", "to the wrong place").await.is_err());
    assert_eq!(readyz(&live_master).await.0, 200);

    // Once the first master stops, the second one counts as the broker's new location.
    live_master.stop().await;
    until("the second master serves the messages of the first", || async {
        let is_routed = is_routed_to(&peer, &namesrv_container.namesrv, &second_address).await;
        is_routed && peer.pull(&second_address, "T", QueueOffset(0)).await.is_ok_and(|found| found == ["acknowledged"])
    })
    .await;
    stale_master.stop().await;
    namesrv_container.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_duplicate_master_on_a_restarted_name_server_yields_to_the_live_master() -> TestResult<()> {
    let (peer, namesrv_container) = (TestClient::new(), TestContainer::start("").await?);
    let [first_port, second_port] = ascending_ports();
    let first_address = format!("127.0.0.1:{first_port}");
    let live_master = start_master(first_port, &namesrv_container.namesrv).await?;

    // The NameServer's container restarts with a configuration that still lists the broker.
    let port: u16 = namesrv_container.namesrv.rsplit(':').next().ok_or("no port")?.parse()?;
    let (dir, admin_and_namesrv_ports) = (namesrv_container.stop().await, (free_port(), port));
    let text = configuration(
        dir.path(),
        admin_and_namesrv_ports.0,
        admin_and_namesrv_ports.1,
        &broker_table("a", second_port),
    );
    let namesrv_container = TestContainer::from_text(dir, &text, admin_and_namesrv_ports, |env| env).await?;
    until("the stale master is rejected", || async {
        let (status, body) = readyz(&namesrv_container).await;
        status == 503 && body.contains(&first_address)
    })
    .await;
    assert!(is_routed_to(&peer, &namesrv_container.namesrv, &first_address).await);
    assert_eq!(readyz(&live_master).await.0, 200);
    live_master.stop().await;
    namesrv_container.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_stale_master_that_registers_first_yields_to_the_one_with_the_longer_log() -> TestResult<()> {
    let (peer, namesrv_container) = (TestClient::new(), TestContainer::start("").await?);
    let (first_port, second_port) = (free_port(), free_port());
    let [first_address, second_address] = [first_port, second_port].map(|port| format!("127.0.0.1:{port}"));
    let original_master = start_master(first_port, &namesrv_container.namesrv).await?;
    peer.send(&first_address, "T", "before").await?;
    let stale_dir = original_master.stop().await;
    let live_master =
        start_master_in(copy_store(stale_dir.path()).await?, second_port, &namesrv_container.namesrv).await?;
    peer.send(&second_address, "T", "since").await?;

    // Both brokers are down, as after a power failure of both hosts, and the one with the stale copy comes back first.
    let up_to_date_dir = live_master.stop().await;
    let stale_master = start_master_in(stale_dir, first_port, &namesrv_container.namesrv).await?;
    assert!(is_routed_to(&peer, &namesrv_container.namesrv, &first_address).await);
    let abort_file = stale_master.dir.path().join("a/abort");
    assert!(abort_file.exists());
    let live_master = start_master_in(up_to_date_dir, second_port, &namesrv_container.namesrv).await?;
    assert!(is_routed_to(&peer, &namesrv_container.namesrv, &second_address).await);
    assert_eq!(readyz(&live_master).await.0, 200);
    until("the stale master is rejected", || async {
        let (status, body) = readyz(&stale_master).await;
        status == 503 && body.contains(&format!("{second_address}, which has a longer commit log"))
    })
    .await;
    until("the rejected master has closed its store cleanly", || async { !abort_file.exists() }).await;
    assert_eq!(peer.pull_all(&second_address, "T", 2).await?, ["before", "since"]);
    stale_master.stop().await;
    live_master.stop().await;
    namesrv_container.stop().await;
    Ok(())
}

/// This test covers two cases: a stale copy starts hours after the broker was moved, or an operator starts a copy of
/// the store elsewhere while the original keeps running.
#[apply(simulated_test!)]
async fn a_long_running_master_is_never_replaced_by_a_stale_duplicate() -> TestResult<()> {
    let (peer, namesrv_container) = (TestClient::new(), TestContainer::start("").await?);
    let (first_port, second_port) = (free_port(), free_port());
    let [first_address, second_address] = [first_port, second_port].map(|port| format!("127.0.0.1:{port}"));
    let clock = Arc::new(SkippingClock::default());
    let master = start_master_with_clock(
        tempfile::tempdir()?,
        first_port,
        &namesrv_container.namesrv,
        Arc::clone(&clock) as Arc<dyn Clock>,
    )
    .await?;
    peer.send(&first_address, "T", "before").await?;
    let copy = copy_store(master.dir.path()).await?;
    peer.send(&first_address, "T", "since").await?;
    clock.advance(Duration::from_hours(2));

    let stale_master = start_master_in(copy, second_port, &namesrv_container.namesrv).await?;
    let (_, body) = readyz(&stale_master).await;
    let expected_parts = [&*first_address, "has been running longer", "stop the other master first, copy its store"];
    assert!(expected_parts.iter().all(|part| body.contains(part)), "{body}");
    assert!(is_routed_to(&peer, &namesrv_container.namesrv, &first_address).await);
    let is_rejected = || {
        let state = stale_master.container.supervisor().brokers().remove(0).state;
        matches!(state, State::Failed { restart_at: None, .. })
    };
    assert!(is_rejected(), "the duplicate must stay rejected, because only the original has the newer messages");

    // The operator follows the error message: stop the original, then copy its store.
    let dir = master.stop().await;
    assert!(is_rejected());
    stale_master.stop().await;
    let live_master = start_master_in(copy_store(dir.path()).await?, second_port, &namesrv_container.namesrv).await?;
    assert!(is_routed_to(&peer, &namesrv_container.namesrv, &second_address).await);
    assert_eq!(peer.pull_all(&second_address, "T", 2).await?, ["before", "since"]);
    live_master.stop().await;
    namesrv_container.stop().await;
    Ok(())
}

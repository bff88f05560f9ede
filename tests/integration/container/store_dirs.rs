//! Ownership of store directories: a broker refuses a misconfigured path, while deliberate changes by an operator work.
//!
//! A broker records its name and a replica id in the directory `owner` of its store, and checks the name at each start.
//! The replica id, which the store calls the copy id, distinguishes the replicas of one commit log.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use mqcontainer::State;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command;
use mqcontainer_protocol::ids::QueueOffset;
use tempfile::TempDir;

use crate::support::child::Child;
use crate::support::shell::{Exited, check_config, run_with_config};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, configuration, free_port, until};

/// Returns a `[[broker]]` table with `dir` as the store directory.
fn broker_in(name: &str, port: u16, dir: &Path) -> String {
    format!("{}storePathRootDir = \"{}\"\n", broker_table(name, port), dir.display())
}

fn slave_in(name: &str, port: u16, dir: &Path) -> String {
    broker_in(name, port, dir) + "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n"
}

/// Returns the reason why a broker failed, or `None` if it is serving. A failed broker is restarted repeatedly, so this
/// first waits until it is not in the starting state.
async fn failure_reason(running: &TestContainer, name: &str) -> Option<String> {
    let state = || {
        let brokers = running.container.supervisor().brokers();
        brokers.into_iter().find(|broker| broker.identity.name == name).unwrap().state
    };
    until("the broker has started or failed", || async { !matches!(state(), State::Starting { .. }) }).await;
    match state() {
        State::Failed { reason, .. } => Some(reason.to_string()),
        _ => None,
    }
}

/// Starts a container with the brokers in `tables`, in a directory that may hold the stores of an earlier run.
async fn start_container(dir: TempDir, tables: &str) -> TestResult<TestContainer> {
    TestContainer::start_in(dir, tables, |env| env).await
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

#[apply(simulated_test!)]
async fn swapped_store_directories_are_rejected_without_data_loss() -> TestResult<()> {
    let (a, b, peer) = (free_port(), free_port(), TestClient::new());
    let running = TestContainer::start(&(broker_table("a", a) + &broker_table("b", b))).await?;
    peer.send(&address(a), "T", "of a").await?;
    let offset_request = async |code: i32| {
        let mut command = command::Command { code, ..Default::default() };
        let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "1")];
        fields.iter().for_each(|(key, value)| command.ext.set(key, value));
        peer.call(&address(a), command).await
    };
    offset_request(request::UPDATE_CONSUMER_OFFSET).await?;
    let dir = running.stop().await;
    let [dir_a, dir_b] = ["a", "b"].map(|name| dir.path().join(name));

    // The directories are swapped for a master and for a slave. A slave that opened the wrong store would truncate its
    // commit log to match its master.
    let running = start_container(dir, &(broker_in("a", a, &dir_b) + &slave_in("b", b, &dir_a))).await?;
    let expected = format!(
        "{} is the store of a (cluster DefaultCluster), but b (cluster DefaultCluster) tried to open it: correct \
         storePathRootDir, or set brokerName=a if only the host name has changed, or, if the broker has been given a \
         new name, run \"mqcontainer restore --in-place --rename --broker b\"",
        dir_a.display()
    );
    assert_eq!(failure_reason(&running, "b").await, Some(expected));
    assert!(failure_reason(&running, "a").await.is_some_and(|reason| reason.contains("is the store of b")));

    let dir = running.stop().await;
    let running = start_container(dir, &(broker_in("a", a, &dir_a) + &broker_in("b", b, &dir_b))).await?;
    assert_eq!(peer.pull_all(&address(a), "T", 1).await?, ["of a"]);

    // The operator confirms a deliberate rename.
    let dir = running.stop().await;
    let config = dir.path().join("renamed.toml");
    fs::write(&config, configuration(dir.path(), free_port(), free_port(), &broker_in("z", a, &dir_a)))?;
    run_with_config(&config, "restore --in-place --yes").expect(2, "--rename");
    run_with_config(&config, "restore --in-place --rename").expect(2, "give the store of a");
    run_with_config(&config, "restore --in-place --rename --broker z --yes").ok();
    let running = start_container(dir, &broker_in("z", a, &dir_a)).await?;
    assert_eq!(failure_reason(&running, "z").await, None);
    assert_eq!(peer.pull_all(&address(a), "T", 1).await?, ["of a"]);
    assert_eq!(
        offset_request(request::QUERY_CONSUMER_OFFSET).await?.ext.get("offset"),
        Some("1"),
        "consumer offsets must survive the rename"
    );
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_copy_of_a_masters_store_can_seed_a_slave() -> TestResult<()> {
    let (a, slave, peer) = (free_port(), free_port(), TestClient::new());
    let running = TestContainer::start(&broker_table("a", a)).await?;
    peer.send(&address(a), "T", "before").await?;
    let dir = running.stop().await;
    let [dir_a, copy] = ["a", "copy"].map(|name| dir.path().join(name));
    assert!(Command::new("cp").arg("-a").args([&dir_a, &copy]).status()?.success());

    let running = start_container(dir, &(broker_in("a", a, &dir_a) + &slave_in("a", slave, &copy))).await?;
    peer.send(&address(a), "T", "after").await?;
    let has_both_messages =
        || async { peer.pull(&address(slave), "T", QueueOffset(0)).await.is_ok_and(|received| received.len() == 2) };
    until("the slave has both messages", has_both_messages).await;
    // The field `copy` of the owner marker is the replica id.
    let replica_id = |dir: &Path| {
        let owner_marker: serde_json::Value =
            serde_json::from_slice(&fs::read(dir.join("owner/broker.json")).unwrap()).unwrap();
        owner_marker["copy"].as_str().unwrap().to_owned()
    };
    let replica_ids = (replica_id(&dir_a), replica_id(&copy));
    assert_ne!(replica_ids.0, replica_ids.1, "each replica must have its own id");
    let dir = running.stop().await;
    let running = start_container(dir, &(broker_in("a", a, &dir_a) + &slave_in("a", slave, &copy))).await?;
    assert_eq!((replica_id(&dir_a), replica_id(&copy)), replica_ids, "replica ids must survive a restart");
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_symlinked_commit_log_is_opened_only_by_its_owner() -> TestResult<()> {
    let (a, b, peer) = (free_port(), free_port(), TestClient::new());
    let running = TestContainer::start(&broker_table("a", a)).await?;
    peer.send(&address(a), "T", "of a").await?;
    let [dir_a, dir_b, link] = ["a", "b", "link"].map(|name| running.file(name));
    symlink(dir_a.join("commitlog"), &link)?;
    let commit_log_setting = format!("storePathCommitLog = \"{}\"\n", link.display());
    let (through_link, same_name_slave) =
        (broker_in("b", b, &dir_b) + &commit_log_setting, slave_in("a", b, &dir_b) + &commit_log_setting);

    // A broker in another process is refused while the owner is running.
    let mut other = Child::start_with(&same_name_slave)?;
    let banner = other.wait_until_ready()?;
    let locked = "is locked: another broker uses this store; stop it or give this broker its own storePathCommitLog";
    assert!(banner.contains(locked), "{banner}");
    drop(other);

    // Within one process, the broker that starts first gets the commit log and the other is refused.
    let dir = running.stop().await;
    let running = start_container(dir, &(broker_in("a", a, &dir_a) + &same_name_slave)).await?;
    let failed_count = || async {
        let brokers = running.container.supervisor().brokers();
        brokers.iter().filter(|broker| matches!(broker.state, State::Failed { .. })).count()
    };
    until("one of the two brokers has failed", || async { failed_count().await == 1 }).await;

    // A broker with another name is refused even when the owner is not running.
    let dir = running.stop().await;
    let running = start_container(dir, &through_link).await?;
    assert!(failure_reason(&running, "b").await.is_some_and(|reason| reason.contains("is the store of a")));
    let dir = running.stop().await;
    let running = start_container(dir, &broker_in("a", a, &dir_a)).await?;
    assert_eq!(peer.pull_all(&address(a), "T", 1).await?, ["of a"]);
    running.stop().await;
    Ok(())
}

/// Runs `mqcontainer check` on a configuration with the given tables.
fn run_check(dir: &Path, tables: &str) -> Exited {
    check_config(&dir.join("container.toml"), &configuration(dir, free_port(), free_port(), tables))
}

#[apply(simulated_test!)]
async fn a_promoted_slave_refuses_to_start_empty_next_to_its_old_store() -> TestResult<()> {
    let (port, slave, peer) = (free_port(), free_port(), TestClient::new());
    let table_with_id_in_path = |id: i64, port: u16, dir: &TempDir, role: &str| {
        let path = dir.path().join("${brokerName}-${brokerId}");
        format!("{}brokerId = {id}\nbrokerRole = \"{role}\"\n", broker_in("a", port, &path))
    };
    let dir = tempfile::tempdir()?;
    // A new slave whose directory is next to its master's store is allowed to start empty.
    let both_tables = table_with_id_in_path(0, port, &dir, "ASYNC_MASTER")
        + &table_with_id_in_path(1, slave, &dir, "SLAVE")
        + "slaveReadEnable = true\n";
    let running = start_container(dir, &both_tables).await?;
    peer.send(&address(port), "T", "m").await?;
    let is_replicated =
        || async { peer.pull(&address(slave), "T", QueueOffset(0)).await.is_ok_and(|received| received.len() == 1) };
    until("the slave has the message", is_replicated).await;
    let dir = running.stop().await;
    // The master and its store directory are lost.
    let [old_store, new_store] = ["a-1", "a-0"].map(|name| dir.path().join(name));
    fs::remove_dir_all(&new_store)?;

    let table = table_with_id_in_path(0, port, &dir, "ASYNC_MASTER");
    let expected = format!(
        "{} has no messages, but {} has some of a and no broker uses it: set storePathRootDir = {old_store:?}, or make {} \
         yourself if the store is to begin empty",
        new_store.display(),
        old_store.display(),
        new_store.display()
    );
    let Exited { code, stderr, .. } = run_check(dir.path(), &table);
    assert_eq!((code, stderr), (1, format!("error: {expected}\n")));
    let running = start_container(dir, &table).await?;
    assert_eq!(failure_reason(&running, "a").await, Some(expected));
    let dir = running.stop().await;
    assert!(!new_store.exists(), "the failed start must not create the directory");

    let running = start_container(dir, &broker_in("a", port, &old_store)).await?;
    assert_eq!(peer.pull_all(&address(port), "T", 1).await?, ["m"]);
    let dir = running.stop().await;
    // The check also finds a store from an earlier release, which has no owner marker. The operator confirms that an
    // empty store is intended by creating its directory.
    fs::remove_dir_all(old_store.join("owner"))?;
    assert_eq!(run_check(dir.path(), &table).code, 1);
    fs::create_dir(&new_store)?;
    let running = start_container(dir, &table).await?;
    assert_eq!(failure_reason(&running, "a").await, None);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_commit_log_on_an_unmounted_disk_is_reported_missing() -> TestResult<()> {
    let (port, peer) = (free_port(), TestClient::new());
    let dir = tempfile::tempdir()?;
    let [root, commit_log_dir, unmounted] = ["a", "disk", "unmounted"].map(|name| dir.path().join(name));
    let table = broker_in("a", port, &root) + &format!("storePathCommitLog = \"{}\"\n", commit_log_dir.display());
    let running = start_container(dir, &table).await?;
    peer.send(&address(port), "T", "m").await?;
    let dir = running.stop().await;
    fs::rename(&commit_log_dir, &unmounted)?;
    fs::create_dir(&commit_log_dir)?;

    let expected =
        format!("{} has no commit log files, but {}", commit_log_dir.display(), root.join("consumequeue").display());
    for role in ["", "brokerRole = \"SLAVE\"\nbrokerId = 1\n"] {
        run_check(dir.path(), &(table.clone() + role)).expect(1, &expected);
    }
    let running = start_container(dir, &table).await?;
    assert!(failure_reason(&running, "a").await.is_some_and(|reason| reason.starts_with(&expected)));
    let dir = running.stop().await;
    assert_eq!(
        fs::read_dir(&commit_log_dir)?.count(),
        0,
        "nothing may be created in the mount point of the missing disk"
    );

    fs::remove_dir(&commit_log_dir)?;
    fs::rename(&unmounted, &commit_log_dir)?;
    let running = start_container(dir, &table).await?;
    assert_eq!(peer.pull_all(&address(port), "T", 1).await?, ["m"]);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn check_detects_directories_owned_by_other_brokers() -> TestResult<()> {
    let (a, b) = (free_port(), free_port());
    let running = TestContainer::start(&(broker_table("a", a) + &broker_table("b", b))).await?;
    let dir = running.stop().await;
    let [dir_a, dir_b, link] = ["a", "b", "link"].map(|name| dir.path().join(name));
    symlink(&dir_a, &link)?;
    let check = |tables: String, expected: &[&str]| {
        let Exited { code, stderr, .. } = run_check(dir.path(), &tables);
        assert_eq!((code == 0, stderr.lines().count()), (expected.is_empty(), expected.len()), "{stderr}");
        assert!(stderr.lines().zip(expected).all(|(line, expected)| line.contains(expected)), "{stderr}");
    };
    check(broker_in("a", a, &dir_a) + &broker_in("b", b, &dir_b), &[]);
    check(broker_in("a", a, &dir_b) + &broker_in("b", b, &dir_a), &["b is the store of b", "a is the store of a"]);
    let shared = format!(
        "{} of DefaultCluster_a_1 is the same directory as {} of DefaultCluster_a_0",
        link.display(),
        dir_a.display()
    );
    check(broker_in("a", a, &dir_a) + &slave_in("a", b, &link), &[&shared]);
    Ok(())
}

/// Each directory of a store may be a mount point with its own `lost+found`. That directory is not a topic, and only
/// root may read, move or delete it.
#[apply(simulated_test!)]
async fn lost_and_found_directories_are_left_untouched() -> TestResult<()> {
    let (dir, port) = (tempfile::tempdir()?, free_port());
    let root = dir.path().join("a");
    let [in_root, in_commit_log, in_consume_queue] =
        ["", "commitlog", "consumequeue"].map(|name| root.join(name).join("lost+found"));
    for lost_and_found in [&in_root, &in_commit_log, &in_consume_queue] {
        fs::create_dir_all(lost_and_found)?;
    }
    let table = broker_in("a", port, &root);
    let running = start_container(dir, &table).await?;
    assert_eq!(failure_reason(&running, "a").await, None);
    assert!(in_consume_queue.is_dir(), "a start without a commit log deleted lost+found");
    TestClient::new().send(&address(port), "T", "x").await?;
    let dir = running.stop().await;

    // The file `give-way` requests a resync, which moves the whole contents of the store into a quarantine directory.
    fs::write(root.join("give-way"), "")?;
    let running = start_container(dir, &table).await?;
    assert_eq!(failure_reason(&running, "a").await, None);
    assert!(in_root.is_dir() && in_commit_log.is_dir());
    running.stop().await;
    Ok(())
}

#[test]
fn check_reports_a_missing_proxy_certificate() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let table = format!("[proxy]\ntlsTestModeEnable = false\ntlsCertPath = {:?}\n", dir.path().join("absent.crt"));
    run_check(dir.path(), &table).expect(1, "absent.crt: No such file");
    Ok(())
}

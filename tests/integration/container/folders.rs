//! Whose folder a store is: wrong paths are refused, and what operators do on purpose works.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use mqcontainer::container::State;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command;
use mqcontainer::protocol::ids::QueueOffset;
use tempfile::TempDir;

use crate::child::Child;
use crate::support::{Outcome, Peer, Running, broker_table, configuration, free_port, until};

/// A broker with this folder.
fn broker_in(name: &str, port: u16, folder: &Path) -> String {
    format!("{}storePathRootDir = \"{}\"\n", broker_table(name, port), folder.display())
}

fn slave_in(name: &str, port: u16, folder: &Path) -> String {
    broker_in(name, port, folder) + "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n"
}

/// Why a broker does not serve; none when it does. One that has failed is started again and again, so it may be starting just now.
async fn refusal(running: &Running, name: &str) -> Option<String> {
    let state = || {
        let brokers = running.container.supervisor().brokers();
        brokers.into_iter().find(|broker| broker.identity.name == name).unwrap().state
    };
    until("it has started or failed", || async { !matches!(state(), State::Starting { .. }) }).await;
    match state() {
        State::Failed { reason, .. } => Some(reason.to_string()),
        _ => None,
    }
}

/// A container of these brokers in a folder that was used before.
async fn run(folder: TempDir, tables: &str) -> Outcome<Running> {
    Running::start_in(folder, tables, |env| env).await
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folders_of_two_brokers_that_were_swapped_are_refused_and_lose_nothing() -> Outcome<()> {
    let (a, b, peer) = (free_port(), free_port(), Peer::new());
    let running = Running::start(&(broker_table("a", a) + &broker_table("b", b))).await?;
    peer.send(&address(a), "T", "of a").await?;
    let position = async |code: i32| {
        let mut command = command::Command { code, ..Default::default() };
        let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "1")];
        fields.iter().for_each(|(key, value)| command.ext.set(key, value));
        peer.call(&address(a), command).await
    };
    position(request::UPDATE_CONSUMER_OFFSET).await?;
    let folder = running.stop().await;
    let [of_a, of_b] = ["a", "b"].map(|name| folder.path().join(name));

    // A master, and a slave whose master would have its log cut.
    let running = run(folder, &(broker_in("a", a, &of_b) + &slave_in("b", b, &of_a))).await?;
    let expected = format!(
        "{} is the store of a (cluster DefaultCluster), and b (cluster DefaultCluster) was to open it: correct storePathRootDir, \
         or, if the broker has been given a new name, delete {} and start again",
        of_a.display(),
        of_a.join("owner").display()
    );
    assert_eq!(refusal(&running, "b").await, Some(expected));
    assert!(refusal(&running, "a").await.is_some_and(|reason| reason.contains("is the store of b")));

    let folder = running.stop().await;
    let running = run(folder, &(broker_in("a", a, &of_a) + &broker_in("b", b, &of_b))).await?;
    assert_eq!(peer.pull_all(&address(a), "T", 1).await?, ["of a"]);

    // The new name is meant.
    let folder = running.stop().await;
    fs::remove_dir_all(of_a.join("owner"))?;
    let running = run(folder, &broker_in("z", a, &of_a)).await?;
    assert_eq!(refusal(&running, "z").await, None);
    assert_eq!(peer.pull_all(&address(a), "T", 1).await?, ["of a"]);
    assert_eq!(position(request::QUERY_CONSUMER_OFFSET).await?.ext.get("offset"), Some("1"), "groups go on there");
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_s_folder_is_copied_for_a_slave_and_both_go_on() -> Outcome<()> {
    let (a, slave, peer) = (free_port(), free_port(), Peer::new());
    let running = Running::start(&broker_table("a", a)).await?;
    peer.send(&address(a), "T", "before").await?;
    let folder = running.stop().await;
    let [of_a, copy] = ["a", "copy"].map(|name| folder.path().join(name));
    assert!(Command::new("cp").arg("-a").args([&of_a, &copy]).status()?.success());

    let running = run(folder, &(broker_in("a", a, &of_a) + &slave_in("a", slave, &copy))).await?;
    peer.send(&address(a), "T", "after").await?;
    let both = || async { peer.pull(&address(slave), "T", QueueOffset(0)).await.is_ok_and(|got| got.len() == 2) };
    until("the slave has both messages", both).await;
    let name = |folder: &Path| {
        let mark: serde_json::Value =
            serde_json::from_slice(&fs::read(folder.join("owner/broker.json")).unwrap()).unwrap();
        mark["copy"].as_str().unwrap().to_owned()
    };
    let names = (name(&of_a), name(&copy));
    assert_ne!(names.0, names.1, "each copy has a name of its own");
    let folder = running.stop().await;
    let running = run(folder, &(broker_in("a", a, &of_a) + &slave_in("a", slave, &copy))).await?;
    assert_eq!((name(&of_a), name(&copy)), names, "and keeps it");
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_behind_a_link_is_opened_by_its_broker_only() -> Outcome<()> {
    let (a, b, peer) = (free_port(), free_port(), Peer::new());
    let running = Running::start(&broker_table("a", a)).await?;
    peer.send(&address(a), "T", "of a").await?;
    let [of_a, of_b, link] = ["a", "b", "link"].map(|name| running.file(name));
    symlink(of_a.join("commitlog"), &link)?;
    let log = format!("storePathCommitLog = \"{}\"\n", link.display());
    let (through_link, of_its_name) = (broker_in("b", b, &of_b) + &log, slave_in("a", b, &of_b) + &log);

    // In another process, beside its owner.
    let mut other = Child::start_with(&of_its_name)?;
    let shown = other.wait_until_ready()?;
    let locked = "is locked: another broker uses this store; stop it or give this broker its own storePathCommitLog";
    assert!(shown.contains(locked), "{shown}");
    drop(other);

    // In one process: whichever comes first, the other is refused.
    let folder = running.stop().await;
    let running = run(folder, &(broker_in("a", a, &of_a) + &of_its_name)).await?;
    let failed = || async {
        let brokers = running.container.supervisor().brokers();
        brokers.iter().filter(|broker| matches!(broker.state, State::Failed { .. })).count()
    };
    until("one of them has failed", || async { failed().await == 1 }).await;

    // Without its owner.
    let folder = running.stop().await;
    let running = run(folder, &through_link).await?;
    assert!(refusal(&running, "b").await.is_some_and(|reason| reason.contains("is the store of a")));
    let folder = running.stop().await;
    let running = run(folder, &broker_in("a", a, &of_a)).await?;
    assert_eq!(peer.pull_all(&address(a), "T", 1).await?, ["of a"]);
    running.stop().await;
    Ok(())
}

/// What `mqcontainer check` says of these brokers, and whether it is content.
fn checked(folder: &Path, tables: &str) -> Outcome<(bool, String)> {
    let file = folder.join("container.toml");
    fs::write(&file, configuration(folder, free_port(), free_port(), tables))?;
    let output = Command::new(env!("CARGO_BIN_EXE_mqcontainer")).arg("check").arg("-c").arg(&file).output()?;
    Ok((output.status.success(), String::from_utf8(output.stderr)?))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_that_becomes_the_master_does_not_begin_anew_beside_its_messages() -> Outcome<()> {
    let (port, slave, peer) = (free_port(), free_port(), Peer::new());
    let by_id = |id: i64, port: u16, folder: &TempDir, role: &str| {
        let path = folder.path().join("${brokerName}-${brokerId}");
        format!("{}brokerId = {id}\nbrokerRole = \"{role}\"\n", broker_in("a", port, &path))
    };
    let folder = tempfile::tempdir()?;
    // A slave that is new in the folder of its master begins empty, of course.
    let both =
        by_id(0, port, &folder, "ASYNC_MASTER") + &by_id(1, slave, &folder, "SLAVE") + "slaveReadEnable = true\n";
    let running = run(folder, &both).await?;
    peer.send(&address(port), "T", "m").await?;
    let copied = || async { peer.pull(&address(slave), "T", QueueOffset(0)).await.is_ok_and(|got| got.len() == 1) };
    until("the slave has the message", copied).await;
    let folder = running.stop().await;
    // The master and its folder are lost.
    let [old, new] = ["a-1", "a-0"].map(|name| folder.path().join(name));
    fs::remove_dir_all(&new)?;

    let table = by_id(0, port, &folder, "ASYNC_MASTER");
    let expected = format!(
        "{} has no messages, but {} has some of a and no broker uses it: set storePathRootDir = {old:?}, or make {} yourself if the \
         store is to begin empty",
        new.display(),
        old.display(),
        new.display()
    );
    assert_eq!(checked(folder.path(), &table)?, (false, format!("error: {expected}\n")));
    let running = run(folder, &table).await?;
    assert_eq!(refusal(&running, "a").await, Some(expected));
    let folder = running.stop().await;
    assert!(!new.exists(), "nothing was made");

    let running = run(folder, &broker_in("a", port, &old)).await?;
    assert_eq!(peer.pull_all(&address(port), "T", 1).await?, ["m"]);
    let folder = running.stop().await;
    // An empty one is meant. What releases before this one left has no mark.
    fs::remove_dir_all(old.join("owner"))?;
    assert!(!checked(folder.path(), &table)?.0);
    fs::create_dir(&new)?;
    let running = run(folder, &table).await?;
    assert_eq!(refusal(&running, "a").await, None);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_whose_disk_is_not_mounted_is_missed() -> Outcome<()> {
    let (port, peer) = (free_port(), Peer::new());
    let folder = tempfile::tempdir()?;
    let [root, log, unmounted] = ["a", "disk", "unmounted"].map(|name| folder.path().join(name));
    let table = broker_in("a", port, &root) + &format!("storePathCommitLog = \"{}\"\n", log.display());
    let running = run(folder, &table).await?;
    peer.send(&address(port), "T", "m").await?;
    let folder = running.stop().await;
    fs::rename(&log, &unmounted)?;
    fs::create_dir(&log)?;

    let expected =
        format!("{} has no file of the commit log, but {}", log.display(), root.join("consumequeue").display());
    for role in ["", "brokerRole = \"SLAVE\"\nbrokerId = 1\n"] {
        let (fine, said) = checked(folder.path(), &(table.clone() + role))?;
        assert!(!fine && said.contains(&expected), "{said}");
    }
    let running = run(folder, &table).await?;
    assert!(refusal(&running, "a").await.is_some_and(|reason| reason.starts_with(&expected)));
    let folder = running.stop().await;
    assert_eq!(fs::read_dir(&log)?.count(), 0, "nothing was made where the disk belongs");

    fs::remove_dir(&log)?;
    fs::rename(&unmounted, &log)?;
    let running = run(folder, &table).await?;
    assert_eq!(peer.pull_all(&address(port), "T", 1).await?, ["m"]);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_sees_folders_that_do_not_belong_to_their_brokers() -> Outcome<()> {
    let (a, b) = (free_port(), free_port());
    let running = Running::start(&(broker_table("a", a) + &broker_table("b", b))).await?;
    let folder = running.stop().await;
    let [of_a, of_b, link] = ["a", "b", "link"].map(|name| folder.path().join(name));
    symlink(&of_a, &link)?;
    let check = |tables: String, expected: &[&str]| -> Outcome<()> {
        let (fine, said) = checked(folder.path(), &tables)?;
        assert_eq!((fine, said.lines().count()), (expected.is_empty(), expected.len()), "{said}");
        assert!(said.lines().zip(expected).all(|(line, expected)| line.contains(expected)), "{said}");
        Ok(())
    };
    check(broker_in("a", a, &of_a) + &broker_in("b", b, &of_b), &[])?;
    check(broker_in("a", a, &of_b) + &broker_in("b", b, &of_a), &["b is the store of b", "a is the store of a"])?;
    let shared = format!("{} of DefaultCluster_a_1 is {} of DefaultCluster_a_0", link.display(), of_a.display());
    check(broker_in("a", a, &of_a) + &slave_in("a", b, &link), &[&shared])
}

/// Each of its folders may be a disk of its own, whose `lost+found` is no topic, and only root may read, move or delete it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_belongs_to_the_file_system_stays_where_it_is() -> Outcome<()> {
    let (folder, port) = (tempfile::tempdir()?, free_port());
    let root = folder.path().join("a");
    let [of_root, of_log, of_queues] = ["", "commitlog", "consumequeue"].map(|name| root.join(name).join("lost+found"));
    for lost in [&of_root, &of_log, &of_queues] {
        fs::create_dir_all(lost)?;
    }
    let table = broker_in("a", port, &root);
    let running = run(folder, &table).await?;
    assert_eq!(refusal(&running, "a").await, None);
    assert!(of_queues.is_dir(), "a start without a log has deleted it");
    Peer::new().send(&address(port), "T", "x").await?;
    let folder = running.stop().await;

    // All that is in the store is set aside.
    fs::write(root.join("give-way"), "")?;
    let running = run(folder, &table).await?;
    assert_eq!(refusal(&running, "a").await, None);
    assert!(of_root.is_dir() && of_log.is_dir());
    running.stop().await;
    Ok(())
}

#[test]
fn a_check_reads_the_certificate_of_the_proxy() -> Outcome<()> {
    let folder = tempfile::tempdir()?;
    let table = format!("[proxy]\ntlsTestModeEnable = false\ntlsCertPath = {:?}\n", folder.path().join("absent.crt"));
    let (is_content, said) = checked(folder.path(), &table)?;
    assert!(!is_content && said.contains("absent.crt: No such file"), "{said}");
    Ok(())
}

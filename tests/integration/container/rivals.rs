//! A broker that was moved to another container, while the file of the old one still has it: its old copy comes back and does not take the name.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer::container::State;
use mqcontainer::env::{Clock, Env, SystemClock};
use mqcontainer::protocol::ids::QueueOffset;
use tempfile::TempDir;

use crate::container::clock::Hasty;
use crate::support::{Outcome, Peer, Running, broker_table, configuration, free_port, until};

/// A container with broker `a` at this port, which registers at another container's NameServer.
async fn with_master(port: u16, namesrv: &str) -> Outcome<Running> {
    with_master_in(tempfile::tempdir()?, port, namesrv).await
}

async fn with_master_in(folder: TempDir, port: u16, namesrv: &str) -> Outcome<Running> {
    with_clock(folder, port, namesrv, Arc::new(SystemClock::new())).await
}

async fn with_clock(folder: TempDir, port: u16, namesrv: &str, clock: Arc<dyn Clock>) -> Outcome<Running> {
    let own = (free_port(), free_port());
    let text = configuration(folder.path(), own.0, own.1, &broker_table("a", port));
    let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{namesrv}\""), 1);
    let running = Running::from_text(folder, &text, own, |env| Env { clock, ..env }).await?;
    running.container.settled().await;
    Ok(running)
}

/// Another folder with the store that a container has now.
async fn copied(folder: &Path) -> Outcome<TempDir> {
    let copy = tempfile::tempdir()?;
    let [from, to] = [folder, copy.path()].map(|folder| folder.join("a"));
    // A broker that runs may rename a file which `cp` has just listed.
    until("the store is copied", || async {
        let _absent = std::fs::remove_dir_all(&to);
        Command::new("cp").arg("-a").args([&from, &to]).status().unwrap().success()
    })
    .await;
    Ok(copy)
}

/// Should two with equal logs have been running for as many seconds, the lower address counts.
fn rising_ports() -> [u16; 2] {
    let mut ports = [free_port(), free_port()];
    ports.sort_by_key(u16::to_string);
    ports
}

async fn ready(running: &Running) -> (u16, String) {
    running.page("/readyz").await.unwrap_or_default()
}

/// Whether clients find the master there.
async fn is_at(peer: &Peer, namesrv: &str, address: &str) -> bool {
    peer.route(namesrv, "TBW102").await.is_ok_and(|masters| masters == [("a".to_owned(), address.to_owned())])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_stays_out_while_the_master_lives_and_a_master_that_moved_does_not() -> Outcome<()> {
    let (peer, names) = (Peer::new(), Running::start("").await?);
    let [first, second] = rising_ports();
    let [at_first, at_second] = [first, second].map(|port| format!("127.0.0.1:{port}"));
    let moved = with_master(first, &names.namesrv).await?;
    peer.send(&at_first, "T", "acknowledged").await?;

    let old = with_master_in(copied(moved.folder.path()).await?, second, &names.namesrv).await?;
    let (status, page) = ready(&old).await;
    assert!(status == 503 && page.contains("a_0 failed") && page.contains(&at_first), "{page}");
    assert!(page.contains("take it out of its container's file"), "{page}");
    assert!(is_at(&peer, &names.namesrv, &at_first).await);
    assert!(peer.send(&at_second, "T", "to the wrong place").await.is_err());
    assert_eq!(ready(&moved).await.0, 200);

    // The first one goes: now this is where the broker has moved to.
    moved.stop().await;
    until("the second one serves what the first one had", || async {
        let is_there = is_at(&peer, &names.namesrv, &at_second).await;
        is_there && peer.pull(&at_second, "T", QueueOffset(0)).await.is_ok_and(|found| found == ["acknowledged"])
    })
    .await;
    old.stop().await;
    names.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_beside_a_name_server_that_has_just_started_gives_the_name_back() -> Outcome<()> {
    let (peer, names) = (Peer::new(), Running::start("").await?);
    let [first, second] = rising_ports();
    let at_first = format!("127.0.0.1:{first}");
    let moved = with_master(first, &names.namesrv).await?;

    // The container of the NameServer starts again, and its file still has the broker.
    let port: u16 = names.namesrv.rsplit(':').next().ok_or("no port")?.parse()?;
    let (folder, own) = (names.stop().await, (free_port(), port));
    let text = configuration(folder.path(), own.0, own.1, &broker_table("a", second));
    let names = Running::from_text(folder, &text, own, |env| env).await?;
    until("the old copy stays out", || async {
        let (status, page) = ready(&names).await;
        status == 503 && page.contains(&at_first)
    })
    .await;
    assert!(is_at(&peer, &names.namesrv, &at_first).await);
    assert_eq!(ready(&moved).await.0, 200);
    moved.stop().await;
    names.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_that_is_there_first_gives_way_to_the_master_that_moved() -> Outcome<()> {
    let (peer, names) = (Peer::new(), Running::start("").await?);
    let (first, second) = (free_port(), free_port());
    let [at_first, at_second] = [first, second].map(|port| format!("127.0.0.1:{port}"));
    let before = with_master(first, &names.namesrv).await?;
    peer.send(&at_first, "T", "before").await?;
    let before = before.stop().await;
    let moved = with_master_in(copied(before.path()).await?, second, &names.namesrv).await?;
    peer.send(&at_second, "T", "since").await?;

    // Both hosts are without power, and the one with the old copy is faster.
    let after = moved.stop().await;
    let old = with_master_in(before, first, &names.namesrv).await?;
    assert!(is_at(&peer, &names.namesrv, &at_first).await);
    let moved = with_master_in(after, second, &names.namesrv).await?;
    assert!(is_at(&peer, &names.namesrv, &at_second).await);
    assert_eq!(ready(&moved).await.0, 200);
    until("the old copy stays out", || async {
        let (status, page) = ready(&old).await;
        status == 503 && page.contains(&format!("{at_second} and has more in its log"))
    })
    .await;
    assert_eq!(peer.pull_all(&at_second, "T", 2).await?, ["before", "since"]);
    old.stop().await;
    moved.stop().await;
    names.stop().await;
    Ok(())
}

/// The broker moved hours ago, and its old copy comes back; or an operator has copied it somewhere, and it runs on where it was.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_has_served_for_hours_is_served_on_and_no_older_copy_takes_its_place() -> Outcome<()> {
    let (peer, names) = (Peer::new(), Running::start("").await?);
    let (first, second) = (free_port(), free_port());
    let [at_first, at_second] = [first, second].map(|port| format!("127.0.0.1:{port}"));
    let clock = Arc::new(Hasty::default());
    let master = with_clock(tempfile::tempdir()?, first, &names.namesrv, Arc::clone(&clock) as Arc<dyn Clock>).await?;
    peer.send(&at_first, "T", "before").await?;
    let copy = copied(master.folder.path()).await?;
    peer.send(&at_first, "T", "since").await?;
    clock.pass(Duration::from_hours(2));

    let older = with_master_in(copy, second, &names.namesrv).await?;
    let (_, page) = ready(&older).await;
    let said = [&*at_first, "has been running longer", "stop the other one first, copy its store"];
    assert!(said.iter().all(|words| page.contains(words)), "{page}");
    assert!(is_at(&peer, &names.namesrv, &at_first).await);
    let stays_out = || {
        let state = older.container.supervisor().brokers().remove(0).state;
        matches!(state, State::Failed { restart_at: None, .. })
    };
    assert!(stays_out(), "what was sent since is at the other one only");

    // The way out is that of the message.
    let folder = master.stop().await;
    assert!(stays_out());
    older.stop().await;
    let moved = with_master_in(copied(folder.path()).await?, second, &names.namesrv).await?;
    assert!(is_at(&peer, &names.namesrv, &at_second).await);
    assert_eq!(peer.pull_all(&at_second, "T", 2).await?, ["before", "since"]);
    moved.stop().await;
    names.stop().await;
    Ok(())
}

//! Every store that a release wrote opens whole in this one. `tests/stores/N` holds small stores of format version N:
//!
//! | folder | what wrote it |
//! |---|---|
//! | `master` | a master, killed |
//! | `slave` | its slave, stopped |
//! | `n0`, `n1`, `n2` | the members of a DLedger group, killed |
//!
//! A new version gets its own: `WRITE_STORES=tests/stores/N cargo test --test stores`, with `WRITER` the program that writes (this build's if
//! it is not set).
#![allow(clippy::disallowed_methods, reason = "tests stand outside of the program")]
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

#[path = "../../examples/support/mod.rs"]
mod support;

mod contents;
mod server;

use std::path::{Path, PathBuf};

use server::{Folders, Server};
use support::{Outcome, Peer};

/// Folders of one version, one for each format that a release has written.
fn versions() -> Vec<PathBuf> {
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores");
    let entries = std::fs::read_dir(home).unwrap().map(|entry| entry.unwrap().path());
    let mut versions: Vec<PathBuf> = entries.filter(|path| path.is_dir()).collect();
    versions.sort();
    assert!(!versions.is_empty(), "there are stores of format version 1");
    versions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_opens_whole() -> Outcome<()> {
    for version in versions() {
        let folders = Folders::copy(&version)?;
        let server = Server::start(&folders, &["master"])?;
        contents::check_all(&Peer::new(), &server.addresses["master"]).await?;
        contents::goes_on(&Peer::new(), &server.addresses["master"]).await?;
        server.stop()?;
    }
    Ok(())
}

/// Alone: whatever it had lost, nobody could give it again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_opens_whole() -> Outcome<()> {
    for version in versions() {
        let folders = Folders::copy(&version)?;
        let server = Server::start(&folders, &["slave"])?;
        contents::check_all(&Peer::new(), &server.addresses["slave"]).await?;
        server.stop()?;
    }
    Ok(())
}

/// Both together: neither throws away what the other lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_and_its_slave_open_whole() -> Outcome<()> {
    for version in versions() {
        let folders = Folders::copy(&version)?;
        let server = Server::start(&folders, &["master", "slave"])?;
        for name in ["slave", "master"] {
            contents::check_all(&Peer::new(), &server.addresses[name]).await?;
        }
        contents::goes_on(&Peer::new(), &server.addresses["master"]).await?;
        server.stop()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dledger_group_opens_whole() -> Outcome<()> {
    for version in versions() {
        let folders = Folders::copy(&version)?;
        let server = Server::start(&folders, &["n0", "n1", "n2"])?;
        let client = Peer::new();
        let leader = contents::leader(&client, &server.namesrv, "group").await?;
        contents::check_all(&client, &leader).await?;
        contents::goes_on(&client, &leader).await?;
        for name in ["n0", "n1", "n2"] {
            contents::check_messages(&client, &server.addresses[name]).await?;
        }
        server.stop()?;
    }
    Ok(())
}

/// What the other tests open; it writes to the folder that `WRITE_STORES` names, else to one that is thrown away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn this_release_writes_the_same() -> Outcome<()> {
    let folders = Folders::new()?;
    let server = Server::start(&folders, &["master", "slave", "n0", "n1", "n2"])?;
    let client = Peer::new();
    let leader = contents::leader(&client, &server.namesrv, "group").await?;
    for broker in [&server.addresses["master"], &leader] {
        contents::write(&client, broker).await?;
        contents::check_all(&client, broker).await?;
    }
    for name in ["slave", "n0", "n1", "n2"] {
        // A copy refuses pulls until it knows the topic.
        contents::has_tables(&client, &server.addresses[name]).await;
        contents::check_messages(&client, &server.addresses[name]).await?;
    }
    server.stop_broker_then_kill(&client, "slave").await?;
    if let Some(target) = std::env::var_os("WRITE_STORES") {
        folders.keep(Path::new(&target))?;
    }
    Ok(())
}

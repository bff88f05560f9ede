//! The store `promoted`, from release 0.1.5 on: a standby after its promotion.

use std::fs;
use std::path::Path;

use mqcontainer_store::file_names::GENERATION;

use super::hosts::save;
use super::server;
use crate::support::cluster::{Cluster, ClusterBuilder, Mode};
use crate::support::pending_work::{commit_offset, committed_offset};
use crate::support::process::isolated;
use crate::support::shell::Exited;
use crate::support::store_fixtures::{assert_files_are_classified, copy_dir, versions, writer_program};
use crate::support::{TestClient, TestResult, until};

const PROMOTED: &str = "promoted";

fn builder(host_count: usize) -> ClusterBuilder {
    let settings = format!("container.masters.route_wait = 0\n[defaults]{}", server::SETTINGS);
    Cluster::builder(Mode::Dledger).hosts(host_count).settings(&settings)
}

/// The store must keep its generation, and still hold back a consumer that was ahead of the copy.
async fn assert_stays_promoted(store: &Path) -> TestResult<()> {
    let mut cluster = builder(2).settings("namesrv.hosts = ['b']\ndefaults.hosts = ['b']").build();
    cluster.remove_host("a");
    let copy = cluster.host("b").store("a");
    copy_dir(store, &copy)?;
    cluster.start();
    cluster.await_ready(1);
    cluster.shell().ok("send t after");
    cluster.shell().await_messages("t", 3);
    assert_eq!(cluster.shell().ok("read t"), "consumed\nunread\nafter\n");

    let (client, broker) = (TestClient::new(), cluster.host("b").broker("a"));
    commit_offset(&client, &broker, 3).await?;
    assert_eq!(committed_offset(&client, &broker).await?, 1);
    cluster.host_mut("b").stop();
    assert_eq!(fs::read(copy.join(GENERATION))?, fs::read(store.join(GENERATION))?);
    assert_files_are_classified(&copy);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_standby_keeps_its_generation_and_offsets() -> TestResult<()> {
    for version in versions(7).iter().filter(|version| !version.archive.ends_with("7.tar.gz")) {
        assert_stays_promoted(&version.unpack()?.path().join(PROMOTED)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn this_release_writes_the_same_promotion() -> TestResult<()> {
    let writer = writer_program();
    let mut cluster = builder(1).release(writer.as_ref()).start();
    cluster.shell().ok("topic create t --queues 1");
    cluster.shell().run_with_input("send t", b"consumed\nunread").ok();
    let client = TestClient::new();
    commit_offset(&client, &cluster.host("a").broker("a"), 1).await?;

    cluster.add_host("b", 1);
    cluster.edit("hosts.b.standby = true");
    cluster.shell().ok("reload --all");
    cluster.host_mut("b").start_release(writer.as_ref());
    let standby = cluster.host("b").broker("a");
    until("the offset is copied", || async { committed_offset(&client, &standby).await.is_ok_and(|it| it == 1) }).await;
    cluster.await_complete_standby();
    cluster.host_mut("a").kill();

    let mut promote = isolated(&writer);
    promote.args(["standby", "promote", "--yes", "--host", "b", "-c"]).arg(cluster.host("b").file.path());
    Exited::run(promote.current_dir(cluster.dir()), b"").ok();
    cluster.host_mut("b").stop();
    let store = cluster.host("b").store("a");
    save(&store, PROMOTED)?;
    assert_stays_promoted(&store).await
}

//! Damage to the files of a running broker that has no replica.

use std::fs;

use crate::support::TestClient;
use crate::support::cluster::{Cluster, Mode};

use super::SETTINGS;
use super::application::{Application, Failure};

/// Restarts a broker with a backlog, applies `damage` to one of its files, and checks that a consumer has to wait there.
async fn consume_after_damage(file: &str, damage: fn(&mut Vec<u8>)) -> Cluster {
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(1).brokers(&["lone"]).settings(SETTINGS).start();
    let application =
        Application { client: &TestClient::new(), namesrv: cluster.host("a").namesrv(), broker_name: "lone" };
    cluster.shell().ok("group create g");
    application.fill().await;
    cluster.host_mut("a").stop();
    cluster.host_mut("a").start();
    cluster.await_health(1);
    let path = cluster.host("a").store("lone").join(file);
    let mut bytes = fs::read(&path).unwrap();
    damage(&mut bytes);
    fs::write(path, bytes).unwrap();
    let outcome = Application { client: &TestClient::new(), ..application }.consume().await;
    assert!(matches!(outcome, Err(Failure::Waits(_))), "{outcome:?}");
    cluster
}

#[tokio::test]
async fn zeroed_queue_entries_are_rebuilt_and_reported() {
    let cluster = consume_after_damage("consumequeue/t/0/00000000000000000200", |bytes| bytes[40..120].fill(0)).await;
    cluster.shell().ok("broker verify lone");
    let cleared = cluster.shell().ok("broker clear-findings lone");
    assert!(cleared.contains("has rebuilt 1 queue"), "{cleared}");
}

#[tokio::test]
async fn a_short_read_of_the_log_fails_status() {
    let cluster = consume_after_damage("commitlog/00000000000000065536", |bytes| bytes.truncate(10_000)).await;
    let status = cluster.shell().run("status");
    assert!(status.code != 0 && status.stdout.contains("cannot read part of 1 commit log file"), "{}", status.stdout);
    assert!(cluster.host("a").log().contains("a read of the commit log has failed"));
}

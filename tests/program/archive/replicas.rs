//! A master and its slave. `tests/faults/archive.rs` has the modes with elections.

use super::*;
use crate::support::slave_table;

/// Starts the master `a` and its slave, and waits until both are ready.
async fn start_pair(dir: tempfile::TempDir, port: u16, minio: Option<&Minio>) -> TestResult<Broker> {
    let slave = slave_table("a", 1, free_port(), dir.path());
    let broker = Broker::start_in(dir, port, &format!("{slave}{EXPIRING_LOG}{}", table(minio))).await?;
    until("both are ready", || async { broker.running.http_get("/readyz").await.is_ok_and(|it| it.0 == 200) }).await;
    Ok(broker)
}

with_both_backends!(a_new_slave_gets_the_history_and_returns_it_to_a_resynced_master);
async fn a_new_slave_gets_the_history_and_returns_it_to_a_resynced_master(minio: Option<&Minio>) -> TestResult<()> {
    let broker = Broker::start(&table(minio)).await?;
    for topic in ["t", "purged"] {
        broker.shell.ok(&format!("topic create {topic} --queues 1 --retention 30d"));
        broker.send(topic, 0..10).await;
    }
    broker.expire_log().await;
    broker.shell.ok("topic purge purged --yes");
    broker.expire_log().await;

    let mut broker = start_pair(broker.running.stop().await, broker.port, minio).await?;
    broker.send("t", 10..20).await;
    broker.expire_log().await;
    let slave_store = broker.running.file("a-1");
    until_log_starts_at(&slave_store, newest_log_file(&broker.store())).await;
    let has_data = slave_store.join("archive/data").exists();
    assert_eq!(has_data, minio.is_none(), "only a replica without a bucket has objects of its own");

    for is_disk_lost in [false, true] {
        let store = broker.store();
        let dir = broker.running.stop().await;
        if is_disk_lost {
            std::fs::remove_dir_all(&store)?;
            std::fs::create_dir(&store)?;
        }
        std::fs::write(store.join("give-way"), "")?;
        broker = start_pair(dir, broker.port, minio).await?;
        broker.until_metric("incomplete", |count| count == 0.0).await;
        assert_eq!(broker.numbers("t").await, range(0..20));
        assert_eq!((broker.min_offset("purged").await, broker.numbers("purged").await), (10, vec![]));
        assert_eq!(broker.metric("unknown_objects").await, Some(0.0));
    }
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_broker_with_the_same_name_neither_serves_nor_deletes_the_old_archive() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let mut old_objects = BTreeMap::new();
    for first in [0, 100] {
        let broker = Broker::start(&(table(Some(&minio)) + "delete_after = 0\n")).await?;
        broker.shell.ok("topic create t --queues 1 --retention 30d");
        broker.send("t", first..first + 10).await;
        broker.expire_log().await;
        assert_eq!(broker.numbers("t").await, range(first..first + 10));
        let objects = broker.objects(Some(&minio));
        if old_objects.is_empty() {
            old_objects = data(&*objects);
        } else {
            broker.until_metric("unknown_objects", |count| count > 0.0).await;
            broker.shell.ok("topic purge t --yes");
            until("only its own objects are deleted", || async { data(&*objects) == old_objects }).await;
        }
        broker.running.stop().await;
    }
    Ok(())
}

//! A bucket that hangs or is down.

use std::sync::atomic::Ordering;

use mqcontainer_protocol::codes::response;

use super::*;
use crate::support::archive::log_files;
use crate::support::consumer::Consumer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_hangs_stops_only_archive_reads_and_the_deletion_of_files() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let broker = Broker::start(&table(Some(&minio))).await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    broker.send("t", 0..10).await;
    broker.expire_log().await;

    // The broker starts without the bucket, and knows its min offset.
    minio.pause()?;
    let broker = broker.restart(&(minio.toml() + "read_timeout = 300\n")).await?;
    assert_eq!(broker.min_offset("t").await, 0);
    let first_file = log_files(&broker.store())[0];
    broker.send("t", 10..20).await;
    broker.close_file().await;
    broker.until_metric("failing", |is_failing| is_failing == 1.0).await;
    broker.until_metric("backlog_bytes", |bytes| bytes > 0.0).await;
    assert_eq!(numbers(&messages(&broker.pull("t", 10, &[]).await)), range(10..20));
    let refused = broker.pull("t", 0, &[]).await;
    assert_eq!(refused.code, response::SYSTEM_BUSY, "{refused:?}");
    let pop = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "-1"), ("initMode", "0"), ("maxMsgNums", "32")];
    let refused = broker.call(request::POP_MESSAGE, &[&pop[..], &[("invisibleTime", "60000")]].concat()).await;
    assert!(refused.remark.as_ref().is_some_and(|remark| remark.contains("try again later")), "{refused:?}");
    assert_eq!(log_files(&broker.store())[0], first_file);

    // A shutdown does not wait for a request to end, however long its time limit is.
    let broker = broker.restart(&(minio.toml() + "read_timeout = \"10m\"\n")).await?;
    let dir = tokio::time::timeout(crate::support::DEADLINE, broker.running.stop()).await?;
    let broker = Broker::start_in(dir, broker.port, &table(Some(&minio))).await?;
    minio.resume()?;
    broker.expire_log().await;
    broker.until_metric("failing", |is_failing| is_failing == 0.0).await;
    assert_eq!(broker.numbers("t").await, range(0..20));
    assert_eq!(Consumer::new(&broker.address, "g").pop("t", 1, 60_000).await[0].body.trim(), "0");
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_sends_unless_the_operator_prefers_to_drop_unarchived_messages() -> TestResult<()> {
    let Some(mut minio) = Minio::start()? else { return Ok(()) };
    let broker = Broker::start(&table(Some(&minio))).await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    broker.send("t", 0..10).await;
    broker.expire_log().await;
    minio.kill()?;
    broker.send("t", 10..20).await;
    let next_file = broker.close_file().await;

    broker.faults.is_full.store(true, Ordering::SeqCst);
    until("sends are refused", || async { broker.client.send(&broker.address, "filler", "x").await.is_err() }).await;
    let errors = broker.metric("errors_total").await.unwrap();
    broker.until_metric("errors_total", |count| count >= errors + 3.0).await;
    assert_eq!(numbers(&messages(&broker.pull("t", 10, &[]).await)), range(10..20));
    assert_eq!(broker.metric("dropped_files_total").await, Some(0.0));

    let broker = broker.restart(&(table(Some(&minio)) + "on_full_disk = \"drop\"\n")).await?;
    broker.faults.is_full.store(true, Ordering::SeqCst);
    until_log_starts_at(&broker.store(), next_file).await;
    assert!(broker.metric("dropped_files_total").await >= Some(1.0));
    broker.faults.is_full.store(false, Ordering::SeqCst);
    minio.restart()?;
    until("sends are accepted", || async { broker.client.send(&broker.address, "t", "20").await.is_ok() }).await;
    broker.shell.await_messages("t", 21);
    assert_eq!(broker.numbers("t").await, [range(0..10), vec![20]].concat());
    broker.running.stop().await;
    Ok(())
}

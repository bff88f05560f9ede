//! Which topics are archived, and how messages leave the archive.

use super::*;

with_both_backends!(purged_and_deleted_messages_leave_the_archive_and_never_return);
async fn purged_and_deleted_messages_leave_the_archive_and_never_return(minio: Option<&Minio>) -> TestResult<()> {
    let archive = table(minio) + "delete_after = 0\n";
    let broker = Broker::start(&archive).await?;
    // With the same retention, the topics share their objects.
    for topic in ["sized", "purged", "recreated"] {
        broker.shell.ok(&format!("topic create {topic} --queues 1 --retention 30d"));
    }
    for first in [0, 20] {
        for topic in ["sized", "purged", "recreated"] {
            broker.send(topic, first..first + 20).await;
        }
        broker.expire_log().await;
    }
    let old = broker.read_with("recreated", &[]).await;

    assert!(broker.shell.ok("topic purge purged --yes").contains("40"));
    // A record has 1,255 bytes.
    broker.shell.ok("topic update sized --max-size 9KiB --yes");
    broker.until_min_offset("sized", 33).await;
    broker.shell.ok("topic update sized --max-size none");
    assert!(broker.shell.ok("read recreated --key key39").starts_with("39 "));
    broker.shell.ok("topic delete recreated --yes");
    broker.shell.ok("topic create recreated --queues 1 --retention 30d");
    assert_eq!(broker.shell.ok("read recreated --key key39"), "");
    broker.send("recreated", 100..103).await;
    // The records of the floors and of the deletion leave the log, and the queues are rebuilt without them.
    broker.expire_log().await;
    let dir = broker.running.stop().await;
    std::fs::remove_dir_all(dir.path().join("a/consumequeue"))?;
    let broker = Broker::start_in(dir, broker.port, &archive).await?;

    broker.until_min_offset("sized", 33).await;
    assert_eq!(broker.numbers("sized").await, range(33..40));
    assert_eq!((broker.min_offset("purged").await, broker.numbers("purged").await), (40, vec![]));
    assert_eq!(broker.numbers("recreated").await, range(100..103));
    assert_eq!(broker.shell.ok("read recreated --key key39"), "");
    let lookup = broker.call(request::VIEW_MESSAGE_BY_ID, &[("offset", &old[39].position.to_string())]).await;
    assert!(lookup.code != 0 && lookup.body.is_empty(), "{lookup:?}");

    let objects = broker.objects(minio);
    until("only the uploads with visible messages remain", || async { data(&*objects).len() == 4 }).await;
    for topic in ["sized", "recreated"] {
        broker.shell.ok(&format!("topic update {topic} --retention 1s --yes"));
    }
    until("the archive is empty", || async {
        data(&*objects).is_empty() && objects.list("manifests").unwrap().is_empty()
    })
    .await;
    assert_eq!([broker.min_offset("sized").await, broker.min_offset("recreated").await], [40, 3]);
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reserve_time_and_the_default_apply_only_once_they_are_configured() -> TestResult<()> {
    let topics = ["reserved", "ordinary", "%DLQ%g"];
    let mut broker = Broker::start("").await?;
    topics.iter().for_each(|topic| drop(broker.shell.ok(&format!("topic create {topic} --queues 1"))));
    broker.shell.ok("topic update reserved --attribute reserve.time=24");
    let stages = [("", [1, 1, 1]), ("use_reserve_time = true", [1, 2, 2]), ("retention = \"7d\"", [1, 2, 3])];
    for (keys, min_offsets) in stages {
        broker = broker.restart(&format!("[archive]\n{keys}\n")).await?;
        for topic in topics {
            broker.send(topic, 0..1).await;
        }
        broker.expire_log().await;
        for (topic, offset) in topics.into_iter().zip(min_offsets) {
            broker.until_min_offset(topic, offset).await;
        }
        let has_archive = !keys.is_empty();
        assert_eq!(broker.store().join("archive").exists(), has_archive);
        assert_eq!(broker.metric("objects").await.is_some(), has_archive);
    }

    // A setting that is lost by mistake must not delete what it has archived.
    let broker = broker.restart("").await?;
    broker.expire_log().await;
    assert_eq!([broker.numbers("reserved").await.len(), broker.numbers("ordinary").await.len()], [2, 1]);
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_longer_retention_also_keeps_the_messages_of_files_that_were_already_uploaded() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let broker = Broker::start(&table(Some(&minio))).await?;
    let set_file_reserved_time = async |hours: &str| {
        let body = format!("fileReservedTime={hours}").into_bytes().into();
        let command = Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() };
        broker.client.call(&broker.address, command).await.unwrap();
    };
    set_file_reserved_time("72").await;
    broker.shell.ok("topic create first --queues 1 --retention 30d");
    broker.send("first", 0..5).await;
    broker.send("second", 0..5).await;
    broker.close_file().await;
    broker.until_metric("objects", |count| count == 2.0).await;

    broker.shell.ok("topic update second --retention 60d");
    set_file_reserved_time("0").await;
    broker.expire_log().await;
    assert_eq!([broker.numbers("first").await, broker.numbers("second").await], [range(0..5), range(0..5)]);
    broker.running.stop().await;
    Ok(())
}

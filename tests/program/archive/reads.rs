//! Every kind of read, for messages whose commit log files are gone.

use mqcontainer_protocol::codes::response;

use super::*;
use crate::support::consumer::Consumer;
use crate::support::file_modes::open_to_others;

with_both_backends!(archived_messages_are_read_as_they_were_in_the_log);
async fn archived_messages_are_read_as_they_were_in_the_log(minio: Option<&Minio>) -> TestResult<()> {
    let settings = table(minio).replace("[archive]", "enablePropertyFilter = true\n[archive]");
    let broker = Broker::start(&settings).await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    broker.send("short", 0..5).await;
    broker.send("t", 0..50).await;
    broker.shell.await_messages("t", 50);
    let mut originals = broker.read_with("t", &[]).await;
    broker.expire_log().await;
    // This is more than a block, and more than a file.
    broker.send("t", 50..1_200).await;
    broker.expire_log().await;
    broker.send("t", 1_200..1_210).await;
    broker.shell.await_messages("t", 1_210);
    assert_eq!(broker.min_offset("short").await, 5, "a topic without a retention follows the log");

    let broker = broker.restart(&settings).await?;
    let all = broker.read_with("t", &[]).await;
    assert_eq!(all[..50], originals);
    assert_eq!(numbers(&all), range(0..1_210));
    assert!(all.iter().map(|message| message.offset).eq(0..1_210));
    originals = all;

    let odd = broker.read_with("t", &[("subscription", "odd")]).await;
    assert_eq!(numbers(&odd), (1..1_210).step_by(2).collect::<Vec<_>>());
    let sql = [("expressionType", "SQL92"), ("subscription", "number BETWEEN 1195 AND 1204")];
    assert_eq!(numbers(&broker.read_with("t", &sql).await), range(1_195..1_205));

    for message in [0, 49, 50, 700, 1_199, 1_200].map(|number| &originals[number]) {
        let time = message.store_time.to_string();
        let first = originals.partition_point(|other| other.store_time < message.store_time);
        let last = originals.partition_point(|other| other.store_time <= message.store_time) - 1;
        for (boundary, expected) in [("LOWER", first), ("UPPER", last)] {
            let fields = [("topic", "t"), ("queueId", "0"), ("timestamp", &time), ("boundaryType", boundary)];
            let found = broker.call(request::SEARCH_OFFSET_BY_TIMESTAMP, &fields).await;
            assert_eq!(found.ext.get("offset"), Some(&*expected.to_string()), "{boundary} {message:?}");
        }
        let view =
            async |position: i64| broker.call(request::VIEW_MESSAGE_BY_ID, &[("offset", &position.to_string())]).await;
        assert_eq!(messages(&view(message.position).await), std::slice::from_ref(message));
        assert_eq!(view(message.position + 1).await.code, response::SYSTEM_ERROR);
        let key = format!("key{}", message.offset);
        let query = [("topic", "t"), ("key", &key), ("maxNum", "9"), ("beginTimestamp", "0"), ("endTimestamp", &time)];
        assert_eq!(messages(&broker.call(request::QUERY_MESSAGE, &query).await), std::slice::from_ref(message));
    }
    broker.running.stop().await;
    Ok(())
}

with_both_backends!(archived_messages_are_popped_retried_and_become_archived_dead_letters);
async fn archived_messages_are_popped_retried_and_become_archived_dead_letters(
    minio: Option<&Minio>,
) -> TestResult<()> {
    let broker = Broker::start(&table(minio)).await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    broker.shell.ok("topic create %DLQ%g --queues 1 --retention 90d");
    broker.send("t", 0..3).await;
    broker.expire_log().await;

    let consumer = Consumer::new(&broker.address, "g");
    let held = consumer.pop("t", 1, 600_000).await;
    assert_eq!(held[0].body.trim(), "0");
    // A message in flight from the archive neither keeps a commit log file nor needs a copy.
    broker.expire_log().await;
    let kept =
        broker.client.offset(&broker.address, request::GET_MAX_OFFSET, mqcontainer_protocol::topic_name::POP_KEPT);
    assert_eq!(kept.await?.0, 0);

    assert_eq!(consumer.pop("t", 2, 100).await.len(), 2);
    let retry = consumer.pop("t", 1, 600_000).await;
    assert_eq!((retry[0].body.trim(), retry[0].retries), ("1", 1));

    consumer.send_to_dead_letter_queue(&held[0]).await;
    broker.expire_log().await;
    assert_eq!(broker.numbers("%DLQ%g").await, [0]);
    broker.running.stop().await;
    Ok(())
}

with_both_backends!(a_message_in_flight_keeps_no_file_after_its_original_was_archived);
async fn a_message_in_flight_keeps_no_file_after_its_original_was_archived(minio: Option<&Minio>) -> TestResult<()> {
    let broker = Broker::start(&table(minio)).await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    broker.send("t", 0..1).await;
    assert_eq!(Consumer::new(&broker.address, "g").pop("t", 1, 600_000).await.len(), 1);
    // The first expiry copies the message, and the second finds only that copy in the commit log.
    broker.expire_log().await;
    broker.expire_log().await;
    broker.shell.json_when("broker list", |brokers| brokers[0]["pending"]["in_flight"] == 1);
    broker.running.stop().await;
    Ok(())
}

with_both_backends!(a_damaged_object_is_reported_and_neither_served_nor_skipped);
async fn a_damaged_object_is_reported_and_neither_served_nor_skipped(minio: Option<&Minio>) -> TestResult<()> {
    let mut broker = Broker::start(&table(minio)).await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    broker.send("t", 0..10).await;
    broker.expire_log().await;
    let objects = broker.objects(minio);
    let (name, len) = data(&*objects).into_iter().find(|(name, _)| name.ends_with("-0")).unwrap();
    let original = objects.get(&name, 0..len)?;
    let flipped_at = |at: usize| {
        let mut bytes = original.to_vec();
        bytes[at] ^= 1;
        Some(bytes)
    };
    objects.put("data/notes.txt", "not ours".into())?;

    // The topic's name in the last record has no checksum in Java's format.
    let in_topic = original.windows(3).rposition(|bytes| bytes == b"\x01t\x00").unwrap() + 1;
    for content in [flipped_at(3), flipped_at(in_topic), Some(original[..500].to_vec()), None] {
        match content {
            Some(content) => objects.put(&name, content.into())?,
            None => objects.delete(&name)?,
        }
        // The restart empties the cache.
        broker = Broker::start_in(broker.running.stop().await, broker.port, &table(minio)).await?;
        // The audit after a start compares only sizes, so only a read finds a flipped bit.
        until("the damage is reported", || async {
            let refused = broker.pull("t", 0, &[]).await;
            assert_eq!((refused.code, refused.body.len()), (response::SYSTEM_BUSY, 0), "{refused:?}");
            broker.metric("damaged_objects").await == Some(1.0)
        })
        .await;
        assert_eq!(broker.min_offset("t").await, 0);

        objects.put(&name, original.clone())?;
        assert_eq!(broker.numbers("t").await, range(0..10));
    }
    broker.until_metric("unknown_objects", |count| count == 1.0).await;
    assert!(data(&*objects).contains_key("data/notes.txt"));
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_directory_moves_into_a_bucket_that_is_configured_later() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let broker = Broker::start("").await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    for first in [0, 10, 20] {
        broker.send("t", first..first + 10).await;
        broker.expire_log().await;
    }
    let before = data(&*broker.objects(None));
    let broker = broker.restart(&table(Some(&minio))).await?;
    assert_eq!(broker.numbers("t").await, range(0..30));
    until("the directory has no data", || async { data(&*broker.objects(None)).is_empty() }).await;
    assert_eq!(data(&*broker.objects(Some(&minio))), before);
    let broker = broker.restart(&table(Some(&minio))).await?;
    assert_eq!(broker.numbers("t").await, range(0..30));
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_users_cannot_read_an_archive_directory() -> TestResult<()> {
    let broker = Broker::start("").await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    broker.send("t", 0..10).await;
    broker.expire_log().await;
    assert!(!data(&*broker.objects(None)).is_empty());
    let dir = broker.running.stop().await;
    assert_eq!(open_to_others(&dir.path().join("a")), [] as [PathBuf; 0]);
    Ok(())
}

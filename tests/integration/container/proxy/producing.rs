//! Every type of message on its way in.

use mqcontainer::proxy::api::*;

use super::client::*;
use super::*;

#[tokio::test]
async fn a_message_group_has_the_queue_that_javas_proxy_gives_it() {
    let cluster = Cluster::start(2, "", "").await;
    cluster.topic(TOPIC, "FIFO", 4, 6).await;
    let client = cluster.client("c").await;
    // Guava 32: Hashing.consistentHash(group.hashCode(), 8).
    for (group, bucket) in [("order-1", 3), ("order-2", 2), ("order-3", 7), ("a", 0), ("订单", 7)] {
        client.send(message_with(group, |system| system.message_group = Some(group.into()))).await;
        let mut poll = simple(HOUR);
        poll.message_queue.get_or_insert_default().broker.get_or_insert_default().name = format!("b{}", bucket / 4);
        let got = client.next(&poll).await;
        assert_eq!((system(&got).message_group(), system(&got).queue_id), (group, bucket % 4));
        assert_eq!(system(&got).store_host, cluster.brokers[bucket as usize / 4]);
    }
}

#[tokio::test]
async fn a_batch_has_an_entry_for_each_message() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let request = SendMessageRequest { messages: ["a", "b", "c"].map(message).into() };
    let response: SendMessageResponse = cluster.client("c").await.call("SendMessage", &request).await;
    let entries: Vec<_> = response.entries.iter().map(|entry| (&*entry.message_id, entry.offset)).collect();
    assert_eq!(entries, [("a", 0), ("b", 1), ("c", 2)]);
    assert_eq!(cluster.admin.pull_all(&cluster.brokers[0], TOPIC, 3).await.unwrap(), ["a", "b", "c"]);
}

#[tokio::test]
async fn a_broker_that_is_gone_costs_one_attempt() {
    let cluster = Cluster::start(2, "", "").await;
    cluster.topic(TOPIC, "NORMAL", 1, 6).await;
    let (client, request) = (cluster.client("c").await, SendMessageRequest { messages: vec![message("m")] });
    client.send(message("m")).await;
    assert_eq!(cluster.admin.remove_broker(&cluster.running.admin, "b0").await.unwrap().code, 0);
    let mut failed = 0;
    for _ in 0..20 {
        failed += usize::from(client.code("SendMessage", &request).await != Code::Ok);
    }
    assert!(failed <= 1, "{failed}");
}

#[tokio::test]
async fn a_delayed_message_comes_unless_it_is_recalled() {
    let cluster = Cluster::start(1, "recallMessageEnable = true", "").await;
    cluster.topic(TOPIC, "DELAY", 1, 6).await;
    let (client, due) = (cluster.client("c").await, now().plus(5_000));
    let delayed = |body| message_with(body, |system| system.delivery_timestamp = Some(due.into()));
    let recall = RecallMessageRequest {
        topic: Some(TOPIC.into()),
        recall_handle: client.send(delayed("recalled")).await.recall_handle,
    };
    assert_eq!(client.call::<RecallMessageResponse>("RecallMessage", &recall).await.message_id, "recalled");
    client.send(delayed("kept")).await;
    let got = client.next(&push()).await;
    assert!(now() >= due.plus(-1_000), "earlier than timerPrecisionMs allows");
    assert_eq!((&*system(&got).message_id, system(&got).delivery_timestamp), ("kept", Some(due.into())));
}

#[tokio::test]
async fn a_broker_without_timers_delays_by_levels() {
    let levels = "messageDelayLevel = \"1h 1s 2h\"";
    let cluster =
        Cluster::start(1, &format!("timerWheelEnable = false\n{levels}"), &format!("useDelayLevel = true\n{levels}"))
            .await;
    cluster.topic(TOPIC, "DELAY", 1, 6).await;
    let (client, sent) = (cluster.client("c").await, now());
    for (body, delay) in [("beyond", 3 * HOUR), ("later", HOUR / 2), ("soon", 100)] {
        client.send(message_with(body, |system| system.delivery_timestamp = Some(sent.plus(delay).into()))).await;
    }
    assert_eq!(client.next(&push()).await.body, "soon");
    assert!(now() >= sent.plus(1_000));
}

fn half(body: &str) -> Message {
    message_with(body, |system| system.set_message_type(MessageType::Transaction))
}

#[tokio::test]
async fn a_transaction_is_ended_through_any_proxy() {
    let cluster = Cluster::with_topic("TRANSACTION", "").await;
    let other = cluster.proxy("").await;
    let (before, after) = (cluster.client("c").await, Client::connect(&other, "c").await);
    before.send(half("open")).await;
    for (id, resolution) in [
        ("undecided", TransactionResolution::Unspecified),
        ("undone", TransactionResolution::Rollback),
        ("done", TransactionResolution::Commit),
    ] {
        let transaction = before.send(half(id)).await.transaction_id;
        assert_eq!(after.code("EndTransaction", &end(id, &transaction, resolution)).await, Code::Ok);
    }
    assert_eq!(after.next(&push()).await.body, "done");
}

#[tokio::test]
async fn an_orphaned_transaction_is_checked_with_another_producer() {
    let cluster =
        Cluster::start(1, "transactionTimeOut = 100\ntransactionCheckInterval = 200\ntransactionCheckMax = 1000", "")
            .await;
    cluster.topic(TOPIC, "TRANSACTION", 1, 6).await;
    cluster.client("gone").await.send(half("orphan")).await;
    let other = cluster.proxy("").await;
    let heir = Client::connect(&other, "heir").await;
    let (mut telemetry, _) = heir.introduce(producer()).await;
    let Some(telemetry_command::Command::RecoverOrphanedTransactionCommand(check)) = telemetry.told().await else {
        panic!("no check")
    };
    assert_eq!(check.message.map(|asked| (asked.topic, asked.body)), Some((Some(TOPIC.into()), "orphan".into())));
    let mut commit = end("orphan", &check.transaction_id, TransactionResolution::Commit);
    commit.set_source(TransactionSource::SourceServerCheck);
    assert_eq!(heir.code("EndTransaction", &commit).await, Code::Ok);
    assert_eq!(heir.next(&push()).await.body, "orphan");
}

#[tokio::test]
async fn a_mixed_topic_takes_several_types_where_brokers_allow_it() {
    let strict = Cluster::start(1, "", "").await;
    assert_eq!(strict.admin.ask(&strict.brokers[0], update_topic(TOPIC, "MIXED", 1, 6)).await.unwrap().code, 29);
    let cluster = Cluster::start(1, "enableMixedMessageType = true", "").await;
    cluster.topic(TOPIC, "MIXED", 1, 6).await;
    let client = cluster.client("c").await;
    client.send(message("plain")).await;
    assert!(!client.send(half("half")).await.transaction_id.is_empty());
}

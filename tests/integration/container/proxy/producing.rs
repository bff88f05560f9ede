//! Sending each type of message through the Proxy.

use mqcontainer_protocol::codes::response::INVALID_PARAMETER;
use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

#[apply(simulated_test!)]
async fn a_message_group_maps_to_the_same_queue_as_in_the_java_proxy() {
    let cluster = Cluster::start(2, "", "").await;
    cluster.create_topic(TOPIC, "FIFO", 4, READ_WRITE).await;
    let client = cluster.client("c").await;
    // A bucket is an index into the topic's 8 queues: 0 to 3 are on broker b0, and 4 to 7 on b1. The expected buckets
    // were computed with Guava 32: `Hashing.consistentHash(group.hashCode(), 8)`.
    for (group, bucket) in [("order-1", 3), ("order-2", 2), ("order-3", 7), ("a", 0), ("订单", 7)] {
        client.send(message_with(group, |system| system.message_group = Some(group.into()))).await;
        let mut poll = simple_poll(HOUR);
        poll.message_queue.get_or_insert_default().broker.get_or_insert_default().name = format!("b{}", bucket / 4);
        let received = client.next_message(&poll).await;
        assert_eq!(
            (system_properties(&received).message_group(), system_properties(&received).queue_id),
            (group, bucket % 4)
        );
        assert_eq!(system_properties(&received).store_host, cluster.brokers[bucket as usize / 4]);
    }
}

#[apply(simulated_test!)]
async fn a_batch_has_an_entry_for_each_message() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let request = SendMessageRequest { messages: ["a", "b", "c"].map(message).into() };
    let response: SendMessageResponse = cluster.client("c").await.call("SendMessage", &request).await;
    let entries: Vec<_> = response.entries.iter().map(|entry| (&*entry.message_id, entry.offset)).collect();
    assert_eq!(entries, [("a", 0), ("b", 1), ("c", 2)]);
    assert_eq!(cluster.admin.pull_all(&cluster.brokers[0], TOPIC, 3).await.unwrap(), ["a", "b", "c"]);
}

#[apply(simulated_test!)]
async fn a_removed_broker_fails_at_most_one_send() {
    let cluster = Cluster::start(2, "", "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let (client, request) = (cluster.client("c").await, SendMessageRequest { messages: vec![message("m")] });
    client.send(message("m")).await;
    assert_eq!(cluster.admin.remove_broker(&cluster.running.admin, "b0").await.unwrap().code, 0);
    let mut failed = 0;
    for _ in 0..20 {
        failed += usize::from(client.call_for_code("SendMessage", &request).await != Code::Ok);
    }
    assert!(failed <= 1, "{failed}");
}

#[apply(simulated_test!)]
async fn a_delayed_message_is_delivered_unless_it_is_recalled() {
    let cluster = Cluster::start(1, "recallMessageEnable = true", "").await;
    cluster.create_topic(TOPIC, "DELAY", 1, READ_WRITE).await;
    let (client, due) = (cluster.client("c").await, now().plus(5_000));
    let delayed = |body| message_with(body, |system| system.delivery_timestamp = Some(due.into()));
    let recall = RecallMessageRequest {
        topic: Some(TOPIC.into()),
        recall_handle: client.send(delayed("recalled")).await.recall_handle,
    };
    assert_eq!(client.call::<RecallMessageResponse>("RecallMessage", &recall).await.message_id, "recalled");
    client.send(delayed("kept")).await;
    let received = client.next_message(&push_poll()).await;
    assert!(now() >= due.plus(-1_000), "the message was delivered earlier than timerPrecisionMs allows");
    assert_eq!(
        (&*system_properties(&received).message_id, system_properties(&received).delivery_timestamp),
        ("kept", Some(due.into()))
    );
}

#[apply(simulated_test!)]
async fn a_broker_without_timers_delays_by_levels() {
    let levels = "messageDelayLevel = \"1h 1s 2h\"";
    let cluster =
        Cluster::start(1, &format!("timerWheelEnable = false\n{levels}"), &format!("useDelayLevel = true\n{levels}"))
            .await;
    cluster.create_topic(TOPIC, "DELAY", 1, READ_WRITE).await;
    let (client, sent_at) = (cluster.client("c").await, now());
    let delayed =
        |body, delay: i64| message_with(body, |system| system.delivery_timestamp = Some(sent_at.plus(delay).into()));
    let beyond = SendMessageRequest { messages: vec![delayed("beyond", 3 * HOUR)] };
    assert_eq!(client.call_for_code("SendMessage", &beyond).await, Code::IllegalDeliveryTime);
    client.send(delayed("later", HOUR / 2)).await;
    client.send(delayed("soon", 100)).await;
    assert_eq!(client.next_message(&push_poll()).await.body, "soon");
    assert!(now() >= sent_at.plus(1_000));
}

fn half_message(body: &str) -> Message {
    message_with(body, |system| system.set_message_type(MessageType::Transaction))
}

#[apply(simulated_test!)]
async fn a_transaction_is_ended_through_any_proxy() {
    let cluster = Cluster::with_topic("TRANSACTION", "").await;
    let other_proxy = cluster.start_proxy("").await;
    let (sender, finisher) = (cluster.client("c").await, Client::connect(&other_proxy, "c").await);
    sender.send(half_message("open")).await;
    for (id, resolution) in [
        ("undecided", TransactionResolution::Unspecified),
        ("undone", TransactionResolution::Rollback),
        ("done", TransactionResolution::Commit),
    ] {
        let transaction_id = sender.send(half_message(id)).await.transaction_id;
        assert_eq!(
            finisher.call_for_code("EndTransaction", &end_transaction_request(id, &transaction_id, resolution)).await,
            Code::Ok
        );
    }
    assert_eq!(finisher.next_message(&push_poll()).await.body, "done");
}

#[apply(simulated_test!)]
async fn an_orphaned_transaction_is_checked_with_another_producer() {
    let cluster =
        Cluster::start(1, "transactionTimeOut = 100\ntransactionCheckInterval = 200\ntransactionCheckMax = 1000", "")
            .await;
    cluster.create_topic(TOPIC, "TRANSACTION", 1, READ_WRITE).await;
    cluster.client("gone").await.send(half_message("orphan")).await;
    let other_proxy = cluster.start_proxy("").await;
    let other_producer = Client::connect(&other_proxy, "heir").await;
    let (mut telemetry, _) = other_producer.open_telemetry(producer_settings()).await;
    let Some(telemetry_command::Command::RecoverOrphanedTransactionCommand(check)) = telemetry.next_command().await
    else {
        panic!("expected a transaction check-back")
    };
    assert_eq!(check.message.map(|message| (message.topic, message.body)), Some((Some(TOPIC.into()), "orphan".into())));
    let mut commit = end_transaction_request("orphan", &check.transaction_id, TransactionResolution::Commit);
    commit.set_source(TransactionSource::SourceServerCheck);
    assert_eq!(other_producer.call_for_code("EndTransaction", &commit).await, Code::Ok);
    assert_eq!(other_producer.next_message(&push_poll()).await.body, "orphan");
}

#[apply(simulated_test!)]
async fn a_mixed_topic_takes_several_types_where_brokers_allow_it() {
    let default_cluster = Cluster::start(1, "", "").await;
    assert_eq!(
        default_cluster
            .admin
            .call_any_code(&default_cluster.brokers[0], update_topic(TOPIC, "MIXED", 1, READ_WRITE))
            .await
            .unwrap()
            .code,
        INVALID_PARAMETER
    );
    let cluster = Cluster::start(1, "enableMixedMessageType = true", "").await;
    cluster.create_topic(TOPIC, "MIXED", 1, READ_WRITE).await;
    let client = cluster.client("c").await;
    client.send(message("plain")).await;
    assert!(!client.send(half_message("half")).await.transaction_id.is_empty());
}

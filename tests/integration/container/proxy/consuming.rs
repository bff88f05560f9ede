//! Consuming through the Proxy: filters, retries, ordering and dead letters.

use std::sync::Arc;

use mqcontainer_env::Env;
use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;
use crate::support::clock::SkippingClock;
use crate::support::send_command;

#[apply(simulated_test!)]
async fn a_message_arrives_unchanged_through_an_in_process_broker() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    // The Proxy reaches this broker without a socket, so the bytes that the broker reads from sockets must not
    // increase.
    let series = [mqcontainer_observe::catalogue::PORT_BYTES_IN.name, "\"b0\""];
    let broker_socket_bytes = || cluster.metric(&series);
    let (client, before) = (cluster.client("c").await, broker_socket_bytes().await);
    let mut sent = message_with("a", |system| {
        (system.tag, system.keys) = (Some("paid".into()), vec!["k1".into(), "k2".into()]);
        (system.born_host, system.born_timestamp) = ("shop".into(), Some(now().into()));
    });
    sent.user_properties.insert("城市".into(), "杭州".into());
    client.send(sent.clone()).await;
    let received = client.next_message(&simple_poll(HOUR)).await;
    let expected = SystemProperties {
        body_digest: Some(Digest {
            r#type: DigestType::Md5.into(),
            checksum: "0CC175B9C0F1B6A831C399E269772661".into(),
        }),
        body_encoding: Encoding::Identity.into(),
        message_type: MessageType::Normal.into(),
        queue_offset: Some(0),
        delivery_attempt: Some(1),
        invisible_duration: Some(Duration::from_millis(HOUR)),
        store_host: cluster.brokers[0].clone(),
        store_timestamp: system_properties(&received).store_timestamp,
        receipt_handle: system_properties(&received).receipt_handle.clone(),
        ..system_properties(&sent).clone()
    };
    assert_eq!(received, Message { system_properties: Some(expected), ..sent });
    let acks: AckMessageResponse =
        client.call("AckMessage", &ack(&[system_properties(&received).receipt_handle(), "wrong"])).await;
    let codes: Vec<Code> =
        acks.entries.iter().flat_map(|entry| &entry.status).chain(&acks.status).map(Status::code).collect();
    assert_eq!(codes, [Code::Ok, Code::InvalidReceiptHandle, Code::MultipleResults]);
    assert!(before > 0.0 && broker_socket_bytes().await == before);
}

#[apply(simulated_test!)]
async fn the_acks_of_one_call_share_a_record_and_keep_their_own_status() {
    const MESSAGES: usize = 8;
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("c").await;
    for number in 0..MESSAGES {
        client.send(message(&number.to_string())).await;
    }
    cluster.admin.pull_all(&cluster.brokers[0], TOPIC, MESSAGES).await.unwrap();
    // With an invisible time above two minutes, the broker would write each record to the timer topic too.
    let (_, messages) = client.receive(&ReceiveMessageRequest { batch_size: 32, ..simple_poll(120_000) }).await;
    let mut receipts: Vec<_> = messages.iter().map(|message| system_properties(message).receipt_handle()).collect();
    // Only the broker can tell that this handle names a queue offset that does not exist.
    let mut fields: Vec<_> = receipts[0].split(' ').collect();
    fields[7] = "1000";
    let unknown_offset = fields.join(" ");
    // No valid entry may fall behind the others. If the Proxy's list of masters is old, the first entry waits for its
    // refresh, and the first call opens the connection to the broker.
    receipts.insert(0, &unknown_offset);
    assert_eq!(client.call_for_code("AckMessage", &ack(&[&unknown_offset])).await, Code::InvalidReceiptHandle);

    let response: AckMessageResponse = client.call("AckMessage", &ack(&receipts)).await;
    let results: Vec<_> =
        response.entries.iter().map(|entry| (&*entry.receipt_handle, entry.status.as_ref().unwrap().code())).collect();
    let expected_code = |receipt: &str| if receipt == unknown_offset { Code::InvalidReceiptHandle } else { Code::Ok };
    assert_eq!(results, receipts.iter().map(|receipt| (*receipt, expected_code(receipt))).collect::<Vec<_>>());
    // The revive topic holds the checkpoint of the pop and one ack record.
    let revive_topic = "rmq_sys_REVIVE_LOG_DefaultCluster";
    let records = cluster.admin.pull_all(&cluster.brokers[0], revive_topic, 2).await.unwrap();
    assert!(records.len() == 2 && records[1].contains(r#""aol":[0,1,2,3,4,5,6,7]"#), "{records:?}");
}

#[apply(simulated_test!)]
async fn a_body_compressed_by_a_remoting_producer_arrives_decompressed() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
    std::io::Write::write_all(&mut zlib, b"a long body").unwrap();
    let mut command = send_command(TOPIC, None, zlib.finish().unwrap().into());
    // `f` is the system flag in a `SEND_MESSAGE_V2` header, and 0x301 means compressed with zlib.
    command.ext.set("f", 0x301);
    cluster.call_all_brokers(command).await;
    let received = cluster.client("c").await.next_message(&push_poll()).await;
    assert_eq!(
        (system_properties(&received).body_encoding(), &received.body[..]),
        (Encoding::Identity, &b"a long body"[..])
    );
}

#[apply(simulated_test!)]
async fn tag_and_sql_filters_deliver_only_matching_messages() {
    let cluster = Cluster::start(1, "enablePropertyFilter = true", "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let client = cluster.client("c").await;
    // The tags `Aa` and `BB` have the same hash code.
    for (size, tag) in ["x", "Aa", "BB", "small", "large"].into_iter().enumerate() {
        let user_properties = [("size".to_owned(), size.to_string())].into();
        client.send(Message { user_properties, ..message_with(tag, |system| system.tag = Some(tag.into())) }).await;
    }
    assert_eq!(client.next_message(&filtered_poll(FilterType::Tag, "BB || y")).await.body, "BB");
    let by_size =
        ReceiveMessageRequest { group: Some("shipping".into()), ..filtered_poll(FilterType::Sql, "size > 3") };
    assert_eq!(client.next_message(&by_size).await.body, "large");
}

/// Waits until the group's dead letter queue has a message, and returns the bodies in it.
async fn dead_letters(cluster: &Cluster) -> Vec<String> {
    let topic = format!("%DLQ%{GROUP}");
    cluster.until_routed(&topic).await;
    cluster.admin.pull_all(&cluster.brokers[0], &topic, 1).await.unwrap()
}

#[apply(simulated_test!)]
async fn a_message_that_keeps_failing_becomes_a_dead_letter() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    cluster.create_group(serde_json::json!({ "retryMaxTimes": 1 })).await;
    let client = cluster.client("c").await;
    client.send(message("poison")).await;
    for attempt in [1, 2] {
        let received = client.next_message(&push_poll()).await;
        assert_eq!((system_properties(&received).delivery_attempt(), &received.topic), (attempt, &Some(TOPIC.into())));
        assert_eq!(
            client
                .call_for_code(
                    "ChangeInvisibleDuration",
                    &change_invisible_request(system_properties(&received).receipt_handle(), 0)
                )
                .await,
            Code::Ok
        );
    }
    assert_eq!(client.receive(&push_poll()).await.0, Code::MessageNotFound);
    assert_eq!(dead_letters(&cluster).await, ["poison"]);
}

#[apply(simulated_test!)]
async fn any_group_can_read_a_dead_letter_and_no_second_dead_letter_is_created() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    cluster.create_group(serde_json::json!({ "retryMaxTimes": 0 })).await;
    let (client, dlq_topic) = (cluster.client("c").await, Resource::from(&*format!("%DLQ%{GROUP}")));
    client.send(message("poison")).await;
    let forward = dead_letter_request(system_properties(&client.next_message(&push_poll()).await).receipt_handle());
    assert_eq!(client.call_for_code("ForwardMessageToDeadLetterQueue", &forward).await, Code::Ok);
    assert_eq!(dead_letters(&cluster).await, ["poison"]);

    let read = async |group: &str| {
        let queue = MessageQueue { topic: Some(dlq_topic.clone()), ..MessageQueue::default() };
        let poll = ReceiveMessageRequest { group: Some(group.into()), message_queue: Some(queue), ..push_poll() };
        let (code, mut messages) = client.receive(&poll).await;
        assert_eq!((code, messages.len()), (Code::Ok, 1), "{group}");
        messages.remove(0)
    };
    assert_eq!(read("repair").await.body, "poison");
    // The group now reads its own dead letter, which has no attempts left. An ordered push consumer would therefore
    // forward it to the dead letter queue on the first failure. That request must not create a second dead letter.
    let mut forward = dead_letter_request(system_properties(&read(GROUP).await).receipt_handle());
    forward.topic = Some(dlq_topic.clone());
    assert_eq!(client.call_for_code("ForwardMessageToDeadLetterQueue", &forward).await, Code::Ok);
    assert_eq!(cluster.metric(&["rocketmq_send_to_dlq_messages_total"]).await, 1.0);
}

#[apply(simulated_test!)]
async fn an_ordered_group_gets_the_next_message_only_after_finishing_the_previous() {
    let cluster = Cluster::with_topic("FIFO", "").await;
    cluster.create_group(serde_json::json!({ "consumeMessageOrderly": true })).await;
    let client = cluster.client("c").await;
    for body in ["first", "second", "third"] {
        client.send(message_with(body, |system| system.message_group = Some("g".into()))).await;
    }
    // A repeated attempt id tells the broker that the response was lost, so it delivers the same message again.
    let attempt = ReceiveMessageRequest { attempt_id: Some("lost on its way".into()), ..push_poll() };
    assert_eq!(client.next_message(&attempt).await.body, "first");
    assert!(client.finds_nothing(100).await);
    let redelivered = client.next_message(&attempt).await;
    assert_eq!((&redelivered.body[..], client.ack(&redelivered).await), (&b"first"[..], Code::Ok));
    let second = client.next_message(&push_poll()).await;
    assert_eq!(
        client
            .call_for_code(
                "ForwardMessageToDeadLetterQueue",
                &dead_letter_request(system_properties(&second).receipt_handle())
            )
            .await,
        Code::Ok
    );
    assert_eq!(client.next_message(&push_poll()).await.body, "third");
    assert_eq!(dead_letters(&cluster).await, ["second"]);
}

/// The broker is being drained, which means that it is read-only (`brokerPermission=4`). The message's properties have
/// nearly the maximum size.
#[apply(simulated_test!)]
async fn a_drained_broker_stores_the_dead_letter_of_a_message_with_full_properties() {
    for is_ordered in [true, false] {
        let cluster = Cluster::with_topic("NORMAL", "").await;
        cluster.create_group(serde_json::json!({ "retryMaxTimes": 1, "consumeMessageOrderly": is_ordered })).await;
        let max_size_properties = format!("v\u{1}{}", "v".repeat(32_640));
        cluster.call_all_brokers(send_command(TOPIC, Some(&max_size_properties), "poison".into())).await;
        let body = b"brokerPermission=4".to_vec().into();
        cluster.call_all_brokers(Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await;
        let client = cluster.client("c").await;
        for attempt in [1, 2] {
            let received = client.next_message(&simple_poll(100)).await;
            assert_eq!(system_properties(&received).delivery_attempt(), attempt);
        }
        assert_eq!(client.receive(&simple_poll(HOUR)).await.0, Code::MessageNotFound);
        assert_eq!(dead_letters(&cluster).await, ["poison"]);
    }
}

#[apply(simulated_test!)]
async fn a_poll_ends_by_its_deadline() {
    let cluster = Cluster::with_topic("NORMAL", "grpcClientConsumerMaxLongPollingTimeoutMillis = \"1h\"").await;
    let mut client = cluster.client("c").await;
    // In a `grpc-timeout`, `m` stands for milliseconds.
    client.deadline = "600m";
    assert!(client.finds_nothing(HOUR).await);
}

#[apply(simulated_test!)]
async fn a_long_polling_timeout_below_the_configured_minimum_is_honoured() {
    let proxy_settings = "grpcClientConsumerMinLongPollingTimeoutMillis = \"1h\"\ngrpcClientConsumerMaxLongPollingTimeoutMillis = \
         \"1h\"";
    let cluster = Cluster::start(1, "", proxy_settings).await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let mut client = cluster.client("c").await;
    // A call deadline of 30 minutes is longer than the test's own deadline, so a poll that waited until the call
    // deadline would fail the test.
    client.deadline = "30M";
    for millis in [0, 100] {
        assert!(client.finds_nothing(millis).await, "{millis} ms");
        client.send(message("waiting")).await;
        let poll =
            ReceiveMessageRequest { long_polling_timeout: Some(Duration::from_millis(millis)), ..simple_poll(HOUR) };
        assert_eq!(client.next_message(&poll).await.body, "waiting");
    }
}

#[apply(simulated_test!)]
async fn a_simple_consumer_gets_a_waiting_message_whichever_master_it_names() {
    let cluster = Cluster::start(3, "", NO_MINIMUM_TIMEOUTS).await;
    cluster.create_topic(TOPIC, "NORMAL", 8, READ_WRITE).await;
    let client = cluster.client("c").await;
    let mut poll =
        ReceiveMessageRequest { long_polling_timeout: Some(Duration::from_millis(100)), ..simple_poll(HOUR) };
    poll.message_queue.get_or_insert_default().broker.get_or_insert_default().name = "b0".into();
    assert_eq!(client.receive(&poll).await.0, Code::MessageNotFound);
    for broker in cluster.brokers.iter().rev() {
        cluster.admin.send(broker, TOPIC, "waiting").await.unwrap();
        assert_eq!(cluster.admin.pull_all(broker, TOPIC, 1).await.unwrap(), ["waiting"]);
        let (code, messages) = client.receive(&poll).await;
        assert_eq!(code, Code::Ok, "{broker}");
        assert_eq!((&system_properties(&messages[0]).store_host, client.ack(&messages[0]).await), (broker, Code::Ok));
    }
}

#[apply(simulated_test!)]
async fn a_proxy_whose_clock_is_behind_the_brokers_delivers_messages() {
    let (port, clock) = (free_port(), Arc::new(SkippingClock::default()));
    clock.advance(std::time::Duration::from_secs(3_600));
    let (dir, tables) = (tempfile::tempdir().unwrap(), broker_table("b0", port));
    let running = TestContainer::start_in(dir, &tables, |env| Env { clock, ..env }).await.unwrap();
    let cluster = Cluster { running, brokers: vec![format!("127.0.0.1:{port}")], admin: TestClient::new() };
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let proxy = cluster.start_proxy("").await;
    let client = Client::connect(&proxy, "c").await;
    client.send(message_with("a", |_| {})).await;
    let poll = ReceiveMessageRequest { long_polling_timeout: Some(Duration::from_millis(20_000)), ..simple_poll(HOUR) };
    assert_eq!(client.receive(&poll).await.0, Code::Ok);
}

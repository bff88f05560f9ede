//! Status codes of the Proxy for each kind of invalid request.

use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

fn with_properties(properties: impl IntoIterator<Item = (String, String)>) -> Message {
    Message { user_properties: properties.into_iter().collect(), ..message("m") }
}

fn message_to(topic: &str) -> Message {
    Message { topic: Some(topic.into()), ..message("m") }
}

#[apply(simulated_test!)]
async fn invalid_messages_are_rejected_and_not_stored() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    cluster.create_topic("read-only", "NORMAL", 1, READ_ONLY).await;
    let with_system = |change: fn(&mut SystemProperties)| message_with("m", change);
    let cases = [
        (Code::IllegalTopic, Message { topic: None, ..message("m") }),
        (Code::IllegalTopic, message_to(" ")),
        (Code::IllegalTopic, message_to("a.b")),
        (Code::IllegalTopic, message_to(&"t".repeat(128))),
        (Code::IllegalTopic, message_to("TBW102")),
        (Code::IllegalTopic, message_to("rmq_sys_wheel_timer")),
        (Code::TopicNotFound, message_to("unknown")),
        (Code::Forbidden, message_to("read-only")),
        (Code::MessageBodyEmpty, Message { body: "".into(), ..message("m") }),
        (Code::MessageBodyTooLarge, Message { body: vec![0; (4 << 20) + 1].into(), ..message("m") }),
        (Code::MessagePropertiesTooLarge, with_properties((0..129).map(|name| (name.to_string(), "v".into())))),
        (Code::MessagePropertiesTooLarge, with_properties([("k".into(), "v".repeat(16_384))])),
        (Code::MessagePropertiesTooLarge, with_system(|system| system.born_host = "h".repeat(40_000))),
        (Code::IllegalMessagePropertyKey, with_properties([("REAL_TOPIC".into(), "v".into())])),
        (Code::IllegalMessagePropertyKey, with_properties([("k\u{1}".into(), "v".into())])),
        (Code::IllegalMessagePropertyKey, with_properties([("k".into(), "v\u{2}".into())])),
        (Code::IllegalMessageTag, with_system(|system| system.tag = Some(" ".into()))),
        (Code::IllegalMessageTag, with_system(|system| system.tag = Some("a|b".into()))),
        (Code::IllegalMessageTag, with_system(|system| system.tag = Some("a\n".into()))),
        (Code::IllegalMessageKey, with_system(|system| system.keys = vec![" ".into()])),
        (Code::IllegalMessageKey, with_system(|system| system.keys = vec!["a\u{2}".into()])),
        (Code::IllegalMessageGroup, with_system(|system| system.message_group = Some(" ".into()))),
        (Code::IllegalMessageGroup, with_system(|system| system.message_group = Some("g".repeat(64)))),
        (Code::IllegalMessageGroup, with_system(|system| system.message_group = Some("g\u{2}".into()))),
        (Code::IllegalLiteTopic, with_system(|system| system.lite_topic = Some(" ".into()))),
        (Code::IllegalLiteTopic, with_system(|system| system.lite_topic = Some("l".repeat(65)))),
        (Code::IllegalLiteTopic, with_system(|system| system.lite_topic = Some("a%b".into()))),
        (Code::IllegalMessageId, with_system(|system| system.message_id = " ".into())),
        (Code::IllegalMessageId, with_system(|system| system.message_id = "a\u{2}DELAY\u{1}3".into())),
        (
            Code::IllegalDeliveryTime,
            with_system(|system| system.delivery_timestamp = Some(now().plus(25 * HOUR).into())),
        ),
        (
            Code::IllegalDeliveryTime,
            with_system(|system| system.delivery_timestamp.get_or_insert_default().seconds = i64::MAX),
        ),
        (
            Code::BadRequest,
            with_system(|system| system.orphaned_transaction_recovery_duration.get_or_insert_default().seconds = 3_601),
        ),
        (
            Code::BadRequest,
            with_system(|system| system.orphaned_transaction_recovery_duration.get_or_insert_default().seconds = -1),
        ),
        (Code::BadRequest, with_properties([("CHECK_IMMUNITY_TIME_IN_SECONDS".into(), "1m".into())])),
        (Code::BadRequest, with_system(|system| system.message_type = 99)),
        (Code::BadRequest, with_system(|system| system.body_encoding = 99)),
        (Code::IllegalDeliveryTime, with_system(|system| system.set_message_type(MessageType::Delay))),
        (Code::BadRequest, with_system(|system| system.trace_context = Some("a\u{2}".into()))),
        (Code::MessagePropertyConflictWithType, with_system(|system| system.message_group = Some("g".into()))),
        (
            Code::MessagePropertyConflictWithType,
            with_system(|system| system.set_message_type(MessageType::Transaction)),
        ),
    ];
    let batches = [
        (Code::MessageCorrupted, vec![]),
        (Code::MessageCorrupted, vec![message("m"), message_to("other")]),
        (Code::MessageBodyEmpty, vec![message("m"), message("")]),
    ];
    let client = cluster.client("c").await;
    for (row, (code, messages)) in
        cases.into_iter().map(|(code, message)| (code, vec![message])).chain(batches).enumerate()
    {
        assert_eq!(client.call_for_code("SendMessage", &SendMessageRequest { messages }).await, code, "row {row}");
    }
    assert_eq!(client.send(Message { body: vec![0; 4 << 20].into(), ..message("longest") }).await.offset, 0);
}

#[apply(simulated_test!)]
async fn invalid_receive_requests_are_rejected() {
    let cluster = Cluster::start(1, "autoCreateSubscriptionGroup = false", "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    cluster.create_topic("write-only", "NORMAL", 1, WRITE_ONLY).await;
    cluster.create_group(serde_json::json!({})).await;
    let for_group = |name: &str| ReceiveMessageRequest { group: Some(name.into()), ..push_poll() };
    let for_topic = |name: &str| ReceiveMessageRequest {
        message_queue: Some(MessageQueue { topic: Some(name.into()), ..MessageQueue::default() }),
        ..push_poll()
    };
    let mut client = cluster.client("c").await;
    for (code, request) in [
        (Code::IllegalConsumerGroup, for_group("")),
        (Code::IllegalConsumerGroup, for_group("a b")),
        (Code::IllegalConsumerGroup, for_group(&"g".repeat(121))),
        (Code::IllegalConsumerGroup, for_group("CID_RMQ_SYS_TRANS")),
        (Code::IllegalConsumerGroup, for_group("unknown")),
        (Code::IllegalTopic, for_topic("")),
        (Code::TopicNotFound, for_topic("unknown")),
        (Code::Forbidden, for_topic("write-only")),
        (Code::IllegalFilterExpression, filtered_poll(FilterType::Tag, "||")),
        (Code::IllegalFilterExpression, filtered_poll(FilterType::Sql, "a >")),
        (Code::IllegalFilterExpression, filtered_poll(FilterType::Sql, "a LIKE 'x'")),
        (
            Code::IllegalFilterExpression,
            ReceiveMessageRequest {
                filter_expression: Some(FilterExpression { r#type: 99, expression: "a".into() }),
                ..push_poll()
            },
        ),
        (Code::IllegalInvisibleTime, simple_poll(9_999)),
        (Code::IllegalInvisibleTime, simple_poll(12 * HOUR + 1)),
        (Code::BadRequest, ReceiveMessageRequest { batch_size: 0, ..push_poll() }),
    ] {
        assert_eq!(client.receive(&request).await.0, code, "{request:?}");
    }
    // The call's `grpc-timeout` is zero seconds.
    client.deadline = "0S";
    assert_eq!(client.receive(&push_poll()).await.0, Code::IllegalPollingTime);
}

#[apply(simulated_test!)]
async fn invalid_receipt_handles_and_ids_are_rejected() {
    let cluster = Cluster::with_topic("DELAY", "").await;
    let client = cluster.client("c").await;
    // The fields of a receipt handle are: checkpoint offset, pop time, invisible time, revive queue, retry flag, broker
    // name, queue id, queue offset and commit log offset. This handle omits the commit log offset, which is optional
    // except for forwarding to the dead-letter queue.
    let receipt_for = |broker| format!("0 {} {HOUR} 0 0 {broker} 0 0", now());
    for receipt in ["", "0 1 2", "0 1000 1000 0 0 b0 0 0 0", &receipt_for("unknown")] {
        assert_eq!(client.call_for_code("AckMessage", &ack(&[receipt])).await, Code::InvalidReceiptHandle, "{receipt}");
        let changed: ChangeInvisibleDurationResponse =
            client.call("ChangeInvisibleDuration", &change_invisible_request(receipt, 1)).await;
        assert_eq!((changed.status.unwrap().code(), &*changed.receipt_handle), (Code::InvalidReceiptHandle, receipt));
    }
    assert_eq!(
        client.call_for_code("ChangeInvisibleDuration", &change_invisible_request(&receipt_for("b0"), -1)).await,
        Code::IllegalInvisibleTime
    );
    assert_eq!(
        client.call_for_code("ForwardMessageToDeadLetterQueue", &dead_letter_request(&receipt_for("b0"))).await,
        Code::InvalidReceiptHandle
    );
    for id in ["", "unknown"] {
        assert_eq!(
            client
                .call_for_code("EndTransaction", &end_transaction_request("m", id, TransactionResolution::Commit))
                .await,
            Code::InvalidTransactionId
        );
    }
    let recall = RecallMessageRequest { topic: Some(TOPIC.into()), recall_handle: "?".into() };
    assert_eq!(client.call_for_code("RecallMessage", &recall).await, Code::BadRequest);
    assert_eq!(
        client.call_for_code("Heartbeat", &HeartbeatRequest { client_type: 99, ..heartbeat() }).await,
        Code::UnrecognizedClientType
    );
    let anonymous = cluster.client("").await;
    assert_eq!(anonymous.call_for_code("QueryRoute", &route_request(TOPIC)).await, Code::ClientIdRequired);
    assert_eq!(anonymous.receive(&push_poll()).await.0, Code::ClientIdRequired);
}

#[apply(simulated_test!)]
async fn a_malformed_request_fails_only_its_own_call() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("c").await;
    // A gRPC frame consists of a compression flag, a length of four bytes and the message. The expected gRPC statuses
    // are 3 (`INVALID_ARGUMENT`), 8 (`RESOURCE_EXHAUSTED`) and 12 (`UNIMPLEMENTED`).
    for (method, bytes, status) in [
        ("QueryRoute", &b""[..], "3"),
        ("QueryRoute", b"\0\0\0\0\x09short", "3"),
        ("QueryRoute", b"\0\0\0\0\x01\xff", "3"),
        ("QueryRoute", b"\0\0\0\0\0\0\0\0\0\0", "3"),
        ("QueryRoute", b"\x01\0\0\0\0", "12"),
        ("SendMessage", b"\0\xff\xff\xff\xff", "8"),
        ("PullMessage", b"\0\0\0\0\0", "12"),
    ] {
        let mut call = client.open(method).await;
        call.write(bytes.to_vec(), true);
        assert_eq!(call.status().await, status, "{method} {bytes:?}");
    }
    for messages in
        [vec![Message::default(); 1_025], vec![message_with("m", |system| system.born_host = "h".repeat(1 << 20))]]
    {
        assert_eq!(client.start("SendMessage", &SendMessageRequest { messages }).await.status().await, "8");
    }
    for settings in [Settings::default(), consumer_settings(ClientType::LitePushConsumer)] {
        let (mut telemetry, response) = client.open_telemetry(settings).await;
        assert_eq!((response, &*telemetry.status().await), (None, "3"));
    }
    client.send(message("m")).await;
}

#[apply(simulated_test!)]
async fn unknown_fields_are_ignored() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("c").await;
    let mut frame = mqcontainer_proxy::grpc::frames::encode_frame(&SendMessageRequest { messages: vec![message("m")] });
    // Append the unknown field 15 with the value 1, and adjust the frame's length.
    frame.extend([15 << 3, 1]);
    frame[4] += 2;
    let mut call = client.open("SendMessage").await;
    call.write(frame, true);
    assert_eq!(call.next::<SendMessageResponse>().await.unwrap().status, Some(Code::Ok.into()));
    assert_eq!(client.next_message(&push_poll()).await.body, "m");
}

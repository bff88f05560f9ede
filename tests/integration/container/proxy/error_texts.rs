//! Error messages of the Proxy. Each must start with the text that the Java Proxy 5.5.0 returns for the same request.
//!
//! In the expected texts, a leading `!` abbreviates the name of Java's exception class (`PROXY_EXCEPTION_PREFIX`).

use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

/// The prefix that a leading `!` stands for in the expected texts below.
const PROXY_EXCEPTION_PREFIX: &str = "org.apache.rocketmq.proxy.common.ProxyException: ";

/// Asserts that `message` consists of `java_text`, a semicolon and an explanation.
#[track_caller]
fn assert_text(message: &str, java_text: &str) {
    let java_text =
        java_text.strip_prefix('!').map_or(java_text.to_owned(), |rest| format!("{PROXY_EXCEPTION_PREFIX}{rest}"));
    let explanation = message.strip_prefix(&java_text).and_then(|rest| rest.trim_start().strip_prefix("; "));
    assert!(explanation.is_some_and(|text| !text.is_empty()), "{message:?} should be {java_text:?} and an explanation");
}

/// Returns the status message of a call's first response. Every response type has its status in the same field, so any
/// of them can be decoded as a `HeartbeatResponse`.
async fn status_message(client: &Client, method: &str, request: &impl prost::Message) -> String {
    client.start(method, request).await.next::<HeartbeatResponse>().await.unwrap().status.unwrap().message
}

fn with_properties(properties: impl IntoIterator<Item = (String, String)>) -> Message {
    Message { user_properties: properties.into_iter().collect(), ..message("m") }
}

fn poll_request(group: &str, topic: &str) -> ReceiveMessageRequest {
    let queue = MessageQueue { topic: Some(topic.into()), ..MessageQueue::default() };
    ReceiveMessageRequest { group: Some(group.into()), message_queue: Some(queue), ..push_poll() }
}

#[apply(simulated_test!)]
async fn send_errors_match_java() {
    let cluster = Cluster::with_topic("NORMAL", "maxMessageSize = 100").await;
    cluster.create_topic("read-only", "NORMAL", 1, READ_ONLY).await;
    let with_system = |change: fn(&mut SystemProperties)| vec![message_with("m", change)];
    let message_to = |topic: &str| Message { topic: Some(topic.into()), ..message("m") };
    let property = |name: &str, value: &str| vec![with_properties([(name.into(), value.into())])];
    #[rustfmt::skip]
    let table = [
        (vec![], "no message to send"),
        (vec![message("m"), message_to("other")], "topic in message is not same"),
        (vec![Message { topic: None, ..message("m") }], "The specified topic is blank"),
        (vec![message_to(" ")], "The specified topic is blank"),
        (vec![message_to(&".".repeat(128))], "The specified topic is longer than topic max length 127."),
        (vec![message_to("a.b")], "The specified topic[a.b] contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$"),
        (vec![message_to("TBW102")], "cannot access system topic"),
        (vec![message_to("unknown")], "CODE: 17  DESC: No topic route info in name server for the topic: unknown\n\
            For more information, please visit the url, https://rocketmq.apache.org/docs/bestPractice/06FAQ"),
        (vec![message_to("read-only")], "!no writable queue"),
        (vec![Message { body: "".into(), ..message("m") }], "message body cannot be empty"),
        (vec![Message { body: vec![0; 101].into(), ..message("m") }], "message body cannot exceed the max 100"),
        (vec![with_properties((0..129).map(|name| (name.to_string(), "v".into())))], "too many user properties, max is 128"),
        (property("k", &"v".repeat(16_384)), "the total size of user property is too large, max is 16384"),
        (property("REAL_TOPIC", "v"), "property is used by system: REAL_TOPIC"),
        (property("k\u{1}", "v"), "the key of property cannot contain control character"),
        (property("k", "v\u{2}"), "the value of property cannot contain control character"),
        (with_system(|system| system.tag = Some("\t".into())), "tag cannot be the char sequence of whitespace"),
        (with_system(|system| system.tag = Some("a|b".into())), "tag cannot contain '|'"),
        (with_system(|system| system.tag = Some("a\n".into())), "tag cannot contain control character"),
        (with_system(|system| system.keys = vec![" ".into()]), "key cannot be the char sequence of whitespace"),
        (with_system(|system| system.keys = vec!["a\u{2}".into()]), "key cannot contain control character"),
        (with_system(|system| system.message_id = " ".into()), "message id cannot be empty"),
        (with_system(|system| system.message_group = Some(" ".into())), "message group cannot be the char sequence of whitespace"),
        (with_system(|system| system.message_group = Some("g".repeat(64))), "message group exceed the max size 64"),
        (with_system(|system| system.message_group = Some("g\u{2}".into())), "message group cannot contain control character"),
        (with_system(|system| system.lite_topic = Some(" ".into())), "lite topic cannot be the char sequence of whitespace"),
        (with_system(|system| system.lite_topic = Some("l".repeat(65))), "lite topic exceed the max size 64"),
        (with_system(|system| system.lite_topic = Some("a%b".into())),
            "lite topic can only contain alphanumeric characters, hyphens(-), and underscores(_)"),
        (with_system(|system| system.delivery_timestamp = Some(now().plus(25 * HOUR).into())),
            "the max delay time of message is too large, max is 86400000"),
        (with_system(|system| system.orphaned_transaction_recovery_duration = Some(Duration::from_millis(2 * HOUR))),
            "the max transaction recovery time of message is too large, max is 3600"),
        (with_system(|system| system.priority = Some(-1)), "The priority must be greater than or equal to 0"),
        (with_system(|system| system.message_group = Some("g".into())),
            "!TopicMessageType validate failed, the expected type is NORMAL, but actual type is FIFO"),
    ];
    let client = cluster.client("c").await;
    for (messages, text) in table {
        assert_text(&status_message(&client, "SendMessage", &SendMessageRequest { messages }).await, text);
    }
    assert_text(
        &status_message(&cluster.client("").await, "QueryRoute", &route_request(TOPIC)).await,
        "client id cannot be empty",
    );
}

#[apply(simulated_test!)]
async fn receive_errors_match_java() {
    let cluster = Cluster::start(1, "autoCreateSubscriptionGroup = false", "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    cluster.create_topic("write-only", "NORMAL", 1, WRITE_ONLY).await;
    cluster.create_group(serde_json::json!({})).await;
    let mut client = cluster.client("c").await;
    // The tags `Aa` and `BB` have the same hash code, so the broker's filter passes both and only the Proxy can
    // distinguish them.
    client.send(message_with("m", |system| system.tag = Some("Aa".into()))).await;
    let long_group = "g".repeat(121);
    #[rustfmt::skip]
    let table = [
        (poll_request("", TOPIC), "the specified group is blank"),
        (poll_request(&long_group, TOPIC), &format!("the specified group[{long_group}] is longer than group max length: 120.")),
        (poll_request("a b", TOPIC), "the specified group[a b] contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$"),
        (poll_request("CID_RMQ_SYS_TRANS", TOPIC), "cannot use system consumer group"),
        (poll_request("unknown", TOPIC), "group not found: unknown"),
        (poll_request(GROUP, "write-only"), "!no readable queue"),
        (filtered_poll(FilterType::Tag, "||"), "subString split error"),
        (filtered_poll(FilterType::Sql, ""), "Expression can't be null! SQL92"),
        (filtered_poll(FilterType::Sql, "a >"), "parse the consumer's subscription failed"),
        (simple_poll(9_999), "the invisibleTime is too small. min is 10000"),
        (simple_poll(13 * HOUR), "the invisibleTime is too large. max is 43200000"),
        (filtered_poll(FilterType::Tag, "BB"), "no match message"),
    ];
    for (request, text) in table {
        assert_text(&status_message(&client, "ReceiveMessage", &request).await, text);
    }
    let (topic, group) = (Some("write-only".into()), Some(GROUP.into()));
    let assignment = QueryAssignmentRequest { topic, group, endpoints: None };
    assert_text(&status_message(&client, "QueryAssignment", &assignment).await, "no readable queue");
    // In a `grpc-timeout`, `m` stands for milliseconds and `S` for seconds.
    client.deadline = "100m";
    assert_eq!(status_message(&client, "ReceiveMessage", &push_poll()).await, "no new message");
    client.deadline = "0S";
    let text = "The deadline time remaining is not enough for polling, please check network condition";
    assert_text(&status_message(&client, "ReceiveMessage", &push_poll()).await, text);
}

#[apply(simulated_test!)]
async fn receipt_handle_and_id_errors_match_java() {
    let cluster = Cluster::with_topic("DELAY", "").await;
    let client = cluster.client("c").await;
    // The fields of a receipt handle are: checkpoint offset, pop time, invisible time, revive queue, retry flag, broker
    // name, queue id, queue offset and commit log offset. This handle lacks the last one.
    let receipt_for = |broker, offset| format!("{offset} {} {HOUR} 0 0 {broker} 0 {offset}", now());
    for (receipt, ack_text, change_text) in [
        ("0 1 2", "Parse failed, dataList size 3", None),
        ("0 1000 1000 0 0 b0 0 0 0", "!receipt handle is expired", None),
        (&receipt_for("unknown", 0), "!cannot find broker unknown", None),
        (
            &receipt_for("b0", 99),
            "ack failed: status is abnormal",
            Some("changeInvisibleDuration failed: status is abnormal"),
        ),
    ] {
        let response: AckMessageResponse = client.call("AckMessage", &ack(&[receipt])).await;
        assert_text(&response.status.unwrap().message, "INVALID_RECEIPT_HANDLE");
        assert_text(&response.entries[0].status.as_ref().unwrap().message, ack_text);
        assert_text(
            &status_message(&client, "ChangeInvisibleDuration", &change_invisible_request(receipt, 1)).await,
            change_text.unwrap_or(ack_text),
        );
    }
    assert_text(&status_message(&client, "AckMessage", &ack(&[])).await, "ack message result is empty");
    let forward = dead_letter_request(&receipt_for("b0", 0));
    assert_text(
        &status_message(&client, "ForwardMessageToDeadLetterQueue", &forward).await,
        "!commit log offset is empty",
    );
    for (id, text) in [("", "transaction id cannot be empty"), ("unknown", "!cannot found transaction data")] {
        assert_text(
            &status_message(
                &client,
                "EndTransaction",
                &end_transaction_request("m", id, TransactionResolution::Commit),
            )
            .await,
            text,
        );
    }
    let unknown_broker_handle =
        base64::Engine::encode(&base64::engine::general_purpose::URL_SAFE, format!("v1 {TOPIC} unknown 0 m"));
    for (handle, text) in [("?", "!recall handle is invalid"), (&unknown_broker_handle, "!cannot find broker unknown")]
    {
        let recall = RecallMessageRequest { topic: Some(TOPIC.into()), recall_handle: handle.into() };
        assert_text(&status_message(&client, "RecallMessage", &recall).await, text);
    }
    let without_client_type = HeartbeatRequest::default();
    assert_text(
        &status_message(&client, "Heartbeat", &without_client_type).await,
        "cannot find client settings for this client",
    );
}

#[apply(simulated_test!)]
async fn settings_and_lite_group_errors_match_java() {
    let cluster = Cluster::with_topic("LITE", "maxLiteRenewNumPerChannel = 0").await;
    cluster.create_topic("other", "LITE", 1, READ_WRITE).await;
    let client = cluster.client("c").await;
    let refusal = async |settings| client.open_telemetry(settings).await.0.error_message().await;
    assert_text(&refusal(Settings::default()).await, "there is no publishing or subscription data in settings");
    let text = "process client telemetryCommand failed. regular group cannot use LITE mode: billing";
    assert_text(&refusal(consumer_settings(ClientType::LitePushConsumer)).await, text);
    let attributes = serde_json::json!({ "+lite.bind.topic": TOPIC, "+lite.sub.client.quota": "2" });
    cluster.create_group(serde_json::json!({ "attributes": attributes })).await;
    let text = "process client telemetryCommand failed. lite group must use LITE mode: billing";
    assert_text(&refusal(consumer_settings(ClientType::PushConsumer)).await, text);

    // `action` is the number of a `LiteSubscriptionAction`: 0 is `PARTIAL_ADD`, and 99 is undefined. The Proxy
    // tolerates 300 lite topics beyond the quota of 2, so 303 is the smallest number that it rejects.
    let sync_request = |topic: &str, topic_count: usize, action| SyncLiteSubscriptionRequest {
        topic: Some(topic.into()),
        group: Some(GROUP.into()),
        lite_topic_set: vec!["a".to_owned(); topic_count],
        action,
        ..Default::default()
    };
    for (request, text) in [
        (sync_request("other", 1, 0), "lite group billing is expected to bind topic orders, but actual is other"),
        (sync_request(TOPIC, 303, 0), "lite subscription quota exceeded: 2"),
        (sync_request(TOPIC, 1, 99), "unknown LiteSubscriptionAction: UNRECOGNIZED"),
    ] {
        assert_text(&status_message(&client, "SyncLiteSubscription", &request).await, text);
    }
    assert_eq!(client.call_for_code("SyncLiteSubscription", &sync_request(TOPIC, 1, 0)).await, Code::Ok);
    client.send(message_with("m", |system| system.lite_topic = Some("a".into()))).await;
    client.next_message(&push_poll()).await;
    let text = "The client [c] has too many unacked messages. Unacked count: 1";
    assert_text(&status_message(&client, "ReceiveMessage", &push_poll()).await, text);
}

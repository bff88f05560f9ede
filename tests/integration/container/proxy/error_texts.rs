//! Error messages start with the text that Java's Proxy 5.5.0 has for the same request.

use mqcontainer::proxy::api::*;

use super::client::*;
use super::*;

/// In the tables, `!` stands for this.
const WRAPPED: &str = "org.apache.rocketmq.proxy.common.ProxyException: ";

#[track_caller]
fn assert_text(message: &str, javas: &str) {
    let javas = javas.strip_prefix('!').map_or(javas.to_owned(), |rest| format!("{WRAPPED}{rest}"));
    let explanation = message.strip_prefix(&javas).and_then(|rest| rest.trim_start().strip_prefix("; "));
    assert!(explanation.is_some_and(|text| !text.is_empty()), "{message:?} should be {javas:?} and an explanation");
}

/// Every first response has its status in the same field.
async fn said(client: &Client, method: &str, request: &impl prost::Message) -> String {
    client.start(method, request).await.next::<HeartbeatResponse>().await.unwrap().status.unwrap().message
}

fn with_properties(properties: impl IntoIterator<Item = (String, String)>) -> Message {
    Message { user_properties: properties.into_iter().collect(), ..message("m") }
}

fn poll_of(group: &str, topic: &str) -> ReceiveMessageRequest {
    let queue = MessageQueue { topic: Some(topic.into()), ..MessageQueue::default() };
    ReceiveMessageRequest { group: Some(group.into()), message_queue: Some(queue), ..push() }
}

#[tokio::test]
async fn of_sends() {
    let cluster = Cluster::with_topic("NORMAL", "maxMessageSize = 100").await;
    cluster.topic("read-only", "NORMAL", 1, 4).await;
    let with = |change: fn(&mut SystemProperties)| vec![message_with("m", change)];
    let to = |topic: &str| Message { topic: Some(topic.into()), ..message("m") };
    let property = |name: &str, value: &str| vec![with_properties([(name.into(), value.into())])];
    #[rustfmt::skip]
    let table = [
        (vec![], "no message to send"),
        (vec![message("m"), to("other")], "topic in message is not same"),
        (vec![Message { topic: None, ..message("m") }], "The specified topic is blank"),
        (vec![to(" ")], "The specified topic is blank"),
        (vec![to(&".".repeat(128))], "The specified topic is longer than topic max length 127."),
        (vec![to("a.b")], "The specified topic[a.b] contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$"),
        (vec![to("TBW102")], "cannot access system topic"),
        (vec![to("unknown")], "CODE: 17  DESC: No topic route info in name server for the topic: unknown\n\
            For more information, please visit the url, https://rocketmq.apache.org/docs/bestPractice/06FAQ"),
        (vec![to("read-only")], "!no writable queue"),
        (vec![Message { body: "".into(), ..message("m") }], "message body cannot be empty"),
        (vec![Message { body: vec![0; 101].into(), ..message("m") }], "message body cannot exceed the max 100"),
        (vec![with_properties((0..129).map(|name| (name.to_string(), "v".into())))], "too many user properties, max is 128"),
        (property("k", &"v".repeat(16_384)), "the total size of user property is too large, max is 16384"),
        (property("REAL_TOPIC", "v"), "property is used by system: REAL_TOPIC"),
        (property("k\u{1}", "v"), "the key of property cannot contain control character"),
        (property("k", "v\u{2}"), "the value of property cannot contain control character"),
        (with(|system| system.tag = Some("\t".into())), "tag cannot be the char sequence of whitespace"),
        (with(|system| system.tag = Some("a|b".into())), "tag cannot contain '|'"),
        (with(|system| system.tag = Some("a\n".into())), "tag cannot contain control character"),
        (with(|system| system.keys = vec![" ".into()]), "key cannot be the char sequence of whitespace"),
        (with(|system| system.keys = vec!["a\u{2}".into()]), "key cannot contain control character"),
        (with(|system| system.message_id = " ".into()), "message id cannot be empty"),
        (with(|system| system.message_group = Some(" ".into())), "message group cannot be the char sequence of whitespace"),
        (with(|system| system.message_group = Some("g".repeat(64))), "message group exceed the max size 64"),
        (with(|system| system.message_group = Some("g\u{2}".into())), "message group cannot contain control character"),
        (with(|system| system.lite_topic = Some(" ".into())), "lite topic cannot be the char sequence of whitespace"),
        (with(|system| system.lite_topic = Some("l".repeat(65))), "lite topic exceed the max size 64"),
        (with(|system| system.lite_topic = Some("a%b".into())),
            "lite topic can only contain alphanumeric characters, hyphens(-), and underscores(_)"),
        (with(|system| system.delivery_timestamp = Some(now().plus(25 * HOUR).into())),
            "the max delay time of message is too large, max is 86400000"),
        (with(|system| system.orphaned_transaction_recovery_duration = Some(Duration::of_millis(2 * HOUR))),
            "the max transaction recovery time of message is too large, max is 3600"),
        (with(|system| system.priority = Some(-1)), "The priority must be greater than or equal to 0"),
        (with(|system| system.message_group = Some("g".into())),
            "!TopicMessageType validate failed, the expected type is NORMAL, but actual type is FIFO"),
    ];
    let client = cluster.client("c").await;
    for (messages, text) in table {
        assert_text(&said(&client, "SendMessage", &SendMessageRequest { messages }).await, text);
    }
    assert_text(&said(&cluster.client("").await, "QueryRoute", &route_of(TOPIC)).await, "client id cannot be empty");
}

#[tokio::test]
async fn of_polls() {
    let cluster = Cluster::start(1, "autoCreateSubscriptionGroup = false", "").await;
    cluster.topic(TOPIC, "NORMAL", 1, 6).await;
    cluster.topic("write-only", "NORMAL", 1, 2).await;
    cluster.group(serde_json::json!({})).await;
    let mut client = cluster.client("c").await;
    // Aa and BB have one hash, so only the Proxy tells them apart.
    client.send(message_with("m", |system| system.tag = Some("Aa".into()))).await;
    let long = "g".repeat(121);
    #[rustfmt::skip]
    let table = [
        (poll_of("", TOPIC), "the specified group is blank"),
        (poll_of(&long, TOPIC), &format!("the specified group[{long}] is longer than group max length: 120.")),
        (poll_of("a b", TOPIC), "the specified group[a b] contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$"),
        (poll_of("CID_RMQ_SYS_TRANS", TOPIC), "cannot use system consumer group"),
        (poll_of("unknown", TOPIC), "group not found: unknown"),
        (poll_of(GROUP, "write-only"), "!no readable queue"),
        (filtered(FilterType::Tag, "||"), "subString split error"),
        (filtered(FilterType::Sql, ""), "Expression can't be null! SQL92"),
        (filtered(FilterType::Sql, "a >"), "parse the consumer's subscription failed"),
        (simple(9_999), "the invisibleTime is too small. min is 10000"),
        (simple(13 * HOUR), "the invisibleTime is too large. max is 43200000"),
        (filtered(FilterType::Tag, "BB"), "no match message"),
    ];
    for (request, text) in table {
        assert_text(&said(&client, "ReceiveMessage", &request).await, text);
    }
    let (topic, group) = (Some("write-only".into()), Some(GROUP.into()));
    let assignment = QueryAssignmentRequest { topic, group, endpoints: None };
    assert_text(&said(&client, "QueryAssignment", &assignment).await, "no readable queue");
    client.deadline = "100m";
    assert_eq!(said(&client, "ReceiveMessage", &push()).await, "no new message");
    client.deadline = "0S";
    let text = "The deadline time remaining is not enough for polling, please check network condition";
    assert_text(&said(&client, "ReceiveMessage", &push()).await, text);
}

#[tokio::test]
async fn of_receipts_and_ids() {
    let cluster = Cluster::with_topic("DELAY", "").await;
    let client = cluster.client("c").await;
    let at = |broker, offset| format!("{offset} {} {HOUR} 0 0 {broker} 0 {offset}", now());
    for (receipt, of_ack, of_change) in [
        ("0 1 2", "Parse failed, dataList size 3", None),
        ("0 1000 1000 0 0 b0 0 0 0", "!receipt handle is expired", None),
        (&at("unknown", 0), "!cannot find broker unknown", None),
        (&at("b0", 99), "ack failed: status is abnormal", Some("changeInvisibleDuration failed: status is abnormal")),
    ] {
        let response: AckMessageResponse = client.call("AckMessage", &ack(&[receipt])).await;
        assert_text(&response.status.unwrap().message, "INVALID_RECEIPT_HANDLE");
        assert_text(&response.entries[0].status.as_ref().unwrap().message, of_ack);
        assert_text(&said(&client, "ChangeInvisibleDuration", &change(receipt, 1)).await, of_change.unwrap_or(of_ack));
    }
    assert_text(&said(&client, "AckMessage", &ack(&[])).await, "ack message result is empty");
    let forward = dead_letter(&at("b0", 0));
    assert_text(&said(&client, "ForwardMessageToDeadLetterQueue", &forward).await, "!commit log offset is empty");
    for (id, text) in [("", "transaction id cannot be empty"), ("unknown", "!cannot found transaction data")] {
        assert_text(&said(&client, "EndTransaction", &end("m", id, TransactionResolution::Commit)).await, text);
    }
    let elsewhere =
        base64::Engine::encode(&base64::engine::general_purpose::URL_SAFE, format!("v1 {TOPIC} unknown 0 m"));
    for (handle, text) in [("?", "!recall handle is invalid"), (&elsewhere, "!cannot find broker unknown")] {
        let recall = RecallMessageRequest { topic: Some(TOPIC.into()), recall_handle: handle.into() };
        assert_text(&said(&client, "RecallMessage", &recall).await, text);
    }
    let typeless = HeartbeatRequest::default();
    assert_text(&said(&client, "Heartbeat", &typeless).await, "cannot find client settings for this client");
}

#[tokio::test]
async fn of_settings_and_lite_groups() {
    let cluster = Cluster::with_topic("LITE", "maxLiteRenewNumPerChannel = 0").await;
    cluster.topic("other", "LITE", 1, 6).await;
    let client = cluster.client("c").await;
    let refusal = async |settings| client.introduce(settings).await.0.failure().await;
    assert_text(&refusal(Settings::default()).await, "there is no publishing or subscription data in settings");
    let text = "process client telemetryCommand failed. regular group cannot use LITE mode: billing";
    assert_text(&refusal(consumer(ClientType::LitePushConsumer)).await, text);
    let attributes = serde_json::json!({ "+lite.bind.topic": TOPIC, "+lite.sub.client.quota": "2" });
    cluster.group(serde_json::json!({ "attributes": attributes })).await;
    let text = "process client telemetryCommand failed. lite group must use LITE mode: billing";
    assert_text(&refusal(consumer(ClientType::PushConsumer)).await, text);

    let sync = |topic: &str, names: usize, action| SyncLiteSubscriptionRequest {
        topic: Some(topic.into()),
        group: Some(GROUP.into()),
        lite_topic_set: vec!["a".to_owned(); names],
        action,
        ..Default::default()
    };
    for (request, text) in [
        (sync("other", 1, 0), "lite group billing is expected to bind topic orders, but actual is other"),
        (sync(TOPIC, 303, 0), "lite subscription quota exceeded: 2"),
        (sync(TOPIC, 1, 99), "unknown LiteSubscriptionAction: UNRECOGNIZED"),
    ] {
        assert_text(&said(&client, "SyncLiteSubscription", &request).await, text);
    }
    assert_eq!(client.code("SyncLiteSubscription", &sync(TOPIC, 1, 0)).await, Code::Ok);
    client.send(message_with("m", |system| system.lite_topic = Some("a".into()))).await;
    client.next(&push()).await;
    let text = "The client [c] has too many unacked messages. Unacked count: 1";
    assert_text(&said(&client, "ReceiveMessage", &push()).await, text);
}

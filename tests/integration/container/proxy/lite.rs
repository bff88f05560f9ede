//! Lite topics through a Proxy in the broker's process and through a remote Proxy.

use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

/// Starts a cluster in which `TOPIC` is a parent of lite topics and `GROUP` is bound to it. A lite topic can have only
/// one subscriber at a time, and a client's subscription quota is 2.
pub(super) async fn lite_cluster(broker_count: usize, proxy_settings: &str) -> Cluster {
    let cluster = Cluster::start(broker_count, "", &format!("{NO_MINIMUM_TIMEOUTS}{proxy_settings}")).await;
    cluster.create_topic(TOPIC, "LITE", 1, READ_WRITE).await;
    let attributes =
        serde_json::json!({ "+lite.bind.topic": TOPIC, "+lite.sub.model": "Exclusive", "+lite.sub.client.quota": "2" });
    cluster.create_group(serde_json::json!({ "attributes": attributes })).await;
    cluster
}

pub(super) fn subscription(lite_topics: &[&str]) -> SyncLiteSubscriptionRequest {
    let lite_topic_set = lite_topics.iter().map(|name| (*name).to_owned()).collect();
    SyncLiteSubscriptionRequest {
        topic: Some(TOPIC.into()),
        group: Some(GROUP.into()),
        lite_topic_set,
        ..Default::default()
    }
}

pub(super) fn lite_message(lite_topic: &str, body: &str) -> Message {
    message_with(body, |system| system.lite_topic = Some(lite_topic.into()))
}

#[apply(simulated_test!)]
async fn a_lite_topic_is_delivered_to_its_subscriber_until_another_client_subscribes() {
    let cluster = lite_cluster(1, "").await;
    let remote_proxy = cluster.start_proxy("").await;
    let (first, second) = (cluster.client("first").await, Client::connect(&remote_proxy, "second").await);
    let (mut telemetry, _) = first.open_telemetry(consumer_settings(ClientType::LitePushConsumer)).await;
    assert_eq!(first.call_for_code("SyncLiteSubscription", &subscription(&["chat"])).await, Code::Ok);
    for (name, body) in [("other", "not ours"), ("chat", "hello"), ("chat", "bye")] {
        first.send(lite_message(name, body)).await;
    }
    let failed = first.next_message(&push_poll()).await;
    let redeliver = ChangeInvisibleDurationRequest {
        lite_topic: Some("chat".into()),
        ..change_invisible_request(system_properties(&failed).receipt_handle(), 0)
    };
    assert_eq!(first.call_for_code("ChangeInvisibleDuration", &redeliver).await, Code::Ok);
    let received = first.next_message(&push_poll()).await;
    assert_eq!(
        (
            &received.body[..],
            system_properties(&received).lite_topic(),
            system_properties(&received).delivery_attempt()
        ),
        (&b"hello"[..], "chat", 2)
    );
    assert_eq!(first.ack(&received).await, Code::Ok);

    let (_telemetry, settings) = second.open_telemetry(consumer_settings(ClientType::LiteSimpleConsumer)).await;
    assert!(settings.is_some());
    assert_eq!(second.call_for_code("SyncLiteSubscription", &subscription(&["chat"])).await, Code::Ok);
    let unsubscribed = NotifyUnsubscribeLiteCommand { lite_topic: "chat".into() };
    assert_eq!(
        telemetry.next_command().await,
        Some(telemetry_command::Command::NotifyUnsubscribeLiteCommand(unsubscribed))
    );
    // The broker holds the subscription, so the consumer keeps it when it switches to another Proxy.
    remote_proxy.stop().await;
    assert_eq!(cluster.client("second").await.next_message(&simple_poll(HOUR)).await.body, "bye");
}

#[apply(simulated_test!)]
async fn lite_consumers_are_validated_against_their_group() {
    let cluster = lite_cluster(1, "maxLiteRenewNumPerChannel = 0").await;
    cluster.create_topic("other", "LITE", 1, READ_WRITE).await;
    let client = cluster.client("c").await;
    // A consumer that is not a lite consumer gets gRPC status 3 (`INVALID_ARGUMENT`).
    assert_eq!(client.open_telemetry(consumer_settings(ClientType::PushConsumer)).await.0.status().await, "3");
    for (code, request) in [
        (Code::IllegalTopic, SyncLiteSubscriptionRequest { topic: Some("other".into()), ..subscription(&["a"]) }),
        (Code::IllegalLiteTopic, subscription(&["a b"])),
        // The Proxy tolerates 300 lite topics beyond the quota of 2.
        (Code::LiteSubscriptionQuotaExceeded, subscription(&["a"; 303])),
        (Code::Ok, subscription(&["a"])),
    ] {
        assert_eq!(client.call_for_code("SyncLiteSubscription", &request).await, code);
    }
    client.send(lite_message("a", "m")).await;
    client.next_message(&push_poll()).await;
    // One unacknowledged message already exceeds `maxLiteRenewNumPerChannel`.
    assert_eq!(client.receive(&push_poll()).await.0, Code::Forbidden);
}

#[apply(simulated_test!)]
async fn messages_acknowledged_at_another_proxy_no_longer_count_as_unacknowledged() {
    let cluster = lite_cluster(1, "maxLiteRenewNumPerChannel = 0").await;
    let other_proxy = cluster.start_proxy("").await;
    let (client, via_other_proxy) = (cluster.client("c").await, Client::connect(&other_proxy, "c").await);
    assert_eq!(client.call_for_code("SyncLiteSubscription", &subscription(&["a"])).await, Code::Ok);
    for body in ["first", "second", "third"] {
        client.send(lite_message("a", body)).await;
        let received = client.next_message(&push_poll()).await;
        assert_eq!((&received.body[..], via_other_proxy.ack(&received).await), (body.as_bytes(), Code::Ok));
    }
}

#[apply(simulated_test!)]
async fn a_lite_simple_consumer_reads_all_brokers_whichever_it_names() {
    let cluster = lite_cluster(2, "grpcClientConsumerMaxLongPollingTimeoutMillis = 200").await;
    let (client, mut poll) = (cluster.client("c").await, simple_poll(HOUR));
    assert_eq!(client.call_for_code("SyncLiteSubscription", &subscription(&["a"])).await, Code::Ok);
    client.send(lite_message("a", "m")).await;
    poll.message_queue.get_or_insert_default().broker.get_or_insert_default().name = "b1".into();
    assert_eq!(system_properties(&client.next_message(&poll).await).store_host, cluster.brokers[0]);
}

#[apply(simulated_test!)]
async fn the_lag_of_a_group_is_that_of_its_lite_topics() {
    let cluster = lite_cluster(1, "").await;
    let client = cluster.client("c").await;
    let _telemetry = client.open_telemetry(consumer_settings(ClientType::LiteSimpleConsumer)).await;
    cluster.until_metric("rocketmq_consumer_connections", 1.0).await;
    assert_eq!(client.call_for_code("SyncLiteSubscription", &subscription(&["a", "b"])).await, Code::Ok);
    for name in ["a", "a", "b", "b", "nobodys"] {
        client.send(lite_message(name, "m")).await;
    }
    let acked = client.next_message(&simple_poll(HOUR)).await;
    client.next_message(&simple_poll(HOUR)).await;
    assert_eq!(client.ack(&acked).await, Code::Ok);
    for (series, messages) in [("lag", 3.0), ("inflight", 1.0), ("ready", 2.0)] {
        cluster.until_metric(&format!("rocketmq_consumer_{series}_messages"), messages).await;
    }
    let (_, metrics) = cluster.running.http_get("/metrics").await.unwrap();
    let lags =
        metrics.lines().filter(|line| line.starts_with("rocketmq_consumer_lag_messages") && line.contains(TOPIC));
    assert_eq!((lags.count(), metrics.contains("%LMQ%")), (1, false));
}

#[apply(simulated_test!)]
async fn exceeded_broker_quotas_map_to_their_status_codes() {
    let broker_settings = "enableLmqQuota = true\nmaxLmqConsumeQueueNum = 1\nmaxLiteSubscriptionCount = 1";
    let cluster = Cluster::start(1, broker_settings, "").await;
    cluster.create_topic(TOPIC, "LITE", 1, READ_WRITE).await;
    cluster.create_group(serde_json::json!({ "attributes": { "+lite.bind.topic": TOPIC } })).await;
    let client = cluster.client("c").await;
    client.send(lite_message("a", "m")).await;
    let second = SendMessageRequest { messages: vec![lite_message("b", "m")] };
    assert_eq!(client.call_for_code("SendMessage", &second).await, Code::LiteTopicQuotaExceeded);
    let both = subscription(&["a", "b"]);
    assert_eq!(client.call_for_code("SyncLiteSubscription", &both).await, Code::LiteSubscriptionQuotaExceeded);
}

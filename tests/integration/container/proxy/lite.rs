//! Lite topics, beside the broker and before it.

use mqcontainer::proxy::api::*;

use super::client::*;
use super::*;

async fn lite_cluster(brokers: usize, proxy_keys: &str) -> Cluster {
    let cluster = Cluster::start(brokers, "", &format!("{ANY_WAIT}{proxy_keys}")).await;
    cluster.topic(TOPIC, "LITE", 1, 6).await;
    let attributes =
        serde_json::json!({ "+lite.bind.topic": TOPIC, "+lite.sub.model": "Exclusive", "+lite.sub.client.quota": "2" });
    cluster.group(serde_json::json!({ "attributes": attributes })).await;
    cluster
}

fn subscription(names: &[&str]) -> SyncLiteSubscriptionRequest {
    let lite_topic_set = names.iter().map(|name| (*name).to_owned()).collect();
    SyncLiteSubscriptionRequest {
        topic: Some(TOPIC.into()),
        group: Some(GROUP.into()),
        lite_topic_set,
        ..Default::default()
    }
}

fn lite(name: &str, body: &str) -> Message {
    message_with(body, |system| system.lite_topic = Some(name.into()))
}

#[tokio::test]
async fn a_lite_topic_goes_to_its_subscriber_until_another_takes_it() {
    let cluster = lite_cluster(1, "").await;
    let remote = cluster.proxy("").await;
    let (first, second) = (cluster.client("first").await, Client::connect(&remote, "second").await);
    let (mut telemetry, _) = first.introduce(consumer(ClientType::LitePushConsumer)).await;
    assert_eq!(first.code("SyncLiteSubscription", &subscription(&["chat"])).await, Code::Ok);
    for (name, body) in [("other", "not ours"), ("chat", "hello"), ("chat", "bye")] {
        first.send(lite(name, body)).await;
    }
    let failed = first.next(&push()).await;
    let again = ChangeInvisibleDurationRequest {
        lite_topic: Some("chat".into()),
        ..change(system(&failed).receipt_handle(), 0)
    };
    assert_eq!(first.code("ChangeInvisibleDuration", &again).await, Code::Ok);
    let got = first.next(&push()).await;
    assert_eq!((&got.body[..], system(&got).lite_topic(), system(&got).delivery_attempt()), (&b"hello"[..], "chat", 2));
    assert_eq!(first.ack(&got).await, Code::Ok);

    let (_telemetry, settings) = second.introduce(consumer(ClientType::LiteSimpleConsumer)).await;
    assert!(settings.is_some());
    assert_eq!(second.code("SyncLiteSubscription", &subscription(&["chat"])).await, Code::Ok);
    let lost = NotifyUnsubscribeLiteCommand { lite_topic: "chat".into() };
    assert_eq!(telemetry.told().await, Some(telemetry_command::Command::NotifyUnsubscribeLiteCommand(lost)));
    // Its subscription is the broker's, whichever Proxy it comes through.
    remote.stop().await;
    assert_eq!(cluster.client("second").await.next(&simple(HOUR)).await.body, "bye");
}

#[tokio::test]
async fn lite_consumers_are_held_to_their_group() {
    let cluster = lite_cluster(1, "maxLiteRenewNumPerChannel = 0").await;
    cluster.topic("other", "LITE", 1, 6).await;
    let client = cluster.client("c").await;
    assert_eq!(client.introduce(consumer(ClientType::PushConsumer)).await.0.status().await, "3");
    for (code, request) in [
        (Code::IllegalTopic, SyncLiteSubscriptionRequest { topic: Some("other".into()), ..subscription(&["a"]) }),
        (Code::IllegalLiteTopic, subscription(&["a b"])),
        (Code::LiteSubscriptionQuotaExceeded, subscription(&["a"; 303])),
        (Code::Ok, subscription(&["a"])),
    ] {
        assert_eq!(client.code("SyncLiteSubscription", &request).await, code);
    }
    client.send(lite("a", "m")).await;
    client.next(&push()).await;
    assert_eq!(client.receive(&push()).await.0, Code::Forbidden);
}

#[tokio::test]
async fn messages_acknowledged_at_another_proxy_count_against_no_limit() {
    let cluster = lite_cluster(1, "maxLiteRenewNumPerChannel = 0").await;
    let other = cluster.proxy("").await;
    let (client, elsewhere) = (cluster.client("c").await, Client::connect(&other, "c").await);
    assert_eq!(client.code("SyncLiteSubscription", &subscription(&["a"])).await, Code::Ok);
    for body in ["first", "second", "third"] {
        client.send(lite("a", body)).await;
        let got = client.next(&push()).await;
        assert_eq!((&got.body[..], elsewhere.ack(&got).await), (body.as_bytes(), Code::Ok));
    }
}

#[tokio::test]
async fn a_lite_simple_consumer_reads_all_brokers_whichever_it_names() {
    let cluster = lite_cluster(2, "grpcClientConsumerMaxLongPollingTimeoutMillis = 200").await;
    let (client, mut poll) = (cluster.client("c").await, simple(HOUR));
    assert_eq!(client.code("SyncLiteSubscription", &subscription(&["a"])).await, Code::Ok);
    client.send(lite("a", "m")).await;
    poll.message_queue.get_or_insert_default().broker.get_or_insert_default().name = "b1".into();
    assert_eq!(system(&client.next(&poll).await).store_host, cluster.brokers[0]);
}

#[tokio::test]
async fn the_lag_of_a_group_is_that_of_its_lite_topics() {
    let cluster = lite_cluster(1, "").await;
    let client = cluster.client("c").await;
    let _telemetry = client.introduce(consumer(ClientType::LiteSimpleConsumer)).await;
    cluster.until_metric("rocketmq_consumer_connections", 1.0).await;
    assert_eq!(client.code("SyncLiteSubscription", &subscription(&["a", "b"])).await, Code::Ok);
    for name in ["a", "a", "b", "b", "nobodys"] {
        client.send(lite(name, "m")).await;
    }
    let done = client.next(&simple(HOUR)).await;
    client.next(&simple(HOUR)).await;
    assert_eq!(client.ack(&done).await, Code::Ok);
    for (series, messages) in [("lag", 3.0), ("inflight", 1.0), ("ready", 2.0)] {
        cluster.until_metric(&format!("rocketmq_consumer_{series}_messages"), messages).await;
    }
    let (_, page) = cluster.running.page("/metrics").await.unwrap();
    let lags = page.lines().filter(|line| line.starts_with("rocketmq_consumer_lag_messages") && line.contains(TOPIC));
    assert_eq!((lags.count(), page.contains("%LMQ%")), (1, false));
}

#[tokio::test]
async fn the_quotas_of_a_broker_have_their_codes() {
    let keys = "enableLmqQuota = true\nmaxLmqConsumeQueueNum = 1\nmaxLiteSubscriptionCount = 1";
    let cluster = Cluster::start(1, keys, "").await;
    cluster.topic(TOPIC, "LITE", 1, 6).await;
    cluster.group(serde_json::json!({ "attributes": { "+lite.bind.topic": TOPIC } })).await;
    let client = cluster.client("c").await;
    client.send(lite("a", "m")).await;
    let second = SendMessageRequest { messages: vec![lite("b", "m")] };
    assert_eq!(client.code("SendMessage", &second).await, Code::LiteTopicQuotaExceeded);
    let both = subscription(&["a", "b"]);
    assert_eq!(client.code("SyncLiteSubscription", &both).await, Code::LiteSubscriptionQuotaExceeded);
}

//! Proxies and clients that go away.

use mqcontainer::proxy::api::*;

use super::client::*;
use super::*;

const LONG_LEASES: &str = "defaultInvisibleTimeMills = \"1h\"\n";

#[tokio::test]
async fn a_consumer_goes_on_through_another_proxy_without_introducing_itself() {
    let cluster = Cluster::with_topic("FIFO", "").await;
    cluster.group(serde_json::json!({ "consumeMessageOrderly": true })).await;
    let first = cluster.proxy(LONG_LEASES).await;
    let client = Client::connect(&first, "c").await;
    let (mut telemetry, _) = client.introduce(consumer(ClientType::PushConsumer)).await;
    for body in ["held", "next"] {
        client.send(message_with(body, |system| system.message_group = Some("g".into()))).await;
    }
    let held = client.next(&push()).await;
    let mut waiting = client.start("ReceiveMessage", &push()).await;
    assert_eq!(client.code("Heartbeat", &heartbeat()).await, Code::Ok);
    first.stop().await;
    assert_eq!((waiting.received().await.0, &*telemetry.status().await), (Code::MessageNotFound, "14"));

    let client = cluster.client("c").await;
    assert_eq!(client.code("Heartbeat", &heartbeat()).await, Code::Ok);
    assert!(client.finds_nothing(100).await, "the order holds, and the message is still the consumer's");
    assert_eq!(client.ack(&held).await, Code::Ok);
    assert_eq!(client.next(&push()).await.body, "next");
}

#[tokio::test]
async fn a_renewed_receipt_is_good_at_another_proxy_and_what_nobody_renews_comes_again() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let first = cluster.proxy("defaultInvisibleTimeMills = \"6s\"").await;
    let (client, elsewhere) = (Client::connect(&first, "c").await, cluster.client("c").await);
    let _telemetry = client.introduce(consumer(ClientType::PushConsumer)).await;
    client.send(message("slow")).await;
    let slow = client.next(&push()).await;
    client.send(message("forgotten")).await;
    client.next(&push()).await;
    assert!(elsewhere.finds_nothing(7_500).await);
    assert_eq!(elsewhere.ack(&slow).await, Code::Ok);
    // No call has shown that the last message arrived, so it comes again although the consumer is alive.
    drop(client);
    assert_eq!(elsewhere.next(&push()).await.body, "forgotten");
    assert!(elsewhere.finds_nothing(200).await);
}

#[tokio::test]
async fn a_proxy_that_stops_leaves_consumers_the_time_of_their_group() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let first = cluster.proxy("defaultInvisibleTimeMills = \"6s\"").await;
    let (client, elsewhere) = (Client::connect(&first, "c").await, cluster.client("c").await);
    client.send(message("slow")).await;
    let slow = client.next(&push()).await;
    first.stop().await;
    assert!(elsewhere.finds_nothing(7_500).await);
    assert_eq!(elsewhere.code("ChangeInvisibleDuration", &change(system(&slow).receipt_handle(), 0)).await, Code::Ok);
    assert_eq!(elsewhere.next(&push()).await.body, "slow");
}

#[tokio::test]
async fn what_a_consumer_leaves_behind_goes_to_another() {
    let cluster = Cluster::with_topic("NORMAL", LONG_LEASES).await;
    let impatient = cluster.proxy(&format!("{LONG_LEASES}channelExpiredTimeout = 1000")).await;
    let (silent, polite) = (Client::connect(&impatient, "silent").await, cluster.client("polite").await);
    polite.send(message("m")).await;
    silent.next(&push()).await;
    assert_eq!(system(&polite.next(&push()).await).delivery_attempt(), 2);
    let goodbye = NotifyClientTerminationRequest { group: Some("".into()) };
    assert_eq!(polite.code("NotifyClientTermination", &goodbye).await, Code::Ok);
    assert_eq!(system(&cluster.client("heir").await.next(&push()).await).delivery_attempt(), 2);
}

#[tokio::test]
async fn a_cancelled_poll_hides_no_message() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("c").await;
    let _telemetry = client.introduce(consumer(ClientType::SimpleConsumer)).await;
    let poll = client.start("ReceiveMessage", &simple(HOUR)).await;
    cluster.until_metric("mqcontainer_proxy_long_polls", 1.0).await;
    drop(poll);
    assert_eq!(client.code("Heartbeat", &heartbeat()).await, Code::Ok);
    client.send(message("m")).await;
    cluster.until_metric("mqcontainer_proxy_long_polls", 0.0).await;
    assert_eq!(system(&client.next(&simple(HOUR)).await).delivery_attempt(), 1);
}

#[tokio::test]
async fn settings_wait_for_a_broker_that_starts_later() {
    let cluster = Cluster::start(0, "", "").await;
    let (client, conf) = (cluster.client("c").await, cluster.running.file("late.conf"));
    std::fs::write(&conf, crate::support::java_conf("late", free_port(), &cluster.running.file("late"))).unwrap();
    let ((_, settings), _) = tokio::join!(client.introduce(consumer(ClientType::PushConsumer)), async {
        cluster.until_metric("mqcontainer_proxy_sessions", 1.0).await;
        cluster.admin.add_broker(&cluster.running.admin, &conf).await.unwrap()
    });
    assert!(settings.is_some());
}

#[tokio::test]
async fn a_receipt_is_not_called_invalid_while_its_broker_is_away() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let (client, admin, conf) = (cluster.client("c").await, &cluster.running.admin, cluster.running.file("b0.conf"));
    client.send(message("m")).await;
    let got = client.next(&simple(HOUR)).await;
    cluster.admin.remove_broker(admin, "b0").await.unwrap();
    assert_eq!(client.ack(&got).await, Code::InternalServerError);
    std::fs::write(&conf, crate::support::java_conf("b0", free_port(), &cluster.running.file("b0"))).unwrap();
    cluster.admin.add_broker(admin, &conf).await.unwrap();
    until("the ack counts", || async { client.ack(&got).await == Code::Ok }).await;
}

#[tokio::test]
async fn a_name_server_that_hangs_or_has_just_started_hides_no_topic() {
    let (cluster, empty) = (Cluster::with_topic("NORMAL", "").await, Running::start("").await.unwrap());
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let servers =
        format!("namesrvAddr = \"{};{};{}\"", hanging.local_addr().unwrap(), empty.namesrv, cluster.running.namesrv);
    let proxy = Container::launch(Configuration::from_text(&proxy_table(&servers)).unwrap()).await.unwrap();
    assert_eq!(Client::connect(&proxy, "c").await.code("QueryRoute", &route_of(TOPIC)).await, Code::Ok);
}

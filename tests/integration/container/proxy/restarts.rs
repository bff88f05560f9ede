//! Behaviour when Proxies, brokers or clients stop or restart.

use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

/// A Proxy setting that keeps a push consumer's messages invisible for an hour, even without renewal.
const LONG_INVISIBLE_TIME: &str = "defaultInvisibleTimeMills = \"1h\"\n";

#[apply(simulated_test!)]
async fn a_consumer_continues_through_another_proxy_without_resending_settings() {
    let cluster = Cluster::with_topic("FIFO", "").await;
    cluster.create_group(serde_json::json!({ "consumeMessageOrderly": true })).await;
    let first_proxy = cluster.start_proxy(LONG_INVISIBLE_TIME).await;
    let client = Client::connect(&first_proxy, "c").await;
    let (mut telemetry, _) = client.open_telemetry(consumer_settings(ClientType::PushConsumer)).await;
    for body in ["held", "next"] {
        client.send(message_with(body, |system| system.message_group = Some("g".into()))).await;
    }
    let held = client.next_message(&push_poll()).await;
    let mut pending_poll = client.start("ReceiveMessage", &push_poll()).await;
    assert_eq!(client.call_for_code("Heartbeat", &heartbeat()).await, Code::Ok);
    first_proxy.stop().await;
    // The stopping Proxy ends the poll without a message, and the telemetry stream with gRPC status 14 (`UNAVAILABLE`).
    assert_eq!((pending_poll.read_messages().await.0, &*telemetry.status().await), (Code::MessageNotFound, "14"));

    let client = cluster.client("c").await;
    assert_eq!(client.call_for_code("Heartbeat", &heartbeat()).await, Code::Ok);
    assert!(
        client.finds_nothing(100).await,
        "the held message must stay invisible and block the next message of its group"
    );
    assert_eq!(client.ack(&held).await, Code::Ok);
    assert_eq!(client.next_message(&push_poll()).await.body, "next");
}

/// A Proxy renews the invisible time of a push consumer's message once a later call shows that the consumer has
/// received it.
#[apply(simulated_test!)]
async fn a_renewed_receipt_is_valid_at_another_proxy_and_unrenewed_messages_are_redelivered() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let first_proxy = cluster.start_proxy("defaultInvisibleTimeMills = \"6s\"").await;
    let (client, via_other_proxy) = (Client::connect(&first_proxy, "c").await, cluster.client("c").await);
    let _telemetry = client.open_telemetry(consumer_settings(ClientType::PushConsumer)).await;
    client.send(message("slow")).await;
    let slow = client.next_message(&push_poll()).await;
    client.send(message("forgotten")).await;
    client.next_message(&push_poll()).await;
    assert!(via_other_proxy.finds_nothing(7_500).await);
    assert_eq!(via_other_proxy.ack(&slow).await, Code::Ok);
    // The consumer made no further call that would confirm it received the last message. That message is therefore
    // redelivered although the consumer is alive.
    drop(client);
    assert_eq!(via_other_proxy.next_message(&push_poll()).await.body, "forgotten");
    assert!(via_other_proxy.finds_nothing(200).await);
}

#[apply(simulated_test!)]
async fn a_stopping_proxy_extends_invisibility_to_the_groups_consume_timeout() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let first_proxy = cluster.start_proxy("defaultInvisibleTimeMills = \"6s\"").await;
    let (client, via_other_proxy) = (Client::connect(&first_proxy, "c").await, cluster.client("c").await);
    client.send(message("slow")).await;
    let slow = client.next_message(&push_poll()).await;
    first_proxy.stop().await;
    assert!(via_other_proxy.finds_nothing(7_500).await);
    assert_eq!(
        via_other_proxy
            .call_for_code(
                "ChangeInvisibleDuration",
                &change_invisible_request(system_properties(&slow).receipt_handle(), 0)
            )
            .await,
        Code::Ok
    );
    assert_eq!(via_other_proxy.next_message(&push_poll()).await.body, "slow");
}

#[apply(simulated_test!)]
async fn messages_of_a_departed_consumer_are_redelivered_to_another() {
    let cluster = Cluster::with_topic("NORMAL", LONG_INVISIBLE_TIME).await;
    let short_expiry_proxy = cluster.start_proxy(&format!("{LONG_INVISIBLE_TIME}channelExpiredTimeout = 1000")).await;
    let (silent, terminating) = (Client::connect(&short_expiry_proxy, "silent").await, cluster.client("polite").await);
    terminating.send(message("m")).await;
    silent.next_message(&push_poll()).await;
    assert_eq!(system_properties(&terminating.next_message(&push_poll()).await).delivery_attempt(), 2);
    let termination = NotifyClientTerminationRequest { group: Some("".into()) };
    assert_eq!(terminating.call_for_code("NotifyClientTermination", &termination).await, Code::Ok);
    assert_eq!(system_properties(&cluster.client("heir").await.next_message(&push_poll()).await).delivery_attempt(), 2);
}

#[apply(simulated_test!)]
async fn a_cancelled_poll_leaves_no_message_invisible() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("c").await;
    let _telemetry = client.open_telemetry(consumer_settings(ClientType::SimpleConsumer)).await;
    let poll = client.start("ReceiveMessage", &simple_poll(HOUR)).await;
    cluster.until_metric("mqcontainer_proxy_long_polls", 1.0).await;
    drop(poll);
    assert_eq!(client.call_for_code("Heartbeat", &heartbeat()).await, Code::Ok);
    client.send(message("m")).await;
    cluster.until_metric("mqcontainer_proxy_long_polls", 0.0).await;
    assert_eq!(system_properties(&client.next_message(&simple_poll(HOUR)).await).delivery_attempt(), 1);
}

#[apply(simulated_test!)]
async fn settings_wait_for_a_broker_that_starts_later() {
    let cluster = Cluster::start(0, "", "").await;
    let (client, conf) = (cluster.client("c").await, cluster.running.file("late.conf"));
    std::fs::write(&conf, crate::support::java_conf("late", free_port(), &cluster.running.file("late"))).unwrap();
    let ((mut telemetry, settings), added) =
        tokio::join!(client.open_telemetry(consumer_settings(ClientType::PushConsumer)), async {
            cluster.until_metric("mqcontainer_proxy_sessions", 1.0).await;
            cluster.admin.add_broker(&cluster.running.admin, &conf).await.unwrap()
        });
    assert_eq!(added.code, 0, "{added:?}");
    assert!(settings.is_some(), "{}", telemetry.error_message().await);
}

#[apply(simulated_test!)]
async fn a_receipt_is_not_reported_invalid_while_its_broker_is_offline() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let (client, admin, conf) = (cluster.client("c").await, &cluster.running.admin, cluster.running.file("b0.conf"));
    client.send(message("m")).await;
    let received = client.next_message(&simple_poll(HOUR)).await;
    cluster.admin.remove_broker(admin, "b0").await.unwrap();
    assert_eq!(client.ack(&received).await, Code::InternalServerError);
    std::fs::write(&conf, crate::support::java_conf("b0", free_port(), &cluster.running.file("b0"))).unwrap();
    cluster.admin.add_broker(admin, &conf).await.unwrap();
    until("the ack succeeds", || async { client.ack(&received).await == Code::Ok }).await;
}

#[apply(simulated_test!)]
async fn a_topic_is_found_although_other_name_servers_hang_or_have_just_started() {
    let (cluster, empty_namesrv) = (Cluster::with_topic("NORMAL", "").await, TestContainer::start("").await.unwrap());
    let hung_namesrv = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let namesrv_setting = format!(
        "namesrvAddr = \"{};{};{}\"",
        hung_namesrv.local_addr().unwrap(),
        empty_namesrv.namesrv,
        cluster.running.namesrv
    );
    let proxy = launch(&proxy_table(&namesrv_setting)).await.unwrap();
    assert_eq!(Client::connect(&proxy, "c").await.call_for_code("QueryRoute", &route_request(TOPIC)).await, Code::Ok);
}

#[apply(simulated_test!)]
async fn a_master_is_found_although_the_first_name_server_knows_only_its_slave() {
    let complete = TestContainer::start(&broker_table("b0", free_port())).await.unwrap();
    let slave = broker_table("b0", free_port()) + "brokerRole = \"SLAVE\"\nbrokerId = 1\n";
    let restarted = TestContainer::start(&slave).await.unwrap();
    let both = format!("{};{}", restarted.namesrv, complete.namesrv);
    for (namesrvs, expected) in [(&restarted.namesrv, Code::Forbidden), (&both, Code::Ok)] {
        let table = proxy_table(&format!("namesrvAddr = \"{namesrvs}\""));
        let proxy = launch(&table).await.unwrap();
        let client = Client::connect(&proxy, "c").await;
        // Every replica has a topic with its broker's name.
        until("the route has the expected status", || async {
            client.call_for_code("QueryRoute", &route_request("b0")).await == expected
        })
        .await;
    }
}

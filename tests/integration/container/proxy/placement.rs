//! Queue placement of message groups and lite topics, which keep their queues while a master is offline.
//!
//! The Proxy hashes a message group or lite topic (the key) over a list of queues, the topic's layout. It stores the
//! layout at the NameServer, so that every Proxy also knows the queues of offline masters.

use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

/// The number of keys (message groups or lite topics), enough to cover every queue of two brokers.
const KEY_COUNT: usize = 12;

/// The namespace of the NameServer's KV configuration in which the layouts are stored.
const LAYOUT_NAMESPACE: &str = "PROXY_QUEUE_LAYOUT";

/// Builds a message for a topic of type `message_type`, with `key` as its lite topic or message group.
fn keyed_message(message_type: &str, key: usize) -> Message {
    let name = Some(format!("key-{key}"));
    message_with("m", |system| match message_type {
        "LITE" => system.lite_topic = name,
        _ => system.message_group = name,
    })
}

async fn send_to_all_keys(client: &Client, message_type: &str) -> Vec<Code> {
    let mut codes = Vec::new();
    for key in 0..KEY_COUNT {
        codes.push(
            client
                .call_for_code("SendMessage", &SendMessageRequest { messages: vec![keyed_message(message_type, key)] })
                .await,
        );
    }
    codes
}

/// Starts two brokers with the topic and sends one message for every key. Returns once the NameServer has stored the
/// topic's queue layout.
async fn cluster_with_layout(message_type: &str, proxy_settings: &str) -> (Cluster, Client) {
    let cluster = Cluster::start(2, "", proxy_settings).await;
    cluster.create_topic(TOPIC, message_type, 2, READ_WRITE).await;
    let client = cluster.client("c").await;
    assert_eq!(send_to_all_keys(&client, message_type).await, [Code::Ok; KEY_COUNT]);
    until("the layout is stored", || async { stored_layout(&cluster).await.is_some() }).await;
    (cluster, client)
}

fn request_with(code: i32, fields: &[(&str, &str)]) -> Command {
    let mut command = Command { code, ..Command::default() };
    fields.iter().for_each(|(name, value)| command.ext.set(name, value));
    command
}

async fn stored_layout(cluster: &Cluster) -> Option<String> {
    let query = request_with(request::GET_KV_CONFIG, &[("namespace", LAYOUT_NAMESPACE), ("key", TOPIC)]);
    let response = cluster.admin.call(&cluster.running.namesrv, query).await.ok()?;
    response.ext.get("value").map(str::to_owned)
}

/// Deletes the topic as `mqadmin deleteTopic` does.
async fn delete_topic(cluster: &Cluster) {
    cluster.call_all_brokers(request_with(request::DELETE_TOPIC_IN_BROKER, &[("topic", TOPIC)])).await;
    let deletion = request_with(request::DELETE_TOPIC_IN_NAMESRV, &[("topic", TOPIC)]);
    cluster.admin.call(&cluster.running.namesrv, deletion).await.unwrap();
}

/// Waits until only one broker has the topic, and the Proxy of `client` has seen that.
async fn until_one_broker(cluster: &Cluster, client: &Client) {
    let route = || cluster.admin.route(&cluster.running.namesrv, TOPIC);
    until("one broker is left", || async { route().await.is_ok_and(|masters| masters.len() == 1) }).await;
    assert_eq!(client.call_for_code("QueryRoute", &route_request(TOPIC)).await, Code::Ok);
}

#[apply(simulated_test!)]
async fn every_proxy_rejects_the_keys_of_an_offline_master() {
    for message_type in ["FIFO", "LITE"] {
        let (cluster, client) = cluster_with_layout(message_type, "").await;
        let stored = async |broker: &str| cluster.metric(&["rocketmq_messages_in_total", TOPIC, broker]).await as usize;
        let (on_b0, on_b1) = (stored("\"b0\"").await, stored("\"b1\"").await);
        assert!(on_b0 > 0 && on_b1 > 0 && on_b0 + on_b1 == KEY_COUNT, "{message_type}: {on_b0} and {on_b1}");
        cluster.admin.remove_broker(&cluster.running.admin, "b0").await.unwrap();
        until_one_broker(&cluster, &client).await;

        let outcomes = send_to_all_keys(&client, message_type).await;
        let count = |code| outcomes.iter().filter(|outcome| **outcome == code).count();
        assert_eq!((count(Code::InternalServerError), count(Code::Ok)), (on_b0, on_b1), "{message_type}");
        let new_proxy = cluster.start_proxy("").await;
        assert_eq!(
            send_to_all_keys(&Client::connect(&new_proxy, "c").await, message_type).await,
            outcomes,
            "{message_type}"
        );

        let conf = cluster.running.file("b0.conf");
        std::fs::write(&conf, crate::support::java_conf("b0", free_port(), &cluster.running.file("b0"))).unwrap();
        cluster.admin.add_broker(&cluster.running.admin, &conf).await.unwrap();
        until("all keys are accepted", || async {
            send_to_all_keys(&client, message_type).await == [Code::Ok; KEY_COUNT]
        })
        .await;
    }
}

#[apply(simulated_test!)]
async fn a_master_keeps_its_keys_through_a_long_outage() {
    const MONTH_MILLIS: i64 = 30 * 86_400_000;
    let (cluster, client) = cluster_with_layout("FIFO", "").await;
    cluster.admin.remove_broker(&cluster.running.admin, "b0").await.unwrap();
    until_one_broker(&cluster, &client).await;
    let outcomes = send_to_all_keys(&client, "FIFO").await;
    assert!(outcomes.contains(&Code::InternalServerError));
    until("the absence is stored", async || stored_layout(&cluster).await.unwrap().contains("awaySince")).await;

    let mut layout: serde_json::Value = serde_json::from_str(&stored_layout(&cluster).await.unwrap()).unwrap();
    let away_since = &mut layout["brokers"]["b0"]["awaySince"];
    *away_since = (away_since.as_i64().unwrap() - MONTH_MILLIS).into();
    let fields = [("namespace", LAYOUT_NAMESPACE), ("key", TOPIC), ("value", &layout.to_string())];
    cluster.admin.call(&cluster.running.namesrv, request_with(request::PUT_KV_CONFIG, &fields)).await.unwrap();
    let new_proxy = cluster.start_proxy("").await;
    assert_eq!(send_to_all_keys(&Client::connect(&new_proxy, "c").await, "FIFO").await, outcomes);
}

#[apply(simulated_test!)]
async fn a_master_offline_past_the_timeout_counts_as_removed() {
    let (cluster, client) = cluster_with_layout("FIFO", "topics.broker_absence_timeout = 500").await;
    cluster.admin.remove_broker(&cluster.running.admin, "b0").await.unwrap();
    until_one_broker(&cluster, &client).await;
    until("the keys of the removed broker are accepted again", || async {
        send_to_all_keys(&client, "FIFO").await == [Code::Ok; KEY_COUNT]
    })
    .await;
}

#[apply(simulated_test!)]
async fn a_broker_that_is_closed_for_writes_keeps_its_keys_until_the_topic_is_deleted_there() {
    let (cluster, client) = cluster_with_layout("FIFO", "").await;
    cluster.admin.call(&cluster.brokers[0], update_topic(TOPIC, "FIFO", 2, READ_ONLY)).await.unwrap();
    until("the route shows the broker as read-only", || async {
        let queues = client.call::<QueryRouteResponse>("QueryRoute", &route_request(TOPIC)).await.message_queues;
        queues[0].permission() == Permission::Read
    })
    .await;
    assert!(send_to_all_keys(&client, "FIFO").await.contains(&Code::InternalServerError));
    cluster.query_first_broker(request::DELETE_TOPIC_IN_BROKER, &[("topic", TOPIC)]).await;
    until("the keys of the read-only broker are accepted again", || async {
        send_to_all_keys(&client, "FIFO").await == [Code::Ok; KEY_COUNT]
    })
    .await;
}

#[apply(simulated_test!)]
async fn a_layout_is_deleted_with_its_topic() {
    let (cluster, _client) = cluster_with_layout("FIFO", "").await;
    let other_cluster_deletion =
        request_with(request::DELETE_TOPIC_IN_NAMESRV, &[("topic", TOPIC), ("clusterName", "another")]);
    cluster.admin.call(&cluster.running.namesrv, other_cluster_deletion).await.unwrap();
    assert!(stored_layout(&cluster).await.is_some(), "the layout must be kept while the topic still has brokers");
    delete_topic(&cluster).await;
    assert_eq!(stored_layout(&cluster).await, None);
}

#[apply(simulated_test!)]
async fn a_topic_that_is_created_again_does_not_wait_for_its_former_brokers() {
    let (cluster, client) = cluster_with_layout("FIFO", "").await;
    let layout = stored_layout(&cluster).await.unwrap();
    delete_topic(&cluster).await;
    // Restore the layout entry, because the Java NameServer keeps it when the topic is deleted.
    let entry =
        request_with(request::PUT_KV_CONFIG, &[("namespace", LAYOUT_NAMESPACE), ("key", TOPIC), ("value", &layout)]);
    cluster.admin.call(&cluster.running.namesrv, entry).await.unwrap();
    cluster.admin.call(&cluster.brokers[1], update_topic(TOPIC, "FIFO", 3, READ_WRITE)).await.unwrap();
    until_one_broker(&cluster, &client).await;

    let new_proxy = cluster.start_proxy("").await;
    assert_eq!(send_to_all_keys(&Client::connect(&new_proxy, "c").await, "FIFO").await, [Code::Ok; KEY_COUNT]);
}

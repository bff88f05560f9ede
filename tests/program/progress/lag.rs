//! The lag in the commands, on the status page and in the metrics, and what a drain waits for.

use mqcontainer_protocol::java_hash;
use serde_json::{Value, json};

use super::*;

impl Cluster {
    pub(super) async fn until_page_shows(&self, group: &str, lag: i64) {
        until(&format!("the page shows a lag of {lag}"), || async {
            let body = self.running.http_get("/api/v1/cluster/groups").await.unwrap().1;
            let page: Value = serde_json::from_str(&body).unwrap_or_default();
            page["items"].as_array().into_iter().flatten().any(|row| row["name"] == group && row["lag_messages"] == lag)
        })
        .await;
    }

    /// Returns the sum of the differences that `mqadmin consumerProgress` prints.
    async fn java_diff(&self, group: &str, topic: &str) -> i64 {
        let broker = &self.admin.replica_group("a").await.unwrap().primary;
        let stats = self.admin.group_stats(broker, group, Some(topic)).await.unwrap();
        stats.offset_table.values().map(|offsets| offsets.broker_offset - offsets.consumer_offset).sum()
    }

    /// Returns the number of messages for which a drain of broker `a` waits because of a group.
    async fn remaining_for(&self, group: &str) -> i64 {
        let broker = &self.admin.replica_group("a").await.unwrap().primary;
        let items = self.admin.remaining_on(broker).await.unwrap().items;
        items.iter().filter(|item| item.group.as_deref() == Some(group)).map(|item| item.messages.unwrap()).sum()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_includes_the_brokers_that_a_group_has_not_reached() -> TestResult<()> {
    let cluster = Cluster::start(3).await?;
    let group = Group::new("g", "t", Mode::Pull);
    cluster.set_topic(0, "t", 1, "").await;
    cluster.set_topic(1, "t", 1, "").await;
    cluster.consume(0, &group, 1).await;
    cluster.send(1, "t", 0, 2).await;
    assert_eq!(cluster.lag("g").await, 2);
    cluster.until_page_shows("g", 2).await;
    assert_eq!(cluster.consume(1, &group, 1).await, 2);

    cluster.shell.ok("definitions copy --to c");
    cluster.send(2, "t", 0, 5).await;
    cluster.assert_lag("g", 5).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_in_flight_count_as_lag_everywhere() -> TestResult<()> {
    let cluster = Cluster::start(1).await?;
    let group = Group::new("g", "t", Mode::Pop);
    cluster.set_topic(0, "t", 1, "").await;
    cluster.send(0, "t", 0, 5).await;
    assert_eq!(cluster.pop(0, &group, 0, &[("maxMsgNums", "3")]).await.code, response::SUCCESS);
    until("the offset has passed them", || async { cluster.offset(0, &group, 0, false).await == Some(3) }).await;
    cluster.assert_lag("g", 5).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_of_a_group_with_a_tag_filter_counts_only_its_tags() -> TestResult<()> {
    let cluster = Cluster::start(1).await?;
    cluster.set_topic(0, "t", 1, "").await;
    let [pulling, popping] = [Group::new("pulling", "t", Mode::Pull), Group::new("popping", "t", Mode::Pop)];
    let code_set = [java_hash::string_hash("rare")].into();
    cluster
        .heartbeat_with(0, &pulling, SubscriptionData { sub_string: "rare".into(), code_set, ..Default::default() })
        .await;
    cluster.consume(0, &pulling, 1).await;
    let waiting_pop = cluster.pop(0, &popping, -1, &[("exp", "rare"), ("pollTime", "120000")]);
    let checks = async {
        cluster.until_started(0, &popping, 0).await;
        cluster.send_with(0, "t", 0, 20, Some("TAGS\u{1}common\u{2}")).await;
        for group in ["pulling", "popping"] {
            cluster.assert_lag(group, 0).await;
            cluster.until_metric("rocketmq_consumer_lag_latency_milliseconds", group, 0).await;
        }
        cluster.send_with(0, "t", 0, 3, Some("TAGS\u{1}rare\u{2}")).await;
    };
    let (popped, ()) = tokio::join!(waiting_pop, checks);
    assert_eq!(popped.code, response::SUCCESS);
    cluster.assert_lag("pulling", 3).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lite_group_has_the_lag_of_its_lite_topics_and_not_that_of_their_parent() -> TestResult<()> {
    let cluster = &Cluster::start(1).await?;
    let with_body =
        |code, body: Value| Command { code, body: body.to_string().into_bytes().into(), ..Command::default() };
    cluster.set_topic(0, "chat", 2, "+message.type=LITE").await;
    let config = json!({ "groupName": "g", "attributes": { "+lite.bind.topic": "chat" } });
    cluster.call(0, with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, config), &[]).await;
    cluster.send_with(0, "chat", 0, 3, Some("__LITE_TOPIC\u{1}one\u{2}")).await;
    let reset = |time: &'static str| async move {
        let fields = [("topic", "chat"), ("group", "g"), ("timestamp", time), ("isForce", "true")];
        let response = cluster.request(0, request::INVOKE_BROKER_TO_RESET_OFFSET, &fields).await;
        assert_eq!(response.code, response::SUCCESS, "{response:?}");
    };
    reset("-1").await;
    // The group has never subscribed to this lite topic.
    cluster.send_with(0, "chat", 1, 4, Some("__LITE_TOPIC\u{1}two\u{2}")).await;
    cluster.assert_lag("g", 0).await;
    assert_eq!(cluster.remaining_for("g").await, 0);

    cluster.send_with(0, "chat", 0, 2, Some("__LITE_TOPIC\u{1}one\u{2}")).await;
    cluster.assert_lag("g", 2).await;
    reset("0").await;
    cluster.assert_lag("g", 5).await;
    cluster.until_page_shows("g", 5).await;
    assert_eq!(cluster.java_diff("g", "chat").await, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_waits_for_every_message_that_no_offset_covers() -> TestResult<()> {
    let cluster = Cluster::start(1).await?;
    let group = Group::new("g", "t", Mode::Pull);
    cluster.set_topic(0, "t", 3, "").await;
    cluster.send(0, "t", 1, 1).await;
    cluster.expire_log(0, "t", 3).await;
    cluster.consume(0, &group, 1).await;
    // The group would start at the end of this queue.
    cluster.send(0, "t", 1, 2).await;
    assert_eq!(cluster.lag("g").await, 0);
    assert_eq!(cluster.java_diff("g", "t").await, 0);
    assert_eq!(cluster.remaining_for("g").await, 2);

    // The group cannot read this queue until an operator raises `readQueueNums`.
    cluster.send(0, "t", 2, 4).await;
    cluster.call(0, create_topic_command("t", "", 3), &[("attributes", ""), ("readQueueNums", "2")]).await;
    cluster.assert_lag("g", 0).await;
    assert_eq!(cluster.remaining_for("g").await, 6);
    Ok(())
}

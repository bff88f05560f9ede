//! Contents of the fixture stores, which are checked-in broker stores written by earlier releases. The contents are the
//! same in every store, so a test can verify them regardless of the release that wrote it.

use bytes::Bytes;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::lock::LockResponse;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{OffsetResponse, QueryConsumerOffsetRequest, UpdateConsumerOffsetRequest};
use mqcontainer_protocol::headers::query::QueryMessageRequest;
use mqcontainer_protocol::headers::topic_admin::{CreateTopicRequest, TopicRequest};
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_protocol::json;

use crate::support::requests::command_with_body;
use crate::support::{TestClient, TestResult, send_command, until};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
/// Number of messages in queue 0. They span several commit log files.
const MESSAGES: usize = 60;
/// The group's committed consumer offset.
const CONSUMER_OFFSET: QueueOffset = QueueOffset(41);
/// Number of queues of the topic and of the group's retry topic. It differs from the default of every release.
const QUEUES: i32 = 3;

fn body(index: usize) -> String {
    format!("order {index} {}", "x".repeat(index * 37 % 700))
}

/// Creates the topic and the group, sends the messages and commits a consumer offset.
pub async fn write(client: &TestClient, broker: &str) -> TestResult<()> {
    let mut command = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
    CreateTopicRequest {
        topic: TOPIC,
        default_topic: Some("TBW102"),
        read_queue_nums: QUEUES,
        write_queue_nums: QUEUES,
        perm: 6,
        topic_filter_type: "SINGLE_TAG",
        ..CreateTopicRequest::default()
    }
    .encode(&mut command.ext);
    client.call(broker, command).await?;

    let mut command = Command { code: request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, ..Command::default() };
    let group = SubscriptionGroupConfig {
        group_name: GROUP.to_owned(),
        retry_queue_nums: QUEUES,
        ..SubscriptionGroupConfig::default()
    };
    command.body = Bytes::from(serde_json::to_vec(&group)?).into();
    client.call(broker, command).await?;

    for index in 0..MESSAGES {
        let properties = format!("KEYS\u{1}key-{index}\u{2}TAGS\u{1}paid\u{2}shop\u{1}{index}\u{2}");
        let command = send_command(TOPIC, Some(&properties), Bytes::from(body(index)));
        client.call(broker, command).await?;
    }
    // The stores' settings define delay level 2 as 1,000 days.
    client.call(broker, send_command(TOPIC, Some("DELAY\u{1}2\u{2}"), Bytes::from_static(b"much later"))).await?;

    let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
    UpdateConsumerOffsetRequest {
        consumer_group: GROUP,
        topic: TOPIC,
        queue_id: QueueId(0),
        commit_offset: CONSUMER_OFFSET,
    }
    .encode(&mut command.ext);
    client.call(broker, command).await?;
    Ok(())
}

/// Checks the messages, the topic, the group and the consumer offset.
pub async fn check_all(client: &TestClient, broker: &str) -> TestResult<()> {
    check_messages(client, broker).await?;
    assert!(has_metadata(client, broker).await?, "wrong topic, group or consumer offset at {broker}");
    Ok(())
}

/// Checks that each message is intact at its queue offset, and that a query by key works.
pub async fn check_messages(client: &TestClient, broker: &str) -> TestResult<()> {
    let bodies = client.pull_all(broker, TOPIC, MESSAGES).await?;
    for (index, found) in bodies.iter().take(MESSAGES).enumerate() {
        assert_eq!(*found, body(index), "message {index} at {broker}");
    }
    let mut command = Command { code: request::QUERY_MESSAGE, ..Command::default() };
    QueryMessageRequest {
        topic: TOPIC,
        key: "key-7",
        max_num: 8,
        begin_timestamp: Millis(0),
        end_timestamp: Millis(i64::MAX),
        ..QueryMessageRequest::default()
    }
    .encode(&mut command.ext);
    let found = client.call(broker, command).await?.body.to_bytes();
    assert!(found.windows(8).any(|part| part == b"order 7 "), "message 7 was not found by its key at {broker}");
    Ok(())
}

/// Checks that the message with a delay level is delivered. Its delay is 1,000 days, so the caller must have opened the
/// store with a clock that is further ahead than that.
pub async fn check_delayed(client: &TestClient, broker: &str) -> TestResult<()> {
    assert_eq!(client.pull_all(broker, TOPIC, MESSAGES + 1).await?[MESSAGES..], ["much later"], "at {broker}");
    Ok(())
}

/// Waits until a replica has the topic, the group and the consumer offset.
pub async fn wait_for_metadata(client: &TestClient, broker: &str) {
    until("the replica has the topic, the group and the consumer offset", || async {
        has_metadata(client, broker).await.unwrap_or(false)
    })
    .await;
}

async fn has_metadata(client: &TestClient, broker: &str) -> TestResult<bool> {
    let mut command = Command { code: request::GET_TOPIC_CONFIG, ..Command::default() };
    TopicRequest { topic: TOPIC }.encode(&mut command.ext);
    let topic: TopicConfig = json::from_java(&client.call(broker, command).await?.body.to_bytes())?;
    let mut command = Command { code: request::GET_SUBSCRIPTIONGROUP_CONFIG, ..Command::default() };
    command.ext.set("group", GROUP);
    command.ext.set("existingOnly", true);
    let group: SubscriptionGroupConfig = json::from_java(&client.call(broker, command).await?.body.to_bytes())?;
    let mut command = Command { code: request::QUERY_CONSUMER_OFFSET, ..Command::default() };
    QueryConsumerOffsetRequest {
        consumer_group: GROUP,
        topic: TOPIC,
        queue_id: QueueId(0),
        set_zero_if_not_found: Some(false),
    }
    .encode(&mut command.ext);
    let consumer_offset = OffsetResponse::decode(&client.call(broker, command).await?.ext)?.offset;
    Ok((topic.write_queue_nums, group.retry_queue_nums, consumer_offset) == (QUEUES, QUEUES, CONSUMER_OFFSET))
}

/// Checks that a new message gets the next queue offset.
pub async fn check_next_offset(client: &TestClient, broker: &str) -> TestResult<()> {
    let offset = client.send(broker, TOPIC, "the next one").await?;
    assert_eq!(offset, QueueOffset(i64::try_from(MESSAGES)?), "at {broker}");
    Ok(())
}

/// Returns whether the master of `controlled` grants a consumer the lock of queue 0.
pub async fn try_lock(client: &TestClient, broker: &str, client_id: &str) -> TestResult<bool> {
    let queue = serde_json::json!({ "topic": TOPIC, "brokerName": "controlled", "queueId": 0 });
    let body = serde_json::json!({ "consumerGroup": GROUP, "clientId": client_id, "mqSet": [queue] });
    let response = client.call(broker, command_with_body(request::LOCK_BATCH_MQ, &[], &body)).await?;
    Ok(!json::from_java::<LockResponse>(&response.body.to_bytes())?.locked.is_empty())
}

/// Waits until the NameServer has a master for the broker name `name`, and returns its address.
pub async fn leader(client: &TestClient, namesrv: &str, name: &str) -> TestResult<String> {
    let find_master = async || {
        let masters = client.route(namesrv, "TBW102").await.ok()?;
        masters.into_iter().find(|(broker, _)| broker == name).map(|(_, address)| address)
    };
    until("the group has a leader", || async { find_master().await.is_some() }).await;
    find_master().await.ok_or_else(|| "the leader disappeared from the route".into())
}

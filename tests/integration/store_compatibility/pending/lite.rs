//! Writes and checks the lite topics of the test stores: `read`, which a group has partly consumed, and `unread`, which
//! the group has not consumed at all.

use bytes::Bytes;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lite::{PopLiteRequest, PopLiteResponse};
use mqcontainer_protocol::headers::pop::{AckRequest, ChangeInvisibleRequest};
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::pop::Handle;
use mqcontainer_protocol::record::{BodyCrc, records};
use serde_json::json;

use super::{DAY_MILLIS, create_group};
use crate::support::{TestClient, TestResult, create_topic_command, send_command};

const TOPIC: &str = "chat";
const GROUP: &str = "gateways";

/// The group's entry for the lite topic `read` in the file of consumer offsets.
pub const OFFSET_KEY: &str = "%LMQ%$chat$read@gateways";

async fn send(client: &TestClient, broker: &str, lite_topic: &str, body: &'static str) -> TestResult<()> {
    let properties = format!("__LITE_TOPIC\u{1}{lite_topic}\u{2}");
    client.call(broker, send_command(TOPIC, Some(&properties), body.into())).await.map(drop)
}

/// Subscribes to this lite topic only, and pops from it.
async fn pop(client: &TestClient, broker: &str, lite_topic: &str, max_msg_num: i32) -> TestResult<Command> {
    let subscription = json!({
        "action": "COMPLETE_ADD", "clientId": "gateway", "group": GROUP, "topic": TOPIC, "liteTopicSet": [lite_topic],
    });
    let body = Bytes::from(json!({ "subscriptionSet": [subscription] }).to_string()).into();
    client.call(broker, Command { code: request::LITE_SUBSCRIPTION_CTL, body, ..Command::default() }).await?;
    let mut command = Command { code: request::POP_LITE_MESSAGE, ..Command::default() };
    let header = PopLiteRequest {
        client_id: "gateway",
        consumer_group: GROUP,
        topic: TOPIC,
        max_msg_num,
        invisible_time: DAY_MILLIS,
        poll_time: 30_000,
        ..PopLiteRequest::default()
    };
    header.encode(&mut command.ext);
    client.call(broker, command).await
}

fn bodies(popped: &Command) -> Vec<String> {
    let body = popped.body.to_bytes();
    records(&body, BodyCrc::Check).map(|record| String::from_utf8_lossy(record.unwrap().body).into_owned()).collect()
}

/// Fills the lite topics `read` and `unread`. Pops two messages of `read` and acknowledges the first.
pub async fn write(client: &TestClient, broker: &str, broker_name: &str) -> TestResult<()> {
    client.call(broker, create_topic_command(TOPIC, "LITE", 1)).await?;
    create_group(client, broker, &json!({ "groupName": GROUP, "attributes": { "+lite.bind.topic": TOPIC } })).await?;
    for body in ["first", "second"] {
        send(client, broker, "unread", body).await?;
    }
    for body in ["acknowledged", "in-flight", "not-popped"] {
        send(client, broker, "read", body).await?;
    }
    client.pull_all(broker, TOPIC, 5).await?;
    let popped = pop(client, broker, "read", 2).await?;
    assert_eq!(bodies(&popped), ["acknowledged", "in-flight"]);
    ack(client, broker, broker_name, &popped, QueueOffset(0)).await?;

    // A stopped master saves this delivery. The tests open its store at another address, where the delivery keeps its
    // remaining time whatever the date is, so that time must be short.
    let mut command = Command { code: request::CHANGE_MESSAGE_INVISIBLETIME, ..Command::default() };
    let header = ChangeInvisibleRequest {
        consumer_group: GROUP,
        topic: TOPIC,
        extra_info: &handle(&popped, broker_name)?,
        offset: QueueOffset(1),
        invisible_time: 2_000,
        lite_topic: Some("read"),
        ..ChangeInvisibleRequest::default()
    };
    header.encode(&mut command.ext);
    client.call(broker, command).await.map(drop)
}

fn handle(popped: &Command, broker_name: &str) -> TestResult<String> {
    let header = PopLiteResponse::decode(&popped.ext)?;
    let mut handle = Handle::default();
    (handle.pop_time, handle.invisible_time) = (header.pop_time, header.invisible_time);
    (handle.revive_queue, handle.broker_name) = (header.revive_qid, broker_name);
    Ok(handle.to_string())
}

/// Acknowledges a message of the lite topic `read`.
async fn ack(
    client: &TestClient,
    broker: &str,
    broker_name: &str,
    popped: &Command,
    offset: QueueOffset,
) -> TestResult<()> {
    let mut command = Command { code: request::ACK_MESSAGE, ..Command::default() };
    let header = AckRequest {
        consumer_group: GROUP,
        topic: TOPIC,
        queue_id: QueueId(0),
        extra_info: &handle(popped, broker_name)?,
        offset,
        lite_topic: Some("read"),
    };
    header.encode(&mut command.ext);
    client.call(broker, command).await.map(drop)
}

/// Checks that exactly the unacknowledged messages are delivered once their invisible time has passed.
pub async fn check_delivered(client: &TestClient, broker: &str) -> TestResult<()> {
    // A store that remembers the delivery repeats that batch alone.
    let popped = pop(client, broker, "read", 1).await?;
    assert_eq!(bodies(&popped), ["in-flight"]);
    ack(client, broker, "any", &popped, QueueOffset(1)).await?;
    assert_eq!(bodies(&pop(client, broker, "read", 32).await?), ["not-popped"]);
    assert_eq!(bodies(&pop(client, broker, "unread", 32).await?), ["first", "second"]);
    Ok(())
}

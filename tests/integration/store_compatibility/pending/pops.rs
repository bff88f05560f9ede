//! Popped messages in every state: acknowledged, in flight, waiting for a retry, and not popped yet.
//!
//! `write` creates these messages in a fixture store. The checks run after a later release has opened that store.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::{AckRequest, ChangeInvisibleRequest, PopRequest, PopResponse, init_mode};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::pop::{Handle, Receipts};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, records};
use serde_json::json;
use tokio::time::Instant;

use super::{DAY_MILLIS, HandlesUsed, create_group};
use crate::support::{DEADLINE, Pauses, TestClient, TestResult, create_topic_command, until};

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const ORDERED_TOPIC: &str = "ledger";

/// A consumer of one topic.
struct Consumer<'a> {
    client: &'a TestClient,
    broker: &'a str,
    /// The broker name, which is used only to build receipt handles.
    broker_name: &'a str,
    topic: &'static str,
}

struct PoppedMessage {
    body: String,
    handle: String,
}

impl Consumer<'_> {
    async fn pop(&self, max_msg_nums: usize, invisible_time: i64) -> TestResult<Vec<PoppedMessage>> {
        let mut command = Command { code: request::POP_MESSAGE, ..Command::default() };
        let header = PopRequest {
            consumer_group: GROUP,
            topic: self.topic,
            queue_id: QueueId(-1),
            max_msg_nums: i32::try_from(max_msg_nums)?,
            invisible_time,
            init_mode: init_mode::MIN,
            order: self.topic == ORDERED_TOPIC,
            ..PopRequest::default()
        };
        header.encode(&mut command.ext);
        let response = self.client.call_any_code(self.broker, command).await?;
        if response.code != response::SUCCESS {
            return Ok(Vec::new());
        }
        let receipts = Receipts::read(&PopResponse::decode(&response.ext)?, self.broker_name)?;
        let mut popped = Vec::new();
        for record in records(&response.body.to_bytes(), BodyCrc::Check) {
            let record = record?;
            // A retried message carries its receipt handle in a property. For any other message, the client builds the
            // handle from the response header.
            let handle = record.property(key::POP_CK).map(str::to_owned);
            let handle = handle
                .or_else(|| Some(receipts.handle(record.topic, record.queue_id, record.queue_offset)?.to_string()));
            popped.push(PoppedMessage {
                body: String::from_utf8(record.body.to_vec())?,
                handle: handle.ok_or("no handle")?,
            });
        }
        Ok(popped)
    }

    /// Pops until `count` messages have been received.
    async fn pop_exactly(&self, count: usize, invisible_time: i64) -> TestResult<Vec<PoppedMessage>> {
        let (mut popped, deadline) = (Vec::new(), Instant::now() + DEADLINE);
        let mut pauses = Pauses::start();
        loop {
            popped.extend(self.pop(count - popped.len(), invisible_time).await?);
            if popped.len() >= count {
                return Ok(popped);
            }
            assert!(Instant::now() < deadline, "{} has only {:?} of {count}", self.topic, bodies(&popped));
            pauses.wait().await;
        }
    }

    /// Pops and acknowledges exactly these messages, in any order.
    async fn consume(&self, expected: &[&str]) -> TestResult<()> {
        let mut popped = self.pop_exactly(expected.len(), DAY_MILLIS).await?;
        popped.extend(self.pop(32, DAY_MILLIS).await?);
        let (mut found, mut expected) = (bodies(&popped), expected.to_vec());
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected);
        for message in &popped {
            self.ack(&message.handle).await?;
        }
        Ok(())
    }

    /// Sends a message and pops it; returns its handle.
    async fn send_and_pop(&self, body: &str, invisible_time: i64) -> TestResult<String> {
        self.client.send(self.broker, self.topic, body).await?;
        let mut popped = self.pop_exactly(1, invisible_time).await?;
        assert_eq!(bodies(&popped), [body]);
        Ok(popped.remove(0).handle)
    }

    async fn ack(&self, extra_info: &str) -> TestResult<()> {
        let handle = Handle::parse(extra_info)?;
        let (topic, queue_id, offset) = (&handle.source.topic(self.topic, GROUP), handle.queue, handle.offset);
        let mut command = Command { code: request::ACK_MESSAGE, ..Command::default() };
        AckRequest { consumer_group: GROUP, topic, queue_id, extra_info, offset, lite_topic: None }
            .encode(&mut command.ext);
        self.client.call(self.broker, command).await.map(drop)
    }

    async fn change_invisible_time(&self, extra_info: &str, invisible_time: i64) -> TestResult<()> {
        let handle = Handle::parse(extra_info)?;
        let mut command = Command { code: request::CHANGE_MESSAGE_INVISIBLETIME, ..Command::default() };
        let header = ChangeInvisibleRequest {
            consumer_group: GROUP,
            topic: self.topic,
            queue_id: handle.queue,
            extra_info,
            offset: handle.offset,
            invisible_time,
            ..ChangeInvisibleRequest::default()
        };
        header.encode(&mut command.ext);
        self.client.call(self.broker, command).await.map(drop)
    }
}

fn bodies(popped: &[PoppedMessage]) -> Vec<&str> {
    popped.iter().map(|message| message.body.as_str()).collect()
}

/// Creates popped messages in every state. Returns the receipt handle of the message `in-flight-with-handle`.
pub async fn write(client: &TestClient, broker: &str, broker_name: &str) -> TestResult<String> {
    create_group(client, broker, &json!({ "groupName": GROUP })).await?;
    client.call(broker, create_topic_command(TOPIC, "NORMAL", 1)).await?;
    let consumer = Consumer { client, broker, broker_name, topic: TOPIC };
    // The acknowledged message follows one that is in flight, so the consumer offset cannot advance past it.
    let handle = consumer.send_and_pop("in-flight-with-handle", DAY_MILLIS).await?;
    consumer.ack(&consumer.send_and_pop("acknowledged", DAY_MILLIS).await?).await?;
    consumer.send_and_pop("in-flight", DAY_MILLIS).await?;
    consumer.change_invisible_time(&consumer.send_and_pop("extended", 30_000).await?, DAY_MILLIS).await?;
    consumer.send_and_pop("retry-in-flight", 1).await?;
    let retry = consumer.pop_exactly(1, DAY_MILLIS).await?;
    assert_eq!(bodies(&retry), ["retry-in-flight"]);
    consumer.send_and_pop("retry-waiting", 1).await?;
    let retry_topic = Handle::parse(&retry[0].handle)?.source.topic(TOPIC, GROUP);
    until("the retry topic has both messages", || async {
        client.offset(broker, request::GET_MAX_OFFSET, &retry_topic).await.is_ok_and(|end| end.0 == 2)
    })
    .await;
    client.send(broker, TOPIC, "not-popped").await?;

    client.call(broker, create_topic_command(ORDERED_TOPIC, "NORMAL", 1)).await?;
    let ordered = Consumer { topic: ORDERED_TOPIC, ..consumer };
    ordered.ack(&ordered.send_and_pop("acknowledged", DAY_MILLIS).await?).await?;
    ordered.send_and_pop("in-flight", DAY_MILLIS).await?;
    client.send(broker, ORDERED_TOPIC, "not-popped").await?;
    Ok(handle)
}

/// Checks that no in-flight message is delivered early, and acknowledges one with the receipt handle from `write`.
pub async fn check_waiting_and_ack(client: &TestClient, broker: &str, handle: &str) -> TestResult<()> {
    let consumer = Consumer { client, broker, broker_name: "any", topic: TOPIC };
    consumer.consume(&["retry-waiting", "not-popped"]).await?;
    consumer.ack(handle).await
}

/// Checks that exactly the unacknowledged messages are delivered once their invisible time has passed. `handles_used`
/// says whether `check_waiting_and_ack` has run on the store.
pub async fn check_delivered(client: &TestClient, broker: &str, handles_used: HandlesUsed) -> TestResult<()> {
    let consumer = Consumer { client, broker, broker_name: "any", topic: TOPIC };
    let mut expected = vec!["in-flight", "extended", "retry-in-flight"];
    if handles_used == HandlesUsed::No {
        expected.extend(["in-flight-with-handle", "retry-waiting", "not-popped"]);
    }
    consumer.consume(&expected).await?;

    let ordered = Consumer { topic: ORDERED_TOPIC, ..consumer };
    for expected in ["in-flight", "not-popped"] {
        let popped = ordered.pop_exactly(1, DAY_MILLIS).await?;
        assert_eq!(bodies(&popped), [expected]);
        ordered.ack(&popped[0].handle).await?;
    }
    Ok(())
}

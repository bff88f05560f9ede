//! Journal of acknowledged messages, and the check that the brokers still have them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{MaxOffsetRequest, OffsetResponse};
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, records};
use tokio::sync::watch;

use crate::support::{DEADLINE, TestClient, TestResult, until};

/// A message queue. `broker` is an index into the test's list of broker addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Queue {
    pub broker: usize,
    pub topic: String,
    pub id: i32,
}

/// The message id that the broker returned, and the body that was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckedMessage {
    pub id: String,
    pub body: Vec<u8>,
}

/// All acknowledgements that producers received during a test, across all restarts.
pub struct Journal {
    /// The acknowledged messages, by queue and queue offset.
    entries: Mutex<BTreeMap<Queue, BTreeMap<i64, AckedMessage>>>,
    /// The number of acknowledged messages.
    count: watch::Sender<usize>,
    /// The number of sends that got FLUSH_SLAVE_TIMEOUT.
    unconfirmed: watch::Sender<usize>,
}

impl Default for Journal {
    fn default() -> Self {
        Journal { entries: Mutex::default(), count: watch::channel(0).0, unconfirmed: watch::channel(0).0 }
    }
}

impl Journal {
    /// Records an acknowledgement. Panics if the same queue offset was already acknowledged.
    pub fn record_ack(&self, queue: Queue, offset: QueueOffset, message: AckedMessage) {
        let mut entries = self.entries.lock().unwrap();
        let earlier = entries.entry(queue.clone()).or_default().insert(offset.0, message.clone());
        assert_eq!(earlier, None, "{queue:?} {offset}: acknowledged twice, now as {message:?}");
        self.count.send_modify(|count| *count += 1);
    }

    /// Counts a FLUSH_SLAVE_TIMEOUT response. The master stored the messages, but they are not guaranteed to survive.
    pub fn record_unconfirmed(&self) {
        self.unconfirmed.send_modify(|count| *count += 1);
    }

    /// Returns the number of acknowledged messages.
    pub fn count(&self) -> usize {
        *self.count.borrow()
    }

    /// Returns the number of requests that received FLUSH_SLAVE_TIMEOUT.
    pub fn unconfirmed(&self) -> usize {
        *self.unconfirmed.borrow()
    }

    /// Returns the bodies of all acknowledged messages in all queues.
    pub fn bodies(&self) -> Vec<Vec<u8>> {
        let entries = self.entries.lock().unwrap();
        entries.values().flat_map(BTreeMap::values).map(|message| message.body.clone()).collect()
    }

    /// Waits until a total of `count` messages have been acknowledged.
    pub async fn wait_for(&self, count: usize) {
        wait_for_count(&self.count, count, "acknowledged").await;
    }

    /// Waits until a total of `count` requests have received FLUSH_SLAVE_TIMEOUT.
    pub async fn wait_for_unconfirmed(&self, count: usize) {
        wait_for_count(&self.unconfirmed, count, "FLUSH_SLAVE_TIMEOUT responses").await;
    }

    /// Asserts that the given brokers have every acknowledged message and no duplicates. Returns the number of
    /// acknowledged messages.
    pub async fn check(&self, brokers: &[String]) -> TestResult<usize> {
        let entries = self.entries.lock().unwrap().clone();
        let client = TestClient::new();
        let mut seen = BTreeSet::new();
        for (queue, expected) in &entries {
            let broker = &brokers[queue.broker];
            let stored = read_all(&client, broker, queue, expected).await?;
            for (offset, message) in expected {
                assert_eq!(
                    stored.get(offset),
                    Some(message),
                    "{queue:?} {offset}: the acknowledged message is missing or different"
                );
            }
            for (offset, message) in stored {
                assert!(seen.insert((queue.broker, message.body)), "{queue:?} {offset}: stored twice");
            }
        }
        Ok(entries.values().map(BTreeMap::len).sum())
    }
}

async fn wait_for_count(counter: &watch::Sender<usize>, wanted: usize, description: &str) {
    let mut counts = counter.subscribe();
    let reached = tokio::time::timeout(DEADLINE, counts.wait_for(|current| *current >= wanted)).await;
    assert!(reached.is_ok(), "{description}: only {} of {wanted} before the deadline", *counter.borrow());
}

/// Reads all messages of a queue. Panics if there is a gap in the queue offsets.
async fn read_all(
    client: &TestClient,
    broker: &str,
    queue: &Queue,
    expected: &BTreeMap<i64, AckedMessage>,
) -> TestResult<BTreeMap<i64, AckedMessage>> {
    let wanted = expected.keys().next_back().map_or(0, |last| last + 1);
    // Consume queues are built from the commit log asynchronously, so they may lag just after startup.
    until(&format!("{queue:?} has its {wanted} messages"), || async {
        max_offset(client, broker, queue).await.is_ok_and(|max| max >= wanted)
    })
    .await;
    let max = max_offset(client, broker, queue).await?;
    let mut stored = BTreeMap::new();
    while (stored.len() as i64) < max {
        let response = client.call_any_code(broker, pull_command(queue, stored.len() as i64)).await?;
        assert_eq!(response.code, response::SUCCESS, "{queue:?} at {}: {:?}", stored.len(), response.remark);
        let body = response.body.to_bytes();
        for record in records(&body, BodyCrc::Check) {
            let record = record?;
            assert_eq!(record.queue_offset.0, stored.len() as i64, "{queue:?}: gap in the queue offsets");
            assert_eq!((record.topic, record.queue_id.0), (queue.topic.as_str(), queue.id));
            let message = AckedMessage { id: record.message_id(), body: record.body.to_vec() };
            stored.insert(record.queue_offset.0, message);
        }
    }
    Ok(stored)
}

async fn max_offset(client: &TestClient, broker: &str, queue: &Queue) -> TestResult<i64> {
    let mut command = Command { code: request::GET_MAX_OFFSET, ..Command::default() };
    MaxOffsetRequest { topic: &queue.topic, queue_id: QueueId(queue.id), committed: true }.encode(&mut command.ext);
    let response = client.call(broker, command).await?;
    Ok(OffsetResponse::decode(&response.ext)?.offset.0)
}

fn pull_command(queue: &Queue, from: i64) -> Command {
    // This flag says that the request carries its own subscription.
    const SUBSCRIPTION: i32 = 4;
    let mut command = Command { code: request::PULL_MESSAGE, ..Command::default() };
    PullRequest {
        consumer_group: "crash",
        topic: &queue.topic,
        queue_id: QueueId(queue.id),
        queue_offset: QueueOffset(from),
        max_msg_nums: 32,
        sys_flag: SUBSCRIPTION,
        subscription: Some("*"),
        expression_type: Some("TAG"),
        ..PullRequest::default()
    }
    .encode(&mut command.ext);
    command
}

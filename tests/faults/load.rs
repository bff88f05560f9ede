//! Load generator whose producers record every acknowledgement in a journal.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mqcontainer_protocol::batch::{self, BatchMessage};
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::headers::topic_admin::{CreateTopicRequest, TopicRequest};
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_protocol::json;
use tokio::task::JoinHandle;

use crate::journal::{AckedMessage, Journal, Queue};
use crate::support::rng::SeededRng;
use crate::support::{TestClient, TestResult};

/// Number of concurrent producers. Each has its own connection to one of the brokers.
const PRODUCERS: u64 = 6;
pub const TOPICS: usize = 3;
pub const QUEUES: usize = 4;

/// A set of running producers.
pub struct Load {
    producers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts producers that keep sending until the brokers at these addresses are killed.
    pub fn start(brokers: &[String], journal: &Arc<Journal>, seed: u64) -> Load {
        let producer = |index: u64| {
            let broker = (index % brokers.len() as u64) as usize;
            let (address, journal) = (brokers[broker].clone(), Arc::clone(journal));
            let producer = Producer { broker, address, journal, name: format!("{seed:x}-{index}"), sent: 0 };
            tokio::spawn(producer.run(SeededRng::new(seed ^ index)))
        };
        Load { producers: (0..PRODUCERS).map(producer).collect() }
    }

    /// Waits for the producers to finish, so the brokers must already be dead. Sends without a response are not
    /// recorded.
    pub async fn join(self) {
        for producer in self.producers {
            producer.await.unwrap();
        }
    }
}

struct Producer {
    /// The broker's index in the test's list of addresses.
    broker: usize,
    address: String,
    journal: Arc<Journal>,
    /// A prefix that, together with the count `sent`, makes each body unique.
    name: String,
    sent: usize,
}

impl Producer {
    async fn run(mut self, mut rng: SeededRng) {
        let client = TestClient::new();
        loop {
            let queue = Queue { broker: self.broker, topic: topic(rng.index(TOPICS)), id: rng.index(QUEUES) as i32 };
            let count = if rng.within(0..=3) == 0 { rng.within(2..=6) } else { 1 };
            let bodies: Vec<Vec<u8>> = (0..count).map(|_| self.next_body(&mut rng)).collect();
            // Any transport error means that the broker process was killed.
            let Ok(response) = client.call_any_code(&self.address, send_command(&queue, &bodies)).await else { return };
            if response.code == response::FLUSH_SLAVE_TIMEOUT {
                self.journal.record_unconfirmed();
                continue;
            }
            assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
            let send_result = SendResponse::decode(&response.ext).unwrap();
            let ids: Vec<&str> = send_result.msg_id.split(',').collect();
            assert_eq!(ids.len(), bodies.len());
            for (index, (id, body)) in ids.iter().zip(bodies).enumerate() {
                let message = AckedMessage { id: (*id).to_owned(), body };
                self.journal.record_ack(queue.clone(), send_result.queue_offset + index as i64, message);
            }
        }
    }

    /// Returns a unique body. Most are up to about 300 bytes long, and one in ten is 4 to 40 KB.
    fn next_body(&mut self, rng: &mut SeededRng) -> Vec<u8> {
        self.sent += 1;
        let mut body = format!("{}-{}-", self.name, self.sent).into_bytes();
        let padding = if rng.within(0..=9) == 0 { rng.within(4_000..=40_000) } else { rng.within(0..=300) };
        body.resize(body.len() + padding, rng.next() as u8);
        body
    }
}

/// Returns the name of the load's topic with the given index.
pub fn topic(index: usize) -> String {
    format!("crash-{index}")
}

fn send_command(queue: &Queue, bodies: &[Vec<u8>]) -> Command {
    let batch = bodies.len() > 1;
    let code = if batch { request::SEND_BATCH_MESSAGE } else { request::SEND_MESSAGE_V2 };
    let mut command = Command { code, ..Command::default() };
    send_header(&queue.topic, queue.id, None, batch).encode_v2(&mut command.ext);
    command.body = if batch {
        let mut encoded = BytesMut::new();
        for body in bodies {
            batch::encode(&BatchMessage { flag: 0, body, properties: b"" }, &mut encoded).unwrap();
        }
        encoded.freeze().into()
    } else {
        Bytes::copy_from_slice(&bodies[0]).into()
    };
    command
}

fn send_header<'a>(topic: &'a str, queue: i32, properties: Option<&'a str>, batch: bool) -> SendRequest<'a> {
    SendRequest {
        producer_group: "crash",
        topic,
        default_topic: "TBW102",
        default_topic_queue_nums: QUEUES as i32,
        queue_id: QueueId(queue),
        born_timestamp: Millis(1),
        properties,
        batch,
        ..SendRequest::default()
    }
}

/// Creates a topic as mqadmin does.
pub async fn create_topic(client: &TestClient, broker: &str, topic: &str, queues: i32) -> TestResult<()> {
    let mut command = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
    CreateTopicRequest {
        topic,
        default_topic: Some("TBW102"),
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm: 6,
        topic_filter_type: "SINGLE_TAG",
        ..CreateTopicRequest::default()
    }
    .encode(&mut command.ext);
    client.call(broker, command).await?;
    Ok(())
}

/// Returns the number of write queues of a topic.
pub async fn queue_count(client: &TestClient, broker: &str, topic: &str) -> TestResult<i32> {
    let mut command = Command { code: request::GET_TOPIC_CONFIG, ..Command::default() };
    TopicRequest { topic }.encode(&mut command.ext);
    let response = client.call(broker, command).await?;
    let config: TopicConfig = json::from_java(&response.body.to_bytes())?;
    Ok(config.write_queue_nums)
}

/// Sends a message with delay level 1 to queue 0.
pub async fn send_delayed(client: &TestClient, broker: &str, topic: &str, body: &str) -> TestResult<()> {
    let mut command = Command { code: request::SEND_MESSAGE_V2, ..Command::default() };
    send_header(topic, 0, Some("DELAY\u{1}1\u{2}"), false).encode_v2(&mut command.ext);
    command.body = Bytes::copy_from_slice(body.as_bytes()).into();
    client.call(broker, command).await?;
    Ok(())
}

//! A consumer of queue 0 on one broker, which sends the same requests as RocketMQ's Java client, but only when the test
//! calls the corresponding method.

use std::sync::Arc;

use mqcontainer_env::Tasks;
use mqcontainer_protocol::body::heartbeat::{ConsumerData, HeartbeatData, SubscriptionData};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::json;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_remoting::{Client, Connection, Limits, Request, Service, Transport};

use super::{DEADLINE, clock, pull_command};

pub struct Consumer {
    client: Client,
    broker: String,
    group: &'static str,
}

/// A message that the consumer has received. `retries` is its `reconsumeTimes`.
#[derive(Debug)]
pub struct Received {
    pub body: String,
    pub retries: i32,
    topic: String,
    commit_log_offset: i64,
}

/// Responds to every request from the broker with the consumer's running info, which says that it holds queue 0 of
/// topic `t` on broker `a`. The body has an object as a map key, as the Java client writes it.
struct RunningInfoResponder;

impl Service for RunningInfoResponder {
    fn request(&self, request: Request) {
        let body = r#"{"mqTable":{{"brokerName":"a","queueId":0,"topic":"t"}:{"cachedMsgCount":0}},"properties":{}}"#;
        request.reply.respond(Command { body: body.as_bytes().to_vec().into(), ..Command::default() });
    }

    fn closed(&self, _connection: &Connection) {}
}

impl Consumer {
    pub fn new(broker: &str, group: &'static str) -> Consumer {
        let (transport, clock) = (Transport::new(Limits::default()), clock::current());
        let client =
            Client::new(&"consumer".into(), &transport, clock, &Tasks::new(), Some(Arc::new(RunningInfoResponder)));
        Consumer { client, broker: broker.to_owned(), group }
    }

    async fn call(&self, mut command: Command, fields: &[(&str, &str)]) -> Vec<Received> {
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        let response = self.client.call(&self.broker, command, DEADLINE).await.unwrap();
        let is_empty = matches!(response.code, response::PULL_NOT_FOUND | response::POLLING_TIMEOUT);
        assert!(response.code == response::SUCCESS || is_empty, "{response:?}");
        let body = response.body.to_bytes();
        let received = records(&body, BodyCrc::Check).map(Result::unwrap).map(|record| Received {
            body: String::from_utf8_lossy(record.body).into_owned(),
            retries: record.reconsume_times,
            topic: record.topic.to_owned(),
            commit_log_offset: record.physical_offset.0,
        });
        received.collect()
    }

    async fn request(&self, code: i32, fields: &[(&str, &str)]) -> Vec<Received> {
        self.call(Command { code, ..Command::default() }, fields).await
    }

    /// Sends a heartbeat that subscribes the group to all messages of `topics`.
    pub async fn subscribe(&self, client_id: &str, topics: &[&str]) {
        let subscription =
            |topic: &&str| SubscriptionData { topic: topic.to_string(), sub_string: "*".into(), ..Default::default() };
        let subscription_data_set = topics.iter().map(subscription).collect();
        self.heartbeat(client_id, ConsumerData { subscription_data_set, ..Default::default() }).await;
    }

    /// Sends a heartbeat that registers the group with these settings.
    pub async fn heartbeat(&self, client_id: &str, data: ConsumerData) {
        let data = ConsumerData { group_name: self.group.into(), ..data };
        let heartbeat =
            HeartbeatData { client_id: client_id.into(), consumer_data_set: vec![data], ..Default::default() };
        self.call(
            Command { code: request::HEART_BEAT, body: json::to_java(&heartbeat).into(), ..Command::default() },
            &[],
        )
        .await;
    }

    pub async fn commit(&self, topic: &str, offset: i64) {
        let fields =
            [("consumerGroup", self.group), ("topic", topic), ("queueId", "0"), ("commitOffset", &offset.to_string())];
        self.request(request::UPDATE_CONSUMER_OFFSET, &fields).await;
    }

    /// Pulls up to 32 messages, always starting at offset 0.
    pub async fn pull(&self, topic: &str) -> Vec<Received> {
        self.call(pull_command(topic, QueueOffset(0)), &[("consumerGroup", self.group)]).await
    }

    /// Waits for up to `count` messages, and hides them for `invisible_millis`.
    pub async fn pop(&self, topic: &str, count: usize, invisible_millis: u32) -> Vec<Received> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis().to_string();
        let (count, invisible) = (count.to_string(), invisible_millis.to_string());
        let target = [("consumerGroup", self.group), ("topic", topic), ("queueId", "-1"), ("initMode", "0")];
        let limits =
            [("maxMsgNums", &*count), ("invisibleTime", &invisible), ("pollTime", "30000"), ("bornTime", &now)];
        self.request(request::POP_MESSAGE, &[target, limits].concat()).await
    }

    /// Moves a message to the group's dead letter topic.
    pub async fn send_to_dead_letter_queue(&self, message: &Received) {
        self.send_back(message, -1).await;
    }

    /// Asks for a retry after a delay level.
    pub async fn send_back(&self, message: &Received, delay_level: i32) {
        let fields = [
            ("group", self.group),
            ("offset", &message.commit_log_offset.to_string()),
            ("delayLevel", &delay_level.to_string()),
            ("originTopic", &message.topic),
        ];
        self.request(request::CONSUMER_SEND_MSG_BACK, &fields).await;
    }

    /// Locks queue 0, as an ordered consumer does.
    pub async fn lock(&self, topic: &str) {
        let queue = serde_json::json!({ "brokerName": "a", "queueId": 0, "topic": topic });
        let body = serde_json::json!({ "consumerGroup": self.group, "clientId": "c", "mqSet": [queue] });
        let lock =
            Command { code: request::LOCK_BATCH_MQ, body: body.to_string().into_bytes().into(), ..Command::default() };
        assert_eq!(self.client.call(&self.broker, lock, DEADLINE).await.unwrap().code, response::SUCCESS);
    }
}

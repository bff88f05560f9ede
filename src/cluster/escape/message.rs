//! Conversion of a message that the escape bridge forwards to another master into an ordinary producer send request.

use bytes::Bytes;
use mqcontainer_admin::MESSAGE_TYPE;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::headers::topic_admin::CreateTopicRequest;
use mqcontainer_protocol::ids::{BrokerIdentity, Millis, QueueId};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::retention::{RESERVE_TIME, RETENTION_BYTES, RETENTION_MILLIS};
use mqcontainer_protocol::{sys_flag, topic_name};
use mqcontainer_store::NewMessage;

/// A message ready to be sent to any master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EscapeMessage {
    /// The topic to which the message is sent.
    pub topic: String,
    /// The queue id on the originating broker.
    pub queue: QueueId,
    /// The requests that can create the topic with its attributes, the most complete one first.
    pub topic_creations: Vec<Command>,
    /// Whether the topic has a message type other than NORMAL, so that a send must not create it.
    pub needs_type: bool,
    producer_group: String,
    write_queue_count: i32,
    sys_flag: i32,
    born_timestamp: Millis,
    flag: i32,
    properties: String,
    /// Whether the message was bound for a dead letter topic. If so, `topic` is the group's retry topic.
    is_dead_letter: bool,
    reconsume_times: i32,
    body: Bytes,
}

impl EscapeMessage {
    /// Converts a message that the broker would have stored; `write_queue_count` is the topic's queue count on that
    /// broker.
    ///
    /// The schedule topic, in which delayed messages wait, accepts no sends. A message that was bound for that topic is
    /// therefore sent to its real topic and keeps its delay level. Any other message is already due, so its delay
    /// properties are removed.
    ///
    /// A dead letter goes to its group's retry topic with the retry limit exceeded, so that the master creates the dead
    /// letter topic by its own rules.
    pub fn new(message: &NewMessage, identity: &BrokerIdentity, write_queue_count: i32) -> EscapeMessage {
        let mut properties = String::from_utf8_lossy(&message.properties).into_owned();
        let (mut topic, mut queue) = (message.topic.to_string(), message.queue);
        if topic == topic_name::SCHEDULE {
            topic = properties::get(&properties, key::REAL_TOPIC).map_or(topic, str::to_owned);
            queue =
                properties::get(&properties, key::REAL_QUEUE_ID).and_then(|id| id.parse().ok()).map_or(queue, QueueId);
        } else {
            key::DELAYS.iter().for_each(|name| properties::remove(&mut properties, name));
        }
        let retry_topic = topic.strip_prefix(topic_name::DLQ_PREFIX).map(topic_name::retry_topic);
        let is_dead_letter = retry_topic.is_some();
        topic = retry_topic.unwrap_or(topic);
        // This broker treats the message as delivered once the other master responds, so it must be safely stored by
        // then. A Java master would not wait for that with `WAIT=false`.
        properties::remove(&mut properties, key::WAIT_STORE_MSG_OK);
        let default_producer_group = || format!("InnerProducerGroup_{}_{}", identity.name, identity.id);
        let producer_group =
            properties::get(&properties, key::PRODUCER_GROUP).map_or_else(default_producer_group, str::to_owned);
        EscapeMessage {
            topic,
            queue,
            topic_creations: Vec::new(),
            needs_type: false,
            producer_group,
            write_queue_count,
            // Clear the IPv6 flags. They describe the host fields of the stored record, and the new record has other
            // hosts.
            sys_flag: message.sys_flag & !(sys_flag::BORN_HOST_V6 | sys_flag::STORE_HOST_V6),
            born_timestamp: message.born,
            flag: message.flag,
            properties,
            is_dead_letter,
            reconsume_times: message.reconsume_times,
            body: message.body.clone(),
        }
    }

    /// Makes a copy of the topic on another master get the message type and retention in `config`. A send would create
    /// a NORMAL topic, and a Proxy that reads the type there would refuse the topic's producers.
    pub fn with_attributes_of(self, config: Option<&TopicConfig>) -> EscapeMessage {
        let Some(config) = config.filter(|config| config.topic_name == self.topic) else { return self };
        let change = |name: &str| config.attributes.get(name).map(|value| format!("+{name}={value}"));
        let needs_type = config.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind != "NORMAL");
        let kind = change(MESSAGE_TYPE).filter(|_| needs_type);
        let mut changes =
            Vec::from_iter([RETENTION_MILLIS, RETENTION_BYTES, RESERVE_TIME].into_iter().filter_map(change));
        let mut topic_creations = Vec::new();
        if !changes.is_empty() {
            changes.extend(kind.clone());
            topic_creations.push(self.topic_creation(config, &changes.join(",")));
        }
        // A Java master refuses the attributes that it does not know.
        topic_creations.extend(kind.map(|kind| self.topic_creation(config, &kind)));
        EscapeMessage { topic_creations, needs_type, ..self }
    }

    fn topic_creation(&self, config: &TopicConfig, attributes: &str) -> Command {
        let mut creation = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
        let queues = config.write_queue_nums.max(1);
        CreateTopicRequest {
            topic: &self.topic,
            default_topic: Some(topic_name::AUTO_CREATE),
            read_queue_nums: queues,
            write_queue_nums: queues,
            perm: sys_flag::perm::READ | sys_flag::perm::WRITE,
            topic_filter_type: "SINGLE_TAG",
            attributes: Some(attributes),
            ..CreateTopicRequest::default()
        }
        .encode(&mut creation.ext);
        creation
    }

    /// Builds the SEND_MESSAGE_V2 (310) request; a negative `queue` lets the master choose.
    pub fn command(&self, queue: QueueId) -> Command {
        // A topic that is its own template cannot be created automatically.
        let template = if self.topic_creations.is_empty() { topic_name::AUTO_CREATE } else { self.topic.as_str() };
        self.command_with_template(queue, template)
    }

    /// Like `command`, with the topic from which the master creates a missing one.
    pub fn command_with_template(&self, queue: QueueId, template: &str) -> Command {
        let mut command =
            Command { code: request::SEND_MESSAGE_V2, body: self.body.clone().into(), ..Command::default() };
        // The retry limit was already checked at send-back, using the consumer's limit. Pass a limit explicitly,
        // because the master would otherwise use the group's configured limit, which may be lower and would turn a
        // retry message into a dead letter. For a dead letter, pass a limit below its reconsume count, so that the
        // master treats it as a dead letter again.
        let retry_limit = self.reconsume_times.saturating_sub(i32::from(self.is_dead_letter));
        let max_reconsume_times = topic_name::is_retry(&self.topic).then_some(retry_limit);
        let header = SendRequest {
            producer_group: &self.producer_group,
            topic: &self.topic,
            default_topic: template,
            default_topic_queue_nums: self.write_queue_count,
            queue_id: queue,
            sys_flag: self.sys_flag,
            born_timestamp: self.born_timestamp,
            flag: self.flag,
            properties: Some(&self.properties),
            reconsume_times: Some(self.reconsume_times),
            unit_mode: false,
            max_reconsume_times,
            batch: false,
            broker_name: None,
        };
        header.encode_v2(&mut command.ext);
        command
    }
}

//! Topic changes for the timer and transaction simulations.
//!
//! With odd seeds, an operator occasionally deletes the topic or changes its queue count. The next send recreates a
//! deleted topic.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::topic_name::DLEDGER_TABLES;

use super::World;
use super::metadata::create_topic;

/// Queue count of a topic that a send creates, and the maximum that the operator sets.
const QUEUES_MAX: u64 = 4;

/// State of the topic according to the committed log.
#[derive(Default)]
pub struct TopicChanges {
    pub is_enabled: bool,
    /// The topic's read queue count, or 0 if the topic does not exist.
    queues: i64,
}

impl TopicChanges {
    pub fn from_seed(seed: u64) -> TopicChanges {
        TopicChanges { is_enabled: seed % 2 == 1, queues: 0 }
    }

    /// Processes the next record of the committed log and returns whether it deletes `topic`.
    pub fn observe_record(&mut self, topic: &str, record: &RecordView<'_>) -> Result<bool, String> {
        if record.topic == topic && i64::from(record.queue_id.0) >= self.queues {
            return Err(format!("the message at {} is in a queue that {topic} does not have", record.physical_offset));
        }
        // A DLedger group logs its topic and consumer group changes as JSON records in this system topic.
        if record.topic != DLEDGER_TABLES {
            return Ok(false);
        }
        let change: serde_json::Value = serde_json::from_slice(record.body).map_err(|error| error.to_string())?;
        if change["table"] != "TOPIC" || change["name"] != topic {
            return Ok(false);
        }
        self.queues = change["topicConfig"]["readQueueNums"].as_i64().unwrap_or(0);
        Ok(self.queues == 0)
    }
}

impl World {
    /// Occasionally asks `leader` to delete or resize `topic`. Returns the topic, queue ID and default queue count for
    /// the next send.
    pub(super) fn maybe_change_topic(&mut self, leader: usize, topic: &'static str) -> (&'static str, QueueId, u64) {
        match self.load_rng.below(100) {
            0 => {
                let mut delete = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
                delete.ext.set("topic", topic);
                self.submit(leader, delete);
            }
            1..6 => {
                let queues = 1 + self.load_rng.below(QUEUES_MAX);
                self.submit(leader, create_topic(topic, queues.cast_signed()));
            }
            _ => {}
        }
        (topic, QueueId(i32::try_from(self.load_rng.below(QUEUES_MAX)).unwrap()), QUEUES_MAX)
    }
}

//! In the odd seeds of the timer and transaction worlds, an operator deletes their topic and changes its number of queues. The next send re-creates it.

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueId;
use mqcontainer::protocol::record::RecordView;
use mqcontainer::protocol::topic_name::DLEDGER_TABLES;

use super::World;
use super::clients::Asked;
use super::settings::create_topic;

/// Queues of a topic that a send creates.
const QUEUES_MAX: u64 = 4;

/// What the agreed log says of the topic.
#[derive(Default)]
pub struct TopicChanges {
    pub are_on: bool,
    queues: i64,
}

impl TopicChanges {
    pub fn of_seed(seed: u64) -> TopicChanges {
        TopicChanges { are_on: seed % 2 == 1, queues: 0 }
    }

    /// Looks at the next record of the agreed log, and returns whether it deletes `topic`.
    pub fn see(&mut self, topic: &str, record: &RecordView<'_>) -> Result<bool, String> {
        if record.topic == topic && i64::from(record.queue_id.0) >= self.queues {
            return Err(format!("the message at {} is in a queue that {topic} has not", record.physical_offset));
        }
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
    /// Now and then has `leader` change `topic`. Returns where the next message goes.
    pub(super) fn change_topic(
        &mut self,
        leader: usize,
        topic: &'static str,
        asked: Asked,
    ) -> (&'static str, QueueId, u64) {
        match self.chance.below(100) {
            0 => {
                let mut delete = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
                delete.ext.set("topic", topic);
                self.ask(leader, delete, asked);
            }
            1..6 => {
                let queues = 1 + self.chance.below(QUEUES_MAX);
                self.ask(leader, create_topic(topic, queues.cast_signed()), asked);
            }
            _ => {}
        }
        (topic, QueueId(i32::try_from(self.chance.below(QUEUES_MAX)).unwrap()), QUEUES_MAX)
    }
}

//! The store read for QUERY_CONSUME_QUEUE (321).

use mqcontainer_protocol::body::consume_queue::{ConsumeQueueData, ConsumeQueueUnits};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_store::{ReadError, ReadMode, View};

use crate::basics::request::ok_json;

/// A range of consume queue entries to read, and the response body to which they are added.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumeQueueQuery {
    pub(crate) topic: String,
    pub(crate) queue: QueueId,
    pub(crate) first_offset: QueueOffset,
    pub(crate) count: i64,
    pub(crate) body: ConsumeQueueUnits,
}

impl ConsumeQueueQuery {
    /// Reads the entries and builds the response.
    pub(crate) fn run(&self, view: &View, read_mode: ReadMode) -> Result<Command, ReadError> {
        let mut body = self.body.clone();
        for index in 0..self.count {
            let Some(entry) = view.queue_entry(&self.topic, self.queue, self.first_offset + index, read_mode)? else {
                break;
            };
            body.queue_data.push(ConsumeQueueData {
                physic_offset: entry.physical_offset.0,
                physic_size: entry.size,
                tags_code: entry.tags_code,
            });
        }
        Ok(ok_json(&body))
    }
}

//! The store read that finds the offsets at which a group starts in a topic.

use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_store::{ReadError, ReadMode, View};

use super::TopicGroup;
use crate::basics::scan::Scan;

/// A search for the first message that each queue has stored since `time`.
#[derive(Debug)]
pub(crate) struct StartLookup {
    pub(crate) pair: TopicGroup,
    pub(crate) queues: Vec<QueueId>,
    pub(crate) time: Millis,
}

/// The offsets at which a group starts in a topic.
#[derive(Debug)]
pub struct StartFound {
    pub(crate) pair: TopicGroup,
    pub(crate) offsets: Result<Vec<(QueueId, QueueOffset)>, String>,
}

impl<E: From<StartFound>> Scan<E> for StartLookup {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let mut offsets = Vec::with_capacity(self.queues.len());
        for &queue in &self.queues {
            offsets.push((queue, view.offset_by_time(&self.pair.topic, queue, self.time, Boundary::Lower, read_mode)?));
        }
        Ok(E::from(StartFound { pair: self.pair.clone(), offsets: Ok(offsets) }))
    }

    fn failure_event(&self, reason: String) -> E {
        E::from(StartFound { pair: self.pair.clone(), offsets: Err(reason) })
    }
}

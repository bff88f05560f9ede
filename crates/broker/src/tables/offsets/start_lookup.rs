//! The store reads that find the offsets at which a group starts in a topic, or a consumer in a queue.

use std::sync::Arc;

use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_store::{ReadError, ReadMode, View};

use super::TopicGroup;
use crate::basics::request::RequestId;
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

/// A search for the first message that a queue has stored since `time`, for a waiting pull.
#[derive(Debug)]
pub(crate) struct PullStartLookup {
    pub(crate) request_id: RequestId,
    pub(crate) topic: Arc<str>,
    pub(crate) queue: QueueId,
    pub(crate) time: Millis,
}

/// The offset at which the consumer of a waiting pull starts.
#[derive(Debug)]
pub struct PullStartFound {
    pub(crate) request_id: RequestId,
    pub(crate) offset: Result<QueueOffset, String>,
}

impl<E: From<PullStartFound>> Scan<E> for PullStartLookup {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let offset = view.offset_by_time(&self.topic, self.queue, self.time, Boundary::Lower, read_mode)?;
        Ok(E::from(PullStartFound { request_id: self.request_id, offset: Ok(offset) }))
    }

    fn failure_event(&self, reason: String) -> E {
        E::from(PullStartFound { request_id: self.request_id, offset: Err(reason) })
    }
}

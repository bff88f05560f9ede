//! The store read that finds the queue offsets for the target time of an offset reset.

use std::sync::Arc;

use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_store::{ReadError, ReadMode, View};

use crate::basics::request::RequestId;
use crate::basics::scan::Scan;

/// A store lookup of the queue offsets that correspond to the timestamp of an offset reset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResetLookup {
    /// The request that waits for the result.
    pub request_id: RequestId,
    /// The group whose offsets will be reset.
    pub group: Arc<str>,
    /// The topic.
    pub topic: Arc<str>,
    /// The queues.
    pub queues: Vec<QueueId>,
    /// The store time to reset to; `None` means the end of each queue.
    pub time: Option<Millis>,
}

/// The result of a [`ResetLookup`].
#[derive(Debug)]
pub struct OffsetsFound {
    /// The offset reset that needs the offsets.
    pub lookup: Box<ResetLookup>,
    /// The offset of each queue.
    pub offsets: Result<Vec<(QueueId, QueueOffset)>, String>,
}

impl<E: From<OffsetsFound>> Scan<E> for ResetLookup {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        let offset = |queue| match self.time {
            Some(time) => view.offset_by_time(&self.topic, queue, time, Boundary::Lower, read_mode),
            None => Ok(view.queue_range(&self.topic, queue).max),
        };
        let offsets =
            self.queues.iter().map(|queue| Ok((*queue, offset(*queue)?))).collect::<Result<_, ReadError>>()?;
        Ok(E::from(OffsetsFound { lookup: Box::new(self.clone()), offsets: Ok(offsets) }))
    }

    fn failure_event(&self, reason: String) -> E {
        E::from(OffsetsFound { lookup: Box::new(self.clone()), offsets: Err(reason) })
    }
}

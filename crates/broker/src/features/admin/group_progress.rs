//! The store read that computes a group's lag in each queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::progress::{self, ALL_LITE_TOPICS, ComputedLag, QueueProgress, WITH_LAG_FIELD};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_protocol::lite;
use mqcontainer_store::{LMQ_QUEUE_ID, ReadError, ReadMode, View};

use crate::basics::request::ok_json;
use crate::tables::offsets::progress::{GroupProgress, Lag, Tracking};
use crate::tables::offsets::start::Start;
use crate::tables::offsets::{ConsumerOffsets, InFlight, TopicGroup};

/// A response whose queues still have to be read from the store.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupProgressQuery {
    pub(crate) body: progress::GroupProgress,
    pub(crate) topics: Vec<GroupProgress>,
    pub(crate) lite_topics: Option<LiteTopics>,
    pub(crate) broker_name: String,
    pub(crate) now: Millis,
}

/// A group's state in the lite topics of some parents. They can be too many to list in the broker's turn.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LiteTopics {
    pub(crate) parents: Vec<TopicGroup>,
    pub(crate) offsets: Arc<ConsumerOffsets>,
    pub(crate) in_flight: BTreeMap<Arc<str>, BTreeMap<QueueId, InFlight>>,
}

impl GroupProgressQuery {
    /// Returns the number of queues that the query reads at most.
    pub(super) fn queue_count(&self) -> usize {
        let lite_topics = self.lite_topics.as_ref().map_or(0, |lite| lite.offsets.topic_group_count());
        self.topics.iter().map(|topic| topic.queues().count()).sum::<usize>() + lite_topics
    }

    pub(super) fn run(&self, view: &View, read_mode: ReadMode) -> Result<Command, ReadError> {
        let mut queues = Vec::new();
        for progress in &self.topics {
            for queue in progress.queues() {
                let range = view.queue_range(&progress.pair.topic, queue);
                let lag = progress.lag(view, queue, self.now, read_mode);
                queues.push(QueueProgress {
                    consumer_offset: progress.committed.get(&queue).map(|offset| offset.0),
                    min_offset: range.min.0,
                    max_offset: range.max.0,
                    ..self.row(&progress.pair, queue.0, progress.position(view, queue).0, lag)?
                });
            }
        }
        if let Some(lite_topics) = &self.lite_topics {
            for parent in &lite_topics.parents {
                queues.push(self.sum_lite_topics(lite_topics, parent, view, read_mode)?);
            }
        }
        let mut response = ok_json(&progress::GroupProgress { queues, ..self.body.clone() });
        response.ext.set(WITH_LAG_FIELD, true);
        Ok(response)
    }

    /// Returns one row for all lite topics of a parent in which the group has an offset.
    fn sum_lite_topics(
        &self,
        LiteTopics { offsets, in_flight, .. }: &LiteTopics,
        parent: &TopicGroup,
        view: &View,
        read_mode: ReadMode,
    ) -> Result<QueueProgress, ReadError> {
        let mut lag = Lag::default();
        let mut max_offset = 0;
        let is_child = |topic: &&Arc<str>| lite::split(topic).is_some_and(|(name, _)| *name == *parent.topic);
        for topic in offsets.topics_of(&parent.group).filter(is_child) {
            let pair = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(&parent.group) };
            let progress = GroupProgress {
                tracking: Tracking::Offsets(Start::First),
                tags: TagFilter::All,
                queue_count: 1,
                committed: offsets.committed_offsets(&pair).cloned().unwrap_or_default(),
                delivered: offsets.pull_offsets(&pair).cloned().unwrap_or_default(),
                pop_in_flight: in_flight.get(topic).cloned().unwrap_or_default(),
                pair,
            };
            lag = lag.plus(progress.total_lag(view, self.now, read_mode));
            max_offset += view.queue_range(topic, LMQ_QUEUE_ID).max.0;
        }
        let position = max_offset - lag.messages();
        let row = self.row(parent, ALL_LITE_TOPICS, position, lag)?;
        Ok(QueueProgress { consumer_offset: Some(position), max_offset, ..row })
    }

    fn row(&self, pair: &TopicGroup, queue_id: i32, position: i64, lag: Lag) -> Result<QueueProgress, ReadError> {
        if lag.needs_disk_read {
            return Err(ReadError::WouldBlock);
        }
        Ok(QueueProgress {
            queue: MessageQueue { broker_name: self.broker_name.clone(), queue_id, topic: pair.topic.to_string() },
            lag_millis: Some(lag.age_millis),
            computed: Some(ComputedLag { position, messages: lag.messages(), in_flight: lag.in_flight }),
            ..QueueProgress::default()
        })
    }
}

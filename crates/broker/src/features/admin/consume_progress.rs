//! The bodies of GET_CONSUME_STATS and GET_BROKER_CONSUME_STATS, which report the progress of groups in every queue.
//!
//! The broker's actor only selects the topics to report. The work per queue is done here, outside the actor, from a
//! snapshot of the consumer offsets and a view of the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::progress::{ConsumeStats, ConsumeStatsList, OffsetWrapper};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_store::{ReadError, ReadMode, View};

use super::stats::store_time_at;
use crate::basics::context::BrokerContext;
use crate::tables::offsets::ConsumerOffsets;
use crate::tables::offsets::progress::Tracking;

/// The topics to report for one group.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupTopics {
    pub(crate) group: Arc<str>,
    pub(crate) topics: Vec<ReportedTopic>,
}

/// A topic with its number of queues and the group's consumption rate.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReportedTopic {
    pub(crate) topic: Arc<str>,
    pub(crate) queue_count: i32,
    pub(crate) tracking: Tracking,
    pub(crate) consume_tps: f64,
}

impl GroupTopics {
    pub(super) fn queue_count(&self) -> usize {
        self.topics.iter().map(|topic| usize::try_from(topic.queue_count).unwrap_or(0)).sum()
    }
}

/// A broker's identity and its consumer offsets at the time of a request.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumeStatsReader {
    offsets: Arc<ConsumerOffsets>,
    broker_name: String,
    broker_address: String,
}

impl ConsumeStatsReader {
    pub(crate) fn new(offsets: &ConsumerOffsets, context: &BrokerContext) -> ConsumeStatsReader {
        ConsumeStatsReader {
            offsets: Arc::new(offsets.snapshot()),
            broker_name: context.identity.name.clone(),
            broker_address: context.store_host().to_string(),
        }
    }

    /// Builds the body of GET_CONSUME_STATS.
    pub(super) fn read_group(
        &self,
        view: &View,
        group: &GroupTopics,
        read_mode: ReadMode,
    ) -> Result<ConsumeStats, ReadError> {
        self.read_topics(view, &group.group, &group.topics, read_mode)
    }

    /// Builds the body of GET_BROKER_CONSUME_STATS.
    pub(super) fn read_all_groups(
        &self,
        view: &View,
        groups: &[GroupTopics],
        read_mode: ReadMode,
    ) -> Result<ConsumeStatsList, ReadError> {
        let mut body = ConsumeStatsList { broker_addr: self.broker_address.clone(), ..ConsumeStatsList::default() };
        for GroupTopics { group, topics } in groups {
            // The body has a separate `ConsumeStats` for each topic, so the topics are read one at a time.
            let per_topic = topics.chunks(1).map(|topic| self.read_topics(view, group, topic, read_mode));
            let per_topic = per_topic.collect::<Result<Vec<_>, _>>()?;
            for offset in per_topic.iter().flat_map(|progress| progress.offset_table.values()) {
                body.total_diff += offset.broker_offset - offset.consumer_offset;
                body.total_inflight_diff += offset.pull_offset - offset.consumer_offset;
            }
            body.consume_stats_list.push(BTreeMap::from([(group.to_string(), per_topic)]));
        }
        Ok(body)
    }

    fn read_topics(
        &self,
        view: &View,
        group: &str,
        topics: &[ReportedTopic],
        read_mode: ReadMode,
    ) -> Result<ConsumeStats, ReadError> {
        let mut progress = ConsumeStats::default();
        for ReportedTopic { topic, queue_count, tracking, consume_tps } in topics {
            for queue_id in 0..*queue_count {
                let queue = MessageQueue { broker_name: self.broker_name.clone(), queue_id, topic: topic.to_string() };
                let committed = self.offsets.get(topic, group, QueueId(queue_id));
                let delivered = self.offsets.pull_offset(topic, group, QueueId(queue_id));
                // Java's tools compute the lag from this offset alone.
                let consumer_offset = tracking.position(view, topic, QueueId(queue_id), committed, delivered);
                let offsets = OffsetWrapper {
                    broker_offset: view.queue_range(topic, QueueId(queue_id)).max.0,
                    consumer_offset: consumer_offset.0,
                    // The store time of the last consumed message, or 0 if none was consumed or it has been deleted.
                    last_timestamp: store_time_at(view, &queue, consumer_offset.0 - 1, read_mode)?.unwrap_or(0),
                    pull_offset: delivered.unwrap_or_default().max(consumer_offset).0,
                };
                progress.offset_table.insert(queue, offsets);
            }
            progress.consume_tps += consume_tps;
        }
        Ok(progress)
    }
}

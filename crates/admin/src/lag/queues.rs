//! A group's lag in the queues of one broker. An mqcontainer broker computes it. For Java brokers, it is estimated from
//! the offsets.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::progress::{
    ConsumeStats, GroupProgress, OffsetWrapper, QueueProgress, TOPIC_LIST_FIELD, WITH_LAG_FIELD,
};
use mqcontainer_protocol::body::topic::ConsumeTimeSpan;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::group_admin::{ConsumeStatsRequest, GroupRequest};
use mqcontainer_protocol::headers::topic_admin::ConsumeTimeSpanRequest;
use mqcontainer_protocol::ids::Millis;
use tokio::sync::OnceCell;

use super::QueueLag;
use crate::client::{command, decode_body};
use crate::error::none_if_rejected_with;
use crate::java_4::is_from_java_4;
use crate::{AdminClient, Broker, Error, QueueRange};

/// A group's progress in some topics of one broker.
#[derive(Default)]
pub(super) struct Queues {
    pub(super) lags: Vec<QueueLag>,
    pub(super) get_rate: f64,
    /// Whether the broker has reported only offsets.
    pub(super) is_estimated: bool,
}

/// Estimates the lag from offsets. `committed` is `None` if the group has no offset there. The group is then assumed to
/// start at the first message if no message has expired, and otherwise at the end of the queue.
fn queue_lag(queue: &MessageQueue, committed: Option<i64>, min_offset: i64, max_offset: i64) -> QueueLag {
    let consumer_offset = committed.unwrap_or(if min_offset == 0 { 0 } else { max_offset });
    let lag = max_offset.saturating_sub(consumer_offset.max(min_offset)).max(0);
    QueueLag {
        topic: queue.topic.clone(),
        broker: queue.broker_name.clone(),
        queue: queue.queue_id,
        consumer_offset,
        max_offset,
        lag,
        lag_millis: (lag == 0).then_some(0),
        expired: min_offset.saturating_sub(consumer_offset).max(0),
        client_id: None,
        in_flight: 0,
        uncovered: max_offset.saturating_sub(committed.unwrap_or(0).max(min_offset)).max(0),
    }
}

/// Converts a broker's report.
pub(super) fn reported_lag(progress: &QueueProgress) -> QueueLag {
    let estimate = queue_lag(&progress.queue, progress.consumer_offset, progress.min_offset, progress.max_offset);
    let Some(computed) = progress.computed else {
        return QueueLag { lag_millis: estimate.lag_millis.or(progress.lag_millis), ..estimate };
    };
    QueueLag {
        consumer_offset: computed.position,
        lag: computed.messages,
        lag_millis: progress.lag_millis,
        expired: progress.min_offset.saturating_sub(computed.position).max(0),
        in_flight: computed.in_flight,
        ..estimate
    }
}

fn topic_list(topics: &BTreeSet<String>) -> String {
    topics.iter().map(String::as_str).collect::<Vec<_>>().join(";")
}

/// The request lists the topics explicitly. A broker would otherwise report only the topics to which a connected consumer
/// subscribes, and those never include the POP retry topics.
fn consume_stats_query(group: &str, topics: &BTreeSet<String>) -> Command {
    let list = topic_list(topics);
    let header = ConsumeStatsRequest { consumer_group: group, topic: None, topic_list: Some(&list) };
    command(request::GET_CONSUME_STATS, |ext| header.encode(ext))
}

impl AdminClient {
    /// Returns the offsets in exactly `topics`, although older Java brokers ignore the topic list.
    async fn stats_from_response(
        &self,
        broker: &Broker,
        group: &str,
        response: &Command,
        topics: &BTreeSet<String>,
    ) -> Result<ConsumeStats, Error> {
        let mut stats: ConsumeStats = decode_body(broker, response)?;
        stats.offset_table.retain(|queue, _| topics.contains(&queue.topic));
        if is_from_java_4(response) {
            Box::pin(self.add_omitted_topics(broker, group, topics, &mut stats)).await?;
        }
        Ok(stats)
    }

    /// Returns a group's offsets in `topics`.
    pub(crate) async fn consume_stats_for_topics(
        &self,
        broker: &Broker,
        group: &str,
        topics: &BTreeSet<String>,
    ) -> Result<ConsumeStats, Error> {
        if topics.is_empty() {
            return Ok(ConsumeStats::default());
        }
        let response = self.call(broker, consume_stats_query(group, topics)).await?;
        self.stats_from_response(broker, group, &response, topics).await
    }

    /// Returns a group's lag in those of `topics` that the broker has.
    pub(super) async fn queue_lags(
        &self,
        broker: &Broker,
        group: &str,
        topics: &BTreeSet<String>,
    ) -> Result<Queues, Error> {
        if topics.is_empty() {
            return Ok(Queues::default());
        }
        let mut query = consume_stats_query(group, topics);
        query.ext.set(WITH_LAG_FIELD, true);
        let response = self.call(broker, query).await?;
        if response.ext.get(WITH_LAG_FIELD).is_some() {
            let progress: GroupProgress = decode_body(broker, &response)?;
            let lags = progress.queues.iter().map(reported_lag).collect();
            return Ok(Queues { lags, get_rate: progress.consume_tps, is_estimated: false });
        }
        let stats = self.stats_from_response(broker, group, &response, topics).await?;
        let mut by_topic: BTreeMap<&str, Vec<(&MessageQueue, &OffsetWrapper)>> = BTreeMap::new();
        for (queue, offsets) in &stats.offset_table {
            by_topic.entry(&queue.topic).or_default().push((queue, offsets));
        }
        let mut lags = Vec::new();
        for (topic, offsets) in by_topic {
            let in_topic = self.topic_lag(broker, group, topic, &offsets).await;
            lags.extend(none_if_rejected_with(response::TOPIC_NOT_EXIST, in_topic)?.unwrap_or_default());
        }
        Ok(Queues { lags, get_rate: stats.consume_tps, is_estimated: true })
    }

    /// Queries a group's progress in its own topics and in `further_topics`. Java brokers reject the request.
    pub(super) async fn group_progress(
        &self,
        broker: &Broker,
        group: &str,
        further_topics: &BTreeSet<String>,
    ) -> Result<GroupProgress, Error> {
        let mut query = command(own::GET_GROUP_PROGRESS, |ext| GroupRequest { group }.encode(ext));
        query.ext.set(TOPIC_LIST_FIELD, topic_list(further_topics));
        self.call_json(broker, query).await
    }

    /// Estimates a group's lag in each queue of one topic on one broker, given the offsets from GET_CONSUME_STATS.
    async fn topic_lag(
        &self,
        broker: &Broker,
        group: &str,
        topic: &str,
        offsets: &[(&MessageQueue, &OffsetWrapper)],
    ) -> Result<Vec<QueueLag>, Error> {
        let (mut ranges, mut spans) = (Vec::new(), ConsumeTimeSpan::default());
        if offsets.iter().any(|(_, offsets)| offsets.consumer_offset < offsets.broker_offset) {
            let query =
                command(request::QUERY_CONSUME_TIME_SPAN, |ext| ConsumeTimeSpanRequest { topic, group }.encode(ext));
            (ranges, spans) = tokio::try_join!(self.queue_ranges(broker, topic), self.call_json(broker, query))?;
        }
        let ranges: BTreeMap<i32, QueueRange> = ranges.into_iter().map(|range| (range.queue, range)).collect();
        let spans: BTreeMap<_, _> =
            spans.consume_time_span_set.iter().map(|span| (&span.message_queue, span)).collect();
        let progress = OnceCell::new();
        let no_topics = BTreeSet::new();
        let mut lags = Vec::with_capacity(offsets.len());
        for &(queue, offsets) in offsets {
            let min_offset = match ranges.get(&queue.queue_id) {
                Some(range) => range.min_offset,
                None if offsets.consumer_offset >= offsets.broker_offset => 0,
                // A Java broker reports no range for a queue beyond `writeQueueNums`, so query this one separately.
                None => self.min_offset(broker, topic, queue.queue_id).await?,
            };
            let committed = match offsets.consumer_offset {
                // GET_CONSUME_STATS reports a missing offset as 0, so ask whether the group has committed one.
                ..=0 if min_offset > 0 => self.committed_offset(broker, group, topic, queue.queue_id).await?,
                offset => Some(offset.max(0)),
            };
            let mut lag = queue_lag(queue, committed, min_offset, offsets.broker_offset);
            if lag.lag > 0 {
                lag.in_flight =
                    offsets.pull_offset.saturating_sub(lag.consumer_offset.max(min_offset)).clamp(0, lag.lag);
                let age = |stored_at| self.now().since(Millis(stored_at)).max(0);
                lag.lag_millis = match spans.get(queue) {
                    // `delay_time` is the age of the message at the consumer offset. A Java broker reports a
                    // meaningless value if that offset is missing or has expired. `delay_time` is therefore used only
                    // if the consumer offset is above the min offset. Otherwise, the next message to consume is the
                    // oldest stored one.
                    Some(span) if lag.consumer_offset > min_offset => Some(span.delay_time.max(0)),
                    Some(span) => (span.min_time_stamp > 0).then(|| age(span.min_time_stamp)),
                    // A queue beyond `writeQueueNums` has no span. Reading its message is the last resort, because
                    // that can wait for the archive.
                    None => match progress.get_or_init(|| self.group_progress(broker, group, &no_topics)).await {
                        Ok(progress) => {
                            progress.queues.iter().find(|it| it.queue == *queue).and_then(|it| it.lag_millis)
                        }
                        Err(_) => self.store_time(broker, queue, lag.consumer_offset.max(min_offset)).await.map(age),
                    },
                };
            }
            lags.push(lag);
        }
        Ok(lags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_only_stored_messages() {
        let lag_and_expired = |committed, min, max| {
            let lag = queue_lag(&MessageQueue::default(), committed, min, max);
            (lag.lag, lag.expired)
        };
        assert_eq!(lag_and_expired(Some(3), 0, 10), (7, 0));
        assert_eq!(lag_and_expired(Some(3), 8, 10), (2, 5), "retention has overtaken the group");
        assert_eq!(lag_and_expired(Some(12), 0, 10), (0, 0), "a failover has shortened the queue");
        assert_eq!(lag_and_expired(None, 0, 10), (10, 0));
        assert_eq!(lag_and_expired(None, 8, 10), (0, 0), "a new group starts at the end if messages have expired");
    }
}

//! The progress of consumer groups: their lag in messages and in time, and the consumer to which each queue is
//! assigned.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use super::client::{command, concurrently, malformed_response_error, try_concurrently};
use super::error::{none_if_rejected_with, split_off_errors, successes_or_error};
use super::{AdminClient, Broker, ClientConnection, Error, Partial, QueueRange, groups};
use crate::protocol::body::MessageQueue;
use crate::protocol::body::connection::ConsumerConnection;
use crate::protocol::body::group::SubscriptionGroupConfig;
use crate::protocol::body::heartbeat::{MessageModel, SubscriptionData};
use crate::protocol::body::progress::{ConsumeStats, GroupProgress, OffsetWrapper, QueueProgress};
use crate::protocol::body::topic::{ConsumeTimeSpan, TopicList};
use crate::protocol::codes::{own, request, response};
use crate::protocol::headers::client::ConsumerRunningInfoRequest;
use crate::protocol::headers::group_admin::{ConsumeStatsRequest, GroupRequest};
use crate::protocol::headers::offset::{OffsetResponse, QueryConsumerOffsetRequest};
use crate::protocol::headers::topic_admin::ConsumeTimeSpanRequest;
use crate::protocol::ids::{Millis, QueueId};
use crate::protocol::json::object_keys;

/// A consumer group with its progress on all brokers.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Group {
    /// The group name.
    pub name: String,
    /// The number of messages that the group has not consumed, including retries that are due.
    pub lag: i64,
    /// The age of the oldest of these messages in milliseconds, or `None` if it is unknown.
    pub lag_millis: Option<i64>,
    /// Messages delivered per second during the last minute.
    pub get_rate: f64,
    /// The number of retries before a message becomes a dead letter.
    pub max_retries: i32,
    /// Whether the connected consumers each receive all messages. Brokers do not know the progress of such consumers.
    pub is_broadcasting: bool,
    /// The filter expression for each topic to which the connected consumers subscribe.
    pub subscriptions: BTreeMap<String, String>,
    /// The connected consumers, sorted by client id.
    pub consumers: Vec<ClientConnection>,
    /// The queues of the group's topics and retry topics, sorted by topic, broker and id.
    pub queues: Vec<QueueLag>,
    /// Whether the caller lacks the rights of an administrator, so that all fields cover only the topics that it may read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_limited_by_rights: bool,
}

/// The progress of a group in one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct QueueLag {
    /// The topic.
    pub topic: String,
    /// The broker name.
    pub broker: String,
    /// The queue id.
    pub queue: i32,
    /// The queue offset of the next message to consume.
    pub consumer_offset: i64,
    /// The queue offset that the next stored message will get.
    pub max_offset: i64,
    /// The number of stored messages that the group has not consumed.
    pub lag: i64,
    /// The age of the oldest of these messages in milliseconds, or `None` if it is unknown.
    pub lag_millis: Option<i64>,
    /// The number of messages that retention deleted before the group consumed them.
    pub expired: i64,
    /// The consumer to which rebalancing has assigned the queue. Only [`AdminClient::group`] sets it. It is `None` for
    /// POP consumers, which share all queues.
    pub client_id: Option<String>,
    /// The part of the lag that the broker has already delivered.
    #[serde(skip)]
    pub(crate) in_flight: i64,
}

/// What a consumer reports about itself (Java: `ConsumerRunningInfo`).
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RunningInfo {
    #[serde(with = "object_keys")]
    mq_table: BTreeMap<MessageQueue, IgnoredAny>,
    subscription_set: Vec<SubscriptionData>,
}

/// A group's state on one broker.
pub(super) struct GroupOnBroker<'a> {
    broker: &'a Broker,
    config: SubscriptionGroupConfig,
    /// The connected consumers and their subscriptions, or `None` if there are none.
    connected_consumers: Option<ConsumerConnection>,
    get_rate: f64,
    pub(super) queues: Vec<QueueLag>,
    is_limited_by_rights: bool,
}

impl GroupOnBroker<'_> {
    pub(super) fn queue_and_consumer_count(&self) -> usize {
        self.queues.len() + self.connected_consumers.as_ref().map_or(0, |connected| connected.connection_set.len())
    }
}

/// Computes the lag in a queue. `committed` is `None` if the group has no offset there. As in the brokers' metrics, the
/// group is then assumed to start at the first message if no message has expired, and otherwise at the end of the
/// queue.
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
    }
}

/// Combines a group's state on the individual brokers into one `Group`.
pub(super) fn merge(name: String, parts: Vec<GroupOnBroker<'_>>) -> Group {
    let mut group = Group { name, ..Group::default() };
    for part in parts {
        group.get_rate += part.get_rate;
        group.max_retries = group.max_retries.max(part.config.retry_max_times);
        group.queues.extend(part.queues);
        group.is_limited_by_rights |= part.is_limited_by_rights;
        let Some(connected) = part.connected_consumers else { continue };
        group.is_broadcasting |= connected.message_model == MessageModel::Broadcasting;
        group
            .subscriptions
            .extend(connected.subscription_table.into_iter().map(|(topic, data)| (topic, data.sub_string)));
        group.consumers.extend(
            connected.connection_set.into_iter().map(|connection| ClientConnection::new(&group.name, connection)),
        );
    }
    group.consumers.sort();
    group.consumers.dedup_by(|a, b| a.client_id == b.client_id);
    group.queues.sort_by(|a, b| (&a.topic, &a.broker, a.queue).cmp(&(&b.topic, &b.broker, b.queue)));
    group.lag = group.queues.iter().map(|queue| queue.lag).sum();
    group.lag_millis = group.queues.iter().try_fold(0, |oldest, queue| Some(queue.lag_millis?.max(oldest)));
    group
}

/// Returns whether a broker has refused a request because the caller lacks a right on this group.
fn is_refusal_of_group(error: &Error, group: &str) -> bool {
    matches!(error, Error::Rejected { remark, .. } if remark.contains(&format!(" Group:{group} ")))
}

impl AdminClient {
    /// Returns all groups, sorted by name. Built-in groups are included only with `include_system`.
    ///
    /// # Errors
    /// No NameServer responds, no broker is registered, or the query fails on every broker.
    pub async fn groups(&self, include_system: bool) -> Result<Partial<Vec<Group>>, Error> {
        let Partial { value: brokers, mut errors } = self.brokers_to_query().await?;
        let query_broker = |broker| async move {
            let mut configs = self.group_configs(broker).await?;
            configs.retain(|name, _| include_system || !groups::is_system(name));
            try_concurrently(configs.into_values().map(|config| self.fetch_group_on_broker(broker, config)).collect())
                .await
        };
        let results = concurrently(brokers.iter().map(query_broker).collect()).await;
        let mut groups: BTreeMap<String, Vec<GroupOnBroker<'_>>> = BTreeMap::new();
        for part in successes_or_error(results, &mut errors)?.into_iter().flatten() {
            groups.entry(part.config.group_name.clone()).or_default().push(part);
        }
        Ok(Partial { value: groups.into_iter().map(|(name, parts)| merge(name, parts)).collect(), errors })
    }

    /// Returns one group, and asks its consumers which queues they hold. A caller with only the rights of a consumer
    /// gets a [limited view](Group::is_limited_by_rights).
    ///
    /// # Errors
    /// No NameServer responds, or no reachable broker has the group.
    pub async fn group(&self, name: &str) -> Result<Partial<Group>, Error> {
        let Partial { value: brokers, mut errors } = self.brokers_to_query().await?;
        let query_broker = |broker| async move {
            match self.fetch_whole_group(broker, name).await {
                Err(denial) if denial.is_denial() => match self.fetch_own_group(broker, name).await {
                    // Java and 0.1.0 brokers lack that request, so only the first refusal names a right that helps.
                    Err(error) if error.response_code().is_some() && !is_refusal_of_group(&error, name) => Err(denial),
                    result => result,
                },
                result => result,
            }
        };
        let results = concurrently(brokers.iter().map(query_broker).collect()).await;
        let parts: Vec<GroupOnBroker<'_>> = split_off_errors(results, &mut errors).into_iter().flatten().collect();
        if parts.is_empty() {
            return Err(errors.pop().unwrap_or_else(|| Error::not_found("group", name)));
        }
        let holders = self.queue_holders(name, &parts).await;
        let mut group = merge(name.to_owned(), parts);
        for lag in &mut group.queues {
            let queue = MessageQueue { broker_name: lag.broker.clone(), queue_id: lag.queue, topic: lag.topic.clone() };
            lag.client_id = holders.get(&queue).cloned();
        }
        Ok(Partial { value: group, errors })
    }

    /// Queries one consumer, through `broker`, for its own subscriptions. The broker itself keeps only one set of
    /// subscriptions for the whole group.
    ///
    /// # Errors
    /// The consumer is not connected to this broker, or does not respond.
    pub async fn subscriptions_of_consumer(
        &self,
        broker: &Broker,
        group: &str,
        client_id: &str,
    ) -> Result<Vec<SubscriptionData>, Error> {
        Ok(self.running_info(broker, group, client_id).await?.subscription_set)
    }

    async fn running_info(&self, broker: &Broker, group: &str, client_id: &str) -> Result<RunningInfo, Error> {
        let header = ConsumerRunningInfoRequest { consumer_group: group, client_id, jstack_enable: false };
        self.call_json(broker, command(request::GET_CONSUMER_RUNNING_INFO, |ext| header.encode(ext))).await
    }

    /// Asks each consumer which queues it holds (GET_CONSUMER_RUNNING_INFO), and returns the client id for each queue.
    /// Not every client library supports that request, so failures are not reported.
    async fn queue_holders(&self, group: &str, parts: &[GroupOnBroker<'_>]) -> BTreeMap<MessageQueue, String> {
        let mut consumers = BTreeMap::new();
        for part in parts.iter().filter(|part| !part.is_limited_by_rights) {
            let connections = part.connected_consumers.iter().flat_map(|connected| &connected.connection_set);
            consumers.extend(connections.map(|connection| (connection.client_id.as_str(), part.broker)));
        }
        let infos = concurrently(consumers.iter().map(|(id, broker)| self.running_info(broker, group, id)).collect());
        let mut holders = BTreeMap::new();
        for (info, id) in infos.await.into_iter().zip(consumers.keys()) {
            holders.extend(info.unwrap_or_default().mq_table.into_keys().map(|queue| (queue, (*id).to_owned())));
        }
        holders
    }

    async fn fetch_whole_group<'a>(&self, broker: &'a Broker, name: &str) -> Result<Option<GroupOnBroker<'a>>, Error> {
        let Some(config) = self.group_config(broker, name).await? else { return Ok(None) };
        self.fetch_group_on_broker(broker, config).await.map(Some)
    }

    /// Queries a group's progress with a request that Java and 0.1.0 brokers reject.
    async fn group_progress(&self, broker: &Broker, group: &str) -> Result<GroupProgress, Error> {
        self.call_json(broker, command(own::GET_GROUP_PROGRESS, |ext| GroupRequest { group }.encode(ext))).await
    }

    /// Fetches what the rights of a consumer reveal of a group.
    async fn fetch_own_group<'a>(&self, broker: &'a Broker, group: &str) -> Result<Option<GroupOnBroker<'a>>, Error> {
        let result = self.group_progress(broker, group).await;
        let to_lag = |progress: &QueueProgress| {
            let lag = queue_lag(&progress.queue, progress.consumer_offset, progress.min_offset, progress.max_offset);
            QueueLag { lag_millis: lag.lag_millis.or(progress.lag_millis), ..lag }
        };
        Ok(none_if_rejected_with(response::SUBSCRIPTION_GROUP_NOT_EXIST, result)?.map(|progress| GroupOnBroker {
            broker,
            config: SubscriptionGroupConfig { retry_max_times: progress.retry_max_times, ..Default::default() },
            connected_consumers: progress.consumers,
            get_rate: progress.consume_tps,
            queues: progress.queues.iter().map(to_lag).collect(),
            is_limited_by_rights: true,
        }))
    }

    pub(super) async fn fetch_group_on_broker<'a>(
        &self,
        broker: &'a Broker,
        config: SubscriptionGroupConfig,
    ) -> Result<GroupOnBroker<'a>, Error> {
        let group = config.group_name.as_str();
        let (connected_consumers, mut topics) =
            tokio::try_join!(self.consumers(broker, group), self.consumed_topics(broker, group))?;
        match &connected_consumers {
            // Report no queues for broadcasting consumers. The broker may have offsets for them, stored by an offset
            // reset, but these consumers never advance those offsets.
            Some(connected) if connected.message_model == MessageModel::Broadcasting => topics.clear(),
            Some(connected) => topics.extend(connected.subscription_table.keys().cloned()),
            None => {}
        }
        let stats = self.consume_stats_for_topics(broker, group, &topics).await?;
        let mut by_topic: BTreeMap<&str, Vec<(&MessageQueue, &OffsetWrapper)>> = BTreeMap::new();
        for (queue, offsets) in &stats.offset_table {
            by_topic.entry(&queue.topic).or_default().push((queue, offsets));
        }
        let mut queues = Vec::new();
        for (topic, offsets) in by_topic {
            let lags = self.topic_lag(broker, group, topic, &offsets).await;
            queues.extend(none_if_rejected_with(response::TOPIC_NOT_EXIST, lags)?.unwrap_or_default());
        }
        Ok(GroupOnBroker {
            broker,
            config,
            connected_consumers,
            get_rate: stats.consume_tps,
            queues,
            is_limited_by_rights: false,
        })
    }

    /// Returns the topics in which a group has consumer offsets.
    pub(super) async fn consumed_topics(&self, broker: &Broker, group: &str) -> Result<BTreeSet<String>, Error> {
        let query = command(request::QUERY_TOPICS_BY_CONSUMER, |ext| GroupRequest { group }.encode(ext));
        Ok(self.call_json::<TopicList>(broker, query).await?.topic_list)
    }

    /// Returns a group's offsets as one broker reports them: in `topic` if it is given, otherwise in all topics that
    /// the group consumes.
    ///
    /// # Errors
    /// The request fails.
    pub async fn group_stats(&self, broker: &Broker, group: &str, topic: Option<&str>) -> Result<ConsumeStats, Error> {
        let header = ConsumeStatsRequest { consumer_group: group, topic, topic_list: None };
        self.call_json(broker, command(request::GET_CONSUME_STATS, |ext| header.encode(ext))).await
    }

    /// Returns a group's offsets in `topics`. The request lists the topics explicitly. A broker would otherwise report
    /// only the topics to which a connected consumer subscribes, and those never include the POP retry topics.
    pub(super) async fn consume_stats_for_topics(
        &self,
        broker: &Broker,
        group: &str,
        topics: &BTreeSet<String>,
    ) -> Result<ConsumeStats, Error> {
        if topics.is_empty() {
            return Ok(ConsumeStats::default());
        }
        let list = topics.iter().map(String::as_str).collect::<Vec<_>>().join(";");
        let header = ConsumeStatsRequest { consumer_group: group, topic: None, topic_list: Some(&list) };
        let query = command(request::GET_CONSUME_STATS, |ext| header.encode(ext));
        let mut stats: ConsumeStats = self.call_json(broker, query).await?;
        // Filter the response too, because older Java brokers ignore the topic list.
        stats.offset_table.retain(|queue, _| topics.contains(&queue.topic));
        Ok(stats)
    }

    /// Returns a group's consumer offset in a queue, or `None` if it has committed none.
    pub(super) async fn committed_offset(
        &self,
        broker: &Broker,
        group: &str,
        topic: &str,
        queue: i32,
    ) -> Result<Option<i64>, Error> {
        let (queue_id, set_zero_if_not_found) = (QueueId(queue), Some(false));
        let header = QueryConsumerOffsetRequest { consumer_group: group, topic, queue_id, set_zero_if_not_found };
        let query = command(request::QUERY_CONSUMER_OFFSET, |ext| header.encode(ext));
        let Some(found) = none_if_rejected_with(response::QUERY_NOT_FOUND, self.call(broker, query).await)? else {
            return Ok(None);
        };
        Ok(Some(OffsetResponse::decode(&found.ext).map_err(|error| malformed_response_error(broker, error))?.offset.0))
    }

    /// Computes a group's lag in each queue of one topic on one broker, given the offsets from GET_CONSUME_STATS.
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
                    None => match progress.get_or_init(|| self.group_progress(broker, group)).await {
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

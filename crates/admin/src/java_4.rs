//! Brokers of RocketMQ 4, from which users migrate.
//!
//! They lack several queries, whose results are derived from others here. They also accept and ignore the settings that
//! RocketMQ 5 introduced, so a change that needs one must first ask for the broker's version.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::progress::{ConsumeStats, ConsumerOffsetTable, OffsetWrapper};
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::{language, request, response, version};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::client::UnregisterClientRequest;
use mqcontainer_protocol::ids::Millis;
use tokio::sync::Mutex;

use super::client::{command, concurrently};
use super::error::{none_if_rejected_with, split_off_errors};
use super::producer::PRODUCER_GROUP;
use super::reader::cursor::{Cursor, ReadContext};
use super::{AdminClient, Broker, Error, MESSAGE_TYPE, MessageFilter, Partial};

/// How long a broker's table of consumer offsets is reused. A list of groups would otherwise fetch it for each group.
const OFFSET_TABLE_LIFETIME: Duration = Duration::from_secs(1);

/// The message type that every topic of RocketMQ 4 is taken to have.
const NORMAL: &str = "NORMAL";

/// A feature that RocketMQ 4 lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Java5Feature {
    /// The attributes of a topic, including its message type.
    TopicAttributes,
    /// The newer settings of a group, such as its retry policy.
    GroupSettings,
    /// Topics that a group may not read.
    ForbiddenTopics,
    /// POP consumption, with its request modes and retry topics.
    Pop,
    /// Delays other than the delay levels.
    Timers,
    /// Moving connected consumers to an offset in one queue.
    QueueReset,
}

impl fmt::Display for Java5Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Java5Feature::TopicAttributes => "topic types, retention and other topic attributes",
            Java5Feature::GroupSettings => "ordered groups, retry policies and group attributes",
            Java5Feature::ForbiddenTopics => "forbidden topics",
            Java5Feature::Pop => "POP and request modes",
            Java5Feature::Timers => "timers; use a delay level, such as the property DELAY=3",
            Java5Feature::QueueReset => "the reset of one queue while consumers are connected; stop them first",
        })
    }
}

impl Java5Feature {
    /// Returns what a topic with these attributes needs. A name may start with the `+` of a change.
    pub fn of_topic(attributes: &BTreeMap<String, String>) -> Option<Java5Feature> {
        let is_default = |(name, value): (&String, &String)| {
            value.is_empty() || (name.trim_start_matches('+') == MESSAGE_TYPE && value == NORMAL)
        };
        (!attributes.iter().all(is_default)).then_some(Java5Feature::TopicAttributes)
    }

    /// Returns what a group with this configuration needs.
    pub fn of_group(config: &SubscriptionGroupConfig) -> Option<Java5Feature> {
        let stored_by_java_4 = SubscriptionGroupConfig {
            group_name: config.group_name.clone(),
            broker_id: config.broker_id,
            consume_broadcast_enable: config.consume_broadcast_enable,
            consume_enable: config.consume_enable,
            consume_from_min_enable: config.consume_from_min_enable,
            notify_consumer_ids_changed_enable: config.notify_consumer_ids_changed_enable,
            retry_max_times: config.retry_max_times,
            retry_queue_nums: config.retry_queue_nums,
            which_broker_when_consume_slowly: config.which_broker_when_consume_slowly,
            ..SubscriptionGroupConfig::default()
        };
        (*config != stored_by_java_4).then_some(Java5Feature::GroupSettings)
    }

    pub(super) fn lacking_on(self, broker: &Broker) -> Error {
        Error::Invalid(format!("{broker} runs RocketMQ 4, which lacks {self}"))
    }
}

/// The recently fetched tables of consumer offsets, at most one for each broker.
#[derive(Default)]
pub(super) struct OffsetTables(Mutex<BTreeMap<Broker, OffsetTable>>);

struct OffsetTable {
    /// On the monotonic clock.
    expires_at: Duration,
    topics_by_group: BTreeMap<String, BTreeSet<String>>,
}

pub(super) fn is_from_java_4(response: &Command) -> bool {
    response.language == language::JAVA && (1..version::V5_0_0).contains(&response.version)
}

/// Returns a better remark than RocketMQ 4's own if it does not know the request code `code`.
pub(super) fn explain_unsupported(code: i32, response: &Command) -> Option<String> {
    let lack = match code {
        request::AUTH_CREATE_USER..=request::AUTH_LIST_ACL => {
            format!("users and policies; {} converts the accounts in its plain_acl.yml", Advice::migrate_acl())
        }
        _ => "this operation".to_owned(),
    };
    let is_unsupported = response.code == response::REQUEST_CODE_NOT_SUPPORTED && is_from_java_4(response);
    is_unsupported.then(|| format!("it runs RocketMQ 4, which lacks {lack}"))
}

impl AdminClient {
    /// Every response names the broker's version. The request for it changes nothing, and needs no right.
    pub(super) async fn runs_java_4(&self, broker: &Broker) -> Result<bool, Error> {
        let header = UnregisterClientRequest { client_id: PRODUCER_GROUP, producer_group: None, consumer_group: None };
        let probe = command(request::UNREGISTER_CLIENT, |ext| header.encode(ext));
        Ok(is_from_java_4(&self.call_accepting_any_code(broker, probe, Duration::ZERO).await?))
    }

    /// Fails unless the broker is known to have the feature.
    pub(super) async fn require(&self, broker: &Broker, feature: Java5Feature) -> Result<(), Error> {
        if self.runs_java_4(broker).await? { Err(feature.lacking_on(broker)) } else { Ok(()) }
    }

    /// Fails if any of the brokers lacks the feature. Otherwise, it returns them, with an error in place of each one that
    /// has not responded.
    #[doc(hidden)]
    pub async fn require_of_all(
        &self,
        mut brokers: Partial<Vec<Broker>>,
        feature: Option<Java5Feature>,
    ) -> Result<Partial<Vec<Broker>>, Error> {
        let Some(feature) = feature else { return Ok(brokers) };
        let probes = std::mem::take(&mut brokers.value).into_iter();
        let probes = probes.map(|broker| async move { Ok((self.runs_java_4(&broker).await?, broker)) });
        for (runs_java_4, broker) in split_off_errors(concurrently(probes.collect()).await, &mut brokers.errors) {
            if runs_java_4 {
                return Err(feature.lacking_on(&broker));
            }
            brokers.value.push(broker);
        }
        Ok(brokers)
    }

    /// Replaces GET_TOPIC_CONFIG, including its rejection of an unknown topic.
    pub(super) async fn topic_config_from_table(&self, broker: &Broker, topic: &str) -> Result<TopicConfig, Error> {
        let mut config = self.topic_configs(broker).await?.remove(topic).ok_or_else(|| Error::Rejected {
            server: broker.to_string(),
            request: request::GET_TOPIC_CONFIG,
            code: response::TOPIC_NOT_EXIST,
            remark: format!("topic {topic} does not exist"),
        })?;
        config.attributes.entry(MESSAGE_TYPE.to_owned()).or_insert_with(|| NORMAL.to_owned());
        Ok(config)
    }

    /// Replaces QUERY_TOPICS_BY_CONSUMER.
    pub(super) async fn consumed_topics_from_table(
        &self,
        broker: &Broker,
        group: &str,
    ) -> Result<BTreeSet<String>, Error> {
        let mut tables = self.offset_tables.0.lock().await;
        tables.retain(|_, table| table.expires_at > self.clock.monotonic());
        if !tables.contains_key(broker) {
            let offsets: ConsumerOffsetTable =
                self.call_json(broker, command(request::GET_ALL_CONSUMER_OFFSET, |_| ())).await?;
            let mut topics_by_group: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for (topic, group) in offsets.offset_table.keys().filter_map(|key| key.split_once('@')) {
                topics_by_group.entry(group.to_owned()).or_default().insert(topic.to_owned());
            }
            let expires_at = self.clock.monotonic() + OFFSET_TABLE_LIFETIME;
            tables.insert(broker.clone(), OffsetTable { expires_at, topics_by_group });
        }
        Ok(tables[broker].topics_by_group.get(group).cloned().unwrap_or_default())
    }

    /// Adds those of `topics` that GET_CONSUME_STATS has left out: the ones in which the group has no offset, and the ones
    /// to which its connected consumers do not subscribe. A drain would otherwise overlook their messages.
    pub(super) async fn add_omitted_topics(
        &self,
        broker: &Broker,
        group: &str,
        topics: &BTreeSet<String>,
        stats: &mut ConsumeStats,
    ) -> Result<(), Error> {
        let reported: BTreeSet<String> = stats.offset_table.keys().map(|queue| queue.topic.clone()).collect();
        for topic in topics.difference(&reported) {
            let ranges = none_if_rejected_with(response::TOPIC_NOT_EXIST, self.queue_ranges(broker, topic).await)?;
            for range in ranges.unwrap_or_default() {
                let consumer_offset = self.committed_offset(broker, group, topic, range.queue).await?.unwrap_or(0);
                stats.offset_table.insert(
                    MessageQueue { broker_name: broker.name.clone(), queue_id: range.queue, topic: topic.clone() },
                    OffsetWrapper { broker_offset: range.max_offset, consumer_offset, ..OffsetWrapper::default() },
                );
            }
        }
        Ok(())
    }

    /// Returns the first offset from `from` on whose message was stored at or after `time`. If the caller may not read the
    /// queue, it returns `from`, which skips nothing.
    pub(super) async fn skip_older_messages(
        &self,
        broker: &Broker,
        topic: &str,
        queue: i32,
        from: i64,
        time: Millis,
    ) -> Result<i64, Error> {
        let context = ReadContext::new(self, topic, None, MessageFilter::default());
        let end = self.max_offset(broker, topic, queue).await?;
        let mut cursor = Cursor { context, broker: broker.clone(), queue, next: from, end, buffer: VecDeque::new() };
        while cursor.next < cursor.end {
            if none_if_rejected_with(response::NO_PERMISSION, cursor.fill().await)?.is_none() {
                return Ok(from);
            }
            if let Some(message) = cursor.buffer.drain(..).find(|message| message.stored_at >= time.0) {
                return Ok(message.offset);
            }
        }
        Ok(cursor.end)
    }
}

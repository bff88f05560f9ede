//! Accepted messages that no consumer can see at the moment, and that removing their topic or broker would lose.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::timer::TimerMetrics;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::ExtFields;
use mqcontainer_protocol::headers::operations::PendingWorkFields;
use mqcontainer_protocol::topic_name;
use serde::Serialize;

use super::client::command;
use super::error::none_if_rejected_with;
use super::{AdminClient, Broker, Error, QueueRange, RuntimeInfo};

/// The group under which a Java broker records how far it has checked its half messages.
pub(super) const TRANSACTION_CHECK_GROUP: &str = "CID_RMQ_SYS_TRANS";

/// The pending work of a topic or broker. A number is `None` if it is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PendingWork {
    /// Timer messages that have not been delivered.
    pub timers: Option<i64>,
    /// Messages in delay levels, including retries. A broker counts them only for all topics together, so for a topic
    /// this is an upper bound.
    pub delayed: Option<i64>,
    /// Transactions that are neither committed nor rolled back.
    pub transactions: Option<i64>,
    /// Popped messages that have not been acknowledged.
    pub in_flight: Option<i64>,
}

impl PendingWork {
    pub(super) fn from_fields(fields: &ExtFields) -> PendingWork {
        PendingWork::new(PendingWorkFields::decode(fields).unwrap_or_default())
    }

    #[doc(hidden)]
    pub fn new(PendingWorkFields { timers, delayed, transactions, in_flight }: PendingWorkFields) -> PendingWork {
        PendingWork { timers, delayed, transactions, in_flight }
    }

    /// Adds up the pending work of several brokers. A number is unknown if it is unknown for one of them.
    pub fn sum(parts: impl IntoIterator<Item = PendingWork>) -> PendingWork {
        let add = |a: Option<i64>, b: Option<i64>| Some(a?.saturating_add(b?));
        let sum = parts.into_iter().reduce(|a, b| PendingWork {
            timers: add(a.timers, b.timers),
            delayed: add(a.delayed, b.delayed),
            transactions: add(a.transactions, b.transactions),
            in_flight: add(a.in_flight, b.in_flight),
        });
        sum.unwrap_or_default()
    }
}

impl RuntimeInfo {
    /// Returns the pending work that the broker reports. Java brokers report none of the numbers.
    #[must_use]
    pub fn pending_work(&self) -> PendingWork {
        PendingWork::from_fields(&self.fields())
    }
}

impl AdminClient {
    /// Returns the pending work of a master. For a Java broker, it is derived from the broker's system topics, and may
    /// include work that has ended within the last minute.
    ///
    /// # Errors
    /// A request fails.
    pub async fn pending_work(&self, master: &Broker) -> Result<PendingWork, Error> {
        let runtime = self.runtime_info(master).await?;
        if runtime.has_own_keys() {
            return Ok(runtime.pending_work());
        }
        let config = self.broker_config(master).await?;
        // What a Java broker keeps in RocksDB leaves no trace in its system topics.
        let is_visible = |rocksdb_key: &str| config.get(rocksdb_key).is_none_or(|value| value != "true");

        let revive_topic = topic_name::revive_topic(&master.cluster);
        let mut timers = self.timers_by_topic(master).await?;
        let checkpoints_in_wheel = timers.remove(&revive_topic).unwrap_or(0);
        let timers = timers.values().sum::<i64>() + runtime.get::<i64>("timerOffsetBehind").unwrap_or(0).max(0);
        // Java records the offset of the last checkpoint that it has handled, not of the next.
        let due_checkpoints = self.backlog(master, topic_name::REVIVE_GROUP, &revive_topic, 1).await?;
        let half_messages = self.backlog(master, TRANSACTION_CHECK_GROUP, topic_name::TRANSACTION_HALF, 0).await?;
        let delay_levels = self.system_queues(master, topic_name::SCHEDULE).await?;
        let waiting_in_level = |level: &QueueRange| {
            let progress = runtime.0.get(&format!("scheduleMessageOffset_{}", level.queue + 1));
            level.messages_from(progress.and_then(|progress| progress.split(',').next()?.parse().ok()).unwrap_or(0))
        };
        Ok(PendingWork {
            timers: is_visible("timerRocksDBEnable").then_some(timers),
            delayed: Some(delay_levels.iter().map(waiting_in_level).sum()),
            transactions: is_visible("transRocksDBEnable").then_some(half_messages),
            in_flight: (is_visible("popConsumerKVServiceEnable") && is_visible("timerRocksDBEnable"))
                .then_some(checkpoints_in_wheel + due_checkpoints),
        })
    }

    /// Returns the number of waiting timers of each topic that has had one.
    pub(super) async fn timers_by_topic(&self, broker: &Broker) -> Result<BTreeMap<String, i64>, Error> {
        let metrics = self.call_json::<TimerMetrics>(broker, command(request::GET_TIMER_METRICS, |_| ())).await;
        // RocketMQ 4 has no timers.
        let metrics = none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, metrics)?.unwrap_or_default();
        Ok(metrics.timing_count.into_iter().map(|(topic, timers)| (topic, timers.count.max(0))).collect())
    }

    /// Returns the number of records of a system topic that a system group has not handled. `skipped` is added to the
    /// group's offsets.
    async fn backlog(&self, broker: &Broker, group: &str, topic: &str, skipped: i64) -> Result<i64, Error> {
        let mut backlog = 0;
        for range in self.system_queues(broker, topic).await?.iter().filter(|range| range.messages() > 0) {
            let committed = self.committed_offset(broker, group, topic, range.queue).await?;
            backlog += range.messages_from(committed.map_or(0, |offset| offset.saturating_add(skipped)));
        }
        Ok(backlog)
    }

    async fn system_queues(&self, broker: &Broker, topic: &str) -> Result<Vec<QueueRange>, Error> {
        let ranges = none_if_rejected_with(response::TOPIC_NOT_EXIST, self.queue_ranges(broker, topic).await)?;
        if ranges.is_none() && topic == topic_name::TRANSACTION_HALF {
            // RocketMQ 4 stores half messages at once, but creates their topic only in its first round of check-backs.
            let min_offset = self.min_offset(broker, topic, 0).await?;
            let max_offset = self.max_offset(broker, topic, 0).await?;
            return Ok(vec![QueueRange { min_offset, max_offset, ..QueueRange::default() }]);
        }
        Ok(ranges.unwrap_or_default())
    }
}

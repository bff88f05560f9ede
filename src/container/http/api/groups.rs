//! `/api/v1/groups`: the consumer groups, with their lag summed over the container's brokers.
//!
//! A `Snapshot` holds one broker's metrics. It lists a limited number of groups and sums the rest under the name
//! `OVERFLOW_LABEL`. If that name appears, the response is marked as incomplete.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_admin::{QueueLag, is_system_group};
use mqcontainer_broker::Snapshot;
use mqcontainer_broker::tables::metrics::snapshot::OVERFLOW_LABEL;
use mqcontainer_env::let_others_run;
use mqcontainer_protocol::body::heartbeat::ConsumeType;
use mqcontainer_protocol::delivery_limit::DeliveryLimit;
use serde::Serialize;

use super::list::{Row, Rows, SortOrder};
use super::{round_rate, truncate_name};

/// Maximum number of topics that are listed for one group.
pub(super) const TOPICS_PER_GROUP_MAX: usize = 5;

/// Minimum age of the oldest unconsumed message for a group to be reported as behind.
const BEHIND_AFTER_MILLIS: i64 = 60_000;

/// A group without consumers counts as behind only above this lag, so that an abandoned test group raises no warning.
/// The alert `LagGrowing` in examples/prometheus/alerts.yml has the same threshold.
const OFFLINE_GROUP_LAG_THRESHOLD: i64 = 1_000;

/// A consumer group in the list of the container or of the cluster.
#[derive(Serialize)]
pub(super) struct GroupRow {
    pub(super) name: String,
    /// Whether it is a system group or consumes only system topics. Only the container's list has such groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) system: Option<bool>,
    pub(super) consumers: usize,
    #[serde(flatten)]
    pub(super) consumption: Consumption,
    #[serde(flatten)]
    pub(super) progress: Progress,
    /// Whether the group's lag deserves a warning.
    pub(super) behind: bool,
    #[serde(flatten)]
    pub(super) limit: DeliveryLimit,
    /// Messages delivered per second.
    pub(super) out_per_second: f64,
    /// In the container's list, those since its brokers started. In the cluster's, the stored ones that were not resent.
    pub(super) dead_letters: i64,
    /// The number of the group's topics, including those that `topics` omits.
    pub(super) topic_count: usize,
    /// The topics with the largest lag, at most `TOPICS_PER_GROUP_MAX`.
    pub(super) topics: Vec<TopicLag>,
}

/// What a list knows about how a group consumes. The variant is the name of the JSON field.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Consumption {
    /// In the container's list: `pull`, `push` or `pop`; `None` if no consumer is connected.
    Mode(Option<&'static str>),
    /// In the cluster's list.
    Broadcasting(bool),
}

/// A group's progress in some of its queues.
#[derive(Default, Serialize)]
pub(super) struct Progress {
    pub(super) lag_messages: i64,
    /// The age of the oldest unconsumed message whose age is known.
    pub(super) lag_ms: Option<i64>,
    inflight_messages: i64,
}

impl Progress {
    pub(super) fn of<'a>(queues: impl IntoIterator<Item = &'a QueueLag>) -> Progress {
        let mut sum = Progress::default();
        for queue in queues {
            sum.lag_messages += queue.lag;
            sum.lag_ms = sum.lag_ms.max(queue.lag_millis.filter(|_| queue.lag > 0));
            sum.inflight_messages += queue.in_flight;
        }
        sum
    }

    /// Returns whether the lag of a group with this many consumers deserves a warning.
    pub(super) fn is_behind(&self, consumers: usize) -> bool {
        self.lag_ms >= Some(BEHIND_AFTER_MILLIS) && (consumers > 0 || self.lag_messages > OFFLINE_GROUP_LAG_THRESHOLD)
    }
}

#[derive(Serialize)]
pub(super) struct TopicLag {
    pub(super) name: String,
    pub(super) lag_messages: i64,
}

impl Row for GroupRow {
    const SORT_ORDERS: &'static [SortOrder<GroupRow>] = &[
        ("lag", |group| group.progress.lag_messages as f64),
        ("age", |group| group.progress.lag_ms.unwrap_or(0) as f64),
        ("rate", |group| group.out_per_second),
    ];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.name].into_iter().chain(self.topics.iter().map(|topic| &*topic.name))
    }

    fn is_system(&self) -> bool {
        self.system == Some(true)
    }
}

/// A group's values from the snapshots that have been added so far.
#[derive(Default)]
struct GroupSum<'a> {
    consumers: usize,
    mode: Option<&'static str>,
    progress: Progress,
    limit: DeliveryLimit,
    out_per_second: f64,
    dead_letters: u64,
    has_user_topic: bool,
    lag_by_topic: BTreeMap<&'a Arc<str>, i64>,
}

pub(super) async fn rows(snapshots: Vec<&Snapshot>) -> Rows<GroupRow> {
    let mut sums = BTreeMap::new();
    for snapshot in snapshots {
        add_snapshot(&mut sums, snapshot);
        let_others_run().await;
    }
    let is_complete = sums.keys().all(|name| &***name != OVERFLOW_LABEL);
    Rows { rows: sums.into_iter().map(|(name, sum)| sum.finish(name)).collect(), is_complete }
}

fn add_snapshot<'a>(sums: &mut BTreeMap<&'a Arc<str>, GroupSum<'a>>, snapshot: &'a Snapshot) {
    for lag in &snapshot.lags {
        let sum = sums.entry(&lag.group).or_default();
        sum.has_user_topic |= !lag.is_system;
        sum.progress.lag_messages += lag.lag_messages;
        sum.progress.inflight_messages += lag.inflight_messages;
        sum.progress.lag_ms = sum.progress.lag_ms.max(lag.lag_millis);
        // Every push consumer subscribes to its retry topic, which is of interest only if messages wait in it.
        if !lag.is_retry || lag.lag_messages > 0 {
            *sum.lag_by_topic.entry(&lag.topic).or_default() += lag.lag_messages;
        }
    }
    // The entries of one group are adjacent, and their sum is the group's consumer count at this broker. Across
    // brokers, the maximum is taken instead of the sum, because a consumer connects to every broker.
    for entries in snapshot.consumers.chunk_by(|one, other| one.group == other.group) {
        let sum = sums.entry(&entries[0].group).or_default();
        sum.has_user_topic |= !entries[0].is_system;
        sum.consumers = sum.consumers.max(entries.iter().map(|entry| entry.connections).sum());
        sum.mode = Some(match entries[0].consume_type {
            ConsumeType::ConsumeActively => "pull",
            ConsumeType::ConsumePassively => "push",
            ConsumeType::ConsumePop => "pop",
        });
    }
    for (group, limit) in &snapshot.group_limits {
        if let Some(sum) = sums.get_mut(group) {
            sum.limit = sum.limit.strictest(*limit);
        }
    }
    for counts in &snapshot.outgoing {
        if let Some(sum) = sums.get_mut(&counts.group) {
            sum.out_per_second += counts.delivery_rate;
            sum.dead_letters += counts.totals.dead_lettered;
        }
    }
}

impl GroupSum<'_> {
    fn finish(self, name: &str) -> GroupRow {
        let mut topics: Vec<TopicLag> = self
            .lag_by_topic
            .into_iter()
            .map(|(name, lag_messages)| TopicLag { name: name.to_string(), lag_messages })
            .collect();
        let topic_count = topics.len();
        topics.sort_by_key(|topic| std::cmp::Reverse(topic.lag_messages));
        topics.truncate(TOPICS_PER_GROUP_MAX);
        GroupRow {
            name: truncate_name(name),
            system: Some(!self.has_user_topic || is_system_group(name)),
            consumers: self.consumers,
            consumption: Consumption::Mode(self.mode),
            behind: self.progress.is_behind(self.consumers),
            limit: self.limit,
            progress: self.progress,
            out_per_second: round_rate(self.out_per_second),
            dead_letters: self.dead_letters.try_into().unwrap_or(i64::MAX),
            topic_count,
            topics,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_built_in_group_is_a_system_group_whatever_it_consumes() {
        let is_system = |name| GroupSum { has_user_topic: true, ..GroupSum::default() }.finish(name).is_system();
        assert!(is_system("TOOLS_CONSUMER") && !is_system("billing"));
    }

    #[test]
    fn a_group_with_old_messages_is_behind_unless_it_is_offline_with_a_small_lag() {
        let is_behind = |consumers, lag_messages, lag_ms| {
            Progress { lag_messages, lag_ms, inflight_messages: 0 }.is_behind(consumers)
        };
        assert!(is_behind(1, 1, Some(60_000)));
        assert!(is_behind(0, 1_001, Some(60_000)));
        assert!(!is_behind(0, 1_000, Some(60_000)));
        assert!(!is_behind(1, 1_000_000, Some(59_999)));
        assert!(!is_behind(1, 1_000_000, None));
    }

    #[test]
    fn each_list_has_only_its_own_fields() {
        let rest = concat!(
            r#""lag_messages":0,"lag_ms":null,"inflight_messages":0,"behind":false,"paused":false,"max_rate":null,"#,
            r#""out_per_second":0.0,"dead_letters":0,"topic_count":0,"topics":[]"#
        );
        let local = GroupSum::default().finish("g");
        let json = serde_json::to_string(&local).unwrap();
        assert_eq!(json, format!(r#"{{"name":"g","system":true,"consumers":0,"mode":null,{rest}}}"#));
        let of_cluster = GroupRow { system: None, consumption: Consumption::Broadcasting(false), ..local };
        let json = serde_json::to_string(&of_cluster).unwrap();
        assert_eq!(json, format!(r#"{{"name":"g","consumers":0,"broadcasting":false,{rest}}}"#));
    }
}

//! Finds retries that a group's earlier consumers have left, and that its current ones do not read.

use std::collections::BTreeMap;

use mqcontainer_admin::{Finding, Group, QueueLag, Subject};
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::heartbeat::ConsumeType;
use mqcontainer_protocol::pop::Source;
use mqcontainer_protocol::topic_name;

use super::{Check, Diagnosis};
use crate::commands::format;

/// The time within which a broker transfers a pull retry to gRPC consumers, if it can.
const TRANSFER_MILLIS_MAX: i64 = 60_000;

pub(super) fn check(group: &Group, report: &mut Diagnosis) {
    let name = &group.name;
    let pull_retries = topic_name::retry_topic(name);
    let is_stranded = |queue: &&QueueLag| match group.consume_type {
        _ if queue.lag == 0 || group.subscriptions.contains_key(&queue.topic) => false,
        Some(ConsumeType::ConsumeActively) => {
            queue.topic == pull_retries || Source::popped_topic(&queue.topic, name) != queue.topic
        }
        Some(ConsumeType::ConsumePop) => {
            queue.topic == pull_retries && queue.lag_millis.is_none_or(|age| age > TRANSFER_MILLIS_MAX)
        }
        Some(ConsumeType::ConsumePassively) | None => false,
    };
    let mut stranded: BTreeMap<(&str, Option<String>), i64> = BTreeMap::new();
    for queue in group.queues.iter().filter(is_stranded) {
        let cluster = report.cluster_to_select(&queue.broker).map(str::to_owned);
        *stranded.entry((queue.topic.as_str(), cluster)).or_default() += queue.lag;
    }
    for ((topic, cluster), count) in stranded {
        let problem = format!(
            "{name} has {} to retry in {topic}, which its consumers do not read",
            format::count(count, "message")
        );
        let remedy = match group.consume_type {
            Some(ConsumeType::ConsumeActively) => "subscribe the consumers to that topic",
            _ => "run one remoting push consumer of the group",
        };
        let skip = Advice::skip_topic(name, topic).in_cluster(cluster.as_deref());
        let next_step = format!("To deliver them, {remedy}. To skip them, run {skip}.");
        report.add(Check::Subscriptions, Finding::problem(Subject::Group(name.clone()), problem), next_step);
    }
}

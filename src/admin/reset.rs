//! Offset resets in two steps: a plan that changes nothing, and its execution. A `Partial` result holds the value from
//! the brokers that succeeded and the errors of the others.

use std::collections::BTreeSet;

use serde::Serialize;

use super::client::{command, concurrently, try_concurrently};
use super::error::{none_if_rejected_with, split_off_errors};
use super::{AdminClient, Broker, Error, Partial, Position, Scope};
use crate::protocol::body::MessageQueue;
use crate::protocol::body::heartbeat::MessageModel;
use crate::protocol::body::progress::ResetOffsetBody;
use crate::protocol::codes::{request, response};
use crate::protocol::headers::group_admin::ResetOffsetRequest;
use crate::protocol::headers::offset::UpdateConsumerOffsetRequest;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::protocol::pop::Source;
use crate::protocol::topic_name;

/// The change of a group's consumer offset in one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct OffsetChange {
    /// The topic.
    pub topic: String,
    /// The broker name.
    pub broker: String,
    /// The queue id.
    pub queue: i32,
    /// The consumer offset when the reset was planned.
    pub from: i64,
    /// The new consumer offset.
    pub to: i64,
}

/// A reset that has not been executed yet.
#[derive(Clone, Debug)]
pub struct ResetPlan {
    group: String,
    position: Position,
    is_broadcasting: bool,
    /// One step for each topic on each master: the master, the topic and the changes in its queues.
    steps: Vec<(Broker, String, Vec<OffsetChange>)>,
}

impl ResetPlan {
    /// Returns whether the connected consumers broadcast. They then keep their own offsets, so that
    /// [`OffsetChange::from`] is meaningless.
    #[must_use]
    pub fn is_broadcasting(&self) -> bool {
        self.is_broadcasting
    }

    /// Iterates over the expected changes.
    pub fn changes(&self) -> impl Iterator<Item = &OffsetChange> {
        self.steps.iter().flat_map(|(_, _, changes)| changes)
    }
}

/// Selects the topics to reset, given those in which the group has offsets.
///
/// A reset to the end of the queues includes the retry topics, because a Java broker would otherwise continue
/// to deliver the pending retries. `%RETRY%group` is shared by all topics of the group, so it is included only if all
/// of them are reset. A reset to an earlier position excludes the retry topics, because it would otherwise replay
/// retries that have long succeeded.
fn topics_to_reset(
    group: &str,
    topic: Option<&str>,
    position: Position,
    consumed_topics_of_group: &BTreeSet<String>,
) -> BTreeSet<String> {
    let is_reset_to_end = position == Position::Last;
    let Some(topic) = topic else {
        return consumed_topics_of_group
            .iter()
            .filter(|topic| is_reset_to_end || !topic_name::is_retry(topic))
            .cloned()
            .collect();
    };
    let pop_retry_topics = [Source::RetryV1, Source::RetryV2].map(|source| source.topic(topic, group).into_owned());
    pop_retry_topics
        .into_iter()
        .filter(|retry| is_reset_to_end && consumed_topics_of_group.contains(retry))
        .chain([topic.to_owned()])
        .collect()
}

impl AdminClient {
    /// Computes the offsets that a reset would set, in one topic or in all topics in which the group has offsets.
    ///
    /// # Errors
    /// The topic or group does not exist, the group has no offsets, or no NameServer responds.
    pub async fn plan_reset(
        &self,
        group: &str,
        topic: Option<&str>,
        position: Position,
    ) -> Result<Partial<ResetPlan>, Error> {
        let Partial { value: brokers, mut errors } = match topic {
            Some(topic) => self.brokers_to_query_for(topic, &Scope::default()).await?,
            None => self.brokers_to_query().await?,
        };
        let masters: Vec<&Broker> = brokers.iter().filter(|broker| broker.is_master()).collect();
        // The changes are `None` if the group does not exist on that master.
        let plan_for_master = |broker| async move {
            let Some(_) = self.group_config(broker, group).await? else { return Ok((broker, None)) };
            let topics = topics_to_reset(group, topic, position, &self.consumed_topics(broker, group).await?);
            Ok((broker, Some(self.plan_on_broker(broker, group, &topics, position).await?)))
        };
        let plans =
            split_off_errors(concurrently(masters.into_iter().map(plan_for_master).collect()).await, &mut errors);
        if errors.is_empty() && plans.iter().all(|(_, changes)| changes.is_none()) {
            return Err(Error::not_found("group", group));
        }
        let mut steps = Vec::new();
        for (broker, changes) in plans {
            if changes.is_none() && topic.is_some() {
                errors.push(Error::Invalid(format!("group {group} does not exist on {}", broker.name)));
            }
            for changes in changes.unwrap_or_default().chunk_by(|a, b| a.topic == b.topic) {
                steps.push((broker.clone(), changes[0].topic.clone(), changes.to_vec()));
            }
        }
        if steps.is_empty() {
            let no_offsets = || Error::Invalid(format!("group {group} has no consumer offsets; name a topic"));
            return Err(errors.pop().unwrap_or_else(no_offsets));
        }
        // Reset the retry topics last. Until an original topic is reset, its messages can still fail and add retries,
        // which must be skipped too.
        steps.sort_by_key(|(_, topic, _)| (topic_name::is_retry(topic), topic.clone()));
        // Find out whether the consumers broadcast. That only affects how the plan is described, so a failure of the
        // query is ignored.
        let (first_master, _, _) = &steps[0];
        let online_consumers = self.consumers(first_master, group).await.ok().flatten();
        let is_broadcasting =
            online_consumers.is_some_and(|consumers| consumers.message_model == MessageModel::Broadcasting);
        Ok(Partial { value: ResetPlan { group: group.to_owned(), position, is_broadcasting, steps }, errors })
    }

    async fn plan_on_broker(
        &self,
        broker: &Broker,
        group: &str,
        topics: &BTreeSet<String>,
        position: Position,
    ) -> Result<Vec<OffsetChange>, Error> {
        let offsets = self.consume_stats_for_topics(broker, group, topics).await?.offset_table;
        let changes =
            offsets.into_iter().map(|(MessageQueue { broker_name, queue_id: queue, topic }, offsets)| async move {
                let to = match position {
                    Position::First => self.min_offset(broker, &topic, queue).await?,
                    Position::Last => offsets.broker_offset,
                    Position::Time(time) => self.offset_at(broker, &topic, queue, time).await?,
                };
                Ok(OffsetChange { topic, broker: broker_name, queue, from: offsets.consumer_offset, to })
            });
        let mut changes = try_concurrently(changes.collect()).await?;
        changes.sort_by(|a, b| (&a.topic, a.queue).cmp(&(&b.topic, b.queue)));
        Ok(changes)
    }

    /// Executes a reset and returns the offsets that the brokers have set. They differ from the plan if the queues have
    /// changed in the meantime. Connected consumers continue at the new offsets.
    pub async fn reset(&self, plan: &ResetPlan) -> Partial<Vec<OffsetChange>> {
        let mut result = Partial::<Vec<OffsetChange>>::default();
        // Reset one topic at a time, on all its masters concurrently.
        for steps in plan.steps.chunk_by(|(_, a, _), (_, b, _)| a == b) {
            let resets =
                steps.iter().map(|(broker, topic, changes)| self.reset_on_broker(broker, plan, topic, changes));
            let results = concurrently(resets.collect()).await;
            result.value.extend(split_off_errors(results, &mut result.errors).into_iter().flatten());
        }
        result
    }

    async fn reset_on_broker(
        &self,
        broker: &Broker,
        plan: &ResetPlan,
        topic: &str,
        planned: &[OffsetChange],
    ) -> Result<Vec<OffsetChange>, Error> {
        // In this request, the timestamp -1 means the end of the queue, and the queue id -1 means all queues.
        let timestamp = match plan.position {
            Position::First => Millis(0),
            Position::Last => Millis(-1),
            Position::Time(time) => time.max(Millis(0)),
        };
        let group = plan.group.as_str();
        let header =
            ResetOffsetRequest { topic, group, queue_id: Some(QueueId(-1)), offset: None, timestamp, is_force: true };
        let reset = self.call_json(broker, command(request::INVOKE_BROKER_TO_RESET_OFFSET, |ext| header.encode(ext)));
        let mut changes = planned.to_vec();
        let Some(ResetOffsetBody { offset_table }) = none_if_rejected_with(response::CONSUMER_NOT_ONLINE, reset.await)?
        else {
            // Without `useServerSideResetOffset`, a Java broker resets only through connected consumers. None is
            // connected, so commit the planned offsets directly.
            for change in planned {
                self.commit_offset(broker, group, topic, change.queue, change.to).await?;
            }
            return Ok(changes);
        };
        for (queue, offset) in offset_table {
            if let Ok(index) = changes.binary_search_by_key(&queue.queue_id, |change| change.queue) {
                changes[index].to = offset;
            }
        }
        Ok(changes)
    }

    pub(super) async fn commit_offset(
        &self,
        broker: &Broker,
        group: &str,
        topic: &str,
        queue: i32,
        offset: i64,
    ) -> Result<(), Error> {
        let (queue_id, commit_offset) = (QueueId(queue), QueueOffset(offset));
        let header = UpdateConsumerOffsetRequest { consumer_group: group, topic, queue_id, commit_offset };
        self.call(broker, command(request::UPDATE_CONSUMER_OFFSET, |ext| header.encode(ext))).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reset_to_the_end_includes_retry_topics() {
        let consumed_topics_of_group = ["%RETRY%g", "%RETRY%g+b", "%RETRY%g_a", "a", "b"].map(str::to_owned).into();
        let topics = |topic, position| Vec::from_iter(topics_to_reset("g", topic, position, &consumed_topics_of_group));
        assert_eq!(topics(None, Position::First), ["a", "b"]);
        assert_eq!(topics(Some("a"), Position::Time(Millis(5))), ["a"]);
        assert_eq!(topics(Some("a"), Position::Last), ["%RETRY%g_a", "a"]);
        assert_eq!(topics(Some("b"), Position::Last), ["%RETRY%g+b", "b"]);
        assert_eq!(topics(None, Position::Last).len(), 5);
    }
}

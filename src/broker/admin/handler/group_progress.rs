//! GET_GROUP_PROGRESS, with which a consumer's user sees its own group. Java's requests for the same data need the right
//! Get, and name all topics of the group. This response leaves out the topics that the caller may not read.

use std::collections::BTreeSet;

use super::consume_progress::{ConsumeStatsReader, GroupTopics};
use super::query_message::Query;
use super::stats::{StatsQuery, connected_consumers, reported_topic};
use crate::auth::RecordScope;
use crate::broker::clients::Clients;
use crate::broker::engine::consumption::ConsumerState;
use crate::broker::engine::context::BrokerContext;
use crate::broker::engine::request::ok_json;
use crate::broker::error::Error;
use crate::broker::metadata::Metadata;
use crate::broker::metrics::stats::Stats;
use crate::protocol::body::heartbeat::MessageModel;
use crate::protocol::body::progress::GroupProgress;
use crate::protocol::command::Command;
use crate::protocol::headers::group_admin::GroupRequest;
use crate::protocol::ids::Millis;
use crate::store::{ReadError, ReadMode, View};

/// A response whose queues still have to be read from the store.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupProgressQuery {
    body: GroupProgress,
    reader: ConsumeStatsReader,
    pub(super) topics: GroupTopics,
    now: Millis,
}

impl GroupProgressQuery {
    pub(super) fn run(&self, view: &View, read_mode: ReadMode) -> Result<Command, ReadError> {
        let queues = self.reader.read_queue_progress(view, &self.topics, self.now, read_mode)?;
        Ok(ok_json(&GroupProgress { queues, ..self.body.clone() }))
    }
}

/// Selects the topics in which the group has offsets or to which it subscribes. It never creates the group.
pub(crate) fn build_query(
    metadata: &Metadata,
    clients: &Clients,
    consumer_state: &ConsumerState,
    stats: &Stats,
    context: &BrokerContext,
    command: &Command,
) -> Result<Query, Error> {
    let group = GroupRequest::decode(&command.ext)?.group;
    let retry_max_times = metadata.group(group)?.1.retry_max_times;
    let scope = RecordScope::of(command);
    let mut names: BTreeSet<String> = consumer_state.offsets.topics_of(group).map(ToString::to_string).collect();
    names.retain(|topic| scope.allows_topic_of_group(topic, group));
    let mut consumers = connected_consumers(clients, group).filter(|it| !it.connection_set.is_empty());
    if let Some(consumers) = &mut consumers {
        consumers.subscription_table.retain(|topic, _| scope.allows_topic_of_group(topic, group));
        names.extend(consumers.subscription_table.keys().cloned());
        // Broadcasting consumers never advance the broker's offsets.
        if consumers.message_model == MessageModel::Broadcasting {
            names.clear();
        }
    }
    let existing = names.iter().filter_map(|topic| metadata.topic_or_lmq(context, topic).ok());
    let topics: Vec<_> =
        existing.map(|(topic, config)| reported_topic(stats, group, topic, config.read_queue_nums)).collect();
    let consume_tps = topics.iter().map(|topic| topic.consume_tps).sum();
    Ok(Query::Stats(StatsQuery::GroupProgress(Box::new(GroupProgressQuery {
        body: GroupProgress { retry_max_times, consumers, consume_tps, queues: Vec::new() },
        reader: ConsumeStatsReader::new(&consumer_state.offsets, context),
        topics: GroupTopics { group: group.into(), topics },
        now: context.time.wall,
    }))))
}

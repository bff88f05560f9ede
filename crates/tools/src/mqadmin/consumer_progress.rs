//! `mqadmin consumerProgress`, which prints the lag of one consumer group by queue, or a summary line for each group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use clap::Args;
use mqcontainer_admin::{AdminClient, Broker};
use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::connection::ConsumerConnection;
use mqcontainer_protocol::body::heartbeat::{ConsumeType, MessageModel};
use mqcontainer_protocol::body::progress::OffsetWrapper;
use mqcontainer_protocol::codes::version;
use mqcontainer_protocol::topic_name;

use super::{brokers, java_format, values};
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    /// The consumer group [default: one line for each group that has a retry topic]
    #[arg(short, long = "groupName")]
    group: Option<String>,
    /// With -g, only this topic
    #[arg(short, long = "topicName")]
    topic: Option<String>,
    /// With -g, whether to show the consumer that holds each queue [default: false]
    #[arg(short = 's', long = "showClientIP", value_name = "BOOL", value_parser = values::boolean)]
    shows_clients: Option<bool>,
    /// For a topic without a route, such as a light message queue: its cluster or its parent topic
    #[arg(short, long)]
    cluster: Option<String>,
}

/// The progress of a consumer group on one broker, or summed over several brokers.
#[derive(Default)]
struct Progress {
    /// Messages delivered per second.
    consume_tps: f64,
    offsets: BTreeMap<MessageQueue, OffsetWrapper>,
    /// The group's connected consumers, or `None` if it is offline.
    consumers: Option<ConsumerConnection>,
}

impl Progress {
    async fn fetch(
        admin: &AdminClient,
        broker: &Broker,
        group: &str,
        topic: Option<&str>,
    ) -> Result<Progress, mqcontainer_admin::Error> {
        let (stats, consumers) =
            tokio::try_join!(admin.group_stats(broker, group, topic), admin.consumers(broker, group))?;
        Ok(Progress { consume_tps: stats.consume_tps, offsets: stats.offset_table, consumers })
    }

    fn add(&mut self, other: Progress) {
        self.consume_tps += other.consume_tps;
        self.offsets.extend(other.offsets);
        self.consumers = self.consumers.take().or(other.consumers);
    }

    fn total(&self, count: fn(&OffsetWrapper) -> i64) -> i64 {
        self.offsets.values().map(count).fold(0, i64::saturating_add)
    }
}

fn lag(offsets: &OffsetWrapper) -> i64 {
    offsets.broker_offset.saturating_sub(offsets.consumer_offset)
}

fn in_flight(offsets: &OffsetWrapper) -> i64 {
    offsets.pull_offset.saturating_sub(offsets.consumer_offset)
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Some(group) = &arguments.group else { return print_all_groups(admin, out).await };
    let topic = arguments.topic.as_deref();
    let brokers = match (topic, &arguments.cluster) {
        // `cluster` is looked up as a topic: it is either a parent topic or the topic named after the cluster.
        (Some(topic), Some(cluster)) if admin.route(topic).await?.is_none() => {
            brokers::hosting_topic(cluster, admin, out).await?
        }
        (Some(topic), _) => brokers::hosting_topic(topic, admin, out).await?,
        (None, _) => out.warn_and_take_value(admin.brokers_to_query().await?),
    };
    let mut progress = Progress::default();
    let fetch = async |broker: &Broker| Progress::fetch(admin, broker, group, topic).await;
    for (_, on_broker) in brokers::request_each(&brokers, out, fetch).await? {
        progress.add(on_broker);
    }
    if progress.offsets.is_empty() {
        let no_offsets_error = |reason| Err(Error::Failed(format!("group {group} has no consumer offsets: {reason}")));
        match progress.consumers.as_ref().map(|consumers| consumers.message_model) {
            None => return no_offsets_error("it has not consumed anything, and no consumer is connected"),
            Some(MessageModel::Broadcasting) => return no_offsets_error("broadcasting consumers store their own"),
            Some(_) => {}
        }
    }
    let clients = if arguments.shows_clients == Some(true) { Some(client_ips(group, admin, out).await?) } else { None };
    print_queues(&progress, clients.as_ref(), out)
}

/// Maps each queue to the IP address of its consumer, which is the part of the client id before the `@`.
async fn client_ips(
    group: &str,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<BTreeMap<MessageQueue, String>, Error> {
    let queues = match admin.group(group).await {
        Err(mqcontainer_admin::Error::NotFound { .. }) => Vec::new(),
        result => out.warn_and_take_value(result?).queues,
    };
    let holders = queues.into_iter().filter_map(|queue_lag| {
        let ip = queue_lag.client_id?.split('@').next()?.to_owned();
        Some((MessageQueue { broker_name: queue_lag.broker, queue_id: queue_lag.queue, topic: queue_lag.topic }, ip))
    });
    Ok(holders.collect())
}

fn print_queues(
    progress: &Progress,
    clients: Option<&BTreeMap<MessageQueue, String>>,
    out: &mut Output,
) -> Result<(), Error> {
    let client_cell = |ip: &str| if clients.is_some() { format!("{ip:20} ") } else { String::new() };
    out.line(format!(
        "{:64}  {:32}  {:4}  {:20}  {:20}  {}{:20} {:20}#LastTime",
        "#Topic",
        "#Broker Name",
        "#QID",
        "#Broker Offset",
        "#Consumer Offset",
        client_cell("#Client IP"),
        "#Diff",
        "#Inflight"
    ))?;
    let mut queues: Vec<_> = progress.offsets.iter().collect();
    queues.sort_by_key(|&(queue, _)| (&queue.topic, &queue.broker_name, queue.queue_id));
    for (queue, offsets) in queues {
        let last_consumed = match offsets.last_timestamp {
            0 => "N/A".to_owned(),
            millis => java_format::local_time(millis, "%Y-%m-%d %H:%M:%S"),
        };
        out.line(format!(
            "{:64.64}  {:32.32}  {:<4}  {:<20}  {:<20}  {}{:<20} {:<20} {last_consumed}",
            queue.topic,
            queue.broker_name,
            queue.queue_id,
            offsets.broker_offset,
            offsets.consumer_offset,
            client_cell(clients.and_then(|clients| clients.get(queue)).map_or("N/A", String::as_str)),
            lag(offsets),
            in_flight(offsets),
        ))?;
    }
    out.line("")?;
    out.line(format!("Consume TPS: {:.2}", progress.consume_tps))?;
    out.line(format!("Consume Diff Total: {}", progress.total(lag)))?;
    out.line(format!("Consume Inflight Total: {}", progress.total(in_flight)))
}

async fn print_all_groups(admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let topics = admin.topic_names().await?;
    // Derive the group names from the retry topics. Cut each name at a `+`, because a POP retry topic can be named
    // `%RETRY%group+topic`.
    let names: BTreeSet<&str> =
        topics.iter().filter_map(|topic| topic.strip_prefix(topic_name::RETRY_PREFIX)?.split('+').next()).collect();
    let brokers = if names.is_empty() { Vec::new() } else { out.warn_and_take_value(admin.brokers_to_query().await?) };
    let fetch_all = async |broker: &Broker| {
        let mut on_broker = Vec::new();
        for name in &names {
            on_broker.push((*name, Progress::fetch(admin, broker, name, None).await?));
        }
        Ok(on_broker)
    };
    let mut groups: BTreeMap<&str, Progress> = BTreeMap::new();
    for (name, progress) in brokers::request_each(&brokers, out, fetch_all).await?.into_iter().flat_map(|(_, all)| all)
    {
        groups.entry(name).or_default().add(progress);
    }
    out.line(group_row("#Group", [&"#Count", &"#Version", &"#Type", &"#Model", &"#TPS", &"#Diff Total"]))?;
    groups.iter().try_for_each(|(name, progress)| out.line(summarize(name, progress)))
}

fn summarize(group: &str, progress: &Progress) -> String {
    let connections = progress.consumers.as_ref().map_or(&[][..], |consumers| &consumers.connection_set);
    let oldest_version = connections.iter().map(|connection| connection.version).min();
    let oldest_version = oldest_version.map_or_else(|| "OFFLINE".to_owned(), version::name);
    let (kind, model) = match progress.consumers.as_ref().map(|online| (online.consume_type, online.message_model)) {
        None => ("", ""),
        Some((ConsumeType::ConsumeActively, _)) => ("PULL", ""),
        Some((ConsumeType::ConsumePassively, MessageModel::Broadcasting)) => ("PUSH", "BROADCASTING"),
        Some((ConsumeType::ConsumePassively, MessageModel::Clustering)) => ("PUSH", "CLUSTERING"),
        Some(_) => ("PUSH", ""),
    };
    let consume_tps = progress.consume_tps.trunc();
    group_row(group, [&connections.len(), &oldest_version, &kind, &model, &consume_tps, &progress.total(lag)])
}

fn group_row(group: &str, [consumers, version, kind, model, consume_tps, lag]: [&dyn Display; 6]) -> String {
    format!("{group:64.64}  {consumers:<6}  {version:<24} {kind:<5}  {model:<14}  {consume_tps:<7}  {lag}")
}

//! `mqadmin topicStatus`.

use std::fmt::Display;

use clap::Args;
use mqcontainer_admin::AdminClient;

use super::{brokers, java_format};
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// For a topic without a route, such as a light message queue: its cluster or its parent topic
    #[arg(short, long)]
    cluster: Option<String>,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let topic = &arguments.topic;
    // `--cluster` can be looked up like a topic, because every broker registers a topic that is named after its
    // cluster.
    let brokers = brokers::hosting_topic(arguments.cluster.as_ref().unwrap_or(topic), admin, out).await?;
    let tables = brokers::request_each(&brokers, out, async |broker| admin.topic_stats(broker, topic).await).await?;
    out.line(row("#Broker Name", [&"#QID", &"#Min Offset", &"#Max Offset", &"#Last Updated"]))?;
    for (queue, offsets) in tables.iter().flat_map(|(_, table)| &table.offset_table) {
        let stored_at = match offsets.last_update_timestamp {
            ..=0 => String::new(),
            millis => java_format::local_time(millis, "%Y-%m-%d %H:%M:%S,%3f"),
        };
        out.line(row(&queue.broker_name, [&queue.queue_id, &offsets.min_offset, &offsets.max_offset, &stored_at]))?;
    }
    let put_rate: f64 = tables.iter().map(|(_, table)| table.topic_put_tps).sum();
    out.line("")?;
    out.line(format!("Topic Put TPS: {put_rate:?}"))
}

fn row(broker: &str, [queue, min_offset, max_offset, stored_at]: [&dyn Display; 4]) -> String {
    format!("{broker:32.32}  {queue:<4}  {min_offset:<20}  {max_offset:<20}    {stored_at}")
}

//! `mqadmin topicRoute`.

use std::fmt::Display;

use clap::Args;
use mqcontainer_admin::AdminClient;
use mqcontainer_protocol::body::route::TopicRouteData;
use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};

use super::java_format;
use crate::commands::{Error, Output};

/// The width of the table.
const TABLE_WIDTH: usize = 158;

#[derive(Args)]
pub(super) struct Arguments {
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// Print a table instead of JSON
    #[arg(short, long)]
    list: bool,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Some(mut route) = admin.route(&arguments.topic).await? else {
        // This fails if the NameServer lacks the route because its host is cut off.
        admin.membership(Some(arguments.topic.as_str())).await?;
        return Err(mqcontainer_admin::Error::NotFound { kind: "topic", name: arguments.topic }.into());
    };
    route.broker_datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
    route.queue_datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
    if arguments.list { print_table(&route, out) } else { print_json(&route, out) }
}

/// Prints JSON as Java does: indented with tabs, without a space after a colon, and with broker ids as unquoted keys.
fn print_json(route: &TopicRouteData, out: &mut Output) -> Result<(), Error> {
    let mut json = Vec::new();
    let mut serializer = Serializer::with_formatter(&mut json, PrettyFormatter::with_indent(b"\t"));
    route.serialize(&mut serializer).map_err(|error| Error::Output(error.into()))?;
    for line in String::from_utf8_lossy(&json).lines() {
        let (indentation, content) = line.split_at(line.len() - line.trim_start_matches('\t').len());
        out.raw(indentation.as_bytes())?;
        match content.strip_prefix('"').and_then(|member| member.split_once("\": ")) {
            Some((id, address)) if id.parse::<i64>().is_ok() => out.line(format!("{id}:{address}"))?,
            Some((key, value)) => out.line(format!("\"{key}\":{value}"))?,
            None => out.line(content)?,
        }
    }
    Ok(())
}

fn print_table(route: &TopicRouteData, out: &mut Output) -> Result<(), Error> {
    out.line(row([&"#ClusterName", &"#BrokerName", &"#BrokerAddrs", &"#ReadQueue", &"#WriteQueue", &"#Perm"]))?;
    let (mut read_total, mut write_total) = (0, 0);
    for broker in &route.broker_datas {
        let Some(queues) = route.queue_datas.iter().find(|queues| queues.broker_name == broker.broker_name) else {
            continue;
        };
        let (read, write) = (i64::from(queues.read_queue_nums), i64::from(queues.write_queue_nums));
        let addresses = java_format::map(&broker.broker_addrs);
        out.line(row([&broker.cluster, &broker.broker_name, &addresses, &read, &write, &queues.perm]))?;
        read_total += read;
        write_total += write;
    }
    out.line("-".repeat(TABLE_WIDTH))?;
    out.line(row([&"Total:", &route.queue_datas.len(), &"", &read_total, &write_total, &""]))
}

fn row([cluster, broker, addresses, read, write, permission]: [&dyn Display; 6]) -> String {
    format!("{cluster:<45} {broker:<32} {addresses:<50} {read:<10} {write:<11} {permission:<5}")
}

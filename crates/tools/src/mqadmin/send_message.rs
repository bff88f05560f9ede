//! `mqadmin sendMessage`.

use std::fmt::Display;

use clap::Args;
use mqcontainer_admin::{AdminClient, NewMessage};

use super::values;
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// The body
    #[arg(short = 'p', long)]
    body: String,
    /// The keys, separated by spaces
    #[arg(short, long = "key")]
    keys: Option<String>,
    /// The tag
    #[arg(short = 'c', long = "tags")]
    tag: Option<String>,
    /// The broker name of the queue that -i selects
    #[arg(short, long)]
    broker: Option<String>,
    /// The queue id
    #[arg(short = 'i', long = "qid", requires = "broker")]
    queue: Option<i32>,
    /// Accepted, but no message trace is recorded
    #[arg(short = 'm', long = "msgTraceEnable", value_name = "BOOL", value_parser = values::boolean)]
    is_traced: Option<bool>,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    if arguments.is_traced == Some(true) {
        out.note("note: no message trace is recorded; use Java's mqadmin for that");
    }
    let mut producer = admin.open_producer(&arguments.topic, /* may_span_clusters */ true).await?;
    match (&arguments.broker, arguments.queue) {
        (Some(broker), Some(queue @ 0..)) => producer.pin_to_queue(broker, queue)?,
        (Some(_), _) => out.note("note: as in Java, -b has no effect unless -i selects a queue"),
        (None, _) => {}
    }
    let message = NewMessage {
        body: arguments.body.into(),
        tag: arguments.tag.filter(|tag| !tag.is_empty()),
        keys: arguments.keys.unwrap_or_default().split_whitespace().map(str::to_owned).collect(),
        ..NewMessage::default()
    };
    let receipt = producer.send(&message).await?;
    if !receipt.is_confirmed() {
        out.warn_incomplete(
            "the message is stored, but not yet flushed or replicated as the broker's configuration requires",
        );
    }
    let status = if receipt.is_confirmed() { "SEND_OK" } else { receipt.status };
    out.line(row([&"#Broker Name", &"#QID", &"#Send Result", &"#MsgId"]))?;
    out.line(row([&receipt.broker, &receipt.queue, &status, &receipt.id]))
}

fn row([broker, queue, status, id]: [&dyn Display; 4]) -> String {
    format!("{broker:<32}  {queue:<4}  {status:<20}    {id}")
}

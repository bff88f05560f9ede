//! `mqcontainer send`: sends a body from the command line or a file, each line of stdin, or copies of messages.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use mqcontainer_admin::internal::Named;
use mqcontainer_admin::{
    AdminClient, Compression, DECOMPRESSED_BYTES_MAX, MessageCopy, NewMessage, Producer, Scope, SendReceipt,
};
use mqcontainer_env::{Disk, SystemDisk};

use super::input::stdin_lines;
use super::interruption::Interruption;
use super::message_json::{Line, parse_line};
use super::values::parse_pair;
use super::{Error, Output, format};
use crate::durations::parse_duration;
use crate::progress::Progress;

pub(super) const EXAMPLES: &str = "\
Examples:
  mqcontainer send orders 'hello' --tag created --key order-17
  mqcontainer send orders --file order.json --delay 10m
  tail -f app.log | mqcontainer send logs --message-group app
  mqcontainer read orders --json | mqcontainer send orders --from-json -n other-cluster";

/// Maximum size of a body before compression. `mqcontainer read` would not decompress a larger one. Brokers apply their
/// own, lower limit to the body as it is sent.
const BODY_BYTES_MAX: usize = DECOMPRESSED_BYTES_MAX;
/// Maximum length of a line of `--from-json`. JSON writes a control character as six bytes.
const JSON_LINE_BYTES_MAX: usize = 7 * BODY_BYTES_MAX;

const CARRIAGE_RETURN_ADVICE: &str =
    r"a carriage return (CR) alone does not end a line, so convert such input with tr '\r' '\n'";
const JSON_LINE_ADVICE: &str = r#"write one object per line, such as {"body": "text", "tag": "paid", "keys": ["k1"]}"#;

#[derive(Args)]
pub struct Arguments {
    /// The topic; it is created if a broker has autoCreateTopicEnable
    topic: String,
    /// The body. With "-", or without BODY and --file, each non-empty line of stdin is one message
    body: Option<OsString>,
    /// Send the content of this file as one message; "-" is stdin
    #[arg(long, value_name = "FILE", conflicts_with = "body")]
    file: Option<PathBuf>,
    /// Read each line of stdin as a message in the form that "read --json" prints
    #[arg(long, conflicts_with_all = ["file", "tag", "keys", "properties", "message_group", "delay", "count"])]
    from_json: bool,
    /// The tag
    #[arg(short, long)]
    tag: Option<String>,
    /// A key by which the message can be looked up; can be repeated
    #[arg(short, long = "key", value_name = "KEY")]
    keys: Vec<String>,
    /// A property; can be repeated
    #[arg(short, long = "property", value_name = "NAME=VALUE", value_parser = parse_pair)]
    properties: Vec<(String, String)>,
    /// Keep the order among the messages with this value, by sending them to the same queue
    #[arg(long, value_name = "NAME")]
    message_group: Option<String>,
    /// Deliver the message after this time, such as 30s or 2h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "message_group")]
    delay: Option<Duration>,
    /// Send each body this many times
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
    count: u64,
    /// Compress the body; consumers decompress it automatically
    #[arg(long, value_name = "FORMAT")]
    compress: Option<CompressionFormat>,
}

#[derive(Clone, Copy, ValueEnum)]
enum CompressionFormat {
    Zlib,
    Lz4,
    Zstd,
}

/// Sends bodies with the same options, and counts them for the summary that is printed at the end.
struct Sender {
    producer: Producer,
    interruption: Interruption,
    /// The message to send. Only its body changes between sends.
    message: NewMessage,
    /// How many times each body is sent (`--count`).
    sends_per_body: u64,
    sent_count: u64,
    /// Number of messages that a broker accepted but did not flush or replicate as configured.
    unconfirmed_count: u64,
    last_receipt: Option<SendReceipt>,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Arguments { topic, body, file, from_json, tag, keys, properties, message_group, delay, count, compress } =
        arguments;
    let body = match file {
        Some(path) => Some(read_file(&path)?),
        None => body.filter(|body| body != "-").map(OsString::into_vec),
    };
    if from_json && body.is_some() {
        return Err(Error::Failed("--from-json reads the messages from stdin, so it takes no body".to_owned()));
    }
    let compression = compress.map(|format| match format {
        CompressionFormat::Zlib => Compression::Zlib,
        CompressionFormat::Lz4 => Compression::Lz4,
        CompressionFormat::Zstd => Compression::Zstd,
    });
    let message = NewMessage { body: Bytes::new(), tag, keys, properties, message_group, delay, compression };
    if admin.cluster().is_some() {
        // A misspelled cluster would look like a missing topic.
        admin.replica_groups_in(&Scope::default()).await?;
    }
    // The route alone would not show that a cluster which is down has the topic too.
    let admin = match admin.in_cluster_of(Named::Topic(&topic), &Scope::default()).await {
        // The topic may be new. A NameServer whose host is cut off lists no brokers, but may have a usable route.
        Err(mqcontainer_admin::Error::NotFound { .. } | mqcontainer_admin::Error::Unavailable(_)) => admin.clone(),
        result => result?,
    };
    let producer = admin.producer(&topic).await?;
    let creates_topic = producer.creates_topic();
    let interruption = Interruption::catch()?;
    let mut sender = Sender {
        producer,
        interruption,
        message,
        sends_per_body: count,
        sent_count: 0,
        unconfirmed_count: 0,
        last_receipt: None,
    };
    let is_interactive = body.is_none() && io::stdin().is_terminal();
    if is_interactive {
        out.note("Each line is sent as one message. Ctrl-D ends the input.");
    } else if !out.is_json() || out.is_file() {
        // With `--json`, each receipt is printed at once, which would garble the bar unless the output goes to a file.
        out.set_progress(Progress::items("messages", body.is_some().then_some(count)));
    }
    let result = match body {
        Some(body) => sender.send(body, out).await,
        None if from_json => sender.send_copies(out).await,
        None => sender.send_lines(out).await,
    };
    out.set_progress(Progress::hidden());
    if let Some(last) = sender.last_receipt.as_ref().filter(|_| creates_topic) {
        out.note(format_args!("Created topic {topic} on {}.", last.broker));
    }
    if sender.unconfirmed_count > 0 {
        let messages = format::count(sender.unconfirmed_count, "message");
        out.warn_incomplete(format_args!(
            "{messages} reached the broker without being flushed or replicated as it requires"
        ));
    }
    match (result, &sender.last_receipt) {
        (Err(error), Some(_)) => {
            Err(Error::Failed(format!("stopped after {}: {error}", format::count(sender.sent_count, "message"))))
        }
        (result, _) if result.is_err() || out.is_json() => result,
        (_, Some(SendReceipt { id, broker, queue, .. })) if sender.sent_count == 1 => {
            out.line(format!("Sent {id} to {topic}, queue {queue} of {broker}."))
        }
        _ => out.line(format!("Sent {} to {topic}.", format::count(sender.sent_count, "message"))),
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, Error> {
    let mut body = Vec::new();
    let read = match path == Path::new("-") {
        true => io::stdin().take(BODY_BYTES_MAX as u64 + 1).read_to_end(&mut body).map(|_| body),
        false => SystemDisk.read(path),
    };
    read.map_err(|error| Error::Failed(format!("cannot read {}: {error}", path.display())))
}

impl Sender {
    async fn send_lines(&mut self, out: &mut Output) -> Result<(), Error> {
        let mut lines = stdin_lines(BODY_BYTES_MAX)?;
        let mut has_warned = false;
        while let Some(line) = self.interruption.cancel(lines.recv()).await?.transpose()? {
            if !has_warned && line.text.contains(&b'\r') {
                has_warned = true;
                out.note(format_args!(
                    "warning: line {} is sent as one message; {CARRIAGE_RETURN_ADVICE}",
                    line.number
                ));
            }
            self.send(line.text, out).await?;
        }
        Ok(())
    }

    async fn send(&mut self, body: Vec<u8>, out: &mut Output) -> Result<(), Error> {
        if body.len() > BODY_BYTES_MAX {
            return Err(Error::Failed(format!("the body is larger than {} MiB", BODY_BYTES_MAX >> 20)));
        }
        self.message.body = body.into();
        for _ in 0..self.sends_per_body {
            self.interruption.check()?;
            let result = self.interruption.complete(self.producer.send(&self.message)).await;
            self.record(result, out)?;
        }
        Ok(())
    }

    async fn send_copies(&mut self, out: &mut Output) -> Result<(), Error> {
        let mut lines = stdin_lines(JSON_LINE_BYTES_MAX)?;
        let mut has_warned_of_delay = false;
        let mut has_warned_of_fields = false;
        while let Some(line) = self.interruption.cancel(lines.recv()).await?.transpose()? {
            if str::from_utf8(&line.text).is_ok_and(|text| text.trim().is_empty()) {
                continue;
            }
            let invalid = |reason| {
                let advice = if line.text.contains(&b'\r') { CARRIAGE_RETURN_ADVICE } else { JSON_LINE_ADVICE };
                Error::Failed(format!("line {} is not a message: {reason}; {advice}", line.number))
            };
            let Line { copy, ignored_delay, unknown_fields } = parse_line(&line.text).map_err(invalid)?;
            if !unknown_fields.is_empty() && !has_warned_of_fields {
                has_warned_of_fields = true;
                out.note(format_args!(
                    "warning: line {} has the unknown fields {unknown_fields:?}, which are not sent; check their \
                     spelling, because later lines get no warning",
                    line.number
                ));
            }
            if let Some(property) = ignored_delay.filter(|_| !has_warned_of_delay) {
                has_warned_of_delay = true;
                out.note(format_args!(
                    "warning: line {} is sent at once, like any later one with the property {property}; to delay a \
                     message, use the field \"delay\"",
                    line.number
                ));
            }
            let copy = MessageCopy { compression: self.message.compression, ..copy };
            let result = self.interruption.complete(self.producer.send_copy(&copy)).await;
            self.record(result, out)?;
        }
        Ok(())
    }

    /// Counts and reports the result of a send. The outer error means that the send was abandoned.
    fn record(
        &mut self,
        result: Result<Result<SendReceipt, mqcontainer_admin::Error>, Error>,
        out: &mut Output,
    ) -> Result<(), Error> {
        if result.as_ref().map_or(true, |sent| sent.is_err() && self.producer.may_have_stored()) {
            out.note("No broker confirmed the last message, but one may have stored it.");
        }
        let receipt = self.last_receipt.insert(result??);
        if self.producer.may_have_stored() {
            out.note(format_args!(
                "warning: message {} was sent again after an attempt failed, so it may be stored twice",
                receipt.id
            ));
        }
        self.sent_count += 1;
        self.unconfirmed_count += u64::from(!receipt.is_confirmed());
        out.progress().set(self.sent_count);
        if out.is_json() { out.print_action_as_json(receipt) } else { Ok(()) }
    }
}

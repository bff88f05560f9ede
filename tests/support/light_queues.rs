//! The requests with which rocketmq-mqtt uses light message queues.

use bytes::Bytes;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use super::requests::{command, with_fields};
use super::{pull_command, send_command};

/// The broker settings that enable light queues, valid both in TOML and in a `.conf` file.
pub const CONFIG_LINES: &str = "enableLmq=true\nenableMultiDispatch=true\n";

/// Returns the property that dispatches a message to the light queues in the comma-separated `list`, followed by the
/// encoded properties in `extra`.
pub fn properties(list: &str, extra: &str) -> String {
    format!("INNER_MULTI_DISPATCH\u{1}{list}\u{2}{extra}")
}

/// Builds the send of a message to `topic` and to the light queues in `list`.
pub fn send(topic: &str, list: &str, extra_properties: &str, body: &str) -> Command {
    send_command(topic, Some(&properties(list, extra_properties)), Bytes::copy_from_slice(body.as_bytes()))
}

/// Builds a pull without long polling.
pub fn pull(queue: &str, group: &str, from: i64) -> Command {
    with_fields(pull_command(queue, QueueOffset(from)), &[("consumerGroup", group)])
}

/// Builds a long poll that waits for up to 50 s. `sysFlag` 6 combines the suspend (2) and subscription (4) flags.
pub fn long_poll(queue: &str, group: &str, from: i64) -> Command {
    with_fields(pull(queue, group, from), &[("sysFlag", "6"), ("suspendTimeoutMillis", "50000")])
}

/// Builds the query of a consumer offset.
pub fn query_offset(queue: &str, group: &str) -> Command {
    command(request::QUERY_CONSUMER_OFFSET, &[("consumerGroup", group), ("topic", queue), ("queueId", "0")])
}

/// Builds the commit of a consumer offset.
pub fn commit_offset(queue: &str, group: &str, offset: i64) -> Command {
    let query = with_fields(query_offset(queue, group), &[("commitOffset", &offset.to_string())]);
    Command { code: request::UPDATE_CONSUMER_OFFSET, ..query }
}

/// Builds a pop that starts at the oldest message.
pub fn pop(queue: &str, group: &str, invisible_millis: i64, poll_millis: i64) -> Command {
    let born = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().to_string();
    let times = [("invisibleTime", invisible_millis.to_string()), ("pollTime", poll_millis.to_string())];
    let fields = [("consumerGroup", group), ("topic", queue), ("queueId", "0"), ("maxMsgNums", "32")];
    let pop = with_fields(command(request::POP_MESSAGE, &fields), &[("bornTime", &born), ("initMode", "0")]);
    times.iter().fold(pop, |pop, (name, value)| with_fields(pop, &[(name, value)]))
}

/// Builds the acknowledgement of the message at `offset`, from the response to its pop at the broker `broker_name`.
pub fn ack(queue: &str, group: &str, popped: &Command, broker_name: &str, offset: i64) -> Command {
    let field = |name| popped.ext.get(name).unwrap_or_default();
    let start = field("startOffsetInfo").rsplit(' ').next().unwrap_or_default();
    let times = format!("{} {} {}", field("popTime"), field("invisibleTime"), field("reviveQid"));
    // The receipt handle: start offset, pop time, invisible time, revive queue, retry flag, broker name, queue ID and
    // message offset.
    let (handle, offset) = (format!("{start} {times} 0 {broker_name} 0 {offset}"), offset.to_string());
    let query = with_fields(query_offset(queue, group), &[("extraInfo", &handle), ("offset", &offset)]);
    Command { code: request::ACK_MESSAGE, ..query }
}

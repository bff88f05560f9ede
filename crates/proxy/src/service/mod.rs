//! RocketMQ's gRPC `MessagingService`, which serves calls mostly by sending requests to brokers. The table lists each
//! module with the calls that it handles, and its helper modules in parentheses.
//!
//! ```text
//! route    QueryRoute, QueryAssignment
//! send     SendMessage, EndTransaction, RecallMessage
//! receive  ReceiveMessage (with filter and pop_response)
//! ack      AckMessage, ChangeInvisibleDuration, ForwardMessageToDeadLetterQueue
//! client   Telemetry (with settings), Heartbeat, NotifyClientTermination
//! lite     SyncLiteSubscription
//! rights   the access rights that each of these calls needs
//! ```
//!
//! Invariant: a call that is forwarded to a broker, such as a send or an ack, reports OK only after that broker has
//! reported success. As in Java, the namespace of a topic or group is echoed back but otherwise ignored.

mod ack;
mod client;
mod filter;
mod lite;
mod poll_limits;
mod pop_response;
mod receive;
pub(super) mod rights;
mod route;
mod send;
mod settings;

pub(super) use ack::{acknowledge, change_invisible_duration, forward_to_dead_letter_queue};
pub(super) use client::{heartbeat, telemetry, terminate};
pub(super) use lite::sync_lite_subscription;
pub(super) use receive::receive;
pub(super) use route::{assignment, route};
pub(super) use send::{end_transaction, recall, send};

use std::time::Duration;

use mqcontainer_protocol::ids::millis;
use mqcontainer_protocol::topic_name::{self, GROUP_LENGTH_MAX, NameError, SYSTEM_GROUP_PREFIX, TOPIC_LENGTH_MAX};

use super::api::{self, Code, Resource, Status};
use super::error::{PROXY_EXCEPTION_PREFIX, require};
use super::{Error, Shared};

/// The maximum number of messages in one send, and of receipt handles in one ack.
pub(super) const MESSAGES_PER_REQUEST_MAX: usize = 1_024;

/// The maximum length in bytes of a namespace or host name. A route response repeats these for each queue.
const NAME_BYTES_MAX: usize = 255;

const ILLEGAL_CHARACTERS: &str =
    "contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$; these are letters, digits, %, |, _ and -";

/// Returns the name of a request's topic. Fails if the topic is missing or `checked_topic` rejects it.
fn required_topic(topic: &Option<Resource>) -> Result<&str, Error> {
    let missing = || Error::refused(Code::IllegalTopic, "The specified topic is blank; the request names no topic");
    checked_topic(topic.as_ref().ok_or_else(missing)?)
}

/// Returns a topic's name. Fails if the name is invalid or that of a system topic, or if the namespace is too long.
fn checked_topic(Resource { resource_namespace, name }: &Resource) -> Result<&str, Error> {
    topic_name::check_topic(name).map_err(|error| {
        let reason = match error {
            NameError::Blank { .. } => "The specified topic is blank; the request names no topic".to_owned(),
            _ if name.chars().count() > TOPIC_LENGTH_MAX => {
                format!(
                    "The specified topic is longer than topic max length {TOPIC_LENGTH_MAX}.; it has {} bytes",
                    name.len()
                )
            }
            _ => format!("The specified topic[{name}] {ILLEGAL_CHARACTERS}"),
        };
        Error::Refused(Code::IllegalTopic, reason)
    })?;
    require!(!topic_name::is_system(name), IllegalTopic, "cannot access system topic; {name} is reserved");
    require!(
        resource_namespace.len() <= NAME_BYTES_MAX,
        IllegalTopic,
        "a namespace has at most {NAME_BYTES_MAX} bytes"
    );
    Ok(name)
}

/// Returns the name of a request's consumer group. Fails if the name is missing, invalid or that of a system group.
fn required_group(group: &Option<Resource>) -> Result<&str, Error> {
    let name = group.as_ref().map_or("", |group| &group.name);
    topic_name::check_group(name).map_err(|error| {
        let reason = match error {
            NameError::Blank { .. } => "the specified group is blank; the request names no group".to_owned(),
            _ if name.chars().count() > GROUP_LENGTH_MAX => format!(
                "the specified group[{name}] is longer than group max length: {GROUP_LENGTH_MAX}.; it has {} bytes",
                name.len()
            ),
            _ => format!("the specified group[{name}] {ILLEGAL_CHARACTERS}"),
        };
        Error::Refused(Code::IllegalConsumerGroup, reason)
    })?;
    require!(
        !name.starts_with(SYSTEM_GROUP_PREFIX),
        IllegalConsumerGroup,
        "cannot use system consumer group; names that start with {SYSTEM_GROUP_PREFIX} are reserved"
    );
    Ok(name)
}

/// Returns the requested invisible time in milliseconds. Fails if it is below `min` or above the configured maximum. A
/// maximum of 0 means no limit.
fn checked_invisible_millis(shared: &Shared, requested: Option<api::Duration>, min: Duration) -> Result<i64, Error> {
    let (requested, min, max) =
        (requested.map_or(0, api::Duration::millis), millis(min), millis(shared.options.invisible_max));
    require!(
        requested >= min,
        IllegalInvisibleTime,
        "the invisibleTime is too small. min is {min}; it is {requested} ms"
    );
    require!(
        max == 0 || requested <= max,
        IllegalInvisibleTime,
        "the invisibleTime is too large. max is {max}; it is {requested} ms, above maxInvisibleTimeMills"
    );
    Ok(requested)
}

/// Returns the error for a route without a readable or writable master. `queue_kind` describes the missing queue in the
/// error message, for example "readable". This function also schedules an earlier refresh of the cached routes, because
/// a newer route may have such a master.
fn no_queue_error(shared: &Shared, topic: &str, queue_kind: &str) -> Error {
    shared.routes.shorten_cache_max_age();
    Error::Refused(Code::Forbidden, format!("no {queue_kind} queue; no master has such a queue of {topic}"))
}

/// Like `no_queue_error`, but with the exception prefix that the Java Proxy adds for sends and receives.
fn no_queue_error_with_java_prefix(shared: &Shared, topic: &str, queue_kind: &str) -> Error {
    Error::Refused(Code::Forbidden, format!("{PROXY_EXCEPTION_PREFIX}{}", no_queue_error(shared, topic, queue_kind)))
}

/// Prefixes a failure message with the name of its code. The Java Proxy uses that name as the message of a failed batch
/// call's overall status, so the messages of both proxies start alike.
fn with_code_prefix(status: Status) -> Status {
    match status.code() {
        Code::Ok | Code::MultipleResults => status,
        code => Status { message: format!("{}; {}", code.as_str_name(), status.message), ..status },
    }
}

/// Returns the status of a batch call: that of the first entry if all entries have the same code, otherwise
/// `MultipleResults`.
fn overall_status<'s>(mut statuses: impl Iterator<Item = &'s Status>) -> Option<Status> {
    let first = statuses.next()?;
    Some(if statuses.all(|status| status.code == first.code) { first.clone() } else { Code::MultipleResults.into() })
}

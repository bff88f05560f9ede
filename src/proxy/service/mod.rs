//! RocketMQ's `MessagingService`: what each call means in requests to brokers.
//!
//! ```text
//! route    QueryRoute, QueryAssignment              client   Telemetry (settings), Heartbeat, NotifyClientTermination
//! send     SendMessage, EndTransaction, RecallMessage      lite     SyncLiteSubscription
//! receive  ReceiveMessage (filter, popped)          outcome  AckMessage, ChangeInvisibleDuration, ForwardMessageToDeadLetterQueue
//! ```
//!
//! Invariant: a call says OK only after the broker has. As in Java, the namespace of a topic or group is repeated and means nothing.

mod client;
mod filter;
mod lite;
mod outcome;
mod popped;
mod receive;
mod route;
mod send;
mod settings;

pub(super) use client::{heartbeat, telemetry, terminate};
pub(super) use lite::sync_lite;
pub(super) use outcome::{acknowledge, change_invisible, dead_letter};
pub(super) use receive::receive;
pub(super) use route::{assignment, route};
pub(super) use send::{end_transaction, recall, send};

use std::time::Duration;

use super::api::{self, Code, Resource, Status};
use super::error::require;
use super::{Error, Shared};
use crate::protocol::ids::millis;
use crate::protocol::topic_name::{self, SYSTEM_GROUP_PREFIX};

/// Messages of one send, and receipts of one ack.
pub(super) const BATCH_MAX: usize = 1_024;

/// Bytes of a namespace or a host, which a route repeats for each queue.
const NAME_MAX: usize = 255;

fn topic_of(topic: &Option<Resource>) -> Result<&str, Error> {
    checked_topic(topic.as_ref().ok_or_else(|| Error::refused(Code::IllegalTopic, "the request names no topic"))?)
}

fn checked_topic(Resource { resource_namespace, name }: &Resource) -> Result<&str, Error> {
    topic_name::check_topic(name).map_err(|error| Error::refused(Code::IllegalTopic, error))?;
    require!(!topic_name::is_system(name), IllegalTopic, "the topic {name} is the system's");
    require!(resource_namespace.len() <= NAME_MAX, IllegalTopic, "a namespace has at most {NAME_MAX} bytes");
    Ok(name)
}

fn group_of(group: &Option<Resource>) -> Result<&str, Error> {
    let name = group.as_ref().map_or("", |group| &group.name);
    topic_name::check_group(name).map_err(|error| Error::refused(Code::IllegalConsumerGroup, error))?;
    require!(!name.starts_with(SYSTEM_GROUP_PREFIX), IllegalConsumerGroup, "the group {name} is the system's");
    Ok(name)
}

fn invisible_millis(shared: &Shared, asked: Option<api::Duration>, min: Duration) -> Result<i64, Error> {
    let (asked, min, max) = (asked.map_or(0, api::Duration::millis), millis(min), millis(shared.options.invisible_max));
    require!(asked >= min, IllegalInvisibleTime, "the invisible time is {asked} ms, the least is {min}");
    require!(
        max == 0 || asked <= max,
        IllegalInvisibleTime,
        "the invisible time is {asked} ms, maxInvisibleTimeMills is {max}"
    );
    Ok(asked)
}

/// The route has no master that may be read or written; perhaps the next one has.
fn no_queue(shared: &Shared, topic: &str, kind: &str) -> Error {
    shared.routes.expire();
    Error::Refused(Code::Forbidden, format!("no master has a {kind} queue of {topic}"))
}

/// The status of a call whose entries have these.
fn overall<'s>(mut statuses: impl Iterator<Item = &'s Status>) -> Option<Status> {
    let first = statuses.next()?;
    Some(if statuses.all(|status| status.code == first.code) { first.clone() } else { Code::MultipleResults.into() })
}

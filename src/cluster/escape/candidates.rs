//! Selection and ordering of the masters to which the escape bridge forwards a message, and classification of their
//! responses.

use mqcontainer_protocol::body::route::{QueueData, TopicRouteData};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_protocol::sys_flag::perm;

/// A master to which a message may be forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// Its broker name.
    pub name: String,
    /// Its address, as `ip:port`.
    pub address: String,
    /// The number of write queues that it has for the topic, if known.
    pub write_queue_count: Option<i32>,
}

/// Returns the writable masters in a route that are in the same cluster as `forwarder` but have another broker name. An
/// acting master has no writable queue and is left out. `is_route_of_message_topic` is false if the route is that of
/// the auto-create topic, whose queue counts do not apply to the message's topic.
pub(crate) fn from_route(
    route: TopicRouteData,
    forwarder: &BrokerIdentity,
    is_route_of_message_topic: bool,
) -> Vec<Candidate> {
    let TopicRouteData { broker_datas, queue_datas, .. } = route;
    let write_queue_count_of = |name: &str| {
        let is_writable =
            |data: &&QueueData| data.broker_name == name && perm::is_writable(data.perm) && data.write_queue_nums > 0;
        queue_datas.iter().find(is_writable).map(|data| data.write_queue_nums)
    };
    let other_brokers =
        broker_datas.into_iter().filter(|data| data.cluster == forwarder.cluster && data.broker_name != forwarder.name);
    let to_candidate = |mut data: mqcontainer_protocol::body::route::BrokerData| {
        let queue_count = write_queue_count_of(&data.broker_name)?;
        let address = data.broker_addrs.remove(&BrokerId::MASTER.0)?;
        Some(Candidate {
            name: data.broker_name,
            address,
            write_queue_count: is_route_of_message_topic.then_some(queue_count),
        })
    };
    other_brokers.filter_map(to_candidate).collect()
}

/// Rotates the candidates so that successive messages start with different masters.
pub(crate) fn round_robin(mut candidates: Vec<Candidate>, rotation: usize) -> Vec<Candidate> {
    if let Some(first) = rotation.checked_rem(candidates.len()) {
        candidates.rotate_left(first);
    }
    candidates
}

/// The meaning of a send response for the escape bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendOutcome {
    /// The message is in that master's commit log. This includes FLUSH_DISK_TIMEOUT, SLAVE_NOT_AVAILABLE and
    /// FLUSH_SLAVE_TIMEOUT (not yet flushed or replicated), because resending would create a duplicate.
    Stored,
    /// The master refused the message, possibly because its topic has no queue with the requested id.
    MaybeInvalidQueue,
    /// The message was not stored.
    Refused,
}

/// Classifies a send response code. Java's `AbstractSendMessageProcessor.msgCheck` rejects a queue id that is too large
/// with INVALID_PARAMETER (SYSTEM_ERROR before RocketMQ 5), but many other errors use these codes too.
pub(crate) fn classify_response(code: i32) -> SendOutcome {
    match code {
        response::SUCCESS
        | response::FLUSH_DISK_TIMEOUT
        | response::SLAVE_NOT_AVAILABLE
        | response::FLUSH_SLAVE_TIMEOUT => SendOutcome::Stored,
        response::INVALID_PARAMETER | response::SYSTEM_ERROR => SendOutcome::MaybeInvalidQueue,
        _ => SendOutcome::Refused,
    }
}

//! The heartbeat that the Proxy keeps for each remoting client, so that it can be replayed to brokers.
//!
//! A heartbeat can be megabytes of JSON, so a large one is decoded on the compute pool. Of the decoded data, only the
//! names of its consumer groups and topics are kept. These names and the undecoded body count against a memory budget.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_env::Computation;
use mqcontainer_protocol::body::heartbeat::HeartbeatData;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;

use super::error_response;
use crate::Shared;
use crate::access::Requester;
use crate::budget::{Budget, Charge};

/// The maximum size of a heartbeat's body.
pub(super) const BODY_BYTES_MAX: usize = 4 << 20;

/// The maximum size of a heartbeat's header, which is stored too but does not count against the budget. Clients send a
/// few hundred bytes.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// Identical heartbeats within this window count as one. A client sends each heartbeat once for every broker that it
/// knows.
const DEDUP_WINDOW: Duration = Duration::from_secs(1);

/// A client's heartbeat.
pub(super) struct Heartbeat {
    pub(super) command: Command,
    /// The sender's identity for access control, under which the heartbeat is replayed to brokers.
    pub(super) requester: Requester,
    /// Whether the Proxy has built or changed the body, so that it lacks a valid signature of the client.
    pub(super) is_edited: bool,
    content: Arc<Content>,
    /// The arrival time on the monotonic clock.
    received_at: Duration,
}

/// The part that successive heartbeats with the same body share.
struct Content {
    body: Bytes,
    topics_by_group: HashMap<String, Vec<String>>,
    /// Counts this content against the budget until it is dropped.
    _charge: Charge,
}

impl Heartbeat {
    /// Decodes a request of `frame_bytes` bytes, or returns the error response. If its body equals that of the client's
    /// `previous` heartbeat, the body is not decoded or charged to the budget again. A client can therefore repeat its
    /// heartbeat even when the budget is exhausted.
    pub(super) async fn decode(
        shared: &Shared,
        command: &Command,
        frame_bytes: usize,
        requester: &Requester,
        previous: Option<&Heartbeat>,
    ) -> Result<Heartbeat, Box<Command>> {
        let (body, received_at) = (command.body.to_bytes(), shared.monotonic_now());
        if body.len() > BODY_BYTES_MAX || frame_bytes > body.len() + HEADER_BYTES_MAX {
            let remark = format!(
                "a heartbeat through a Proxy has at most {BODY_BYTES_MAX} bytes of body and {HEADER_BYTES_MAX} bytes \
                 of header"
            );
            return Err(Box::new(error_response(response::SYSTEM_ERROR, remark)));
        }
        let content = match previous {
            Some(previous) if previous.content.body == body => Arc::clone(&previous.content),
            _ => {
                let budget = Arc::clone(&shared.heartbeat_budget);
                let decode = Computation::for_json(body.len(), move || Content::new(&body, parse(&body)?, &budget));
                Arc::new(shared.compute_queue.run(decode).await?)
            }
        };
        let command = Command { body: content.body.clone().into(), ..command.clone() };
        Ok(Heartbeat { command, requester: requester.clone(), is_edited: false, content, received_at })
    }

    /// Returns this heartbeat without the groups that an UNREGISTER_CLIENT request names, or `None` if the budget has
    /// no room for the result.
    pub(super) async fn without_groups(&self, shared: &Shared, unregister: &Command) -> Option<Heartbeat> {
        let producer_group = unregister.ext.get("producerGroup").map(str::to_owned);
        let consumer_group = unregister.ext.get("consumerGroup").map(str::to_owned);
        let (body, budget) = (self.content.body.clone(), Arc::clone(&shared.heartbeat_budget));
        let edit = Computation::for_json(body.len(), move || {
            let mut data = parse(&body).ok()?;
            data.producer_data_set.retain(|data| Some(&data.group_name) != producer_group.as_ref());
            data.consumer_data_set.retain(|data| Some(&data.group_name) != consumer_group.as_ref());
            Content::new(&json::to_java(&data), data, &budget).ok()
        });
        let content = Arc::new(shared.compute_queue.run(edit).await?);
        let command = Command { body: content.body.clone().into(), ..self.command.clone() };
        Some(Heartbeat {
            command,
            requester: self.requester.clone(),
            is_edited: true,
            content,
            received_at: self.received_at,
        })
    }

    /// Returns whether this heartbeat equals `previous` and arrived shortly after it.
    pub(super) fn is_duplicate_of(&self, previous: &Heartbeat) -> bool {
        !previous.is_edited
            && Arc::ptr_eq(&self.content, &previous.content)
            && self.received_at < previous.received_at + DEDUP_WINDOW
    }

    /// Returns the subscribed topics of each consumer group, with the retry topic last.
    pub(super) fn topics_by_group(&self) -> &HashMap<String, Vec<String>> {
        &self.content.topics_by_group
    }
}

impl Content {
    fn new(body: &[u8], data: HeartbeatData, budget: &Arc<Budget>) -> Result<Content, Box<Command>> {
        let (mut topics_by_group, mut charged_bytes) = (HashMap::new(), body.len());
        for consumer in data.consumer_data_set {
            let mut topics: Vec<String> =
                consumer.subscription_data_set.iter().map(|data| data.topic.clone()).collect();
            // Descending order puts the retry topic, which starts with `%`, last. For a request about the group, the
            // Proxy tries the topics' brokers in this order, and a broker that hosts only the retry topic may not know
            // a new group member yet.
            topics.sort_by(|one, other| other.cmp(one));
            // The budget is charged twice for each name, because the heartbeat's `Requester` may hold a copy of it.
            let names = topics.iter().chain([&consumer.group_name]);
            charged_bytes += 2 * names.map(|name| size_of::<String>() + name.len()).sum::<usize>();
            topics_by_group.entry(consumer.group_name).or_insert(topics);
        }
        let mut charge = budget.new_account().new_charge();
        charge.grow(charged_bytes).map_err(|error| Box::new(error_response(response::SYSTEM_BUSY, error)))?;
        // The body is copied, because a slice would keep the connection's whole receive buffer allocated.
        Ok(Content { body: Bytes::copy_from_slice(body), topics_by_group, _charge: charge })
    }
}

fn parse(body: &[u8]) -> Result<HeartbeatData, Box<Command>> {
    json::from_request(body).map_err(|error| Box::new(error_response(response::SYSTEM_ERROR, error)))
}

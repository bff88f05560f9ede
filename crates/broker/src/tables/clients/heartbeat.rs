//! Converts a HEART_BEAT request into the form in which the broker registers it.
//!
//! A heartbeat lists all subscriptions of its client, which can be megabytes of JSON. The conversion does not depend on
//! the broker's state, so a large heartbeat is converted on the compute pool (`OffloadedHeartbeat`).

use std::collections::VecDeque;
use std::sync::Arc;

use mqcontainer_env::Computation;
use mqcontainer_protocol::body::heartbeat::{ConsumerData, HeartbeatData, ProducerData};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;

use super::registry::GroupHeartbeat;
use super::subscriptions::SubscriptionList;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};

/// The content of a heartbeat.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    pub(crate) client_id: Arc<str>,
    pub(crate) consumer_groups: Vec<GroupHeartbeat>,
    pub(crate) producer_groups: Vec<ProducerData>,
}

impl Heartbeat {
    pub(crate) fn decode(command: &Command) -> Result<Heartbeat, Error> {
        let data: HeartbeatData = json::from_request(&command.body.to_bytes())
            .map_err(|error| Error::Body { code: command.code, reason: error.to_string() })?;
        // Only a version 2 heartbeat may omit unchanged subscriptions, which it indicates with `without_sub`. A
        // fingerprint of 0 means version 1.
        let has_subscriptions = !data.without_sub || data.heartbeat_fingerprint == 0;
        let to_group_heartbeat = |mut data: ConsumerData| {
            let subscriptions = std::mem::take(&mut data.subscription_data_set);
            GroupHeartbeat { data, subscriptions: has_subscriptions.then(|| SubscriptionList::new(subscriptions)) }
        };
        Ok(Heartbeat {
            client_id: data.client_id.into(),
            consumer_groups: data.consumer_data_set.into_iter().map(to_group_heartbeat).collect(),
            producer_groups: data.producer_data_set,
        })
    }
}

/// The state of a connection while one of its heartbeats is being decoded outside the actor.
#[derive(Debug, Default)]
pub(crate) struct DeferredClientRequests {
    /// The connection's later HEART_BEAT and UNREGISTER_CLIENT requests, which wait so that they take effect in order.
    /// Admission control limits their number and size.
    pub(crate) waiting: VecDeque<(RequestId, Command)>,
    /// Whether the connection has closed. If so, none of its requests may take effect.
    pub(crate) is_connection_closed: bool,
}

/// A heartbeat request that is too large to be decoded on a thread of the async runtime.
#[derive(Debug)]
pub(crate) struct OffloadedHeartbeat {
    pub(crate) request_id: RequestId,
    pub(crate) client: Client,
    pub(crate) command: Command,
}

/// A large heartbeat request together with its content, or the reason why it could not be decoded.
#[derive(Debug)]
pub struct DecodedHeartbeat {
    pub(crate) request: OffloadedHeartbeat,
    pub(crate) content: Result<Heartbeat, Error>,
}

impl OffloadedHeartbeat {
    /// Returns the computation that decodes the heartbeat. Nothing is decoded until the computation runs.
    pub(crate) fn decode(self) -> Computation<Box<DecodedHeartbeat>> {
        Computation::for_json(self.command.body.len(), move || {
            let content = Heartbeat::decode(&self.command);
            Box::new(DecodedHeartbeat { request: self, content })
        })
    }
}

//! Links: the broker connections dedicated to one gRPC client. A broker identifies a client by its connection, and
//! sends admin queries and transaction check-backs over that connection.
//!
//! A `Session` is the Proxy's state for that client. The Proxy registers the client with its brokers by sending
//! heartbeats over the links. When the client leaves, the session *retires* its links. A retired link stays open until
//! its pops have ended, because the messages of a lost response would stay invisible without reaching any consumer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_auth::Right;
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::heartbeat::{
    ConsumeType, ConsumerData, HeartbeatData, MessageModel, ProducerData, SubscriptionData,
};
use mqcontainer_protocol::codes::{request, version};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::client::UnregisterClientRequest;
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::Connection;
use tokio::sync::SetOnce;

use super::Session;
use super::relay::TelemetryRelay;
use crate::access::{RequestName, Requester};
use crate::api::{MessageType, TelemetryCommand};
use crate::brokers::{SHORT_TIMEOUT, command, command_with_body};
use crate::routes::{CACHE_MAX_AGE, Master};
use crate::service::rights::{RequiredRights, group_consume_right, topic_consume_right};
use crate::{Error, Shared, metadata};

/// The interval between heartbeats to brokers, the same as for remoting clients.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);

/// The delay before a failed heartbeat is retried.
const HEARTBEAT_RETRY_DELAY: Duration = Duration::from_secs(3);

/// How long the start of an expiring group's consumer waits for its brokers. Clients allow three seconds in all.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of a client's topics that are reported to brokers.
const TOPICS_MAX: usize = 1_024;

/// No further topic is added to a profile once its filter expressions total this many bytes.
const FILTER_BYTES_MAX: usize = 16 * 1024;

/// The consumer group of a client, and the topics that it produces to or consumes.
#[derive(Clone, Default)]
pub(crate) struct ClientProfile {
    /// The consumer group, or `None` for a producer or while the group is not known yet.
    pub group: Option<String>,
    /// Whether the client consumes lite topics, which are lightweight queues under a parent topic.
    pub is_lite: bool,
    /// The client's topics. For a consumer, each includes its filter.
    pub topics: Vec<SubscriptionData>,
}

/// A client's dedicated connection to one broker. Dropping it closes the connection.
pub(crate) struct Link {
    address: Arc<str>,
    pub(crate) connection: Connection,
    retired: SetOnce<()>,
}

/// A session's reference to a link. Dropping it retires the link.
pub(super) struct ActiveLink(Arc<Link>);

impl Drop for ActiveLink {
    fn drop(&mut self) {
        let _already_retired = self.0.retired.set(());
    }
}

impl Link {
    /// Waits until the session has retired this link.
    pub(crate) async fn retired(&self) {
        self.retired.wait().await;
    }

    /// Unregisters the client from `group`, and returns whether the broker has ended the link's polls for that group.
    /// Java brokers hold them until the connection closes.
    pub(crate) async fn end_polls(&self, shared: &Shared, master: &Master, client_id: &str, group: &str) -> bool {
        let header = UnregisterClientRequest { client_id, producer_group: None, consumer_group: Some(group) };
        let mut request = command(request::UNREGISTER_CLIENT, |ext| header.encode(ext));
        if shared.access.authorize_and_sign_from_cache(&Requester::Proxy, master, &mut request).is_err() {
            return false;
        }
        let response = self.connection.call(request, SHORT_TIMEOUT).await;
        // `PollingInfoResponse::decode` would read a missing field as 0.
        response.is_ok_and(|response| response.ext.get("pollingNum") == Some("0"))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if !self.connection.is_closed() {
            self.connection.close("its client has left the Proxy");
        }
    }
}

impl Session {
    /// Sends a request to a broker over the client's dedicated connection.
    pub(crate) async fn call(
        self: &Arc<Self>,
        shared: &Shared,
        requester: &Requester,
        master: &Master,
        mut command: Command,
        timeout: Duration,
    ) -> Result<Command, Error> {
        shared.access.authorize_and_sign(requester, master, &mut command).await?;
        let connection = self.link(shared, master).await?.connection.clone();
        let response = connection.call(command, timeout).await.map_err(Error::from);
        shared.brokers.record_outcome(master, response.and_then(|response| shared.brokers.accept(master, response)))
    }

    /// Returns the client's dedicated connection to `master`, opening it if necessary.
    pub(crate) async fn link(self: &Arc<Self>, shared: &Shared, master: &Master) -> Result<Arc<Link>, Error> {
        if let Err(error) = shared.routes.ensure_responsive(master) {
            // TCP's backoff would delay a link after the broker's return. One that a pop still uses may yet get messages.
            let is_kept = |ActiveLink(link): &ActiveLink| link.address != master.address || Arc::strong_count(link) > 1;
            self.state.lock().broker_links.retain(is_kept);
            return Err(error);
        }
        let existing = find_open_link(&mut self.state.lock().broker_links, master);
        match existing {
            Some(link) => Ok(link),
            None => Box::pin(self.connect(shared, master)).await,
        }
    }

    pub(crate) fn profile(&self) -> ClientProfile {
        self.state.lock().profile.clone()
    }

    /// Applies the profile from the client's settings. A consumer's topics are replaced, while a producer keeps the
    /// topics that it has used without declaring them.
    pub(crate) fn set_profile(&self, profile: ClientProfile) {
        let mut state = self.state.lock();
        if profile.group.is_some() {
            state.profile.topics.clear();
            state.filter_bytes = 0;
        }
        // `add_topic_to_profile` grows the list by one entry at a time, so reserve the space for all topics first.
        let additional = profile.topics.len().min(TOPICS_MAX).saturating_sub(state.profile.topics.len());
        state.profile.topics.reserve_exact(additional);
        // Make a heartbeat due at once.
        state.next_heartbeat = Duration::ZERO;
        drop(state);
        for topic in profile.topics.iter().take(TOPICS_MAX) {
            self.add_topic_to_profile(profile.group.as_deref(), profile.is_lite, topic);
        }
    }

    /// Adds a topic seen in a call to the client's profile. This is needed because the client may have sent its
    /// settings only to a previous Proxy.
    pub(crate) fn add_topic_to_profile(&self, group: Option<&str>, is_lite: bool, subscription: &SubscriptionData) {
        let mut state = self.state.lock();
        let has_capacity = state.profile.topics.len() < TOPICS_MAX && state.filter_bytes < FILTER_BYTES_MAX;
        let profile = &mut state.profile;
        if has_capacity
            && let Err(index) = profile.topics.binary_search_by(|known| known.topic.cmp(&subscription.topic))
        {
            (profile.group, profile.is_lite) = (group.map(str::to_owned), is_lite);
            profile.topics.reserve_exact(1);
            profile.topics.insert(index, subscription.clone());
            state.filter_bytes += subscription.sub_string.len();
            state.next_heartbeat = Duration::ZERO;
        }
    }

    /// Records the group seen in a push consumer's heartbeat. This Proxy may have no other way to learn the group,
    /// because all of the consumer's other calls may go to other Proxies.
    pub(crate) fn set_group_if_unknown(&self, group: &str, is_lite: bool) {
        let profile = &mut self.state.lock().profile;
        if profile.group.is_none() && profile.topics.is_empty() {
            (profile.group, profile.is_lite) = (Some(group.to_owned()), is_lite);
        }
    }

    /// Starts sending the client's heartbeat to its brokers, if one is due.
    pub(crate) fn heartbeat_if_due(self: &Arc<Self>, shared: &Arc<Shared>, now: Duration) {
        let mut state = self.state.lock();
        // The session has an outbox (a queue of commands for the client) only while the client has a telemetry stream.
        // A producer without that stream is not registered: it cannot receive transaction check-backs, and brokers
        // would send them to it instead of to a producer that can.
        let should_register = state.outbox().is_some() || state.profile.group.is_some() && !state.is_unregistered;
        // `liveness_check` is set while the Proxy checks whether a silent client has moved to another Proxy.
        if !should_register
            || state.has_ended
            || state.liveness_check.is_some()
            || state.is_sending_heartbeat
            || now < state.next_heartbeat
        {
            return;
        }
        (state.is_sending_heartbeat, state.next_heartbeat) = (true, now + HEARTBEAT_INTERVAL);
        shared.spawn(TaskKind::Proxy, Arc::clone(self).send_heartbeats(Arc::clone(shared), state.profile.clone()));
    }

    /// Registers the consumer of an expiring group with its brokers, and waits for them. The group must receive what is
    /// sent once the client has started, even if this Proxy then dies. At least one broker must therefore have seen it,
    /// from which the others learn its start.
    pub(crate) async fn register_expiring_group(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        requester: &Requester,
    ) -> Result<(), Error> {
        let group = self.state.lock().profile.group.clone();
        let Some(group) = group.filter(|group| metadata::is_expiring_group(shared, group)) else { return Ok(()) };
        let heartbeats = Arc::clone(self).send_heartbeats(Arc::clone(shared), self.profile());
        let _timeout_result = tokio::time::timeout(REGISTRATION_TIMEOUT, heartbeats).await;
        let has_reached_broker = self.state.lock().has_reached_broker;
        if !has_reached_broker {
            let masters = shared.routes.fetch_masters_preferring(&shared.options.cluster).await?;
            metadata::join_and_leave(shared, requester, &masters, &group).await?;
            self.state.lock().has_reached_broker = true;
        }
        Ok(())
    }

    async fn send_heartbeats(self: Arc<Self>, shared: Arc<Shared>, profile: ClientProfile) {
        let (mut masters, mut master_names, mut has_failed) = (Vec::<Master>::new(), BTreeSet::new(), false);
        // If no topic is known, find the brokers through the route of the group's retry topic. Every broker with which
        // a consumer of the group has registered has that topic.
        let fallback_topic =
            profile.group.as_deref().filter(|_| profile.topics.is_empty()).map(topic_name::retry_topic);
        for topic in profile.topics.iter().map(|subscription| &subscription.topic).chain(&fallback_topic) {
            match heartbeat_targets(&shared, topic, profile.group.is_some()).await {
                Ok(topic_masters) => masters
                    .extend(topic_masters.into_iter().filter(|master| master_names.insert(Arc::clone(&master.name)))),
                Err(_) => has_failed = true,
            }
            tokio::task::consume_budget().await;
        }
        let heartbeats = masters.iter().map(|master| self.send_heartbeat(&shared, master, profile.clone()));
        has_failed |= join_all(heartbeats).await.contains(&false);
        let mut state = self.state.lock();
        state.is_sending_heartbeat = false;
        if state.is_unregistered && state.outbox().is_none() {
            // The client was unregistered meanwhile, and these heartbeats may have registered it again over new links.
            state.unregister();
        } else if has_failed {
            state.next_heartbeat = shared.monotonic_now() + HEARTBEAT_RETRY_DELAY;
        }
    }

    /// Registers the client with `master`, but only for the topics that its user may access at that broker. Returns
    /// whether that succeeded.
    async fn send_heartbeat(self: &Arc<Self>, shared: &Shared, master: &Master, mut profile: ClientProfile) -> bool {
        // Fetch the user's account from the broker if it is not cached, because the `allows` checks below do no I/O.
        shared.access.fetch_account_if_needed(&self.user, master).await;
        let is_consumer = profile.group.is_some();
        profile.topics.retain(|SubscriptionData { topic, .. }| {
            let right = if is_consumer { topic_consume_right(topic) } else { Right::publish(topic) };
            shared.access.allows(&self.requester_for(right), master)
        });
        let requester = self.requester_for(profile.group.as_deref().map(group_consume_right));
        if !shared.access.allows(&requester, master) {
            return false;
        }
        let command = command_with_body(request::HEART_BEAT, &heartbeat_data(&self.broker_client_id, profile));
        let command = Command { language: self.language, version: version::CURRENT, ..command };
        let is_registered = self.call(shared, &requester, master, command, SHORT_TIMEOUT).await.is_ok();
        self.state.lock().has_reached_broker |= is_registered;
        is_registered
    }

    /// Returns the `Requester` for a request that the Proxy sends on the client's behalf, such as a heartbeat: the
    /// client's user and the `right` that the request needs. Access control attributes that request to the
    /// client's telemetry call.
    pub(super) fn requester_for<'r>(&self, right: impl Into<Option<Right<'r>>>) -> Requester {
        self.user.for_request(RequestName::Grpc(TelemetryCommand::NAME), right.into())
    }

    async fn connect(self: &Arc<Self>, shared: &Shared, master: &Master) -> Result<Arc<Link>, Error> {
        let relay = TelemetryRelay {
            session: Arc::downgrade(self),
            master: master.clone(),
            access: Arc::clone(&shared.access),
            clock: Arc::clone(&shared.env.clock),
        };
        let connection = shared.brokers.open_link(master, self.remote, Arc::new(relay)).await?;
        let link = Arc::new(Link { address: Arc::clone(&master.address), connection, retired: SetOnce::new() });
        let mut state = self.state.lock();
        if let Some(existing) = find_open_link(&mut state.broker_links, master) {
            return Ok(existing);
        }
        if state.has_ended {
            link.connection.close("its client has left the Proxy");
        } else {
            state.broker_links.reserve_exact(1);
            state.broker_links.push(ActiveLink(Arc::clone(&link)));
        }
        Ok(link)
    }
}

/// Drops the closed links, and returns the remaining link to `master`, if there is one.
fn find_open_link(links: &mut Vec<ActiveLink>, master: &Master) -> Option<Arc<Link>> {
    links.retain(|ActiveLink(link)| !link.connection.is_closed());
    links.iter().map(|active| &active.0).find(|link| link.address == master.address).cloned()
}

/// Returns the brokers that need heartbeats for a client of `topic`. A producer has to be registered only to receive
/// transaction check-backs, so its list is empty if the Proxy checks message types and the topic accepts no
/// transactional messages.
async fn heartbeat_targets(shared: &Shared, topic: &str, is_consumer: bool) -> Result<Vec<Master>, Error> {
    let route = shared.routes.topic(topic).await?;
    let needs_heartbeat = is_consumer
        || !shared.options.checks_message_type
        || metadata::message_types(shared, topic, &route, CACHE_MAX_AGE).await?.contains(&MessageType::Transaction);
    Ok(if needs_heartbeat { route.masters() } else { Vec::new() })
}

fn heartbeat_data(client: &str, ClientProfile { group, is_lite, topics }: ClientProfile) -> HeartbeatData {
    let mut data = HeartbeatData { client_id: client.to_owned(), ..HeartbeatData::default() };
    if group.is_some() && topics.is_empty() {
        // The consumer's topics are unknown, and an empty list would erase the group's subscriptions at the broker.
        // Send a version 2 heartbeat (one with a nonzero fingerprint) that says to leave them unchanged.
        (data.without_sub, data.heartbeat_fingerprint) = (true, 1);
    }
    match group {
        Some(group_name) => data.consumer_data_set.push(ConsumerData {
            group_name,
            consume_type: ConsumeType::ConsumePop,
            message_model: if is_lite { MessageModel::LiteSelective } else { MessageModel::Clustering },
            subscription_data_set: topics,
            ..ConsumerData::default()
        }),
        // As in Java's Proxy, the name of a gRPC producer's group is that of its topic.
        None => data
            .producer_data_set
            .extend(topics.into_iter().map(|subscription| ProducerData { group_name: subscription.topic })),
    }
    data
}

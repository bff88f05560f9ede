//! A client's own connections to brokers. Brokers know a client by its connection: there tools find it, and there its transactions are checked.

use std::sync::Arc;
use std::time::Duration;

use super::Session;
use super::relay::Relay;
use crate::env::TaskKind;
use crate::protocol::body::heartbeat::{
    ConsumeType, ConsumerData, HeartbeatData, MessageModel, ProducerData, SubscriptionData,
};
use crate::protocol::codes::{request, version};
use crate::protocol::command::Command;
use crate::protocol::topic_name;
use crate::proxy::api::MessageType;
use crate::proxy::brokers::{SHORT_PATIENCE, success, with_body};
use crate::proxy::routes::{AGE, Master};
use crate::proxy::{Error, Shared, catalogue};
use crate::remoting::Connection;

/// Between heartbeats to brokers, as of remoting clients.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(30);

/// The same after one has failed.
const ANNOUNCE_AGAIN: Duration = Duration::from_secs(3);

/// Topics of one client that brokers are told of.
const TOPICS_MAX: usize = 1_024;

/// Bytes of their filters, after which no further one is added.
const FILTERS_MAX: usize = 16 * 1024;

/// What a client produces or consumes.
#[derive(Clone, Default)]
pub(in crate::proxy) struct Interest {
    /// None of a producer.
    pub group: Option<String>,
    pub is_lite: bool,
    /// With the filters of a consumer.
    pub topics: Vec<SubscriptionData>,
}

impl Interest {
    fn has_room(&self) -> bool {
        self.topics.len() < TOPICS_MAX
            && self.topics.iter().map(|known| known.sub_string.len()).sum::<usize>() < FILTERS_MAX
    }
}

/// Closed when it is dropped.
pub(super) struct Link {
    address: Arc<str>,
    connection: Connection,
}

impl Drop for Link {
    fn drop(&mut self) {
        if !self.connection.is_closed() {
            self.connection.close("its client has left the Proxy");
        }
    }
}

impl Session {
    /// Asks a broker over the client's own connection.
    pub(in crate::proxy) async fn call(
        self: &Arc<Self>,
        shared: &Shared,
        master: &Master,
        command: Command,
        patience: Duration,
    ) -> Result<Command, Error> {
        success(self.link(shared, master).await?.call(command, patience).await?)
    }

    /// That connection, made now if there is none.
    pub(in crate::proxy) async fn link(
        self: &Arc<Self>,
        shared: &Shared,
        master: &Master,
    ) -> Result<Connection, Error> {
        let known = find(&mut self.state().links, master);
        match known {
            Some(connection) => Ok(connection),
            None => Box::pin(self.connect(shared, master)).await,
        }
    }

    pub(in crate::proxy) fn interest(&self) -> Interest {
        self.state().interest.clone()
    }

    /// What the client says of itself. A producer keeps the topics that it has used without naming them.
    pub(in crate::proxy) fn declare(&self, interest: Interest) {
        let mut state = self.state();
        if interest.group.is_some() {
            state.interest.topics.clear();
        }
        state.announce_at = Duration::ZERO;
        drop(state);
        for topic in interest.topics.iter().take(TOPICS_MAX) {
            self.observe(interest.group.as_deref(), interest.is_lite, topic);
        }
    }

    /// What a call shows of a client, which may have said it to a Proxy before this one.
    pub(in crate::proxy) fn observe(&self, group: Option<&str>, is_lite: bool, used: &SubscriptionData) {
        let mut state = self.state();
        let interest = &mut state.interest;
        if interest.topics.iter().all(|known| known.topic != used.topic) && interest.has_room() {
            (interest.group, interest.is_lite) = (group.map(str::to_owned), is_lite);
            interest.topics.reserve_exact(1);
            interest.topics.push(used.clone());
            state.announce_at = Duration::ZERO;
        }
    }

    /// What a heartbeat shows of a push consumer whose other calls may all go to other Proxies.
    pub(in crate::proxy) fn observe_group(&self, group: &str, is_lite: bool) {
        let interest = &mut self.state().interest;
        if interest.group.is_none() && interest.topics.is_empty() {
            (interest.group, interest.is_lite) = (Some(group.to_owned()), is_lite);
        }
    }

    /// Has the brokers told of the client, if that is due.
    pub(in crate::proxy) fn announce(self: &Arc<Self>, shared: &Arc<Shared>, now: Duration) {
        let mut state = self.state();
        // A producer without telemetry would take checks away from those that can answer them.
        let is_there = state.outlet().is_some() || state.interest.group.is_some() && !state.has_left;
        if !is_there || state.has_ended || state.absence.is_some() || state.is_announcing || now < state.announce_at {
            return;
        }
        (state.is_announcing, state.announce_at) = (true, now + ANNOUNCE_EVERY);
        shared.spawn(TaskKind::Proxy, Arc::clone(self).beat(Arc::clone(shared), state.interest.clone()));
    }

    async fn beat(self: Arc<Self>, shared: Arc<Shared>, interest: Interest) {
        let (mut masters, mut has_failed) = (Vec::<Master>::new(), false);
        // A group has its retry topic on every broker at which a member has registered.
        let fallback = interest.group.as_deref().filter(|_| interest.topics.is_empty()).map(topic_name::retry_topic);
        for topic in interest.topics.iter().map(|wanted| &wanted.topic).chain(&fallback) {
            match concerned(&shared, topic, interest.group.is_some()).await {
                Ok(mut more) => {
                    more.retain(|master| masters.iter().all(|known| known.name != master.name));
                    masters.append(&mut more);
                }
                Err(_) => has_failed = true,
            }
        }
        let beat = with_body(request::HEART_BEAT, &heartbeat(&self.id, interest));
        let beat = Command { language: self.language, version: version::OURS, ..beat };
        for master in &masters {
            has_failed |= self.call(&shared, master, beat.clone(), SHORT_PATIENCE).await.is_err();
        }
        let mut state = self.state();
        state.is_announcing = false;
        if has_failed {
            state.announce_at = shared.steady() + ANNOUNCE_AGAIN;
        }
    }

    async fn connect(self: &Arc<Self>, shared: &Shared, master: &Master) -> Result<Connection, Error> {
        let relay = Relay {
            session: Arc::downgrade(self),
            broker: Arc::clone(&master.name),
            clock: Arc::clone(&shared.env.clock),
        };
        let connection = shared.brokers.link(master, self.remote, Arc::new(relay)).await?;
        let link = Link { address: Arc::clone(&master.address), connection: connection.clone() };
        let mut state = self.state();
        if let Some(faster) = find(&mut state.links, master) {
            return Ok(faster);
        }
        if !state.has_ended {
            state.links.reserve_exact(1);
            state.links.push(link);
        }
        Ok(connection)
    }
}

fn find(links: &mut Vec<Link>, master: &Master) -> Option<Connection> {
    links.retain(|link| !link.connection.is_closed());
    links.iter().find(|link| link.address == master.address).map(|link| link.connection.clone())
}

/// The brokers that have to know of a client of `topic`: of a producer only those that may check a transaction.
async fn concerned(shared: &Shared, topic: &str, is_consumer: bool) -> Result<Vec<Master>, Error> {
    let route = shared.routes.topic(topic).await?;
    let matters = is_consumer
        || !shared.options.checks_message_type
        || catalogue::types(shared, topic, &route, AGE).await?.contains(&MessageType::Transaction);
    Ok(if matters { route.masters() } else { Vec::new() })
}

fn heartbeat(client: &str, Interest { group, is_lite, topics }: Interest) -> HeartbeatData {
    let mut beat = HeartbeatData { client_id: client.to_owned(), ..HeartbeatData::default() };
    if group.is_some() && topics.is_empty() {
        // A heartbeat of version 2, which has a fingerprint, can leave the group's subscriptions as they are.
        (beat.without_sub, beat.heartbeat_fingerprint) = (true, 1);
    }
    match group {
        Some(group_name) => beat.consumer_data_set.push(ConsumerData {
            group_name,
            consume_type: ConsumeType::ConsumePop,
            message_model: if is_lite { MessageModel::LiteSelective } else { MessageModel::Clustering },
            subscription_data_set: topics,
            ..ConsumerData::default()
        }),
        None => beat.producer_data_set.extend(topics.into_iter().map(|used| ProducerData { group_name: used.topic })),
    }
    beat
}

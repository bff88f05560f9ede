//! The settings of topics and groups, as their brokers have them.

use std::sync::Arc;
use std::time::Duration;

use super::api::MessageType;
use super::brokers::{ANSWER_PATIENCE, SHORT_PATIENCE, body_of, command, with_body};
use super::cache::Cache;
use super::routes::{Master, Route};
use super::{Error, Shared};
use crate::protocol::body::group::SubscriptionGroupConfig;
use crate::protocol::body::heartbeat::{ConsumeType, ConsumerData, HeartbeatData};
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::client::UnregisterClientRequest;
use crate::protocol::headers::group_admin::GroupRequest;
use crate::protocol::headers::topic_admin::{CreateTopicRequest, TopicConfigRequest};
use crate::protocol::sys_flag::perm;
use crate::protocol::topic_name::AUTO_CREATE;

/// Queues on each broker of a topic that the Proxy creates, as of one that a remoting producer does.
pub(super) const NEW_TOPIC_QUEUES: i32 = 4;

/// How often and at which pauses the NameServer is asked whether it has heard of a new topic.
const NEW_TOPIC_LOOKS: (usize, Duration) = (200, Duration::from_millis(50));

/// Java's default of `lite.sub.client.quota`.
const LITE_QUOTA: i32 = 2_000;

/// What brokers have said.
#[derive(Default)]
pub(super) struct Catalogue {
    types: Cache<&'static [MessageType]>,
    groups: Cache<Arc<Group>>,
}

/// A consumer group.
pub(super) struct Group(pub(super) SubscriptionGroupConfig);

impl Group {
    /// Deliveries of a message before it is a dead letter.
    pub(super) fn attempts(&self) -> i32 {
        self.0.retry_max_times.saturating_add(1).max(1)
    }

    /// For how long a push consumer may keep a message that nobody renews.
    pub(super) fn consume_millis(&self) -> i64 {
        i64::from(self.0.consume_timeout_minute.max(1)) * 60_000
    }

    /// The topic whose lite topics the group consumes, if it is such a group.
    pub(super) fn lite_parent(&self) -> Option<&str> {
        self.0.attributes.get("lite.bind.topic").map(String::as_str).filter(|topic| !topic.is_empty())
    }

    /// Lite topics that one client may subscribe to.
    pub(super) fn lite_quota(&self) -> i32 {
        let quota = self.0.attributes.get("lite.sub.client.quota");
        quota.map_or(LITE_QUOTA, |quota| quota.parse().ok().filter(|quota| *quota >= 0).unwrap_or(i32::MAX))
    }
}

/// The types of messages that a topic takes, as known for less than `age`.
pub(super) async fn types(
    shared: &Shared,
    topic: &str,
    route: &Route,
    age: Duration,
) -> Result<&'static [MessageType], Error> {
    shared.catalogue.types.get(topic, shared.steady(), age, || Box::pin(load_types(shared, topic, route))).await
}

/// A group, as known for less than `age`; the brokers of `route` are asked, or all.
pub(super) async fn group(
    shared: &Shared,
    name: &str,
    route: Option<&Route>,
    age: Duration,
) -> Result<Arc<Group>, Error> {
    shared.catalogue.groups.get(name, shared.steady(), age, || Box::pin(load_group(shared, name, route))).await
}

/// Creates a topic on the brokers that let producers do so.
pub(super) async fn create_topic(shared: &Shared, topic: &str) -> Result<Arc<Route>, Error> {
    let missing = || Error::NoRoute(topic.to_owned());
    let header = CreateTopicRequest {
        topic,
        default_topic: Some(AUTO_CREATE),
        read_queue_nums: NEW_TOPIC_QUEUES,
        write_queue_nums: NEW_TOPIC_QUEUES,
        perm: perm::READ | perm::WRITE,
        topic_filter_type: "SINGLE_TAG",
        ..CreateTopicRequest::default()
    };
    for master in shared.routes.topic(AUTO_CREATE).await.map_err(|_| missing())?.masters() {
        // A NameServer that has just started knows less than the broker, whose settings must stay.
        if let Err(Error::Broker { code: response::TOPIC_NOT_EXIST, .. }) =
            shared.brokers.ask(&master, topic_question(topic)).await
        {
            shared.brokers.ask(&master, command(request::UPDATE_AND_CREATE_TOPIC, |ext| header.encode(ext))).await?;
        }
    }
    let (looks, pause) = NEW_TOPIC_LOOKS;
    for _ in 0..looks {
        tokio::time::sleep(pause).await;
        if let Ok(route) = shared.routes.topic(topic).await {
            return Ok(route);
        }
    }
    Err(missing())
}

pub(super) fn topic_question(topic: &str) -> Command {
    command(request::GET_TOPIC_CONFIG, |ext| TopicConfigRequest { topic, logical: None }.encode(ext))
}

async fn load_types(shared: &Shared, topic: &str, route: &Route) -> Result<&'static [MessageType], Error> {
    use MessageType::{Delay, Fifo, Lite, Normal, Priority, Transaction};
    let config: TopicConfig = body_of(ask_any(shared, &route.masters(), &topic_question(topic)).await?)?;
    Ok(match config.attributes.get("message.type").map(String::as_str) {
        Some("FIFO") => &[Fifo],
        Some("DELAY") => &[Delay],
        Some("TRANSACTION") => &[Transaction],
        Some("PRIORITY") => &[Priority],
        Some("LITE") => &[Lite],
        Some("MIXED") => &[Normal, Fifo, Delay, Transaction],
        // Also for UNSPECIFIED, on which clients throw.
        _ => &[Normal],
    })
}

async fn load_group(shared: &Shared, name: &str, route: Option<&Route>) -> Result<Arc<Group>, Error> {
    let masters = match route {
        Some(route) => route.masters(),
        None => shared.routes.masters(&shared.options.cluster).await?,
    };
    let question = command(request::GET_SUBSCRIPTIONGROUP_CONFIG, |ext| GroupRequest { group: name }.encode(ext));
    let is_unknown =
        |answer: &_| matches!(answer, Err(Error::Broker { code: response::SUBSCRIPTION_GROUP_NOT_EXIST, .. }));
    let mut answer = ask_any(shared, &masters, &question).await;
    if is_unknown(&answer) {
        introduce(shared, &masters, name).await?;
        answer = ask_any(shared, &masters, &question).await;
    }
    if is_unknown(&answer) {
        return Err(Error::NoGroup(name.to_owned()));
    }
    Ok(Arc::new(Group(body_of(answer?)?)))
}

/// Joins a group and leaves it: a broker with `autoCreateSubscriptionGroup` has it then. Java's create it when they are asked for it.
async fn introduce(shared: &Shared, masters: &[Master], group: &str) -> Result<(), Error> {
    let member =
        ConsumerData { group_name: group.to_owned(), consume_type: ConsumeType::ConsumePop, ..ConsumerData::default() };
    let hello = HeartbeatData {
        client_id: shared.owner.to_string(),
        consumer_data_set: vec![member],
        ..HeartbeatData::default()
    };
    ask_any(shared, masters, &with_body(request::HEART_BEAT, &hello)).await?;
    let goodbye =
        UnregisterClientRequest { client_id: &shared.owner, producer_group: None, consumer_group: Some(group) };
    ask_any(shared, masters, &command(request::UNREGISTER_CLIENT, |ext| goodbye.encode(ext))).await.map(drop)
}

/// The first success, else a broker's refusal, else why there is none.
async fn ask_any(shared: &Shared, masters: &[Master], question: &Command) -> Result<Command, Error> {
    let (well, others): (Vec<_>, Vec<_>) = masters.iter().partition(|master| shared.brokers.is_well(master));
    let mut failure = Error::Unreachable("the NameServers know no master to ask".to_owned());
    for (master, number) in well.into_iter().chain(others).zip(1..) {
        let patience = if number < masters.len() { SHORT_PATIENCE } else { ANSWER_PATIENCE };
        match shared.brokers.ask_within(master, question.clone(), patience).await {
            Ok(answer) => return Ok(answer),
            Err(_) if matches!(failure, Error::Broker { .. }) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

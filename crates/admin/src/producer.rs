//! Sending single messages to a topic.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use chrono::{Datelike, Local, NaiveTime, TimeZone};
use mqcontainer_config::advice::Advice;
use mqcontainer_env::{Entropy, SystemEntropy};
use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::{OVER_QUOTA, request, response, response_name};
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_protocol::java_hash::{consistent_hash, string_hash};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::reservations::STORED_BY_FIELD;
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::CallError;
use serde::Serialize;

use super::client::{command, malformed_response_error, rejection};
use super::clusters::{clusters_of_route, only_cluster};
use super::{AdminClient, Broker, Compression, Error, Java5Feature};

/// The producer group named in send requests. Brokers keep no state for it.
pub(super) const PRODUCER_GROUP: &str = mqcontainer_protocol::lite::TOOLS_PRODUCER_GROUP;

/// The number of queues that a topic gets when a send creates it automatically, as with Java's producer.
const AUTO_CREATED_QUEUES: i32 = 4;

/// The delays before the retries of a send whose broker is unavailable. Their sum is longer than an election takes.
const RETRY_DELAYS_MILLIS: [u64; 5] = [0, 250, 750, 1_500, 2_500];

/// A placeholder broker id for a broker that is no longer registered with the NameServers. It makes `is_master` false.
const UNREGISTERED_BROKER_ID: i64 = -1;

/// A message to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMessage {
    /// The body, which must not be empty.
    pub body: Bytes,
    /// The tag.
    pub tag: Option<String>,
    /// The keys by which the message can be looked up.
    pub keys: Vec<String>,
    /// Further properties.
    pub properties: Vec<(String, String)>,
    /// The message group (sharding key). Messages of one group go to the same queue, the one that a Proxy would choose.
    pub message_group: Option<String>,
    /// The time until consumers can see the message.
    pub delay: Option<Duration>,
    /// The format in which to compress the body.
    pub compression: Option<Compression>,
}

/// How the queue of a message is chosen.
#[derive(Clone, Copy)]
pub(super) enum Placement<'a> {
    /// The next queue in turn.
    Next,
    /// The queue that a Proxy would choose for this message group.
    MessageGroup(&'a str),
    /// The queue with this index, modulo the number of queues.
    Index(usize),
}

/// A message whose tag, keys and other attributes have been turned into properties.
pub(super) struct Outgoing<'a> {
    pub body: &'a Bytes,
    pub properties: Vec<(&'a str, &'a str)>,
    pub flag: i32,
    pub compression: Option<Compression>,
    pub placement: Placement<'a>,
}

impl Outgoing<'_> {
    fn has_timer(&self) -> bool {
        self.properties.iter().any(|(name, _)| key::TIMERS.contains(name))
    }

    /// Encodes the properties. `new_id` is used unless the message has an id.
    fn encode_properties(&self, new_id: &str) -> Result<String, Error> {
        let is_invalid = |text: &str| text.is_empty() || text.contains(['\u{1}', '\u{2}']);
        if let Some((name, _)) = self.properties.iter().find(|(name, value)| is_invalid(name) || is_invalid(value)) {
            return Err(Error::Invalid(format!("property \"{name}\" is empty or contains the byte 1 or 2")));
        }
        let mut pairs = self.properties.clone();
        if pairs.iter().all(|(name, _)| *name != key::UNIQ_KEY) {
            pairs.push((key::UNIQ_KEY, new_id));
        }
        pairs.push((key::WAIT_STORE_MSG_OK, "true"));
        Ok(properties::from_pairs(pairs))
    }
}

/// The location of a message that a broker has stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SendReceipt {
    /// The message id (`UNIQ_KEY`).
    pub id: String,
    /// The id that encodes the broker's address and the commit log offset (`offsetMsgId`).
    pub offset_id: String,
    /// The broker name.
    pub broker: String,
    /// The queue id.
    pub queue: i32,
    /// The queue offset. For a delayed message, it refers to the queue in which the message waits.
    pub offset: i64,
    /// `SUCCESS`, or the reason why the message is not as durable as the broker is configured to make it:
    /// `FLUSH_DISK_TIMEOUT`, `FLUSH_SLAVE_TIMEOUT` or `SLAVE_NOT_AVAILABLE`.
    pub status: &'static str,
}

impl SendReceipt {
    /// Returns whether the broker has flushed and replicated the message as configured.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        Some(self.status) == response_name(response::SUCCESS)
    }
}

/// A writable queue: its broker and its queue id. The broker is a slave if its group has no registered master.
type Target = (Broker, i32);

/// Sends messages to one topic, created by [`AdminClient::producer`].
pub struct Producer {
    admin: AdminClient,
    topic: String,
    /// Sorted by broker name and queue id.
    targets: Vec<Target>,
    creates_topic: bool,
    may_have_stored: bool,
    /// The names of the targets that are known to support timers.
    brokers_with_timers: BTreeSet<String>,
    /// Identifies this producer in message ids.
    id_prefix: String,
    /// The number of messages sent, wrapping around. It is the last part of a message id.
    sequence: u16,
    /// The round-robin index into `targets`.
    next_target: usize,
}

fn writable_queues(route: &TopicRouteData) -> Vec<Target> {
    let mut targets = Vec::new();
    for queues in route.queue_datas.iter().filter(|queues| perm::is_writable(queues.perm)) {
        let Some(data) = route.broker_datas.iter().find(|data| data.broker_name == queues.broker_name) else {
            continue;
        };
        let Some((&id, address)) = data.broker_addrs.first_key_value() else { continue };
        let broker =
            Broker { cluster: data.cluster.clone(), name: data.broker_name.clone(), id, address: address.clone() };
        targets.extend((0..queues.write_queue_nums).map(|queue| (broker.clone(), queue)));
    }
    targets.sort_by(|(a, a_queue), (b, b_queue)| (&a.name, a_queue).cmp(&(&b.name, b_queue)));
    targets
}

/// Returns the milliseconds since the start of the month in local time. This value is part of a message id, and Java's
/// tools use it to estimate when the message was sent.
fn millis_of_month(now: Millis) -> u32 {
    let local = Local.timestamp_millis_opt(now.0).single().map(|time| time.naive_local()).unwrap_or_default();
    let since_midnight = (local.time() - NaiveTime::MIN).num_milliseconds();
    local.day0() * 86_400_000 + u32::try_from(since_midnight).unwrap_or(0)
}

impl AdminClient {
    /// Creates a producer. If the topic does not exist, the first send creates it on a broker that allows this.
    ///
    /// # Errors
    /// The topic cannot be written or created, it could be in several clusters, or no NameServer responds.
    pub async fn producer(&self, topic: &str) -> Result<Producer, Error> {
        self.open_producer(topic, /* may_span_clusters */ false).await
    }

    /// Like [`AdminClient::producer`]. With `may_span_clusters`, it uses the whole route, as RocketMQ's clients do.
    #[doc(hidden)]
    pub async fn open_producer(&self, topic: &str, may_span_clusters: bool) -> Result<Producer, Error> {
        let subject = format!("topic {topic}");
        topic_name::check_topic(topic).map_err(Error::invalid)?;
        // These random bits give the 80-bit prefix of the message ids and the queue at which round-robin starts.
        let [first, second] = [SystemEntropy.next_u64(), SystemEntropy.next_u64()];
        let mut producer = Producer {
            admin: self.clone(),
            topic: topic.to_owned(),
            targets: Vec::new(),
            creates_topic: false,
            may_have_stored: false,
            brokers_with_timers: BTreeSet::new(),
            id_prefix: format!("{first:016X}{:04X}", second >> 48),
            sequence: 0,
            next_target: usize::from(second as u16),
        };
        if let Some(route) = self.route(topic).await? {
            if !may_span_clusters {
                only_cluster(&subject, clusters_of_route(&route))?;
            }
            producer.targets = writable_queues(&route);
            if producer.targets.is_empty() {
                return Err(Error::Invalid(format!("topic {topic} has no writable queue")));
            }
            return Ok(producer);
        }
        // A topic whose brokers are all down must not be created again elsewhere, with default settings.
        if let Some(missing) = self.membership(Some(topic)).await?.errors().into_iter().next() {
            return Err(missing);
        }
        if !may_span_clusters {
            let membership = self.membership(None).await?;
            only_cluster(&subject, membership.clusters())?;
        }
        // The topic does not exist yet. Send to only one broker, so that only that broker creates it. This producer
        // then has the same queues as the route that later producers get, so all map a message group to the same queue.
        let candidates = writable_queues(&self.route(topic_name::AUTO_CREATE).await?.unwrap_or_default());
        let Some((creator, _)) = candidates.iter().find(|(broker, _)| broker.is_master()) else {
            let reason = format!(
                "no registered broker has topic {topic}, and no master has autoCreateTopicEnable; check with \
                 {} that the brokers are ready, and create the topic if it is new",
                Advice::status()
            );
            return Err(Error::Invalid(reason));
        };
        let is_new_queue = |(broker, queue): &&Target| broker == creator && *queue < AUTO_CREATED_QUEUES;
        (producer.targets, producer.creates_topic) = (candidates.iter().filter(is_new_queue).cloned().collect(), true);
        Ok(producer)
    }

    /// Sends one message to a queue. The receipt's `id` is taken from the header's properties.
    pub(super) async fn send_to(
        &self,
        broker: &Broker,
        header: &SendRequest<'_>,
        further_fields: &[(&str, &str)],
        body: Bytes,
    ) -> Result<SendReceipt, Error> {
        use response::{FLUSH_DISK_TIMEOUT, FLUSH_SLAVE_TIMEOUT, SLAVE_NOT_AVAILABLE, SUCCESS};
        let mut send = command(request::SEND_MESSAGE_V2, |ext| header.encode_v2(ext));
        further_fields.iter().for_each(|(name, value)| send.ext.set_text(name, value));
        send.body = body.into();
        let reply = self.call_send(broker, send).await?;
        let is_stored = matches!(reply.code, SUCCESS | FLUSH_DISK_TIMEOUT | FLUSH_SLAVE_TIMEOUT | SLAVE_NOT_AVAILABLE);
        let stored = match SendResponse::decode(&reply.ext) {
            Ok(stored) if is_stored => stored,
            Err(error) if reply.code == SUCCESS => return Err(malformed_response_error(broker, error)),
            // A slave rejects a send with SLAVE_NOT_AVAILABLE, but a master also returns that code when it has stored
            // the message and has no slave to replicate it to. Only the master's response has a header with the
            // message's location.
            _ => return Err(rejection(broker, request::SEND_MESSAGE, reply)),
        };
        Ok(SendReceipt {
            id: properties::get(header.properties.unwrap_or_default(), key::UNIQ_KEY)
                .unwrap_or(stored.msg_id)
                .to_owned(),
            offset_id: stored.msg_id.to_owned(),
            broker: reply.ext.get(STORED_BY_FIELD).unwrap_or(&broker.name).to_owned(),
            queue: stored.queue_id.0,
            offset: stored.queue_offset.0,
            status: response_name(reply.code).unwrap_or_default(),
        })
    }
}

impl Producer {
    /// Returns whether the next send creates the topic.
    #[must_use]
    pub fn creates_topic(&self) -> bool {
        self.creates_topic
    }

    /// Sends all further messages to one queue.
    ///
    /// # Errors
    /// The topic has no such writable queue.
    pub fn pin_to_queue(&mut self, broker_name: &str, queue: i32) -> Result<(), Error> {
        let Some(target) = self.targets.iter().find(|(broker, id)| broker.name == broker_name && *id == queue) else {
            return Err(Error::Invalid(format!("topic {} has no writable queue {queue} on {broker_name}", self.topic)));
        };
        self.targets = vec![target.clone()];
        Ok(())
    }

    /// Returns whether a failed attempt of the last send may have stored the message, as after a timeout. If the send
    /// succeeded in the end, the message may be stored twice.
    #[must_use]
    pub fn may_have_stored(&self) -> bool {
        self.may_have_stored
    }

    /// Sends a message and waits until it is stored. If its broker is unavailable, the send is repeated for a few
    /// seconds under the same message id, which can store the message twice.
    ///
    /// # Errors
    /// The message is invalid, a broker rejects it, or all attempts fail.
    pub async fn send(&mut self, message: &NewMessage) -> Result<SendReceipt, Error> {
        self.may_have_stored = false;
        if let Some(key) = message.keys.iter().find(|key| key.is_empty() || key.contains(key::KEY_SEPARATOR)) {
            return Err(Error::Invalid(format!("the key \"{key}\" must not be empty or contain a space")));
        }
        let keys = (!message.keys.is_empty()).then(|| message.keys.join(" "));
        let delay = message.delay.filter(|delay| !delay.is_zero()).map(|delay| delay.as_millis().to_string());
        let system_properties = [
            (key::TAGS, message.tag.as_deref()),
            (key::KEYS, keys.as_deref()),
            (key::SHARDING_KEY, message.message_group.as_deref()),
            (key::TIMER_DELAY_MS, delay.as_deref()),
        ];
        let user_properties = message.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        // A new message always gets a new id.
        let properties = user_properties
            .filter(|(name, _)| *name != key::UNIQ_KEY)
            .chain(system_properties.into_iter().filter_map(|(name, value)| Some((name, value?))));
        self.send_outgoing(Outgoing {
            body: &message.body,
            properties: properties.collect(),
            flag: 0,
            compression: message.compression,
            placement: message.message_group.as_deref().map_or(Placement::Next, Placement::MessageGroup),
        })
        .await
    }

    pub(super) async fn send_outgoing(&mut self, message: Outgoing<'_>) -> Result<SendReceipt, Error> {
        self.may_have_stored = false;
        if message.body.is_empty() {
            return Err(Error::invalid("the body is empty, which RocketMQ does not allow"));
        }
        let (now, topic) = (self.admin.now(), self.topic.clone());
        self.sequence = self.sequence.wrapping_add(1);
        let properties = message.encode_properties(&format!(
            "{}{:08X}{:04X}",
            self.id_prefix,
            millis_of_month(now),
            self.sequence
        ))?;
        let body = match message.compression {
            Some(format) => format.compress(message.body).map_err(Error::invalid)?.into(),
            None => message.body.clone(),
        };
        let mut header = SendRequest {
            producer_group: PRODUCER_GROUP,
            topic: &topic,
            default_topic: topic_name::AUTO_CREATE,
            default_topic_queue_nums: AUTO_CREATED_QUEUES,
            sys_flag: message.compression.map_or(0, Compression::sys_flag),
            born_timestamp: now,
            flag: message.flag,
            properties: Some(&properties),
            reconsume_times: Some(0),
            ..SendRequest::default()
        };
        let (mut delays, mut failed_broker) = (RETRY_DELAYS_MILLIS.into_iter(), None);
        let give_up_at = self.admin.clock.monotonic() + Duration::from_millis(RETRY_DELAYS_MILLIS.iter().sum());
        loop {
            let (broker, queue) = self.select_target(message.placement, failed_broker.as_ref());
            header.queue_id = QueueId(queue);
            let checked = self.check_target(&broker, &message).await;
            let result = match &checked {
                Ok(()) => self.admin.send_to(&broker, &header, &[], body.clone()).await,
                Err(error) => Err(error.clone()),
            };
            let error = match result {
                Ok(receipt) => {
                    self.wait_for_new_topic().await;
                    return Ok(receipt);
                }
                Err(error) => error,
            };
            let is_unstored = match &error {
                Error::Unreachable { source: CallError::Connect { .. }, .. } => true,
                Error::Rejected { remark, .. } => remark.starts_with(OVER_QUOTA),
                _ => false,
            };
            self.may_have_stored |= checked.is_ok() && error.is_retryable_send() && !is_unstored;
            // The first failure is retried even if that attempt took until after `give_up_at`.
            let may_retry =
                error.is_retryable_send() && (failed_broker.is_none() || self.admin.clock.monotonic() < give_up_at);
            let Some(delay) = delays.next().filter(|_| may_retry) else { return Err(error) };
            tokio::time::sleep(Duration::from_millis(delay)).await;
            self.refresh_addresses().await;
            failed_broker = Some(broker);
        }
    }

    /// Checks that `broker` can take the message. RocketMQ 4 would deliver one with a timer at once.
    async fn check_target(&mut self, broker: &Broker, message: &Outgoing<'_>) -> Result<(), Error> {
        if !broker.is_master() {
            return Err(Error::NoMaster { broker: broker.name.clone() });
        }
        if message.has_timer() && !self.brokers_with_timers.contains(&broker.name) {
            self.admin.require(broker, Java5Feature::Timers).await?;
            self.brokers_with_timers.insert(broker.name.clone());
        }
        Ok(())
    }

    /// Selects a queue. The next queue in turn is one of a master other than `failed_broker` or, if there is no such
    /// master, of any broker.
    fn select_target(&mut self, placement: Placement<'_>, failed_broker: Option<&Broker>) -> Target {
        let count = self.targets.len();
        match placement {
            Placement::MessageGroup(group) => {
                return self.targets[consistent_hash(string_hash(group).into(), count)].clone();
            }
            Placement::Index(index) => return self.targets[index % count].clone(),
            Placement::Next => {}
        }
        let is_usable = |index: &usize| {
            let (broker, _) = &self.targets[index % count];
            broker.is_master() && Some(broker) != failed_broker
        };
        let index = (self.next_target..self.next_target + count).find(is_usable).unwrap_or(self.next_target) % count;
        self.next_target = index + 1;
        self.targets[index].clone()
    }

    /// Updates the brokers' addresses after a failure. The list of queues is not updated, because that could map a
    /// message group to another queue.
    async fn refresh_addresses(&mut self) {
        let Ok(groups) = self.admin.replica_groups().await else { return };
        for (broker, _) in &mut self.targets {
            // `primary` is the group's master, or a slave if it has no master.
            match groups.iter().find(|group| group.primary.name == broker.name) {
                Some(group) => broker.clone_from(&group.primary),
                None => broker.id = UNREGISTERED_BROKER_ID,
            }
        }
    }

    /// Waits for the route of a topic that was just created, so that a consumer that starts right after the send finds
    /// the topic.
    async fn wait_for_new_topic(&mut self) {
        if std::mem::take(&mut self.creates_topic) {
            // Ignore a failed wait: the message is stored, so the send has succeeded even if the route appears late.
            let _ignored_wait_result =
                self.admin.wait_for_route(&self.topic, |route| !route.queue_datas.is_empty()).await;
        }
    }
}

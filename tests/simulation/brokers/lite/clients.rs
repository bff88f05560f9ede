//! Simulated clients of a few lite topics: producers, two consumers and an administrator. They check these invariants:
//!
//! - Every stored message is delivered until a consumer acknowledges it, unless its parent topic was deleted or a
//!   leader recorded the lite topic's expiry at least a minute after the send.
//! - No message overtakes a message that still has to be delivered. An ack from a client that was already evicted does
//!   not count.
//! - An evicted client receives no more messages, however often it resends its subscription list.
//!
//! A lite topic is a lightweight queue under a parent topic. In an exclusive group, a client that subscribes to a lite
//! topic takes it over, which evicts the other client. The journal is the system topic in which the leader records
//! expiries. Clients, lite topics and messages are identified by their index.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView, records};
use mqcontainer_protocol::topic_name::LITE_JOURNAL;
use mqcontainer_protocol::{lite, message_id};
use mqcontainer_store::{LITE_DELETIONS_QUEUE, LiteDeletion, ReadMode, ScanLimit, View};
use serde_json::json;

use crate::brokers::pops::consumers::command;
use crate::support::rng::SeededRng;

const PARENT_TOPIC: &str = "chat";
const GROUP: &str = "screens";
const LITE_TOPIC_COUNT: usize = 4;
/// The `lite.topic.expiration` of the parent topic. The simulations step their wall clocks forward by more than this.
pub const EXPIRATION_MILLIS: i64 = 60_000;
/// Number of requests after which the clients choose again which lite topics get messages and whether the consumers are
/// idle.
const PHASE_STEPS: u64 = 60;

/// A bug injected between the clients and the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteBug {
    /// An ack applies to the current delivery of its offset, even if that went to another client.
    AckByOffset,
    /// Resending a subscription list takes lite topics over from the other client.
    ListTakesOver,
    /// Replicas delete lite topics on their own, without a record from the leader.
    ReplicaExpires,
    /// A new master assumes that its consumer offsets already reflect all lite topic deletions.
    SkipReplay,
}

/// A broker's index and its incarnation number, which changes at each restart.
pub type BrokerIncarnation = (usize, u64);

/// The purpose of a request, needed to interpret its response. `step` is the step at which the request was made.
#[derive(Clone, Debug)]
pub enum RequestPurpose {
    /// A send of the message with this index.
    Send(usize),
    Pop {
        client: usize,
        step: u64,
    },
    Subscribe {
        client: usize,
        topic: usize,
        step: u64,
    },
    Other,
}

struct Message {
    topic: usize,
    sent_at: Millis,
    /// The message's physical offset, known once its send has succeeded.
    position: Option<PhysicalOffset>,
    /// Whether a client that was not evicted has sent an ack.
    is_consumed: bool,
    /// Whether a deletion of the parent topic was requested after the send.
    is_deleted: bool,
    /// The physical offset of the first later message that was delivered while this one was still outstanding.
    overtaken_by: Option<PhysicalOffset>,
}

/// A delivery of the message with index `number`. Its ack must name `offset` and `pop_time`.
struct Delivery {
    number: usize,
    client: usize,
    offset: String,
    pop_time: String,
    broker: BrokerIncarnation,
    step: u64,
    /// Whether the client has been evicted from the lite topic since this delivery.
    is_evicted: bool,
}

/// The state of one client's subscription to one lite topic.
#[derive(Default)]
struct SubscriptionState {
    /// The step at which the client last subscribed.
    subscribed_at: u64,
    /// The broker that last delivered a message of this lite topic to the client, and the step of that delivery.
    last_served: Option<(BrokerIncarnation, u64)>,
    /// The step at which the client was evicted, unless it has subscribed again since.
    evicted_at: Option<u64>,
}

pub struct Clients {
    rng: SeededRng,
    pub bug: Option<LiteBug>,
    /// Whether the parent topic and the consumer group are occasionally deleted.
    pub deletes: bool,
    /// Whether the broker must remember an eviction across the faults of this simulation. Only then is a delivery to an
    /// evicted client reported as a violation.
    pub evictions_are_durable: bool,
    /// Whether the group's `lite.sub.model` is `Exclusive`. The next field is its `lite.sub.reset.offset.exclusive`.
    is_exclusive: bool,
    resets_offset_on_takeover: bool,
    /// Number of requests so far. It serves as the clients' logical clock.
    step: u64,
    /// The lite topics to which the producers currently send.
    active_topics: Vec<usize>,
    /// Whether the consumers currently only resend their subscription lists, and neither pop nor acknowledge.
    consumers_are_idle: bool,
    /// Received response codes that show that the parent topic or the group is missing and must be created.
    missing_codes: BTreeSet<i32>,
    messages: Vec<Message>,
    unacked: Vec<Delivery>,
    /// Subscriptions by client and lite topic.
    subscriptions: BTreeMap<(usize, usize), SubscriptionState>,
    /// The pop time of each lite topic's latest delivery, which `LiteBug::AckByOffset` puts into every ack.
    newest_pop_times: [String; LITE_TOPIC_COUNT],
    /// The lite topic, physical offset and time of each expiry read from the journal, which has been read up to
    /// `journal_offset`.
    expiries: Vec<(usize, PhysicalOffset, Millis)>,
    journal_offset: QueueOffset,
    /// Number of acks that evicted clients have sent.
    pub late_acks: usize,
}

impl Clients {
    pub fn new(seed: u64, bug: Option<LiteBug>) -> Clients {
        let mut rng = SeededRng::new(seed ^ 0x117E);
        Clients {
            bug,
            deletes: false,
            evictions_are_durable: false,
            is_exclusive: rng.percent(60),
            resets_offset_on_takeover: rng.percent(30),
            rng,
            step: 0,
            active_topics: vec![0],
            consumers_are_idle: false,
            missing_codes: BTreeSet::new(),
            messages: Vec::new(),
            unacked: Vec::new(),
            subscriptions: BTreeMap::new(),
            newest_pop_times: Default::default(),
            expiries: Vec::new(),
            journal_offset: QueueOffset(0),
            late_acks: 0,
        }
    }

    pub fn consumed(&self) -> usize {
        self.messages.iter().filter(|message| message.is_consumed).count()
    }

    pub fn expiries(&self) -> usize {
        self.expiries.len()
    }

    fn random_below(&mut self, limit: usize) -> usize {
        self.rng.below(limit as u64) as usize
    }

    /// Returns the next request for a broker whose wall clock reads `now`. Once the faults have ended (`is_healed`),
    /// one client consumes the remaining messages.
    pub fn next_request(&mut self, now: Millis, is_healed: bool) -> (Command, RequestPurpose) {
        self.step += 1;
        if self.step.is_multiple_of(PHASE_STEPS) {
            self.active_topics =
                (0..1 + self.random_below(LITE_TOPIC_COUNT)).map(|_| self.random_below(LITE_TOPIC_COUNT)).collect();
            self.consumers_are_idle = self.rng.percent(35);
        }
        if let Some(code) = self.missing_codes.pop_first() {
            return (self.create(code), RequestPurpose::Other);
        }
        let (client, topic) = (if is_healed { 0 } else { self.random_below(2) }, self.random_below(LITE_TOPIC_COUNT));
        match self.random_below(100) {
            0..10 if is_healed => self.subscribe(client, topic),
            _ if is_healed && self.unacked.is_empty() => self.pop(client),
            _ if is_healed => self.ack(0),
            0 if self.deletes && self.rng.percent(40) => (self.delete(), RequestPurpose::Other),
            1 if self.rng.percent(50) => (reset_offsets(), RequestPurpose::Other),
            0..25 => self.send(now),
            25..32 => (self.resend_subscriptions(client), RequestPurpose::Other),
            _ if self.consumers_are_idle => (self.resend_subscriptions(client), RequestPurpose::Other),
            32..38 => self.subscribe(client, topic),
            38..75 if !self.unacked.is_empty() => {
                let index = if self.rng.percent(75) { 0 } else { self.random_below(self.unacked.len()) };
                self.ack(index)
            }
            _ => self.pop(client),
        }
    }

    /// Builds the request that creates the parent topic or the group, whichever `missing_code` reports as missing.
    fn create(&self, missing_code: i32) -> Command {
        if missing_code == response::TOPIC_NOT_EXIST {
            let mut create = command(request::UPDATE_AND_CREATE_TOPIC, &[("topic", &PARENT_TOPIC), ("perm", &6)]);
            ["readQueueNums", "writeQueueNums"].iter().for_each(|name| create.ext.set(name, 1));
            create.ext.set("topicFilterType", "SINGLE_TAG");
            create.ext.set("attributes", "+message.type=LITE,+lite.topic.expiration=1");
            return create;
        }
        let attributes = json!({
            "+lite.bind.topic": PARENT_TOPIC,
            "+lite.sub.model": if self.is_exclusive { "Exclusive" } else { "Shared" },
            "+lite.sub.reset.offset.exclusive": self.resets_offset_on_takeover.to_string(),
        });
        with_body(
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            &json!({ "groupName": GROUP, "attributes": attributes }),
        )
    }

    /// Builds a request that deletes either the group or the parent topic.
    fn delete(&mut self) -> Command {
        if self.rng.percent(50) {
            return command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", &GROUP)]);
        }
        self.messages.iter_mut().for_each(|message| message.is_deleted = true);
        command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &PARENT_TOPIC)])
    }

    fn send(&mut self, sent_at: Millis) -> (Command, RequestPurpose) {
        let index = self.random_below(self.active_topics.len());
        let (number, topic) = (self.messages.len(), self.active_topics[index]);
        let (position, is_consumed, is_deleted, overtaken_by) = Default::default();
        self.messages.push(Message { topic, sent_at, position, is_consumed, is_deleted, overtaken_by });
        // A V2 send has one-letter field names: `a` producer group, `b` topic, `c` default topic, `d` default queue
        // count, `e` queue ID, `f` system flags, `g` born time, `h` flag, `i` properties. The default topic is invalid,
        // so that a send cannot auto-create the parent as an ordinary topic.
        let mut send =
            command(request::SEND_MESSAGE_V2, &[("a", &"p"), ("b", &PARENT_TOPIC), ("c", &"none"), ("d", &1)]);
        ["e", "f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        send.ext.set("i", format!("__LITE_TOPIC\u{1}{topic}"));
        (Command { body: number.to_string().into_bytes().into(), ..send }, RequestPurpose::Send(number))
    }

    fn subscribe(&mut self, client: usize, topic: usize) -> (Command, RequestPurpose) {
        let state = self.subscriptions.entry((client, topic)).or_default();
        (state.subscribed_at, state.evicted_at) = (self.step, None);
        // The first two options both replay the lite topic from its beginning. The third continues at the group's
        // consumer offset.
        let option = match self.random_below(20) {
            0 => json!({ "type": "POLICY", "value": 1 }),
            1 => json!({ "type": "TIMESTAMP", "value": 0 }),
            _ => json!({ "type": "POLICY", "value": 0 }),
        };
        (
            subscription(client, "PARTIAL_ADD", &[topic], &option),
            RequestPurpose::Subscribe { client, topic, step: self.step },
        )
    }

    /// Builds the request that resends a client's subscription list. The clients ignore eviction notifications, so the
    /// list has every lite topic that the client ever subscribed to.
    fn resend_subscriptions(&self, client: usize) -> Command {
        let topics: Vec<usize> =
            (0..LITE_TOPIC_COUNT).filter(|topic| self.subscriptions.contains_key(&(client, *topic))).collect();
        let action = if self.bug == Some(LiteBug::ListTakesOver) { "PARTIAL_ADD" } else { "COMPLETE_ADD" };
        subscription(client, action, &topics, &json!({ "type": "POLICY", "value": 0 }))
    }

    fn pop(&mut self, client: usize) -> (Command, RequestPurpose) {
        let base_fields: [(&str, &dyn std::fmt::Display); 3] =
            [("clientId", &client), ("consumerGroup", &GROUP), ("topic", &PARENT_TOPIC)];
        let mut pop = command(request::POP_LITE_MESSAGE, &base_fields);
        pop.ext.set("maxMsgNum", 1 + self.random_below(6));
        pop.ext.set("invisibleTime", 200 + self.random_below(1_000));
        pop.ext.set("pollTime", self.random_below(100));
        (pop, RequestPurpose::Pop { client, step: self.step })
    }

    /// Builds the ack of the delivery at this index of `unacked`.
    fn ack(&mut self, index: usize) -> (Command, RequestPurpose) {
        let Delivery { number, offset, mut pop_time, is_evicted, .. } = self.unacked.remove(index);
        let message = &mut self.messages[number];
        message.is_consumed |= !is_evicted;
        self.late_acks += usize::from(is_evicted);
        if self.bug == Some(LiteBug::AckByOffset) {
            pop_time.clone_from(&self.newest_pop_times[message.topic]);
        }
        let mut ack =
            command(request::ACK_MESSAGE, &[("consumerGroup", &GROUP), ("topic", &PARENT_TOPIC), ("queueId", &0)]);
        ack.ext.set("liteTopic", message.topic);
        // The receipt handle: start offset, pop time, invisible time, revive queue, retry flag, broker name, queue ID
        // and message offset.
        ack.ext.set("extraInfo", format!("0 {pop_time} 1000 999 0 b 0 {offset}"));
        ack.ext.set("offset", offset);
        (ack, RequestPurpose::Other)
    }

    pub fn on_response(
        &mut self,
        broker: BrokerIncarnation,
        purpose: RequestPurpose,
        response: &Command,
    ) -> Result<(), String> {
        if [response::TOPIC_NOT_EXIST, response::SUBSCRIPTION_GROUP_NOT_EXIST].contains(&response.code) {
            self.missing_codes.insert(response.code);
        }
        match purpose {
            _ if response.code != response::SUCCESS => {}
            RequestPurpose::Send(number) => {
                self.messages[number].position =
                    Some(message_id::decode(response.ext.get("msgId").unwrap()).unwrap().1);
            }
            RequestPurpose::Pop { client, step } => return self.on_pop_response(broker, (client, step), response),
            RequestPurpose::Subscribe { client, topic, step } if self.is_exclusive => {
                self.on_takeover(broker, 1 - client, topic, step)
            }
            RequestPurpose::Subscribe { .. } | RequestPurpose::Other => {}
        }
        Ok(())
    }

    /// Records that `broker` has moved a lite topic from the client `former_client` to the other client, which
    /// subscribed at step `requested_at`.
    fn on_takeover(&mut self, broker: BrokerIncarnation, former_client: usize, topic: usize, requested_at: u64) {
        for delivery in &mut self.unacked {
            let is_affected = (delivery.client, self.messages[delivery.number].topic) == (former_client, topic);
            delivery.is_evicted |= is_affected && delivery.broker == broker && delivery.step < requested_at;
        }
        // `former_client` counts as evicted only if it received a message after it subscribed and before this request,
        // which proves that its subscription had taken effect. Subscriptions can take effect out of order, because one
        // with a TIMESTAMP option waits for an offset lookup.
        if let Some(state) = self.subscriptions.get_mut(&(former_client, topic))
            && state
                .last_served
                .is_some_and(|(by, step)| by == broker && state.subscribed_at < step && step < requested_at)
        {
            state.evicted_at = Some(self.step);
        }
    }

    fn on_pop_response(
        &mut self,
        broker: BrokerIncarnation,
        (client, requested_at): (usize, u64),
        response: &Command,
    ) -> Result<(), String> {
        let (pop_time, mut same_batch) = (response.ext.get("popTime").unwrap(), BTreeSet::new());
        for record in records(&response.body.to_bytes(), BodyCrc::Check).map(Result::unwrap) {
            let number: usize = String::from_utf8_lossy(record.body).parse().unwrap();
            let topic = self.messages[number].topic;
            let state = self
                .subscriptions
                .get_mut(&(client, topic))
                .ok_or("a message was delivered to a client that never subscribed")?;
            if self.evictions_are_durable && state.evicted_at.is_some_and(|evicted_at| evicted_at < requested_at) {
                return Err(format!("message {number} was delivered to client {client}, which was evicted"));
            }
            state.last_served = Some((broker, self.step));
            same_batch.insert(number);
            for (other, earlier) in self.messages.iter_mut().enumerate().filter(|(_, other)| other.topic == topic) {
                let is_before = earlier.position.is_some_and(|position| position < record.physical_offset);
                if is_before && !earlier.is_consumed && !earlier.is_deleted && !same_batch.contains(&other) {
                    earlier.overtaken_by.get_or_insert(record.physical_offset);
                }
            }
            let offset = record.property("INNER_MULTI_QUEUE_OFFSET").unwrap().to_owned();
            pop_time.clone_into(&mut self.newest_pop_times[topic]);
            let (pop_time, step) = (pop_time.to_owned(), self.step);
            self.unacked.push(Delivery { number, client, offset, pop_time, broker, step, is_evicted: false });
        }
        Ok(())
    }

    /// Reads new lite topic expiries from the journal in a leader's store.
    pub fn read_journal(&mut self, view: &View) {
        let all = ScanLimit { messages: usize::MAX, bytes: usize::MAX };
        let scanned =
            view.scan_queue(LITE_JOURNAL, LITE_DELETIONS_QUEUE, self.journal_offset, all, ReadMode::Blocking).unwrap();
        self.journal_offset = scanned.next;
        for bytes in scanned.entries.iter().filter_map(|entry| entry.record.as_ref()) {
            let record = RecordView::parse(bytes, BodyCrc::Check).unwrap();
            for deletion in LiteDeletion::parse_all(record.body) {
                if let LiteDeletion::Expired { queue, .. } = deletion {
                    let topic = lite::split(queue).unwrap().1.parse().unwrap();
                    self.expiries.push((topic, record.physical_offset, record.store_timestamp));
                }
            }
        }
    }

    /// Returns whether a leader has legitimately expired the message with a journal record located before `limit`.
    fn has_expired(&self, message: &Message, limit: PhysicalOffset) -> bool {
        self.expiries.iter().any(|(topic, position, time)| {
            let is_between = message.position < Some(*position) && *position < limit;
            *topic == message.topic && is_between && time.since(message.sent_at) >= EXPIRATION_MILLIS
        })
    }

    /// Returns whether the message is stored and has been neither acknowledged, deleted nor expired.
    fn must_be_delivered(&self, message: &Message) -> bool {
        let is_outstanding = message.position.is_some() && !message.is_consumed && !message.is_deleted;
        is_outstanding && !self.has_expired(message, PhysicalOffset(i64::MAX))
    }

    pub fn is_done(&self) -> bool {
        !self.messages.iter().any(|message| self.must_be_delivered(message))
    }

    /// Checks that no message was skipped or overtaken. Call it at the end of a run, after [`Clients::read_journal`].
    pub fn check(&self) -> Result<(), String> {
        for (number, message) in self.messages.iter().enumerate() {
            let problem = match message.overtaken_by {
                Some(later) if !self.has_expired(message, later) => "was overtaken",
                _ if self.must_be_delivered(message) => "was never delivered",
                _ => continue,
            };
            return Err(format!("skipped: message {number} of lite topic {} {problem}", message.topic));
        }
        Ok(())
    }
}

/// Builds a request that resets the group to the beginning of all lite topics.
fn reset_offsets() -> Command {
    let mut reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &[("topic", &PARENT_TOPIC), ("group", &GROUP)]);
    reset.ext.set("timestamp", 0);
    reset.ext.set("isForce", true);
    reset
}

fn with_body(code: i32, body: &serde_json::Value) -> Command {
    Command { code, body: body.to_string().into_bytes().into(), ..Command::default() }
}

fn subscription(client: usize, action: &str, topics: &[usize], option: &serde_json::Value) -> Command {
    let change = json!({
        "action": action,
        "clientId": client.to_string(),
        "group": GROUP,
        "topic": PARENT_TOPIC,
        "liteTopicSet": topics.iter().map(usize::to_string).collect::<Vec<_>>(),
        "offsetOption": option,
    });
    with_body(request::LITE_SUBSCRIPTION_CTL, &json!({ "subscriptionSet": [change] }))
}

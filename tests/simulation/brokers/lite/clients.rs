//! Producers, two consumers and an administrator of a few lite topics, and the rules by which they judge:
//!
//! - Every stored message comes until a consumer acknowledges it, unless its parent was deleted or a leader has recorded
//!   its expiry after at least a minute.
//! - No message overtakes such a message. The ack of a client that was evicted before does not count.
//! - An evicted client gets nothing more, however often it repeats its list.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use mqcontainer::protocol::record::{BodyCrc, RecordView, records};
use mqcontainer::protocol::topic_name::LITE_JOURNAL;
use mqcontainer::protocol::{lite, message_id};
use mqcontainer::store::{LITE_DELETIONS, LiteDeletion, ReadMode, ScanLimit, View};
use serde_json::json;

use crate::brokers::pops::consumers::command;
use crate::disk::SimRng;

const PARENT: &str = "chat";
const GROUP: &str = "screens";
const TOPICS: usize = 4;
/// `lite.topic.expiration` of the parent. The worlds set their wall clocks forward by more than this.
pub const EXPIRATION_MILLIS: i64 = 60_000;
/// After so many requests it is drawn anew which lite topics get messages, and whether the consumers are away.
const PHASE_STEPS: u64 = 60;

/// Planted between the clients and the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteBug {
    /// An ack counts for whoever holds its offset now.
    AckByOffset,
    /// A list that is repeated takes lite topics over.
    ListTakesOver,
    /// Replicas delete lite topics by themselves.
    ReplicaExpires,
    /// A new master believes that its offsets reflect all deletions.
    SkipReplay,
}

/// A process and one of its lives.
pub type BrokerIncarnation = (usize, u64);

/// What a request was for, and at which step it was made.
#[derive(Clone, Debug)]
pub enum RequestPurpose {
    Send(usize),
    Pop { client: usize, step: u64 },
    Subscribe { client: usize, topic: usize, step: u64 },
    Other,
}

struct Message {
    topic: usize,
    sent_at: Millis,
    /// Known once its send is answered.
    position: Option<PhysicalOffset>,
    is_consumed: bool,
    is_deleted: bool,
    /// The place of the first later message that came while this one was still owed.
    overtaken_by: Option<PhysicalOffset>,
}

struct Delivery {
    number: usize,
    client: usize,
    offset: String,
    pop_time: String,
    broker: BrokerIncarnation,
    step: u64,
    /// Its client was evicted since.
    is_evicted: bool,
}

/// What is known of one client and one lite topic.
#[derive(Default)]
struct SubscriptionState {
    /// When the client asked for it last.
    subscribed_at: u64,
    /// Where and when it got a message of it last.
    last_served: Option<(BrokerIncarnation, u64)>,
    evicted_at: Option<u64>,
}

pub struct Clients {
    rng: SimRng,
    pub bug: Option<LiteBug>,
    /// Whether the parent and the group are deleted now and then.
    pub deletes: bool,
    /// Whether an eviction that was answered survives the faults of this world.
    pub evictions_are_durable: bool,
    is_exclusive: bool,
    resets_offset_on_takeover: bool,
    step: u64,
    active_topics: Vec<usize>,
    consumers_are_idle: bool,
    /// The answers that say that the parent or the group is missing.
    missing_codes: BTreeSet<i32>,
    messages: Vec<Message>,
    unacked: Vec<Delivery>,
    subscriptions: BTreeMap<(usize, usize), SubscriptionState>,
    newest_pop_times: [String; TOPICS],
    /// Lite topic, place and time of each expiry in the journal, and how many records were read.
    expiries: Vec<(usize, PhysicalOffset, Millis)>,
    journal_offset: QueueOffset,
    pub late_acks: usize,
}

impl Clients {
    pub fn new(seed: u64, bug: Option<LiteBug>) -> Clients {
        let mut rng = SimRng::new(seed ^ 0x117E);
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

    /// The next request for a broker whose wall clock says `now`. Once all is `calm`, one client consumes what is left.
    pub fn next_request(&mut self, now: Millis, is_healed: bool) -> (Command, RequestPurpose) {
        self.step += 1;
        if self.step.is_multiple_of(PHASE_STEPS) {
            self.active_topics = (0..1 + self.random_below(TOPICS)).map(|_| self.random_below(TOPICS)).collect();
            self.consumers_are_idle = self.rng.percent(35);
        }
        if let Some(code) = self.missing_codes.pop_first() {
            return (self.create(code), RequestPurpose::Other);
        }
        let (client, topic) = (if is_healed { 0 } else { self.random_below(2) }, self.random_below(TOPICS));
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

    fn create(&self, missing_code: i32) -> Command {
        if missing_code == response::TOPIC_NOT_EXIST {
            let mut create = command(request::UPDATE_AND_CREATE_TOPIC, &[("topic", &PARENT), ("perm", &6)]);
            ["readQueueNums", "writeQueueNums"].iter().for_each(|name| create.ext.set(name, 1));
            create.ext.set("topicFilterType", "SINGLE_TAG");
            create.ext.set("attributes", "+message.type=LITE,+lite.topic.expiration=1");
            return create;
        }
        let attributes = json!({
            "+lite.bind.topic": PARENT,
            "+lite.sub.model": if self.is_exclusive { "Exclusive" } else { "Shared" },
            "+lite.sub.reset.offset.exclusive": self.resets_offset_on_takeover.to_string(),
        });
        with_body(
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            &json!({ "groupName": GROUP, "attributes": attributes }),
        )
    }

    fn delete(&mut self) -> Command {
        if self.rng.percent(50) {
            return command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", &GROUP)]);
        }
        self.messages.iter_mut().for_each(|message| message.is_deleted = true);
        command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &PARENT)])
    }

    fn send(&mut self, sent: Millis) -> (Command, RequestPurpose) {
        let index = self.random_below(self.active_topics.len());
        let (number, topic) = (self.messages.len(), self.active_topics[index]);
        let (position, is_consumed, is_deleted, overtaken_by) = Default::default();
        self.messages.push(Message { topic, sent_at: sent, position, is_consumed, is_deleted, overtaken_by });
        // No template: a send must not make the parent again as an ordinary topic.
        let mut send = command(request::SEND_MESSAGE_V2, &[("a", &"p"), ("b", &PARENT), ("c", &"none"), ("d", &1)]);
        ["e", "f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        send.ext.set("i", format!("__LITE_TOPIC\u{1}{topic}"));
        (Command { body: number.to_string().into_bytes().into(), ..send }, RequestPurpose::Send(number))
    }

    fn subscribe(&mut self, client: usize, topic: usize) -> (Command, RequestPurpose) {
        let state = self.subscriptions.entry((client, topic)).or_default();
        (state.subscribed_at, state.evicted_at) = (self.step, None);
        // Both options replay the lite topic from its beginning.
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

    /// The clients listen to no notification, so a list has all that its client ever took.
    fn resend_subscriptions(&self, client: usize) -> Command {
        let topics: Vec<usize> =
            (0..TOPICS).filter(|topic| self.subscriptions.contains_key(&(client, *topic))).collect();
        let action = if self.bug == Some(LiteBug::ListTakesOver) { "PARTIAL_ADD" } else { "COMPLETE_ADD" };
        subscription(client, action, &topics, &json!({ "type": "POLICY", "value": 0 }))
    }

    fn pop(&mut self, client: usize) -> (Command, RequestPurpose) {
        let base_fields: [(&str, &dyn std::fmt::Display); 3] =
            [("clientId", &client), ("consumerGroup", &GROUP), ("topic", &PARENT)];
        let mut pop = command(request::POP_LITE_MESSAGE, &base_fields);
        pop.ext.set("maxMsgNum", 1 + self.random_below(6));
        pop.ext.set("invisibleTime", 200 + self.random_below(1_000));
        pop.ext.set("pollTime", self.random_below(100));
        (pop, RequestPurpose::Pop { client, step: self.step })
    }

    fn ack(&mut self, index: usize) -> (Command, RequestPurpose) {
        let Delivery { number, offset, mut pop_time, is_evicted, .. } = self.unacked.remove(index);
        let message = &mut self.messages[number];
        message.is_consumed |= !is_evicted;
        self.late_acks += usize::from(is_evicted);
        if self.bug == Some(LiteBug::AckByOffset) {
            pop_time.clone_from(&self.newest_pop_times[message.topic]);
        }
        let mut ack = command(request::ACK_MESSAGE, &[("consumerGroup", &GROUP), ("topic", &PARENT), ("queueId", &0)]);
        ack.ext.set("liteTopic", message.topic);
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

    /// A broker has given a lite topic to the other client, which asked for it at `asked`.
    fn on_takeover(&mut self, broker: BrokerIncarnation, former: usize, topic: usize, requested_at: u64) {
        for delivery in &mut self.unacked {
            let is_affected = (delivery.client, self.messages[delivery.number].topic) == (former, topic);
            delivery.is_evicted |= is_affected && delivery.broker == broker && delivery.step < requested_at;
        }
        // A takeover that waits for its time to be looked up may be overtaken by a later one.
        if let Some(state) = self.subscriptions.get_mut(&(former, topic))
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
            let state = self.subscriptions.get_mut(&(client, topic)).ok_or("a message comes to no subscriber")?;
            if self.evictions_are_durable && state.evicted_at.is_some_and(|evicted_at| evicted_at < requested_at) {
                return Err(format!("message {number} comes to client {client}, which was evicted"));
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

    /// Learns from a leader's log which lite topics have expired.
    pub fn read_journal(&mut self, view: &View) {
        let all = ScanLimit { messages: usize::MAX, bytes: usize::MAX };
        let run = view.scan_queue(LITE_JOURNAL, LITE_DELETIONS, self.journal_offset, all, ReadMode::Blocking).unwrap();
        self.journal_offset = run.next;
        for bytes in run.entries.iter().filter_map(|entry| entry.record.as_ref()) {
            let record = RecordView::parse(bytes, BodyCrc::Check).unwrap();
            for deletion in LiteDeletion::parse_all(record.body) {
                if let LiteDeletion::Expired { queue, .. } = deletion {
                    let topic = lite::split(queue).unwrap().1.parse().unwrap();
                    self.expiries.push((topic, record.physical_offset, record.store_timestamp));
                }
            }
        }
    }

    /// Whether a leader has let a message expire, by a record before `limit`.
    fn has_expired(&self, message: &Message, limit: PhysicalOffset) -> bool {
        self.expiries.iter().any(|(topic, position, time)| {
            let is_between = message.position < Some(*position) && *position < limit;
            *topic == message.topic && is_between && time.since(message.sent_at) >= EXPIRATION_MILLIS
        })
    }

    fn is_expected(&self, message: &Message) -> bool {
        let is_open = message.position.is_some() && !message.is_consumed && !message.is_deleted;
        is_open && !self.has_expired(message, PhysicalOffset(i64::MAX))
    }

    pub fn is_done(&self) -> bool {
        !self.messages.iter().any(|message| self.is_expected(message))
    }

    /// At the end, after [`Clients::read_journal`].
    pub fn check(&self) -> Result<(), String> {
        for (number, message) in self.messages.iter().enumerate() {
            let problem = match message.overtaken_by {
                Some(later) if !self.has_expired(message, later) => "was overtaken",
                _ if self.is_expected(message) => "never comes",
                _ => continue,
            };
            return Err(format!("skipped: message {number} of lite topic {} {problem}", message.topic));
        }
        Ok(())
    }
}

/// Moves the group to the beginning of all lite topics.
fn reset_offsets() -> Command {
    let mut reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &[("topic", &PARENT), ("group", &GROUP)]);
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
        "topic": PARENT,
        "liteTopicSet": topics.iter().map(usize::to_string).collect::<Vec<_>>(),
        "offsetOption": option,
    });
    with_body(request::LITE_SUBSCRIPTION_CTL, &json!({ "subscriptionSet": [change] }))
}

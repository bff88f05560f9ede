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
use mqcontainer::store::{LITE_DELETIONS, LiteDeletion, Patience, RunLimit, View};
use serde_json::json;

use crate::brokers::pops::consumers::command;
use crate::disk::Chance;

const PARENT: &str = "chat";
const GROUP: &str = "screens";
const TOPICS: usize = 4;
/// `lite.topic.expiration` of the parent. The worlds set their wall clocks forward by more than this.
pub const LIFE_MILLIS: i64 = 60_000;
/// After so many requests it is drawn anew which lite topics get messages, and whether the consumers are away.
const PHASE_STEPS: u64 = 60;

/// Planted between the clients and the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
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
pub type Broker = (usize, u64);

/// What a request was for, and at which step it was made.
#[derive(Clone, Debug)]
pub enum Purpose {
    Send(usize),
    Pop { client: usize, step: u64 },
    Take { client: usize, topic: usize, step: u64 },
    Other,
}

struct Message {
    topic: usize,
    sent: Millis,
    /// Known once its send is answered.
    place: Option<PhysicalOffset>,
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
    broker: Broker,
    step: u64,
    /// Its client was evicted since.
    is_void: bool,
}

/// What is known of one client and one lite topic.
#[derive(Default)]
struct Interest {
    /// When the client asked for it last.
    taken: u64,
    /// Where and when it got a message of it last.
    served: Option<(Broker, u64)>,
    evicted: Option<u64>,
}

pub struct Clients {
    chance: Chance,
    pub mistake: Option<Mistake>,
    /// Whether the parent and the group are deleted now and then.
    pub deletes: bool,
    /// Whether an eviction that was answered survives the faults of this world.
    pub evictions_hold: bool,
    is_exclusive: bool,
    rewinds_on_takeover: bool,
    step: u64,
    busy: Vec<usize>,
    are_away: bool,
    /// The answers that say that the parent or the group is missing.
    missing: BTreeSet<i32>,
    messages: Vec<Message>,
    in_hand: Vec<Delivery>,
    interests: BTreeMap<(usize, usize), Interest>,
    newest_pop_times: [String; TOPICS],
    /// Lite topic, place and time of each expiry in the journal, and how many records were read.
    expiries: Vec<(usize, PhysicalOffset, Millis)>,
    journal_read: QueueOffset,
    pub late_acks: usize,
}

impl Clients {
    pub fn new(seed: u64, mistake: Option<Mistake>) -> Clients {
        let mut chance = Chance::new(seed ^ 0x117E);
        Clients {
            mistake,
            deletes: false,
            evictions_hold: false,
            is_exclusive: chance.percent(60),
            rewinds_on_takeover: chance.percent(30),
            chance,
            step: 0,
            busy: vec![0],
            are_away: false,
            missing: BTreeSet::new(),
            messages: Vec::new(),
            in_hand: Vec::new(),
            interests: BTreeMap::new(),
            newest_pop_times: Default::default(),
            expiries: Vec::new(),
            journal_read: QueueOffset(0),
            late_acks: 0,
        }
    }

    pub fn consumed(&self) -> usize {
        self.messages.iter().filter(|message| message.is_consumed).count()
    }

    pub fn expiries(&self) -> usize {
        self.expiries.len()
    }

    fn below(&mut self, limit: usize) -> usize {
        self.chance.below(limit as u64) as usize
    }

    /// The next request for a broker whose wall clock says `now`. Once all is `calm`, one client consumes what is left.
    pub fn next(&mut self, now: Millis, calm: bool) -> (Command, Purpose) {
        self.step += 1;
        if self.step.is_multiple_of(PHASE_STEPS) {
            self.busy = (0..1 + self.below(TOPICS)).map(|_| self.below(TOPICS)).collect();
            self.are_away = self.chance.percent(35);
        }
        if let Some(code) = self.missing.pop_first() {
            return (self.create(code), Purpose::Other);
        }
        let (client, topic) = (if calm { 0 } else { self.below(2) }, self.below(TOPICS));
        match self.below(100) {
            0..10 if calm => self.take(client, topic),
            _ if calm && self.in_hand.is_empty() => self.pop(client),
            _ if calm => self.ack(0),
            0 if self.deletes && self.chance.percent(40) => (self.delete(), Purpose::Other),
            1 if self.chance.percent(50) => (rewind(), Purpose::Other),
            0..25 => self.send(now),
            25..32 => (self.repeat_list(client), Purpose::Other),
            _ if self.are_away => (self.repeat_list(client), Purpose::Other),
            32..38 => self.take(client, topic),
            38..75 if !self.in_hand.is_empty() => {
                let index = if self.chance.percent(75) { 0 } else { self.below(self.in_hand.len()) };
                self.ack(index)
            }
            _ => self.pop(client),
        }
    }

    fn create(&self, missing: i32) -> Command {
        if missing == response::TOPIC_NOT_EXIST {
            let mut create = command(request::UPDATE_AND_CREATE_TOPIC, &[("topic", &PARENT), ("perm", &6)]);
            ["readQueueNums", "writeQueueNums"].iter().for_each(|name| create.ext.set(name, 1));
            create.ext.set("topicFilterType", "SINGLE_TAG");
            create.ext.set("attributes", "+message.type=LITE,+lite.topic.expiration=1");
            return create;
        }
        let attributes = json!({
            "+lite.bind.topic": PARENT,
            "+lite.sub.model": if self.is_exclusive { "Exclusive" } else { "Shared" },
            "+lite.sub.reset.offset.exclusive": self.rewinds_on_takeover.to_string(),
        });
        with_body(
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            &json!({ "groupName": GROUP, "attributes": attributes }),
        )
    }

    fn delete(&mut self) -> Command {
        if self.chance.percent(50) {
            return command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", &GROUP)]);
        }
        self.messages.iter_mut().for_each(|message| message.is_deleted = true);
        command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &PARENT)])
    }

    fn send(&mut self, sent: Millis) -> (Command, Purpose) {
        let index = self.below(self.busy.len());
        let (number, topic) = (self.messages.len(), self.busy[index]);
        let (place, is_consumed, is_deleted, overtaken_by) = Default::default();
        self.messages.push(Message { topic, sent, place, is_consumed, is_deleted, overtaken_by });
        // No template: a send must not make the parent again as an ordinary topic.
        let mut send = command(request::SEND_MESSAGE_V2, &[("a", &"p"), ("b", &PARENT), ("c", &"none"), ("d", &1)]);
        ["e", "f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        send.ext.set("i", format!("__LITE_TOPIC\u{1}{topic}"));
        (Command { body: number.to_string().into_bytes().into(), ..send }, Purpose::Send(number))
    }

    fn take(&mut self, client: usize, topic: usize) -> (Command, Purpose) {
        let interest = self.interests.entry((client, topic)).or_default();
        (interest.taken, interest.evicted) = (self.step, None);
        // Both options replay the lite topic from its beginning.
        let option = match self.below(20) {
            0 => json!({ "type": "POLICY", "value": 1 }),
            1 => json!({ "type": "TIMESTAMP", "value": 0 }),
            _ => json!({ "type": "POLICY", "value": 0 }),
        };
        (subscription(client, "PARTIAL_ADD", &[topic], &option), Purpose::Take { client, topic, step: self.step })
    }

    /// The clients listen to no notification, so a list has all that its client ever took.
    fn repeat_list(&self, client: usize) -> Command {
        let topics: Vec<usize> = (0..TOPICS).filter(|topic| self.interests.contains_key(&(client, *topic))).collect();
        let action = if self.mistake == Some(Mistake::ListTakesOver) { "PARTIAL_ADD" } else { "COMPLETE_ADD" };
        subscription(client, action, &topics, &json!({ "type": "POLICY", "value": 0 }))
    }

    fn pop(&mut self, client: usize) -> (Command, Purpose) {
        let whose: [(&str, &dyn std::fmt::Display); 3] =
            [("clientId", &client), ("consumerGroup", &GROUP), ("topic", &PARENT)];
        let mut pop = command(request::POP_LITE_MESSAGE, &whose);
        pop.ext.set("maxMsgNum", 1 + self.below(6));
        pop.ext.set("invisibleTime", 200 + self.below(1_000));
        pop.ext.set("pollTime", self.below(100));
        (pop, Purpose::Pop { client, step: self.step })
    }

    fn ack(&mut self, index: usize) -> (Command, Purpose) {
        let Delivery { number, offset, mut pop_time, is_void, .. } = self.in_hand.remove(index);
        let message = &mut self.messages[number];
        message.is_consumed |= !is_void;
        self.late_acks += usize::from(is_void);
        if self.mistake == Some(Mistake::AckByOffset) {
            pop_time.clone_from(&self.newest_pop_times[message.topic]);
        }
        let mut ack = command(request::ACK_MESSAGE, &[("consumerGroup", &GROUP), ("topic", &PARENT), ("queueId", &0)]);
        ack.ext.set("liteTopic", message.topic);
        ack.ext.set("extraInfo", format!("0 {pop_time} 1000 999 0 b 0 {offset}"));
        ack.ext.set("offset", offset);
        (ack, Purpose::Other)
    }

    pub fn answered(&mut self, broker: Broker, purpose: Purpose, answer: &Command) -> Result<(), String> {
        if [response::TOPIC_NOT_EXIST, response::SUBSCRIPTION_GROUP_NOT_EXIST].contains(&answer.code) {
            self.missing.insert(answer.code);
        }
        match purpose {
            _ if answer.code != response::SUCCESS => {}
            Purpose::Send(number) => {
                self.messages[number].place = Some(message_id::decode(answer.ext.get("msgId").unwrap()).unwrap().1);
            }
            Purpose::Pop { client, step } => return self.popped(broker, (client, step), answer),
            Purpose::Take { client, topic, step } if self.is_exclusive => self.taken(broker, 1 - client, topic, step),
            Purpose::Take { .. } | Purpose::Other => {}
        }
        Ok(())
    }

    /// A broker has given a lite topic to the other client, which asked for it at `asked`.
    fn taken(&mut self, broker: Broker, former: usize, topic: usize, asked: u64) {
        for delivery in &mut self.in_hand {
            let is_meant = (delivery.client, self.messages[delivery.number].topic) == (former, topic);
            delivery.is_void |= is_meant && delivery.broker == broker && delivery.step < asked;
        }
        // A takeover that waits for its time to be looked up may be overtaken by a later one.
        if let Some(interest) = self.interests.get_mut(&(former, topic))
            && interest.served.is_some_and(|(by, step)| by == broker && interest.taken < step && step < asked)
        {
            interest.evicted = Some(self.step);
        }
    }

    fn popped(&mut self, broker: Broker, (client, asked): (usize, u64), answer: &Command) -> Result<(), String> {
        let (pop_time, mut beside) = (answer.ext.get("popTime").unwrap(), BTreeSet::new());
        for record in records(&answer.body.to_bytes(), BodyCrc::Check).map(Result::unwrap) {
            let number: usize = String::from_utf8_lossy(record.body).parse().unwrap();
            let topic = self.messages[number].topic;
            let interest = self.interests.get_mut(&(client, topic)).ok_or("a message comes to no subscriber")?;
            if self.evictions_hold && interest.evicted.is_some_and(|evicted| evicted < asked) {
                return Err(format!("message {number} comes to client {client}, which was evicted"));
            }
            interest.served = Some((broker, self.step));
            beside.insert(number);
            for (other, earlier) in self.messages.iter_mut().enumerate().filter(|(_, other)| other.topic == topic) {
                let is_before = earlier.place.is_some_and(|place| place < record.physical_offset);
                if is_before && !earlier.is_consumed && !earlier.is_deleted && !beside.contains(&other) {
                    earlier.overtaken_by.get_or_insert(record.physical_offset);
                }
            }
            let offset = record.property("INNER_MULTI_QUEUE_OFFSET").unwrap().to_owned();
            pop_time.clone_into(&mut self.newest_pop_times[topic]);
            let (pop_time, step) = (pop_time.to_owned(), self.step);
            self.in_hand.push(Delivery { number, client, offset, pop_time, broker, step, is_void: false });
        }
        Ok(())
    }

    /// Learns from a leader's log which lite topics have expired.
    pub fn read_journal(&mut self, view: &View) {
        let all = RunLimit { messages: usize::MAX, bytes: usize::MAX };
        let run = view.read_run(LITE_JOURNAL, LITE_DELETIONS, self.journal_read, all, Patience::MayBlock).unwrap();
        self.journal_read = run.next;
        for bytes in run.entries.iter().filter_map(|entry| entry.record.as_ref()) {
            let record = RecordView::parse(bytes, BodyCrc::Check).unwrap();
            for deletion in LiteDeletion::all_in(record.body) {
                if let LiteDeletion::Expired { queue, .. } = deletion {
                    let topic = lite::split(queue).unwrap().1.parse().unwrap();
                    self.expiries.push((topic, record.physical_offset, record.store_timestamp));
                }
            }
        }
    }

    /// Whether a leader has let a message expire, by a record before `limit`.
    fn has_expired(&self, message: &Message, limit: PhysicalOffset) -> bool {
        self.expiries.iter().any(|(topic, place, time)| {
            let is_between = message.place < Some(*place) && *place < limit;
            *topic == message.topic && is_between && time.since(message.sent) >= LIFE_MILLIS
        })
    }

    fn is_owed(&self, message: &Message) -> bool {
        let is_open = message.place.is_some() && !message.is_consumed && !message.is_deleted;
        is_open && !self.has_expired(message, PhysicalOffset(i64::MAX))
    }

    pub fn is_done(&self) -> bool {
        !self.messages.iter().any(|message| self.is_owed(message))
    }

    /// At the end, after [`Clients::read_journal`].
    pub fn check(&self) -> Result<(), String> {
        for (number, message) in self.messages.iter().enumerate() {
            let how = match message.overtaken_by {
                Some(later) if !self.has_expired(message, later) => "was overtaken",
                _ if self.is_owed(message) => "never comes",
                _ => continue,
            };
            return Err(format!("skipped: message {number} of lite topic {} {how}", message.topic));
        }
        Ok(())
    }
}

/// Moves the group to the beginning of all lite topics.
fn rewind() -> Command {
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

//! Producers that send one message after the other, consumers that pull from anybody, operators' topics. One of the queues is quiet for long: the files of
//! the log with its messages expire before there are more.

use std::collections::BTreeMap;

use mqcontainer::broker::Fetched;
use mqcontainer::broker::engine::action::{AfterCall, RequestId};
use mqcontainer::broker::engine::core::Client;
use mqcontainer::broker::engine::event::{Event, Pulled};
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::pull::long_poll::Pull;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::pull::{PullRequest, PullResponse};
use mqcontainer::protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer::protocol::headers::topic_admin::CreateTopicRequest;
use mqcontainer::protocol::ids::{QueueId, QueueOffset};
use mqcontainer::protocol::message_id;
use mqcontainer::protocol::record::{BodyCrc, RecordError, RecordHead, RecordView, records};
use mqcontainer::protocol::sys_flag;
use mqcontainer::remoting::ConnectionId;
use mqcontainer::store::{GetStatus, Patience, ReadRequest};

use super::member::{Life, SEGMENT};
use super::{Happening, World};
use crate::brokers::invariants::delivered::{self, Delivered};
use crate::brokers::invariants::ordered;

pub const TOPIC: &str = "T";
pub const QUEUES: usize = 3;
/// It gets one of so many messages, before this time and once nothing fails any more.
const QUIET: i32 = 2;
const QUIET_SHARE: u64 = 10;
const QUIET_FROM: i64 = 1_200;
const PRODUCERS: usize = 6;
const CONSUMERS: usize = 4;

/// Who asked.
#[derive(Clone, Debug)]
pub enum Asked {
    Timer,
    /// Somebody who pops.
    Pop(crate::brokers::pops::consumers::Purpose),
    /// The client that administers while it pops, for its request with this number.
    PopAdmin(u64),
    /// A producer, for a message with this body.
    Send {
        producer: usize,
        body: Vec<u8>,
    },
    /// A client of lite topics.
    Lite(crate::brokers::lite::clients::Broker, crate::brokers::lite::clients::Purpose),
    /// A consumer.
    Pull {
        consumer: usize,
    },
    /// Somebody who makes a topic.
    Create,
    /// Somebody who changes a topic or group, or sends to the topic.
    Settle {
        name: String,
        number: u64,
    },
    /// Somebody who looks at a topic or group.
    Look {
        name: String,
        is_leader: bool,
    },
    /// An operator.
    Wish,
    Transaction(super::transactions::Purpose),
    /// Somebody who sends a message that is to wait.
    Delayed {
        number: u64,
    },
    /// A member that copies a table.
    Table {
        member: usize,
        life: u64,
        read: fn(&[u8]) -> Result<Fetched, String>,
    },
    /// A member that asks for something else.
    Member {
        member: usize,
        life: u64,
        then: AfterCall,
    },
}

struct Producer {
    sequence: u64,
    /// Who answered last that a message is safe.
    leader: usize,
    is_waiting: bool,
}

struct Consumer {
    queue: i32,
    next: i64,
    is_waiting: bool,
}

/// A message that a producer was told is safe.
pub struct Acknowledged {
    pub physical: i64,
    queue: i32,
    number: i64,
    pub body: Vec<u8>,
}

/// All of them.
pub struct Clients {
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
    pub waiting: BTreeMap<(usize, u64, RequestId), Asked>,
    pub acknowledged: Vec<Acknowledged>,
    delivered: Delivered,
    made: u64,
}

impl Clients {
    pub fn new() -> Clients {
        let queue = |consumer: usize| i32::try_from(consumer % QUEUES).unwrap();
        Clients {
            producers: (0..PRODUCERS).map(|_| Producer { sequence: 0, leader: 0, is_waiting: false }).collect(),
            consumers: (0..CONSUMERS)
                .map(|consumer| Consumer { queue: queue(consumer), next: 0, is_waiting: false })
                .collect(),
            waiting: BTreeMap::new(),
            acknowledged: Vec::new(),
            delivered: Delivered::default(),
            made: 0,
        }
    }
}

impl Clients {
    /// The first message that a consumer can get of an answer: those that expire while a member reads are passed over. Its log begins at `begins` now.
    fn first_left(&self, queue: i32, from: i64, body: &[u8], begins: i64) -> i64 {
        let first = records(body, BodyCrc::Trust).next().and_then(Result::ok);
        let first = first.map_or(from, |record| record.queue_offset.0);
        let is_missed = |message: &Acknowledged| {
            message.queue == queue && (from..first).contains(&message.number) && message.physical >= begins
        };
        if begins == 0 || self.acknowledged.iter().any(is_missed) { from } else { first.max(from) }
    }

    /// Whom a producer would ask now.
    pub fn asks(&self, producer: usize) -> usize {
        self.producers[producer].leader
    }
}

/// No consumer is sent back.
fn check_next(member: usize, (queue, from, next): (i32, i64, i64), answer: &Command) -> Result<(), String> {
    let remark = answer.remark.as_deref().unwrap_or_default();
    delivered::check_next(queue, from, next).map_err(|error| format!("{error} by n{member}: {remark}"))
}

/// Producer and sequence of a body.
fn origin(body: &[u8]) -> Option<(u64, u64)> {
    let text = std::str::from_utf8(body).ok()?;
    let (producer, rest) = text.split_once(':')?;
    Some((producer.parse().ok()?, rest.split_once(':')?.0.parse().ok()?))
}

impl World {
    pub(super) fn begin_load(&mut self) {
        for producer in 0..PRODUCERS {
            self.happens(400, Happening::Send { producer });
        }
        for consumer in 0..CONSUMERS {
            self.happens(400, Happening::Consume { consumer });
        }
        self.happens(800, Happening::Create);
    }

    /// A request of a client; false when the member does not live.
    pub(super) fn ask(&mut self, member: usize, command: Command, asked: Asked) -> bool {
        let Some(living) = &mut self.nodes[member].life else { return false };
        let (id, life) = (RequestId(living.next_request()), living.number);
        self.clients.waiting.insert((member, life, id), asked);
        let client = Client { connection: ConnectionId(1), remote: ([127, 0, 0, 1], 40_001).into() };
        self.hand(member, Input::Event(Event::Request { id, client, command }));
        true
    }

    pub(super) fn send(&mut self, producer: usize) {
        if self.is_quiet() || self.clients.producers[producer].is_waiting {
            return;
        }
        if self.chance.percent(20) {
            self.clients.producers[producer].leader = self.anybody();
        }
        let member = self.clients.producers[producer].leader;
        let length = if self.chance.percent(10) { 2_000 } else { 200 };
        let padding = self.below(length);
        let is_awake = self.now < QUIET_FROM || !self.faulty;
        let queue = if is_awake && self.chance.below(QUIET_SHARE) == 0 {
            QUIET
        } else {
            i32::try_from(producer).unwrap() % QUIET
        };
        let known = &mut self.clients.producers[producer];
        known.sequence += 1;
        known.is_waiting = true;
        let mut body = format!("{producer}:{}:", known.sequence).into_bytes();
        body.resize(body.len() + usize::try_from(padding).unwrap(), b'x');
        let command = self.message((TOPIC, QueueId(queue), QUEUES as u64), body.clone(), None);
        if !self.ask(member, command, Asked::Send { producer, body }) {
            self.nobody_answers(producer);
        }
    }

    /// A message for a topic that gets so many queues if it is not there.
    pub(super) fn message(
        &self,
        (topic, queue_id, queues): (&str, QueueId, u64),
        body: Vec<u8>,
        properties: Option<&str>,
    ) -> Command {
        let mut command = Command { code: request::SEND_MESSAGE_V2, body: body.into(), ..Command::default() };
        let header = SendRequest {
            producer_group: "p",
            topic,
            default_topic: "TBW102",
            default_topic_queue_nums: i32::try_from(queues).unwrap(),
            queue_id,
            sys_flag: 0,
            born_timestamp: self.wall(),
            flag: 0,
            properties,
            reconsume_times: None,
            unit_mode: false,
            max_reconsume_times: None,
            batch: false,
            broker_name: None,
        };
        header.encode_v2(&mut command.ext);
        command
    }

    fn nobody_answers(&mut self, producer: usize) {
        self.clients.producers[producer].is_waiting = false;
        self.clients.producers[producer].leader = self.anybody();
        let pause = 20 + self.below(60);
        self.happens(pause, Happening::Send { producer });
    }

    /// The member that somebody waited for is gone.
    pub(super) fn unanswered(&mut self, asked: &Asked) {
        match asked {
            Asked::Send { producer, .. } => {
                self.coverage.met("messages nobody knows of");
                self.nobody_answers(*producer);
            }
            Asked::Pull { consumer } => self.pull_again(*consumer),
            Asked::Member { member, life, then } => {
                let event = Event::Called { then: then.clone(), answer: Err("it has gone".to_owned()) };
                self.happens(1, Happening::News { member: *member, life: *life, news: Input::Event(event) });
            }
            _ => {}
        }
    }

    pub(super) fn answered(&mut self, member: usize, asked: Asked, answer: &Command) -> Result<(), String> {
        match asked {
            Asked::Send { producer, body } => self.sent(member, producer, body, answer),
            Asked::Pull { consumer } => self.pulled(member, consumer, answer),
            Asked::Create => {
                match answer.code {
                    response::SUCCESS => self.coverage.met("topics created"),
                    _ => self.coverage.met("topics not confirmed in time"),
                }
                Ok(())
            }
            Asked::Settle { name, number } => {
                self.settled(&name, number, answer);
                Ok(())
            }
            Asked::Look { name, is_leader } => self.looked_at(member, &name, is_leader, answer),
            Asked::Transaction(purpose) => {
                self.transaction_answered(member, purpose, answer);
                Ok(())
            }
            Asked::Wish => {
                self.coverage.met(if answer.code == 0 { "operators' wishes" } else { "operators refused" });
                Ok(())
            }
            Asked::Pop(purpose) => {
                self.tell(|| {
                    format!("n{member} answers {purpose:?} with {} {:?}", answer.code, answer.ext.get("msgOffsetInfo"))
                });
                let now = self.wall();
                self.pops.as_mut().unwrap().answered(purpose, answer, now)
            }
            Asked::PopAdmin(request) => self.pop_admin.as_mut().unwrap().answered(request, answer),
            Asked::Lite(broker, purpose) => self.lite.as_mut().unwrap().answered(broker, purpose, answer),
            Asked::Timer => {
                self.timers.answered(answer);
                Ok(())
            }
            Asked::Delayed { number } => {
                self.delayed_answered(number, answer);
                Ok(())
            }
            Asked::Table { member, life, read } => self.table_answered((member, life), read, answer),
            Asked::Member { member, life, then } => {
                let event = Event::Called { then, answer: Ok(answer.clone()) };
                let takes = 1 + self.below(10);
                self.happens(takes, Happening::News { member, life, news: Input::Event(event) });
                Ok(())
            }
        }
    }

    fn sent(&mut self, member: usize, producer: usize, body: Vec<u8>, answer: &Command) -> Result<(), String> {
        let known = &mut self.clients.producers[producer];
        known.is_waiting = false;
        match answer.code {
            response::SUCCESS => {
                known.leader = member;
                let header = SendResponse::decode(&answer.ext).map_err(|error| error.to_string())?;
                let place = message_id::decode(header.msg_id).map(|(_, physical)| physical.0);
                let physical = place.ok_or("no place in an answer")?;
                let (queue, number) = (header.queue_id.0, header.queue_offset.0);
                self.clients.delivered.tell(queue, number, physical)?;
                self.clients.acknowledged.push(Acknowledged { physical, queue, number, body });
                self.coverage.met("messages acknowledged");
            }
            _ => {
                let is_full = answer.remark.as_ref().is_some_and(|remark| remark.contains("full"));
                self.coverage.met(if is_full { "appends refused by a full disk" } else { "messages refused" });
                self.clients.producers[producer].leader = self.anybody();
            }
        }
        let pause = 3 + self.below(40);
        self.happens(pause, Happening::Send { producer });
        Ok(())
    }

    pub(super) fn consume(&mut self, consumer: usize) {
        if self.is_quiet() || self.clients.consumers[consumer].is_waiting {
            return;
        }
        let member = self.anybody();
        let holds = self.chance.percent(50);
        let known = &mut self.clients.consumers[consumer];
        let mut command = Command { code: request::PULL_MESSAGE, ..Command::default() };
        PullRequest {
            consumer_group: "TOOLS_CONSUMER",
            topic: TOPIC,
            queue_id: QueueId(known.queue),
            queue_offset: QueueOffset(known.next),
            max_msg_nums: 32,
            sys_flag: sys_flag::pull::SUBSCRIPTION | if holds { sys_flag::pull::SUSPEND } else { 0 },
            commit_offset: QueueOffset(0),
            suspend_timeout_millis: 300,
            subscription: Some("*"),
            sub_version: 0,
            expression_type: None,
            max_msg_bytes: None,
            request_source: None,
            proxy_forward_client_id: None,
            lite_topic: None,
        }
        .encode(&mut command.ext);
        known.is_waiting = true;
        if !self.ask(member, command, Asked::Pull { consumer }) {
            self.pull_again(consumer);
        }
    }

    fn pull_again(&mut self, consumer: usize) {
        self.clients.consumers[consumer].is_waiting = false;
        let pause = 10 + self.below(60);
        self.happens(pause, Happening::Consume { consumer });
    }

    /// What a reader does with a pull, a moment later.
    pub(super) fn read(&mut self, member: usize, pull: Box<Pull>) -> Result<(), String> {
        let Some(living) = &self.nodes[member].life else { return Ok(()) };
        let request = ReadRequest {
            topic: &pull.topic,
            queue: pull.queue,
            from: pull.from,
            max_messages: pull.messages_max,
            max_bytes: 1 << 20,
            filter: None,
        };
        let batch = living
            .machine
            .store
            .view()
            .read_batch(&request, Patience::MayBlock)
            .map_err(|error| format!("{error:?}"))?;
        if batch.read.status != GetStatus::Found {
            let read = batch.read;
            if pull.hold_until.is_some() {
                self.coverage.met("pulls held");
            }
            self.hand(member, Input::Event(Event::NothingPulled { pull, read }));
            return Ok(());
        }
        let (next, messages, bytes) = (batch.read.next, batch.lengths.len(), batch.read.bytes);
        let answer = mqcontainer::broker::pull::handler::answer(&pull, &batch.read, batch.records);
        let (number, id) = (living.number, pull.to);
        let pulled = Pulled { topic: pull.topic, group: pull.group, queue: pull.queue, next, messages, bytes };
        self.hand(member, Input::Event(Event::Pulled(pulled)));
        self.reply(member, number, id, &answer)
    }

    fn pulled(&mut self, member: usize, consumer: usize, answer: &Command) -> Result<(), String> {
        let (queue, from) = (self.clients.consumers[consumer].queue, self.clients.consumers[consumer].next);
        if let Ok(header) = PullResponse::decode(&answer.ext) {
            let next = header.next_begin_offset.0;
            match answer.code {
                response::SUCCESS => {
                    let living = self.nodes[member].life.as_ref();
                    let begins = living.map_or(0, |living| living.machine.store.view().log_range().0.0);
                    let led = living.is_some_and(Life::leads);
                    let from = self.clients.first_left(queue, from, &answer.body.to_bytes(), begins);
                    let count = self.check_pulled(queue, from, &answer.body.to_bytes())?;
                    self.coverage.met_times(
                        if led { "messages pulled from leaders" } else { "messages pulled from followers" },
                        count,
                    );
                    check_next(member, (queue, from, next), answer)?;
                    self.clients.consumers[consumer].next = next;
                }
                response::PULL_OFFSET_MOVED => {
                    check_next(member, (queue, from, next), answer)?;
                    self.clients.consumers[consumer].next = next;
                }
                _ => {}
            }
        }
        self.pull_again(consumer);
        Ok(())
    }

    /// Messages that a consumer has: they follow one another, and are what the group has committed there.
    fn check_pulled(&mut self, queue: i32, from: i64, body: &[u8]) -> Result<u64, String> {
        let mut number = from;
        for record in records(body, BodyCrc::Check) {
            let record = record.map_err(|error| format!("a consumer was given no record: {error}"))?;
            let at = usize::try_from(record.physical_offset.0).unwrap();
            if self.damage.has_hit(at) {
                number = record.queue_offset.0 + 1;
                continue;
            }
            if record.queue_offset.0 != number && self.damage.has_taken(queue, number) {
                number += 1;
            }
            if (record.queue_id.0, record.queue_offset.0) != (queue, number) {
                return Err(format!("a consumer at {number} of queue {queue} was given {record:?}"));
            }
            if self.agreed.bytes.get(at..at + record.bytes.len()) != Some(record.bytes) {
                return Err(format!("a consumer was given message {number} of queue {queue}, which is not committed"));
            }
            self.clients.delivered.tell(queue, number, record.physical_offset.0)?;
            number += 1;
        }
        Ok((number - from).unsigned_abs())
    }

    pub(super) fn create(&mut self) {
        if self.is_quiet() {
            return;
        }
        let pause = 300 + self.below(2_000);
        self.happens(pause, Happening::Create);
        let Some(leader) = self.leader() else { return };
        self.clients.made += 1;
        let topic = format!("made-{}", self.clients.made);
        let queues = 1 + i32::try_from(self.below(9)).unwrap();
        let mut command = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
        CreateTopicRequest {
            topic: &topic,
            default_topic: Some("TBW102"),
            read_queue_nums: queues,
            write_queue_nums: queues,
            perm: 6,
            topic_filter_type: "SINGLE_TAG",
            topic_sys_flag: None,
            order: false,
            attributes: None,
            force: false,
        }
        .encode(&mut command.ext);
        self.ask(leader, command, Asked::Create);
    }

    /// In what the group has committed: every acknowledged message at its place, producers' messages in their order, queues without gaps.
    pub(super) fn check_log(&self) -> Result<(), String> {
        for message in &self.clients.acknowledged {
            let at = usize::try_from(message.physical).unwrap();
            let record = RecordView::parse(self.agreed.bytes.get(at..).unwrap_or_default(), BodyCrc::Check);
            let record = record.map_err(|error| format!("the acknowledged message at {at} is lost: {error}"))?;
            let is_it = record.body == message.body
                && (record.queue_id.0, record.queue_offset.0) == (message.queue, message.number);
            if !is_it {
                return Err(format!("the acknowledged message at {at} is another one now: {record:?}"));
            }
        }
        let (mut walk, mut at) = (ordered::Walk::default(), 0);
        let segment = usize::try_from(SEGMENT).unwrap();
        while at < self.agreed.bytes.len() {
            match RecordHead::parse(&self.agreed.bytes[at..]) {
                Err(RecordError::Blank { .. }) => at = (at / segment + 1) * segment,
                Err(error) => return Err(format!("no record at {at}: {error}")),
                Ok(_) => {
                    let kept = &self.agreed.bytes[at..];
                    let original = self.damage.original_of(at, kept);
                    let record = RecordView::parse(original.unwrap_or(kept), BodyCrc::Check);
                    let record = record.map_err(|error| format!("no record at {at}: {error}"))?;
                    if record.topic == TOPIC {
                        let origin = origin(record.body).ok_or(format!("a body nobody has sent at {at}"))?;
                        walk.meet(origin, (record.queue_id.0, record.queue_offset.0))?;
                        if original.is_some() {
                            walk.doubt(record.queue_id.0);
                        }
                    }
                    at += record.bytes.len();
                }
            }
        }
        Ok(())
    }
}

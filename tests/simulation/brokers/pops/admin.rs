//! Admin operations while POP work is pending. One client sends, pops and administers, one request at a time, and repeats an operation until it succeeds.
//! Its two groups share a retry topic, because their names are ambiguous.
//!
//! A message that was skipped or deleted never comes again. Every other message comes, to its own group only, until it is acknowledged, and again after a
//! rewind to before it. A rewind loses no older message. An ack with a handle from before an operation changes none of this.
//!
//! `SIM_SEEDS=n cargo test --test simulation pop_admin_seeds` runs so many seeds of each world, `SIM_SEED=n` one.

use std::collections::{BTreeSet, VecDeque};

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::pop::PopResponse;
use mqcontainer::protocol::ids::Millis;
use mqcontainer::protocol::pop::{Handle, Receipts};
use mqcontainer::protocol::record::{BodyCrc, records};

use super::consumers::command;
use crate::brokers::timers::broker::Broker;
use crate::disk::{Chance, Crash};

/// Group and topic.
const PAIRS: [(&str, &str); 2] = [("shop", "eu_orders"), ("shop_eu", "orders")];
const QUEUES: i32 = 2;

/// After so long without a response the client goes on.
const TIMEOUT_MILLIS: i64 = 1_000;

/// Handles that the client keeps for late acks.
const STALE_MAX: usize = 16;

/// Planted between the client and the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A skip is acknowledged and changes nothing.
    SkipNothing,
    /// A rewind skips instead.
    RewindSkips,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    DeleteTopic,
    SetQueues(i32),
    DeleteGroup {
        with_offsets: bool,
    },
    CreateGroup,
    Skip,
    Rewind,
    /// Asks for the group's offset in queue 0, to rewind to the half of it.
    QueryOffset,
    RewindFirstQueue(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Its send has not succeeded, so it may come or not.
    Unknown,
    Owed,
    /// An ack was sent, whatever became of it.
    Consumed,
    Skipped,
    Deleted,
}

struct Message {
    pair: usize,
    queue: i32,
    /// Known once its send has succeeded.
    offset: i64,
    state: State,
}

struct Delivery {
    number: usize,
    handle: String,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Send(usize),
    Pop(usize),
    Ack,
    Operate(usize, Operation),
}

pub struct Client {
    chance: Chance,
    mistake: Option<Mistake>,
    tells: bool,
    /// Operations that have not succeeded yet, each with its pair.
    plan: VecDeque<(usize, Operation)>,
    /// The number of the last request; what it is for and when it times out, while it has no response.
    requests: u64,
    waiting: Option<(Purpose, Millis)>,
    queues: [i32; 2],
    is_ordered: [bool; 2],
    messages: Vec<Message>,
    in_hand: Vec<Delivery>,
    stale: VecDeque<Delivery>,
    /// Operations that found messages in flight, and acks that were sent after such an operation.
    pub operations_with_work: usize,
    pub late_acks: usize,
}

impl Client {
    pub fn new(seed: u64, mistake: Option<Mistake>) -> Client {
        let setup = [Operation::SetQueues(QUEUES), Operation::CreateGroup];
        Client {
            chance: Chance::new(seed ^ 0xAD31),
            mistake,
            tells: std::env::var("SIM_SEED").is_ok(),
            plan: (0..PAIRS.len()).flat_map(|pair| setup.map(|operation| (pair, operation))).collect(),
            requests: 0,
            waiting: None,
            queues: [QUEUES; 2],
            is_ordered: [false; 2],
            messages: Vec::new(),
            in_hand: Vec::new(),
            stale: VecDeque::new(),
            operations_with_work: 0,
            late_acks: 0,
        }
    }

    pub fn check_done(&self) -> Result<(), String> {
        if let Some(operation) = self.plan.front() {
            return Err(format!("{operation:?} never succeeds"));
        }
        let owed = self.messages.iter().position(|message| message.state == State::Owed);
        owed.map_or(Ok(()), |number| Err(format!("message {number} was not acknowledged and does not come")))
    }

    /// The next request with its number; none while the last one may still be answered. When the client `is_finishing`, it only consumes.
    pub fn next(&mut self, now: Millis, is_finishing: bool) -> Option<(u64, Command)> {
        if self.waiting.is_some_and(|(_, until)| now < until) {
            return None;
        }
        let pair = self.chance.below(2) as usize;
        if self.plan.is_empty() && is_finishing && self.queues[pair] < QUEUES {
            self.plan.push_back((pair, Operation::SetQueues(QUEUES)));
        } else if self.plan.is_empty() && !is_finishing && self.chance.percent(6) {
            self.plan_operation(pair);
        }
        let (command, purpose) = match (self.plan.front().copied(), self.chance.below(10)) {
            (Some((pair, operation)), _) => (self.operate(pair, operation), Purpose::Operate(pair, operation)),
            _ if is_finishing => self.ack().unwrap_or_else(|| self.pop(pair, 32)),
            (_, 0..3) => self.send(pair),
            (_, 3..5) => self.ack().unwrap_or_else(|| self.pop(pair, 3)),
            (_, 5) => self.late_ack().unwrap_or_else(|| self.pop(pair, 3)),
            _ => self.pop(pair, 3),
        };
        (self.requests, self.waiting) = (self.requests + 1, Some((purpose, now.plus(TIMEOUT_MILLIS))));
        Some((self.requests, command))
    }

    fn plan_operation(&mut self, pair: usize) {
        use Operation::*;
        let operations = match self.chance.below(8) {
            0 => vec![DeleteTopic, SetQueues(QUEUES)],
            1 => vec![DeleteGroup { with_offsets: true }, CreateGroup],
            2 => vec![DeleteGroup { with_offsets: false }, CreateGroup],
            3 => vec![SetQueues(1 + self.queues[pair] % QUEUES)],
            4 => vec![Skip],
            5 => vec![Rewind],
            6 => vec![QueryOffset],
            _ => return self.is_ordered[pair] ^= true,
        };
        self.plan.extend(operations.into_iter().map(|operation| (pair, operation)));
    }

    fn operate(&self, pair: usize, operation: Operation) -> Command {
        let (group, topic) = PAIRS[pair];
        let reset = |time: i64| {
            let code = request::INVOKE_BROKER_TO_RESET_OFFSET;
            command(code, &[("topic", &topic), ("group", &group), ("timestamp", &time), ("isForce", &true)])
        };
        match operation {
            Operation::DeleteTopic => command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &topic)]),
            Operation::SetQueues(queues) => {
                let mut update = command(
                    request::UPDATE_AND_CREATE_TOPIC,
                    &[("topic", &topic), ("readQueueNums", &queues), ("writeQueueNums", &queues), ("perm", &6)],
                );
                update.ext.set("topicFilterType", "SINGLE_TAG");
                update
            }
            Operation::DeleteGroup { with_offsets } => {
                command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", &group), ("cleanOffset", &with_offsets)])
            }
            Operation::CreateGroup => {
                let body = format!(r#"{{"groupName":"{group}"}}"#).into_bytes().into();
                Command { body, ..command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]) }
            }
            Operation::Skip if self.mistake == Some(Mistake::SkipNothing) => {
                command(request::GET_TOPIC_CONFIG, &[("topic", &topic)])
            }
            Operation::Rewind if self.mistake != Some(Mistake::RewindSkips) => reset(0),
            Operation::Skip | Operation::Rewind => reset(-1),
            Operation::QueryOffset => command(
                request::QUERY_CONSUMER_OFFSET,
                &[("consumerGroup", &group), ("topic", &topic), ("queueId", &0)],
            ),
            Operation::RewindFirstQueue(offset) => {
                let mut rewind = reset(0);
                rewind.ext.set("queueId", 0);
                rewind.ext.set("offset", offset);
                rewind
            }
        }
    }

    fn send(&mut self, pair: usize) -> (Command, Purpose) {
        let (number, queue) = (self.messages.len(), self.chance.below(self.queues[pair] as u64) as i32);
        self.messages.push(Message { pair, queue, offset: 0, state: State::Unknown });
        let mut send = command(
            request::SEND_MESSAGE_V2,
            &[("a", &"p"), ("b", &PAIRS[pair].1), ("c", &"TBW102"), ("d", &QUEUES), ("e", &queue)],
        );
        ["f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        (Command { body: number.to_string().into_bytes().into(), ..send }, Purpose::Send(number))
    }

    fn pop(&mut self, pair: usize, messages: i32) -> (Command, Purpose) {
        let (group, topic) = PAIRS[pair];
        let mut pop = command(request::POP_MESSAGE, &[("consumerGroup", &group), ("topic", &topic), ("queueId", &-1)]);
        pop.ext.set("order", self.is_ordered[pair]);
        pop.ext.set("maxMsgNums", messages);
        pop.ext.set("initMode", 0);
        pop.ext.set("invisibleTime", 100 + self.chance.below(800));
        (pop, Purpose::Pop(pair))
    }

    /// Acknowledges the oldest delivery.
    fn ack(&mut self) -> Option<(Command, Purpose)> {
        let delivery = (!self.in_hand.is_empty()).then(|| self.in_hand.remove(0))?;
        let state = &mut self.messages[delivery.number].state;
        *state = if *state == State::Owed { State::Consumed } else { *state };
        Some(self.ack_of(&delivery))
    }

    fn late_ack(&mut self) -> Option<(Command, Purpose)> {
        let delivery = self.stale.pop_back()?;
        self.late_acks += 1;
        Some(self.ack_of(&delivery))
    }

    fn ack_of(&self, Delivery { number, handle }: &Delivery) -> (Command, Purpose) {
        let (group, topic) = PAIRS[self.messages[*number].pair];
        let Handle { source, queue, offset, .. } = Handle::parse(handle).unwrap();
        let mut ack = command(
            request::ACK_MESSAGE,
            &[("consumerGroup", &group), ("topic", &source.topic(topic, group)), ("queueId", &queue)],
        );
        ack.ext.set("offset", offset);
        ack.ext.set("extraInfo", handle);
        (ack, Purpose::Ack)
    }

    /// A response that comes after its timeout is ignored.
    pub fn answered(&mut self, request: u64, answer: &Command) -> Result<(), String> {
        let Some((purpose, _)) = self.waiting.take_if(|_| request == self.requests) else { return Ok(()) };
        if self.tells {
            println!("       {purpose:?}: {} {:?} {:?}", answer.code, answer.remark, answer.ext.get("msgOffsetInfo"));
        }
        let offset_in = |field: &str| answer.ext.get(field).and_then(|offset| offset.parse::<i64>().ok());
        match purpose {
            Purpose::Operate(pair, Operation::QueryOffset) => {
                self.plan.pop_front();
                if let Some(offset) = offset_in("offset").filter(|offset| *offset > 0) {
                    self.plan.push_front((pair, Operation::RewindFirstQueue(offset / 2)));
                }
            }
            _ if answer.code != response::SUCCESS => {}
            Purpose::Send(number) => {
                let message = &mut self.messages[number];
                (message.state, message.offset) = (State::Owed, offset_in("queueOffset").unwrap());
            }
            Purpose::Pop(pair) => return self.popped(pair, answer),
            Purpose::Operate(pair, operation) => self.operated(pair, operation),
            Purpose::Ack => {}
        }
        Ok(())
    }

    fn operated(&mut self, pair: usize, operation: Operation) {
        self.plan.pop_front();
        let (queues, state) = match operation {
            Operation::SetQueues(queues) => return self.queues[pair] = queues,
            Operation::CreateGroup | Operation::QueryOffset => return,
            Operation::DeleteTopic => (QUEUES, Some(State::Deleted)),
            Operation::DeleteGroup { with_offsets } => (QUEUES, with_offsets.then_some(State::Owed)),
            Operation::Skip => (self.queues[pair], Some(State::Skipped)),
            Operation::Rewind => (self.queues[pair], Some(State::Owed)),
            Operation::RewindFirstQueue(_) => (1, Some(State::Owed)),
        };
        let from = if let Operation::RewindFirstQueue(offset) = operation { offset } else { 0 };
        let is_affected = |message: &Message| message.pair == pair && message.queue < queues && message.offset >= from;
        let before = self.stale.len();
        self.stale.extend(self.in_hand.extract_if(.., |delivery| is_affected(&self.messages[delivery.number])));
        self.operations_with_work += usize::from(self.stale.len() > before);
        self.stale.drain(..self.stale.len().saturating_sub(STALE_MAX));
        for message in self.messages.iter_mut().filter(|message| is_affected(message)) {
            if !matches!(message.state, State::Unknown | State::Deleted) {
                message.state = state.unwrap_or(message.state);
            }
        }
    }

    fn popped(&mut self, pair: usize, answer: &Command) -> Result<(), String> {
        let receipts = Receipts::read(&PopResponse::decode(&answer.ext).unwrap(), "b").unwrap();
        let mut in_response = BTreeSet::new();
        for record in records(&answer.body.to_bytes(), BodyCrc::Check).map(Result::unwrap) {
            let own = record.property("POP_CK").map(|text| Handle::parse(text).unwrap());
            let handle = own.or(receipts.handle(record.topic, record.queue_id, record.queue_offset)).unwrap();
            let number: usize = String::from_utf8_lossy(record.body).parse().unwrap();
            let message = &self.messages[number];
            if message.pair != pair {
                return Err(format!("message {number} comes to another group: {handle}"));
            }
            if matches!(message.state, State::Skipped | State::Deleted) {
                return Err(format!("message {number} comes although it is {:?}: {handle}", message.state));
            }
            // After a rewind, a batch may hold two retries of one message. An ordered queue waits for the acks of both.
            if in_response.insert(number) || !self.is_ordered[pair] {
                self.in_hand.retain(|delivery| delivery.number != number);
            }
            self.in_hand.push(Delivery { number, handle: handle.to_string() });
        }
        Ok(())
    }
}

/// Runs the seeds that are asked for, or the `usual` number of them.
pub fn run_seeds(usual: u64, run: impl Fn(u64) -> Result<Client, String>) {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(usual), |seed| seed..seed + 1);
    let (mut operations, mut late_acks, mut failed) = (0, 0, Vec::new());
    for seed in seeds {
        match run(seed) {
            Ok(met) => (operations, late_acks) = (operations + met.operations_with_work, late_acks + met.late_acks),
            Err(violation) => failed.push(format!("SIM_SEED={seed}: {violation}")),
        }
    }
    println!("{operations} operations met messages in flight, {late_acks} acks were late");
    assert!(failed.is_empty() && operations > 0 && late_acks > 0, "{failed:#?}");
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<Client, String> {
    const FAULTY_STEPS: usize = 600;
    let (flush, crash) = [("ASYNC_FLUSH", Crash::Process), ("SYNC_FLUSH", Crash::Power)][seed as usize % 2];
    let mut broker = Broker::new(seed, &format!("flushDiskType = \"{flush}\"\nflushConsumerOffsetInterval = 100"));
    let (mut client, mut chance, mut asked) = (Client::new(seed, mistake), Chance::new(seed), None);
    for step in 0..3 * FAULTY_STEPS {
        for (id, answer) in broker.replies.drain(..) {
            if let Some((_, request)) = asked.filter(|(known, _)| *known == id) {
                client.answered(request, &answer)?;
            }
        }
        if step >= FAULTY_STEPS && client.check_done().is_ok() {
            break;
        }
        if step < FAULTY_STEPS && chance.percent(3) {
            let pause = if client.waiting.is_some() { TIMEOUT_MILLIS } else { 1 + chance.below(300) as i64 };
            broker.crash(crash, pause);
        }
        if let Some((request, command)) = client.next(broker.now.wall, step >= FAULTY_STEPS) {
            asked = Some((broker.hear(command), request));
        }
        match chance.percent(30) {
            true => broker.turn(),
            false => broker.pass(chance.below(40) as i64),
        }
    }
    client.check_done().map(|()| client)
}

#[test]
fn pop_admin_seeds_of_one_master() {
    run_seeds(6, |seed| run(seed, None));
}

#[test]
fn an_ordered_batch_with_two_retries_of_one_message_is_consumed() {
    assert_eq!([100_256, 100_666, 100_768, 101_490, 101_681].map(|seed| run(seed, None).err()), [const { None }; 5]);
}

#[test]
fn pop_admin_mistakes_are_caught() {
    for (mistake, rule) in [(Mistake::SkipNothing, "it is Skipped"), (Mistake::RewindSkips, "does not come")] {
        let is_caught = |seed| run(seed, Some(mistake)).is_err_and(|violation| violation.contains(rule));
        assert!((0..super::MISTAKE_SEEDS).any(is_caught), "{mistake:?} is not caught");
    }
}

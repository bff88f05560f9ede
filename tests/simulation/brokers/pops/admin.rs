//! Simulation of admin operations while POP messages are in flight. One client sends, pops and administers, one request
//! at a time, and retries each operation until it succeeds. Its two consumer groups share a retry topic, because
//! `%RETRY%<group>_<topic>` is `%RETRY%shop_eu_orders` for both.
//!
//! Invariants: a skipped or deleted message is never delivered again. Every other message is delivered, only to its own
//! group, until it is acknowledged, and again after an offset reset to before it. An unacknowledged message below the
//! new offset of a reset is still delivered. An ack with a receipt handle from before an operation changes none of
//! this.
//!
//! In the `purge_seeds`, the client also purges the topics. A purged message may return only as a retry.

use std::collections::{BTreeSet, VecDeque};

use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::PopResponse;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::pop::{Handle, Receipts};
use mqcontainer_protocol::record::{BodyCrc, records};

use super::consumers::command;
use crate::brokers::timers::broker::Broker;
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;

/// Pairs of consumer group and topic that map to the same retry topic name. A `pair` in this file is an index into this
/// array.
const GROUP_TOPIC_PAIRS: [(&str, &str); 2] = [("shop", "eu_orders"), ("shop_eu", "orders")];
const QUEUES: i32 = 2;

/// Time after which the client stops waiting for a response.
const TIMEOUT_MILLIS: i64 = 1_000;

/// Maximum number of stale receipt handles that the client keeps for late acks.
const STALE_DELIVERIES_MAX: usize = 16;

/// A bug injected between the client and the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PopAdminBug {
    /// A request to skip all messages succeeds but has no effect.
    SkipNothing,
    /// An offset reset to the start skips to the end instead.
    ResetSkips,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    DeleteTopic,
    Purge,
    SetQueues(i32),
    DeleteGroup {
        with_offsets: bool,
    },
    CreateGroup,
    /// Resets the group's offsets to the end of the queues, which skips all messages.
    Skip,
    ResetToStart,
    /// Queries the group's consumer offset in queue 0, in order to reset it to half that value.
    QueryOffset,
    /// Resets the group's offset in queue 0 to this value.
    ResetFirstQueue(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MessageState {
    /// The send has not succeeded, so the message may or may not be delivered.
    Unknown,
    /// The message must still be delivered.
    Expected,
    /// An ack was sent, whether or not it succeeded.
    Consumed,
    Skipped,
    Purged,
    Deleted,
}

struct Message {
    pair: usize,
    queue: i32,
    /// The queue offset, known once the send has succeeded.
    offset: i64,
    state: MessageState,
}

/// A delivery of the message with index `number`, and its receipt handle.
struct Delivery {
    number: usize,
    handle: String,
}

/// The purpose of a request. `Send` holds a message index, while `Pop` and `Operate` hold a pair.
#[derive(Clone, Copy, Debug)]
enum RequestPurpose {
    Send(usize),
    Pop(usize),
    Ack,
    Operate(usize, Operation),
}

pub struct AdminClient {
    rng: SeededRng,
    bug: Option<PopAdminBug>,
    is_tracing: bool,
    /// Whether purges replace the resets of single queues, whose target offsets they would remove.
    purges: bool,
    /// Operations that have not succeeded yet, each with the index of its pair in `GROUP_TOPIC_PAIRS`.
    plan: VecDeque<(usize, Operation)>,
    /// The sequence number of the last request.
    requests: u64,
    /// The purpose and deadline of the last request, until its response arrives.
    waiting: Option<(RequestPurpose, Millis)>,
    /// For each pair, the topic's queue count.
    queues: [i32; 2],
    /// For each pair, whether the group pops in order.
    is_ordered: [bool; 2],
    messages: Vec<Message>,
    unacked: Vec<Delivery>,
    /// Unacknowledged deliveries from before an operation that affected their messages.
    stale_deliveries: VecDeque<Delivery>,
    /// Number of operations that affected in-flight messages.
    pub operations_with_in_flight: usize,
    /// Number of acks sent with a receipt handle from before such an operation.
    pub late_acks: usize,
}

impl AdminClient {
    pub fn new(seed: u64, bug: Option<PopAdminBug>) -> AdminClient {
        let setup = [Operation::SetQueues(QUEUES), Operation::CreateGroup];
        AdminClient {
            rng: SeededRng::new(seed ^ 0xAD31),
            bug,
            is_tracing: crate::runner::is_replay(),
            purges: false,
            plan: (0..GROUP_TOPIC_PAIRS.len()).flat_map(|pair| setup.map(|operation| (pair, operation))).collect(),
            requests: 0,
            waiting: None,
            queues: [QUEUES; 2],
            is_ordered: [false; 2],
            messages: Vec::new(),
            unacked: Vec::new(),
            stale_deliveries: VecDeque::new(),
            operations_with_in_flight: 0,
            late_acks: 0,
        }
    }

    pub fn that_purges(seed: u64) -> AdminClient {
        AdminClient { purges: true, ..AdminClient::new(seed, None) }
    }

    /// Fails if an operation has not succeeded yet or a message must still be delivered.
    pub fn check_done(&self) -> Result<(), String> {
        if let Some(operation) = self.plan.front() {
            return Err(format!("{operation:?} never succeeds"));
        }
        let expected = self.messages.iter().position(|message| message.state == MessageState::Expected);
        expected.map_or(Ok(()), |number| Err(format!("message {number} was not acknowledged and does not come back")))
    }

    /// Returns the next request and its number, or `None` while the previous request is still awaiting its response.
    /// With `is_finishing`, the client sends no new messages and drains the queues.
    pub fn next_request(&mut self, now: Millis, is_finishing: bool) -> Option<(u64, Command)> {
        if self.waiting.is_some_and(|(_, until)| now < until) {
            return None;
        }
        let pair = self.rng.below(2) as usize;
        if self.plan.is_empty() && is_finishing && self.queues[pair] < QUEUES {
            self.plan.push_back((pair, Operation::SetQueues(QUEUES)));
        } else if self.plan.is_empty() && !is_finishing && self.rng.percent(6) {
            self.plan_operation(pair);
        }
        let (command, purpose) = match (self.plan.front().copied(), self.rng.below(10)) {
            (Some((pair, operation)), _) => {
                (self.operation_command(pair, operation), RequestPurpose::Operate(pair, operation))
            }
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
        let operations = match self.rng.below(8) {
            0 => vec![DeleteTopic, SetQueues(QUEUES)],
            1 => vec![DeleteGroup { with_offsets: true }, CreateGroup],
            2 => vec![DeleteGroup { with_offsets: false }, CreateGroup],
            3 => vec![SetQueues(1 + self.queues[pair] % QUEUES)],
            4 | 6 if self.purges => vec![Purge],
            4 => vec![Skip],
            5 => vec![ResetToStart],
            6 => vec![QueryOffset],
            // Switch the group between ordered and unordered pops, which needs no request.
            _ => return self.is_ordered[pair] ^= true,
        };
        self.plan.extend(operations.into_iter().map(|operation| (pair, operation)));
    }

    fn operation_command(&self, pair: usize, operation: Operation) -> Command {
        let (group, topic) = GROUP_TOPIC_PAIRS[pair];
        let reset = |time: i64| {
            let code = request::INVOKE_BROKER_TO_RESET_OFFSET;
            command(code, &[("topic", &topic), ("group", &group), ("timestamp", &time), ("isForce", &true)])
        };
        match operation {
            Operation::DeleteTopic => command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &topic)]),
            Operation::Purge => command(own::PURGE_TOPIC, &[("topic", &topic), ("bytesToKeep", &0)]),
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
            Operation::Skip if self.bug == Some(PopAdminBug::SkipNothing) => {
                command(request::GET_TOPIC_CONFIG, &[("topic", &topic)])
            }
            Operation::ResetToStart if self.bug != Some(PopAdminBug::ResetSkips) => reset(0),
            // The timestamp -1 stands for the end of the queues.
            Operation::Skip | Operation::ResetToStart => reset(-1),
            Operation::QueryOffset => command(
                request::QUERY_CONSUMER_OFFSET,
                &[("consumerGroup", &group), ("topic", &topic), ("queueId", &0)],
            ),
            Operation::ResetFirstQueue(offset) => {
                let mut reset_queue = reset(0);
                reset_queue.ext.set("queueId", 0);
                reset_queue.ext.set("offset", offset);
                reset_queue
            }
        }
    }

    fn send(&mut self, pair: usize) -> (Command, RequestPurpose) {
        let (number, queue) = (self.messages.len(), self.rng.below(self.queues[pair] as u64) as i32);
        self.messages.push(Message { pair, queue, offset: 0, state: MessageState::Unknown });
        // A V2 send has one-letter field names: `a` producer group, `b` topic, `c` default topic, `d` default queue
        // count, `e` queue ID, `f` system flags, `g` born time, `h` flag.
        let mut send = command(
            request::SEND_MESSAGE_V2,
            &[("a", &"p"), ("b", &GROUP_TOPIC_PAIRS[pair].1), ("c", &"TBW102"), ("d", &QUEUES), ("e", &queue)],
        );
        ["f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        (Command { body: number.to_string().into_bytes().into(), ..send }, RequestPurpose::Send(number))
    }

    fn pop(&mut self, pair: usize, max_messages: i32) -> (Command, RequestPurpose) {
        let (group, topic) = GROUP_TOPIC_PAIRS[pair];
        let mut pop = command(request::POP_MESSAGE, &[("consumerGroup", &group), ("topic", &topic), ("queueId", &-1)]);
        pop.ext.set("order", self.is_ordered[pair]);
        pop.ext.set("maxMsgNums", max_messages);
        pop.ext.set("initMode", 0);
        pop.ext.set("invisibleTime", 100 + self.rng.below(800));
        (pop, RequestPurpose::Pop(pair))
    }

    /// Acknowledges the oldest delivery.
    fn ack(&mut self) -> Option<(Command, RequestPurpose)> {
        let delivery = (!self.unacked.is_empty()).then(|| self.unacked.remove(0))?;
        let state = &mut self.messages[delivery.number].state;
        *state = if *state == MessageState::Expected { MessageState::Consumed } else { *state };
        Some(self.ack_command(&delivery))
    }

    /// Acknowledges a delivery with a receipt handle from before an operation.
    fn late_ack(&mut self) -> Option<(Command, RequestPurpose)> {
        let delivery = self.stale_deliveries.pop_back()?;
        self.late_acks += 1;
        Some(self.ack_command(&delivery))
    }

    fn ack_command(&self, Delivery { number, handle }: &Delivery) -> (Command, RequestPurpose) {
        let (group, topic) = GROUP_TOPIC_PAIRS[self.messages[*number].pair];
        let Handle { source, queue, offset, .. } = Handle::parse(handle).unwrap();
        let mut ack = command(
            request::ACK_MESSAGE,
            &[("consumerGroup", &group), ("topic", &source.topic(topic, group)), ("queueId", &queue)],
        );
        ack.ext.set("offset", offset);
        ack.ext.set("extraInfo", handle);
        (ack, RequestPurpose::Ack)
    }

    /// Handles a response. A response to a request that the client has given up on is ignored.
    pub fn on_response(&mut self, request: u64, response: &Command) -> Result<(), String> {
        let Some((purpose, _)) = self.waiting.take_if(|_| request == self.requests) else { return Ok(()) };
        if self.is_tracing {
            println!(
                "       {purpose:?}: {} {:?} {:?}",
                response.code,
                response.remark,
                response.ext.get("msgOffsetInfo")
            );
        }
        let offset_in = |field: &str| response.ext.get(field).and_then(|offset| offset.parse::<i64>().ok());
        match purpose {
            RequestPurpose::Operate(pair, Operation::QueryOffset) => {
                self.plan.pop_front();
                if let Some(offset) = offset_in("offset").filter(|offset| *offset > 0) {
                    self.plan.push_front((pair, Operation::ResetFirstQueue(offset / 2)));
                }
            }
            _ if response.code != response::SUCCESS => {}
            RequestPurpose::Send(number) => {
                let message = &mut self.messages[number];
                (message.state, message.offset) = (MessageState::Expected, offset_in("queueOffset").unwrap());
            }
            RequestPurpose::Pop(pair) => return self.on_pop_response(pair, response),
            RequestPurpose::Operate(pair, operation) => self.on_operation_succeeded(pair, operation),
            RequestPurpose::Ack => {}
        }
        Ok(())
    }

    fn on_operation_succeeded(&mut self, pair: usize, operation: Operation) {
        self.plan.pop_front();
        // The operation affects the queues with an ID below the count. Without a new state, their messages keep theirs.
        let (affected_queue_count, new_state) = match operation {
            Operation::SetQueues(queues) => return self.queues[pair] = queues,
            Operation::CreateGroup | Operation::QueryOffset => return,
            Operation::DeleteTopic => (QUEUES, Some(MessageState::Deleted)),
            Operation::Purge => (QUEUES, Some(MessageState::Purged)),
            Operation::DeleteGroup { with_offsets } => (QUEUES, with_offsets.then_some(MessageState::Expected)),
            Operation::Skip => (self.queues[pair], Some(MessageState::Skipped)),
            Operation::ResetToStart => (self.queues[pair], Some(MessageState::Expected)),
            Operation::ResetFirstQueue(_) => (1, Some(MessageState::Expected)),
        };
        let from = if let Operation::ResetFirstQueue(offset) = operation { offset } else { 0 };
        let is_affected =
            |message: &Message| message.pair == pair && message.queue < affected_queue_count && message.offset >= from;
        let before = self.stale_deliveries.len();
        self.stale_deliveries
            .extend(self.unacked.extract_if(.., |delivery| is_affected(&self.messages[delivery.number])));
        self.operations_with_in_flight += usize::from(self.stale_deliveries.len() > before);
        self.stale_deliveries.drain(..self.stale_deliveries.len().saturating_sub(STALE_DELIVERIES_MAX));
        for message in self.messages.iter_mut().filter(|message| is_affected(message)) {
            if !matches!(message.state, MessageState::Unknown | MessageState::Deleted | MessageState::Purged) {
                message.state = new_state.unwrap_or(message.state);
            }
        }
    }

    fn on_pop_response(&mut self, pair: usize, response: &Command) -> Result<(), String> {
        let receipts = Receipts::read(&PopResponse::decode(&response.ext).unwrap(), "b").unwrap();
        let mut in_response = BTreeSet::new();
        for record in records(&response.body.to_bytes(), BodyCrc::Check).map(Result::unwrap) {
            let stored_handle = record.property("POP_CK").map(|text| Handle::parse(text).unwrap());
            let handle = stored_handle.or(receipts.handle(record.topic, record.queue_id, record.queue_offset)).unwrap();
            let number: usize = String::from_utf8_lossy(record.body).parse().unwrap();
            let message = &self.messages[number];
            if message.pair != pair {
                return Err(format!("message {number} was delivered to the wrong group: {handle}"));
            }
            let (group, topic) = GROUP_TOPIC_PAIRS[pair];
            let is_purged = message.state == MessageState::Purged && handle.source.topic(topic, group) == topic;
            if is_purged || matches!(message.state, MessageState::Skipped | MessageState::Deleted) {
                return Err(format!("message {number} was delivered although it is {:?}: {handle}", message.state));
            }
            // A new delivery normally replaces the earlier one of its message. After an offset reset, however, one
            // batch may hold two retries of a message. An ordered consumer keeps both, because its queue waits for both
            // acks.
            if in_response.insert(number) || !self.is_ordered[pair] {
                self.unacked.retain(|delivery| delivery.number != number);
            }
            self.unacked.push(Delivery { number, handle: handle.to_string() });
        }
        Ok(())
    }
}

/// Runs the selected seeds, and checks that a full set had the situations of interest.
pub fn run_seeds(full_count: u64, run: impl Fn(u64) -> Result<AdminClient, String>) {
    let mut operations = 0;
    let mut late_acks = 0;
    let count = runner::run_seeds(full_count, |seed| {
        let client = run(seed)?;
        operations += client.operations_with_in_flight;
        late_acks += client.late_acks;
        Ok(())
    });
    println!("{operations} operations affected in-flight messages, {late_acks} acks were late");
    assert!(operations > 0 && late_acks > 0 || count < full_count);
}

fn run(seed: u64, bug: Option<PopAdminBug>) -> Result<AdminClient, String> {
    run_with(seed, AdminClient::new(seed, bug))
}

fn run_with(seed: u64, mut client: AdminClient) -> Result<AdminClient, String> {
    const FAULT_PHASE_STEPS: usize = 600;
    let (flush, crash) = [("ASYNC_FLUSH", Crash::Process), ("SYNC_FLUSH", Crash::Power)][seed as usize % 2];
    let mut broker = Broker::new(seed, &format!("flushDiskType = \"{flush}\"\nflushConsumerOffsetInterval = 100"));
    let mut rng = SeededRng::new(seed);
    let mut pending = None;
    for step in 0..3 * FAULT_PHASE_STEPS {
        for (id, response) in broker.replies.drain(..) {
            if let Some((_, request)) = pending.filter(|(pending_id, _)| *pending_id == id) {
                client.on_response(request, &response)?;
            }
        }
        if step >= FAULT_PHASE_STEPS && client.check_done().is_ok() {
            break;
        }
        if step < FAULT_PHASE_STEPS && rng.percent(3) {
            let pause = if client.waiting.is_some() { TIMEOUT_MILLIS } else { 1 + rng.below(300) as i64 };
            broker.crash(crash, pause);
        }
        if let Some((request, command)) = client.next_request(broker.now.wall, step >= FAULT_PHASE_STEPS) {
            pending = Some((broker.push_command(command), request));
        }
        match rng.percent(30) {
            true => broker.turn(),
            false => broker.advance(rng.below(40) as i64),
        }
    }
    client.check_done().map(|()| client)
}

#[test]
fn pop_admin_seeds_of_one_master() {
    run_seeds(6, |seed| run(seed, None));
}

/// After an offset reset, a batch can hold two retries of one message. Its queue waits for both acks.
#[test]
fn the_client_acknowledges_both_copies_of_a_message_in_an_ordered_batch() {
    let mut broker = Broker::new(0, "");
    let mut client = AdminClient { is_ordered: [true; 2], ..AdminClient::new(0, None) };
    let (send, _) = client.send(0);
    for command in [send.clone(), send, client.pop(0, 3).0] {
        broker.advance(0);
        broker.push_command(command);
    }
    client.on_pop_response(0, &broker.last_response()).unwrap();
    assert_eq!(std::iter::from_fn(|| client.ack()).count(), 2);
}

#[test]
fn injected_pop_admin_bugs_are_caught() {
    for (bug, expected_violation) in
        [(PopAdminBug::SkipNothing, "it is Skipped"), (PopAdminBug::ResetSkips, "does not come")]
    {
        let is_caught = |seed| run(seed, Some(bug)).is_err_and(|violation| violation.contains(expected_violation));
        assert!((0..super::BUG_SEEDS).any(is_caught), "{bug:?} is not caught");
    }
}

#[test]
fn purge_seeds_of_one_master() {
    run_seeds(4, |seed| run_with(seed, AdminClient::that_purges(seed)));
}
